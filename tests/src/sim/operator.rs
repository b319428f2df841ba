//! An operator of few lines: it keeps as many nodes as it is told, and as many copies, in the way of `operator/src/plan/lifecycle.rs`.
//!
//! ```text
//! come: ReserveNode ─► DescribeNode ─► its process starts and registers ─► ChangeRing gives it tokens: of one that is lost, or new ones
//! go:   Drain, or Lose ─► ChangeRing takes its tokens ─► no group has a replica there ─► Remove ─► its process ends
//! ```
//! Each look takes one step, by what some node says of the metadata at that moment alone. So a step that failed is taken again, and an order
//! that comes half-way turns round what is there.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_core::meta::MetaState;
use kv_core::meta::records::{Node, NodeState, Role};
use kv_core::meta::wire::{
    Change, ChangeRing, Configure, NodeChange, NodeEvent, NodeTokens, ReserveNode,
};

use super::bootstrap::{REPLICAS, ZONES};
use super::clock::Clock;
use super::invariants::permits::Permit;
use super::node::{self, Process};
use super::random::Random;
use super::schedule::{FAULTS_END_US, Fault, Order, Plan};
use super::world::{What, World};

const SECOND: u64 = 1_000_000;
/// When it first looks: the cluster is founded by then.
pub const BEGINS_US: u64 = 4 * SECOND;
/// From then on it lets things be, so that moves can end.
const RESTS_US: u64 = FAULTS_END_US + 5 * SECOND;
const TOKENS: usize = 32;

#[derive(Debug)]
pub struct Operator {
    random: Random,
    /// Most runs have none.
    pub is_there: bool,
    /// Nodes and copies that are wanted.
    nodes: usize,
    copies: u32,
    /// Copies that partitions were last seen to have.
    held: u32,
    /// The newest metadata that it went by; what is older is over.
    revision: u64,
    /// Decides who goes.
    salt: u64,
    /// Nodes that came later and have held data.
    bore: BTreeSet<u64>,
    /// Nodes that it has asked to remove.
    dismissed: BTreeSet<u64>,
    /// Nodes whose removal it has seen.
    buried: BTreeSet<u64>,
}

impl Operator {
    pub fn new(mut random: Random, plan: &Plan) -> Operator {
        let salt = random.next_u64();
        Operator {
            random,
            is_there: !plan.orders.is_empty(),
            nodes: plan.nodes as usize,
            copies: REPLICAS as u32,
            held: REPLICAS as u32,
            revision: 0,
            salt,
            bore: BTreeSet::new(),
            dismissed: BTreeSet::new(),
            buried: BTreeSet::new(),
        }
    }

    pub fn obey(&mut self, order: Order) {
        match order {
            Order::Nodes(nodes) => self.nodes = nodes as usize,
            Order::Copies(copies) => self.copies = copies,
        }
    }

    /// Whether a node may be told that it was removed.
    pub fn has_dismissed(&self, node: u64) -> bool {
        self.dismissed.contains(&node)
    }

    fn tokens(&mut self) -> Vec<Bytes> {
        let mut token = || {
            let (high, low) = (self.random.next_u64(), self.random.next_u64());
            let token = u128::from(high) << 64 | u128::from(low);
            Bytes::copy_from_slice(&token.to_be_bytes())
        };
        (0..TOKENS).map(|_| token()).collect()
    }

    /// Who goes where there are too many: rather one that bears no data yet. Nobody does while another is away, or while one that came
    /// bears no data.
    fn who_goes(&self, state: &MetaState, staying: &[&Node]) -> Option<u64> {
        let may_go = |node: &Node| {
            let mut others = staying.iter().filter(|other| other.id != node.id);
            let is_settled = others.all(|other| {
                other.state() == NodeState::Up
                    && (node.tokens.is_empty() || !other.tokens.is_empty())
            });
            is_settled && state.may_lose(node)
        };
        let fit = staying.iter().filter(|node| may_go(node));
        let order = |id: u64| Random::new(self.salt ^ id).next_u64();
        fit.min_by_key(|node| (!node.tokens.is_empty(), order(node.id)))
            .map(|node| node.id)
    }
}

