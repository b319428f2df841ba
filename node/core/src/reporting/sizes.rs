//! Measures the partitions that this reactor leads, and requests a split in the middle of any that
//! is too large.
//!
//! The partitions wait in a queue, by the time at which they are due. Sizes are the engine's
//! estimates, so a partition is split somewhat late rather than twice. The change log that a stream
//! retains for a day counts towards a node's data. It causes a split once its open shard has half
//! of the maximum size.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::Reporter;
use crate::context::Context;
use crate::context::io::Output;
use crate::context::tick_sets::poll_ticks;
use crate::ids::GroupId;
use crate::meta::View;
use crate::meta::capacity::ReplicaCounts;
use crate::meta::records::GroupRecord;
use crate::meta::wire::{BeginSplit, Change};
use crate::partition::collections::Collections;
use crate::partition::consumers::{ConsumerKind, key_at, log_end};
use crate::partition::{Partition, collections};
use crate::scheduler::split_size::SplitSize;
use crate::store::{ColumnFamily, KeyRange};

/// The interval between measurements of a partition that has applied entries since, in µs.
const INTERVAL_US: u64 = 10_000_000;
/// The interval for an unchanged partition, in µs. Compactions change the estimate too.
const IDLE_INTERVAL_US: u64 = 120_000_000;
/// The interval between the checks whether an unchanged partition has changed, in µs. It is longer
/// on a reactor that leads many.
const CHECK_INTERVAL_US: u64 = 1_000_000;
/// The maximum number of measurements in flight. First measurements use all of them, because the
/// balancer and the moves wait for the sizes.
const MEASURING_MAX: usize = 16;
/// Later measurements start at the rate that visits all led partitions in this many ticks, but at
/// least one per tick.
const ROUND_TICKS: usize = 600;
/// The timeout of a measurement, in µs.
const MEASURE_TIMEOUT_US: u64 = 60_000_000;
/// The timeout of a split request to the metadata, in µs.
const SPLIT_TIMEOUT_US: u64 = 3_000_000;

/// The measured sizes of the partitions that this reactor leads.
#[derive(Debug, Default)]
pub struct Sizes {
    /// The partitions that are being measured, and since when, in monotonic µs.
    measuring: BTreeMap<GroupId, u64>,
    /// When each led partition is due, in monotonic µs. An unmeasured one is due at 0.
    due_us: BTreeMap<GroupId, u64>,
    /// The entries of `due_us`, in the order of their times.
    queue: BTreeSet<(u64, GroupId)>,
    /// The last measurement of each led partition.
    known: BTreeMap<GroupId, Size>,
}

#[derive(Clone, Copy, Debug)]
struct Size {
    bytes: u64,
    log_bytes: u64,
    /// The number of partitions in its table or global index at that time.
    siblings: usize,
    /// When the partition was measured, in µs, with its applied index and the number of flushes at
    /// that time. The estimate barely includes unflushed data.
    at_us: u64,
    applied: u64,
    flushes: u64,
}

impl Sizes {
    /// The approximate size of a partition and its change log in bytes, or 0 if it is unknown.
    pub fn bytes(&self, group: GroupId) -> u64 {
        let size = self.known.get(&group);
        size.map_or(0, |size| size.bytes + size.log_bytes)
    }

    pub fn knows(&self, group: GroupId) -> bool {
        self.known.contains_key(&group)
    }

    /// Discards the size of a partition whose range has changed.
    pub fn forget(&mut self, group: GroupId) {
        if self.known.remove(&group).is_some() {
            self.schedule(group, 0);
        }
    }

    /// Notes whether this reactor leads a partition.
    pub(super) fn set_led(&mut self, group: GroupId, leads: bool) {
        if !leads {
            self.known.remove(&group);
            if let Some(due_us) = self.due_us.remove(&group) {
                self.queue.remove(&(due_us, group));
            }
        } else if !self.due_us.contains_key(&group) {
            self.schedule(group, 0);
        }
    }

    fn schedule(&mut self, group: GroupId, due_us: u64) {
        if let Some(old_us) = self.due_us.insert(group, due_us) {
            self.queue.remove(&(old_us, group));
        }
        self.queue.insert((due_us, group));
    }
}

