//! Changes that all consumers have processed are deleted soon, however rarely the checkpoints
//! advance. They contain old and new images of items, which users do not expect to be retained.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::ids::GroupId;
use kv_core::partition::consumers::{key_after, key_at};
use kv_core::reactor::Reactor;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{ColumnFamily, KeyRange, Reader};

use super::Result;
use crate::schedule::FAULTS_END_US;

/// The time allowed for the deletion, in µs: twice the truncation interval, plus a margin for clock
/// drift.
const WITHIN_US: u64 = 12_000_000;

/// The checkpoint of a log's slowest consumer at one point in time.
#[derive(Debug)]
struct Mark {
    /// The term and range version. A new leader or range restarts the timer.
    epoch: (u64, u64),
    since_us: u64,
    at: Bytes,
}

#[derive(Debug, Default)]
pub struct ShortLogs {
    marks: BTreeMap<GroupId, Mark>,
}

impl ShortLogs {
    pub fn check(&mut self, reactor: &Reactor, store: &MemoryStore, at_us: u64) -> Result {
        if at_us < FAULTS_END_US {
            return Ok(());
        }
        for (group, state) in reactor.inspect() {
            let slowest = state
                .consumers
                .iter()
                .map(|consumer| &consumer.checkpoint)
                .min();
            let Some(slowest) =
                slowest.filter(|_| group.is_leader() && state.named_consumers.is_empty())
            else {
                continue;
            };
            let epoch = (group.term(), state.range_version);
            if let Some(mark) = self.marks.get(&group.id).filter(|mark| mark.epoch == epoch) {
                if at_us < mark.since_us + WITHIN_US {
                    continue;
                }
                let behind = KeyRange {
                    column_family: ColumnFamily::ChangeLog,
                    start: key_at(group.id, &[]),
                    end: key_after(group.id, &mark.at),
                };
                let mut left = 0;
                let read = store.scan(&behind, false, &mut |_, _| {
                    left += 1;
                    true
                });
                read.map_err(|error| error.to_string())?;
                if left > 0 {
                    return Err(format!(
                        "the log of group {} still holds {left} changes that no consumer has needed for {WITHIN_US} µs",
                        group.id
                    ));
                }
            }
            let mark = Mark {
                epoch,
                since_us: at_us,
                at: slowest.clone(),
            };
            self.marks.insert(group.id, mark);
        }
        Ok(())
    }
}
