//! Serializes enum fields by name for the web console. `prost` stores them as numbers.

use std::fmt::Debug;

use serde::Serializer;

pub fn name<E: TryFrom<i32> + Debug, S: Serializer>(
    number: &i32,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&text::<E>(*number))
}

/// Uses the spelling of the DynamoDB API.
pub fn uppercase_name<E: TryFrom<i32> + Debug, S: Serializer>(
    number: &i32,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&text::<E>(*number).to_uppercase())
}

fn text<E: TryFrom<i32> + Debug>(number: i32) -> String {
    E::try_from(number).map_or_else(|_| "Unknown".to_owned(), |value| format!("{value:?}"))
}
