//! Delays Raft messages that no request waits for. They are sent with the next frame to the same
//! node, or on their own after a few milliseconds.
//!
//! ```text
//!   commit ──► response to the writer ──► frame ──┬─► the gateway's node, which then shows the write
//!      └─────► commit notification ───── delayed ─┘
//! ```
//!
//! Each write causes four messages with little information: each follower is sent the new commit
//! index, and responds with an unchanged last index. If sent immediately, they are about two fifths
//! of the messages between nodes under a load of half reads and half writes. Each causes wake-ups
//! on both sides. Raft tolerates any delay of any message.

use std::collections::{BTreeMap, BTreeSet};

use raft::eraftpb::{Message, MessageType};

use super::Shard;
use super::io::{Lane, Output};
use crate::ids::{GroupId, NodeId};
use crate::time::Now;
use crate::wire::RaftFrame;

/// The maximum delay of a message, in µs. Eventually consistent reads on a follower are this much
/// staler.
const WAIT_US: u64 = 5_000;

/// The delayed messages, at most one per node and group.
#[derive(Debug, Default)]
pub(super) struct Piggyback {
    waiting: BTreeMap<(NodeId, GroupId), Waiting>,
    /// The time by which the oldest message must be sent, in monotonic µs.
    due_us: Option<u64>,
}

#[derive(Debug)]
struct Waiting {
    message: Message,
    /// The send time and the echo as of the message's creation. Leases depend on them.
    stamps: (u64, u64),
}

/// The highest index that a replica has acknowledged, and the term in which it did so.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Answered {
    term: u64,
    index: u64,
}

impl Answered {
    /// Whether a request may be waiting for the message. Records the index that it acknowledges.
    pub fn is_news(&mut self, message: &Message) -> bool {
        match message.get_msg_type() {
            MessageType::MsgAppend => !message.entries.is_empty(),
            MessageType::MsgAppendResponse if !message.reject => {
                let is_news = (message.term, message.index) > (self.term, self.index);
                if is_news {
                    (self.term, self.index) = (message.term, message.index);
                }
                is_news
            }
            _ => true,
        }
    }
}

impl Piggyback {
    /// Delays a message. It replaces an older one for the same node and group.
    pub fn wait(
        &mut self,
        to: NodeId,
        group: GroupId,
        message: Message,
        stamps: (u64, u64),
        now: Now,
    ) {
        self.due_us.get_or_insert(now.mono_us + WAIT_US);
        self.waiting
            .insert((to, group), Waiting { message, stamps });
    }

    /// Drops a delayed message because an append, which carries the commit index, is being sent.
    pub fn forget(&mut self, to: NodeId, group: GroupId) {
        self.waiting.remove(&(to, group));
    }

    pub fn next_time(&self) -> Option<u64> {
        self.due_us
    }
}

impl Shard {
    /// Adds delayed messages to the frames of this step: all of them if the oldest is due, and
    /// otherwise those for nodes to which a frame is sent anyway.
    pub(super) fn add_piggyback(&mut self) {
        let Some(due_us) = self.piggyback.due_us else {
            return;
        };
        let is_due = due_us <= self.now.mono_us;
        let sends = self.out.iter().filter_map(|output| match output {
            Output::Send {
                to,
                lane: Lane::Small,
                ..
            } => Some(*to),
            _ => None,
        });
        let receivers: BTreeSet<NodeId> = sends.chain(self.frames.keys().copied()).collect();
        let goes = |to: &NodeId| is_due || receivers.contains(to);
        let going = self.piggyback.waiting.extract_if(.., |(to, _), _| goes(to));
        for ((to, group), Waiting { message, stamps }) in going {
            let frame = self.frames.entry(to);
            let frame = frame.or_insert_with(|| RaftFrame::new(self.now.wall_ms));
            frame.push(group, stamps.0, stamps.1, &message);
        }
        if self.piggyback.waiting.is_empty() {
            self.piggyback.due_us = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(term: u64, index: u64) -> Message {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgAppendResponse);
        (message.term, message.index) = (term, index);
        message
    }

    #[test]
    fn an_answer_is_news_once() {
        let mut answered = Answered::default();
        assert!(answered.is_news(&answer(1, 5)));
        assert!(!answered.is_news(&answer(1, 5)) && !answered.is_news(&answer(1, 4)));
        assert!(answered.is_news(&answer(1, 6)));
        assert!(answered.is_news(&answer(2, 4)), "to another leader");
        let mut refusal = answer(2, 4);
        refusal.reject = true;
        assert!(answered.is_news(&refusal));
    }
}
