//! The sets of groups that a tick must visit. One pass over all replicas rebuilds them after any
//! replica was active. Most replicas are idle most of the time, so a pass in every tick would cost
//! more than the work itself.

use std::collections::BTreeSet;

use super::Shard;
use crate::ids::GroupId;

/// The local groups, by the periodic work that they need.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// The groups that are not quiesced. Raft is ticked for them in every tick.
    pub awake: BTreeSet<GroupId>,
    /// Whether the lists below must be rebuilt.
    pub is_stale: bool,
    /// The led partitions that have change log consumers or TTL, in ascending order.
    pub readers: Vec<GroupId>,
    /// The serving partitions that hold transaction intents.
    pub intents: Vec<GroupId>,
}

impl Shard {
    /// Rebuilds the lists if they are stale.
    pub(super) fn look_over(&mut self) {
        if !std::mem::take(&mut self.rounds.is_stale) {
            return;
        }
        let (state, rounds) = (&self.view.state, &mut self.rounds);
        rounds.readers.clear();
        rounds.intents.clear();
        for (id, replica) in &mut self.replicas {
            let leads = replica.group.is_leader();
            let Some(partition) = replica.partition_mut() else {
                continue;
            };
            partition.define(
                state.tables.get_shared(&partition.state.table),
                state.revision(),
            );
            if !partition.is_serving() {
                continue;
            }
            if leads && partition.has_readers() {
                rounds.readers.push(*id);
            }
            if partition.has_intents() {
                rounds.intents.push(*id);
            }
        }
        self.feeder.keep_groups(&self.rounds.readers);
        self.follow_led();
    }
}
