//! Writes logs to standard error: human-readable on a terminal, and otherwise one JSON object per
//! line.
//!
//! `RUST_LOG` sets the filter in the syntax of `tracing_subscriber::EnvFilter`. The default is
//! `info`.

use std::io::{self, IsTerminal};

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};

const DEFAULT: &str = "info";

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Human,
    Json,
}

/// An error from initializing logging.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    #[error("RUST_LOG is malformed; a valid example is RUST_LOG=info,kv_node::transport=debug")]
    Filter(#[from] ParseError),
    #[error("logging is already initialized")]
    AlreadyInitialized(#[from] TryInitError),
}

impl Format {
    /// Returns `Human` if standard error is a terminal, and `Json` otherwise.
    pub fn for_stderr() -> Self {
        if io::stderr().is_terminal() {
            Format::Human
        } else {
            Format::Json
        }
    }
}

/// Initializes logging for the process. Fails if `RUST_LOG` is invalid or if called twice.
pub fn init(format: Format) -> Result<(), LoggingError> {
    let filter = match std::env::var(EnvFilter::DEFAULT_ENV) {
        Ok(directives) if !directives.trim().is_empty() => {
            EnvFilter::builder().parse(directives)?
        }
        _ => EnvFilter::new(DEFAULT),
    };
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(io::stderr)
        // Internal errors also go to standard error, and printing them panics if it is not
        // writable. A full disk would then abort the node.
        .log_internal_errors(false);
    match format {
        Format::Human => lines.with_target(false).finish().try_init()?,
        Format::Json => lines
            .json()
            .flatten_event(true)
            .with_current_span(true)
            .with_span_list(false)
            .finish()
            .try_init()?,
    }
    Ok(())
}