impl Reporter {
    /// Starts measuring the partitions that are most overdue.
    pub fn tick_sizes(&mut self, cx: &mut Context) {
        if !cx.registration.is_complete {
            return;
        }
        let (sizes, now) = (&mut self.sizes, cx.now.mono_us);
        sizes
            .measuring
            .retain(|_, at_us| now < *at_us + MEASURE_TIMEOUT_US);
        let (led, split_size) = (sizes.due_us.len(), SplitSize::of(&cx.view.state));
        while let Some(&(due_us, id)) = sizes.queue.first()
            && due_us <= now
        {
            let replica = cx.replicas.get(&id).filter(|r| r.group.is_leader());
            let Some(partition) = replica.and_then(|r| r.partition()) else {
                sizes.set_led(id, false);
                continue;
            };
            // A partition that is too large is waiting for its split, or the threshold has fallen.
            let is_current = |size: &Size| {
                (size.applied, size.flushes) == (partition.state.applied_index, cx.counts.flushes)
                    && size.bytes <= split_size.bytes(size.siblings)
                    && now < size.at_us + IDLE_INTERVAL_US
            };
            let measuring_max = match sizes.known.get(&id) {
                Some(size) if is_current(size) => {
                    sizes.schedule(id, now + CHECK_INTERVAL_US * poll_ticks(led));
                    continue;
                }
                Some(_) => led.div_ceil(ROUND_TICKS).min(MEASURING_MAX),
                None => MEASURING_MAX,
            };
            if sizes.measuring.len() >= measuring_max {
                break;
            }
            sizes.measuring.insert(id, now);
            sizes.schedule(id, now + MEASURE_TIMEOUT_US);
            let measure = Self::measurement(&cx.view, id, partition, split_size);
            cx.outbox.push(measure);
        }
    }

    /// Returns the output that measures a partition.
    fn measurement(
        view: &View,
        id: GroupId,
        partition: &Partition,
        split_size: SplitSize,
    ) -> Output {
        let range = KeyRange {
            column_family: ColumnFamily::Data,
            start: partition.state.start.clone(),
            end: partition.state.end.clone(),
        };
        // Without a stream the change log is soon trimmed. The space that the engine has yet to
        // reclaim would then look like a change in size.
        let mut consumers = partition.state.consumers.iter();
        let is_kept = consumers.any(|consumer| consumer.kind() == ConsumerKind::Stream);
        let log = is_kept.then(|| KeyRange {
            column_family: ColumnFamily::ChangeLog,
            start: key_at(id, &[]),
            end: log_end(id),
        });
        let threshold = split_size.bytes(siblings(view, id));
        let cut_above = if view.state.may_split_collections(partition.state.table) {
            threshold
        } else {
            threshold.min(collections::CHECKED_FROM_BYTES)
        };
        Output::Measure {
            group: id,
            range,
            log,
            cut_above,
        }
    }

