//! `GetShardIterator` and shard iterators: opaque positions in a shard, valid for 15 minutes.

use std::cmp::Ordering;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kv_api::change_log::{ITERATOR_MS, STREAM_VISIBLE_MS, key_after, key_at, position_of};
use kv_api::ids::GroupId;
use kv_api::time::HlcTimestamp;
use kv_api::{ChangeLogState, Rows};
use serde::Deserialize;

use super::super::{OperationContext, read};
use super::{
    Found, Shard, ShardId, Tag, find, has_partition, log_of, number_of, parse_sequence,
    position_at, record, sequence, shards_of,
};
use crate::error::Error;
use crate::input::{GET_SHARD_ITERATOR, Text};
use crate::output;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request<'a> {
    #[serde(borrow)]
    stream_arn: Text<'a>,
    #[serde(borrow)]
    shard_id: Text<'a>,
    #[serde(borrow)]
    shard_iterator_type: Text<'a>,
    #[serde(borrow)]
    sequence_number: Option<Text<'a>>,
    /// Seconds since 1970.
    timestamp: Option<f64>,
}

/// A decoded shard iterator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Iterator {
    pub arn: String,
    pub shard: ShardId,
    /// The position after which to read. If empty, reading starts at the oldest available record.
    pub after: Bytes,
    /// The position and the tag of the last change that the caller is known to have seen.
    pub seen: (Bytes, Tag),
    pub created_ms: u64,
}

impl Iterator {
    pub fn encode(&self) -> String {
        let Iterator {
            arn,
            shard,
            after,
            seen,
            created_ms,
        } = self;
        let after = number_of(after).map_or_else(String::new, |number| number.to_string());
        let seen = sequence(&seen.0, seen.1);
        let inner = format!("{shard}|{after}|{seen}|{created_ms}");
        format!("{arn}|1|{}", STANDARD.encode(inner))
    }

    fn decode(text: &str) -> Option<Self> {
        let (arn, inner) = text.split_once("|1|")?;
        let inner = String::from_utf8(STANDARD.decode(inner).ok()?).ok()?;
        let mut parts = inner.split('|');
        let shard = ShardId::parse(parts.next()?)?;
        let after = match parts.next()? {
            "" => Bytes::new(),
            number => position_at(number.parse().ok()?),
        };
        let (number, tag) = parse_sequence(parts.next()?)?;
        let created_ms = parts.next()?.parse().ok()?;
        Some(Iterator {
            arn: arn.to_owned(),
            shard,
            after,
            seen: (position_at(number), tag),
            created_ms,
        })
    }

    /// Parses an iterator from a request.
    ///
    /// # Errors
    /// Fails if the iterator is malformed or has expired.
    pub fn parse(text: &str, now_ms: u64) -> Result<Self, Error> {
        // A forged date in the future would make an iterator valid forever.
        let found = Iterator::decode(text)
            .filter(|found| found.created_ms.saturating_sub(now_ms) <= ITERATOR_MS)
            .ok_or_else(invalid)?;
        if now_ms.saturating_sub(found.created_ms) > ITERATOR_MS {
            return Err(Error::ExpiredIterator(
                "Iterator expired. The iterator was created more than 15 minutes ago.".into(),
            ));
        }
        Ok(found)
    }
}

pub async fn run(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Request<'_> = read(&GET_SHARD_ITERATOR, body)?;
    let found = find(context, &request.stream_arn).await?;
    let (after, seen) = start(context, &request, &found).await?;
    let iterator = Iterator {
        arn: found.arn,
        shard: ShardId::parse(&request.shard_id).ok_or_else(no_shard)?,
        after,
        seen,
        created_ms: context.catalog().now_ms(),
    };
    output::object(out, |o| o.string("ShardIterator", &iterator.encode()));
    Ok(())
}

/// The error for an iterator that `GetShardIterator` or `GetRecords` cannot have returned.
pub fn invalid() -> Error {
    Error::validation("Invalid ShardIterator")
}

/// The error for a position whose following records have been deleted.
pub fn trimmed() -> Error {
    let message = "The operation attempted to read past the oldest stream record in a shard";
    Error::TrimmedDataAccess(message.into())
}

/// The error for a position that a rollback of the cluster's volumes has removed.
pub fn rolled_back() -> Error {
    let message = "The position in the shard no longer exists, because the cluster was restored \
                   to an earlier state";
    Error::TrimmedDataAccess(message.into())
}

