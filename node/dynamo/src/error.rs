//! Error responses, with DynamoDB's exception types, HTTP statuses and messages.

use std::borrow::Cow;

use bytes::Bytes;
use kv_access::CredentialError;
use kv_api as api;

use super::exceeded::ExceededDetails;
use super::output;
use super::throttle::ThrottlingDetails;

/// An error response.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    /// The body does not have the operation's shape. There is no message if it is not JSON at all.
    #[error("{}", .0.as_deref().unwrap_or("the body is not JSON"))]
    Serialization(Option<&'static str>),
    /// Like [`Error::Serialization`], for a message that quotes part of the request.
    #[error("{0}")]
    SerializationDetail(String),
    #[error("unknown operation")]
    UnknownOperation,
    /// A DynamoDB operation that ringkv does not support. Clients see `UnknownOperationException`.
    #[error("The operation {0} is not offered here")]
    Unsupported(&'static str),
    /// An operation that needs a backup location. Clients see `UnknownOperationException`.
    #[error(
        "The operation {0} is not offered here, because the cluster has no backup location. Set spec.backup.location."
    )]
    NoBackupLocation(&'static str),
    #[error("Request is missing Authentication Token")]
    MissingAuthenticationToken,
    #[error("{0}")]
    IncompleteSignature(String),
    #[error("{0}")]
    InvalidSignature(String),
    #[error("The security token included in the request is invalid.")]
    UnrecognizedClient,
    #[error("The security token included in the request is expired")]
    ExpiredToken,
    #[error("{0}")]
    AccessDenied(String),
    #[error("{0}")]
    Validation(String),
    #[error("{0}")]
    ResourceNotFound(String),
    #[error("{0}")]
    ResourceInUse(String),
    /// Carries the encoded item that failed the condition, if it exists and was requested.
    #[error("The conditional request failed")]
    ConditionalCheckFailed { item: Option<Bytes> },
    /// A transaction was cancelled and had no effect. Carries one reason per item.
    #[error("{}", cancellation_message(.0))]
    TransactionCanceled(Vec<Reason>),
    #[error("{0}")]
    LimitExceeded(String),
    /// Any other DynamoDB exception, as its name and its message.
    #[error("{1}")]
    Named(&'static str, String),
    #[error("{0}")]
    ExpiredIterator(String),
    #[error("{0}")]
    TrimmedDataAccess(String),
    #[error("{0}")]
    Throttling(String),
    /// Like [`Error::Throttling`], but caused by a hot item or a lagging index.
    #[error("{}", .0.message())]
    WriteThrottled(ThrottlingDetails),
    /// A table or a global index has used up its capacity.
    #[error("{}", .0.message())]
    CapacityExceeded(ExceededDetails),
    /// The request had no effect and can be retried safely.
    #[error("{0}")]
    Unavailable(String),
    /// The outcome is unknown.
    #[error("{0}")]
    Internal(String),
    /// The error response of another region to a forwarded call, as its status and its body.
    #[error("{}", String::from_utf8_lossy(.1))]
    Forwarded(http::StatusCode, Bytes),
}

/// The cancellation reason for one item of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Reason {
    /// The string `None` if the item did not cause the cancellation.
    pub code: &'static str,
    pub message: Option<String>,
    /// The encoded item that failed a condition, if it was requested.
    pub item: Option<Bytes>,
}

impl Reason {
    /// Returns the reason for an item that did not cause the cancellation.
    pub fn none() -> Self {
        Reason {
            code: "None",
            message: None,
            item: None,
        }
    }

    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
        Reason {
            code,
            message: Some(message.into()),
            item: None,
        }
    }
}

fn cancellation_message(reasons: &[Reason]) -> String {
    let codes: Vec<&str> = reasons.iter().map(|reason| reason.code).collect();
    let codes = codes.join(", ");
    format!(
        "Transaction cancelled, please refer cancellation reasons for specific reasons [{codes}]"
    )
}

/// The longest error message, in bytes. Messages repeat parts of the request, which can be 16 MiB.
const MESSAGE_BYTES_MAX: usize = 8 << 10;

/// The reasons of a cancelled transaction show no further items after this many bytes of JSON.
const REASON_ITEMS_BYTES_MAX: usize = 8 << 20;

/// Returns `message`, or its start and its end if it is longer than `bytes_max`. Both are kept,
/// because the repeated input is usually in the middle.
pub fn shortened(message: &str, bytes_max: usize) -> Cow<'_, str> {
    if message.len() <= bytes_max {
        return Cow::Borrowed(message);
    }
    let start = &message[..message.floor_char_boundary(bytes_max / 2)];
    let end = &message[message.ceil_char_boundary(message.len() - bytes_max / 2)..];
    Cow::Owned(format!("{start}...{end}"))
}

/// Appends an error message of bounded length to an object.
pub fn write_message(o: &mut output::Object<'_>, name: &str, message: &str) {
    o.string(name, &shortened(message, MESSAGE_BYTES_MAX));
}

