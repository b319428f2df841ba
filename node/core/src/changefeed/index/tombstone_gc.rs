//! Purges the tombstones of global indexes. It also keeps the change log short if only indexes
//! consume it, and their entries are only inserted or updated in place.
//!
//! ```text
//!   change log  ├── trimmed ──┼── sent, without tombstones ──┼── not sent ──►
//!                       tombstone GC ── skips, unread ──► slowest index
//! ```
//!
//! Changes are retained after the indexes have them, so that their tombstones can be purged a
//! minute later. Tombstone GC skips the changes after the last one that produced a tombstone,
//! without reading them again. Most of them are then trimmed while still in the engine's memory,
//! and are never flushed.
//!
//! Invariant: tombstone GC skips only changes that this leader has read for every index in the
//! current term. If another pass over them produced a tombstone and this one did not, an entry of
//! this pass replaces it, because a later change in the same batch restored the row.

use super::await_parent::query_parent;
use super::entries::{entries_of_changes, group_entries};
use crate::api::change_log::position_of;
use crate::api::{Error, Response, RowsResponse};
use crate::changefeed::changes::{GC_PAUSE_US, changes_until};
use crate::changefeed::consumer::{ChangeLogConsumer, Job, LedPartition, Plan, PlanError, Step};
use crate::changefeed::tasks::{JobKind, Progress, RequestOutcome, TaskId, Tasks};
use crate::context::Context;
use crate::context::replicas::Replicas;
use crate::context::tick_sets::poll_ticks;
use crate::ids::GroupId;
use crate::mutants::{Mutant, active};
use crate::partition::Partition;
use crate::partition::consumers::{Consumer, ConsumerKind, TOMBSTONE_GC_ID};
use crate::stored;

/// Ticks between trims of a change log. Trims are infrequent, because reads of the log must skip
/// the deletion markers that each one leaves.
const TRIM_TICKS: u64 = 50;
/// A log is trimmed sooner once tombstone GC has passed this many bytes.
const TRIM_BYTES: u64 = 256 << 10;

/// The consumer that trails all indexes of a partition.
pub struct TombstoneGc;

impl ChangeLogConsumer for TombstoneGc {
    fn checkpoint_job(&self) -> JobKind {
        JobKind::TombstoneGc
    }

    fn next_step(
        &self,
        tasks: &mut Tasks,
        cx: &Context,
        led: &LedPartition,
        state: &Consumer,
    ) -> Step {
        if state.parent_group > 0 {
            return Step::Send(JobKind::AwaitParent, query_parent(state.parent_group));
        }
        let indexes = led
            .consumers
            .iter()
            .filter(|c| c.kind() == ConsumerKind::Index);
        let slowest = indexes.map(|index| index.logged_bytes).min().unwrap_or(0);
        let checkpoint = || Progress::of_checkpoint(state);
        let gc = tasks.task(
            led.task(state.id, JobKind::TombstoneGc),
            led.term,
            checkpoint,
        );
        // The task may have started for an index that has since been deleted.
        if gc.done.at < state.checkpoint {
            gc.done = checkpoint();
        }
        let (now_ms, kept_ms) = (cx.now.mono_us / 1000, cx.config.tuning.tombstone_ms);
        gc.safe_point.advance(slowest, now_ms, kept_ms);
        let until = if active(Mutant::PurgesTombstonesEarly) {
            slowest
        } else {
            gc.safe_point.logged
        };
        Step::ReadUntil(until)
    }

    fn before_checkpoint(&self, tasks: &mut Tasks, cx: &Context, group: GroupId) {
        skip_changes_without_tombstones(tasks, &cx.replicas, group);
    }
}

/// Purges the tombstones of the changes that all indexes have had for the retention period.
pub struct PurgeTombstones;

