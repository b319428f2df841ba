//! Delivery to a sink that acknowledges batches.
//!
//! A record is sent only together with or after all earlier records of its lane, so first
//! deliveries are in order. An outage is retried without limit. Only content that the sink rejects
//! becomes a dead letter, after bisection has narrowed the batch down to one record.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::StreamExt as _;
use kv_pipeline_spec::status::State;
use tokio_util::sync::CancellationToken;

use crate::context::Context;
use crate::dead_letters::Letter;
use crate::lease::{Interruption, Lease};
use crate::problems::{Problem, Problems, describe};
use crate::reader::Reader;
use crate::record::Record;

/// The number of lanes to which one shard sends at a time.
const LANES_MAX: usize = 32;
/// A sink that rejects this many records in a row is broken, and the records are not to blame.
const REJECTIONS_MAX: usize = 100;
/// The memory for pages that wait for the sink without a permit.
const WAITING_BYTES: usize = 48 << 20;

/// Why a sink has not accepted a whole batch.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The sink is down, misconfigured or overloaded. The records are not to blame.
    #[error("{0}")]
    Unavailable(String),
    /// The sink will never accept this batch.
    #[error("{0}")]
    Rejected(String),
    /// The sink has processed this number of records, and failed on the next one.
    #[error("the webhook reported a record in batchItemFailures")]
    Partial(usize),
}

impl Failure {
    pub fn unavailable(error: impl std::error::Error) -> Failure {
        Failure::Unavailable(describe(&error))
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Problem {
        Problem::new(
            State::SinkUnavailable,
            format!("cannot deliver to the sink: {failure}"),
        )
    }
}

/// The bounds of a sink's batches.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub records: usize,
    /// A single record may be larger.
    pub bytes: usize,
    /// How often a record may cause [`Failure::Partial`].
    pub attempts: usize,
}

/// A sink with independent, ordered lanes, such as the partitions of a topic.
pub trait BatchSink: Sync {
    fn limits(&self) -> Limits;

    /// Returns the number of lanes.
    fn lanes(&self) -> impl Future<Output = Result<usize, Failure>> + Send {
        std::future::ready(Ok(1))
    }

    /// Returns the lane of a record. All records of an item have the same one.
    fn lane_of(&self, _record: &Record, _lanes: usize) -> usize {
        0
    }

    /// Makes one attempt to deliver at least one record.
    fn send(
        &self,
        lane: usize,
        records: &[Record],
    ) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Makes one attempt to deliver a single record.
    fn send_one(&self, record: &Record) -> impl Future<Output = Result<(), Failure>> + Send {
        async move {
            let lane = self.lane_of(record, self.lanes().await?);
            self.send(lane, std::slice::from_ref(record)).await
        }
    }
}

/// Delivers the records of a shard until it ends or `stop` is cancelled.
pub async fn run(
    context: &Context,
    sink: &impl BatchSink,
    mut reader: Reader<'_>,
    lease: &mut Lease,
    stop: &CancellationToken,
) -> Result<(), Interruption> {
    while !lease.checkpoint.finished && !stop.is_cancelled() {
        let (page, permit) = reader.next().await?;
        let (mut records, filter) = (page.records, context.pipeline.filter.as_ref());
        let read = records.len();
        records.retain(|record| record.passes(filter));
        context
            .metrics
            .filtered
            .inc_by((read - records.len()) as u64);
        // A shard that is stuck on one record must not keep the other shards from reading.
        let fits = fitting(&records, context.share_of(WAITING_BYTES)) >= records.len();
        let permit = permit.filter(|_| !fits);
        if let Some(first) = records.first() {
            lease.advance_time(first.time_ms);
            deliver_page(context, sink, records).await;
        }
        drop(permit);
        lease.advance(page.progress.sequence_number, page.progress.time_millis);
        lease.checkpoint.finished = page.next.is_none();
        lease.save_if_due().await?;
    }
    Ok(())
}

async fn deliver_page(context: &Context, sink: &impl BatchSink, records: Vec<Record>) {
    let count = context.problems.retry(|| sink.lanes()).await;
    let mut lanes = BTreeMap::<usize, Vec<Record>>::new();
    for record in records {
        lanes
            .entry(sink.lane_of(&record, count))
            .or_default()
            .push(record);
    }
    let deliver_lane = |(lane, records): (usize, Vec<Record>)| async move {
        let (problems, rejections) = (&context.problems, &context.rejections);
        let store = move |letter: Letter| async move { letter.store(context).await };
        let accepted = deliver(problems, rejections, sink, lane, &records, store).await;
        context.metrics.delivered.inc_by(accepted as u64);
    };
    futures::stream::iter(lanes)
        .for_each_concurrent(LANES_MAX, deliver_lane)
        .await;
}

