//! Reads one shard, page by page.

use std::time::Duration;

use kv_pipeline_spec::status::State;
use tokio::sync::SemaphorePermit;

use crate::client;
use crate::client::streams::{Origin, Page};
use crate::context::Context;
use crate::lease::Interruption;
use crate::problems::Problem;
use crate::record::{Record, Sequence};
use crate::store::Checkpoint;

const RECORDS_MAX: u32 = 1000;
/// The pause at the end of a busy shard, during which the next batch collects.
const PAUSE_MIN: Duration = Duration::from_millis(25);
/// The pause at the end of an idle shard. It is most of the delay of a single write.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// A position in a shard.
pub struct Reader<'a> {
    context: &'a Context,
    arn: &'a str,
    shard: String,
    position: Sequence,
    iterator: Option<String>,
    pause: Duration,
    records_max: u32,
}

impl<'a> Reader<'a> {
    /// Starts after a checkpoint of the stream `arn`.
    pub fn new(context: &'a Context, arn: &'a str, checkpoint: &Checkpoint) -> Self {
        Reader {
            context,
            arn,
            shard: checkpoint.id.clone(),
            position: checkpoint.position,
            iterator: None,
            pause: Duration::ZERO,
            records_max: RECORDS_MAX,
        }
    }

    /// Lowers the number of records in a page.
    pub fn limit_pages(&mut self, records: usize) {
        self.records_max = records.clamp(1, RECORDS_MAX as usize) as u32;
    }

    /// Reads the page after a position, or else after the last page, without moving on. Returns its
    /// records and its end, or `None` if there is no such page or it cannot be read at once.
    pub async fn peek(&self, after: Option<Sequence>) -> Option<(Vec<Record>, Sequence)> {
        let (client, after) = (&self.context.client, after.unwrap_or(self.position));
        let _permit = self.context.pages.try_acquire().ok()?;
        let iterator = client.shard_iterator(self.arn, &self.shard, Origin::After(after));
        let iterator = iterator.await.ok()?;
        let page = client
            .small_records(self.arn, &iterator, RECORDS_MAX)
            .await
            .ok()?;
        let end = page.progress.sequence_number;
        (end > after).then_some((page.records, end))
    }

    /// Continues after `position`.
    pub fn seek(&mut self, position: Sequence) {
        (self.position, self.iterator, self.pause) = (position, None, Duration::ZERO);
    }

    /// Returns the next page, which may be empty. Keep the permit as long as the records.
    pub async fn next(&mut self) -> Result<(Page, Option<SemaphorePermit<'a>>), Interruption> {
        if !self.pause.is_zero() {
            tokio::time::sleep(self.pause).await;
        }
        let context = self.context;
        let mut backoff = context.problems.backoff();
        loop {
            let permit = context.pages.acquire().await.ok();
            let problem = match self.read().await {
                Ok(page) => return Ok((page, permit)),
                Err(error) if error.is("TrimmedDataAccessException") => {
                    return Err(Interruption::Expired);
                }
                Err(error) if error.is_not_found() => {
                    Problem::new(State::SourceUnavailable, error.to_string())
                }
                Err(error) => error.into(),
            };
            drop(permit);
            backoff.wait(problem).await;
        }
    }

    /// Makes one attempt. A failure discards the iterator, which may have expired.
    async fn read(&mut self) -> Result<Page, client::Error> {
        let client = &self.context.client;
        let iterator = match self.iterator.take() {
            Some(iterator) => iterator,
            None => {
                client
                    .shard_iterator(self.arn, &self.shard, Origin::After(self.position))
                    .await?
            }
        };
        let page = client
            .records(self.arn, &iterator, self.records_max)
            .await?;
        self.position = page.progress.sequence_number;
        self.iterator.clone_from(&page.next);
        self.pause = match (page.progress.caught_up, page.records.is_empty()) {
            (false, _) => Duration::ZERO,
            (true, false) => PAUSE_MIN,
            (true, true) => (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX),
        };
        Ok(page)
    }
}
