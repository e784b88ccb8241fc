//! The manifest: which runs the index has, the place in the log up to which they go, and all state
//! that is not in rows. `src/core/storage/README.md` has the fields.
//!
//! Invariant: the manifest and its runs are the result of replaying the log up to that place. It is
//! saved only when the log is durable so far, and names the last batch by its number and its link.
//! Not here: checking that it belongs to a log (`recovery`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use ringdove_protocol::causality::{Actor, Dot, DotSet, Resolve, RetiredActors};
use ringdove_protocol::fields::{Malformed, Reader, WriteFields};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::types::Subkey;

use super::collections::summary_memory;
use super::cut::{Cut, ShardCopy, Unsaved};
use super::hints::PackedHint;
use super::packed::PackedKey;
use super::rows::{UNRESOLVED, put_dot, read_dot};
use super::slots::{Counts, Index, LoggedDelete, SlotIndex};
use super::space::SpaceUsage;
use super::stored::Stored;
use super::summary::Collection;
use crate::storage::files::index_files::IndexFiles;
use crate::storage::files::names::MANIFEST_FILE;
use crate::storage::log::record::{Record, RecordWriter, Records};
use crate::storage::runs::run::{Run, RunName};
use crate::storage::runs::{damaged, small_varint};
use crate::storage::{Counters, HintHead, HintId, LogEnd, MetaFiles};

const FORMAT: u16 = 3;
/// No count is believed to be larger, so that their sums cannot overflow.
const COUNT_MAX: u64 = 1 << 48;

/// The place in the log at which a cut was taken.
#[derive(Debug, Clone)]
pub(in crate::storage) struct LogPlace {
    /// The last batch before the cut.
    pub(in crate::storage) end: LogEnd,
    /// The segment that was being written.
    pub(in crate::storage) segment: u32,
    /// The end of the log before that segment.
    pub(in crate::storage) before: LogEnd,
    /// The last batch of each earlier segment that has any.
    pub(in crate::storage) ends: BTreeMap<u32, LogEnd>,
    pub(in crate::storage) counters: Counters,
}

fn put_list<T>(
    out: &mut Vec<u8>,
    items: impl Iterator<Item = T>,
    mut put: impl FnMut(&mut Vec<u8>, T),
) {
    let items = Vec::from_iter(items);
    out.put_varint(items.len() as u64);
    items.into_iter().for_each(|item| put(out, item));
}

fn read_list<T, C: FromIterator<T>>(
    reader: &mut Reader<'_>,
    mut read: impl FnMut(&mut Reader<'_>) -> Result<T, Malformed>,
) -> Result<C, Malformed> {
    (0..reader.count(1)?).map(|_| read(reader)).collect()
}

fn put_by_slot(out: &mut Vec<u8>, numbers: &BTreeMap<Slot, u64>) {
    put_list(out, numbers.iter(), |out, (slot, number)| {
        out.put_u16_le(slot.number());
        out.put_varint(*number);
    });
}

fn read_by_slot(reader: &mut Reader<'_>) -> Result<BTreeMap<Slot, u64>, Malformed> {
    read_list(reader, |it| Ok((read_slot(it)?, it.varint()?)))
}

fn read_slot(reader: &mut Reader<'_>) -> Result<Slot, Malformed> {
    Slot::new(reader.u16_le()?).ok_or(Malformed("an invalid slot"))
}

fn read_count(reader: &mut Reader<'_>) -> Result<u64, Malformed> {
    Some(reader.varint()?)
        .filter(|it| *it <= COUNT_MAX)
        .ok_or(Malformed("a count that is too large"))
}

fn read_key(reader: &mut Reader<'_>) -> Result<Key, Malformed> {
    Subkey::stored_key(Bytes::copy_from_slice(reader.byte_string()?))
        .map_err(|_| Malformed("an invalid key"))
}

fn read_set(reader: &mut Reader<'_>, retired: &RetiredActors) -> Result<DotSet, Malformed> {
    let mut set = DotSet::decode(reader)?;
    set.resolve(retired).map_err(|_| UNRESOLVED)?;
    Ok(set)
}

impl LogPlace {
    fn encode(&self, out: &mut Vec<u8>) {
        self.end.write(out);
        out.put_u32_le(self.segment);
        self.before.write(out);
        put_list(out, self.ends.iter(), |out, (segment, end)| {
            out.put_u32_le(*segment);
            end.write(out);
        });
        out.put_u64_le(self.counters.actor_nonce);
        put_by_slot(out, &self.counters.reached);
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(LogPlace {
            end: LogEnd::read(reader)?,
            segment: reader.u32_le()?,
            before: LogEnd::read(reader)?,
            ends: read_list(reader, |it| Ok((it.u32_le()?, LogEnd::read(it)?)))?,
            counters: Counters { actor_nonce: reader.u64_le()?, reached: read_by_slot(reader)? },
        })
    }
}

impl Cut {
    /// Saves the manifest of this cut, which is complete. `runs` are all runs, oldest first. Blocks.
    pub(in crate::storage) fn write_manifest(
        &self,
        files: &dyn IndexFiles,
        place: &LogPlace,
        runs: &[RunName],
    ) -> io::Result<()> {
        let mut document = Vec::new();
        document.put_u16_le(FORMAT);
        place.encode(&mut document);
        document.put_varint(self.number);
        put_list(&mut document, runs.iter(), |out, run| run.encode(out));
        let shard = self.state.as_ref().expect("the cut was taken for a manifest");
        shard.pieces().for_each(|piece| document.extend_from_slice(piece));
        put_list(&mut document, self.slots.values(), |out, slot| {
            slot.state().for_each(|piece| out.extend_from_slice(piece));
        });
        document.extend_from_slice(&self.range_contexts);
        let sealed = MetaFiles::seal(&document);
        files.create(MANIFEST_FILE, &mut |out| out.write_all(&sealed))
    }
}

impl PackedHint {
    /// Appends the hint's part of the manifest.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.recorded.into());
        out.put_byte_string(&self.record);
    }
}

