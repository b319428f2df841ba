//! Replicates the progress of the consumers, and reports which new consumers are ready.

use super::index::tombstone_gc::should_trim_change_log;
use super::registry::consumer_of;
use super::tasks::{JobKind, TaskId, Tasks};
use crate::context::Context;
use crate::ids::GroupId;
use crate::meta::wire::ConsumerReport;
use crate::partition::consumers::{Consumer, ConsumerUpdate, TOMBSTONE_GC_ID};

/// A checkpoint is replicated after this long, in µs, or once it has moved by this many bytes. Each
/// takes a Raft entry, and only saves a new leader from repeating the work since.
const CHECKPOINT_US: u64 = 1_000_000;
const CHECKPOINT_BYTES: u64 = 1 << 20;

/// Proposes the consumers' checkpoints, and adds or removes consumers to match the table's
/// definition.
pub(super) fn propose_checkpoints(tasks: &mut Tasks, cx: &mut Context, id: GroupId) {
    let Some((term, partition)) = cx.replicas.leading(id) else {
        return;
    };
    let Some(definition) = partition.definition() else {
        return;
    };
    let next_id = cx.view.state.cluster.next_table;
    let wanted = partition.consumer_update(definition, next_id);
    let mut change = wanted.unwrap_or_default();
    let mut is_due = change != ConsumerUpdate::default();
    let state = &partition.state;
    for consumer in &state.consumers {
        let done = |job| {
            let task = TaskId {
                group: id,
                consumer: consumer.id,
                job,
            };
            tasks.get(&task).filter(|t| t.term == term).map(|t| &t.done)
        };
        let mut moved = Consumer {
            id: consumer.id,
            checkpoint: consumer.checkpoint.clone(),
            logged_bytes: consumer.logged_bytes,
            backfill_watermark: consumer.backfill_watermark.clone(),
            ..Default::default()
        };
        let checkpoint_job = consumer_of(consumer.kind()).map(|it| it.checkpoint_job());
        if let Some(done) = checkpoint_job
            .and_then(done)
            .filter(|done| done.at > moved.checkpoint)
        {
            (moved.checkpoint, moved.logged_bytes) = (done.at.clone(), done.logged);
        }
        if let Some(done) = done(JobKind::Backfill) {
            moved.backfill_watermark = moved.backfill_watermark.clone().max(done.at.clone());
        }
        if moved.checkpoint != consumer.checkpoint
            || moved.backfill_watermark != consumer.backfill_watermark
        {
            is_due |= moved.backfill_watermark != consumer.backfill_watermark
                || moved.logged_bytes >= consumer.logged_bytes + CHECKPOINT_BYTES;
            change.set.push(moved);
        }
    }
    change.trim = partition.needs_trim() && should_trim_change_log(tasks, cx, id);
    let last_us = tasks.checkpointed_us.get(&id);
    is_due |= change.trim || last_us.is_none_or(|at| cx.now.mono_us >= at + CHECKPOINT_US);
    if !is_due || change == ConsumerUpdate::default() {
        return;
    }
    tasks.checkpointed_us.insert(id, cx.now.mono_us);
    cx.propose(id, |partition, group, now| {
        partition.propose_consumer_update(group, change, now);
    });
}

/// Reports which consumers of tables that are being created or updated are ready, and which
/// partitions of deleted tables are empty, for the partitions that this reactor leads.
pub fn ready_consumers(cx: &Context) -> Vec<ConsumerReport> {
    let pending = cx.view.pending_tables.iter();
    let groups = pending.flat_map(|table| cx.view.state.groups_of(*table));
    groups
        .filter_map(|group| {
            let (_, partition) = cx.replicas.leading(group.group())?;
            let state = &partition.state;
            let ready = state
                .consumers
                .iter()
                .filter(|consumer| consumer.is_backfilled(&state.end));
            let ready: Vec<u64> = ready
                .map(|consumer| consumer.id)
                .filter(|id| *id != TOMBSTONE_GC_ID)
                .collect();
            (!ready.is_empty() || state.emptied).then_some(ConsumerReport {
                is_emptied: state.emptied,
                group: group.id,
                ready,
                range_version: state.range_version,
            })
        })
        .collect()
}
