//! `kv-operator local`: runs the reconcile stages with a file in place of the API server, and with
//! processes in place of pods.
//!
//! - [`run`]: the main loop, with `watch` (the manifest), `signals` and `terminal`.
//!   `documents` and `hints` serve a manifest with several clusters, and `keys` reads its keys.
//!   `caches` reads its caches, and [`pipelines`] its pipelines.
//! - [`console`]: the web console, in the main loop and as a subcommand.
//! - [`object`], [`operations`]: store the `KvCluster` and the operation requests.
//! - [`status`], [`admin`], [`stop`], [`delete`]: the subcommands. [`shutdown`] stops all nodes.

pub mod admin;
mod caches;
pub mod console;
pub mod delete;
mod documents;
pub mod error;
mod hints;
mod keys;
pub mod object;
pub mod operations;
pub mod pipelines;
pub mod run;
pub mod salvage;
pub mod shutdown;
mod signals;
pub mod status;
pub mod stop;
mod terminal;
mod watch;

pub use error::Error;

/// Returns the path by which this program was started. Suggested commands use it, because the
/// program may not be in `PATH`.
fn program() -> String {
    let program = std::env::args_os().next().unwrap_or_default();
    program.to_string_lossy().into_owned()
}
