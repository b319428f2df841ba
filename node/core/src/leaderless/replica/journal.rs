//! The write-ahead log of the replicas that descend from one initial partition.
//!
//! ```text
//!   changes of a step ─► one entry ─► sync ─► engine write ─► responses
//! ```
//! An entry is a batch of engine writes, so recovery repeats the entries in order without reading.
//! The children of a split share their parent's journal and reactor, so a split hands nothing over.
//!
//! Invariant: the engine holds only synced changes, and a response is sent only once all earlier
//! changes are in the engine. No dot can therefore leave its replica and then be lost there.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use prost::Message;
use raft::eraftpb::Entry;

use super::ranges::LocalReplica;
use super::rows::CachedRow;
use super::{Requester, respond};
use crate::admission::Charge;
use crate::context::Context;
use crate::context::io::Output;
use crate::context::log_batch::LogBatch;
use crate::ids::ReplicaId;
use crate::meta::records::GroupRecord;
use crate::store::{Batch, ColumnFamily, JOURNAL_BIT, KeyRange, LogWrite, Op};
use crate::stored::{self, Undecodable};
use crate::time::{Hlc, HlcTimestamp, Now};
use crate::wire::quorum::ReplicaResponse;

/// The term of all entries.
pub(super) const TERM: u64 = 1;
/// The first byte of the journals' keys in [`ColumnFamily::State`].
pub(super) const STATE_PREFIX: u8 = b'l';

/// The kinds of those keys, which follow the root partition's ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyKind {
    Journal = 0,
    Replica = 1,
    Leaf = 2,
}

pub(super) fn state_key(root: u64, kind: KeyKind, suffix: &[u8]) -> Bytes {
    let parts: [&[u8]; 4] = [&[STATE_PREFIX], &root.to_be_bytes(), &[kind as u8], suffix];
    parts.concat().into()
}

/// The inverse of [`state_key`].
pub(super) fn parse_state_key(key: &[u8]) -> Result<(u64, KeyKind, &[u8]), Undecodable> {
    let parse = || {
        let (root, rest) = key.strip_prefix(&[STATE_PREFIX])?.split_first_chunk()?;
        let (kind, suffix) = rest.split_first()?;
        let mut kinds = [KeyKind::Journal, KeyKind::Replica, KeyKind::Leaf].into_iter();
        Some((
            u64::from_be_bytes(*root),
            kinds.find(|it| *it as u8 == *kind)?,
            suffix,
        ))
    };
    parse().ok_or_else(|| Undecodable::new("a row of a journal", "its key is malformed"))
}

/// The range of all keys that a journal has in [`ColumnFamily::State`].
pub(super) fn state_range(root: u64) -> KeyRange {
    KeyRange {
        column_family: ColumnFamily::State,
        start: state_key(root, KeyKind::Journal, &[]),
        end: state_key(root + 1, KeyKind::Journal, &[]),
    }
}

/// The wall clock that a partition's journal may follow, in ms. A journal's clock never goes back,
/// so it ignores a time that no majority confirms. Being behind only delays purges.
pub(super) fn wall_ms_for(cx: &Context, group: &GroupRecord) -> Option<u64> {
    let is_confirmed = group.members.len() == 1 || cx.config.health.clock.is_confirmed();
    is_confirmed.then_some(cx.now.wall_ms)
}

/// The stored state of a journal.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct JournalState {
    #[prost(uint64, tag = "1")]
    pub table: u64,
    /// The index of the last entry.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// The HLC timestamp of the latest dot or promise.
    #[prost(fixed64, tag = "3")]
    pub clock: u64,
    /// The size of the stored hints, in bytes.
    #[prost(uint64, tag = "4")]
    pub hint_bytes: u64,
}

/// The data of a journal's entry.
#[derive(Clone, PartialEq, Message)]
pub struct JournalEntry {
    #[prost(message, repeated, tag = "1")]
    pub writes: Vec<JournalWrite>,
}

impl JournalEntry {
    pub(super) fn of(entry: &Entry) -> Result<JournalEntry, Undecodable> {
        stored::message("an entry of a journal", entry.data.clone())
    }
}

/// A put if `value` is set, the deletion of `[key, end)` if `end` is set, and otherwise a delete.
#[derive(Clone, PartialEq, Message)]
pub struct JournalWrite {
    /// Whether the key is in the column family `state` instead of `data`.
    #[prost(bool, tag = "1")]
    pub is_state: bool,
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub value: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub end: Option<Bytes>,
}

impl JournalWrite {
    fn of(op: &Op) -> JournalWrite {
        let (column_family, key, value, end) = match op.clone() {
            Op::Put {
                column_family,
                key,
                value,
            } => (column_family, key, Some(value), None),
            Op::Delete { column_family, key } => (column_family, key, None, None),
            Op::DeleteRange(range) => (range.column_family, range.start, None, Some(range.end)),
        };
        JournalWrite {
            is_state: column_family == ColumnFamily::State,
            key,
            value,
            end,
        }
    }

    pub(super) fn add_to(self, batch: &mut Batch) {
        let column_family = if self.is_state {
            ColumnFamily::State
        } else {
            ColumnFamily::Data
        };
        match (self.value, self.end) {
            (Some(value), _) => batch.put(column_family, self.key, value),
            (None, Some(end)) => batch.delete_range(KeyRange {
                column_family,
                start: self.key,
                end,
            }),
            (None, None) => batch.delete(column_family, self.key),
        }
    }
}

