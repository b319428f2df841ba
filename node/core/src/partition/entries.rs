//! Writes batches of entries to a partition of a global index.
//!
//! ```text
//!   request ─► wait for its rows ─► read stored entries ─► keep newer ─► propose ─► apply ─► reply
//! ```
//! Invariant: a row ends up with the entry of the item's newest version, even if requests arrive
//! late, twice or out of order. Entries therefore need no request ID. A tombstone is purged only
//! when no older entry can arrive any more.
//!
//! The same requests close and delete transaction records ([`Entry::expected_version`]). Those rows
//! also receive ordinary writes, so a request holds their latches from its read until it completes.
//! It never waits for a latch: it skips a latched row, and a later scan of the partition finds the
//! row again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_model::encoding::record::Record;
use kv_model::encoding::{Error as EncodingError, item};
use prost::Message as _;

use super::command::{Command, CommandKind, RowChange, RowChanges};
use super::counts::{self, Count};
use super::loading::is_load;
use super::{AdmissionState, Effects, Partition, ReplyTo, check_deadline, rejection, throttled};
use crate::admission::{Charge, EntriesLoad, Throttle};
use crate::api::{Entry, Operation, RequestClass, Response, WriteResponse};
use crate::consensus::RaftGroup;
use crate::mutants::{Mutant, active};
use crate::time::Now;
use crate::wire::{Forward, ForwardResponse, Rejection};

/// An in-flight request with entries.
#[derive(Debug)]
struct EntryRequest {
    forward: Forward,
    to: ReplyTo,
    /// The number of its rows that earlier requests still hold.
    blockers: usize,
    /// The requests that wait for this one, listed once per shared row.
    dependents: Vec<u64>,
    /// The rows whose latches this request holds.
    latched: BTreeSet<Bytes>,
    _memory: Charge,
}

/// The in-flight requests with entries. Requests that share a row run in arrival order and do not
/// block other requests.
#[derive(Debug, Default)]
pub(super) struct EntryQueue {
    requests: BTreeMap<u64, EntryRequest>,
    /// The latest request for each row.
    last: BTreeMap<Bytes, u64>,
    /// The number of requests that wait for rows.
    waiting: usize,
    next: u64,
    /// The request number for each read ID.
    reads: BTreeMap<u64, u64>,
    /// The request number for each log index.
    proposed: BTreeMap<u64, u64>,
}

impl EntryQueue {
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    pub fn is_read(&self, read: u64) -> bool {
        self.reads.contains_key(&read)
    }

    /// Adds a request. Returns its number if it can start immediately.
    fn insert(&mut self, forward: Forward, to: ReplyTo, memory: Charge) -> Option<u64> {
        self.next += 1;
        let number = self.next;
        let mut blockers = 0;
        for entry in entries_of(&forward) {
            let other = self.last.insert(entry.row.clone(), number);
            // A row may appear twice in one request.
            if let Some(other) = other.filter(|other| *other != number)
                && let Some(other) = self.requests.get_mut(&other)
            {
                other.dependents.push(number);
                blockers += 1;
            }
        }
        self.waiting += usize::from(blockers > 0);
        let pending = EntryRequest {
            forward,
            to,
            blockers,
            dependents: Vec::new(),
            latched: BTreeSet::new(),
            _memory: memory,
        };
        self.requests.insert(number, pending);
        (blockers == 0).then_some(number)
    }

    /// Removes a request. Returns it with the numbers of the requests that can now start.
    fn remove(&mut self, number: u64) -> Option<(Forward, ReplyTo, Vec<u64>)> {
        let EntryRequest {
            forward,
            to,
            dependents,
            ..
        } = self.requests.remove(&number)?;
        for entry in entries_of(&forward) {
            if self.last.get(&entry.row) == Some(&number) {
                self.last.remove(&entry.row);
            }
        }
        let mut ready = Vec::new();
        for other in dependents {
            if let Some(pending) = self.requests.get_mut(&other) {
                pending.blockers -= 1;
                if pending.blockers == 0 {
                    ready.push(other);
                }
            }
        }
        self.waiting -= ready.len();
        Some((forward, to, ready))
    }
}

fn entries_of(forward: &Forward) -> &[Entry] {
    match &forward.operation {
        Some(Operation::Entries(entries)) => &entries.entries,
        _ => &[],
    }
}

/// What a batch of entries needs to know about the record that it replaces. The records themselves
/// would take up to 100 MB per batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredEntry {
    version: u64,
    is_tombstone: bool,
    /// The size of the item, in bytes.
    size: Option<u64>,
}

