//! Lets background work wait until other threads have read what its next step needs.
//!
//! Invariant: a step waits only a few times, so work gets on even where the page cache keeps nothing, or
//! the file system cannot tell what is cached. Not here: the requests that wait (`loading`, and `shard`).

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};

use super::Store;
use crate::storage::files::names::file_name;
use crate::storage::index::stored::Span;
use crate::storage::{DiskRead, Position, READS_PER_STEP, ReadTicket, ValuePointer};

/// One step of a scan stays within this many bytes of each run. If they are not cached, more is read, so
/// that the following steps need not wait.
const STEP_BYTES: u64 = 256 << 10;
const SCAN_BYTES: u64 = 1 << 20;
/// A value is read with the rest of the aligned parts of its segment that have this size.
const VALUE_PART_BYTES: u32 = 256 << 10;
/// How often a step waits before it reads by itself. It may need something else after a wait.
const WAITS_MAX: u32 = 4;
/// The most times in a row that work goes on without a check, after waiting has not helped.
const UNCHECKED_MAX: u32 = 4_096;

/// The background work that reads the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scan {
    /// Compaction's search of the index.
    Compaction,
    /// Compaction's reads of the values that it moves.
    Moves,
    /// The dropping of slots.
    Drops,
    /// The search for corrupt values.
    Scrub,
    /// The search for deadlines.
    Deadlines,
    /// The removal of expired values.
    Expiry,
    /// The removal of expired collections.
    Sweeps,
    /// The stripping of residual contexts.
    Residues,
    /// The search for actor IDs to retire.
    Actors,
    /// The search for serial operations that were left unfinished.
    Marks,
    /// The same for transactions across slots.
    Intents,
    /// The pruning of history.
    History,
}

/// The reads of each [`Scan`].
#[derive(Debug, Default)]
pub(super) struct ReadAhead([ScanReads; Scan::History as usize + 1]);

#[derive(Debug, Default)]
struct ScanReads {
    in_flight: Vec<ReadTicket>,
    /// How often the next step has waited.
    waits: u32,
    /// How many more steps go on without a check, and how many did so the last time.
    unchecked: u32,
    backoff: u32,
}

impl Store {
    /// Notes that a read has finished.
    pub fn on_read(&mut self, ticket: ReadTicket) {
        self.read_ahead.0.iter_mut().for_each(|it| it.in_flight.retain(|other| *other != ticket));
    }

    /// Whether reads for a scan are in flight.
    pub fn awaits_reads(&self, scan: Scan) -> bool {
        !self.read_ahead.0[scan as usize].in_flight.is_empty()
    }

    /// Whether a scan must put off its next step. `begin` begins the reads that the step needs.
    fn defers(&mut self, scan: Scan, begin: impl FnOnce(&mut Self) -> Vec<ReadTicket>) -> bool {
        if self.awaits_reads(scan) {
            return true;
        }
        let reads = &mut self.read_ahead.0[scan as usize];
        if reads.unchecked > 0 {
            reads.unchecked -= 1;
            return false;
        }
        let tickets = begin(self);
        let reads = &mut self.read_ahead.0[scan as usize];
        let waits = std::mem::take(&mut reads.waits);
        if tickets.is_empty() {
            reads.backoff = if waits > 0 { 0 } else { reads.backoff };
        } else if waits < if reads.backoff == 0 { WAITS_MAX } else { 1 } {
            reads.in_flight = tickets;
            reads.waits = waits + 1;
        } else {
            reads.unchecked = reads.backoff;
            reads.backoff = (reads.backoff * 2).clamp(1, UNCHECKED_MAX);
        }
        reads.waits > 0
    }

    /// Whether a scan must put off its step from a position on, because the rows for it are being read.
    pub fn defers_scan(&mut self, scan: Scan, slot: Slot, after: Option<&Position>) -> bool {
        // The scan goes on with the following slots, so their rows are read too.
        self.index.has_evicted(slot)
            && self.defers_span(scan, &Span::of_slot(slot, after).onwards())
    }

    pub(super) fn defers_span(&mut self, scan: Scan, span: &Span) -> bool {
        self.defers(scan, |store| match store.cold_rows(span, STEP_BYTES).is_empty() {
            true => Vec::new(),
            false => store.warm_in_background(span, SCAN_BYTES),
        })
    }

