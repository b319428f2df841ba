//! The wire form of errors and of the results of transactions.

use bytes::Bytes;
use kv_api::capacity::{Direction, Exceeded, LimitKind};
use kv_api::{Error, GetResponse, ThrottleReason, TransactError, TransactResult, WriteResponse};
use prost::Message;

/// The variants of [`Error`]. A code that the proxy does not know is read as the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ProxyErrorCode {
    OutcomeUnknown = 0,
    ConditionFailed = 1,
    Conflict = 2,
    Validation = 3,
    TableNotFound = 4,
    TableInUse = 5,
    PolicyMismatch = 6,
    Throttled = 7,
    ItemThrottled = 8,
    IndexThrottled = 9,
    ProvisionedExceeded = 10,
    OnDemandMaxExceeded = 11,
    TableLimitExceeded = 12,
    CollectionFull = 13,
    LimitExceeded = 14,
    Unavailable = 15,
    RegionCatchingUp = 16,
}

/// An [`Error`].
#[derive(Clone, PartialEq, Message)]
pub struct ProxyError {
    #[prost(enumeration = "ProxyErrorCode", tag = "1")]
    pub code: i32,
    /// The message, or the name of the table.
    #[prost(string, tag = "2")]
    pub text: String,
    /// The item that has failed a condition.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub item: Option<Bytes>,
    /// The revision of a policy. It is 1 for a conflict with the same token, and for a write limit.
    #[prost(uint64, tag = "4")]
    pub number: u64,
    /// With `index`, the owner of an exceeded limit.
    #[prost(string, tag = "5")]
    pub account: String,
    #[prost(string, optional, tag = "6")]
    pub index: Option<String>,
    /// In a cancelled transaction, the position of the item.
    #[prost(uint32, tag = "7")]
    pub position: u32,
}

impl From<Error> for ProxyError {
    fn from(error: Error) -> ProxyError {
        use ProxyErrorCode as Code;
        let mut wire = ProxyError::default();
        let none = String::new;
        let (code, text) = match error {
            Error::ConditionFailed { item } => {
                wire.item = item;
                (Code::ConditionFailed, none())
            }
            Error::Conflict { same_token } => {
                wire.number = same_token.into();
                (Code::Conflict, none())
            }
            Error::PolicyMismatch { current } => {
                wire.number = current;
                (Code::PolicyMismatch, none())
            }
            Error::CapacityExceeded(limit) => {
                wire.number = (limit.direction == Direction::Write).into();
                (wire.account, wire.index) = (limit.account, limit.index);
                let code = match limit.kind {
                    LimitKind::Provisioned => Code::ProvisionedExceeded,
                    LimitKind::OnDemandMax => Code::OnDemandMaxExceeded,
                    LimitKind::TableLimit => Code::TableLimitExceeded,
                };
                (code, limit.table)
            }
            Error::Validation(text) => (Code::Validation, text),
            Error::TableNotFound(text) => (Code::TableNotFound, text),
            Error::TableInUse(text) => (Code::TableInUse, text),
            Error::Throttled(text) => (Code::Throttled, text),
            Error::ThrottledBy(ThrottleReason::Item) => (Code::ItemThrottled, none()),
            Error::ThrottledBy(ThrottleReason::Index) => (Code::IndexThrottled, none()),
            Error::CollectionFull => (Code::CollectionFull, none()),
            Error::LimitExceeded(text) => (Code::LimitExceeded, text),
            Error::Unavailable(text) => (Code::Unavailable, text),
            Error::RegionCatchingUp => (Code::RegionCatchingUp, none()),
            Error::OutcomeUnknown(text) => (Code::OutcomeUnknown, text),
        };
        (wire.code, wire.text) = (code.into(), text);
        wire
    }
}

impl From<ProxyError> for Error {
    fn from(wire: ProxyError) -> Error {
        use ProxyErrorCode as Code;
        let exceeded = |kind, wire: ProxyError| {
            Error::CapacityExceeded(Box::new(Exceeded {
                kind,
                direction: match wire.number {
                    0 => Direction::Read,
                    _ => Direction::Write,
                },
                account: wire.account,
                table: wire.text,
                index: wire.index,
            }))
        };
        match wire.code() {
            Code::OutcomeUnknown => Error::OutcomeUnknown(wire.text),
            Code::ConditionFailed => Error::ConditionFailed { item: wire.item },
            Code::Conflict => Error::Conflict {
                same_token: wire.number != 0,
            },
            Code::Validation => Error::Validation(wire.text),
            Code::TableNotFound => Error::TableNotFound(wire.text),
            Code::TableInUse => Error::TableInUse(wire.text),
            Code::PolicyMismatch => Error::PolicyMismatch {
                current: wire.number,
            },
            Code::Throttled => Error::Throttled(wire.text),
            Code::ItemThrottled => Error::ThrottledBy(ThrottleReason::Item),
            Code::IndexThrottled => Error::ThrottledBy(ThrottleReason::Index),
            Code::ProvisionedExceeded => exceeded(LimitKind::Provisioned, wire),
            Code::OnDemandMaxExceeded => exceeded(LimitKind::OnDemandMax, wire),
            Code::TableLimitExceeded => exceeded(LimitKind::TableLimit, wire),
            Code::CollectionFull => Error::CollectionFull,
            Code::LimitExceeded => Error::LimitExceeded(wire.text),
            Code::Unavailable => Error::Unavailable(wire.text),
            Code::RegionCatchingUp => Error::RegionCatchingUp,
        }
    }
}