impl World {
    /// Looks at the cluster, and comes again.
    pub(super) fn tend_cluster(&mut self) {
        let next = self.at_us + self.operator.random.between(SECOND / 4, SECOND);
        self.push(next, What::Operator);
        // The schedule starts only those again that it knows of.
        for id in self.plan.nodes + 1..=self.nodes.len() as u64 {
            self.start(id);
        }
        let asked = 1 + self.operator.random.below(self.nodes.len() as u64);
        let view = self.node(asked).view.clone();
        if !self.node(asked).is_running()
            || !view.state.is_known()
            || view.revision() < self.operator.revision
        {
            return;
        }
        self.operator.revision = view.revision();
        self.keep_processes(&view.state);
        self.count_topology(&view.state);
        self.trouble_newcomers();
        if self.at_us > RESTS_US || !self.node(asked).is_running() {
            return;
        }
        let Some(change) = self.next_change(&view.state) else {
            return;
        };
        self.trace.note(self.at_us, &[90, asked], || {
            format!("the operator asks node {asked}: {change:?}")
        });
        self.ask_meta(asked, 0, change);
    }

    /// A node that is described gets a machine, and one that was removed ends.
    fn keep_processes(&mut self, state: &MetaState) {
        let next = self.nodes.len() as u64 + 1;
        let node = state.nodes.get(&next);
        if node.is_some_and(|node| !node.zone.is_empty()) {
            let random = &mut self.operator.random;
            let mono_us = SECOND * random.between(1, 1_000_000);
            let drift_ppm = random.below(200) as i64 - 100;
            let clock = Clock::new(self.at_us, mono_us, drift_ppm);
            self.nodes.push(node::Node::new(next, clock, &self.plan));
            self.start(next);
        }
        let nodes = state.nodes.values();
        for node in nodes.filter(|node| node.state() == NodeState::Removed) {
            self.bury(node);
        }
    }

    fn bury(&mut self, node: &Node) {
        if !self.operator.buried.insert(node.id) {
            return;
        }
        self.retire(node.id);
        let has_borne = node.id <= self.plan.nodes || self.operator.bore.contains(&node.id);
        let count = match (node.lost, has_borne) {
            (true, _) => &mut self.counts.replaced,
            (false, true) => &mut self.counts.removed,
            (false, false) => &mut self.counts.joins_undone,
        };
        *count += 1;
    }

    /// A process ends for good, as one that was told of its removal does.
    pub(super) fn retire(&mut self, id: u64) {
        self.lose_disk(id);
        self.void_permit(id);
    }

    /// Nobody waits for a node that is removed to start again.
    fn void_permit(&mut self, node: u64) {
        let incarnation = self.node(node).disk.incarnation;
        let permit = Permit { node, incarnation };
        self.invariants.permits.on_returned(permit);
    }

    /// Counts newcomers that hold data, and changes of the number of copies that partitions have followed.
    fn count_topology(&mut self, state: &MetaState) {
        let wanted = state.cluster.replication_factor;
        for group in state.groups.values().filter(|group| group.table > 0) {
            let members = group.members.iter();
            let voters = members.filter(|member| member.role() == Role::Voter);
            let voters: Vec<u64> = voters.map(|member| member.node).collect();
            for node in voters.iter().filter(|node| **node > self.plan.nodes) {
                self.counts.joined += u64::from(self.operator.bore.insert(*node));
            }
            if voters.len() == wanted as usize && self.operator.held != wanted {
                self.operator.held = wanted;
                self.counts.refactored += 1;
                self.counts.left_alone += u64::from(wanted == 1);
            }
        }
    }

    /// The faults of the schedule know nothing of nodes that come later.
    fn trouble_newcomers(&mut self) {
        let first = self.plan.nodes + 1;
        let random = &mut self.operator.random;
        if self.nodes.len() as u64 + 1 == first || !random.chance(150) {
            return;
        }
        let node = random.between(first, self.nodes.len() as u64 + 1);
        let end = self.at_us + random.between(SECOND / 10, 3 * SECOND);
        let (fault, remedy) = match random.below(4) {
            0 => (Fault::Crash { node }, Fault::Start { node }),
            1 => (Fault::Isolate { node }, Fault::Join { node }),
            2 => (Fault::Suspend { node }, Fault::Resume { node }),
            _ => (Fault::SlowDisk { node }, Fault::UsualDisk { node }),
        };
        self.push(self.at_us, What::Fault(fault));
        self.push(end, What::Fault(remedy));
    }

    /// A node, or now and then one that came later, for a client to ask.
    pub(super) fn or_newcomer(&mut self, node: u64) -> u64 {
        let (first, end) = (self.plan.nodes + 1, self.nodes.len() as u64 + 1);
        match first < end && self.operator.random.chance(300) {
            true => self.operator.random.between(first, end),
            false => node,
        }
    }

