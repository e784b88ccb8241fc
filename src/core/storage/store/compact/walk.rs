//! One walk over all keys, deletes and hints, which writes those again that have data in the segments that go.
//!
//! Invariant: a moved value keeps its bytes, damaged or not; only one that the disk does not return any more is given up.
//! Not here: how much is done at a time (`due`).

use std::io::ErrorKind;

use super::tombstones::Tombstone;
use super::{CompactionProgress, Cursor, UnmovableValue};
use crate::causality::{Dot, Entry};
use crate::key::Key;
use crate::ring::Slot;
use crate::rules::{Rule, holds};
use crate::storage::files::names::file_name;
use crate::storage::index::victims::VictimSearch;
use crate::storage::log::record;
use crate::storage::{Body, Disk, HintHead, HintId, Store, ValuePointer, VictimSegments};

/// The work of looking at a key, in bytes.
const LOOKUP_COST: u64 = 64;
/// The work of writing a record again, besides its bytes.
const REWRITE_COST: u64 = 256;
/// The most keys that are looked at before the work is counted.
const MAX_KEYS_PER_SCAN: usize = 1024;
/// After so many tries a value that the disk does not return counts as lost here, because otherwise the log would grow
/// for ever behind it. Other replicas repair it before that, if they have it.
const MAX_READ_ATTEMPTS: u32 = 10;

/// The value that the disk did not return last, and how often it was tried.
#[derive(Debug, Default)]
pub(in crate::storage) struct Unreadable {
    place: Option<ValuePointer>,
    tries: u32,
}

impl Unreadable {
    /// One more try failed. Returns whether that was the last.
    fn failed(&mut self, place: ValuePointer) -> bool {
        let before = if self.place == Some(place) { self.tries } else { 0 };
        *self = Unreadable { place: Some(place), tries: before + 1 };
        self.tries >= MAX_READ_ATTEMPTS
    }
}

impl<D: Disk> Store<D> {
    /// Goes on with the walk for as long as one step may take.
    pub(super) fn move_some(
        &mut self,
        going: &VictimSegments,
        cursor: &mut Cursor,
    ) -> Result<CompactionProgress, Box<UnmovableValue>> {
        let mut left = self.step_budget();
        while left > 0 {
            match self.move_next(going, cursor) {
                Ok(Some(done)) => left = left.saturating_sub(done),
                Ok(None) => return Ok(CompactionProgress::Emptied),
                Err(Stop::NoRoom) => return Ok(CompactionProgress::NoRoom),
                Err(Stop::Unreadable(which)) => return Err(which),
            }
        }
        Ok(CompactionProgress::More)
    }

    /// Looks for the next data in the segments that go, and moves them. Returns the work, or `None` at the end.
    fn move_next(
        &mut self,
        going: &VictimSegments,
        cursor: &mut Cursor,
    ) -> Result<Option<u64>, Stop> {
        match cursor {
            Cursor::Tombstones(cancels) => {
                let Some(next) = cancels.first_entry().filter(|_| holds(Rule::MoveCancels)) else {
                    *cursor = Cursor::Keys(Slot::FIRST, None);
                    return Ok(Some(0));
                };
                let work = self.move_tombstone(next.key(), *next.get(), going)?;
                next.remove();
                Ok(Some(work))
            }
            Cursor::Keys(slot, after) => {
                let Some(touched) = self.index.touched_from(*slot).next() else {
                    *cursor = Cursor::Hints(HintId(0));
                    return Ok(Some(LOOKUP_COST));
                };
                if touched != *slot {
                    (*slot, *after) = (touched, None);
                }
                let (found, looked) =
                    self.index.next_victim_key(touched, after.as_ref(), going, MAX_KEYS_PER_SCAN);
                let work = LOOKUP_COST * (1 + looked as u64);
                match found {
                    VictimSearch::Key(at, entry) => {
                        let bytes = self.move_entry(touched, &at.1, entry, &[], going)?;
                        *after = Some(at);
                        Ok(Some(work + bytes))
                    }
                    VictimSearch::NoneUpTo(at) => {
                        *after = Some(at);
                        Ok(Some(work))
                    }
                    VictimSearch::None => {
                        let bytes = self.move_deletes(touched, going)?;
                        *cursor = match Slot::new(touched.number() + 1) {
                            Some(next) => Cursor::Keys(next, None),
                            None => Cursor::Hints(HintId(0)),
                        };
                        Ok(Some(work + bytes))
                    }
                }
            }
            Cursor::Hints(from) => {
                let Some((id, head)) = self.index.next_victim_hint(*from, going) else {
                    return Ok(None);
                };
                let head = head.clone();
                let moved = self.move_hint(id, head)?;
                *from = HintId(id.0 + 1);
                Ok(Some(moved))
            }
        }
    }

