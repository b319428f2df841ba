//! The consumer for DynamoDB Streams. Clients read the change log directly, so the consumer only
//! retains it: its checkpoint passes a change once that is too old to be read.

use super::changes::{GC_PAUSE_US, changes_until};
use super::consumer::{ChangeLogConsumer, Job, LedPartition, Plan, PlanError, Step};
use super::tasks::{JobKind, TaskId, Tasks};
use crate::api::RowsResponse;
use crate::context::Context;
use crate::partition::Partition;
use crate::partition::consumers::Consumer;
use crate::stored;
use crate::time::HlcTimestamp;

/// The longest wait for a change to become old enough to trim, in µs. It is bounded because the
/// clock may have been wrong.
const TRIM_MAX_US: u64 = 600_000_000;

/// The consumer for a stream.
pub(super) struct Stream;

impl ChangeLogConsumer for Stream {
    fn checkpoint_job(&self) -> JobKind {
        JobKind::Trim
    }

    fn next_step(&self, _: &mut Tasks, _: &Context, led: &LedPartition, _: &Consumer) -> Step {
        Step::ReadUntil(led.logged_bytes)
    }
}

/// Advances a stream's checkpoint past the changes whose retention has ended.
pub(super) struct Trim;

impl Job for Trim {
    fn plan(
        &self,
        tasks: &Tasks,
        cx: &Context,
        id: TaskId,
        _: &Partition,
        read: RowsResponse,
    ) -> Result<Plan, PlanError> {
        let done = tasks.get(&id).ok_or(PlanError::NotReady)?.ahead();
        let until_ms = cx.trusted_ms().saturating_sub(cx.config.tuning.stream_ms);
        let (_, next) = changes_until(&read, until_ms, done)?;
        let oldest = read.rows.first().map(stored::change).transpose()?;
        let oldest_ms = oldest.map_or(0, |change| HlcTimestamp(change.timestamp).wall_ms());
        Ok(Plan {
            operations: Vec::new(),
            next: next.with_idle_pause(until_due_us(oldest_ms, until_ms)),
        })
    }
}

/// The time until a change that was made at `made_ms` can be trimmed, in µs. `until_ms` is the
/// current trim horizon.
fn until_due_us(made_ms: u64, until_ms: u64) -> u64 {
    let left_us = made_ms.saturating_sub(until_ms) * 1000;
    left_us.clamp(GC_PAUSE_US, TRIM_MAX_US)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trim_waits_until_oldest_change_is_due() {
        assert_eq!(until_due_us(100_000, 40_000), 60_000_000);
        assert_eq!(until_due_us(100_000, 99_000), GC_PAUSE_US);
        assert_eq!(until_due_us(100_000, 0), 100_000_000);
        assert_eq!(until_due_us(1_000_000_000, 0), TRIM_MAX_US);
        assert_eq!(until_due_us(0, 0), GC_PAUSE_US);
    }
}