impl StoredEntry {
    /// Summarizes a record.
    ///
    /// # Errors
    /// Fails if the record or its item cannot be decoded.
    pub fn of(record: &[u8]) -> Result<StoredEntry, EncodingError> {
        let parsed = Record::parse(record)?;
        let size = (!parsed.tombstone).then(|| item::size(parsed.payload));
        Ok(StoredEntry {
            version: parsed.clock,
            is_tombstone: parsed.tombstone,
            size: size.transpose()?.map(|size| size as u64),
        })
    }
}

/// Returns the row changes for the entries that are newer than the stored records in `found`.
fn newer(
    entries: &[Entry],
    found: &[Option<StoredEntry>],
    latched: &BTreeSet<Bytes>,
) -> Result<RowChanges, EncodingError> {
    let mut rows = Vec::new();
    let mut counts = Vec::new();
    // If a row appears twice in the request, the second entry replaces the size of the first.
    let mut sizes = BTreeMap::new();
    for (entry, found) in entries.iter().zip(found) {
        let stored = found.map(|found| (found.version, found.is_tombstone));
        let row = entry.row.clone();
        let (is_newer, new) = if entry.expected_version > 0 {
            // An empty record deletes the row.
            let new = (!entry.record.is_empty()).then(|| StoredEntry::of(&entry.record));
            let is_expected = stored == Some((entry.expected_version, false));
            (is_expected && latched.contains(&row), new.transpose()?)
        } else {
            let new = StoredEntry::of(&entry.record)?;
            if entry.purge {
                if stored == Some((new.version, true)) {
                    rows.push(RowChange { row, record: None });
                }
                continue;
            }
            let is_newer = stored.is_none_or(|(stored, _)| stored < new.version);
            (is_newer || active(Mutant::AppliesOlderEntries), Some(new))
        };
        if is_newer {
            let new = new.and_then(|new| new.size);
            let old = match sizes.insert(&entry.row, new) {
                Some(earlier) => earlier,
                None => found.and_then(|found| found.size),
            };
            counts::add(&mut counts, Count::of_change(0, old, new).as_slice());
            let record = Some(entry.record.clone()).filter(|record| !record.is_empty());
            rows.push(RowChange { row, record });
        }
    }
    Ok(RowChanges {
        rows,
        counts,
        is_load: false,
    })
}

impl Partition {
    pub(super) fn on_entries(
        &mut self,
        forward: Forward,
        to: ReplyTo,
        admission_state: AdmissionState,
        now: Now,
        fx: &mut Effects,
    ) {
        if !entries_of(&forward)
            .iter()
            .all(|entry| self.state.holds(&entry.row))
        {
            let message = "some entries now belong to another partition";
            return fx.reply(to, rejection(&forward, Rejection::Throttled, message));
        }
        if let Some(reply) = check_deadline(&forward, self.next_timestamp(now)) {
            return fx.reply(to, reply);
        }
        let caller = forward.caller.as_ref();
        let load = EntriesLoad {
            bytes: forward.encoded_len(),
            is_backfill: caller.is_some_and(|caller| caller.class() == RequestClass::Backfill)
                || is_load(&forward),
            has_records: entries_of(&forward)
                .iter()
                .any(|entry| entry.expected_version > 0),
            queue: self.leader.entries.waiting,
        };
        let memory = match self.admission.admit_entries(admission_state, load) {
            Ok(memory) => memory,
            Err(throttle) => return fx.reply(to, throttled(&forward, throttle)),
        };
        if let Some(number) = self.leader.entries.insert(forward, to, memory) {
            self.start_entries(number, fx);
        }
    }

    fn start_entries(&mut self, number: u64, fx: &mut Effects) {
        let pending = self.leader.entries.requests.get_mut(&number);
        let pending = pending.expect("a request is removed only after it has started");
        let operation = pending.forward.operation.clone();
        let operation = operation.expect("`on_request` has matched the operation");
        for entry in entries_of(&pending.forward) {
            if entry.expected_version > 0 && self.leader.latches.try_acquire(&entry.row) {
                pending.latched.insert(entry.row.clone());
            }
        }
        let read = fx.read(operation);
        self.leader.entries.reads.insert(read, number);
    }

