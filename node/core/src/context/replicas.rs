//! The local replicas. Each is a Raft group with a partition or the metadata as its state machine.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use super::Context;
use super::io::{Fatal, Output};
use super::piggyback::AcknowledgedIndex;
use super::tick_sets::Place;
use crate::consensus::{GroupLog, RaftGroup, Tick};
use crate::events::{LeaderHistory, Reason};
use crate::health::Standing;
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::meta::MetaState;
use crate::meta_replica::{Metadata, Sends};
use crate::mutants::{Mutant, active};
use crate::partition::Partition;
use crate::partition::command::ReplicaState;
use crate::store::LogWrite;
use crate::time::{Now, STALENESS_MAX_US};

/// How often a replica publishes that it has all committed entries, in µs. Readers rely on that for
/// [`STALENESS_MAX_US`].
const FRESHNESS_INTERVAL_US: u64 = STALENESS_MAX_US / 5;

/// The state machine to which a group's log is applied.
#[derive(Debug)]
pub enum StateMachine {
    Partition(Box<Partition>),
    Metadata(Box<Metadata>),
}

impl StateMachine {
    /// Whether no request is waiting.
    fn is_idle(&self) -> bool {
        match self {
            StateMachine::Partition(partition) => partition.is_idle(),
            StateMachine::Metadata(metadata) => metadata.is_idle(),
        }
    }
}

/// A local replica: a Raft group and its state machine.
#[derive(Debug)]
pub struct Replica {
    pub group: RaftGroup,
    pub machine: StateMachine,
    /// The remaining ticks in which the replica campaigns if it knows no leader.
    pub campaign_ticks: u32,
    /// The log write that must follow once the snapshot in progress is installed.
    pub installing: Option<LogWrite>,
    pub was_leader: bool,
    pub leaders: LeaderHistory,
    had_lease: bool,
    /// When the read delegate was last published, and the lease expiry at that time, in µs.
    published: (u64, u64),
    /// The step in which the replica began to serve, or last applied entries while it had intents.
    /// The read delegate allows no strong reads in that step.
    pub guarded_at: Option<u64>,
    pub acknowledged: AcknowledgedIndex,
    /// The size of a partition and its stream on disk, in bytes, once this leader has measured it.
    pub measured_bytes: Option<u64>,
    pub(super) place: Place,
}

impl Replica {
    pub fn new(group: RaftGroup, machine: StateMachine) -> Replica {
        Replica {
            group,
            machine,
            campaign_ticks: 0,
            installing: None,
            was_leader: false,
            leaders: LeaderHistory::default(),
            had_lease: false,
            published: (0, 0),
            guarded_at: None,
            acknowledged: AcknowledgedIndex::default(),
            measured_bytes: None,
            place: Place::default(),
        }
    }

    /// Whether the replica has no work until its leader or a request gives it some.
    pub fn is_idle(&self) -> bool {
        // A partition that gets work is driven, which wakes its group. Not looking at the partition
        // saves several cache misses per heartbeat.
        if self.group.is_quiesced() && self.group.id != GroupId::META {
            return true;
        }
        self.campaign_ticks == 0
            && self.installing.is_none()
            && self.guarded_at.is_none()
            && self.machine.is_idle()
    }

    /// Ticks the replica. Returns whether the group has work to do.
    pub fn tick(&mut self, tick: Tick) -> bool {
        let now = tick.now;
        // Check for idleness only when it matters, to touch as little as possible of a quiesced
        // group.
        let is_asked = tick.is_heartbeat() && self.group.is_leader();
        let is_idle = !is_asked || self.is_idle();
        if self.group.tick_or_quiesce(tick, is_idle) {
            return false;
        }
        if self.campaign_ticks > 0 {
            self.campaign_ticks -= 1;
            if self.group.leader().is_none() {
                self.group.campaign(now);
            } else {
                self.campaign_ticks = 0;
            }
        }
        // Most groups have nothing to do in most ticks.
        self.group.has_ready()
            || self.partition().is_some_and(|p| p.in_flight() > 0)
            || self.lease_expired(now)
            || self.guarded_at.is_some()
    }

    pub fn state(&self) -> &ReplicaState {
        match &self.machine {
            StateMachine::Partition(partition) => &partition.state,
            StateMachine::Metadata(metadata) => &metadata.replica,
        }
    }

