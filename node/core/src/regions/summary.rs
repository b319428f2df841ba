//! Combines the reports of partition leaders by table and by peer. The metadata leader keeps them
//! only in memory.

use std::collections::{BTreeMap, BTreeSet};

use super::refusals::{Refusal, Refusals};
use crate::meta::MetaState;
use crate::meta::records::GroupRecord;
use crate::meta::regions::{GlobalTable, PartitionReport, RegionReport};
use crate::time::HlcTimestamp;

/// A peer is suspended when its backlog takes this share of a volume, in percent.
const BACKLOG_PERCENT: u64 = 5;
/// A peer is removed when the tombstones that it is charged for take this share, in percent.
const TOMBSTONE_PERCENT: u64 = 10;

/// The latest report of each partition and node.
#[derive(Debug, Default)]
pub(super) struct Reports {
    partitions: BTreeMap<u64, PartitionReport>,
    /// By node: the size of its volume in bytes, and whether it is low on space.
    volumes: BTreeMap<u64, (u64, bool)>,
    refusals: Refusals,
}

/// What one peer costs this region.
#[derive(Clone, Debug, Default)]
pub(super) struct PeerLoad {
    pub lag_ms: u64,
    pub backlog_bytes: u64,
    /// The backlog on the most affected node, as a fraction of the limit.
    pub backlog_ratio: f64,
    /// The same for the tombstones of the tables that the peer shares.
    pub tombstone_ratio: f64,
    /// The same for only those tables whose rows the peer has recently refused.
    pub refused_ratio: f64,
    /// Whether the peer still refuses rows.
    pub is_refusing: bool,
    /// Whether a node that retains changes for the peer is low on space.
    pub lacks_space: bool,
    /// By node: the bytes of backlog, of tombstones, and of the tombstones of refused tables.
    pub nodes: BTreeMap<u64, (u64, u64, u64)>,
}

#[derive(Debug, Default)]
pub(super) struct Summary {
    /// By table: the resolved timestamp of its current epoch, or 0 if a partition has none.
    pub resolved: BTreeMap<u64, u64>,
    /// The pairs of table and member whose scan may not be complete.
    pub scanning: BTreeSet<(u64, u64)>,
    /// The pairs whose feeds may not have delivered the changes from before the epoch.
    pub undelivered: BTreeSet<(u64, u64)>,
    pub peers: BTreeMap<String, PeerLoad>,
    /// By table and member.
    refusals: BTreeMap<(u64, u64), Refusal>,
}

/// Tells how long the horizons have stood still. A table has none until its first replica is
/// complete, so its age then counts from the time at which this leader first saw it.
#[derive(Debug, Default)]
pub(super) struct HorizonAges {
    /// By [`GlobalTable::id`], in ms since the Unix epoch.
    first_seen_ms: BTreeMap<String, u64>,
}

impl HorizonAges {
    /// Notes which of all global tables have no horizon yet.
    pub fn note<'a>(&mut self, globals: impl Iterator<Item = &'a GlobalTable>, wall_ms: u64) {
        let known = std::mem::take(&mut self.first_seen_ms);
        for global in globals.filter(|global| global.horizon == 0) {
            let since_ms = known.get(&global.id).copied().unwrap_or(wall_ms);
            self.first_seen_ms.insert(global.id.clone(), since_ms);
        }
    }

    pub fn age_ms(&self, global: &GlobalTable, wall_ms: u64) -> u64 {
        let since_ms = match global.horizon {
            0 => self.first_seen_ms.get(&global.id).copied(),
            horizon => Some(HlcTimestamp(horizon).wall_ms()),
        };
        since_ms.map_or(0, |since_ms| wall_ms.saturating_sub(since_ms))
    }
}

impl Reports {
    pub fn record(&mut self, state: &MetaState, report: RegionReport, now_us: u64) {
        if state.nodes.contains_key(&report.node) {
            let volume = (report.volume_bytes, report.low_space);
            self.volumes.insert(report.node, volume);
        }
        for mut report in report.partitions {
            let Some(group) = state.groups.get(&report.group) else {
                continue;
            };
            // Reports can be reordered, and a deposed leader may still send some.
            let version = |report: &PartitionReport| (report.epoch, report.range_version);
            match self.partitions.get(&report.group) {
                Some(known) if version(known) > version(&report) => continue,
                Some(known) if version(known) == version(&report) => {
                    report.resolved = report.resolved.max(known.resolved);
                }
                _ => {}
            }
            for member in &report.refusing {
                self.refusals.record(group.table, *member, now_us);
            }
            self.partitions.insert(report.group, report);
        }
    }

