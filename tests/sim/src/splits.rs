//! Requests splits during a run: at random, during snapshots, and while disks stall or responses
//! are lost.

use bytes::Bytes;
use kv_core::ids::GroupId;
use kv_core::meta::View;
use kv_core::meta::records::GroupRecord;
use kv_core::meta::wire::{BeginSplit, Change};
use kv_core::reactor::Input;

use super::disk::Speed;
use super::schedule::{FAULTS_END_US, Fault};
use super::workload::{ACCOUNT, TABLE};
use super::world::{Event, World};

const SECOND: u64 = 1_000_000;
/// The number of partitions at which a table or index is no longer split.
const PARTITIONS_MAX: usize = 6;
/// The length of a row key up to the end of its token.
const TOKEN_END: usize = 24;

impl World {
    /// Requests the split of a random partition, and schedules the next request.
    pub(super) fn request_random_split(&mut self) {
        let next = self.at_us + self.random.between(SECOND, 7 * SECOND);
        self.push(next, Event::Splits);
        let contact = 1 + self.random.below(self.plan.nodes);
        if !self.bootstrapped || self.at_us > FAULTS_END_US + 4 * SECOND {
            return;
        }
        let view = self.node(contact).view.clone();
        let groups: Vec<&GroupRecord> =
            view.state.groups.values().filter(|g| g.table > 0).collect();
        let pick = self.random.below(groups.len().max(1) as u64) as usize;
        if let Some(group) = groups.get(pick) {
            self.request_split(contact, &view, group.group());
        }
    }

    /// Asks a node to split a partition at or near an item.
    fn request_split(&mut self, contact: u64, view: &View, id: GroupId) {
        let Some(group) = view.group(id).filter(|g| g.table > 0) else {
            return;
        };
        let partitions = view.state.groups_of(group.table).count();
        if !self.node(contact).is_running() || partitions >= PARTITIONS_MAX {
            return;
        }
        let at = self.split_row(group);
        self.trace.note(self.at_us, &[70, contact, id.0], || {
            format!("an administrator asks node {contact} to split {id} at {at:?}")
        });
        self.counts.splits_requested += 1;
        let change = Change::BeginSplit(BeginSplit {
            group: id.0,
            at,
            // This skips group IDs, as the split of a saturated reactor does.
            child_reactor: partitions.is_multiple_of(2).then_some(
                kv_core::meta::wire::ChildReactor {
                    reactor: contact as u32 % 3,
                    reactors: 3,
                },
            ),
            ..Default::default()
        });
        let deadline_us = self.nodes[contact as usize - 1].clock.mono_us(self.at_us) + 3 * SECOND;
        let input = Input::Meta {
            token: 0,
            change,
            deadline_us,
        };
        self.deliver(contact, 0, input);
    }

    /// Picks a split key: an item's row key, the start of its token, the end of its token, or a
    /// random key.
    fn split_row(&mut self, group: &GroupRecord) -> Bytes {
        let inside = |row: &[u8]| &group.start[..] <= row && row < &group.end[..];
        let rows: Vec<Bytes> = self
            .workload
            .keys_from_random_start()
            .map(|key| self.workload.row(key, group.table))
            .filter(|row| inside(row))
            .collect();
        let Some(row) = rows.first().filter(|_| self.random.chance(850)) else {
            let mut row = group.table.to_be_bytes().to_vec();
            row.extend_from_slice(&self.random.next_u64().to_be_bytes());
            row.extend_from_slice(&[0; 8]);
            return row.into();
        };
        match self.random.below(10) {
            0..3 => row.clone(),
            3..8 => row.slice(..TOKEN_END),
            _ => {
                let mut next = row[..TOKEN_END].to_vec();
                next.push(0xff);
                next.into()
            }
        }
    }

