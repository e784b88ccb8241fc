//! Values that this disk cannot read, and that no other replica has.
//!
//! Other replicas cannot finish copying the slot of such a value, so rebalancing waits. The node
//! never gives the value up by itself, because the disk may return it later. Instead it gives
//! `doctor` a context with which an operator can delete just that value.
//!
//! Not here: finding such values, and asking the other replicas for them (`scrub`).

use ringdove_protocol::causality::{Dot, DotSet};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::UnreadableKey;

use crate::shard::core::Core;

/// The most keys that a shard reports at a time. Further ones are found again after these are
/// deleted.
const MAX_KEYS: usize = 32;

impl Core {
    /// Records that no replica can supply these unreadable values of a key. Returns whether the key
    /// was added to the report.
    pub(in crate::shard) fn note_unreadable(&mut self, key: &Key, values: Vec<Dot>) -> bool {
        let mut known = std::mem::take(&mut self.unreadable);
        // Keys whose unreadable values were replaced or deleted make room for others.
        known.retain(|key, values| !self.still_held(key, values).is_empty());
        let is_new = !known.contains_key(key);
        let has_room = known.len() < MAX_KEYS;
        if has_room || !is_new {
            known.insert(key.clone(), values);
        }
        self.unreadable = known;
        is_new && has_room
    }

    /// The keys with unreadable values in a class of slots, each with the context that deletes
    /// those values.
    pub(in crate::shard) fn unreadable_keys(&self, class: u16, classes: u16) -> Vec<UnreadableKey> {
        let in_class = |key: &Key| Token::of(key).slot().shard(classes) == class;
        let keys = self.unreadable.iter().filter(|(key, _)| in_class(key));
        let reported = keys.filter_map(|(key, values)| {
            let dots = self.still_held(key, values);
            let context = (!dots.is_empty()).then(|| self.context_giving_up(key, &dots))?;
            Some(UnreadableKey { key: key.clone(), context: self.seal_context(key, &context) })
        });
        reported.collect()
    }

    /// Returns those of `values` that no write has replaced.
    fn still_held(&self, key: &Key, values: &[Dot]) -> Vec<Dot> {
        let entry = self.local_entry(Token::of(key).slot(), key);
        values.iter().copied().filter(|dot| entry.value(*dot).is_some()).collect()
    }

    /// A context that covers these values of a key and none of its others.
    fn context_giving_up(&self, key: &Key, dots: &[Dot]) -> DotSet {
        let slot = Token::of(key).slot();
        let entry = self.local_entry(slot, key);
        // The context must also cover what the values had replaced. Otherwise a replica that missed
        // them would keep the older values for ever.
        let all = entry.context(self.store.clock(slot));
        let mut readable = DotSet::EMPTY;
        entry.dots().filter(|dot| !dots.contains(dot)).for_each(|dot| readable.insert(dot));
        if readable.is_empty() {
            return all;
        }
        let mut context = all.minus(&readable);
        // `minus` keeps only dots that are named one by one, which those of retired actors may not
        // be.
        dots.iter().for_each(|dot| context.insert(*dot));
        context
    }
}
