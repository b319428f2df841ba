//! Decimal numbers with up to 38 significant digits.
//!
//! A [`Number`] is always in range and normalized: the mantissa has at most 38 digits and no
//! trailing zeros, and zero has a single representation. Equality, hashing and all encodings
//! therefore depend only on the value: `1`, `1.0` and `10e-1` are the same number. Magnitudes range
//! from `1E-130` to `9.9999999999999999999999999999999999999E+125` (DynamoDB developer guide,
//! "Supported data types").

mod arithmetic;
mod format;
mod ordered;
mod parse;

use std::cmp::Ordering;

pub(crate) use format::PlainDigits;
pub use ordered::DecodeError;
pub(crate) use ordered::OrderedDigits;

/// The maximum number of significant digits.
pub const DIGITS_MAX: u32 = 38;
/// Exponent of the leading digit of the largest magnitude.
const LEADING_EXPONENT_MAX: i32 = 125;
/// Exponent of the leading digit of the smallest magnitude.
const LEADING_EXPONENT_MIN: i32 = -130;
/// The powers of ten that fit in a `u128`: `10^0` to `10^38`.
const POW10: [u128; DIGITS_MAX as usize + 1] = {
    let mut table = [1u128; DIGITS_MAX as usize + 1];
    let mut i = 1;
    while i < table.len() {
        table[i] = table[i - 1] * 10;
        i += 1;
    }
    table
};

/// A DynamoDB number, `mantissa × 10^exponent`. The mantissa has no trailing zeros, and zero is `0
/// × 10^0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Number {
    negative: bool,
    mantissa: u128,
    exponent: i16,
}

/// The reason why a string or a result is not a [`Number`]. Displays as DynamoDB's error message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("The parameter cannot be converted to a numeric value")]
    Empty,
    #[error("The parameter cannot be converted to a numeric value: {0}")]
    NotNumeric(String),
    #[error("Attempting to store more than 38 significant digits in a Number")]
    TooManyDigits,
    #[error(
        "Number overflow. Attempting to store a number with magnitude larger than supported range"
    )]
    Overflow,
    #[error(
        "Number underflow. Attempting to store a number with magnitude smaller than supported range"
    )]
    Underflow,
    /// The number is out of range, and Java's `BigDecimal` reports a different error for it because
    /// its exponent has 32 bits.
    #[error("{range}")]
    Exponent {
        range: Box<Error>,
        decimal: Box<Error>,
    },
}

impl Error {
    /// Returns the error that `BigDecimal` reports. DynamoDB uses it for the parameters and
    /// literals of PartiQL statements (recorded by paritysuite/dynamodb-conformance, October 2026).
    pub fn decimal(&self) -> &Error {
        match self {
            Self::Exponent { decimal, .. } => decimal.as_ref(),
            _ => self,
        }
    }

    /// Returns the message of DynamoDB's newer validation layer. It differs from `Display` only for
    /// an empty string.
    pub fn current_wording(&self) -> String {
        match self {
            Self::Empty => format!("{self}: "),
            _ => self.to_string(),
        }
    }
}

impl Number {
    pub const ZERO: Number = Number {
        negative: false,
        mantissa: 0,
        exponent: 0,
    };

    pub fn is_zero(&self) -> bool {
        self.mantissa == 0
    }

    /// Returns whether the number is less than zero. There is no negative zero.
    pub fn is_negative(&self) -> bool {
        self.negative
    }

    /// Returns the nearest `f32`, or an infinity if the number is out of its range.
    pub fn nearest_f32(&self) -> f32 {
        /// An `f32` represents integers below `EXACT` and powers of ten up to `POWER_MAX` exactly.
        const EXACT: u128 = 1 << 24;
        const POWER_MAX: u16 = 10;
        let power = self.exponent.unsigned_abs();
        let magnitude = if self.mantissa < EXACT && power <= POWER_MAX {
            // Both operands are exact, so the result is rounded only once.
            let (mantissa, power) = (self.mantissa as f32, 10f32.powi(i32::from(power)));
            if self.exponent < 0 {
                mantissa / power
            } else {
                mantissa * power
            }
        } else {
            let text = format!("{}e{}", self.mantissa, self.exponent);
            // Digits followed by an exponent always parse as a float.
            text.parse().unwrap_or(f32::INFINITY)
        };
        if self.negative { -magnitude } else { magnitude }
    }

