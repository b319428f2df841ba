//! Sends the changes of a partition to a global index, and tracks how far the index is behind.

use kv_model::encoding::record::Record;

use super::entries::{entries_of_changes, group_entries};
use crate::api::{Error, Operation, Response, RowsResponse};
use crate::changefeed::changes::changes_until;
use crate::changefeed::consumer::{Job, Plan, PlanError};
use crate::changefeed::tasks::{JobKind, RequestOutcome, Task, TaskId, Tasks};
use crate::context::Context;
use crate::context::replicas::Replicas;
use crate::ids::GroupId;
use crate::partition::Partition;
use crate::partition::consumers::ConsumerKind;

/// The maximum number of batches in flight to one index. With only one, a slow batch would delay
/// all later changes.
const BATCHES_MAX: usize = 4;

/// Sends the index entries and tombstones of the changes after the index's checkpoint.
pub struct Propagate;

impl Job for Propagate {
    fn plan(
        &self,
        tasks: &Tasks,
        cx: &Context,
        id: TaskId,
        partition: &Partition,
        read: RowsResponse,
    ) -> Result<Plan, PlanError> {
        let definition = partition.definition().ok_or(PlanError::NotReady)?;
        let index = definition.index(id.consumer).ok_or(PlanError::NotReady)?;
        let (changes, next) = changes_until(
            &read,
            u64::MAX,
            tasks.get(&id).ok_or(PlanError::NotReady)?.ahead(),
        )?;
        let entries = entries_of_changes(definition, index, &changes)?;
        let operations =
            group_entries(cx, id.consumer, entries, false).ok_or(PlanError::NotReady)?;
        Ok(Plan { operations, next })
    }

    fn on_planned(&self, task: &mut Task, plan: &Plan) {
        if has_tombstone(&plan.operations) {
            task.last_tombstone = task.last_tombstone.max(plan.next.logged);
        }
    }

    fn on_response(
        &self,
        _: &mut Tasks,
        cx: &mut Context,
        _: TaskId,
        result: Result<Response, Error>,
    ) -> RequestOutcome {
        cx.counts.index_entries += u64::from(result.is_ok());
        RequestOutcome::retry_on_error(&result)
    }

    fn batches_max(&self) -> usize {
        BATCHES_MAX
    }
}

/// Whether an index may lack changes of a partition that this reactor leads.
pub(in crate::changefeed) fn has_index_lag(
    tasks: &Tasks,
    replicas: &Replicas,
    id: GroupId,
) -> bool {
    let Some((term, partition)) = replicas.leading(id) else {
        return false;
    };
    let state = &partition.state;
    let mut indexes = state
        .consumers
        .iter()
        .filter(|f| f.kind() == ConsumerKind::Index);
    indexes.any(|consumer| {
        let task = TaskId {
            group: id,
            consumer: consumer.id,
            job: JobKind::Propagate,
        };
        let task = tasks.get(&task).filter(|t| t.term == term);
        task.map_or(consumer.logged_bytes, |t| t.done.logged) < state.logged_bytes
    })
}

/// The age of the oldest change that an index may lack, over all led partitions, in ms.
pub(in crate::changefeed) fn index_lag_ms(tasks: &Tasks, cx: &Context) -> u64 {
    // The task of a deleted index remains for as long as its table has other consumers.
    let is_read = |id: TaskId| {
        let consumers = cx
            .replicas
            .leading(id.group)
            .map(|(_, p)| &p.state.consumers);
        consumers
            .is_some_and(|consumers| consumers.iter().any(|consumer| consumer.id == id.consumer))
    };
    let behind = tasks.behind_since_ms(is_read);
    behind.map_or(0, |ms| cx.now.wall_ms.saturating_sub(ms))
}

fn has_tombstone(operations: &[Operation]) -> bool {
    let mut entries = operations.iter().flat_map(|operation| match operation {
        Operation::Entries(entries) => &entries.entries[..],
        _ => &[],
    });
    entries.any(|entry| Record::parse(&entry.record).is_ok_and(|record| record.tombstone))
}
