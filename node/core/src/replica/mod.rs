//! The local replicas of Raft groups, from their creation to their removal.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`lifecycle`] | Creates and destroys replicas. |
//! | [`recover`] | Recovers the replicas from the disk at startup. |
//! | [`reconcile`] | Makes the set of replicas match the metadata view. |
//! | [`split`] | Proposes splits, and creates the replicas of their children. |
//! | [`snapshot`] | Sends, receives and installs snapshots. |
//! | [`membership`] | Changes the members and the leader of a group. |
//! | [`messages`], [`heartbeats`] | Incoming Raft messages, ticks and coalesced heartbeats. |
//! | [`follower_leases`] | Decides which followers hold a lease for strong reads. |
//! | [`flush`] | Flushes the engine and truncates the logs. |
//! | [`backpressure`] | Slows down leaders while this node is short of memory. |
//! | [`metadata`] | Bootstraps and drives the replica of the metadata group. |

pub mod backpressure;
pub mod flush;
pub mod follower_leases;
pub mod heartbeats;
pub mod lifecycle;
pub mod membership;
pub mod messages;
pub mod metadata;
pub mod reconcile;
pub mod recover;
pub mod snapshot;
pub mod split;
