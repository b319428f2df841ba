//! Valid and invalid records for the tests of their readers.

use bytes::Bytes;
use kv_model::encoding::item;
use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key, token};
use kv_model::value::Item;

use super::*;
use crate::ids::GroupId;
use crate::partition::command::change_key;
use crate::partition::encode_record;
use crate::time::HlcTimestamp;

/// Neither a protobuf message, nor a record, nor an item, nor a row key.
pub const GARBAGE: Bytes = Bytes::from_static(b"\xff");

/// A valid row of table 1.
pub fn item_row() -> Row {
    let partition = partition_key(&[Part::S("k")]);
    Row {
        key: row_key(1, token(&partition), &partition, ITEM_INDEX, &[]).into(),
        value: encode_record(HlcTimestamp(5), &item::encode(&Item::new())),
    }
}

/// Rows whose key or record cannot be decoded.
pub fn bad_rows() -> [Row; 2] {
    let (mut bad_key, mut bad_record) = (item_row(), item_row());
    (bad_key.key, bad_record.value) = (GARBAGE, GARBAGE);
    [bad_key, bad_record]
}

/// A row whose record is valid, but whose item is not.
pub fn bad_item_row() -> Row {
    Row {
        value: encode_record(HlcTimestamp(5), &GARBAGE),
        ..item_row()
    }
}

/// The row of a change that wrote [`item_row`], after `edit`.
pub fn change_row(edit: impl FnOnce(&mut ChangeRecord)) -> Row {
    let mut change = ChangeRecord {
        row: item_row().key,
        new: Some(item_row().value),
        ..Default::default()
    };
    edit(&mut change);
    Row {
        key: change_key(GroupId(3), 1, 2, 0),
        value: change.encode_to_vec().into(),
    }
}

pub fn bad_changes() -> [Row; 6] {
    [
        Row {
            value: GARBAGE,
            ..change_row(|_| {})
        },
        change_row(|change| change.row = GARBAGE),
        change_row(|change| change.old = Some(GARBAGE)),
        change_row(|change| change.new = Some(GARBAGE)),
        change_row(|change| change.tombstone = Some(GARBAGE)),
        change_row(|change| change.cause = 99),
    ]
}
