//! What each tick of a shard goes through, found by one pass over its replicas after something has happened to any of them: most do nothing
//! most of the time, and a pass costs more than what there is to do.

use std::collections::BTreeSet;

use super::Shard;
use crate::ids::GroupId;

/// Partitions here by what there is to do for them without being asked.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    /// Groups that do not rest: raft is asked at each tick.
    pub awake: BTreeSet<GroupId>,
    /// Something has happened since the lists below were made.
    pub is_stale: bool,
    /// Led here, with readers of the change log or items that expire; in order.
    pub readers: Vec<GroupId>,
    /// Hold intents of transactions.
    pub intents: Vec<GroupId>,
}

impl Shard {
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
