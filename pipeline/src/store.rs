//! The items of the checkpoint table, whose key is `scope` and `id`.
//!
//! ```text
//!  scope "control"     id "control"   the current generation and its streams; paused; data lost
//!  scope "workers"     id WORKER      a heartbeat
//!  scope GENERATION    id SHARD       a checkpoint with its lease
//!  scope GENERATION    id scan-N      the same for a segment of a snapshot
//! ```
//!
//! A start or a reset writes all checkpoints under a new generation, and then switches the control
//! item to it. Workers therefore never see a partial set.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use kv_model::Item;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::client::Error;
use crate::client::items::{If, fields_of, item, string};
use crate::client::scan::Segment;
use crate::context::Context;
use crate::plain_json::to_item;
use crate::problems::Problem;
use crate::sequence::Sequence;

const CONTROL: &str = "control";
const DELETIONS_MAX: usize = 16;
/// The scope of the heartbeats.
pub const WORKERS: &str = "workers";

/// The state of the whole pipeline.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Control {
    pub revision: u64,
    /// The immutable fields with which the pipeline was started.
    pub definition: BTreeMap<String, String>,
    /// Identifies the pipeline in its target items. A reset keeps it. The attribute `id` is taken
    /// by the item's key.
    #[serde(rename = "pipelineId")]
    pub id: String,
    pub generation: String,
    /// The ARN of each tier's stream.
    pub streams: Vec<String>,
    pub paused: bool,
    /// Describes changes that expired before they were read. Only a reset clears it.
    pub lost: Option<String>,
    /// The names of the source's partition key and sort key.
    pub key_names: Vec<String>,
    /// The number of items that the source reported when the generation started.
    pub item_count: u64,
    /// Set if the source reports no progress in its shards. Changes that are older than this time,
    /// in milliseconds since 1970, are skipped.
    pub not_before_ms: Option<u64>,
    /// Tells the target of a copy or a PostgreSQL mirror from another table of the same name.
    pub target_id: Option<String>,
    /// Whether a cut-over has exchanged the source and the target.
    pub reversed: bool,
    /// Tells the table of the dead letters from a later one of the same name.
    pub dead_letters_id: Option<String>,
    /// Set during a cut-over, and after one that was interrupted.
    pub cutover_step: Option<CutoverStep>,
    /// Whether a cut-over has ended the pipeline.
    pub cut_over: bool,
}

/// Why a cut-over has stopped the flow of changes.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum CutoverStep {
    /// It disables the source's stream.
    Draining,
    /// It has paused the pipeline.
    Comparing,
}

/// The last report of a worker.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Heartbeat {
    pub id: String,
    /// When others may take the worker's leases, in milliseconds since 1970.
    pub expires_ms: u64,
    /// The greatest lag of its shards.
    pub lag_ms: u64,
    /// The recent rate at which it has read the items of a snapshot.
    pub items_per_hour: u64,
    pub problem: Option<Problem>,
}

/// The progress in one shard, and its lease.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Checkpoint {
    /// The generation.
    pub scope: String,
    /// The shard.
    pub id: String,
    /// The index of the tier, from 0.
    pub tier: usize,
    pub parent: Option<String>,
    /// Every record up to this position was delivered, filtered or dead-lettered. In a segment, it
    /// is the number of items. In a shard, zero stands for the oldest available record.
    pub position: Sequence,
    /// Set if this is a segment of a snapshot instead of a shard.
    pub segment: Option<Segment>,
    /// No unprocessed record is older than this time, in milliseconds since 1970.
    pub time_ms: u64,
    /// Grows with each page that has a change other than a deletion by TTL.
    pub writes: u64,
    /// The last record of an object that may have been uploaded already.
    pub pending: Option<Sequence>,
    pub finished: bool,
    pub owner: Option<String>,
    /// Grows with each change of the owner.
    pub epoch: u64,
    /// Grows with each write, so that a delayed write cannot replace a later one.
    pub revision: u64,
}

fn key(scope: &str, id: &str) -> Item {
    item([("scope", string(scope)), ("id", string(id))])
}

