//! The amounts that increments add.
//!
//! Counters are exact decimals, so their sums do not depend on the order in which replicas add
//! them. Scores are doubles, as in Redis.

use std::fmt;
use std::ops::{Add, Sub};

use serde::{Deserialize, Serialize};

use super::Score;

/// The digits after the decimal point. Redis shows as many.
const PLACES: u32 = 17;
const ONE: i128 = 10_i128.pow(PLACES);

/// A decimal number with 17 places. It holds sums of more than a hundred times the range of `i64`.
///
/// Addition wraps, so the difference of two totals is right even if the totals have overflowed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Decimal(i128);

/// Parses an integer as Redis does: without a plus sign, spaces or leading zeros.
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let is_plain = matches!(text, [b'0'] | [b'1'..=b'9', ..] | [b'-', b'1'..=b'9', ..]);
    str::from_utf8(text).ok().filter(|_| is_plain)?.parse().ok()
}

impl Decimal {
    /// Parses text like `12`, `-.5` or `3.0e2`, and rounds it to 17 places. Returns `None` for
    /// other text, and for numbers that are too large.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        let (digits, exponent) = match text.split_once(['e', 'E']) {
            Some((digits, exponent)) => (digits, i64::from(exponent.parse::<i16>().ok()?)),
            None => (text, 0),
        };
        let is_negative = digits.starts_with('-');
        let digits = digits.strip_prefix(['-', '+']).unwrap_or(digits);
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let all = whole.bytes().chain(fraction.bytes());
        if all.clone().next().is_none() || !all.clone().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        // The number of digits before the last place. The digit after them decides the rounding.
        let kept = whole.len() as i64 + exponent + i64::from(PLACES);
        let mut digits = all.map(|byte| i128::from(byte - b'0'));
        let mut units: i128 = 0;
        for _ in 0..kept {
            units = units.checked_mul(10)?.checked_add(digits.next().unwrap_or(0))?;
        }
        units = units.checked_add((kept >= 0 && digits.next() >= Some(5)).into())?;
        Some(Decimal(if is_negative { -units } else { units }))
    }

    /// The sum, if it lies within the range of `i64`.
    pub fn checked_add(self, other: Decimal) -> Option<Self> {
        let range = Decimal::from(i64::MIN).0..=Decimal::from(i64::MAX).0;
        self.0.checked_add(other.0).filter(|sum| range.contains(sum)).map(Decimal)
    }
}

impl From<i64> for Decimal {
    fn from(number: i64) -> Self {
        Decimal(i128::from(number) * ONE)
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (sign, units) = (if self.0 < 0 { "-" } else { "" }, self.0.unsigned_abs());
        write!(f, "{sign}{}", units / ONE as u128)?;
        match units % ONE as u128 {
            0 => Ok(()),
            fraction => write!(f, ".{}", format!("{fraction:017}").trim_end_matches('0')),
        }
    }
}

/// The total of some increments. All amounts of one cell have the same variant, apart from zeros.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Amount {
    /// Increments of a string, or of a hash's field.
    Decimal(Decimal),
    /// Increments of a score.
    Score(Score),
}

impl Amount {
    /// No increment, of either kind.
    pub const ZERO: Amount = Amount::Decimal(Decimal(0));

    /// The amount as a decimal; 0 for a score.
    pub fn decimal(self) -> Decimal {
        match self {
            Amount::Decimal(decimal) => decimal,
            Amount::Score(_) => Decimal(0),
        }
    }

    /// The amount as a double; 0 for a decimal.
    pub fn float(self) -> f64 {
        match self {
            Amount::Decimal(_) => 0.0,
            Amount::Score(score) => score.get(),
        }
    }

    /// The amount in 128 bits, and whether it is a score.
    pub(super) fn to_bits(self) -> (u128, bool) {
        match self {
            Amount::Decimal(decimal) => (decimal.0 as u128, false),
            Amount::Score(score) => (score.get().to_bits().into(), true),
        }
    }

    /// The inverse of [`Amount::to_bits`].
    pub(super) fn from_bits(bits: u128, is_score: bool) -> Self {
        match is_score {
            true => Amount::Score(Score::or_zero(f64::from_bits(bits as u64))),
            false => Amount::Decimal(Decimal(bits as i128)),
        }
    }
}

impl Add for Amount {
    type Output = Amount;

    fn add(self, other: Amount) -> Amount {
        match (self, other) {
            (Amount::Decimal(a), Amount::Decimal(b)) => {
                Amount::Decimal(Decimal(a.0.wrapping_add(b.0)))
            }
            _ => Amount::Score(Score::or_zero(self.float() + other.float())),
        }
    }
}

impl Sub for Amount {
    type Output = Amount;

    fn sub(self, other: Amount) -> Amount {
        match (self, other) {
            (Amount::Decimal(a), Amount::Decimal(b)) => {
                Amount::Decimal(Decimal(a.0.wrapping_sub(b.0)))
            }
            _ => Amount::Score(Score::or_zero(self.float() - other.float())),
        }
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Amount::Decimal(decimal) => decimal.fmt(f),
            Amount::Score(score) => score.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn decimals_are_parsed_exactly_and_shown_without_trailing_zeros() {
        let shown = |text: &str| Decimal::parse(text.as_bytes()).map(|it| it.to_string());
        for (text, expected) in [
            ("10.50", "10.5"),
            ("5.0e3", "5000"),
            ("-.5", "-0.5"),
            ("+7.", "7"),
            ("-0", "0"),
            ("1e-17", "0.00000000000000001"),
            ("5e-18", "0.00000000000000001"),
            ("9e-19", "0"),
            ("-9223372036854775808", "-9223372036854775808"),
        ] {
            assert_eq!(shown(text).as_deref(), Some(expected), "{text}");
        }
        for invalid in ["", ".", "-", "e1", "1e", " 1", "1 ", "1.2.3", "--1", "inf", "nan", "1e22"]
        {
            assert_eq!(shown(invalid), None, "{invalid}");
        }
    }

    proptest! {
        #[test]
        fn a_difference_of_totals_survives_their_overflow(total: i128, step: i64) {
            let (total, step) = (Amount::Decimal(Decimal(total)), Amount::Decimal(step.into()));
            prop_assert_eq!(total + step - total, step);
        }

        #[test]
        fn a_decimal_is_parsed_as_it_is_shown(units in -i128::MAX..i128::MAX) {
            let decimal = Decimal(units);
            prop_assert_eq!(Decimal::parse(decimal.to_string().as_bytes()), Some(decimal));
        }
    }
}
