//! Salvages a damaged log by copying every intact record into a new log.
//!
//! A lost batch may have held anything: newer entries, deletes or clocks. So what remains of a slot
//! is correct but incomplete.
//!
//! - The slot's clock is dropped, because it would claim that the lost values were overwritten. The
//!   new clock has only the dots of the remaining values.
//! - The dots that each key had seen are still valid. So the slot's clock and the contexts of the
//!   key's values are joined into the key's residual context, which keeps overwritten values from
//!   coming back. It must be the clock from *before the next gap*, because a later clock may cover
//!   a newer value of the same key whose record is lost.
//! - For the same reason a key with an unreadable value is dropped completely: the dots that it had
//!   seen cover that value.
//! - The delete log and the low-water mark are dropped with the clock. Keys that were in the delete
//!   log stay, without a value and with all dots that they had seen. The shard announces them again
//!   under a new dot, because anti-entropy does not compare slots whose clocks are equal
//!   (`shard::local_replica::recovery`).
//!
//! If the keys do not fit into the index's memory, the log is read several times, each time for as
//! many slots as do.
//!
//! The salvaged replica catches up with the other replicas before it counts for reads.
//!
//! Invariant: the damaged log is only read. Not here: detecting damage (`recover`), and replacing
//! the old log by the new one ([`RealDisk`](crate::storage::RealDisk)).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::{Bound, Range};
use std::rc::Rc;

use ringdove_protocol::causality::{Actor, Dot, DotSet, Entry, Resolve, RetiredActors, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{SLOTS, Slot, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::Subkey;

use crate::storage::files::names::{file_name, segment_number};
use crate::storage::log::batch::{self, ALIGNMENT, BatchError};
use crate::storage::log::checkpoint::Checkpoint;
use crate::storage::log::damage::SECTOR_BYTES;
use crate::storage::log::record::{self, BadRecord, Record, Records};
use crate::storage::log::removed::{RemovedRange, RemovedSegments};
use crate::storage::log::segment::LEN_MIN;
use crate::storage::{
    Batch, Body, Disk, HintHead, HintId, IndexOptions, LogEnd, Options, RangeContext, Store,
    StoreError, ValuePointer,
};

/// The number of entries that are written in one batch.
const ENTRIES_PER_BATCH: usize = 1024;
/// The approximate memory of an entry during a salvage, besides its key's bytes.
const ENTRY_BYTES: u64 = 700;

/// The counts of salvaged and lost data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SalvageReport {
    /// The number of intact batches.
    pub batches: u64,
    /// The last intact batch.
    pub last: Batch,
    /// The number of gaps, in each of which at least one batch is missing. Unreadable bytes after
    /// the last intact batch count as one.
    pub gaps: u64,
    /// The number of saved keys that have a value.
    pub keys: u64,
    /// The number of keys that were dropped because one of their values is unreadable.
    pub keys_lost: u64,
    /// The number of saved hints.
    pub hints: u64,
    /// The number of hints that were dropped because one of their values is unreadable.
    pub hints_lost: u64,
}

impl fmt::Display for SalvageReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SalvageReport { batches, gaps, keys, keys_lost, hints, hints_lost, last: _ } = self;
        write!(
            f,
            "{batches} whole batches with {gaps} gaps between or after them: {keys} keys and \
             {hints} hints are saved; {keys_lost} keys and {hints_lost} hints have unreadable \
             values; other replicas may have these, and the data in the gaps"
        )
    }
}

/// A key's state after its last intact record.
struct SalvagedKey {
    entry: Entry<ValuePointer>,
    /// The slot's clock at a time when the key was certainly in this state. `None` until the next
    /// gap or the end of the log.
    clock_then: Option<Rc<DotSet>>,
}

type KeyId = (Slot, Token, Key);

fn memory_of((.., key): &KeyId) -> u64 {
    ENTRY_BYTES + 2 * key.as_bytes().len() as u64
}

