//! The messages between regions.
//!
//! ```text
//!   payload = protocol version u8 | prost message
//! ```
//! Regions are upgraded separately, so the protocol has its own version. Fields may only be added.
//! Row keys are sent without their first eight bytes, which are the table's local id.

use bytes::{BufMut, Bytes};
use kv_model::encoding::version::Version;
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use super::PAYLOAD_BYTES_MAX;
use crate::api::Row;
use crate::meta::MetaState;
use crate::meta::records::{TRANSACTIONS_ACCOUNT, Table};
use crate::meta::regions::{
    CreateReplica, GlobalTable, HistoryError, RegionHistory, RegionMark, SchemaRegister,
    TableMember,
};
use crate::meta::wire::MetaRejection;

/// The version of the protocol between regions.
const PROTOCOL: u8 = 1;
/// The maximum number of nested messages and strings in a payload. Each takes only two bytes if it
/// is empty, but up to a few hundred once it is decoded.
const FIELDS_MAX: usize = 1 << 15;
/// The length of the table id at the start of a row key.
pub const TABLE_BYTES: usize = 8;

/// Names a global table, and the members that send and receive a request.
#[derive(Clone, PartialEq, Message)]
pub struct TableAddress {
    #[prost(string, tag = "1")]
    pub account: String,
    #[prost(string, tag = "2")]
    pub name: String,
    /// [`GlobalTable::id`].
    #[prost(string, tag = "3")]
    pub id: String,
    #[prost(fixed64, tag = "4")]
    pub from: u64,
    #[prost(fixed64, tag = "5")]
    pub to: u64,
}

impl TableAddress {
    pub(super) fn new(table: &Table, global: &GlobalTable, to: u64) -> TableAddress {
        TableAddress {
            account: table.account.clone(),
            name: table.name.clone(),
            id: global.id.clone(),
            from: global.member,
            to,
        }
    }

    /// Returns the local table if it is the addressed member.
    pub(super) fn find<'a>(&self, state: &'a MetaState) -> Option<(&'a Table, &'a GlobalTable)> {
        let table = state.table_named(&self.account, &self.name)?;
        let global = table.live_global()?;
        (global.id == self.id && global.member == self.to).then_some((table, global))
    }

    /// Like [`Self::find`], but also requires that the sender is a member in `region`.
    pub(super) fn authorize<'a>(
        &self,
        state: &'a MetaState,
        region: &str,
    ) -> Result<&'a Table, Failure> {
        let is_sender = |peer: &TableMember| peer.id == self.from && peer.region == region;
        match self.find(state) {
            Some((table, global))
                if global.peers().any(is_sender) && table.account != TRANSACTIONS_ACCOUNT =>
            {
                Ok(table)
            }
            _ => Err(Failure::new(format!(
                "the region {} does not know {region} as a replica of the table {}",
                state.regions.name, self.name
            ))),
        }
    }
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Request {
    #[prost(message, tag = "1")]
    Rows(RowBatch),
    #[prost(message, tag = "2")]
    Compare(RangeDigest),
    /// The heartbeat.
    #[prost(message, tag = "3")]
    Status(StatusRequest),
    /// Asks whether the region with this name is a peer of the receiver.
    #[prost(string, tag = "4")]
    CheckPeer(String),
    #[prost(message, tag = "5")]
    CreateReplica(CreateReplica),
    #[prost(message, tag = "6")]
    RemoveReplica(RemoveReplica),
}

/// Versions of items. The response means that the receiver has each of them, or a greater one.
#[derive(Clone, PartialEq, Message)]
pub struct RowBatch {
    #[prost(message, required, tag = "1")]
    pub address: TableAddress,
    /// Each value is a record with a version vector.
    #[prost(message, repeated, tag = "2")]
    pub rows: Vec<Row>,
    /// Whether the rows come from a scan. They then wait for the rows of feeds.
    #[prost(bool, tag = "3")]
    pub is_scan: bool,
    /// See [`Replicate::repair_horizon`](crate::api::regions::Replicate::repair_horizon).
    #[prost(uint64, tag = "4")]
    pub repair_horizon: u64,
}

