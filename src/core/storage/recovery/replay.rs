//! Applies a log's records to the index, in order.
//!
//! Invariant: a record that contradicts earlier ones is an error that names the contradiction. Not
//! here: where the records come from (`recover`), and their effect on the index (`index`).

use ringdove_protocol::causality::Resolve;
use ringdove_protocol::ring::Token;

use super::minted::MintedCounters;
use crate::storage::index::entry::IndexEntry;
use crate::storage::index::slots::Index;
use crate::storage::index::stored::Stored;
use crate::storage::log::checkpoint::Checkpoint;
use crate::storage::log::record::{BadRecord, EntryDots, Record, Records, ShortRecord};
use crate::storage::{Batch, HintHead, StoreError, ValuePointer};

/// The number of records whose index entries are prefetched together.
const PREFETCH_RECORDS: usize = 32;

/// The reason why a sequence of records cannot be applied.
#[derive(Debug)]
pub(in crate::storage) enum ReplayError {
    /// A record is malformed, or contradicts earlier ones.
    Damaged(String),
    /// A later release wrote a record.
    Foreign(String),
}

impl ReplayError {
    /// Converts the error into one that names a file and an offset.
    pub(in crate::storage) fn at(self, file: &str, offset: u64) -> StoreError {
        let file = file.to_owned();
        match self {
            ReplayError::Damaged(why) => StoreError::Damaged { file, offset, why },
            ReplayError::Foreign(what) => StoreError::Foreign { file, offset, what },
        }
    }

    /// Like [`ReplayError::at`], but also names the batch.
    pub(in crate::storage) fn in_batch(self, batch: Batch, file: &str, offset: u32) -> StoreError {
        let named = match self {
            ReplayError::Damaged(why) => ReplayError::Damaged(format!("batch {}: {why}", batch.0)),
            ReplayError::Foreign(what) => ReplayError::Foreign(what),
        };
        named.at(file, offset.into())
    }
}

/// The state after all records so far.
pub(in crate::storage) struct Replay {
    pub(in crate::storage) index: Index,
    pub(in crate::storage) minted: MintedCounters,
    may_spill: bool,
    may_merge: bool,
    /// A reusable buffer for the bytes of a key.
    key: Vec<u8>,
}

impl Replay {
    /// Starts with an index, and tracks the counters of the actor with this nonce.
    pub(in crate::storage) fn new(index: Index, last_actor_nonce: Option<u64>) -> Self {
        Replay {
            // The runs of a manifest stay until there is another.
            may_merge: !index.unsaved.has_cuts(),
            may_spill: true,
            index,
            minted: MintedCounters::of(last_actor_nonce),
            key: Vec::new(),
        }
    }

    /// Keeps the index within its memory, if it has runs.
    pub(in crate::storage) fn make_room(&mut self) {
        if self.may_spill && self.index.must_spill() {
            // The files of an index that is not resumed may take the space that is needed.
            let stored = self.index.stored.as_ref().filter(|_| self.may_merge);
            stored.into_iter().for_each(Stored::remove_obsolete);
            let spilled = self.index.spill();
            let merged =
                spilled.and_then(|()| if self.may_merge { self.index.merge_now() } else { Ok(()) });
            if let Err(error) = merged {
                log::warn!(
                    "cannot write the index: {error}; it stays in memory until that is possible"
                );
                self.may_spill = false;
            }
        }
        self.index.evict(usize::MAX);
    }

    /// Applies the records of a checkpoint.
    pub(in crate::storage) fn checkpoint(&mut self, start: &Checkpoint) -> Result<(), StoreError> {
        // These records are in no segment, so their bytes are charged to segment 0.
        self.index.record_in(0);
        let applied = self.apply(start.records(), u32::MAX);
        applied.map(drop).map_err(|refused| refused.at("the checkpoint", 0))
    }

