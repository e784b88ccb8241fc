//! The copying stage of compaction: walks the keys, deletes and hints, and rewrites those with data
//! in the victim segments.
//!
//! Invariant: a moved value keeps its bytes, even if they are corrupt. A value is given up only if
//! the disk repeatedly fails to read it. Not here: the budget of a step (`pacing`).

use std::io::ErrorKind;

use ringdove_protocol::causality::{Dot, Entry};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Slot;
use ringdove_protocol::rules::{Rule, holds};

use super::pacing::Budget;
use super::search::Tombstone;
use super::{CompactionProgress, Cursor, UnmovableValue};
use crate::storage::files::disk::is_bad_sector;
use crate::storage::index::victims::VictimKeys;
use crate::storage::log::record;
use crate::storage::{Body, HintHead, HintId, Position, Scan, Store, ValuePointer, VictimSegments};

/// The cost of examining a key, in bytes of a step's budget.
const LOOKUP_COST: u64 = 64;
/// The cost of passing a hint that stays, or of copying the clock of a slot.
const SKIP_COST: u64 = 16;
/// The cost of rewriting a record, in addition to the bytes of its values.
const REWRITE_COST: u64 = 256;
/// The maximum number of keys that are examined before the budget is checked.
const MAX_KEYS_PER_SCAN: usize = 1024;
/// The same for the deletes of a slot's delete log, all of which may have to be moved.
const MAX_DELETES_PER_SCAN: usize = 64;
/// A check that the next rows are in the page cache holds for this many of them.
const ROWS_PER_CHECK: usize = 2_048;
/// The rows of this many tokens are read ahead together.
const TOKENS_READ_AHEAD: usize = 32;

/// After this many failed reads in a segment, its unreadable values count as lost on this node, because
/// otherwise they would block compaction and the log would grow without bound.
const MAX_READ_ATTEMPTS: u32 = 10;
/// The same if the disk says that the bytes are lost. They are then moved like wrong bytes, and other
/// replicas repair them.
const MAX_BAD_SECTOR_ATTEMPTS: u32 = 2;

/// The segment in which a read failed last, and the number of failures there. A bad sector spoils many
/// values, and they must not take their attempts one after the other.
#[derive(Debug, Default)]
pub(in crate::storage) struct Unreadable {
    segment: u32,
    tries: u32,
}

impl Unreadable {
    /// Counts a failed read. Returns whether the value should be given up.
    fn failed(&mut self, segment: u32, why: &std::io::Error) -> bool {
        let before = if self.segment == segment { self.tries } else { 0 };
        *self = Unreadable { segment, tries: before + 1 };
        self.tries >= if is_bad_sector(why) { MAX_BAD_SECTOR_ATTEMPTS } else { MAX_READ_ATTEMPTS }
    }
}

impl Store {
    /// Continues the walk until the step's budget is used up.
    pub(super) fn move_some(
        &mut self,
        victims: &VictimSegments,
        cursor: &mut Cursor,
    ) -> Result<CompactionProgress, Box<UnmovableValue>> {
        let mut budget = self.step_budget();
        while !budget.is_used_up() {
            match self.move_next(victims, cursor, &mut budget) {
                Ok(true) => {}
                Ok(false) => return Ok(CompactionProgress::Emptied),
                Err(Stop::Cold) => break,
                Err(Stop::NoRoom) => return Ok(CompactionProgress::NoRoom),
                Err(Stop::Unreadable(which)) => return Err(which),
            }
        }
        Ok(CompactionProgress::More)
    }

