//! Salvages a damaged log: every record that is still intact goes into a new log.
//!
//! A lost batch may have held anything: newer entries, deletes, clocks. So the rest of a slot is true but incomplete.
//! Its clock must be dropped, or it would claim to have replaced the lost data; the new clock has only the dots of the
//! remaining values. But the dots that each key had seen are still valid: the clock at the time of the key's own last
//! record joins the key's residual context, and so do the contexts of its values, so that no replaced value comes back.
//! It must be the clock of *that time*: a later one may cover a newer value of the same key whose record is lost. For
//! the same reason a key with an unreadable value is dropped completely: the dots that it had seen cover the value.
//!
//! The delete log and the mark are dropped with the clock. Keys that the log named stay, without a value and with all
//! dots that they had seen: the shard announces them again under a dot of its own, because peers could not be told once
//! clocks are equal (`shard::recovery`). The copy catches up with other replicas before it counts for reads.
//!
//! Invariant: the damaged log is only read. Not here: detecting damage (`recover`), and replacing the old log by the
//! new one ([`RealDisk`](crate::storage::RealDisk)).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use crate::causality::{Actor, Dot, DotSet, Entry, Resolve, RetiredActors, Value};
use crate::key::Key;
use crate::ring::{Slot, Token};
use crate::rules::{Rule, holds};
use crate::storage::files::names::{file_name, segment_number};
use crate::storage::log::batch::{self, ALIGNMENT, BatchError};
use crate::storage::log::checkpoint::Checkpoint;
use crate::storage::log::record::{self, BadRecord, Record, Records};
use crate::storage::log::removed::RemovedRun;
use crate::storage::{
    Batch, Body, Disk, HintHead, HintId, LogEnd, Options, Store, StoreError, ValuePointer,
};

/// The steps in which a segment is read: an unreadable one is left out.
const STEP_BYTES: u32 = 64 << 10;
/// Entries written in one batch.
const ENTRIES_PER_BATCH: usize = 1024;

/// The counts of salvaged and lost data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SalvageReport {
    /// Whole batches found.
    pub batches: u64,
    /// Places where at least one batch is missing.
    pub gaps: u64,
    /// Keys saved that have a value.
    pub keys: u64,
    /// Keys left out, because one of their values cannot be read.
    pub keys_lost: u64,
    /// Hints saved.
    pub hints: u64,
    /// Hints left out, because one of their values cannot be read.
    pub hints_lost: u64,
}

impl fmt::Display for SalvageReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SalvageReport { batches, gaps, keys, keys_lost, hints, hints_lost } = self;
        write!(
            f,
            "{batches} whole batches with {gaps} gaps between them: {keys} keys and {hints} hints are \
             saved; {keys_lost} keys and {hints_lost} hints have unreadable values; other replicas may \
             have these, and the data in the gaps"
        )
    }
}

/// A key's state after its last intact record.
struct SalvagedKey {
    entry: Entry<ValuePointer>,
    /// The slot's clock at a time when the key was in this state. `None` while nothing was lost since.
    clock_then: Option<Rc<DotSet>>,
}

type KeyId = (Slot, Token, Key);

/// The data that were read so far.
#[derive(Default)]
struct SalvageState {
    /// The last batch before the checkpoint was made, and the checkpoint's clocks and marks until it is reached.
    made_after: Batch,
    later: Vec<Record>,
    last: Batch,
    link: u32,
    clocks: BTreeMap<Slot, DotSet>,
    keys: BTreeMap<KeyId, SalvagedKey>,
    /// Keys with a record since the last gap.
    fresh: BTreeSet<KeyId>,
    /// Those of them that removed segments followed. Their state may be out of date until the checkpoint is reached.
    doubted: BTreeSet<KeyId>,
    /// The key of each delete in the delete log.
    deletes: BTreeMap<(Slot, Dot), KeyId>,
    retired: RetiredActors,
    refused: BTreeSet<Actor>,
    hints: BTreeMap<HintId, HintHead>,
    salvaged: SalvageReport,
}

