//! Writes a batch to the target table or to the next tier.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::iter;
use kv_model::Item;
use kv_pipeline_spec::status::State;
use kv_pipeline_spec::valid::{Aggregation, Input};

use super::batch::Batch;
use super::event::{self, Group};
use super::marks::{self, Decision, Marks, Span};
use super::partial::Partial;
use super::target;
use super::tier::{self, PAYLOAD, PAYLOAD_BYTES_MAX, Payload};
use crate::client::items::{If, KEYS_MAX, Put, Update, number, string};
use crate::clock::now_ms;
use crate::context::Context;
use crate::dead_letters::{Letter, REASON};
use crate::lease::Lease;
use crate::plain_json;
use crate::problems::Problem;
use crate::record::Record;
use crate::sequence::Sequence;
use crate::tables::EXPIRES_AT;

/// The number of writes that one shard has in flight.
const WRITES_MAX: usize = 32;
/// Bounds the pause after a conflict, which doubles each time.
const CONFLICT_PAUSE_MS_MAX: u64 = 64;
/// How long an item of a tier outlives its last write. The records that its position protects
/// against a replay expire after a day.
const TIER_ITEM_SECONDS: u64 = 7 * 24 * 3600;
/// How often a redrive tries its transaction.
const REDRIVE_ATTEMPTS: usize = 50;

/// An entry of a batch.
type Entry = (Group, (Partial, Span));

/// One attempt to write a batch that ends at `end`.
pub struct Flush<'a> {
    pub context: &'a Context,
    pub aggregation: &'a Aggregation,
    pub lease: &'a Lease,
    pub end: Sequence,
}

fn json_of(key: &Item) -> String {
    let mut json = Vec::new();
    kv_model::json::write_item(key, &mut json);
    String::from_utf8_lossy(&json).into_owned()
}

fn unwritable(table: &str, error: &dyn std::error::Error) -> Problem {
    let message = format!(
        "cannot update an item of table {table}: {error}; correct the table's indexes or the \
        item, whose key is in a worker's log"
    );
    Problem::new(State::Misconfigured, message)
}

impl Flush<'_> {
    /// Writes the batch. Returns the positions at which a replay must end its batches, and none if
    /// the checkpoint may move to `end`.
    pub async fn run(&self, batch: Batch) -> Vec<Sequence> {
        let context = self.context;
        let Batch {
            groups, letters, ..
        } = batch;
        let has_totals = !groups.is_empty();
        if has_totals {
            context.problems.reset_dead_letters();
        }
        let store = |letter: Letter| async move {
            if letter.store(context).await && !has_totals {
                context.problems.count_dead_letter();
            }
        };
        iter(letters).for_each_concurrent(WRITES_MAX, store).await;
        let groups: Vec<_> = groups.into_iter().collect();
        match context.tables.inputs.get(self.lease.checkpoint.tier + 1) {
            Some(table) => self.write_buckets(table, groups).await,
            None => self.write_targets(&groups).await,
        }
    }

    async fn write_targets(&self, groups: &[Entry]) -> Vec<Sequence> {
        let (context, table, mut cuts) = (self.context, &self.aggregation.table, Vec::new());
        let owner = context.id.lock().clone();
        let owner = owner.as_str();
        for chunk in groups.chunks(KEYS_MAX) {
            let keys: Vec<Item> = chunk.iter().map(|(group, _)| target::key(group)).collect();
            let stored = context
                .problems
                .retry(|| context.client.get_many(table, &keys))
                .await;
            let mut writes = Vec::new();
            for (((group, (partial, span)), key), stored) in chunk.iter().zip(keys).zip(stored) {
                let add = move |item: &mut Item| {
                    target::add(self.aggregation, owner, group, partial, item)
                };
                writes.push(self.write(table, key, Some(stored), *span, add));
            }
            let outcomes: Vec<_> = iter(writes).buffer_unordered(WRITES_MAX).collect().await;
            cuts.extend(outcomes.into_iter().flatten());
        }
        cuts
    }

    async fn write_buckets(&self, table: &str, groups: Vec<Entry>) -> Vec<Sequence> {
        let checkpoint = &self.lease.checkpoint;
        let mut buckets = BTreeMap::<u64, (Payload, Span)>::new();
        for (group, (partial, span)) in groups {
            let bucket = buckets.entry(tier::bucket_of(checkpoint.tier, &group));
            let (payload, all) = bucket.or_insert_with(|| (Payload::default(), span));
            (all.first, all.last) = (all.first.min(span.first), all.last.max(span.last));
            payload.groups.push((group, partial));
        }
        let (mut cuts, mut writes) = (Vec::new(), Vec::new());
        for (bucket, (payload, span)) in buckets {
            let json =
                serde_json::to_string(&payload).expect("a payload has only lists and strings");
            // The totals of a single record always fit, because they have come from one item.
            if json.len() > PAYLOAD_BYTES_MAX && span.first < span.last {
                cuts.push(span.first.midpoint(span.last));
                continue;
            }
            let key = tier::key(
                bucket,
                &checkpoint.id,
                self.aggregation.tiers - checkpoint.tier - 1,
            );
            let replace = move |item: &mut Item| {
                item.insert(PAYLOAD.into(), string(&json));
                item.insert(
                    EXPIRES_AT.into(),
                    number(now_ms() / 1000 + TIER_ITEM_SECONDS),
                );
                Ok(())
            };
            writes.push(self.write(table, key, None, span, replace));
        }
        cuts.extend(
            futures::future::join_all(writes)
                .await
                .into_iter()
                .flatten(),
        );
        cuts
    }

    /// Applies `change` to an item, unless the item includes the records of `span`. `read` is the
    /// result of a recent read, if there was one. Returns a position if a replay is needed.
    async fn write(
        &self,
        table: &str,
        key: Item,
        mut read: Option<Option<Item>>,
        span: Span,
        change: impl Fn(&mut Item) -> serde_json::Result<()>,
    ) -> Option<Sequence> {
        let (client, problems) = (&self.context.client, &self.context.problems);
        let (mut backoff, mut pause_ms) = (problems.backoff(), 1);
        loop {
            let stored = match read.take() {
                Some(stored) => stored,
                None => problems.retry(|| client.get(table, &key)).await,
            };
            let before = stored.unwrap_or_else(|| key.clone());
            let mut item = before.clone();
            match self.prepare(&mut item, span, &change) {
                Ok(Decision::Skip) => return None,
                Ok(Decision::Replay(position)) => return Some(position),
                Ok(Decision::Write) => {}
                Err(error) => {
                    let problem = unwritable(table, &error);
                    backoff.wait_for_item(problem, Some(&json_of(&key))).await;
                    continue;
                }
            }
            let update = Update {
                table,
                key: &key,
                condition: marks::next_revision(&mut item),
                before: &before,
                after: &item,
            };
            // After an error, the next read shows whether the write was applied.
            match client.update(update).await {
                Ok(true) => return None,
                Ok(false) => {
                    pause_ms = CONFLICT_PAUSE_MS_MAX.min(pause_ms * 2);
                    tokio::time::sleep(Duration::from_millis(fastrand::u64(..=pause_ms))).await;
                }
                // These totals cannot be a dead letter, because a replay may regroup them.
                Err(error) if error.is("ValidationException") => {
                    let problem = unwritable(table, &error);
                    backoff.wait_for_item(problem, Some(&json_of(&key))).await;
                }
                Err(error) => backoff.wait(error.into()).await,
            }
        }
    }

    /// Decides on an item that has just been read, and changes it if it is to be written.
    fn prepare(
        &self,
        item: &mut Item,
        span: Span,
        change: impl Fn(&mut Item) -> serde_json::Result<()>,
    ) -> serde_json::Result<Decision> {
        let (shard, now_ms) = (&self.lease.checkpoint.id, now_ms());
        if now_ms.saturating_sub(self.lease.confirmed_ms) > marks::BATCH_AGE_MS_MAX {
            return Ok(Decision::Replay(self.end));
        }
        let marks = Marks::of(item)?;
        let decision = marks.decide(shard, span);
        if decision == Decision::Write {
            change(item)?;
            let unfinished = self.context.unfinished.lock().clone();
            marks.write(item, (shard, self.end), &unfinished, now_ms)?;
        }
        Ok(decision)
    }
}

