//! Driving the groups of a shard: from raft's ready to appends, applies and messages.

use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};

use super::io::{Lane, Output};
use super::metadata::{Metadata, Sends};
use super::piggyback::Answered;
use super::{RAFT_FRAME_BYTES, Shard};
use crate::consensus::{Group, GroupLog, Tick, Work, is_hand_over, is_vote};
use crate::ids::{GroupId, NodeId};
use crate::mutants::{Mutant, active};
use crate::partition::command::{Remembered, ReplicaState};
use crate::partition::requests::RequestTable;
use crate::partition::{Effects, Partition};
use crate::store::LogWrite;
use crate::time::{EVENTUAL_US, Now};
use crate::version;
use crate::wire::{RaftFrame, RaftMessage};

/// Partitions are asked so often whether they remember requests for nothing, and told to forget more than this part of the log that makes the
/// shard flush.
const FORGET_TICKS: u64 = 100;
const REMEMBERED_PART: usize = 2048;

/// That a replica has all that was committed is told to readers this often, µs; they go by it for [`EVENTUAL_US`].
const FRESH_AGAIN_US: u64 = EVENTUAL_US / 5;

/// What a group's log commands change.
#[derive(Debug)]
pub(super) enum Machine {
    Partition(Box<Partition>),
    Metadata(Box<Metadata>),
}

impl Machine {
    /// Whether nobody waits for anything here.
    fn is_idle(&self) -> bool {
        match self {
            Machine::Partition(partition) => partition.is_idle(),
            Machine::Metadata(metadata) => metadata.is_idle(),
        }
    }
}

/// One replica.
#[derive(Debug)]
pub(super) struct Replica {
    pub group: Group,
    pub machine: Machine,
    pub(super) eager: u32,
    /// A snapshot's append that waits for the installation: the log write.
    pub(super) installing: Option<LogWrite>,
    was_leader: bool,
    had_lease: bool,
    /// When its ticket was last published, and until when its lease was to hold then, µs.
    published: (u64, u64),
    /// The step in which it began to serve, or in which it last applied something while there were intents.
    guarded_at: Option<u64>,
    answered: Answered,
}

impl Replica {
    pub fn new(group: Group, machine: Machine) -> Replica {
        Replica {
            group,
            machine,
            eager: 0,
            installing: None,
            was_leader: false,
            had_lease: false,
            published: (0, 0),
            guarded_at: None,
            answered: Answered::default(),
        }
    }

    /// Whether only its leader, or a request, gives it something to do.
    pub(super) fn is_idle(&self) -> bool {
        self.eager == 0
            && self.installing.is_none()
            && self.guarded_at.is_none()
            && self.machine.is_idle()
    }

    /// A tick. True if there is something to do for the group now.
    pub(super) fn tick(&mut self, tick: Tick) -> bool {
        let now = tick.now;
        // Asked for only where it counts: of a group at rest as little as possible is looked at.
        let is_asked = tick.is_due() && self.group.is_leader();
        let is_idle = !is_asked || self.is_idle();
        if self.group.tick_or_rest(tick, is_idle) {
            return false;
        }
        if self.eager > 0 {
            self.eager -= 1;
            if self.group.leader().is_none() {
                self.group.campaign(now);
            } else {
                self.eager = 0;
            }
        }
        // Most groups have nothing to do at most ticks.
        self.group.has_work()
            || self.partition().is_some_and(|p| p.load() > 0)
            || self.lease_ran_out(now)
            || self.guarded_at.is_some()
    }

    pub fn state(&self) -> &ReplicaState {
        match &self.machine {
            Machine::Partition(partition) => &partition.state,
            Machine::Metadata(metadata) => &metadata.replica,
        }
    }

    /// A heartbeat or its answer changed nothing else: whether readers have to know of it now.
    pub(super) fn is_to_publish(&self, now: Now) -> bool {
        let (at_us, until_us) = self.published;
        now.mono_us >= at_us + FRESH_AGAIN_US || self.group.lease_until() > until_us
    }

    /// The lease that was published has ended meanwhile.
    fn lease_ran_out(&self, now: Now) -> bool {
        self.had_lease && self.group.lease_until() <= now.mono_us
    }

    pub fn partition(&self) -> Option<&Partition> {
        match &self.machine {
            Machine::Partition(partition) => Some(partition),
            Machine::Metadata(_) => None,
        }
    }

    pub fn partition_mut(&mut self) -> Option<&mut Partition> {
        match &mut self.machine {
            Machine::Partition(partition) => Some(partition),
            Machine::Metadata(_) => None,
        }
    }

