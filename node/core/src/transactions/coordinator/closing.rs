//! Closes the records of transactions whose intents are all resolved. Only closed records may
//! expire.
//!
//! No client waits for this, so the records of one tick are batched into one command per partition.
//! If a record stays open because a request was lost or its coordinator stopped, it is found as an
//! orphan (`orphans.rs`).

use std::collections::BTreeMap;

use super::{CLEANUP_TIMEOUT_US, Coordinator, OWN_KEY, Purpose};
use crate::api::{Attempt, Caller, Entries, Entry, Error, Operation, Response};
use crate::context::Context;
use crate::ids::GroupId;
use crate::time::HlcTimestamp;
use crate::transactions::record;

/// A batch of this many records is sent without waiting for the tick.
const CLOSING_MAX: usize = 256;
/// The number of attempts per record, one tick apart. A split may have divided a batch between two
/// partitions, and this node learns of that a little later.
const TRIES: u32 = 10;

/// A closed record that has yet to be written.
#[derive(Clone, Debug)]
pub(super) struct Closing {
    entry: Entry,
    tries: u32,
}

impl Coordinator {
    /// Closes the record of a committed transaction whose intents are all resolved.
    pub(super) fn close_record(&mut self, cx: &mut Context, number: u64) {
        let running = self.transaction(number);
        // A partition whose clock is behind would let the client token expire early.
        let committed = running
            .committed
            .max(HlcTimestamp::from_wall(cx.now.wall_ms));
        let Some(version) = running.version else {
            let Attempt {
                table,
                record,
                key,
                id,
                ..
            } = running.attempt.clone();
            let write = record::close(table, record, key, &id, committed);
            return self.send_closing(cx, Operation::Write(write), Vec::new());
        };
        let entry = record::close_entry(
            &running.attempt,
            &running.digest,
            &running.sizes,
            version,
            committed,
        )
        .expect(OWN_KEY);
        self.closing.push(Closing { entry, tries: 1 });
        if self.closing.len() >= CLOSING_MAX {
            self.close_records(cx);
        }
    }

    /// Sends the batched records.
    pub(super) fn close_records(&mut self, cx: &mut Context) {
        let closing = std::mem::take(&mut self.closing);
        let Some(table) = cx.records_table() else {
            return;
        };
        let mut by_group: BTreeMap<GroupId, Vec<Closing>> = BTreeMap::new();
        for one in closing {
            if let Some(group) = cx.gateway.group_of(&cx.view, table, &one.entry.row) {
                by_group.entry(group).or_default().push(one);
            }
        }
        for closing in by_group.into_values() {
            let entries = closing.iter().map(|one| one.entry.clone()).collect();
            self.send_closing(cx, Operation::Entries(Entries { table, entries }), closing);
        }
    }

    pub(super) fn on_closed(&mut self, closing: Vec<Closing>, result: &Result<Response, Error>) {
        if !matches!(result, Err(Error::Throttled(_))) {
            return;
        }
        for mut one in closing.into_iter().filter(|one| one.tries < TRIES) {
            one.tries += 1;
            self.closing.push(one);
        }
    }

    fn send_closing(&mut self, cx: &mut Context, operation: Operation, closing: Vec<Closing>) {
        let deadline_us = cx.now.mono_us + CLEANUP_TIMEOUT_US;
        self.send(
            cx,
            Purpose::Close(closing),
            Caller::default(),
            operation,
            deadline_us,
            None,
        );
    }
}
