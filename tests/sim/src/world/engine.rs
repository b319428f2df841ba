//! The engine thread of a node, and the checks that nothing relies on a flush before it is durable.

use std::collections::BTreeMap;

use kv_core::ids::{GroupId, ReplicaId};
use kv_core::partition::command::{ReplicaState, replica_key};
use kv_core::reactor::Input;
use kv_core::reactor::jobs::{Job, JobQueue};
use kv_core::store::memory::MemoryStore;
use kv_core::store::{ColumnFamily, Error, LogWrite, Op, Reader as _};
use prost::Message as _;

use super::{LocalEvent, MILLISECOND, World};
use crate::disk::RETRY_US;
use crate::invariants;

/// The engine thread of one start of a node.
#[derive(Debug, Default)]
pub struct EngineThread {
    jobs: JobQueue,
    /// By group: the replica state that a queued install writes.
    installing: BTreeMap<GroupId, ReplicaState>,
}

impl World {
    /// Queues a job. The next round follows a little later, so that other jobs can share it.
    pub(super) fn submit_to_engine(&mut self, id: u64, job: Job) {
        if let Job::Install(install) = &job {
            // The last write of an install is the replica's state.
            if let Some(Op::Put { value, .. }) = install.batch.ops.last()
                && let Ok(state) = ReplicaState::decode(&value[..])
            {
                self.node(id).engine.installing.insert(install.group, state);
            }
            if !self.healed && self.random.chance(100) {
                self.node(id).disk.store.reject_next_install();
            }
        }
        if self.node(id).engine.jobs.is_empty() {
            let after = self.random.below(20 * MILLISECOND);
            self.push_at(after, id, LocalEvent::EngineRound);
        }
        self.node(id).engine.jobs.push(job);
    }

    pub(super) fn run_engine_round(&mut self, id: u64) {
        let node = self.node(id);
        let mut done = Vec::new();
        let confirm = |reactor, input| done.push((reactor, input));
        let result = node.engine.jobs.run(&node.disk.store, confirm);
        let flush_us = node.disk.speed.flush_us;
        let flush_us = 100 + self.random.below(flush_us);
        for (reactor, input) in done {
            if let Input::Installed(group) = &input {
                let result = self.check_installed(id, *group);
                self.check(result);
                self.deliver(id, reactor, input);
            } else {
                let input = Box::new(input);
                self.push_at(flush_us, id, LocalEvent::Input { reactor, input });
            }
        }
        match result {
            Ok(()) if self.node(id).engine.jobs.is_empty() => {}
            Ok(()) => self.push_at(MILLISECOND, id, LocalEvent::EngineRound),
            Err(Error::Full(_)) => self.push_at(RETRY_US, id, LocalEvent::EngineRound),
            Err(_) => self.crash(id),
        }
    }

    /// Checks that an install is durable when it is confirmed.
    fn check_installed(&mut self, id: u64, group: GroupId) -> invariants::Result {
        let node = self.node(id);
        let Some(state) = node.engine.installing.remove(&group) else {
            return Ok(());
        };
        let durable = durable_index(&node.disk.store, group, ReplicaId(state.replica));
        // The state itself may be in a sector that cannot be read.
        if durable < Some(state.applied_index) && !node.disk.is_corrupt {
            return Err(format!(
                "node {id} confirms the install of {group} at index {}, but {durable:?} is durable",
                state.applied_index
            ));
        }
        Ok(())
    }

    /// Checks that no log is truncated beyond the index that the engine would have after a crash.
    pub(super) fn check_truncations(&self, id: u64, writes: &[LogWrite]) -> invariants::Result {
        let node = &self.nodes[id as usize - 1];
        for write in writes {
            if let Some((index, _)) = write.truncate
                && let Some(group) = node.view.state.group_of_replica(write.replica)
                && let Some(durable) = durable_index(&node.disk.store, group, write.replica)
                && durable < index
            {
                return Err(format!(
                    "node {id} truncates the log of {group} up to {index}, but {durable} is durable"
                ));
            }
        }
        Ok(())
    }
}

/// The applied index of a replica in the durable part of the engine, if the replica is there.
fn durable_index(store: &MemoryStore, group: GroupId, replica: ReplicaId) -> Option<u64> {
    let key = replica_key(group, replica);
    let row = store.copy().get(ColumnFamily::State, &key).ok()??;
    Some(ReplicaState::decode(row).ok()?.applied_index)
}
