//! The results of transactions.

use crate::{Error, GetResponse, WriteResponse};

/// The result of a successful transaction.
#[derive(Clone, Debug, PartialEq)]
pub enum TransactResult {
    /// The results of the writes, in request order.
    Written(Vec<WriteResponse>),
    /// The transaction had already committed under the same client token. Holds the billed size of
    /// each item at that time.
    AlreadyCommitted(Vec<u64>),
    /// The results of the reads, in request order.
    Read(Vec<GetResponse>),
}

/// Why a transaction failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum TransactError {
    /// Nothing was written. Holds the reason, if any, for each item.
    #[error("the transaction was cancelled")]
    Cancelled(Vec<Option<Error>>),
    /// The client token was used for a different request.
    #[error("the client token was used with different parameters")]
    Mismatch,
    /// A transaction with the same client token is in progress.
    #[error("a transaction with the same client token is in progress")]
    InProgress,
    #[error(transparent)]
    Failed(#[from] Error),
}