impl LoggedDelete {
    /// Appends the delete's part of the manifest.
    pub(super) fn encode(&self, dot: Dot, out: &mut Vec<u8>) {
        put_dot(out, dot);
        out.put_varint(self.recorded.into());
        out.put_byte_string(&self.key.to_bytes());
    }
}

impl SlotIndex {
    /// Appends the slot's part of the manifest, up to the deletes of its delete log.
    pub(super) fn encode_head(&self, slot: Slot, out: &mut Vec<u8>) {
        out.put_u16_le(slot.number());
        self.clock.encode(out);
        self.mark.encode(out);
        let Counts { keys, bytes, version_bytes, entries, subkeys, irregular } = self.counts;
        for count in [keys, bytes, version_bytes, entries, subkeys, irregular] {
            out.put_varint(count);
        }
        out.put_varint(self.deletes.len() as u64);
    }

    /// Appends what follows those deletes.
    pub(super) fn encode_tail(&self, small_entries: u64, out: &mut Vec<u8>) {
        let summaries = self.collections.iter().flat_map(|it| it.summaries.iter());
        let large = summaries.filter(|(_, it)| it.is_partial || it.entries() > small_entries);
        put_list(out, large, |out, ((_, key), summary)| {
            // The marks of a slot belong to no valid key, so a subkey stands for the key.
            out.put_byte_string(Subkey::first_position(key).as_bytes());
            summary.encode(out);
        });
    }
}

impl Index {
    /// The part of the manifest that belongs to no slot. Its hints have yet to be copied.
    pub(super) fn encode_shard(&self) -> ShardCopy {
        let mut bytes = Vec::new();
        let out = &mut bytes;
        put_list(out, self.retired.actors().iter(), |out, actor| out.put_u64_le(actor.bits()));
        put_list(out, self.refused.iter(), |out, actor| out.put_u64_le(actor.bits()));
        out.put_byte(self.recovering.into());
        out.put_varint(self.latest_stamp);
        out.put_varint(self.next_hint.0);
        out.put_varint(self.hints.len() as u64);
        let head = std::mem::take(out);
        self.space.encode(out);
        put_list(out, self.buckets.0.iter(), |out, ((bucket, slot), count)| {
            out.put_u32_le(*bucket);
            out.put_u16_le(slot.number());
            out.put_varint((*count).into());
        });
        put_list(out, self.void_subtotals.iter(), |out, (_, key)| {
            out.put_byte_string(key.as_bytes())
        });
        put_by_slot(out, &self.deadlines.by_slot(&self.touched));
        put_by_slot(out, &self.stored.as_ref().expect("only an index with runs takes cuts").floors);
        let first = self.hints.keys().next().copied().unwrap_or(self.next_hint);
        ShardCopy {
            head,
            tail: bytes,
            uncopied: first..self.next_hint,
            hints: Vec::new(),
            changed_hints: BTreeSet::new(),
        }
    }

    pub(super) fn encode_range_contexts(&self) -> Vec<u8> {
        let mut records = Vec::new();
        for range in self.range_contexts.values().flat_map(BTreeMap::values) {
            RecordWriter::new(&mut records, &mut Vec::new()).range_context(range);
        }
        records
    }

    /// Loads the manifest and opens its runs. Nothing is cached then. Blocks.
    pub(in crate::storage) fn resume(mut stored: Stored) -> io::Result<(Self, LogPlace)> {
        let file = stored.files.open(MANIFEST_FILE)?;
        let mut bytes = vec![0; file.size() as usize];
        file.fill(0, &mut bytes)?;
        let document =
            MetaFiles::unseal(&bytes).map_err(|why| damaged(MANIFEST_FILE, format!("it {why}")))?;
        let mut index = Index::new(stored.options);
        let (place, runs) =
            index.decode(document, &mut stored).map_err(|why| damaged(MANIFEST_FILE, why))?;
        let cut = stored.cut;
        for name in runs {
            let run = Run::open(&*stored.files, name)?;
            stored.push(cut, Some(run));
        }
        index.stored = Some(stored);
        Ok((index, place))
    }