    pub fn metadata(&self) -> Option<&Metadata> {
        match &self.machine {
            Machine::Metadata(metadata) => Some(metadata),
            Machine::Partition(_) => None,
        }
    }
}

impl Shard {
    pub(super) fn with_partition(
        &mut self,
        id: GroupId,
        act: impl FnOnce(&mut Partition, &mut Group, Now, &mut Effects),
    ) {
        let mut fx = Effects {
            next_read: self.next_read,
            ..Effects::default()
        };
        let Some(Replica {
            group,
            machine: Machine::Partition(partition),
            ..
        }) = self.replicas.get_mut(&id)
        else {
            return;
        };
        act(partition, group, self.now, &mut fx);
        self.dirty.insert(id);
        self.realise(id, fx);
    }

    pub(super) fn with_metadata(
        &mut self,
        act: impl FnOnce(&mut Metadata, &mut Group, &mut Sends),
    ) {
        let mut sends = Vec::new();
        let Some(Replica {
            group,
            machine: Machine::Metadata(metadata),
            ..
        }) = self.replicas.get_mut(&GroupId::META)
        else {
            return;
        };
        act(metadata, group, &mut sends);
        self.dirty.insert(GroupId::META);
        self.send_all(sends);
    }

    pub(super) fn on_raft(&mut self, from: NodeId, mut message: RaftMessage) {
        let id = message.group;
        if !self.takes_part(id) {
            self.counts.votes_held += u64::from(is_vote(message.message.get_msg_type()));
            return;
        }
        if !self.replicas.contains_key(&id) && !self.meet_metadata(&message) {
            return self.keep_early(from, message);
        }
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        if replica.group.replica.0 != message.message.to {
            return;
        }
        if message.message.get_msg_type() == MessageType::MsgSnapshot {
            // Snapshots come in chunks.
            return;
        }
        if self.mood.refuse_entries && id != GroupId::META && brings_entries(&message) {
            return;
        }
        if replica.group.has_forgotten(&message.message) {
            let why = format!(
                "the log of replica {} of group {id} has lost entries that its leader counts on",
                replica.group.replica
            );
            // The register refuses an old copy of a disk. A leader of the metadata may be quicker than its answer, and the node's end is the same.
            let fatal = match self.registered {
                true => super::Fatal::Inconsistent(why),
                false => super::Fatal::DiskRolledBack(format!("{why}: it is an old copy")),
            };
            self.out.push(Output::Fatal(fatal));
            return;
        }
        self.counts.votes_held +=
            u64::from(is_vote(message.message.get_msg_type()) && replica.group.is_silent(self.now));
        replica.group.rouse(self.ticks);
        detach(message.message.mut_entries());
        let is_handed_over = is_hand_over(&message.message);
        replica.group.step(from, message, self.now);
        // It takes a few syncs: requests that were sent away would come back later than that.
        if is_handed_over
            && replica.group.leader().is_none()
            && let Some(partition) = replica.partition_mut()
        {
            partition.hope(self.now);
        }
        self.dirty.insert(id);
    }

    // ---- the ready loop ----

    /// Takes what a group has to do until there is nothing left.
    pub(super) fn drive(&mut self, id: GroupId) {
        // The metadata's leader does something at each tick, mostly without their log.
        if let Some(replica) = self.replicas.get_mut(&id)
            && id != GroupId::META
        {
            replica.group.rouse(self.ticks);
            self.rounds.is_stale = true;
        }
        self.rounds.awake.insert(id);
        while let Some(replica) = self.replicas.get_mut(&id) {
            let Some(work) = replica.group.ready(self.append + 1) else {
                break;
            };
            self.work(id, work);
        }
        self.work_tail(id);
        self.with_partition_if(id);
        self.work_feeds(id);
        self.publish_ticket(id);
    }

    /// Lets a partition ask for confirmations and serve what had to wait; its effects may make the group dirty again.
    fn with_partition_if(&mut self, id: GroupId) {
        let Some(Replica {
            group,
            machine: Machine::Partition(partition),
            ..
        }) = self.replicas.get_mut(&id)
        else {
            return;
        };
        let mut fx = Effects {
            next_read: self.next_read,
            ..Effects::default()
        };
        let before = fx.next_read;
        partition.confirm(group, self.now, &mut fx);
        partition.end_hope(group, self.now, &mut fx);
        self.counts.read_indexes += fx.next_read - before;
        let asked = fx.next_read != before;
        let waiting = partition.take_waiting(group);
        let mood = self.mood;
        let again = asked || !waiting.is_empty();
        for (forward, to) in waiting {
            partition.on_request(group, forward, to, mood, self.now, &mut fx);
        }
        self.realise(id, fx);
        if again {
            self.dirty.insert(id);
        }
    }