/// Returns all items of a scope, ordered by their IDs.
pub async fn list<T: DeserializeOwned>(context: &Context, scope: &str) -> Result<Vec<T>, Error> {
    let items = context
        .client
        .query(&context.tables.checkpoints, "scope", scope)
        .await?;
    let decode = |item| fields_of(&context.tables.checkpoints, item);
    items.iter().map(decode).collect()
}

/// Writes an item. Returns `false` if the condition does not hold.
pub async fn put(
    context: &Context,
    (scope, id): (&str, &str),
    fields: &(impl Serialize + Sync),
    condition: If,
) -> Result<bool, Error> {
    let mut item = to_item(fields)?;
    item.extend(key(scope, id));
    context
        .client
        .put(&context.tables.checkpoints, &item, condition)
        .await
}

pub async fn delete(context: &Context, scope: &str, id: &str) -> Result<(), Error> {
    context
        .client
        .delete(&context.tables.checkpoints, &key(scope, id))
        .await
}

/// Deletes items of one scope, several at a time.
pub async fn delete_all(context: &Context, scope: &str, ids: Vec<&str>) -> Result<(), Error> {
    for ids in ids.chunks(DELETIONS_MAX) {
        try_join_all(ids.iter().map(|id| delete(context, scope, id))).await?;
    }
    Ok(())
}

impl Checkpoint {
    /// Writes the checkpoint. Returns `false` if the condition does not hold.
    pub async fn put(&self, context: &Context, condition: If) -> Result<bool, Error> {
        put(context, (&self.scope, &self.id), self, condition).await
    }
}

impl Control {
    /// Returns whether the workers must not read.
    pub fn is_stopped(&self) -> bool {
        self.paused || self.cut_over || self.lost.is_some()
    }

    /// Reads the control item. Returns `None` if the pipeline has never started.
    pub async fn read(context: &Context) -> Result<Option<Control>, Error> {
        match context
            .client
            .get(&context.tables.checkpoints, &key(CONTROL, CONTROL))
            .await
        {
            Err(error) if error.is_not_found() => Ok(None),
            found => found?
                .map(|item| fields_of(&context.tables.checkpoints, &item))
                .transpose(),
        }
    }

    /// Writes the next revision. Returns `false` if the item has changed since it was read.
    pub async fn write(mut self, context: &Context) -> Result<bool, Error> {
        let condition = match self.revision {
            0 => If::Lacks("revision"),
            revision => If::Equals("revision", revision),
        };
        self.revision += 1;
        put(context, (CONTROL, CONTROL), &self, condition).await
    }

    /// Changes the control item. Returns `false` if there is none.
    pub async fn update(context: &Context, change: impl Fn(&mut Control)) -> Result<bool, Error> {
        while let Some(before) = Control::read(context).await? {
            let mut after = before.clone();
            change(&mut after);
            if after == before || after.write(context).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Stops the pipeline because changes have expired, unless it has been reset since.
    pub async fn record_loss(context: &Context, generation: &str, loss: &str) -> Result<(), Error> {
        let change = |control: &mut Control| {
            if control.generation == generation {
                control.lost.get_or_insert_with(|| loss.to_owned());
            }
        };
        Control::update(context, change).await?;
        let current = Control::read(context).await?;
        if current.is_some_and(|control| control.generation == generation) {
            tracing::error!(
                loss,
                "changes expired before they were read; the pipeline needs a reset"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use kv_model::AttributeValue;

    use super::*;

    #[test]
    fn an_undecodable_attribute_is_not_read_as_absent() {
        let intact = to_item(&Checkpoint::default()).unwrap();
        assert!(fields_of::<Checkpoint>("t", &intact).is_ok());
        for (name, value) in [
            ("owner", AttributeValue::B("?".into())),
            ("pending", AttributeValue::N("-1".parse().unwrap())),
        ] {
            let mut damaged = intact.clone();
            damaged.insert(name.into(), value);
            let error = fields_of::<Checkpoint>("t", &damaged).unwrap_err();
            assert!(error.to_string().contains(name), "{error}");
        }
    }
}
