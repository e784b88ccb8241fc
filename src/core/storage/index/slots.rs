//! The state of a shard: clocks, entries with pointers to their values, and hints.
//!
//! Invariant: the index is the result of applying all records in log order. Newly staged records
//! and records replayed at startup go through the same functions. The entries of a slot are ordered
//! by (token, key), which is the order in which anti-entropy pages through a slot. Not here: the
//! bytes of values, which data are durable, and looking up entries (`walk`).

use std::collections::{BTreeMap, BTreeSet};
use std::hint::black_box;

use ringdove_protocol::causality::{Actor, Dot, DotSet, RetiredActors};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{SLOTS, Slot, Token};

use super::buckets::Buckets;
use super::collections::{Collections, entry_memory, known_to, summary_memory, unknown_to};
use super::cut::{Cut, Unsaved};
use super::deadlines::Deadlines;
use super::entry::IndexEntry;
use super::fingerprints::Fingerprints;
use super::hints::PackedHint;
use super::name_changes::NameChanges;
use super::options::IndexOptions;
use super::ordered::OrderedTable;
use super::packed::PackedKey;
use super::space::{self, SpaceUsage};
use super::stored::Stored;
use super::summary::SummaryBuilder;
use crate::storage::log::batch::HEADER_BYTES;
use crate::storage::log::removed::RemovedSegments;
use crate::storage::{HintHead, HintId, KeyUse, Position, RangeContext, ValuePointer};

/// The unused end of a sealed segment counts as garbage up to the segment's length divided by this.
const END_SHARE: u32 = 8;

/// The approximate memory of a delete in its tree, and of a slot's clock and empty cells.
const DELETE_BYTES: u64 = 96;
const SLOT_BYTES: u64 = 1_000;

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

    pub(super) fn memory(&self) -> u64 {
        DELETE_BYTES + self.key.heap_bytes() as u64
    }
}

/// What some entries add up to, whether or not they are cached.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::storage) struct Counts {
    /// The keys that have a value.
    pub(in crate::storage) keys: u64,
    /// The size of all values as stored, apart from versions.
    pub(in crate::storage) bytes: u64,
    /// The size of all versions with their names.
    pub(in crate::storage) version_bytes: u64,
    pub(in crate::storage) entries: u64,
    /// The entries under subkeys.
    pub(in crate::storage) subkeys: u64,
    /// See [`IndexEntry::is_irregular`].
    pub(in crate::storage) irregular: u64,
}

impl Counts {
    /// About how many rows the runs need: one for each entry, and one for each key's name.
    pub(in crate::storage) fn rows(&self) -> u64 {
        self.entries + self.keys
    }

    #[inline]
    pub(super) fn of_plain(entry: Option<&IndexEntry>) -> Self {
        entry.map_or_else(Counts::default, |it| Counts {
            keys: it.has_values().into(),
            bytes: it.bytes(),
            version_bytes: 0,
            entries: 1,
            subkeys: 0,
            irregular: it.is_irregular().into(),
        })
    }

    /// The key of a subkey is counted by its summary.
    pub(super) fn of_subkey(key: &[u8], entry: Option<&IndexEntry>) -> Self {
        let counts = Counts { keys: 0, subkeys: entry.is_some().into(), ..Counts::of_plain(entry) };
        match entry.is_some() && ringdove_protocol::key::is_history(key) {
            true => Counts { bytes: 0, version_bytes: counts.bytes + key.len() as u64, ..counts },
            false => counts,
        }
    }

    #[inline]
    pub(super) fn replace(&mut self, before: Counts, now: Counts) {
        self.keys = self.keys + now.keys - before.keys;
        self.bytes = self.bytes + now.bytes - before.bytes;
        self.version_bytes = self.version_bytes + now.version_bytes - before.version_bytes;
        self.entries = self.entries + now.entries - before.entries;
        self.subkeys = self.subkeys + now.subkeys - before.subkeys;
        self.irregular = self.irregular + now.irregular - before.irregular;
    }
}

