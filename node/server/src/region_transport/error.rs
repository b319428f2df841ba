//! The reasons why a request to another region fails.

use std::io;

use http::StatusCode;
use rustls::AlertDescription;

use super::MESSAGE_BYTES_MAX;

/// An error from a request to a peer. The message does not name the peer.
///
/// One failed attempt to connect is reported to many requests, so causes are kept as text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the region is not among this cluster's peers; add it to spec.regions.peers")]
    UnknownRegion,
    #[error("the message is larger than {MESSAGE_BYTES_MAX} bytes")]
    TooLarge,
    #[error("cannot connect to {endpoint}: {cause}; check the peer's endpoint and the network")]
    Connect { endpoint: String, cause: String },
    #[error("connecting timed out; check the peer's endpoint and the network")]
    ConnectTimeout,
    #[error(
        "the certificate of {endpoint} is not trusted ({cause}); export the peer's trust Secret again and apply it to this cluster"
    )]
    Untrusted { endpoint: String, cause: String },
    #[error(
        "{endpoint} has the cluster id {found}, but {expected} was expected; check the peer's endpoint and its trust Secret"
    )]
    OtherCluster {
        endpoint: String,
        found: String,
        expected: String,
    },
    #[error(
        "{endpoint} does not accept the certificate or the cluster id of this region; list this region among its peers, with a current trust Secret"
    )]
    NotAccepted { endpoint: String },
    #[error("the peer rejected the request: {0}")]
    Rejected(Rejection),
    #[error("the connection failed: {0}")]
    Broken(String),
    #[error("the peer did not respond in time")]
    Timeout,
}

impl Error {
    /// Returns whether the peer has certainly not executed the request.
    pub fn had_no_effect(&self) -> bool {
        !matches!(
            self,
            Error::Broken(_) | Error::Timeout | Error::Rejected(Rejection::Failed(_))
        )
    }

    /// Returns whether the error persists until someone changes the configuration.
    pub fn is_misconfiguration(&self) -> bool {
        matches!(
            self,
            Error::UnknownRegion
                | Error::Untrusted { .. }
                | Error::OtherCluster { .. }
                | Error::NotAccepted { .. }
                | Error::Rejected(Rejection::Invalid(_))
        )
    }

    /// Converts an error of the TCP connection or of the TLS handshake.
    pub(super) fn of_handshake(endpoint: &str, error: &io::Error) -> Error {
        use AlertDescription as Alert;
        let endpoint = endpoint.to_owned();
        let tls = error.get_ref().and_then(|inner| inner.downcast_ref());
        match tls {
            Some(rustls::Error::InvalidCertificate(cause)) => Error::Untrusted {
                endpoint,
                cause: cause.to_string(),
            },
            Some(rustls::Error::AlertReceived(Alert::AccessDenied)) => {
                Error::NotAccepted { endpoint }
            }
            _ => Error::Connect {
                endpoint,
                cause: error.to_string(),
            },
        }
    }
}

/// The reason why a node has no result for a peer's request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The request is malformed or misaddressed. It had no effect.
    #[error("{0}")]
    Invalid(String),
    /// The node has no memory for the request. It had no effect.
    #[error("the node is too busy")]
    Busy,
    /// The node could not complete the request, which may have had an effect.
    #[error("{0}")]
    Failed(String),
}

impl Rejection {
    pub(super) fn status(&self) -> StatusCode {
        match self {
            Rejection::Invalid(_) => StatusCode::BAD_REQUEST,
            Rejection::Busy => StatusCode::TOO_MANY_REQUESTS,
            Rejection::Failed(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    pub(super) fn of_response(status: StatusCode, body: &[u8]) -> Rejection {
        /// The message appears in logs and in the cluster's status.
        const MESSAGE_LEN_MAX: usize = 512;
        let message = String::from_utf8_lossy(&body[..body.len().min(MESSAGE_LEN_MAX)]);
        match status {
            StatusCode::BAD_REQUEST => Rejection::Invalid(message.into_owned()),
            StatusCode::TOO_MANY_REQUESTS => Rejection::Busy,
            _ => Rejection::Failed(message.into_owned()),
        }
    }
}
