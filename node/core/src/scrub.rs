//! Compares the replicas of the groups that a reactor leads, as CockroachDB's consistency checker
//! does. See `docs/architecture/corruption.md`.
//!
//! ```text
//!   leader ── Checksum command with a cursor ──► every replica hashes the next rows at that entry
//!      ▲                                                       │
//!      └── compare, pause, next cursor ◄── ChecksumResponse ◄──┘
//! ```
//! The cursor and the results are part of the replica's state, so a new leader continues the pass.
//! The metadata leader learns the results from the reports.
//!
//! Invariants:
//! - A replica counts as wrong only if it differs twice from a majority of the voters.
//! - A replica that does not respond is unverified, never correct.

use std::collections::{BTreeMap, BTreeSet};

use raft::eraftpb::Entry;

use crate::context::Context;
use crate::context::io::{Lane, Output};
use crate::context::replicas::Replicas;
use crate::context::tick_sets::poll_ticks;
use crate::ids::{GroupId, ReplicaId};
use crate::meta::records::GroupRecord;
use crate::meta::scrub::{Checksum, ChecksumResponse, Scrub, ScrubCursor, ScrubState};
use crate::mutants::{Mutant, active};
use crate::partition::command::{Command, CommandKind, replica_ranges};
use crate::read::ChecksumRequest;
use crate::store::{ColumnFamily, KeyRange};
use crate::time::TICK_US;
use crate::wire::{PeerMessage, Target};

/// How long a leader waits for the checksums of a step, in µs.
const STEP_TIMEOUT_US: u64 = 10_000_000;
/// A step is repeated this often for a voter that seems alive but does not respond.
const RETRIES: u32 = 2;
/// The longest pause after a step, in µs. The step may have waited for a failed node.
const PAUSE_MAX_US: u64 = 2_000_000;
/// The maximum number of checksums that a reactor computes at a time.
const RUNNING_MAX: usize = 16;
/// A replica reads no more than this in one step, whatever the command says, in bytes.
const STEP_BYTES_MAX: u64 = 64 << 20;

/// A step that this reactor has proposed.
#[derive(Debug)]
struct Step {
    group: GroupId,
    /// The index and the term of its entry.
    entry: (u64, u64),
    state: ScrubState,
    began_us: u64,
    voters: Vec<u64>,
    /// The voters that seemed alive, and that have not responded yet.
    awaited: BTreeSet<u64>,
    checksums: BTreeMap<u64, Checksum>,
}

/// What the checksums of a step show.
#[derive(Debug, PartialEq)]
enum Comparison {
    Equal,
    /// These replicas differ from a majority.
    Outliers(BTreeSet<u64>),
    NoMajority,
}

impl Step {
    /// Returns the most common checksum.
    fn commonest(&self) -> Option<&Checksum> {
        let all = || self.checksums.values();
        all().max_by_key(|one| all().filter(|other| other == one).count())
    }

    fn compare(&self, leader: u64) -> Comparison {
        let reference = if active(Mutant::ScrubTrustsLeader) {
            self.checksums.get(&leader)
        } else {
            self.commonest()
        };
        let differing = self.checksums.iter().filter(|it| Some(it.1) != reference);
        let outliers: BTreeSet<u64> = differing.map(|(replica, _)| *replica).collect();
        let agreeing = self.checksums.len() - outliers.len();
        if outliers.is_empty() {
            Comparison::Equal
        } else if agreeing > self.voters.len() / 2 || active(Mutant::ScrubTrustsLeader) {
            Comparison::Outliers(outliers)
        } else {
            Comparison::NoMajority
        }
    }
}

/// A reactor's part in the scrub. It leads one step at a time.
#[derive(Debug, Default)]
pub(crate) struct Scrubber {
    step: Option<Step>,
    /// The group in progress, the term in which this reactor leads it, and its next state.
    next: Option<(GroupId, u64, ScrubState)>,
    /// The result of the previous attempt of the step, if the replicas differed.
    previous: Option<Comparison>,
    retries: u32,
    /// The last command of the group that was finished last: the group and the index.
    finished: Option<(GroupId, u64)>,
    /// When the next step may begin, in monotonic µs.
    resumes_us: u64,
    /// The groups whose checksum is being computed here.
    running: BTreeSet<GroupId>,
    /// The pass, the group and the position of the next read of the leaderless replicas.
    leaderless: (u64, u64, ScrubCursor),
    /// When the running read of a leaderless replica began, in monotonic µs.
    leaderless_began_us: Option<u64>,
}

