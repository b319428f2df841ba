//! Logs, metrics and traces.
//!
//! - `logging`: initializes log output.
//! - `drops`: rate-limited logging of dropped frames.
//! - `metrics`: the metric registry.
//! - `node`, [`admission`] and `background`: the metrics of the core, of admission control and of
//!   background work.
//! - `trace`: exports traces to OpenTelemetry.

pub mod admission;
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