const CORAL: &str = "com.amazon.coral.service#";
const AVAILABILITY: &str = "com.amazon.coral.availability#";
const VALIDATE: &str = "com.amazon.coral.validate#";
const DYNAMODB: &str = "com.amazonaws.dynamodb.v20120810#";

impl Error {
    pub fn validation(message: impl Into<String>) -> Self {
        Error::Validation(message.into())
    }

    /// `One or more parameter values were invalid: …`
    pub fn invalid(what: impl std::fmt::Display) -> Self {
        Error::Validation(format!("One or more parameter values were invalid: {what}"))
    }

    /// `1 validation error detected: …`
    pub fn one_violation(what: impl std::fmt::Display) -> Self {
        Error::Validation(format!("1 validation error detected: {what}"))
    }

    /// Returns the error for a parameter or value that is not supported yet.
    pub fn unsupported_parameter(parameter: &str) -> Self {
        Error::invalid(format_args!("{parameter} is not supported yet"))
    }

    /// Returns the error for a node that is overloaded.
    pub fn throttled() -> Self {
        Error::Throttling("Rate of requests exceeds the allowed throughput.".into())
    }

    /// Returns the error of item operations for a missing table.
    pub fn table_not_found() -> Self {
        Error::ResourceNotFound("Requested resource not found".into())
    }

    /// Returns the error of table operations for a missing table.
    pub fn named_table_not_found(name: &str) -> Self {
        Error::ResourceNotFound(format!(
            "Requested resource not found: Table: {name} not found"
        ))
    }

    /// Logs and returns the error for stored data that cannot be decoded. `object` is its kind,
    /// such as "item".
    pub fn undecodable(object: &str, error: impl std::fmt::Display) -> Self {
        tracing::error!(object, %error, "cannot decode stored data");
        Error::Internal(format!(
            "A stored {object} cannot be decoded ({error}). Ask the cluster's administrator to \
             run `kubectl ringkv verify`, or to restore the table."
        ))
    }

    /// Replaces an error whose items cannot be decoded. Writing the response is too late for that,
    /// because its status is chosen by then.
    pub(crate) fn with_checked_items(self) -> Self {
        let check = |item: &Option<Bytes>| kv_model::encoding::item::decode(item.as_ref()?).err();
        let damage = match &self {
            Error::ConditionalCheckFailed { item } => check(item),
            Error::TransactionCanceled(reasons) => reasons.iter().find_map(|it| check(&it.item)),
            _ => None,
        };
        damage.map_or(self, |error| Error::undecodable("item", error))
    }

    /// Sets the region of the ARN that a throttling reason contains.
    pub(crate) fn in_region(mut self, region: &str) -> Self {
        if let Error::CapacityExceeded(details) = &mut self {
            region.clone_into(&mut details.region);
        }
        self
    }