    /// Reads a manifest into an empty index, without opening its runs.
    pub(super) fn decode(
        &mut self,
        document: &[u8],
        stored: &mut Stored,
    ) -> Result<(LogPlace, Vec<RunName>), Malformed> {
        let mut whole = Reader::new(document);
        let reader = &mut whole;
        if reader.u16_le()? != FORMAT {
            return Err(Malformed("another format"));
        }
        let place = LogPlace::decode(reader)?;
        stored.cut = read_count(reader)?;
        self.unsaved = Unsaved::after(stored.cut);
        let runs = read_list(reader, RunName::decode)?;
        let read_actor = |it: &mut Reader<'_>| it.u64_le().map(Actor::from_bits);
        let retired: Vec<Actor> = read_list(reader, read_actor)?;
        self.retired = RetiredActors::NONE.and(retired).map_err(|_| Malformed("an actor twice"))?;
        self.refused = read_list(reader, read_actor)?;
        self.recovering = reader.byte()? != 0;
        self.latest_stamp = reader.varint()?;
        self.next_hint = HintId(read_count(reader)?);
        self.hints = read_list(reader, |it| read_hint(it, &self.retired))?;
        self.space = SpaceUsage::decode(reader)?;
        self.buckets.0 =
            read_list(reader, |it| Ok(((it.u32_le()?, read_slot(it)?), small_varint(it)?)))?;
        self.void_subtotals =
            read_list(reader, |it| read_key(it).map(|key| (Token::of(&key), key)))?;
        for (slot, at) in read_by_slot(reader)? {
            self.deadlines.leave_unlisted(slot, at);
        }
        stored.floors = read_by_slot(reader)?;
        read_list::<_, ()>(reader, |it| self.decode_slot(it))?;
        for record in Records::of_manifest(whole.rest()) {
            let Ok(Record::RangeContext(mut range)) = record else {
                return Err(Malformed("an invalid range context"));
            };
            range.context.resolve(&self.retired).map_err(|_| UNRESOLVED)?;
            self.range_contexts.entry(range.slot()).or_default().insert(range.last.clone(), range);
        }
        Ok((place, runs))
    }

    fn decode_slot(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        let slot = read_slot(reader)?;
        if self.touched.last().is_some_and(|last| *last >= slot) {
            return Err(Malformed("slots out of order"));
        }
        let clock = read_set(reader, &self.retired)?;
        let mark = read_set(reader, &self.retired)?;
        let counts = Counts {
            keys: read_count(reader)?,
            bytes: read_count(reader)?,
            version_bytes: read_count(reader)?,
            entries: read_count(reader)?,
            subkeys: read_count(reader)?,
            irregular: read_count(reader)?,
        };
        let deletes: BTreeMap<_, _> = read_list(reader, |it| {
            let dot = read_dot(it)?;
            let recorded = small_varint(it)?;
            Ok((dot, LoggedDelete { recorded, key: PackedKey::new(read_key(it)?.as_bytes()) }))
        })?;
        let large: BTreeMap<_, _> = read_list(reader, |it| {
            let first = it.byte_string()?;
            let (bucket, name, _) =
                ringdove_protocol::key::split_subkey(first).ok_or(Malformed("an invalid key"))?;
            let token =
                if bucket.is_empty() { slot.first_token() } else { Token::of_stored(first) };
            Ok(((token, Key::of_parts(bucket, name)), Collection::decode(it)?))
        })?;
        self.fingerprints.changed(slot);
        self.counts.replace(Counts::default(), counts);
        self.delete_count += deletes.len() as u64;
        self.delete_memory += deletes.values().map(LoggedDelete::memory).sum::<u64>();
        self.with_deletes.extend((!deletes.is_empty()).then_some(slot));
        self.memory += large.keys().map(|(_, key)| summary_memory(key)).sum::<u64>();
        let stamp = self.unsaved.saved_stamp();
        let index = self.slot_mut(slot);
        if counts.subkeys > 0 {
            index.unindexed = clock.clone();
        }
        for (key, summary) in large {
            *index.collections.get_or_insert_default().summaries.get_or_add(&key) = summary;
        }
        index.is_whole = counts.entries == 0;
        index.stamp = stamp;
        index.counts = counts;
        index.clock = clock;
        index.mark = mark;
        index.deletes = deletes;
        Ok(())
    }
}

fn read_hint(
    reader: &mut Reader<'_>,
    retired: &RetiredActors,
) -> Result<(HintId, PackedHint), Malformed> {
    let recorded = small_varint(reader)?;
    let Some(Ok(mut record)) = Records::of_manifest(reader.byte_string()?).next() else {
        return Err(Malformed("an invalid hint"));
    };
    record.resolve(retired).map_err(|_| UNRESOLVED)?;
    let Record::Hint { id, owed_to, slot, key, delta } = record else {
        return Err(Malformed("an invalid hint"));
    };
    let head = HintHead { owed_to, slot, key, delta: delta.map(|_, it| it.pointer()) };
    Ok((id, PackedHint::new(id, recorded, head)))
}
