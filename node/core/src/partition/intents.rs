//! Intents: what transactions have prepared for rows of this partition, beside the items as they still are.
//!
//! ```text
//!   Forward(Prepare) ─► like a write, up to the proposal ─► applied: an intent beside the item ─► reply
//!   Forward(Finish)  ─► propose ─► applied: the intent becomes the item, with its change and index entries, or goes ─► reply
//!   anything that meets an intent ─► ask the record ─► decided: finish first, then go on
//!                                                    └ not decided: a read shows the item as it is, all others conflict
//!   an intent past its time ─► ask the record, which is told to abort unless it has decided ─► finish
//! ```
//! Invariants:
//! - A row has at most one intent, and while it has one nothing else changes the row: what was evaluated stays true.
//! - Only the record decides; an intent goes only by a `Finish` that follows from the record, or from a coordinator that will never commit.
//! - No reader of the change log is named while an intent lacks the old item ([`Intent::lacks_old`]). A leader that knows of a reader makes no more such intents.
//! - A read under a ticket is not served while there are intents, nor in the step in which the last one went.
//!
//! Intents are rows of the state, keyed by their rows: snapshots carry them, and a split divides them with the range.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_model::encoding::record::Record;
use prost::Message;
use raft::eraftpb::Entry;

use super::command::{Command, Do, RowChange, RowWrite, intent_key};
use super::{Effect, Effects, Guarded, Partition, ReplyTo, refusal};
use crate::api::{Answer, Attempt, Consistency, Finish, Operation, Written};
use crate::consensus::Group;
use crate::mutants::{Mutant, active};
use crate::store::{Batch, Keyspace};
use crate::time::{Hybrid, Now};
use crate::transactions::record::Verdict;
use crate::wire::{Forward, ForwardReply, Refusal, RequestId};

/// Intents and their bytes at which a leader prepares nothing more until some are finished.
const INTENTS_MAX: usize = 20_000;
const BYTES_MAX: usize = 64 << 20;
const INTENT_BYTES: usize = 300;
/// Intents past their time that are asked about at once.
const EXPIRED_MAX: usize = 512;

/// What a transaction has prepared for a row.
#[derive(Clone, PartialEq, Message)]
pub struct Intent {
    #[prost(message, required, tag = "1")]
    pub attempt: Attempt,
    /// What becomes of the row at a commit; none where only a condition was checked.
    #[prost(message, optional, tag = "2")]
    pub write: Option<RowWrite>,
    /// The request that prepared it.
    #[prost(message, optional, tag = "3")]
    pub id: Option<RequestId>,
    /// Hybrid time of this partition past which the attempt has had its time; 0: as the attempt itself says.
    #[prost(uint64, tag = "4")]
    pub late_from: u64,
    /// The row has an item that `write` does not carry, since nobody read the change log: so nobody may begin to while this is there.
    #[prost(bool, tag = "5")]
    pub lacks_old: bool,
}

impl Intent {
    fn is_late(&self, time: Hybrid) -> bool {
        let from = match self.late_from {
            0 => self.attempt.expires,
            set => set,
        };
        Hybrid(from) < time
    }
}

/// A row's intent, as a command.
#[derive(Clone, PartialEq, Message)]
pub struct PrepareRow {
    #[prost(bytes = "bytes", tag = "1")]
    pub row: Bytes,
    #[prost(message, required, tag = "2")]
    pub intent: Intent,
    /// As [`RowWrite::outcome`].
    #[prost(bytes = "bytes", tag = "3")]
    pub outcome: Bytes,
}

/// The intents of a partition by row.
#[derive(Clone, Debug, Default)]
pub struct Intents {
    by_row: BTreeMap<Bytes, Intent>,
    bytes: usize,
}

fn bytes_of(row: &Bytes, intent: &Intent) -> usize {
    INTENT_BYTES + row.len() + intent.encoded_len()
}

impl Intents {
    pub fn get(&self, row: &[u8]) -> Option<&Intent> {
        self.by_row.get(row)
    }

    pub fn len(&self) -> usize {
        self.by_row.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_row.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.by_row.len() >= INTENTS_MAX || self.bytes >= BYTES_MAX
    }

