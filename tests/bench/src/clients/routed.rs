//! A client that sends each request to the leader of its key, as a token-aware driver does. No AWS
//! SDK does this.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::failover::FailoverClient;
use super::http::Requests;
use crate::load::Connection;

/// The index of each key's leader in the list of servers.
pub type Routes = Arc<[AtomicUsize]>;

/// A client with a connection to every node and one request in flight.
#[derive(Debug)]
pub struct Routed {
    nodes: Vec<FailoverClient>,
    routes: Routes,
}

impl Routed {
    pub fn new(servers: &[SocketAddr], routes: &Routes, requests: &Arc<Requests>) -> Routed {
        Routed {
            nodes: FailoverClient::pool(servers, servers.len(), requests),
            routes: routes.clone(),
        }
    }
}

impl Connection for Routed {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        let leader = self.routes[n as usize].load(Ordering::Relaxed);
        self.nodes[leader].call(n).await
    }
}
