//! The consumer for global indexes.
//!
//! - `propagate` sends the index entries of each change.
//! - [`backfill`] sends those of the items that predate the index.
//! - `entries` derives the entries, and `outgoing` combines those for one partition.
//! - `tombstone_gc` purges the tombstones that deleted entries leave, once they are behind the
//!   safe point. After a split, `await_parent` holds it back.

pub(super) mod await_parent;
pub mod backfill;
pub(super) mod entries;
pub(super) mod outgoing;
pub(super) mod propagate;
pub(super) mod tombstone_gc;

use super::consumer::{ChangeLogConsumer, LedPartition, Step};
use super::tasks::{JobKind, Progress, Tasks};
use crate::context::Context;
use crate::partition::consumers::Consumer;

/// The consumer for one global index.
pub(super) struct GlobalIndex;

impl ChangeLogConsumer for GlobalIndex {
    fn checkpoint_job(&self) -> JobKind {
        JobKind::Propagate
    }

    fn next_step(
        &self,
        tasks: &mut Tasks,
        _: &Context,
        led: &LedPartition,
        state: &Consumer,
    ) -> Step {
        if !state.is_backfilled(&led.end) {
            // The worker starts the task when its turn comes.
            let begin = || Progress::of_backfill(state, &led.start);
            tasks.task(led.task(state.id, JobKind::Backfill), led.term, begin);
        }
        Step::ReadUntil(led.logged_bytes)
    }
}