    /// Takes over a row of the state.
    pub fn load(&mut self, row: Bytes, intent: Intent) {
        self.bytes += bytes_of(&row, &intent);
        if let Some(before) = self.by_row.insert(row.clone(), intent) {
            self.bytes -= bytes_of(&row, &before);
        }
    }

    /// Those of rows from `at` on are another partition's now.
    pub fn split_off(&mut self, at: &[u8]) -> Intents {
        let by_row = self.by_row.split_off(at);
        let bytes = by_row
            .iter()
            .map(|(row, intent)| bytes_of(row, intent))
            .sum();
        self.bytes -= bytes;
        Intents { by_row, bytes }
    }

    fn put(&mut self, row: Bytes, intent: Intent, batch: &mut Batch) {
        batch.put(Keyspace::State, intent_key(&row), intent.encode_to_vec());
        self.load(row, intent);
    }

    fn take(&mut self, row: &Bytes, batch: &mut Batch) -> Option<Intent> {
        let intent = self.by_row.remove(row)?;
        self.bytes -= bytes_of(row, &intent);
        batch.delete(Keyspace::State, intent_key(row));
        Some(intent)
    }
}

/// Requests that wait until it is known what becomes of a row's intent.
#[derive(Debug, Default)]
struct Asking {
    /// Of the question that is under way, and whether the record was told to abort the attempt.
    number: u64,
    abort: bool,
    /// A write that holds the row's latch.
    write: Option<RequestId>,
    /// Reads that came before the question was asked, and those that came after: its answer may be too old for them.
    reads: Vec<(Forward, ReplyTo, bool)>,
    later: Vec<(Forward, ReplyTo, bool)>,
    /// The end was proposed.
    ending: bool,
}

/// What waits for the ends of intents.
#[derive(Debug, Default)]
pub(super) struct Ends {
    asking: BTreeMap<Bytes, Asking>,
    next: u64,
    /// By log index: the row, and who asked for its end.
    proposed: BTreeMap<u64, (Bytes, Option<(Forward, ReplyTo)>)>,
}

impl Ends {
    pub fn len(&self) -> usize {
        let reads = self.asking.values().map(|a| a.reads.len() + a.later.len());
        self.proposed.len() + reads.sum::<usize>()
    }
}

/// The write that an intent becomes, as of its commit.
fn restamped(write: RowWrite, stamp: u64) -> RowWrite {
    let restamp = |record: Bytes| match Record::parse(&record) {
        Ok(parsed) => {
            let mut out = Vec::with_capacity(record.len());
            Record {
                clock: stamp,
                ..parsed
            }
            .encode_into(&mut out);
            out.into()
        }
        Err(_) => record,
    };
    let entries = write.entries.into_iter().map(|change| RowChange {
        record: change.record.map(restamp),
        ..change
    });
    RowWrite {
        entries: entries.collect(),
        record: write.record.map(restamp),
        ..write
    }
}

fn is_strong_get(forward: &Forward) -> Option<Bytes> {
    match &forward.operation {
        Some(Operation::Get(get)) if get.consistency() == Consistency::Strong => {
            Some(get.row.clone())
        }
        _ => None,
    }
}

impl Partition {
    /// Whether reads that don't ask the leader's state machine may show what a transaction has changed elsewhere already.
    pub fn has_intents(&self) -> bool {
        !self.intents.is_empty()
    }

    /// Whether a reader of the change log that began now would get all of each change.
    pub(super) fn may_name_readers(&self) -> bool {
        !self.intents.by_row.values().any(|intent| intent.lacks_old)
            || active(Mutant::NamesReadersBesideIntents)
    }

    // ---- what meets an intent ----

    /// Holds a strong read of a row back if a transaction has prepared it; returns it otherwise.
    pub(super) fn hold_read(
        &mut self,
        forward: Forward,
        to: ReplyTo,
        leased: bool,
        fx: &mut Effects,
    ) -> Option<(Forward, ReplyTo)> {
        let row = is_strong_get(&forward).filter(|row| self.intents.get(row).is_some());
        let Some(row) = row else {
            return Some((forward, to));
        };
        if active(Mutant::ReadsPastIntents) {
            return Some((forward, to));
        }
        match self.ends.asking.get_mut(&row) {
            Some(asking) => asking.later.push((forward, to, leased)),
            None => {
                let asking = self.ask(&row, false, fx);
                asking.reads.push((forward, to, leased));
            }
        }
        None
    }

