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
pub struct Beat {
    pub group: GroupId,
    pub from: ReplicaId,
    pub to: ReplicaId,
    pub term: u64,
    /// The last log index, which is also the commit index.
    pub commit: u64,
}

/// The heartbeats or heartbeat responses of one frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beats {
    /// For heartbeats, the leader's monotonic clock. 0 for responses.
    pub sent_at: u64,
    /// For responses, the `sent_at` of the heartbeats.
    pub echo: u64,
    pub beats: Vec<Beat>,
}

impl Beat {
    /// Returns the response of a follower whose log matches its leader's.
    pub fn answer(self) -> Beat {
        Beat {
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
pub struct BeatFrame(BytesMut);

impl BeatFrame {
    /// See [`Beats`] for the meaning of `sent_at` and `echo`.
    pub fn new(wall_ms: u64, sent_at: u64, echo: u64) -> BeatFrame {
        let mut out = header(crate::version::FIRST as u8, KIND, wall_ms, 512);
        out.put_u64(sent_at);
        out.put_u64(echo);
        BeatFrame(out)
    }

    pub fn push(&mut self, beat: &Beat) {
        self.0.reserve(HEARTBEAT_BYTES);
        self.0.put_u64(beat.group.0);
        self.0.put_u64(beat.from.0);
        self.0.put_u64(beat.to.0);
        self.0.put_u64(beat.term);
        self.0.put_u64(beat.commit);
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
    let beats = heartbeat_chunks(body)?;
    Ok(beats.map(|mut beat| GroupId(beat.get_u64())))
}

/// Decodes a frame body. Skips the groups for which `is_wanted` is false.
pub(super) fn decode(body: &[u8], is_wanted: impl Fn(GroupId) -> bool) -> Result<Beats, Error> {
    let all = heartbeat_chunks(body)?;
    // Almost always, all heartbeats are for this reactor.
    let mut beats = Vec::with_capacity(all.len());
    for mut beat in all {
        let group = GroupId(beat.get_u64());
        if is_wanted(group) {
            beats.push(Beat {
                group,
                from: ReplicaId(beat.get_u64()),
                to: ReplicaId(beat.get_u64()),
                term: beat.get_u64(),
                commit: beat.get_u64(),
            });
        }
    }
    let mut timestamps = body;
    Ok(Beats {
        sent_at: timestamps.get_u64(),
        echo: timestamps.get_u64(),
        beats,
    })
}

fn heartbeat_chunks(body: &[u8]) -> Result<impl ExactSizeIterator<Item = &[u8]>, Error> {
    match body.get(TIMESTAMPS_BYTES..) {
        Some(beats) if beats.len().is_multiple_of(HEARTBEAT_BYTES) => {
            Ok(beats.chunks_exact(HEARTBEAT_BYTES))
        }
        _ => Err(Error::Short(body.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Frame, Target, receivers, target};
    use super::*;

    #[test]
    fn heartbeats_round_trip_and_filter_by_group() {
        let beat = |group| Beat {
            group: GroupId(group),
            from: ReplicaId(2),
            to: ReplicaId(3),
            term: 4,
            commit: 5,
        };
        let mut frame = BeatFrame::new(77, 11, 0);
        assert!(frame.is_empty());
        frame.push(&beat(4));
        frame.push(&beat(5));
        let bytes = frame.finish(1);
        assert_eq!(target(&bytes).unwrap(), Target::Every);
        assert_eq!(receivers(&bytes, 4).unwrap(), [0, 1]);
        let read = super::super::decode(&bytes, |group| group.0 == 5).unwrap();
        let beats = Beats {
            sent_at: 11,
            echo: 0,
            beats: vec![beat(5)],
        };
        assert_eq!(read, Frame::Beats { wall_ms: 77, beats });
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
        let beat = Beat {
            group: GroupId(4),
            from: ReplicaId(2),
            to: ReplicaId(3),
            term: 4,
            commit: 5,
        };
        let heartbeat = beat.message(11, 0);
        assert_eq!(heartbeat.message.get_msg_type(), MessageType::MsgHeartbeat);
        assert_eq!((heartbeat.message.from, heartbeat.message.commit), (2, 5));
        let response = beat.answer().message(0, 11);
        let kind = MessageType::MsgHeartbeatResponse;
        assert_eq!(response.message.get_msg_type(), kind);
        assert_eq!((response.message.from, response.echo), (3, 11));
    }
}
