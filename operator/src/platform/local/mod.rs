//! The local platform: nodes are child processes below one directory, all on loopback.
//!
//! Processes survive the operator: the next one finds them by their pid files ([`process`]) and takes them over. Invariant: at
//! most one process runs for a node, whoever started it ([`launch`]).

pub mod backoff;
pub mod dir;
mod error;
pub mod identity;
pub mod launch;
mod log;
pub mod node_config;
mod place;
mod platform;
pub mod ports;
pub mod process;
mod slot;
pub mod tls;

pub use error::Error;
pub use platform::{DEFAULTS, LocalPlatform, Options};
pub use slot::Event;
