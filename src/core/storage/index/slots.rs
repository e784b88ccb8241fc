//! The in-memory state of a shard: clocks, entries with pointers to their values, and hints.
//!
//! Invariant: the index is the result of applying all records in log order. Newly staged records
//! and records replayed at startup go through the same functions. The entries of a slot are ordered
//! by (token, key), which is the order in which anti-entropy pages through a slot. Not here: the
//! bytes of values, and which data are durable.

use std::collections::{BTreeMap, BTreeSet};
use std::hint::black_box;
use std::ops::Bound::{Excluded, Unbounded};

use super::buckets::Buckets;
use super::collections::{Collections, Due, known_to, unknown_to};
use super::entry::{IndexEntry, account_replacement};
use super::expiries::Expiries;
use super::fingerprints::Fingerprints;
use super::ordered::OrderedTable;
use super::packed::PackedKey;
use super::space::{self, SpaceUsage};
use crate::causality::{Actor, Dot, DotSet, Entry, RetiredActors};
use crate::key::Key;
use crate::ring::{SLOTS, Slot, Token};
use crate::storage::log::batch::HEADER_BYTES;
use crate::storage::log::removed::RemovedSegments;
use crate::storage::{HintHead, HintId, Position, ValuePointer};

/// The unused end of a sealed segment counts as garbage up to the segment's length divided by this.
const END_SHARE: u32 = 8;

/// A delete in the delete log.
pub(super) struct LoggedDelete {
    /// The segment of the delete's record.
    pub(super) recorded: u32,
    pub(super) key: PackedKey,
}

impl LoggedDelete {
    pub(super) fn bytes(&self) -> u64 {
        space::record_bytes(self.key.len())
    }
}

/// A key as the index holds it.
pub(in crate::storage) enum HeldKey<'a> {
    Packed(&'a PackedKey),
    Subkey(&'a Key),
}

impl HeldKey<'_> {
    pub(in crate::storage) fn to_key(&self) -> Key {
        match self {
            HeldKey::Packed(key) => key.unpack(),
            HeldKey::Subkey(key) => (*key).clone(),
        }
    }
}

/// One slot: its clock and its keys.
pub(super) struct SlotIndex {
    pub(super) clock: DotSet,
    pub(super) keys: OrderedTable<IndexEntry>,
    /// The entries under subkeys, if there are any.
    pub(super) collections: Option<Box<Collections>>,
    /// The number of keys that have a value.
    pub(super) key_count: u64,
    /// The size of all values as stored.
    pub(super) bytes: u64,
    /// The delete log: the deletes that anti-entropy sends to a replica that lacks their dots.
    pub(super) deletes: BTreeMap<Dot, LoggedDelete>,
    /// The low-water mark: the dots whose deletes may have been trimmed from the delete log.
    pub(super) mark: DotSet,
}

impl SlotIndex {
    fn new(slot: Slot) -> Box<Self> {
        Box::new(SlotIndex {
            clock: DotSet::EMPTY,
            keys: OrderedTable::new(slot),
            collections: None,
            key_count: 0,
            bytes: 0,
            deletes: BTreeMap::new(),
            mark: DotSet::EMPTY,
        })
    }
}

