//! Publishes new metadata views, and applies them to the components.

use std::sync::Arc;

use super::Reactor;
use crate::context::io::{Fatal, Output};
use crate::context::replicas::Replica;
use crate::ids::{GroupId, NodeId};
use crate::meta::records::NodeState;
use crate::meta::view::ViewChanges;
use crate::meta::watch::Received;
use crate::meta::wire::MetaEvents;
use crate::meta::{MetaState, View};
use crate::mutants::{Mutant, active};
use crate::replica::split::parent::drive_splits;

impl Reactor {
    /// Publishes the state of the local metadata replica if it is newer than the view.
    pub(super) fn publish_own_metadata(&mut self) {
        let Some(metadata) = self
            .cx
            .replicas
            .get(&GroupId::META)
            .and_then(Replica::metadata)
        else {
            return;
        };
        if metadata.state.revision() > self.cx.view.revision() {
            let state = metadata.state.clone();
            self.publish(state);
        }
    }

    fn publish(&mut self, state: MetaState) {
        let view = Arc::new(
            self.cx
                .view
                .next(state, self.meta_client.meta_leader(&self.cx)),
        );
        self.cx.learn_version(view.state.cluster.cluster_version);
        self.cx.outbox.push(Output::View(view.clone()));
        self.on_view(view);
    }

    /// Tells all threads of the node who leads the metadata, if that has changed.
    pub(super) fn publish_meta_leader(&mut self, leader: Option<NodeId>) {
        let is_silent = self.meta_client.is_leader_silent(&self.cx);
        if (self.cx.view.meta_leader, self.cx.view.is_meta_leader_silent) != (leader, is_silent)
            && self.cx.config.reactor == 0
            && self.cx.view.state.is_loaded()
        {
            let view = Arc::new(self.cx.view.with_meta_leader(leader, is_silent));
            self.cx.outbox.push(Output::View(view.clone()));
            self.on_view(view);
        }
    }

    /// Adopts a view, and brings the replicas and the gateway in line with it.
    pub(crate) fn on_view(&mut self, view: Arc<View>) {
        self.cx.learn_version(view.state.cluster.cluster_version);
        #[cfg(feature = "next")]
        {
            self.cx.counts.next_records += u64::from(view.state.cluster.changed_by > 0);
        }
        let changes = view.changes_since(&self.cx.view);
        let was_registered = self.cx.registration.is_complete;
        self.cx.view = view.clone();
        let me = self.cx.config.node;
        if let Some(node) = view.node(me) {
            let now_registered = (node.incarnation, node.nonce)
                == (self.cx.config.incarnation, self.cx.config.nonce);
            if now_registered && !self.cx.registration.is_complete {
                self.cx.registration.is_complete = true;
                self.cx.elect_sole_voters();
                self.cx.due.dirty.extend(self.cx.replicas.keys().copied());
            }
            if node.state() == NodeState::Removed {
                self.cx.outbox.push(Output::Fatal(Fatal::Removed(format!(
                    "node {me} was removed from the cluster; its disk cannot be used again"
                ))));
            }
        }
        // What was recovered from the disk is in no set yet.
        if !was_registered {
            self.cx.due.unreconciled = self.lifecycle.all_groups(&self.cx);
        }
        let changed = changes.groups.iter().map(|id| GroupId(*id));
        self.cx.due.unreconciled.extend(changed);
        self.lifecycle.reconcile(&mut self.cx, &mut self.snapshots);
        self.update_tick_sets(&changes);
        self.cx.gateway.on_view(&view);
        self.regions.on_view(&mut self.cx);
        if !was_registered || changes.has_leaderless || !changes.tables.is_empty() {
            self.leaderless.on_view(&self.cx);
        }
        drive_splits(&mut self.cx);
    }

    /// Passes the changes of a view on to the replicas that nothing else may drive.
    fn update_tick_sets(&mut self, changes: &ViewChanges) {
        let cx = &mut self.cx;
        // A read delegate comes and goes with its group's record.
        let changed = changes.groups.iter().map(|id| GroupId(*id));
        let led = changed.filter(|id| cx.due.tick_sets.led.contains_key(id));
        cx.due.tick_sets.led_changes.extend(led);
        if changes.tables.is_empty() || active(Mutant::IdlePartitionMissesDefinition) {
            return;
        }
        let tables = changes.tables.iter();
        let recorded = tables.flat_map(|table| cx.view.state.groups.ids_of(*table));
        // The others include the replicas without a record, such as the child of a recent split.
        let others = cx.due.unreconciled.iter().copied();
        for id in recorded.map(GroupId).chain(others).collect::<Vec<_>>() {
            cx.update_tick_sets(id);
        }
    }

    /// Applies the current view again, after an obstacle to creating or destroying a replica is
    /// gone.
    pub(super) fn reapply_view(&mut self) {
        self.on_view(self.cx.view.clone());
    }

    /// Handles a page of the metadata watch.
    pub(super) fn on_watch_page(&mut self, from: NodeId, events: &MetaEvents) {
        match self.meta_client.on_events(&mut self.cx, from, events) {
            Received::Ignored => return,
            Received::Partial => {}
            Received::Complete(state) => self.publish(*state),
        }
        self.meta_client
            .request_next_page(&mut self.cx, from, events);
    }
}