/// The digest of the items in `[start, end)` whose versions are at or below `horizon`.
#[derive(Clone, PartialEq, Message)]
pub struct RangeDigest {
    #[prost(message, required, tag = "1")]
    pub address: TableAddress,
    #[prost(bytes = "bytes", tag = "2")]
    pub start: Bytes,
    /// Empty at the end of the table.
    #[prost(bytes = "bytes", tag = "3")]
    pub end: Bytes,
    #[prost(uint64, tag = "4")]
    pub horizon: u64,
    #[prost(fixed64, tag = "5")]
    pub digest: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct StatusRequest {
    #[prost(message, repeated, tag = "1")]
    pub tables: Vec<TableQuery>,
    /// Not 0 while the sender awaits its backlog after an outage. Each return has another id.
    #[prost(fixed64, tag = "2")]
    pub return_id: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct TableQuery {
    #[prost(message, required, tag = "1")]
    pub address: TableAddress,
    /// The digest of the sender's registers.
    #[prost(fixed64, tag = "2")]
    pub registers: u64,
}

/// Asks the receiver to remove its replica in order.
#[derive(Clone, PartialEq, Message)]
pub struct RemoveReplica {
    #[prost(message, required, tag = "1")]
    pub address: TableAddress,
    /// Whether the receiver deletes its table afterwards.
    #[prost(bool, tag = "2")]
    pub deletes: bool,
}

#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Response {
    #[prost(message, tag = "1")]
    Failure(Failure),
    /// The request has succeeded. For `CreateReplica`, the value is the id of the new member.
    #[prost(fixed64, tag = "2")]
    Done(u64),
    /// The receiver's digest of the range differs.
    #[prost(bool, tag = "3")]
    Differs(bool),
    #[prost(message, tag = "4")]
    Status(Status),
}

/// Why a request has failed.
#[derive(Clone, PartialEq, Message)]
pub struct Failure {
    /// `None` unless the request is invalid, so that a retry would fail too.
    #[prost(enumeration = "MetaRejection", tag = "1")]
    pub rejection: i32,
    #[prost(string, tag = "2")]
    pub message: String,
    /// Whether the receiver took a valid request, but its partitions did not process it in time.
    #[prost(bool, tag = "3")]
    pub is_refusal: bool,
    /// Whether one of the two regions has started from older volumes, or is a copy.
    #[prost(bool, tag = "4")]
    pub is_diverged: bool,
}

impl Failure {
    pub(super) fn new(message: impl Into<String>) -> Failure {
        Failure::rejected(MetaRejection::None, message)
    }

    /// The message may hold a peer's text, and reaches the cluster's status and terminals. It is
    /// therefore shortened, and its control characters become spaces.
    pub(super) fn rejected(rejection: MetaRejection, message: impl Into<String>) -> Failure {
        const MESSAGE_CHARS_MAX: usize = 1024;
        let message: String = message.into();
        let plain = |c: char| if c.is_control() { ' ' } else { c };
        Failure {
            rejection: rejection as i32,
            message: message.chars().take(MESSAGE_CHARS_MAX).map(plain).collect(),
            is_refusal: false,
            is_diverged: false,
        }
    }

    pub(super) fn refusal() -> Failure {
        Failure {
            is_refusal: true,
            ..Failure::new("the peer could not process a batch in time")
        }
    }

    pub(super) fn busy() -> Failure {
        Failure::new("the peer has too many requests in progress")
    }

