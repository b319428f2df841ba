//! Classifies Raft messages and merges consecutive appends.

use raft::CAMPAIGN_TRANSFER;
use raft::eraftpb::{EntryType, Message, MessageType};

use super::APPEND_BYTES_MAX;

/// Whether a message requests a vote or a pre-vote.
pub fn is_vote(kind: MessageType) -> bool {
    matches!(
        kind,
        MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
    )
}

/// Whether a message belongs to the election of a leader transfer.
pub fn is_leader_transfer(message: &Message) -> bool {
    let kind = message.get_msg_type();
    kind == MessageType::MsgTimeoutNow || is_vote(kind) && message.context[..] == *CAMPAIGN_TRANSFER
}

/// Whether a message contains no membership change. Raft decodes such a change when it is proposed,
/// and peers never need to propose one.
pub(super) fn has_only_normal_entries(message: &Message) -> bool {
    let mut entries = message.entries.iter();
    entries.all(|entry| entry.get_entry_type() == EntryType::EntryNormal)
}

/// Merges consecutive appends to the same peer, so that the proposals of one step are sent as one
/// message.
pub(super) fn merge_appends(messages: Vec<Message>) -> Vec<Message> {
    let mut merged: Vec<(Message, usize)> = Vec::with_capacity(messages.len());
    for message in messages {
        let bytes: usize = message.entries.iter().map(|e| e.data.len()).sum();
        let before = merged.iter_mut().rev().find(|(m, _)| m.to == message.to);
        match before {
            Some((first, size))
                if continues(first, &message) && *size + bytes <= APPEND_BYTES_MAX as usize =>
            {
                *size += bytes;
                first.commit = first.commit.max(message.commit);
                first.entries.extend(message.entries);
            }
            _ => merged.push((message, bytes)),
        }
    }
    merged.into_iter().map(|(message, _)| message).collect()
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