/// The state that salvage has rebuilt so far.
#[derive(Default)]
struct SalvageState {
    /// The numbers of the slots whose keys are collected. The range shrinks as memory runs out.
    slots: Range<u16>,
    /// The memory that those keys may take, and about how much they do.
    memory_max: u64,
    memory: u64,
    /// The last batch before the checkpoint was made.
    made_after: Batch,
    /// The checkpoint's clocks and low-water marks, held back until `made_after` is reached.
    later: Vec<Record>,
    last: Batch,
    link: u32,
    /// Whether unreadable bytes follow the batch `last`.
    broken_tail: bool,
    clocks: BTreeMap<Slot, DotSet>,
    keys: BTreeMap<KeyId, SalvagedKey>,
    /// Keys with a record since the last gap.
    fresh: BTreeSet<KeyId>,
    /// Keys whose last record came before removed segments. Their state may be out of date until
    /// the checkpoint's moment is reached.
    doubted: BTreeSet<KeyId>,
    /// The key of each delete in the delete log.
    deletes: BTreeMap<(Slot, Dot), KeyId>,
    retired: RetiredActors,
    refused: BTreeSet<Actor>,
    hints: BTreeMap<HintId, HintHead>,
    salvaged: SalvageReport,
}

/// Reads the intact parts of a log, and writes them as a new log into an empty directory, durably.
pub fn salvage(
    from: &mut dyn Disk,
    mut into: impl Disk,
    options: Options,
) -> Result<SalvageReport, StoreError> {
    // Without a readable checkpoint, clocks and actors are known only as far as the segments name
    // them.
    let start = match Checkpoint::load(from) {
        Ok(found) => found.map(|(start, _)| start).unwrap_or_default(),
        Err(StoreError::Damaged { .. }) => Checkpoint::default(),
        Err(error) => return Err(error),
    };
    let last = from.list()?.iter().filter_map(|name| segment_number(name)).max();
    begin_after(&mut into, last.unwrap_or(0), options)?;
    // The new log gets its index at the next start.
    let index = IndexOptions::IN_MEMORY;
    let (mut store, opened) = Store::open(into, Options { index, ..options })?;
    assert_eq!(opened.batches, 0, "what is saved goes into an empty directory");
    let mut salvaged = SalvageReport::default();
    let mut first = 0;
    loop {
        let mut pieces = read(from, &start, first..SLOTS, options.index.memory)?;
        if first == 0 {
            salvaged = pieces.salvaged;
            stage_actors(&mut store, &pieces);
        }
        write_keys(from, &mut store, &mut pieces, &mut salvaged)?;
        first = pieces.slots.end;
        if first == SLOTS {
            write_rest(from, &mut store, pieces, &mut salvaged)?;
            return Ok(salvaged);
        }
    }
}

/// Makes an empty log whose first segment follows the one with the number `last`. The new log takes the
/// directory name of the damaged one, and no path must lead first to damage and then to good data.
fn begin_after(into: &mut dyn Disk, last: u32, options: Options) -> Result<(), StoreError> {
    let empty = LogEnd::default();
    let range = RemovedRange { from: 1, next: last.saturating_add(1), before: empty, last: empty };
    // A log without segments has no names to avoid.
    let Some(removed) = RemovedSegments::of(vec![range]) else { return Ok(()) };
    into.create(&file_name(range.next), LEN_MIN.min(options.segment_bytes).into())?;
    let checkpoint = Checkpoint { removed, ..Checkpoint::default() };
    Ok(into.trim_handle(checkpoint.files(), Vec::new()).make()?)
}

