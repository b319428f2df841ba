//! The frames of [direct reads](crate::direct_read). They never pass through a relay.

use bytes::Bytes;
use prost::Message;

use super::{Error, HEADER_BYTES, WIRE_VERSION, header};
use crate::api;

pub(super) const READ: u8 = 7;
pub(super) const RESPONSE: u8 = 8;

/// A get or a page for the receiver's engine.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DirectRead {
    /// Identifies the read among those of all processes of the sender.
    #[prost(fixed64, tag = "1")]
    pub number: u64,
    /// See [`api::Caller::trace`].
    #[prost(string, tag = "2")]
    pub trace: String,
    #[prost(oneof = "api::Operation", tags = "10, 11, 12, 20, 21, 40, 41, 80")]
    pub operation: Option<api::Operation>,
}

/// The response to a [`DirectRead`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct DirectResponse {
    #[prost(fixed64, tag = "1")]
    pub number: u64,
    /// The node that the sender takes for the partition's leader, or 0.
    #[prost(uint64, tag = "2")]
    pub leader: u64,
    /// Absent if the sender cannot serve the read without its reactor.
    #[prost(oneof = "api::Response", tags = "10, 11, 12, 21")]
    pub response: Option<api::Response>,
}

/// A decoded frame of a direct read.
#[derive(Clone, Debug, PartialEq)]
pub enum DirectFrame {
    Read(DirectRead),
    Response(DirectResponse),
}

impl DirectFrame {
    /// Returns `None` if the frame is of another kind.
    pub fn decode(frame: &Bytes) -> Option<Result<DirectFrame, Error>> {
        let kind = frame.get(..HEADER_BYTES)?[1];
        let body = || frame.slice(HEADER_BYTES..);
        let decoded = match kind {
            READ | RESPONSE if frame[0] > WIRE_VERSION => {
                return Some(Err(Error::Version(frame[0])));
            }
            READ => DirectRead::decode(body()).map(DirectFrame::Read),
            RESPONSE => DirectResponse::decode(body()).map(DirectFrame::Response),
            _ => return None,
        };
        Some(decoded.map_err(Error::from))
    }
}

impl DirectRead {
    pub fn frame(&self) -> Bytes {
        encode(READ, self)
    }
}

impl DirectResponse {
    pub fn frame(&self) -> Bytes {
        encode(RESPONSE, self)
    }
}

/// The receiver stores nothing of these frames, so they need not carry the cluster version.
fn encode(kind: u8, body: &impl Message) -> Bytes {
    let mut out = header(crate::version::FIRST as u8, kind, 0, body.encoded_len());
    body.encode_raw(&mut out);
    out.freeze()
}