    /// Holds a write back if a transaction has prepared its row.
    pub(super) fn hold_write(&mut self, id: RequestId, row: &Bytes, fx: &mut Effects) -> bool {
        if self.intents.get(row).is_none() || active(Mutant::WritesPastIntents) {
            return false;
        }
        match self.ends.asking.get_mut(row) {
            Some(asking) => asking.write = Some(id),
            None => self.ask(row, false, fx).write = Some(id),
        }
        true
    }

    /// Asks the record of a row's intent. The answer is new enough for all that wait by now.
    fn ask(&mut self, row: &Bytes, abort: bool, fx: &mut Effects) -> &mut Asking {
        self.ends.next += 1;
        let number = self.ends.next;
        if let Some(intent) = self.intents.get(row) {
            fx.list.push(Effect::Ask {
                row: row.clone(),
                number,
                attempt: intent.attempt.clone(),
                abort,
            });
        }
        let asking = self.ends.asking.entry(row.clone()).or_default();
        (asking.number, asking.abort) = (number, abort);
        asking.reads.append(&mut asking.later);
        asking
    }

    /// Asks about intents whose time is over.
    pub fn ask_expired(&mut self, now: Now, fx: &mut Effects) {
        if !self.serving || self.intents.is_empty() {
            return;
        }
        let time = self.stamp(now);
        let under_way = self.ends.asking.values().filter(|asking| asking.abort);
        let under_way = under_way.count();
        let expired =
            self.intents.by_row.iter().filter(|(row, intent)| {
                intent.is_late(time) && !self.ends.asking.contains_key(*row)
            });
        let rows: Vec<Bytes> = expired
            .take(EXPIRED_MAX.saturating_sub(under_way))
            .map(|(row, _)| row.clone())
            .collect();
        for row in rows {
            self.ask(&row, true, fx);
        }
    }

    /// What the record of an intent's attempt says.
    pub fn on_verdict(
        &mut self,
        group: &mut Group,
        row: &Bytes,
        number: u64,
        verdict: Verdict,
        now: Now,
        fx: &mut Effects,
    ) {
        let asking = self.ends.asking.get(row);
        let asking = asking.filter(|asking| asking.number == number && !asking.ending);
        let Some(was_told) = asking.map(|asking| asking.abort) else {
            return;
        };
        let time = self.stamp(now);
        let Some(intent) = self.intents.get(row) else {
            return self.wake(row, fx);
        };
        let (attempt, is_late) = (intent.attempt.clone(), intent.is_late(time));
        let commit = match verdict {
            Verdict::Committed => true,
            Verdict::Aborted => false,
            // `ask_expired` leaves out what is asked about, as a row is all the time that many want. Reads don't wait for the abort: the record
            // may be readable and yet take no writes.
            Verdict::Open if is_late && !was_told => {
                self.answer_reads(row, verdict, fx);
                self.ask(row, true, fx);
                return;
            }
            Verdict::Open | Verdict::Unknown => {
                return self.go_on(group, row, &attempt, verdict, now, fx);
            }
        };
        let finish = Finish {
            table: self.state.table,
            row: row.clone(),
            attempt: attempt.id.clone(),
            commit,
        };
        match self.propose_finish(group, finish, now) {
            Some(index) => {
                self.ends.proposed.insert(index, (row.clone(), None));
                if let Some(asking) = self.ends.asking.get_mut(row) {
                    asking.ending = true;
                }
            }
            None => self.go_on(group, row, &attempt, Verdict::Unknown, now, fx),
        }
    }

