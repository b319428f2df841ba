//! The sinks that hold the current state of each item: `table`, `postgres` and `search`.
//!
//! A late write must never replace a newer item or restore a deleted one. It can come from a worker
//! that was paused, or from a request that has timed out. Each shard therefore has a *fence* beside
//! the target: a number that every batch raises in its own transaction, and that it must exceed.
//! The number consists of the lease's epoch and a count of attempts. OpenSearch has no
//! transactions, and compares the versions of documents instead.

mod postgres;
mod search;
mod table;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kv_model::AttributeValue;
use kv_pipeline_spec::valid::Output;
use tokio_util::sync::CancellationToken;

pub use table::{check_identity, check_writable};

use super::batches::{self, BatchSink, Experience, Failure, Limits};
use crate::clock::now_ms;
use crate::context::Context;
use crate::description::Description;
use crate::lease::{Interruption, Lease};
use crate::plain_json;
use crate::problems::Problem;
use crate::reader::Reader;
use crate::record::{Record, decode, encode};
use crate::sequence::Sequence;
use crate::store::{self, Checkpoint, Control};

/// The number of attempts that one epoch has in a fence.
const ATTEMPTS_PER_EPOCH: u128 = 1_000_000_000_000;
/// How long after it last confirmed its leases a worker may write, in ms. Fences and the versions
/// of deleted documents are kept much longer, but not forever.
const UNCONFIRMED_MS_MAX: u64 = 60_000;
/// How long a fence outlives its last write, in seconds.
const FENCE_SECONDS: u64 = 30 * 24 * 3600;
/// The size of the records in a batch. A transaction of DynamoDB may have four times as much.
const BATCH_BYTES: usize = 1 << 20;
/// How often a redrive follows an item that keeps changing.
const REPAIRS_MAX: usize = 10;

/// The target of a mirror.
pub enum Mirror {
    Table,
    OpenSearch(search::OpenSearch),
    Postgres(postgres::Postgres),
}

/// The state of an item after a change.
struct Change<'a> {
    /// The key and the item in DynamoDB's JSON format. A deletion has no item.
    keys: &'a str,
    item: Option<&'a str>,
    sequence: Sequence,
}

/// The condition of one attempt.
struct Fence<'a> {
    id: &'a str,
    number: u128,
}

fn unreadable(_: serde_json::Error) -> Failure {
    Failure::Rejected("the record has no valid item".into())
}

impl Change<'_> {
    /// Returns the values of the key attributes as text. Binary values are in Base64.
    fn key_values(&self, names: &[String]) -> Result<Vec<(String, &'static str)>, Failure> {
        let key = decode(self.keys).map_err(unreadable)?;
        let value = |name: &String| match key.get(name) {
            Some(AttributeValue::S(text)) => Ok((text.clone(), "S")),
            Some(AttributeValue::N(number)) => Ok((number.to_string(), "N")),
            Some(AttributeValue::B(bytes)) => Ok((STANDARD.encode(bytes), "B")),
            _ => Err(Failure::Rejected("the record has no valid key".into())),
        };
        names.iter().map(value).collect()
    }

    /// Returns the item as plain JSON.
    fn document(&self) -> Result<Option<String>, Failure> {
        let item = self.item.map(decode).transpose().map_err(unreadable)?;
        Ok(item.as_ref().map(plain_json::write))
    }
}

/// Returns the last change of each item.
fn last_changes(records: &[Record]) -> Result<Vec<Change<'_>>, Failure> {
    let last: BTreeMap<&str, &Record> = records.iter().map(|it| (&*it.keys, it)).collect();
    let mut changes = Vec::new();
    for (keys, record) in last {
        changes.push(Change {
            keys,
            item: record.new_image().map_err(unreadable)?,
            sequence: record.sequence,
        });
    }
    Ok(changes)
}

impl Mirror {
    /// Returns the mirror of a pipeline, without connecting to it.
    pub fn of(context: &Context) -> Option<Mirror> {
        let secret = context.secret.clone();
        match context.pipeline.output.clone() {
            Output::Copy(_) => Some(Mirror::Table),
            Output::OpenSearch(spec) => {
                Some(Mirror::OpenSearch(search::OpenSearch::new(spec, secret)))
            }
            Output::Postgres(spec) => Some(Mirror::Postgres(postgres::Postgres::new(spec, secret))),
            _ => None,
        }
    }

