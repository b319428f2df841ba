//! A partition: a range of rows, replicated by one group; this is its state machine and what its leader does.
//!
//! ```text
//!   Forward(write) ─► known id? ─► latch of the row ─► Read(old record) ─► evaluate ─► propose (term, range version, stamp)
//!                        │                                                                  │ committed by a majority
//!                        └► the first answer again                    reply ◄─ apply (engine batch: row, change, id, state)
//!   Forward(read)  ─► lease? ─► Read ─► lease still? ─► reply
//!                        └ no ─► read-index by a majority ─► applied so far? ─► Read ─► reply
//! ```
//! Invariants:
//! - A leader evaluates only once it has applied an entry of its own term: then it has applied all that was ever acknowledged.
//! - Between the evaluation of a row and the application of its outcome no other write of the row is evaluated.
//! - What was decided under another term or range is not applied (`NotApplied`); what was decided past its deadline neither.
//! - A refusal that rests on what was read (a failed condition) is given like a strong read: only by a leader that still is one.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_model::encoding::record;

use self::collections::Collections;
use self::command::ReplicaState;
use self::deletes::Deletes;
use self::entries::EntriesAtWork;
use self::intents::{Ends, Intents};
use self::latch::Latches;
use self::replies::{misdated, refusal};
use self::requests::RequestTable;
use crate::api::{Consistency, Operation};
use crate::consensus::Group;
use crate::ids::GroupId;
use crate::mutants::{Mutant, active};
use crate::time::{EVENTUAL_US, Hybrid, HybridClock, Now};
use crate::wire::{Forward, ForwardReply, Refusal, RequestId};

mod apply;
pub mod collections;
pub mod command;
pub mod counts;
mod definition;
mod deletes;
mod effects;
mod entries;
pub mod evaluate;
pub mod feeds;
pub mod intents;
pub mod latch;
mod logging;
mod reads;
mod replies;
pub mod requests;
pub mod split;
mod writes;

pub use self::definition::Definition;
pub use self::effects::{Effect, Effects, ReadResult, ReplyTo};

/// Requests of one partition that are under way at its leader.
const REQUESTS_MAX: usize = 16_384;

/// Moods of the node that a leader heeds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mood {
    /// The disk is nearly full.
    pub refuse_writes: bool,
    /// The disk is so full that entries of partitions are not taken from their leaders either: they are as lost as on a bad network.
    pub refuse_entries: bool,
    /// This node's wall clock is far ahead of its peers'.
    pub clock_ahead: bool,
    /// So many requests a partition remembers at most; 0: the default.
    pub requests_max: usize,
}

#[derive(Debug)]
enum Stage {
    Queued,
    Evaluating,
    Proposed { term: u64, reply: ForwardReply },
}

#[derive(Debug)]
struct Writing {
    forward: Forward,
    to: ReplyTo,
    stage: Stage,
    /// When it came, monotonic µs.
    since: u64,
}

/// Something that may be answered only by who is still leader.
#[derive(Debug)]
enum Guarded {
    Read(Forward, ReplyTo),
    Reply(ForwardReply, ReplyTo),
}

#[derive(Debug)]
enum Reading {
    Evaluate {
        id: RequestId,
        generation: u64,
    },
    Leased {
        forward: Forward,
        to: ReplyTo,
        generation: u64,
    },
    Confirmed {
        forward: Forward,
        to: ReplyTo,
        generation: u64,
    },
}

#[derive(Debug)]
struct Confirming {
    guarded: Vec<Guarded>,
    asked_at: u64,
}

/// One replica of a partition.
#[derive(Debug)]
pub struct Partition {
    pub state: ReplicaState,
    pub requests: RequestTable,
    /// Leader that has applied an entry of its own term.
    serving: bool,
    /// Grows with each change of role or range.
    generation: u64,
    clock: HybridClock,
    latches: Latches,
    writes: BTreeMap<RequestId, Writing>,
    proposed: BTreeMap<u64, RequestId>,
    /// Requests that came before the leader served.
    waiting: Vec<(Forward, ReplyTo)>,
    reading: BTreeMap<u64, Reading>,
    unconfirmed: Vec<Guarded>,
    confirming: BTreeMap<u64, Confirming>,
    confirmed: Vec<(u64, Vec<Guarded>)>,
    entries: EntriesAtWork,
    pub intents: Intents,
    ends: Ends,
    deletes: Deletes,
    /// The table, as the metadata of revision `defined_at` have it; none for the entries of a global index.
    definition: Option<Arc<Definition>>,
    defined_at: u64,
    splits: split::Splits,
    /// Of the items of a table with local indexes.
    pub collections: Collections,
    /// Since they were last taken.
    pub not_applied: u64,
    pub duplicates: u64,
    pub misdated: u64,
    pub ids_full: u64,
}

