//! Decides which of the moves that [`plan`](super::plan) wants begin now.
//!
//! ```text
//!   a scan of all groups ─► one queue per destination ─► while the destination has a free slot
//!                                  ▲                                     │
//!                                  └──── the move has ended ◄── moving ◄─┘
//! ```
//!
//! A move takes a share of a slot on its destination, in proportion to its bytes. It begins as soon
//! as any share is free, even if it needs more. Otherwise small moves would take every share that
//! becomes free, and a large repair would never begin.
//!
//! The queues only say which groups to look at. Every target is computed from the current metadata.

use std::collections::{BTreeMap, BTreeSet};

use super::fallback::ring_with_space;
use super::plan::{Target, incoming, is_caught_up, meta_target, partition_target};
use super::reports::Reports;
use crate::ids::GroupId;
use crate::meta::MetaState;
use crate::meta::records::GroupRecord;
use crate::time::Now;

/// The default number of slots for the moves to one node.
pub(super) const MOVES_PER_NODE: u32 = 2;
/// A partition of at least this size takes a whole slot, in bytes.
const SLOT_BYTES: u64 = 32 << 20;
/// The number of moves that share a slot, however small they are.
const MOVES_PER_SLOT_MAX: u64 = 32;
/// The maximum number of targets that are set at a time.
const TARGETS_MAX: usize = 64;
/// The minimum time between two scans, per group, in µs. Scans therefore take the same share of the
/// time in a cluster of any size.
const SCAN_PAUSE_PER_GROUP_US: u64 = 125;
/// Scans repeat at this interval even if the metadata has not changed, in µs. Moves also depend on
/// the reports and the time.
const RESCAN_US: u64 = 5_000_000;

/// The moves that wait and those that run, on the metadata leader.
#[derive(Debug, Default)]
pub struct Planner {
    /// By the nodes that get a new replica: the priority and ID of each group that waits for them.
    waiting: BTreeMap<Vec<u64>, BTreeSet<(u32, u64)>>,
    /// The groups that had a target, or were given one, when moves were last planned.
    moving: BTreeSet<u64>,
    /// The revision and the time of the last scan, in monotonic µs.
    scanned_at: Option<(u64, u64)>,
    /// The revision for which moves were last planned.
    planned_for: u64,
}

impl Planner {
    /// Whether no move is running or about to begin.
    pub fn is_idle(&self) -> bool {
        self.moving.is_empty()
    }

    /// Makes the next call of [`Self::next_targets`] scan all groups.
    pub fn rescan(&mut self) {
        self.scanned_at = None;
    }

    /// Whether [`Self::next_targets`] would scan all groups now.
    pub fn is_scan_due(&self, state: &MetaState, now: Now) -> bool {
        self.scanned_at.is_none_or(|(revision, at_us)| {
            let pause_us = SCAN_PAUSE_PER_GROUP_US * state.groups.len() as u64;
            now.mono_us >= at_us + pause_us
                && (revision != state.revision() || now.mono_us >= at_us + RESCAN_US)
        })
    }

    /// Returns the next targets, most urgent first. `is_held` says which partitions must not begin
    /// a move yet. The targets of the previous call must have been applied or dropped.
    pub fn next_targets(
        &mut self,
        state: &MetaState,
        reports: &Reports,
        is_held: impl Fn(u64) -> bool,
        now: Now,
    ) -> Vec<Target> {
        let scans = self.is_scan_due(state, now);
        if !scans && self.planned_for == state.revision() {
            return Vec::new();
        }
        self.planned_for = state.revision();
        let mut visited = std::mem::take(&mut self.moving);
        visited.insert(GroupId::META.0);
        if scans {
            self.scanned_at = Some((state.revision(), now.mono_us));
            self.waiting.clear();
            visited = state.groups.keys().copied().collect();
        }
        let Ok(ring) = state.ring() else {
            return Vec::new();
        };
        let fallback_ring = ring_with_space(&ring, reports);
        let is_led = |id| id == GroupId::META.0 || reports.fresh(id, now.mono_us).is_some();
        let wanted = |group: &GroupRecord| {
            if group.id == GroupId::META.0 {
                meta_target(state, now.wall_ms).map(|target| (0, target))
            } else if is_led(group.id) && !is_held(group.id) {
                partition_target(state, &ring, fallback_ring.as_ref(), group, reports, now)
            } else {
                None
            }
        };
        let mut slots = Slots::new(state);
        for group in visited.iter().filter_map(|id| state.groups.get(id)) {
            if !group.target.is_empty() {
                self.moving.insert(group.id);
            }
            // A learner that has caught up copies nothing more, so it does not count.
            let copying = incoming(group)
                .filter(|new| is_led(group.id) && !is_caught_up(reports, group, new, now));
            for new in copying {
                slots.take(new.node, group, reports);
            }
            if let Some((priority, target)) = wanted(group) {
                self.enqueue(destinations(group, &target), priority, group.id);
            }
        }
        let mut targets: Vec<Target> = Vec::new();
        while targets.len() < TARGETS_MAX
            && let Some((queue, queued_priority, id)) = self.dequeue(&slots)
        {
            let is_planned = targets.iter().any(|target| target.group == id);
            let Some(group) = state.groups.get(&id).filter(|_| !is_planned) else {
                continue;
            };
            let Some((priority, target)) = wanted(group) else {
                continue;
            };
            let nodes = destinations(group, &target);
            if (&nodes, priority) != (&queue, queued_priority) {
                self.enqueue(nodes, priority, id);
                continue;
            }
            for node in nodes {
                slots.take(node, group, reports);
            }
            self.moving.insert(id);
            targets.push(target);
        }
        targets
    }

