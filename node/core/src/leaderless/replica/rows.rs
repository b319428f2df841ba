//! Changes rows: writes, merges, hints, expiry and purges.
//!
//! A row is cached from the read for its first change until its last change is in the engine. Later
//! changes use the cached state, so the writes to one row share a sync.
//!
//! Invariant: a replica treats every row, also an absent one, as if it covered all dots up to the
//! horizon. A version that was replaced by a purged tombstone can therefore not return.

use bytes::Bytes;
use prost::Message as _;

use super::journal::{Journal, KeyKind, state_key};
use super::tree::TreeLeaf;
use crate::api::{Row, TtlFilter};
use crate::changefeed::ttl::EXPIRE_AGE_S;
use crate::context::Context;
use crate::context::config::Config;
use crate::ids::RequestId;
use crate::leaderless::siblings::{CausalContext, Dot, DotVector, Sibling, SiblingSet};
use crate::meta::leaderless::leaf_of;
use crate::meta::records::{GroupRecord, TtlSettings};
use crate::mutants::{Mutant, active};
use crate::read::expiry_of;
use crate::store::{ColumnFamily, KeyRange};
use crate::stored::Undecodable;
use crate::time::HlcTimestamp;
use crate::wire::quorum::{IssueDot, ReplicaRejection, ReplicaResponse, Watermarks};

/// A hint's key is its row key with this first byte. In a row key, that byte is 0.
const HINT_PREFIX: u8 = 0xff;

/// Returns the key under which a node keeps its hint for a row.
pub fn hint_key(row: &[u8]) -> Bytes {
    with_first_byte(row, HINT_PREFIX)
}

/// The inverse of [`hint_key`].
pub fn row_of_hint(key: &[u8]) -> Bytes {
    with_first_byte(key, 0)
}

fn with_first_byte(key: &[u8], first: u8) -> Bytes {
    [&[first], key.get(1..).unwrap_or_default()].concat().into()
}

pub(super) fn data_range(start: Bytes, end: Bytes) -> KeyRange {
    KeyRange {
        column_family: ColumnFamily::Data,
        start,
        end,
    }
}

/// A change of one row.
#[derive(Debug)]
pub(super) enum RowChange {
    Issue(IssueDot, CausalContext, RequestId),
    Merge(SiblingSet),
    StoreHint(SiblingSet),
    /// Deletes a hint if it is still equal to this one.
    DeleteHint(SiblingSet),
    Sweep,
}

#[derive(Debug)]
pub(super) enum CachedRow {
    /// The row is being read. These changes wait for it, each with the number of its job.
    Loading(Vec<(u64, RowChange)>),
    /// The row's latest state, and the number of its writes that are not in the engine yet.
    Loaded(Option<SiblingSet>, usize),
}

/// Decides which items have expired and which rows can be purged.
#[derive(Debug)]
pub(super) struct SweepRules {
    horizon: u64,
    /// The retention of tombstones, in units of HLC timestamps.
    retention: u64,
    /// `None` unless this replica expires items.
    ttl: Option<TtlFilter>,
    now: u64,
}

impl SweepRules {
    pub fn new(cx: &Context, group: &GroupRecord, horizon: u64, expires: bool) -> SweepRules {
        let table = cx.view.state.tables.get(&group.table);
        let ttl = table.and_then(|table| table.ttl.as_ref());
        let now_s = cx.trusted_ms() / 1000;
        SweepRules {
            horizon,
            retention: retention(&cx.config),
            ttl: ttl
                .filter(|ttl| ttl.enabled && expires)
                .map(|ttl| TtlFilter {
                    attribute: ttl.attribute.clone(),
                    before_s: now_s,
                    after_s: now_s.saturating_sub(EXPIRE_AGE_S),
                }),
            now: HlcTimestamp::from_wall(cx.trusted_ms()).0,
        }
    }

    pub fn applies_to(&self, set: &SiblingSet) -> Result<bool, Undecodable> {
        let mut applies = self.can_purge(set);
        for sibling in &set.siblings {
            applies |= self.has_expired(sibling)?;
        }
        Ok(applies)
    }

    fn has_expired(&self, sibling: &Sibling) -> Result<bool, Undecodable> {
        let both = self.expiry_s(sibling)?.zip(self.ttl.as_ref());
        Ok(both.is_some_and(|(at_s, ttl)| at_s < ttl.before_s))
    }

    /// When a sibling expires, in seconds since the Unix epoch.
    pub fn expiry_s(&self, sibling: &Sibling) -> Result<Option<u64>, Undecodable> {
        let both = sibling.item.as_ref().zip(self.ttl.as_ref());
        both.map_or(Ok(None), |(item, ttl)| expiry_of(item, ttl))
    }