/// A row's record: the item under the header that says when it was written.
pub(crate) fn record_of(stamp: Hybrid, item: &[u8]) -> Bytes {
    let record = record::Record {
        clock: stamp.0,
        origin: 0,
        tombstone: false,
        intent: false,
        siblings: false,
        expiry_s: None,
        payload: item,
    };
    let mut out = Vec::with_capacity(item.len() + 16);
    record.encode_into(&mut out);
    out.into()
}

/// A record that says that a row ended.
pub(crate) fn tombstone_of(stamp: Hybrid) -> Bytes {
    let record = record::Record {
        clock: stamp.0,
        origin: 0,
        tombstone: true,
        intent: false,
        siblings: false,
        expiry_s: None,
        payload: &[],
    };
    let mut out = Vec::new();
    record.encode_into(&mut out);
    out.into()
}

impl Partition {
    pub fn new(state: ReplicaState) -> Partition {
        Partition {
            state,
            requests: RequestTable::default(),
            serving: false,
            generation: 0,
            clock: HybridClock::default(),
            latches: Latches::default(),
            writes: BTreeMap::new(),
            proposed: BTreeMap::new(),
            waiting: Vec::new(),
            reading: BTreeMap::new(),
            unconfirmed: Vec::new(),
            confirming: BTreeMap::new(),
            confirmed: Vec::new(),
            entries: EntriesAtWork::default(),
            intents: Intents::default(),
            ends: Ends::default(),
            deletes: Deletes::default(),
            definition: None,
            defined_at: 0,
            splits: split::Splits::default(),
            collections: Collections::default(),
            not_applied: 0,
            duplicates: 0,
            misdated: 0,
            ids_full: 0,
        }
    }

    /// Leads and may serve.
    pub fn is_serving(&self) -> bool {
        self.serving
    }

    /// Requests under way.
    pub fn load(&self) -> usize {
        self.writes.len()
            + self.waiting.len()
            + self.reading.len()
            + self.unconfirmed.len()
            + self.entries.len()
            + self.ends.len()
    }

    /// Whether no request waits for anything, time included.
    pub fn is_idle(&self) -> bool {
        self.load() == 0
            && self.confirming.is_empty()
            && self.confirmed.is_empty()
            && self.splits.hopeful_until == 0
    }

    /// Learns what the metadata of a revision say of its table.
    pub fn define(&mut self, table: Option<&Arc<crate::meta::records::Table>>, revision: u64) {
        // One that has yet to be told its range is of no table that is known.
        if self.defined_at == revision || self.state.table == 0 {
            return;
        }
        self.defined_at = revision;
        let known = self
            .definition
            .as_ref()
            .map(|definition| &definition.record);
        if known.map(Arc::as_ptr) != table.map(Arc::as_ptr) {
            self.definition = table.map(|table| Arc::new(Definition::of(table.clone())));
        }
    }

    pub fn definition(&self) -> Option<&Arc<Definition>> {
        self.definition.as_ref()
    }

    // ---- requests ----