/// One slot: its clock and its keys.
pub(super) struct SlotIndex {
    pub(super) clock: DotSet,
    /// The plain entries that are cached.
    pub(super) keys: OrderedTable<IndexEntry>,
    /// The cached entries under subkeys, if there are any.
    pub(super) collections: Option<Box<Collections>>,
    /// Whether all entries are cached, so that the runs need not be asked.
    pub(super) is_whole: bool,
    /// The stamp of the entry that has changed last.
    pub(super) stamp: u16,
    pub(super) counts: Counts,
    /// The entries that are gone but may still have a row, each with the stamp of its removal.
    pub(super) removed: BTreeMap<Position, u16>,
    /// Covers the values under subkeys that cannot be found by their dots.
    pub(super) unindexed: DotSet,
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
            is_whole: true,
            stamp: 0,
            counts: Counts::default(),
            removed: BTreeMap::new(),
            unindexed: DotSet::EMPTY,
            deletes: BTreeMap::new(),
            mark: DotSet::EMPTY,
        })
    }

    /// The memory of the cached entries.
    pub(super) fn memory(&self) -> u64 {
        let plain = self.keys.walk(None).map(|(_, _, entry)| entry.heap_bytes());
        let subkeys = self.collections.iter().flat_map(|it| {
            let entries = it.entries.iter().map(|(at, entry)| entry_memory(&at.1, entry));
            entries.chain(it.summaries.iter().map(|(at, _)| summary_memory(&at.1)))
        });
        self.keys.needed_memory() as u64 + plain.chain(subkeys).sum::<u64>()
    }
}

/// A slot that has been reset.
pub(super) struct DroppedSlot {
    pub(super) index: Box<SlotIndex>,
    /// The last entry that no longer counts.
    pub(super) after: Option<Position>,
    /// The key whose subkeys the walk is in, with their summary unless that is cached.
    pub(super) parent: Option<(Position, Option<SummaryBuilder>)>,
    /// Whether no entry counts any more, so that only memory is left to free.
    pub(super) is_uncounted: bool,
}

/// Where eviction goes on.
#[derive(Debug, Default)]
pub(super) struct Hand {
    /// The number of the slot.
    pub(super) slot: u16,
    /// The last subkey that was looked at there.
    pub(super) after: Option<Position>,
    /// How often the hand has come round since anything was evicted, saved or loaded.
    pub(super) futile_rounds: u32,
}

/// The clocks, entries, delete logs and hints of one shard.
pub(in crate::storage) struct Index {
    /// The slots by number. Each is `None` until it is first written to.
    pub(super) slots: Vec<Option<Box<SlotIndex>>>,
    /// The slots that were written to, so that a walk can skip thousands of empty ones.
    pub(super) touched: BTreeSet<Slot>,
    /// The fingerprints of the slots' clocks.
    pub(super) fingerprints: Fingerprints,
    /// The undelivered hints.
    pub(super) hints: BTreeMap<HintId, PackedHint>,
    pub(super) next_hint: HintId,
    /// The range contexts of the slots that have any, by their last positions.
    pub(super) range_contexts: BTreeMap<Slot, BTreeMap<Position, RangeContext>>,
    /// The counts of all slots.
    pub(in crate::storage) counts: Counts,
    /// The memory of the cached entries.
    pub(super) memory: u64,
    /// The segment of the record that is applied next.
    pub(super) recording: u32,
    pub(super) space: SpaceUsage,
    /// The slots whose delete log is not empty.
    pub(super) with_deletes: BTreeSet<Slot>,
    /// The total length of all delete logs.
    pub(super) delete_count: u64,
    /// The memory of their deletes.
    pub(super) delete_memory: u64,
    /// Whether synced data went missing, and this replica has not caught up since.
    pub(super) recovering: bool,
    /// The ring's list of retired actors, as far as this store knows it.
    pub(super) retired: RetiredActors,
    /// Actors that are not retired yet, but whose dots are already refused.
    pub(super) refused: BTreeSet<Actor>,
    pub(in crate::storage) deadlines: Deadlines,
    pub(super) buckets: Buckets,
    pub(super) names: NameChanges,
    /// The subkeys of the subtotals that have only floors.
    pub(super) void_subtotals: BTreeSet<Position>,
    /// The highest stamp of any version that the index has had.
    pub(in crate::storage) latest_stamp: u64,
    pub(in crate::storage) options: IndexOptions,
    /// The runs, if the index is on the disk.
    pub(in crate::storage) stored: Option<Stored>,
    pub(in crate::storage) unsaved: Unsaved,
    /// The cut that is being saved.
    pub(super) cut: Option<Box<Cut>>,
    pub(super) hand: Hand,
    /// The slots that are being dropped, and the number of their entries.
    pub(super) dropped: BTreeMap<Slot, DroppedSlot>,
    pub(in crate::storage) dropping_entries: u64,
}

