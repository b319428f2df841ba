//! DynamoDB Streams: the changes to a table during the last 24 hours.
//!
//! - A *stream* covers one period during which `StreamSpecification` is enabled, and has its own
//!   ARN. It remains readable for a day after it is disabled or its table is deleted.
//! - A *shard* is one range version of one partition. A split closes the shard and opens two
//!   children. The changes to an item are in order, and in one shard at a time.
//! - A *record* is a change in the partition's change log. Its sequence number consists of the
//!   range version, the log index, an ordinal and a [`Tag`].
//! - An *iterator* is a position in a shard. It is valid for 15 minutes.
//!
//! `list`, `describe`, `iterator` and `records` implement the operations; `record` formats records.

mod describe;
mod iterator;
mod list;
mod record;
mod records;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kv_api::Database;
use kv_api::change_log::{ChangeRecord, Consumer, log_position};
use kv_api::tables::{Stream, Table};
use kv_api::time::HlcTimestamp;
use kv_api::{Caller, ChangeLogState, Rows};
use tokio::task::JoinSet;

use super::OperationContext;
use super::counts::CONCURRENCY_MAX;
use crate::describe::{arn, label};
use crate::error::Error;
use crate::policy::Part;

pub use describe::run as describe;
pub use iterator::run as iterator;
pub use list::run as list;
pub use records::run as records;

/// The ID of a shard. Parents sort before their children.
///
/// As in DynamoDB, the ID starts with the shard's creation time, which the Kinesis Client Library
/// and Flink parse. They also store checkpoints by shard ID alone, so each stream of a table needs
/// distinct IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShardId {
    /// The creation time, in milliseconds since 1970.
    pub created_ms: u64,
    pub group: u64,
    pub version: u64,
}

/// The number of hex digits of the range version at the end of an ID.
const VERSION_DIGITS: usize = 8;

impl std::fmt::Display for ShardId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ShardId {
            created_ms,
            group,
            version,
        } = self;
        write!(
            f,
            "shardId-{created_ms:020}-{group:08x}{version:0VERSION_DIGITS$x}"
        )
    }
}

impl ShardId {
    fn parse(text: &str) -> Option<Self> {
        let (created_ms, rest) = text.strip_prefix("shardId-")?.split_once('-')?;
        let (group, version) = rest.split_at_checked(rest.len().checked_sub(VERSION_DIGITS)?)?;
        let id = ShardId {
            created_ms: created_ms.parse().ok()?,
            group: u64::from_str_radix(group, 16).ok()?,
            version: u64::from_str_radix(version, 16).ok()?,
        };
        (id.to_string() == text).then_some(id)
    }
}

/// A shard with its parent and its bounds.
#[derive(Clone, Debug)]
pub struct Shard {
    pub id: ShardId,
    pub parent: Option<ShardId>,
    /// The start position in the partition's change log. `ended` is the end of a closed shard.
    pub began: Bytes,
    pub ended: Option<Bytes>,
}

/// A stream and its table.
#[derive(Debug)]
pub struct Found {
    pub table: Arc<Table>,
    pub stream: Stream,
    pub arn: String,
}

/// Converts a change log position (range version, log index, ordinal) to a number, preserving
/// order. [`position_at`] is the inverse.
pub fn number_of(position: &[u8]) -> Option<u128> {
    let version = u64::from_be_bytes(position.get(..8)?.try_into().ok()?);
    let index = u64::from_be_bytes(position.get(8..16)?.try_into().ok()?);
    let ordinal = u32::from_be_bytes(position.get(16..20)?.try_into().ok()?);
    let ordinal = u128::from(ordinal.min(u32::from(u16::MAX)));
    Some(u128::from(version) << 80 | u128::from(index) << 16 | ordinal)
}

pub fn position_at(number: u128) -> Bytes {
    let mut out = Vec::with_capacity(20);
    out.extend_from_slice(&((number >> 80) as u64).to_be_bytes());
    out.extend_from_slice(&((number >> 16) as u64).to_be_bytes());
    out.extend_from_slice(&u32::from(number as u16).to_be_bytes());
    out.into()
}

/// Tells two changes at the same position apart. A cluster whose volumes were rolled back uses
/// positions again, and a consumer that continued at one of them would silently skip changes.
///
/// Clients subtract or add one to get a position beside a record. The tag of a change is therefore
/// 2 modulo 4, and its neighbours are valid too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tag(u16);

