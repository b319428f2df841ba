//! `kv-operator local`: the same reconcile core as on Kubernetes, with a file for the API server and processes for pods.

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
