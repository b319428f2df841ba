//! Topology changes in runs without an operator. An administrator drains nodes and cancels the
//! drains, and the metadata leader marks nodes failed after a long outage.

use std::collections::BTreeSet;

use kv_core::meta::MetaState;
use kv_core::meta::records::NodeState;
use kv_core::meta::wire::{Change, NodeChange, NodeEvent};
use kv_core::reactor::Input;

use super::schedule::FAULTS_END_US;
use super::world::{Event, World};

const SECOND: u64 = 1_000_000;

/// The nodes that have been down for too long.
#[derive(Debug, Default)]
pub struct DownNodes {
    /// Nodes that are marked failed. They are rejected when they return, unless a group needs them
    /// for its quorum.
    pub marked_failed: BTreeSet<u64>,
    /// Nodes that cannot be marked failed yet, because no other node can take over.
    overdue: BTreeSet<u64>,
}

impl World {
    /// Counts the nodes that the metadata leader has marked failed or overdue.
    pub(super) fn count_down_nodes(&mut self, state: &MetaState) {
        if self.plan.repair_after_ms == 0 {
            return;
        }
        for node in state.nodes.values() {
            let is_new = node.failed && self.down_nodes.marked_failed.insert(node.id);
            self.counts.marked_failed += u64::from(is_new);
            let is_new = node.overdue && self.down_nodes.overdue.insert(node.id);
            self.counts.overdue += u64::from(is_new);
        }
    }

    /// Restarts the failed nodes repeatedly, as an operator would, because a group may need them by
    /// now.
    fn restart_failed_nodes(&mut self) {
        if self.at_us > FAULTS_END_US + 10 * SECOND {
            return;
        }
        for node in self.down_nodes.marked_failed.clone() {
            self.start(node);
        }
    }

    /// Starts or cancels a drain, and schedules the next change. Only clusters of five nodes drain,
    /// one node at a time, and the last drain is canceled once the faults end.
    pub(super) fn change_drains(&mut self) {
        let next = self.at_us + self.random.between(SECOND / 2, 5 * SECOND);
        self.push(next, Event::Nodes);
        self.restart_failed_nodes();
        let contact = 1 + self.random.below(self.plan.nodes);
        if self.plan.nodes < 5
            || self.operator.is_enabled
            || !self.bootstrapped
            || !self.node(contact).is_running()
        {
            return;
        }
        let view = self.node(contact).view.clone();
        let draining = view
            .state
            .nodes
            .values()
            .find(|n| n.state() == NodeState::Draining && !n.failed)
            .map(|n| n.id);
        let ending = self.at_us > FAULTS_END_US;
        let (node, event) = match draining {
            Some(node) if ending || self.random.chance(500) => (node, NodeEvent::UndoDrain),
            None if !ending => (1 + self.random.below(self.plan.nodes), NodeEvent::Drain),
            _ => return,
        };
        match event {
            NodeEvent::Drain => self.counts.drains += 1,
            _ => self.counts.drains_undone += 1,
        }
        self.trace.note(self.at_us, &[60, node, event as u64], || {
            format!("an operator asks node {contact}: {event:?} {node}")
        });
        let change = Change::NodeChange(NodeChange {
            node,
            event: event as i32,
            at_ms: self.at_us / 1000,
            leaves_zone: false,
        });
        let deadline_us = self.nodes[contact as usize - 1].clock.mono_us(self.at_us) + 3 * SECOND;
        let input = Input::Meta {
            token: 0,
            change,
            deadline_us,
        };
        self.deliver(contact, 0, input);
    }
}
