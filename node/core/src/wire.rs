//! Messages between nodes and their encoding.
//!
//! ```text
//!   frame = version u8 | kind u8 | target u64 BE | body
//!
//!   kind 0: Raft messages of many groups. Each reactor picks those of its own groups.
//!           target = 0
//!           body   = repeated ( group u64 BE | sent_at u64 BE | echo u64 BE |
//!                               length u32 BE | eraftpb.Message )
//!   kind 1: a message for the reactor that owns group `target`.    body = prost Body
//!   kind 2: a message for reactor number `target`.                 body = prost Body
//!   kind 3: heartbeats of quiesced groups, or their responses. Addressed like kind 0.
//!           body   = sent_at u64 BE | echo u64 BE |
//!                    repeated ( group | from | to | term | commit, u64 BE each )
//!   kind 4: a frame to pass on to node `target`.          body = is_bulk u8 | frame
//!   kind 5: a frame of node `target` that was passed on.  body = 0 u8 | frame
//!   kind 6: a probe for the health monitor.               body = prost Probe
//!   kind 7: a read that bypasses the reactors.            body = prost DirectRead
//!   kind 8: its response.                                 body = prost DirectResponse
//! ```
//! Frames come from authenticated peers. Even so, an invalid length or tag causes an error and
//! never a panic.
//!
//! The `heartbeats` module encodes coalesced heartbeats, and `codec` decodes Raft messages safely.
//! [`capacity`] has the messages of global admission control. [`quorum`] has those of leaderless
//! tables, [`health`] has probes and relayed frames, and [`direct`] has direct reads.

pub mod capacity;
pub(crate) mod codec;
pub mod direct;
pub mod health;
mod heartbeats;
pub mod quorum;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message as _;
use protobuf::{CodedOutputStream, Message as _};
use raft::eraftpb;

use self::capacity::{CapacityRequest, CapacityResponse};
pub use self::heartbeats::{Heartbeat, HeartbeatFrame, Heartbeats};
use crate::api;
pub use crate::ids::RequestId;
use crate::ids::{GroupId, NodeId};
use crate::meta::wire::{DiskMark, MetaEvents, MetaRequest, MetaResponse, MetaWatch, NodeReport};

/// The newest frame version that this build reads. A node sends frames in the version that its disk
/// is marked with.
pub const WIRE_VERSION: u8 = crate::version::NEWEST as u8;
const HEADER_BYTES: usize = 10;
const RAFT_HEADER_BYTES: usize = 28;

/// The reactors of the receiving node that a frame is addressed to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Every,
    Group(GroupId),
    Reactor(u32),
}

impl Target {
    /// Whether the frame is addressed to reactor `reactor` on a node with `reactors` reactors.
    pub fn is_for(self, reactor: u32, reactors: u32) -> bool {
        match self {
            Target::Every => true,
            Target::Group(group) => reactor_of(group, reactors) == reactor,
            Target::Reactor(to) => to % reactors == reactor,
        }
    }
}

/// Returns the reactor that owns a group. The metadata group is always on the first reactor.
pub fn reactor_of(group: GroupId, reactors: u32) -> u32 {
    if group == GroupId::META {
        0
    } else {
        (group.0 % u64::from(reactors)) as u32
    }
}