/// Reads the whole log, and keeps the keys of as many of these slots as fit, but of at least one.
fn read(
    from: &mut dyn Disk,
    start: &Checkpoint,
    slots: Range<u16>,
    memory_max: u64,
) -> Result<SalvageState, StoreError> {
    let mut pieces = SalvageState { slots, memory_max, ..SalvageState::after(start) };
    let mut segments: Vec<u32> =
        from.list()?.iter().filter_map(|name| segment_number(name)).collect();
    // Leftover segments are ignored, as in recovery: their live data were moved.
    segments.retain(|segment| !start.removed.contains(*segment));
    segments.sort_unstable();
    let mut ranges = start.removed.inner().iter().peekable();
    for segment in segments {
        while let Some(range) = ranges.next_if(|range| range.from < segment) {
            pieces.skip(range);
        }
        let bytes = read_skipping_errors(from, segment)?;
        pieces.segment(segment, &bytes)?;
    }
    pieces.reached(pieces.last);
    // Treat the end like a gap, so that the last keys get their clock, too.
    pieces.bind_to_clocks();
    // No later batch reveals that the last ones are missing.
    pieces.salvaged.gaps += u64::from(pieces.broken_tail);
    pieces.salvaged.last = pieces.last;
    Ok(pieces)
}

/// A segment's bytes, with wrong ones where the disk cannot read them.
fn read_skipping_errors(disk: &mut dyn Disk, segment: u32) -> Result<Vec<u8>, StoreError> {
    let name = file_name(segment);
    let mut bytes = vec![0; disk.len(&name)? as usize];
    if disk.fill(&name, 0, &mut bytes).is_err() {
        for (index, sector) in bytes.chunks_mut(SECTOR_BYTES).enumerate() {
            if disk.fill(&name, (index * SECTOR_BYTES) as u64, sector).is_err() {
                // Zeros would pass for the unused end of the segment, and not count as a gap.
                sector.fill(u8::MAX);
            }
        }
    }
    Ok(bytes)
}

impl SalvageState {
    /// Starts with the state in a checkpoint.
    fn after(start: &Checkpoint) -> Self {
        let LogEnd { batch: last, link } = start.removed.start().1;
        let mut pieces =
            SalvageState { last, link, made_after: start.made_after, ..SalvageState::default() };
        for record in start.records().flatten() {
            // The checkpoint's clocks are newer than the first records. Applied now, they could
            // cover a value whose record is lost further on.
            if matches!(
                record,
                Record::Clock { .. } | Record::Mark { .. } | Record::RangeContext(_)
            ) {
                pieces.later.push(record);
            } else {
                pieces.record(record);
            }
        }
        pieces
    }

    /// Continues after segments that compaction removed.
    fn skip(&mut self, range: &RemovedRange) {
        if (self.last, self.link) != (range.before.batch, range.before.link) {
            self.gap();
        }
        // The removed segments may have held newer records of any key so far. Bind the keys to the
        // present clocks, in case a gap swallows the rewritten records.
        self.doubted.extend(self.fresh.iter().cloned());
        self.bind_to_clocks();
        (self.last, self.link) = (range.last.batch, range.last.link);
        self.broken_tail = false;
    }

    /// Notes that the log was read up to `batch`, and applies the checkpoint's clocks once their
    /// moment is reached.
    fn reached(&mut self, batch: Batch) {
        if batch >= self.made_after {
            // No gap came in between, so compaction's rewrites were all read, and these keys are up
            // to date.
            self.fresh.extend(std::mem::take(&mut self.doubted));
            for record in std::mem::take(&mut self.later) {
                self.record(record);
            }
        }
    }

