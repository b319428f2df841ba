//! The scheduler: it moves replicas and leaders toward their desired placement and decides when
//! partitions split. See `docs/architecture/scheduler.md`. The planners do no I/O.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`balance`] | Decides when partitions get new placement tokens to even out the nodes. |
//! | `fixtures` | Builds clusters for tests. |
//! | [`fallback`] | Chooses fallback nodes for nodes that are low on space. |
//! | [`leaders`] | Evens out the number of leaders per node. |
//! | [`split_cooldown`] | Enforces cooldowns between load-based splits. |
//! | [`restart_lock`] | Checks whether a node can be restarted or removed safely. |
//! | [`split_placement`] | Chooses the placement token for the child of a load-based split. |
//! | [`plan`] | Computes the next target replicas of a group. |
//! | [`planner`] | Decides which moves begin, within the limits of their destinations. |
//! | [`progress`] | Tracks the bytes that replica moves have sent. |
//! | [`load`] | Transfers leaders and splits partitions to even out load. |
//! | [`reactors`] | Combines the reports of a node's reactors. |
//! | [`reports`] | Holds the latest reports of the nodes and group leaders. |
//! | [`split_size`] | Computes the size at which a partition splits. |
//! | [`step`] | Computes the next membership change that takes a group toward its target. |

pub mod balance;
pub mod fallback;
#[cfg(test)]
pub mod fixtures;
pub mod leaders;
pub mod load;
pub mod plan;
pub mod planner;
pub mod progress;
pub mod reactors;
pub mod reports;
pub mod restart_lock;
pub mod split_cooldown;
pub mod split_placement;
pub mod split_size;
pub mod step;
