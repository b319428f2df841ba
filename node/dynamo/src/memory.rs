//! The memory that a request needs: an estimate for its decoded body, and charges for its response.
//!
//! The estimate is made from the JSON text before anything is decoded. The `operation` fuzz target
//! checks it against the allocator. A typed request is estimated as its JSON would be.

use bytes::Bytes;
use kv_frontend::{RequestMemory, budget};
use kv_model::json::Checked;
use kv_model::value::{AttributeValue, Item};
use memchr::memchr2;

use super::error::Error;
use super::input::Values;
use super::operations::OperationKind;
use super::{exponents, output};

/// The request's future, its headers and a small response, in bytes.
pub const REQUEST_BYTES: usize = 24 << 10;
/// The part of a response that [`REQUEST_BYTES`] covers.
const RESPONSE_BYTES_FREE: usize = 8 << 10;
/// The room for the members that follow the items of a page, in bytes.
const TAIL_BYTES: usize = 2 << 10;
/// The largest response, in bytes. JSON can be 60 times as large as the items that it shows.
const RESPONSE_BYTES_MAX: usize = 40 << 20;
/// A byte exists in the body, decoded, encoded, and in the message to the leader.
const COPIES: usize = 5;
/// A statement's parameters are also copied into the request of the operation that executes it.
const STATEMENT_COPIES: usize = 10;
/// An object becomes an `AttributeValue`, or a map with room for four members.
const OBJECT_BYTES: usize = 64;
/// An array becomes a vector with room for four elements.
const ARRAY_BYTES: usize = 192;
/// A further element or member, in a vector that is half empty or in a B-tree.
const ELEMENT_BYTES: usize = 160;
/// A placeholder or a legacy condition. It is parsed, printed as an expression and parsed again.
/// This also covers a list element that is decoded into a large structure even if it is empty.
pub const ENTRY_BYTES: usize = 1024;
/// A token of an expression or a statement, in each of its trees.
const TOKEN_BYTES: usize = 512;
/// The quotes and the separator around a string in JSON.
const PUNCTUATION_BYTES: usize = 4;
/// The copies of an encoded number.
const NUMBER_BYTES: usize = COPIES * 24;
/// The copies of a boolean or a null.
const FLAG_BYTES: usize = COPIES * 6;
/// Values that are nested more deeply are skipped without being decoded.
const DEPTH_MAX: u32 = 128;
/// Longer expressions and statements are rejected before they are parsed.
const EXPRESSION_BYTES_MAX: usize = 32 << 10;

/// What the name of a member says about the cost of its value.
#[derive(Clone, Copy, PartialEq)]
enum Member {
    Plain,
    /// Each element or member of the value costs [`ENTRY_BYTES`].
    Entries,
    Expression,
    /// The name has an escape sequence, so it may be any of the others.
    Unknown,
}

impl Member {
    fn of(name: &[u8], is_escaped: bool) -> Member {
        match name {
            _ if is_escaped => Member::Unknown,
            b"ExpressionAttributeNames"
            | b"ExpressionAttributeValues"
            | b"AttributesToGet"
            | b"AttributeUpdates"
            | b"AttributeValueList"
            | b"Expected"
            | b"KeyConditions"
            | b"QueryFilter"
            | b"ScanFilter"
            | b"GlobalSecondaryIndexUpdates"
            | b"ReplicaUpdates"
            | b"VectorIndexUpdates"
            | b"Keys"
            | b"RequestItems"
            | b"Statements"
            | b"TransactItems"
            | b"TransactStatements" => Member::Entries,
            _ if name == b"Statement" || name.ends_with(b"Expression") => Member::Expression,
            _ => Member::Plain,
        }
    }
}

/// Returns an upper bound of the memory that an operation keeps for `body`, in bytes. The body need
/// not be valid JSON.
pub fn estimate(operation: OperationKind, body: &[u8]) -> usize {
    let copies = if operation.is_partiql() {
        STATEMENT_COPIES
    } else {
        COPIES
    };
    let mut bytes = REQUEST_BYTES + copies * body.len();
    // Bit n is set if the open container at depth n holds entries. The parameters that do are never
    // nested deeply.
    let (mut entries, mut depth) = (0_u64, 0_u32);
    let bit = |depth| 1_u64.checked_shl(depth).unwrap_or(0);
    let (mut member, mut string) = (Member::Plain, (&body[..0], false));
    let mut rest = body;
    while let [byte, tail @ ..] = rest {
        rest = tail;
        match byte {
            b'"' => {
                let (text, is_escaped) = string_at(rest);
                rest = rest.get(text.len() + 1..).unwrap_or_default();
                string = (text, is_escaped);
                if matches!(member, Member::Expression | Member::Unknown) {
                    bytes += of_tokens(text);
                }
                member = Member::Plain;
            }
            b':' => member = Member::of(string.0, string.1),
            b'{' | b'[' if depth >= DEPTH_MAX => depth += 1,
            b',' if depth > DEPTH_MAX => {}
            b'{' | b'[' => {
                depth += 1;
                entries &= !bit(depth);
                if matches!(member, Member::Entries | Member::Unknown) {
                    entries |= bit(depth);
                    bytes += ENTRY_BYTES;
                }
                bytes += if *byte == b'{' {
                    OBJECT_BYTES
                } else {
                    ARRAY_BYTES
                };
                member = Member::Plain;
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' => {
                let is_entry = entries & bit(depth) != 0;
                bytes += if is_entry { ENTRY_BYTES } else { ELEMENT_BYTES };
                member = Member::Plain;
            }
            _ => {}
        }
    }
    bytes
}