    /// Checks that the target is missing, or is empty and fits the source. `before` is the control
    /// item of the generation that is being replaced.
    pub async fn check(
        &self,
        context: &Context,
        before: &Control,
        source: &Description,
    ) -> Result<(), Problem> {
        match self {
            Mirror::Table => table::check(context, before, source).await,
            Mirror::OpenSearch(target) => target.check(before).await,
            Mirror::Postgres(target) => target.check(context, before, source).await,
        }
    }

    /// Creates the target if it is missing, and prepares it for the generation of `control`.
    pub async fn create(
        &self,
        context: &Context,
        control: &mut Control,
        source: &Description,
    ) -> Result<(), Problem> {
        match self {
            Mirror::Table => table::create(context, control, source).await,
            Mirror::OpenSearch(target) => Ok(target.create(control).await?),
            Mirror::Postgres(target) => Ok(target.create(context, control, source).await?),
        }
    }

    /// Checks that the target is still the one that has received the snapshot.
    pub async fn check_identity(
        &self,
        context: &Context,
        control: &Control,
    ) -> Result<(), Problem> {
        match self {
            Mirror::Table => check_identity(context, control).await,
            // Another index lacks the alias, so every write fails.
            Mirror::OpenSearch(_) => Ok(()),
            Mirror::Postgres(target) => target.check_identity(control).await,
        }
    }

    fn writer<'a>(
        &'a self,
        context: &'a Context,
        control: &'a Control,
        (name, epoch): (&str, u64),
    ) -> Writer<'a> {
        Writer {
            mirror: self,
            context,
            control,
            fence: format!("{}/{name}", control.generation),
            epoch,
            attempts: AtomicU64::new(0),
        }
    }

    /// Delivers the records of a shard until it ends or `stop` is cancelled.
    pub async fn run(
        &self,
        (context, control, experience): (&Context, &Control, &Experience),
        reader: Reader<'_>,
        lease: &mut Lease,
        stop: &CancellationToken,
    ) -> Result<(), Interruption> {
        let (problems, shard) = (&context.problems, &lease.checkpoint);
        let writer = self.writer(context, control, (&shard.id, shard.epoch));
        problems
            .retry(|| self.check_identity(context, control))
            .await;
        let is_newest = problems.retry(|| writer.raise()).await;
        // A worker with an outdated view can take a lease after `revoke_leases` has passed it.
        let now = problems.retry(|| Control::read(context)).await;
        let may_run = now.is_some_and(|it| it.generation == control.generation && !it.is_stopped());
        if !is_newest || !may_run {
            return Err(Interruption::LeaseLost);
        }
        batches::run(context, (&writer, experience), reader, lease, stop).await
    }

    /// Takes all leases of a stopped pipeline away. No worker can write afterwards.
    pub async fn revoke_leases(
        &self,
        context: &Arc<Context>,
        control: &Control,
    ) -> Result<(), Problem> {
        let mut revoked = BTreeMap::new();
        loop {
            let mut all: Vec<Checkpoint> = store::list(context, &control.generation).await?;
            all.retain(|one| !one.finished && revoked.get(&one.id) != Some(&one.epoch));
            if all.is_empty() {
                return Ok(());
            }
            for seen in all {
                // If the checkpoint has changed, the next listing has it again.
                if let Some(lease) = Lease::transfer(context, &seen, None).await? {
                    let epoch = lease.checkpoint.epoch;
                    if seen.epoch > 0 {
                        let writer = self.writer(context, control, (&seen.id, epoch));
                        writer.raise().await?;
                    }
                    revoked.insert(seen.id, epoch);
                }
            }
        }
    }

    /// Redrives a dead letter. Its record may be outdated, so this writes the item that the source
    /// has now. It repeats that until the item is the same after the write, because the workers
    /// deliver only later changes after it.
    pub async fn repair(
        &self,
        context: &Context,
        control: &Control,
        record: &Record,
    ) -> Result<(), Failure> {
        let (source, keys) = (context.source(control.reversed), &record.keys);
        self.check_identity(context, control)
            .await
            .map_err(Failure::unavailable)?;
        let name = format!("redrive-{}", record.id);
        let writer = self.writer(context, control, (&name, now_ms()));
        let (key, mut written) = (decode(keys).map_err(unreadable)?, None);
        for _ in 0..REPAIRS_MAX {
            let item = source.client.get(&source.table, &key).await;
            let item = item.map_err(Failure::unavailable)?.as_ref().map(encode);
            if written.as_ref() == Some(&item) {
                return Ok(());
            }
            let change = Change {
                keys,
                item: item.as_deref(),
                sequence: record.sequence,
            };
            writer.write(&[change]).await?;
            written = Some(item);
        }
        Err(Failure::Failed("the item keeps changing; try again".into()))
    }
}