/// The reason that a frame cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("truncated frame ({0} bytes)")]
    Truncated(usize),
    #[error("unsupported frame version {0}; this node reads versions up to {WIRE_VERSION}")]
    Version(u8),
    #[error("unknown frame kind {0}")]
    Kind(u8),
    #[error("the frame has no body")]
    Empty,
    #[error("cannot decode a message")]
    Message(#[from] prost::DecodeError),
    #[error("a Raft message contains a protobuf group")]
    ProtobufGroup,
    #[error("cannot decode a Raft message")]
    Raft(#[from] protobuf::ProtobufError),
}

/// A Raft message with the timestamps that leases need.
#[derive(Clone, Debug, PartialEq)]
pub struct RaftMessage {
    pub group: GroupId,
    /// The sender's monotonic clock at the time of sending. Other nodes only echo it.
    pub sent_at: u64,
    /// The greatest `sent_at` that the sender has received from the recipient as leader of this
    /// term, or 0 if there is none.
    pub echo: u64,
    pub message: eraftpb::Message,
}

/// A request that a gateway sends to a partition.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Forward {
    #[prost(message, required, tag = "1")]
    pub id: RequestId,
    #[prost(uint64, tag = "2")]
    pub group: u64,
    /// The range version of the route that the sender used.
    #[prost(uint64, tag = "3")]
    pub range_version: u64,
    /// The HLC timestamp after which the request must not be applied.
    #[prost(uint64, tag = "4")]
    pub deadline: u64,
    #[prost(message, optional, tag = "5")]
    pub caller: Option<api::Caller>,
    /// The sender's reactor that waits for the response.
    #[prost(uint32, tag = "6")]
    pub reply_reactor: u32,
    /// The number of times that the request was sent before.
    #[prost(uint32, tag = "7")]
    pub attempt: u32,
    /// Numbers the requests from the sender's reactor to this node, starting at 1, so that
    /// duplicates can be dropped. 0 for a request from the same node.
    #[prost(uint64, tag = "8")]
    pub sequence: u64,
    /// The incarnation of the sender, within which `sequence` counts.
    #[prost(uint64, tag = "9")]
    pub incarnation: u64,
    /// For a write, the lowest number among the writes that the origin of `id` has not finished.
    /// The origin waits for no response to a write with a lower number.
    #[prost(uint64, tag = "13")]
    pub floor: u64,
    #[prost(oneof = "api::Operation", tags = "10, 11, 12, 20, 21, 40, 41, 80")]
    pub operation: Option<api::Operation>,
}

/// The reason that a node did not serve a forwarded request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Rejection {
    /// The node has no replica or is not the leader. `leader` may contain a hint. Nothing was
    /// proposed.
    NotLeader = 1,
    /// The partition's range has changed. Nothing was proposed.
    StaleRoute = 2,
    /// The request was proposed, but leadership was lost before the outcome was known.
    Uncertain = 3,
    /// The request was proposed, but was definitely not applied.
    NotApplied = 4,
    ConditionFailed = 5,
    Validation = 6,
    Throttled = 7,
    /// The request's deadline has passed.
    Expired = 8,
    /// The storage engine failed to read.
    Storage = 9,
    /// A transaction has prepared the item.
    Conflict = 10,
    /// Another attempt with the same client request token has prepared the item.
    InProgress = 11,
    /// The item collection has reached its size limit.
    CollectionFull = 12,
    /// The origin has reported that it has finished the write. Its outcome is no longer known.
    BelowFloor = 13,
    /// The write is throttled, and the dedup table records that, so no other attempt can succeed.
    FinalThrottle = 14,
}

/// The response to a [`Forward`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct ForwardResponse {
    #[prost(message, required, tag = "1")]
    pub id: RequestId,
    #[prost(uint64, tag = "2")]
    pub group: u64,
    /// The range version of the partition that served the request.
    #[prost(uint64, tag = "3")]
    pub range_version: u64,
    #[prost(enumeration = "Rejection", optional, tag = "4")]
    pub rejection: Option<i32>,
    /// The node id of the leader, or 0 if unknown.
    #[prost(uint64, tag = "5")]
    pub leader: u64,
    /// The error message for the client.
    #[prost(string, tag = "6")]
    pub message: String,
    /// The item that failed a condition.
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub item: Option<Bytes>,
    /// The attempt that this response belongs to.
    #[prost(uint32, tag = "8")]
    pub attempt: u32,
    /// The partition's HLC timestamp, if by that clock the request's deadline has passed or is too
    /// far ahead. Nothing was proposed in that case. Otherwise 0.
    #[prost(uint64, tag = "9")]
    pub time: u64,
    /// With [`Rejection::Throttled`], the overloaded part of the table, if that is the cause.
    #[prost(enumeration = "api::ThrottleReason", optional, tag = "30")]
    pub throttle_reason: Option<i32>,
    /// With [`Rejection::StaleRoute`], the current partition records as far as the replica knows
    /// them.
    #[prost(message, repeated, tag = "50")]
    pub records: Vec<crate::meta::records::GroupRecord>,
    #[prost(oneof = "api::Response", tags = "10, 11, 12, 21")]
    pub response: Option<api::Response>,
}