    fn enqueue(&mut self, nodes: Vec<u64>, priority: u32, group: u64) {
        let queue = self.waiting.entry(nodes).or_default();
        queue.insert((priority, group));
    }

    /// Removes the most urgent group whose destinations are free. Returns those destinations, its
    /// priority and its ID.
    fn dequeue(&mut self, slots: &Slots) -> Option<(Vec<u64>, u32, u64)> {
        let (nodes, queue) = { self.waiting.iter_mut() }
            .filter(|(nodes, queue)| !queue.is_empty() && slots.are_free(nodes))
            .min_by_key(|(_, queue)| queue.first().copied())?;
        let (priority, group) = queue.pop_first()?;
        Some((nodes.clone(), priority, group))
    }
}

/// Returns the nodes on which a target needs a new replica.
fn destinations(group: &GroupRecord, target: &Target) -> Vec<u64> {
    let is_new = |node: &u64| !group.members.iter().any(|member| member.node == *node);
    target.nodes.iter().copied().filter(is_new).collect()
}

/// The use of the nodes' slots, in bytes.
struct Slots {
    capacity: u64,
    used: BTreeMap<u64, u64>,
}

impl Slots {
    fn new(state: &MetaState) -> Slots {
        let settings = state.cluster.settings.as_ref();
        let slots = match settings.map_or(0, |settings| settings.moves_per_node) {
            0 => MOVES_PER_NODE,
            set => set,
        };
        Slots {
            capacity: u64::from(slots) * SLOT_BYTES,
            used: BTreeMap::new(),
        }
    }

    fn are_free(&self, nodes: &[u64]) -> bool {
        let is_free = |node| self.used.get(node).is_none_or(|used| *used < self.capacity);
        nodes.iter().all(is_free)
    }

