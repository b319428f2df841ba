//! A client that is told which node leads each key, and asks that one: what a token-aware driver does, and no AWS SDK.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::http::Requests;
use super::roam::Roamer;
use crate::load::Connection;

/// For each key the place of its leader in the list of servers.
pub type Routes = Arc<[AtomicUsize]>;

/// A connection to each node, and one request at a time.
#[derive(Debug)]
pub struct Routed {
    nodes: Vec<Roamer>,
    routes: Routes,
}

impl Routed {
    pub fn new(servers: &[SocketAddr], routes: &Routes, requests: &Arc<Requests>) -> Routed {
        Routed {
            nodes: Roamer::several(servers, servers.len(), requests),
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
