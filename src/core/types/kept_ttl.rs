//! The TTL of a value that was written with `KEEPTTL`.
//!
//! Such a value gets the deadline that its writer saw. A concurrent change of the TTL is about the
//! value that it has replaced, and would end with that. So the value names the *source* of its TTL,
//! and a replica that has a newer TTL for that source passes it on.
//!
//! The source is stored in place of the operation ID, which these writes do not have:
//!
//! | bits | what |
//! |---|---|
//! | 32 | a constant |
//! | 48 | a hash of the dot of the last value that was written without `KEEPTTL`, or 0 for members and increments |
//! | 48 | a hash of the value's own dot, because readers are shown one value for each operation ID |

use std::hash::Hasher;

use siphasher::sip::SipHasher24;

use crate::causality::{Dot, Meta, later};

const MARK: u128 = 0x4b54_544c;
const HASH_BITS: u32 = 48;
const HASH_MASK: u64 = (1 << HASH_BITS) - 1;

/// A TTL that is passed on runs for at least this long, in milliseconds. Another replica may have
/// a later deadline, and needs the time to pass that on too.
const GRACE_MS: u64 = 5_000;

/// The write from which a value has its TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TtlSource(u64);

fn hash_of(dot: Dot) -> u64 {
    let mut hasher = SipHasher24::new();
    hasher.write(&dot.actor.bits().to_le_bytes());
    hasher.write(&dot.counter.to_le_bytes());
    (hasher.finish() & HASH_MASK).max(1)
}

impl TtlSource {
    /// The members or increments that the key had.
    pub const SUBKEYS: TtlSource = TtlSource(0);

    /// The source that a value names, if it was written with `KEEPTTL`.
    #[inline]
    pub fn named_by(meta: &Meta) -> Option<Self> {
        let is_marked = meta.operation >> (2 * HASH_BITS) == MARK;
        is_marked.then_some(TtlSource((meta.operation >> HASH_BITS) as u64 & HASH_MASK))
    }

    /// The source of the TTL of the value with this dot.
    pub fn of_value(dot: Dot, meta: &Meta) -> Self {
        Self::named_by(meta).unwrap_or_else(|| TtlSource(hash_of(dot)))
    }

    /// The operation ID of the value with this dot, which keeps the TTL of this source.
    pub fn operation(self, dot: Dot) -> u128 {
        MARK << (2 * HASH_BITS) | u128::from(self.0) << HASH_BITS | u128::from(hash_of(dot))
    }
}

/// A change of the TTL of a source.
#[derive(Debug, Clone, Copy)]
pub struct TtlChange {
    /// The dot of the renewal or TTL record.
    pub dot: Dot,
    /// The new deadline; `None` for never.
    pub deadline: Option<u64>,
}

/// The deadline that a value must get from those changes of its source's TTL that its writer had
/// not seen. `None` if it keeps its own.
pub fn missed_deadline(
    meta: &Meta,
    changes: impl Iterator<Item = TtlChange>,
    now_ms: u64,
) -> Option<Option<u64>> {
    let missed = changes.filter(|change| !meta.context.contains(change.dot));
    let deadline = missed.map(|change| change.deadline).reduce(later)?;
    // After the deadline the write has created the key anew.
    let is_new_key = deadline.is_some_and(|at| at <= meta.stamp);
    (!is_new_key && deadline != meta.expires_at())
        .then(|| deadline.map(|at| at.max(now_ms + GRACE_MS)))
}