    pub(super) fn unexpected() -> Failure {
        Failure::new("the peer sent an unexpected response")
    }
}

impl From<HistoryError> for Failure {
    fn from(error: HistoryError) -> Failure {
        Failure {
            is_diverged: matches!(error, HistoryError::Diverged { .. }),
            ..Failure::new(error.to_string())
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct Status {
    /// The responder's wall clock, in ms since the Unix epoch.
    #[prost(uint64, tag = "1")]
    pub wall_ms: u64,
    /// The tables of the request in order. The last ones are omitted if the response is large.
    #[prost(message, repeated, tag = "2")]
    pub tables: Vec<TableStatus>,
    /// The responder's latest mark.
    #[prost(message, optional, tag = "3")]
    pub latest: Option<RegionMark>,
    /// The mark of the asking region that the responder has stored.
    #[prost(message, optional, tag = "4")]
    pub seen: Option<RegionMark>,
    /// The [`StatusRequest::return_id`] whose backlog the responder has delivered, or 0.
    #[prost(fixed64, tag = "5")]
    pub delivered_return: u64,
}

/// A member's committed state. It is empty if the member has nothing to tell the sender yet.
#[derive(Clone, PartialEq, Message)]
pub struct TableStatus {
    /// The member's table no longer exists.
    #[prost(bool, tag = "1")]
    pub is_gone: bool,
    #[prost(message, repeated, tag = "2")]
    pub members: Vec<TableMember>,
    /// [`GlobalTable::resolved`], which holds for exactly these `members`.
    #[prost(uint64, tag = "3")]
    pub resolved: u64,
    #[prost(uint64, tag = "4")]
    pub horizon: u64,
    /// Empty if the sender has the same registers.
    #[prost(message, repeated, tag = "5")]
    pub registers: Vec<SchemaRegister>,
}

#[derive(Clone, PartialEq, Message)]
struct RequestBody {
    #[prost(oneof = "Request", tags = "1, 2, 3, 4, 5, 6")]
    kind: Option<Request>,
    #[prost(message, optional, tag = "15")]
    history: Option<RegionHistory>,
}

#[derive(Clone, PartialEq, Message)]
struct ResponseBody {
    #[prost(oneof = "Response", tags = "1, 2, 3, 4")]
    kind: Option<Response>,
}

fn encode(body: &impl Message) -> Bytes {
    let mut out = Vec::with_capacity(1 + body.encoded_len());
    out.put_u8(PROTOCOL);
    body.encode_raw(&mut out);
    out.into()
}

fn decode<M: Message + Default>(payload: Bytes) -> Result<M, Failure> {
    match payload.first() {
        Some(&PROTOCOL) if is_too_large(&payload) => Err(Failure::new("the message is too large")),
        Some(&PROTOCOL) => M::decode(payload.slice(1..))
            .map_err(|error| Failure::new(format!("cannot decode a message: {error}"))),
        _ => Err(unsupported()),
    }
}

fn is_too_large(payload: &[u8]) -> bool {
    // The deepest field is the name of an attribute in the search schema of a register's index.
    const DEPTH: u32 = 8;
    let mut fields = 0;
    if payload.len() <= PAYLOAD_BYTES_MAX {
        for (tag, body) in nested_fields(&payload[1..]) {
            // The rows of a batch hold opaque bytes.
            count_fields(body, if tag == 1 { 1 } else { DEPTH }, &mut fields);
        }
    }
    payload.len() > PAYLOAD_BYTES_MAX || fields > FIELDS_MAX
}

/// Counts the length-delimited fields of a message, down to `depth` levels.
fn count_fields(message: &[u8], depth: u32, fields: &mut usize) {
    for (_, nested) in nested_fields(message) {
        *fields += 1;
        if *fields > FIELDS_MAX {
            return;
        }
        if depth > 1 {
            count_fields(nested, depth - 1, fields);
        }
    }
}

/// Returns the tags and the contents of the length-delimited fields before the first error.
fn nested_fields(mut rest: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        while !rest.is_empty() {
            let (tag, kind) = decode_key(&mut rest).ok()?;
            if kind == WireType::LengthDelimited {
                let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
                return Some((tag, rest.split_off(..length)?));
            }
            skip_field(kind, tag, &mut rest, DecodeContext::default()).ok()?;
        }
        None
    })
}

fn unsupported() -> Failure {
    Failure::new("the regions use different protocols: upgrade the older one")
}

/// Encodes a request, with the sender's history for its receiver.
pub fn encode_request(request: Request, history: Option<RegionHistory>) -> Bytes {
    encode(&RequestBody {
        kind: Some(request),
        history,
    })
}

pub fn encode_response(response: Response) -> Bytes {
    encode(&ResponseBody {
        kind: Some(response),
    })
}

/// Decodes a peer's request and its history.
///
/// # Errors
/// Fails if the payload is malformed, too large, or of an unknown version or kind.
pub fn decode_request(payload: Bytes) -> Result<(Request, Option<RegionHistory>), Failure> {
    let RequestBody { kind, history } = decode(payload)?;
    Ok((kind.ok_or_else(unsupported)?, history))
}

/// Decodes a peer's response.
///
/// # Errors
/// Fails like [`decode_request`], and returns the failure that the response reports.
pub fn decode_response(payload: Bytes) -> Result<Response, Failure> {
    match decode::<ResponseBody>(payload)?.kind {
        Some(Response::Failure(failure)) => Err(Failure {
            is_refusal: failure.is_refusal,
            is_diverged: failure.is_diverged,
            ..Failure::rejected(failure.rejection(), failure.message)
        }),
        Some(response) => Ok(response),
        None => Err(unsupported()),
    }
}

/// Returns the local row key of a key that a peer has sent.
pub(super) fn local_row(table: u64, key: &[u8]) -> Bytes {
    [&table.to_be_bytes(), key].concat().into()
}

/// A 64-bit FNV-1a hash. It is part of the protocol, and only has to detect accidental differences.
#[derive(Clone, Copy, Debug)]
pub(super) struct Digest(pub u64);

impl Default for Digest {
    fn default() -> Digest {
        Digest(0xcbf2_9ce4_8422_2325)
    }
}

impl Digest {
    pub fn add(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        }
    }

