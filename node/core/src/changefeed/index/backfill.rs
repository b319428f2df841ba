//! Schedules the backfill of new global indexes, and reports its progress.

use super::Reactor;
use super::tasks::{Job, Progress, TaskId};
use crate::admission::background::Work;
use crate::meta::wire::BackfillReport;
use crate::partition::Partition;

/// A row key starts with the table's id, which is followed by the token of the partition key.
const TABLE_BYTES: usize = 8;
const TOKEN_BYTES: usize = 16;

impl Reactor {
    /// Starts the next page of a backfill. A reactor has one page in flight, which bounds its
    /// memory. Partitions and indexes take turns, so that a large build does not hold up a small
    /// one.
    pub(super) fn continue_backfill(&mut self) {
        let is_ready = |reactor: &Reactor| {
            reactor.background.admits(Work::IndexBuild)
                && !reactor.changefeed.is_running(Work::IndexBuild)
                && reactor.now.mono_us >= reactor.changefeed.backfill_not_before
        };
        if !is_ready(self) {
            return;
        }
        let tasks = self.changefeed.tasks.keys().copied();
        let mut waiting: Vec<TaskId> = tasks.filter(|id| id.job == Job::Backfill).collect();
        let served = waiting.partition_point(|id| Some(*id) <= self.changefeed.last_backfill);
        waiting.rotate_left(served);
        let failing = &mut self.changefeed.failing_until;
        failing.retain(|_, until_us| self.now.mono_us < *until_us);
        waiting.sort_by_key(|id| failing.contains_key(&id.feed));
        for id in waiting {
            self.start_page(id);
            if !is_ready(self) {
                self.changefeed.last_backfill = Some(id);
                return;
            }
        }
    }

    /// Starts a page if the task has one left. Forgets the task once its completion is replicated.
    fn start_page(&mut self, id: TaskId) {
        let incomplete = self.leading(id.group).and_then(|(term, partition)| {
            let state = &partition.state;
            let feed = state.consumers.iter().find(|feed| feed.id == id.feed)?;
            let begin = Progress::of_backfill(feed, &state.start);
            (!feed.is_backfilled(&state.end)).then(|| (term, begin, state.end.clone()))
        });
        match incomplete {
            Some((term, begin, end)) => self.start_task(id, term, || begin, |done| done.at < end),
            None => self.changefeed.forget(id),
        }
    }
}

/// The progress of the indexes that are being built from a partition.
pub(in crate::reactor) fn backfill_reports(partition: &Partition) -> Vec<BackfillReport> {
    let state = &partition.state;
    let indexes = partition.definition().into_iter();
    let indexes = indexes.flat_map(|definition| &definition.record.indexes);
    let reports = indexes.filter(|i| i.backfilling).filter_map(|index| {
        let feed = state.consumers.iter().find(|feed| feed.id == index.id)?;
        let done = fraction(&state.start, &feed.backfill_watermark, &state.end);
        Some(BackfillReport {
            index: index.id,
            done_ppm: (done * 1e6) as u32,
        })
    });
    reports.collect()
}

/// Estimates the fraction of the rows in `start..end` that precede `at`. Tokens are hashes, so rows
/// are spread evenly over them. A range within one token counts as 0 until it is complete.
fn fraction(start: &[u8], at: &[u8], end: &[u8]) -> f64 {
    if at >= end {
        return 1.0;
    }
    let table = start.get(..TABLE_BYTES).unwrap_or_default();
    let [start, at, end] = [start, at, end].map(|key| token(table, key));
    at.saturating_sub(start) as f64 / end.saturating_sub(start).max(1) as f64
}

/// The token of a row key or range boundary. The boundary after the table has the highest token.
fn token(table: &[u8], key: &[u8]) -> u128 {
    let Some(rest) = key.strip_prefix(table) else {
        return if key < table { 0 } else { u128::MAX };
    };
    let mut token = [0; TOKEN_BYTES];
    let known = rest.len().min(TOKEN_BYTES);
    token[..known].copy_from_slice(&rest[..known]);
    u128::from_be_bytes(token)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{GROUP, feed, leader};
    use super::*;
    use crate::partition::consumers::ConsumerKind;

    #[test]
    fn progress_is_fraction_of_token_range() {
        let table = |id: u64| id.to_be_bytes().to_vec();
        let key = |token: u128, rest: &[u8]| [&table(1), &token.to_be_bytes()[..], rest].concat();
        for (start, at, end, expected) in [
            (table(1), Vec::new(), table(2), 0.0),
            (table(1), key(1 << 126, b"row"), table(2), 0.25),
            (key(100, b""), key(175, b"row"), key(200, b""), 0.75),
            (key(100, b""), key(900, b""), key(200, b""), 1.0),
            (key(7, b"a"), key(7, b"b"), key(7, b"c"), 0.0),
            (key(7, b"a"), key(7, b"c"), key(7, b"c"), 1.0),
        ] {
            assert_eq!(fraction(&start, &at, &end), expected);
        }
    }

    #[test]
    fn builds_take_turns_with_one_page_in_flight() {
        let mut reactor = leader([7, 8, 9].map(|id| feed(id, ConsumerKind::Index)).into());
        let replica = reactor
            .replicas
            .get_mut(&GROUP)
            .expect("the replica exists");
        replica
            .partition_mut()
            .expect("the replica is a partition")
            .state
            .end = "z".into();
        reactor.start_changefeed_jobs(GROUP);
        let turns = [(); 5].map(|()| {
            reactor.continue_backfill();
            reactor.continue_backfill();
            let id = reactor
                .changefeed
                .running
                .pop_first()
                .expect("a page is in flight");
            assert!(reactor.changefeed.running.is_empty());
            reactor
                .changefeed
                .tasks
                .get_mut(&id)
                .expect("the task exists")
                .reads = false;
            id.feed
        });
        assert_eq!(turns, [7, 8, 9, 7, 8]);

        // An index whose pages time out loses its turn.
        reactor.changefeed.failing_until.insert(9, u64::MAX);
        reactor.continue_backfill();
        assert_eq!(
            reactor.changefeed.running.first().map(|id| id.feed),
            Some(7)
        );
    }
}