/// The clocks, entries, delete logs and hints of one shard.
pub(in crate::storage) struct Index {
    /// The slots by number. Each is `None` until it is first written to.
    pub(super) slots: Vec<Option<Box<SlotIndex>>>,
    /// The slots that were written to, so that a walk can skip thousands of empty ones.
    pub(super) touched: BTreeSet<Slot>,
    /// The fingerprints of the slots' clocks.
    pub(super) fingerprints: Fingerprints,
    /// The undelivered hints, each with the segment of its record.
    pub(super) hints: BTreeMap<HintId, (u32, HintHead)>,
    pub(super) next_hint: HintId,
    pub(super) key_count: u64,
    /// The memory that all slots' keys need.
    pub(super) memory: u64,
    /// The segment of the record that is applied next.
    pub(super) recording: u32,
    pub(super) space: SpaceUsage,
    /// The slots whose delete log is not empty.
    pub(super) with_deletes: BTreeSet<Slot>,
    /// The total length of all delete logs.
    pub(super) delete_count: u64,
    /// Whether synced data went missing, and this replica has not caught up since.
    pub(super) recovering: bool,
    /// The ring's list of retired actors, as far as this store knows it.
    pub(super) retired: RetiredActors,
    /// Actors that are not retired yet, but whose dots are already refused.
    pub(super) refused: BTreeSet<Actor>,
    pub(super) expiries: Expiries,
    pub(super) buckets: Buckets,
    /// The keys whose subkeys expire, or that have a TTL record without values.
    pub(super) due: BTreeSet<Due>,
    /// The subkeys of the runs that have only floors.
    pub(super) void_runs: BTreeSet<Position>,
}

static NO_CLOCK: DotSet = DotSet::EMPTY;

impl Index {
    pub(in crate::storage) fn new() -> Self {
        let mut slots = Vec::new();
        slots.resize_with(usize::from(SLOTS), || None);
        Index {
            slots,
            touched: BTreeSet::new(),
            fingerprints: Fingerprints::new(),
            hints: BTreeMap::new(),
            next_hint: HintId(1),
            key_count: 0,
            memory: 0,
            recording: 1,
            space: SpaceUsage::default(),
            with_deletes: BTreeSet::new(),
            delete_count: 0,
            recovering: false,
            retired: RetiredActors::NONE,
            refused: BTreeSet::new(),
            expiries: Expiries::default(),
            buckets: Buckets::default(),
            due: BTreeSet::new(),
            void_runs: BTreeSet::new(),
        }
    }

    pub(in crate::storage) fn retired(&self) -> &RetiredActors {
        &self.retired
    }

    pub(in crate::storage) fn refuses(&self, actor: Actor) -> bool {
        self.refused.contains(&actor)
    }

    /// Replaces the ring's list of retired actors.
    pub(in crate::storage) fn set_retired(&mut self, retired: RetiredActors) {
        self.refused.retain(|actor| !retired.contains(*actor));
        self.retired = retired;
    }

    /// Refuses all dots of this actor from now on.
    pub(in crate::storage) fn refuse(&mut self, actor: Actor) {
        if !self.retired.contains(actor) {
            self.refused.insert(actor);
        }
    }

