//! Delivery to a sink that acknowledges batches.
//!
//! A record is sent only together with or after all earlier records of its lane, so first
//! deliveries are in order. An outage is retried without limit. Only content that the sink rejects
//! becomes a dead letter, after bisection has narrowed the batch down to one record.
//!
//! Some errors can mean either. A record is then to blame if the sink has accepted other records
//! between its failures. If none come by, the lane sends one ahead of its turn as a *probe*.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use futures::StreamExt as _;
use kv_pipeline_spec::status::State;
use kv_probes::causes::describe;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::clock::now_ms;
use crate::context::Context;
use crate::dead_letters::Letter;
use crate::lease::{Interruption, Lease};
use crate::problems::{Problem, Problems};
use crate::reader::Reader;
use crate::record::Record;
use crate::sequence::Sequence;

/// The number of lanes to which one shard sends at a time.
const LANES_MAX: usize = 32;
/// A sink that rejects this many items in a row is broken, unless it accepts a probe. The records
/// of one item count once, because only another item can be a probe.
const REJECTIONS_MAX: usize = 100;
/// A page has at most this many batches, because the checkpoint moves only between pages.
const BATCHES_PER_PAGE: usize = 10;
/// A record that keeps failing becomes a dead letter at this age in any case, in ms. It would
/// otherwise expire an hour later.
const AGE_MS_MAX: u64 = 23 * 3600 * 1000;
/// The search for a probe starts over after this many items.
const SEARCHED_ITEMS_MAX: usize = 10_000;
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
    /// The sink has failed, because of a record or for another reason.
    #[error("{0}")]
    Failed(String),
    /// The sink has processed this number of records, and failed on the next one.
    #[error("the handler reported a record in batchItemFailures")]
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
    /// How often a record may cause [`Failure::Partial`] or [`Failure::Failed`].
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

/// What the shards of a worker have learned about their sink.
#[derive(Default)]
pub struct Experience {
    /// The keys of the records that the sink has rejected since it last accepted one.
    rejected: Mutex<BTreeSet<String>>,
    /// When the last request that the sink has accepted was sent.
    accepted_at: Mutex<Option<Instant>>,
}

impl Experience {
    fn note_accepted(&self, sent_at: Instant) {
        self.rejected.lock().clear();
        let mut known = self.accepted_at.lock();
        *known = Some(sent_at).max(*known);
    }

    fn rejects_everything(&self) -> bool {
        self.rejected.lock().len() >= REJECTIONS_MAX
    }

    fn has_accepted_since(&self, time: Instant) -> bool {
        *self.accepted_at.lock() >= Some(time)
    }
}

/// Delivers the records of a shard until it ends or `stop` is cancelled.
pub async fn run(
    context: &Context,
    (sink, experience): (&impl BatchSink, &Experience),
    mut reader: Reader<'_>,
    lease: &mut Lease,
    stop: &CancellationToken,
) -> Result<(), Interruption> {
    reader.limit_pages(sink.limits().records * BATCHES_PER_PAGE);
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
            deliver_page(context, (sink, experience), &reader, records).await;
        }
        drop(permit);
        lease.pass(page.end);
        lease.save_if_due().await?;
    }
    Ok(())
}

async fn deliver_page(
    context: &Context,
    (sink, experience): (&impl BatchSink, &Experience),
    reader: &Reader<'_>,
    records: Vec<Record>,
) {
    let count = context.problems.retry(|| sink.lanes()).await;
    let mut lanes = BTreeMap::<usize, Vec<Record>>::new();
    for record in records {
        lanes
            .entry(sink.lane_of(&record, count))
            .or_default()
            .push(record);
    }
    let deliveries = lanes.into_iter().map(|(lane, records)| async move {
        let delivery = Delivery {
            problems: &context.problems,
            experience,
            sink,
            lane,
            store: |letter: Letter| async move {
                // The reason can quote the item, so only the dead-letter table has it.
                tracing::warn!(id = letter.id, "setting a record aside as a dead letter");
                letter.store(context).await
            },
            peek: |after| async move {
                let (mut later, end) = reader.peek(after).await?;
                let filter = context.pipeline.filter.as_ref();
                later.retain(|it| sink.lane_of(it, count) == lane && it.passes(filter));
                Some((later, end))
            },
        };
        let accepted = delivery.run(&records).await;
        context.metrics.delivered.inc_by(accepted as u64);
    });
    let deliveries: Vec<_> = deliveries.collect();
    futures::stream::iter(deliveries)
        .buffer_unordered(LANES_MAX)
        .collect::<()>()
        .await;
}