    /// Whether the read delegate must be republished after a heartbeat or heartbeat response that
    /// changed nothing else.
    pub fn needs_publish(&self, now: Now) -> bool {
        let (at_us, until_us) = self.published;
        now.mono_us >= at_us + FRESHNESS_INTERVAL_US || self.group.lease_until() > until_us
    }

    /// Whether the published lease has expired.
    fn lease_expired(&self, now: Now) -> bool {
        self.had_lease && self.group.lease_until() <= now.mono_us
    }

    pub fn partition(&self) -> Option<&Partition> {
        match &self.machine {
            StateMachine::Partition(partition) => Some(partition),
            StateMachine::Metadata(_) => None,
        }
    }

    pub fn partition_mut(&mut self) -> Option<&mut Partition> {
        match &mut self.machine {
            StateMachine::Partition(partition) => Some(partition),
            StateMachine::Metadata(_) => None,
        }
    }

    /// Gives a partition the definition of its table in `state`.
    pub(super) fn refresh_definition(&mut self, state: &MetaState) {
        if let Some(partition) = self.partition_mut() {
            let table = state.tables.get_shared(&partition.state.table);
            partition.update_definition(table, state.revision());
            partition.trusts_leases = state.trusts_leases();
        }
    }

    pub fn metadata(&self) -> Option<&Metadata> {
        match &self.machine {
            StateMachine::Metadata(metadata) => Some(metadata),
            StateMachine::Partition(_) => None,
        }
    }
}

/// The local replicas by group.
#[derive(Debug, Default)]
pub struct Replicas(BTreeMap<GroupId, Replica>);