static NO_CLOCK: DotSet = DotSet::EMPTY;

impl Index {
    pub(in crate::storage) fn new(options: IndexOptions) -> Self {
        let mut slots = Vec::new();
        slots.resize_with(usize::from(SLOTS), || None);
        Index {
            slots,
            touched: BTreeSet::new(),
            fingerprints: Fingerprints::new(),
            hints: BTreeMap::new(),
            next_hint: HintId(1),
            range_contexts: BTreeMap::new(),
            counts: Counts::default(),
            memory: 0,
            recording: 1,
            space: SpaceUsage::default(),
            with_deletes: BTreeSet::new(),
            delete_count: 0,
            delete_memory: 0,
            latest_stamp: 0,
            recovering: false,
            retired: RetiredActors::NONE,
            refused: BTreeSet::new(),
            deadlines: Deadlines::with_capacity(options.deadlines()),
            buckets: Buckets::default(),
            names: NameChanges::default(),
            void_subtotals: BTreeSet::new(),
            options,
            stored: None,
            unsaved: Unsaved::after(0),
            cut: None,
            hand: Hand::default(),
            dropped: BTreeMap::new(),
            dropping_entries: 0,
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

    #[inline]
    pub(super) fn slot(&self, slot: Slot) -> Option<&SlotIndex> {
        self.slots[usize::from(slot.number())].as_deref()
    }

    /// A slot that is about to change.
    pub(super) fn slot_mut(&mut self, slot: Slot) -> &mut SlotIndex {
        if self.is_dropping() {
            self.finish_drop(slot);
        }
        self.save_before_change(slot);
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

    /// Loads the memory that requests for these tokens will need. Each load depends on the one
    /// before, so all tokens take each step together and their cache misses overlap. The result is
    /// meaningless.
    #[inline]
    pub(in crate::storage) fn prefetch(&self, tokens: &[Token]) -> u64 {
        let slots = tokens.iter().filter_map(|token| Some((self.slot(token.slot())?, *token)));
        let heads = slots.clone().map(|(slot, _)| {
            slot.counts.bytes ^ slot.clock.by_actor().len() as u64 ^ slot.keys.memory() as u64
        });
        let lists = slots.clone().map(|(slot, token)| {
            slot.clock
                .by_actor()
                .fold(slot.keys.prefetch_block(token), |sum, (_, runs)| sum ^ runs.base())
        });
        let near = slots.clone().map(|(slot, token)| slot.keys.prefetch_tokens(token));
        let typed =
            slots.clone().filter_map(|(slot, token)| Some((slot.collections.as_ref()?, token)));
        let roots = typed.clone().map(|(it, _)| u64::from(it.is_empty()));
        let summaries = typed.map(|(it, token)| u64::from(it.summaries.has_token(token)));
        let cells = slots.filter_map(|(slot, token)| slot.keys.likely(token));
        let cells = cells.map(|(key, held)| key.len() as u64 ^ held.bytes());
        heads
            .chain(lists)
            .chain(roots)
            .chain(near)
            .chain(cells)
            .chain(summaries)
            .fold(0, |sum, read| sum ^ read)
    }

    /// Goes on after [`Index::prefetch`] for keys that commands will use, with the summaries of their
    /// collections. Returns for each key that is only read the value that will probably be copied.
    pub(in crate::storage) fn prefetch_for_commands<const N: usize>(
        &self,
        uses: &[KeyUse],
    ) -> [Option<ValuePointer>; N] {
        let pointer_of = |entry: &IndexEntry| match entry {
            IndexEntry::Single { pointer, .. } => Some(*pointer),
            IndexEntry::Full(_) => None,
        };
        let mut pointers = [None; N];
        let mut typed = [None; N];
        for ((pointer, typed), it) in pointers.iter_mut().zip(&mut typed).zip(uses) {
            let Some(slot) = self.slot(it.token.slot()) else { continue };
            let collections = slot.collections.as_deref();
            *typed = collections.and_then(|all| Some((all, all.summaries.first_of(it.token)?)));
            if typed.is_none() && it.only_reads {
                *pointer = slot.keys.likely(it.token).and_then(|(_, entry)| pointer_of(entry));
            }
        }
        if typed.iter().all(Option::is_none) {
            return pointers;
        }
        // The loads overlap only in tight loops, and those of the second need those of the first.
        let found = typed.iter().flatten();
        let heads = found.clone().fold(0, |sum, (all, (at, summary))| {
            let ends = [all.entries.first_key_value(), all.entries.last_key_value()];
            ends.iter().flatten().fold(sum ^ at.0.0 ^ summary.entries(), |sum, it| sum ^ it.0.0.0)
        });
        let names = found.fold(0, |sum, (_, (at, _))| sum ^ at.1.as_bytes()[0]);
        std::hint::black_box((heads, names));
        for ((pointer, typed), it) in pointers.iter_mut().zip(typed).zip(uses) {
            // Which member of a larger collection is wanted, only the command can tell.
            if let Some((all, (at, _))) =
                typed.filter(|(_, (_, of))| it.only_reads && of.entries() == 1)
            {
                *pointer = all.entries.range(at..).next().and_then(|(_, entry)| pointer_of(entry));
            }
        }
        pointers
    }

    pub(in crate::storage) fn buckets(&self) -> &Buckets {
        &self.buckets
    }

    pub(in crate::storage) fn void_subtotals(&self) -> &BTreeSet<Position> {
        &self.void_subtotals
    }

    /// The cached plain keys of a slot, if it was ever written to.
    #[inline]
    pub(in crate::storage) fn keys(&self, slot: Slot) -> Option<&OrderedTable<IndexEntry>> {
        self.slot(slot).map(|slot| &slot.keys)
    }

    /// How many slots were ever written to.
    pub(in crate::storage) fn touched_count(&self) -> u64 {
        self.touched.len() as u64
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
        let held = |slot: &SlotIndex| !slot.clock.is_empty() || slot.counts.entries > 0;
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

    #[inline]
    pub(in crate::storage) fn counts_of(&self, slot: Slot) -> Counts {
        self.slot(slot).map_or_else(Counts::default, |slot| slot.counts)
    }

    #[inline]
    pub(in crate::storage) fn delete_log_memory(&self) -> u64 {
        self.delete_memory
    }

    /// The memory that the slots take however few keys they have.
    pub(in crate::storage) fn slots_memory(&self) -> u64 {
        self.touched.len() as u64 * (size_of::<SlotIndex>() as u64 + SLOT_BYTES)
    }

    /// The memory of the cached entries and the listed deadlines.
    #[inline]
    pub(in crate::storage) fn memory(&self) -> u64 {
        self.memory + self.deadlines.memory()
    }

    pub(in crate::storage) fn hints(&self) -> impl Iterator<Item = (HintId, HintHead)> + '_ {
        self.hints.iter().map(|(id, hint)| (*id, hint.unpack(&self.retired)))
    }

    pub(in crate::storage) fn hint(&self, id: HintId) -> Option<HintHead> {
        self.hints.get(&id).map(|hint| hint.unpack(&self.retired))
    }

    pub(in crate::storage) fn packed_hints(&self) -> &BTreeMap<HintId, PackedHint> {
        &self.hints
    }

    /// The ID of the next hint. No ID is ever used twice.
    pub(in crate::storage) fn next_hint(&self) -> HintId {
        self.next_hint
    }
}
