//! Parses quantities and durations as Kubernetes does.

use std::time::Duration;

/// The syntax of a quantity that is not negative, for a schema.
pub const QUANTITY: &str =
    "^[+]?([0-9]+[.]?[0-9]*|[.][0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][-+]?[0-9]{1,2})?$";
/// The syntax that [`duration`] accepts.
pub(crate) const DURATION: &str = "0|(([0-9]+[.]?[0-9]*|[.][0-9]+)(ns|us|ms|s|m|h))+";

fn is_numeric(one: char) -> bool {
    one.is_ascii_digit() || one == '.'
}

/// Returns the approximate value of a quantity such as `500m`, `1.5Gi` or `1e9`.
pub fn quantity(text: &str) -> Option<f64> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let suffix = unsigned.trim_start_matches(is_numeric);
    let number = &text[..text.len() - suffix.len()];
    let power = |all: &[&str], first: i32| {
        let found = (first..).zip(all).find(|(_, one)| **one == suffix);
        found.map(|(power, _)| power)
    };
    if let Some(power) = power(&["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"], 1) {
        return Some(number.parse::<f64>().ok()? * 1024_f64.powi(power));
    }
    let exponent = match power(&["n", "u", "m", "", "k", "M", "G", "T", "P", "E"], -3) {
        Some(power) => 3 * power,
        None => suffix.strip_prefix(['e', 'E'])?.parse().ok()?,
    };
    // Parsing rounds only once, so that `100m` and `0.1` are equal.
    format!("{number}e{exponent}").parse().ok()
}

/// Returns a quantity as a number of bytes, rounded up.
pub fn bytes(text: &str) -> Option<u64> {
    let bytes = quantity(text).filter(|bytes| (0.0..=i64::MAX as f64).contains(bytes))?;
    Some(bytes.ceil() as u64)
}

/// Parses a duration such as `30s`, `1.5h` or `1h30m`.
pub fn duration(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let (mut total, mut rest) = (None, text);
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(|one| !is_numeric(one))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let nanoseconds: f64 = match unit {
            "ns" => 1.0,
            "us" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3600e9,
            _ => return None,
        };
        let part = (number.parse::<f64>().ok()? * nanoseconds).round() as u64;
        (total, rest) = (Some(part.saturating_add(total.unwrap_or(0))), tail);
    }
    total.map(Duration::from_nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_quantities_of_kubernetes() {
        let syntax = regex_lite::Regex::new(QUANTITY).expect("a pattern");
        for (text, expected) in [
            ("2", 2.0),
            ("0.5", 0.5),
            ("100m", 0.1),
            ("250000u", 0.25),
            (".5Ki", 512.0),
            ("+1.5G", 1.5e9),
            ("1E", 1e18),
            ("12e3", 12e3),
            ("1E+3", 1e3),
            ("5e-1", 0.5),
        ] {
            assert_eq!(quantity(text), Some(expected), "{text}");
            assert!(syntax.is_match(text), "{text}");
        }
        for text in ["", "1GB", "1K", "Gi", "1.2.3", ".", "1e", "1 Gi", "inf"] {
            assert_eq!(quantity(text), None, "{text}");
            assert!(!syntax.is_match(text), "{text}");
        }
    }

    #[test]
    fn a_fraction_of_a_byte_is_rounded_up() {
        // Kubernetes stores the first quantity as the second.
        assert_eq!(
            ["1.1Gi", "1181116006400m", "-1", "9Ei"].map(bytes),
            [Some(1_181_116_007), Some(1_181_116_007), None, None]
        );
    }

    #[test]
    fn parses_the_durations_of_kubernetes() {
        let syntax = crate::check::matches(DURATION);
        for (text, milliseconds) in [
            ("0", Some(0)),
            ("20ms", Some(20)),
            ("1h30m", Some(5_400_000)),
            ("1.5h", Some(5_400_000)),
            ("2160h0m0s", Some(7_776_000_000)),
            ("", None),
            ("5", None),
            ("m", None),
            ("1d", None),
            ("-1s", None),
            ("1h 30m", None),
            ("1h30", None),
        ] {
            let expected = milliseconds.map(Duration::from_millis);
            assert_eq!(duration(text), expected, "{text}");
            assert_eq!(syntax.accepts(text), expected.is_some(), "{text}");
        }
    }
}