    /// Adds the version of an item with the local row key `row`.
    pub fn add_item(&mut self, row: &[u8], version: Version) {
        self.add(&row[TABLE_BYTES..]);
        self.add(&version.clock.to_be_bytes());
        self.add(&version.member.to_be_bytes());
    }

    pub fn of_registers(registers: &[SchemaRegister]) -> u64 {
        let mut digest = Digest::default();
        for register in registers {
            digest.add(&register.encode_length_delimited_to_vec());
        }
        digest.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_keep_their_encoding() {
        let request = Request::Rows(RowBatch {
            address: TableAddress {
                name: "t".into(),
                to: 1,
                ..Default::default()
            },
            rows: vec![Row {
                key: "k".into(),
                value: "v".into(),
            }],
            is_scan: true,
            repair_horizon: 2,
        });
        let payload = encode_request(request.clone(), None);
        assert_eq!(
            hex::encode(&payload),
            "010a1a0a0c12017429010000000000000012060a016b12017618012002"
        );
        assert_eq!(decode_request(payload), Ok((request, None)));
    }

    #[test]
    fn a_small_payload_cannot_expand_to_many_messages() {
        let status = |registers| {
            let table = TableStatus {
                registers: vec![SchemaRegister::default(); registers],
                ..Default::default()
            };
            let tables = vec![table];
            decode_response(encode_response(Response::Status(Status {
                tables,
                ..Default::default()
            })))
        };
        assert!(status(1000).is_ok());
        assert_eq!(
            status(FIELDS_MAX),
            Err(Failure::new("the message is too large"))
        );
    }

    #[test]
    fn only_a_refusal_arrives_as_one() {
        for (failure, is_refusal) in [(Failure::refusal(), true), (Failure::busy(), false)] {
            let decoded = decode_response(encode_response(Response::Failure(failure)));
            assert_eq!(decoded.unwrap_err().is_refusal, is_refusal);
        }
    }

    #[test]
    fn other_versions_and_unknown_requests_ask_for_an_upgrade() {
        for payload in [&[][..], &[2, 0x22, 0], &[1], &[1, 0x7a, 0]] {
            let decoded = decode_request(Bytes::copy_from_slice(payload));
            assert_eq!(decoded, Err(unsupported()), "{payload:?}");
        }
    }
}