    /// Finds and moves the next data in the victim segments. Returns `false` at the end of the
    /// walk. The cursor advances only after success, so a step that finds no room is repeated.
    fn move_next(
        &mut self,
        victims: &VictimSegments,
        cursor: &mut Cursor,
        budget: &mut Budget,
    ) -> Result<bool, Stop> {
        match cursor {
            Cursor::Tombstones(found) => {
                match found.tombstones.first_entry().filter(|_| holds(Rule::MoveCancels)) {
                    Some(next) => {
                        self.move_tombstone(next.key(), *next.get(), victims, budget)?;
                        next.remove();
                    }
                    None => {
                        *cursor =
                            found.tokens.take().map_or(Cursor::Keys(Slot::FIRST, None), |tokens| {
                                Cursor::Tokens { tokens, after: None, warmed: 0 }
                            })
                    }
                }
            }
            Cursor::Tokens { tokens, after, warmed } => {
                let Some(&(slot, token)) = tokens.front() else {
                    *cursor = Cursor::Deletes(Slot::FIRST, None);
                    return Ok(true);
                };
                if *warmed == 0 {
                    let next = tokens.iter().take(TOKENS_READ_AHEAD).map(|it| it.1);
                    Stop::cold_if(self.defers_lookups(Scan::Compaction, next))?;
                    *warmed = TOKENS_READ_AHEAD;
                }
                // A large collection has more rows than are read ahead for a token.
                if after.is_some() {
                    self.await_rows(slot, after.as_ref(), budget)?;
                }
                budget.spend_on_lookup(self.index.has_evicted(slot));
                let found = self.index.victim_keys_of(
                    slot,
                    token,
                    after.as_ref(),
                    victims,
                    MAX_KEYS_PER_SCAN,
                );
                if self.move_keys(slot, found, after, victims, budget)? {
                    tokens.pop_front();
                    *warmed -= 1;
                }
            }
            Cursor::Keys(slot, after) => {
                let Some(touched) = self.index.touched_from(*slot).next() else {
                    *cursor = Cursor::Deletes(Slot::FIRST, None);
                    budget.spend(LOOKUP_COST);
                    return Ok(true);
                };
                if touched != *slot {
                    (*slot, *after) = (touched, None);
                }
                self.await_rows(touched, after.as_ref(), budget)?;
                // Clients write only to the active segment, so keys behind the cursor cannot get
                // new data in a victim.
                let found =
                    self.index.victim_keys(touched, after.as_ref(), victims, MAX_KEYS_PER_SCAN);
                if self.move_keys(touched, found, after, victims, budget)? {
                    *cursor = Slot::new(touched.number() + 1)
                        .map_or(Cursor::Deletes(Slot::FIRST, None), |next| {
                            Cursor::Keys(next, None)
                        });
                }
            }
            // The delete logs may also name records in the victims, even for keys that no longer exist.
            Cursor::Deletes(from, after) => {
                let Some(slot) = self.index.slots_with_deletes(*from).next() else {
                    *cursor = Cursor::Hints(HintId(0));
                    return Ok(true);
                };
                budget.spend(LOOKUP_COST);
                *cursor = match self.move_deletes(
                    slot,
                    after.filter(|_| slot == *from),
                    victims,
                    budget,
                )? {
                    Some(last) => Cursor::Deletes(slot, Some(last)),
                    None => Slot::new(slot.number() + 1)
                        .map_or(Cursor::Hints(HintId(0)), |next| Cursor::Deletes(next, None)),
                };
            }
            Cursor::Hints(from) => {
                let Some((id, head)) = self.index.next_hint_from(*from, victims) else {
                    *cursor = Cursor::Clocks { next: Some(Slot::FIRST), records: Vec::new() };
                    return Ok(true);
                };
                budget.spend(head.map_or(Ok(SKIP_COST), |head| self.move_hint(id, head))?);
                *from = HintId(id.0 + 1);
            }
            Cursor::Clocks { next, records } => {
                let Some(slot) = next.and_then(|it| self.index.touched_from(it).next()) else {
                    return Ok(false);
                };
                self.add_to_checkpoint(slot, records);
                budget.spend_on_clock(SKIP_COST);
                *next = Slot::new(slot.number() + 1);
            }
        }
        Ok(true)
    }

    /// Stops the step unless the rows from a position on are in the page cache. That is checked when a step
    /// first needs rows, and again whenever it may have come to the end of those.
    fn await_rows(
        &mut self,
        slot: Slot,
        after: Option<&Position>,
        budget: &mut Budget,
    ) -> Result<(), Stop> {
        if budget.checked_rows == 0 && self.index.has_evicted(slot) {
            Stop::cold_if(self.defers_scan(Scan::Compaction, slot, after))?;
            budget.checked_rows = ROWS_PER_CHECK;
        }
        Ok(())
    }