/// Checks that the change at `position` is the one from which `tag` was made, unless it has been
/// trimmed.
pub async fn check_tag(
    context: &OperationContext<'_>,
    found: &Found,
    group: GroupId,
    (position, tag): &(Bytes, Tag),
) -> Result<(), Error> {
    if !tag.is_of_change() {
        return Ok(());
    }
    let range = (key_at(group, position), key_after(group, position));
    let (database, caller) = (context.database, &context.caller);
    let is_same = match first_change(context, group.0, range).await? {
        Some((_, value)) => Tag::of(&record::decode(value)?) == *tag,
        None => {
            // The state must be newer than the rows, or the change could be trimmed in between.
            let log = log_of(&**database, caller, group.0, context.deadline).await?;
            let mut consumers = log.consumers.iter();
            let consumer = consumers.find(|consumer| consumer.id == found.stream.id);
            consumer.is_none_or(|consumer| *position <= consumer.checkpoint)
        }
    };
    is_same.then_some(()).ok_or_else(rolled_back)
}

/// Returns the key and the value of the first change of a partition in a range of keys.
async fn first_change(
    context: &OperationContext<'_>,
    group: u64,
    (start, end): (Bytes, Bytes),
) -> Result<Option<(Bytes, Bytes)>, Error> {
    let rows = Rows {
        start,
        end,
        max_rows: 1,
        ..Rows::changes_after(GroupId(group), &[], u64::MAX)
    };
    let (database, caller) = (context.database, &context.caller);
    let read = database.rows(caller, rows, context.deadline).await?;
    Ok(read.rows.into_iter().next().map(|row| (row.key, row.value)))
}

/// Returns DynamoDB's error for an unknown shard (opensearch-project/data-prepper issue 4401).
fn no_shard() -> Error {
    Error::ResourceNotFound("Requested resource not found: Shard does not exist".into())
}

/// Returns the position after which the requested iterator starts, and [`Iterator::seen`].
async fn start(
    context: &OperationContext<'_>,
    request: &Request<'_>,
    found: &Found,
) -> Result<(Bytes, (Bytes, Tag)), Error> {
    let id = ShardId::parse(&request.shard_id).ok_or_else(no_shard)?;
    if !has_partition(context, &found.table, id.group).await? {
        return Err(no_shard());
    }
    let log = log_of(
        &**context.database,
        &context.caller,
        id.group,
        context.deadline,
    )
    .await?;
    let shards = shards_of(id.group, &log, &found.stream);
    let shard = shards
        .into_iter()
        .find(|shard| shard.id == id)
        .ok_or_else(no_shard)?;
    let sequence = request.sequence_number.as_deref();
    let untagged = match (&*request.shard_iterator_type, sequence) {
        ("AT_TIMESTAMP", Some(_)) => Err(Error::validation(
            "SequenceNumber must not be specified when ShardIteratorType is AT_TIMESTAMP",
        )),
        ("AT_TIMESTAMP", None) => {
            let from_ms = timestamp_ms(request, context.catalog().now_ms())?;
            at_time(context, found, shard, &log, from_ms).await
        }
        ("TRIM_HORIZON", None) => at_time(context, found, shard, &log, 0).await,
        ("AT_SEQUENCE_NUMBER" | "AFTER_SEQUENCE_NUMBER", None) => Err(Error::validation(
            "The SequenceNumber parameter is required when ShardIteratorType is AT_SEQUENCE_NUMBER or AFTER_SEQUENCE_NUMBER",
        )),
        ("TRIM_HORIZON" | "LATEST", Some(_)) => Err(Error::validation(
            "SequenceNumber must not be specified when ShardIteratorType is TRIM_HORIZON or LATEST",
        )),
        ("LATEST", None) => Ok(shard.ended.unwrap_or(log.applied)),
        (kind, Some(text)) => {
            let (number, tag) =
                parse_sequence(text).ok_or_else(|| Error::validation("Invalid SequenceNumber"))?;
            let begin = number_of(&shard.began).unwrap_or(0);
            let consumer = log
                .consumers
                .iter()
                .find(|consumer| consumer.id == found.stream.id);
            let trimmed = consumer
                .and_then(|consumer| number_of(&consumer.checkpoint))
                .unwrap_or(0);
            let after = match (kind, tag.side()) {
                (_, Ordering::Less) | ("AT_SEQUENCE_NUMBER", Ordering::Equal) => {
                    number.saturating_sub(1)
                }
                _ => number,
            };
            // If the log is trimmed only up to the start of the shard, no record has been lost.
            if after < trimmed && trimmed > begin {
                return Err(self::trimmed());
            }
            // A child shard's consumer may name a record of the parent, which is another log.
            if number > begin {
                let seen = (position_at(number), tag);
                check_tag(context, found, GroupId(id.group), &seen).await?;
                return Ok((position_at(after), seen));
            }
            Ok(position_at(after))
        }
        _ => Ok(Bytes::new()),
    };
    Ok((untagged?, (Bytes::new(), Tag::NONE)))
}

