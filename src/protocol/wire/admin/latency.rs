//! By how much a member delays requests, and whether that makes it slow.

use serde::{Deserialize, Serialize};

/// The latency that a member has measured on itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LatencyInfo {
    /// The longest of the member's delays, in milliseconds.
    pub ms: u32,
    /// Which delay that is: `pauses`, `disk`, `link` or `other`.
    pub cause: String,
    /// Whether the member is slow, and so yields its preferred keys. It stays so for a while after its
    /// latency has fallen.
    pub slow: bool,
}
