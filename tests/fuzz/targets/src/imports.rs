//! The target for imported objects. The first byte selects the format and the compression.

use std::io::Read as _;

use kv_export_format::import::{Compression, Format, RECORD_BYTES_MAX, Reader, decompress};
use kv_model::schema::{KeyAttribute, KeyKind};

use crate::json::check_round_trips;

/// The memory that a reader may use for any input: its buffers, and one decoded record.
pub const BYTES_MAX: u64 = 16 * RECORD_BYTES_MAX as u64;
/// A few compressed bytes can hold millions of records, so the target stops after this many.
const RECORDS_MAX: usize = 200;
const CONTENT_BYTES_MAX: u64 = 2 * RECORD_BYTES_MAX as u64;

pub fn object(bytes: &[u8]) {
    let Some((selector, bytes)) = bytes.split_first() else {
        return;
    };
    let key = |name: &str, kind| KeyAttribute {
        name: name.into(),
        kind,
    };
    let format = match selector % 2 {
        0 => Format::DynamoDbJson,
        _ => Format::Csv {
            delimiter: b',',
            header: Vec::new(),
            keys: vec![key("n", KeyKind::N), key("b", KeyKind::B)],
        },
    };
    let compressions = [Compression::None, Compression::Gzip, Compression::Zstd];
    let content = decompress(bytes, compressions[usize::from(selector / 2 % 3)]);
    let Ok(mut reader) = content.and_then(|all| Reader::new(all.take(CONTENT_BYTES_MAX), format))
    else {
        return;
    };
    let records = std::iter::from_fn(|| reader.next_record().ok().flatten());
    for item in records.take(RECORDS_MAX).flatten() {
        check_round_trips(&item);
    }
}