impl Tag {
    /// The tag of a position that is not known to hold a change. It sorts after the others.
    pub const NONE: Tag = Tag(u16::MAX);

    pub fn of(change: &ChangeRecord) -> Tag {
        // A prime modulus involves all bits of the timestamp.
        Tag((change.timestamp % 16_381) as u16 * 4 + 2)
    }

    fn is_of_change(self) -> bool {
        self.0 % 4 == 2
    }

    /// Returns whether the sequence number lies before or after its position, instead of at it.
    fn side(self) -> Ordering {
        match self.0 % 4 {
            1 => Ordering::Less,
            3 => Ordering::Greater,
            _ => Ordering::Equal,
        }
    }
}

/// Formats a position as a sequence number of at least 21 digits.
pub fn sequence(position: &[u8], tag: Tag) -> String {
    let number = number_of(position).unwrap_or(0) << u16::BITS | u128::from(tag.0);
    format!("{number:021}")
}

/// Splits a sequence number into the number of its position and its tag.
fn parse_sequence(text: &str) -> Option<(u128, Tag)> {
    let number: u128 = text.parse().ok()?;
    Some((number >> u16::BITS, Tag(number as u16)))
}

fn no_stream(arn: &str) -> Error {
    Error::ResourceNotFound(format!(
        "Requested resource not found: Stream: {arn} not found"
    ))
}

/// Looks up and authorizes a stream by its ARN.
async fn find(context: &OperationContext<'_>, stream_arn: &str) -> Result<Found, Error> {
    match find_known(context, stream_arn).await {
        // The client may have learned of a new stream from a node with newer metadata.
        Err(Error::ResourceNotFound(_)) => {
            context.catch_up().await?;
            find_known(context, stream_arn).await
        }
        found => found,
    }
}

async fn find_known(context: &OperationContext<'_>, stream_arn: &str) -> Result<Found, Error> {
    let parts = stream_arn
        .split_once(":table/")
        .and_then(|(_, rest)| rest.split_once("/stream/"));
    let Some((name, requested_label)) = parts else {
        return Err(Error::validation("Invalid StreamArn"));
    };
    let action = context.operation.name();
    context.check_table(name, action)?;
    let absent = || {
        let resource = format!("table/{name}/stream/{requested_label}");
        let denial = context.denial_of_absent(stream_arn, &resource, action, context.items());
        denial.unwrap_or_else(|| no_stream(stream_arn))
    };
    let of_table = stream_arn.split("/stream/").next().unwrap_or(stream_arn);
    let with_stream = |table: Arc<Table>| {
        let mut streams = table.streams.iter();
        let stream = streams.find(|stream| label(stream.created_ms) == requested_label)?;
        Some((stream.clone(), table))
    };
    let other = context.other_owner(of_table, action)?;
    let owner = other.unwrap_or(&context.caller.account);
    // Check deleted tables first, because a failed lookup by name asks the metadata leader.
    let deleted = context.catalog().deleted_tables(owner, Some(name));
    let (stream, table) = match deleted.into_iter().find_map(with_stream) {
        Some(found) => found,
        None => {
            let found = context.catalog().table(owner, name, context.deadline);
            let table = found.await.map_err(|error| match error {
                kv_api::Error::TableNotFound(_) => absent(),
                other => other.into(),
            })?;
            with_stream(table).ok_or_else(absent)?
        }
    };
    context.authorize(&table, Part::Stream(&stream), action)?;
    Ok(Found {
        arn: arn_of(&table, &stream, context.region),
        table,
        stream,
    })
}

fn arn_of(table: &Table, stream: &Stream, region: &str) -> String {
    format!("{}/stream/{}", arn(table, region), label(stream.created_ms))
}

/// Returns whether the Raft group `group` is a partition of the table.
async fn has_partition(
    context: &OperationContext<'_>,
    table: &Table,
    group: u64,
) -> Result<bool, Error> {
    let is_known = || {
        let partitions = context.catalog().partitions(table.id.0);
        partitions.iter().any(|(known, _)| *known == group)
    };
    if is_known() {
        return Ok(true);
    }
    // The client may have learned of a split from a node with newer metadata.
    context.catch_up().await?;
    Ok(is_known())
}