/// The delivery of the records that a page has for one lane.
struct Delivery<'a, S, Store, Peek> {
    problems: &'a Problems,
    experience: &'a Experience,
    sink: &'a S,
    lane: usize,
    /// Stores a dead letter, and returns whether it is new.
    store: Store,
    /// Like [`Reader::peek`], but returns only the lane's records.
    peek: Peek,
}

/// The state of the search for a probe beyond the current page.
#[derive(Default)]
struct Search {
    /// The end of the last page that was searched, and the items that have records up to it.
    after: Option<Sequence>,
    items: BTreeSet<String>,
    /// A probe from a later page that the sink has accepted.
    good: Option<Record>,
}

/// The failures of the first undelivered record.
#[derive(Default)]
struct Failures {
    /// When a batch with the record first failed, and how many of its records are left.
    batch: Option<(Instant, usize)>,
    /// How often the record has failed alone, and how often the sink has reported it.
    alone: usize,
    reported: usize,
}

impl<S, Store, Peek, Stored, Peeked> Delivery<'_, S, Store, Peek>
where
    S: BatchSink,
    Store: Fn(Letter) -> Stored,
    Peek: Fn(Option<Sequence>) -> Peeked,
    Stored: Future<Output = bool>,
    Peeked: Future<Output = Option<(Vec<Record>, Sequence)>>,
{
    /// Delivers records in order, and returns the number that the sink has accepted.
    async fn run(&self, mut rest: &[Record]) -> usize {
        let (limits, rejected) = (self.sink.limits(), &self.experience.rejected);
        let (mut delivered, mut backoff) = (rest.len(), self.problems.backoff());
        let (mut size, mut failures) = (limits.records, Failures::default());
        let mut search = Search::default();
        while !rest.is_empty() {
            let count = fitting(&rest[..size.min(rest.len())], limits.bytes);
            let works = |(at, _)| self.experience.has_accepted_since(at);
            let accepts_others = failures.batch.is_some_and(works);
            let outcome = self.send(&rest[..count]).await;
            if let Err(Failure::Failed(_)) = outcome {
                failures.batch.get_or_insert((Instant::now(), count));
            }
            let reason = match outcome {
                Ok(()) => None,
                Err(Failure::Rejected(_) | Failure::Failed(_)) if count > 1 => {
                    size = count / 2;
                    continue;
                }
                Err(Failure::Rejected(_)) if self.experience.rejects_everything() => {
                    self.probe(rest, &mut search).await;
                    if self.experience.rejects_everything() {
                        let message = format!(
                            "it has rejected {REJECTIONS_MAX} items in a row; see the dead letters"
                        );
                        backoff.wait(Failure::Unavailable(message).into()).await;
                    }
                    continue;
                }
                Err(Failure::Rejected(reason)) => Some(reason),
                Err(Failure::Failed(reason)) => {
                    failures.alone += 1;
                    let is_due = failures.alone >= limits.attempts;
                    let is_old = now_ms().saturating_sub(rest[0].time_ms) > AGE_MS_MAX;
                    if !(is_due
                        && (accepts_others || is_old || self.passes(rest, &mut search).await))
                    {
                        let advice = match limits.attempts {
                            usize::MAX => "set maxAttempts to get past a bad record",
                            _ => "a record is set aside only while the sink accepts others",
                        };
                        backoff
                            .wait(Failure::Failed(format!("{reason}; {advice}")).into())
                            .await;
                        continue;
                    }
                    Some(reason)
                }
                Err(failure @ Failure::Partial(accepted)) => {
                    if accepted > 0 {
                        (rest, failures) = (&rest[accepted..], Failures::default());
                        backoff.reset();
                        self.problems.reset_dead_letters();
                    }
                    failures.reported += 1;
                    if failures.reported < limits.attempts {
                        backoff.wait(failure.into()).await;
                        continue;
                    }
                    // The sink works, so this does not count as a rejection.
                    rejected.lock().clear();
                    Some(format!("{failure} {} times", failures.reported))
                }
                Err(failure @ Failure::Unavailable(_)) => {
                    // After an outage, the earlier failures prove nothing.
                    failures.batch = None;
                    backoff.wait(failure.into()).await;
                    continue;
                }
            };
            let done = if reason.is_some() { 1 } else { count };
            // The rest of a failed batch stays under suspicion until a culprit is found.
            let batch = failures
                .batch
                .filter(|(_, left)| reason.is_none() && *left > done);
            failures = Failures {
                batch: batch.map(|(at, left)| (at, left - done)),
                ..Failures::default()
            };
            if let Some(reason) = reason {
                // A restarted worker repeats its page, and must get further than before.
                let is_new = (self.store)(Letter::of(&rest[0], reason)).await;
                if is_new {
                    rejected.lock().insert(rest[0].keys.clone());
                    self.problems.count_dead_letter();
                }
                delivered -= 1;
            }
            (rest, size) = (&rest[done..], (size * 2).min(limits.records));
            backoff.reset();
        }
        delivered
    }

    async fn send(&self, records: &[Record]) -> Result<(), Failure> {
        let sent_at = Instant::now();
        self.sink.send(self.lane, records).await?;
        self.experience.note_accepted(sent_at);
        self.problems.reset_dead_letters();
        Ok(())
    }

    /// Probes the sink after the first of `rest` has failed. Returns whether a later change of the
    /// same item has passed that record, which must then not be sent again.
    async fn passes(&self, rest: &[Record], search: &mut Search) -> bool {
        if self.probe(rest, search).await {
            return false;
        }
        // Only this item has changes. Its next one follows the failure at once, so that an outage
        // hardly ends in between.
        let later = match rest.get(1) {
            Some(next) => Some(next.clone()),
            None => (self.peek)(None)
                .await
                .and_then(|(page, _)| page.into_iter().next()),
        };
        let Some(next) = later else { return false };
        matches!(self.send(&rest[..1]).await, Err(Failure::Failed(_)))
            && self.send(&[next]).await.is_ok()
    }

    /// Sends the first undelivered record of another item than that of `rest[0]`. That keeps the
    /// order, and the record is sent again in its turn. Returns whether there may be such a record.
    async fn probe(&self, rest: &[Record], search: &mut Search) -> bool {
        let choose = |records: &[Record], items: &mut BTreeSet<String>| {
            let firsts: Vec<_> = records
                .iter()
                .filter(|it| items.insert(it.keys.clone()))
                .collect();
            fastrand::choice(firsts).cloned()
        };
        let mut items = BTreeSet::from([rest[0].keys.clone()]);
        let near = choose(rest, &mut items);
        if let Some(near) = &near
            && self.send(std::slice::from_ref(near)).await.is_ok()
        {
            return true;
        }
        // The rest of the page may be bad too.
        let (mut far, mut has_more) = (search.good.take(), true);
        if far.is_none() {
            search.items.extend(items);
            match (self.peek)(search.after).await {
                Some((page, end)) if search.items.len() < SEARCHED_ITEMS_MAX => {
                    (far, search.after) = (choose(&page, &mut search.items), Some(end));
                }
                _ => {
                    has_more = search.items.len() > 1;
                    *search = Search::default();
                }
            }
        }
        if let Some(far) = far {
            let is_accepted = self.send(std::slice::from_ref(&far)).await.is_ok();
            search.good = is_accepted.then_some(far);
        }
        has_more
    }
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
            let batch: Vec<u128> = records
                .iter()
                .map(|record| record.sequence.number())
                .collect();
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

    /// Delivers a page that `later` follows in pages of one record.
    /// Returns the accepted records, and the dead letters.
    async fn deliver(
        experience: &Experience,
        (page, later): (&[Record], &[Record]),
        decide: impl FnMut(&[u128]) -> Result<(), Failure> + Send,
    ) -> (Vec<u128>, Vec<String>) {
        let (sink, letters) = (
            Scripted(Mutex::new((decide, Vec::new()))),
            Mutex::new(Vec::new()),
        );
        let delivery = Delivery {
            problems: &Problems::default(),
            experience,
            sink: &sink,
            lane: 0,
            store: |letter: Letter| {
                letters.lock().push(letter.id);
                std::future::ready(true)
            },
            peek: |after: Option<Sequence>| {
                let next = later.iter().find(|record| Some(record.sequence) > after);
                std::future::ready(next.map(|record| (vec![record.clone()], record.sequence)))
            },
        };
        let count = delivery.run(page).await;
        assert_eq!(count + letters.lock().len(), page.len());
        (sink.0.into_inner().1, letters.into_inner())
    }

    /// Delivers the records 0 to 19 of one item.
    async fn outcome(
        decide: impl FnMut(&[u128]) -> Result<(), Failure> + Send,
    ) -> (Vec<u128>, Vec<String>) {
        let records: Vec<Record> = (0..20).map(|n| fresh(n, "a")).collect();
        deliver(&Experience::default(), (&records, &[]), decide).await
    }

    fn fails_on(bad: u128) -> impl FnMut(&[u128]) -> Result<(), Failure> {
        move |batch| {
            if batch.contains(&bad) {
                Err(Failure::Failed("500".into()))
            } else {
                Ok(())
            }
        }
    }

    /// Returns a record that is far from expiring.
    fn fresh(sequence: u128, item: &str) -> Record {
        Record {
            time_ms: now_ms(),
            ..fixture(sequence, item, "")
        }
    }

    #[tokio::test]
    async fn a_probe_from_a_later_page_convicts_a_record_and_keeps_the_order() {
        let later = [fresh(2, "a"), fresh(3, "b"), fresh(4, "b")];
        let pages = (&[fresh(1, "a")][..], &later[..]);
        let (accepted, letters) = deliver(&Experience::default(), pages, fails_on(1)).await;
        assert_eq!((accepted, letters), (vec![3], vec!["e1".to_owned()]));
    }

    #[tokio::test]
    async fn a_bad_change_of_the_only_item_is_found_in_any_position() {
        for bad in [0, 5, 19] {
            let (mut accepted, letters) = outcome(fails_on(bad)).await;
            accepted.dedup();
            assert_eq!(accepted, (0..20).filter(|n| *n != bad).collect::<Vec<_>>());
            assert_eq!(letters, [format!("e{bad}")]);
        }
    }

    #[tokio::test]
    async fn a_failing_record_is_set_aside_before_it_expires() {
        let old = Record {
            time_ms: now_ms() - AGE_MS_MAX - 1000,
            ..fresh(1, "a")
        };
        let (_, letters) = deliver(&Experience::default(), (&[old], &[]), fails_on(1)).await;
        assert_eq!(letters, ["e1"]);
    }

    #[tokio::test]
    async fn errors_of_all_records_cause_no_dead_letters() {
        let records: Vec<Record> = (0..20).map(|n| fresh(n, &n.to_string())).collect();
        for last_failure in 7..10 {
            let mut calls = 0;
            let decide = |_: &[u128]| {
                calls += 1;
                if (2..=last_failure).contains(&calls) {
                    Err(Failure::Failed("500".into()))
                } else {
                    Ok(())
                }
            };
            let (_, letters) = deliver(&Experience::default(), (&records, &[]), decide).await;
            assert!(letters.is_empty(), "{letters:?}");
        }
    }

    #[tokio::test]
    async fn bisection_isolates_the_rejected_records() {
        let (accepted, letters) = outcome(|batch| {
            if batch.contains(&5) || batch.contains(&19) {
                Err(Failure::Rejected("no".into()))
            } else {
                Ok(())
            }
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
        let experience = Experience {
            rejected: Mutex::new((1..REJECTIONS_MAX).map(|n| n.to_string()).collect()),
            ..Experience::default()
        };
        let (accepted, letters) = deliver(&experience, (&records, &[]), decide).await;
        assert_eq!((accepted, letters.len()), (vec![2], 1));
        assert!(experience.rejected.into_inner().is_empty());
    }

    #[tokio::test]
    async fn many_rejected_changes_of_one_item_do_not_hold_up_its_correction() {
        let records: Vec<Record> = (0..=130).map(|n| fixture(n, "a", "")).collect();
        let decide = |batch: &[u128]| match batch {
            [130] => Ok(()),
            _ => Err(Failure::Rejected("wrong type".into())),
        };
        let (accepted, letters) = deliver(&Experience::default(), (&records, &[]), decide).await;
        assert_eq!((accepted, letters.len()), (vec![130], 130));
    }

    #[tokio::test(start_paused = true)]
    async fn many_rejections_in_a_row_do_not_stop_a_sink_that_works() {
        let item = |n: u128| if n < 250 { n % 101 } else { n }.to_string();
        let records: Vec<Record> = (0..=250).map(|n| fixture(n, &item(n), "")).collect();
        let decide = |batch: &[u128]| match batch {
            [250] => Ok(()),
            _ => Err(Failure::Rejected("too large".into())),
        };
        let (_, letters) = deliver(&Experience::default(), (&records, &[]), decide).await;
        assert_eq!(letters.len(), 250);
    }

    #[tokio::test(start_paused = true)]
    async fn a_series_of_dead_letters_is_a_problem_until_a_record_is_delivered() {
        let problems = Problems::default();
        // The sink fails every record but those with the sequence number 0.
        let decide = |batch: &[u128]| {
            let failed = batch.iter().position(|n| *n != 0);
            failed.map_or(Ok(()), |index| Err(Failure::Partial(index)))
        };
        let delivery = Delivery {
            problems: &problems,
            experience: &Experience::default(),
            sink: &Scripted(Mutex::new((decide, Vec::new()))),
            lane: 0,
            store: |_: Letter| std::future::ready(true),
            peek: |_: Option<Sequence>| std::future::ready(None::<(Vec<Record>, Sequence)>),
        };
        for (page, is_failing) in [
            (vec![1; 99], false),
            (vec![1], true),
            (vec![0], false),
            (vec![1; 100], true),
            (vec![0, 1], false),
        ] {
            let records: Vec<Record> = page.iter().map(|n| fresh(*n, "a")).collect();
            delivery.run(&records).await;
            let state = problems.worst().map(|problem| problem.state);
            assert_eq!(state, is_failing.then_some(State::RecordsFailing));
        }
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
