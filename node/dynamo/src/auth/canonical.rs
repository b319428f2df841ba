//! Builds the canonical request, from which the signature is computed.

use std::borrow::Cow;
use std::fmt::Write as _;

use http::request::Parts;
use memchr::memchr2;

/// Returns the canonical request: method, path, query, signed headers and the body's SHA-256
/// `digest`. `names` are the elements of the list `signed_headers`.
pub(super) fn request(
    parts: &Parts,
    digest: [u8; 32],
    signed_headers: &str,
    names: &[&str],
) -> String {
    let mut out = String::with_capacity(512);
    out.push_str(parts.method.as_str());
    out.push('\n');
    path(parts.uri.path(), &mut out);
    out.push('\n');
    if let Some(text) = parts.uri.query() {
        query(text, &mut out);
    }
    out.push('\n');
    for name in names {
        let start = out.len();
        out.push_str(name);
        out[start..].make_ascii_lowercase();
        out.push(':');
        header(parts, name, &mut out);
        out.push('\n');
    }
    out.push('\n');
    out.push_str(signed_headers);
    out.push('\n');
    push_hex(digest, &mut out);
    out
}

/// Appends a SHA-256 digest in hexadecimal. `hex::encode` would allocate, and append one character
/// at a time.
pub(super) fn push_hex(digest: [u8; 32], out: &mut String) {
    let mut digits = [0_u8; 64];
    // Neither call can fail: the buffer has the right length, and the digits are ASCII.
    let _ = hex::encode_to_slice(digest, &mut digits);
    out.push_str(std::str::from_utf8(&digits).unwrap_or_default());
}

/// Appends the canonical path. Segments are percent-encoded a second time, as all AWS services but
/// one require.
fn path(path: &str, out: &mut String) {
    if matches!(path, "" | "/") {
        out.push('/');
        return;
    }
    for (i, segment) in path.split('/').enumerate() {
        if i > 0 {
            out.push('/');
        }
        encode(segment.as_bytes(), out);
    }
}

/// Appends the query parameters except the signature, sorted by name and then by value.
fn query(query: &str, out: &mut String) {
    let mut pairs: Vec<(String, String)> = query_pairs(query)
        .filter(|(name, _)| name != "X-Amz-Signature")
        .map(|(name, value)| {
            let (mut n, mut v) = (String::new(), String::new());
            encode(name.as_bytes(), &mut n);
            encode(value.as_bytes(), &mut v);
            (n, v)
        })
        .collect();
    pairs.sort();
    for (i, (name, value)) in pairs.iter().enumerate() {
        if i > 0 {
            out.push('&');
        }
        out.push_str(name);
        out.push('=');
        out.push_str(value);
    }
}

/// Appends all values of a header, separated by commas, with runs of whitespace collapsed.
fn header(parts: &Parts, name: &str, out: &mut String) {
    let mut first = true;
    for value in parts.headers.get_all(name) {
        if !first {
            out.push(',');
        }
        first = false;
        // Most values are a single word of ASCII.
        if let Ok(word) = value.to_str()
            && memchr2(b' ', b'\t', word.as_bytes()).is_none()
        {
            out.push_str(word);
            continue;
        }
        let text = String::from_utf8_lossy(value.as_bytes());
        for (i, word) in text.split_ascii_whitespace().enumerate() {
            if i > 0 {
                out.push(' ');
            }
            out.push_str(word);
        }
    }
    // HTTP/2 carries the host as the authority.
    if first
        && name.eq_ignore_ascii_case("host")
        && let Some(authority) = parts.uri.authority()
    {
        out.push_str(authority.as_str());
    }
}

/// Percent-encodes all but the unreserved characters of RFC 3986.
fn encode(bytes: &[u8], out: &mut String) {
    for byte in bytes {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => {
                out.push(char::from(*byte));
            }
            // Writing to a string cannot fail.
            _ => {
                let _ = write!(out, "%{byte:02X}");
            }
        }
    }
}

/// Iterates over the decoded names and values of a query string.
pub(super) fn query_pairs(query: &str) -> impl Iterator<Item = (Cow<'_, str>, Cow<'_, str>)> {
    query
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decode(name), decode(value))
        })
}

fn decode(text: &str) -> Cow<'_, str> {
    if !text.bytes().any(|b| matches!(b, b'%' | b'+')) {
        return Cow::Borrowed(text);
    }
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut i = 0;
    while let Some(byte) = bytes.get(i) {
        let mut digits = [0];
        let escaped = *byte == b'%'
            && bytes
                .get(i + 1..i + 3)
                .is_some_and(|pair| hex::decode_to_slice(pair, &mut digits).is_ok());
        if escaped {
            out.push(digits[0]);
            i += 3;
        } else {
            out.push(if *byte == b'+' { b' ' } else { *byte });
            i += 1;
        }
    }
    Cow::Owned(String::from_utf8_lossy(&out).into_owned())
}

#[cfg(test)]
mod tests {
    use http::{HeaderValue, Request};

    use super::*;

    #[test]
    fn joins_header_values_and_collapses_their_whitespace() {
        let (mut parts, ()) = Request::new(()).into_parts();
        for value in [&b"word"[..], b"", b" a  b ", b"c\td", b"e\xff"] {
            let value = HeaderValue::from_bytes(value).unwrap();
            parts.headers.append("name", value);
        }
        let mut out = String::new();
        header(&parts, "Name", &mut out);
        assert_eq!(out, "word,,a b,c d,e\u{fffd}");
    }
}