    /// Picks a partition of the checked table whose leader is on a running node. Returns the group
    /// and that node.
    fn checked_leader(&mut self, pick: u64) -> Option<(GroupId, u64)> {
        let table = self.nodes.iter().find_map(|node| {
            let table = node.view.state.table_named(ACCOUNT, TABLE);
            table.map(|table| table.id)
        })?;
        let mut led = Vec::new();
        for node in self.nodes.iter().filter(|n| n.is_running()) {
            let groups = node.slots.iter().flat_map(|c| c.reactor.inspect());
            let leaders = groups.filter(|(g, state)| g.is_leader() && state.table == table);
            led.extend(leaders.map(|(g, _)| (g.id, node.id)));
        }
        led.sort_unstable();
        led.get((pick % led.len().max(1) as u64) as usize).copied()
    }

    /// Stalls the leader's disk during a split, so that the followers apply the split first.
    pub(super) fn split_with_stalled_disk(&mut self, pick: u64, for_us: u64) {
        let Some((group, leader)) = self.checked_leader(pick) else {
            return;
        };
        self.counts.splits_of_stuck_leaders += 1;
        self.node(leader).disk.speed = Speed::STALLED;
        let end = self.at_us + for_us;
        self.push(end, Event::Fault(Fault::NormalDisk { node: leader }));
        self.request_split_via_any_node(group, leader);
    }

    /// Drops the leader's messages to one node during a split, so that this node retries writes
    /// that were already applied.
    pub(super) fn split_with_lost_responses(&mut self, pick: u64, for_us: u64) {
        let Some((group, leader)) = self.checked_leader(pick) else {
            return;
        };
        self.counts.splits_with_lost_responses += 1;
        let others = self.plan.nodes - 1;
        let to = 1 + (leader - 1 + 1 + (pick >> 32) % others) % self.plan.nodes;
        self.network.cut(leader, to);
        let end = self.at_us + for_us;
        self.push(end, Event::Fault(Fault::Restore { from: leader, to }));
        let after = self.random.between(20_000, 900_000);
        self.push(self.at_us + after, Event::SplitOf(group));
    }

    /// Crashes or isolates a follower's node while the other replicas split.
    pub(super) fn split_without_follower(&mut self, pick: u64, for_us: u64) {
        let Some((group, leader)) = self.checked_leader(pick) else {
            return;
        };
        let followers = self.followers(group, leader);
        let Some(node) = followers.get((pick >> 33) as usize % followers.len().max(1)) else {
            return;
        };
        let (node, end) = (*node, self.at_us + for_us);
        self.counts.splits_of_absent_followers += 1;
        if pick >> 32 & 1 == 0 {
            self.crash(node);
            self.push(end, Event::Fault(Fault::Start { node }));
        } else {
            self.push(self.at_us, Event::Fault(Fault::Isolate { node }));
            self.push(end, Event::Fault(Fault::Reconnect { node }));
        }
        self.request_split_via_any_node(group, leader);
    }

    pub(super) fn split_of(&mut self, group: GroupId) {
        self.request_split_via_any_node(group, 0);
    }

    fn request_split_via_any_node(&mut self, group: GroupId, excluded: u64) {
        let running: Vec<u64> = self
            .nodes
            .iter()
            .filter(|n| n.is_running() && n.id != excluded)
            .map(|n| n.id)
            .collect();
        if let Some(contact) = self.random.pick(&running).copied() {
            let view = self.node(contact).view.clone();
            self.request_split(contact, &view, group);
        }
    }

    /// Sometimes requests a split when a snapshot starts, so that the partition splits before the
    /// snapshot arrives.
    pub(super) fn on_snapshot_opened(&mut self, node: u64, start: &[u8]) {
        if self.healed || !self.random.chance(400) {
            return;
        }
        let view = self.node(node).view.clone();
        let group = view.route(start).map(|route| route.group.group());
        if let Some(group) = group {
            self.counts.splits_over_snapshots += 1;
            self.request_split(node, &view, group);
        }
    }
}
