//! Holds back tombstone GC in a split child until its parent has sent all earlier changes.

use crate::api::{ChangeLogState, Error, Operation, Response, Rows, RowsResponse};
use crate::changefeed::changes::GC_PAUSE_US;
use crate::changefeed::consumer::{Job, Plan, PlanError};
use crate::changefeed::tasks::{Progress, RequestOutcome, Task, TaskId, Tasks};
use crate::context::Context;
use crate::partition::Partition;
use crate::partition::consumers::{ConsumerUpdate, TOMBSTONE_GC_ID, parent_is_drained};

/// Handles the responses to `query_parent`. It reads no local rows.
pub struct AwaitParent;

impl Job for AwaitParent {
    fn next_read(&self, _: &Context, _: &Partition, _: &Task) -> Option<Rows> {
        None
    }

    fn plan(
        &self,
        _: &Tasks,
        _: &Context,
        _: TaskId,
        _: &Partition,
        _: RowsResponse,
    ) -> Result<Plan, PlanError> {
        Err(PlanError::NotReady)
    }

    fn on_response(
        &self,
        tasks: &mut Tasks,
        cx: &mut Context,
        id: TaskId,
        result: Result<Response, Error>,
    ) -> RequestOutcome {
        if let Ok(Response::Rows(read)) = result {
            on_parent_log(tasks, cx, id, &read.log.unwrap_or_default());
        }
        RequestOutcome::Done
    }
}

/// Queries the parent's log state. A split child purges no tombstone before its parent has sent all
/// changes that it had logged for the child's items.
pub(super) fn query_parent(parent: u64) -> Plan {
    Plan {
        operations: vec![Operation::Rows(Rows::change_log_state(parent))],
        next: Progress {
            pause_after_us: GC_PAUSE_US,
            ..Default::default()
        },
    }
}

/// Handles the parent's log state.
fn on_parent_log(tasks: &mut Tasks, cx: &mut Context, id: TaskId, log: &ChangeLogState) {
    let Some((_, partition)) = cx.replicas.leading(id.group) else {
        return;
    };
    let gc = partition
        .state
        .consumers
        .iter()
        .find(|consumer| consumer.id == TOMBSTONE_GC_ID);
    if !gc.is_some_and(|gc| parent_is_drained(log, gc.parent_version)) {
        return;
    }
    // Entries from an earlier leader of the parent may still be in flight. Wait for one
    // tombstone retention period.
    let (now_ms, kept_ms) = (cx.now.mono_us / 1000, cx.config.tuning.tombstone_ms);
    let Some(task) = tasks.get_mut(&id) else {
        return;
    };
    let since_ms = *task.sent_ms.get_or_insert(now_ms);
    if now_ms < since_ms + kept_ms {
        return;
    }
    let change = ConsumerUpdate {
        parents_drained: true,
        ..Default::default()
    };
    cx.propose(id.group, |partition, group, now| {
        partition.propose_consumer_update(group, change, now);
    });
}
