//! The metadata leader's part of [global admission control](crate::admission::capacity): it grants
//! tokens, adds up the usage and scales provisioned units.

use std::sync::Arc;

use super::{Metadata, Sends};
use crate::admission::capacity::scaling::AutoScaler;
use crate::admission::capacity::{Broker, ClosedMinute, UsageLedger, UsageRates};
use crate::consensus::RaftGroup;
use crate::events::{Event, Kind, Reason};
use crate::ids::NodeId;
use crate::meta::wire::{Change, ScaleUnits};
use crate::partition::ReplyTo;
use crate::time::Now;
use crate::wire::PeerMessage;
use crate::wire::capacity::CapacityRequest;

/// The most changes in one command. Each of them rewrites a table's record.
const CHANGES_PER_COMMAND: usize = 32;

/// The state of the leader, which it drops when it steps down.
#[derive(Debug, Default)]
pub(super) struct Throughput {
    /// The term that the state belongs to.
    term: u64,
    broker: Broker,
    ledger: UsageLedger,
    scaler: AutoScaler,
}

impl Metadata {
    /// Drops the state of an earlier term, and returns whether this replica serves as the leader.
    fn leads_throughput(&mut self, group: &RaftGroup) -> bool {
        let term = if self.serving { group.term() } else { 0 };
        if self.throughput.term != term {
            self.throughput = Throughput {
                term,
                ..Throughput::default()
            };
        }
        self.serving
    }

    /// Responds to a node's request for tokens. The lease rules out a second leader that grants the
    /// same tokens.
    pub fn on_capacity_request(
        &mut self,
        group: &RaftGroup,
        node: NodeId,
        request: &CapacityRequest,
        now: Now,
        sends: &mut Sends,
    ) {
        if !self.leads_throughput(group) || now.mono_us >= group.lease_until() {
            return;
        }
        let Throughput { broker, ledger, .. } = &mut self.throughput;
        let response = broker.on_request(&self.state, group.term(), node, request, now.mono_us);
        let Some(mut response) = response else {
            return;
        };
        ledger.record(&self.state, &request.usage, now.mono_us);
        response.active_tables = ledger.active_tables();
        let to = ReplyTo {
            node,
            reactor: 0,
            attempt: 0,
        };
        sends.push((to, PeerMessage::CapacityResponse(response)));
    }

    /// Closes the periods of usage that have ended, and acts on them. Call it in every tick.
    pub fn tick_throughput(&mut self, group: &mut RaftGroup, now: Now) {
        if !self.leads_throughput(group) {
            return;
        }
        self.throughput.broker.expire(&self.state, now.mono_us);
        for ((keyspace, direction), usage) in self.throughput.ledger.close_window(now.mono_us) {
            let (requests, direction) = (usage.throttled_requests, direction.name());
            let event = Event::new(Kind::CapacityExceeded, Reason::Load);
            self.events.pending.push(Event {
                detail: Some(format!("{requests} {direction}s were throttled in 10 s")),
                ..event.with_keyspace(&self.state, keyspace)
            });
        }
        let Some(minute) = self.throughput.ledger.close_minute(now) else {
            return;
        };
        let changes = self.throughput.scaler.on_minute(&self.state, &minute);
        for changes in changes.chunks(CHANGES_PER_COMMAND) {
            let scale = ScaleUnits {
                changes: changes.to_vec(),
                at_ms: now.wall_ms,
            };
            self.propose_own(group, Change::ScaleUnits(scale));
        }
    }

    /// Reports the changes of an applied command that took effect.
    pub(super) fn record_scaling(&mut self, scale: &ScaleUnits) {
        for change in &scale.changes {
            let Some(table) = self.state.table_of_keyspace(change.keyspace) else {
                continue;
            };
            let units = match table.global_index(change.keyspace) {
                Some(index) => [index.read_units, index.write_units],
                None => [table.read_units, table.write_units],
            };
            let (direction, from, to) = (change.direction(), change.from, change.to);
            if units[direction as usize] == to {
                let event = Event::new(Kind::CapacityScaled, Reason::Load);
                self.events.pending.push(Event {
                    detail: Some(format!("{} units from {from} to {to}", direction.name())),
                    ..event.with_keyspace(&self.state, change.keyspace)
                });
            }
        }
    }

    /// The current usage of the cluster, or `None` unless this replica is the serving leader.
    pub fn usage_rates(&self) -> Option<Arc<UsageRates>> {
        self.serving.then(|| self.throughput.ledger.rates())
    }

    /// The usage in the last minute that this replica has closed as the leader.
    pub fn last_usage_minute(&self) -> Option<Arc<ClosedMinute>> {
        self.throughput.ledger.last_minute()
    }
}
