//! Parses the items and attribute values of requests.

use kv_model::json::{self, Checked};
use kv_model::value::{self, AttributeValue, Item};
use serde_json::value::RawValue;

use super::error::Error;
use super::input::Attributes;

/// DynamoDB validates values in one of two layers, depending on the operation, and their messages
/// differ. Recorded by paritysuite/dynamodb-conformance (`error-messages/valueLayers`) in September
/// and October 2026.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    /// `PutItem`, `UpdateItem`, `DeleteItem`, `GetItem`, `BatchGetItem`, `Query`.
    Current,
    /// `BatchWriteItem`, `Scan`, transactions and PartiQL. Numbers are parsed as Java's
    /// `BigDecimal`.
    Older,
}

impl Layer {
    /// Returns this layer's message for an invalid value.
    fn message(self, error: &value::Error) -> String {
        match self {
            Layer::Current => error.current_wording(),
            Layer::Older => error.decimal_wording(),
        }
    }
}

/// Returns an item or a key of a request. One that is already parsed is moved out of it.
///
/// # Errors
/// DynamoDB's error for the first invalid value. Input validation has rejected a missing item.
pub fn take_item(sent: Option<&mut Attributes<'_>>, layer: Layer) -> Result<Item, Error> {
    match sent {
        Some(Attributes::Json(text)) => parse::<Item>(text, layer),
        Some(Attributes::Parsed(item)) => take(std::mem::take(item), layer),
        None => Err(Error::Serialization(None)),
    }
}

/// Parses one attribute value.
///
/// # Errors
/// DynamoDB's error for the first invalid value.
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

/// Unwraps a value that was parsed together with its request.
///
/// # Errors
/// DynamoDB's error for the first invalid value.
pub fn take<T>(read: Checked<T>, layer: Layer) -> Result<T, Error> {
    read.into_result().map_err(|error| match error {
        json::Error::Serialization(error) => Error::SerializationDetail(error.to_string()),
        json::Error::Validation(error) => Error::Validation(layer.message(&error)),
    })
}

/// The JSON depth of an item or key with 62 levels of nested values: two brackets per level, plus
/// those of the item and of the innermost value.
const CURRENT_LAYER_DEPTH_MAX: usize = 2 * 62 + 2;

/// Returns whether values are nested so deeply that DynamoDB passes them to its older layer, which
/// reports the error late (paritysuite/dynamodb-conformance, `validation-ordering/deepRequests`).
///
/// `text` is JSON that contains an item or a key, and `around` is the number of enclosing brackets.
pub fn needs_older_layer(text: &[u8], around: usize) -> bool {
    nesting(text) > CURRENT_LAYER_DEPTH_MAX + around
}

/// Returns the maximum bracket depth of a JSON text.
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
