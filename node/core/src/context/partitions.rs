//! Calls into partitions, and the outputs that their effects cause.

use bytes::Bytes;

use super::Context;
use super::io::Output;
use super::replicas::{Replica, StateMachine};
use crate::api::Attempt;
use crate::consensus::RaftGroup;
use crate::ids::GroupId;
use crate::partition::{Effect, Effects, Partition};
use crate::time::Now;
use crate::wire::Rejection;

/// Ticks between checks for expired entries in the partitions' dedup tables.
const DEDUP_EXPIRY_TICKS: u64 = 100;
/// A dedup table is cleaned up once it exceeds the flush limit divided by this number.
const DEDUP_LIMIT_DIVISOR: usize = 2048;

/// A partition's query for the transaction record of an intent.
#[derive(Clone, Debug)]
pub struct RecordQuery {
    pub group: GroupId,
    pub row: Bytes,
    pub number: u64,
    pub attempt: Attempt,
    /// Whether to abort the attempt if it is still undecided.
    pub abort: bool,
}

impl Context {
    /// An empty list of effects that continues this reactor's read ids.
    pub fn new_effects(&self) -> Effects {
        Effects {
            next_read: self.outbox.next_read,
            ..Effects::default()
        }
    }

    /// Runs `act` on a partition and marks its group dirty. Returns the effects, which the caller
    /// must pass to [`Self::emit_effects`], or `None` if the partition has no replica here.
    #[must_use]
    pub fn run_on_partition(
        &mut self,
        id: GroupId,
        act: impl FnOnce(&mut Partition, &mut RaftGroup, Now, &mut Effects),
    ) -> Option<Effects> {
        let mut fx = self.new_effects();
        let Replica {
            group,
            machine: StateMachine::Partition(partition),
            ..
        } = self.replicas.get_mut(&id)?
        else {
            return None;
        };
        act(partition, group, self.now, &mut fx);
        self.due.dirty.insert(id);
        Some(fx)
    }

    /// Lets a partition propose a command. A proposal has no effects until the group is driven.
    pub fn propose(&mut self, id: GroupId, act: impl FnOnce(&mut Partition, &mut RaftGroup, Now)) {
        let _ = self.run_on_partition(id, |partition, group, now, _| act(partition, group, now));
    }

    /// Turns a partition's effects into outputs. Calls `on_query` for each query of a transaction
    /// record, in its place among the other effects.
    pub fn emit_effects(
        &mut self,
        group: GroupId,
        fx: Effects,
        mut on_query: impl FnMut(&mut Context, RecordQuery),
    ) {
        for since in &fx.written {
            self.admission
                .background
                .record_write(self.now.mono_us.saturating_sub(*since));
        }
        self.outbox.next_read = fx.next_read;
        if !fx.batch.is_empty() {
            self.outbox.unflushed_engine_bytes += fx.batch.bytes();
            self.outbox.push(Output::Write(fx.batch));
        }
        for effect in fx.list {
            match effect {
                Effect::Read { id, operation } => {
                    let raw = self
                        .replicas
                        .get(&group)
                        .and_then(Replica::partition)
                        .is_some_and(|p| p.wants_record(id));
                    self.outbox.push(Output::Read {
                        id,
                        group,
                        operation,
                        raw,
                    });
                }
                Effect::Reply(to, reply) => {
                    if reply.rejection == Some(Rejection::StaleRoute as i32) {
                        self.counts.stale_routes += 1;
                    }
                    self.send_reply(to, reply);
                }
                Effect::QueryStatus {
                    row,
                    number,
                    attempt,
                    abort,
                } => on_query(
                    self,
                    RecordQuery {
                        group,
                        row,
                        number,
                        attempt,
                        abort,
                    },
                ),
            }
        }
    }

    /// Gives a partition the current definition of its table.
    pub fn refresh_definition(&mut self, id: GroupId) {
        if let Some(replica) = self.replicas.get_mut(&id) {
            replica.refresh_definition(&self.view.state);
        }
    }

    /// Cleans up the dedup tables of partitions that no longer receive writes.
    pub fn expire_dedup_entries(&mut self) {
        if !self.ticks.is_multiple_of(DEDUP_EXPIRY_TICKS) {
            return;
        }
        let bytes = self.config.tuning.flush_log_bytes / DEDUP_LIMIT_DIVISOR;
        for (id, replica) in self.replicas.iter_mut() {
            let Replica { group, machine, .. } = replica;
            if let StateMachine::Partition(partition) = machine
                && partition.is_serving()
                && partition.propose_dedup_eviction(group, bytes, self.now)
            {
                self.due.dirty.insert(*id);
            }
        }
    }
}