/// Returns the state of a partition's change log.
pub(super) async fn log_of(
    database: &dyn Database,
    caller: &Caller,
    group: u64,
    deadline: Instant,
) -> Result<ChangeLogState, Error> {
    let rows = Rows::change_log_state(group);
    let read = database.rows(caller, rows, deadline).await?;
    Ok(read.log.unwrap_or_default())
}

/// Returns the change log states of all partitions of a table, by group.
///
/// A partition reports its split shortly before this node's metadata lists the new sibling. This
/// function waits for the metadata, because a consumer that saw only one child would miss the
/// other. It also waits for unresponsive partitions, because consumers discard the checkpoints of
/// shards that are not listed.
async fn logs_of(
    context: &OperationContext<'_>,
    table: u64,
) -> Result<BTreeMap<u64, ChangeLogState>, Error> {
    let mut logs: BTreeMap<u64, ChangeLogState> = BTreeMap::new();
    loop {
        let partitions = context.catalog().partitions(table);
        let mut unknown = partitions.clone();
        unknown.retain(|(group, version)| {
            logs.get(group)
                .is_none_or(|log| log.range_version < *version)
        });
        let mut left = unknown.into_iter();
        let mut tasks = JoinSet::new();
        loop {
            for (group, _) in left.by_ref().take(CONCURRENCY_MAX - tasks.len()) {
                let (database, caller) = (Arc::clone(context.database), context.caller.clone());
                let deadline = context.deadline;
                tasks.spawn(async move {
                    let log = log_of(&*database, &caller, group, deadline).await;
                    log.map(|log| (group, log))
                });
            }
            let Some(joined) = tasks.join_next().await else {
                break;
            };
            let (group, log) = joined.map_err(|error| Error::Internal(error.to_string()))??;
            logs.insert(group, log);
        }
        let is_behind = |(group, version): &(u64, u64)| logs[group].range_version > *version;
        if !partitions.iter().any(is_behind) {
            return Ok(logs);
        }
        context.catalog().catch_up(context.deadline).await?;
    }
}

/// Returns the shards of one partition, oldest first.
fn shards_of(group: u64, log: &ChangeLogState, stream: &Stream) -> Vec<Shard> {
    let Some(consumer) = log
        .consumers
        .iter()
        .find(|consumer| consumer.id == stream.id)
    else {
        return Vec::new();
    };
    let created_ms = |started_at| match started_at {
        0 => stream.created_ms,
        started_at => HlcTimestamp(started_at).wall_ms(),
    };
    let parent = (consumer.parent_group > 0).then_some(ShardId {
        created_ms: created_ms(consumer.parent_started_at),
        group: consumer.parent_group,
        version: consumer.parent_version,
    });
    let mut shards = Vec::new();
    let mut started_at = consumer.started_at;
    let mut next = (consumer.start_version, parent, begin_of(consumer));
    for closed in &consumer.closed {
        let version = closed.range_version;
        if version != next.0 {
            // The earlier shards have expired.
            next = (version, None, log_position(version, 0, 0));
        }
        let id = ShardId {
            created_ms: created_ms(started_at),
            group,
            version,
        };
        started_at = closed.timestamp;
        shards.push(Shard {
            id,
            parent: next.1,
            began: next.2,
            ended: Some(closed.end.clone()),
        });
        next = (closed.next, Some(id), closed.end.clone());
    }
    shards.push(Shard {
        id: ShardId {
            created_ms: created_ms(started_at),
            group,
            version: next.0,
        },
        parent: next.1,
        began: next.2,
        ended: Some(consumer.end_position.clone()).filter(|ended| !ended.is_empty()),
    });
    shards
}

fn begin_of(consumer: &Consumer) -> Bytes {
    if consumer.start_position.is_empty() {
        log_position(consumer.start_version, 0, 0)
    } else {
        consumer.start_position.clone()
    }
}

#[cfg(test)]
mod tests {
    use kv_api::change_log::ClosedVersion;

    use super::*;

    #[test]
    fn sequence_numbers_are_ordered_and_round_trip() {
        let mut last = 0;
        for (version, index, ordinal) in
            [(1, 2, 0), (1, 2, 1), (1, 3, 0), (2, 1, 0), (9, 1 << 40, 7)]
        {
            let position = log_position(version, index, ordinal);
            let number = number_of(&position).unwrap();
            assert!(number > last);
            assert_eq!(position_at(number), position);
            for tag in [Tag(7), Tag::NONE] {
                let text = sequence(&position, tag);
                assert!((21..=40).contains(&text.len()));
                assert_eq!(parse_sequence(&text), Some((number, tag)));
            }
            last = number;
        }
    }

