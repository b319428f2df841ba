//! A partition's part in backups: its resolved timestamp, and the checkpoints of its archives.
//!
//! The partition only retains its change log for an archive. A worker outside the reactor reads the
//! log, uploads it, and then advances the checkpoint with an
//! [`ArchiveRequest`](crate::api::ArchiveRequest).
//!
//! Invariant: every change whose version is at or below an archive's
//! [`resolved`](super::consumers::Consumer::resolved) timestamp precedes its checkpoint.

use std::collections::BTreeMap;

use super::command::{Command, CommandKind};
use super::consumers::ConsumerKind;
use super::{Effects, Partition, ReplyTo, rejection};
use crate::api::{Operation, Response, RowsResponse};
use crate::consensus::RaftGroup;
use crate::time::{HlcTimestamp, Now};
use crate::wire::{Forward, ForwardResponse, Rejection};

/// The proposed requests, by log index.
pub(super) type ArchiveRequests = BTreeMap<u64, (Forward, ReplyTo)>;

impl Partition {
    /// Returns the ID of each archive, and the bytes of changes that it lacks.
    pub fn archive_backlogs(&self) -> impl Iterator<Item = (u64, u64)> {
        let consumers = self.state.consumers.iter();
        let archives = consumers.filter(|consumer| consumer.kind() == ConsumerKind::Archive);
        let logged = self.state.logged_bytes;
        archives.map(move |archive| (archive.id, logged.saturating_sub(archive.logged_bytes)))
    }

    pub(super) fn on_archive_request(
        &mut self,
        group: &mut RaftGroup,
        forward: Forward,
        to: ReplyTo,
        now: Now,
        fx: &mut Effects,
    ) {
        let Some(Operation::Archive(request)) = &forward.operation else {
            unreachable!("`on_request` has matched the operation");
        };
        self.leader.clock.observe(HlcTimestamp(request.after), now);
        let command = Command {
            term: group.term(),
            range_version: self.state.range_version,
            timestamp: self.next_timestamp(now).0,
            kind: Some(CommandKind::Archive(request.clone())),
            ..Default::default()
        };
        match group.propose(command.encode_entry()) {
            Some((index, _)) => drop(self.leader.archive_requests.insert(index, (forward, to))),
            None => fx.reply(to, rejection(&forward, Rejection::NotApplied, "")),
        }
    }

    /// Responds to the request in log entry `index`, if this replica proposed it.
    pub(super) fn on_archive_applied(&mut self, index: u64, is_applied: bool, fx: &mut Effects) {
        let Some((forward, to)) = self.leader.archive_requests.remove(&index) else {
            return;
        };
        let reply = if is_applied {
            let state = RowsResponse {
                log: Some(self.state.change_log_state()),
                ..Default::default()
            };
            self.response(&forward, Response::Rows(state))
        } else {
            rejection(&forward, Rejection::NotApplied, "")
        };
        fx.reply(to, reply);
    }

    /// Fails the proposed requests after a loss of leadership.
    pub(super) fn fail_archive_requests(&mut self, leader: u64, fx: &mut Effects) {
        for (forward, to) in std::mem::take(&mut self.leader.archive_requests).into_values() {
            let reply = ForwardResponse {
                leader,
                ..rejection(&forward, Rejection::NotLeader, "")
            };
            fx.reply(to, reply);
        }
    }
}
