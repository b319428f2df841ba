//! Identifiers. Each has its own type, so that they cannot be confused.

use std::fmt;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

id! {
    /// Identifies a Raft group: the metadata group ([`GroupId::META`]) or a partition. Never
    /// reused.
    GroupId
}
id! {
    /// Identifies a replica of a group. It is also the Raft peer id and the name of the replica's
    /// log. Never reused. 0 means no replica.
    ReplicaId
}
id! {
    /// Identifies a table. A table that is deleted and created again gets a new id.
    TableId
}

impl GroupId {
    /// The group that stores the cluster metadata.
    pub const META: GroupId = GroupId(1);
}

/// Identifies a request across its retries. It is unique for as long as it can be kept for
/// deduplication.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Message)]
pub struct RequestId {
    /// The node, incarnation and reactor that created the request.
    #[prost(fixed64, tag = "1")]
    pub origin: u64,
    #[prost(fixed64, tag = "2")]
    pub number: u64,
}