impl ForwardResponse {
    /// Replaces a response that could not be confirmed with a rejection of the same request.
    /// Nothing of its result remains.
    pub fn withdraw(self, rejection: Rejection) -> ForwardResponse {
        ForwardResponse {
            id: self.id,
            group: self.group,
            rejection: Some(rejection as i32),
            ..ForwardResponse::default()
        }
    }

    /// Returns the client error for [`Rejection::Throttled`], [`Rejection::FinalThrottle`] or
    /// [`Rejection::CollectionFull`].
    pub fn into_throttle_error(self) -> api::Error {
        if self.rejection == Some(Rejection::CollectionFull as i32) {
            return api::Error::CollectionFull;
        }
        let reason = self
            .throttle_reason
            .and_then(|part| api::ThrottleReason::try_from(part).ok());
        reason.map_or(api::Error::Throttled(self.message), api::Error::ThrottledBy)
    }
}

/// One chunk of a snapshot transfer.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotChunk {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// Identifies the transfer. It is unique per sender.
    #[prost(uint64, tag = "2")]
    pub transfer: u64,
    /// The id of the receiving replica.
    #[prost(uint64, tag = "3")]
    pub to: u64,
    /// The chunk number, starting at 0. A chunk that arrives out of order is dropped and resent.
    #[prost(uint64, tag = "4")]
    pub number: u64,
    #[prost(message, repeated, tag = "5")]
    pub pairs: Vec<Pair>,
    /// The Raft message that installs the snapshot. Set only in the last chunk.
    #[prost(bytes = "bytes", optional, tag = "6")]
    pub message: Option<Bytes>,
    /// The group's state as of the snapshot. Set only in the last chunk.
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub state: Option<Bytes>,
    #[prost(uint32, tag = "8")]
    pub reply_reactor: u32,
    /// With `end`, the group's key range as of the snapshot. It is sent in the first chunk, because
    /// the transfer cannot succeed while another replica on the receiver overlaps the range.
    #[prost(bytes = "bytes", tag = "9")]
    pub start: Bytes,
    #[prost(bytes = "bytes", tag = "10")]
    pub end: Bytes,
    /// The space that the whole snapshot takes on the sender's disk, or 0 if that is not known yet.
    #[prost(uint64, tag = "11")]
    pub total_bytes: u64,
}

/// A key-value pair in a column family.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Pair {
    #[prost(enumeration = "crate::store::ColumnFamily", tag = "1")]
    pub column_family: i32,
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub value: Bytes,
}

/// The receiver's acknowledgement of snapshot chunks.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotAck {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    #[prost(uint64, tag = "2")]
    pub transfer: u64,
    /// The next chunk expected. All earlier chunks are staged.
    #[prost(uint64, tag = "3")]
    pub next: u64,
    #[prost(bool, tag = "4")]
    pub rejected: bool,
    /// Whether the transfer was rejected because it does not fit on the receiver's volume.
    #[prost(bool, tag = "9")]
    pub lacks_space: bool,
}