/// Returns the position before the shard's first visible record that is not older than `from_ms`.
async fn at_time(
    context: &OperationContext<'_>,
    found: &Found,
    shard: Shard,
    log: &ChangeLogState,
    from_ms: u64,
) -> Result<Bytes, Error> {
    // The log retains more than is visible, because its oldest record can be trimmed at any time.
    let from_ms = from_ms.max(
        context
            .catalog()
            .trusted_ms()
            .saturating_sub(STREAM_VISIBLE_MS),
    );
    if from_ms <= found.stream.created_ms {
        return Ok(Bytes::new());
    }
    let consumer = log
        .consumers
        .iter()
        .find(|consumer| consumer.id == found.stream.id);
    let trimmed = consumer
        .map(|consumer| consumer.checkpoint.clone())
        .unwrap_or_default();
    let ended = shard.ended.unwrap_or_else(|| log.applied.clone());
    let range = (shard.began.max(trimmed), ended.min(log.applied.clone()));
    seek(context, shard.id.group, range, from_ms).await
}

/// Returns the `Timestamp` parameter in milliseconds since 1970.
fn timestamp_ms(request: &Request<'_>, now_ms: u64) -> Result<u64, Error> {
    let seconds = request.timestamp.ok_or_else(|| {
        Error::validation(
            "The Timestamp parameter is required when ShardIteratorType is AT_TIMESTAMP",
        )
    })?;
    // Times before 1970 saturate to 0. Rounding may turn the present into the next millisecond.
    let ms = (seconds * 1000.0).round() as u64;
    if ms > now_ms + 1 {
        Err(Error::validation("Timestamp must not be in the future"))
    } else {
        Ok(ms)
    }
}

/// Returns the position before the first change that is not older than `from_ms`, between two
/// positions of one shard. Changes are ordered by time, so this is a binary search, which takes
/// about 40 single-row reads.
async fn seek(
    context: &OperationContext<'_>,
    group: u64,
    (began, ended): (Bytes, Bytes),
    from_ms: u64,
) -> Result<Bytes, Error> {
    let first = number_of(&began).unwrap_or(0);
    // Invariant: all changes before `low` are older than `from_ms`, and none from `high` on is.
    let (mut low, mut high) = (first, number_of(&ended).unwrap_or(0).saturating_add(1));
    while low < high {
        let middle = low + (high - low) / 2;
        let key = |number| key_at(GroupId(group), &position_at(number));
        let found = first_change(context, group, (key(middle), key(high))).await?;
        let older = match found {
            Some((key, value)) => {
                let is_older = HlcTimestamp(record::decode(value)?.timestamp).wall_ms() < from_ms;
                number_of(&position_of(&key)).filter(|_| is_older)
            }
            None => None,
        };
        match older {
            Some(number) => low = number + 1,
            None => high = middle,
        }
    }
    Ok(if low == first {
        Bytes::new()
    } else {
        position_at(low - 1)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn iterators_round_trip_and_expire() {
        let iterator = Iterator {
            arn: "arn:aws:dynamodb:eu-test-1:000000000000:table/t/stream/2026-01-01T00:00:00.000"
                .into(),
            shard: ShardId {
                created_ms: 900,
                group: 3,
                version: 1,
            },
            after: position_at(77),
            seen: (position_at(78), Tag(5)),
            created_ms: 1000,
        };
        assert_eq!(
            Iterator::parse(&iterator.encode(), 2000),
            Ok(iterator.clone())
        );
        let late = Iterator::parse(&iterator.encode(), 1001 + ITERATOR_MS);
        assert!(matches!(late, Err(Error::ExpiredIterator(_))));
        for bad in ["", "x|1|y", "arn|1|AAAA"] {
            assert!(Iterator::parse(bad, 0).is_err());
        }
    }
}