/// Returns whether a log entry holds a `Checksum` command.
pub(crate) fn is_checksum(entry: &Entry) -> bool {
    Command::is_checksum(&entry.data)
}

impl Scrubber {
    pub fn tick(&mut self, cx: &mut Context) {
        let view = cx.view.clone();
        let Some(scrub) = view.state.running_scrub() else {
            (self.step, self.next) = (None, None);
            return;
        };
        if let Some(step) = &self.step {
            if !leads(&cx.replicas, step.group, step.entry.1) || step.state.pass != scrub.pass {
                self.step = None;
            } else if cx.now.mono_us >= step.began_us + STEP_TIMEOUT_US {
                self.end_step(cx);
            }
        }
        let is_busy = self.step.is_some() || self.leaderless_began_us.is_some();
        if is_busy || cx.now.mono_us < self.resumes_us {
            return;
        }
        let is_current = |(id, term, state): &(_, _, ScrubState)| {
            leads(&cx.replicas, *id, *term) && state.pass == scrub.pass
        };
        if !self.next.as_ref().is_some_and(is_current) {
            (self.next, self.previous, self.retries) = (self.choose_group(cx, scrub), None, 0);
        }
        if self.next.is_some() {
            self.propose(cx)
        } else {
            // Finding no group has taken a pass over all replicas.
            self.resumes_us = cx.now.mono_us + (poll_ticks(cx.replicas.len()) - 1) * TICK_US;
            self.read_leaderless(cx, scrub)
        }
    }

    fn choose_group(&self, cx: &Context, scrub: &Scrub) -> Option<(GroupId, u64, ScrubState)> {
        // The groups before the last finished one are usually done.
        let last = self.finished.map_or(GroupId::META, |(id, _)| id);
        let mut replicas = cx.replicas.range(last..).chain(cx.replicas.range(..last));
        replicas.find_map(|(id, replica)| {
            let (group, state) = (&replica.group, replica.state());
            let is_finishing = |(done, index)| done == *id && state.applied_index < index;
            let known = state.scrub.as_deref().filter(|it| it.pass >= scrub.pass);
            // Until a new leader has applied an entry of its term, its state may be old.
            let is_due = group.may_propose()
                && state.applied_term == group.term()
                && !self.finished.is_some_and(is_finishing)
                && known.is_none_or(|known| known.pass == scrub.pass && known.cursor.is_some())
                && scrub.covers(&cx.view.state, cx.view.group(*id)?);
            let first = || ScrubState {
                pass: scrub.pass,
                cursor: Some(ScrubCursor::default()),
                step_bytes: cx.config.tuning.scrub_step_bytes,
                ..ScrubState::default()
            };
            is_due.then(|| (*id, group.term(), known.cloned().unwrap_or_else(first)))
        })
    }

    fn propose(&mut self, cx: &mut Context) {
        let Some((id, _, state)) = self.next.clone() else {
            return;
        };
        let Some(group) = cx.replicas.get_mut(&id).map(|replica| &mut replica.group) else {
            return;
        };
        let Some(entry) = group.propose(Command::checksum(state.clone()).encode_entry()) else {
            return;
        };
        cx.due.dirty.insert(id);
        self.next = None;
        if state.cursor.is_none() {
            self.finished = Some((id, entry.0));
            return;
        }
        let voters = group.voters().to_vec();
        let is_alive = |voter: &u64| group.is_caught_up(ReplicaId(*voter), cx.now);
        self.step = Some(Step {
            group: id,
            entry,
            state,
            began_us: cx.now.mono_us,
            awaited: voters.iter().copied().filter(is_alive).collect(),
            voters,
            checksums: BTreeMap::new(),
        });
    }

    /// Starts the checksum of a replica whose last applied entry is a `Checksum` command. The
    /// engine has no later change of the replica at this point in the outputs.
    pub fn on_applied(&mut self, cx: &mut Context, id: GroupId, entry: &Entry) {
        let Some(replica) = cx.replicas.get(&id) else {
            return;
        };
        let Some(CommandKind::Checksum(state)) =
            Command::decode_entry(&entry.data).and_then(|c| c.kind)
        else {
            return;
        };
        // No leader waits for an entry that is being replayed.
        let is_awaited = replica.group.leader().is_some() && entry.term == replica.group.term();
        if let Some(from) = state.cursor.filter(|_| is_awaited)
            && self.running.len() < RUNNING_MAX
            && self.running.insert(id)
        {
            let request = ChecksumRequest {
                ranges: replica_ranges(replica.state()),
                from,
                max_bytes: state.step_bytes.min(STEP_BYTES_MAX),
            };
            cx.outbox.push(Output::Checksum {
                group: id,
                index: entry.index,
                request,
            });
        }
    }