    /// Handles a measurement. If the partition is too large, `cuts` divides it into roughly equal
    /// parts. Returns the split to request, with its deadline in monotonic µs.
    #[must_use]
    pub fn on_measured(
        &mut self,
        cx: &mut Context,
        id: GroupId,
        bytes: u64,
        log_bytes: u64,
        cuts: &[Bytes],
    ) -> Option<(Change, u64)> {
        let now = cx.now.mono_us;
        self.sizes.measuring.remove(&id);
        self.sizes.schedule(id, now + INTERVAL_US);
        let siblings = siblings(&cx.view, id);
        let partition = cx.replicas.get_mut(&id).and_then(|replica| {
            replica.measured_bytes = replica.group.is_leader().then_some(bytes + log_bytes);
            replica.partition_mut()
        });
        let size = Size {
            bytes,
            log_bytes,
            siblings,
            at_us: now,
            applied: partition.as_ref().map_or(0, |p| p.state.applied_index),
            flushes: cx.counts.flushes,
        };
        self.sizes.known.insert(id, size);
        let state = &cx.view.state;
        if let Some(partition) = partition.filter(|p| !state.may_split_collections(p.state.table)) {
            partition.collections = Collections::estimate(bytes, cuts, collections::BYTES_MAX);
        }
        let paused = cx
            .view
            .state
            .cluster
            .settings
            .as_ref()
            .is_some_and(|settings| settings.split_paused);
        let (partition, limits) = (cx.replicas.get(&id)?.partition()?, SplitSize::of(state));
        let has_large_stream = partition.open_shard_bytes() > limits.bytes_max / 2;
        if bytes <= limits.bytes(siblings) && !has_large_stream || paused {
            return None;
        }
        let leads = cx.replicas.get(&id).is_some_and(|r| r.group.is_leader());
        let record = cx.view.group(id).filter(|_| leads)?;
        // Let a move finish first, or its data would be copied again.
        if record.split.is_some() || !record.target.is_empty() {
            return None;
        }
        let has_large_data = bytes > limits.bytes_max
            || bytes > limits.bytes(siblings)
                && ReplicaCounts::of(state).allows_early_split(state, record);
        let split_point = |row: &Bytes| state.split_point(record, row);
        let mut nearest: Vec<usize> = (0..cuts.len()).filter(|_| has_large_data).collect();
        nearest.sort_by_key(|cut| cut.abs_diff(cuts.len() / 2));
        let at = nearest.into_iter().find_map(|cut| split_point(&cuts[cut]));
        let at = at.or_else(|| {
            partition
                .middle_of_writes(split_point)
                .filter(|_| has_large_stream)
        })?;
        let split = BeginSplit {
            group: id.0,
            at,
            range_version: record.range_version,
            member_version: record.member_version,
            ..Default::default()
        };
        Some((Change::BeginSplit(split), now + SPLIT_TIMEOUT_US))
    }
}

/// The number of partitions in the table or global index that a partition belongs to.
fn siblings(view: &View, id: GroupId) -> usize {
    let count = |group: &GroupRecord| view.state.groups.ids_of(group.table).count();
    view.group(id).map_or(0, count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reactor::{Reactor, fixtures};
    use crate::store::memory::MemoryStore;
    use crate::time::Now;

    #[test]
    fn size_includes_change_log() {
        let (store, now) = (MemoryStore::default(), Now::default());
        let mut reactor =
            Reactor::start(fixtures::config(), &store, &[], now).expect("the reactor starts");
        assert_eq!(
            reactor
                .reporter
                .on_measured(&mut reactor.cx, GroupId(3), 5, 70, &[]),
            None
        );
        assert_eq!(reactor.reporter.sizes.bytes(GroupId(3)), 75);
    }

    #[test]
    fn measures_many_at_first_and_then_only_after_a_change() {
        let mut reactor = fixtures::sole_leader_of(2..42);
        // Returns the partitions that a tick at this time measures.
        let tick = |reactor: &mut Reactor, seconds: u64| -> Vec<u64> {
            reactor.cx.now.mono_us = seconds * 1_000_000;
            reactor.reporter.follow_leaders(&mut reactor.cx);
            reactor.reporter.tick_sizes(&mut reactor.cx);
            let mut measured = Vec::new();
            for output in std::mem::take(&mut reactor.cx.outbox.outputs) {
                if let Output::Measure { group, .. } = output {
                    let cx = &mut reactor.cx;
                    assert_eq!(reactor.reporter.on_measured(cx, group, 1, 0, &[]), None);
                    measured.push(group.0);
                }
            }
            measured
        };
        let counts = [0, 0, 0, 0, 20].map(|seconds| tick(&mut reactor, seconds).len());
        assert_eq!(counts, [16, 16, 8, 0, 0]);
        let replica = reactor.cx.replicas.get_mut(&GroupId(9)).unwrap();
        replica
            .partition_mut()
            .unwrap()
            .state
            .replica_mut()
            .applied_index += 1;
        assert_eq!(tick(&mut reactor, 21), [9]);
        reactor.reporter.sizes.forget(GroupId(30));
        assert_eq!(tick(&mut reactor, 21), [30]);
        assert_eq!(tick(&mut reactor, 125).len(), 1, "all are due again");
    }
}
