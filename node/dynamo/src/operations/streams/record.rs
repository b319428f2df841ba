//! Formats a change log entry as a stream record.

use bytes::Bytes;
use kv_api::change_log::{Cause, ChangeRecord};
use kv_api::ids::GroupId;
use kv_api::time::HlcTimestamp;
use kv_model::encoding::item;
use kv_model::encoding::record::Record;
use kv_model::value::item_size;
use prost::Message as _;
use sha2::{Digest, Sha256};

use super::{Found, Tag, sequence};
use crate::describe::view;
use crate::error::Error;
use crate::{keys, output};

fn undecodable(error: impl std::fmt::Display) -> Error {
    Error::undecodable("stream record", error)
}

/// Decodes a row of a change log.
pub fn decode(value: Bytes) -> Result<ChangeRecord, Error> {
    ChangeRecord::decode(value).map_err(undecodable)
}

/// Returns the item in a stored record, or `None` if the record is absent or a tombstone.
fn item_in(record: Option<&Bytes>) -> Result<Option<&[u8]>, Error> {
    let Some(record) = record else {
        return Ok(None);
    };
    let parsed = Record::parse(record).map_err(undecodable)?;
    Ok((!parsed.tombstone).then_some(parsed.payload))
}

/// Returns whether a change is visible to clients. Changes that leave the item as it was are not.
pub fn is_visible(change: &ChangeRecord) -> Result<bool, Error> {
    let differs = item_in(change.old.as_ref())? != item_in(change.new.as_ref())?;
    Ok(change.summary.map_or(differs, |it| it.changes_item))
}

/// Returns a record's `eventID`, which has 32 hex digits. It is the same on every read, and differs
/// between any two records, including those of different partitions.
fn event_id(stream: u64, group: GroupId, position: &[u8], timestamp: u64) -> String {
    let mut hasher = Sha256::new();
    for number in [stream, group.0, timestamp] {
        hasher.update(number.to_be_bytes());
    }
    hex::encode(&hasher.chain_update(position).finalize()[..16])
}

/// Writes the record for the change at position `at` in the log of partition `group`.
pub fn write(
    group: GroupId,
    at: &[u8],
    change: &ChangeRecord,
    found: &Found,
    region: &str,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let (old, new) = (item_in(change.old.as_ref())?, item_in(change.new.as_ref())?);
    let summary = change.summary.map(|it| (it.had_item, it.has_item));
    let (had_item, has_item) = summary.unwrap_or((old.is_some(), new.is_some()));
    let name = match (had_item, has_item) {
        (false, _) => "INSERT",
        (true, true) => "MODIFY",
        (true, false) => "REMOVE",
    };
    let shown = found.stream.view;
    let (with_new, with_old) = (shown.has_new_image(), shown.has_old_image());
    if with_new && has_item != new.is_some() || with_old && had_item != old.is_some() {
        return Err(undecodable("it lacks an image"));
    }
    let (new, old) = (new.filter(|_| with_new), old.filter(|_| with_old));
    let key = keys::key_of_row(&found.table.schema, &change.row).map_err(undecodable)?;
    let size = |image: Option<&[u8]>| image.map_or(Ok(0), item::size).map_err(undecodable);
    let bytes = size(new)? + size(old)? + item_size(&key);
    let (mut wrote_new, mut wrote_old) = (Ok(()), Ok(()));
    let id = event_id(found.stream.id, group, at, change.timestamp);
    output::object(out, |o| {
        o.string("eventID", &id);
        o.string("eventName", name);
        o.string("eventVersion", "1.1");
        o.string("eventSource", "aws:dynamodb");
        o.string("awsRegion", region);
        o.object("dynamodb", |o| {
            let seconds = HlcTimestamp(change.timestamp).wall_ms() / 1000;
            o.number("ApproximateCreationDateTime", seconds);
            o.value("Keys", |out| kv_model::json::write_item(&key, out));
            if let Some(new) = new {
                o.value("NewImage", |out| wrote_new = output::item(new, out));
            }
            if let Some(old) = old {
                o.value("OldImage", |out| wrote_old = output::item(old, out));
            }
            o.string("SequenceNumber", &sequence(at, Tag::of(change)));
            o.number("SizeBytes", bytes as u64);
            o.string("StreamViewType", view(shown));
        });
        if change.cause() == Cause::Expiry {
            o.object("userIdentity", |o| {
                o.string("PrincipalId", "dynamodb.amazonaws.com");
                o.string("Type", "Service");
            });
        }
    });
    wrote_new.and(wrote_old)
}
