//! `GetRecords`.
//!
//! A request with `"RingkvProgress": true` gets a member of the same name, which DynamoDB lacks.
//! Without it, a consumer cannot tell whether an empty page has reached the end of the shard, or
//! store a position after changes that have no record.

use bytes::Bytes;
use kv_api::change_log::{key_after, key_at, log_end, log_position, position_of};
use kv_api::ids::GroupId;
use kv_api::time::HlcTimestamp;
use kv_api::{Row, Rows};
use serde::Deserialize;

use super::super::{OperationContext, read};
use super::iterator::{self, Iterator};
use super::{Tag, find, has_partition, no_stream, record, sequence, shards_of};
use crate::error::Error;
use crate::input::{GET_RECORDS, Int, Text};
use crate::memory::ItemWriter;
use crate::output;

/// The limits of one response: the number of records, and the bytes of log that are scanned.
const LIMIT: u32 = 1000;
const BYTES_MAX: u64 = 1 << 20;
/// A response ends once its JSON has this size. JSON can be 60 times as large as the log.
const JSON_BYTES_MAX: usize = 4 << 20;
/// The age from which an iterator can be older than a rollback. Checking it takes another read.
const CHECKED_AGE_MS: u64 = 1000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request<'a> {
    #[serde(borrow)]
    shard_iterator: Text<'a>,
    limit: Option<Int>,
    #[serde(default)]
    ringkv_progress: bool,
}

pub async fn run(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Request<'_> = read(&GET_RECORDS, body)?;
    let now_ms = context.catalog().now_ms();
    let iterator = Iterator::parse(&request.shard_iterator, now_ms)?;
    let found = find(context, &iterator.arn).await?;
    if !has_partition(context, &found.table, iterator.shard.group).await? {
        return Err(iterator::invalid());
    }
    let (group, version) = (GroupId(iterator.shard.group), iterator.shard.version);
    if now_ms.abs_diff(iterator.created_ms) >= CHECKED_AGE_MS {
        iterator::check_tag(context, &found, group, &iterator.seen).await?;
    }
    let limit = request.limit.and_then(|limit| u32::try_from(limit.0).ok());
    let from = if iterator.after.is_empty() {
        key_at(group, &log_position(version, 0, 0))
    } else {
        key_after(group, &iterator.after)
    };
    let end = match version.checked_add(1) {
        Some(next) => key_at(group, &log_position(next, 0, 0)),
        None => log_end(group),
    };
    let read_from = |from: Bytes| {
        let rows = Rows {
            start: from.min(end.clone()),
            end: end.clone(),
            max_rows: limit.unwrap_or(LIMIT).min(LIMIT),
            ..Rows::changes_after(group, &[], BYTES_MAX)
        };
        let database = context.database;
        database.rows(&context.caller, rows, context.deadline)
    };
    let mut read = read_from(from.clone()).await?;
    let log = read.log.take().unwrap_or_default();
    let mut consumers = log.consumers.iter();
    let consumer = consumers.find(|consumer| consumer.id == found.stream.id);
    // The stream has just expired.
    let consumer = consumer.ok_or_else(|| no_stream(&found.arn))?;
    // The log can contain changes before the stream's start, kept for other consumers or not yet
    // trimmed.
    let is_before = |row: &Row| position_of(&row.key) <= consumer.checkpoint;
    let from = if iterator.after.is_empty() && read.rows.first().is_some_and(is_before) {
        key_after(group, &consumer.checkpoint)
    } else {
        from
    };
    let shards = shards_of(group.0, &log, &found.stream);
    // The shard's bounds keep a caller from reading changes that were logged for another stream.
    let Some(shard) = shards.iter().find(|shard| shard.id == iterator.shard) else {
        let has_expired = shards.iter().all(|shard| version < shard.id.version);
        return Err(if has_expired && version > 0 {
            iterator::trimmed()
        } else {
            iterator::invalid()
        });
    };
    if !iterator.after.is_empty()
        && iterator.after < consumer.checkpoint
        && consumer.checkpoint > consumer.start_position
    {
        return Err(iterator::trimmed());
    }
    if iterator.after > log.applied {
        return Err(iterator::rolled_back());
    }
    let (began, ended) = (&shard.began, &shard.ended);
    // The rows may have been read before the log state. A closed shard must be complete, so reread.
    let may_lack = ended.is_some() && read.last.is_none();
    if may_lack || read.rows.first().is_some_and(|row| row.key < from) {
        read = read_from(from).await?;
    }
    let (mut after, mut seen) = (iterator.after.clone(), iterator.seen.clone());
    let (mut is_caught_up, mut read_until_ms) = (read.last.is_none(), 0);
    let mut is_finished = is_caught_up && ended.is_some();
    let mut records = ItemWriter::new(context.memory);
    let mut separator = None;
    out.extend_from_slice(br#"{"Records":["#);
    for row in &read.rows {
        let at = position_of(&row.key);
        if ended.as_ref().is_some_and(|ended| at > *ended) {
            // The log continues for other consumers.
            is_finished = true;
            break;
        }
        let change = record::decode(row.value.clone())?;
        if at >= *began && record::is_visible(&change)? {
            if separator.is_some() && out.len() >= JSON_BYTES_MAX {
                (is_caught_up, is_finished) = (false, false);
                break;
            }
            out.extend(separator.replace(b','));
            records.write(row.value.len(), out, |out| {
                record::write(group, &at, &change, &found, context.region, out)
            });
        }
        read_until_ms = HlcTimestamp(change.timestamp).wall_ms();
        (after, seen) = (at.clone(), (at, Tag::of(&change)));
    }
    out.push(b']');
    records.finish()?;
    // An empty `after` stands for the oldest change that the shard still has.
    let position = after
        .clone()
        .max(began.clone())
        .max(consumer.checkpoint.clone());
    let position_tag = if position == seen.0 {
        seen.1
    } else {
        Tag::NONE
    };
    let next = Iterator {
        after,
        seen,
        created_ms: now_ms,
        ..iterator
    };
    let mut rest = Vec::new();
    output::object(&mut rest, |o| {
        if !is_finished {
            o.string("NextShardIterator", &next.encode());
        }
        if request.ringkv_progress {
            o.object("RingkvProgress", |o| {
                o.string("SequenceNumber", &sequence(&position, position_tag));
                o.bool("CaughtUp", is_caught_up);
                o.number(
                    "TimeMillis",
                    if is_caught_up { now_ms } else { read_until_ms },
                );
            });
        }
    });
    // The other members continue the object that the records have opened.
    out.extend((rest.len() > b"{}".len()).then_some(b','));
    out.extend_from_slice(&rest[1..]);
    Ok(())
}
