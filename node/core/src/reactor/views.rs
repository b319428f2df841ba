//! Stores and publishes new metadata views, and applies them to the components.

use std::sync::Arc;

use super::Reactor;
use crate::context::io::{Fatal, Output};
use crate::events::{Event, Kind, Reason};
use crate::ids::{GroupId, NodeId};
use crate::meta::view::ViewChanges;
use crate::meta::watch::Received;
use crate::meta::wire::MetaEvents;
use crate::meta::{MetaState, View};
use crate::mutants::{Mutant, active};
use crate::replica::split::parent::drive_splits;
use crate::store::RecoveredLog;
use crate::stored::Undecodable;
use crate::view_log::ViewLog;

/// The tick at which a node logs that it still waits for peers to confirm its disk.
const UNCONFIRMED_TICK: u64 = 100;

impl Reactor {
    /// Publishes the view that is on the disk, or else the state of the local metadata replica.
    pub(super) fn recover_view(&mut self, logs: &[RecoveredLog]) -> Result<(), Undecodable> {
        let own = self.own_metadata().unwrap_or_default();
        self.views = ViewLog::recover(logs, &own)?;
        if self.views.stored().is_loaded() {
            self.rollback.allow_unregistered_service(&self.cx);
            self.publish(self.views.stored().clone());
        }
        self.publish_own_metadata();
        Ok(())
    }

    fn own_metadata(&self) -> Option<MetaState> {
        let replica = self.cx.replicas.get(&GroupId::META)?;
        Some(replica.metadata()?.state.clone())
    }

    /// Publishes the state of the local metadata replica if it is newer than what the watch has.
    pub(super) fn publish_own_metadata(&mut self) {
        let latest = self.meta_client.latest.revision();
        if let Some(state) = self.own_metadata().filter(|it| it.revision() > latest) {
            self.on_metadata(state);
        }
    }

    fn on_metadata(&mut self, state: MetaState) {
        self.meta_client.latest = state.clone();
        self.offer_view(state);
    }

    /// Stores and publishes a state, unless the node has a later one.
    pub(super) fn offer_view(&mut self, state: MetaState) {
        self.cx.learn_version(state.cluster.cluster_version);
        if let Some(state) = self.views.offer(&self.cx, state) {
            self.publish(state);
        }
    }

    /// Continues to write the latest metadata to the disk.
    pub(super) fn store_view(&mut self) {
        // With a view but without the first replica, the node would not repeat its bootstrap.
        let replica = self.cx.replicas.get(&GroupId::META);
        if replica.is_none_or(|it| it.installing.is_none()) {
            let page_bytes = self.cx.config.tuning.meta_page_bytes;
            self.views.write(&mut self.cx.log, page_bytes);
        }
    }

    /// Publishes the metadata that had to be on the disk first, if it is there now.
    pub(super) fn publish_stored_view(&mut self) {
        if let Some(state) = self.views.finish_write(&self.cx.log, self.cx.config.node) {
            self.publish(state);
        }
    }

    fn publish(&mut self, state: MetaState) {
        let leader = self.meta_client.meta_leader(&self.cx);
        self.share(self.cx.view.next(state, leader));
    }

    /// Passes a view to all threads of the node.
    fn share(&mut self, view: View) {
        let view = Arc::new(view);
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
            self.share(self.cx.view.with_meta_leader(leader, is_silent));
        }
    }

    /// Tells all threads with which nodes they may serve without a registration, if that has
    /// changed.
    pub(super) fn publish_admitted_nodes(&mut self) {
        if self.cx.registration.is_complete {
            return;
        }
        let admitted = self.rollback.admitted_nodes(&self.cx);
        let has_view = self.views.stored().is_loaded();
        if self.cx.ticks == UNCONFIRMED_TICK && has_view && admitted.is_empty() {
            self.emit_about_registration(Kind::NodeUnconfirmed);
        }
        if admitted == *self.cx.view.admitted_nodes {
            return;
        }
        if !self.cx.serves_partitions() {
            if self.peer_views.peer_ahead(&self.cx).is_some() {
                return;
            }
            self.emit_about_registration(Kind::NodeUnregistered);
        }
        let mut view = View::clone(&self.cx.view);
        view.admitted_nodes = Arc::new(admitted);
        self.share(view);
    }

    fn emit_about_registration(&mut self, kind: Kind) {
        let event = Event::new(kind, Reason::LeaderUnreachable);
        self.cx
            .emit(event.with_node(&self.cx.view.state, self.cx.config.node.0));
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
        let was_serving = self.cx.serves_partitions();
        self.cx.view = view.clone();
        self.cx.registration.is_complete |= self.cx.is_registered_in(&view.state);
        if !was_serving && self.cx.serves_partitions() {
            self.cx.elect_sole_voters();
            self.cx.due.dirty.extend(self.cx.replicas.keys().copied());
        }
        let me = self.cx.config.node;
        if view.is_removed(me) {
            self.cx.outbox.push(Output::Fatal(Fatal::Removed(format!(
                "node {me} was removed from the cluster; its disk cannot be used again"
            ))));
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
            Received::Complete(state) => self.on_metadata(*state),
        }
        self.meta_client
            .request_next_page(&mut self.cx, from, events);
    }
}