    /// Moves the keys of one search, and advances `after`. Returns whether no further search is needed.
    fn move_keys(
        &mut self,
        slot: Slot,
        found: VictimKeys,
        after: &mut Option<Position>,
        victims: &VictimSegments,
        budget: &mut Budget,
    ) -> Result<bool, Stop> {
        budget.spend(LOOKUP_COST * (1 + found.looked as u64));
        budget.checked_rows = budget.checked_rows.saturating_sub(1 + found.looked);
        for (at, entry) in found.keys {
            let bytes = self.move_entry(slot, &at.1, entry, &[], victims)?;
            budget.spend_on(&at.1, bytes);
            *after = Some(at);
            if budget.is_used_up() {
                return Ok(false);
            }
        }
        *after = found.reached;
        Ok(after.is_none())
    }

    /// Rewrites a tombstone from this segment, unless another record makes that unnecessary.
    fn move_tombstone(
        &mut self,
        tombstone: &Tombstone,
        segment: u32,
        victims: &VictimSegments,
        budget: &mut Budget,
    ) -> Result<(), Stop> {
        match tombstone {
            Tombstone::Key(slot, key) => {
                Stop::cold_if(self.defers_keys(Scan::Compaction, [key].into_iter()))?;
                budget.spend_on_lookup(self.index.has_evicted(*slot));
                // Write the key's current entry and not the old record, which would undo later
                // writes.
                let entry = self.stored_entry(*slot, key).unwrap_or_default();
                // The key has a value in this segment or a later one, so a record that is at least
                // as new survives or is about to be rewritten.
                if entry.values().iter().any(|(_, pointer)| pointer.segment >= segment) {
                    budget.spend_on(key, LOOKUP_COST);
                } else {
                    budget.spend_on(key, self.move_entry(*slot, key, entry, &[], victims)?);
                }
            }
            Tombstone::Hint(_) if self.no_room_for(LOOKUP_COST).is_some() => {
                return Err(Stop::NoRoom);
            }
            Tombstone::Hint(id) => {
                self.stage_hint_done(*id);
                budget.spend(LOOKUP_COST);
            }
        }
        Ok(())
    }