    /// The next step towards what is wanted.
    fn next_change(&mut self, state: &MetaState) -> Option<Change> {
        let last = self.nodes.len() as u64;
        let gone = self.nodes.iter().filter(|n| n.process == Process::Gone);
        let gone: BTreeSet<u64> = gone.map(|node| node.id).collect();
        let members = state.nodes.values();
        let members = members.filter(|n| n.state() != NodeState::Removed && n.id <= last);
        let (staying, leaving): (Vec<&Node>, Vec<&Node>) =
            members.partition(|n| n.state() != NodeState::Draining && !gone.contains(&n.id));
        let (nodes, copies) = (self.operator.nodes, self.operator.copies);
        if staying.len() < nodes {
            let back = leaving.iter().find(|n| !n.lost && !gone.contains(&n.id));
            let Some(back) = back else {
                return Some(self.invite(state, &staying));
            };
            self.counts.drains_undone += 1;
            return Some(self.event(back.id, NodeEvent::UndoDrain));
        }
        if state.cluster.replication_factor != copies && staying.len() >= copies as usize {
            return Some(Change::Configure(Configure {
                replication_factor: copies,
                settings: state.cluster.settings.clone(),
            }));
        }
        if staying.len() > nodes && leaving.is_empty() {
            let node = self.operator.who_goes(state, &staying)?;
            self.counts.drains += 1;
            return Some(self.event(node, NodeEvent::Drain));
        }
        let is_ready = |n: &&&Node| n.state() == NodeState::Up && n.tokens.is_empty();
        if let Some(heir) = staying.iter().find(is_ready) {
            return Some(self.give_tokens(state, heir, &leaving));
        }
        self.see_off(state, &leaving, &gone)
    }

    /// Gets a node more: an id first, then its place, in the zone that has the fewest.
    fn invite(&self, state: &MetaState, staying: &[&Node]) -> Change {
        let id = self.nodes.len() as u64 + 1;
        let name = format!("node-{id}");
        if !state.nodes.contains_key(&id) {
            return Change::ReserveNode(ReserveNode { name });
        }
        let count = |zone: &str| staying.iter().filter(|n| n.zone == zone).count();
        let zone = ZONES.into_iter().min_by_key(|zone| count(zone));
        Change::DescribeNode(Node {
            id,
            zone: zone.unwrap_or_default().to_owned(),
            host: format!("host-{id}"),
            weight: 1,
            ..Default::default()
        })
    }

    /// Tokens of a node that leaves the same zone, if there is one.
    fn give_tokens(&mut self, state: &MetaState, heir: &Node, leaving: &[&Node]) -> Change {
        let mut leaving = leaving.iter();
        let old = leaving.find(|old| old.zone == heir.zone && !old.tokens.is_empty());
        let given = match old {
            Some(old) => old.tokens.clone(),
            None => self.operator.tokens(),
        };
        let taken = old.map(|old| (old.id, Vec::new()));
        change_ring(state, taken.into_iter().chain([(heir.id, given)]))
    }

    /// Gives up who is lost, and removes who is empty.
    fn see_off(
        &mut self,
        state: &MetaState,
        leaving: &[&Node],
        gone: &BTreeSet<u64>,
    ) -> Option<Change> {
        let is_lost = |n: &Node| gone.contains(&n.id) && !n.lost && n.down_since_ms > 0;
        if let Some(lost) = leaving.iter().find(|n| is_lost(n) && state.may_lose(n)) {
            return Some(self.event(lost.id, NodeEvent::Lose));
        }
        let node = leaving.iter().find(|n| n.state() == NodeState::Draining)?;
        if !node.tokens.is_empty() {
            return Some(change_ring(state, [(node.id, Vec::new())]));
        }
        let groups = state.groups.values();
        let mut replicas = groups.flat_map(|g| g.members.iter().chain(&g.target));
        if replicas.any(|replica| replica.node == node.id) || !self.is_informed() {
            return None;
        }
        self.operator.dismissed.insert(node.id);
        self.void_permit(node.id);
        Some(self.event(node.id, NodeEvent::Remove))
    }

    /// Whether the leader of the metadata has heard of all groups; before that its records may say less than there is.
    fn is_informed(&self) -> bool {
        let cells = self.nodes.iter().flat_map(|node| &node.cells);
        let mut governed = cells.filter_map(|cell| cell.shard.governed());
        governed.any(|governed| governed.health.is_informed)
    }

    fn event(&self, node: u64, event: NodeEvent) -> Change {
        Change::NodeChange(NodeChange {
            node,
            event: event as i32,
            at_ms: self.at_us / 1000,
            leaves_zone: false,
        })
    }
}

fn change_ring(state: &MetaState, nodes: impl IntoIterator<Item = (u64, Vec<Bytes>)>) -> Change {
    let nodes = nodes.into_iter().map(|(node, tokens)| NodeTokens {
        node,
        tokens,
        weight: 0,
    });
    Change::ChangeRing(ChangeRing {
        expected_epoch: state.cluster.ring_epoch,
        nodes: nodes.collect(),
        positions: Vec::new(),
    })
}