/// Any message between nodes other than a Raft message.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum PeerMessage {
    #[prost(message, tag = "1")]
    Forward(Forward),
    #[prost(message, tag = "2")]
    ForwardResponse(ForwardResponse),
    #[prost(message, tag = "3")]
    SnapshotChunk(SnapshotChunk),
    #[prost(message, tag = "4")]
    SnapshotAck(SnapshotAck),
    #[prost(message, tag = "5")]
    MetaRequest(MetaRequest),
    #[prost(message, tag = "6")]
    MetaResponse(MetaResponse),
    #[prost(message, tag = "7")]
    MetaWatch(MetaWatch),
    #[prost(message, tag = "8")]
    MetaEvents(MetaEvents),
    #[prost(message, tag = "9")]
    NodeReport(NodeReport),
    #[prost(message, tag = "10")]
    TransferLeader(TransferLeader),
    #[prost(message, tag = "11")]
    FollowerLeaseRequest(FollowerLeaseRequest),
    #[prost(message, tag = "12")]
    FollowerLeaseGrant(FollowerLeaseGrant),
    #[prost(message, tag = "13")]
    Backpressure(Backpressure),
    #[prost(message, tag = "16")]
    StartCheck(StartCheck),
    #[prost(message, tag = "17")]
    StartCheckResponse(StartCheckResponse),
    #[prost(message, tag = "14")]
    DiskMark(crate::meta::wire::DiskMark),
    #[prost(message, tag = "19")]
    ViewRequest(MetaWatch),
    #[prost(message, tag = "20")]
    ViewPage(MetaEvents),
    #[prost(message, tag = "15")]
    RegionReport(crate::meta::regions::RegionReport),
    #[prost(message, tag = "30")]
    GateRequest(crate::meta::regions::GateLease),
    #[prost(message, tag = "31")]
    GateResponse(crate::meta::regions::GateLease),
    #[prost(message, tag = "26")]
    CapacityRequest(CapacityRequest),
    #[prost(message, tag = "27")]
    CapacityResponse(CapacityResponse),
    #[prost(message, tag = "28")]
    ReplicaRequest(quorum::ReplicaRequest),
    #[prost(message, tag = "29")]
    ReplicaResponse(quorum::ReplicaResponse),
    #[prost(message, tag = "18")]
    ChecksumResponse(crate::meta::scrub::ChecksumResponse),
}

#[derive(Clone, PartialEq, prost::Message)]
struct Body {
    #[prost(
        oneof = "PeerMessage",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 26, 27, 28, 29, 30, 31"
    )]
    kind: Option<PeerMessage>,
}

/// Asks a peer for the latest marks that it knows. See [`crate::rollback`].
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct StartCheck {
    /// Identifies the sender's process.
    #[prost(fixed64, tag = "1")]
    pub nonce: u64,
}

/// The response to a [`StartCheck`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct StartCheckResponse {
    /// The nonce of the request.
    #[prost(fixed64, tag = "1")]
    pub nonce: u64,
    /// The latest mark that the sender knows of each other node.
    #[prost(message, repeated, tag = "2")]
    pub marks: Vec<DiskMark>,
    /// Gives the node the time before it takes part in any group.
    #[prost(message, required, tag = "3")]
    pub clock: health::ClockReading,
    /// The revision of the sender's view.
    #[prost(uint64, tag = "4")]
    pub revision: u64,
    /// Whether the sender has no reason to think that it has missed a mark.
    #[prost(bool, tag = "5")]
    pub is_informed: bool,
}

/// Tells a partition's leader that a follower is short of memory for its dedup table and intents.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Backpressure {
    #[prost(uint64, tag = "1")]
    pub group: u64,
}

/// A request from the metadata leader to transfer a group's leadership to `replica`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct TransferLeader {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// The term of the leader that should transfer. A leader of a later term ignores the request.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(uint64, tag = "3")]
    pub replica: u64,
}

/// A follower's request for a [follower lease](crate::consensus::group::follower_leases), under
/// which it serves strong reads locally.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FollowerLeaseRequest {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    #[prost(uint64, tag = "2")]
    pub replica: u64,
    /// Identifies the request.
    #[prost(fixed64, tag = "3")]
    pub number: u64,
    #[prost(uint64, tag = "4")]
    pub term: u64,
    /// The follower's last log index. The follower has applied its whole log.
    #[prost(uint64, tag = "5")]
    pub index: u64,
    /// The reads that the follower has served since the previous tick.
    #[prost(message, optional, tag = "6")]
    pub served: Option<crate::heat::ReadStats>,
}

