//! Prepares the index for a request or a scan, so that its queries need not wait for the disk.
//!
//! Every query gives the right answer without this, but blocks if a row is not in the page cache.
//!
//! Not here: the requests that wait (`shard`).

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::types::Subkey;

use super::Store;
use crate::storage::index::stored::Span;
use crate::storage::{DiskRead, FileName, Position, READS_PER_STEP, ReadTicket};

/// How many bytes of each run are read ahead for one key, for one cell, and for a page of anti-entropy.
const KEY_BYTES: u64 = 128 << 10;
const CELL_BYTES: u64 = 8 << 10;
const SCAN_BYTES: u64 = 256 << 10;
/// The same for a page of keys in token order, and for each name of a sorted page.
const LIST_BYTES: u64 = 2 << 20;
const NAME_BYTES: u64 = 64;
/// A generous size of the row of a subkey.
const ROW_BYTES: u64 = 128;

/// A part of a run that is not in the page cache.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ColdRows {
    file: FileName,
    offset: u64,
    len: u32,
}

/// Where the loading of a key begins to read.
fn first_rows(token: Token, key: &Key) -> Span {
    let first = if key.is_history() { Subkey::first_position(key) } else { Key::FIRST };
    Span::of_token(token, first.as_bytes())
}

impl Store {
    /// Brings the entries of a request's key into the cache, unless that needs the disk. Returns
    /// whether it has. `key` is the bytes of a key or a subkey.
    #[inline]
    pub fn load_at_once(&mut self, token: Token, key: &[u8]) -> bool {
        if !self.has_index_on_disk() {
            return true;
        }
        let loaded = self.index.try_load(token, key, false);
        let stats = self.index.stored.as_mut().expect("it is on the disk").stats.get_mut();
        match loaded {
            Ok(false) => stats.hits += 1,
            Ok(true) => stats.misses += 1,
            Err(_) => {}
        }
        loaded.is_ok()
    }

    /// Like [`Store::load_at_once`], but waits for the disk.
    #[inline]
    pub fn load(&mut self, token: Token, key: &[u8]) {
        self.index.load(token, key);
    }

    /// Whether a key is so large that loading it leaves some of its subkeys in the runs.
    pub fn is_partly_cached(&self, token: Token, key: &[u8]) -> bool {
        self.index.is_partial(token, key)
    }

    /// Begins to read the first rows of a key that [`Store::load_at_once`] could not load.
    pub fn warm_key(&mut self, token: Token, key: &Key) -> Vec<ReadTicket> {
        self.index.stored.iter_mut().for_each(|it| it.stats.get_mut().misses += 1);
        self.warm(&first_rows(token, key), KEY_BYTES)
    }

    /// Loads a key or a subkey, or else returns the rows that this would have to wait for.
    #[inline]
    pub fn cold_key(&mut self, token: Token, key: &Key) -> Vec<ColdRows> {
        let is_loaded = !self.index.needs_loading(token.slot(), token, key.as_bytes())
            || self.index.try_load(token, key.as_bytes(), false).is_ok();
        if is_loaded {
            return Vec::new();
        }
        let mut rows = self.cold_rows(&first_rows(token, key), KEY_BYTES);
        if key.is_subkey() && self.is_partly_cached(token, key.as_bytes()) {
            rows.extend(self.cold_subkeys(token, key.as_bytes(), 1));
        }
        rows
    }

    /// Begins to read the rows at these subkeys of a large key, unless they are in the page cache.
    pub fn warm_subkeys(
        &mut self,
        token: Token,
        subkeys: impl Iterator<Item = Key>,
    ) -> Vec<ReadTicket> {
        self.warm_cells(subkeys.map(|it| Span::of_token(token, it.as_bytes())), false)
    }

    /// Begins to read the first rows of each span, unless they are in the page cache.
    pub(super) fn warm_cells(
        &mut self,
        spans: impl Iterator<Item = Span>,
        is_background: bool,
    ) -> Vec<ReadTicket> {
        let mut begun = BTreeSet::new();
        let mut tickets = Vec::new();
        for span in spans {
            // Asking the page cache begins a read too. After so many misses the rest is taken for cold.
            let is_cold = tickets.len() >= READS_PER_STEP;
            for rows in self.rows_of(&span, CELL_BYTES, is_cold) {
                if begun.insert(rows.clone()) {
                    tickets.extend(match is_cold || is_background {
                        true => self.warm_rows_in_background(&rows),
                        false => self.warm_rows(&rows),
                    });
                }
            }
        }
        tickets
    }

