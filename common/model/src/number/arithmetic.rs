//! Exact addition and subtraction. A result that would need rounding is an error.

use std::ops::Neg;

use super::{Error, Number, POW10};

impl Neg for Number {
    type Output = Self;

    fn neg(self) -> Self {
        Self {
            negative: !self.negative && !self.is_zero(),
            ..self
        }
    }
}

impl Number {
    /// Returns the exact sum.
    ///
    /// # Errors
    /// Returns [`Error::Overflow`] if the sum is too large or needs more than 38 digits. DynamoDB
    /// also reports an overflow for `1e50 + 1`. Returns [`Error::Underflow`] if the sum is too
    /// close to zero.
    pub fn checked_add(self, other: Self) -> Result<Self, Error> {
        let (high, low) = if self.exponent >= other.exponent {
            (self, other)
        } else {
            (other, self)
        };
        if low.is_zero() {
            return Ok(high);
        }
        if high.is_zero() {
            return Ok(low);
        }
        // If the exponents differ, the sum ends in the last digit of `low`, which is nonzero, so
        // all its digits are significant. A value that overflows 128 bits (3.4 × 10^38) is still at
        // least 2.4 × 10^38 after subtracting `low` (< 10^38), so it has at least 39 digits.
        let shift = i32::from(high.exponent) - i32::from(low.exponent);
        let aligned = POW10
            .get(shift as usize)
            .and_then(|power| high.mantissa.checked_mul(*power))
            .ok_or(Error::Overflow)?;
        let (negative, mantissa) = if high.negative == low.negative {
            let sum = aligned.checked_add(low.mantissa).ok_or(Error::Overflow)?;
            (high.negative, sum)
        } else if aligned >= low.mantissa {
            (high.negative, aligned - low.mantissa)
        } else {
            (low.negative, low.mantissa - aligned)
        };
        Self::normalized(negative, mantissa, i32::from(low.exponent)).map_err(|error| match error {
            Error::TooManyDigits => Error::Overflow,
            other => other,
        })
    }

    /// Returns the exact difference. Fails like [`Self::checked_add`].
    pub fn checked_sub(self, other: Self) -> Result<Self, Error> {
        self.checked_add(-other)
    }
}
