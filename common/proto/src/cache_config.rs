//! The configuration of a proxy (`kv-node cache`), which the operator writes as JSON.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The least memory for entries, in bytes.
pub const MEMORY_BYTES_MIN: u64 = 1 << 20;
/// The allowed staleness bounds, in ms. A lower one would not outlast a few slow polls.
pub const STALENESS_MS: RangeInclusive<u64> = 1000..=3_600_000;
/// The allowed delays of write-back, in ms.
pub const WRITE_BACK_DELAY_MS: RangeInclusive<u64> = 1..=5000;

/// The whole configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CacheConfig {
    pub cluster_id: String,
    /// The name of the cache. Proxies with the same name warm each other.
    pub cache: String,
    pub listen: Listen,
    /// The certificate with which the proxy connects to the nodes.
    pub tls: Tls,
    /// The peer addresses (`host:port`) of some nodes. The proxy learns the others from them.
    pub seeds: Vec<String>,
    /// The file with the access keys and the client certificate, as on a node.
    pub access_config: PathBuf,
    /// How long the proxy keeps serving after a stop signal.
    pub drain_seconds: u64,
    /// The memory for entries.
    pub memory_bytes: u64,
    pub item_ttl_ms: u64,
    pub query_ttl_ms: u64,
    pub max_staleness_ms: u64,
    /// The first entry that matches a table applies. Other tables are only proxied.
    pub tables: Vec<CachedTable>,
}

/// The addresses on which the proxy listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listen {
    pub dynamo: SocketAddr,
    pub kv: SocketAddr,
    pub metrics: SocketAddr,
}

/// The paths of PEM files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tls {
    pub ca: PathBuf,
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// The tables with one name, or with one prefix, in any account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CachedTable {
    /// A name, or a prefix that ends in `*`.
    pub name: String,
    pub write_policy: WritePolicy,
}

/// What a write through the proxy does to the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "camelCase", deny_unknown_fields)]
pub enum WritePolicy {
    /// A put is stored after the cluster has committed it.
    WriteThrough,
    /// A write only evicts.
    WriteAround,
    /// Puts to one item are combined for `delay_ms`.
    WriteBack {
        delay_ms: u64,
        /// Whether a put is acknowledged before it is committed, so that a crash loses it.
        is_lossy: bool,
    },
}

impl CacheConfig {
    /// Returns the policy of a table, or `None` if the table is not cached.
    pub fn policy_of(&self, table: &str) -> Option<WritePolicy> {
        let matches = |cached: &&CachedTable| match cached.name.strip_suffix('*') {
            Some(prefix) => table.starts_with(prefix),
            None => table == cached.name,
        };
        let specificity = |cached: &&CachedTable| (!cached.name.ends_with('*'), cached.name.len());
        let entry = self.tables.iter().filter(matches).max_by_key(specificity);
        Some(entry?.write_policy)
    }

    /// Returns the first invalid field and what it must be, if there is one.
    pub fn problem(&self) -> Option<&'static str> {
        let has_invalid_delay = self.tables.iter().any(|table| match table.write_policy {
            WritePolicy::WriteBack { delay_ms, .. } => !WRITE_BACK_DELAY_MS.contains(&delay_ms),
            WritePolicy::WriteThrough | WritePolicy::WriteAround => false,
        });
        let checks = [
            (self.cache.is_empty(), "cache: must not be empty"),
            (self.seeds.is_empty(), "seeds: must list at least one node"),
            (
                self.memory_bytes < MEMORY_BYTES_MIN,
                "memoryBytes: must be at least 1048576",
            ),
            (
                !STALENESS_MS.contains(&self.max_staleness_ms),
                "maxStalenessMs: must be from 1000 to 3600000",
            ),
            (has_invalid_delay, "delayMs: must be from 1 to 5000"),
        ];
        let mut failed = checks.into_iter().filter(|(is_invalid, _)| *is_invalid);
        failed.next().map(|(_, problem)| problem)
    }
}
