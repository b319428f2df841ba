//! Items and values of requests.

use kv_model::encoding::item;
use kv_model::json::{self, Checked};
use kv_model::value::{self, AttributeValue, Item};
use serde_json::value::RawValue;

use super::error::Error;

/// The service checks values in two layers, by operation (captured by paritysuite/dynamodb-conformance, `error-messages/valueLayers`, in
/// September and October 2026).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    /// `PutItem`, `UpdateItem`, `DeleteItem`, `GetItem`, `BatchGetItem`, `Query`.
    Current,
    /// `BatchWriteItem`, `Scan`, transactions and statements. Its numbers are Java's `BigDecimal`.
    Older,
}

impl Layer {
    /// What is wrong with a value, in the words of this layer.
    fn words(self, error: &value::Error) -> String {
        match self {
            Layer::Current => error.current_wording(),
            Layer::Older => error.decimal_wording(),
        }
    }
}

/// Reads an item or a key.
///
/// # Errors
/// The service's answer to the first mistake.
pub fn parse_item(text: &RawValue, layer: Layer) -> Result<Item, Error> {
    parse::<Item>(text, layer)
}

/// Reads one value.
///
/// # Errors
/// The service's answer to the first mistake.
pub fn parse_value(text: &RawValue, layer: Layer) -> Result<AttributeValue, Error> {
    parse::<AttributeValue>(text, layer)
}

fn parse<'t, T>(text: &'t RawValue, layer: Layer) -> Result<T, Error>
where
    Checked<T>: serde::Deserialize<'t>,
{
    let read = serde_json::from_str(text.get()).map_err(|_| Error::Serialization(None))?;
    take(read, layer)
}

/// What was read with its request.
///
/// # Errors
/// The service's answer to the first mistake.
pub fn take<T>(read: Checked<T>, layer: Layer) -> Result<T, Error> {
    read.into_result().map_err(|error| match error {
        json::Error::Serialization(error) => Error::SerializationOf(error.to_string()),
        json::Error::Validation(error) => Error::Validation(layer.words(&error)),
    })
}

/// Appends the JSON of an encoded item, which the database holds and thus can be read: of one that can't, an empty
/// item is shown and the fault is logged.
pub fn write_json(encoded: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    if let Err(error) = item::write_json(encoded, out) {
        tracing::error!(%error, "an item can't be read");
        out.truncate(start);
        out.extend_from_slice(b"{}");
    }
}

/// Brackets around each other in an item or a key whose values are nested deeper than 62 levels: two for each level, and those of the item
/// and of its innermost value.
const LATE_NESTING: usize = 2 * 62 + 2;

/// Whether values are nested so deep that the service's older layer has them, which finds that out late (recorded by
/// paritysuite/dynamodb-conformance, `validation-ordering/deepRequests`).
///
/// `text` is JSON of an item or a key, `around` how many brackets there are around it.
pub fn is_nested_late(text: &[u8], around: usize) -> bool {
    nesting(text) > LATE_NESTING + around
}

/// How deep the brackets of a JSON text are nested.
fn nesting(text: &[u8]) -> usize {
    let (mut depth, mut deepest) = (0_usize, 0);
    let (mut quoted, mut escaped) = (false, false);
    for byte in text {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => quoted = !quoted,
            b'{' | b'[' if !quoted => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b'}' | b']' if !quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}
