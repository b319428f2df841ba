//! The consumer for backups. Workers outside the reactor read the change log and advance the
//! checkpoint (`partition::archive`), so the consumer has no job here.

use super::ChangefeedWorker;
use super::consumer::{ChangeLogConsumer, JobKind, LedPartition};
use crate::context::Context;
use crate::partition::consumers::Consumer;

/// The consumer for one archive.
pub(super) struct Archive;

impl ChangeLogConsumer for Archive {
    /// The job is never started, so the changefeed worker never moves the checkpoint.
    fn checkpoint_job(&self) -> JobKind {
        JobKind::Trim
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
