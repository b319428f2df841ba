//! Limits the dedup tables and intents on a node that is short of memory.
//!
//! The node's own leaders throttle large writes by themselves. Its followers ask their leaders to
//! do the same, for as long as the shortage lasts.

use super::Reactor;
use super::io::Lane;
use super::ready::{Replica, StateMachine};
use crate::ids::GroupId;
use crate::wire::{Backpressure, PeerMessage, Target};

/// Partitions that retain fewer bytes than this are not the cause of a shortage.
const RETAINED_BYTES_MIN: usize = 16 << 10;

impl Reactor {
    pub(super) fn tick_backpressure(&mut self) {
        if !self.config.admission.needs_dedup_eviction() {
            return;
        }
        let mut leaders = Vec::new();
        for (id, Replica { group, machine, .. }) in &mut self.replicas {
            let StateMachine::Partition(partition) = machine else {
                continue;
            };
            if partition.retained_bytes() < RETAINED_BYTES_MIN {
                continue;
            }
            if !group.is_leader() {
                leaders.extend(group.leader().map(|(_, node)| (*id, node)));
            } else if partition.propose_early_dedup_eviction(group, self.now) {
                self.dirty.insert(*id);
            }
        }
        for (id, leader) in leaders {
            let message = PeerMessage::Backpressure(Backpressure { group: id.0 });
            self.send(leader, Target::Group(id), Lane::Small, message);
        }
    }

    pub(super) fn on_backpressure(&mut self, id: GroupId) {
        self.with_partition(id, |partition, group, now, _| {
            partition.on_backpressure(now);
            partition.propose_early_dedup_eviction(group, now);
        });
    }
}
