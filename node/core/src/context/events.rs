//! Emits the [events](crate::events) of the local replicas.

use super::Context;
use super::io::Output;
use super::replicas::StateMachine;
use crate::events::{Event, Kind, Reason};
use crate::ids::{GroupId, NodeId};
use crate::stored::Undecodable;

impl Context {
    pub fn emit(&mut self, event: Event) {
        self.outbox.push(Output::Event(Box::new(event)));
    }

    /// Marks this node as damaged, because its own engine holds a record that cannot be decoded.
    /// The node then transfers its leaders, so that other replicas serve the record.
    pub fn report_damage(&self, group: GroupId, error: &Undecodable) {
        let detail = format!("corrupt data in partition {}: {error}", group.0);
        self.config.health.on_damage(&detail);
    }

    /// Reports a record that cannot be decoded and that says nothing about this node's disk, such
    /// as the row of a response. `keyspace` is that of the record.
    pub fn report_undecodable(&mut self, keyspace: u64, error: &Undecodable) {
        let event = Event::new(Kind::DataInconsistent, Reason::Error);
        self.emit(Event {
            detail: Some(error.to_string()),
            ..event.with_keyspace(&self.view.state, keyspace)
        });
    }

    /// Reports a snapshot or a metadata page that was rejected because it cannot be decoded.
    pub fn report_malformed_transfer(&mut self, group: GroupId, from: NodeId, error: &Undecodable) {
        self.counts.bad_frames += 1;
        let event = self.replica_event(group, Kind::DataInconsistent, Reason::Error);
        self.emit(Event {
            detail: Some(error.to_string()),
            ..event.with_node(&self.view.state, from.0)
        });
    }

    /// Returns an event about the local replica of a group.
    pub fn replica_event(&self, id: GroupId, kind: Kind, reason: Reason) -> Event {
        let state = &self.view.state;
        let keyspace = self.replicas.get(&id).map_or(0, |r| r.state().table);
        Event::new(kind, reason)
            .with_partition(state, id, keyspace)
            .with_node(state, self.config.node.0)
    }

    /// Emits an event if the role change of a group's replica is an election or ends a transfer.
    pub fn emit_leader_change(&mut self, id: GroupId) {
        let Some(replica) = self.replicas.get_mut(&id) else {
            return;
        };
        let state = match &replica.machine {
            StateMachine::Partition(partition) => &partition.state,
            StateMachine::Metadata(metadata) => &metadata.replica,
        };
        let (group, node) = (&replica.group, self.config.node);
        let leaders = &mut replica.leaders;
        if let Some(event) = leaders.on_role_change(group, state, node, &self.view.state) {
            self.emit(event);
        }
    }

    /// Emits the events that the metadata replica has recorded.
    pub fn emit_metadata_events(&mut self) {
        let replica = self.replicas.get_mut(&GroupId::META);
        if let Some(StateMachine::Metadata(metadata)) = replica.map(|r| &mut r.machine) {
            for event in std::mem::take(&mut metadata.events.pending) {
                self.emit(event);
            }
        }
    }

    pub fn emit_raft_warnings(&mut self) {
        for warning in self.outbox.raft_warnings.take() {
            let reason = if warning.is_error {
                Reason::Error
            } else {
                Reason::Warning
            };
            self.emit(Event {
                detail: Some(warning.text),
                ..self.replica_event(warning.group, Kind::RaftWarning, reason)
            });
        }
    }

    /// Returns why this node gives up the leadership of all its groups, if it does.
    pub fn leader_eviction_reason(&self) -> Option<Reason> {
        if self.is_shutting_down {
            Some(Reason::Shutdown)
        } else if self.admission.state.reject_writes {
            Some(Reason::LowDiskSpace)
        } else {
            self.health.is_impaired().then_some(Reason::Unhealthy)
        }
    }
}
