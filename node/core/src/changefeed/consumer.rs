//! The interface between the changefeed worker and the consumers that it runs.
//!
//! Three runners read the change log and advance checkpoints:
//!
//! | Runner | Consumers | Delivers to |
//! | --- | --- | --- |
//! | The changefeed worker | Indexes, tombstone GC, streams | Partitions, through the gateway |
//! | The sender in [`regions`](crate::regions) | Other regions | Those regions |
//! | The uploads of `kv-backup`, outside the reactor | Archives | A bucket |
//!
//! The worker registers the consumers of all three, and trims the log behind the slowest.
//!
//! ```text
//!   next_step ─► Job::next_read ─► Job::plan ─► gateway ─► Job::on_response ─► checkpoint
//! ```
//!
//! The worker gives its consumers the same guarantees. Their jobs read only on a leader that has
//! recently heard from a quorum. Changes are read in log order and delivered at least once. The
//! checkpoint passes a change only after all requests derived from it have succeeded, it survives
//! leader changes and splits, and the log is never trimmed past it.
//!
//! To add a consumer:
//! 1. Add a [`ConsumerKind`](crate::partition::consumers::ConsumerKind), and let
//!    [`Partition::consumer_update`] register it for the tables that need it.
//! 2. Implement [`ChangeLogConsumer`], and [`Job`] for each of its jobs, in a module next to
//!    `stream`.
//! 3. Name the jobs in [`JobKind`], and list the implementations in `registry`.
//!
//! A consumer that delivers outside the cluster needs a runner of its own instead of the last two
//! steps, so that a destination that is down cannot take the memory of index updates.

use bytes::Bytes;

use super::changes::READ_BYTES;
use super::tasks::{JobKind, Progress, RequestOutcome, Task, TaskId, Tasks};
use crate::admission::background::Work;
use crate::api::{Error, Operation, RequestClass, Response, Rows, RowsResponse};
use crate::context::Context;
use crate::ids::GroupId;
use crate::partition::Partition;
use crate::partition::command::ReplicaState;
use crate::partition::consumers::Consumer;
use crate::stored::Undecodable;

/// A kind of consumer of the change log. It has no state of its own: the partition replicates its
/// checkpoint, and the worker holds the progress of its jobs.
pub(super) trait ChangeLogConsumer {
    /// The job whose progress becomes the consumer's checkpoint.
    fn checkpoint_job(&self) -> JobKind;

    /// Updates the consumer's tasks, and returns what the worker should start once it can. This is
    /// called in every tick, after the partition has applied entries, and after each batch.
    fn next_step(
        &self,
        tasks: &mut Tasks,
        cx: &Context,
        led: &LedPartition,
        state: &Consumer,
    ) -> Step;

    /// Called in every tick, before the checkpoints of a partition are proposed.
    fn before_checkpoint(&self, _: &mut Tasks, _: &Context, _: GroupId) {}
}

/// What a consumer asks the worker to do.
pub(super) enum Step {
    /// Runs the checkpoint job, unless it has read the change log up to this offset.
    ReadUntil(u64),
    /// Sends a batch that needs no read, unless the job has one in flight or is pausing.
    Send(JobKind, Plan),
}

/// Work that repeatedly reads rows of a partition and derives requests from them. The requests of
/// one read are a batch.
pub(super) trait Job {
    /// The read that continues the task, or `None` if the job has become obsolete. By default, it
    /// reads the change log.
    fn next_read(&self, _: &Context, partition: &Partition, task: &Task) -> Option<Rows> {
        Some(Rows::changes_after(
            partition.state.group(),
            &task.ahead().at,
            READ_BYTES,
        ))
    }

    /// Called with the rows of a read, before they are planned.
    fn on_read(&self, _: &mut Task, _: &RowsResponse) {}

    /// Derives the batch of a read. After an error, the read is retried.
    fn plan(
        &self,
        tasks: &Tasks,
        cx: &Context,
        id: TaskId,
        partition: &Partition,
        read: RowsResponse,
    ) -> Result<Plan, PlanError>;

    /// Called before the requests of a plan are sent.
    fn on_planned(&self, _: &mut Task, _: &Plan) {}

    /// Decides what the result of a request means for its batch.
    fn on_response(
        &self,
        _: &mut Tasks,
        _: &mut Context,
        _: TaskId,
        result: Result<Response, Error>,
    ) -> RequestOutcome {
        RequestOutcome::retry_on_error(&result)
    }

    /// Called after a batch has completed or a read has failed, `took_us` after the last read
    /// began.
    fn after_batch(&self, _: &mut Tasks, _: &Context, _: TaskId, _took_us: u64) {}

    /// The class by which partitions admit the job's requests.
    fn class(&self) -> RequestClass {
        RequestClass::Index
    }

    /// The kind of background work that the job is, if it may be delayed under contention. A job
    /// that must keep up with client writes returns `None`.
    fn work(&self) -> Option<Work> {
        None
    }

    /// The maximum number of batches in flight. More than one requires that their order of arrival
    /// does not matter.
    fn batches_max(&self) -> usize {
        1
    }
}

/// The requests that a job derives from one read.
pub(super) struct Plan {
    pub operations: Vec<Operation>,
    /// The job's progress once all of them have succeeded.
    pub next: Progress,
}

/// Why a job derives no batch from a read.
#[derive(Debug, thiserror::Error)]
pub(super) enum PlanError {
    #[error("the table, the index or one of its partitions is not known here")]
    NotReady,
    #[error(transparent)]
    Undecodable(#[from] Undecodable),
}

/// A copy of what consumers need to know about a partition that this reactor leads.
pub(super) struct LedPartition {
    pub group: GroupId,
    pub term: u64,
    pub start: Bytes,
    pub end: Bytes,
    /// The offset of the end of the change log.
    pub logged_bytes: u64,
    pub consumers: Vec<Consumer>,
}

impl LedPartition {
    pub(super) fn new(group: GroupId, term: u64, state: &ReplicaState) -> LedPartition {
        LedPartition {
            group,
            term,
            start: state.start.clone(),
            end: state.end.clone(),
            logged_bytes: state.logged_bytes,
            consumers: state.consumers.clone(),
        }
    }

    /// The id of a consumer's job in this partition.
    pub(super) fn task(&self, consumer: u64, job: JobKind) -> TaskId {
        TaskId {
            group: self.group,
            consumer,
            job,
        }
    }
}
