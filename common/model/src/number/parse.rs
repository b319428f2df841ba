//! Parses a [`Number`] with the grammar of Java's `BigDecimal`, which DynamoDB uses: an optional
//! sign, at least one digit with an optional decimal point, and an optional exponent.
//!
//! Whitespace, `NaN`, `Infinity` and exponents that overflow 64 bits are syntax errors. For the
//! effects of the 32-bit exponent of `BigDecimal`, see [`Error::Exponent`].

use std::str::FromStr;

use super::{DIGITS_MAX, Error, LEADING_EXPONENT_MAX, LEADING_EXPONENT_MIN, Number, POW10};

impl FromStr for Number {
    type Err = Error;

    /// Checks syntax, then magnitude, then precision, as DynamoDB does. The magnitude of a zero is
    /// that of its last written digit: `0e126` overflows, but `0.0e126` is 0.
    #[inline]
    fn from_str(text: &str) -> Result<Self, Error> {
        match Self::parse_digits(text) {
            Some(number) => Ok(number),
            None => Self::parse_decimal(text),
        }
    }
}

impl Number {
    /// The fast path for the common case: an unsigned integer that is short enough for a `u64`.
    #[inline]
    pub(crate) fn parse_digits(text: &str) -> Option<Self> {
        if !(1..=u64::MAX.ilog10() as usize).contains(&text.len()) {
            return None;
        }
        let mut mantissa = text.bytes().try_fold(0u64, |before, byte| {
            byte.is_ascii_digit()
                .then(|| before * 10 + u64::from(byte - b'0'))
        })?;
        let mut exponent = 0;
        while mantissa > 0 && mantissa.is_multiple_of(10) {
            mantissa /= 10;
            exponent += 1;
        }
        Some(Self {
            negative: false,
            mantissa: mantissa.into(),
            exponent,
        })
    }

    fn parse_decimal(text: &str) -> Result<Self, Error> {
        if text.is_empty() {
            return Err(Error::Empty);
        }
        let scan = scan(text).ok_or_else(|| Error::NotNumeric(text.to_owned()))?;
        let digits = scan.significand.digits;
        let leading = scan.exponent.saturating_add((digits - 1).max(0));
        if leading > i64::from(LEADING_EXPONENT_MAX) {
            Err(scan.out_of_range(text, Error::Overflow))
        } else if leading < i64::from(LEADING_EXPONENT_MIN) {
            Err(scan.out_of_range(text, Error::Underflow))
        } else if digits > i64::from(DIGITS_MAX) {
            Err(Error::TooManyDigits)
        } else if digits == 0 {
            Ok(Self::ZERO)
        } else {
            Ok(Self {
                negative: scan.negative,
                mantissa: scan.significand.mantissa,
                exponent: scan.exponent as i16,
            })
        }
    }
}

/// A scanned decimal, without leading and trailing zeros.
struct Scan {
    negative: bool,
    significand: Significand,
    /// The power of ten of the last significant digit.
    exponent: i64,
    /// The exponent that follows the `e`.
    written_exponent: i64,
    /// The number of digits after the decimal point.
    fraction_digits: i64,
}

impl Scan {
    /// Builds the error for an out-of-range number, and attaches the error of `BigDecimal` if that
    /// differs. `BigDecimal` has a 32-bit scale with wrapping arithmetic.
    fn out_of_range(&self, text: &str, range: Error) -> Error {
        let scale = self.fraction_digits.checked_sub(self.written_exponent);
        let scale = scale.and_then(|scale| i32::try_from(scale).ok());
        let decimal = match (i32::try_from(self.written_exponent), scale) {
            (Ok(_), Some(scale)) => {
                // A zero has one digit.
                let digits = (self.significand.digits + self.significand.zeros_pending).max(1);
                let digits = i32::try_from(digits).unwrap_or(i32::MAX);
                if digits.wrapping_sub(scale) > 0 {
                    Error::Overflow
                } else {
                    Error::Underflow
                }
            }
            _ => Error::NotNumeric(text.to_owned()),
        };
        if decimal == range {
            range
        } else {
            Error::Exponent {
                range: Box::new(range),
                decimal: Box::new(decimal),
            }
        }
    }
}

/// The significant digits scanned so far. Zeros are pending until a nonzero digit follows them.
#[derive(Default)]
struct Significand {
    /// Meaningless once `digits` is above 38.
    mantissa: u128,
    digits: i64,
    zeros_pending: i64,
}

impl Significand {
    fn push(&mut self, digit: u8) {
        if digit == 0 {
            self.zeros_pending += i64::from(self.digits > 0);
            return;
        }
        let shift = self.zeros_pending + 1;
        self.digits += shift;
        self.zeros_pending = 0;
        if self.digits <= i64::from(DIGITS_MAX) {
            self.mantissa = self.mantissa * POW10[shift as usize] + u128::from(digit);
        }
    }
}

fn scan(text: &str) -> Option<Scan> {
    let (negative, text) = match text.as_bytes()[0] {
        b'-' => (true, &text[1..]),
        b'+' => (false, &text[1..]),
        _ => (false, text),
    };
    let mut significand = Significand::default();
    let mut fraction_digits = None;
    let mut any_digit = false;
    let mut written_exponent = 0i64;
    for (at, &byte) in text.as_bytes().iter().enumerate() {
        match byte {
            b'0'..=b'9' => {
                significand.push(byte - b'0');
                any_digit = true;
                if let Some(count) = &mut fraction_digits {
                    *count += 1;
                }
            }
            b'.' if fraction_digits.is_none() => fraction_digits = Some(0),
            b'e' | b'E' => {
                // The exponent is an optional sign and digits, which is also Rust's integer syntax.
                written_exponent = text[at + 1..].parse().ok()?;
                break;
            }
            _ => return None,
        }
    }
    let fraction_digits = fraction_digits.unwrap_or(0);
    any_digit.then(|| Scan {
        negative,
        exponent: written_exponent
            .saturating_sub(fraction_digits)
            .saturating_add(significand.zeros_pending),
        significand,
        written_exponent,
        fraction_digits,
    })
}
