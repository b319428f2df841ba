//! Finds the records of committed transactions whose coordinators have failed, and completes those
//! transactions.

use bytes::Bytes;

use super::{CLEANUP_TIMEOUT_US, Coordinator, Purpose, QUERY_TIMEOUT_US, parse_record};
use crate::admission::TRANSACTIONS_MAX;
use crate::api::{Caller, Error, Operation, Response};
use crate::context::Context;
use crate::ids::GroupId;
use crate::transactions::record;

impl Coordinator {
    /// Scans the partitions that this reactor leads for committed records without a coordinator.
    pub(super) fn scan_orphans(&mut self, cx: &mut Context) {
        let Some(table) = cx.records_table() else {
            return;
        };
        let led = cx.replicas.iter().filter(|(_, replica)| {
            let partition = replica.partition();
            partition.is_some_and(|p| p.is_serving() && p.state.table == table)
        });
        let led: Vec<(GroupId, Bytes, Bytes)> = led
            .map(|(id, replica)| {
                let state = replica.state();
                (*id, state.start.clone(), state.end.clone())
            })
            .collect();
        let orphan_cursors = &mut self.orphan_cursors;
        orphan_cursors.retain(|id, _| led.iter().any(|(group, ..)| group == id));
        for (id, start, end) in led {
            let is_in_flight = self
                .sends
                .values()
                .any(|purpose| matches!(purpose, Purpose::ScanOrphans(group) if *group == id));
            if is_in_flight {
                continue;
            }
            let from = self.orphan_cursors.get(&id).cloned();
            let from = from.filter(|from| start <= *from && *from < end);
            let page = record::orphans(table, from.unwrap_or(start), end, cx.now.wall_ms);
            let deadline_us = cx.now.mono_us + QUERY_TIMEOUT_US;
            let caller = Caller::default();
            let operation = Operation::Page(page);
            self.send(
                cx,
                Purpose::ScanOrphans(id),
                caller,
                operation,
                deadline_us,
                None,
            );
        }
    }

    pub(super) fn on_orphans_scanned(
        &mut self,
        cx: &mut Context,
        group: GroupId,
        result: Result<Response, Error>,
    ) {
        let Ok(Response::Page(page)) = result else {
            return;
        };
        let Some(table) = cx.records_table() else {
            return;
        };
        // Continue after the last row, or start again from the beginning.
        match page.last {
            Some(last) => {
                let next = [&last[..], &[0]].concat().into();
                self.orphan_cursors.insert(group, next);
            }
            None => drop(self.orphan_cursors.remove(&group)),
        }
        let deadline_us = cx.now.mono_us + CLEANUP_TIMEOUT_US;
        for item in page.items {
            if self.len() >= TRANSACTIONS_MAX {
                return;
            }
            // A record that cannot be decoded stays open, so every pass reports it again. Stopping
            // here would leave the other transactions incomplete.
            if let Some(record) = parse_record(cx, table, &item) {
                cx.counts.orphans_found += 1;
                self.complete_committed(cx, table, record, None, deadline_us);
            }
        }
    }
}
