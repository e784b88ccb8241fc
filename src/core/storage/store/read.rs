//! Queries of the index, and reading values from the log.
//!
//! Not here: reads on the fast path (`fast_path`).

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::Range;

use bytes::Bytes;
use ringdove_protocol::causality::{Actor, Dot, DotSet, Entry, Resolve, RetiredActors, Value};
use ringdove_protocol::fields::Malformed;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};

use super::Store;
use crate::storage::error::StoreError;
use crate::storage::files::names::file_name;
use crate::storage::log::record;
use crate::storage::{
    DiskRead, Expiry, HintHead, HintId, PackedHint, Position, RangeContext, ReadResult, ReadTicket,
    ValuePointer,
};

impl Store {
    /// The clock of a slot: every dot applied here.
    pub fn clock(&self, slot: Slot) -> &DotSet {
        self.index.clock(slot)
    }

    /// The fingerprint of a slot's clock ([`DotSet::fingerprint`]), or 0 for an empty clock. It is
    /// cached until the clock changes.
    pub fn clock_fingerprint(&self, slot: Slot) -> u64 {
        self.index.clock_fingerprint(slot)
    }

    /// Recomputes the fingerprints of all changed clocks, which is faster than doing so one by one.
    pub fn refresh_fingerprints(&self) {
        self.index.refresh_fingerprints();
    }

    /// A key's entry.
    pub fn entry(&self, slot: Slot, key: &Key) -> Option<Entry<ValuePointer>> {
        let token = Token::of(key);
        self.index
            .get(slot, token, key)
            .map(|it| self.index.with_range_context(token, key, it.entry()))
    }

    /// A key's entry without its range context, for writing it again. The shard would not know of a
    /// residual context that got into the record that way, and would never strip it.
    pub(in crate::storage) fn stored_entry(
        &self,
        slot: Slot,
        key: &Key,
    ) -> Option<Entry<ValuePointer>> {
        self.index.get(slot, Token::of(key), key).map(|it| it.entry())
    }

    /// Like [`Store::entry`], for a caller that knows the key's token.
    pub fn entry_at(&self, token: Token, key: &Key) -> Option<Entry<ValuePointer>> {
        self.index
            .get(token.slot(), token, key)
            .map(|it| self.index.with_range_context(token, key, it.entry()))
    }

    /// The entry to which a delta is applied. A key without one may still have a range context.
    pub fn entry_to_change(&self, token: Token, key: &Key) -> Entry<ValuePointer> {
        let entry = self.index.get(token.slot(), token, key).map(|it| it.entry());
        self.index.with_range_context(token, key, entry.unwrap_or_default())
    }

    /// The residual contexts that ranges of a slot's keys share, in order.
    pub fn range_contexts(&self, slot: Slot) -> impl DoubleEndedIterator<Item = &RangeContext> {
        self.index.range_contexts(slot)
    }