    #[test]
    fn shard_ids_round_trip() {
        let id = ShardId {
            created_ms: 1_414_562_045_508,
            group: 77,
            version: 18,
        };
        assert_eq!(
            id.to_string(),
            "shardId-00000001414562045508-0000004d00000012"
        );
        let text = id.to_string();
        assert!((28..=65).contains(&text.len()));
        assert_eq!(ShardId::parse(&text), Some(id));
        for bad in [
            "",
            "shardId-",
            "shardId-77-12",
            "shardId-00000000000000000077-0000001",
            "shardId-00000001414562045508-é0000004d00000012",
        ] {
            assert_eq!(ShardId::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_split_closes_a_shard_and_opens_its_children() {
        let stream = Stream {
            id: 5,
            view: kv_api::tables::StreamView::KeysOnly,
            created_ms: 1,
            ended_ms: None,
        };
        let parent = Consumer {
            id: 5,
            start_version: 1,
            start_position: log_position(1, 3, 0),
            closed: vec![ClosedVersion {
                range_version: 1,
                end: log_position(1, 90, u32::MAX),
                timestamp: 7,
                next: 2,
                logged_bytes: 0,
            }],
            ..Default::default()
        };
        let log = ChangeLogState {
            range_version: 2,
            consumers: vec![parent],
            ..Default::default()
        };
        let shards = shards_of(10, &log, &stream);
        assert_eq!(shards.len(), 2);
        assert!(shards[0].ended.is_some() && shards[1].ended.is_none());
        assert_eq!(shards[1].parent, Some(shards[0].id));
        let child = Consumer {
            id: 5,
            start_version: 2,
            parent_group: 10,
            parent_version: 1,
            ..Default::default()
        };
        let log = ChangeLogState {
            range_version: 2,
            consumers: vec![child],
            ..Default::default()
        };
        let children = shards_of(11, &log, &stream);
        assert_eq!(children[0].parent, Some(shards[0].id));
    }

    fn closed(version: u64, wall_ms: u64) -> ClosedVersion {
        ClosedVersion {
            range_version: version,
            end: log_position(version, 90, u32::MAX),
            timestamp: HlcTimestamp::from_wall(wall_ms).0,
            next: version + 1,
            logged_bytes: 0,
        }
    }

    fn stream() -> Stream {
        Stream {
            id: 5,
            view: kv_api::tables::StreamView::KeysOnly,
            created_ms: 1,
            ended_ms: None,
        }
    }

    fn log(closed: Vec<ClosedVersion>, ended: Bytes) -> ChangeLogState {
        let first = closed.first().map_or(1, |first| first.range_version);
        let consumer = Consumer {
            id: 5,
            start_version: 1,
            started_at: HlcTimestamp::from_wall(first - 1).0,
            closed,
            end_position: ended,
            ..Default::default()
        };
        ChangeLogState {
            consumers: vec![consumer],
            ..Default::default()
        }
    }

    #[test]
    fn shard_ids_are_stable_when_older_shards_expire() {
        let shards = |versions: std::ops::Range<u64>| {
            let closed = versions.map(|version| closed(version, version));
            shards_of(3, &log(closed.collect(), Bytes::new()), &stream())
        };
        let (all, later) = (shards(1..9), shards(4..9));
        let ids = |shards: &[Shard]| shards.iter().map(|shard| shard.id).collect::<Vec<_>>();
        assert_eq!(ids(&later), ids(&all)[3..]);
        assert!(later[0].began > all[2].began && later[0].began < all[4].began);
    }

    #[test]
    fn a_disabled_stream_ends_at_the_recorded_position() {
        let ends = |ended: Bytes| {
            let shards = shards_of(3, &log(vec![closed(1, 10)], ended), &stream());
            let ends = shards.into_iter().map(|shard| shard.ended);
            ends.collect::<Vec<_>>()
        };
        let (first, last) = (log_position(1, 90, u32::MAX), log_position(2, 95, 0));
        assert_eq!(ends(last.clone()), [Some(first.clone()), Some(last)]);
        assert_eq!(ends(Bytes::new()), [Some(first), None]);
    }
}
