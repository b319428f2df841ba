//! Passes committed entries to the replicated state, and responds to the requests that they decide.

use raft::eraftpb::Entry;

use super::command::{Command, CommandKind, Floors};
use super::committed::Unapplied;
use super::consumers::ConsumerUpdate;
use super::dedup::LatestFloors;
use super::leader::Stage;
use super::responses::rejection;
use super::state::{Applied, RequestResult};
use super::writes::expires;
use super::{Effects, Partition};
use crate::consensus::RaftGroup;
use crate::time::Now;
use crate::wire::Rejection;

impl Partition {
    /// Applies committed entries in order. Their writes and the resulting replica state go into one
    /// engine batch.
    ///
    /// # Errors
    /// Fails if this build cannot apply an entry. The caller must then discard `fx`, and stop.
    pub fn apply(
        &mut self,
        group: &mut RaftGroup,
        entries: &[Entry],
        fx: &mut Effects,
    ) -> Result<(), Unapplied> {
        let Some(last) = entries.last() else {
            return Ok(());
        };
        let mut results = Vec::new();
        for entry in entries {
            (self.state.apply(entry, group, &mut fx.batch, &mut results))
                .map_err(|error| error.at(group.id, entry))?;
            for applied in results.drain(..) {
                self.on_applied(group, entry, applied, fx);
            }
            self.state.end_entry(entry);
        }
        self.state.store(&mut fx.batch);
        self.sample_writes(&fx.batch);
        self.charge_retained_memory();
        group.applied(last.index, last.term);
        if group.is_leader() && last.term == group.term() {
            if !self.leader.serving {
                self.leader.deletes.begin(self.state.timestamp);
            }
            self.leader.serving = true;
        }
        self.serve_read_index(fx);
        Ok(())
    }

    fn on_applied(&mut self, group: &RaftGroup, entry: &Entry, applied: Applied, fx: &mut Effects) {
        self.counters.not_applied += u64::from(applied.is_skipped());
        let index = entry.index;
        match applied {
            Applied::Request(ordinal, result) => self.respond(entry, ordinal, result, fx),
            Applied::Delete(row, timestamp) if self.leader.serving => {
                self.leader.deletes.record_delete(&row, timestamp)
            }
            Applied::Entries { is_applied } => self.on_entries_applied(index, is_applied, fx),
            Applied::Finish {
                ordinal,
                row,
                is_applied,
            } => self.on_finish_applied((index, ordinal), &row, is_applied, fx),
            Applied::Archive { is_applied } => self.on_archive_applied(index, is_applied, fx),
            Applied::Split(child) => self.on_split_applied(group, index, child, fx),
            Applied::Delete(..) | Applied::ConsumerUpdate { .. } => {}
        }
    }

    /// Proposes a no-op command that advances the partition's time, if expired request IDs take
    /// more than `bytes` bytes. Applying it makes all replicas evict them, which otherwise only a
    /// write would do. Returns whether the command was proposed.
    pub fn propose_dedup_eviction(
        &mut self,
        group: &mut RaftGroup,
        bytes: usize,
        now: Now,
    ) -> bool {
        let time = self.next_timestamp(now);
        self.state.requests().is_stale(time, bytes)
            && self.propose_consumer_update(group, ConsumerUpdate::default(), now)
    }

    /// Like [`Self::propose_dedup_eviction`], but as soon as any request ID has expired. A node
    /// that is short of memory throttles the writes that would otherwise evict them.
    pub fn propose_early_dedup_eviction(&mut self, group: &mut RaftGroup, now: Now) -> bool {
        let time = self.next_timestamp(now);
        self.leader.serving
            && self.state.requests().has_expired(time)
            && self.propose_consumer_update(group, ConsumerUpdate::default(), now)
    }

    /// Proposes to drop the large outcomes that are below the floors in `latest`. Otherwise an
    /// outcome stays until its origin writes to this partition again. Returns whether there are
    /// such outcomes and the command was proposed.
    pub fn propose_floors(&self, group: &mut RaftGroup, latest: &LatestFloors) -> bool {
        if !self.leader.serving || self.is_splitting() {
            return false;
        }
        let unfinished = self.state.requests().floors_above_large_outcomes(latest);
        if unfinished.is_empty() {
            return false;
        }
        let command = Command {
            kind: Some(CommandKind::RaiseFloors(Floors { unfinished })),
            ..Default::default()
        };
        group.propose(command.encode_entry()).is_some()
    }

    /// Responds to the request of a command, if this replica has proposed it.
    fn respond(&mut self, entry: &Entry, ordinal: u32, result: RequestResult, fx: &mut Effects) {
        self.counters.duplicates += u64::from(matches!(result, RequestResult::Duplicate(_)));
        let Some(id) = self.leader.proposed.remove(&(entry.index, ordinal)) else {
            return;
        };
        let writing = &self.leader.writes[&id];
        let Stage::Proposed { term, reply } = &writing.stage else {
            unreachable!("a write stays proposed until it is applied or failed");
        };
        let reply = match result {
            _ if *term != entry.term => rejection(&writing.forward, Rejection::NotApplied, ""),
            RequestResult::Done => {
                if !expires(&writing.forward) {
                    fx.written.push(writing.since);
                }
                reply.clone()
            }
            RequestResult::Duplicate(outcome) => self.original_response(&writing.forward, outcome),
            RequestResult::Skipped => rejection(&writing.forward, Rejection::NotApplied, ""),
        };
        let row = writing.write().row.clone();
        self.finish(id, &row, reply, fx);
    }
}