    fn can_purge(&self, set: &SiblingSet) -> bool {
        let horizon = if active(Mutant::PurgesRowsByAge) {
            self.now
        } else {
            self.horizon
        };
        let is_old = |it: &Sibling| it.timestamp.saturating_add(self.retention) <= horizon;
        set.has_only_tombstones()
            && set.vector.latest() <= horizon
            && set.siblings.iter().all(is_old)
    }
}

fn retention(config: &Config) -> u64 {
    HlcTimestamp::from_wall(config.tuning.leaderless.tombstone_ms).0
}

/// Returns the state of a row as the replica with this horizon reports it.
pub(super) fn with_horizon(stored: Option<SiblingSet>, horizon: u64) -> SiblingSet {
    let mut set = stored.unwrap_or_default();
    if !active(Mutant::AcceptsDotsBelowHorizon) {
        set.vector.raise_floor(horizon);
    }
    set
}

impl Journal {
    /// Applies a change to the loaded row `key` of `group`, and adds its result to `response`.
    pub(super) fn change_row(
        &mut self,
        cx: &Context,
        group: &GroupRecord,
        key: &Bytes,
        change: RowChange,
        response: &mut ReplicaResponse,
    ) -> Result<(), ReplicaRejection> {
        let Some(CachedRow::Loaded(old, _)) = self.rows.get(key) else {
            return Err(ReplicaRejection::NotReady);
        };
        let old = old.clone();
        let new = match change {
            RowChange::StoreHint(mut hint) => {
                old.iter().for_each(|old| hint.merge(old));
                self.store_hint(key, old.as_ref(), Some(hint));
                return Ok(());
            }
            RowChange::DeleteHint(delivered) => {
                if old.as_ref() == Some(&delivered) {
                    self.store_hint(key, old.as_ref(), None);
                }
                return Ok(());
            }
            RowChange::Issue(write, context, request) => {
                let mut set = self.current(group, old.as_ref())?;
                let is_new = !set.siblings.iter().any(|it| it.request == request);
                if is_new {
                    self.check_timestamp(&cx.config, &write, response)?;
                    let replaced =
                        { set.siblings.iter() }.filter(|it| context.vector.covers(it.dot));
                    response.bytes = replaced.map(|it| it.size).max().unwrap_or(0);
                    let sibling = Sibling {
                        dot: self.next_dot(cx, group, old.as_ref()),
                        timestamp: write.timestamp,
                        request,
                        item: write.item,
                        size: write.size,
                    };
                    set.write(&context.vector, sibling);
                    if set.exceeds_limits() {
                        return Err(ReplicaRejection::TooManySiblings);
                    }
                }
                response.rows.push(Row {
                    key: key.clone(),
                    value: set.to_record(),
                });
                Some(Some(set)).filter(|_| is_new)
            }
            RowChange::Merge(other) => {
                let current = self.current(group, old.as_ref())?;
                let mut set = current.clone();
                set.merge(&other);
                let has_changed = !set.has_same_siblings(&current);
                response.count += u64::from(has_changed);
                has_changed.then_some(Some(set))
            }
            RowChange::Sweep => old.as_ref().and_then(|old| self.sweep(cx, group, old)),
        };
        if let Some(new) = new {
            self.store_row(group, key, old.as_ref(), new);
        }
        Ok(())
    }

    fn current(
        &self,
        group: &GroupRecord,
        stored: Option<&SiblingSet>,
    ) -> Result<SiblingSet, ReplicaRejection> {
        let replica = self.replicas.get(&group.start);
        let horizon = replica.ok_or(ReplicaRejection::NotReady)?.state.horizon;
        Ok(with_horizon(stored.cloned(), horizon))
    }

    /// Rejects an item whose timestamp may be below that of a tombstone that some replica has
    /// purged. A delayed attempt of a write could otherwise undo a later delete.
    fn check_timestamp(
        &self,
        config: &Config,
        write: &IssueDot,
        response: &mut ReplicaResponse,
    ) -> Result<(), ReplicaRejection> {
        let clock = self.state.clock;
        if write.item.is_none() || write.timestamp.saturating_add(retention(config)) > clock {
            return Ok(());
        }
        response.watermarks = Some(Watermarks {
            clock,
            ..Watermarks::default()
        });
        Err(ReplicaRejection::Late)
    }

