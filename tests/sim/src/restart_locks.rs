//! Restarts nodes as the operator does: it acquires the restart lock from the metadata leader, and
//! the node transfers its leaders before it stops. Some holders of the lock disappear, and some
//! release it unused. In some runs, two nodes may hold the lock, and request it concurrently.

use std::collections::BTreeMap;

use kv_core::meta::records;
use kv_core::meta::wire::{AcquireRestartLock, Change, MetaRejection, Outcome, ReleaseRestartLock};
use kv_core::reactor::{Input, MetaError};

use super::invariants::restart_locks::{LockRequest, Quorum, RestartLock};
use super::node::Process;
use super::random::Random;
use super::schedule::{FAULTS_END_US, Fault};
use super::world::{Event, World};

const SECOND: u64 = 1_000_000;
/// The time for which a requester waits for the response.
const TIMEOUT_US: u64 = 3 * SECOND;
/// A TTL that outlasts the run, however far clocks jump.
const FOREVER_MS: u64 = 86_400_000;
const SHORT_MS: u64 = 3_000;
/// The first request token. Its high bits distinguish these requests from all others.
const TOKENS: u64 = 0x5045_524d << 32;

/// The state of the client that restarts nodes.
#[derive(Debug)]
pub struct Restarts {
    random: Random,
    tokens: u64,
    /// The requests that wait for a response, by token.
    pending: BTreeMap<u64, LockRequest>,
    pub max_holders: u32,
    /// All nodes are in one zone, so only the quorum check keeps two replicas from stopping.
    pub is_zoneless: bool,
}

impl Restarts {
    pub fn new(random: Random) -> Restarts {
        Restarts {
            random,
            tokens: TOKENS,
            pending: BTreeMap::new(),
            max_holders: 1,
            is_zoneless: false,
        }
    }
}

impl World {
    /// Requests the restart lock for random nodes, whether or not a restart is safe.
    pub(super) fn request_restart(&mut self) {
        let pause = self.restarts.random.between(SECOND / 3, 3 * SECOND);
        // A second holder must ask before the first has restarted.
        let pause = pause / u64::from(self.restarts.max_holders).pow(2);
        self.push(self.at_us + pause, Event::Restarts);
        let at_us = self.at_us;
        (self.restarts.pending).retain(|_, pending| at_us < pending.at_us + TIMEOUT_US);
        let waits = !self.restarts.pending.is_empty();
        for _ in 0..self.restarts.max_holders {
            self.request_lock(waits);
        }
    }

    fn request_lock(&mut self, waits: bool) {
        let nodes = self.plan.nodes;
        let contact = 1 + self.restarts.random.below(nodes);
        let mut node = 1 + self.restarts.random.below(nodes);
        if waits || self.at_us > FAULTS_END_US || !self.node(contact).is_running() {
            return;
        }
        let view = self.node(contact).view.clone();
        // Few random nodes are in the zone of a holder.
        if let [held] = &view.state.cluster.restart_locks[..]
            && self.restarts.max_holders > 1
            && self.restarts.random.chance(500)
        {
            let zone = |id| view.state.nodes.get(&id).map(|node| &node.zone);
            let is_neighbor = |id: &u64| *id != held.node && zone(*id) == zone(held.node);
            node = (1..=nodes).find(is_neighbor).unwrap_or(node);
        }
        let known = view.state.nodes.get(&node).map(|n| n.incarnation);
        // A lock for a past incarnation would be released as soon as the next one registers.
        if known != Some(self.node(node).disk.incarnation) {
            return;
        }
        for held in &view.state.cluster.restart_locks {
            self.release_abandoned_lock(contact, held);
        }
        let restart_lock = RestartLock {
            node,
            incarnation: self.node(node).disk.incarnation,
        };
        let lasts = self.restarts.random.chance(700);
        if !lasts {
            self.invariants.restart_locks.on_released(restart_lock);
        }
        let ttl_ms = if lasts { FOREVER_MS } else { SHORT_MS };
        let expires_ms = self.nodes[contact as usize - 1].now(self.at_us).wall_ms + ttl_ms;
        self.restarts.tokens += 1;
        let token = self.restarts.tokens;
        let max_holders = self.restarts.max_holders;
        let request = LockRequest {
            restart_lock,
            zone: view.state.nodes[&node].zone.clone(),
            max_holders,
            at_us: self.at_us,
            lasts,
        };
        self.restarts.pending.insert(token, request);
        self.counts.restart_locks_requested += 1;
        self.trace
            .note(self.at_us, &[80, contact, node, token], || {
                format!("an administrator asks node {contact} for the lock to restart node {node}")
            });
        let change = Change::AcquireRestartLock(AcquireRestartLock {
            restart_lock: records::RestartLock {
                node,
                incarnation: restart_lock.incarnation,
                expires_ms,
                reason: "a restart".to_owned(),
            },
            max_holders,
            ..Default::default()
        });
        self.send_meta_request(contact, token, change);
    }

