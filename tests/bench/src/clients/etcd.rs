//! A client for etcd's gRPC API.
//!
//! The messages declare only the fields that are used (etcd's `api/etcdserverpb/rpc.proto`).

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, ensure};
use bytes::Bytes;
use http::Uri;
use prost::Message;

use super::grpc::{Unary, framed, uri_of};
use super::{key_name, value_of};
use crate::load::Connection;

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";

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

/// A connection that chooses between a put and a read at random.
#[derive(Debug)]
pub struct Etcd {
    grpc: Unary,
    put: Uri,
    range: Uri,
    put_percent: u32,
    pairs: Arc<Pairs>,
}

impl Etcd {
    /// Opens `count` connections, round-robin over `servers`.
    pub async fn connect(
        servers: &[SocketAddr],
        count: usize,
        put_percent: u32,
        pairs: &Arc<Pairs>,
    ) -> anyhow::Result<Vec<Etcd>> {
        let mut connections = Vec::with_capacity(count);
        for server in servers.iter().cycle().take(count) {
            connections.push(Etcd {
                grpc: Unary::connect(*server, PUT).await?,
                put: uri_of(*server, PUT)?,
                range: uri_of(*server, RANGE)?,
                put_percent,
                pairs: pairs.clone(),
            });
        }
        Ok(connections)
    }
}

impl Connection for Etcd {
    async fn call(&mut self, n: u64) -> anyhow::Result<()> {
        let n = n as usize;
        if rand::random_ratio(self.put_percent, 100) {
            self.grpc.set_method(&self.put);
            let message = self.grpc.call(self.pairs.puts[n].clone()).await?;
            let header = PutResponse::decode(message)?.header.context("no header")?;
            ensure!(header.revision > 0, "no revision");
        } else {
            self.grpc.set_method(&self.range);
            let message = self.grpc.call(self.pairs.ranges[n].clone()).await?;
            let pairs = RangeResponse::decode(message)?.pairs;
            ensure!(
                pairs.len() == 1 && pairs[0].value == self.pairs.values[n],
                "unexpected value"
            );
        }
        Ok(())
    }
}
