//! The TTL of a value that was written with `KEEPTTL`.
//!
//! Such a value gets the deadline that its writer saw. A concurrent change of the TTL is about the
//! value that it has replaced, and would end with that. So the value is marked, and a replica that
//! learns of both passes the change on to it. The result is as if the change had come last.
//!
//! The mark is stored in place of the operation ID, which these writes do not have:
//!
//! | bits | what |
//! |---|---|
//! | 24 | a constant |
//! | 32 | how many milliseconds before this value the last one without `KEEPTTL` was written |
//! | 48 | the last change of the TTL that the value includes: a hash of its actor, and its counter |
//! | 24 | a hash of the value's own dot, or a counter, because readers are shown one value for each operation ID |

use std::hash::Hasher;

use siphasher::sip::SipHasher24;

use crate::causality::{Actor, Dot, DotSet, Meta, Renewal, Renewals, later};

const MARK: u128 = 0x4b_5454;
const MARK_SHIFT: u32 = 104;
const AGE_SHIFT: u32 = 72;
const ACTOR_SHIFT: u32 = 56;
const COUNTER_SHIFT: u32 = 24;

/// A TTL that is passed on runs for at least this long, in milliseconds. Another replica may have
/// a later deadline, and needs the time to pass that on too.
const GRACE_MS: u64 = 5_000;

fn hash_of(words: &[u64]) -> u64 {
    let mut hasher = SipHasher24::new();
    words.iter().for_each(|word| hasher.write(&word.to_le_bytes()));
    hasher.finish()
}

/// The shortened dot of a renewal or TTL record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ShortDot {
    actor: u16,
    counter: u32,
}

impl ShortDot {
    fn hash_of_actor(actor: Actor) -> u16 {
        hash_of(&[actor.bits()]) as u16
    }

    fn is_in(self, context: &DotSet) -> bool {
        let mut alike = context.by_actor().filter(|it| Self::hash_of_actor(it.0) == self.actor);
        alike.any(|(_, ranges)| {
            ranges.contains(ranges.highest() & !u64::from(u32::MAX) | u64::from(self.counter))
        })
    }
}

/// Where the TTL of a value that was written with `KEEPTTL` comes from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeptTtl {
    /// When the last value without `KEEPTTL` was written, which ended all earlier TTLs. It is 0 if
    /// the key had members or increments, or if that was long ago.
    since_ms: u64,
    last_change: Option<ShortDot>,
}

/// A change of a key's TTL.
#[derive(Debug, Clone, Copy)]
pub struct TtlChange {
    /// The dot of the renewal or TTL record, or of a value that has kept its deadline.
    pub dot: Dot,
    /// A time at or before the change.
    pub not_before_ms: u64,
    /// The new deadline; `None` for never.
    pub deadline: Option<u64>,
}

impl TtlChange {
    /// The change that a renewal makes.
    pub fn of_renewal((dot, renewal): &(Dot, Renewal)) -> Self {
        TtlChange { dot: *dot, not_before_ms: renewal.began, deadline: renewal.deadline }
    }

    /// The change that a sibling has kept, if the writer of `value` had seen only earlier ones.
    pub fn kept_by(dot: Dot, sibling: &Meta, value: &Meta) -> Option<Self> {
        let (theirs, own) = (KeptTtl::named_by(sibling)?, KeptTtl::named_by(value)?);
        let is_later = theirs.last_change != own.last_change
            && theirs.last_change.is_some_and(|it| !it.is_in(&value.context))
            && own.last_change.is_none_or(|it| it.is_in(&sibling.context));
        is_later.then(|| TtlChange {
            dot,
            not_before_ms: theirs.since_ms,
            deadline: sibling.expires_at(),
        })
    }
}

impl KeptTtl {
    /// What a value says about its TTL, if it was written with `KEEPTTL`.
    #[inline]
    pub fn named_by(meta: &Meta) -> Option<Self> {
        if meta.operation >> MARK_SHIFT != MARK {
            return None;
        }
        let since_ms = match (meta.operation >> AGE_SHIFT) as u32 {
            u32::MAX => 0,
            age => meta.stamp.saturating_sub(age.into()),
        };
        let actor = (meta.operation >> ACTOR_SHIFT) as u16;
        let counter = (meta.operation >> COUNTER_SHIFT) as u32;
        let last_change = (counter != 0).then_some(ShortDot { actor, counter });
        Some(KeptTtl { since_ms, last_change })
    }

    /// The TTL of this value, for a write that keeps it.
    pub fn of_value(meta: &Meta) -> Self {
        Self::named_by(meta).unwrap_or(KeptTtl { since_ms: meta.stamp, last_change: None })
    }

    /// The same after the renewal or TTL record with this dot.
    #[must_use]
    pub fn changed_by(self, dot: Dot) -> Self {
        let actor = ShortDot::hash_of_actor(dot.actor);
        KeptTtl { last_change: Some(ShortDot { actor, counter: dot.counter as u32 }), ..self }
    }

    /// The operation ID of the value with this dot and timestamp, which keeps this TTL.
    pub fn operation(self, dot: Dot, stamp: u64) -> u128 {
        self.operation_ending_in(hash_of(&[dot.actor.bits(), dot.counter]), stamp)
    }

    /// The same for a write that has no dot yet. The lowest bits of `unique` take its place.
    pub fn operation_ending_in(self, unique: u64, stamp: u64) -> u128 {
        let age = u32::try_from(stamp.saturating_sub(self.since_ms)).unwrap_or(u32::MAX);
        let change = self.last_change.unwrap_or(ShortDot { actor: 0, counter: 0 });
        let own = unique % (1 << COUNTER_SHIFT);
        MARK << MARK_SHIFT
            | u128::from(age) << AGE_SHIFT
            | u128::from(change.actor) << ACTOR_SHIFT
            | u128::from(change.counter) << COUNTER_SHIFT
            | u128::from(own)
    }
}

/// The renewal that a value needs if it was written with `KEEPTTL` and has missed some of these
/// changes. Its context names them, so that none is passed on twice.
pub fn missed_renewal(
    (value, meta): (Dot, &Meta),
    renewals: &Renewals,
    changes: impl Iterator<Item = TtlChange>,
    now_ms: u64,
) -> Option<Renewal> {
    let kept = KeptTtl::named_by(meta)?;
    let is_seen = |dot: Dot| {
        meta.context.contains(dot) || renewals.of(value).any(|(_, it)| it.context.contains(dot))
    };
    let missed =
        Vec::from_iter(changes.filter(|it| it.not_before_ms >= kept.since_ms && !is_seen(it.dot)));
    let deadline = missed.iter().map(|change| change.deadline).reduce(later)?;
    let current = renewals.deadline(value, meta.expires_at());
    // After the deadline the write has created the key anew.
    if deadline == current || deadline.is_some_and(|at| at <= meta.stamp) {
        return None;
    }
    let deadline = match renewals.renews(value) {
        // Of concurrent renewals the longest counts.
        true if later(deadline, current) == current => return None,
        true => deadline,
        false => deadline.map(|at| at.max(now_ms + GRACE_MS)),
    };
    let mut context = DotSet::EMPTY;
    missed.iter().for_each(|change| context.insert(change.dot));
    Some(Renewal { value, began: now_ms, deadline, context })
}
