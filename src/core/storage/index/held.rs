//! The entry of a key as the index keeps it, and the bytes of the log that it keeps alive.
//!
//! Not here: the order of the keys (`ordered`), and the log's bytes in sum (`worth`).

use super::worth::{self, Worth};
use crate::causality::{Dot, DotSet, Entry, Renewals};
use crate::storage::{Going, Place};

/// A key's entry in 32 bytes if it has one value, no renewal and no residual, as most have.
pub(in crate::storage) enum Held {
    One(Dot, Place),
    Other(Box<Other>),
}

/// Any other entry.
pub(in crate::storage) struct Other {
    entry: Entry<Place>,
    /// The segment of its record. (An entry with one value has its record in the value's segment or a later one.)
    recorded: u32,
}

const _: () = assert!(size_of::<Held>() == 32);

/// The memory of a renewed entry besides its renewals: its box, its list of values, and the allocator's headers.
const RENEWED_BYTES: u64 = 192;

impl Other {
    /// Its value, if that and its renewals are all that it has.
    #[cold]
    pub(in crate::storage) fn renewed_value(&self) -> Option<(Dot, Place)> {
        let is_plain = self.entry.residual().is_empty() && !self.entry.awaits_value();
        match self.entry.values() {
            [value] if is_plain => Some(*value),
            _ => None,
        }
    }

    pub(in crate::storage) fn renewals(&self) -> &Renewals {
        self.entry.renewals()
    }

    /// The memory that it takes because of its renewals. Most keys of a session store have one, so this counts.
    pub(in crate::storage) fn renewal_memory(&self) -> u64 {
        if self.renewals().is_empty() { 0 } else { RENEWED_BYTES + self.renewals().memory() }
    }
}

impl Held {
    pub(in crate::storage) fn new(entry: Entry<Place>, recorded: u32) -> Self {
        match entry.values() {
            // The copy has no spare capacity, which would be several times the size of one renewal.
            _ if !entry.renewals().is_empty() => {
                Held::Other(Box::new(Other { entry: entry.clone(), recorded }))
            }
            [(dot, place)] if entry.residual().is_empty() => Held::One(*dot, *place),
            _ => Held::Other(Box::new(Other { entry, recorded })),
        }
    }

    pub(in crate::storage) fn entry(&self) -> Entry<Place> {
        match self {
            Held::One(dot, place) => Entry::from_parts(vec![(*dot, *place)], DotSet::EMPTY),
            Held::Other(other) => other.entry.clone(),
        }
    }

    pub(in crate::storage) fn has_values(&self) -> bool {
        match self {
            Held::One(..) => true,
            Held::Other(other) => !other.entry.values().is_empty(),
        }
    }

    /// Whether its record or a value of it lies in one of these segments.
    pub(in crate::storage) fn needs(&self, going: &Going) -> bool {
        match self {
            Held::One(_, place) => going.has(place.segment),
            Held::Other(other) => {
                let old = |(_, place): &(Dot, Place)| going.has(place.segment);
                going.has(other.recorded) || other.entry.values().iter().any(old)
            }
        }
    }

    /// The size of its values as stored.
    #[inline]
    pub(in crate::storage) fn bytes(&self) -> u64 {
        match self {
            Held::One(_, place) => place.len.into(),
            Held::Other(other) => bytes_of(other.entry.values()),
        }
    }

    /// The segment of its record, or an earlier one that its value lies in.
    pub(in crate::storage) fn recorded(&self) -> u32 {
        match self {
            Held::One(_, place) => place.segment,
            Held::Other(other) => other.recorded,
        }
    }

    pub(in crate::storage) fn has_dot(&self, dot: Dot) -> bool {
        match self {
            Held::One(only, _) => *only == dot,
            Held::Other(other) => other.entry.value(dot).is_some(),
        }
    }

    pub(in crate::storage) fn each_dot(&self, visit: impl FnMut(Dot)) {
        match self {
            Held::One(dot, _) => std::iter::once(*dot).for_each(visit),
            Held::Other(other) => other.entry.dots().for_each(visit),
        }
    }

    pub(in crate::storage) fn has(&self, place: Place) -> bool {
        match self {
            Held::One(_, only) => *only == place,
            Held::Other(other) => other.entry.values().iter().any(|(_, one)| *one == place),
        }
    }

    pub(in crate::storage) fn each(&self, mut visit: impl FnMut(Place)) {
        match self {
            Held::One(_, place) => visit(*place),
            Held::Other(other) => other.entry.values().iter().for_each(|(_, place)| visit(*place)),
        }
    }
}

/// The entry of a key was replaced.
pub(in crate::storage) fn weigh(
    worth: &mut Worth,
    key: &[u8],
    before: Option<&Held>,
    now: Option<&Held>,
) {
    let short = worth::short_head(key);
    // The usual overwrite needs only one search for a segment.
    if let (Some(Held::One(_, before)), Some(Held::One(_, now))) = (before, now)
        && before != now
    {
        worth.add(short + worth::value(*now));
        return worth.drop(before.segment, short + worth::value(*before));
    }
    let kept = |other: Option<&Held>, place: Place| other.is_some_and(|held| held.has(place));
    let head = |held: &Held| match held {
        Held::One(..) => short,
        Held::Other(other) => worth::head(key.len()) + other.renewals().bytes(),
    };
    if let Some(now) = now {
        worth.add(head(now));
        now.each(|place| worth.add(if kept(before, place) { 0 } else { worth::value(place) }));
    }
    if let Some(before) = before {
        worth.drop(before.recorded(), head(before));
        before.each(|place| {
            if !kept(now, place) {
                worth.drop(place.segment, worth::value(place));
            }
        });
    }
}

/// The size of these values as stored.
fn bytes_of(values: &[(Dot, Place)]) -> u64 {
    values.iter().map(|(_, place)| u64::from(place.len)).sum()
}