    fn next_dot(&mut self, cx: &Context, group: &GroupRecord, old: Option<&SiblingSet>) -> Dot {
        let replica = self.replicas.get(&group.start);
        // A dot covers the earlier ones of its actor. Each start is a new actor, because a disk
        // that was restored from a snapshot has forgotten some of them.
        let id = replica.map_or(0, |replica| replica.state.actor);
        let actor = id << 24 | cx.config.incarnation & 0xff_ffff;
        let clock = if active(Mutant::CounterRestartsAfterPurge) {
            old.map_or(0, |old| old.vector.latest()) + 1
        } else {
            self.tick(cx, group, 0)
        };
        Dot { actor, clock }
    }

    /// Returns the new state of a row that is purged or has an expired sibling.
    fn sweep(
        &mut self,
        cx: &Context,
        group: &GroupRecord,
        old: &SiblingSet,
    ) -> Option<Option<SiblingSet>> {
        let horizon = self.replicas.get(&group.start)?.state.horizon;
        let rules = SweepRules::new(cx, group, horizon, expires_items(cx, group));
        if rules.can_purge(old) {
            return Some(None);
        }
        let mut set = with_horizon(Some(old.clone()), horizon);
        // The scan has checked the siblings that it read, and the next one checks the others.
        let has_expired = |it: &&Sibling| matches!(rules.has_expired(it), Ok(true));
        for expired in old.siblings.iter().filter(has_expired) {
            let tombstone = Sibling {
                dot: self.next_dot(cx, group, Some(&set)),
                item: None,
                size: 0,
                ..expired.clone()
            };
            set.siblings.retain(|it| it.dot != expired.dot);
            set.write(&DotVector::default(), tombstone);
        }
        (!set.has_same_siblings(old)).then_some(Some(set))
    }

    fn store_row(
        &mut self,
        group: &GroupRecord,
        row: &Bytes,
        old: Option<&SiblingSet>,
        new: Option<SiblingSet>,
    ) {
        let Some(replica) = self.replicas.get_mut(&group.start) else {
            return;
        };
        let number = leaf_of(group.table, row);
        let (old, summary) = (TreeLeaf::of(row, old), TreeLeaf::of(row, new.as_ref()));
        let key = state_key(self.root, KeyKind::Leaf, &number.to_be_bytes());
        let batch = &mut self.open.batch;
        match replica.tree.replace(number, old, summary) {
            Some(leaf) => batch.put(ColumnFamily::State, key, leaf.encode_to_vec()),
            None => batch.delete(ColumnFamily::State, key),
        }
        self.store(row, new);
    }

    fn store_hint(&mut self, key: &Bytes, old: Option<&SiblingSet>, new: Option<SiblingSet>) {
        let size = |set: Option<&SiblingSet>| set.map_or(0, |it| key.len() + it.encoded_len());
        let total = self.state.hint_bytes + size(new.as_ref()) as u64;
        self.state.hint_bytes = total.saturating_sub(size(old) as u64);
        self.store(key, new);
    }

    fn store(&mut self, key: &Bytes, new: Option<SiblingSet>) {
        match &new {
            Some(set) => (self.open.batch).put(ColumnFamily::Data, key.clone(), set.to_record()),
            None => self.open.batch.delete(ColumnFamily::Data, key.clone()),
        }
        self.open.rows.push(key.clone());
        if let Some(CachedRow::Loaded(set, writes)) = self.rows.get_mut(key) {
            (*set, *writes) = (new, *writes + 1);
        }
    }

    /// Notes that one write of a row is in the engine.
    pub(super) fn release_row(&mut self, key: &Bytes) {
        if let Some(CachedRow::Loaded(_, writes)) = self.rows.get_mut(key) {
            *writes -= 1;
        }
        self.evict_row(key);
    }

    /// Drops a row from the cache if the engine has its latest state.
    pub(super) fn evict_row(&mut self, key: &Bytes) {
        if matches!(self.rows.get(key), Some(CachedRow::Loaded(_, 0))) {
            self.rows.remove(key);
        }
    }
}

/// Whether this node is the first member of the partition that is up. That member expires the items
/// and requests the splits. Two members that do so at once only repeat each other's work.
pub fn is_first_member(cx: &Context, group: &GroupRecord) -> bool {
    let mut nodes = group.members.iter().map(|member| member.node);
    let is_up = |id: &u64| {
        let node = cx.view.state.nodes.get(id);
        node.is_some_and(|node| node.down_since_ms == 0)
    };
    nodes.find(is_up) == Some(cx.config.node.0)
}

/// Whether this node's replica deletes the expired items of a partition.
pub fn expires_items(cx: &Context, group: &GroupRecord) -> bool {
    let table = cx.view.state.tables.get(&group.table);
    let has_ttl = |ttl: &TtlSettings| ttl.enabled;
    table.is_some_and(|table| !table.is_loading() && table.ttl.as_ref().is_some_and(has_ttl))
        && is_first_member(cx, group)
}
