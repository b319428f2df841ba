//! The periodic checks of a run, and the state that the regions must reach once the writes have
//! stopped and the links have healed (`docs/architecture/regions.md`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_core::meta::records::{Index, Table, TableState};
use kv_core::meta::regions::MemberState;
use kv_core::partition::command::ReplicaState;
use kv_core::partition::consumers::ConsumerKind;
use kv_core::read;
use kv_core::regions::conflicts;
use kv_core::store::memory::MemoryStore;
use kv_core::store::{ColumnFamily, KeyRange, Reader as _};
use kv_core::time::HlcTimestamp;
use kv_model::encoding::item;

use super::script::{Removal, SMALL_VOLUME_BYTES};
use super::versions::{Value, item_of, name_of};
use super::{Globe, NAMES, Region, SECOND, WRITES_END_US};
use crate::clock::FAR_FUTURE_S;
use crate::invariants::indexes::Indexes;
use crate::invariants::{Result, coverage};
use crate::schedule::FAULTS_END_US;
use crate::workload::EXPIRY;

/// The most that a feed may retain on a small volume, in bytes: the limit of 5%, and the changes of
/// the few seconds that a suspension takes.
const BACKLOG_BYTES_MAX: u64 = SMALL_VOLUME_BYTES / 8;
/// The time that a region needs to recover from its own faults, in µs.
const RECOVERY_US: u64 = 8 * SECOND;

impl Region {
    /// Returns the leaders of the table's partitions, each with its engine.
    fn leaders(&self) -> Vec<(&ReplicaState, &MemoryStore)> {
        let table = self.table().map(|table| table.id);
        let reactors = self.world.reactors().into_iter();
        let replicas = reactors.flat_map(|(reactor, store)| {
            let led = reactor.inspect().filter(|(group, _)| group.is_leader());
            led.map(move |(_, state)| (state, store))
        });
        replicas
            .filter(|(state, _)| Some(state.table) == table)
            .collect()
    }

    /// Returns the items and tombstones on the leaders.
    pub(super) fn items(
        &self,
        table: &Table,
    ) -> std::result::Result<BTreeMap<Bytes, Value>, String> {
        let leaders = self.leaders();
        let ranges = leaders
            .iter()
            .map(|(s, _)| (s.start.clone(), s.end.clone()));
        coverage::check(table.id, ranges.collect(), "their leaders")?;
        let mut items = BTreeMap::new();
        for (state, store) in leaders {
            let range = KeyRange {
                column_family: ColumnFamily::Data,
                start: state.start.clone(),
                end: state.end.clone(),
            };
            let read = store.scan(&range, false, &mut |row, record| {
                let item = item_of(&row.to_vec().into(), &record.to_vec().into());
                items.extend(item.map(|(key, _, value)| (key, value)));
                true
            });
            read.map_err(|error| error.to_string())?;
        }
        Ok(items)
    }

    /// Returns the regions that have a replica according to this one, including itself.
    fn members(&self) -> BTreeSet<usize> {
        let members = self.global().into_iter().flat_map(|global| &global.members);
        let live = members.filter(|member| member.is_live());
        let index_of = |region: &str| NAMES.iter().position(|name| *name == region);
        live.filter_map(|member| index_of(&member.region)).collect()
    }
}

/// Returns the settings that follow a table to all its regions.
fn schema_of(table: &Table) -> impl PartialEq + std::fmt::Debug {
    let mut indexes: Vec<Index> = table.indexes.iter().map(Index::portable).collect();
    indexes.sort_by(|a, b| a.name.cmp(&b.name));
    let stream = table.stream().map(|stream| stream.view);
    (indexes, stream, table.ttl.clone())
}