    fn work(&mut self, id: GroupId, work: Work) {
        let Work {
            messages,
            entries,
            hard_state,
            sync,
            committed,
            snapshot,
            reads,
            turned,
        } = work;
        if turned {
            self.on_turn(id);
        }
        self.send_raft(id, messages);
        let Some(replica) = self.replicas.get(&id) else {
            return;
        };
        let name = replica.group.replica;
        if snapshot.is_some() {
            self.install(id, hard_state);
        } else if !entries.is_empty() || hard_state.is_some() {
            self.log_came += entries.iter().map(GroupLog::size).sum::<usize>();
            self.writes.push(LogWrite {
                replica: name,
                entries,
                hard_state,
                ..Default::default()
            });
            self.wrote.insert(id);
            self.sync |= sync;
        }
        self.apply(id, &committed);
        for (context, index) in reads {
            self.with_partition(id, |partition, _, _, fx| {
                partition.on_confirmed(context, index, fx)
            });
        }
    }

    fn on_turn(&mut self, id: GroupId) {
        let mut fx = Effects {
            next_read: self.next_read,
            ..Effects::default()
        };
        let mut sends = Vec::new();
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        let leads = replica.group.is_leader();
        if leads && !replica.was_leader {
            self.counts.elections += 1;
        }
        replica.was_leader = leads;
        match &mut replica.machine {
            Machine::Partition(partition) => partition.on_turn(&replica.group, &mut fx),
            Machine::Metadata(metadata) => metadata.on_turn(&replica.group, &mut sends),
        }
        let leader = replica.group.leader().map(|(_, node)| node);
        if let Some(ticket) = self.view.ticket(id) {
            ticket.turn();
            ticket.set_leader(leader);
        }
        if id == GroupId::META && leader.is_some() {
            self.meta_hint = leader;
            self.publish_meta_leader(leader);
        }
        self.realise(id, fx);
        self.send_all(sends);
    }

    fn apply(&mut self, id: GroupId, committed: &[Entry]) {
        if committed.is_empty() {
            return;
        }
        self.counts.applied += committed.len() as u64;
        let mut fx = Effects {
            next_read: self.next_read,
            ..Effects::default()
        };
        let mut sends = Vec::new();
        let mut changed = false;
        let mut began = false;
        let mut raised = version::FIRST;
        let steps = self.steps;
        let Some(Replica {
            group,
            machine,
            guarded_at,
            ..
        }) = self.replicas.get_mut(&id)
        else {
            return;
        };
        match machine {
            Machine::Partition(partition) => {
                let served = partition.is_serving();
                let had_intents = partition.has_intents();
                partition.apply(group, committed, &mut fx);
                partition.hear_time(self.now);
                // What was applied is in the engine only once the outputs of this step are executed, and a ticket is at once.
                if had_intents || partition.has_intents() || partition.is_serving() != served {
                    *guarded_at = Some(steps);
                }
                // Duplicates that were answered without the log since the last time are among them.
                self.counts.not_applied += std::mem::take(&mut partition.not_applied);
                self.counts.duplicate_requests += std::mem::take(&mut partition.duplicates);
                self.counts.misdated += std::mem::take(&mut partition.misdated);
                self.counts.ids_full += std::mem::take(&mut partition.ids_full);
                began = partition.is_serving() && !served;
            }
            Machine::Metadata(metadata) => {
                changed = metadata.apply(group, committed, &mut fx.batch, self.now, &mut sends);
                raised = metadata.state.cluster.cluster_version;
                #[cfg(feature = "next")]
                {
                    self.counts.next_commands += std::mem::take(&mut metadata.next_commands);
                }
            }
        }
        self.tails.keep(id, committed, &mut fx.batch);
        // Before what was applied: it may be of the new version already.
        self.learn_version(raised);
        let born = std::mem::take(&mut fx.born);
        self.realise(id, fx);
        self.send_all(sends);
        if !born.is_empty() {
            self.on_births(id, born);
        }
        if changed {
            self.publish_own_metadata();
        }
        if began {
            self.report_lead(id);
        }
        if active(Mutant::TruncatesAboveFlushed) {
            let index = committed.last().map_or(0, |e| e.index);
            self.truncate(id, index);
        }
    }

    pub(super) fn on_appended(&mut self, number: u64) {
        let later = self.awaiting.split_off(&(number + 1));
        let done = std::mem::replace(&mut self.awaiting, later);
        for id in done
            .into_values()
            .flatten()
            .collect::<std::collections::BTreeSet<_>>()
        {
            let Some(replica) = self.replicas.get_mut(&id) else {
                continue;
            };
            let messages = replica.group.persisted(number);
            self.send_raft(id, messages);
            self.dirty.insert(id);
        }
        self.release_births(number);
        self.finish_leaving(number);
    }