/// Delivers records in order, and returns the number that the sink has accepted. `store` stores a
/// dead letter, and returns whether it is new.
async fn deliver<F: Future<Output = bool>>(
    problems: &Problems,
    rejections: &AtomicUsize,
    sink: &impl BatchSink,
    lane: usize,
    mut rest: &[Record],
    mut store: impl FnMut(Letter) -> F,
) -> usize {
    let limits = sink.limits();
    let (mut delivered, mut backoff) = (rest.len(), problems.backoff());
    let (mut size, mut attempts) = (limits.records, 0);
    while !rest.is_empty() {
        let count = fitting(&rest[..size.min(rest.len())], limits.bytes);
        let done = match sink.send(lane, &rest[..count]).await {
            Ok(()) => {
                rejections.store(0, Ordering::Relaxed);
                count
            }
            Err(Failure::Rejected(_)) if count > 1 => {
                size = count / 2;
                continue;
            }
            Err(Failure::Rejected(_)) if rejections.load(Ordering::Relaxed) >= REJECTIONS_MAX => {
                let message = format!(
                    "it has rejected {REJECTIONS_MAX} records in a row; see the dead letters"
                );
                backoff.wait(Failure::Unavailable(message).into()).await;
                continue;
            }
            Err(Failure::Rejected(reason)) => {
                // A restarted worker repeats its page, and must get further than before.
                if store(Letter::of(&rest[0], reason)).await {
                    rejections.fetch_add(1, Ordering::Relaxed);
                }
                delivered -= 1;
                1
            }
            Err(failure @ Failure::Partial(accepted)) => {
                if accepted > 0 {
                    (rest, attempts) = (&rest[accepted..], 0);
                    backoff.reset();
                }
                attempts += 1;
                if attempts < limits.attempts {
                    backoff.wait(failure.into()).await;
                    continue;
                }
                let reason = format!("{failure} {attempts} times");
                store(Letter::of(&rest[0], reason)).await;
                delivered -= 1;
                1
            }
            Err(failure @ Failure::Unavailable(_)) => {
                backoff.wait(failure.into()).await;
                continue;
            }
        };
        (rest, size, attempts) = (&rest[done..], (size * 2).min(limits.records), 0);
        backoff.reset();
    }
    delivered
}

/// Returns how many of the first records fit into `bytes`, but at least 1.
fn fitting(records: &[Record], bytes: usize) -> usize {
    let mut total = 0;
    let fits = |record: &&Record| {
        total += record.keys.len() + record.json.len();
        total <= bytes
    };
    records.iter().take_while(fits).count().max(1)
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;
    use crate::record::fixture;

    /// A sink that lets a function decide on each batch, and logs the records that it accepts.
    struct Scripted<F>(Mutex<(F, Vec<u128>)>);

    impl<F: FnMut(&[u128]) -> Result<(), Failure> + Send> BatchSink for Scripted<F> {
        fn limits(&self) -> Limits {
            Limits {
                records: 8,
                bytes: usize::MAX,
                attempts: 2,
            }
        }

        async fn send(&self, _: usize, records: &[Record]) -> Result<(), Failure> {
            let batch: Vec<u128> = records.iter().map(|record| record.sequence.0).collect();
            let (decide, accepted) = &mut *self.0.lock();
            let outcome = decide(&batch);
            match outcome {
                Ok(()) => accepted.extend(batch),
                Err(Failure::Partial(count)) => accepted.extend(&batch[..count]),
                Err(_) => {}
            }
            outcome
        }
    }

    /// Delivers the records 0 to 19. Returns those that were accepted, and the dead letters.
    async fn outcome(
        decide: impl FnMut(&[u128]) -> Result<(), Failure> + Send,
    ) -> (Vec<u128>, Vec<String>) {
        let records: Vec<Record> = (0..20).map(|n| fixture(n, "a", "")).collect();
        let sink = Scripted(Mutex::new((decide, Vec::new())));
        let (problems, rejections) = (Problems::default(), AtomicUsize::new(0));
        let mut letters = Vec::new();
        let store = |letter: Letter| {
            letters.push(letter.id);
            std::future::ready(true)
        };
        let count = deliver(&problems, &rejections, &sink, 0, &records, store).await;
        let accepted = sink.0.into_inner().1;
        assert_eq!(count, accepted.len());
        (accepted, letters)
    }

    #[tokio::test]
    async fn bisection_isolates_the_rejected_records() {
        let (accepted, letters) =
            outcome(|batch| match batch.contains(&5) || batch.contains(&19) {
                true => Err(Failure::Rejected("no".into())),
                false => Ok(()),
            })
            .await;
        assert_eq!(accepted, (0..19).filter(|n| *n != 5).collect::<Vec<_>>());
        assert_eq!(letters, ["e5", "e19"]);
    }

    #[tokio::test]
    async fn a_sink_that_rejects_everything_counts_as_unavailable() {
        let records = [fixture(1, "a", ""), fixture(2, "a", "")];
        let mut left = 5;
        let decide = |_: &[u128]| {
            left -= 1;
            match left {
                0 => Ok(()),
                _ => Err(Failure::Rejected("no".into())),
            }
        };
        let sink = Scripted(Mutex::new((decide, Vec::new())));
        let rejections = AtomicUsize::new(REJECTIONS_MAX - 1);
        let store = |_: Letter| std::future::ready(true);
        let count = deliver(&Problems::default(), &rejections, &sink, 0, &records, store).await;
        assert_eq!((count, sink.0.into_inner().1), (1, vec![2]));
        assert_eq!(rejections.into_inner(), 0);
    }

    #[tokio::test]
    async fn an_outage_causes_no_dead_letters() {
        let mut calls = 0;
        let (accepted, letters) = outcome(|_| {
            calls += 1;
            match calls {
                2..=5 => Err(Failure::Unavailable("down".into())),
                _ => Ok(()),
            }
        })
        .await;
        assert_eq!((accepted, letters), ((0..20).collect(), Vec::new()));
    }

    #[tokio::test]
    async fn a_reported_record_is_retried_up_to_the_limit() {
        let mut transient = Some(3);
        let (accepted, letters) = outcome(|batch| {
            let failed = batch
                .iter()
                .position(|n| *n == 11 || transient.take_if(|at| at == n).is_some());
            failed.map_or(Ok(()), |index| Err(Failure::Partial(index)))
        })
        .await;
        assert_eq!(accepted, (0..20).filter(|n| *n != 11).collect::<Vec<_>>());
        assert_eq!(letters, ["e11"]);
    }
}