impl Job for PurgeTombstones {
    fn plan(
        &self,
        tasks: &Tasks,
        cx: &Context,
        id: TaskId,
        partition: &Partition,
        read: RowsResponse,
    ) -> Result<Plan, PlanError> {
        let definition = partition.definition().ok_or(PlanError::NotReady)?;
        let task = tasks.get(&id).ok_or(PlanError::NotReady)?;
        let safe_point = if active(Mutant::PurgesTombstonesEarly) {
            u64::MAX
        } else {
            task.safe_point.logged
        };
        let consumers = partition.state.consumers.iter();
        let indexes = consumers.filter(|c| c.kind() == ConsumerKind::Index);
        let slowest = indexes
            .map(|index| &index.checkpoint)
            .min()
            .ok_or(PlanError::NotReady)?;
        let mut rows = Vec::new();
        for row in read.rows {
            if position_of(&row.key) > *slowest || stored::change(&row)?.logged_bytes > safe_point {
                break;
            }
            rows.push(row);
        }
        let read = RowsResponse { rows, ..read };
        let (changes, next) = changes_until(&read, u64::MAX, task.ahead())?;
        let mut operations = Vec::new();
        for index in &definition.global {
            let kv_model::index::Place::Global(keyspace) = index.place else {
                continue;
            };
            let entries = entries_of_changes(definition, index, &changes)?;
            operations
                .extend(group_entries(cx, keyspace, entries, true).ok_or(PlanError::NotReady)?);
        }
        Ok(Plan {
            operations,
            next: next.with_idle_pause(GC_PAUSE_US),
        })
    }

    fn on_response(
        &self,
        _: &mut Tasks,
        cx: &mut Context,
        _: TaskId,
        result: Result<Response, Error>,
    ) -> RequestOutcome {
        cx.counts.tombstones_purged += u64::from(result.is_ok());
        RequestOutcome::retry_on_error(&result)
    }

    /// No client waits for tombstone GC, so it pauses for as long as it has run.
    fn after_batch(&self, tasks: &mut Tasks, cx: &Context, id: TaskId, took_us: u64) {
        if let Some(task) = tasks.get_mut(&id) {
            task.not_before = task.not_before.max(cx.now.mono_us + took_us);
        }
    }
}

fn gc_task_of(group: GroupId) -> TaskId {
    TaskId {
        group,
        consumer: TOMBSTONE_GC_ID,
        job: JobKind::TombstoneGc,
    }
}

/// Advances tombstone GC to the slowest index if no change between them produced a tombstone.
fn skip_changes_without_tombstones(tasks: &mut Tasks, replicas: &Replicas, id: GroupId) {
    if let Some(to) = gc_skip_target(tasks, replicas, id)
        && let Some(gc) = tasks.get_mut(&gc_task_of(id))
    {
        gc.done = to;
    }
}

fn gc_skip_target(tasks: &Tasks, replicas: &Replicas, id: GroupId) -> Option<Progress> {
    let (term, partition) = replicas.leading(id)?;
    let task = |id| tasks.get(&id).filter(|task| task.term == term);
    let gc = task(gc_task_of(id)).filter(|gc| gc.is_idle())?;
    let consumers = partition.state.consumers.iter();
    let mut indexes = consumers.filter(|consumer| consumer.kind() == ConsumerKind::Index);
    let slowest = indexes
        .clone()
        .min_by_key(|consumer| &consumer.checkpoint)?;
    let has_no_tombstones = |consumer: &Consumer| {
        let propagated = task(TaskId {
            group: id,
            consumer: consumer.id,
            job: JobKind::Propagate,
        });
        propagated.is_some_and(|propagated| propagated.last_tombstone <= gc.done.logged)
            || active(Mutant::TruncatesPastTombstones)
    };
    (slowest.checkpoint > gc.done.at && indexes.all(has_no_tombstones)).then(|| Progress {
        at: slowest.checkpoint.clone(),
        logged: slowest.logged_bytes,
        ..Default::default()
    })
}

