//! Which slots have keys of which bucket, so that a list of one bucket skips the other slots.
//!
//! Buckets are known only by a hash of their names. Two with the same hash are counted together,
//! which costs a list some time and changes no result.
//!
//! Invariant: each plain entry and each key with subkeys counts once, whether or not it has values.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use ringdove_protocol::checksum::crc32c;
use ringdove_protocol::key::parts;
use ringdove_protocol::ring::Slot;

/// The number of keys for each hash of a bucket and each slot, unless that is 0.
#[derive(Debug, Default)]
pub(in crate::storage) struct Buckets(pub(super) BTreeMap<(u32, Slot), u32>);

fn hash(bucket: &[u8]) -> u32 {
    crc32c(bucket)
}

impl Buckets {
    pub(super) fn add(&mut self, slot: Slot, key: &[u8]) {
        *self.0.entry((hash(parts(key).0), slot)).or_default() += 1;
    }

    pub(super) fn remove(&mut self, slot: Slot, key: &[u8]) {
        let Entry::Occupied(mut count) = self.0.entry((hash(parts(key).0), slot)) else {
            unreachable!("a key is counted when it is added")
        };
        *count.get_mut() -= 1;
        if *count.get() == 0 {
            count.remove();
        }
    }

    /// Forgets all keys of a slot.
    pub(super) fn forget(&mut self, slot: Slot) {
        let mut next = Some(0);
        while let Some(&(bucket, _)) =
            next.and_then(|from| self.0.range((from, Slot::FIRST)..).next().map(|(at, _)| at))
        {
            self.0.remove(&(bucket, slot));
            next = bucket.checked_add(1);
        }
    }

    /// The slots from `first` on that may have keys of a bucket, each with their number.
    pub(in crate::storage) fn slots(
        &self,
        bucket: &str,
        first: Slot,
    ) -> impl Iterator<Item = (Slot, u32)> + use<'_> {
        let wanted = hash(bucket.as_bytes());
        let counts = self.0.range((wanted, first)..).take_while(move |((it, _), _)| *it == wanted);
        counts.map(|((_, slot), count)| (*slot, *count))
    }
}