impl Deref for Replicas {
    type Target = BTreeMap<GroupId, Replica>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Replicas {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl Replicas {
    pub fn leads(&self, group: GroupId) -> bool {
        let replica = self.get(&group);
        replica.is_some_and(|replica| replica.group.is_leader())
    }

    /// The term and the partition, if the local replica is the serving leader.
    pub fn leading(&self, id: GroupId) -> Option<(u64, &Partition)> {
        let replica = self.get(&id)?;
        let partition = replica.partition()?;
        (replica.group.is_leader() && partition.is_serving())
            .then(|| (replica.group.term(), partition))
    }

    pub fn log_bytes(&self) -> usize {
        self.values().map(|r| r.group.log().bytes()).sum()
    }
}

impl Context {
    pub fn add_replica(
        &mut self,
        id: GroupId,
        replica: ReplicaId,
        log: GroupLog,
        locations: BTreeMap<ReplicaId, NodeId>,
        restarted: bool,
        mut machine: StateMachine,
    ) -> bool {
        if let StateMachine::Partition(partition) = &mut machine {
            partition.set_admission(self.config.admission.clone());
        }
        match RaftGroup::with_logger(
            id,
            replica,
            log,
            locations,
            self.config.seed ^ id.0.rotate_left(17),
            restarted,
            self.now,
            &self.outbox.raft_warnings.logger(id),
        ) {
            Ok(group) => {
                let mut added = Replica::new(group, machine);
                added.leaders.restarted = restarted;
                self.replicas.insert(id, added);
                self.due.tick_sets.remove(id);
                self.due.unreconciled.insert(id);
                self.due.dirty.insert(id);
                true
            }
            Err(error) => {
                let why =
                    format!("the log of replica {replica} of group {id} is unusable: {error}");
                self.outbox
                    .outputs
                    .push(Output::Fatal(Fatal::Inconsistent(why)));
                false
            }
        }
    }

    /// Calls `act` with the metadata replica, if there is one, and sends the messages that it adds.
    pub fn with_metadata(&mut self, act: impl FnOnce(&mut Metadata, &mut RaftGroup, &mut Sends)) {
        let mut sends = Vec::new();
        let Some(Replica {
            group,
            machine: StateMachine::Metadata(metadata),
            ..
        }) = self.replicas.get_mut(&GroupId::META)
        else {
            return;
        };
        act(metadata, group, &mut sends);
        self.due.dirty.insert(GroupId::META);
        self.send_all(sends);
    }

    /// Transfers the leadership of every group to another replica.
    pub fn transfer_all_leaders(&mut self) {
        let reason = self.leader_eviction_reason();
        let ids: Vec<GroupId> = self.replicas.keys().copied().collect();
        for id in ids {
            let Some(replica) = self.replicas.get_mut(&id) else {
                continue;
            };
            if let Some(to) = replica
                .group
                .best_successor(|node| self.health.standing(node))
            {
                replica.leaders.transfer(&mut replica.group, to, reason);
                self.due.dirty.insert(id);
            }
        }
    }

    /// Transfers the leadership of each group that has a healthy voter to take it. Unlike a node
    /// that stops, an unhealthy one is a better leader than none.
    ///
    /// A node on probation is the last choice. It is no choice if only this node's engine lags,
    /// because that is often due to load, which would make the other node relapse.
    pub fn transfer_leaders_to_healthy_nodes(&mut self) {
        let standing = |node| self.health.standing(node);
        let least = if self.health.is_impaired() {
            Standing::OnProbation
        } else {
            Standing::Healthy
        };
        for (id, replica) in self.replicas.iter_mut() {
            let group = &mut replica.group;
            if !group.may_propose() {
                continue;
            }
            // A replica that is leaving would pass the leadership on again.
            let target = self.view.group(*id).map_or(&[][..], |it| &it.target);
            let stays = |replica: &ReplicaId| {
                target.is_empty() || target.iter().any(|member| member.replica == replica.0)
            };
            let voters = group.voters().iter().copied().map(ReplicaId);
            let others: Vec<_> = voters
                .filter(|it| *it != group.replica && stays(it))
                .collect();
            let to = group.best_successor_among(&others, standing, self.now);
            if let Some(to) =
                to.filter(|to| group.node_of_replica(*to).map(standing) >= Some(least))
            {
                replica.leaders.transfer(group, to, Some(Reason::Unhealthy));
                self.due.dirty.insert(*id);
            }
        }
    }

    /// Transfers the leadership of a group whose rows cannot be read here. If all voters are
    /// damaged, it goes to each in turn, because their bad blocks hold different rows.
    pub fn transfer_to_next_voter(&mut self, id: GroupId) {
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        let group = &mut replica.group;
        let voters = group.voters().iter().copied().map(ReplicaId);
        let others = voters.filter(|it| *it != group.replica && group.is_caught_up(*it, self.now));
        let standing = |it| {
            group
                .node_of_replica(it)
                .map(|node| self.health.standing(node))
        };
        let next = others.min_by_key(|it| (Reverse(standing(*it)), *it < group.replica, *it));
        if let Some(to) = next.filter(|_| group.may_propose()) {
            replica.leaders.transfer(group, to, Some(Reason::Unhealthy));
            self.due.dirty.insert(id);
        }
    }

    /// Spares sole voters the election timeout. Those of partitions wait for the rollback check,
    /// because on an old copy of the disk they may only appear to be alone.
    pub fn elect_sole_voters(&mut self) {
        let is_serving = self.serves_partitions();
        for (id, replica) in self.replicas.iter_mut() {
            let is_active = *id == GroupId::META || is_serving;
            if is_active && replica.group.voters() == [replica.group.replica.0] {
                replica.group.campaign(self.now);
            }
        }
    }

    /// Publishes the read delegate: the state that readers outside the reactor may rely on.
    pub fn publish_read_delegate(&mut self, id: GroupId) {
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        let Some(partition) = replica.partition() else {
            return;
        };
        let Some(delegate) = self.view.read_delegate(id) else {
            return;
        };
        let until = if partition.is_serving() || active(Mutant::EvaluatesBeforeOwnTerm) {
            partition.lease_until(&replica.group)
        } else {
            0
        };
        let guarded = partition.has_intents() || replica.guarded_at == Some(self.steps);
        delegate.set_needs_reactor(guarded);
        // A reader that does not know yet that the table was deleted must not find it empty,
        // because another table of the same name may exist.
        delegate.set_range(if partition.state.is_emptied() {
            0
        } else {
            partition.state.range_version
        });
        let lease_until = until.max(replica.group.follower_lease_until());
        delegate.set_lease(if self.view.state.trusts_leases() {
            lease_until
        } else {
            0
        });
        delegate.set_caught_up_at(replica.group.caught_up_at(self.now));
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
}
