//! The checkpoint of a compacted log: which segments were removed, and the clocks and actor lists
//! that their records had contributed to.
//!
//! The checkpoint is a meta file. There are two copies, because the log cannot be read without it.
//! The document has these fields:
//!
//! | offset | form | what |
//! |---|---|---|
//! | 0 | u16 | format, 2 |
//! | 2 | u32 | the log's first segment; earlier files are leftovers, and are removed |
//! | 6 | u64 | the last batch before that segment |
//! | 14 | u32 | that batch's link |
//! | 18 | u64 | the last batch before the checkpoint; a log that ends earlier is damaged |
//! | 26 | u64 | an actor nonce (the random part of an actor ID) |
//!
//! Three parts of variable length follow from offset 34 on:
//!
//! 1. The counters that this actor had reached: a varint count, then a slot (u16) and a counter
//!    (varint) for each.
//! 2. The removed ranges after the first segment (not in format 1): a varint count, then each
//!    [`RemovedRange`] as u32, u32, u64, u32, u64, u32.
//! 3. Records (see `record`) with the retired actors, the refused actors, the clocks, the low-water
//!    marks and the last hint ID.
//!
//! Invariant: the checkpoint describes a later moment than the end of the removed segments, and the
//! log after the last of them is replayed on top of it. That gives the right state, because dot
//! sets only grow, and because any record that replaces or removes something comes later in the
//! log. Everything in the checkpoint is durable in the log before the checkpoint is saved. So the
//! checkpoint proves that those batches were synced, and none of them may be taken for a torn tail.
//!
//! Not here: which data must be moved before a checkpoint is saved (`compact`).

use std::collections::BTreeMap;

use ringdove_protocol::fields::{Malformed, Reader, WriteFields};
use ringdove_protocol::ring::Slot;

use super::damage::read_file;
use super::record::Records;
use super::removed::{RemovedRange, RemovedSegments};
use crate::storage::LogEnd;
use crate::storage::files::meta_files::note_file;
use crate::storage::{Batch, Disk, FileName, MetaFiles, StoreError};

const FORMAT: u16 = 2;
/// The names of both copies, in the order in which they are saved.
pub(in crate::storage) const NAMES: [&str; 2] = ["checkpoint-1", "checkpoint-2"];

/// The counters that an actor ID has reached.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counters {
    /// The random part of the actor ID.
    pub actor_nonce: u64,
    /// The actor's highest counter in each slot, whether or not the write is still in the log.
    pub reached: BTreeMap<Slot, u64>,
}

/// The summary that replaces removed segments. A log that was never compacted has the default one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::storage) struct Checkpoint {
    pub(in crate::storage) removed: RemovedSegments,
    /// The last batch before the checkpoint was made.
    pub(in crate::storage) made_after: Batch,
    pub(in crate::storage) counters: Counters,
    /// Records that come before those of the first segment.
    pub(in crate::storage) records: Vec<u8>,
}

