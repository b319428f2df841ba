//! Identifiers. Each has its own type, so that they cannot be confused.

pub use kv_api::ids::{GroupId, ReplicaId, RequestId, TableId};
pub use kv_ring::NodeId;

/// The versions of a partition's key range and membership, on which routing depends. Neither ever
/// decreases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Epoch {
    pub range: u64,
    pub member: u64,
}

/// No node has more reactors than this, because a request ID has one byte for the reactor.
pub const REACTORS_MAX: u32 = 256;
