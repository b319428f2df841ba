//! `DescribeStream`.

use std::collections::BTreeMap;

use kv_api::ChangeLogState;
use kv_api::tables::{Stream, Table, TableStatus};
use serde::Deserialize;

use super::super::{OperationContext, read};
use super::{Shard, ShardId, Tag, find, logs_of, sequence, shards_of};
use crate::describe::{label, view};
use crate::error::Error;
use crate::input::{DESCRIBE_STREAM, Int, Text};
use crate::output;

const LIMIT: usize = 100;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request<'a> {
    #[serde(borrow)]
    stream_arn: Text<'a>,
    limit: Option<Int>,
    #[serde(borrow)]
    exclusive_start_shard_id: Option<Text<'a>>,
    #[serde(borrow)]
    shard_filter: Option<ShardFilter<'a>>,
}

/// Restricts the result to the children of a shard.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ShardFilter<'a> {
    #[serde(borrow)]
    shard_id: Option<Text<'a>>,
}

/// Returns the status of a stream. The latest stream is in transition while its table is being
/// created or updated, unless the delay is due to an index and all partitions log for the stream.
fn status(table: &Table, stream: &Stream, logs: &BTreeMap<u64, ChangeLogState>) -> &'static str {
    let is_latest = table.stream().is_some_and(|latest| latest.id == stream.id);
    let changes = matches!(table.status, TableStatus::Creating | TableStatus::Updating);
    let mut indexes = table.indexes.iter();
    let is_for_index = indexes.any(|index| index.status != TableStatus::Active);
    let lacks_it = |log: &ChangeLogState| {
        log.consumers
            .iter()
            .all(|consumer| consumer.id != stream.id)
    };
    let is_lacking = stream.ended_ms.is_none() && logs.values().any(lacks_it);
    let changes = changes && is_latest && (is_lacking || !is_for_index);
    let mut consumers = logs.values().flat_map(|log| &log.consumers);
    let has_open_shards =
        consumers.any(|consumer| consumer.id == stream.id && consumer.end_position.is_empty());
    match (stream.ended_ms, changes) {
        (None, true) => "ENABLING",
        (None, false) => "ENABLED",
        (Some(_), true) => "DISABLING",
        // Consumers expect every shard of a disabled stream to have an ending sequence number.
        (Some(_), false) if has_open_shards => "DISABLING",
        (Some(_), false) => "DISABLED",
    }
}

pub async fn run(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Request<'_> = read(&DESCRIBE_STREAM, body)?;
    let found = find(context, &request.stream_arn).await?;
    let limit = request
        .limit
        .and_then(|limit| usize::try_from(limit.0).ok());
    let limit = limit.unwrap_or(LIMIT).min(LIMIT);
    let logs = logs_of(context, found.table.id.0).await?;
    let shards = logs.iter();
    let shards = shards.flat_map(|(group, log)| shards_of(*group, log, &found.stream));
    let mut shards: Vec<Shard> = shards.collect();
    shards.sort_by_key(|shard| shard.id);
    if let Some(filter) = &request.shard_filter {
        let parent = filter.shard_id.as_deref().and_then(ShardId::parse);
        let parent = parent.ok_or_else(|| Error::validation("Invalid ShardId in ShardFilter"))?;
        shards.retain(|shard| shard.parent == Some(parent));
    }
    if let Some(after) = request.exclusive_start_shard_id.as_deref() {
        match ShardId::parse(after) {
            Some(after) => shards.retain(|shard| shard.id > after),
            // A malformed shard ID is compared as a string.
            None => shards.retain(|shard| shard.id.to_string().as_str() > after),
        }
    }
    let more = shards.len() > limit;
    shards.truncate(limit);
    let (table, stream) = (&found.table, &found.stream);
    output::object(out, |o| {
        o.object("StreamDescription", |o| {
            o.string("StreamArn", &found.arn);
            o.string("StreamLabel", &label(stream.created_ms));
            o.string("StreamStatus", status(table, stream, &logs));
            o.string("StreamViewType", view(stream.view));
            o.float("CreationRequestDateTime", stream.created_ms as f64 / 1000.0);
            o.string("TableName", &table.name);
            let keys = std::iter::once(&table.schema.hash).chain(&table.schema.range);
            o.array(
                "KeySchema",
                keys.zip(["HASH", "RANGE"]),
                |(key, role), out| {
                    output::object(out, |o| {
                        o.string("AttributeName", &key.name);
                        o.string("KeyType", role);
                    });
                },
            );
            o.array("Shards", &shards, |shard, out| {
                output::object(out, |o| {
                    o.string("ShardId", &shard.id.to_string());
                    o.object("SequenceNumberRange", |o| {
                        o.string("StartingSequenceNumber", &sequence(&shard.began, Tag::NONE));
                        if let Some(ended) = &shard.ended {
                            o.string("EndingSequenceNumber", &sequence(ended, Tag::NONE));
                        }
                    });
                    if let Some(parent) = shard.parent {
                        o.string("ParentShardId", &parent.to_string());
                    }
                });
            });
            if let Some(last) = shards.last().filter(|_| more) {
                o.string("LastEvaluatedShardId", &last.id.to_string());
            }
        });
    });
    Ok(())
}