    /// Says again what a record in this segment has said, unless a later record does.
    fn move_tombstone(
        &mut self,
        cancel: &Tombstone,
        segment: u32,
        going: &VictimSegments,
    ) -> Result<u64, Stop> {
        match cancel {
            Tombstone::Key(slot, key) => {
                let entry = self.entry(*slot, key).unwrap_or_default();
                if entry.values().iter().any(|(_, place)| place.segment >= segment) {
                    return Ok(LOOKUP_COST);
                }
                self.move_entry(*slot, key, entry, &[], going)
            }
            Tombstone::Hint(_) if self.no_room_for(LOOKUP_COST).is_some() => Err(Stop::NoRoom),
            Tombstone::Hint(id) => {
                self.stage_hint_done(*id);
                Ok(LOOKUP_COST)
            }
        }
    }

    /// Writes a key's entry again, with those of its deletes that the delete log names.
    fn move_entry(
        &mut self,
        slot: Slot,
        key: &Key,
        entry: Entry<ValuePointer>,
        deletes: &[Dot],
        going: &VictimSegments,
    ) -> Result<u64, Stop> {
        let old: Vec<(Dot, ValuePointer)> =
            entry.values().iter().filter(|(_, place)| going.has(place.segment)).copied().collect();
        let bytes = REWRITE_COST + old.iter().map(|(_, place)| u64::from(place.len)).sum::<u64>();
        if self.no_room_for(bytes + (LOOKUP_COST * deletes.len() as u64)).is_some() {
            return Err(Stop::NoRoom);
        }
        let mut values = Vec::with_capacity(entry.values().len());
        for (dot, place) in entry.values() {
            let body = if going.has(place.segment) {
                Body::Moved(self.read_stored(slot, key, *place, None)?)
            } else {
                Body::Kept(*place)
            };
            values.push((*dot, body));
        }
        let older = old.iter().filter(|(_, place)| !self.is_new(*place)).map(|(dot, _)| *dot);
        let older: Vec<Dot> = older.collect();
        let before = self.staging.end();
        let moved = Entry::from_parts(values, entry.residual().clone());
        self.stage_entry(
            slot,
            key,
            deletes,
            deletes,
            moved.with_renewals(entry.renewals().clone()),
        );
        if !older.is_empty() {
            let entry = self.entry(slot, key).expect("it was written just now");
            let places: Vec<ValuePointer> =
                older.iter().filter_map(|dot| entry.value(*dot)).copied().collect();
            self.moved.note(before, self.staging.end(), &places, older.len() == old.len());
        }
        Ok(bytes)
    }

    fn move_deletes(&mut self, slot: Slot, going: &VictimSegments) -> Result<u64, Stop> {
        let mut work = 0;
        if !holds(Rule::MoveDeletes) {
            return Ok(work);
        }
        for (key, dots) in self.index.victim_deletes(slot, going) {
            let entry = self.entry(slot, &key).unwrap_or_default();
            work += self.move_entry(slot, &key, entry, &dots, going)?;
        }
        Ok(work)
    }

    fn move_hint(&mut self, id: HintId, head: HintHead) -> Result<u64, Stop> {
        let HintHead { owed_to, slot, key, delta } = head;
        let bytes =
            REWRITE_COST + delta.values.iter().map(|(_, place)| u64::from(place.len)).sum::<u64>();
        if self.no_room_for(bytes).is_some() {
            return Err(Stop::NoRoom);
        }
        let stored =
            |(_, place): &(Dot, ValuePointer)| self.read_stored(slot, &key, *place, Some(id));
        let stored: Vec<Vec<u8>> = delta.values.iter().map(stored).collect::<Result<_, Stop>>()?;
        let mut stored = stored.into_iter();
        let delta = delta.map(|_, _| Body::Moved(stored.next().expect("one for each value")));
        self.record_hint(id, HintHead { owed_to, slot, key, delta });
        Ok(bytes)
    }

    /// The bytes of a value as they are stored.
    fn read_stored(
        &mut self,
        slot: Slot,
        key: &Key,
        place: ValuePointer,
        hint: Option<HintId>,
    ) -> Result<Vec<u8>, Stop> {
        let file = file_name(place.segment);
        let read = self.disk_mut().read_now(&file, place.offset.into(), place.len);
        let mut bytes = match read {
            Ok(bytes) => bytes,
            // These bytes are no value.
            Err(_) if self.unreadable.failed(place) => vec![0; place.len as usize],
            Err(why) => {
                let cannot = UnmovableValue { slot, key: key.clone(), corrupt_hint: None, why };
                return Err(Stop::Unreadable(Box::new(cannot)));
            }
        };
        if !record::is_intact(&bytes) {
            if let Some(id) = hint {
                let why = std::io::Error::new(ErrorKind::InvalidData, "it has rotted");
                let cannot = UnmovableValue { slot, key: key.clone(), corrupt_hint: Some(id), why };
                return Err(Stop::Unreadable(Box::new(cannot)));
            }
            // A value of another length is never put right in place (`mend`): its new batch is valid as it is.
            bytes.push(0);
        }
        Ok(bytes)
    }
}

/// The reason why a walk stops before its end.
enum Stop {
    NoRoom,
    Unreadable(Box<UnmovableValue>),
}