/// The writes under one fence and one epoch.
struct Writer<'a> {
    mirror: &'a Mirror,
    context: &'a Context,
    control: &'a Control,
    fence: String,
    epoch: u64,
    attempts: AtomicU64,
}

impl Writer<'_> {
    fn next_fence(&self) -> Fence<'_> {
        let attempt = self.attempts.fetch_add(1, Ordering::Relaxed);
        Fence {
            id: &self.fence,
            number: u128::from(self.epoch) * ATTEMPTS_PER_EPOCH + u128::from(attempt),
        }
    }

    /// Excludes the writes of all earlier epochs. Returns `false` if there is a later one.
    async fn raise(&self) -> Result<bool, Problem> {
        let fence = self.next_fence();
        match self.mirror {
            Mirror::Table => table::raise(self.context, self.control, &fence).await,
            Mirror::OpenSearch(_) => Ok(true),
            Mirror::Postgres(target) => Ok(target.raise(&fence).await?),
        }
    }

    /// Makes one attempt to write the changes of distinct items.
    async fn write(&self, changes: &[Change<'_>]) -> Result<(), Failure> {
        let (control, fence) = (self.control, self.next_fence());
        let is_written = match self.mirror {
            Mirror::Table => table::write(self.context, control, &fence, changes).await?,
            Mirror::OpenSearch(target) => return target.write(control, changes).await,
            Mirror::Postgres(target) => target.write(control, &fence, changes).await?,
        };
        // The worker ends this task as soon as it sees that the lease is gone.
        let superseded = || Failure::Unavailable("another writer has taken over".into());
        is_written.then_some(()).ok_or_else(superseded)
    }
}

impl BatchSink for Writer<'_> {
    fn limits(&self) -> Limits {
        Limits {
            records: match self.mirror {
                Mirror::Table => table::ITEMS_MAX,
                Mirror::OpenSearch(_) | Mirror::Postgres(_) => 1000,
            },
            bytes: BATCH_BYTES,
            attempts: usize::MAX,
        }
    }

    async fn send(&self, _: usize, records: &[Record]) -> Result<(), Failure> {
        let confirmed_ms = self.context.confirmed_ms.load(Ordering::Relaxed);
        if now_ms().saturating_sub(confirmed_ms) > UNCONFIRMED_MS_MAX {
            let message = "the worker cannot confirm its leases";
            return Err(Failure::Unavailable(message.into()));
        }
        self.write(&last_changes(records)?).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::fixture;

    #[test]
    fn a_batch_has_only_the_last_change_of_each_item() {
        let deletion = Record {
            operation: "REMOVE".into(),
            ..fixture(4, "b", "")
        };
        let records = [(1, "a"), (2, "b"), (3, "a")].map(|(at, id)| fixture(at, id, ""));
        let records = [&records[..], &[deletion]].concat();
        let changes = last_changes(&records).unwrap();
        let summary = |it: &Change<'_>| (it.sequence.number(), it.document().unwrap());
        let found: Vec<_> = changes.iter().map(summary).collect();
        assert_eq!(found, [(3, Some(r#"{"id":"a"}"#.into())), (4, None)]);
    }
}