/// The changes of one entry, with everything that waits for them.
#[derive(Debug, Default)]
pub(super) struct Changes {
    pub batch: Batch,
    /// The cached rows that the batch writes, once per write.
    pub rows: Vec<Bytes>,
    responses: Vec<(Requester, ReplicaResponse, Charge)>,
}

#[derive(Debug, Default)]
pub(super) struct Journal {
    pub root: u64,
    pub state: JournalState,
    hlc: Hlc,
    /// The local replicas, by their first row.
    pub replicas: BTreeMap<Bytes, LocalReplica>,
    /// The rows that are being read for a change, or whose changes are not in the engine yet.
    pub rows: BTreeMap<Bytes, CachedRow>,
    /// The changes of the current step.
    pub open: Changes,
    /// Whether the current step needs an entry even if it has no other changes.
    pub is_dirty: bool,
    /// The recovered entries. They may not be synced, so they wait for the next entry.
    pub replayed: Vec<Batch>,
    /// The entries that are being synced, each with the number of its append.
    syncing: VecDeque<(u64, Changes)>,
    /// The index of the last entry that the engine has.
    pub applied: u64,
    /// The index up to which the log is truncated.
    pub truncated: u64,
    /// The engine has rows of a deleted replica until this entry is applied.
    pub clean_from: u64,
    /// The table is gone, and the last entry deletes everything.
    pub is_closed: bool,
}

impl Journal {
    pub fn new(root: u64, state: JournalState, now: Now) -> Journal {
        let mut journal = Journal {
            root,
            state,
            is_dirty: true,
            ..Journal::default()
        };
        journal.hlc.observe(HlcTimestamp(state.clock), now);
        journal
    }

    /// Advances the clock past `after`, and returns it.
    pub fn tick(&mut self, cx: &Context, group: &GroupRecord, after: u64) -> u64 {
        let now = Now {
            wall_ms: wall_ms_for(cx, group).unwrap_or(0),
            ..cx.now
        };
        self.state.clock = self.hlc.tick(HlcTimestamp(after), now).0;
        self.is_dirty = true;
        self.state.clock
    }

    /// Whether the engine has everything that the journal had before the node started.
    pub fn is_ready(&self) -> bool {
        self.replayed.is_empty() && !self.is_closed
    }

    pub fn has_changes(&self) -> bool {
        self.is_dirty || !self.open.batch.is_empty()
    }

    /// Sends a response once all changes so far are in the engine.
    pub fn respond_when_applied(
        &mut self,
        cx: &mut Context,
        to: Requester,
        response: ReplicaResponse,
        memory: Charge,
    ) {
        if self.has_changes() {
            self.open.responses.push((to, response, memory));
        } else if let Some((_, last)) = self.syncing.back_mut() {
            last.responses.push((to, response, memory));
        } else {
            respond(cx, to, response);
        }
    }

    /// Appends the changes of the current step to the log.
    pub fn append(&mut self, log: &mut LogBatch) {
        if !self.has_changes() {
            return;
        }
        let mut changes = std::mem::take(&mut self.open);
        self.is_dirty = false;
        self.state.index += 1;
        if !self.is_closed {
            let key = state_key(self.root, KeyKind::Journal, &[]);
            let state = self.state.encode_to_vec();
            changes.batch.put(ColumnFamily::State, key, state);
        }
        let writes = changes.batch.ops.iter().map(JournalWrite::of).collect();
        let entry = Entry {
            index: self.state.index,
            term: TERM,
            data: JournalEntry { writes }.encode_to_vec().into(),
            ..Default::default()
        };
        log.unflushed_bytes += entry.data.len();
        log.push_synced(LogWrite {
            entries: vec![entry],
            ..self.log_write()
        });
        self.syncing.push_back((log.next_number(), changes));
    }

    /// Applies the entries that the appends up to `number` have made durable. Returns whether other
    /// entries are still being synced.
    pub fn on_appended(&mut self, cx: &mut Context, number: u64) -> bool {
        while self.syncing.front().is_some_and(|(it, _)| *it <= number)
            && let Some((_, changes)) = self.syncing.pop_front()
        {
            for batch in self.replayed.drain(..).chain([changes.batch]) {
                cx.outbox.unflushed_engine_bytes += batch.bytes();
                cx.outbox.push(Output::Write(batch));
            }
            cx.counts.applied += 1;
            self.applied = self.state.index - self.syncing.len() as u64;
            for row in &changes.rows {
                self.release_row(row);
            }
            for (to, response, _memory) in changes.responses {
                respond(cx, to, response);
            }
        }
        !self.syncing.is_empty()
    }

    /// Drops the entries up to `index`, which a flush has made durable in the engine. Returns
    /// whether the journal is no longer needed.
    pub fn truncate(&mut self, log: &mut LogBatch, index: u64) -> bool {
        let remove = self.is_closed && index >= self.clean_from;
        if remove || index > self.truncated {
            self.truncated = index;
            log.push(LogWrite {
                truncate: (!remove).then_some((index, TERM)),
                remove,
                ..self.log_write()
            });
        }
        remove
    }

    fn log_write(&self) -> LogWrite {
        LogWrite {
            replica: ReplicaId(JOURNAL_BIT | self.root),
            ..Default::default()
        }
    }
}
