//! Estimates the memory of a request message before it is decoded.
//!
//! Two bytes of protobuf can become hundreds of bytes, so the estimate walks the message with the
//! descriptors of `kv.proto`. It covers the decoded message and the typed request that is made
//! from it. The operation then makes its own estimate.

use std::collections::HashMap;
use std::sync::LazyLock;

use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FileDescriptorSet};

use kv_dynamo::Error;

/// The buffers of tonic's decoder and encoder, in bytes.
const CALL_BYTES: usize = 24 << 10;
/// An attribute value or a container of values, with its typed form.
const VALUE_BYTES: usize = 160;
/// Any other message, in a vector that is half empty, with its typed form.
const MESSAGE_BYTES: usize = 640;
/// The root of a B-tree, which the first entry of a map allocates.
const MAP_BYTES: usize = 1024;
/// A string or a binary, without its content.
const STRING_BYTES: usize = 128;
/// The limit of prost's decoder.
const DEPTH_MAX: usize = 100;

/// A message type. Its fields are listed by number.
#[derive(Debug, Default)]
struct Shape {
    bytes: usize,
    is_map_entry: bool,
    fields: Vec<(u32, Field)>,
}

#[derive(Clone, Copy, Debug)]
enum Field {
    /// An index into `Schema::shapes`.
    Message(usize),
    Other,
}

#[derive(Debug, Default)]
struct Schema {
    shapes: Vec<Shape>,
    /// The index of each method's request.
    requests: HashMap<String, usize>,
}

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let files = FileDescriptorSet::decode(kv_proto::kv::DESCRIPTORS);
    let file = files
        .expect("the build script wrote the descriptors")
        .file
        .remove(0);
    let mut messages: Vec<(String, &DescriptorProto)> = Vec::new();
    for message in &file.message_type {
        let name = format!(".{}.{}", file.package(), message.name());
        let nested = message.nested_type.iter();
        messages.extend(nested.map(|entry| (format!("{name}.{}", entry.name()), entry)));
        messages.push((name, message));
    }
    let index_of = |wanted: &str| {
        let index = messages.iter().position(|(name, _)| name == wanted);
        index.expect("kv.proto imports nothing, and nests only map entries")
    };
    let shapes = messages.iter().map(|(_, message)| {
        let fields = message.field.iter().map(|field| {
            let kind = match field.r#type() {
                Type::Message => Field::Message(index_of(field.type_name())),
                _ => Field::Other,
            };
            (field.number().cast_unsigned(), kind)
        });
        let is_map_entry = message
            .options
            .as_ref()
            .is_some_and(|options| options.map_entry());
        let is_value = matches!(
            message.name(),
            "Value" | "Item" | "List" | "Strings" | "Binaries"
        );
        Shape {
            bytes: if is_value || is_map_entry {
                VALUE_BYTES
            } else {
                MESSAGE_BYTES
            },
            is_map_entry,
            fields: fields.collect(),
        }
    });
    let methods = file.service.iter().flat_map(|service| &service.method);
    Schema {
        shapes: shapes.collect(),
        requests: methods
            .map(|method| (method.name().to_owned(), index_of(method.input_type())))
            .collect(),
    }
});

/// Returns an upper bound of the memory for a call of `method`, such as `Get`, in bytes.
///
/// # Errors
/// [`Error::UnknownOperation`], or [`Error::Serialization`] if `message` is not valid protobuf.
pub(super) fn estimate(method: &str, message: &[u8]) -> Result<usize, Error> {
    let request = SCHEMA.requests.get(method).ok_or(Error::UnknownOperation)?;
    let fields = fields_bytes(&SCHEMA.shapes[*request], message, DEPTH_MAX);
    let fields = fields.ok_or(Error::Serialization(Some(
        "The message is not valid protobuf, or it is nested too deeply.",
    )))?;
    // The message as it arrived, and its copy in the decoder.
    Ok(CALL_BYTES + 2 * message.len() + fields)
}

fn fields_bytes(shape: &Shape, mut message: &[u8], depth_left: usize) -> Option<usize> {
    let (mut bytes, mut previous) = (0, 0);
    while !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message).ok()?;
        let length = match wire_type {
            WireType::Varint => decode_varint(&mut message).map(|_| 0).ok()?,
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            WireType::LengthDelimited => usize::try_from(decode_varint(&mut message).ok()?).ok()?,
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        let content;
        (content, message) = message.split_at_checked(length)?;
        let field = shape.fields.iter().find(|(known, _)| *known == number);
        bytes += match field.map(|(_, field)| *field) {
            Some(Field::Message(index)) => {
                let inner = &SCHEMA.shapes[index];
                let starts_map = inner.is_map_entry && number != previous;
                let fields = fields_bytes(inner, content, depth_left.checked_sub(1)?)?;
                inner.bytes + usize::from(starts_map) * MAP_BYTES + fields
            }
            // A string or a binary, and its copies in the typed request or in an error message.
            Some(Field::Other) if wire_type == WireType::LengthDelimited => {
                STRING_BYTES + 3 * length
            }
            Some(Field::Other) | None => 0,
        };
        previous = number;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use kv_proto::kv::TransactWrite;

    use super::*;

    #[test]
    fn empty_messages_count_by_their_decoded_size() {
        let estimated = estimate("TransactWrite", &b"\x0a\x00".repeat(1000)).unwrap();
        assert!(
            estimated > 2 * 1000 * size_of::<TransactWrite>(),
            "{estimated}"
        );
    }

    #[test]
    fn malformed_messages_are_rejected() {
        for message in [&b"\x0a\x05a"[..], b"\x0b", b"\x80"] {
            assert!(estimate("Get", message).is_err(), "{message:?}");
        }
        assert_eq!(estimate("Other", b""), Err(Error::UnknownOperation));
    }
}
