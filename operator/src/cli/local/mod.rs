//! `kv-operator local`: runs the reconcile stages with a file in place of the API server, and with
//! processes in place of pods.
//!
//! - [`run`]: the main loop, with `watch` (the manifest), `signals` and `terminal`.
//! - [`object`], [`operations`]: store the `KvCluster` and the operation requests.
//! - [`status`], [`ask`], [`stop`], [`delete`]: the subcommands. [`shutdown`] stops all nodes.

pub mod ask;
pub mod delete;
pub mod error;
pub mod object;
pub mod operations;
pub mod run;
pub mod shutdown;
mod signals;
pub mod status;
pub mod stop;
mod terminal;
mod watch;

pub use error::Error;

/// This program as it was started, for commands to paste: it need not be in PATH.
fn program() -> String {
    let program = std::env::args_os().next().unwrap_or_default();
    program.to_string_lossy().into_owned()
}
