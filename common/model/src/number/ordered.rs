//! The order-preserving encoding of a [`Number`]: comparing bytes gives the numeric order.
//!
//! ```text
//! zero      02
//! positive  03 | leading exponent + 130 (one byte) | digits
//! negative  01 | the bitwise complement of the positive number's exponent and digits
//! digits    1 to 19 base-100 pairs, most significant first: 2 × pair + 1, or 2 × pair if last
//! ```
//! The even last byte terminates the number. An encoding therefore needs no length, is never a
//! prefix of another, and sorts before a longer one with the same leading digits. SQLite4's key
//! encoding uses the same scheme. An encoding has at most 21 bytes. Each number has exactly one
//! encoding, and the decoder rejects all others.

use super::{DIGITS_MAX, LEADING_EXPONENT_MIN, Number, POW10, PlainDigits};

const NEGATIVE: u8 = 0x01;
const ZERO: u8 = 0x02;
const POSITIVE: u8 = 0x03;
const PAIRS_MAX: usize = DIGITS_MAX as usize / 2;
const TYPICAL_BYTES: usize = 8;

/// The reason why bytes are not a valid encoded number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("an encoded number is truncated")]
    Truncated,
    #[error("an encoded number has the unknown sign byte {0:#04x}")]
    Sign(u8),
    #[error("an encoded number has digits that are not in canonical form")]
    Digits,
}

impl Number {
    /// Appends the order-preserving encoding, 1 to 21 bytes.
    pub fn encode_ordered(&self, out: &mut Vec<u8>) {
        if self.is_zero() {
            out.push(ZERO);
            return;
        }
        let mask = if self.negative { 0xff } else { 0x00 };
        let digits = self.significant_digits();
        let leading_exponent = i32::from(self.exponent) + digits as i32 - 1;
        let (first, pairs) = (out.len() + 2, digits.div_ceil(2) as usize);
        // Most numbers fit in one fixed-size store. A variable-size fill needs a function call.
        if pairs <= TYPICAL_BYTES - 2 && out.capacity() - out.len() >= TYPICAL_BYTES {
            out.extend_from_slice(&[0; TYPICAL_BYTES]);
            out.truncate(first + pairs);
        } else {
            out.resize(first + pairs, 0)
        }
        out[first - 2] = if self.negative { NEGATIVE } else { POSITIVE };
        out[first - 1] = (leading_exponent - LEADING_EXPONENT_MIN) as u8 ^ mask;
        // Pad an odd number of digits with a zero. This cannot overflow, because 38 is even.
        let mut rest = self.mantissa * POW10[digits as usize % 2];
        let mut continuation = 0;
        for byte in out[first..].iter_mut().rev() {
            // 128-bit division is an order of magnitude slower.
            let pair;
            (rest, pair) = match u64::try_from(rest) {
                Ok(short) => ((short / 100).into(), (short % 100) as u8),
                Err(_) => (rest / 100, (rest % 100) as u8),
            };
            *byte = (2 * pair + continuation) ^ mask;
            continuation = 1;
        }
    }

    /// Decodes a number from the start of `bytes`. Returns it and the remaining bytes.
    pub fn decode_ordered(bytes: &[u8]) -> Result<(Self, &[u8]), DecodeError> {
        let (digits, rest) = OrderedDigits::read(bytes)?;
        Ok((digits.number(), rest))
    }
}

/// An encoded number that has been validated but not decoded. Zero has no pairs.
#[derive(Clone, Copy)]
pub(crate) struct OrderedDigits<'a> {
    negative: bool,
    leading_exponent: i32,
    /// The digit pairs, still encoded.
    pairs: &'a [u8],
}

impl<'a> OrderedDigits<'a> {
    /// Validates a number at the start of `bytes`. Returns it and the remaining bytes.
    pub(crate) fn read(bytes: &'a [u8]) -> Result<(Self, &'a [u8]), DecodeError> {
        let (&sign, bytes) = bytes.split_first().ok_or(DecodeError::Truncated)?;
        let negative = match sign {
            ZERO => {
                let zero = Self {
                    negative: false,
                    leading_exponent: 0,
                    pairs: &[],
                };
                return Ok((zero, bytes));
            }
            NEGATIVE => true,
            POSITIVE => false,
            other => return Err(DecodeError::Sign(other)),
        };
        let mask = if negative { 0xff } else { 0x00 };
        let (&exponent, bytes) = bytes.split_first().ok_or(DecodeError::Truncated)?;
        let window = &bytes[..bytes.len().min(PAIRS_MAX)];
        let Some(last) = window.iter().position(|byte| (byte ^ mask) % 2 == 0) else {
            return Err(if window.len() < PAIRS_MAX {
                DecodeError::Truncated
            } else {
                DecodeError::Digits
            });
        };
        let (pairs, rest) = bytes.split_at(last + 1);
        let digits = Self {
            negative,
            leading_exponent: i32::from(exponent ^ mask) + LEADING_EXPONENT_MIN,
            pairs,
        };
        let canonical = pairs.iter().all(|byte| (byte ^ mask) / 2 < 100)
            && (pairs[0] ^ mask) / 2 >= 10
            && (pairs[last] ^ mask) / 2 != 0;
        if canonical {
            Ok((digits, rest))
        } else {
            Err(DecodeError::Digits)
        }
    }

    pub(crate) fn number(&self) -> Number {
        let mut mantissa = self
            .decimal_pairs()
            .fold(0u128, |value, pair| value * 100 + u128::from(pair));
        let digits = self.significant_digits();
        if digits == 0 {
            return Number::ZERO;
        }
        if digits % 2 == 1 {
            mantissa /= 10;
        }
        Number {
            negative: self.negative,
            mantissa,
            exponent: (self.leading_exponent + 1 - digits as i32) as i16,
        }
    }

    /// Returns the digits for printing, without constructing a [`Number`].
    pub(crate) fn plain(&self) -> PlainDigits {
        PlainDigits::fill(self.negative, self.leading_exponent, |buffer| {
            for (chunk, pair) in buffer.chunks_exact_mut(2).zip(self.decimal_pairs()) {
                chunk[0] = b'0' + pair / 10;
                chunk[1] = b'0' + pair % 10;
            }
            self.significant_digits().max(1)
        })
    }

    /// Returns the size of the number in bytes, by DynamoDB's rules.
    pub(crate) fn size_bytes(&self) -> usize {
        super::size_bytes(
            self.negative,
            self.leading_exponent,
            self.significant_digits() as u32,
        )
    }

    /// Returns the digit pairs as values from 0 to 99, most significant first.
    fn decimal_pairs(&self) -> impl Iterator<Item = u8> + '_ {
        let mask = if self.negative { 0xff } else { 0x00 };
        self.pairs.iter().map(move |byte| (byte ^ mask) / 2)
    }

    /// Returns the number of significant digits, which is 0 for zero.
    fn significant_digits(&self) -> usize {
        match self.decimal_pairs().last() {
            Some(last) => 2 * self.pairs.len() - usize::from(last.is_multiple_of(10)),
            None => 0,
        }
    }
}
