//! The operator's Prometheus metrics.
//!
//! - `registry`: the metrics and their text encoding.
//! - `queue`: tracks the depth and the latency of the reconcile queue.

mod queue;
mod registry;

pub use queue::{ObjectKey, Queue};
pub use registry::{Metrics, OutcomeLabel};
