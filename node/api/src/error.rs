//! The errors of requests.

use bytes::Bytes;
use kv_model::expression::TooExpensive;

use crate::capacity::Exceeded;

/// The part of a table that receives more writes than it can handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ThrottleReason {
    /// A single item.
    Item = 1,
    /// A global index that lags far behind its table.
    Index = 2,
}

/// The reason that a request failed, as reported to the client.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    /// The condition failed and nothing was written. Contains the encoded item if it was requested
    /// and exists.
    #[error("the conditional request failed")]
    ConditionFailed { item: Option<Bytes> },
    /// A transaction in progress has prepared the item. Nothing was written.
    #[error("a transaction is in progress for the item")]
    Conflict {
        /// The conflict is with another attempt that has the same client request token.
        same_token: bool,
    },
    /// The request is invalid and nothing was written. The message is meant for the client.
    #[error("{0}")]
    Validation(String),
    /// The table does not exist.
    #[error("table not found: {0}")]
    TableNotFound(String),
    /// The table already exists, or its state does not allow the request.
    #[error("{0}")]
    TableInUse(String),
    /// The policy does not have the expected revision. Nothing was changed. `current` is 0 if there
    /// is no policy.
    #[error("the current policy revision is {current}")]
    PolicyMismatch { current: u64 },
    /// The cluster is overloaded or low on space. Nothing was written. A later retry may succeed.
    #[error("throttled: {0}")]
    Throttled(String),
    /// Like [`Error::Throttled`], but the overloaded part of the table is known.
    #[error("throttled: too many writes to the same {0:?}")]
    ThrottledBy(ThrottleReason),
    /// A table or a global index has used up its capacity. Nothing was written. A later retry may
    /// succeed.
    #[error("throttled: table {} has exceeded its {} limit", .0.table, .0.direction.name())]
    CapacityExceeded(Box<Exceeded>),
    /// The item collection has reached the size limit for tables with local indexes. Nothing was
    /// written. Writes that shrink the collection are still accepted.
    #[error("the item collection is full")]
    CollectionFull,
    /// A resource limit was reached and nothing was changed. Retrying helps only after a deletion.
    #[error("{0}")]
    LimitExceeded(String),
    /// No quorum was reached in time and nothing was proposed. A retry is safe.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The table is global, and this region may lack writes of its peers. Nothing was written.
    #[error(
        "This region has had an outage, and serves global tables again once it has caught up with \
         the other regions. Retry later, or use another region."
    )]
    RegionCatchingUp,
    /// The deadline passed after the write was proposed. The write may or may not take effect.
    #[error("outcome unknown: {0}")]
    OutcomeUnknown(String),
}

impl From<TooExpensive> for Error {
    fn from(error: TooExpensive) -> Self {
        Error::Validation(error.to_string())
    }
}
