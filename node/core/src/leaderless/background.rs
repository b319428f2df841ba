//! Decides when the rounds of anti-entropy and the handoffs of hints run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::gateway::Shared;
use super::handoff::{Handoff, reachable};
use super::repair::{Env, Memory, Round};
use super::replica::Replicas;
use crate::context::Context;
use crate::ids::{GroupId, NodeId};
use crate::meta::records::GroupRecord;
use crate::meta::wire::{Change, FinishMove};
use crate::meta_client::MetadataClient;
use crate::mutants::{Mutant, active};
use crate::time::Now;
use crate::wire::quorum::ReplicaResponse;

/// The maximum number of rounds that a reactor runs at once. Each holds one page.
const ROUNDS_MAX: usize = 16;
/// The same for handoffs.
const HANDOFFS_MAX: usize = 4;
/// The interval between the attempts to fill a new replica, and between handoffs, in µs.
const RETRY_US: u64 = 1_000_000;

/// The anti-entropy of one local replica.
#[derive(Debug)]
struct Schedule {
    group: Arc<GroupRecord>,
    /// The number of requested repairs that it has reacted to.
    repairs: u64,
    due_us: u64,
    memory: Memory,
}

#[derive(Debug, Default)]
pub struct Background {
    schedules: BTreeMap<u64, Schedule>,
    /// The partitions without a running round, by the time of their next one.
    queue: BTreeSet<(u64, u64)>,
    rounds: Vec<Round>,
    /// By partition.
    handoffs: BTreeMap<u64, Handoff>,
    /// When each partition's last handoff began, and those of its receivers that have been
    /// reachable ever since. There are none if the handoff failed.
    handed_off: BTreeMap<u64, (u64, Vec<NodeId>)>,
}

impl Background {
    /// The partitions that have a replica in this reactor.
    pub fn groups(&self) -> impl Iterator<Item = &Arc<GroupRecord>> {
        self.schedules.values().map(|schedule| &schedule.group)
    }

    pub fn is_repairing(&self) -> bool {
        self.rounds.iter().any(Round::has_page_in_flight)
    }

    pub fn is_handing_off(&self, now: Now) -> bool {
        self.handoffs.values().any(|it| it.has_page_in_flight(now))
    }

    /// Starts a round at once where the epoch has changed or an administrator has asked for one.
    pub fn on_view(&mut self, cx: &Context) {
        let (me, mut old) = (cx.config.node, std::mem::take(&mut self.schedules));
        for group in cx.view.leaderless.iter() {
            let replica = group.replica_on(me).or_else(|| group.target_replica_on(me));
            if replica.is_none() || !cx.owns(GroupId(group.root)) {
                continue;
            }
            let table = cx.view.state.leaderless(group.table);
            let repairs = table.map_or(0, |table| table.repairs);
            let old = old.remove(&group.id);
            let unchanged = old.filter(|it| it.group.quorum_epoch() == group.quorum_epoch());
            let (due_us, memory) = match unchanged {
                Some(old) if old.repairs == repairs => (old.due_us, old.memory),
                Some(old) => (0, old.memory),
                None => (0, Memory::default()),
            };
            let schedule = Schedule {
                group: group.clone(),
                repairs,
                due_us,
                memory,
            };
            self.schedules.insert(group.id, schedule);
        }
        // A running round is due at the end of time, unless it must start again.
        let is_running = |id| {
            self.schedules
                .get(&id)
                .is_some_and(|it| it.due_us == u64::MAX)
        };
        self.rounds.retain(|round| is_running(round.group.id));
        let waiting = self.schedules.iter().filter(|(_, it)| it.due_us < u64::MAX);
        self.queue = waiting.map(|(id, it)| (it.due_us, *id)).collect();
    }

    pub fn tick(
        &mut self,
        cx: &mut Context,
        shared: &mut Shared,
        replicas: &Replicas,
        meta_client: &mut MetadataClient,
    ) {
        for round in &mut self.rounds {
            if let Some(replica) = replicas.of(&round.group) {
                round.tick(&mut Env {
                    cx,
                    shared,
                    replica,
                });
            }
        }
        self.replace_rounds(cx, shared, replicas, meta_client);
        self.tick_handoffs(cx, shared, replicas);
    }

