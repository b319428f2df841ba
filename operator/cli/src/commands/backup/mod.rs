//! `backup`, `restore` and `transfer`. They call the nodes directly, on both platforms, and create
//! no custom resource. The work continues in the cluster if a command is interrupted.
//!
//! - `args`: the command line.
//! - `run`: sends a request and follows its progress.
//! - `list`: formats the lists.

mod args;
mod list;
mod run;

pub use args::{Command, Request};
pub use run::run;
