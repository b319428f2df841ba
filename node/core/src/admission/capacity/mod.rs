//! Global admission control: throughput limits that hold across all nodes, and fairness between
//! tables. It follows "Amazon DynamoDB: A Scalable, Predictably Performant, and Fully Managed NoSQL
//! Database Service" (Elhemali et al., USENIX ATC 2022). See `docs/architecture/capacity.md`.
//!
//! ```text
//!   any node                                               metadata leader
//!   request ─► Reservation ─► lease ── CapacityRequest ──► Broker: one token bucket per limit
//!                  │            ◄───── CapacityResponse ── UsageLedger ─► auto scaling, history
//!                  └─► the table's queue ─► router
//! ```
//!
//! | Module | Runs on | Purpose |
//! | --- | --- | --- |
//! | `limits` | Both | Derives the limits from the metadata. |
//! | `quotas` | Any node | The tables of a node, and its exchange with the leader. |
//! | `reservation` | Any node | One request, from its admission until its cost is known. |
//! | `meters` | Any node | The usage and the leases of a table and its global indexes. |
//! | `lease` | Any node | The tokens that a node holds of one bucket. |
//! | `fairness` | Any node | Limits the concurrent requests per table under overload. |
//! | `broker` | The leader | The token buckets. |
//! | `ledger` | The leader | The usage of the whole cluster. |
//! | [`scaling`] | The leader | Auto scaling, and its replay for cost estimates. |
//! | [`history`] | The leader | The format of the internal table that keeps the usage. |
//!
//! Invariants:
//! - A throttled request has no effect, because it is rejected before it reaches a reactor.
//! - In any period, usage stays below the refill and the burst, plus what nodes held at its start
//!   and what they owe at its end.
//! - Steady demand below the rate is not throttled, however it is spread over nodes and keys.

mod broker;
mod fairness;
pub mod history;
mod lease;
mod ledger;
mod limits;
mod meters;
mod quotas;
mod reservation;
pub mod scaling;
#[cfg(test)]
mod tests;

pub use broker::Broker;
pub use ledger::{ClosedMinute, MeterId, UsageLedger, UsageRates};
pub use limits::{BURST_SECONDS, Limit, limits_of, limits_writes};
pub use meters::MeterReading;
pub use quotas::Quotas;
pub use reservation::{Admission, Demand, Failure, Rejected, Reservation, Shape};

const SECOND_US: u64 = 1_000_000;
/// Amounts below this are rounding errors.
const EPSILON: f64 = 1e-6;

fn seconds(us: u64) -> f64 {
    us as f64 / SECOND_US as f64
}
