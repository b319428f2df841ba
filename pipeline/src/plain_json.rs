//! Converts between plain JSON and items. Numbers never pass through floating point.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kv_model::number::Number;
use kv_model::value::DEPTH_MAX;
use kv_model::{AttributeValue, Item};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;

/// JSON that has no equivalent item, or an item of another shape than expected.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Number(#[from] kv_model::number::Error),
    #[error("it has more than {DEPTH_MAX} levels")]
    TooDeep,
    #[error("its attribute {0} is invalid")]
    Attribute(String),
}

/// Converts a JSON object.
pub fn parse(text: &str) -> Result<Item, Error> {
    members(text, 1)
}

fn members(text: &str, depth: usize) -> Result<Item, Error> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
    let convert = |(name, raw): (String, &RawValue)| Ok((name, value(raw.get(), depth)?));
    members.into_iter().map(convert).collect()
}

fn value(text: &str, depth: usize) -> Result<AttributeValue, Error> {
    if depth > DEPTH_MAX {
        return Err(Error::TooDeep);
    }
    Ok(match text.as_bytes().first() {
        Some(b'{') => AttributeValue::map(members(text, depth + 1)?),
        Some(b'[') => {
            let elements: Vec<&RawValue> = serde_json::from_str(text)?;
            let elements = elements.into_iter().map(|raw| value(raw.get(), depth + 1));
            AttributeValue::L(elements.collect::<Result<_, _>>()?)
        }
        Some(b'"') => AttributeValue::S(serde_json::from_str(text)?),
        Some(b't' | b'f') => AttributeValue::Bool(text == "true"),
        Some(b'n') => AttributeValue::Null,
        _ => AttributeValue::N(text.parse()?),
    })
}

/// Converts an item to a JSON object. A set becomes an array, and a binary value a Base64 string.
pub fn write(item: &Item) -> String {
    let mut text = String::new();
    write_object(item.iter(), &mut text);
    text
}

fn write_object<'a>(
    members: impl Iterator<Item = (&'a String, &'a AttributeValue)>,
    out: &mut String,
) {
    write_all(['{', '}'], members, out, |(name, value), out| {
        write_text(name, out);
        out.push(':');
        write_value(value, out);
    });
}

fn write_value(value: &AttributeValue, out: &mut String) {
    const LIST: [char; 2] = ['[', ']'];
    let number = |number: &Number, out: &mut String| out.push_str(&number.to_string());
    let binary = |bytes: &Bytes, out: &mut String| write_text(&STANDARD.encode(bytes), out);
    match value {
        AttributeValue::S(text) => write_text(text, out),
        AttributeValue::N(value) => number(value, out),
        AttributeValue::B(bytes) => binary(bytes, out),
        AttributeValue::Bool(flag) => out.push_str(&flag.to_string()),
        AttributeValue::Null => out.push_str("null"),
        AttributeValue::M(map) => write_object(map.iter(), out),
        AttributeValue::L(list) => write_all(LIST, list, out, write_value),
        AttributeValue::Ss(set) => write_all(LIST, set, out, |text, out| write_text(text, out)),
        AttributeValue::Ns(set) => write_all(LIST, set, out, number),
        AttributeValue::Bs(set) => write_all(LIST, set, out, binary),
    }
}

fn write_text(text: &str, out: &mut String) {
    out.push_str(&Value::from(text).to_string());
}

fn write_all<T>(
    [open, close]: [char; 2],
    elements: impl IntoIterator<Item = T>,
    out: &mut String,
    write: impl Fn(T, &mut String),
) {
    out.push(open);
    for (index, element) in elements.into_iter().enumerate() {
        out.extend((index > 0).then_some(','));
        write(element, out);
    }
    out.push(close);
}

/// Converts a struct to an item with one attribute per field.
pub fn to_item(fields: &impl Serialize) -> Result<Item, Error> {
    parse(&serde_json::to_string(fields)?)
}

/// The inverse of [`to_item`], for structs whose numbers are unsigned integers.
pub fn from_item<T: DeserializeOwned>(item: &Item) -> Result<T, Error> {
    Ok(serde_json::from_value(object(item.iter())?)?)
}

fn object<'a>(
    members: impl Iterator<Item = (&'a String, &'a AttributeValue)>,
) -> Result<Value, Error> {
    members
        .map(|(name, value)| Ok((name.clone(), json(name, value)?)))
        .collect()
}

fn json(name: &str, value: &AttributeValue) -> Result<Value, Error> {
    match value {
        AttributeValue::S(text) => Ok(text.as_str().into()),
        AttributeValue::N(number) if let Ok(it) = number.to_string().parse::<u64>() => {
            Ok(it.into())
        }
        AttributeValue::Bool(flag) => Ok((*flag).into()),
        AttributeValue::M(map) => object(map.iter()),
        AttributeValue::L(list) => list.iter().map(|it| json(name, it)).collect(),
        AttributeValue::Null => Ok(Value::Null),
        _ => Err(Error::Attribute(name.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_keep_all_their_digits() {
        let item =
            parse(r#"{"a": [ 0.10000000000000000000000000001, null ], "b": "\u00e9"}"#).unwrap();
        let exact = AttributeValue::N("0.10000000000000000000000000001".parse().unwrap());
        assert_eq!(
            item["a"],
            AttributeValue::L(vec![exact, AttributeValue::Null])
        );
        assert_eq!(item["b"], AttributeValue::S("é".into()));
    }

    #[test]
    fn every_type_has_a_plain_form() {
        let item = r#"{"a":{"M":{"\n":{"L":[{"NULL":true},{"BOOL":false},{"B":"AQ=="}]}}},
            "b":{"NS":["0.10000000000000000000000000001","-2"]},"c":{"SS":["\""]},"d":{"BS":[""]}}"#;
        assert_eq!(
            write(&crate::record::decode(item).unwrap()),
            r#"{"a":{"\n":[null,false,"AQ=="]},"b":[-2,0.10000000000000000000000000001],"c":["\""],"d":[""]}"#
        );
    }

    #[test]
    fn json_without_an_equivalent_item_is_rejected() {
        let deep = format!(r#"{{"a":{}{}}}"#, "[".repeat(5000), "]".repeat(5000));
        for text in ["[]", "7", r#"{"a": 1e999999999}"#, &deep] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
