//! A key's entry in memory, and the accounting of the log bytes that it keeps live.
//!
//! Not here: the order of the keys (`ordered`), and the totals of live bytes and garbage (`space`).

use std::cell::Cell;

use ringdove_protocol::causality::{Dot, DotSet, Entry, Renewals};

use super::space::{self, SpaceUsage};
use crate::storage::{ValuePointer, VictimSegments};

/// A key's entry in the index. The common case of one value, no renewal and no residual context
/// fits into 40 bytes without an allocation.
#[derive(Debug, Clone)]
pub(in crate::storage) enum IndexEntry {
    Single {
        dot: Dot,
        pointer: ValuePointer,
        /// When the value expires, or 0.
        deadline: u64,
        /// The lowest bits of the number of the cut that saves the entry.
        stamp: u16,
        /// Whether a request has used the entry since the cache last looked.
        is_used: Cell<bool>,
    },
    Full(Box<FullEntry>),
}

/// An entry with several values or none, with renewals, or with a residual context.
#[derive(Debug, Clone)]
pub(in crate::storage) struct FullEntry {
    pub(super) entry: Entry<ValuePointer>,
    /// The segment of the entry's record. A `Single` entry does not store this: its record is in
    /// the value's segment or a later one.
    pub(super) recorded: u32,
    /// The values that expire, and when. That includes their renewals.
    deadlines: Box<[(Dot, u64)]>,
    stamp: u16,
    is_used: Cell<bool>,
}

const _: () = assert!(size_of::<IndexEntry>() == 40);

/// The memory of a full entry besides its renewals: its box, its lists of values and deadlines, and
/// the allocator's headers.
const FULL_BYTES: u64 = 256;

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
}

impl IndexEntry {
    /// An entry that has only one value.
    #[inline]
    pub(in crate::storage) fn single(
        dot: Dot,
        pointer: ValuePointer,
        deadline: Option<u64>,
    ) -> Self {
        let deadline = deadline.map_or(0, |at| at.max(1));
        IndexEntry::Single { dot, pointer, deadline, stamp: 0, is_used: Cell::new(true) }
    }

    /// An entry whose record is in the segment `recorded`, and some of whose values expire.
    pub(in crate::storage) fn new(
        entry: Entry<ValuePointer>,
        recorded: u32,
        deadlines: &[(Dot, u64)],
    ) -> Self {
        let is_renewed = !entry.renewals().is_empty();
        if let [(dot, pointer)] = entry.values()
            && entry.residual().is_empty()
            && !is_renewed
        {
            return IndexEntry::single(*dot, *pointer, deadlines.first().map(|(_, at)| *at));
        }
        IndexEntry::Full(Box::new(FullEntry {
            // Cloning drops the spare capacity, which would be several times the size of one renewal.
            entry: if is_renewed { entry.clone() } else { entry },
            recorded,
            deadlines: deadlines.iter().map(|(dot, at)| (*dot, (*at).max(1))).collect(),
            stamp: 0,
            is_used: Cell::new(true),
        }))
    }

    /// Stands for a row that has been removed, in a walk that must count such rows too.
    pub(super) fn removed() -> Self {
        IndexEntry::new(Entry::default(), 0, &[])
    }

    /// Whether this is [`IndexEntry::removed`]. No other entry is empty.
    pub(super) fn is_removed(&self) -> bool {
        matches!(self, IndexEntry::Full(full) if full.entry.is_empty())
    }

    pub(in crate::storage) fn entry(&self) -> Entry<ValuePointer> {
        match self {
            IndexEntry::Single { dot, pointer, .. } => {
                Entry::from_parts(vec![(*dot, *pointer)], DotSet::EMPTY)
            }
            IndexEntry::Full(other) => other.entry.clone(),
        }
    }

    /// The memory that the entry takes outside its table.
    #[inline]
    pub(super) fn heap_bytes(&self) -> u64 {
        match self {
            IndexEntry::Single { .. } => 0,
            IndexEntry::Full(other) => FULL_BYTES + other.renewals().memory(),
        }
    }

