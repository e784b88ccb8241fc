//! Finds out which documents with siblings have a conflict, for the status, the lists and the feed.
//!
//! Invariant: a key that changes is judged in the same round of events, unless many wait or its values
//! must come from the disk. Not here: the merge (`document`).

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;

use crate::document::{SIBLING_BYTES_MAX, count_sides};
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::AfterRead;
use crate::shard::in_flight::loads::Values;

/// No document is loaded while this many loads are in flight.
const LOADS_MAX: usize = 64;

impl Core {
    /// Whether [`Core::judge_documents`] has work.
    pub(in crate::shard) fn must_judge_documents(&self) -> bool {
        !self.entry_counts.unjudged.is_empty() && self.loads.len() < LOADS_MAX
    }

    /// Loads the siblings of some of the changed documents.
    pub(in crate::shard) fn judge_documents(&mut self) {
        let mut bytes = 0;
        while bytes < SIBLING_BYTES_MAX / 4 && self.must_judge_documents() {
            let Some(key) = self.entry_counts.unjudged.pop_first() else { return };
            let values = self.local_entry(Token::of(&key).slot(), &key).values().to_vec();
            bytes += 256 + values.iter().map(|(_, it)| u64::from(it.len)).sum::<u64>();
            if values.len() > 1 {
                self.load(values, AfterRead::Document(key));
            }
        }
    }

    /// Records whether these siblings conflict. `whole` says that all could be read.
    pub(in crate::shard) fn on_document_loaded(&mut self, key: &Key, values: Values, whole: bool) {
        let slot = Token::of(key).slot();
        let dots = Vec::from_iter(self.local_entry(slot, key).dots());
        // Otherwise the key has changed meanwhile, and is judged again if it must be.
        if !whole || values.keys().eq(&dots) {
            let sides = count_sides(&Vec::from_iter(values)).ok().filter(|_| whole);
            self.entry_counts.set_siblings(slot, key, sides.unwrap_or(dots.len()));
        }
    }
}
