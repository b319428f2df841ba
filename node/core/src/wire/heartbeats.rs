//! Coalesced heartbeats: a compact encoding for the heartbeats of quiesced groups and their
//! responses.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use raft::eraftpb::{Message, MessageType};

use super::{Error, HEADER_BYTES, RaftMessage, header};
use crate::ids::{GroupId, ReplicaId};

/// The frame kind of coalesced heartbeats.
pub(super) const KIND: u8 = 3;
const TIMESTAMPS_BYTES: usize = 16;
const HEARTBEAT_BYTES: usize = 40;

/// A heartbeat or a heartbeat response. It is expanded into a Raft message if the receiving replica
/// cannot handle it while quiesced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub group: GroupId,
    pub from: ReplicaId,
    pub to: ReplicaId,
    pub term: u64,
    /// The last log index, which is also the commit index.
    pub commit: u64,
}

/// The heartbeats or heartbeat responses of one frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeats {
    /// For heartbeats, the leader's monotonic clock. 0 for responses.
    pub sent_at: u64,
    /// For responses, the `sent_at` of the heartbeats.
    pub echo: u64,
    pub heartbeats: Vec<Heartbeat>,
}

impl Heartbeat {
    /// Returns the response of a follower whose log matches its leader's.
    pub fn response(self) -> Heartbeat {
        Heartbeat {
            from: self.to,
            to: self.from,
            ..self
        }
    }

    /// Returns the equivalent Raft message.
    pub fn message(self, sent_at: u64, echo: u64) -> RaftMessage {
        let mut message = Message {
            from: self.from.0,
            to: self.to.0,
            term: self.term,
            commit: self.commit,
            index: if sent_at > 0 { self.commit } else { 0 },
            ..Default::default()
        };
        message.set_msg_type(match sent_at {
            0 => MessageType::MsgHeartbeatResponse,
            _ => MessageType::MsgHeartbeat,
        });
        RaftMessage {
            group: self.group,
            sent_at,
            echo,
            message,
        }
    }
}

/// Collects heartbeats for one node into one frame.
#[derive(Debug)]
pub struct HeartbeatFrame(BytesMut);

impl HeartbeatFrame {
    /// See [`Heartbeats`] for the meaning of `sent_at` and `echo`.
    pub fn new(sent_at: u64, echo: u64) -> HeartbeatFrame {
        let mut out = header(crate::version::FIRST as u8, KIND, 0, 512);
        out.put_u64(sent_at);
        out.put_u64(echo);
        HeartbeatFrame(out)
    }

    pub fn push(&mut self, heartbeat: &Heartbeat) {
        self.0.reserve(HEARTBEAT_BYTES);
        self.0.put_u64(heartbeat.group.0);
        self.0.put_u64(heartbeat.from.0);
        self.0.put_u64(heartbeat.to.0);
        self.0.put_u64(heartbeat.term);
        self.0.put_u64(heartbeat.commit);
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.len() == HEADER_BYTES + TIMESTAMPS_BYTES
    }

    /// Returns the encoded frame, labelled with the given version.
    pub fn finish(mut self, version: u32) -> Bytes {
        self.0[0] = version as u8;
        self.0.freeze()
    }
}

/// Returns the groups that a frame body has heartbeats for.
pub(super) fn groups(body: &[u8]) -> Result<impl Iterator<Item = GroupId> + '_, Error> {
    let heartbeats = heartbeat_chunks(body)?;
    Ok(heartbeats.map(|mut heartbeat| GroupId(heartbeat.get_u64())))
}

/// Decodes a frame body. Skips the groups for which `is_wanted` is false.
pub(super) fn decode(
    body: &[u8],
    is_wanted: impl Fn(GroupId) -> bool,
) -> Result<Heartbeats, Error> {
    let all = heartbeat_chunks(body)?;
    // Almost always, all heartbeats are for this reactor.
    let mut heartbeats = Vec::with_capacity(all.len());
    for mut heartbeat in all {
        let group = GroupId(heartbeat.get_u64());
        if is_wanted(group) {
            heartbeats.push(Heartbeat {
                group,
                from: ReplicaId(heartbeat.get_u64()),
                to: ReplicaId(heartbeat.get_u64()),
                term: heartbeat.get_u64(),
                commit: heartbeat.get_u64(),
            });
        }
    }
    let mut timestamps = body;
    Ok(Heartbeats {
        sent_at: timestamps.get_u64(),
        echo: timestamps.get_u64(),
        heartbeats,
    })
}

fn heartbeat_chunks(body: &[u8]) -> Result<impl ExactSizeIterator<Item = &[u8]>, Error> {
    match body.get(TIMESTAMPS_BYTES..) {
        Some(heartbeats) if heartbeats.len().is_multiple_of(HEARTBEAT_BYTES) => {
            Ok(heartbeats.chunks_exact(HEARTBEAT_BYTES))
        }
        _ => Err(Error::Truncated(body.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Frame, Target, receivers, target};
    use super::*;

    #[test]
    fn heartbeats_round_trip_and_filter_by_group() {
        let heartbeat = |group| Heartbeat {
            group: GroupId(group),
            from: ReplicaId(2),
            to: ReplicaId(3),
            term: 4,
            commit: 5,
        };
        let mut frame = HeartbeatFrame::new(11, 0);
        assert!(frame.is_empty());
        frame.push(&heartbeat(4));
        frame.push(&heartbeat(5));
        let bytes = frame.finish(1);
        assert_eq!(target(&bytes).unwrap(), Target::Every);
        assert_eq!(receivers(&bytes, 4).unwrap(), [0, 1]);
        let read = super::super::decode(&bytes, |group| group.0 == 5).unwrap();
        let heartbeats = Heartbeats {
            sent_at: 11,
            echo: 0,
            heartbeats: vec![heartbeat(5)],
        };
        assert_eq!(read, Frame::Heartbeats(heartbeats));
        for cut in 0..bytes.len() {
            // Truncating between two heartbeats leaves a valid frame.
            let is_whole = cut >= HEADER_BYTES + TIMESTAMPS_BYTES
                && (cut - HEADER_BYTES - TIMESTAMPS_BYTES).is_multiple_of(HEARTBEAT_BYTES);
            let cut = bytes.slice(..cut);
            assert_eq!(super::super::decode(&cut, |_| true).is_ok(), is_whole);
            assert_eq!(receivers(&cut, 4).is_ok(), is_whole);
        }
    }

    #[test]
    fn heartbeats_expand_to_raft_messages() {
        let heartbeat = Heartbeat {
            group: GroupId(4),
            from: ReplicaId(2),
            to: ReplicaId(3),
            term: 4,
            commit: 5,
        };
        let raft = heartbeat.message(11, 0);
        assert_eq!(raft.message.get_msg_type(), MessageType::MsgHeartbeat);
        assert_eq!((raft.message.from, raft.message.commit), (2, 5));
        let response = heartbeat.response().message(0, 11);
        let kind = MessageType::MsgHeartbeatResponse;
        assert_eq!(response.message.get_msg_type(), kind);
        assert_eq!((response.message.from, response.echo), (3, 11));
    }
}