    /// Takes a request that was routed here.
    pub fn on_request(
        &mut self,
        group: &mut Group,
        forward: Forward,
        to: ReplyTo,
        mood: Mood,
        now: Now,
        fx: &mut Effects,
    ) {
        let strong = match &forward.operation {
            Some(Operation::Get(get)) => get.consistency() == Consistency::Strong,
            Some(Operation::Page(page)) => page.consistency() == Consistency::Strong,
            Some(Operation::Rows(rows)) => rows.consistency() == Consistency::Strong,
            Some(
                Operation::Write(_)
                | Operation::Entries(_)
                | Operation::Prepare(_)
                | Operation::Finish(_),
            ) => true,
            None => {
                return fx.reply(
                    to,
                    refusal(
                        &forward,
                        Refusal::Validation,
                        "an operation that this version does not know",
                    ),
                );
            }
        };
        if !self.holds(&forward) {
            return self.refuse_route(group, &forward, to, Refusal::StaleRoute, fx);
        }
        let fresh_at = group.fresh_at(now);
        if !strong && fresh_at > 0 && now.mono_us < fresh_at.saturating_add(EVENTUAL_US) {
            return self.read(forward, to, false, fx);
        }
        if self.waits_to_lead(group, mood, now) || self.waits_for_successor(group, mood, now) {
            self.waiting.push((forward, to));
            return;
        }
        if !group.may_propose() || mood.clock_ahead {
            return self.refuse_route(group, &forward, to, Refusal::NotLeader, fx);
        }
        if self.load() >= REQUESTS_MAX {
            return fx.reply(
                to,
                refusal(
                    &forward,
                    Refusal::Throttled,
                    "too many requests are under way in this partition",
                ),
            );
        }
        if !self.serving && !active(Mutant::EvaluatesBeforeOwnTerm) {
            self.waiting.push((forward, to));
            return;
        }
        match forward.operation {
            Some(
                Operation::Write(_)
                | Operation::Entries(_)
                | Operation::Prepare(_)
                | Operation::Finish(_),
            ) if self.is_splitting() => {
                self.waiting.push((forward, to));
            }
            Some(Operation::Write(_) | Operation::Prepare(_)) => {
                self.on_write(forward, to, mood, now, fx)
            }
            Some(Operation::Finish(_)) => self.on_finish(group, forward, to, now, fx),
            Some(Operation::Entries(_)) => self.on_entries(forward, to, mood, now, fx),
            _ if self.lease_until(group) > now.mono_us => self.read(forward, to, true, fx),
            _ => self.unconfirmed.push(Guarded::Read(forward, to)),
        }
    }

    fn holds(&self, forward: &Forward) -> bool {
        let range = match &forward.operation {
            Some(Operation::Write(write)) => self.state.holds(&write.row),
            Some(Operation::Prepare(prepare)) => self.state.holds(&prepare.write.row),
            Some(Operation::Finish(finish)) => self.state.holds(&finish.row),
            Some(Operation::Get(get)) => self.state.holds(&get.row),
            Some(Operation::Page(page)) => self.state.holds_range(&page.start, &page.end),
            Some(Operation::Entries(entries)) => {
                let first = entries.entries.first();
                first.is_some_and(|first| self.state.holds(&first.row))
            }
            // A change log is read by the name of its group, whatever the range is by now.
            Some(Operation::Rows(rows)) => return rows.group == self.state.group,
            None => false,
        };
        range && forward.range_version == self.state.range_version && !self.is_emptied()
    }

    fn refuse_route(
        &self,
        group: &Group,
        forward: &Forward,
        to: ReplyTo,
        why: Refusal,
        fx: &mut Effects,
    ) {
        let leader = group.leader().map_or(0, |(_, node)| node.0);
        fx.reply(
            to,
            ForwardReply {
                leader,
                range_version: self.state.range_version,
                records: self.records(why),
                ..refusal(forward, why, "")
            },
        );
    }

    /// Whether a read is for an evaluation: then the raw record is wanted.
    pub fn wants_record(&self, read: u64) -> bool {
        self.entries.is_read(read)
            || matches!(self.reading.get(&read), Some(Reading::Evaluate { .. }))
    }

