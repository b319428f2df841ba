//! Formats a change log entry as a stream record.

use bytes::Bytes;
use kv_api::change_log::ChangeRecord;
use kv_api::ids::GroupId;
use kv_api::tables::StreamView;
use kv_api::time::HlcTimestamp;
use kv_model::encoding::item;
use kv_model::encoding::record::Record;
use sha2::{Digest, Sha256};

use super::{Found, Tag, sequence};
use crate::describe::view;
use crate::{keys, output};

/// The `cause` of a deletion by TTL.
const EXPIRED: u32 = 1;

/// Returns the item in a stored record, or `None` if the record is absent or a tombstone.
fn item_in(record: Option<&Bytes>) -> Option<&[u8]> {
    let parsed = Record::parse(record?).ok()?;
    (!parsed.tombstone).then_some(parsed.payload)
}

/// Returns whether a change is visible to clients. Changes that leave the item as it was are not.
pub fn is_visible(change: &ChangeRecord) -> bool {
    item_in(change.old.as_ref()) != item_in(change.new.as_ref())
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
) {
    let (old, new) = (item_in(change.old.as_ref()), item_in(change.new.as_ref()));
    let name = match (old, new) {
        (None, _) => "INSERT",
        (Some(_), Some(_)) => "MODIFY",
        (Some(_), None) => "REMOVE",
    };
    let shown = found.stream.view;
    let with_new = matches!(shown, StreamView::NewImage | StreamView::NewAndOldImages);
    let with_old = matches!(shown, StreamView::OldImage | StreamView::NewAndOldImages);
    let (new, old) = (new.filter(|_| with_new), old.filter(|_| with_old));
    let size =
        |item: Option<&[u8]>| item.and_then(|item| item::size(item).ok()).unwrap_or(0) as u64;
    let mut key = Vec::new();
    let attributes = keys::key_of_row(&found.table.schema, &change.row);
    kv_model::json::write_item(&attributes.unwrap_or_default(), &mut key);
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
            o.value("Keys", |out| out.extend_from_slice(&key));
            if let Some(new) = new {
                o.value("NewImage", |out| output::item(new, out));
            }
            if let Some(old) = old {
                o.value("OldImage", |out| output::item(old, out));
            }
            o.string("SequenceNumber", &sequence(at, Tag::of(change)));
            o.number("SizeBytes", size(new) + size(old) + key_size(change, found));
            o.string("StreamViewType", view(shown));
        });
        if change.cause == EXPIRED {
            o.object("userIdentity", |o| {
                o.string("PrincipalId", "dynamodb.amazonaws.com");
                o.string("Type", "Service");
            });
        }
    });
}

/// Returns the size of the key attributes by DynamoDB's rules, in bytes.
fn key_size(change: &ChangeRecord, found: &Found) -> u64 {
    let image = item_in(change.new.as_ref()).or(item_in(change.old.as_ref()));
    let names = keys::names(&found.table.schema);
    let sizes = names.into_iter().filter_map(|name| {
        let value = item::get(image?, name).ok()??;
        Some((name.len() + value.size_bytes()) as u64)
    });
    sizes.sum()
}
