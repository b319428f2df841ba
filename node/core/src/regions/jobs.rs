//! What a partition's leader reads for other regions, and what it derives from each read.
//!
//! ```text
//!   Job       Reads                              Sends
//!   Feed      changes after the checkpoint       the local writes among them
//!   Scan      rows, once after an event          rows above the horizon, or all to a new replica
//!   Compare   rows, periodically                 their digest, and the rows if it differs
//!   Purge     rows, after the horizon advances   removals of tombstones, to its own partition
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_model::encoding::key::ITEM_INDEX;
use kv_model::encoding::record::Record;

use super::wire::{Digest, RangeDigest, Request, RowBatch, TABLE_BYTES, TableAddress};
use crate::api::change_log::position_of;
use crate::api::{Row, RowSource, Rows, RowsResponse};
use crate::context::config::RegionTuning;
use crate::meta::regions::{GlobalTable, MemberState};
use crate::mutants::{Mutant, active};
use crate::partition::command::{Cause, ReplicaState};
use crate::partition::replicated::with_explicit_version;
use crate::stored::{self, Undecodable};
use crate::time::HlcTimestamp;

/// The maximum number of tombstones that one batch purges.
pub(super) const PURGES_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Job {
    Feed,
    Scan,
    Compare,
    Purge,
}

/// The position of a job.
#[derive(Clone, Debug, Default)]
pub(super) struct Cursor {
    /// The last change that a feed has processed, or the next row for the other jobs.
    pub at: Bytes,
    /// For a feed, the `logged_bytes` of that change. For a purge, the bound at its start.
    pub offset: u64,
}

/// What a job does with one read.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub request: Option<Request>,
    /// The request to send if the peer's digest differs.
    pub repair: Option<Request>,
    /// The rows whose tombstones are purged.
    pub purges: Vec<Bytes>,
    /// The position once all of that has succeeded.
    pub next: Cursor,
    /// When the first change was made, in ms since the Unix epoch, or 0.
    pub first_ms: u64,
}

impl Job {
    /// The maximum number of batches in flight. Versions make their order irrelevant.
    pub fn batches_max(self) -> usize {
        match self {
            Job::Feed => 8,
            Job::Scan => 4,
            Job::Compare | Job::Purge => 1,
        }
    }

    /// Returns the run of the job that is due for `member`: a number that changes with each run,
    /// and the replicated position.
    pub fn run(
        self,
        state: &ReplicaState,
        global: &GlobalTable,
        member: u64,
        tuning: &RegionTuning,
    ) -> Option<(u64, Cursor)> {
        let regions = state.regions.as_ref()?;
        let from = |at: &Bytes, offset| Cursor {
            at: at.max(&state.start).clone(),
            offset,
        };
        if self == Job::Purge {
            let bound = state.purge_bound();
            let is_due = regions.purged_to < regions.last_tombstone.min(bound);
            return is_due.then(|| (regions.purged_to, from(&state.start, bound)));
        }
        let peer = regions.peer(member)?;
        let feed = state.feed_of(&peer.link)?;
        let is_scanned = peer.scanned_to >= state.end;
        match self {
            Job::Feed => {
                let (at, offset) = (feed.checkpoint.clone(), feed.logged_bytes);
                Some((feed.id, Cursor { at, offset }))
            }
            Job::Scan => (!is_scanned && !peer.link.is_pending)
                .then(|| (peer.link.scan, from(&peer.scanned_to, 0))),
            Job::Compare | Job::Purge => {
                let due_ms = peer.compared_ms.saturating_add(tuning.compare_interval_ms);
                let is_active = |id| global.state_of(id) == MemberState::Active;
                let is_due = HlcTimestamp(state.timestamp).wall_ms() >= due_ms
                    && is_scanned
                    && regions.horizon > 0
                    && is_active(member)
                    && is_active(global.member);
                is_due.then(|| (peer.compared_ms, from(&peer.compared_to, 0)))
            }
        }
    }

    /// Returns the read that continues at `cursor`, or `None` if there is nothing to read.
    pub fn next_read(self, state: &ReplicaState, cursor: &Cursor, max_bytes: u64) -> Option<Rows> {
        if self == Job::Feed {
            let is_behind = cursor.offset < state.logged_bytes;
            return is_behind.then(|| Rows::changes_after(state.group(), &cursor.at, max_bytes));
        }
        (cursor.at < state.end).then(|| Rows {
            group: state.group,
            source: RowSource::Data as i32,
            start: cursor.at.clone(),
            end: state.end.clone(),
            max_bytes,
            ..Default::default()
        })
    }

