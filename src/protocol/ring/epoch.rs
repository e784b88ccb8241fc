//! The number of a ring.

use serde::{Deserialize, Serialize};

/// The ring's generation clock: 1 for the founding ring, and higher with every change.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Epoch(pub u32);

impl Epoch {
    /// Whether the epoch is 0, which marks a partition as unchanged since the founding.
    pub(super) fn is_founding(&self) -> bool {
        self.0 == 0
    }
}

impl std::fmt::Display for Epoch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)
    }
}