/// Whether a log with consumed changes should be trimmed now. If so, records the trim.
pub(in crate::changefeed) fn should_trim_change_log(
    tasks: &mut Tasks,
    cx: &Context,
    id: GroupId,
) -> bool {
    // The periodic trim also covers consumers that have become idle. Many idle partitions are
    // visited in turn, so it must be due for a whole round.
    let is_due = cx.ticks % TRIM_TICKS < poll_ticks(cx.due.tick_sets.with_consumers.len());
    let Some(gc) = tasks.get_mut(&gc_task_of(id)) else {
        return is_due;
    };
    let is_time = is_due || gc.done.logged >= gc.trimmed_at + TRIM_BYTES;
    if is_time {
        gc.trimmed_at = gc.done.logged;
    }
    is_time
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::changefeed::fixtures::{GROUP, consumer, leader};
    use crate::partition::consumers::log_position;
    use crate::reactor::Reactor;

    /// A leader with tombstone GC at offset 70 and indexes at 80 and 90. `last_tombstone` holds the
    /// offset of each index's last tombstone.
    fn propagated(last_tombstone: [u64; 2]) -> Reactor {
        let index = |id: u64| Consumer {
            checkpoint: log_position(1, id, 0),
            logged_bytes: 10 * id,
            ..consumer(id, ConsumerKind::Index)
        };
        let mut reactor = leader(vec![
            index(8),
            index(9),
            consumer(TOMBSTONE_GC_ID, ConsumerKind::TombstoneGc),
        ]);
        reactor.changefeed.start_jobs(&mut reactor.cx, GROUP);
        let (term, _) = reactor
            .cx
            .replicas
            .leading(GROUP)
            .expect("the replica is the leader");
        for (consumer, last_tombstone) in [8, 9].into_iter().zip(last_tombstone) {
            let (group, job) = (GROUP, JobKind::Propagate);
            let id = TaskId {
                group,
                consumer,
                job,
            };
            reactor
                .changefeed
                .tasks
                .task(id, term, Progress::default)
                .last_tombstone = last_tombstone;
        }
        reactor
    }

    fn gc_offset(mut reactor: Reactor) -> u64 {
        skip_changes_without_tombstones(&mut reactor.changefeed.tasks, &reactor.cx.replicas, GROUP);
        reactor.changefeed.tasks.by_id[&gc_task_of(GROUP)]
            .done
            .logged
    }

    #[test]
    fn skips_only_propagated_changes_without_tombstones() {
        assert_eq!(gc_offset(propagated([70, 0])), 80);
        assert_eq!(gc_offset(propagated([71, 0])), 70);
        assert_eq!(gc_offset(propagated([70, 71])), 70);
    }

    #[test]
    fn does_not_skip_changes_of_earlier_leader() {
        let mut reactor = propagated([0, 0]);
        reactor.changefeed.tasks.by_id.clear();
        reactor.changefeed.start_jobs(&mut reactor.cx, GROUP);
        assert_eq!(gc_offset(reactor), 70);
    }

    #[test]
    fn trims_periodically_and_by_size() {
        let mut reactor = propagated([0, 0]);
        let mut is_trimmed = |ticks, logged| {
            reactor.cx.ticks = ticks;
            let gc = reactor.changefeed.tasks.by_id.get_mut(&gc_task_of(GROUP));
            gc.expect("the GC task exists").done.logged = logged;
            should_trim_change_log(&mut reactor.changefeed.tasks, &reactor.cx, GROUP)
        };
        assert!(!is_trimmed(1, 69 + TRIM_BYTES));
        assert!(is_trimmed(2, 70 + TRIM_BYTES));
        assert!(!is_trimmed(3, 71 + TRIM_BYTES));
        assert!(is_trimmed(TRIM_TICKS, 71 + TRIM_BYTES));
    }

    #[test]
    fn tombstone_gc_starts_at_its_checkpoint() {
        let consumers = vec![
            consumer(8, ConsumerKind::Index),
            consumer(TOMBSTONE_GC_ID, ConsumerKind::TombstoneGc),
        ];
        let mut reactor = leader(consumers);
        let (term, _) = reactor
            .cx
            .replicas
            .leading(GROUP)
            .expect("the replica is the leader");
        let id = TaskId {
            group: GROUP,
            consumer: TOMBSTONE_GC_ID,
            job: JobKind::TombstoneGc,
        };
        let of_another = || Progress {
            at: log_position(1, 3, 0),
            logged: 30,
            ..Default::default()
        };
        reactor.changefeed.tasks.task(id, term, of_another);
        reactor.changefeed.start_jobs(&mut reactor.cx, GROUP);
        let done = &reactor.changefeed.tasks.by_id[&id].done;
        assert_eq!((&done.at, done.logged), (&log_position(1, 7, 0), 70));
    }
}
