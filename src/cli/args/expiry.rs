//! The expiry of a value that is copied from a file, a directory or another value.
//!
//! A write carries its deadline, and not only the TTL that is left when it is sent.
//!
//! Invariant: neither waiting nor retrying moves a deadline, and a value whose deadline has passed
//! is not sent.

use std::time::{Duration, SystemTime};

use ringdove_protocol::wire::{Ttl, Write};

/// Deadlines that differ by less than this count as the same. A copy that was written with a
/// TTL has its deadline shifted by the duration of the write, and by the skew between two clocks.
const SAME_DEADLINE_MS: u64 = 5_000;

/// When a value expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Expiry {
    /// At this deadline, in milliseconds since 1970.
    At(u64),
    /// This long after the value is written.
    After(Duration),
}

impl Expiry {
    /// The TTL of a write that is sent now; `None` if the value has expired.
    pub(crate) fn ttl(self) -> Option<Ttl> {
        match self {
            Expiry::At(deadline) => {
                let now = now_ms();
                (deadline > now).then(|| Ttl::until(deadline, now))
            }
            Expiry::After(ttl) => Some(Ttl::of_ms(milliseconds(ttl))),
        }
    }

    /// Whether the deadline has passed.
    pub(crate) fn has_passed(self) -> bool {
        self.ttl().is_none()
    }

    /// The deadline of a value that is written now, in milliseconds since 1970.
    pub(crate) fn deadline(self) -> u64 {
        match self {
            Expiry::At(deadline) => deadline,
            Expiry::After(ttl) => now_ms().saturating_add(milliseconds(ttl)),
        }
    }
}

/// One attempt at a write, with the TTL that remains now; `None` if the value has expired.
pub(crate) fn attempt(write: &Write, expiry: Option<Expiry>) -> Option<Write> {
    Some(match expiry {
        Some(expiry) => write.clone().with_ttl(expiry.ttl()?),
        None => write.clone(),
    })
}

/// Whether a copy of a value expires when the value does.
pub(crate) fn is_same_deadline(one: Option<u64>, other: Option<u64>) -> bool {
    one.zip(other).map_or(one == other, |(one, other)| one.abs_diff(other) < SAME_DEADLINE_MS)
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The time of this machine, in milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, milliseconds)
}