    /// The attempt may still commit: whoever met its intent is answered without its outcome.
    fn go_on(
        &mut self,
        group: &mut Group,
        row: &Bytes,
        attempt: &Attempt,
        verdict: Verdict,
        now: Now,
        fx: &mut Effects,
    ) {
        // Who is refused gives the latch to the next in line, which finds the question still there and is told the same: with one for each
        // the last would wait for all of them.
        while let Some(asking) = self.ends.asking.get_mut(row)
            && let Some(id) = asking.write.take()
            && let Some(writing) = self.writes.get(&id)
        {
            let same_token = match &writing.forward.operation {
                Some(Operation::Prepare(prepare)) => prepare.attempt.record == attempt.record,
                _ => false,
            };
            let why = match same_token {
                true => Refusal::InProgress,
                false => Refusal::Conflict,
            };
            let reply = refusal(&writing.forward, why, "");
            self.refuse_write(group, id, row.clone(), reply, now, fx);
        }
        self.answer_reads(row, verdict, fx);
        let asking = self.ends.asking.get(row);
        if asking.is_some_and(|asking| !asking.later.is_empty()) {
            self.ask(row, false, fx);
        } else {
            self.ends.asking.remove(row);
        }
    }

    /// Answers the reads that came before the question, whose answer left the outcome open.
    fn answer_reads(&mut self, row: &Bytes, verdict: Verdict, fx: &mut Effects) {
        let Some(asking) = self.ends.asking.get_mut(row) else {
            return;
        };
        for (forward, to, leased) in std::mem::take(&mut asking.reads) {
            let transactional =
                matches!(&forward.operation, Some(Operation::Get(get)) if get.transactional);
            if verdict == Verdict::Unknown {
                // Perhaps it has committed: the gateway asks again.
                fx.reply(to, refusal(&forward, Refusal::Storage, ""));
            } else if transactional {
                fx.reply(to, refusal(&forward, Refusal::Conflict, ""));
            } else {
                self.read_as_it_is(forward, to, leased, fx);
            }
        }
    }

    /// The intent is gone, or another is there: all that waited for its end looks again.
    fn wake(&mut self, row: &Bytes, fx: &mut Effects) {
        let Some(asking) = self.ends.asking.remove(row) else {
            return;
        };
        if let Some(id) = asking.write {
            self.start(id, fx);
        }
        for (forward, to, leased) in asking.reads.into_iter().chain(asking.later) {
            self.read(forward, to, leased, fx);
        }
    }

    // ---- ends ----

    pub(super) fn on_finish(
        &mut self,
        group: &mut Group,
        forward: Forward,
        to: ReplyTo,
        now: Now,
        fx: &mut Effects,
    ) {
        let Some(Operation::Finish(finish)) = &forward.operation else {
            return;
        };
        let intent = self.intents.get(&finish.row);
        if intent.is_none_or(|intent| intent.attempt.id != finish.attempt) {
            // Nothing (more) to do, if this is still the leader.
            let reply = self.answer(&forward, Answer::Written(Written::default()));
            return match self.lease_until(group) > now.mono_us {
                true => fx.reply(to, reply),
                false => self.unconfirmed.push(Guarded::Reply(reply, to)),
            };
        }
        let row = finish.row.clone();
        match self.propose_finish(group, finish.clone(), now) {
            Some(index) => {
                self.ends.proposed.insert(index, (row, Some((forward, to))));
            }
            None => {
                let words = "too much is waiting to be replicated";
                fx.reply(to, refusal(&forward, Refusal::Throttled, words));
            }
        }
    }

    fn propose_finish(&mut self, group: &mut Group, finish: Finish, now: Now) -> Option<u64> {
        let stamp = self.stamp(now);
        let command = Command {
            term: group.term(),
            range_version: self.state.range_version,
            stamp: stamp.0,
            what: Some(Do::Finish(finish)),
            ..Default::default()
        };
        let proposed = group.propose(command.encode_entry());
        proposed.map(|(index, _)| index)
    }

    pub(super) fn apply_prepare(&mut self, prepared: PrepareRow, batch: &mut Batch) {
        self.intents.put(prepared.row, prepared.intent, batch);
    }

