//! Handles input that DynamoDB accepts but a strict JSON parser rejects: a byte order mark, lone
//! surrogates, and duplicate members.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::value::MapDeserializer;
use serde_json::value::RawValue;

/// Removes a leading UTF-8 byte order mark.
pub fn strip_bom(body: &[u8]) -> &[u8] {
    body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body)
}

/// Replaces each escaped lone surrogate in `body` with `?`. Returns `None` if there is none.
///
/// In languages with UTF-16 strings, such as JavaScript, truncating a string can split an emoji and
/// leave half of it, such as `\ud83c`. UTF-8 cannot represent that. Java's encoder writes `?`, and
/// so does DynamoDB Local.
pub fn replace_lone_surrogates(body: &[u8]) -> Option<Vec<u8>> {
    let (mut out, mut copied, mut at) = (Vec::new(), 0, 0);
    while let Some(next) = body
        .get(at..)
        .and_then(|rest| rest.iter().position(|byte| *byte == b'\\'))
    {
        let escape = at + next;
        let Some(first) = code_unit(&body[escape..]) else {
            // Skip the escaped character too, which may be another backslash.
            at = escape + 2;
            continue;
        };
        at = escape + 6;
        match first {
            0xd800..=0xdbff if matches!(code_unit(&body[at..]), Some(0xdc00..=0xdfff)) => at += 6,
            0xd800..=0xdfff => {
                out.extend_from_slice(&body[copied..escape]);
                out.push(b'?');
                copied = at;
            }
            _ => {}
        }
    }
    if out.is_empty() {
        return None;
    }
    out.extend_from_slice(&body[copied..]);
    Some(out)
}

/// Parses a leading `\uXXXX` escape into a UTF-16 code unit.
fn code_unit(text: &[u8]) -> Option<u16> {
    let digits = text.strip_prefix(b"\\u")?.get(..4)?;
    let mut bytes = [0; 2];
    hex::decode_to_slice(digits, &mut bytes).ok()?;
    Some(u16::from_be_bytes(bytes))
}

/// Parses a request that has duplicate members. The last occurrence of each wins.
pub fn read_last<'b, T: Deserialize<'b>>(body: &'b [u8]) -> serde_json::Result<T> {
    let members: BTreeMap<String, &'b RawValue> = serde_json::from_slice(body)?;
    T::deserialize(MapDeserializer::new(members.into_iter()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_lone_surrogates() {
        for (sent, expected) in [
            (r#"{"a": "party \ud83c"}"#, Some(r#"{"a": "party ?"}"#)),
            (r#""\uDF89\n\uD83C""#, Some(r#""?\n?""#)),
            (r#""\ud83c\ud83c\udf89""#, Some(r#""?\ud83c\udf89""#)),
            (r#""\ud83c\udf89""#, None),
            // An escaped backslash, followed by text that looks like an escape.
            (r#""\\ud83c""#, None),
            (r#""\\\ud83c""#, Some(r#""\\?""#)),
            (r#""\ud83"#, None),
            (r#""\"#, None),
            ("{}", None),
        ] {
            let found = replace_lone_surrogates(sent.as_bytes());
            assert_eq!(found.as_deref(), expected.map(str::as_bytes), "{sent}");
        }
    }
}
