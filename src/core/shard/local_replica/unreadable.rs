//! Values that this disk cannot read, and of which no other replica has a copy.
//!
//! Other replicas cannot copy the slot of such a value, so rebalancing waits. The node never gives the value up by itself,
//! because the disk may return it later: it tells `doctor` the context with which a delete removes just that value.
//!
//! Not here: finding the values, and asking the other replicas (`scrub`).

use crate::causality::{Dot, DotSet};
use crate::key::Key;
use crate::ring::Token;
use crate::shard::core::Core;
use crate::storage::Disk;
use crate::wire::UnreadableKey;

/// The most keys that a shard reports at a time. Further ones are found again once these are given up.
const MAX_KEYS: usize = 32;

impl<D: Disk> Core<D> {
    /// Notes that no replica has these unreadable values of a key. Returns whether that is new.
    pub(in crate::shard) fn note_unreadable(&mut self, key: &Key, values: Vec<Dot>) -> bool {
        let mut known = std::mem::take(&mut self.unreadable);
        known.retain(|key, values| !self.still_held(key, values).is_empty());
        let is_new = !known.contains_key(key);
        let has_room = known.len() < MAX_KEYS;
        if has_room || !is_new {
            known.insert(key.clone(), values);
        }
        self.unreadable = known;
        is_new && has_room
    }

    /// The keys with such values in a class of slots.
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

    /// The dots of those values that no write has replaced since.
    fn still_held(&self, key: &Key, values: &[Dot]) -> Vec<Dot> {
        let entry = self.local_entry(Token::of(key).slot(), key);
        values.iter().copied().filter(|dot| entry.value(*dot).is_some()).collect()
    }

    /// A context that covers these values of a key and none of its others.
    fn context_giving_up(&self, key: &Key, dots: &[Dot]) -> DotSet {
        let slot = Token::of(key).slot();
        let entry = self.local_entry(slot, key);
        // It must also cover what the values had replaced, or a replica that missed them would keep that for ever.
        let all = entry.context(self.store.clock(slot));
        let mut readable = DotSet::EMPTY;
        entry.dots().filter(|dot| !dots.contains(dot)).for_each(|dot| readable.insert(dot));
        if readable.is_empty() {
            return all;
        }
        let mut context = all.minus(&readable);
        dots.iter().for_each(|dot| context.insert(*dot));
        context
    }
}
