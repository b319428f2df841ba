//! How large the partitions are that are led here; one that is too large wants to be split where it halves.
//!
//! One partition is measured at a time, each again after a while. What is measured is an estimate of the engine's, so a partition is split
//! somewhat late rather than twice. What a stream keeps for a day takes space on the nodes, too, but no split makes less of it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Shard;
use super::io::Output;
use crate::ids::GroupId;
use crate::meta::records::Group;
use crate::meta::wire::{BeginSplit, Change};
use crate::moves::split_size::SplitSize;
use crate::partition::Partition;
use crate::partition::collections::{self, Collections};
use crate::partition::feeds::{FeedKind, key_at, log_end};
use crate::store::{KeyRange, Keyspace};

/// Pause between two looks at a partition that has applied something since, µs.
const LOOK_US: u64 = 10_000_000;
/// And at one that has not: compactions change what is estimated.
const LOOK_AGAIN_US: u64 = 120_000_000;
/// Pause after a tick at which none was due, µs: to find that out takes a pass over all.
const REST_US: u64 = 1_000_000;
/// A look that has no answer is given up, µs.
const ANSWER_US: u64 = 60_000_000;
/// Time for the metadata to take a split up, µs.
const SPLIT_US: u64 = 3_000_000;

/// What is known of sizes.
#[derive(Debug, Default)]
pub(super) struct Sizes {
    /// The look under way, and since when.
    looking: Option<(GroupId, u64)>,
    /// None is due before, monotonic µs.
    rests_until: u64,
    /// By partition led here.
    known: BTreeMap<GroupId, Size>,
}

#[derive(Clone, Copy, Debug)]
struct Size {
    bytes: u64,
    log_bytes: u64,
    /// The number of partitions in its table or global index at that time.
    siblings: usize,
    /// When that was learnt, µs, what the partition had applied then, and how often the engine had been flushed: what it estimates
    /// hardly has what was not.
    at_us: u64,
    applied: u64,
    flushes: u64,
}

impl Sizes {
    /// Bytes of a partition with its change log, about; 0: not known.
    pub fn bytes(&self, group: GroupId) -> u64 {
        let size = self.known.get(&group);
        size.map_or(0, |size| size.bytes + size.log_bytes)
    }

    pub fn knows(&self, group: GroupId) -> bool {
        self.known.contains_key(&group)
    }

    /// A partition has other rows now.
    pub fn forget(&mut self, group: GroupId) {
        self.known.remove(&group);
    }
}

impl Shard {
    /// The number of partitions in the table or global index that a partition belongs to.
    fn siblings(&self, id: GroupId) -> usize {
        let count = |group: &Group| self.view.state.groups_of(group.table).count();
        self.view.group(id).map_or(0, count)
    }

    /// Looks at the partition that was not looked at for longest.
    pub(super) fn tick_sizes(&mut self) {
        let now = self.now.mono_us;
        if !self.registered
            || now < self.sizes.rests_until
            || self
                .sizes
                .looking
                .is_some_and(|(_, at)| now < at + ANSWER_US)
        {
            return;
        }
        let replicas = &self.replicas;
        let leads = |id: &GroupId| replicas.get(id).is_some_and(|r| r.group.is_leader());
        self.sizes.known.retain(|id, _| leads(id));
        let led = self.replicas.iter().filter(|(_, r)| r.group.is_leader());
        let led = led.filter_map(|(id, r)| Some((*id, r.partition()?)));
        let split_size = SplitSize::of(&self.view.state);
        let due_us = |id, partition: &Partition| {
            self.sizes.known.get(&id).map_or(0, |size| {
                // One that is too large waits for its split, or is so since the threshold fell.
                let is_settled = (size.applied, size.flushes)
                    == (partition.state.applied_index, self.counts.flushes)
                    && size.bytes <= split_size.bytes(size.siblings);
                size.at_us + if is_settled { LOOK_AGAIN_US } else { LOOK_US }
            })
        };
        let next = led.min_by_key(|(id, partition)| (due_us(*id, partition), *id));
        let Some((id, partition)) = next.filter(|(id, p)| due_us(*id, p) <= now) else {
            self.sizes.rests_until = now + REST_US;
            return;
        };
        let range = KeyRange {
            keyspace: Keyspace::Data,
            start: partition.state.start.clone(),
            end: partition.state.end.clone(),
        };
        // Without a stream it is soon cut, and what the engine has yet to give back of it would look like a change of sizes.
        let mut feeds = partition.state.feeds.iter();
        let is_kept = feeds.any(|feed| feed.kind() == FeedKind::Stream);
        let log = is_kept.then(|| KeyRange {
            keyspace: Keyspace::ChangeLog,
            start: key_at(id, &[]),
            end: log_end(id),
        });
        let threshold = split_size.bytes(self.siblings(id));
        let cut_above = match self.view.state.splits_collections(partition.state.table) {
            true => threshold,
            false => threshold.min(collections::LOOKED_INTO),
        };
        self.sizes.looking = Some((id, now));
        self.out.push(Output::Measure {
            group: id,
            range,
            log,
            cut_above,
        });
    }

    /// A partition was measured; with rows that cut it into about equal parts if it is too large.
    pub(super) fn on_measured(&mut self, id: GroupId, bytes: u64, log_bytes: u64, cuts: &[Bytes]) {
        let now = self.now.mono_us;
        self.sizes.looking.take_if(|(looking, _)| *looking == id);
        let siblings = self.siblings(id);
        let partition = self.replicas.get_mut(&id).and_then(|r| r.partition_mut());
        let size = Size {
            bytes,
            log_bytes,
            siblings,
            at_us: now,
            applied: partition.as_ref().map_or(0, |p| p.state.applied_index),
            flushes: self.counts.flushes,
        };
        self.sizes.known.insert(id, size);
        let state = &self.view.state;
        if let Some(partition) = partition.filter(|p| !state.splits_collections(p.state.table)) {
            partition.collections = Collections::measured(bytes, cuts, collections::BYTES_MAX);
        }
        let paused = self
            .view
            .state
            .cluster
            .settings
            .as_ref()
            .is_some_and(|settings| settings.split_paused);
        if bytes <= SplitSize::of(state).bytes(siblings) || paused {
            return;
        }
        let leads = self.replicas.get(&id).is_some_and(|r| r.group.is_leader());
        let Some(record) = self.view.group(id).filter(|_| leads) else {
            return;
        };
        // A move is finished first: what it copies would be copied again.
        if record.split.is_some() || !record.target.is_empty() {
            return;
        }
        let middle = cuts.len() / 2;
        let mut nearest: Vec<usize> = (0..cuts.len()).collect();
        nearest.sort_by_key(|cut| cut.abs_diff(middle));
        let at = nearest
            .into_iter()
            .find_map(|cut| self.view.state.split_point(record, &cuts[cut]));
        let Some(at) = at else {
            return;
        };
        let split = BeginSplit {
            group: id.0,
            at,
            range_version: record.range_version,
            member_version: record.member_version,
            ..Default::default()
        };
        self.ask_meta(None, Change::BeginSplit(split), now + SPLIT_US);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::example;
    use crate::store::memory::MemoryStore;
    use crate::time::Now;

    #[test]
    fn a_change_log_counts_for_its_node() {
        let (store, now) = (MemoryStore::default(), Now::default());
        let mut shard = Shard::start(example::config(), &store, &[], now).expect("a start");
        shard.on_measured(GroupId(3), 5, 70, &[]);
        assert_eq!(shard.sizes.bytes(GroupId(3)), 75);
    }
}