    pub(super) fn apply_finish(&mut self, command: Command, entry: &Entry, fx: &mut Effects) {
        let Some(Do::Finish(finish)) = command.what else {
            return;
        };
        let row = finish.row;
        let applies = command.term == entry.term
            && command.range_version == self.state.range_version
            && self.state.holds(&row);
        if applies {
            self.state.stamp = self.state.stamp.max(command.stamp);
            let mine = self.intents.get(&row);
            let mine = mine.is_some_and(|intent| intent.attempt.id == finish.attempt);
            if mine
                && let Some(intent) = self.intents.take(&row, &mut fx.batch)
                && let Some(write) = intent.write.filter(|_| finish.commit)
            {
                let write = restamped(write, command.stamp);
                let id = intent.id.unwrap_or_default();
                self.apply_write(self.state.group(), id, command.stamp, write, entry, fx);
            }
        } else {
            self.not_applied += 1;
        }
        let asked = match self.ends.proposed.remove(&entry.index) {
            Some((_, Some((forward, to)))) => {
                let reply = match applies {
                    true => self.answer(&forward, Answer::Written(Written::default())),
                    false => refusal(&forward, Refusal::NotApplied, ""),
                };
                fx.reply(to, reply);
                false
            }
            Some((_, None)) => true,
            None => false,
        };
        if applies || asked {
            self.wake(&row, fx);
        }
    }

    /// The range has changed: reads that waited for the ends of intents, and wait no more. Ends that were proposed have their turn in the log.
    pub(super) fn take_held_reads(&mut self) -> Vec<(Forward, ReplyTo)> {
        let asking = std::mem::take(&mut self.ends.asking).into_values();
        let reads = asking.flat_map(|asking| asking.reads.into_iter().chain(asking.later));
        reads.map(|(forward, to, _)| (forward, to)).collect()
    }