/// Returns the memory of an expression's trees, in bytes.
fn of_tokens(text: &[u8]) -> usize {
    let text = text.iter().take(EXPRESSION_BYTES_MAX);
    TOKEN_BYTES * (1 + text.filter(|byte| !byte.is_ascii_alphanumeric()).count())
}

/// Returns the memory of a string member of a typed request, in bytes.
pub fn of_member(name: &str, text: &str) -> usize {
    match Member::of(name.as_bytes(), false) {
        Member::Expression => of_text(text) + of_tokens(text.as_bytes()),
        _ => of_text(text),
    }
}

/// Returns the memory of an item or a key in a typed request, in bytes.
pub fn of_item(item: &Checked<Item>) -> usize {
    of_checked(item, |item| of_members(item.iter()))
}

/// Returns the memory of the `ExpressionAttributeValues` of a typed request, in bytes.
pub fn of_values(values: &Values<'_>) -> usize {
    let all = values.0.iter();
    all.map(|(name, value)| ENTRY_BYTES + of_text(name) + of_checked(value, of_value))
        .sum()
}

fn of_checked<T>(checked: &Checked<T>, of_valid: impl Fn(&T) -> usize) -> usize {
    match &checked.0 {
        Ok(valid) => of_valid(valid),
        // An error may quote the value.
        Err(error) => of_text(&error.to_string()),
    }
}

fn of_members<'m>(members: impl Iterator<Item = (&'m String, &'m AttributeValue)>) -> usize {
    let members = members.map(|(name, value)| of_text(name) + of_value(value));
    OBJECT_BYTES + of_elements(members)
}

/// Adds up the memory of a container's elements. The container has room for the first one.
fn of_elements(elements: impl Iterator<Item = usize>) -> usize {
    let bytes: usize = elements.map(|bytes| ELEMENT_BYTES + bytes).sum();
    bytes.saturating_sub(ELEMENT_BYTES)
}

fn of_value(value: &AttributeValue) -> usize {
    let of_binary = |binary: &[u8]| COPIES * (PUNCTUATION_BYTES + binary.len().div_ceil(3) * 4);
    let content = match value {
        AttributeValue::S(text) => of_text(text),
        AttributeValue::B(binary) => of_binary(binary),
        AttributeValue::N(_) => NUMBER_BYTES,
        AttributeValue::Bool(_) | AttributeValue::Null => FLAG_BYTES,
        AttributeValue::M(members) => of_members(members.iter()),
        AttributeValue::L(all) => ARRAY_BYTES + of_elements(all.iter().map(of_value)),
        AttributeValue::Ss(all) => ARRAY_BYTES + of_elements(all.iter().map(|one| of_text(one))),
        AttributeValue::Ns(all) => ARRAY_BYTES + of_elements(all.iter().map(|_| NUMBER_BYTES)),
        AttributeValue::Bs(all) => ARRAY_BYTES + of_elements(all.iter().map(|one| of_binary(one))),
    };
    OBJECT_BYTES + COPIES * 2 * PUNCTUATION_BYTES + content
}

/// Counts escape sequences too, because the JSON of an invalid request is built for its error.
fn of_text(text: &str) -> usize {
    let escaped = text
        .bytes()
        .filter(|byte| matches!(byte, ..0x20 | b'"' | b'\\'));
    COPIES * (PUNCTUATION_BYTES + text.len() + 5 * escaped.count())
}

/// Returns the text up to the closing quote of a string, and whether it has an escape sequence.
fn string_at(text: &[u8]) -> (&[u8], bool) {
    let mut at = 0;
    while let Some(next) = text.get(at..).and_then(|rest| memchr2(b'"', b'\\', rest)) {
        if text[at + next] == b'"' {
            return (&text[..at + next], at > 0);
        }
        at += next + 2;
    }
    (text, at > 0)
}

impl From<budget::Error> for Error {
    fn from(error: budget::Error) -> Self {
        match error {
            budget::Error::Exhausted => Error::throttled(),
            budget::Error::TooLarge { .. } => Error::Validation(error.to_string()),
        }
    }
}