    /// The same for a step that looks up keys with these tokens.
    pub fn defers_lookups(&mut self, scan: Scan, tokens: impl Iterator<Item = Token>) -> bool {
        let evicted = tokens.filter(|it| self.index.has_evicted(it.slot()));
        self.defers_spans(scan, evicted.map(|it| Span::of_token(it, &[])).collect())
    }

    /// The same for a step that looks up or changes these keys or subkeys.
    pub fn defers_keys<'a>(&mut self, scan: Scan, keys: impl Iterator<Item = &'a Key>) -> bool {
        let spans = self.spans_to_load(keys);
        self.defers_spans(scan, spans)
    }

    /// Begins to read the rows of these keys or subkeys, unless they are in memory.
    pub fn warm_keys<'a>(&mut self, keys: impl Iterator<Item = &'a Key>) -> Vec<ReadTicket> {
        let spans = self.spans_to_load(keys);
        self.warm_cells(spans.into_iter(), false)
    }

    fn spans_to_load<'a>(&self, keys: impl Iterator<Item = &'a Key>) -> Vec<Span> {
        let mut spans = Vec::new();
        for key in keys.take_while(|_| self.has_index_on_disk()) {
            let token = Token::of(key);
            if self.index.needs_loading(token.slot(), token, key.as_bytes()) {
                // A change loads the key from its first row on, unless it is large.
                spans.push(Span::of_token(token, &[]));
                spans.extend(key.is_subkey().then(|| Span::of_token(token, key.as_bytes())));
            }
        }
        spans
    }

    /// Like [`Store::defers_keys`], for a step that also reads the values of these keys.
    pub fn defers_values(&mut self, scan: Scan, keys: &[Key]) -> bool {
        self.defers(scan, |store| {
            let mut tickets = Vec::new();
            for key in keys {
                if tickets.len() >= READS_PER_STEP {
                    break;
                }
                tickets.extend(store.warm_entry(key));
            }
            tickets
        })
    }

    /// Begins to read the entry of a key or subkey, or else its values, unless they are in memory.
    pub fn warm_entry(&mut self, key: &Key) -> Vec<ReadTicket> {
        let token = Token::of(key);
        let rows = self.cold_key(token, key);
        let tickets = Vec::from_iter(rows.iter().filter_map(|it| self.warm_rows(it)));
        if !tickets.is_empty() {
            return tickets;
        }
        let entry = self.entry(token.slot(), key).unwrap_or_default();
        entry.values().iter().filter_map(|(_, pointer)| self.warm_value(*pointer)).collect()
    }

    fn defers_spans(&mut self, scan: Scan, spans: Vec<Span>) -> bool {
        !spans.is_empty() && self.defers(scan, |store| store.warm_cells(spans.into_iter(), true))
    }

    /// The stored bytes of a value that compaction moves, or `None` if they are being read.
    pub(super) fn read_to_move(
        &mut self,
        pointer: ValuePointer,
    ) -> Option<std::io::Result<Vec<u8>>> {
        let name = file_name(pointer.segment);
        let mut bytes = vec![0; pointer.len as usize];
        let mut filled = Ok(false);
        let mut is_checked = false;
        let must_wait = self.defers(Scan::Moves, |store| {
            is_checked = true;
            filled = store.disk.fill_at_once(&name, pointer.offset.into(), &mut bytes);
            let segment_bytes = store.segments.get(pointer.segment).map(|it| it.len);
            let Some(segment_bytes) = segment_bytes.filter(|_| matches!(filled, Ok(false))) else {
                return Vec::new();
            };
            let start = pointer.offset - pointer.offset % VALUE_PART_BYTES;
            let end = (pointer.offset + pointer.len).next_multiple_of(VALUE_PART_BYTES);
            match store.disk.read_in_background(&name, start.into(), end.min(segment_bytes) - start)
            {
                Ok(DiskRead::Later(ticket)) => vec![ticket],
                Ok(DiskRead::Now(_)) | Err(_) => Vec::new(),
            }
        });
        let read = match filled {
            _ if must_wait => return None,
            Ok(false) => {
                // After waiting has not helped, most reads are not checked.
                self.blocking_reads += u64::from(is_checked);
                self.disk.fill(&name, pointer.offset.into(), &mut bytes)
            }
            Ok(true) => Ok(()),
            Err(error) => Err(error),
        };
        Some(read.map(|()| bytes))
    }

    fn warm_in_background(&mut self, span: &Span, most: u64) -> Vec<ReadTicket> {
        self.cold_rows(span, most)
            .iter()
            .filter_map(|it| self.warm_rows_in_background(it))
            .collect()
    }
}
