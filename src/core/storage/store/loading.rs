//! Prepares the index for a request or a scan, so that its queries need not wait for the disk.
//!
//! Every query gives the right answer without this, but blocks if a row is not in the page cache.
//!
//! Not here: the requests that wait (`shard`).

use std::ops::{Range, RangeInclusive};

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::types::Subkey;

use super::Store;
use crate::storage::index::stored::Span;
use crate::storage::{DiskRead, FileName, Position, ReadTicket};

/// How many bytes of each run are read ahead for one key, and for one step of a scan.
const KEY_BYTES: u64 = 128 << 10;
const CELL_BYTES: u64 = 8 << 10;
const SCAN_BYTES: u64 = 256 << 10;
/// The same for a page of keys in token order, and for each name of a sorted page.
const LIST_BYTES: u64 = 2 << 20;
const NAME_BYTES: u64 = 64;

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
        let first = if key.is_history() { Subkey::first_position(key) } else { Key::FIRST };
        self.warm(&Span::of_token(token, first.as_bytes()), KEY_BYTES)
    }

    /// Begins to read the rows at a subkey of a large key, unless they are in the page cache.
    pub fn warm_subkey(&mut self, token: Token, subkey: &[u8]) -> Vec<ReadTicket> {
        self.warm(&Span::of_token(token, subkey), CELL_BYTES)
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

    /// Begins to read the first rows of a token, unless they are in memory. Returns whether it has.
    pub(super) fn warm_token(&mut self, token: Token) -> bool {
        self.index.has_evicted(token.slot())
            && !self.warm(&Span::of_token(token, &[]), CELL_BYTES).is_empty()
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

    /// Whether a background scan should put off its next step, because the rows for it are being
    /// read. The answer is never yes twice in a row, since some file systems cannot tell.
    pub fn defers_scan(&mut self, slot: Slot, after: Option<&Position>) -> bool {
        if std::mem::take(&mut self.has_scan_waited) || !self.index.has_evicted(slot) {
            return false;
        }
        // The scan goes on with the following slots, so their rows are read too.
        let span = Span::of_slot(slot, after).onwards();
        self.has_scan_waited = !self.warm(&span, SCAN_BYTES).is_empty();
        self.has_scan_waited
    }

    fn warm(&mut self, span: &Span, most: u64) -> Vec<ReadTicket> {
        let parts = self.index.stored.as_ref().map(|it| it.cold_parts(span, most));
        // An error is left to the read that follows.
        let read = |(name, part): (FileName, Range<u64>)| match self.disk.read(
            &name,
            part.start,
            (part.end - part.start) as u32,
        ) {
            Ok(DiskRead::Later(ticket)) => Some(ticket),
            Ok(DiskRead::Now(_)) | Err(_) => None,
        };
        parts.into_iter().flatten().filter_map(read).collect()
    }
}