impl Globe {
    /// Checks what must hold throughout a run.
    pub(super) fn sample(&mut self) -> Result {
        let mut repairs = 0;
        for (name, region) in NAMES.iter().zip(&self.regions) {
            let reactors = region.world.reactors().into_iter();
            let counts = reactors.flat_map(|(reactor, _)| reactor.region_counts().values());
            repairs += counts.map(|counts| counts.divergent_items).sum::<u64>();
            if self.at_us > FAULTS_END_US + RECOVERY_US
                && self.script.volume_bytes == SMALL_VOLUME_BYTES
            {
                check_backlog(region).map_err(|why| format!("region {name}: {why}"))?;
            }
            let is_member =
                region.global().is_some_and(|g| g.member == 0) && self.admin.removal.is_none();
            if self.at_us == WRITES_END_US
                && is_member
                && region.written_at_us + RECOVERY_US < WRITES_END_US
            {
                return Err(format!("region {name} has stopped accepting writes"));
            }
        }
        if !self.script.loses_batches {
            self.check_horizons()?;
        }
        self.repairs = self.repairs.max(repairs);
        if self.repairs > 0 && !self.script.loses_batches {
            Err("a comparison found an item that replication had missed".to_owned())
        } else {
            Ok(())
        }
    }

    /// Checks that every active member has every version up to the horizon of another member.
    fn check_horizons(&self) -> Result {
        for (a, b) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
            let (from, to) = (&self.regions[a], &self.regions[b]);
            let (Some(sender), Some(receiver)) = (from.global(), to.global()) else {
                continue;
            };
            let is_active =
                |id| [sender, receiver].map(|g| g.state_of(id)) == [MemberState::Active; 2];
            if !is_active(sender.member) || !is_active(receiver.member) {
                continue;
            }
            let horizon = sender.horizon.max(receiver.horizon);
            if horizon > to.resolved {
                return Err(format!("region {} may write below the horizon", NAMES[b]));
            }
            let id = |region: &Region| region.table().map_or(0, |table| table.id);

            if let Some((key, version)) = self.versions.missing((a, id(from)), (b, id(to)), horizon)
            {
                let (name, item) = (NAMES[b], name_of(key));
                return Err(format!(
                    "region {name} lacks {version:?} of {item} below the horizon"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn check_converged(&self) -> Result {
        self.check_members()?;
        for (index, name) in NAMES.iter().enumerate() {
            (self.check_region(index)).map_err(|why| format!("region {name}: {why}"))?;
        }
        Ok(())
    }

    /// Checks that the regions agree on the members, and that only the planned one has left.
    fn check_members(&self) -> Result {
        let all = BTreeSet::from([0, 1, 2]);
        let leaver = BTreeSet::from([self.script.leaver]);
        for (index, region) in self.regions.iter().enumerate() {
            let (name, members) = (NAMES[index], region.members());
            let expected = match self.script.removal {
                // Other faults can last as long as the planned outage, or suspend its counting.
                Removal::Automatic => members.clone(),
                Removal::Forced | Removal::Disassociate if self.admin.removal.is_some() => {
                    if leaver.contains(&index) {
                        leaver.clone()
                    } else {
                        &all - &leaver
                    }
                }
                _ => all.clone(),
            };
            let is_agreed = members
                .iter()
                .all(|m| self.regions[*m].members() == members);
            let mut live = region.global().into_iter().flat_map(|g| &g.members);
            let is_settled = live.all(|m| !m.is_live() || m.state() == MemberState::Active);
            if members != expected || !is_agreed || !is_settled || members.is_empty() {
                return Err(format!("region {name} has {:?}", region.global()));
            }
        }
        Ok(())
    }

    /// Returns the greatest version of each item that a region must have: among those that any of
    /// its members has applied, and those that a member wrote before it left in order.
    fn expected(&self, index: usize) -> BTreeMap<&Bytes, &Value> {
        let members = self.regions[index].members().into_iter();
        let applied = members.flat_map(|member| {
            let table = self.regions[member].table().map_or(0, |table| table.id);
            self.versions.applied(member, table)
        });
        let is_orderly = matches!(self.script.removal, Removal::Delete | Removal::Disassociate);
        let left = self.versions.shared[self.script.leaver].iter();
        let mut expected = BTreeMap::new();
        for (key, value) in applied.chain(left.filter(|_| is_orderly)) {
            let known = expected.entry(key).or_insert(value);
            *known = value.max(*known);
        }
        expected
    }

    fn check_region(&self, index: usize) -> Result {
        let region = &self.regions[index];
        let table = region.table().ok_or("the table is missing")?;
        let items = region.items(table)?;
        let expected = self.expected(index);
        let unexpected = items.keys().find(|key| !expected.contains_key(key));
        if let Some(key) = unexpected.filter(|_| region.members().len() > 1) {
            return Err(format!("{} has reached no other region", name_of(key)));
        }
        let mut regions = self.regions.iter();
        let were_clocks_ahead = regions.any(|it| it.world.invariants.were_clocks_ahead);
        for (key, expected) in expected {
            // Tombstones are purged, and so are items that have expired. The horizon does not reach
            // the tombstones of nodes that have all started with a time that is a day ahead. The
            // rank of an expiry does not tell when its tombstone was written.
            let is_ahead = HlcTimestamp(expected.0.version.clock).wall_ms() / 1000 > FAR_FUTURE_S
                || expected.0.is_expired && were_clocks_ahead;
            let found = items.get(key);
            let expected = Some(expected).filter(|v| v.1.is_some() || is_ahead && found.is_some());
            let item = found.and_then(|value| value.1.as_ref());
            let expires = item.is_some_and(|item| item::get(item, EXPIRY) != Ok(None));
            if found != expected || (expires && table.ttl.is_some()) {
                let (name, horizon) = (name_of(key), region.global().map(|g| g.horizon));
                return Err(format!(
                    "{name} is {found:?}, not {expected:?}, at horizon {horizon:?}"
                ));
            }
        }
        let mut states = table.indexes.iter().map(|index| index.state());
        let is_settled = states.all(|state| state == TableState::Active);
        for other in region.members() {
            let other = self.regions[other].table().ok_or("a member has no table")?;
            if !is_settled || schema_of(table) != schema_of(other) {
                return Err(format!(
                    "the table is {table:?}, and another one is {other:?}"
                ));
            }
        }
        let mut indexes = Indexes::default();
        for (reactor, store) in region.world.reactors() {
            indexes.add(reactor, store, table)?;
        }
        indexes.check()?;
        check_conflicts(region, table)
    }
}

/// Checks that each listed conflict is between two regions, and names its item.
fn check_conflicts(region: &Region, table: &Table) -> Result {
    let page = conflicts::page(&region.view.state, table, 0).ok_or("no table of conflicts")?;
    for node in region.world.nodes.iter().filter(|node| node.is_running()) {
        let listed = read::page(&node.disk.store, &page).map_err(|error| error.to_string())?;
        for item in &listed.items {
            let conflict = conflicts::decode(item).ok_or("a conflict cannot be decoded")?;
            let name = |item: &Bytes| item::get(item, "pk").ok().flatten();
            let names_item =
                (conflict.loser_item.as_ref()).is_none_or(|item| name(item) == name(&conflict.key));
            if conflict.loser_region == conflict.winner_region
                || conflict.loser_written_ms > conflict.winner_written_ms
                || !names_item
            {
                return Err(format!("{conflict:?} is wrong"));
            }
        }
    }
    Ok(())
}

/// Checks that a peer that is cut off causes only bounded disk use.
fn check_backlog(region: &Region) -> Result {
    for (state, _) in region.leaders() {
        let feeds = state.consumers.iter();
        for feed in feeds.filter(|consumer| consumer.kind() == ConsumerKind::Region) {
            let bytes = state.logged_bytes - feed.logged_bytes;
            if bytes > BACKLOG_BYTES_MAX {
                return Err(format!(
                    "group {} retains {bytes} bytes for a peer",
                    state.group
                ));
            }
        }
    }
    Ok(())
}