    /// Returns the number's contribution to the item size by DynamoDB's rules: 1 to 21 bytes.
    pub fn size_bytes(&self) -> usize {
        size_bytes(
            self.negative,
            self.leading_exponent(),
            self.significant_digits(),
        )
    }

    /// Returns the number of significant digits, which is 0 for zero.
    fn significant_digits(&self) -> u32 {
        // The 128-bit logarithm uses division and is many times slower.
        let log = match u64::try_from(self.mantissa) {
            Ok(short) => short.checked_ilog10(),
            Err(_) => self.mantissa.checked_ilog10(),
        };
        log.map_or(0, |log| log + 1)
    }

    /// Returns the power of ten of the leading digit: 2 for 123, and -2 for 0.012.
    fn leading_exponent(&self) -> i32 {
        i32::from(self.exponent) + (self.significant_digits() as i32 - 1).max(0)
    }

    /// Strips the trailing zeros of `mantissa × 10^exponent`, and checks its range and precision.
    fn normalized(negative: bool, mut mantissa: u128, mut exponent: i32) -> Result<Self, Error> {
        if mantissa == 0 {
            return Ok(Self::ZERO);
        }
        while mantissa.is_multiple_of(10) {
            mantissa /= 10;
            exponent += 1;
        }
        let digits = mantissa.ilog10() as i32 + 1;
        let leading = exponent + digits - 1;
        if leading > LEADING_EXPONENT_MAX {
            Err(Error::Overflow)
        } else if leading < LEADING_EXPONENT_MIN {
            Err(Error::Underflow)
        } else if digits > DIGITS_MAX as i32 {
            Err(Error::TooManyDigits)
        } else {
            Ok(Self {
                negative,
                mantissa,
                exponent: exponent as i16,
            })
        }
    }

    fn cmp_magnitude(&self, other: &Self) -> Ordering {
        match (self.is_zero(), other.is_zero()) {
            (true, true) => return Ordering::Equal,
            (true, false) => return Ordering::Less,
            (false, true) => return Ordering::Greater,
            (false, false) => {}
        }
        let aligned = |n: &Self| n.mantissa * POW10[(DIGITS_MAX - n.significant_digits()) as usize];
        self.leading_exponent()
            .cmp(&other.leading_exponent())
            .then_with(|| aligned(self).cmp(&aligned(other)))
    }
}

/// Returns the size of a number in bytes, by DynamoDB's rules.
///
/// The developer guide says "approximately one byte per two significant digits, plus one". The
/// exact rule follows from the base-100 form that DynamoDB hashes (dynalite's `numToBuffer`), and
/// agrees with sizes measured at the 400 KiB limit (paritysuite's `numberByteSize`). A number has
/// one exponent byte and one byte for each of up to 20 digit pairs, aligned to the decimal point. A
/// negative number with fewer than 20 pairs also has a terminator byte. Zero takes one byte.
fn size_bytes(negative: bool, leading_exponent: i32, significant_digits: u32) -> usize {
    if significant_digits == 0 {
        return 1;
    }
    // A leading digit with an even exponent is the only digit of its pair.
    let lone_leading_digit = u32::from(leading_exponent.rem_euclid(2) == 0);
    let pairs = (significant_digits + lone_leading_digit).div_ceil(2) as usize;
    1 + pairs + usize::from(negative && pairs < 20)
}

/// Orders numbers by value.
impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self.negative, other.negative) {
            (false, true) => Ordering::Greater,
            (true, false) => Ordering::Less,
            (false, false) => self.cmp_magnitude(other),
            (true, true) => other.cmp_magnitude(self),
        }
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Implements `From` for integers of up to 64 bits, which always convert exactly.
macro_rules! from_integer {
    ($($integer:ty),*) => {$(
        impl From<$integer> for Number {
            fn from(value: $integer) -> Self {
                let value = i128::from(value);
                let (mut mantissa, mut exponent) = (value.unsigned_abs(), 0);
                while mantissa != 0 && mantissa.is_multiple_of(10) {
                    mantissa /= 10;
                    exponent += 1;
                }
                Number { negative: value < 0, mantissa, exponent }
            }
        }
    )*};
}
from_integer!(i32, u32, i64, u64);