    /// Continues a request after its rows have been read.
    pub(super) fn on_entries_read(
        &mut self,
        group: &mut RaftGroup,
        read: u64,
        found: Result<Vec<Option<StoredEntry>>, String>,
        now: Now,
        fx: &mut Effects,
    ) {
        let number = self.leader.entries.reads.remove(&read);
        let number = number.expect("`on_read` has found the read");
        let timestamp = self.next_timestamp(now);
        let pending = &self.leader.entries.requests[&number];
        let forward = &pending.forward;
        let found = match found {
            Ok(found) => found,
            Err(message) => {
                let reply = rejection(forward, Rejection::Storage, message);
                return self.finish_entries(number, reply, fx);
            }
        };
        let changes = if is_load(forward) {
            self.loaded_rows(entries_of(forward), &found)
        } else {
            newer(entries_of(forward), &found, &pending.latched).map_err(|error| {
                (
                    Rejection::Validation,
                    format!("cannot decode an entry: {error}"),
                )
            })
        };
        let changes = match changes {
            Ok(changes) => changes,
            Err((why, message)) => {
                let reply = rejection(forward, why, message);
                return self.finish_entries(number, reply, fx);
            }
        };
        if changes.rows.is_empty() {
            let reply = self.response(forward, Response::Write(WriteResponse::default()));
            return self.finish_entries(number, reply, fx);
        }
        if let Some(reply) = check_deadline(forward, timestamp) {
            return self.finish_entries(number, reply, fx);
        }
        // As with writes, wait for the split or leader transfer, which finishes shortly.
        if self.is_splitting() || group.is_transferring_leader() && self.leader.wait_until > 0 {
            let request = self.release_entries(number, fx);
            return self.leader.waiting.extend(request);
        }
        let command = Command {
            term: group.term(),
            range_version: self.state.range_version,
            timestamp: timestamp.0,
            deadline: forward.deadline,
            kind: Some(CommandKind::WriteEntries(changes)),
            ..Default::default()
        };
        match group.propose(command.encode_entry()) {
            Some((index, _)) => {
                self.leader.entries.proposed.insert(index, number);
            }
            None if group.may_propose() => {
                let reply = throttled(forward, self.admission.reject(Throttle::ReplicationBacklog));
                self.finish_entries(number, reply, fx);
            }
            None => {
                let leader = group.leader().filter(|_| !group.is_leader());
                let reply = ForwardResponse {
                    leader: leader.map_or(0, |(_, node)| node.0),
                    ..rejection(forward, Rejection::NotLeader, "")
                };
                self.finish_entries(number, reply, fx);
            }
        }
    }

    /// Responds to the request whose entries log entry `index` holds, if this replica proposed it.
    pub(super) fn on_entries_applied(&mut self, index: u64, is_applied: bool, fx: &mut Effects) {
        let Some(number) = self.leader.entries.proposed.remove(&index) else {
            return;
        };
        let forward = &self.leader.entries.requests[&number].forward;
        let reply = self.empty_response(forward, is_applied);
        self.finish_entries(number, reply, fx);
    }

    fn finish_entries(&mut self, number: u64, reply: ForwardResponse, fx: &mut Effects) {
        if let Some((_, to)) = self.release_entries(number, fx) {
            fx.reply(to, reply);
        }
    }

    /// Removes and returns a request, and starts the requests that waited only for its rows.
    fn release_entries(&mut self, number: u64, fx: &mut Effects) -> Option<(Forward, ReplyTo)> {
        for row in std::mem::take(&mut self.leader.entries.requests.get_mut(&number)?.latched) {
            if let Some(write) = self.leader.latches.release(&row) {
                self.start(write, fx);
            }
        }
        let (forward, to, ready) = self.leader.entries.remove(number)?;
        for next in ready {
            self.start_entries(next, fx);
        }
        Some((forward, to))
    }

