//! A quantity as Go holds it: digits and a power of ten, as they were written.
//!
//! Expressions can tell that from its value: `1Gi` is an integer to them, `1.5Gi` and `1000m` are none. And to them `20E` isn't capped.
//! Source: apimachinery `pkg/api/resource/{quantity,amount}.go`.

use std::cmp::Ordering;
use std::str::FromStr;

use super::{Format, MAX, QuantityError, Spelling};

/// So many digits fit into 128 bits.
const DIGITS_MAX: usize = 38;

/// `digits` × 10^`power`. Equality and order are those of the value.
#[derive(Debug, Clone, Copy)]
pub struct Decimal {
    digits: i128,
    power: i32,
    /// Go has it in 64 bits. Once it hasn't, it never has again.
    is_small: bool,
}

impl Decimal {
    /// Go's `AsInt64`.
    #[must_use]
    pub fn as_integer(self) -> Option<i64> {
        self.digits_at(0).filter(|_| self.is_small && self.power >= 0)?.try_into().ok()
    }

    /// Go's `AsApproximateFloat64`.
    #[must_use]
    pub fn as_float(self) -> f64 {
        self.digits as f64 * 10_f64.powi(self.power)
    }

    /// -1, 0 or 1.
    #[must_use]
    pub fn sign(self) -> i64 {
        self.digits.cmp(&0) as i64
    }

    /// The sum; `None` if it has more than 38 digits, which Go would keep.
    #[must_use]
    pub fn checked_add(self, other: Self) -> Option<Self> {
        let are_small = self.is_small && other.is_small;
        if are_small && (self.digits == 0 || other.digits == 0) {
            return Some(if other.digits == 0 { self } else { other });
        }
        let power = self.power.min(other.power);
        let (one, other) = (self.digits_at(power)?, other.digits_at(power)?);
        let digits = one.checked_add(other)?;
        let is_small = are_small && [one, other, digits].into_iter().all(|number| i64::try_from(number).is_ok());
        Some(Self { digits, power, is_small })
    }

    /// The difference, likewise.
    #[must_use]
    pub fn checked_sub(self, other: Self) -> Option<Self> {
        self.checked_add(Self { digits: other.digits.checked_neg()?, ..other })
    }

    /// The digits for a power that is no larger, if they fit.
    fn digits_at(self, power: i32) -> Option<i128> {
        if self.digits == 0 {
            return Some(0);
        }
        self.digits.checked_mul(10_i128.checked_pow(self.power.checked_sub(power)?.try_into().ok()?)?)
    }
}

impl From<i64> for Decimal {
    fn from(whole: i64) -> Self {
        Self { digits: whole.into(), power: 0, is_small: true }
    }
}

impl FromStr for Decimal {
    type Err = QuantityError;

    fn from_str(text: &str) -> Result<Self, QuantityError> {
        let it = Spelling::of(text)?;
        let (is_small, nanos) = (it.is_small(), it.nanos());
        let (digits, power) = if is_small || nanos == MAX && it.format != Format::BinarySi {
            let mut all = it.whole.bytes().chain(it.fraction.bytes()).skip_while(|digit| *digit == b'0');
            let digits = all.by_ref().take(DIGITS_MAX).fold(0, |sum, digit| sum * 10 + i128::from(digit - b'0'));
            let count = |digits: usize| i32::try_from(digits).unwrap_or(i32::MAX / 2);
            (digits << it.bits, it.exponent - count(it.fraction.len()) + count(all.count()))
        } else {
            (nanos, -9)
        };
        Ok(Self { digits: if it.is_negative { -digits } else { digits }, power, is_small })
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        let power = self.power.min(other.power);
        match (self.digits_at(power), other.digits_at(power)) {
            (Some(one), Some(other)) => one.cmp(&other),
            // What doesn't fit is further from zero.
            (None, _) => self.digits.cmp(&0),
            (_, None) => 0.cmp(&other.digits),
        }
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Decimal {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Decimal {}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Decimal {
        text.parse().expect(text)
    }

    #[test]
    fn it_is_an_integer_by_how_it_was_written() {
        let whole = ["1Gi", "1.5k", "-Mi", "9e18"].map(|text| read(text).as_integer());
        assert_eq!(whole, [1 << 30, 1500, 0, 9_000_000_000_000_000_000].map(Some));
        assert_eq!(["1.5Gi", "1000m", "1.0", "1Pi", "10e18"].map(|text| read(text).as_integer()), [None; 5]);
        assert_eq!(read("1.5Gi"), read("1536Mi"));
    }

    #[test]
    fn no_power_upsets_the_order() {
        let long = "9".repeat(60);
        let rising =
            ["-1e200", "-1n", "0e99", "1e-200", "1", "99Ei", "10E", "1e59", &long, "1e60", "1e2000000000"].map(read);
        for (at, one) in rising.iter().enumerate() {
            assert!(rising.iter().enumerate().all(|(place, other)| one.cmp(other) == at.cmp(&place)), "{one:?}");
        }
        assert_eq!(read("1e200").checked_add(1.into()), None);
    }
}