    #[inline]
    pub(super) fn stamp(&self) -> u16 {
        match self {
            IndexEntry::Single { stamp, .. } => *stamp,
            IndexEntry::Full(other) => other.stamp,
        }
    }

    #[inline]
    pub(super) fn stamped(mut self, new: u16) -> Self {
        match &mut self {
            IndexEntry::Single { stamp, .. } => *stamp = new,
            IndexEntry::Full(other) => other.stamp = new,
        }
        self
    }

    /// Whether a request has used the entry since the cache last looked.
    #[inline]
    pub(in crate::storage) fn is_used(&self) -> &Cell<bool> {
        match self {
            IndexEntry::Single { is_used, .. } => is_used,
            IndexEntry::Full(other) => &other.is_used,
        }
    }

    /// Whether the entry has siblings, a residual context, or a renewal that waits for its value.
    #[inline]
    pub(in crate::storage) fn is_irregular(&self) -> bool {
        let IndexEntry::Full(other) = self else { return false };
        other.renewed_value().is_none()
    }

    /// When a value expires.
    pub(in crate::storage) fn deadline(&self, wanted: Dot) -> Option<u64> {
        let mut found = None;
        self.each_deadline(|dot, at| found = found.or((dot == wanted).then_some(at)));
        found
    }

    /// Visits the values that expire, each with its deadline.
    #[inline]
    pub(in crate::storage) fn each_deadline(&self, mut visit: impl FnMut(Dot, u64)) {
        match self {
            IndexEntry::Single { deadline: 0, .. } => {}
            IndexEntry::Single { dot, deadline, .. } => visit(*dot, *deadline),
            IndexEntry::Full(other) => {
                other.deadlines.iter().for_each(|(dot, at)| visit(*dot, *at))
            }
        }
    }

    pub(in crate::storage) fn has_values(&self) -> bool {
        match self {
            IndexEntry::Single { .. } => true,
            IndexEntry::Full(other) => !other.entry.values().is_empty(),
        }
    }

    /// Whether the entry's record or one of its values is in a victim segment.
    pub(in crate::storage) fn has_data_in(&self, victims: &VictimSegments) -> bool {
        match self {
            IndexEntry::Single { pointer, .. } => victims.has(pointer.segment),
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
            IndexEntry::Single { pointer, .. } => pointer.len.into(),
            IndexEntry::Full(other) => bytes_of(other.entry.values()),
        }
    }

    /// The segment of the entry's record. For a `Single` entry this is the value's segment, which
    /// may be an earlier one.
    pub(in crate::storage) fn record_segment(&self) -> u32 {
        match self {
            IndexEntry::Single { pointer, .. } => pointer.segment,
            IndexEntry::Full(other) => other.recorded,
        }
    }

    pub(in crate::storage) fn has_dot(&self, dot: Dot) -> bool {
        match self {
            IndexEntry::Single { dot: only, .. } => *only == dot,
            IndexEntry::Full(other) => other.entry.value(dot).is_some(),
        }
    }

    pub(in crate::storage) fn each_dot(&self, visit: impl FnMut(Dot)) {
        match self {
            IndexEntry::Single { dot, .. } => std::iter::once(*dot).for_each(visit),
            IndexEntry::Full(other) => other.entry.dots().for_each(visit),
        }
    }

    pub(in crate::storage) fn has_pointer(&self, pointer: ValuePointer) -> bool {
        match self {
            IndexEntry::Single { pointer: only, .. } => *only == pointer,
            IndexEntry::Full(other) => other.entry.values().iter().any(|(_, one)| *one == pointer),
        }
    }

    pub(in crate::storage) fn each_pointer(&self, mut visit: impl FnMut(ValuePointer)) {
        match self {
            IndexEntry::Single { pointer, .. } => visit(*pointer),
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
    if let (
        Some(IndexEntry::Single { pointer: before, .. }),
        Some(IndexEntry::Single { pointer: now, .. }),
    ) = (before, now)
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
        IndexEntry::Single { .. } => short,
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