/// A leader's response to a [`FollowerLeaseRequest`]. Rejections are not sent.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct FollowerLeaseGrant {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// The number of the request.
    #[prost(fixed64, tag = "2")]
    pub number: u64,
    /// The lease duration in µs, counted from the arrival of the request. During it, no entry is
    /// committed that the follower lacks.
    #[prost(uint64, tag = "3")]
    pub duration_us: u64,
}

/// A decoded frame.
#[derive(Clone, Debug, PartialEq)]
pub enum Frame {
    Raft(Vec<RaftMessage>),
    Heartbeats(Heartbeats),
    Message(PeerMessage),
    /// A frame that the sender cannot deliver to `to` itself.
    Relay {
        to: NodeId,
        is_bulk: bool,
        frame: Bytes,
    },
    /// A frame of the node `from`, which the sender has passed on.
    Relayed {
        from: NodeId,
        frame: Bytes,
    },
}

fn header(version: u8, kind: u8, target: u64, capacity: usize) -> BytesMut {
    let mut out = BytesMut::with_capacity(HEADER_BYTES + capacity);
    out.put_u8(version);
    out.put_u8(kind);
    out.put_u64(target);
    out
}

/// Encodes one message as a frame of the given version.
pub fn encode(version: u32, target: Target, kind: PeerMessage) -> Bytes {
    let body = Body { kind: Some(kind) };
    let (tag, to) = match target {
        Target::Group(group) => (1, group.0),
        Target::Reactor(reactor) => (2, u64::from(reactor)),
        Target::Every => (2, 0),
    };
    let mut out = header(version as u8, tag, to, body.encoded_len());
    body.encode_raw(&mut out);
    out.freeze()
}

/// Collects Raft messages for one node into one frame.
#[derive(Debug)]
pub struct RaftFrame(BytesMut);

impl Default for RaftFrame {
    fn default() -> RaftFrame {
        RaftFrame(header(crate::version::FIRST as u8, 0, 0, 256))
    }
}

impl RaftFrame {
    pub fn push(&mut self, group: GroupId, sent_at: u64, echo: u64, message: &eraftpb::Message) {
        self.0.put_u64(group.0);
        self.0.put_u64(sent_at);
        self.0.put_u64(echo);
        let size = message.compute_size();
        self.0.put_u32(size);
        let at = self.0.len();
        self.0.resize(at + size as usize, 0);
        message
            .write_to_with_cached_sizes(&mut CodedOutputStream::bytes(&mut self.0[at..]))
            .expect("the buffer has the computed size of the message");
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.len() == HEADER_BYTES
    }

    /// Returns the encoded frame, labelled with the given version.
    pub fn finish(mut self, version: u32) -> Bytes {
        self.0[0] = version as u8;
        self.0.freeze()
    }
}

/// Returns the version of a frame, or 0 if the frame is empty.
pub fn version(frame: &[u8]) -> u32 {
    frame.first().copied().map_or(0, u32::from)
}

/// Names the message in a frame for logs, without decoding it.
pub fn kind_name(frame: &[u8]) -> &'static str {
    // Fields are encoded in the order of their tags, so a body starts with the tag of its `Kind`.
    match (frame.get(1), frame.get(HEADER_BYTES).map(|key| key >> 3)) {
        (Some(0), _) => "raft",
        (Some(&heartbeats::KIND), _) => "heartbeats",
        (Some(&(health::RELAY | health::RELAYED)), _) => "relay",
        (Some(&health::PROBE), _) => "probe",
        (Some(&direct::READ), _) => "direct-read",
        (Some(&direct::RESPONSE), _) => "direct-response",
        (_, Some(1)) => "request",
        (_, Some(2)) => "response",
        (_, Some(3)) => "snapshot-chunk",
        (_, Some(4)) => "snapshot-ack",
        (_, Some(5)) => "metadata-request",
        (_, Some(6)) => "metadata-response",
        (_, Some(7)) => "metadata-watch",
        (_, Some(8)) => "metadata-page",
        (_, Some(9)) => "node-report",
        (_, Some(10)) => "leader-transfer",
        (_, Some(11)) => "read-lease-request",
        (_, Some(12)) => "read-lease",
        (_, Some(13)) => "backpressure",
        (_, Some(14)) => "disk-mark",
        (_, Some(15)) => "region-report",
        (_, Some(16)) => "start-check",
        (_, Some(17)) => "start-check-response",
        (_, Some(19)) => "view-request",
        (_, Some(20)) => "view-page",
        (_, Some(26)) => "capacity-request",
        (_, Some(27)) => "capacity-response",
        (_, Some(28)) => "replica-request",
        (_, Some(29)) => "replica-response",
        _ => "unknown",
    }
}