/// Reads the intact parts of a log, and writes them as a new log into an empty directory, durably.
pub fn salvage<D: Disk>(
    from: &mut D,
    into: D,
    options: Options,
) -> Result<SalvageReport, StoreError> {
    // Without a readable checkpoint, clocks and actors are known only as far as the segments name them.
    let start = match Checkpoint::load(from) {
        Ok(found) => found.map(|(start, _)| start).unwrap_or_default(),
        Err(StoreError::Damaged { .. }) => Checkpoint::default(),
        Err(error) => return Err(error),
    };
    let mut pieces = SalvageState::after(&start);
    let mut segments: Vec<u32> =
        from.list()?.iter().filter_map(|name| segment_number(name)).collect();
    segments.retain(|segment| !start.removed.contains(*segment));
    segments.sort_unstable();
    let mut runs = start.removed.inner().iter().peekable();
    for segment in segments {
        while let Some(run) = runs.next_if(|run| run.from < segment) {
            pieces.skip(run);
        }
        let bytes = read_skipping_errors(from, segment)?;
        pieces.segment(segment, &bytes)?;
    }
    pieces.reached(pieces.last);
    pieces.bind_to_clocks();
    write(from, into, options, pieces)
}

/// A segment's bytes, with zeros where the disk cannot read them.
fn read_skipping_errors<D: Disk>(disk: &mut D, segment: u32) -> Result<Vec<u8>, StoreError> {
    let name = file_name(segment);
    let len = disk.len(&name)?;
    let mut bytes = Vec::with_capacity(len as usize);
    while (bytes.len() as u64) < len {
        let (at, left) = (bytes.len() as u64, len - bytes.len() as u64);
        let step = left.min(u64::from(STEP_BYTES)) as u32;
        match disk.read_now(&name, at, step) {
            Ok(read) => bytes.extend(read),
            Err(_) => bytes.resize(bytes.len() + step as usize, 0),
        }
    }
    Ok(bytes)
}

impl SalvageState {
    /// Begins behind a checkpoint. Its clocks are of a later time than the first records, so they join only then.
    fn after(start: &Checkpoint) -> Self {
        let LogEnd { batch: last, link } = start.removed.start().1;
        let mut pieces =
            SalvageState { last, link, made_after: start.made_after, ..SalvageState::default() };
        for record in start.records().flatten() {
            if matches!(record, Record::Clock { .. } | Record::Mark { .. }) {
                pieces.later.push(record);
            } else {
                pieces.record(record);
            }
        }
        pieces
    }

    /// Goes on behind segments that a compaction removed. They may have had newer records of any key so far.
    fn skip(&mut self, run: &RemovedRun) {
        if (self.last, self.link) != (run.before.batch, run.before.link) {
            self.gap();
        }
        self.doubted.extend(self.fresh.iter().cloned());
        self.bind_to_clocks();
        (self.last, self.link) = (run.last.batch, run.last.link);
    }

