//! A worker's hold on one shard. Every write of the checkpoint is conditional on the epoch, so a
//! worker that has lost the lease cannot move it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::client;
use crate::client::items::If;
use crate::client::scan::Segment;
use crate::clock::now_ms;
use crate::context::Context;
use crate::sequence::Sequence;
use crate::store::Checkpoint;

/// How often a checkpoint that has moved is written. A crash repeats this much work.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// How often the checkpoint of an idle shard is written, which keeps its time recent.
const IDLE_SAVE_INTERVAL: Duration = Duration::from_secs(15);

/// Why a worker must stop reading a shard.
#[derive(Debug, PartialEq, Eq)]
pub enum Interruption {
    /// Another worker has the lease, or the pipeline was reset.
    LeaseLost,
    /// Records after the checkpoint have expired.
    Expired,
}

/// The position after a page of a shard or a segment.
#[derive(Clone, Debug, Default)]
pub struct PageEnd {
    pub position: Sequence,
    /// No later record is older than this time, in milliseconds since 1970.
    pub time_ms: u64,
    /// Where a segment continues.
    pub segment: Option<Segment>,
    pub is_last: bool,
    /// Whether the page had a change other than a deletion by TTL.
    pub has_writes: bool,
    /// Whether a source that reports no progress probably has no further records. That is good
    /// enough for the lag, but not for the detection of a loss.
    pub seems_caught_up: bool,
    /// Whether the source has reported that the shard has no further records.
    pub is_caught_up: bool,
}

/// A lease, with the progress that has not been written yet.
pub struct Lease {
    context: Arc<Context>,
    pub checkpoint: Checkpoint,
    /// The position in the last write, and when it was written.
    saved: (Sequence, Instant),
    /// A time at which the lease was certainly held, in milliseconds since 1970.
    pub confirmed_ms: u64,
    /// The checkpoint's time or a later estimate, from which the worker computes the lag.
    pub time_ms: Arc<AtomicU64>,
}

impl Lease {
    /// Sets or clears the owner of a shard. Returns `None` if its checkpoint is no longer `seen`.
    pub async fn transfer(
        context: &Arc<Context>,
        seen: &Checkpoint,
        owner: Option<&str>,
    ) -> Result<Option<Lease>, client::Error> {
        let checkpoint = Checkpoint {
            owner: owner.map(str::to_owned),
            epoch: seen.epoch + 1,
            revision: seen.revision + 1,
            ..seen.clone()
        };
        let confirmed_ms = now_ms();
        let is_written = checkpoint.put(context, unchanged(seen)).await?;
        Ok(is_written.then(|| Lease {
            context: context.clone(),
            saved: (checkpoint.position, Instant::now()),
            confirmed_ms,
            time_ms: Arc::new(checkpoint.time_ms.into()),
            checkpoint,
        }))
    }

    /// Records that no unprocessed record is older than `time_ms`.
    pub fn advance_time(&mut self, time_ms: u64) {
        // All changes since its start wait for a snapshot.
        if self.checkpoint.segment.is_some() {
            return;
        }
        self.checkpoint.time_ms = self.checkpoint.time_ms.max(time_ms);
        self.time_ms
            .fetch_max(self.checkpoint.time_ms, Ordering::Relaxed);
    }

    /// Records that all records up to `position` are processed.
    pub fn advance(&mut self, position: Sequence, time_ms: u64) {
        self.checkpoint.position = position;
        self.advance_time(time_ms);
    }

    /// Records that all records of a page are processed.
    pub fn pass(&mut self, end: PageEnd) {
        self.advance(end.position, end.time_ms);
        self.checkpoint.finished = end.is_last;
        if end.segment.is_some() {
            self.checkpoint.segment = end.segment;
        }
        self.checkpoint.writes += u64::from(end.has_writes);
        if end.seems_caught_up {
            self.time_ms.fetch_max(now_ms(), Ordering::Relaxed);
        }
    }

    /// Writes the checkpoint.
    pub async fn save(&mut self) -> Result<(), Interruption> {
        self.checkpoint.revision += 1;
        let (context, checkpoint, started_ms) = (&*self.context, &self.checkpoint, now_ms());
        let put = || checkpoint.put(context, unchanged(checkpoint));
        if !context.problems.retry(put).await {
            return Err(Interruption::LeaseLost);
        }
        self.saved = (self.checkpoint.position, Instant::now());
        self.confirmed_ms = started_ms;
        Ok(())
    }

    /// Writes the checkpoint if its interval has passed.
    pub async fn save_if_due(&mut self) -> Result<(), Interruption> {
        let (position, at) = self.saved;
        let interval = if position == self.checkpoint.position {
            IDLE_SAVE_INTERVAL
        } else {
            SAVE_INTERVAL
        };
        if at.elapsed() >= interval {
            self.save().await
        } else {
            Ok(())
        }
    }
}

/// Holds if the stored checkpoint has the same epoch and no later revision.
fn unchanged(checkpoint: &Checkpoint) -> If {
    If::EqualsAndAtMost(
        ("epoch", checkpoint.epoch),
        ("revision", checkpoint.revision),
    )
}