/// Writes items into a response and reserves memory as the response grows. After an error, it
/// writes nothing more; [`ItemWriter::finish`] returns the error.
pub struct ItemWriter<'r> {
    memory: &'r RequestMemory,
    result: Result<(), Error>,
    /// Where the first item begins.
    start: Option<usize>,
    /// The response has become too large for the plain form of its numbers.
    is_shortening: bool,
    is_json: bool,
}

impl<'r> ItemWriter<'r> {
    pub fn new(memory: &'r RequestMemory) -> Self {
        ItemWriter {
            memory,
            result: Ok(()),
            start: None,
            is_shortening: false,
            is_json: true,
        }
    }

    /// Returns a writer for a response that is not JSON.
    pub fn binary(memory: &'r RequestMemory) -> Self {
        ItemWriter {
            is_json: false,
            ..ItemWriter::new(memory)
        }
    }

    /// Grows `out` once for all of these encoded items.
    pub fn reserve<'i>(&mut self, items: impl IntoIterator<Item = &'i Bytes>, out: &mut Vec<u8>) {
        self.write(items.into_iter().map(Bytes::len).sum(), out, |_| Ok(()));
    }

    /// Appends the JSON of an encoded item.
    pub fn item(&mut self, encoded: &[u8], out: &mut Vec<u8>) {
        self.write(encoded.len(), out, |out| output::item(encoded, out));
    }

    /// Calls `write`, which appends the response for about `bytes` of stored data.
    ///
    /// The usual growth is reserved beforehand. An item whose JSON is much larger is charged right
    /// afterwards, so each thread exceeds the budget by at most one item.
    pub fn write(
        &mut self,
        bytes: usize,
        out: &mut Vec<u8>,
        write: impl FnOnce(&mut Vec<u8>) -> Result<(), Error>,
    ) {
        if self.result.is_ok() {
            self.result = self.try_write(bytes + bytes / 2 + 512, out, write);
        }
    }

    /// Appends finished JSON. Its size is known, so `out` need not shrink afterwards.
    pub fn copy(&mut self, json: &[u8], out: &mut Vec<u8>) {
        if self.result.is_ok() {
            self.result = self.try_write(json.len() + TAIL_BYTES, out, |out| {
                out.extend_from_slice(json);
                Ok(())
            });
        }
    }

    fn try_write(
        &mut self,
        room: usize,
        out: &mut Vec<u8>,
        write: impl FnOnce(&mut Vec<u8>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let memory = self.memory;
        let charge = |before: usize, after: usize| {
            let more = after.saturating_sub(before.max(RESPONSE_BYTES_FREE));
            memory.try_grow(more)
        };
        let needed = out.len() + room;
        if needed > out.capacity() {
            let capacity = needed.max(out.capacity() + out.capacity() / 2);
            charge(out.capacity(), capacity)?;
            out.reserve_exact(capacity - out.len());
        }
        let (capacity, before) = (out.capacity(), out.len());
        let start = *self.start.get_or_insert(before);
        write(out)?;
        if self.is_shortening || self.is_json && out.len() > RESPONSE_BYTES_MAX {
            exponents::shorten_json(out, if self.is_shortening { before } else { start });
            out.shrink_to(capacity);
            self.is_shortening = true;
        }
        if out.len() > RESPONSE_BYTES_MAX {
            return Err(Error::validation(
                "The response would exceed 40 MiB of JSON. Read fewer items or attributes per \
                 request.",
            ));
        }
        Ok(charge(capacity, out.capacity())?)
    }

    /// Whether an item has been left out.
    pub fn has_failed(&self) -> bool {
        self.result.is_err()
    }

    /// # Errors
    /// The first error: there was no memory, or an item could not be decoded.
    pub fn finish(self) -> Result<(), Error> {
        self.result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn structure_bytes(body: &str) -> usize {
        estimate(OperationKind::Scan, body.as_bytes()) - REQUEST_BYTES - COPIES * body.len()
    }

    #[test]
    fn punctuation_in_strings_costs_nothing() {
        assert_eq!(structure_bytes(r#"{"a":"[{,\",\\"}"#), OBJECT_BYTES);
        assert_eq!(structure_bytes(r#"{"a":"[{,\"#), OBJECT_BYTES);
    }

    #[test]
    fn an_escaped_name_does_not_lower_the_estimate() {
        for (name, value) in [
            ("AttributesToGet", r#"["a","b"]"#),
            ("Statement", r#""a,b""#),
        ] {
            let escaped = name.replacen('t', "\\u0074", 1);
            let [plain, escaped, other] = [name, &escaped, "x"]
                .map(|name| structure_bytes(&format!(r#"{{"{name}" : {value}}}"#)));
            assert!(plain == escaped && plain > other, "{name}");
        }
    }
}
