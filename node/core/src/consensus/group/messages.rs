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

/// Whether a message is an append whose entries do not follow its index one by one. raft-rs does
/// not check that, and the log asserts it.
pub(super) fn has_gap(message: &Message) -> bool {
    let mut entries = message.entries.iter().zip(1..);
    message.get_msg_type() == MessageType::MsgAppend
        && entries.any(|(entry, offset)| message.index.checked_add(offset) != Some(entry.index))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_gaps_in_appends() {
        let has_gap_after_4 = |indexes: &[u64]| {
            let mut append = Message {
                index: 4,
                ..Default::default()
            };
            append.set_msg_type(MessageType::MsgAppend);
            for &index in indexes {
                append.entries.push_default().index = index;
            }
            has_gap(&append)
        };
        assert!(!has_gap_after_4(&[]) && !has_gap_after_4(&[5, 6]));
        assert!(has_gap_after_4(&[6]) && has_gap_after_4(&[5, 7]) && has_gap_after_4(&[5, 5]));
    }
}