/// Counts the event of a dead letter, however late it is. One transaction updates the target item
/// and removes the letter. Returns the reason if the event is still invalid.
pub async fn redrive(
    context: &Context,
    aggregation: &Aggregation,
    letter: &Letter,
) -> Result<Option<String>, Problem> {
    let mut lenient = aggregation.clone();
    if let Some(window) = &mut lenient.window {
        window.lateness_seconds = None;
    }
    let event = match context.pipeline.input {
        Input::Http => plain_json::parse(&letter.text),
        Input::Table { .. } => Record::parse(&letter.text)
            .and_then(|record| record.item())
            .map_err(Into::into),
    };
    let filter = context.pipeline.filter.as_ref();
    if event
        .as_ref()
        .is_ok_and(|event| filter.is_some_and(|filter| !filter.matches(Some(event))))
    {
        return Ok(Some("the event does not pass the filter".into()));
    }
    let (group, partial) =
        match event.map(|event| event::evaluate(&lenient, &event, letter.time_ms)) {
            Ok(Ok(evaluated)) => evaluated,
            Ok(Err(invalid)) => return Ok(Some(invalid.to_string())),
            Err(error) => return Ok(Some(format!("the event is invalid: {error}"))),
        };
    let (table, key, tombstone) = (&aggregation.table, target::key(&group), letter.tombstone());
    let owner = context.id.lock().clone();
    // Only the caller of the command reads this reason, so it may have the key.
    let unwritable = |error: &dyn std::error::Error| {
        let key = json_of(&key);
        format!("cannot update the item {key} of table {table}: {error}")
    };
    let mut attempts = 0;
    while letter.is_stored(context).await? {
        let before = context.client.get(table, &key).await?.unwrap_or_default();
        let mut item = before.clone();
        if let Err(error) = target::add(aggregation, &owner, &group, &partial, &mut item) {
            return Ok(Some(unwritable(&error)));
        }
        let count = Update {
            table,
            key: &key,
            condition: marks::next_revision(&mut item),
            before: &before,
            after: &item,
        };
        let remove = Put {
            table: &context.tables.dead_letters,
            item: &tombstone,
            condition: If::Has(REASON),
        };
        attempts += 1;
        match context.client.write_both(count, remove).await {
            Ok(true) => break,
            Ok(false) if attempts < REDRIVE_ATTEMPTS => {}
            Ok(false) => {
                return Ok(Some(format!(
                    "table {table} keeps cancelling the update of its item"
                )));
            }
            Err(error) if error.is("ValidationException") => {
                return Ok(Some(unwritable(&error)));
            }
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(Duration::from_millis(CONFLICT_PAUSE_MS_MAX)).await;
    }
    letter.delete_from(context, 1).await?;
    Ok(None)
}
