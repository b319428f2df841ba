//! A failover client. It uses one node until a request fails or the node closes the connection, and
//! then moves to the next node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use tokio::time::timeout;

use super::http::{Http, Requests};
use crate::load::Connection;

/// The time after which a request counts as failed.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A client with one connection at a time. It never retries a request.
#[derive(Debug)]
pub struct FailoverClient {
    servers: Arc<[SocketAddr]>,
    at: usize,
    http: Option<Http>,
    requests: Arc<Requests>,
}

impl FailoverClient {
    /// Creates `count` clients, whose first servers are assigned round-robin.
    pub fn pool(
        servers: &[SocketAddr],
        count: usize,
        requests: &Arc<Requests>,
    ) -> Vec<FailoverClient> {
        let servers: Arc<[SocketAddr]> = servers.into();
        let client = |at| FailoverClient {
            servers: servers.clone(),
            at,
            http: None,
            requests: requests.clone(),
        };
        (0..count).map(client).collect()
    }

    /// Connects to the next server that accepts. A failed connection attempt does not count as a
    /// failed request.
    async fn connect(&mut self) -> anyhow::Result<Http> {
        let mut last = None;
        for _ in 0..self.servers.len() {
            let server = self.servers[self.at % self.servers.len()];
            match timeout(TIMEOUT, Http::to(server, &self.requests)).await {
                Ok(Ok(http)) => return Ok(http),
                Ok(Err(error)) => last = Some(error),
                Err(late) => last = Some(late.into()),
            }
            self.at += 1;
        }
        Err(last.context("no servers")?)
    }
}

impl Connection for FailoverClient {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        let mut http = match self.http.take() {
            Some(http) => http,
            None => self.connect().await?,
        };
        let response = timeout(TIMEOUT, http.call(n)).await;
        let response = response.context("request timed out").flatten();
        if response.is_ok() && !http.is_closing() {
            self.http = Some(http);
        } else {
            self.at += 1;
        }
        response
    }
}