    /// Returns the name of the exception, which is also used as a metric label.
    pub fn name(&self) -> &'static str {
        self.kind().1
    }

    pub fn status(&self) -> http::StatusCode {
        match self {
            Error::Unavailable(_) => http::StatusCode::SERVICE_UNAVAILABLE,
            Error::Internal(_) => http::StatusCode::INTERNAL_SERVER_ERROR,
            Error::Forwarded(status, _) => *status,
            _ => http::StatusCode::BAD_REQUEST,
        }
    }

    /// Returns the namespace and the name of the exception.
    fn kind(&self) -> (&'static str, &'static str) {
        match self {
            Error::Serialization(_) | Error::SerializationDetail(_) => {
                (CORAL, "SerializationException")
            }
            Error::UnknownOperation | Error::Unsupported(_) | Error::NoBackupLocation(_) => {
                (CORAL, "UnknownOperationException")
            }
            Error::MissingAuthenticationToken => (CORAL, "MissingAuthenticationTokenException"),
            Error::IncompleteSignature(_) => (CORAL, "IncompleteSignatureException"),
            Error::InvalidSignature(_) => (CORAL, "InvalidSignatureException"),
            Error::UnrecognizedClient => (CORAL, "UnrecognizedClientException"),
            Error::ExpiredToken => (CORAL, "ExpiredTokenException"),
            Error::AccessDenied(_) => (CORAL, "AccessDeniedException"),
            Error::Validation(_) => (VALIDATE, "ValidationException"),
            Error::ResourceNotFound(_) => (DYNAMODB, "ResourceNotFoundException"),
            Error::ResourceInUse(_) => (DYNAMODB, "ResourceInUseException"),
            Error::ConditionalCheckFailed { .. } => (DYNAMODB, "ConditionalCheckFailedException"),
            Error::TransactionCanceled(_) => (DYNAMODB, "TransactionCanceledException"),
            Error::Named(name, _) => (DYNAMODB, name),
            Error::LimitExceeded(_) => (DYNAMODB, "LimitExceededException"),
            Error::ExpiredIterator(_) => (DYNAMODB, "ExpiredIteratorException"),
            Error::TrimmedDataAccess(_) => (DYNAMODB, "TrimmedDataAccessException"),
            Error::WriteThrottled(throttle) if throttle.is_provisioned() => {
                (DYNAMODB, "ProvisionedThroughputExceededException")
            }
            Error::CapacityExceeded(details) if details.is_provisioned() => {
                (DYNAMODB, "ProvisionedThroughputExceededException")
            }
            Error::Throttling(_) | Error::WriteThrottled(_) | Error::CapacityExceeded(_) => {
                (AVAILABILITY, "ThrottlingException")
            }
            Error::Unavailable(_) => (AVAILABILITY, "ServiceUnavailableException"),
            Error::Internal(_) => (DYNAMODB, "InternalServerError"),
            Error::Forwarded(..) => (DYNAMODB, "ForwardedError"),
        }
    }

    /// Writes the response body. The member is spelled `Message` for `SerializationException`,
    /// `AccessDeniedException` and errors of a whole transaction, and `message` otherwise.
    pub fn write(&self, out: &mut Vec<u8>) {
        if let Error::Forwarded(_, body) = self {
            return out.extend_from_slice(body);
        }
        let (namespace, name) = self.kind();
        output::object(out, |o| {
            o.value("__type", |out| {
                out.push(b'"');
                out.extend_from_slice(namespace.as_bytes());
                out.extend_from_slice(name.as_bytes());
                out.push(b'"');
            });
            match self {
                Error::Serialization(None) | Error::UnknownOperation => {}
                Error::Serialization(Some(message)) => o.string("Message", message),
                Error::SerializationDetail(message) | Error::AccessDenied(message) => {
                    write_message(o, "Message", message);
                }
                Error::Named(
                    "IdempotentParameterMismatchException" | "TransactionInProgressException",
                    message,
                ) => o.string("Message", message),
                Error::ConditionalCheckFailed { item } => {
                    o.string("message", &self.to_string());
                    if let Some(item) = item {
                        o.value("Item", |out| output::checked_item(item, out));
                    }
                }
                Error::TransactionCanceled(reasons) => {
                    o.array("CancellationReasons", reasons, |reason, out| {
                        let item = reason
                            .item
                            .as_ref()
                            .filter(|_| out.len() < REASON_ITEMS_BYTES_MAX);
                        output::object(out, |o| {
                            o.string("Code", reason.code);
                            if let Some(item) = item {
                                o.value("Item", |out| output::checked_item(item, out));
                            }
                            if let Some(message) = &reason.message {
                                write_message(o, "Message", message);
                            }
                        });
                    });
                    o.string("Message", &self.to_string());
                }
                Error::WriteThrottled(throttle) => {
                    o.string("message", throttle.message());
                    throttle.write_reasons(o);
                }
                Error::CapacityExceeded(details) => {
                    o.string("message", details.message());
                    details.write_reasons(o);
                }
                _ => write_message(o, "message", &self.to_string()),
            }
        });
    }
}

impl From<CredentialError> for Error {
    fn from(error: CredentialError) -> Self {
        match error {
            CredentialError::Unknown => Error::UnrecognizedClient,
            CredentialError::Expired => Error::ExpiredToken,
        }
    }
}

impl From<api::Error> for Error {
    fn from(error: api::Error) -> Self {
        match error {
            api::Error::ConditionFailed { item } => {
                Error::ConditionalCheckFailed { item }.with_checked_items()
            }
            api::Error::Conflict { .. } => Error::Named(
                "TransactionConflictException",
                "Transaction is ongoing for the item".into(),
            ),
            api::Error::Validation(message) => Error::Validation(message),
            api::Error::TableNotFound(_) => Error::table_not_found(),
            api::Error::TableInUse(message) => Error::ResourceInUse(message),
            api::Error::PolicyMismatch { .. } => {
                Error::Named("PolicyNotFoundException", error.to_string())
            }
            api::Error::Throttled(_) => Error::throttled(),
            api::Error::ThrottledBy(part) => {
                Error::WriteThrottled(ThrottlingDetails::without_table(part))
            }
            api::Error::CapacityExceeded(limit) => {
                Error::CapacityExceeded(ExceededDetails::new(limit))
            }
            // This is the message of DynamoDB Local.
            api::Error::CollectionFull => Error::Named(
                "ItemCollectionSizeLimitExceededException",
                "Collection size exceeded".into(),
            ),
            api::Error::LimitExceeded(message) => Error::LimitExceeded(message),
            api::Error::Unavailable(_) => {
                Error::Unavailable("The service is currently unavailable or busy.".into())
            }
            api::Error::RegionCatchingUp => Error::Unavailable(error.to_string()),
            api::Error::OutcomeUnknown(_) => Error::Internal("Internal server error".into()),
        }
    }
}

impl From<kv_model::expression::Error> for Error {
    fn from(error: kv_model::expression::Error) -> Self {
        Error::Validation(error.to_string())
    }
}
