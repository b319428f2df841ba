//! The clients that generate load, and the baselines that results are compared with.
//!
//! - [`mod@http`]: the DynamoDB API over HTTP/1.1.
//! - [`failover`]: a client that fails over between nodes.
//! - [`routed`]: a client that sends each request to the partition leader.
//! - [`bulk`]: batch loading of large tables.
//! - [`grpc`]: unary gRPC calls.
//! - [`etcd`]: etcd's gRPC API.
//! - [`constant`]: a baseline HTTP server that returns a constant.
//! - [`stream`]: a baseline gRPC stream for snapshots.

pub mod bulk;
pub mod constant;
pub mod etcd;
pub mod failover;
pub mod grpc;
pub mod http;
pub mod routed;
pub mod stream;

/// Returns a value of `bytes` bytes that is unique to `key`.
pub fn value_of(key: u64, bytes: usize) -> String {
    let head = format!("{key:08}-");
    let mut value = head.repeat(bytes / head.len() + 1);
    value.truncate(bytes);
    value
}

pub fn key_name(key: u64) -> String {
    format!("key-{key:08}")
}