    /// Handles the result of an [`Output::Checksum`].
    pub fn on_computed(
        &mut self,
        cx: &mut Context,
        id: GroupId,
        index: u64,
        checksum: Option<Checksum>,
    ) {
        cx.counts.scrubbed_bytes += checksum.as_ref().map_or(0, |it| it.bytes);
        if index == 0 {
            return self.on_leaderless_read(cx, id, checksum);
        }
        self.running.remove(&id);
        let group = cx.replicas.get(&id).map(|replica| &replica.group);
        if let Some((replica, (_, node))) = group.and_then(|it| Some((it.replica, it.leader()?))) {
            let response = PeerMessage::ChecksumResponse(ChecksumResponse {
                group: id.0,
                index,
                replica: replica.0,
                checksum,
            });
            cx.send(node, Target::Group(id), Lane::Small, response);
        }
    }

    pub fn on_response(&mut self, cx: &mut Context, response: ChecksumResponse) {
        let is_for = |step: &&mut Step| {
            (step.group.0, step.entry.0) == (response.group, response.index)
                && step.voters.contains(&response.replica)
        };
        let Some(step) = self.step.as_mut().filter(is_for) else {
            return;
        };
        step.awaited.remove(&response.replica);
        step.checksums
            .extend(response.checksum.map(|it| (response.replica, it)));
        if step.awaited.is_empty() {
            self.end_step(cx);
            // The last command needs no pause, and the pass should not wait a tick for each group.
            if self
                .next
                .as_ref()
                .is_some_and(|next| next.2.cursor.is_none())
            {
                self.propose(cx);
            }
        }
    }

    /// Decides from the checksums that have arrived whether to repeat the step or to continue.
    fn end_step(&mut self, cx: &mut Context) {
        let Some(step) = self.step.take() else { return };
        // Every replica does the work, and each node follows as many leaders.
        self.pause(cx, step.began_us, step.voters.len() as u64);
        let Some(group) = cx.replicas.get(&step.group).map(|replica| &replica.group) else {
            return;
        };
        let mut state = step.state.clone();
        let comparison = step.compare(group.replica.0);
        let is_complete = step.checksums.len() == step.voters.len();
        let may_be_late = !step.awaited.is_empty() || !is_complete && !state.is_unverified;
        let is_settled = match (comparison, self.previous.take()) {
            (Comparison::Equal, _) if may_be_late && self.retries < RETRIES => {
                self.retries += 1;
                false
            }
            (Comparison::Equal, _) => true,
            (Comparison::Outliers(now), Some(Comparison::Outliers(before))) if now == before => {
                let nodes = now
                    .iter()
                    .filter_map(|it| group.members().get(&ReplicaId(*it)));
                state.wrong_nodes.extend(nodes.map(|node| node.0));
                state.wrong_nodes.sort_unstable();
                state.wrong_nodes.dedup();
                true
            }
            (Comparison::NoMajority, Some(Comparison::NoMajority)) => {
                state.is_inconsistent = true;
                true
            }
            (differs, _) => {
                self.previous = Some(differs);
                false
            }
        };
        if is_settled {
            self.retries = 0;
            state.is_unverified |= !is_complete && !active(Mutant::ScrubTrustsSilence);
            state.cursor = step.commonest().and_then(|it| it.next.clone());
            state.done_bytes += step.commonest().map_or(0, |it| it.bytes);
        }
        self.next = Some((step.group, step.entry.1, state));
    }

    /// Pauses for so long that `steps` such steps at a time take the background share.
    fn pause(&mut self, cx: &Context, began_us: u64, steps: u64) {
        let share = u64::from(cx.admission.background.share_percent().max(1));
        let busy_us = cx.now.mono_us - began_us;
        let pause_us = (busy_us * steps * 100 / share).saturating_sub(busy_us);
        self.resumes_us = cx.now.mono_us + pause_us.min(PAUSE_MAX_US);
    }

