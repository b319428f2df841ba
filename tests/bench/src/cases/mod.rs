//! The benchmarks, one per file, and their shared helpers.
//!
//! - One node: [`get`], [`put`] and [`query`].
//! - Requests to a cluster: [`cluster`], [`postgres`], [`counters`], [`entries`], [`returned`],
//!   [`batch`], [`scan`] and [`vectors`].
//! - Mixed workloads: [`ycsb`], [`large`], [`volume`] and [`cloud`].
//! - Larger clusters: [`scaling`], [`growth`] and [`messages`].
//! - Global tables: [`regions`].
//! - Leaderless tables: [`leaderless`].
//! - The cache tier: [`cache`].
//! - Backups, restores and imports: [`backup`]. Scrubs and salvage: [`recovery`].
//! - Change data capture and aggregation: [`pipeline`].
//! - Helpers: [`local`] runs a cluster, and [`foreground`] puts load on it.

pub mod backup;
pub mod batch;
pub mod cache;
pub mod cloud;
pub mod cluster;
pub mod counters;
pub mod entries;
pub mod foreground;
pub mod get;
pub mod growth;
pub mod large;
pub mod leaderless;
pub mod local;
pub mod messages;
pub mod pipeline;
pub mod postgres;
pub mod put;
pub mod query;
pub mod recovery;
pub mod regions;
pub mod returned;
pub mod scaling;
pub mod scan;
pub mod vectors;
pub mod volume;
pub mod ycsb;

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, ensure};

use crate::Setup;
use crate::clients::http::{Http, Requests};
use crate::clients::key_name;
use crate::clients::signature::{ACCESS_KEY, SECRET_KEY};
use crate::load::{Measured, drive};
use crate::process::Server;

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
