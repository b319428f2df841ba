//! The scheduler: it moves replicas and leaders toward their desired placement and decides when
//! partitions split. See "A move" in this crate's `DESIGN.md`. The planners do no I/O.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`balance`] | Decides when partitions get new placement tokens to even out the nodes. |
//! | `example` | Builds clusters for tests. |
//! | [`heirs`] | Chooses fallback nodes for nodes that are low on space. |
//! | [`leaders`] | Evens out the number of leaders per node. |
//! | [`members`] | Applies membership changes to a replica's state. |
//! | [`pauses`] | Enforces cooldowns between load-based splits. |
//! | [`permit`] | Checks whether a node can be restarted or removed safely. |
//! | [`places`] | Chooses the placement token for the child of a load-based split. |
//! | [`plan`] | Sets the next target replicas of each group. |
//! | [`progress`] | Tracks the bytes that replica moves have sent. |
//! | [`relief`] | Transfers leaders and splits partitions to even out load. |
//! | [`reports`] | Holds the latest reports of the nodes and group leaders. |
//! | [`split_size`] | Computes the size at which a partition splits. |
//! | [`step`] | Computes a group leader's next membership change. |
//! | [`voters`] | Chooses the voters of the metadata group. |

pub mod balance;
#[cfg(test)]
pub mod example;
pub mod heirs;
pub mod leaders;
pub mod members;
pub mod pauses;
pub mod permit;
pub mod places;
pub mod plan;
pub mod progress;
pub mod relief;
pub mod reports;
pub mod split_size;
pub mod step;
pub mod voters;