    fn segment(&mut self, segment: u32, bytes: &[u8]) -> Result<(), StoreError> {
        let mut offset = 0;
        while offset < bytes.len() {
            match batch::read(&bytes[offset..]) {
                Ok((header, body)) => {
                    // A batch with an earlier number is from a tail that was abandoned after a
                    // crash.
                    if header.segment == segment && header.batch > self.last {
                        let first = (offset + batch::HEADER_BYTES) as u32;
                        let next = header.batch.0 == self.last.0 + 1;
                        if !next || header.previous != self.link {
                            self.gap();
                        }
                        self.reached(Batch(header.batch.0 - 1));
                        self.batch(body, segment, first)?;
                        (self.last, self.link) = (header.batch, header.link);
                        self.broken_tail = false;
                    }
                    offset += header.stride();
                }
                // Skip the batch's body, because a client's value may look like a batch.
                Err(BatchError::Body(header) | BatchError::Stray(header)) => {
                    self.broken_tail |= header.segment == segment && header.batch > self.last;
                    offset += header.stride();
                }
                Err(BatchError::Format(format)) => {
                    // A later release may be able to read this log, so do not salvage around it.
                    let what = format!("a batch of format {format}");
                    return Err(foreign(segment, offset, what));
                }
                Err(BatchError::Header) => {
                    self.broken_tail = true;
                    offset += ALIGNMENT;
                }
                Err(BatchError::Nothing) => offset += ALIGNMENT,
            }
        }
        Ok(())
    }

    fn batch(&mut self, body: &[u8], segment: u32, first: u32) -> Result<(), StoreError> {
        // Decode all records first, so that a malformed batch is not applied in part.
        let records: Result<Vec<Record>, BadRecord> = Records::new(body, segment, first).collect();
        match records {
            Ok(records) => {
                for record in records {
                    if !self.record(record) {
                        self.gap();
                        return Ok(());
                    }
                }
            }
            Err(BadRecord::Unknown(what)) => return Err(foreign(segment, first as usize, what)),
            Err(BadRecord::Malformed(_)) => {
                self.gap();
                return Ok(());
            }
        }
        self.salvaged.batches += 1;
        Ok(())
    }

    /// Applies a record. Returns `false` if it refers to retired actors whose listing was lost in a
    /// gap.
    fn record(&mut self, mut record: Record) -> bool {
        if record.resolve(&self.retired).is_err() {
            return false;
        }
        match record {
            Record::Entry { slot, token, key, dots, deletes, entry, expiries: _ } => {
                let clock = self.clocks.entry(slot).or_default();
                dots.iter().for_each(|dot| clock.insert(*dot));
                if !self.slots.contains(&slot.number()) {
                    return true;
                }
                let at = (slot, token, key);
                let memory = memory_of(&at);
                let logged = deletes.into_iter().map(|dot| ((slot, dot), at.clone()));
                self.deletes.extend(logged);
                self.fresh.insert(at.clone());
                let entry = entry.map(|_, stored| stored.pointer());
                if self.keys.insert(at, SalvagedKey { entry, clock_then: None }).is_none() {
                    self.memory += memory;
                    self.keep_to_memory();
                }
            }
            Record::Clock { slot, clock } => self.clocks.entry(slot).or_default().union(&clock),
            Record::Hint { id, owed_to, slot, key, delta } => {
                let delta = delta.map(|_, value| value.pointer());
                self.hints.insert(id, HintHead { owed_to, slot, key, delta });
            }
            Record::HintDone { id } => {
                self.hints.remove(&id);
            }
            // The mark itself is not kept, but the deletes that it trimmed need no new
            // announcement.
            Record::Mark { slot, mark } => {
                self.deletes.retain(|(other, dot), _| *other != slot || !mark.contains(*dot));
            }
            Record::Retired { before, actors } if self.retired.continues(before, &actors) => {}
            Record::Retired { before, actors } => match self.retired.and(actors) {
                Ok(longer) if before == self.retired.count() => self.retired = longer,
                Ok(_) | Err(_) => return false,
            },
            Record::Refused { actor } => {
                self.refused.insert(actor);
            }
            Record::SlotReset { slot } => self.reset_slot(slot),
            Record::RangeContext(range) => self.add_range_context(&range),
            // The new log is marked as recovering in any case.
            Record::Recovering { .. } => {}
        }
        true
    }