    /// Reads the next rows of the leaderless replicas, so that the engine verifies their blocks.
    /// Such replicas have no common log, and their repair compares them.
    fn read_leaderless(&mut self, cx: &mut Context, scrub: &Scrub) {
        if cx.leaderless_scrub_pass == scrub.pass {
            return;
        }
        if self.leaderless.0 != scrub.pass {
            self.leaderless = (scrub.pass, 0, ScrubCursor::default());
        }
        let is_due = |group: &&GroupRecord| {
            group.id >= self.leaderless.1
                && group.replica_on(cx.config.node).is_some()
                && cx.owns(group.home())
                && scrub.covers(&cx.view.state, group)
        };
        let Some(group) = cx.view.leaderless.iter().map(|it| &**it).find(is_due) else {
            cx.leaderless_scrub_pass = scrub.pass;
            return;
        };
        if group.id != self.leaderless.1 {
            self.leaderless = (scrub.pass, group.id, ScrubCursor::default());
        }
        let request = ChecksumRequest {
            ranges: vec![KeyRange {
                column_family: ColumnFamily::Data,
                start: group.start.clone(),
                end: group.end.clone(),
            }],
            from: self.leaderless.2.clone(),
            max_bytes: cx.config.tuning.scrub_step_bytes,
        };
        self.leaderless_began_us = Some(cx.now.mono_us);
        cx.outbox.outputs.push(Output::Checksum {
            group: group.group(),
            index: 0,
            request,
        });
    }

    fn on_leaderless_read(&mut self, cx: &Context, id: GroupId, checksum: Option<Checksum>) {
        if let Some(began_us) = self.leaderless_began_us.take() {
            self.pause(cx, began_us, 1);
        }
        (self.leaderless.1, self.leaderless.2) = match checksum.and_then(|it| it.next) {
            Some(next) => (id.0, next),
            None => (id.0 + 1, ScrubCursor::default()),
        };
    }
}

fn leads(replicas: &Replicas, id: GroupId, term: u64) -> bool {
    let replica = replicas.get(&id);
    replica.is_some_and(|replica| replica.group.is_leader() && replica.group.term() == term)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory::MemoryStore;
    use crate::store::{Batch, Store as _};

    /// Returns the checksums of all steps over two column families with these rows each.
    fn steps(rows: &[(&'static str, &'static str)], max_bytes: u64) -> Vec<Checksum> {
        let (store, mut batch) = (MemoryStore::default(), Batch::default());
        let ranges = [ColumnFamily::Data, ColumnFamily::State].map(|column_family| {
            for (key, value) in rows {
                batch.put(column_family, *key, *value);
            }
            KeyRange {
                column_family,
                start: "a".into(),
                end: "x".into(),
            }
        });
        store.write(&batch).unwrap();
        let run = |from: ScrubCursor| {
            let ranges = ranges.to_vec();
            let request = ChecksumRequest {
                ranges,
                from,
                max_bytes,
            };
            request.run(&store).unwrap()
        };
        let first = run(ScrubCursor::default());
        std::iter::successors(Some(first), |last| last.next.clone().map(run)).collect()
    }

    #[test]
    fn steps_read_each_row_of_the_ranges_once() {
        let rows = [("a", "1"), ("b", "2"), ("c", "3"), ("x", "outside")];
        let bytes = |max| Vec::from_iter(steps(&rows, max).iter().map(|step| step.bytes));
        assert_eq!(bytes(100), [12]);
        assert_eq!(bytes(4), [4, 4, 4, 0]);
    }

    #[test]
    fn the_boundary_between_a_key_and_its_value_counts() {
        assert_ne!(steps(&[("ab", "c")], 100), steps(&[("a", "bc")], 100));
    }

    #[test]
    fn only_a_majority_of_all_voters_makes_a_replica_wrong() {
        let compare = |voters: u64, crcs: &[u32]| {
            let checksums = crcs.iter().map(|&crc| Checksum {
                crc,
                ..Checksum::default()
            });
            let step = Step {
                group: GroupId(2),
                entry: (1, 1),
                state: ScrubState::default(),
                began_us: 0,
                voters: (1..=voters).collect(),
                awaited: BTreeSet::new(),
                checksums: (1..).zip(checksums).collect(),
            };
            step.compare(1)
        };
        assert_eq!(compare(3, &[7, 7]), Comparison::Equal);
        assert_eq!(compare(3, &[8, 7, 7]), Comparison::Outliers([1].into()));
        assert_eq!(compare(3, &[8, 7]), Comparison::NoMajority);
        assert_eq!(compare(3, &[7, 8, 9]), Comparison::NoMajority);
        assert_eq!(compare(5, &[7, 7, 8]), Comparison::NoMajority);
    }
}
