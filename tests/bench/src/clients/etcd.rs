//! A client for etcd's gRPC API.
//!
//! The messages declare only the fields that are used (etcd's `api/etcdserverpb/rpc.proto`).

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, ensure};
use bytes::Bytes;
use prost::Message;

use super::grpc::{Unary, framed};
use super::{key_name, value_of};
use crate::load::Connection;

#[derive(Clone, PartialEq, prost::Message)]
struct Put {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Header {
    #[prost(int64, tag = "3")]
    revision: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct PutResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
}

/// A linearizable read, because it omits `serializable`.
#[derive(Clone, PartialEq, prost::Message)]
struct Range {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    pairs: Vec<Pair>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Pair {
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

/// The RPC that a connection calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rpc {
    Put,
    Range,
}

/// The encoded requests and the expected value for each key.
#[derive(Debug)]
pub struct Pairs {
    puts: Vec<Bytes>,
    ranges: Vec<Bytes>,
    values: Vec<Bytes>,
}

impl Pairs {
    pub fn new(keys: u64, bytes: usize) -> Arc<Pairs> {
        let key = |key| Bytes::from(key_name(key));
        let value = |key| Bytes::from(value_of(key, bytes));
        let put = |n| {
            framed(&Put {
                key: key(n),
                value: value(n),
            })
        };
        Arc::new(Pairs {
            puts: (0..keys).map(put).collect(),
            ranges: (0..keys).map(|n| framed(&Range { key: key(n) })).collect(),
            values: (0..keys).map(value).collect(),
        })
    }
}

#[derive(Debug)]
pub struct Etcd {
    grpc: Unary,
    rpc: Rpc,
    pairs: Arc<Pairs>,
}

impl Etcd {
    /// Opens `count` connections, round-robin over `servers`.
    pub async fn connect(
        servers: &[SocketAddr],
        count: usize,
        rpc: Rpc,
        pairs: &Arc<Pairs>,
    ) -> anyhow::Result<Vec<Etcd>> {
        let path = match rpc {
            Rpc::Put => "/etcdserverpb.KV/Put",
            Rpc::Range => "/etcdserverpb.KV/Range",
        };
        let mut connections = Vec::with_capacity(count);
        for server in servers.iter().cycle().take(count) {
            connections.push(Etcd {
                grpc: Unary::connect(*server, path).await?,
                rpc,
                pairs: pairs.clone(),
            });
        }
        Ok(connections)
    }
}

impl Connection for Etcd {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        let n = n as usize;
        match self.rpc {
            Rpc::Put => {
                let message = self.grpc.call(self.pairs.puts[n].clone()).await?;
                let header = PutResponse::decode(message)?.header.context("no header")?;
                ensure!(header.revision > 0, "no revision");
            }
            Rpc::Range => {
                let message = self.grpc.call(self.pairs.ranges[n].clone()).await?;
                let pairs = RangeResponse::decode(message)?.pairs;
                ensure!(
                    pairs.len() == 1 && pairs[0].value == self.pairs.values[n],
                    "unexpected value"
                );
            }
        }
        Ok(())
    }
}
