//! Reads the pages of a shard.
//!
//! ringkv reports how far a page has read. Other services do not, and even an empty page of theirs
//! can precede old records. The position is then that of the last record, and a loss is detected by
//! the time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use super::{Error, Page, RECORDS_MAX};
use crate::client::streams::{Origin, Records};
use crate::client::{self, Client};
use crate::clock::now_ms;
use crate::context::Context;
use crate::lease::PageEnd;
use crate::record::Record;
use crate::sequence::Sequence;
use crate::store::{Checkpoint, Control};

/// The pause at the end of a busy shard, during which the next batch collects.
const PAUSE_MIN: Duration = Duration::from_millis(25);
/// The pause at the end of an idle shard. It is most of the delay of a single write.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// The pause at the end of a shard without progress. Amazon limits and bills these requests.
const REMOTE_PAUSE: Duration = Duration::from_millis(250);
/// How long a change is certain to stay in a stream, in ms: a day, less the error of a clock.
pub const RETENTION_MS: u64 = (23 * 60 + 40) * 60 * 1000;
/// After this many empty pages in a row, no unread record is older than the first of the pages.
const EMPTY_PAGES: usize = 1200;
/// A page that has fewer bytes, and fewer records than its limit, is probably the last one.
const SHORT_PAGE_BYTES: usize = 256 << 10;
/// Some services round the time of a record down to a minute.
const RECENT_MS: u64 = 90_000;

pub struct ShardReader<'a> {
    client: Arc<Client>,
    arn: &'a str,
    shard: String,
    position: Sequence,
    iterator: Option<String>,
    /// Whether the iterator is the only record of the position.
    has_skipped: bool,
    pause: Duration,
    /// Set if the service reports no progress.
    estimate: Option<Estimate>,
}

/// What is known about a shard without progress. All times are in milliseconds since 1970.
struct Estimate {
    not_before_ms: u64,
    /// No unread record is older than this time.
    time_ms: u64,
    /// The last record that was skipped. It is no position, because it may expire without a loss.
    skipped: Option<Sequence>,
    /// When each of the last empty pages of the current iterator was read.
    empty_pages: VecDeque<u64>,
}

impl Estimate {
    fn has_expired(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.time_ms) > RETENTION_MS
    }

    /// Removes the records that precede the pipeline's start, and returns the end of the page.
    fn end_of(&mut self, page: &mut Records, before: Sequence, limit: u32, now_ms: u64) -> PageEnd {
        let bytes: usize = page.records.iter().map(|record| record.json.len()).sum();
        let is_short = page.records.len() < limit as usize && bytes < SHORT_PAGE_BYTES;
        let last_ms = page.records.last().map(|record| record.time_ms);
        if last_ms.is_some() {
            self.empty_pages.clear();
        } else {
            self.empty_pages.push_back(now_ms);
        }
        let is_idle = self.empty_pages.len() > EMPTY_PAGES;
        let idle_ms = is_idle.then(|| self.empty_pages.pop_front()).flatten();
        let ended_ms = page.next.is_none().then_some(now_ms);
        let known_ms = ended_ms.or(last_ms).or(idle_ms).unwrap_or(0);
        self.time_ms = self.time_ms.max(known_ms.min(now_ms));
        // Times need not grow, and a gap after a delivered change could leave an item outdated.
        if before == Sequence::default() {
            let is_early = |record: &&Record| record.time_ms < self.not_before_ms;
            let early = page.records.iter().take_while(is_early).count();
            let last = page.records.drain(..early).next_back();
            self.skipped = last.map(|record| record.sequence).or(self.skipped);
        }
        let is_recent = last_ms.is_none_or(|last_ms| last_ms + RECENT_MS > now_ms);
        PageEnd {
            position: page.records.last().map_or(before, |last| last.sequence),
            time_ms: self.time_ms,
            seems_caught_up: is_short && is_recent,
            ..PageEnd::default()
        }
    }
}

impl<'a> ShardReader<'a> {
    pub fn new(context: &Context, control: &'a Control, checkpoint: &Checkpoint) -> Self {
        ShardReader {
            client: context.input(control.reversed, checkpoint.tier).client,
            arn: &control.streams[checkpoint.tier],
            shard: checkpoint.id.clone(),
            position: checkpoint.position,
            iterator: None,
            has_skipped: false,
            pause: Duration::ZERO,
            estimate: control.not_before_ms.map(|not_before_ms| Estimate {
                not_before_ms,
                time_ms: checkpoint.time_ms,
                skipped: None,
                empty_pages: VecDeque::new(),
            }),
        }
    }

    async fn iterator_after(&self, position: Sequence) -> Result<String, client::Error> {
        let origin = match &self.estimate {
            Some(estimate) if position == Sequence::default() => {
                estimate.skipped.map_or(Origin::Oldest, Origin::After)
            }
            _ => Origin::After(position),
        };
        self.client
            .shard_iterator(self.arn, &self.shard, origin)
            .await
    }

    pub async fn peek(&self, after: Option<Sequence>) -> Option<(Vec<Record>, Sequence)> {
        let after = after.unwrap_or(self.position);
        let iterator = self.iterator_after(after).await.ok()?;
        let page = self.client.small_records(self.arn, &iterator, RECORDS_MAX);
        let page = page.await.ok()?;
        let end = match page.progress {
            Some(progress) => progress.sequence_number,
            None => page.records.last()?.sequence,
        };
        (end > after).then_some((page.records, end))
    }