/// Decodes only the target of a frame.
pub fn target(frame: &[u8]) -> Result<Target, Error> {
    if frame.len() < HEADER_BYTES {
        return Err(Error::Truncated(frame.len()));
    }
    if frame[0] > WIRE_VERSION {
        return Err(Error::Version(frame[0]));
    }
    let to = (&frame[2..]).get_u64();
    match frame[1] {
        0 | heartbeats::KIND => Ok(Target::Every),
        1 => Ok(Target::Group(GroupId(to))),
        2 | health::RELAY => Ok(Target::Reactor(to as u32)),
        health::RELAYED => target(health::inner(frame)?),
        kind => Err(Error::Kind(kind)),
    }
}

/// Returns the reactors that a frame has messages for, on a node with `reactors` reactors. A frame
/// can carry Raft messages for many groups, and reactors that own none of them need not wake.
pub fn receivers(frame: &[u8], reactors: u32) -> Result<Vec<u32>, Error> {
    let target = target(frame)?;
    if frame[1] == health::RELAYED {
        return receivers(health::inner(frame)?, reactors);
    }
    if target != Target::Every {
        return Ok((0..reactors)
            .filter(|reactor| target.is_for(*reactor, reactors))
            .collect());
    }
    let mut receivers = Vec::new();
    let mut receive = |group| {
        let reactor = reactor_of(group, reactors);
        if !receivers.contains(&reactor) {
            receivers.push(reactor);
        }
    };
    let mut body = &frame[HEADER_BYTES..];
    if frame[1] == heartbeats::KIND {
        heartbeats::groups(body)?.for_each(receive);
        return Ok(receivers);
    }
    while !body.is_empty() {
        let (header, message) = raft_header(&mut body)?;
        receive(header.group);
        body.advance(message);
    }
    Ok(receivers)
}

/// The header before each Raft message in a frame.
struct RaftHeader {
    group: GroupId,
    sent_at: u64,
    echo: u64,
}

/// Reads a header and the length of the following message. Fails if either is truncated.
fn raft_header(body: &mut impl Buf) -> Result<(RaftHeader, usize), Error> {
    if body.remaining() < RAFT_HEADER_BYTES {
        return Err(Error::Truncated(body.remaining()));
    }
    let header = RaftHeader {
        group: GroupId(body.get_u64()),
        sent_at: body.get_u64(),
        echo: body.get_u64(),
    };
    let length = body.get_u32() as usize;
    if body.remaining() < length {
        return Err(Error::Truncated(body.remaining()));
    }
    Ok((header, length))
}

