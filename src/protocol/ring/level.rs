//! Consistency levels: how many replicas make a quorum. `shard::quorum` counts their answers.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// How many replicas must answer before a request counts as done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Level {
    /// The first answer is enough.
    One,
    /// More than half of the replicas: any two quorums share one.
    #[default]
    Quorum,
    /// All replicas.
    All,
    /// This number of replicas.
    Count(u8),
}

impl Level {
    /// Whether the level names one node, however many replicas there are.
    #[inline]
    pub fn is_one(self) -> bool {
        matches!(self, Level::One | Level::Count(1))
    }

    /// How many answers the level requires of this many replicas. A count above the number of
    /// replicas can never be met.
    pub fn needed(self, replicas: usize) -> usize {
        match self {
            Level::One => 1,
            Level::Quorum => replicas / 2 + 1,
            Level::All => replicas,
            Level::Count(count) => usize::from(count),
        }
    }
}

impl Level {
    /// The level's encoding: one byte for the variant, and one for the number of `Count`.
    pub(crate) fn to_bytes(self) -> [u8; 2] {
        match self {
            Level::One => [0, 0],
            Level::Quorum => [1, 0],
            Level::All => [2, 0],
            Level::Count(count) => [3, count],
        }
    }

    /// The level with this encoding, if there is one.
    #[inline]
    pub(crate) fn from_bytes(bytes: [u8; 2]) -> Option<Self> {
        match bytes {
            [0, 0] => Some(Level::One),
            [1, 0] => Some(Level::Quorum),
            [2, 0] => Some(Level::All),
            [3, count] if count > 0 => Some(Level::Count(count)),
            _ => None,
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Level::One => f.write_str("one"),
            Level::Quorum => f.write_str("quorum"),
            Level::All => f.write_str("all"),
            Level::Count(count) => write!(f, "{count}"),
        }
    }
}

impl FromStr for Level {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            "one" => Ok(Level::One),
            "quorum" => Ok(Level::Quorum),
            "all" => Ok(Level::All),
            number => match number.parse() {
                Ok(count) if count > 0 => Ok(Level::Count(count)),
                _ => Err(format!("{text:?} is not a level: one, quorum, all, or a number from 1")),
            },
        }
    }
}
