//! The score of a sorted set's member: a double that is never NaN, and so has a total order.

use std::cmp::Ordering;
use std::fmt;

use serde::{Deserialize, Serialize};

/// A double that is not NaN. There is no negative zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "f64", into = "f64")]
pub struct Score(f64);

impl Score {
    /// The lowest score.
    pub const MIN: Score = Score(f64::NEG_INFINITY);
    /// The highest score.
    pub const MAX: Score = Score(f64::INFINITY);

    /// The score with this value, unless it is NaN.
    pub fn new(value: f64) -> Option<Self> {
        // Adding zero turns a negative zero into a positive one.
        (!value.is_nan()).then_some(Score(value + 0.0))
    }

    /// Like [`Score::new`], but NaN becomes 0. Concurrent increments by both infinities give it.
    #[doc(hidden)]
    pub fn or_zero(value: f64) -> Self {
        Score::new(value).unwrap_or_default()
    }

    /// Parses text like `1.5`, `2e3` or `-inf`. A number that is too large for a double is invalid.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let value: f64 = str::from_utf8(text).ok()?.parse().ok()?;
        Score::new(value).filter(|_| value.is_finite() || !text.iter().any(u8::is_ascii_digit))
    }

    /// The value.
    pub fn get(self) -> f64 {
        self.0
    }
}

impl Eq for Score {}

impl Ord for Score {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.total_cmp(&other.0)
    }
}

impl PartialOrd for Score {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl TryFrom<f64> for Score {
    type Error = &'static str;

    fn try_from(value: f64) -> Result<Self, Self::Error> {
        Score::new(value).ok_or("a score that is not a number")
    }
}

impl From<Score> for f64 {
    fn from(score: Score) -> Self {
        score.0
    }
}

impl fmt::Display for Score {
    /// Shows the shortest text that parses to the same double. Very large and very small numbers
    /// get an exponent.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = self.0.abs();
        if size == 0.0 || size.is_infinite() || (1e-6..1e19).contains(&size) {
            return write!(f, "{}", self.0);
        }
        let text = format!("{:e}", self.0);
        f.write_str(&if size > 1.0 { text.replace('e', "e+") } else { text })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_shown_in_their_shortest_form() {
        let shown = |text: &str| Score::parse(text.as_bytes()).map(|it| it.to_string());
        for same in ["0", "0.1", "-3", "1700000000000", "1e+20", "1.5e-7", "inf", "-inf"] {
            assert_eq!(shown(same).as_deref(), Some(same));
        }
        assert_eq!([shown("-0"), shown("+inf")], ["0", "inf"].map(|it| Some(it.to_owned())));
        assert_eq!(["nan", "", " 1", "1e999", "x"].map(shown), [const { None }; 5]);
    }
}
