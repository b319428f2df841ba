//! Records of transactions whose intents are all finished are closed: from then on they may expire.
//!
//! Nobody waits for that, so the records of a tick go together, as one command for each of their partitions. One that is not closed, since a request was
//! lost or its coordinator has ended, is found as an orphan (`orphans.rs`).

use std::collections::BTreeMap;

use super::super::Shard;
use super::{BACKGROUND_US, Sent};
use crate::api::{Answer, Attempt, Caller, Entries, Entry, Error, Operation};
use crate::ids::GroupId;
use crate::time::Hybrid;
use crate::transactions::record;

/// So many records don't wait for the tick.
const CLOSING_MAX: usize = 256;
/// Times that a record is sent, a tick apart: those that went together may lie in two partitions after a split, of which this node hears a little later.
const TRIES: u32 = 10;

/// A record as it will be.
#[derive(Clone, Debug)]
pub(super) struct Closing {
    entry: Entry,
    tries: u32,
}

impl Shard {
    /// All intents of a committed transaction are finished.
    pub(super) fn close_record(&mut self, number: u64) {
        let Some(running) = self.coordinator.running.get(&number) else {
            return;
        };
        // A partition whose clock is behind would let the token go early.
        let committed = running.committed.max(Hybrid::from_wall(self.now.wall_ms));
        let Some(version) = running.version else {
            let Attempt {
                table,
                record,
                key,
                id,
                ..
            } = running.attempt.clone();
            let write = record::close(table, record, key, &id, committed);
            return self.send_closing(Operation::Write(write), Vec::new());
        };
        let entry = record::closed(
            &running.attempt,
            &running.digest,
            &running.sizes,
            version,
            committed,
        );
        self.coordinator.closing.push(Closing { entry, tries: 1 });
        if self.coordinator.closing.len() >= CLOSING_MAX {
            self.close_records();
        }
    }

    /// Sends what has gathered.
    pub(super) fn close_records(&mut self) {
        let closing = std::mem::take(&mut self.coordinator.closing);
        let Some(table) = self.records() else {
            return;
        };
        let mut by_group: BTreeMap<GroupId, Vec<Closing>> = BTreeMap::new();
        for one in closing {
            if let Some(group) = self.gateway.group_of(&self.view, table, &one.entry.row) {
                by_group.entry(group).or_default().push(one);
            }
        }
        for closing in by_group.into_values() {
            let entries = closing.iter().map(|one| one.entry.clone()).collect();
            self.send_closing(Operation::Entries(Entries { table, entries }), closing);
        }
    }

    pub(super) fn on_closed(&mut self, closing: Vec<Closing>, result: &Result<Answer, Error>) {
        if !matches!(result, Err(Error::Throttled(_))) {
            return;
        }
        for mut one in closing.into_iter().filter(|one| one.tries < TRIES) {
            one.tries += 1;
            self.coordinator.closing.push(one);
        }
    }

    fn send_closing(&mut self, operation: Operation, closing: Vec<Closing>) {
        let deadline_us = self.now.mono_us + BACKGROUND_US;
        self.send_transaction(
            Sent::Close(closing),
            Caller::default(),
            operation,
            deadline_us,
            None,
        );
    }
}
