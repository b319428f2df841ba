//! Entries of a global index, as its partition's leader takes them in.
//!
//! ```text
//!   Forward(entries) ─► wait until none of their rows is at work ─► read what is there ─► keep the newer ones ─► propose ─► applied ─► reply
//! ```
//! Invariant: of a row the entry of the newest version of the item is applied last, whatever comes late, twice or in another order.
//! So entries need no request id. A tombstone stays until nothing older than it can come; then it is purged.
//!
//! Records of transactions are closed and forgotten by such requests too ([`Entry::only_version`]). Their rows also get writes, so a request holds
//! their latches from its read to its end. It waits for none: a row that is at work is left out, and its partition's sweeps meet it again.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_model::encoding::record::Record;
use raft::eraftpb::Entry as LogEntry;

use super::command::{Command, Do, RowChange, RowChanges};
use super::counts::{self, Count};
use super::{Effects, Mood, Partition, ReplyTo, misdated, refusal};
use crate::api::{Answer, Entry, Operation, RequestClass, Written};
use crate::consensus::Group;
use crate::mutants::{Mutant, active};
use crate::store::Keyspace;
use crate::time::Now;
use crate::wire::{Forward, ForwardReply, Refusal};

/// Requests that wait for rows.
const WAITING_MAX: usize = 512;

/// A request with entries.
#[derive(Debug)]
struct Taken {
    forward: Forward,
    to: ReplyTo,
    /// How many of its rows requests before it have.
    before: usize,
    /// Requests that wait for a row of it, once for each.
    behind: Vec<u64>,
    /// Rows whose latches it holds.
    latched: BTreeSet<Bytes>,
}

/// Requests with entries that are under way. Those that share a row follow one another as they came, and hold up no others.
#[derive(Debug, Default)]
pub(super) struct EntriesAtWork {
    taken: BTreeMap<u64, Taken>,
    /// By row: the last request that has it.
    last: BTreeMap<Bytes, u64>,
    /// Requests that wait for rows.
    waiting: usize,
    next: u64,
    /// Read → request.
    reads: BTreeMap<u64, u64>,
    /// Log index → request.
    proposed: BTreeMap<u64, u64>,
}

impl EntriesAtWork {
    pub fn len(&self) -> usize {
        self.taken.len()
    }

    pub fn is_read(&self, read: u64) -> bool {
        self.reads.contains_key(&read)
    }

    /// Takes a request; its number if it can start now.
    fn take(&mut self, forward: Forward, to: ReplyTo) -> Option<u64> {
        self.next += 1;
        let number = self.next;
        let mut before = 0;
        for entry in entries_of(&forward) {
            let other = self.last.insert(entry.row.clone(), number);
            // A row may come twice in one request.
            if let Some(other) = other.filter(|other| *other != number)
                && let Some(other) = self.taken.get_mut(&other)
            {
                other.behind.push(number);
                before += 1;
            }
        }
        self.waiting += usize::from(before > 0);
        let taken = Taken {
            forward,
            to,
            before,
            behind: Vec::new(),
            latched: BTreeSet::new(),
        };
        self.taken.insert(number, taken);
        (before == 0).then_some(number)
    }

