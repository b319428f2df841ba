//! Delivers incoming Raft messages, and buffers the vote requests for replicas that do not exist
//! yet.

use std::collections::VecDeque;

use bytes::Bytes;
use raft::eraftpb::{Entry, MessageType};

use super::lifecycle::Lifecycle;
use crate::consensus::{is_leader_transfer, is_vote};
use crate::context::Context;
use crate::context::io::{Fatal, Output};
use crate::context::outbox::RAFT_FRAME_BYTES;
use crate::ids::{GroupId, NodeId};
use crate::meta::records::{GroupRecord, Role};
use crate::wire::RaftMessage;

/// The maximum number of buffered vote requests for replicas that do not exist yet.
const EARLY_VOTES_MAX: usize = 256;
/// How long such a vote request is buffered, in µs.
const EARLY_VOTE_US: u64 = 2_000_000;

impl Lifecycle {
    /// Passes a message to its Raft group, which is then dirty.
    pub fn on_raft(&mut self, cx: &mut Context, from: NodeId, mut message: RaftMessage) {
        let id = message.group;
        if !cx.accepts(id, from) {
            cx.counts.votes_held += u64::from(is_vote(message.message.get_msg_type()));
            return;
        }
        if !cx.replicas.contains_key(&id) && !self.create_metadata_replica(cx, &message) {
            return self.buffer_early_vote(cx, from, message);
        }
        let is_full = cx.admission.rejects_entries_of(id);
        let Some(replica) = cx.replicas.get_mut(&id) else {
            return;
        };
        if replica.group.replica.0 != message.message.to {
            return;
        }
        if message.message.get_msg_type() == MessageType::MsgSnapshot {
            // Snapshots arrive only as chunks.
            return;
        }
        if (is_full || cx.log.is_backlogged()) && carries_entries(&message) {
            return;
        }
        // A voter that has missed a split gets its rows once the parent has caught up. A rejection
        // would make the leader drop its entries, and send a snapshot.
        let own = replica.group.replica;
        let awaits_parent = |record: &GroupRecord| {
            let mut voters = record.members.iter().filter(|it| it.role() == Role::Voter);
            voters.any(|it| it.replica == own.0)
                && !cx
                    .config
                    .reservations
                    .is_free(own, &record.start, &record.end)
        };
        if !replica.group.is_initialized()
            && id != GroupId::META
            && message.message.get_msg_type() == MessageType::MsgAppend
            && cx.view.group(id).is_some_and(awaits_parent)
        {
            return;
        }
        if replica.group.has_lost_entries(&message.message) {
            let why = format!(
                "the log of replica {} of group {id} has lost entries that it had acknowledged",
                replica.group.replica
            );
            // Registration rejects an old copy of a disk, but a message from the metadata leader
            // may arrive before that response. Both must lead to the same error.
            let fatal = if cx.registration.is_complete {
                Fatal::Inconsistent(why)
            } else {
                Fatal::DiskRolledBack(format!("{why}: it is an old copy"))
            };
            cx.outbox.push(Output::Fatal(fatal));
            return;
        }
        if replica.group.has_diverged(&message.message) {
            cx.outbox.push(Output::Fatal(Fatal::Diverged(format!(
                "node {from} leads group {id} without entries that this node has applied, so its \
                 volume and others were restored from older snapshots"
            ))));
            return;
        }
        cx.counts.votes_held += u64::from(
            is_vote(message.message.get_msg_type()) && replica.group.withholds_vote(cx.now),
        );
        replica.group.wake(cx.ticks);
        detach(message.message.mut_entries());
        let is_leader_transfer = is_leader_transfer(&message.message);
        replica.group.step(from, message, cx.now);
        if is_leader_transfer {
            replica.leaders.on_transfer_message(&replica.group);
        }
        // A leader transfer takes only a few syncs. Hold requests meanwhile, because a retry would
        // take longer.
        if is_leader_transfer
            && replica.group.leader().is_none()
            && let Some(partition) = replica.partition_mut()
        {
            partition.start_leader_wait(cx.now);
        }
        cx.due.dirty.insert(id);
    }

    /// Buffers a vote request for a replica that does not exist yet, because it may be created
    /// soon.
    fn buffer_early_vote(&mut self, cx: &mut Context, from: NodeId, message: RaftMessage) {
        if !is_vote(message.message.get_msg_type()) || message.message.to == 0 {
            return;
        }
        let known = cx.view.group(message.group);
        let is_mine = known.is_none_or(|group| {
            let mut named = group.members.iter().chain(&group.target);
            named.any(|m| m.replica == message.message.to)
        });
        if !is_mine {
            return;
        }
        cx.counts.early_votes += 1;
        if self.splitting.early_votes.len() >= EARLY_VOTES_MAX {
            self.splitting.early_votes.pop_front();
        }
        let until = cx.now.mono_us + EARLY_VOTE_US;
        self.splitting.early_votes.push_back((until, from, message));
    }

    /// Delivers the buffered vote requests to a replica that now exists.
    pub fn deliver_early_votes(&mut self, cx: &mut Context, id: GroupId) {
        let now = cx.now.mono_us;
        let (mine, rest): (VecDeque<_>, VecDeque<_>) =
            std::mem::take(&mut self.splitting.early_votes)
                .into_iter()
                .filter(|(until, ..)| *until > now)
                .partition(|(_, _, message)| message.group == id);
        self.splitting.early_votes = rest;
        for (_, from, message) in mine {
            self.on_raft(cx, from, message);
        }
    }
}

/// Copies entries out of the frame in which they arrived. They stay in memory for a long time, and
/// would pin the whole frame, including the messages for other groups. An entry as large as a frame
/// is not copied, because it had the frame to itself.
fn detach(entries: &mut [Entry]) {
    for entry in entries {
        if entry.data.len() < RAFT_FRAME_BYTES {
            entry.data = Bytes::copy_from_slice(&entry.data);
        }
    }
}

/// Whether the message is an append that carries entries.
fn carries_entries(message: &RaftMessage) -> bool {
    message.message.get_msg_type() == MessageType::MsgAppend
        && !message.message.get_entries().is_empty()
}