    /// Whether a walk from a token on would have to wait for its first rows.
    pub fn has_cold_rows_from(&self, token: Token) -> bool {
        !self.cold_rows(&Span::of_tokens(token..=Token(u64::MAX)), KEY_BYTES).is_empty()
    }

    /// Begins to read the next rows of a slot, unless they are in the page cache.
    pub fn warm_slot(&mut self, slot: Slot, after: Option<&Position>) -> Vec<ReadTicket> {
        match self.index.has_evicted(slot) {
            true => self.warm(&Span::of_slot(slot, after), SCAN_BYTES),
            false => Vec::new(),
        }
    }

    /// Begins to read the rows of one key without loading it, unless they are in the page cache.
    pub fn warm_listed(&mut self, token: Token, key: &[u8]) -> Vec<ReadTicket> {
        match self.index.needs_loading(token.slot(), token, key) {
            true => self.warm(&Span::of_token(token, &[]), KEY_BYTES),
            false => Vec::new(),
        }
    }

    /// Begins to read the first rows of a range of tokens, unless they are in the page cache.
    pub fn warm_tokens(&mut self, tokens: RangeInclusive<Token>) -> Vec<ReadTicket> {
        self.warm(&Span::of_tokens(tokens), LIST_BYTES)
    }

    /// Begins to read about this many names from one on, unless they are in the page cache.
    pub fn warm_names(&mut self, from: &[u8], names: u32) -> Vec<ReadTicket> {
        self.warm(&Span::of_names(from), CELL_BYTES + u64::from(names) * NAME_BYTES)
    }

    /// The number of entries in a slot, if a walk over it reads the runs.
    pub fn stored_entries_of(&self, slot: Slot) -> Option<u64> {
        self.index.has_evicted(slot).then(|| self.index.counts_of(slot).entries)
    }

    /// The rows of a large key that are not in the page cache: those of about this many subkeys, from a
    /// subkey or a position on.
    pub fn cold_subkeys(&self, token: Token, from: &[u8], subkeys: usize) -> Vec<ColdRows> {
        self.cold_rows(&Span::of_token(token, from), CELL_BYTES + subkeys as u64 * ROW_BYTES)
    }

    pub(super) fn cold_rows(&self, span: &Span, most: u64) -> Vec<ColdRows> {
        self.rows_of(span, most, false)
    }

    /// The rows at the beginning of a span: the cold ones, or with `all` the cached ones too.
    fn rows_of(&self, span: &Span, most: u64, all: bool) -> Vec<ColdRows> {
        let parts = self.index.stored.iter().flat_map(|it| it.cold_parts(span, most, all));
        let rows = |(file, part): (FileName, Range<u64>)| ColdRows {
            file,
            offset: part.start,
            len: (part.end - part.start) as u32,
        };
        parts.map(rows).collect()
    }

    /// Begins to read rows into the page cache. An error is left to the read that follows.
    pub fn warm_rows(&mut self, rows: &ColdRows) -> Option<ReadTicket> {
        match self.disk.read(&rows.file, rows.offset, rows.len) {
            Ok(DiskRead::Later(ticket)) => Some(ticket),
            Ok(DiskRead::Now(_)) | Err(_) => None,
        }
    }

    pub(super) fn warm_rows_in_background(&mut self, rows: &ColdRows) -> Option<ReadTicket> {
        match self.disk.read_in_background(&rows.file, rows.offset, rows.len) {
            Ok(DiskRead::Later(ticket)) => Some(ticket),
            Ok(DiskRead::Now(_)) | Err(_) => None,
        }
    }

    fn warm(&mut self, span: &Span, most: u64) -> Vec<ReadTicket> {
        self.cold_rows(span, most).iter().filter_map(|rows| self.warm_rows(rows)).collect()
    }
}
