//! The consumer for global indexes.
//!
//! - `propagate` sends the index entries of each change.
//! - [`backfill`] sends those of the items that predate the index.
//! - `entries` derives the entries.
//! - `tombstone_gc` purges the tombstones that deleted entries leave, once they are behind the
//!   `safe_point`. After a split, `await_parent` holds it back.

pub(super) mod await_parent;
pub mod backfill;
pub(super) mod entries;
pub(super) mod propagate;
pub(super) mod safe_point;
pub(super) mod tombstone_gc;

use super::ChangefeedWorker;
use super::consumer::{ChangeLogConsumer, JobKind, LedPartition};
use super::tasks::Progress;
use crate::context::Context;
use crate::partition::consumers::Consumer;

/// The consumer for one global index.
pub(super) struct GlobalIndex;

impl ChangeLogConsumer for GlobalIndex {
    fn checkpoint_job(&self) -> JobKind {
        JobKind::Propagate
    }

    fn start_jobs(
        &self,
        worker: &mut ChangefeedWorker,
        cx: &mut Context,
        led: &LedPartition,
        state: &Consumer,
    ) {
        worker.follow_log(cx, led, state, JobKind::Propagate, led.logged_bytes);
        if !state.is_backfilled(&led.end) {
            // `continue_backfill` starts the task when its turn comes.
            let begin = || Progress::of_backfill(state, &led.start);
            worker.task(led.task(state.id, JobKind::Backfill), led.term, begin);
        }
    }
}