    /// Gives a request back, and the numbers of those that can start now.
    fn end(&mut self, number: u64) -> Option<(Forward, ReplyTo, Vec<u64>)> {
        let Taken {
            forward,
            to,
            behind,
            ..
        } = self.taken.remove(&number)?;
        for entry in entries_of(&forward) {
            if self.last.get(&entry.row) == Some(&number) {
                self.last.remove(&entry.row);
            }
        }
        let mut ready = Vec::new();
        for other in behind {
            if let Some(taken) = self.taken.get_mut(&other) {
                taken.before -= 1;
                if taken.before == 0 {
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

/// The size of the entry in a record; none in a tombstone.
fn size(record: &[u8]) -> Option<u64> {
    let record = Record::parse(record).ok().filter(|r| !r.tombstone)?;
    kv_model::encoding::item::size(record.payload)
        .ok()
        .map(|size| size as u64)
}

/// The entries that are newer than what is there, as changes of rows.
fn newer(entries: &[Entry], found: &[Option<Bytes>], latched: &BTreeSet<Bytes>) -> RowChanges {
    let clock = |record: &[u8]| Record::parse(record).map(|r| (r.clock, r.tombstone));
    let mut rows = Vec::new();
    let mut counts = Vec::new();
    // Of rows that come twice in one request: what the first makes of them.
    let mut sizes = BTreeMap::new();
    for (entry, found) in entries.iter().zip(found) {
        let there = found.as_deref().map(clock).and_then(Result::ok);
        let row = entry.row.clone();
        let news = match clock(&entry.record) {
            _ if entry.only_version > 0 => {
                there == Some((entry.only_version, false)) && latched.contains(&row)
            }
            Ok((version, _)) if entry.purge => {
                if there == Some((version, true)) {
                    rows.push(RowChange { row, record: None });
                }
                continue;
            }
            Ok((version, _)) => {
                there.is_none_or(|(there, _)| there < version)
                    || active(Mutant::AppliesOlderEntries)
            }
            Err(_) => false,
        };
        if news {
            let new = size(&entry.record);
            let old = match sizes.insert(&entry.row, new) {
                Some(earlier) => earlier,
                None => found.as_deref().and_then(size),
            };
            counts::add(&mut counts, Count::of_change(0, old, new).as_slice());
            let record = Some(entry.record.clone()).filter(|record| !record.is_empty());
            rows.push(RowChange { row, record });
        }
    }
    RowChanges { rows, counts }
}

impl Partition {
    pub(super) fn on_entries(
        &mut self,
        forward: Forward,
        to: ReplyTo,
        mood: Mood,
        now: Now,
        fx: &mut Effects,
    ) {
        if !entries_of(&forward)
            .iter()
            .all(|entry| self.state.holds(&entry.row))
        {
            let words = "some of the entries belong to another partition by now";
            return fx.reply(to, refusal(&forward, Refusal::Throttled, words));
        }
        if let Some(reply) = misdated(&forward, self.stamp(now)) {
            return fx.reply(to, reply);
        }
        // Entries that follow from writes are taken: the writes are refused.
        let caller = forward.caller.as_ref();
        if mood.refuse_writes && caller.is_some_and(|c| c.class() == RequestClass::Fill) {
            let words = "the disk is nearly full: no index is filled until there is space";
            return fx.reply(to, refusal(&forward, Refusal::Throttled, words));
        }
        let is_record = |entry: &Entry| entry.only_version > 0;
        if mood.refuse_entries && entries_of(&forward).iter().any(is_record) {
            let words = "the disk is full: records of transactions stay as they are";
            return fx.reply(to, refusal(&forward, Refusal::Throttled, words));
        }
        if self.entries.waiting >= WAITING_MAX {
            let words = "too many entries wait in this partition";
            return fx.reply(to, refusal(&forward, Refusal::Throttled, words));
        }
        if let Some(number) = self.entries.take(forward, to) {
            self.start_entries(number, fx);
        }
    }

    fn start_entries(&mut self, number: u64, fx: &mut Effects) {
        let Some(taken) = self.entries.taken.get_mut(&number) else {
            return;
        };
        let Some(operation) = taken.forward.operation.clone() else {
            return;
        };
        for entry in entries_of(&taken.forward) {
            if entry.only_version > 0 && self.latches.try_acquire(&entry.row) {
                taken.latched.insert(entry.row.clone());
            }
        }
        let read = fx.read(operation);
        self.entries.reads.insert(read, number);
    }

    /// What the rows hold has been read.
    pub(super) fn on_entries_read(
        &mut self,
        group: &mut Group,
        read: u64,
        found: Result<Vec<Option<Bytes>>, String>,
        now: Now,
        fx: &mut Effects,
    ) {
        let Some(number) = self.entries.reads.remove(&read) else {
            return;
        };
        let stamp = self.stamp(now);
        let Some(taken) = self.entries.taken.get(&number) else {
            return;
        };
        let forward = &taken.forward;
        let found = match found {
            Ok(found) => found,
            Err(words) => {
                let reply = refusal(forward, Refusal::Storage, words);
                return self.end_entries(number, reply, fx);
            }
        };
        let changes = newer(entries_of(forward), &found, &taken.latched);
        if changes.rows.is_empty() {
            let reply = self.answer(forward, Answer::Written(Written::default()));
            return self.end_entries(number, reply, fx);
        }
        if let Some(reply) = misdated(forward, stamp) {
            return self.end_entries(number, reply, fx);
        }
        // As with writes: who leads next, or which parts there are, is known in a moment.
        if self.is_splitting() || group.hands_over() && self.splits.hopeful_until > 0 {
            let request = self.free_entries(number, fx);
            return self.waiting.extend(request);
        }
        let command = Command {
            term: group.term(),
            range_version: self.state.range_version,
            stamp: stamp.0,
            deadline: forward.deadline,
            what: Some(Do::Entries(changes)),
            ..Default::default()
        };
        match group.propose(command.encode_entry()) {
            Some((index, _)) => {
                self.entries.proposed.insert(index, number);
            }
            None if group.may_propose() => {
                let words = "too much waits to be replicated";
                let reply = refusal(forward, Refusal::Throttled, words);
                self.end_entries(number, reply, fx);
            }
            None => {
                let leader = group.leader().filter(|_| !group.is_leader());
                let reply = ForwardReply {
                    leader: leader.map_or(0, |(_, node)| node.0),
                    ..refusal(forward, Refusal::NotLeader, "")
                };
                self.end_entries(number, reply, fx);
            }
        }
    }

    pub(super) fn apply_entries(&mut self, command: Command, entry: &LogEntry, fx: &mut Effects) {
        let Some(Do::Entries(changes)) = command.what else {
            return;
        };
        let applies = command.term == entry.term
            && command.range_version == self.state.range_version
            && command.stamp <= command.deadline;
        if applies {
            self.state.stamp = self.state.stamp.max(command.stamp);
            counts::add(&mut self.state.counts, &changes.counts);
            for RowChange { row, record } in changes.rows {
                match record {
                    Some(record) => fx.batch.put(Keyspace::Data, row, record),
                    None => fx.batch.delete(Keyspace::Data, row),
                }
            }
        } else {
            self.not_applied += 1;
        }
        let Some(number) = self.entries.proposed.remove(&entry.index) else {
            return;
        };
        let Some(taken) = self.entries.taken.get(&number) else {
            return;
        };
        let reply = if applies {
            self.answer(&taken.forward, Answer::Written(Written::default()))
        } else {
            refusal(&taken.forward, Refusal::NotApplied, "")
        };
        self.end_entries(number, reply, fx);
    }

    fn end_entries(&mut self, number: u64, reply: ForwardReply, fx: &mut Effects) {
        if let Some((_, to)) = self.free_entries(number, fx) {
            fx.reply(to, reply);
        }
    }

    /// Gives a request back, and starts those that waited for its rows alone.
    fn free_entries(&mut self, number: u64, fx: &mut Effects) -> Option<(Forward, ReplyTo)> {
        for row in std::mem::take(&mut self.entries.taken.get_mut(&number)?.latched) {
            if let Some(write) = self.latches.release(&row) {
                self.start(write, fx);
            }
        }
        let (forward, to, ready) = self.entries.end(number)?;
        for next in ready {
            self.start_entries(next, fx);
        }
        Some((forward, to))
    }

    /// Not the leader any more, and all latches are free: whoever sent entries sends them again.
    pub(super) fn drop_entries(&mut self, leader: u64, fx: &mut Effects) {
        let taken = std::mem::take(&mut self.entries).taken;
        for Taken { forward, to, .. } in taken.into_values() {
            let reply = ForwardReply {
                leader,
                ..refusal(&forward, Refusal::NotLeader, "")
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
    use crate::time::Hybrid;
    use crate::wire::RequestId;

    fn record(clock: u64, tombstone: bool) -> Bytes {
        let mut out = Vec::new();
        Record {
            clock,
            origin: 0,
            tombstone,
            intent: false,
            siblings: false,
            expiry_s: None,
            payload: b"",
        }
        .encode_into(&mut out);
        out.into()
    }

    fn entry(clock: u64, purge: bool) -> Entry {
        Entry {
            row: Bytes::from_static(b"row"),
            record: record(clock, purge),
            purge,
            only_version: 0,
        }
    }

    #[test]
    fn only_newer_entries_are_applied_and_only_that_tombstone_is_purged() {
        for (entry, there, applied) in [
            (entry(5, false), None, true),
            (entry(5, false), Some(record(4, false)), true),
            (entry(5, false), Some(record(5, false)), false),
            (entry(5, false), Some(record(6, true)), false),
            (entry(5, true), Some(record(5, true)), true),
            (entry(5, true), Some(record(5, false)), false),
            (entry(5, true), Some(record(6, true)), false),
            (entry(5, true), None, false),
        ] {
            let (entries, found) = ([entry.clone()], [there.clone()]);
            let changes = newer(&entries, &found, &BTreeSet::new());
            assert_eq!(
                !changes.rows.is_empty(),
                applied,
                "{entry:?} over {there:?}"
            );
        }
    }

    #[test]
    fn a_record_is_closed_or_forgotten_only_as_the_version_that_was_seen() {
        let latched = BTreeSet::from([Bytes::from_static(b"row")]);
        for new in [Some(record(6, false)), None] {
            let entries = [Entry {
                record: new.clone().unwrap_or_default(),
                only_version: 5,
                ..entry(0, false)
            }];
            let changed = |there: Option<u64>, latched| {
                let found = [there.map(|clock| record(clock, false))];
                let mut rows = newer(&entries, &found, latched).rows;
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
        shard: 0,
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
            deadline: Hybrid::from_wall(1_000).0,
            ..Default::default()
        }
    }

    #[test]
    fn a_request_waits_for_those_that_have_its_rows_and_for_no_others() {
        let mut work = EntriesAtWork::default();
        let mut take = |rows: &[&'static str]| work.take(request(rows, RequestClass::Index), TO);
        assert_eq!(take(&["a", "b"]), Some(1));
        assert_eq!(take(&["a", "b", "c"]), None);
        assert_eq!(take(&["c"]), None, "the one before it waits");
        assert_eq!(take(&["d", "d"]), Some(4));
        assert_eq!(work.waiting, 2);
        let mut end = |number| work.end(number).map(|(_, _, ready)| ready);
        assert_eq!(end(4), Some(vec![]));
        assert_eq!(end(1), Some(vec![2]));
        assert_eq!(end(2), Some(vec![3]));
        assert_eq!(end(3), Some(vec![]));
        assert!(work.waiting == 0 && work.taken.is_empty() && work.last.is_empty());
    }

    fn partition() -> Partition {
        Partition::new(ReplicaState {
            table: 1,
            end: Bytes::from_static(b"z"),
            ..Default::default()
        })
    }

    /// What the only answer refuses.
    fn refused(fx: &Effects) -> Option<Refusal> {
        let mut answers = fx.list.iter().filter_map(|effect| match effect {
            Effect::Reply(_, reply) => Some(reply.refusal()),
            _ => None,
        });
        answers.next()
    }

    #[test]
    fn no_index_is_filled_on_a_disk_that_is_nearly_full() {
        let mood = Mood {
            refuse_writes: true,
            ..Default::default()
        };
        for (class, refusal) in [
            (RequestClass::Fill, Some(Refusal::Throttled)),
            (RequestClass::Index, None),
        ] {
            let mut fx = Effects::default();
            let forward = request(&["a"], class);
            partition().on_entries(forward, TO, mood, Now::default(), &mut fx);
            assert_eq!(refused(&fx), refusal, "{class:?}");
        }
    }

    /// Closes records that are of version 4.
    fn records(rows: &[&'static str]) -> Forward {
        let mut forward = request(rows, RequestClass::Foreground);
        if let Some(Operation::Entries(Entries { entries, .. })) = &mut forward.operation {
            entries.iter_mut().for_each(|entry| entry.only_version = 4);
        }
        forward
    }

    #[test]
    fn records_are_left_alone_on_a_disk_that_is_wholly_full() {
        for (refuse_entries, refusal) in [(false, None), (true, Some(Refusal::Throttled))] {
            let mood = Mood {
                refuse_writes: true,
                refuse_entries,
                ..Default::default()
            };
            let mut fx = Effects::default();
            partition().on_entries(records(&["a"]), TO, mood, Now::default(), &mut fx);
            assert_eq!(refused(&fx), refusal);
        }
    }

    #[test]
    fn a_record_is_not_written_to_between_the_look_at_its_version_and_its_change() {
        let (mut partition, mut fx) = (partition(), Effects::default());
        partition.define(Some(&Default::default()), 1);
        let write = |partition: &mut Partition, number, row: &'static str, fx: &mut Effects| {
            let forward = Forward {
                id: RequestId { origin: 1, number },
                operation: Some(Operation::Write(Write {
                    row: row.into(),
                    ..Default::default()
                })),
                ..request(&[], RequestClass::Foreground)
            };
            partition.on_write(forward, TO, Mood::default(), Now::default(), fx);
        };
        write(&mut partition, 1, "a", &mut fx);
        let forward = records(&["a", "b"]);
        partition.on_entries(forward, TO, Mood::default(), Now::default(), &mut fx);
        let latched = &partition.entries.taken[&1].latched;
        assert_eq!(Vec::from_iter(latched), ["b"], "the other is at work");
        let read = fx.next_read;
        write(&mut partition, 2, "b", &mut fx);
        assert_eq!(fx.next_read, read, "it waits");
        let found = Ok(vec![Some(record(4, false)), None]);
        partition.on_entries_read(&mut follower(), read, found, Now::default(), &mut fx);
        let is_done =
            |effect: &Effect| matches!(effect, Effect::Reply(_, r) if r.refusal.is_none());
        assert!(fx.list.iter().any(is_done), "nothing was to be proposed");
        assert_eq!(fx.next_read, read + 1, "the write goes on");
    }

    fn follower() -> Group {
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
        let group = Group::new(id, replica, log, BTreeMap::new(), 7, false, now);
        group.expect("a replica that follows")
    }

    #[test]
    fn who_leads_no_longer_says_so() {
        let (mut group, now) = (follower(), Now::default());
        let (mut partition, mut fx) = (partition(), Effects::default());
        let forward = request(&["a"], RequestClass::Index);
        partition.on_entries(forward, TO, Mood::default(), now, &mut fx);
        partition.on_entries_read(&mut group, fx.next_read, Ok(vec![None]), now, &mut fx);
        assert_eq!(refused(&fx), Some(Refusal::NotLeader));
    }
}
