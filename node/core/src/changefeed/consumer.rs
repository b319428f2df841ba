//! The interface between the changefeed worker and the consumers of the change log.
//!
//! ```text
//!   start_jobs ─► Job::next_read ─► Job::plan ─► Job::send ─► Job::on_response ─► checkpoint
//! ```
//!
//! The worker gives every consumer the same guarantees. Its jobs run only on a leader that has
//! recently heard from a quorum. Changes are read in log order and delivered at least once. The
//! checkpoint passes a change only after all requests derived from it have succeeded, it survives
//! leader changes and splits, and the log is never trimmed past it.
//!
//! To add a consumer:
//! 1. Add a [`ConsumerKind`], and let
//!    [`Partition::consumer_update`] register it for the tables that need it.
//! 2. Implement [`ChangeLogConsumer`], and [`Job`] for each of its jobs, in a module next to
//!    `stream`.
//! 3. List them in [`consumer_of`] and [`JobKind`].
//!
//! The reactor needs no change. A job that delivers outside the cluster overrides [`Job::send`] to
//! emit an output of its own, to which the runtime responds with
//! [`Input::Delivered`](crate::context::io::Input::Delivered).

use bytes::Bytes;

use super::ChangefeedWorker;
use super::archive::Archive;
use super::changes::changes_after;
use super::index::GlobalIndex;
use super::index::await_parent::AwaitParent;
use super::index::backfill::Backfill;
use super::index::propagate::Propagate;
use super::index::tombstone_gc::{PurgeTombstones, TombstoneGc};
use super::stream::{Stream, Trim};
use super::tasks::{Progress, Task, TaskId};
use super::ttl::Expire;
use crate::admission::background::Work;
use crate::api::{Error, Operation, RequestClass, Response, Rows, RowsResponse};
use crate::context::Context;
use crate::context::io::Request;
use crate::gateway::Requester;
use crate::ids::GroupId;
use crate::partition::Partition;
use crate::partition::command::ReplicaState;
use crate::partition::consumers::{Consumer, ConsumerKind};

/// A kind of consumer of the change log. It has no state of its own: the partition replicates its
/// checkpoint, and the worker holds the progress of its jobs.
pub(super) trait ChangeLogConsumer {
    /// The job whose progress becomes the consumer's checkpoint.
    fn checkpoint_job(&self) -> JobKind;

    /// Starts the jobs that can run now, usually with [`ChangefeedWorker::start_task`]. This is
    /// called in every tick, after the partition has applied entries, and after each batch.
    fn start_jobs(
        &self,
        worker: &mut ChangefeedWorker,
        cx: &mut Context,
        led: &LedPartition,
        state: &Consumer,
    );

    /// Called in every tick, before the checkpoints of a partition are proposed.
    fn before_checkpoint(&self, _: &mut ChangefeedWorker, _: &Context, _: GroupId) {}
}

/// The implementation of a kind of consumer.
pub(super) fn consumer_of(kind: ConsumerKind) -> &'static dyn ChangeLogConsumer {
    match kind {
        ConsumerKind::Index => &GlobalIndex,
        ConsumerKind::Stream => &Stream,
        ConsumerKind::TombstoneGc => &TombstoneGc,
        ConsumerKind::Archive => &Archive,
        ConsumerKind::Region => &RegionFeed,
    }
}

/// The feed to another region. The worker only registers it and trims the log behind it. The module
/// `regions` sends its changes and advances its checkpoint.
struct RegionFeed;

impl ChangeLogConsumer for RegionFeed {
    fn checkpoint_job(&self) -> JobKind {
        JobKind::Propagate
    }

    fn start_jobs(
        &self,
        _: &mut ChangefeedWorker,
        _: &mut Context,
        _: &LedPartition,
        _: &Consumer,
    ) {
    }
}

/// Work that repeatedly reads rows of a partition and derives requests from them. The requests of
/// one read are a batch.
pub(super) trait Job {
    /// The read that continues after `at`, or `None` if the job has become obsolete. By default,
    /// `at` is a position in the change log.
    fn next_read(&self, _: &Context, partition: &Partition, at: &Bytes) -> Option<Rows> {
        Some(changes_after(partition.state.group(), at))
    }

    /// Derives the batch of a read. Returns `None` if that is not possible now, so that the read is
    /// retried.
    fn plan(
        &self,
        worker: &ChangefeedWorker,
        cx: &Context,
        id: TaskId,
        partition: &Partition,
        read: RowsResponse,
    ) -> Option<Plan>;

    /// Called before the requests of a plan are sent.
    fn on_planned(&self, _: &mut Task, _: &Plan) {}

    /// Sends a request, by default through the gateway. Returns its result if that is known
    /// immediately. Otherwise a response must follow, even if the deadline passes.
    fn send(&self, cx: &mut Context, request: Request) -> Option<Result<Response, Error>> {
        cx.start_request(Requester::Changefeed, request, None)
    }

    /// Decides what the result of a request means for its batch.
    fn on_response(
        &self,
        _: &mut ChangefeedWorker,
        _: &mut Context,
        _: TaskId,
        result: Result<Response, Error>,
    ) -> RequestOutcome {
        RequestOutcome::retry_on_error(&result)
    }

    /// Called after a batch has completed or a read has failed, `took_us` after the last read
    /// began.
    fn after_batch(&self, _: &mut ChangefeedWorker, _: &mut Context, _: TaskId, _took_us: u64) {}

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

    /// Whether the job deletes data by age. It then pauses while the node's clock is ahead.
    fn deletes_by_age(&self) -> bool {
        false
    }
}

/// The name of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum JobKind {
    Propagate,
    Backfill,
    TombstoneGc,
    AwaitParent,
    Trim,
    Expire,
}

impl JobKind {
    /// The implementation of the job.
    pub(super) fn get(self) -> &'static dyn Job {
        match self {
            JobKind::Propagate => &Propagate,
            JobKind::Backfill => &Backfill,
            JobKind::TombstoneGc => &PurgeTombstones,
            JobKind::AwaitParent => &AwaitParent,
            JobKind::Trim => &Trim,
            JobKind::Expire => &Expire,
        }
    }
}

/// The requests that a job derives from one read.
pub(super) struct Plan {
    pub operations: Vec<Operation>,
    /// The job's progress once all of them have succeeded.
    pub next: Progress,
}

/// What the result of a request means for its batch.
#[derive(Clone, Copy, Debug)]
pub(super) enum RequestOutcome {
    Done,
    /// The request is not repeated, but the next read waits for at least this long, in µs.
    Pause(u64),
    /// The batch and all later ones are read again.
    Retry,
}

impl RequestOutcome {
    pub(super) fn retry_on_error(result: &Result<Response, Error>) -> RequestOutcome {
        match result {
            Ok(_) => RequestOutcome::Done,
            Err(_) => RequestOutcome::Retry,
        }
    }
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