    /// Removes the rounds that have ended, and starts those that are due.
    fn replace_rounds(
        &mut self,
        cx: &mut Context,
        shared: &mut Shared,
        replicas: &Replicas,
        meta_client: &mut MetadataClient,
    ) {
        let now_us = cx.now.mono_us;
        for round in self.rounds.extract_if(.., |round| round.is_done) {
            let (group, is_filling) = (round.group.id, round.is_filling(&cx.config));
            if is_filling && round.is_complete {
                let epoch = round.group.quorum_epoch();
                let finish = Change::FinishMove(FinishMove { group, epoch });
                meta_client.request_change(cx, None, finish, now_us + RETRY_US);
            }
            if let Some(schedule) = self.schedules.get_mut(&group) {
                let interval_us = cx.config.tuning.leaderless.repair_interval_us;
                schedule.due_us = now_us + if is_filling { RETRY_US } else { interval_us };
                schedule.memory = round.memory;
                self.queue.insert((schedule.due_us, group));
            }
        }
        while self.rounds.len() < ROUNDS_MAX
            && self.queue.first().is_some_and(|(at, _)| *at <= now_us)
            && let Some((_, group)) = self.queue.pop_first()
            && let Some(schedule) = self.schedules.get_mut(&group)
        {
            let Some(replica) = replicas.of(&schedule.group) else {
                schedule.due_us = now_us + 1;
                self.queue.insert((schedule.due_us, group));
                continue;
            };
            schedule.due_us = u64::MAX;
            let env = &mut Env {
                cx,
                shared,
                replica,
            };
            let memory = std::mem::take(&mut schedule.memory);
            self.rounds
                .push(Round::start(env, schedule.group.clone(), memory));
        }
    }

    fn tick_handoffs(&mut self, cx: &mut Context, shared: &Shared, replicas: &Replicas) {
        self.handoffs.retain(|group, handoff| {
            let is_running = handoff.tick(cx);
            let has_failed = !is_running && !handoff.is_complete;
            if has_failed && let Some((_, receivers)) = self.handed_off.get_mut(group) {
                receivers.clear();
            }
            is_running
        });
        let roots: BTreeSet<u64> = replicas.hints().map(|(root, _)| root).collect();
        if roots.is_empty() {
            return self.handed_off.clear();
        }
        let (view, now_us) = (cx.view.clone(), cx.now.mono_us);

        let mut due = Vec::new();
        for group in view.leaderless.iter().filter(|it| roots.contains(&it.root)) {
            let receivers = reachable(cx, shared, group);
            let (at_us, served) = self.handed_off.entry(group.id).or_default();
            served.retain(|node| receivers.contains(node));
            // While a member is missing, the hints stay, so another pass would repeat them.
            let is_useful =
                receivers.len() > served.len() || receivers.len() >= group.members.len();
            if is_useful
                && now_us >= *at_us + RETRY_US
                && (group.target.is_empty() || active(Mutant::LearnerTakesHints))
                && !receivers.is_empty()
                && !self.handoffs.contains_key(&group.id)
            {
                due.push((*at_us, group, receivers));
            }
        }
        due.sort_by_key(|(at_us, ..)| *at_us);
        for (_, group, receivers) in due.into_iter().take(HANDOFFS_MAX - self.handoffs.len()) {
            self.handed_off
                .insert(group.id, (now_us, receivers.clone()));
            let handoff = Handoff::start(cx, group.clone(), receivers);
            self.handoffs.insert(group.id, handoff);
        }
    }

    /// Passes a response to its round or handoff. Returns it if it belongs to neither.
    pub fn on_response(
        &mut self,
        cx: &mut Context,
        shared: &mut Shared,
        replicas: &Replicas,
        meta_client: &mut MetadataClient,
        (from, response): (NodeId, ReplicaResponse),
    ) -> Option<ReplicaResponse> {
        let id = response.call.operation;
        if let Some(handoff) = self.handoffs.values_mut().find(|it| it.id == id) {
            handoff.on_response(cx, from, response);
            return None;
        }
        let Some(round) = self.rounds.iter_mut().find(|round| round.id() == id) else {
            return Some(response);
        };
        let replica = replicas.of(&round.group)?;
        let env = &mut Env {
            cx,
            shared,
            replica,
        };
        round.on_response(env, from, response);
        self.replace_rounds(cx, shared, replicas, meta_client);
        None
    }
}
