//! The benchmarks, one per file, and their shared helpers.
//!
//! - One node: [`get`], [`put`], [`query`], [`indexes`] and [`parse`].
//! - Requests to a cluster: [`cluster`], [`counters`], [`returned`], [`batch`], [`scan`],
//!   [`vectors`], [`transactions`], [`lag`] and [`backfill`].
//! - Mixed workloads: [`ycsb`], [`large`] and [`volume`].
//! - Larger clusters: [`growth`] and [`messages`].
//! - Global tables: [`regions`].
//! - Leaderless tables: [`leaderless`].
//! - Placement: [`splits`], [`moves`], [`balance`], [`heat`] and [`snapshot`].
//! - Limits and fairness: [`capacity`].
//! - The cache tier: [`cache`].
//! - Lifecycle: [`start`], [`idle`], [`restart`] and [`kill`].
//! - Backups, restores and imports: [`backup`]. Scrubs and salvage: [`recovery`].
//! - Change data capture and aggregation: [`pipeline`].
//! - Helpers: [`local`] runs a cluster, and [`foreground`] puts load on it.

pub mod backfill;
pub mod backup;
pub mod balance;
pub mod batch;
pub mod cache;
pub mod capacity;
pub mod cluster;
pub mod counters;
pub mod foreground;
pub mod get;
pub mod growth;
pub mod heat;
pub mod idle;
pub mod indexes;
pub mod kill;
pub mod lag;
pub mod large;
pub mod leaderless;
pub mod local;
pub mod messages;
pub mod moves;
pub mod parse;
pub mod pipeline;
pub mod put;
pub mod query;
pub mod recovery;
pub mod regions;
pub mod restart;
pub mod returned;
pub mod scan;
pub mod snapshot;
pub mod splits;
pub mod start;
pub mod transactions;
pub mod vectors;
pub mod volume;
pub mod ycsb;

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, ensure};
use kv_model::encoding::key::{Part, partition_key, token};

use crate::Setup;
use crate::clients::http::{Http, Requests, create_table};
use crate::clients::key_name;
use crate::clients::signature::{ACCESS_KEY, SECRET_KEY};
use crate::load::{Measured, drive};
use crate::process::Server;

/// The number of partitions of a new table. Their tokens are evenly spaced.
pub const PARTITIONS: usize = 4;

pub fn token_of(key: &str) -> u128 {
    token(&partition_key(&[Part::S(key)]))
}

/// Returns the index of the partition of a new table that contains `token`.
pub fn quarter_of(token: u128) -> usize {
    (token / (u128::MAX / PARTITIONS as u128 + 1)) as usize
}

/// Returns `each` keys for every partition of a new table, sorted by token.
pub fn keys(prefix: &str, each: usize) -> anyhow::Result<Vec<Vec<String>>> {
    let mut found: Vec<Vec<(u128, String)>> = vec![Vec::new(); PARTITIONS];
    for n in 0..10_000 * each {
        let key = format!("{prefix}-{n}");
        let token = token_of(&key);
        let bucket = &mut found[quarter_of(token)];
        if bucket.len() < each {
            bucket.push((token, key));
        }
    }
    let sorted = found.into_iter().map(|mut keys| {
        keys.sort_unstable();
        let keys: Vec<String> = keys.into_iter().map(|(_, key)| key).collect();
        (keys.len() == each)
            .then_some(keys)
            .context("too few keys hash to a partition")
    });
    sorted.collect()
}

/// Creates `count` tables and returns their names.
pub async fn tables(
    servers: &[SocketAddr],
    prefix: &str,
    count: usize,
) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for (n, server) in servers.iter().cycle().take(count).enumerate() {
        let name = format!("{prefix}-{n}");
        create_table(*server, &name).await?;
        names.push(name);
    }
    Ok(names)
}

/// Returns `count` pairs of table and key, round-robin over `tables`.
pub fn items(tables: &[String], count: u64) -> Vec<(String, String)> {
    let names = (0..count).map(key_name);
    tables.iter().cloned().cycle().zip(names).collect()
}

/// Checks that the nodes can store `mib` MiB, so that a long benchmark fails early.
///
/// # Errors
/// Fails with the advice to lower `option` if the disk has too little free space.
pub fn check_space(setup: &Setup, mib: u64, option: &str) -> anyhow::Result<()> {
    let disk = rustix::fs::statvfs(&setup.data)?;
    let [free, total] = [disk.f_bavail, disk.f_blocks].map(|blocks| (blocks * disk.f_frsize) >> 20);
    let reserve = total / 50;
    ensure!(
        free >= mib + reserve,
        "{} has {free} MiB free, but needs {mib} MiB and the {reserve} MiB that nodes keep free: \
         free some space or lower {option}",
        setup.data.display()
    );
    Ok(())
}

/// Runs one closed loop over the first `keys` of `requests`. `pids` are the servers' processes.
pub async fn measure(
    setup: &Setup,
    servers: &[SocketAddr],
    pids: &[u32],
    requests: &Arc<Requests>,
    keys: u64,
) -> anyhow::Result<Measured> {
    let connections = Http::connect(servers, setup.connections, requests).await?;
    drive(connections, keys, pids, setup.time()).await
}

/// Starts the handler that returns a constant item with a value of `bytes` bytes.
pub async fn constant(setup: &Setup, bytes: usize) -> anyhow::Result<(Server, SocketAddr)> {
    let own = std::env::current_exe()?;
    let log = setup.dir("constant")?.join("log");
    let mut server = Server::start(own, ["constant", "--bytes", &bytes.to_string()], &log)?;
    let address = server.wait_for_line("listening on http://").await?;
    Ok((server, address.parse().context(address)?))
}

/// Starts `kv-node dev` on a new directory, with an access key.
pub async fn dev(setup: &Setup) -> anyhow::Result<(Server, SocketAddr)> {
    dev_with(
        setup,
        &["--access-key", ACCESS_KEY, "--secret-key", SECRET_KEY],
    )
    .await
}

/// Starts `kv-node dev` on a new directory, with these options.
pub async fn dev_with(setup: &Setup, options: &[&str]) -> anyhow::Result<(Server, SocketAddr)> {
    let dir = setup.dir("dev")?;
    let data = dir.join("data");
    let arguments = ["dev", "--listen", "127.0.0.1:0", "--data-dir"];
    let arguments = arguments
        .map(std::ffi::OsStr::new)
        .into_iter()
        .chain([data.as_os_str()])
        .chain(options.iter().map(std::ffi::OsStr::new));
    let mut server = Server::start(setup.kv_node(), arguments, &dir.join("log"))?;
    let address = server.wait_for_line("listening on http://").await?;
    Ok((server, address.parse().context(address)?))
}
