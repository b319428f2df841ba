//! Helpers for DynamoDB JSON, the format in which a statement's values are held.

use kv_model::json::{self, Checked};
use kv_model::{AttributeValue, Item};

use crate::error::Error;

pub fn json_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Builds a JSON object from members whose values are already serialized.
pub fn json_object(members: &[(String, String)]) -> String {
    let all: Vec<String> = members
        .iter()
        .map(|(name, value)| format!("{}:{value}", json_string(name)))
        .collect();
    format!("{{{}}}", all.join(","))
}

/// Parses an attribute value.
///
/// # Errors
/// Returns the first error in the value, with the message that DynamoDB uses for parameters.
pub fn read(value: &str) -> Result<AttributeValue, Error> {
    match serde_json::from_str::<Checked<AttributeValue>>(value) {
        Ok(checked) => checked.into_result().map_err(|error| match error {
            json::Error::Serialization(error) => Error::SerializationDetail(error.to_string()),
            json::Error::Validation(error) => Error::Validation(error.decimal_wording()),
        }),
        Err(_) => Err(Error::Serialization(None)),
    }
}

/// Parses an attribute value for a request, whose operation reports an invalid one.
pub fn checked(value: &str) -> Checked<AttributeValue> {
    // The analyzer writes valid JSON, and has parsed the parameters.
    serde_json::from_str(value).unwrap_or(Checked(Err(json::TypeError::Value.into())))
}

/// Parses an item or a key from names and values.
pub fn item<'m>(members: impl IntoIterator<Item = (&'m String, &'m str)>) -> Checked<Item> {
    let members = members.into_iter();
    let members = members.map(|(name, value)| Ok((name.clone(), checked(value).0?)));
    Checked(members.collect())
}

/// Returns the type of a value, or `None` if it is invalid. [`read`] reports the error.
pub fn type_of(value: &str) -> Option<&'static str> {
    read(value).ok().map(|value| value.type_name())
}