    /// The log goes on after this batch. Once that is behind the checkpoint, its clocks hold.
    fn reached(&mut self, batch: Batch) {
        if batch >= self.made_after {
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
                    // One with an earlier number is from a tail that was abandoned after a crash.
                    if header.segment == segment && header.batch > self.last {
                        let first = (offset + batch::HEADER_BYTES) as u32;
                        let next = header.batch.0 == self.last.0 + 1;
                        if !next || header.previous != self.link {
                            self.gap();
                        }
                        self.reached(Batch(header.batch.0 - 1));
                        self.batch(body, segment, first)?;
                        (self.last, self.link) = (header.batch, header.link);
                    }
                    offset += header.stride();
                }
                // The search skips the inside of a batch, because a client's value may look like a batch.
                Err(BatchError::Body(header) | BatchError::Stray(header)) => {
                    offset += header.stride()
                }
                Err(BatchError::Format(format)) => {
                    let what = format!("a batch of format {format}");
                    return Err(foreign(segment, offset, what));
                }
                Err(BatchError::Nothing | BatchError::Header) => offset += ALIGNMENT,
            }
        }
        Ok(())
    }

    fn batch(&mut self, body: &[u8], segment: u32, first: u32) -> Result<(), StoreError> {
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

    /// Applies a record. `false` when it counts retired actors whose list was lost in a gap.
    fn record(&mut self, mut record: Record) -> bool {
        if record.resolve(&self.retired).is_err() {
            return false;
        }
        match record {
            Record::Entry { slot, token, key, dots, deletes, entry, expiries: _ } => {
                let clock = self.clocks.entry(slot).or_default();
                dots.iter().for_each(|dot| clock.insert(*dot));
                let at = (slot, token, key);
                let logged = deletes.into_iter().map(|dot| ((slot, dot), at.clone()));
                self.deletes.extend(logged);
                self.fresh.insert(at.clone());
                let entry = entry.map(|_, stored| stored.place());
                self.keys.insert(at, SalvagedKey { entry, clock_then: None });
            }
            Record::Clock { slot, clock } => self.clocks.entry(slot).or_default().union(&clock),
            Record::Hint { id, owed_to, slot, key, delta } => {
                let delta = delta.map(|_, value| value.place());
                self.hints.insert(id, HintHead { owed_to, slot, key, delta });
            }
            Record::HintDone { id } => {
                self.hints.remove(&id);
            }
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
            Record::Recovering { .. } => {}
        }
        true
    }

    fn reset_slot(&mut self, slot: Slot) {
        self.clocks.remove(&slot);
        self.keys.retain(|(other, ..), _| *other != slot);
        self.doubted.retain(|(other, ..)| *other != slot);
        self.fresh.retain(|(other, ..)| *other != slot);
        self.deletes.retain(|(other, _), _| *other != slot);
    }

    fn gap(&mut self) {
        self.salvaged.gaps += 1;
        self.doubted.clear();
        self.bind_to_clocks();
    }

    /// Binds all keys with a record since the last gap to the present clocks, under which their state is valid.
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

fn write<D: Disk>(
    from: &mut D,
    into: D,
    options: Options,
    pieces: SalvageState,
) -> Result<SalvageReport, StoreError> {
    let SalvageState { clocks, keys, deletes, retired: dead, refused, hints, mut salvaged, .. } =
        pieces;
    let deleted: BTreeSet<KeyId> = deletes.into_values().collect();
    let (mut store, opened) = Store::open(into, options)?;
    assert_eq!(opened.batches, 0, "what is saved goes into an empty directory");
    store.stage_recovering(true);
    if !dead.is_empty() {
        store.stage_retired(dead.actors());
    }
    for actor in refused.into_iter().filter(|actor| !dead.contains(*actor)) {
        store.stage_refused(actor);
    }
    for (count, (at, piece)) in keys.into_iter().enumerate() {
        if piece.entry.is_empty() && !deleted.contains(&at) {
            continue;
        }
        let (slot, _, key) = at;
        let Some(values) = values(from, &dead, piece.entry.values()) else {
            salvaged.keys_lost += 1;
            continue;
        };
        salvaged.keys += u64::from(!values.is_empty());
        let mut residual = piece.entry.residual().clone();
        if holds(Rule::SalvageSeen) {
            residual.union(piece.clock_then.as_deref().unwrap_or(&DotSet::EMPTY));
            // The records of the clock may be lost, too. But a value replaced everything that its writer had seen.
            values.iter().for_each(|(_, value)| residual.union(&value.meta.context));
        }
        let renewals = piece.entry.renewals().clone();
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
            store.make_durable()?;
        }
    }
    if !holds(Rule::DamagedClock) {
        clocks.iter().for_each(|(slot, clock)| store.stage_clock(*slot, clock));
    }
    for hint in hints.into_values() {
        let HintHead { owed_to, slot, key, delta } = hint;
        let Some(values) = values(from, &dead, &delta.values) else {
            salvaged.hints_lost += 1;
            continue;
        };
        let mut values = values.into_iter().map(|(_, value)| value);
        let delta = delta.map(|_, _| values.next().expect("as many as there were places"));
        store.stage_hint(owed_to, slot, &key, delta);
        salvaged.hints += 1;
    }
    store.make_durable()?;
    Ok(salvaged)
}

/// The values at these places, if all of them can be read with this list of retired actors.
fn values<D: Disk>(
    disk: &mut D,
    dead: &RetiredActors,
    places: &[(Dot, ValuePointer)],
) -> Option<Vec<(Dot, Value)>> {
    let read = |(dot, place): &(_, ValuePointer)| {
        let bytes = disk.read_now(&file_name(place.segment), place.offset.into(), place.len);
        let mut value = record::decode_value(&bytes.ok()?).ok()?;
        value.resolve(dead).ok()?;
        Some((*dot, value))
    };
    places.iter().map(read).collect()
}

fn foreign(segment: u32, offset: usize, what: String) -> StoreError {
    StoreError::Foreign { file: file_name(segment), offset: offset as u64, what }
}
