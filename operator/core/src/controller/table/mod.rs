//! The controller for `KvTable`s.
//!
//! ```text
//! watch ──► queue ──► is the cluster Ready? ── no ──► status, requeue after 2 s
//!                          │ yes
//!                          ▼
//!           DescribeTable ──► plan::table ──► CreateTable, UpdateTable … ──► status, events
//! ```
//!
//! - `controller`: the shared state, and the connection of the reconciler to the driver.
//! - `reconciler`: one reconcile of one table, including its deletion.
//! - `status`: computes the status and the events.
//!
//! The tables of a cluster take turns to use its connections. A table that finds them in use is
//! requeued, so a slow cluster does not delay the tables of other clusters.

mod controller;
mod reconciler;
mod status;

pub use controller::TableContext;
pub use reconciler::TableReconciler;
