//! The changes of name rows that no run has yet.
//!
//! A write only appends to a chunk. A chunk is sorted when it is full or when a listing needs it, and
//! listings and cuts merge the chunks. Not here: what a name row is (`names`).

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::sync::Arc;

use ringdove_protocol::key;

/// A chunk is full with this many changes or bytes. Sorting it holds up the shard for about 2 ms.
const CHUNK_CHANGES: usize = 16_384;
const CHUNK_BYTES: usize = 4 << 20;

/// A key has got its first entry, or lost its last.
#[derive(Debug, Clone, Copy)]
struct Change {
    /// Where the name begins in the chunk's bytes.
    start: u32,
    len: u16,
    exists: bool,
}

impl Change {
    fn name(self, bytes: &[u8]) -> &[u8] {
        &bytes[self.start as usize..][..self.len.into()]
    }
}

/// Some changes that follow each other in time.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    bytes: Vec<u8>,
    changes: Vec<Change>,
    is_sorted: bool,
}

impl Chunk {
    /// The total length of the names.
    pub(super) fn byte_len(&self) -> usize {
        self.bytes.len()
    }

    /// Sorts the changes by name, and keeps the last of each name.
    fn sort(&mut self) {
        if std::mem::replace(&mut self.is_sorted, true) {
            return;
        }
        let bytes = &self.bytes;
        self.changes.sort_by(|one, other| one.name(bytes).cmp(other.name(bytes)));
        self.changes.dedup_by(|later, kept| {
            let is_same = later.name(bytes) == kept.name(bytes);
            if is_same {
                kept.exists = later.exists;
            }
            is_same
        });
    }
}

/// The newest change of each name from `from` on, in order. The chunks are sorted, and come from old
/// to new.
pub(super) fn merged<'a>(
    chunks: Vec<&'a Chunk>,
    from: &[u8],
) -> impl Iterator<Item = (&'a [u8], bool)> + use<'a> {
    let head = |chunk: &'a Chunk, number: usize, at: usize| {
        let name = chunk.changes.get(at)?.name(&chunk.bytes);
        Some((Reverse(name), number, at))
    };
    let first = |(number, chunk): (usize, &&'a Chunk)| {
        head(chunk, number, chunk.changes.partition_point(|it| it.name(&chunk.bytes) < from))
    };
    // Of equal names the heap yields that of the newest chunk first.
    let mut heads = BinaryHeap::from_iter(chunks.iter().enumerate().filter_map(first));
    std::iter::from_fn(move || {
        let (name, newest, at) = *heads.peek()?;
        while let Some(mut top) = heads.peek_mut().filter(|top| top.0 == name) {
            match head(chunks[top.1], top.1, top.2 + 1) {
                Some(next) => *top = next,
                None => drop(PeekMut::pop(top)),
            }
        }
        Some((name.0, chunks[newest].changes[at].exists))
    })
}

/// The changes of names that no run has.
#[derive(Debug, Default)]
pub(super) struct NameChanges {
    /// The full chunks from old to new, each with the number of the cut that saves it.
    sealed: Vec<(u64, Arc<Chunk>)>,
    open: Chunk,
}

impl NameChanges {
    /// Adds a change that the cut with this number will save. Returns the memory that it takes.
    pub(super) fn push(&mut self, key: &[u8], exists: bool, cut: u64) -> u64 {
        let (bucket, key) = key::parts(key);
        let chunk = &mut self.open;
        let len = bucket.len() + 1 + key.len();
        chunk.changes.push(Change { start: chunk.bytes.len() as u32, len: len as u16, exists });
        for part in [bucket, &[0], key] {
            chunk.bytes.extend_from_slice(part);
        }
        chunk.is_sorted = false;
        // Sorting drops changes but not their bytes, so those need a limit of their own.
        if chunk.changes.len() >= CHUNK_CHANGES || chunk.bytes.len() >= CHUNK_BYTES {
            self.seal(cut);
        }
        (len + size_of::<Change>()) as u64
    }

    /// Must be called before [`NameChanges::starting_at`], after the last change.
    pub(super) fn sort(&mut self) {
        self.open.sort();
    }

    /// The newest change of each name from one on, in order.
    pub(super) fn starting_at<'a>(
        &'a self,
        name: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], bool)> + use<'a> {
        assert!(self.open.is_sorted, "the names have been sorted");
        merged(self.sealed.iter().map(|(_, chunk)| &**chunk).chain([&self.open]).collect(), name)
    }

    fn seal(&mut self, cut: u64) {
        let mut chunk = std::mem::take(&mut self.open);
        if !chunk.changes.is_empty() {
            chunk.sort();
            chunk.bytes.shrink_to_fit();
            self.sealed.push((cut, Arc::new(chunk)));
        }
    }

    /// All changes, for the cut with this number.
    pub(super) fn for_cut(&mut self, cut: u64) -> Vec<Arc<Chunk>> {
        self.seal(cut);
        self.sealed.iter().map(|(_, chunk)| Arc::clone(chunk)).collect()
    }

    /// Forgets the changes that are in the run of this cut.
    pub(super) fn on_cut_written(&mut self, cut: u64) {
        self.sealed.retain(|(other, _)| *other > cut);
    }
}
