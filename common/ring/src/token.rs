//! Tokens: positions on a circle of size 2^128.
//!
//! A token is the MD5 hash of an encoded partition key, read as big-endian (Dynamo, SOSP 2007,
//! §4.2), so keys of any shape spread evenly over the circle. MD5 is used for its distribution, not
//! for security. The mapping is part of the disk format and must never change.

use std::fmt;
use std::str::FromStr;

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

/// The circumference of the circle, 2^128, as a float: arcs are measured as fractions of it.
const CIRCLE: f64 = 340_282_366_920_938_463_463_374_607_431_768_211_456.0;

/// A domain separator, so that a table ID and a partition key with the same bytes hash differently.
const TABLE_DOMAIN: &[u8] = b"ringkv table\0";

/// A position on the circle. It is displayed and serialized as 32 hexadecimal digits.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(into = "String", try_from = "String")]
pub struct Token(pub u128);

impl Token {
    /// The first position on the circle.
    pub const MIN: Self = Self(0);
    /// The last position before the circle wraps around.
    pub const MAX: Self = Self(u128::MAX);

    /// Returns the token of an encoded partition key: its MD5 hash, read as big-endian.
    #[must_use]
    pub fn of(encoded_partition_key: &[u8]) -> Self {
        Self(u128::from_be_bytes(
            Md5::digest(encoded_partition_key).into(),
        ))
    }

    /// Returns the start tokens of `count` ranges of equal size, in order. The first is 0. The
    /// result is empty if `count` is 0.
    #[must_use]
    pub fn evenly_spaced(count: u32) -> Vec<Self> {
        if count == 0 {
            return Vec::new();
        }
        // 2^128 overflows, so divide 2^128 − 1 and add the missing 1 to the remainder. The starts
        // are then floor(i · 2^128 / count).
        let divisor = u128::from(count);
        let (quotient, remainder) = (u128::MAX / divisor, u128::MAX % divisor + 1);
        (0..divisor)
            .map(|i| Self(i * quotient + i * remainder / divisor))
            .collect()
    }

    /// Returns the length of the clockwise arc `(from, self]` as a fraction of the circle, or 1 if
    /// the tokens are equal.
    #[must_use]
    pub fn fraction_since(self, from: Self) -> f64 {
        match self.0.wrapping_sub(from.0) {
            0 => 1.0,
            distance => to_f64(distance) / CIRCLE,
        }
    }

    /// Returns this token moved clockwise by a fraction of the circle. The fraction is clamped to
    /// `[0, 1)`.
    #[must_use]
    pub fn advanced_by(self, fraction: f64) -> Self {
        Self(self.0.wrapping_add(to_distance(fraction)))
    }

    /// Returns this token moved counterclockwise by a fraction of the circle. The fraction is
    /// clamped to `[0, 1)`.
    #[must_use]
    pub fn moved_back_by(self, fraction: f64) -> Self {
        Self(self.0.wrapping_sub(to_distance(fraction)))
    }
}

/// Returns a partition's initial placement token: its start token, rotated by a hash of the table
/// ID. The rotation keeps tables whose partitions start at the same tokens from using the same
/// nodes.
#[must_use]
pub fn initial_placement_token(start: Token, table_id: u64) -> Token {
    let mut hash = Md5::new();
    hash.update(TABLE_DOMAIN);
    hash.update(table_id.to_be_bytes());
    Token(
        start
            .0
            .wrapping_add(u128::from_be_bytes(hash.finalize().into())),
    )
}

#[expect(clippy::cast_precision_loss, reason = "fractions need 53 bits")]
fn to_f64(distance: u128) -> f64 {
    distance as f64
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "float casts saturate"
)]
fn to_distance(fraction: f64) -> u128 {
    (fraction * CIRCLE) as u128
}

/// The error from parsing or deserializing an invalid [`Token`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a token must be 32 hexadecimal digits")]
pub struct ParseTokenError;

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for Token {
    type Err = ParseTokenError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // `from_str_radix` alone would also accept a sign and fewer digits.
        if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(ParseTokenError);
        }
        u128::from_str_radix(text, 16)
            .map(Self)
            .map_err(|_| ParseTokenError)
    }
}

impl From<Token> for String {
    fn from(token: Token) -> Self {
        token.to_string()
    }
}

impl TryFrom<String> for Token {
    type Error = ParseTokenError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These values are frozen, because data on disk is ordered by them.
    #[test]
    fn values_never_change() {
        assert_eq!(
            Token::of(b"").to_string(),
            "d41d8cd98f00b204e9800998ecf8427e"
        );
        assert_eq!(
            Token::of(b"abc").to_string(),
            "900150983cd24fb0d6963f7d28e17f72"
        );
        assert_eq!(
            initial_placement_token(Token(0), 1).to_string(),
            "c4b2472f5b090dbbe53f377cef10703a"
        );
        assert_eq!(
            initial_placement_token(Token(5), 1).0,
            initial_placement_token(Token(0), 1).0.wrapping_add(5)
        );
    }

    #[test]
    fn evenly_spaced_starts_are_exact() {
        assert!(Token::evenly_spaced(0).is_empty());
        assert_eq!(Token::evenly_spaced(1), [Token(0)]);
        assert_eq!(
            Token::evenly_spaced(4),
            [0, 1 << 126, 1 << 127, 3 << 126].map(Token)
        );
        assert_eq!(Token::evenly_spaced(3)[1], Token(u128::MAX / 3));
        let many = Token::evenly_spaced(1000);
        let gaps: Vec<u128> = many.windows(2).map(|pair| pair[1].0 - pair[0].0).collect();
        assert!(gaps.iter().max().unwrap() - gaps.iter().min().unwrap() <= 1);
        assert_eq!(many[999].0.wrapping_add(*gaps.iter().max().unwrap()), 0);
    }

    #[test]
    fn rejects_malformed_text() {
        for token in [Token(0), Token(255), Token::MAX] {
            assert_eq!(token.to_string().parse(), Ok(token));
        }
        for bad in [
            "",
            "0",
            "+000000000000000000000000000000f",
            "g0000000000000000000000000000000",
            "000000000000000000000000000000000",
        ] {
            assert_eq!(bad.parse::<Token>(), Err(ParseTokenError), "{bad:?}");
        }
    }

    #[test]
    fn fractions_go_clockwise() {
        assert_eq!(Token(0).fraction_since(Token(0)), 1.0);
        assert_eq!(Token(1 << 127).fraction_since(Token(0)), 0.5);
        assert_eq!(Token(0).fraction_since(Token(1 << 126)), 0.75);
        assert_eq!(Token(1 << 127).advanced_by(0.5), Token(0));
    }
}