    /// Not the leader any more.
    pub(super) fn drop_ends(&mut self, leader: u64, fx: &mut Effects) {
        let Ends {
            asking,
            proposed,
            next,
        } = std::mem::take(&mut self.ends);
        // An answer to a question of this leadership must not be taken for one of the next.
        self.ends.next = next;
        let reads = asking.into_values();
        let reads = reads.flat_map(|asking| asking.reads.into_iter().chain(asking.later));
        let finishes = proposed.into_values().filter_map(|(_, request)| request);
        for (forward, to) in reads.map(|(forward, to, _)| (forward, to)).chain(finishes) {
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
    use std::sync::Arc;

    use raft::eraftpb::{ConfState, HardState};

    use super::*;
    use crate::api::{Get, Write};
    use crate::consensus::GroupLog;
    use crate::ids::{GroupId, NodeId, ReplicaId};
    use crate::meta::records::Table;
    use crate::partition::command::ReplicaState;
    use crate::partition::{Definition, Mood};

    const ROW: Bytes = Bytes::from_static(b"row");
    const NOW: Now = Now {
        mono_us: 0,
        wall_ms: 50_000,
    };

    /// A partition whose leader is alone, with an intent that is late from a moment on, ms.
    fn leader(late_from_ms: u64) -> (Partition, Group) {
        let conf = ConfState {
            voters: vec![1],
            ..Default::default()
        };
        let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
        let (id, replica) = (GroupId(5), ReplicaId(1));
        let mut group = Group::new(id, replica, log, BTreeMap::new(), 7, false, NOW).unwrap();
        group.campaign(NOW);
        let mut partition = Partition::new(ReplicaState::default());
        partition.serving = true;
        partition.definition = Some(Arc::new(Definition::of(Table::default())));
        let intent = Intent {
            late_from: Hybrid::from_wall(late_from_ms).0,
            ..Default::default()
        };
        partition.intents.load(ROW, intent);
        (partition, group)
    }

    fn forward(number: u64, operation: Operation) -> (Forward, ReplyTo) {
        let forward = Forward {
            id: RequestId { origin: 1, number },
            deadline: Hybrid::from_wall(NOW.wall_ms + 1_000).0,
            operation: Some(operation),
            ..Default::default()
        };
        let to = ReplyTo {
            node: NodeId(1),
            shard: 0,
            attempt: 0,
        };
        (forward, to)
    }

    fn write(partition: &mut Partition, number: u64, fx: &mut Effects) {
        let write = Write {
            row: ROW,
            ..Default::default()
        };
        let (forward, to) = forward(number, Operation::Write(write));
        partition.on_write(forward, to, Mood::default(), NOW, fx);
    }

    fn read(partition: &mut Partition, number: u64, fx: &mut Effects) {
        let get = Get {
            row: ROW,
            consistency: Consistency::Strong as i32,
            ..Default::default()
        };
        let (forward, to) = forward(number, Operation::Get(get));
        partition.read(forward, to, true, fx);
    }

    /// Questions, and whether the record was told to abort; how many conflicts there were, and how many reads of the item as it is.
    fn done(fx: &mut Effects) -> (Vec<(u64, bool)>, usize, usize) {
        let (mut asked, mut conflicts, mut reads) = (Vec::new(), 0, 0);
        for effect in fx.list.drain(..) {
            match effect {
                Effect::Ask { number, abort, .. } => asked.push((number, abort)),
                Effect::Reply(_, reply) => {
                    assert_eq!(reply.refusal, Some(Refusal::Conflict as i32));
                    conflicts += 1;
                }
                Effect::Read { .. } => reads += 1,
            }
        }
        (asked, conflicts, reads)
    }

    #[test]
    fn a_row_that_many_want_is_free_once_its_attempt_has_had_its_time() {
        let (mut partition, mut group) = leader(NOW.wall_ms - 1);
        let mut fx = Effects::default();
        write(&mut partition, 1, &mut fx);
        write(&mut partition, 2, &mut fx);
        read(&mut partition, 3, &mut fx);
        assert_eq!(done(&mut fx), (vec![(1, false)], 0, 0));
        partition.on_verdict(&mut group, &ROW, 1, Verdict::Open, NOW, &mut fx);
        assert_eq!(
            done(&mut fx),
            (vec![(2, true)], 0, 0),
            "all of them wait for it"
        );
        partition.on_verdict(&mut group, &ROW, 2, Verdict::Aborted, NOW, &mut fx);
        assert!(partition.ends.asking[&ROW].ending);
        // A record that another attempt has committed can't be told: so nobody waits any longer.
        let (mut partition, mut group) = leader(NOW.wall_ms - 1);
        write(&mut partition, 1, &mut fx);
        for number in [1, 2] {
            partition.on_verdict(&mut group, &ROW, number, Verdict::Open, NOW, &mut fx);
        }
        assert_eq!(done(&mut fx), (vec![(1, false), (2, true)], 1, 0));
    }

    #[test]
    fn a_row_is_read_while_the_record_of_its_late_attempt_takes_no_writes() {
        let (mut partition, mut group) = leader(NOW.wall_ms - 1);
        let mut fx = Effects::default();
        read(&mut partition, 1, &mut fx);
        for number in [1, 3] {
            assert_eq!(done(&mut fx), (vec![(number, false)], 0, 0));
            partition.on_verdict(&mut group, &ROW, number, Verdict::Open, NOW, &mut fx);
            assert_eq!(done(&mut fx), (vec![(number + 1, true)], 0, 1));
            read(&mut partition, number + 1, &mut fx);
            partition.on_verdict(&mut group, &ROW, number + 1, Verdict::Unknown, NOW, &mut fx);
        }
    }

    #[test]
    fn one_question_answers_all_that_wait_for_a_row() {
        let (mut partition, mut group) = leader(NOW.wall_ms + 1_000);
        let mut fx = Effects::default();
        for number in 1..=3 {
            write(&mut partition, number, &mut fx);
        }
        for number in 4..=5 {
            read(&mut partition, number, &mut fx);
        }
        assert_eq!(done(&mut fx), (vec![(1, false)], 0, 0));
        partition.on_verdict(&mut group, &ROW, 1, Verdict::Open, NOW, &mut fx);
        assert_eq!(
            done(&mut fx),
            (vec![(2, false)], 3, 0),
            "the reads came after the question"
        );
        partition.on_verdict(&mut group, &ROW, 2, Verdict::Open, NOW, &mut fx);
        assert_eq!(done(&mut fx), (Vec::new(), 0, 2));
        assert_eq!(partition.ends.len(), 0);
        assert!(partition.ends.asking.is_empty());
    }
}
