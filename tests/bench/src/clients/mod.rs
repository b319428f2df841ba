//! The clients that generate load, and the baselines that results are compared with.
//!
//! - [`mod@http`]: the DynamoDB API over HTTP/1.1.
//! - [`signature`]: signs its requests.
//! - [`ycsb`]: a client for the YCSB workloads.
//! - [`failover`]: a client that fails over between nodes.
//! - [`bulk`]: batch loading of large tables.
//! - [`grpc`]: unary gRPC calls.
//! - [`etcd`]: etcd's gRPC API.
//! - [`constant`]: a baseline HTTP server that returns a constant.

pub mod bulk;
pub mod constant;
pub mod etcd;
pub mod failover;
pub mod grpc;
pub mod http;
pub mod signature;
pub mod ycsb;

pub use kv_bench::values::value_of;

/// Returns the JSON of the item `key`, whose value has `bytes` bytes.
pub fn item_of(key: u64, bytes: usize) -> String {
    let (name, value) = (key_name(key), value_of(key, bytes));
    format!(r#"{{"id":{{"S":"{name}"}},"v":{{"S":"{value}"}}}}"#)
}

pub fn key_name(key: u64) -> String {
    format!("key-{key:08}")
}

/// Returns the key of an item in a response, if [`key_name`] has named it.
pub fn key_of(item: &serde_json::Value) -> Option<u64> {
    item["id"]["S"].as_str()?.strip_prefix("key-")?.parse().ok()
}
