//! The error type of this crate.

use crate::member::{MAX_NAME_BYTES, MAX_WEIGHT};
use crate::placement::MAX_REPLICAS;
use crate::ring::{MAX_MEMBERS, MAX_TOKENS, MAX_TOKENS_PER_NODE};
use crate::{NodeId, Token};

/// The reason why a ring, a delta or a plan was rejected. A rejected operation changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A node has ID 0, which is reserved to mean no node.
    #[error("node ID 0 is reserved")]
    ZeroNodeId,
    /// A zone or host name is empty or too long.
    #[error("node {node}: zone and host names must have 1 to {MAX_NAME_BYTES} bytes")]
    BadName {
        /// The node with the invalid name.
        node: NodeId,
    },
    /// A weight is zero or above the maximum.
    #[error("node {node}: weight {weight} must be between 1 and {MAX_WEIGHT}")]
    BadWeight {
        /// The node with the invalid weight.
        node: NodeId,
        /// The rejected weight.
        weight: u32,
    },
    /// Two members have the same ID.
    #[error("duplicate node {node}")]
    DuplicateNode {
        /// The duplicate ID.
        node: NodeId,
    },
    /// Two virtual nodes have the same token.
    #[error("duplicate token {token}")]
    DuplicateToken {
        /// The duplicate token.
        token: Token,
    },
    /// The ring has too many members.
    #[error("too many members: {count}, the limit is {MAX_MEMBERS}")]
    TooManyMembers {
        /// The rejected number of members.
        count: usize,
    },
    /// The ring has too many tokens.
    #[error("too many tokens: {count}, the limit is {MAX_TOKENS}")]
    TooManyTokens {
        /// The rejected number of tokens.
        count: usize,
    },
    /// A node has too many tokens.
    #[error("node {node}: too many tokens: {count}, the limit is {MAX_TOKENS_PER_NODE}")]
    TooManyTokensOnNode {
        /// The node with too many tokens.
        node: NodeId,
        /// The rejected number of tokens.
        count: usize,
    },
    /// A delta or plan names a node that is not a member.
    #[error("node {node} is not on the ring")]
    UnknownNode {
        /// The unknown ID.
        node: NodeId,
    },
    /// A joining node already has tokens.
    #[error("node {node} already has tokens")]
    HasTokens {
        /// The joining node.
        node: NodeId,
    },
    /// A plan targets a node that is draining, removed or without tokens.
    #[error("node {node} is draining, is removed or has no tokens")]
    NotPlaceable {
        /// The targeted node.
        node: NodeId,
    },
    /// A delta removes a token that is not on the ring.
    #[error("token {token} is not on the ring")]
    UnknownToken {
        /// The unknown token.
        token: Token,
    },
    /// The delta was planned for another epoch and must be planned again.
    #[error("the delta was planned at ring epoch {planned}, but the ring is at epoch {current}")]
    StaleDelta {
        /// The epoch that the delta was planned at.
        planned: u64,
        /// The ring's current epoch.
        current: u64,
    },
    /// The epoch has reached `u64::MAX`.
    #[error("the ring's epoch is exhausted")]
    EpochExhausted,
    /// The replication factor is zero or above the maximum.
    #[error("replication factor {replicas} must be between 1 and {MAX_REPLICAS}")]
    BadReplicas {
        /// The rejected replication factor.
        replicas: usize,
    },
    /// The plan would leave no node to place data on.
    #[error("no node would be left to hold data")]
    NoNodes,
}