    pub fn seek(&mut self, position: Sequence) {
        (self.position, self.iterator, self.pause) = (position, None, Duration::ZERO);
    }

    pub async fn skip_empty_pages(&mut self) -> Result<(), client::Error> {
        if self.estimate.is_some() {
            let latest = self
                .client
                .shard_iterator(self.arn, &self.shard, Origin::Latest);
            (self.iterator, self.has_skipped) = (Some(latest.await?), true);
        }
        Ok(())
    }

    /// Waits until the next page is due.
    pub async fn wait(&self) {
        if !self.pause.is_zero() {
            tokio::time::sleep(self.pause).await;
        }
    }

    /// Makes one attempt. A passing failure keeps the iterator, because a new one has to repeat
    /// the empty pages. Any other discards it, because it may have expired.
    async fn fetch(&mut self, limit: u32) -> Result<Records, client::Error> {
        let iterator = match self.iterator.take() {
            Some(iterator) => iterator,
            None => {
                self.estimate
                    .iter_mut()
                    .for_each(|it| it.empty_pages.clear());
                self.iterator_after(self.position).await?
            }
        };
        let outcome = self.client.records(self.arn, &iterator, limit).await;
        if outcome
            .as_ref()
            .is_err_and(|it| it.allows_retry("GetRecords"))
        {
            self.iterator = Some(iterator);
        }
        outcome
    }

    pub async fn read(&mut self, limit: u32) -> Result<Page, Error> {
        if self.has_skipped && self.iterator.is_none() {
            return Err(Error::Expired);
        }
        let outcome = self.fetch(limit).await;
        let has_position = self.position != Sequence::default();
        let is_trimmed = |error: &client::Error| error.is("TrimmedDataAccessException");
        // The service accepts a signature only if this machine's clock is about right.
        let is_accepted =
            (outcome.as_ref().err()).is_none_or(|it| is_trimmed(it) || it.is_not_found());
        let mut page = match (outcome, &mut self.estimate) {
            // A service may skip expired records without a word.
            (_, Some(estimate)) if is_accepted && estimate.has_expired(now_ms()) => {
                return Err(Error::Expired);
            }
            // Without a position, only records that are skipped anyway can have expired.
            (Err(error), Some(estimate)) if is_trimmed(&error) && !has_position => {
                estimate.skipped = None;
                return Err(error.into());
            }
            (Err(error), _) if is_trimmed(&error) => return Err(Error::Expired),
            (outcome, _) => outcome?,
        };
        let mut end = match &mut self.estimate {
            Some(estimate) => {
                let end = estimate.end_of(&mut page, self.position, limit, now_ms());
                self.pause = REMOTE_PAUSE * u32::from(end.seems_caught_up);
                end
            }
            None => {
                let progress = page.required_progress()?;
                self.pause = match (progress.caught_up, page.records.is_empty()) {
                    (false, _) => Duration::ZERO,
                    (true, false) => PAUSE_MIN,
                    (true, true) => (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX),
                };
                PageEnd {
                    position: progress.sequence_number,
                    time_ms: progress.time_millis,
                    is_caught_up: progress.caught_up,
                    ..PageEnd::default()
                }
            }
        };
        end.is_last = page.next.is_none();
        end.has_writes = page.records.iter().any(|record| !record.is_expiry);
        (self.position, self.iterator) = (end.position, page.next);
        Ok(Page {
            records: page.records,
            end,
            _large: page.large,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::fixture;

    const START_MS: u64 = 1_000_000;

    fn estimate() -> Estimate {
        Estimate {
            not_before_ms: START_MS,
            time_ms: START_MS,
            skipped: None,
            empty_pages: VecDeque::new(),
        }
    }

    /// Returns a page of an open shard, whose records are numbered from 1.
    fn page(times_ms: &[u64]) -> Records {
        let record = |(sequence, time_ms): (u128, &u64)| Record {
            time_ms: *time_ms,
            ..fixture(sequence, "a", "")
        };
        Records {
            records: (1..).zip(times_ms).map(record).collect(),
            progress: None,
            next: Some(String::new()),
            large: None,
        }
    }

    #[test]
    fn only_the_first_records_of_a_shard_are_skipped() {
        let times_ms = [START_MS - 2, START_MS, START_MS - 1];
        for (before, delivered) in [(0, 2), (1, 3)] {
            let mut page = page(&times_ms);
            let end = estimate().end_of(&mut page, before.into(), 10, START_MS);
            assert_eq!((page.records.len(), end.position), (delivered, 3.into()));
        }
        let end = estimate().end_of(&mut page(&[5]), 0.into(), 10, START_MS);
        assert_eq!((end.position, end.time_ms), (0.into(), START_MS));
    }

    #[test]
    fn a_few_empty_pages_lower_the_lag_but_do_not_postpone_the_expiry() {
        let (mut estimate, now_ms) = (estimate(), START_MS + RETENTION_MS);
        for _ in 0..EMPTY_PAGES {
            let end = estimate.end_of(&mut page(&[]), 0.into(), 10, now_ms);
            assert!(end.seems_caught_up && estimate.has_expired(now_ms + 1));
        }
        estimate.end_of(&mut page(&[]), 0.into(), 10, now_ms);
        assert!(!estimate.has_expired(now_ms + 1));
    }
}
