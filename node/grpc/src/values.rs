//! Converts attribute values between protobuf and the data model.

use bytes::Bytes;
use kv_dynamo::exponents;
use kv_model::Number;
use kv_model::json::Checked;
use kv_model::value::{self, AttributeValue, DEPTH_MAX, Error as Invalid};
use kv_proto::kv::value::Kind;
use kv_proto::kv::{Item, Value};
use prost::encoding::{self, WireType};

/// Converts an `Item` message. The error is the one that the equivalent JSON would cause.
pub fn parse_item(item: Item) -> Checked<value::Item> {
    Checked(members(item, 1).map_err(Into::into))
}

/// Like [`parse_item`], for one value.
pub(super) fn parse_value(value: Value) -> Checked<AttributeValue> {
    Checked(convert(value, 1).map_err(Into::into))
}

fn members<C: FromIterator<(String, AttributeValue)>>(
    item: Item,
    level: usize,
) -> Result<C, Invalid> {
    let all = item.attributes.into_iter();
    all.map(|(name, value)| Ok((name, convert(value, level)?)))
        .collect()
}

/// `level` is the nesting level, which is 1 for a top-level attribute.
fn convert(value: Value, level: usize) -> Result<AttributeValue, Invalid> {
    if level > DEPTH_MAX {
        return Err(Invalid::TooDeep);
    }
    let number = |text: &String| text.parse().map_err(Invalid::Number);
    // A binary is copied, because it would keep the buffer of the whole message alive.
    let binary = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
    match value.kind.ok_or(Invalid::NoType)? {
        Kind::S(text) => Ok(AttributeValue::S(text)),
        Kind::N(text) => number(&text).map(AttributeValue::N),
        Kind::B(bytes) => Ok(AttributeValue::B(binary(&bytes))),
        Kind::Bool(flag) => Ok(AttributeValue::Bool(flag)),
        Kind::Null(true) => Ok(AttributeValue::Null),
        Kind::Null(false) => Err(Invalid::NullNotTrue),
        Kind::M(item) => members::<Vec<_>>(item, level + 1).map(AttributeValue::map),
        Kind::L(list) => {
            let mut values = Vec::with_capacity(list.values.len());
            for value in list.values {
                values.push(convert(value, level + 1)?);
            }
            Ok(AttributeValue::L(values))
        }
        Kind::Ss(set) => AttributeValue::string_set(set.values),
        Kind::Ns(set) => {
            AttributeValue::number_set(set.values.iter().map(number).collect::<Result<_, _>>()?)
        }
        Kind::Bs(set) => AttributeValue::binary_set(set.values.iter().map(binary).collect()),
    }
}

/// Serializes an item as an `Item` message of `kv.proto`.
pub fn serialize(item: &value::Item) -> Bytes {
    let mut out = Vec::new();
    put_members(item.iter(), Numbers::Plain, &mut out);
    out.shrink_to_fit();
    out.into()
}

/// Appends the fields of an `Item` message.
pub(super) fn put_members<'a>(
    members: impl Iterator<Item = (&'a String, &'a AttributeValue)>,
    form: Numbers,
    out: &mut Vec<u8>,
) {
    for (name, value) in members {
        put_message(1, out, |entry| {
            encoding::string::encode(1, name, entry);
            put_message(2, entry, |out| put_value(value, form, out));
        });
    }
}

/// How numbers are written.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Numbers {
    Plain,
    /// With an exponent in place of many zeros.
    Short,
}

fn put_number(field: u32, number: &Number, form: Numbers, out: &mut Vec<u8>) {
    let plain = number.to_string();
    let short = (form == Numbers::Short).then(|| exponents::shortened(&plain));
    encoding::string::encode(field, &short.flatten().unwrap_or(plain), out);
}

/// Appends the field of a `Value` message.
fn put_value(value: &AttributeValue, form: Numbers, out: &mut Vec<u8>) {
    match value {
        AttributeValue::S(text) => encoding::string::encode(1, text, out),
        AttributeValue::N(number) => put_number(2, number, form, out),
        AttributeValue::B(bytes) => encoding::bytes::encode(3, bytes, out),
        AttributeValue::Bool(flag) => encoding::bool::encode(4, flag, out),
        AttributeValue::Null => encoding::bool::encode(5, &true, out),
        AttributeValue::M(map) => put_message(6, out, |out| put_members(map.iter(), form, out)),
        AttributeValue::L(list) => put_message(7, out, |out| {
            for value in list {
                put_message(1, out, |out| put_value(value, form, out));
            }
        }),
        AttributeValue::Ss(texts) => put_message(8, out, |out| {
            encoding::string::encode_repeated(1, texts, out)
        }),
        AttributeValue::Ns(numbers) => put_message(9, out, |out| {
            for number in numbers {
                put_number(1, number, form, out);
            }
        }),
        AttributeValue::Bs(all) => {
            put_message(10, out, |out| encoding::bytes::encode_repeated(1, all, out))
        }
    }
}

/// Appends an embedded message whose fields `fill` writes.
fn put_message(number: u32, out: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) {
    encoding::encode_key(number, WireType::LengthDelimited, out);
    let start = out.len();
    fill(out);
    let end = out.len();
    // The length is known only now. It is appended and then moved to the front.
    encoding::encode_varint((end - start) as u64, out);
    let length_bytes = out.len() - end;
    out[start..].rotate_right(length_bytes);
}

#[cfg(test)]
mod tests {
    use kv_proto::kv::{Binaries, List, Strings};

    use super::*;

    fn strings(texts: &[&str]) -> Strings {
        Strings {
            values: texts.iter().map(|text| (*text).to_owned()).collect(),
        }
    }

    fn assert_same(kind: Option<Kind>, json: &str) {
        let expected: Checked<AttributeValue> = serde_json::from_str(json).unwrap();
        assert_eq!(parse_value(Value { kind }), expected, "{json}");
    }

    #[test]
    fn values_have_the_same_errors_as_their_json() {
        assert_same(None, "{}");
        let twice = Binaries {
            values: vec![Bytes::from_static(b"a"); 2],
        };
        for (kind, json) in [
            (Kind::N("007".into()), r#"{"N":"007"}"#),
            (Kind::N("x".into()), r#"{"N":"x"}"#),
            (Kind::N("1e999".into()), r#"{"N":"1e999"}"#),
            (Kind::Null(false), r#"{"NULL":false}"#),
            (Kind::Ss(strings(&[])), r#"{"SS":[]}"#),
            (Kind::Ss(strings(&["b", "a"])), r#"{"SS":["b","a"]}"#),
            (Kind::Ns(strings(&["1", "1.0"])), r#"{"NS":["1","1.0"]}"#),
            (
                Kind::Ns(strings(&["1", "1", "x"])),
                r#"{"NS":["1","1","x"]}"#,
            ),
            (Kind::Bs(twice), r#"{"BS":["YQ==","YQ=="]}"#),
        ] {
            assert_same(Some(kind), json);
        }
    }

    #[test]
    fn nesting_has_the_same_limit_as_in_json() {
        let (mut kind, mut json) = (Kind::Null(true), r#"{"NULL":true}"#.to_owned());
        for _ in 0..=DEPTH_MAX {
            kind = Kind::L(List {
                values: vec![Value { kind: Some(kind) }],
            });
            json = format!(r#"{{"L":[{json}]}}"#);
            assert_same(Some(kind.clone()), &json);
        }
    }
}