impl Checkpoint {
    pub(in crate::storage) fn records(&self) -> Records<'_> {
        Records::new(&self.records, self.removed.start().0, 0)
    }

    /// The names and contents of both copies.
    pub(in crate::storage) fn files(&self) -> Vec<(FileName, Vec<u8>)> {
        let bytes = MetaFiles::seal(&self.encode());
        NAMES.iter().map(|name| (note_file(name), bytes.clone())).collect()
    }

    /// Loads the newest readable copy, and tells whether the other copy is different or unreadable.
    /// `None` for a log that was never compacted.
    pub(in crate::storage) fn load(
        disk: &mut dyn Disk,
    ) -> Result<Option<(Self, bool)>, StoreError> {
        let there = disk.list()?;
        let (mut found, mut damaged) = (Vec::new(), None);
        for file in NAMES.map(note_file).into_iter().filter(|file| there.contains(file)) {
            let mut bytes = vec![0; disk.len(&file)?.min(u32::MAX.into()) as usize];
            match read_file(disk, &file, &mut bytes) {
                Err(unreadable @ StoreError::Damaged { .. }) => {
                    damaged = Some(unreadable);
                    continue;
                }
                read => read?,
            }
            match MetaFiles::unseal(&bytes).map(|document| Self::decode(&file, document)) {
                Ok(checkpoint) => found.push(checkpoint?),
                Err(why) => {
                    let why = format!("the checkpoint {why}");
                    damaged = Some(StoreError::Damaged { file, offset: 0, why });
                }
            }
        }
        let alike = found.len() == NAMES.len() && found.iter().all(|one| *one == found[0]);
        // A crash between the two saves leaves different copies. Each compaction removes more
        // segments, so the copy that lists more is the newer one.
        match (found.into_iter().max_by_key(|one| one.removed.count()), damaged) {
            (Some(newest), _) => Ok(Some((newest, !alike))),
            // Without a readable copy the log must not be taken for one that was never compacted.
            (None, Some(damaged)) => Err(damaged),
            (None, None) => Ok(None),
        }
    }

    /// Decodes the document of a meta file, if the file is a checkpoint.
    pub(in crate::storage) fn read(file: &str, document: &[u8]) -> Option<Self> {
        let named = NAMES.iter().any(|name| note_file(name) == file);
        named.then(|| Self::decode(file, document).ok()).flatten()
    }

    fn encode(&self) -> Vec<u8> {
        let Checkpoint { removed, made_after, counters, records } = self;
        let (first, before) = removed.start();
        let mut out = Vec::with_capacity(64 + 8 * counters.reached.len() + records.len());
        out.put_u16_le(FORMAT);
        out.put_u32_le(first);
        before.write(&mut out);
        out.put_u64_le(made_after.0);
        out.put_u64_le(counters.actor_nonce);
        out.put_varint(counters.reached.len() as u64);
        for (slot, counter) in &counters.reached {
            out.put_u16_le(slot.number());
            out.put_varint(*counter);
        }
        out.put_varint(removed.inner().len() as u64);
        for range in removed.inner() {
            out.put_u32_le(range.from);
            out.put_u32_le(range.next);
            range.before.write(&mut out);
            range.last.write(&mut out);
        }
        out.extend_from_slice(records);
        out
    }

    fn decode(file: &str, document: &[u8]) -> Result<Self, StoreError> {
        let mut reader = Reader::new(document);
        let damaged = |Malformed(why)| {
            let why = format!("the checkpoint has {why}");
            StoreError::Damaged { file: file.to_owned(), offset: 0, why }
        };
        let format = reader.u16_le().map_err(damaged)?;
        if !(1..=FORMAT).contains(&format) {
            let what = format!("a checkpoint of format {format}");
            return Err(StoreError::Foreign { file: file.to_owned(), offset: 0, what });
        }
        Self::fields(&mut reader, format).map_err(damaged)
    }

    fn fields(reader: &mut Reader<'_>, format: u16) -> Result<Self, Malformed> {
        let (next, last) = (reader.u32_le()?, LogEnd::read(reader)?);
        let front = RemovedRange { from: 1, next, before: LogEnd::default(), last };
        let (made_after, actor_nonce) = (Batch(reader.u64_le()?), reader.u64_le()?);
        let count = reader.count(3)?;
        let counter = |_| {
            let slot = Slot::new(reader.u16_le()?).ok_or(Malformed("an invalid slot"))?;
            Ok((slot, reader.varint()?))
        };
        let reached = (0..count).map(counter).collect::<Result<_, Malformed>>()?;
        let mut ranges = Vec::from_iter((next != 1).then_some(front));
        for _ in 0..if format == 1 { 0 } else { reader.count(32)? } {
            let (from, next) = (reader.u32_le()?, reader.u32_le()?);
            ranges.push(RemovedRange {
                from,
                next,
                before: LogEnd::read(reader)?,
                last: LogEnd::read(reader)?,
            });
        }
        let removed =
            RemovedSegments::of(ranges).ok_or(Malformed("an invalid list of removed segments"))?;
        let records = reader.rest().to_vec();
        let counters = Counters { actor_nonce, reached };
        Ok(Checkpoint { removed, made_after, counters, records })
    }
}