    /// Rewrites a key's entry with the values that are in victim segments. `deletes` are the key's
    /// dots that must stay in the delete log.
    fn move_entry(
        &mut self,
        slot: Slot,
        key: &Key,
        entry: Entry<ValuePointer>,
        deletes: &[Dot],
        victims: &VictimSegments,
    ) -> Result<u64, Stop> {
        // Each rewrite turns the key's last record into garbage. If that outweighs the siblings that
        // stay behind, their segments become victims in turn, and the passes never end.
        let head = entry.renewals().bytes() + key.as_bytes().len() as u64;
        let active = self.written.segment;
        let moves = |pointer: &ValuePointer| {
            victims.has(pointer.segment)
                || pointer.segment < active && u64::from(pointer.len) < head
        };
        let old = Vec::from_iter(entry.values().iter().filter(|(_, it)| moves(it)).copied());
        let bytes =
            REWRITE_COST + old.iter().map(|(_, pointer)| u64::from(pointer.len)).sum::<u64>();
        // Check for room first, because staging cannot be undone.
        if self.no_room_for(bytes + (LOOKUP_COST * deletes.len() as u64)).is_some() {
            return Err(Stop::NoRoom);
        }
        let mut values = Vec::with_capacity(entry.values().len());
        for (dot, pointer) in entry.values() {
            let body = if moves(pointer) {
                Body::Moved(self.read_stored(slot, key, *pointer, None)?)
            } else {
                // Other values stay where they are, which limits write amplification.
                Body::Kept(*pointer)
            };
            values.push((*dot, body));
        }
        // A slot reset replays the values that were written since this process started, and
        // recognises them by their position. Moving an older value must not make it look new.
        let older = old.iter().filter(|(_, pointer)| !self.is_new(*pointer)).map(|(dot, _)| *dot);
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
            let pointers: Vec<ValuePointer> =
                older.iter().filter_map(|dot| entry.value(*dot)).copied().collect();
            self.moved.note(before, self.staging.end(), &pointers, older.len() == old.len());
        }
        Ok(bytes)
    }

    /// Moves the next deletes of a slot's delete log. Returns the last dot that it has examined,
    /// unless the log has ended.
    fn move_deletes(
        &mut self,
        slot: Slot,
        after: Option<Dot>,
        victims: &VictimSegments,
        budget: &mut Budget,
    ) -> Result<Option<Dot>, Stop> {
        if !holds(Rule::MoveDeletes) {
            return Ok(None);
        }
        let (found, last) = self.index.victim_deletes(slot, after, victims, MAX_DELETES_PER_SCAN);
        // Anti-entropy needs these deletes for replicas that have not seen them, so they must
        // survive a restart.
        Stop::cold_if(self.defers_keys(Scan::Compaction, found.keys()))?;
        for (key, dots) in found {
            budget.spend_on_lookup(self.index.has_evicted(slot));
            let entry = self.stored_entry(slot, &key).unwrap_or_default();
            budget.spend_on(&key, self.move_entry(slot, &key, entry, &dots, victims)?);
        }
        if last.is_some() {
            budget.spend(LOOKUP_COST * MAX_DELETES_PER_SCAN as u64);
        }
        Ok(last)
    }

    fn move_hint(&mut self, id: HintId, head: HintHead) -> Result<u64, Stop> {
        let HintHead { owed_to, slot, key, delta } = head;
        let bytes = REWRITE_COST
            + delta.values.iter().map(|(_, pointer)| u64::from(pointer.len)).sum::<u64>();
        if self.no_room_for(bytes).is_some() {
            return Err(Stop::NoRoom);
        }
        let stored =
            |(_, pointer): &(Dot, ValuePointer)| self.read_stored(slot, &key, *pointer, Some(id));
        let stored: Vec<Vec<u8>> = delta.values.iter().map(stored).collect::<Result<_, Stop>>()?;
        let mut stored = stored.into_iter();
        let delta = delta.map(|_, _| Body::Moved(stored.next().expect("one for each value")));
        // The hint keeps its ID, so replay replaces the old record, and the order of delivery
        // stays.
        self.record_hint(id, HintHead { owed_to, slot, key, delta });
        Ok(bytes)
    }

    /// Reads the stored bytes of a value in order to move them.
    fn read_stored(
        &mut self,
        slot: Slot,
        key: &Key,
        pointer: ValuePointer,
        hint: Option<HintId>,
    ) -> Result<Vec<u8>, Stop> {
        let mut bytes = match self.read_to_move(pointer).ok_or(Stop::Cold)? {
            Ok(bytes) => bytes,
            // Give up and move zeros, which fail their checksum. The value then reads as corrupt,
            // and not as absent.
            Err(why) if self.unreadable.failed(pointer.segment, &why) => {
                vec![0; pointer.len as usize]
            }
            Err(why) => {
                let cannot = UnmovableValue { slot, key: key.clone(), corrupt_hint: None, why };
                return Err(Stop::Unreadable(Box::new(cannot)));
            }
        };
        if !record::is_intact(&bytes) {
            // No other node can repair a hint, so the shard must discard it.
            if let Some(id) = hint {
                let why = std::io::Error::new(ErrorKind::InvalidData, "it is corrupt");
                let cannot = UnmovableValue { slot, key: key.clone(), corrupt_hint: Some(id), why };
                return Err(Stop::Unreadable(Box::new(cannot)));
            }
            // The new batch is valid with the corrupt bytes in it, so a repair in place would break
            // its checksum. Changing the length prevents that (`repair_value`).
            bytes.push(0);
        }
        Ok(bytes)
    }
}

/// The reason why a walk stops before its end.
enum Stop {
    /// Requests are served while other threads read what it needs.
    Cold,
    NoRoom,
    Unreadable(Box<UnmovableValue>),
}

impl Stop {
    fn cold_if(must_wait: bool) -> Result<(), Stop> {
        if must_wait { Err(Stop::Cold) } else { Ok(()) }
    }
}
