//! Raft's messages: which may come in, and appends that travel as one.

use raft::CAMPAIGN_TRANSFER;
use raft::eraftpb::{EntryType, Message, MessageType};

use super::APPEND_BYTES_MAX;

/// Whether a message asks for a vote.
pub fn is_vote(kind: MessageType) -> bool {
    matches!(
        kind,
        MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
    )
}

/// Whether a message is of an election that a leader has asked for, to hand over.
pub fn is_hand_over(message: &Message) -> bool {
    let kind = message.get_msg_type();
    kind == MessageType::MsgTimeoutNow || is_vote(kind) && message.context[..] == *CAMPAIGN_TRANSFER
}

/// Whether entries change no members. Raft decodes such a change when it is proposed, and no peer has to propose any.
pub(super) fn is_plain(message: &Message) -> bool {
    let mut entries = message.entries.iter();
    entries.all(|entry| entry.get_entry_type() == EntryType::EntryNormal)
}

/// Joins appends to the same peer of which one begins where the other ends, so that many proposals of a step travel as one.
pub(super) fn join_appends(messages: Vec<Message>) -> Vec<Message> {
    let mut joined: Vec<(Message, usize)> = Vec::with_capacity(messages.len());
    for message in messages {
        let bytes: usize = message.entries.iter().map(|e| e.data.len()).sum();
        let before = joined.iter_mut().rev().find(|(m, _)| m.to == message.to);
        match before {
            Some((first, size))
                if continues(first, &message) && *size + bytes <= APPEND_BYTES_MAX as usize =>
            {
                *size += bytes;
                first.commit = first.commit.max(message.commit);
                first.entries.extend(message.entries);
            }
            _ => joined.push((message, bytes)),
        }
    }
    joined.into_iter().map(|(message, _)| message).collect()
}

/// Whether `next` is an append that begins where the append `first` ends.
pub(super) fn continues(first: &Message, next: &Message) -> bool {
    let append = |m: &Message| m.get_msg_type() == MessageType::MsgAppend;
    let last_term = first.entries.last().map_or(first.log_term, |e| e.term);
    append(first)
        && append(next)
        && first.term == next.term
        && next.index == first.index + first.entries.len() as u64
        && next.log_term == last_term
        && !next.entries.is_empty()
}
