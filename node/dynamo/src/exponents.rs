//! Shortens the numbers in a response that would otherwise be too large.
//!
//! DynamoDB writes every digit of a number, so `9e125` takes 126 bytes in a response and 2 in an
//! item. SDKs parse both forms, and they have the same value.

use memchr::memmem::Finder;

/// A number with at most this many leading or trailing zeros stays as it is.
const ZEROS_MAX: usize = 12;

/// Returns a number with an exponent in place of its leading or trailing zeros, or `None` if that
/// saves little. `plain` has no exponent.
pub fn shortened(plain: &str) -> Option<String> {
    let unsigned = plain.trim_start_matches('-');
    let sign = &plain[..plain.len() - unsigned.len()];
    let (digits, exponent) = match unsigned.strip_prefix("0.") {
        Some(fraction) => (fraction.trim_start_matches('0'), -(fraction.len() as i64)),
        None => {
            let digits = unsigned.trim_end_matches('0');
            (digits, (unsigned.len() - digits.len()) as i64)
        }
    };
    (unsigned.len() > digits.len() + ZEROS_MAX).then(|| format!("{sign}{digits}e{exponent}"))
}

/// Shortens the numbers of the items in `out[start..]`, which is JSON without white space.
pub fn shorten_json(out: &mut Vec<u8>, start: usize) {
    // A quote in a string is escaped, so this text is always the start of a member.
    let member = Finder::new(br#"{"N"#);
    let (mut read, mut written) = (start, start);
    while let Some(found) = member.find(&out[read..]) {
        let mut at = read + found + member.needle().len();
        let mut before_number: &[u8] = match out[at..] {
            [b'S', ..] => br#"S":[""#,
            _ => br#"":""#,
        };
        while out[at..].starts_with(before_number) {
            let first = at + before_number.len();
            let digits = out[first..].iter().take_while(|byte| **byte != b'"');
            at = first + digits.count();
            let short = str::from_utf8(&out[first..at]).ok().and_then(shortened);
            if let Some(short) = short {
                out.copy_within(read..first, written);
                written += first - read;
                out[written..written + short.len()].copy_from_slice(short.as_bytes());
                (read, written) = (at, written + short.len());
            }
            before_number = br#"",""#;
        }
        out.copy_within(read..at, written);
        (read, written) = (at, written + at - read);
    }
    out.drain(written..read);
}

#[cfg(test)]
mod tests {
    use kv_model::json::{Checked, write_item};
    use kv_model::value::Item;

    use super::*;

    #[test]
    fn an_item_keeps_its_value() {
        let parse = |json: &[u8]| serde_json::from_slice::<Checked<Item>>(json).unwrap();
        let zeros = "0".repeat(50);
        let sent = format!(
            r#"{{"N": {{"L": [{{"N": "9e125"}}, {{"N": "-12e-129"}}, {{"N": "1.5"}}, {{"N": "0"}}]}},
            "NS": {{"NS": ["1e100", "7", "-25e60"]}}, "s": {{"S": "{{\"N\":\"1{zeros}\"}}"}},
            "t": {{"M": {{"NS": {{"SS": ["1{zeros}"]}}}}}}}}"#
        );
        let item = parse(sent.as_bytes()).into_result().unwrap();
        let mut out = b"[".to_vec();
        write_item(&item, &mut out);
        shorten_json(&mut out, 1);
        assert_eq!(parse(&out[1..]).into_result().unwrap(), item);
        let text = String::from_utf8(out).unwrap();
        assert!(text.contains("9e125") && text.contains("-12e-129") && text.contains("-25e60"));
        assert_eq!(text.matches(&zeros).count(), 2);
    }
}
