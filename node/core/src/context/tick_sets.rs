//! The sets of groups that a tick must visit. One pass over all replicas rebuilds them after any
//! replica was active. Most replicas are idle most of the time, so a pass in every tick would cost
//! more than the work itself.

use std::collections::BTreeSet;

use super::Context;
use crate::ids::GroupId;

/// The local groups, by the periodic work that they need.
#[derive(Debug, Default)]
pub struct TickSets {
    /// The groups that are not quiesced. Raft is ticked for them in every tick.
    pub awake: BTreeSet<GroupId>,
    /// Whether the lists below must be rebuilt.
    pub is_stale: bool,
    /// The led partitions that have change log consumers or TTL, in ascending order.
    pub with_consumers: Vec<GroupId>,
    /// The serving partitions that hold transaction intents.
    pub intents: Vec<GroupId>,
}

impl Context {
    /// Rebuilds the lists if they are stale. Returns whether it did.
    pub fn refresh_tick_sets(&mut self) -> bool {
        if !std::mem::take(&mut self.tick_sets.is_stale) {
            return false;
        }
        let (state, sets) = (&self.view.state, &mut self.tick_sets);
        sets.with_consumers.clear();
        sets.intents.clear();
        for (id, replica) in &mut self.replicas {
            let leads = replica.group.is_leader();
            let Some(partition) = replica.partition_mut() else {
                continue;
            };
            partition.update_definition(
                state.tables.get_shared(&partition.state.table),
                state.revision(),
            );
            if !partition.is_serving() {
                continue;
            }
            if leads && partition.has_background_work() {
                sets.with_consumers.push(*id);
            }
            if partition.has_intents() {
                sets.intents.push(*id);
            }
        }
        true
    }
}
