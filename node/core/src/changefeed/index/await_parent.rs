//! Holds back tombstone GC in a split child until its parent has sent all earlier changes.

use bytes::Bytes;

use crate::admission::Charge;
use crate::api::{ChangeLogState, Error, Operation, Response, Rows, RowsResponse};
use crate::changefeed::ChangefeedWorker;
use crate::changefeed::changes::GC_PAUSE_US;
use crate::changefeed::consumer::{Job, Plan, RequestOutcome};
use crate::changefeed::tasks::{Batch, Progress, TaskId};
use crate::changefeed::worker::WRITE_TIMEOUT_US;
use crate::context::Context;
use crate::partition::Partition;
use crate::partition::consumers::{ConsumerUpdate, TOMBSTONE_GC_ID, parent_is_drained};

/// Handles the responses to `ChangefeedWorker::query_parent`. It reads no local rows.
pub struct AwaitParent;

impl Job for AwaitParent {
    fn next_read(&self, _: &Context, _: &Partition, _: &Bytes) -> Option<Rows> {
        None
    }

    fn plan(
        &self,
        _: &ChangefeedWorker,
        _: &Context,
        _: TaskId,
        _: &Partition,
        _: RowsResponse,
    ) -> Option<Plan> {
        None
    }

    fn on_response(
        &self,
        worker: &mut ChangefeedWorker,
        cx: &mut Context,
        id: TaskId,
        result: Result<Response, Error>,
    ) -> RequestOutcome {
        if let Ok(Response::Rows(read)) = result {
            worker.on_parent_log(cx, id, &read.log.unwrap_or_default());
        }
        RequestOutcome::Done
    }
}

impl ChangefeedWorker {
    /// Queries the parent's log state. A split child purges no tombstone before its parent has sent
    /// all changes that it had logged for the child's items.
    pub(super) fn query_parent(&mut self, cx: &mut Context, id: TaskId, term: u64, parent: u64) {
        let now = cx.now.mono_us;
        let task = self.task(id, term, Progress::default);
        if !task.is_free(id.job, now) {
            return;
        }
        task.batches.push_back(Batch {
            read: 0,
            left: 1,
            failed: false,
            next: Progress {
                pause_after_us: GC_PAUSE_US,
                ..Default::default()
            },
            _memory: Charge::default(),
        });
        self.send_operations(
            cx,
            id,
            0,
            vec![Operation::Rows(Rows::change_log_state(parent))],
            now + WRITE_TIMEOUT_US,
        );
    }

    /// Handles the parent's log state.
    fn on_parent_log(&mut self, cx: &mut Context, id: TaskId, log: &ChangeLogState) {
        let Some((_, partition)) = cx.leading(id.group) else {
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
        let Some(task) = self.tasks.get_mut(&id) else {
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
}