    /// A key from before a gap is left out, because the context may cover its lost value.
    fn add_range_context(&mut self, range: &RangeContext) {
        let id = |(token, key): &(Token, Key)| (range.slot(), *token, key.clone());
        let after = range.after.clone().unwrap_or((Token(0), Key::FIRST));
        for at in self.fresh.range((Bound::Excluded(id(&after)), Bound::Included(id(&range.last))))
        {
            self.keys
                .get_mut(at)
                .expect("what is fresh is there")
                .entry
                .extend_residual(&range.context);
        }
    }

    fn reset_slot(&mut self, slot: Slot) {
        self.clocks.remove(&slot);
        if self.slots.contains(&slot.number()) {
            self.forget(|other| other == slot);
        }
    }

    /// Leaves the last quarter of the slots to a later pass, if the keys take too much memory.
    fn keep_to_memory(&mut self) {
        while self.memory > self.memory_max && self.slots.len() > 1 {
            let ((highest, ..), _) = self.keys.last_key_value().expect("they take memory");
            let used = highest.number() + 1 - self.slots.start;
            self.slots.end = self.slots.start + (used - used.div_ceil(4)).max(1);
            let end = self.slots.end;
            self.forget(|slot| slot.number() >= end);
        }
    }

    /// Drops the keys of some slots.
    fn forget(&mut self, is_dropped: impl Fn(Slot) -> bool) {
        self.keys.retain(|(slot, ..), _| !is_dropped(*slot));
        self.doubted.retain(|(slot, ..)| !is_dropped(*slot));
        self.fresh.retain(|(slot, ..)| !is_dropped(*slot));
        self.deletes.retain(|(slot, _), _| !is_dropped(*slot));
        self.memory = self.keys.keys().map(memory_of).sum();
    }

    fn gap(&mut self) {
        self.salvaged.gaps += 1;
        // The gap may have held the rewritten records of these keys, so they keep their earlier
        // clocks.
        self.doubted.clear();
        self.bind_to_clocks();
    }

    /// Binds each key with a record since the last gap to its slot's current clock, under which the
    /// key's state is known to be valid.
    fn bind_to_clocks(&mut self) {
        let mut clocks: BTreeMap<Slot, Rc<DotSet>> = BTreeMap::new();
        for at in std::mem::take(&mut self.fresh) {
            let known = &self.clocks;
            let clock = clocks
                .entry(at.0)
                .or_insert_with(|| Rc::new(known.get(&at.0).cloned().unwrap_or_default()));
            let piece = self.keys.get_mut(&at).expect("what is fresh is there");
            piece.clock_then = Some(Rc::clone(clock));
        }
    }
}

/// Begins the new log.
fn stage_actors(store: &mut Store, pieces: &SalvageState) {
    let SalvageState { retired, refused, .. } = pieces;
    // Synced data are missing, so this replica must not count for reads before it has caught up.
    store.stage_recovering(true);
    // The list comes before the entries, whose dot sets refer to it.
    if !retired.is_empty() {
        store.stage_retired(retired.actors());
    }
    for actor in refused.iter().filter(|actor| !retired.contains(**actor)) {
        store.stage_refused(*actor);
    }
}