    /// The actors that are refused but not retired yet.
    pub(in crate::storage) fn refused(&self) -> impl Iterator<Item = Actor> + '_ {
        self.refused.iter().copied()
    }

    /// Sets the segment that holds the records that are applied next.
    pub(in crate::storage) fn record_in(&mut self, segment: u32) {
        self.recording = segment;
    }

    /// The counts of live bytes and garbage in the log.
    pub(in crate::storage) fn space(&self) -> &SpaceUsage {
        &self.space
    }

    /// Accounts for `count` new batches in a segment. Their headers count as garbage, because
    /// compaction packs many moved records under one header.
    pub(in crate::storage) fn add_batches(&mut self, segment: u32, count: u64) {
        self.space.add_garbage(segment, count * HEADER_BYTES as u64);
    }

    /// Records that a segment of `len` bytes was sealed with `free` bytes unused. Only a part of
    /// these counts as garbage: large values leave a long unused end wherever they are moved, so
    /// compaction would otherwise never finish.
    pub(in crate::storage) fn seal_segment(&mut self, segment: u32, free: u32, len: u32) {
        self.space.add_garbage(segment, free.min(len / END_SHARE).into());
    }

    /// Forgets the garbage of segments that were removed.
    pub(in crate::storage) fn on_segments_removed(&mut self, removed: &RemovedSegments) {
        self.space.on_segments_removed(removed);
    }

    /// Empties the slot.
    pub(in crate::storage) fn reset_slot(&mut self, slot: Slot) {
        let Some(before) = self.slots[usize::from(slot.number())].take() else { return };
        for (token, key, held) in before.keys.walk(None) {
            let key = key.to_bytes();
            account_replacement(&mut self.space, &key, Some(held), None);
            self.buckets.remove(slot, &key);
            held.each_dot(|dot| self.expiries.remove(token, dot));
            if let IndexEntry::Full(other) = held {
                self.memory -= other.renewal_memory();
            }
        }
        before.collections.iter().for_each(|it| self.forget_collections(it));
        before.deletes.values().for_each(|one| self.space.mark_garbage(one.recorded, one.bytes()));
        self.touched.remove(&slot);
        self.fingerprints.emptied(slot);
        self.key_count -= before.key_count;
        self.memory -= before.keys.needed_memory() as u64;
        self.with_deletes.remove(&slot);
        self.delete_count -= before.deletes.len() as u64;
    }

    #[inline]
    pub(super) fn slot(&self, slot: Slot) -> Option<&SlotIndex> {
        self.slots[usize::from(slot.number())].as_deref()
    }

    pub(super) fn slot_mut(&mut self, slot: Slot) -> &mut SlotIndex {
        let index = &mut self.slots[usize::from(slot.number())];
        index.get_or_insert_with(|| {
            self.touched.insert(slot);
            SlotIndex::new(slot)
        })
    }

    #[inline]
    pub(in crate::storage) fn clock(&self, slot: Slot) -> &DotSet {
        self.slot(slot).map_or(&NO_CLOCK, |slot| &slot.clock)
    }

    pub(in crate::storage) fn clock_fingerprint(&self, slot: Slot) -> u64 {
        self.fingerprints.of(slot, || match self.clock(slot) {
            clock if clock.is_empty() => 0,
            clock => clock.fingerprint(),
        })
    }

    /// Recomputes the fingerprints of all changed clocks, in groups, so that the cache misses of a
    /// group overlap.
    pub(in crate::storage) fn refresh_fingerprints(&self) {
        for slots in self.fingerprints.stale() {
            let clocks = slots.clone().map(|slot| self.clock(slot));
            black_box(clocks.clone().map(|clock| clock.by_actor().len()).sum::<usize>());
            black_box(
                clocks.flat_map(DotSet::by_actor).fold(0, |sum, (actor, _)| sum ^ actor.bits()),
            );
            black_box(slots.fold(0, |sum, slot| sum ^ self.clock_fingerprint(slot)));
        }
    }

    pub(in crate::storage) fn entry(&self, slot: Slot, key: &Key) -> Option<Entry<ValuePointer>> {
        self.entry_at(slot, Token::of(key), key)
    }

    pub(in crate::storage) fn entry_at(
        &self,
        slot: Slot,
        token: Token,
        key: &Key,
    ) -> Option<Entry<ValuePointer>> {
        let index = self.slot(slot)?;
        let held = match key.is_subkey() {
            true => index.collections.as_ref()?.get(&(token, key.clone())),
            false => index.keys.get(token, key.as_bytes()),
        };
        held.map(IndexEntry::entry)
    }

    /// Loads the memory that requests for these tokens will need. Each load depends on the one
    /// before, so all tokens take each step together and their cache misses overlap. The result is
    /// meaningless.
    #[inline]
    pub(in crate::storage) fn prefetch(&self, tokens: &[Token]) -> u64 {
        let slots = tokens.iter().filter_map(|token| Some((self.slot(token.slot())?, *token)));
        let heads = slots.clone().map(|(slot, _)| {
            slot.bytes ^ slot.clock.by_actor().len() as u64 ^ slot.keys.memory() as u64
        });
        let lists = slots.clone().map(|(slot, token)| {
            slot.clock
                .by_actor()
                .fold(slot.keys.prefetch_block(token), |sum, (_, runs)| sum ^ runs.base())
        });
        let near = slots.clone().map(|(slot, token)| slot.keys.prefetch_tokens(token));
        let cells = slots.filter_map(|(slot, token)| slot.keys.likely(token));
        let cells = cells.map(|(key, held)| key.len() as u64 ^ held.bytes());
        heads.chain(lists).chain(near).chain(cells).fold(0, |sum, read| sum ^ read)
    }

    /// Makes room in a slot for the keys of `count` records that are about to be replayed.
    pub(in crate::storage) fn reserve_keys(&mut self, slot: Slot, count: usize) {
        self.slot_mut(slot).keys.reserve(count);
    }

    /// Frees the room that was reserved for more keys than a slot got.
    pub(in crate::storage) fn shrink_keys(&mut self, slot: Slot) {
        if let Some(slot) = &mut self.slots[usize::from(slot.number())] {
            slot.keys.shrink_to_fit();
        }
    }

    pub(in crate::storage) fn walk<'a>(
        &'a self,
        slot: Slot,
        after: Option<&Position>,
    ) -> impl Iterator<Item = (Position, Entry<ValuePointer>)> + use<'a> {
        self.held(slot, after, true).map(|(token, key, held)| ((token, key.to_key()), held.entry()))
    }

    /// The entries of a slot after a position, in order, with or without those under subkeys.
    pub(in crate::storage) fn held<'a>(
        &'a self,
        slot: Slot,
        after: Option<&Position>,
        with_subkeys: bool,
    ) -> impl Iterator<Item = (Token, HeldKey<'a>, &'a IndexEntry)> + use<'a> {
        let plain_after = after.map(|(token, key)| (*token, key.as_bytes()));
        let plain = self.slot(slot).map(|slot| slot.keys.walk(plain_after));
        let mut plain = plain.into_iter().flatten().peekable();
        let collections = self.collections(slot).filter(|_| with_subkeys);
        let subkeys = collections.map(|it| it.entries_from(after.map_or(Unbounded, Excluded)));
        let mut subkeys = subkeys.into_iter().flatten().peekable();
        std::iter::from_fn(move || {
            // A key sorts before the subkeys that have its token.
            let is_next = |(at, _): &(&Position, _)| plain.peek().is_none_or(|it| at.0 < it.0);
            match subkeys.next_if(is_next) {
                Some(((token, key), held)) => Some((*token, HeldKey::Subkey(key), held)),
                None => plain.next().map(|(token, key, held)| (token, HeldKey::Packed(key), held)),
            }
        })
    }

    pub(in crate::storage) fn buckets(&self) -> &Buckets {
        &self.buckets
    }

    pub(in crate::storage) fn due(&self) -> &BTreeSet<Due> {
        &self.due
    }

    pub(in crate::storage) fn void_runs(&self) -> &BTreeSet<Position> {
        &self.void_runs
    }

    /// The keys of a slot, if it was ever written to.
    #[inline]
    pub(in crate::storage) fn keys(&self, slot: Slot) -> Option<&OrderedTable<IndexEntry>> {
        self.slot(slot).map(|slot| &slot.keys)
    }

    /// The slots that have a clock, ascending.
    pub(in crate::storage) fn slots(&self) -> impl Iterator<Item = Slot> + '_ {
        let has_clock =
            |slot: &Slot| self.fingerprints.shows_dots(*slot) || !self.clock(*slot).is_empty();
        self.touched.iter().copied().filter(has_clock)
    }

    /// The slots that have a clock or a key, ascending.
    pub(in crate::storage) fn occupied(&self) -> impl Iterator<Item = Slot> + '_ {
        self.touched.iter().copied().filter(|slot| self.is_occupied(*slot))
    }

    pub(in crate::storage) fn is_occupied(&self, slot: Slot) -> bool {
        let held = |slot: &SlotIndex| {
            !slot.clock.is_empty() || !slot.keys.is_empty() || slot.collections.is_some()
        };
        self.fingerprints.shows_dots(slot) || self.slot(slot).is_some_and(held)
    }

    pub(in crate::storage) fn deletes(&self, slot: Slot) -> impl Iterator<Item = (Dot, Key)> + '_ {
        let log = self.slot(slot).map(|slot| slot.deletes.iter());
        log.into_iter().flatten().map(|(dot, logged)| (*dot, logged.key.unpack()))
    }

    pub(in crate::storage) fn deletes_known_to<'a>(
        &'a self,
        slot: Slot,
        clock: &'a DotSet,
    ) -> impl Iterator<Item = Dot> {
        self.slot(slot).into_iter().flat_map(|slot| known_to(&slot.deletes, clock))
    }

    pub(in crate::storage) fn deletes_unknown_to<'a>(
        &'a self,
        slot: Slot,
        clock: &'a DotSet,
    ) -> impl Iterator<Item = (Dot, Key)> {
        let log = self.slot(slot).map(|slot| unknown_to(&slot.deletes, clock));
        log.into_iter().flatten().map(|(dot, logged)| (*dot, logged.key.unpack()))
    }

    pub(in crate::storage) fn has_deletes(&self, slot: Slot) -> bool {
        self.with_deletes.contains(&slot)
    }

    pub(in crate::storage) fn mark(&self, slot: Slot) -> &DotSet {
        self.slot(slot).map_or(&NO_CLOCK, |slot| &slot.mark)
    }

    pub(in crate::storage) fn delete_count(&self) -> u64 {
        self.delete_count
    }

    pub(in crate::storage) fn slots_with_deletes(
        &self,
        first: Slot,
    ) -> impl Iterator<Item = Slot> + '_ {
        self.with_deletes.range(first..).copied()
    }

    pub(in crate::storage) fn recovering(&self) -> bool {
        self.recovering
    }

    pub(in crate::storage) fn set_recovering(&mut self, recovering: bool) {
        self.recovering = recovering;
    }

    pub(in crate::storage) fn key_count(&self) -> u64 {
        self.key_count
    }

    pub(in crate::storage) fn key_count_in(&self, slot: Slot) -> u64 {
        self.slot(slot).map_or(0, |slot| slot.key_count)
    }

    /// The memory that all keys need, including their entries and expiry times.
    #[inline]
    pub(in crate::storage) fn memory(&self) -> u64 {
        self.memory + self.expiries.memory()
    }

    /// The values that expire.
    pub(in crate::storage) fn expiries(&self) -> &Expiries {
        &self.expiries
    }

    /// Registers the expiry times of live values of a key.
    pub(in crate::storage) fn expire(
        &mut self,
        token: Token,
        key: &[u8],
        values: impl IntoIterator<Item = (Dot, u64)>,
    ) {
        for (dot, at) in values {
            match crate::key::is_subkey(key) {
                true => self.expire_subkey(token, key, dot, at),
                false => self.expiries.insert(token, dot, at),
            }
        }
    }

    /// The key with this token that has a value under this dot.
    pub(in crate::storage) fn key_of(&self, token: Token, dot: Dot) -> Option<Key> {
        // The empty key sorts before all keys with this token, so the walk starts at the first of
        // them.
        let mut keys = self.slot(token.slot())?.keys.walk(Some((token, &[])));
        let found = keys.find(|(other, _, held)| *other != token || held.has_dot(dot));
        found.filter(|(other, ..)| *other == token).map(|(_, key, _)| key.unpack())
    }

    pub(in crate::storage) fn bytes(&self, slot: Slot) -> u64 {
        self.slot(slot).map_or(0, |slot| slot.bytes)
    }

    pub(in crate::storage) fn hints(&self) -> impl Iterator<Item = (HintId, &HintHead)> + '_ {
        self.hints.iter().map(|(id, (_, head))| (*id, head))
    }

    pub(in crate::storage) fn hint(&self, id: HintId) -> Option<&HintHead> {
        self.hints.get(&id).map(|(_, head)| head)
    }

    /// The ID of the next hint. No ID is ever used twice.
    pub(in crate::storage) fn next_hint(&self) -> HintId {
        self.next_hint
    }
}