    /// Derives the plan of a read from `cursor`. `horizon` is the partition's horizon when the read
    /// began. Returns `None` if the receiver is no longer a peer.
    pub fn plan(
        self,
        state: &ReplicaState,
        address: TableAddress,
        cursor: &Cursor,
        horizon: u64,
        read: &RowsResponse,
    ) -> Result<Option<Plan>, Undecodable> {
        if self == Job::Feed {
            return plan_feed(address, cursor, read).map(Some);
        }
        let mut plan = Plan::default();
        plan.next.offset = cursor.offset;
        plan.next.at = read.last.as_deref().map_or(state.end.clone(), successor);
        let items = items_of(&read.rows)?;
        let send = |(row, record): &(&Row, Record<'_>)| Row {
            key: row.key.slice(TABLE_BYTES..),
            value: with_explicit_version(&row.value, record),
        };
        match self {
            Job::Scan => {
                let Some(peer) = state.regions.as_ref().and_then(|it| it.peer(address.to)) else {
                    return Ok(None);
                };
                let is_full = peer.link.is_full;
                let items = items.iter();
                let items = items.filter(|(_, r)| is_full || r.version().clock > horizon);
                plan.request = batch(address, items.map(send).collect(), true, 0);
            }
            Job::Compare => {
                let items = items.iter().filter(|(_, r)| is_compared(r, horizon));
                let mut digest = Digest::default();
                (items.clone()).for_each(|(row, r)| digest.add_item(&row.key, r.version()));
                plan.repair = batch(address.clone(), items.map(send).collect(), true, horizon);
                let table = state.table.to_be_bytes();
                let portable = |key: &Bytes| key.strip_prefix(&table).unwrap_or_default().to_vec();
                // The peer's own comparison finds the items that only the peer has.
                plan.request = plan.repair.is_some().then(|| {
                    Request::Compare(RangeDigest {
                        address,
                        start: portable(&cursor.at).into(),
                        end: portable(&plan.next.at).into(),
                        horizon,
                        digest: digest.0,
                    })
                });
            }
            Job::Feed | Job::Purge => {
                let items = items.iter();
                let due = items.filter(|(_, r)| r.tombstone && r.version().clock <= cursor.offset);
                plan.purges = due
                    .take(PURGES_MAX)
                    .map(|(row, _)| row.key.clone())
                    .collect();
                if let Some(last) = plan.purges.get(PURGES_MAX - 1) {
                    plan.next.at = successor(last);
                }
            }
        }
        Ok(Some(plan))
    }
}

/// Sends the latest local write to each row.
fn plan_feed(
    address: TableAddress,
    cursor: &Cursor,
    read: &RowsResponse,
) -> Result<Plan, Undecodable> {
    let mut plan = Plan {
        next: cursor.clone(),
        ..Default::default()
    };
    let mut latest = BTreeMap::new();
    for row in &read.rows {
        let change = stored::change(row)?;
        plan.next = Cursor {
            at: position_of(&row.key),
            offset: change.logged_bytes,
        };
        if plan.first_ms == 0 {
            plan.first_ms = HlcTimestamp(change.timestamp).wall_ms();
        }
        // A change without a vector precedes the partition's first epoch, and so its first scan.
        if (change.cause() != Cause::Replication || active(Mutant::EchoesReplicated))
            && let Some(record) = change.new.or(change.tombstone)
            && !stored::record(&record)?.vector.is_empty()
        {
            latest.insert(change.row.slice(TABLE_BYTES..), record);
        }
    }
    let rows = latest.into_iter().map(|(key, value)| Row { key, value });
    plan.request = batch(address, rows.collect(), false, 0);
    Ok(plan)
}

fn batch(
    address: TableAddress,
    rows: Vec<Row>,
    is_scan: bool,
    repair_horizon: u64,
) -> Option<Request> {
    (!rows.is_empty()).then_some(Request::Rows(RowBatch {
        address,
        rows,
        is_scan,
        repair_horizon,
    }))
}

/// Returns the items and tombstones among raw rows, without the entries of local indexes.
pub(super) fn items_of(rows: &[Row]) -> Result<Vec<(&Row, Record<'_>)>, Undecodable> {
    let mut items = Vec::with_capacity(rows.len());
    for row in rows {
        if stored::row_key(&row.key)?.index == ITEM_INDEX {
            items.push((row, stored::record(&row.value)?));
        }
    }
    Ok(items)
}

/// Whether a record counts in a digest. Newer versions may be in flight, and each region purges its
/// tombstones at its own time.
pub(super) fn is_compared(record: &Record<'_>, horizon: u64) -> bool {
    !record.tombstone && record.version().clock <= horizon
}

/// Returns the smallest key after `key`.
pub(super) fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}