    /// Sometimes releases a lock, whose holder may have missed the grant or disappeared.
    fn release_abandoned_lock(&mut self, contact: u64, held: &records::RestartLock) {
        if self.restarts.random.chance(700) {
            return;
        }
        let restart_lock = RestartLock {
            node: held.node,
            incarnation: held.incarnation,
        };
        self.invariants.restart_locks.on_released(restart_lock);
        let change = Change::ReleaseRestartLock(ReleaseRestartLock {
            node: held.node,
            incarnation: held.incarnation,
        });
        self.send_meta_request(contact, 0, change);
    }

    pub(super) fn send_meta_request(&mut self, contact: u64, token: u64, change: Change) {
        let deadline_us = self.nodes[contact as usize - 1].clock.mono_us(self.at_us) + TIMEOUT_US;
        let input = Input::Meta {
            token,
            change,
            deadline_us,
        };
        self.deliver(contact, 0, input);
    }

    pub(super) fn meta_reply(&mut self, token: u64, result: &Result<Outcome, MetaError>) {
        let Some(pending) = self.restarts.pending.remove(&token) else {
            return;
        };
        // The request has timed out.
        if self.at_us > pending.at_us + TIMEOUT_US {
            return;
        }
        let node = pending.restart_lock.node;
        self.trace.note(self.at_us, &[81, node, token], || {
            format!("a restart of node {node}: {result:?}")
        });
        let is_granted =
            matches!(result, Ok(outcome) if outcome.rejection() == MetaRejection::None);
        if !is_granted {
            self.counts.restart_locks_rejected += 1;
            return;
        }
        self.counts.restart_locks_granted += 1;
        // A removal ends a lock at once, but the operator may notice it only seconds later.
        let records = self
            .nodes
            .iter()
            .flat_map(|it| it.view.state.nodes.values());
        for node in records.filter(|node| node.state() == records::NodeState::Removed) {
            self.invariants.restart_locks.on_released(RestartLock {
                node: node.id,
                incarnation: node.incarnation,
            });
        }
        let groups = self.quorums();
        match self.invariants.restart_locks.on_granted(&pending, &groups) {
            Ok(others) => self.counts.restart_locks_shared += u64::from(others > 0),
            Err(why) => return self.fail(why),
        }
        if self.restarts.random.chance(800) {
            let after = self.restarts.random.between(10_000, 3 * SECOND);
            self.push(self.at_us + after, Event::Restart(pending.restart_lock));
        }
    }

    /// Returns the voters of each group, according to its leader. It omits groups in a membership
    /// change, and groups with one voter, which may have had more when the lock was granted.
    fn quorums(&self) -> Vec<Quorum> {
        let slots = self.nodes.iter().filter(|n| n.is_running());
        let reactors = slots.flat_map(|n| n.slots.iter().map(|c| &c.reactor));
        let led = reactors
            .flat_map(|reactor| reactor.inspect())
            .filter(|(group, _)| group.is_leader() && !group.is_changing_membership())
            .filter(|(group, _)| group.voters().len() > 1);
        led.map(|(group, _)| Quorum {
            group: group.id.0,
            nodes: (group.members().iter())
                .filter(|(replica, _)| group.voters().contains(&replica.0))
                .map(|(_, node)| node.0)
                .collect(),
        })
        .collect()
    }

    /// Makes the lock's node transfer its leaders, stop and start again, unless it has restarted
    /// since the grant.
    pub(super) fn restart_under_lock(&mut self, restart_lock: RestartLock) {
        let node = restart_lock.node;
        if self.healed
            || !self.node(node).is_running()
            || self.node(node).disk.incarnation != restart_lock.incarnation
        {
            return;
        }
        self.counts.restarts_under_lock += 1;
        self.inject(Fault::TransferAllLeaders { node });
        let ends = self.at_us + self.restarts.random.between(50_000, SECOND);
        let downtime_us = self.restarts.random.between(10_000, 2 * SECOND);
        self.push(ends, Event::Fault(Fault::Crash { node }));
        self.push(ends + downtime_us, Event::Fault(Fault::Start { node }));
    }

    /// Reports the state of a node's process to the restart lock invariant.
    pub(super) fn note_process(&mut self, id: u64) {
        let at_us = self.at_us;
        let node = self.node(id);
        let (process, incarnation) = (node.process, node.disk.incarnation);
        match process {
            Process::Off | Process::Gone => self.invariants.restart_locks.on_down(id, at_us),
            Process::Running | Process::Suspended => {
                self.invariants.restart_locks.on_up(id, incarnation)
            }
        }
    }
}
