//! Converts attribute values from protobuf to JSON, and from the data model to protobuf.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kv_model::value::{self, AttributeValue};
use kv_proto::kv::value::Kind;
use kv_proto::kv::{Item, Strings, Value};
use prost::encoding::{self, WireType};

use kv_dynamo::output::{array, object, string};

/// Appends an item's JSON. The protobuf decoder has already limited the nesting depth.
pub(super) fn write_item(item: &Item, out: &mut Vec<u8>) {
    object(out, |o| {
        for (name, value) in &item.attributes {
            o.value_escaped(name, |out| write_value(value, out));
        }
    });
}

/// Appends a value's JSON. A value without a kind becomes `{}`, which the operation rejects.
pub(super) fn write_value(value: &Value, out: &mut Vec<u8>) {
    let texts = |texts: &Strings, out: &mut Vec<u8>| {
        array(out, &texts.values, |text, out| string(text, out));
    };
    object(out, |o| match &value.kind {
        None => {}
        Some(Kind::S(text)) => o.string("S", text),
        Some(Kind::N(text)) => o.string("N", text),
        Some(Kind::B(bytes)) => o.value("B", |out| write_binary(bytes, out)),
        Some(Kind::Bool(flag)) => o.bool("BOOL", *flag),
        Some(Kind::Null(flag)) => o.bool("NULL", *flag),
        Some(Kind::M(item)) => o.value("M", |out| write_item(item, out)),
        Some(Kind::L(list)) => o.array("L", &list.values, write_value),
        Some(Kind::Ss(members)) => o.value("SS", |out| texts(members, out)),
        Some(Kind::Ns(members)) => o.value("NS", |out| texts(members, out)),
        Some(Kind::Bs(members)) => {
            o.array("BS", &members.values, |bytes, out| write_binary(bytes, out));
        }
    });
}

fn write_binary(bytes: &[u8], out: &mut Vec<u8>) {
    string(&STANDARD.encode(bytes), out);
}

/// Serializes an item as an `Item` message of `kv.proto`.
pub(super) fn serialize(item: &value::Item) -> Bytes {
    let mut out = Vec::new();
    put_members(item.iter(), &mut out);
    out.shrink_to_fit();
    out.into()
}

fn put_members<'a>(
    members: impl Iterator<Item = (&'a String, &'a AttributeValue)>,
    out: &mut Vec<u8>,
) {
    for (name, value) in members {
        put_message(1, out, |entry| {
            encoding::string::encode(1, name, entry);
            put_message(2, entry, |out| put_value(value, out));
        });
    }
}

/// Appends the field of a `Value` message.
fn put_value(value: &AttributeValue, out: &mut Vec<u8>) {
    match value {
        AttributeValue::S(text) => encoding::string::encode(1, text, out),
        AttributeValue::N(number) => encoding::string::encode(2, &number.to_string(), out),
        AttributeValue::B(bytes) => encoding::bytes::encode(3, bytes, out),
        AttributeValue::Bool(flag) => encoding::bool::encode(4, flag, out),
        AttributeValue::Null => encoding::bool::encode(5, &true, out),
        AttributeValue::M(map) => put_message(6, out, |out| put_members(map.iter(), out)),
        AttributeValue::L(list) => put_message(7, out, |out| {
            for value in list {
                put_message(1, out, |out| put_value(value, out));
            }
        }),
        AttributeValue::Ss(texts) => put_message(8, out, |out| {
            encoding::string::encode_repeated(1, texts, out)
        }),
        AttributeValue::Ns(numbers) => put_message(9, out, |out| {
            for number in numbers {
                encoding::string::encode(1, &number.to_string(), out);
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
