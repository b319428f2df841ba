//! Logs, metrics and traces.
//!
//! - `logging`: initializes log output.
//! - `json`: the format of log lines.
//! - `stderr`: writes log lines without blocking.
//! - `events`: logs and counts what the cluster did.
//! - `drops`: rate-limited logging of dropped frames.
//! - `metrics`: the metric registry.
//! - `node`, [`admission`] and `background`: the metrics of the core, of admission control and of
//!   background work.
//! - [`capacity`]: the metrics of the capacity that tables consume.
//! - [`health`]: the metrics of slow nodes and broken links.
//! - `quorum`: the metrics of leaderless tables.
//! - `forwards`: traces forwarded requests. [`kv_frontend::trace`] exports the spans.

pub mod admission;
mod background;
pub mod capacity;
mod drops;
mod events;
mod forwards;
pub mod health;
mod json;
mod logging;
mod metrics;
mod node;
mod quorum;
mod stderr;

pub use drops::DropLog;
pub use events::EventLog;
pub(crate) use forwards::{trace_forward, trace_forwarded};
pub use kv_frontend::trace::{TraceError, export_traces, flush_traces};
pub use logging::{Format, LoggingError, init, log_exit, log_panic};
pub use metrics::{Metrics, latency_seconds};
pub use node::{NodeMetrics, Report};
pub use stderr::flush_log;
