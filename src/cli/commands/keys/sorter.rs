//! An external merge sort for keys: sorted chunks are written to temporary files, and then merged.
//!
//! Invariant: at most [`MEMORY_BYTES_MAX`] bytes of keys are in memory, and at most
//! [`MERGE_FAN_IN`] files of each level are open. The files have no names, so they disappear with
//! the process.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};

use ringdove_protocol::wire::{KeyInfo, KeyTypes, TypedKey};

/// The memory for keys, in bytes.
const MEMORY_BYTES_MAX: usize = 32 << 20;
/// The bytes that are counted for each key in addition to its length.
const OVERHEAD: usize = 48;
/// The number of chunks that are merged into one chunk of the next level.
const MERGE_FAN_IN: usize = 32;

/// A key that is being sorted.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Item {
    /// The bucket, a zero byte (which no bucket name contains), and the key.
    order: Box<[u8]>,
    /// The key's number of values.
    siblings: u16,
    types: KeyTypes,
}

/// Collects keys, and returns them in order.
pub(super) struct Sorter {
    /// Only this many of the smallest keys are wanted.
    most: usize,
    memory_limit: usize,
    items: Vec<Item>,
    bytes: usize,
    /// The sorted chunks by level. Each chunk is about as large as a full level below it.
    levels: Vec<Vec<File>>,
}

impl Sorter {
    /// A sorter that returns only the `most` smallest keys.
    pub(super) fn new(most: usize) -> Self {
        Sorter {
            most,
            memory_limit: MEMORY_BYTES_MAX,
            items: Vec::new(),
            bytes: 0,
            levels: Vec::new(),
        }
    }

    /// Adds a key.
    pub(super) fn add(&mut self, line: TypedKey) -> io::Result<()> {
        let order = [line.info.bucket.as_bytes(), &[0], &line.info.key].concat();
        self.bytes += order.len() + OVERHEAD;
        self.items.push(Item {
            order: order.into(),
            siblings: line.info.siblings,
            types: line.types,
        });
        if self.bytes <= self.memory_limit {
            return Ok(());
        }
        self.sort();
        // Sorting has dropped all keys beyond `most`. If few are left, no file is needed.
        if self.bytes <= self.memory_limit / 2 {
            return Ok(());
        }
        self.bytes = 0;
        let chunk = write_chunk(self.items.drain(..).map(Ok))?;
        self.add_chunk(0, chunk)
    }

    fn sort(&mut self) {
        self.items.sort_unstable();
        self.items.truncate(self.most);
        self.bytes = self.items.iter().map(|item| item.order.len() + OVERHEAD).sum();
    }

    fn add_chunk(&mut self, level: usize, chunk: File) -> io::Result<()> {
        if self.levels.len() == level {
            self.levels.push(Vec::new());
        }
        self.levels[level].push(chunk);
        if self.levels[level].len() < MERGE_FAN_IN {
            return Ok(());
        }
        let chunks = std::mem::take(&mut self.levels[level]);
        let merged = write_chunk(Merged::of(Vec::new(), chunks)?.take(self.most))?;
        self.add_chunk(level + 1, merged)
    }

    /// Returns the keys, sorted by bucket and key.
    pub(super) fn sorted(mut self) -> io::Result<impl Iterator<Item = io::Result<TypedKey>>> {
        self.sort();
        let chunks = self.levels.into_iter().flatten().collect();
        Ok(Merged::of(self.items, chunks)?.take(self.most).map(|item| item.and_then(line)))
    }
}

fn line(Item { order, siblings, types }: Item) -> io::Result<TypedKey> {
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "it is not as it was written");
    let end = order.iter().position(|byte| *byte == 0).ok_or_else(damaged)?;
    let bucket = String::from_utf8(order[..end].to_vec()).map_err(|_| damaged())?;
    Ok(TypedKey { info: KeyInfo { bucket, key: order[end + 1..].to_vec(), siblings }, types })
}