    /// Fails all requests after a loss of leadership or a split, so that their senders retry. The
    /// caller has released all latches.
    pub(super) fn fail_entries(&mut self, leader: u64, fx: &mut Effects) {
        let requests = std::mem::take(&mut self.leader.entries).requests;
        for EntryRequest { forward, to, .. } in requests.into_values() {
            let reply = ForwardResponse {
                leader,
                ..rejection(&forward, Rejection::NotLeader, "")
            };
            fx.reply(to, reply);
        }
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::{ConfState, HardState};

    use super::*;
    use crate::api::{Caller, Entries, Write};
    use crate::consensus::GroupLog;
    use crate::ids::{GroupId, NodeId, ReplicaId};
    use crate::partition::Effect;
    use crate::partition::command::ReplicaState;
    use crate::time::HlcTimestamp;
    use crate::wire::RequestId;

    fn newer_than(
        entries: &[Entry],
        found: &[Option<Bytes>],
        latched: &BTreeSet<Bytes>,
    ) -> RowChanges {
        let stored = found
            .iter()
            .map(|record| StoredEntry::of(record.as_ref()?).ok());
        newer(entries, &stored.collect::<Vec<_>>(), latched).unwrap()
    }

    #[test]
    fn an_undecodable_entry_is_an_error() {
        let mut entry = entry(5, false);
        entry.record = entry.record.slice(..3);
        assert!(newer(&[entry], &[None], &BTreeSet::new()).is_err());
    }

    fn record(clock: u64, tombstone: bool) -> Bytes {
        let mut out = Vec::new();
        Record {
            clock,
            origin: 0,
            tombstone,
            intent: false,
            siblings: false,
            expiry_s: None,
            vector: &[],
            payload: &item::encode(&Default::default()),
        }
        .encode_into(&mut out);
        out.into()
    }

    fn entry(clock: u64, purge: bool) -> Entry {
        Entry {
            row: Bytes::from_static(b"row"),
            record: record(clock, purge),
            purge,
            expected_version: 0,
        }
    }

    #[test]
    fn applies_newer_entries_and_purges_matching_tombstones() {
        for (entry, stored, applied) in [
            (entry(5, false), None, true),
            (entry(5, false), Some(record(4, false)), true),
            (entry(5, false), Some(record(5, false)), false),
            (entry(5, false), Some(record(6, true)), false),
            (entry(5, true), Some(record(5, true)), true),
            (entry(5, true), Some(record(5, false)), false),
            (entry(5, true), Some(record(6, true)), false),
            (entry(5, true), None, false),
        ] {
            let (entries, found) = ([entry.clone()], [stored.clone()]);
            let changes = newer_than(&entries, &found, &BTreeSet::new());
            assert_eq!(
                !changes.rows.is_empty(),
                applied,
                "{entry:?} over {stored:?}"
            );
        }
    }

    #[test]
    fn changes_transaction_record_only_at_expected_version() {
        let latched = BTreeSet::from([Bytes::from_static(b"row")]);
        for new in [Some(record(6, false)), None] {
            let entries = [Entry {
                record: new.clone().unwrap_or_default(),
                expected_version: 5,
                ..entry(0, false)
            }];
            let changed = |stored: Option<u64>, latched| {
                let found = [stored.map(|clock| record(clock, false))];
                let mut rows = newer_than(&entries, &found, latched).rows;
                rows.pop().map(|change| change.record)
            };
            assert_eq!(changed(Some(5), &latched), Some(new));
            for other in [None, Some(4), Some(6)] {
                assert_eq!(changed(other, &latched), None, "{other:?}");
            }
            assert_eq!(changed(Some(5), &BTreeSet::new()), None);
        }
    }

    const TO: ReplyTo = ReplyTo {
        node: NodeId(1),
        reactor: 0,
        attempt: 0,
    };

    fn request(rows: &[&'static str], class: RequestClass) -> Forward {
        let entries = rows.iter().map(|row| Entry {
            row: Bytes::from_static(row.as_bytes()),
            record: record(5, false),
            ..Default::default()
        });
        Forward {
            caller: Some(Caller {
                class: class as i32,
                ..Default::default()
            }),
            operation: Some(Operation::Entries(Entries {
                table: 1,
                entries: entries.collect(),
            })),
            deadline: HlcTimestamp::from_wall(1_000).0,
            ..Default::default()
        }
    }

    #[test]
    fn waits_only_for_overlapping_requests() {
        let mut queue = EntryQueue::default();
        let mut insert = |rows: &[&'static str]| {
            queue.insert(request(rows, RequestClass::Index), TO, Charge::default())
        };
        assert_eq!(insert(&["a", "b"]), Some(1));
        assert_eq!(insert(&["a", "b", "c"]), None);
        assert_eq!(insert(&["c"]), None, "its predecessor is still waiting");
        assert_eq!(insert(&["d", "d"]), Some(4));
        assert_eq!(queue.waiting, 2);
        let mut remove = |number| queue.remove(number).map(|(_, _, ready)| ready);
        assert_eq!(remove(4), Some(vec![]));
        assert_eq!(remove(1), Some(vec![2]));
        assert_eq!(remove(2), Some(vec![3]));
        assert_eq!(remove(3), Some(vec![]));
        assert!(queue.waiting == 0 && queue.requests.is_empty() && queue.last.is_empty());
    }

    fn partition() -> Partition {
        Partition::new(ReplicaState {
            table: 1,
            end: Bytes::from_static(b"z"),
            ..Default::default()
        })
    }

    /// Returns the error of the first response.
    fn first_error(fx: &Effects) -> Option<Rejection> {
        let mut replies = fx.list.iter().filter_map(|effect| match effect {
            Effect::Reply(_, reply) => Some(reply.rejection()),
            _ => None,
        });
        replies.next()
    }

    #[test]
    fn throttles_backfill_on_low_space() {
        let admission_state = AdmissionState {
            reject_writes: true,
            ..Default::default()
        };
        for (class, rejection) in [
            (RequestClass::Backfill, Some(Rejection::Throttled)),
            (RequestClass::Index, None),
        ] {
            let mut fx = Effects::default();
            let forward = request(&["a"], class);
            partition().on_entries(forward, TO, admission_state, Now::default(), &mut fx);
            assert_eq!(first_error(&fx), rejection, "{class:?}");
        }
    }

    /// Returns a request that closes transaction records of version 4.
    fn records(rows: &[&'static str]) -> Forward {
        let mut forward = request(rows, RequestClass::Foreground);
        if let Some(Operation::Entries(Entries { entries, .. })) = &mut forward.operation {
            entries
                .iter_mut()
                .for_each(|entry| entry.expected_version = 4);
        }
        forward
    }

    #[test]
    fn throttles_record_updates_on_full_disk() {
        for (reject_entries, rejection) in [(false, None), (true, Some(Rejection::Throttled))] {
            let admission_state = AdmissionState {
                reject_writes: true,
                reject_entries,
                ..Default::default()
            };
            let mut fx = Effects::default();
            partition().on_entries(
                records(&["a"]),
                TO,
                admission_state,
                Now::default(),
                &mut fx,
            );
            assert_eq!(first_error(&fx), rejection);
        }
    }

    #[test]
    fn latches_record_during_version_check() {
        let (mut partition, mut fx) = (partition(), Effects::default());
        partition.update_definition(Some(&Default::default()), 1);
        let write = |partition: &mut Partition, number, row: &'static str, fx: &mut Effects| {
            let forward = Forward {
                id: RequestId { origin: 1, number },
                operation: Some(Operation::Write(Write {
                    row: row.into(),
                    ..Default::default()
                })),
                ..request(&[], RequestClass::Foreground)
            };
            partition.on_write(forward, TO, AdmissionState::default(), Now::default(), fx);
        };
        write(&mut partition, 1, "a", &mut fx);
        let forward = records(&["a", "b"]);
        partition.on_entries(
            forward,
            TO,
            AdmissionState::default(),
            Now::default(),
            &mut fx,
        );
        let latched = &partition.leader.entries.requests[&1].latched;
        assert_eq!(Vec::from_iter(latched), ["b"], "row a is already latched");
        let read = fx.next_read;
        write(&mut partition, 2, "b", &mut fx);
        assert_eq!(fx.next_read, read, "the write waits for the latch");
        let found = Ok(vec![StoredEntry::of(&record(4, false)).ok(), None]);
        partition.on_entries_read(&mut follower(), read, found, Now::default(), &mut fx);
        let is_done =
            |effect: &Effect| matches!(effect, Effect::Reply(_, r) if r.rejection.is_none());
        assert!(
            fx.list.iter().any(is_done),
            "the request succeeds without a proposal"
        );
        assert_eq!(fx.next_read, read + 1, "the write resumes");
    }

    fn follower() -> RaftGroup {
        let hard_state = HardState {
            term: 1,
            commit: 1,
            ..Default::default()
        };
        let conf = ConfState {
            voters: vec![1],
            ..Default::default()
        };
        let log = GroupLog::new((1, 1), Vec::new(), hard_state, conf, (1, 1));
        let (id, replica, now) = (GroupId(3), ReplicaId(1), Now::default());
        let group = RaftGroup::new(id, replica, log, BTreeMap::new(), 7, false, now);
        group.expect("valid follower")
    }

    #[test]
    fn follower_returns_not_leader() {
        let (mut group, now) = (follower(), Now::default());
        let (mut partition, mut fx) = (partition(), Effects::default());
        let forward = request(&["a"], RequestClass::Index);
        partition.on_entries(forward, TO, AdmissionState::default(), now, &mut fx);
        partition.on_entries_read(&mut group, fx.next_read, Ok(vec![None]), now, &mut fx);
        assert_eq!(first_error(&fx), Some(Rejection::NotLeader));
    }
}
