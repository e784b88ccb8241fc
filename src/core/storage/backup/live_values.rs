//! The pointers to all live values of a log, by segment. Of a large log, most are in temporary files.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use crate::storage::files::real_index_files::ScratchFiles;
use crate::storage::{IndexFiles, ValuePointer};

/// How many pointers are kept in memory.
const IN_MEMORY_MAX: usize = if cfg!(test) { 100 } else { 1 << 20 };
/// A pointer in a file is its offset and its length.
const POINTER_BYTES: usize = 8;

/// Pointers that are added in any order, and read by segment.
#[derive(Debug, Default)]
pub(in crate::storage) struct LiveValues {
    /// The last ones, in ascending order.
    in_memory: Vec<ValuePointer>,
    files: ScratchFiles,
    /// For each file, where it has the pointers of each segment.
    parts: Vec<BTreeMap<u32, Range<usize>>>,
}

impl LiveValues {
    pub(super) fn of(pointers: impl Iterator<Item = ValuePointer>) -> io::Result<Self> {
        let mut live = LiveValues::default();
        for pointer in pointers {
            if live.in_memory.len() == IN_MEMORY_MAX {
                live.spill()?;
            }
            live.in_memory.push(pointer);
        }
        live.in_memory.sort_unstable();
        Ok(live)
    }

    fn spill(&mut self) -> io::Result<()> {
        self.in_memory.sort_unstable();
        let mut bytes = Vec::with_capacity(self.in_memory.len() * POINTER_BYTES);
        let mut part = BTreeMap::new();
        for ValuePointer { segment, offset, len } in self.in_memory.drain(..) {
            part.entry(segment).or_insert(bytes.len()..0).end = bytes.len() + POINTER_BYTES;
            bytes.extend((u64::from(offset) << 32 | u64::from(len)).to_le_bytes());
        }
        self.files.create(&self.parts.len().to_string(), &mut |out| out.write_all(&bytes))?;
        self.parts.push(part);
        Ok(())
    }

    /// The pointers into one segment, in ascending order.
    pub(super) fn in_segment(&self, segment: u32) -> io::Result<Vec<ValuePointer>> {
        let first = self.in_memory.partition_point(|it| it.segment < segment);
        let here = self.in_memory[first..].iter().take_while(|it| it.segment == segment);
        let mut pointers = Vec::from_iter(here.copied());
        for (number, part) in self.parts.iter().enumerate() {
            let Some(range) = part.get(&segment) else { continue };
            let mut bytes = vec![0; range.len()];
            self.files.open(&number.to_string())?.fill(range.start as u64, &mut bytes)?;
            let packed = bytes.as_chunks().0.iter().map(|it| u64::from_le_bytes(*it));
            pointers.extend(packed.map(|it| ValuePointer {
                segment,
                offset: (it >> 32) as u32,
                len: it as u32,
            }));
        }
        pointers.sort_unstable();
        Ok(pointers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_segment_gets_its_pointers_from_memory_and_from_all_files() {
        let pointer = |n: u32| ValuePointer { segment: n * n % 7, offset: u32::MAX - n, len: n };
        let live = LiveValues::of((0..1_050).map(pointer)).expect("there is room");
        for segment in 0..8 {
            let expected = (0..1_050).rev().map(pointer).filter(|it| it.segment == segment);
            assert_eq!(live.in_segment(segment).expect("they exist"), Vec::from_iter(expected));
        }
    }
}
