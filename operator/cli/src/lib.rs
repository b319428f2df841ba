//! The command line of the ringkv operator. [`kv_operator_core`] has the controllers, and
//! [`kv_local`] runs nodes as child processes.
//!
//! - [`commands`]: the administrative commands, independent of where the cluster runs.
//! - [`local`]: `kv-operator local`, which runs a cluster from a directory.
//! - [`kubectl`]: the `kubectl ringkv` plugin.
//! - [`console`]: the backend of the web console.
//! - `entry`: argument parsing and dispatch.
//! - `args`: the arguments that `local` and the plugin share.
//! - `crds`: `kv-operator crds`.

mod args;
pub mod commands;
pub mod console;
mod crds;
mod entry;
pub mod kubectl;
pub mod local;

pub use entry::main;
