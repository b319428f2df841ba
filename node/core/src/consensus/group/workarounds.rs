//! Workarounds for bugs of raft-rs 0.7.0. `docs/architecture/raft-libraries.md` has their sources.

use raft::ProgressState;
use raft::eraftpb::{Entry, Message, MessageType};

use super::RaftGroup;

impl RaftGroup {
    /// Whether a message rejects entries that its sender has acknowledged since. raft-rs detects
    /// that only while it replicates. While it probes, it would send those entries again, or a
    /// snapshot if they are truncated.
    pub(super) fn is_stale_rejection(&self, message: &Message) -> bool {
        let raft = &self.raw.raft;
        message.reject
            && message.get_msg_type() == MessageType::MsgAppendResponse
            && message.term == raft.term
            && raft.prs().get(message.from).is_some_and(|progress| {
                let matched = progress.matched;
                // The hint and its term name the last entry of the sender that may match.
                progress.state != ProgressState::Replicate
                    && (message.index <= matched
                        || message.reject_hint < matched
                        || (raft.raft_log.term(matched)).is_ok_and(|term| message.log_term < term))
            })
    }

    /// Whether raft-rs could panic if this replica campaigned now. It asserts that the log of a new
    /// leader is durable. Vote requests wait for that, but a sole voter wins without sending any.
    pub(super) fn must_delay_campaign(&self) -> bool {
        let raft = &self.raw.raft;
        self.is_restoring()
            || raft.prs().is_singleton() && raft.raft_log.persisted < self.last_index()
    }

    /// Starts a ReadIndex request on a leader that is no longer a voter. If one voter is left,
    /// raft-rs would take the leader for that voter, and confirm the read without any heartbeat.
    pub(super) fn read_index_as_learner(&mut self, context: Vec<u8>) {
        let committed = self.committed();
        let raft = &mut self.raw.raft;
        if raft.commit_to_current_term() {
            let mut request = Message::default();
            request.entries.push(Entry {
                data: context.into(),
                ..Default::default()
            });
            let id = raft.id;
            raft.read_only.add_request(committed, request, id);
            raft.ping();
        }
    }
}
