//! Delays Raft messages that no request waits for. They are sent with the next frame to the same
//! node, or on their own after a few milliseconds.
//!
//! ```text
//!   commit ──► response to the writer ──► frame ──┬─► the gateway's node, which shows the write
//!      └─────► commit notification ───── delayed ─┘
//! ```
//!
//! Each write causes four messages with little information: each follower is sent the new commit
//! index, and responds with an unchanged last index. If sent immediately, they are about two fifths
//! of the messages between nodes under a load of half reads and half writes. Each causes wake-ups
//! on both sides. Raft tolerates any delay of any message.

use std::collections::{BTreeMap, BTreeSet};

use raft::eraftpb::{Message, MessageType};

use crate::ids::{GroupId, NodeId};
use crate::time::Now;
use crate::wire::RaftFrame;

/// The maximum delay of a message, in µs. Eventually consistent reads on a follower are this much
/// staler.
const DELAY_US: u64 = 5_000;

/// The delayed messages, at most one per node and group.
#[derive(Debug, Default)]
pub struct Piggyback {
    delayed: BTreeMap<(NodeId, GroupId), Delayed>,
    /// The time by which the oldest message must be sent, in monotonic µs.
    due_us: Option<u64>,
}

#[derive(Debug)]
struct Delayed {
    message: Message,
    /// The send time and the echo as of the message's creation. Leases depend on them.
    lease_times: (u64, u64),
}

/// The highest index that a replica has acknowledged, and the term in which it did so.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AcknowledgedIndex {
    term: u64,
    index: u64,
}

impl AcknowledgedIndex {
    /// Whether a request may be waiting for the message. Records the index that it acknowledges.
    pub fn is_urgent(&mut self, message: &Message) -> bool {
        match message.get_msg_type() {
            MessageType::MsgAppend => !message.entries.is_empty(),
            MessageType::MsgAppendResponse if !message.reject => {
                let is_urgent = (message.term, message.index) > (self.term, self.index);
                if is_urgent {
                    (self.term, self.index) = (message.term, message.index);
                }
                is_urgent
            }
            _ => true,
        }
    }
}

impl Piggyback {
    /// Delays a message. It replaces an older one for the same node and group.
    pub fn delay(
        &mut self,
        to: NodeId,
        group: GroupId,
        message: Message,
        lease_times: (u64, u64),
        now: Now,
    ) {
        self.due_us.get_or_insert(now.mono_us + DELAY_US);
        self.delayed.insert(
            (to, group),
            Delayed {
                message,
                lease_times,
            },
        );
    }

    /// Drops a delayed message because an append, which carries the commit index, is being sent.
    pub fn cancel(&mut self, to: NodeId, group: GroupId) {
        self.delayed.remove(&(to, group));
    }

    /// Moves delayed messages into `frames`: all of them if the oldest is due, and otherwise those
    /// for `receivers`.
    pub fn add_to_frames(
        &mut self,
        frames: &mut BTreeMap<NodeId, RaftFrame>,
        receivers: &BTreeSet<NodeId>,
        now: Now,
    ) {
        let is_due = self.due_us.is_some_and(|due_us| due_us <= now.mono_us);
        let due = self
            .delayed
            .extract_if(.., |(to, _), _| is_due || receivers.contains(to));
        for ((to, group), delayed) in due {
            let (sent_at, echo) = delayed.lease_times;
            let frame = frames.entry(to).or_default();
            frame.push(group, sent_at, echo, &delayed.message);
        }
        if self.delayed.is_empty() {
            self.due_us = None;
        }
    }

    pub fn next_time(&self) -> Option<u64> {
        self.due_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(term: u64, index: u64) -> Message {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgAppendResponse);
        (message.term, message.index) = (term, index);
        message
    }

    #[test]
    fn repeated_acknowledgement_is_not_urgent() {
        let mut acknowledged = AcknowledgedIndex::default();
        assert!(acknowledged.is_urgent(&response(1, 5)));
        assert!(
            !acknowledged.is_urgent(&response(1, 5)) && !acknowledged.is_urgent(&response(1, 4))
        );
        assert!(acknowledged.is_urgent(&response(1, 6)));
        assert!(
            acknowledged.is_urgent(&response(2, 4)),
            "a new term resets the index"
        );
        let mut rejection = response(2, 4);
        rejection.reject = true;
        assert!(acknowledged.is_urgent(&rejection));
    }
}
