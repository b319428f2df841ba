//! Proposes the splits that the metadata requests, and creates the replicas of their children. The
//! split command itself is applied in [`partition::split`](crate::partition::split).
//!
//! ```text
//!   parent's reactor: apply (one engine batch) ─► commit index is durable ─► SplitInit
//!   child's reactor:  SplitInit ─► initialize the child, keeping its vote and log
//! ```
//!
//! A child neither votes nor acknowledges an append before the parent's log durably records that
//! the split is committed. A restart therefore always re-creates the child by replaying the parent,
//! before anything else can happen to either.
//!
//! The ordering also relies on the engine losing only a suffix of its writes, across all reactors.
//! If a split is lost, all writes of its child are lost too, and are replayed from the two logs.
//! The parent's log is retained until a flush has made its splits durable.
//!
//! - [`parent`] proposes a split, and holds the children back until it is durable.
//! - `child` creates the replica of a child.

pub(super) mod child;
pub mod parent;

use std::collections::{BTreeMap, VecDeque};

use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::partition::split::SplitInit;
use crate::wire::RaftMessage;

/// A reactor's state for splits.
#[derive(Debug, Default)]
pub(super) struct SplitState {
    /// By append number: the children that wait for that append to make their parent's commit index
    /// durable.
    split_inits: BTreeMap<u64, Vec<SplitInit>>,
    /// Buffered vote requests, each with its expiry time in µs and its sender.
    pub(super) early_votes: VecDeque<(u64, NodeId, RaftMessage)>,
    /// The replicas whose ranges are released once the outputs of the last step have been executed.
    pub(super) releases: Vec<ReplicaId>,
    /// By group: the log index of its last split, until that split is durable in the engine.
    unflushed: BTreeMap<GroupId, u64>,
    /// Whether a replica cannot be destroyed until the next flush.
    waits_for_flush: bool,
}