    /// Charges a node for a new replica of `group`. A partition of unknown size takes a whole slot.
    /// So does a leaderless one, whose replica paces its copy by the bandwidth of one slot.
    fn take(&mut self, node: u64, group: &GroupRecord, reports: &Reports) {
        let measured = reports.group(group.id).filter(|(_, report)| {
            report.measured && report.range_version == group.range_version && !group.is_leaderless()
        });
        let bytes = measured.map_or(SLOT_BYTES, |(_, report)| report.bytes);
        *self.used.entry(node).or_default() +=
            bytes.clamp(SLOT_BYTES / MOVES_PER_SLOT_MAX, SLOT_BYTES);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::meta::records::{Member, NodeState, Role};
    use crate::meta::wire::{GroupReport, NodeReport};
    use crate::scheduler::fixtures::{carry_out, cluster, with_partitions};

    const PARTITIONS: u64 = 1000;
    /// The two nodes of a zone.
    const SOURCE: u64 = 4;
    const DESTINATION: u64 = 1;

    /// A cluster in which about half of the partitions must move to one node.
    struct Drain {
        state: MetaState,
        reports: Reports,
        planner: Planner,
        now: Now,
        /// The number of partitions that the last plan has looked at.
        visits: Cell<u64>,
    }

    impl Drain {
        /// All partitions have the size `bytes`, or have not been measured.
        fn new(bytes: Option<u64>) -> Drain {
            let mut state = with_partitions(cluster(6), PARTITIONS);
            state.groups.remove(&GroupId::META.0);
            let source = state.nodes.get_mut(&SOURCE).unwrap();
            source.set_state(NodeState::Draining);
            let ids: Vec<u64> = state.groups.keys().copied().collect();
            let mut drain = Drain {
                state,
                reports: Reports::default(),
                planner: Planner::default(),
                now: Now::default(),
                visits: Cell::new(0),
            };
            ids.into_iter().for_each(|id| drain.report(id, bytes));
            drain
        }

        fn report(&mut self, group: u64, bytes: Option<u64>) {
            let group = GroupReport {
                group,
                range_version: 1,
                bytes: bytes.unwrap_or(0),
                measured: bytes.is_some(),
                ..Default::default()
            };
            let report = NodeReport {
                groups: vec![group],
                ..Default::default()
            };
            self.reports.record(report, &self.state, 0);
        }

        /// Plans for a new revision, and sets the targets.
        fn plan(&mut self) -> Vec<Target> {
            self.state.cluster.revision += 1;
            self.visits.set(0);
            let is_held = |_| {
                self.visits.set(self.visits.get() + 1);
                false
            };
            let targets = self
                .planner
                .next_targets(&self.state, &self.reports, is_held, self.now);
            for target in &targets {
                let group = self.state.groups.get_mut(&target.group).unwrap();
                let member = |&node: &u64| {
                    let known = group.members.iter().find(|m| m.node == node);
                    known.copied().unwrap_or(Member {
                        node,
                        replica: 1 << 40,
                        role: Role::Voter as i32,
                    })
                };
                group.target = target.nodes.iter().map(member).collect();
            }
            targets
        }

        fn finish(&mut self, target: &Target) {
            carry_out(&mut self.state, target);
            let group = self.state.groups.get_mut(&target.group).unwrap();
            group.target.clear();
        }

        /// The partitions that still have a replica on the draining node.
        fn left(&self) -> Vec<u64> {
            let is_left = |group: &&GroupRecord| group.members.iter().any(|m| m.node == SOURCE);
            let left = self.state.groups.values().filter(is_left);
            left.map(|group| group.id).collect()
        }
    }

    #[test]
    fn charges_moves_by_their_bytes() {
        for (bytes, moves) in [
            (Some(0), 64),
            (Some(SLOT_BYTES / 8), 16),
            (Some(100 * SLOT_BYTES), 2),
            (None, 2),
        ] {
            let mut drain = Drain::new(bytes);
            let targets = drain.plan();
            assert_eq!(targets.len(), moves, "{bytes:?}");
            assert!(targets.iter().all(|it| it.nodes.contains(&DESTINATION)));
            assert_eq!(drain.plan(), [], "the running moves hold the slots");
            drain.finish(&targets[0]);
            assert_eq!(drain.plan().len(), 1);
        }
    }

    #[test]
    fn small_moves_do_not_starve_a_large_repair() {
        let mut drain = Drain::new(Some(0));
        let small = drain.plan();
        let large = *drain.left().last().unwrap();
        drain.report(large, Some(100 * SLOT_BYTES));
        let group = drain.state.groups.get_mut(&large).unwrap();
        group.members.retain(|member| member.node != SOURCE);
        drain.planner.rescan();
        assert_eq!(drain.plan(), []);
        drain.finish(&small[0]);
        let groups: Vec<u64> = drain.plan().iter().map(|target| target.group).collect();
        assert_eq!(groups, [large]);
    }

    #[test]
    fn moves_continue_without_a_scan() {
        let mut drain = Drain::new(Some(0));
        let mut targets = drain.plan();
        assert!(drain.visits.get() >= PARTITIONS);
        while !targets.is_empty() {
            targets.iter().for_each(|target| drain.finish(target));
            targets = drain.plan();
            assert!(drain.visits.get() <= 2 * TARGETS_MAX as u64);
        }
        assert!(drain.left().is_empty() && drain.planner.is_idle());
        drain.now.mono_us += PARTITIONS * SCAN_PAUSE_PER_GROUP_US;
        drain.plan();
        assert_eq!(drain.visits.get(), PARTITIONS, "the next scan is due");
    }

    #[test]
    fn a_queued_move_that_is_no_longer_wanted_does_not_begin() {
        let mut drain = Drain::new(None);
        let running = drain.plan();
        let source = drain.state.nodes.get_mut(&SOURCE).unwrap();
        source.set_state(NodeState::Up);
        let cancelled = drain.plan();
        assert_eq!(cancelled.len(), running.len());
        cancelled.iter().for_each(|target| drain.finish(target));
        assert_eq!(drain.plan(), []);
    }
}