/// Moves the keys of one pass into the new log.
fn write_keys(
    from: &mut dyn Disk,
    store: &mut Store,
    pieces: &mut SalvageState,
    salvaged: &mut SalvageReport,
) -> Result<(), StoreError> {
    let keys = std::mem::take(&mut pieces.keys);
    let deleted: BTreeSet<KeyId> = std::mem::take(&mut pieces.deletes).into_values().collect();
    let retired = &pieces.retired;
    // A collection counts as one key, however many entries it has.
    let (mut saved, mut lost) = (BTreeSet::new(), BTreeSet::new());
    for (count, (at, piece)) in keys.into_iter().enumerate() {
        // A deleted key is kept only if the delete log names it: other replicas may not have seen
        // that delete.
        if piece.entry.is_empty() && !deleted.contains(&at) {
            continue;
        }
        let (slot, token, key) = at;
        // Drop the whole key. Its residual context would cover the unreadable value, and so delete
        // that value on the other replicas.
        let Some(values) = values(from, retired, piece.entry.values()) else {
            salvaged.keys_lost += u64::from(is_new_key(&mut lost, token, &key));
            continue;
        };
        let is_live = |dot: Dot| Subkey::of(&key).is_none_or(|subkey| subkey.is_live(dot));
        let exists = values.iter().any(|(dot, _)| is_live(*dot));
        salvaged.keys += u64::from(exists && is_new_key(&mut saved, token, &key));
        let mut residual = piece.entry.residual().clone();
        if holds(Rule::SalvageSeen) {
            residual.union(piece.clock_then.as_deref().unwrap_or(&DotSet::EMPTY));
            // The records of the clock may be lost, too. But a value replaced everything that its
            // writer had seen.
            values.iter().for_each(|(_, value)| residual.union(&value.meta.context));
        }
        let renewals = piece.entry.renewals().clone();
        // The new clock gets only the dots that are really here, so that anti-entropy brings back
        // all the others.
        let dots: Vec<_> = values.iter().map(|(dot, _)| *dot).chain(renewals.dots()).collect();
        let values = values.into_iter().map(|(dot, value)| (dot, Body::New(value))).collect();
        store.stage_entry(
            slot,
            &key,
            &dots,
            &[],
            Entry::from_parts(values, residual).with_renewals(renewals),
        );
        if count % ENTRIES_PER_BATCH == 0 {
            // Flush now and then, so that the new log is not buffered in memory as a whole.
            store.make_durable()?;
        }
    }
    store.make_durable()?;
    // Nothing reads these keys from the new store, so its index need not keep them.
    Vec::from_iter(store.occupied()).into_iter().for_each(|slot| store.index.reset_slot(slot));
    Ok(())
}

/// Ends the new log with what belongs to no key.
fn write_rest(
    from: &mut dyn Disk,
    store: &mut Store,
    pieces: SalvageState,
    salvaged: &mut SalvageReport,
) -> Result<(), StoreError> {
    let SalvageState { clocks, retired, hints, .. } = pieces;
    if !holds(Rule::DamagedClock) {
        clocks.iter().for_each(|(slot, clock)| store.stage_clock(*slot, clock));
    }
    for hint in hints.into_values() {
        let HintHead { owed_to, slot, key, delta } = hint;
        let Some(values) = values(from, &retired, &delta.values) else {
            salvaged.hints_lost += 1;
            continue;
        };
        let mut values = values.into_iter().map(|(_, value)| value);
        let delta = delta.map(|_, _| values.next().expect("as many as there were places"));
        store.stage_hint(owed_to, slot, &key, delta);
        salvaged.hints += 1;
    }
    store.make_durable()?;
    Ok(())
}

/// Whether the client's key to which a stored key belongs is not among those `counted`, and adds
/// it. Keys come in the order of their tokens, so only those of the latest token are kept.
fn is_new_key(counted: &mut BTreeSet<(Token, Key)>, token: Token, key: &Key) -> bool {
    counted.retain(|(other, _)| *other == token);
    counted.insert((token, key.parent()))
}

/// Reads the values at these pointers. Returns `None` if any of them is unreadable, or needs
/// retired actors that are not listed.
fn values(
    disk: &mut dyn Disk,
    retired: &RetiredActors,
    pointers: &[(Dot, ValuePointer)],
) -> Option<Vec<(Dot, Value)>> {
    let read = |(dot, pointer): &(_, ValuePointer)| {
        let bytes = disk.read_now(&file_name(pointer.segment), pointer.offset.into(), pointer.len);
        let mut value = record::decode_value(&bytes.ok()?).ok()?;
        value.resolve(retired).ok()?;
        Some((*dot, value))
    };
    pointers.iter().map(read).collect()
}

fn foreign(segment: u32, offset: usize, what: String) -> StoreError {
    StoreError::Foreign { file: file_name(segment), offset: offset as u64, what }
}
