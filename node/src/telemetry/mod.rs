//! What a node tells those who run it: logs, metrics, health.

mod background;
mod drops;
mod logging;
mod metrics;
mod node;
pub(crate) mod trace;

pub use drops::DropLog;
pub use logging::{Format, LoggingError, init};
pub use metrics::{Metrics, latency_seconds};
pub use node::{NodeMetrics, Report};
pub use trace::{TraceError, export_traces, flush_traces};