    /// The entries of a slot in (token, key) order, after a position.
    pub fn walk(
        &self,
        slot: Slot,
        after: Option<&Position>,
    ) -> Box<dyn Iterator<Item = (Position, Entry<ValuePointer>)> + '_> {
        self.walk_with(slot, after, true)
    }

    /// Like [`Store::walk`], without the entries under subkeys.
    pub fn walk_plain(
        &self,
        slot: Slot,
        after: Option<&Position>,
    ) -> Box<dyn Iterator<Item = (Position, Entry<ValuePointer>)> + '_> {
        self.walk_with(slot, after, false)
    }

    fn walk_with(
        &self,
        slot: Slot,
        after: Option<&Position>,
        subkeys: bool,
    ) -> Box<dyn Iterator<Item = (Position, Entry<ValuePointer>)> + '_> {
        let held = self.index.held(slot, after, subkeys);
        Box::new(held.map(|(token, key, held)| {
            let key = key.to_key();
            let entry = self.index.with_range_context(token, &key, held.entry());
            ((token, key), entry)
        }))
    }

    /// The slots that have a clock, ascending.
    pub fn slots(&self) -> Box<dyn Iterator<Item = Slot> + '_> {
        Box::new(self.index.slots())
    }

    /// The slots that have a clock or a key, ascending.
    pub fn occupied(&self) -> Box<dyn Iterator<Item = Slot> + '_> {
        Box::new(self.index.occupied())
    }

    /// Like [`Store::occupied`], from the slot `first` on.
    pub fn occupied_from(&self, first: Slot) -> impl Iterator<Item = Slot> + '_ {
        self.index.touched_from(first).filter(|slot| self.index.is_occupied(*slot))
    }

    /// A slot's delete log: the dot and key of each delete that other replicas may not have seen,
    /// ordered by dot.
    pub fn deletes(&self, slot: Slot) -> Box<dyn Iterator<Item = (Dot, Key)> + '_> {
        Box::new(self.index.deletes(slot))
    }

    /// The dots of a slot's delete log that `clock` has, in order.
    pub fn deletes_known_to<'a>(
        &'a self,
        slot: Slot,
        clock: &'a DotSet,
    ) -> impl Iterator<Item = Dot> {
        self.index.deletes_known_to(slot, clock)
    }

    /// The part of a slot's delete log whose dots `clock` lacks.
    pub fn deletes_unknown_to<'a>(
        &'a self,
        slot: Slot,
        clock: &'a DotSet,
    ) -> impl Iterator<Item = (Dot, Key)> {
        self.index.deletes_unknown_to(slot, clock)
    }

    /// Whether the delete log names a key of this slot.
    pub fn has_deletes(&self, slot: Slot) -> bool {
        self.index.has_deletes(slot)
    }

    /// A slot's low-water mark: the dots whose deletes may have been trimmed from the delete log. A
    /// replica that lacks one of them must be sent the slot's full key list.
    pub fn mark(&self, slot: Slot) -> &DotSet {
        self.index.mark(slot)
    }

    /// The number of deletes in the delete logs of all slots.
    pub fn delete_count(&self) -> u64 {
        self.index.delete_count()
    }

    /// The slots whose delete log is not empty, ascending.
    pub fn slots_with_deletes(&self) -> Box<dyn Iterator<Item = Slot> + '_> {
        Box::new(self.slots_with_deletes_from(Slot::FIRST))
    }

    /// Like [`Store::slots_with_deletes`], from the slot `first` on.
    pub fn slots_with_deletes_from(&self, first: Slot) -> impl Iterator<Item = Slot> + '_ {
        self.index.slots_with_deletes(first)
    }

    /// Whether this log lost synced data, and has not caught up with the other replicas since.
    pub fn recovering(&self) -> bool {
        self.index.recovering()
    }

    /// The number of keys with at least one value, in all slots.
    pub fn key_count(&self) -> u64 {
        self.index.counts.keys
    }

    /// The number of entries in all slots, including those of members.
    pub fn entry_count(&self) -> u64 {
        self.index.counts.entries
    }

    /// The number of keys with at least one value in one slot.
    pub fn key_count_in(&self, slot: Slot) -> u64 {
        self.index.counts_of(slot).keys
    }

    /// The memory that the cached keys take, in bytes.
    pub fn memory(&self) -> u64 {
        self.index.memory()
    }

    /// The expiry of a live value of a key or subkey in milliseconds since 1970, if the log records
    /// one.
    pub fn expires(&self, token: Token, key: &Key, dot: Dot) -> Option<u64> {
        self.index.get(token.slot(), token, key)?.deadline(dot)
    }

    /// The plain values that are listed as expiring, in order of expiry, after a given one. See
    /// also [`Store::unlisted_deadlines`].
    pub fn expiring(&self, after: Option<Expiry>) -> Box<dyn Iterator<Item = Expiry> + '_> {
        Box::new(
            self.index
                .deadlines
                .values
                .range((after.map_or(Unbounded, Excluded), Unbounded))
                .copied(),
        )
    }

    /// The slots that may have further deadlines, each with a time at or before the earliest, in
    /// the order of that time.
    pub fn unlisted_deadlines(
        &self,
        after: Option<(u64, Slot)>,
    ) -> impl Iterator<Item = (u64, Slot)> + '_ {
        self.index.deadlines.unlisted.range((after.map_or(Unbounded, Excluded), Unbounded)).copied()
    }

    /// A time at or before the earliest deadline of a plain value, if there may be one.
    pub fn earliest_deadline(&self) -> Option<u64> {
        let listed = self.index.deadlines.values.first().map(|(at, ..)| *at);
        listed.into_iter().chain(self.unlisted_deadlines(None).next().map(|(at, _)| at)).min()
    }

    /// Whether anything that [`Store::earliest_deadline`] stands for is really there. It scans slots,
    /// so it is for checking a store.
    pub fn has_deadlines(&self) -> bool {
        let has_any = |(_, slot): (u64, Slot)| {
            let mut count = 0;
            self.index
                .held(slot, None, false)
                .for_each(|(.., it)| it.each_deadline(|_, _| count += 1));
            count > 0
                || self.index.summaries(slot, slot.first_token()).any(|(_, it)| it.due().is_some())
        };
        !self.index.deadlines.values.is_empty() || self.unlisted_deadlines(None).any(has_any)
    }

    /// How many deadlines plain values have got since the store was opened.
    pub fn value_deadlines_added(&self) -> u64 {
        self.index.deadlines.values_added
    }

    /// How many deadlines keys with subkeys have got since the store was opened.
    pub fn collection_deadlines_added(&self) -> u64 {
        self.index.deadlines.collections_added
    }

    /// Whether [`Store::list_deadlines`] could list anything.
    pub fn has_room_for_deadlines(&self) -> bool {
        self.index.deadlines.has_room()
    }

    /// Scans a slot, and lists what expires next in [`Store::expiring`] and
    /// [`Store::due_collections`]. Returns how many entries the slot has.
    pub fn list_deadlines(&mut self, slot: Slot, now_ms: u64) -> u64 {
        self.index.list_deadlines(slot, now_ms)
    }

    /// The key with this token that has a value under this dot.
    pub fn key_of(&self, token: Token, dot: Dot) -> Option<Key> {
        self.index.key_of(token, dot)
    }

    /// The stored size of all versions with their names, in bytes.
    pub fn version_bytes(&self) -> u64 {
        self.index.counts.version_bytes
    }

    /// The highest stamp of any version that this store has had, or 0.
    pub fn latest_stamp(&self) -> u64 {
        self.index.latest_stamp
    }

    /// The stored size of a slot's current values, in bytes.
    pub fn bytes(&self, slot: Slot) -> u64 {
        self.index.counts_of(slot).bytes
    }

    /// The same with its versions.
    pub fn bytes_with_versions(&self, slot: Slot) -> u64 {
        self.bytes(slot) + self.index.counts_of(slot).version_bytes
    }

    /// The undelivered hints, oldest first.
    pub fn hints(&self) -> Box<dyn Iterator<Item = (HintId, HintHead)> + '_> {
        Box::new(self.index.hints())
    }

    /// The undelivered hint with this ID.
    pub fn hint(&self, id: HintId) -> Option<HintHead> {
        self.index.hint(id)
    }

    /// The undelivered hints by ID, without the cost of decoding them.
    pub fn packed_hints(&self) -> &BTreeMap<HintId, PackedHint> {
        self.index.packed_hints()
    }

    /// Reads the value at a pointer. A value can be read as soon as it is staged, even before it is
    /// synced.
    pub fn read(&mut self, pointer: ValuePointer) -> Result<ReadResult, StoreError> {
        if let Some(bytes) = self.staging.bytes_at(pointer) {
            return Ok(ReadResult::Now(self.decode(bytes)?));
        }
        let Some(file) = self.segments.get(pointer.segment) else {
            let (file, offset) = (file_name(pointer.segment), u64::from(pointer.offset));
            let why = "the index names a value there, but the file is missing".to_owned();
            return Err(StoreError::Damaged { file, offset, why });
        };
        match self.disk.read(&file.name, u64::from(pointer.offset), pointer.len)? {
            DiskRead::Later(ticket) => Ok(ReadResult::Later(ticket)),
            DiskRead::Now(bytes) => match self.value(&bytes) {
                Ok(value) => Ok(ReadResult::Now(value)),
                Err(why) => Err(StoreError::Damaged {
                    file: file.name.clone(),
                    offset: u64::from(pointer.offset),
                    why: why.to_string(),
                }),
            },
        }
    }

    /// Like [`Store::read`], but `None` if the disk would have to be waited for.
    pub fn read_at_once(&mut self, pointer: ValuePointer) -> Option<Result<Value, StoreError>> {
        if let Some(bytes) = self.in_memory(pointer) {
            return Some(self.decode(bytes));
        }
        let mut bytes = vec![0; pointer.len as usize];
        let name = &self.segments.get(pointer.segment)?.name;
        match self.disk.fill_at_once(name, pointer.offset.into(), &mut bytes) {
            Ok(is_filled) => is_filled.then(|| self.decode(&bytes)),
            Err(error) => Some(Err(error.into())),
        }
    }

    /// Like [`Store::read`], but waits for the disk.
    pub fn read_now(&mut self, pointer: ValuePointer) -> Result<Value, StoreError> {
        self.read_at_once(pointer).unwrap_or_else(|| self.read_blocking(pointer))
    }

    /// Waits for a value that [`Store::read_at_once`] could not read.
    pub fn read_blocking(&mut self, pointer: ValuePointer) -> Result<Value, StoreError> {
        self.blocking_reads += 1;
        let bytes =
            self.disk.read_now(&file_name(pointer.segment), pointer.offset.into(), pointer.len)?;
        self.decode(&bytes)
    }

    /// How often the caller's thread has waited for the disk in order to read.
    pub fn blocking_reads(&self) -> u64 {
        self.blocking_reads + self.index_stats().blocking_reads
    }

    /// Begins to read a value into the page cache, unless it is there. An error is left to the read
    /// that follows.
    pub fn warm_value(&mut self, pointer: ValuePointer) -> Option<ReadTicket> {
        if self.in_memory(pointer).is_some() {
            return None;
        }
        let name = &self.segments.get(pointer.segment)?.name;
        match self.disk.read(name, pointer.offset.into(), pointer.len) {
            Ok(DiskRead::Later(ticket)) => Some(ticket),
            Ok(DiskRead::Now(_)) | Err(_) => None,
        }
    }

    /// The stored bytes of a value that is staged, or in the cache of the log's end.
    #[inline]
    pub(super) fn in_memory(&self, pointer: ValuePointer) -> Option<&[u8]> {
        self.staging.bytes_at(pointer).or_else(|| self.staging.tail.bytes_at(pointer))
    }

    /// Whether a value is still in the write buffer, because its batch is not appended yet.
    pub fn is_staged(&self, pointer: ValuePointer) -> bool {
        self.staging.bytes_at(pointer).is_some()
    }

    /// Verifies and decodes the bytes of a completed read.
    pub fn decode(&self, bytes: &[u8]) -> Result<Value, StoreError> {
        self.value(bytes).map_err(StoreError::Rotten)
    }

    /// The same for one value among the bytes of a read, which it keeps in memory.
    pub fn decode_shared(&self, bytes: &Bytes, part: Range<usize>) -> Result<Value, StoreError> {
        let value = record::decode_value_with(bytes.get(part).unwrap_or_default(), |reader| {
            Value::decode_shared(reader, bytes)
        });
        value.and_then(|value| self.resolved(value)).map_err(StoreError::Rotten)
    }

    /// Reads a part of a segment that no client waits for: a staged value, or any number of others.
    pub fn read_in_background(&mut self, part: ValuePointer) -> std::io::Result<DiskRead> {
        if let Some(bytes) = self.staging.bytes_at(part) {
            return Ok(DiskRead::Now(bytes.to_vec()));
        }
        let file = self.segments.get(part.segment).ok_or_else(|| {
            std::io::Error::other(format!("{} is missing", file_name(part.segment)))
        })?;
        self.disk.read_in_background(&file.name, part.offset.into(), part.len)
    }

    fn value(&self, bytes: &[u8]) -> Result<Value, Malformed> {
        self.resolved(record::decode_value(bytes)?)
    }

    fn resolved(&self, mut value: Value) -> Result<Value, Malformed> {
        value.resolve(self.index.retired()).map_err(|_| {
            Malformed("the value's context covers retired actors that are not listed")
        })?;
        Ok(value)
    }

    /// The ring's list of retired actors, as far as this store knows it.
    pub fn retired(&self) -> &RetiredActors {
        self.index.retired()
    }

    /// Whether dots of this actor are refused although it is not listed as retired yet.
    pub fn refuses(&self, actor: Actor) -> bool {
        self.index.refuses(actor)
    }
}