    /// Applies at most the first `most` records. Returns the total number of records.
    pub(in crate::storage) fn apply(
        &mut self,
        mut records: Records<'_>,
        most: u32,
    ) -> Result<u32, ReplayError> {
        let (mut count, mut ahead) = (0, Vec::with_capacity(PREFETCH_RECORDS));
        loop {
            let room = (most - count).min(PREFETCH_RECORDS as u32) as usize;
            // Collect a sequence of short records first, so that their cache misses overlap.
            while ahead.len() < room
                && let Some(short) = records.next_short()
            {
                ahead.push(short);
            }
            if !ahead.is_empty() {
                count += ahead.len() as u32;
                self.apply_short_records(&mut ahead);
                continue;
            }
            if count >= most {
                return Ok(count + records.count() as u32);
            }
            if !self.next(&mut records)? {
                return Ok(count);
            }
            count += 1;
        }
    }

    /// Applies the next record, if there is one.
    fn next(&mut self, records: &mut Records<'_>) -> Result<bool, ReplayError> {
        if let Some((short, pointer)) = records.next_short() {
            let token = Token::of_stored(short.key.whole(&mut self.key));
            self.apply_short(token, &short, pointer);
            return Ok(true);
        }
        match records.next() {
            None => return Ok(false),
            Some(Ok(record)) => self.record(record).map_err(ReplayError::Damaged)?,
            Some(Err(BadRecord::Malformed(why))) => {
                return Err(ReplayError::Damaged(why.to_string()));
            }
            Some(Err(BadRecord::Unknown(what))) => return Err(ReplayError::Foreign(what)),
        }
        Ok(true)
    }

    /// Applies and drains a sequence of short records, after prefetching their index entries.
    fn apply_short_records(&mut self, records: &mut Vec<(ShortRecord<'_>, ValuePointer)>) {
        let mut tokens = [Token(0); PREFETCH_RECORDS];
        for (token, (short, _)) in tokens.iter_mut().zip(records.iter()) {
            *token = Token::of_stored(short.key.whole(&mut self.key));
        }
        std::hint::black_box(self.index.prefetch(&tokens[..records.len()]));
        for (token, (short, pointer)) in tokens.into_iter().zip(records.drain(..)) {
            self.apply_short(token, &short, pointer);
        }
    }

    fn apply_short(&mut self, token: Token, short: &ShortRecord<'_>, pointer: ValuePointer) {
        self.minted.dots(short.slot, short.new_dots().iter().copied());
        let key = short.key.whole(&mut self.key);
        let entry = IndexEntry::single(short.dot, pointer, short.expires);
        self.index.replace_entry(short.slot, token, key, short.new_dots(), Some(entry));
    }

    fn record(&mut self, mut record: Record) -> Result<(), String> {
        self.minted.note(&record);
        let index = &mut self.index;
        // A dot set refers to retired actors by their count, so it needs the list as replayed so
        // far.
        record.resolve(index.retired()).map_err(|why| why.to_string())?;
        match record {
            Record::Entry { slot, token, key, dots, deletes, expiries, entry } => {
                let entry = entry.map(|_, stored| stored.pointer());
                let named = EntryDots { added: &dots, deletes: &deletes, expiries: &expiries };
                index.put_entry(slot, (token, key.as_bytes()), named, entry);
            }
            Record::Clock { slot, clock } => index.join_clock(slot, &clock),
            Record::Hint { id, owed_to, slot, key, delta } => {
                let delta = delta.map(|_, value| value.pointer());
                index.put_hint(id, HintHead { owed_to, slot, key, delta });
            }
            Record::HintDone { id } => index.remove_hint(id),
            Record::Mark { slot, mark } => index.raise_mark(slot, &mark),
            Record::RangeContext(range) => index.add_range_context(range),
            Record::Recovering { recovering } => index.set_recovering(recovering),
            // The checkpoint lists these actors already, because it describes a later moment.
            Record::Retired { before, actors } if index.retired().continues(before, &actors) => {
                index.set_retired(index.retired().clone());
            }
            Record::Retired { before, actors } => {
                // Dot sets depend on the positions in the list, so it must have no gap.
                if before != index.retired().count() {
                    let listed = index.retired().count();
                    let why = format!("{before} retired actors should be listed, and {listed} are");
                    return Err(why);
                }
                let longer = index.retired().and(actors).map_err(|twice| twice.to_string())?;
                index.set_retired(longer);
            }
            Record::Refused { actor } => index.refuse(actor),
            Record::SlotReset { slot } => index.reset_slot(slot),
        }
        Ok(())
    }
}
