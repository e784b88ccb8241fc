//! A key's entry in memory, and the accounting of the log bytes that it keeps live.
//!
//! Not here: the order of the keys (`ordered`), and the totals of live bytes and garbage (`space`).

use super::space::{self, SpaceUsage};
use crate::causality::{Dot, DotSet, Entry, Renewals};
use crate::storage::{ValuePointer, VictimSegments};

/// A key's entry in the index. The common case of one value, no renewal and no residual context
/// fits into 32 bytes without an allocation.
pub(in crate::storage) enum IndexEntry {
    Single(Dot, ValuePointer),
    Full(Box<FullEntry>),
}

/// An entry with several values or none, with renewals, or with a residual context.
pub(in crate::storage) struct FullEntry {
    entry: Entry<ValuePointer>,
    /// The segment of the entry's record. A `Single` entry does not store this: its record is in
    /// the value's segment or a later one.
    recorded: u32,
}

const _: () = assert!(size_of::<IndexEntry>() == 32);

/// The memory of a renewed entry besides its renewals: its box, its list of values, and the
/// allocator's headers.
const RENEWED_BYTES: u64 = 192;

impl FullEntry {
    /// The entry's only value, if the entry has nothing but that value and its renewals.
    #[cold]
    pub(in crate::storage) fn renewed_value(&self) -> Option<(Dot, ValuePointer)> {
        let is_plain = self.entry.residual().is_empty() && !self.entry.awaits_value();
        match self.entry.values() {
            [value] if is_plain => Some(*value),
            _ => None,
        }
    }

    pub(in crate::storage) fn renewals(&self) -> &Renewals {
        self.entry.renewals()
    }

    /// The memory that the entry takes because of its renewals. It is counted because most keys of
    /// a session store have a renewal.
    pub(in crate::storage) fn renewal_memory(&self) -> u64 {
        if self.renewals().is_empty() { 0 } else { RENEWED_BYTES + self.renewals().memory() }
    }
}

impl IndexEntry {
    pub(in crate::storage) fn new(entry: Entry<ValuePointer>, recorded: u32) -> Self {
        match entry.values() {
            // Cloning drops the spare capacity, which would be several times the size of one
            // renewal.
            _ if !entry.renewals().is_empty() => {
                IndexEntry::Full(Box::new(FullEntry { entry: entry.clone(), recorded }))
            }
            [(dot, pointer)] if entry.residual().is_empty() => IndexEntry::Single(*dot, *pointer),
            _ => IndexEntry::Full(Box::new(FullEntry { entry, recorded })),
        }
    }

    pub(in crate::storage) fn entry(&self) -> Entry<ValuePointer> {
        match self {
            IndexEntry::Single(dot, pointer) => {
                Entry::from_parts(vec![(*dot, *pointer)], DotSet::EMPTY)
            }
            IndexEntry::Full(other) => other.entry.clone(),
        }
    }

    pub(in crate::storage) fn has_values(&self) -> bool {
        match self {
            IndexEntry::Single(..) => true,
            IndexEntry::Full(other) => !other.entry.values().is_empty(),
        }
    }

    /// Whether the entry's record or one of its values is in a victim segment.
    pub(in crate::storage) fn has_data_in(&self, victims: &VictimSegments) -> bool {
        match self {
            IndexEntry::Single(_, pointer) => victims.has(pointer.segment),
            IndexEntry::Full(other) => {
                let old = |(_, pointer): &(Dot, ValuePointer)| victims.has(pointer.segment);
                victims.has(other.recorded) || other.entry.values().iter().any(old)
            }
        }
    }

    /// The stored size of the entry's values.
    #[inline]
    pub(in crate::storage) fn bytes(&self) -> u64 {
        match self {
            IndexEntry::Single(_, pointer) => pointer.len.into(),
            IndexEntry::Full(other) => bytes_of(other.entry.values()),
        }
    }

    /// The segment of the entry's record. For a `Single` entry this is the value's segment, which
    /// may be an earlier one.
    pub(in crate::storage) fn record_segment(&self) -> u32 {
        match self {
            IndexEntry::Single(_, pointer) => pointer.segment,
            IndexEntry::Full(other) => other.recorded,
        }
    }

    pub(in crate::storage) fn has_dot(&self, dot: Dot) -> bool {
        match self {
            IndexEntry::Single(only, _) => *only == dot,
            IndexEntry::Full(other) => other.entry.value(dot).is_some(),
        }
    }

    pub(in crate::storage) fn each_dot(&self, visit: impl FnMut(Dot)) {
        match self {
            IndexEntry::Single(dot, _) => std::iter::once(*dot).for_each(visit),
            IndexEntry::Full(other) => other.entry.dots().for_each(visit),
        }
    }

    pub(in crate::storage) fn has_pointer(&self, pointer: ValuePointer) -> bool {
        match self {
            IndexEntry::Single(_, only) => *only == pointer,
            IndexEntry::Full(other) => other.entry.values().iter().any(|(_, one)| *one == pointer),
        }
    }

    pub(in crate::storage) fn each_pointer(&self, mut visit: impl FnMut(ValuePointer)) {
        match self {
            IndexEntry::Single(_, pointer) => visit(*pointer),
            IndexEntry::Full(other) => {
                other.entry.values().iter().for_each(|(_, pointer)| visit(*pointer))
            }
        }
    }
}

/// Updates the counts of live bytes and garbage when a key's entry changes from `before` to `now`.
#[inline]
pub(in crate::storage) fn account_replacement(
    space: &mut SpaceUsage,
    key: &[u8],
    before: Option<&IndexEntry>,
    now: Option<&IndexEntry>,
) {
    let short = space::short_record_bytes(key);
    // A plain overwrite is handled separately, so that it looks up only one segment.
    if let (Some(IndexEntry::Single(_, before)), Some(IndexEntry::Single(_, now))) = (before, now)
        && before != now
    {
        space.add_live(short + space::value_bytes(*now));
        return space.mark_garbage(before.segment, short + space::value_bytes(*before));
    }
    // A value in both entries stays where it is, so it is neither new nor garbage.
    let kept = |other: Option<&IndexEntry>, pointer: ValuePointer| {
        other.is_some_and(|held| held.has_pointer(pointer))
    };
    let head = |held: &IndexEntry| match held {
        IndexEntry::Single(..) => short,
        IndexEntry::Full(other) => space::record_bytes(key.len()) + other.renewals().bytes(),
    };
    if let Some(now) = now {
        space.add_live(head(now));
        now.each_pointer(|pointer| {
            space.add_live(if kept(before, pointer) { 0 } else { space::value_bytes(pointer) })
        });
    }
    if let Some(before) = before {
        space.mark_garbage(before.record_segment(), head(before));
        before.each_pointer(|pointer| {
            if !kept(now, pointer) {
                space.mark_garbage(pointer.segment, space::value_bytes(pointer));
            }
        });
    }
}

/// The size of these values as stored.
fn bytes_of(values: &[(Dot, ValuePointer)]) -> u64 {
    values.iter().map(|(_, pointer)| u64::from(pointer.len)).sum()
}
