//! Lists the live records of a log: those that something still refers to, and that compaction must
//! keep.
//!
//! A record is live if it is the last record of an existing key, if it holds a value that an entry
//! or a hint refers to, if it holds a delete that is in the delete log, or if it is an undelivered
//! hint. All other records are garbage. Clocks, low-water marks and lists of actors are not listed,
//! because they name no key and one checkpoint replaces all their records.
//!
//! Invariant: the log is only read. Not here: compaction itself (`compact`).

use std::collections::BTreeMap;

use ringdove_protocol::causality::Dot;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Slot;

use crate::storage::log::batch::{self, HEADER_BYTES};
use crate::storage::log::record::{Record, Records, Stored};
use crate::storage::log::segment::SegmentFile;
use crate::storage::{HintId, Store, StoreError};

/// A live record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LiveRecord {
    /// The key that the record names.
    pub key: Key,
    /// What refers to the record.
    pub kept_for: &'static str,
}

/// A record that names a key.
struct KeyRecord {
    slot: Slot,
    key: Key,
    values: Vec<(Dot, Stored)>,
    deletes: Vec<Dot>,
    /// The hint's ID, or `None` if the record is a key's entry.
    hint: Option<HintId>,
}

impl KeyRecord {
    fn of(record: Record) -> Option<Self> {
        match record {
            Record::Entry { slot, key, deletes, entry, .. } => {
                let values = entry.values().to_vec();
                Some(KeyRecord { slot, key, values, deletes, hint: None })
            }
            Record::Hint { id, slot, key, delta, .. } => {
                let (values, deletes) = (delta.values, Vec::new());
                Some(KeyRecord { slot, key, values, deletes, hint: Some(id) })
            }
            Record::Clock { .. }
            | Record::HintDone { .. }
            | Record::Mark { .. }
            | Record::RangeContext(_)
            | Record::Recovering { .. }
            | Record::Retired { .. }
            | Record::Refused { .. }
            | Record::SlotReset { .. } => None,
        }
    }
}

impl Store {
    /// The live records of the log, oldest first, without data that are staged but not appended.
    /// This blocks while it reads the whole log, so it is for checking a store and not for serving
    /// requests.
    pub fn live(&mut self) -> Result<Vec<LiveRecord>, StoreError> {
        let records = self.named()?;
        let entries = records.iter().enumerate().filter(|(_, record)| record.hint.is_none());
        let last: BTreeMap<Key, usize> =
            entries.map(|(at, record)| (record.key.clone(), at)).collect();
        let live = records.into_iter().enumerate().filter_map(|(at, record)| {
            let kept_for = self.kept_for(&record, last.get(&record.key) == Some(&at))?;
            Some(LiveRecord { key: record.key, kept_for })
        });
        Ok(live.collect())
    }

    /// What refers to a record, if anything does.
    fn kept_for(&self, record: &KeyRecord, is_last: bool) -> Option<&'static str> {
        let entry = self.stored_entry(record.slot, &record.key);
        let held = |(dot, stored): &(Dot, Stored)| match stored {
            Stored::Here(pointer) => {
                entry.as_ref().is_some_and(|entry| entry.value(*dot) == Some(pointer))
            }
            Stored::There(_) => false,
        };
        if record.hint.is_some_and(|id| self.hint(id).is_some()) {
            Some("a hint")
        } else if is_last && entry.is_some() {
            Some("the key's entry")
        } else if record.values.iter().any(held) {
            Some("a value")
        } else if self.deletes(record.slot).any(|(dot, _)| record.deletes.contains(&dot)) {
            Some("the delete log")
        } else {
            None
        }
    }

    /// All records that name a key, oldest first.
    fn named(&mut self) -> Result<Vec<KeyRecord>, StoreError> {
        let mut named = Vec::new();
        for SegmentFile { number: segment, name, len, .. } in self.segments.all().to_vec() {
            let bytes = self.disk_mut().read_now(&name, 0, len)?;
            let span = self.segments.span(segment);
            let (mut last, mut offset) = (span.before, 0);
            for (at, header, body) in batch::chain(&bytes, last) {
                // These batches were written here, or checked when the log was opened: all their
                // records are valid.
                let records = Records::new(body, segment, (at + HEADER_BYTES) as u32);
                named.extend(records.flatten().filter_map(KeyRecord::of));
                (last, offset) = (header.end(), (at + header.stride()) as u64);
            }
            if last.batch < span.last.batch {
                let why = format!("batch {} should follow here", last.batch.0 + 1);
                return Err(StoreError::Damaged { file: name, offset, why });
            }
        }
        Ok(named)
    }
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::causality::{Actor, Delta, DotSet, Entry, Value};
    use ringdove_protocol::ring::Token;

    use super::*;
    use crate::storage::files::names::file_name;
    use crate::storage::{Body, MemoryDisk, Options, ValuePointer};

    struct Log {
        disk: MemoryDisk,
        store: Store,
        key: Key,
        slot: Slot,
    }

    impl Log {
        fn new() -> Self {
            let (disk, key) = (MemoryDisk::new(1), Key::new("default", b"k").expect("a key"));
            let (store, _) = Store::open(disk.clone(), Options::default()).expect("it is empty");
            let slot = Token::of(&key).slot();
            Log { disk, store, key, slot }
        }

        /// Replaces the key's values.
        fn put(&mut self, values: Vec<(Dot, Body)>, deletes: &[Dot]) {
            let entry = Entry::from_parts(values, DotSet::EMPTY);
            self.store.stage_entry(self.slot, &self.key, deletes, deletes, entry);
            self.store.flush().expect("there is room");
        }

        fn pointer(&self, dot: Dot) -> ValuePointer {
            *self.store.entry(self.slot, &self.key).expect("it is there").value(dot).expect("too")
        }

        fn live(&mut self) -> Vec<&'static str> {
            let live = self.store.live().expect("the log is whole");
            assert!(live.iter().all(|live| live.key == self.key));
            live.into_iter().map(|live| live.kept_for).collect()
        }
    }

    fn dot(counter: u64) -> Dot {
        Dot::new(Actor::new(1, 1), counter)
    }

    #[test]
    fn a_record_is_live_while_something_refers_to_it() {
        let mut log = Log::new();
        let new = || Body::New(Value::default());
        log.put(vec![(dot(1), new())], &[]);
        log.put(vec![(dot(1), Body::Kept(log.pointer(dot(1)))), (dot(2), new())], &[]);
        assert_eq!(log.live(), ["a value", "the key's entry"]);
        log.put(vec![(dot(3), new())], &[]);
        assert_eq!(log.live(), ["the key's entry"]);
        log.put(vec![], &[dot(4)]);
        assert_eq!(log.live(), ["the delete log"]);
        log.store.stage_mark(log.slot, &DotSet::of(dot(4)));
        assert_eq!(log.live(), [""; 0]);
        let delta = Delta::put(dot(5), Value::default(), DotSet::EMPTY);
        let hint = log.store.stage_hint(2, log.slot, &log.key, delta);
        log.store.flush().expect("there is room");
        assert_eq!(log.live(), ["a hint"]);
        log.store.stage_hint_done(hint);
        assert_eq!(log.live(), [""; 0]);
    }

    #[test]
    fn live_records_of_a_damaged_log_are_an_error() {
        let mut log = Log::new();
        log.put(vec![(dot(1), Body::New(Value::default()))], &[]);
        log.disk.flip(&file_name(1), 8 * u64::from(log.pointer(dot(1)).offset));
        assert!(log.store.live().is_err());
    }
}