    pub fn summarize(&mut self, state: &MetaState, now_us: u64, silence_us: u64) -> Summary {
        self.partitions
            .retain(|id, _| state.groups.contains_key(id));
        let mut summary = Summary {
            refusals: self.refusals.recall(now_us, silence_us),
            ..Default::default()
        };
        for group in state.groups.values() {
            let table = state.tables.get(&group.table);
            let Some(global) = table.and_then(|table| table.live_global()) else {
                continue;
            };
            let report = self.partitions.get(&group.id);
            // After a split that the metadata lacks, the report does not cover the child.
            let current = report
                .filter(|r| r.epoch == global.epoch && r.range_version == group.range_version);
            let resolved = summary.resolved.entry(group.table).or_insert(u64::MAX);
            *resolved = current.map_or(0, |report| report.resolved).min(*resolved);
            let scanning = global
                .peers()
                .filter(|p| current.is_none_or(|r| r.scanning.contains(&p.id)));
            summary
                .scanning
                .extend(scanning.map(|peer| (group.table, peer.id)));
            let members = global.peers().map(|peer| peer.id);
            let behind = members.filter(|id| current.is_none_or(|r| r.undelivered.contains(id)));
            (summary.undelivered).extend(behind.map(|member| (group.table, member)));
            if let Some(report) = report {
                summary.add(group, global, report);
            }
        }
        for load in summary.peers.values_mut() {
            for (node, (backlog, tombstones, refused)) in &load.nodes {
                let (volume, low_space) = self.volumes.get(node).copied().unwrap_or_default();
                load.lacks_space |= low_space && *backlog > 0;
                let ratio = |bytes: u64, percent: u64| match volume {
                    0 => 0.0,
                    _ => bytes as f64 * 100.0 / (volume as f64 * percent as f64),
                };
                load.backlog_ratio = ratio(*backlog, BACKLOG_PERCENT).max(load.backlog_ratio);
                load.tombstone_ratio =
                    ratio(*tombstones, TOMBSTONE_PERCENT).max(load.tombstone_ratio);
                load.refused_ratio = ratio(*refused, TOMBSTONE_PERCENT).max(load.refused_ratio);
            }
        }
        summary
    }
}

impl Summary {
    fn add(&mut self, group: &GroupRecord, global: &GlobalTable, report: &PartitionReport) {
        for peer in global.peers() {
            let load = self.peers.entry(peer.region.clone()).or_default();
            let feed = report.feeds.iter().find(|feed| feed.member == peer.id);
            let feed = feed.copied().unwrap_or_default();
            load.lag_ms = load.lag_ms.max(feed.lag_ms);
            load.backlog_bytes += feed.backlog_bytes;
            let refusal = self.refusals.get(&(group.table, peer.id)).copied();
            load.is_refusing |= refusal == Some(Refusal::Current);
            for member in &group.members {
                let (backlog, tombstones, refused) = load.nodes.entry(member.node).or_default();
                *backlog += feed.backlog_bytes;
                *tombstones += report.tombstone_bytes;
                *refused += refusal.map_or(0, |_| report.tombstone_bytes);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::regions::TableMember;

    #[test]
    fn a_horizon_that_has_never_advanced_has_an_age() {
        let (mut ages, mut global) = (HorizonAges::default(), GlobalTable::default());
        for wall_ms in [1_000, 2_000] {
            ages.note(std::iter::once(&global), wall_ms);
        }
        assert_eq!(ages.age_ms(&global, 9_000), 8_000);
        global.horizon = HlcTimestamp::from_wall(7_000).0;
        assert_eq!(ages.age_ms(&global, 9_000), 2_000);
    }

    #[test]
    fn a_peer_is_charged_only_for_the_tables_whose_rows_it_refuses() {
        let member = |id: u64, region: &str| TableMember {
            id,
            region: region.to_owned(),
            ..Default::default()
        };
        let global = GlobalTable {
            members: vec![member(0, "own"), member(1, "full"), member(2, "healthy")],
            ..Default::default()
        };
        let mut summary = Summary::default();
        summary.refusals.insert((7, 1), Refusal::Current);
        for (table, tombstone_bytes) in [(7, 10), (8, 500)] {
            let group = GroupRecord {
                table,
                members: vec![Default::default()],
                ..Default::default()
            };
            let report = PartitionReport {
                tombstone_bytes,
                ..Default::default()
            };
            summary.add(&group, &global, &report);
        }
        let charge = |region: &str| {
            let load = &summary.peers[region];
            (load.nodes[&0], load.is_refusing)
        };
        assert_eq!(charge("full"), ((0, 510, 10), true));
        assert_eq!(charge("healthy"), ((0, 510, 0), false));
    }
}
