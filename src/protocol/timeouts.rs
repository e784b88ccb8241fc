//! The hidden setting that multiplies the deadlines at which a node or a command gives up.
//!
//! Tests raise it, so that a busy machine or an unoptimised build causes no timeouts, and every error
//! that a test meets is a fault. It applies to the default timeouts of requests and questions, to
//! handshakes and probes, to the silence after which a member is passed over, suspected or
//! reported as stalled, to the least latency of a slow member, and to the time for which a backlog is
//! tolerated before requests are shed.
//! It does not apply to a time that a request states, to TTLs and leases, to the
//! intervals of background work, or to the limits on clients that are idle.

use std::num::{NonZeroU8, ParseIntError};
use std::ops::Mul;
use std::str::FromStr;
use std::time::Duration;

/// A factor from 1, the default, to 255.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeoutFactor(NonZeroU8);

impl TimeoutFactor {
    /// Leaves every deadline as the manual states it.
    pub const ONE: Self = TimeoutFactor(NonZeroU8::MIN);

    /// Panics if `factor` is 0.
    pub const fn new(factor: u8) -> Self {
        TimeoutFactor(NonZeroU8::new(factor).expect("a factor is at least 1"))
    }

    /// The factor, for a deadline that is counted in rounds or in milliseconds.
    #[inline]
    pub const fn get(self) -> u32 {
        self.0.get() as u32
    }
}

impl Default for TimeoutFactor {
    fn default() -> Self {
        TimeoutFactor::ONE
    }
}

impl FromStr for TimeoutFactor {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(TimeoutFactor)
    }
}

impl Mul<TimeoutFactor> for Duration {
    type Output = Duration;

    #[inline]
    fn mul(self, factor: TimeoutFactor) -> Duration {
        self * factor.get()
    }
}