/// How a transaction has ended, unless it has failed with an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ProxyTransactionEnd {
    Unknown = 0,
    Written = 1,
    AlreadyCommitted = 2,
    Read = 3,
    Cancelled = 4,
    Mismatch = 5,
    InProgress = 6,
}

/// The result of a transaction. `end` selects the list that is set.
#[derive(Clone, PartialEq, Message)]
pub struct ProxyTransactionResult {
    #[prost(enumeration = "ProxyTransactionEnd", tag = "1")]
    pub end: i32,
    #[prost(message, repeated, tag = "2")]
    pub written: Vec<WriteResponse>,
    #[prost(uint64, repeated, tag = "3")]
    pub committed_sizes: Vec<u64>,
    #[prost(message, repeated, tag = "4")]
    pub read: Vec<GetResponse>,
    /// The errors of the items that have caused a cancellation.
    #[prost(message, repeated, tag = "5")]
    pub reasons: Vec<ProxyError>,
}

impl ProxyTransactionResult {
    /// # Errors
    /// The error of [`TransactError::Failed`].
    pub fn new(result: Result<TransactResult, TransactError>) -> Result<Self, Error> {
        use ProxyTransactionEnd as End;
        let mut wire = Self::default();
        let end = match result {
            Ok(TransactResult::Written(written)) => {
                wire.written = written;
                End::Written
            }
            Ok(TransactResult::AlreadyCommitted(sizes)) => {
                wire.committed_sizes = sizes;
                End::AlreadyCommitted
            }
            Ok(TransactResult::Read(read)) => {
                wire.read = read;
                End::Read
            }
            Err(TransactError::Cancelled(reasons)) => {
                let reasons = (0..).zip(reasons).filter_map(|(position, reason)| {
                    let reason = ProxyError::from(reason?);
                    Some(ProxyError { position, ..reason })
                });
                wire.reasons = reasons.collect();
                End::Cancelled
            }
            Err(TransactError::Mismatch) => End::Mismatch,
            Err(TransactError::InProgress) => End::InProgress,
            Err(TransactError::Failed(error)) => return Err(error),
        };
        wire.end = end.into();
        Ok(wire)
    }

    /// Returns the result of a transaction with this many items.
    pub fn into_result(self, items: usize) -> Result<TransactResult, TransactError> {
        use ProxyTransactionEnd as End;
        match self.end() {
            End::Written => Ok(TransactResult::Written(self.written)),
            End::AlreadyCommitted => Ok(TransactResult::AlreadyCommitted(self.committed_sizes)),
            End::Read => Ok(TransactResult::Read(self.read)),
            End::Cancelled => {
                let mut reasons = vec![None; items];
                for reason in self.reasons {
                    if let Some(slot) = reasons.get_mut(reason.position as usize) {
                        *slot = Some(reason.into());
                    }
                }
                Err(TransactError::Cancelled(reasons))
            }
            End::Mismatch => Err(TransactError::Mismatch),
            End::InProgress => Err(TransactError::InProgress),
            End::Unknown => Err(TransactError::Failed(Error::OutcomeUnknown(
                "the node returned a result that this proxy does not know".into(),
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errors() -> Vec<Error> {
        let text = || "text".to_owned();
        let exceeded = |kind, direction| {
            Error::CapacityExceeded(Box::new(Exceeded {
                kind,
                direction,
                account: "account".into(),
                table: "table".into(),
                index: Some("index".into()),
            }))
        };
        vec![
            Error::ConditionFailed { item: None },
            Error::ConditionFailed {
                item: Some(Bytes::new()),
            },
            Error::Conflict { same_token: true },
            Error::Validation(text()),
            Error::TableNotFound(text()),
            Error::TableInUse(text()),
            Error::PolicyMismatch { current: 7 },
            Error::Throttled(text()),
            Error::ThrottledBy(ThrottleReason::Item),
            Error::ThrottledBy(ThrottleReason::Index),
            exceeded(LimitKind::Provisioned, Direction::Read),
            exceeded(LimitKind::OnDemandMax, Direction::Write),
            exceeded(LimitKind::TableLimit, Direction::Read),
            Error::CollectionFull,
            Error::LimitExceeded(text()),
            Error::Unavailable(text()),
            Error::RegionCatchingUp,
            Error::OutcomeUnknown(text()),
        ]
    }

    #[test]
    fn a_cancellation_keeps_each_reason_at_its_item() {
        let reasons = errors().into_iter().flat_map(|error| [Some(error), None]);
        let reasons: Vec<_> = reasons.collect();
        let (items, result) = (reasons.len(), Err(TransactError::Cancelled(reasons)));
        let sent = ProxyTransactionResult::new(result.clone()).unwrap();
        let received = ProxyTransactionResult::decode(&sent.encode_to_vec()[..]).unwrap();
        assert_eq!(received.into_result(items), result);
    }

    #[test]
    fn an_unknown_code_does_not_claim_that_nothing_was_written() {
        let wire = ProxyError {
            code: 1000,
            ..ProxyError::default()
        };
        assert!(matches!(wire.into(), Error::OutcomeUnknown(_)));
    }
}