/// Writes sorted keys into a temporary file, and rewinds it.
fn write_chunk(items: impl Iterator<Item = io::Result<Item>>) -> io::Result<File> {
    let mut file = BufWriter::new(tempfile::tempfile()?);
    for item in items {
        let Item { order, siblings, types } = item?;
        file.write_all(&(order.len() as u32).to_le_bytes())?;
        file.write_all(&siblings.to_le_bytes())?;
        file.write_all(&[types.0])?;
        file.write_all(&order)?;
    }
    let mut file = file.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.rewind()?;
    Ok(file)
}

/// Reads the next key of a file; `None` at its end.
fn read(file: &mut BufReader<File>) -> io::Result<Option<Item>> {
    let mut head = [0; 7];
    match file.read_exact(&mut head) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        read => read?,
    }
    let [a, b, c, d, siblings @ .., types] = head;
    let mut order = vec![0; u32::from_le_bytes([a, b, c, d]) as usize];
    file.read_exact(&mut order)?;
    Ok(Some(Item {
        order: order.into(),
        siblings: u16::from_le_bytes(siblings),
        types: KeyTypes(types),
    }))
}

/// A k-way merge of sorted chunks.
struct Merged {
    /// The next key of each chunk, with the chunk's number.
    next: BinaryHeap<Reverse<(Item, usize)>>,
    /// Chunk 0 is in memory.
    memory: std::vec::IntoIter<Item>,
    files: Vec<BufReader<File>>,
}

impl Merged {
    fn of(memory: Vec<Item>, files: Vec<File>) -> io::Result<Self> {
        let files: Vec<_> = files.into_iter().map(BufReader::new).collect();
        let mut merged = Merged { next: BinaryHeap::new(), memory: memory.into_iter(), files };
        (0..=merged.files.len()).try_for_each(|chunk| merged.advance(chunk))?;
        Ok(merged)
    }

    fn advance(&mut self, chunk: usize) -> io::Result<()> {
        let item = match chunk.checked_sub(1) {
            None => self.memory.next(),
            Some(file) => read(&mut self.files[file])?,
        };
        self.next.extend(item.map(|item| Reverse((item, chunk))));
        Ok(())
    }
}

impl Iterator for Merged {
    type Item = io::Result<Item>;

    fn next(&mut self) -> Option<Self::Item> {
        let Reverse((item, chunk)) = self.next.pop()?;
        Some(self.advance(chunk).map(|()| item))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(number: u32) -> TypedKey {
        // Some keys have bytes that sort below those of bucket names, and some share a prefix.
        let key =
            number.wrapping_mul(0x9e37_79b9).to_be_bytes()[..1 + number as usize % 4].to_vec();
        let bucket = ["a", "a-b", "b"][number as usize % 3].to_owned();
        TypedKey { info: KeyInfo { bucket, key, siblings: 1 }, types: KeyTypes(1 << (number % 5)) }
    }

    fn sorted(lines: &[TypedKey], most: usize, memory_limit: usize) -> (Vec<TypedKey>, usize) {
        let mut sorter = Sorter { memory_limit, ..Sorter::new(most) };
        lines.iter().for_each(|line| sorter.add(line.clone()).expect("space"));
        let files = sorter.levels.iter().map(Vec::len).sum();
        (sorter.sorted().expect("space").collect::<io::Result<_>>().expect("whole"), files)
    }

    #[test]
    fn keys_are_sorted_in_little_memory() {
        let lines: Vec<TypedKey> = (0..5_000).map(line).collect();
        let mut expected = lines.clone();
        expected.sort();
        // 5,000 keys in chunks of about 20 are 250 files, or 7 of the second level and some others.
        let (all, files) = sorted(&lines, usize::MAX, 1_000);
        assert!(all == expected && (8..=2 * MERGE_FAN_IN).contains(&files), "{files} files");
        assert_eq!(sorted(&lines, usize::MAX, MEMORY_BYTES_MAX), (expected.clone(), 0));
        let (some, files) = sorted(&lines, 7, 1_000);
        assert_eq!((some.as_slice(), files), (&expected[..7], 0), "few wanted keys need no file");
        assert_eq!(sorted(&lines, 300, 1_000).0, expected[..300]);
        assert_eq!(sorted(&[], 7, 1_000).0, []);
    }
}