    pub(super) fn send_raft(&mut self, id: GroupId, messages: Vec<Message>) {
        let now = self.now;
        for mut message in messages {
            let Some(replica) = self.replicas.get_mut(&id) else {
                return;
            };
            let Some(to) = replica.group.node_of(&message) else {
                continue;
            };
            if message.get_msg_type() == MessageType::MsgHeartbeat {
                message.index = replica.group.committed();
            }
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.send_snapshot(id, message, to);
                continue;
            }
            let (sent_at, echo) = replica.group.stamps(&message, now);
            // What the metadata group commits, all nodes act on.
            if !replica.answered.is_news(&message) && id != GroupId::META {
                let stamps = (sent_at, echo);
                self.piggyback.wait(to, id, message, stamps, now);
                continue;
            }
            if message.get_msg_type() == MessageType::MsgAppend {
                self.piggyback.forget(to, id);
            }
            let frame = self
                .frames
                .entry(to)
                .or_insert_with(|| RaftFrame::new(now.wall_ms));
            frame.push(id, sent_at, echo, &message);
            if frame.len() >= RAFT_FRAME_BYTES {
                if let Some(full) = self.frames.remove(&to) {
                    self.out.push(Output::Send {
                        to,
                        lane: Lane::Small,
                        frame: full.finish(self.version),
                    });
                }
            }
        }
    }

    /// Publishes what readers outside the shard may rely on.
    pub(super) fn publish_ticket(&mut self, id: GroupId) {
        let unfed = self.is_unfed(id);
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        let Some(partition) = replica.partition() else {
            return;
        };
        let Some(ticket) = self.view.ticket(id) else {
            return;
        };
        let until = if partition.is_serving() || active(Mutant::EvaluatesBeforeOwnTerm) {
            partition.lease_until(&replica.group)
        } else {
            0
        };
        let guarded = partition.has_intents() || replica.guarded_at == Some(self.steps);
        ticket.set_guarded(guarded);
        ticket.set_unfed(unfed);
        // Who has yet to hear that a table was deleted must not find it empty: there may be another of its name.
        ticket.set_range(match partition.is_emptied() {
            true => 0,
            false => partition.state.range_version,
        });
        ticket.set_lease(until.max(replica.group.borrowed_until()));
        ticket.set_fresh(replica.group.fresh_at(self.now));
        if !guarded {
            replica.guarded_at = None;
        }
        let held = until > self.now.mono_us;
        if replica.had_lease && !held {
            self.counts.expired_leases += 1;
        }
        replica.had_lease = held;
        replica.published = (self.now.mono_us, until);
    }

    /// Has partitions that nobody writes to any more forget the last requests.
    pub(super) fn forget_requests(&mut self) {
        if !self.ticks.is_multiple_of(FORGET_TICKS) {
            return;
        }
        let bytes = self.flush_limit() / REMEMBERED_PART;
        for (id, replica) in &mut self.replicas {
            let Replica { group, machine, .. } = replica;
            if let Machine::Partition(partition) = machine
                && partition.is_serving()
                && partition.forget_requests(group, bytes, self.now)
            {
                self.dirty.insert(*id);
            }
        }
    }

    // ---- snapshots ----

    /// Gives leadership of every group to someone else.
    pub(super) fn hand_over(&mut self) {
        let ids: Vec<GroupId> = self.replicas.keys().copied().collect();
        for id in ids {
            let Some(replica) = self.replicas.get_mut(&id) else {
                continue;
            };
            if let Some(to) = replica.group.best_successor() {
                replica.group.transfer(to);
                self.dirty.insert(id);
            }
        }
    }
}

/// The request ids of rows by their numbers.
pub(super) fn requests_of_rows(rows: Vec<(u64, Remembered)>) -> RequestTable {
    let mut table = RequestTable::default();
    for (number, remembered) in rows {
        table.load(number, remembered);
    }
    table
}

/// Gives entries that came in a frame bytes of their own. They stay in memory for long, and would keep all of it there, with what was for others.
/// One that is as large as a frame had one to itself.
fn detach(entries: &mut [Entry]) {
    for entry in entries {
        if entry.data.len() < RAFT_FRAME_BYTES {
            entry.data = Bytes::copy_from_slice(&entry.data);
        }
    }
}

/// Whether a leader wants entries to be kept here.
fn brings_entries(message: &RaftMessage) -> bool {
    message.message.get_msg_type() == MessageType::MsgAppend
        && !message.message.get_entries().is_empty()
}