    pub fn on_read(
        &mut self,
        group: &mut Group,
        read: u64,
        result: ReadResult,
        now: Now,
        fx: &mut Effects,
    ) {
        if self.entries.is_read(read) {
            let found = match result {
                ReadResult::Records(records) => Ok(records),
                ReadResult::Failed(words) | ReadResult::Invalid(words) => Err(words),
                ReadResult::Record(_) | ReadResult::Answer(_) => {
                    Err("another answer was due".into())
                }
            };
            return self.on_entries_read(group, read, found, now, fx);
        }
        match self.reading.remove(&read) {
            // A record that was read before this replica led again may be old, though the same request is under way again.
            Some(Reading::Evaluate { id, generation })
                if generation == self.generation || active(Mutant::CommitsDeposedCommand) =>
            {
                self.on_record(group, id, result, now, fx);
            }
            Some(Reading::Evaluate { .. }) => {}
            Some(Reading::Leased {
                forward,
                to,
                generation,
            }) => {
                let until = self.lease_until(group);
                let held = until > now.mono_us || active(Mutant::ServesAfterLease) && until > 0;
                if generation == self.generation && held {
                    fx.reply(to, self.read_reply(&forward, result));
                } else if generation == self.generation {
                    self.unconfirmed.push(Guarded::Read(forward, to));
                } else {
                    self.refuse_late(group, &forward, to, fx);
                }
            }
            Some(Reading::Confirmed {
                forward,
                to,
                generation,
            }) => {
                if generation == self.generation {
                    fx.reply(to, self.read_reply(&forward, result));
                } else {
                    self.refuse_late(group, &forward, to, fx);
                }
            }
            None => {}
        }
    }

    /// Notes how late it is by what was applied, so that a replica that leads one day goes on from there.
    pub fn hear_time(&mut self, now: Now) {
        self.clock.hear(Hybrid(self.state.stamp), now);
    }

    /// The partition's time, above all that it was before.
    fn stamp(&mut self, now: Now) -> Hybrid {
        self.clock.tick(Hybrid(self.state.stamp), now)
    }

    // ---- role ----

    /// The group's role or leader changed.
    pub fn on_turn(&mut self, group: &Group, fx: &mut Effects) {
        if group.is_leader() {
            return;
        }
        self.generation += 1;
        self.serving = false;
        let leader = group.leader().map_or(0, |(_, node)| node.0);
        let lost = |forward: &Forward, why| ForwardReply {
            leader,
            ..refusal(forward, why, "")
        };
        for (_, writing) in std::mem::take(&mut self.writes) {
            let uncertain = matches!(writing.stage, Stage::Proposed { .. });
            if active(Mutant::CommitsDeposedCommand) && matches!(writing.stage, Stage::Evaluating) {
                self.writes.insert(writing.forward.id, writing);
                continue;
            }
            let why = if uncertain {
                Refusal::Uncertain
            } else {
                Refusal::NotLeader
            };
            fx.reply(writing.to, lost(&writing.forward, why));
        }
        self.proposed.clear();
        self.latches.clear();
        self.splits.proposed = None;
        self.drop_entries(leader, fx);
        self.drop_ends(leader, fx);
        if leader > 0 {
            self.splits.hopeful_until = 0;
        }
        let waiting = match self.splits.hopeful_until {
            0 => std::mem::take(&mut self.waiting),
            _ => Vec::new(),
        };
        for (forward, to) in waiting {
            fx.reply(to, lost(&forward, Refusal::NotLeader));
        }
        let guarded = std::mem::take(&mut self.unconfirmed)
            .into_iter()
            .chain(
                std::mem::take(&mut self.confirming)
                    .into_values()
                    .flat_map(|c| c.guarded),
            )
            .chain(
                std::mem::take(&mut self.confirmed)
                    .into_iter()
                    .flat_map(|(_, guarded)| guarded),
            );
        for guarded in guarded {
            match guarded {
                Guarded::Read(forward, to) => fx.reply(to, lost(&forward, Refusal::NotLeader)),
                Guarded::Reply(reply, to) => {
                    let reply = ForwardReply {
                        refusal: Some(Refusal::NotLeader as i32),
                        leader,
                        item: None,
                        ..reply
                    };
                    fx.reply(to, reply);
                }
            }
        }
    }

    /// Requests that waited until the leader serves, unless it hands over: then they wait for the next.
    pub fn take_waiting(&mut self, group: &Group) -> Vec<(Forward, ReplyTo)> {
        if self.serving && !self.is_splitting() && !group.hands_over() {
            std::mem::take(&mut self.waiting)
        } else {
            Vec::new()
        }
    }

    /// Takes the place of what was there, after a snapshot was installed.
    pub fn restored(&mut self, state: ReplicaState, requests: RequestTable, intents: Intents) {
        self.generation += 1;
        self.state = state;
        self.requests = requests;
        self.intents = intents;
        self.splits = split::Splits::default();
        self.serving = false;
    }

    /// The group's id.
    pub fn group(&self) -> GroupId {
        self.state.group()
    }
}
