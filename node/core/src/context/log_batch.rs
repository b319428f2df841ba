//! The Raft log writes of one step.
//!
//! ```text
//!   push ─► ... ─► finish ─► Output::Append n ─► Input::Appended n ─► the waiting groups
//! ```
//!
//! Invariant: writes reach the disk in the order in which they were pushed, in at most one append
//! per step. The append is synced if any of its writes requires that.

use std::collections::{BTreeMap, BTreeSet};

use super::io::Output;
use crate::consensus::GroupLog;
use crate::ids::GroupId;
use crate::store::LogWrite;

/// The most appends that a reactor has in flight. Further writes wait in the batch, so that a
/// stalled disk does not block the reactor.
pub const APPENDS_MAX: u64 = 64;
/// Followers accept no more entries while this many bytes wait.
const WAITING_BYTES_MAX: usize = 8 << 20;

/// Collects log writes, and decides which appends are synced and which groups wait for them.
#[derive(Debug, Default)]
pub struct LogBatch {
    writes: Vec<LogWrite>,
    /// The size of the entries in `writes`, in bytes.
    bytes: usize,
    /// The groups that must be told when this batch is durable.
    groups: BTreeSet<GroupId>,
    sync: bool,
    /// Whether the batch holds marks or a view, which are always synced.
    has_node_state: bool,
    /// The number of the last append that needed a sync for anything but marks and views.
    last_with_data: u64,
    /// The number of the last append that has completed.
    appended: u64,
    /// The number of the last append.
    last: u64,
    /// By append number: the groups that wait for that append to become durable.
    waiting: BTreeMap<u64, BTreeSet<GroupId>>,
    /// The bytes of Raft entries that were appended since the last flush began.
    pub unflushed_bytes: usize,
}

impl LogBatch {
    /// The number that the append of the current step will have.
    pub fn next_number(&self) -> u64 {
        self.last + 1
    }

    /// Adds a write that a crash may lose.
    pub fn push(&mut self, write: LogWrite) {
        self.bytes += write.entries.iter().map(GroupLog::size).sum::<usize>();
        self.writes.push(write);
    }

    /// Adds a write that must be synced.
    pub fn push_synced(&mut self, write: LogWrite) {
        self.push(write);
        self.sync = true;
    }

    /// Adds a synced write that does not count for [`Self::has_pending_data`].
    pub fn push_node_state(&mut self, write: LogWrite) {
        self.push(write);
        self.has_node_state = true;
    }

    /// Whether an append that needs a sync for anything but marks and views is in flight.
    pub fn has_pending_data(&self) -> bool {
        self.last_with_data > self.appended
    }

    /// Whether the append with this number has completed.
    pub fn is_appended(&self, number: u64) -> bool {
        number <= self.appended
    }

    /// Adds a write that must be synced, and that `group` waits for.
    pub fn push_for(&mut self, group: GroupId, write: LogWrite) {
        self.push_synced(write);
        self.groups.insert(group);
    }

    /// Adds the entries and hard state of a Raft ready. Raft decides whether they need a sync.
    pub fn push_ready(&mut self, group: GroupId, write: LogWrite, sync: bool) {
        self.unflushed_bytes += write.entries.iter().map(GroupLog::size).sum::<usize>();
        self.push(write);
        self.groups.insert(group);
        self.sync |= sync;
    }

    fn must_wait(&self) -> bool {
        self.last >= self.appended + APPENDS_MAX
    }

    /// Whether the disk is so far behind that entries from leaders must be dropped.
    pub fn is_backlogged(&self) -> bool {
        self.must_wait() && self.bytes >= WAITING_BYTES_MAX
    }

    /// Ends the step. Returns its append, unless nothing was written or the writes must wait.
    pub fn finish(&mut self) -> Option<Output> {
        if self.writes.is_empty() || self.must_wait() {
            return None;
        }
        self.bytes = 0;
        self.last += 1;
        if self.sync {
            self.last_with_data = self.last;
        }
        self.waiting
            .insert(self.last, std::mem::take(&mut self.groups));
        Some(Output::Append {
            number: self.last,
            writes: std::mem::take(&mut self.writes),
            sync: std::mem::take(&mut self.sync) | std::mem::take(&mut self.has_node_state),
        })
    }

    /// Returns the groups that waited for the appends up to `number`, which are now durable.
    pub fn on_appended(&mut self, number: u64) -> BTreeSet<GroupId> {
        self.appended = self.appended.max(number);
        let later = self.waiting.split_off(&(number + 1));
        let done = std::mem::replace(&mut self.waiting, later);
        done.into_values().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_wait_while_the_disk_is_far_behind() {
        let mut log = LogBatch::default();
        for number in 1..APPENDS_MAX + 3 {
            log.push_for(GroupId(number), LogWrite::default());
            assert_eq!(log.finish().is_some(), number <= APPENDS_MAX);
        }
        log.on_appended(APPENDS_MAX);
        assert!(matches!(log.finish(), Some(Output::Append { writes, .. }) if writes.len() == 2));
        assert_eq!(log.on_appended(APPENDS_MAX + 1).len(), 2);
    }

    #[test]
    fn syncs_only_appends_that_require_it() {
        let mut log = LogBatch::default();
        assert!(log.finish().is_none());
        log.push_for(GroupId(1), LogWrite::default());
        log.push(LogWrite::default());
        assert!(matches!(
            log.finish(),
            Some(Output::Append {
                number: 1,
                sync: true,
                ..
            })
        ));
        log.push_ready(GroupId(2), LogWrite::default(), false);
        assert!(matches!(
            log.finish(),
            Some(Output::Append {
                number: 2,
                sync: false,
                ..
            })
        ));
        assert_eq!(log.on_appended(1), BTreeSet::from([GroupId(1)]));
        assert_eq!(log.on_appended(2), BTreeSet::from([GroupId(2)]));
    }
}