/// Decodes a frame. Skips the Raft messages and heartbeats of groups for which `is_wanted` is
/// false.
pub fn decode(frame: &Bytes, is_wanted: impl Fn(GroupId) -> bool) -> Result<Frame, Error> {
    let to = target(frame)?;
    if matches!(frame[1], health::RELAY | health::RELAYED) {
        return health::unwrap(frame);
    }
    let mut body = frame.slice(HEADER_BYTES..);
    if to != Target::Every {
        return Body::decode(body)?
            .kind
            .map(Frame::Message)
            .ok_or(Error::Empty);
    }
    if frame[1] == heartbeats::KIND {
        return heartbeats::decode(&body, is_wanted).map(Frame::Heartbeats);
    }
    let mut messages = Vec::new();
    while !body.is_empty() {
        let (header, length) = raft_header(&mut body)?;
        let RaftHeader {
            group,
            sent_at,
            echo,
        } = header;
        let bytes = body.split_to(length);
        if is_wanted(group) {
            let message = codec::message(&bytes)?;
            messages.push(RaftMessage {
                group,
                sent_at,
                echo,
                message,
            });
        }
    }
    Ok(Frame::Raft(messages))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raft_frames_round_trip_and_filter_by_group() {
        let mut message = eraftpb::Message {
            to: 7,
            ..Default::default()
        };
        message.entries.push(eraftpb::Entry {
            data: Bytes::from_static(b"x"),
            index: 3,
            ..Default::default()
        });
        let mut frame = RaftFrame::default();
        assert!(frame.is_empty());
        frame.push(GroupId(4), 11, 12, &message);
        frame.push(GroupId(5), 13, 14, &message);
        let bytes = frame.finish(1);
        assert_eq!(version(&bytes), 1);
        assert_eq!(target(&bytes).unwrap(), Target::Every);
        assert_eq!(receivers(&bytes, 4).unwrap(), [0, 1]);
        assert_eq!(receivers(&bytes, 1).unwrap(), [0]);
        assert!(receivers(&bytes[..bytes.len() - 1], 4).is_err());
        let Frame::Raft(messages) = decode(&bytes, |g| g.0 == 5).unwrap() else {
            panic!("expected a Raft frame")
        };
        assert_eq!(
            messages,
            vec![RaftMessage {
                group: GroupId(5),
                sent_at: 13,
                echo: 14,
                message
            }]
        );
    }

    #[test]
    fn names_frames_without_decoding() {
        let name = |kind| kind_name(&encode(1, Target::Reactor(0), kind));
        assert_eq!(name(PeerMessage::Forward(Forward::default())), "request");
        assert_eq!(
            name(PeerMessage::MetaEvents(Default::default())),
            "metadata-page"
        );
        assert_eq!(
            name(PeerMessage::FollowerLeaseGrant(
                FollowerLeaseGrant::default()
            )),
            "read-lease"
        );
        assert_eq!(kind_name(&RaftFrame::default().finish(1)), "raft");
        assert_eq!(kind_name(&[]), "unknown");
    }

    #[test]
    fn rejects_truncated_and_newer_frames() {
        let ack = SnapshotAck {
            lacks_space: false,
            group: 1,
            transfer: 2,
            next: 3,
            rejected: true,
        };
        let target_group = Target::Group(GroupId(9));
        let whole = encode(1, target_group, PeerMessage::SnapshotAck(ack.clone()));
        assert!(
            matches!(decode(&whole, |_| true).unwrap(), Frame::Message(PeerMessage::SnapshotAck(a)) if a == ack)
        );
        for cut in 0..whole.len() {
            let _ = decode(&whole.slice(..cut), |_| true);
        }
        assert_eq!(receivers(&whole, 4).unwrap(), [1]);
        assert!(matches!(target(&whole[..9]), Err(Error::Truncated(9))));
        let mut newer = whole.to_vec();
        newer[0] = WIRE_VERSION + 1;
        assert!(matches!(target(&newer), Err(Error::Version(_))));
    }

    #[test]
    fn throttled_response_keeps_its_reason() {
        let reply = |reason: Option<i32>| ForwardResponse {
            message: "busy".into(),
            throttle_reason: reason,
            ..Default::default()
        };
        let index = reply(Some(api::ThrottleReason::Index as i32)).into_throttle_error();
        assert_eq!(index, api::Error::ThrottledBy(api::ThrottleReason::Index));
        // A reason that only a newer version knows is treated like no reason.
        for reason in [None, Some(77)] {
            let busy = api::Error::Throttled("busy".into());
            assert_eq!(reply(reason).into_throttle_error(), busy);
        }
    }
}
