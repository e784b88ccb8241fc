//! One run: its format, and writing and opening it.
//!
//! A run is a sequence of blocks, a directory, and the directory's offset as a u64. A block has
//! rows, and then a CRC-32C of them that is seeded with the run's salt and the block's offset.
//!
//! | row | form |
//! |---|---|
//! | the bytes that the key shares with the previous one in the block | varint |
//! | the rest of the key | run |
//! | the value's length plus one, or 0 for a tombstone | varint |
//! | the value | bytes |
//!
//! The directory stays in memory. It has the numbers of rows and of tokens, a checksum of the
//! blocks' checksums, each block's length and separator, and the filter. The manifest has the
//! directory's checksum, and so names exactly one content.

use std::io::{self, Write};
use std::ops::Range;

use ringdove_protocol::checksum::{crc32c, crc32c_append};
use ringdove_protocol::fields::{Malformed, Reader, WriteFields};
use ringdove_protocol::ring::Token;
use ringdove_protocol::rules::{Rule, holds};

/// The most bytes that are read in order to see whether they are cached.
const CHECKED_BYTES_MAX: usize = 12 << 10;
use super::filter::Filter;
use super::{damaged, small_varint, token_of};
use crate::storage::FileName;
use crate::storage::files::index_files::{IndexFiles, ReadableFile};
use crate::storage::files::names::run_file;

const CHECKSUM_BYTES: usize = 4;
const TRAILER_BYTES: u64 = 8;

/// What is decided about a run before it is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) struct RunId {
    /// The number in the file's name.
    pub(in crate::storage) number: u32,
    /// The number of the newest cut whose rows it has.
    pub(in crate::storage) cut: u64,
    /// Tells its blocks from those of a run with this number in another copy of the directory.
    pub(in crate::storage) salt: u32,
}

/// What the manifest says about a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) struct RunName {
    pub(in crate::storage) id: RunId,
    /// The checksum of the directory.
    checksum: u32,
}

impl RunName {
    pub(in crate::storage) fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.id.number.into());
        out.put_varint(self.id.cut);
        out.put_u32_le(self.id.salt);
        out.put_u32_le(self.checksum);
    }

    pub(in crate::storage) fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let id =
            RunId { number: small_varint(reader)?, cut: reader.varint()?, salt: reader.u32_le()? };
        Ok(RunName { id, checksum: reader.u32_le()? })
    }
}

/// Where a block ends, in the file and in the separators.
#[derive(Debug, Clone, Copy)]
struct BlockEnd {
    offset: u64,
    separator: usize,
}

/// The part of a run that stays in memory.
#[derive(Debug)]
struct Directory {
    rows: u64,
    tokens: u64,
    /// The checksum of the blocks' checksums.
    contents: u32,
    blocks: Vec<BlockEnd>,
    /// For each block, a key that is above all earlier rows and not above its own.
    separators: Vec<u8>,
    filter: Filter,
}

impl Directory {
    fn range(&self, block: usize) -> Range<u64> {
        block.checked_sub(1).map_or(0, |it| self.blocks[it].offset)..self.blocks[block].offset
    }

    fn separator(&self, block: usize) -> &[u8] {
        let start = block.checked_sub(1).map_or(0, |it| self.blocks[it].separator);
        &self.separators[start..self.blocks[block].separator]
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_varint(self.rows);
        out.put_varint(self.tokens);
        out.put_u32_le(self.contents);
        out.put_varint(self.blocks.len() as u64);
        for block in 0..self.blocks.len() {
            let range = self.range(block);
            out.put_varint(range.end - range.start);
            out.put_byte_string(self.separator(block));
        }
        self.filter.encode(&mut out);
        out
    }

    /// Decodes the directory of a run whose blocks have `bytes` in all.
    fn decode(encoded: &[u8], bytes: u64) -> Result<Self, Malformed> {
        let mut reader = Reader::new(encoded);
        let rows = reader.varint()?;
        let tokens = reader.varint()?;
        let contents = reader.u32_le()?;
        let count = reader.count(2)?;
        let mut blocks = Vec::with_capacity(count);
        let mut separators = Vec::new();
        let mut offset = 0;
        for _ in 0..count {
            offset += u64::from(small_varint(&mut reader)?);
            separators.extend_from_slice(reader.byte_string()?);
            blocks.push(BlockEnd { offset, separator: separators.len() });
        }
        let filter = Filter::decode(&mut reader)?;
        reader.finish()?;
        if offset != bytes || tokens > rows || rows > bytes {
            return Err(Malformed("blocks of another length"));
        }
        Ok(Directory { rows, tokens, contents, blocks, separators, filter })
    }
}

/// A run that is open for reading.
#[derive(Debug)]
pub(in crate::storage) struct Run {
    pub(in crate::storage) name: RunName,
    file: Box<dyn ReadableFile>,
    directory: Directory,
}

fn checksum_of_block(id: RunId, offset: u64, rows: &[u8]) -> u32 {
    crc32c_append(id.salt ^ id.number.rotate_left(16) ^ offset as u32, rows)
}

impl Run {
    /// The memory of its directory.
    pub(in crate::storage) fn memory(&self) -> u64 {
        let Directory { blocks, separators, filter, .. } = &self.directory;
        (blocks.capacity() * size_of::<BlockEnd>() + separators.capacity() + filter.memory()) as u64
    }

    /// Opens a run, and checks that it is the one that a manifest names.
    pub(in crate::storage) fn open(files: &dyn IndexFiles, name: RunName) -> io::Result<Self> {
        Run::read(name, files.open(&run_file(name.id.number))?, true)
    }

    /// The run in a file's bytes, for printing it without its manifest.
    pub(in crate::storage) fn unchecked(number: u32, bytes: Vec<u8>) -> io::Result<Self> {
        let name = RunName { id: RunId { number, cut: 0, salt: 0 }, checksum: 0 };
        Run::read(name, Box::new(bytes), false)
    }

    /// The rows of a block of such a run.
    pub(in crate::storage) fn unchecked_block(&self, block: usize) -> io::Result<Vec<u8>> {
        let range = self.directory.range(block);
        let mut rows = vec![0; ((range.end - range.start) as usize).saturating_sub(CHECKSUM_BYTES)];
        self.file.fill(range.start, &mut rows).map(|()| rows)
    }

    fn read(name: RunName, file: Box<dyn ReadableFile>, is_checked: bool) -> io::Result<Self> {
        let file_name = run_file(name.id.number);
        let cut_short = || damaged(&file_name, "it is cut short");
        let end = file.size().checked_sub(TRAILER_BYTES).ok_or_else(cut_short)?;
        let mut trailer = [0; TRAILER_BYTES as usize];
        file.fill(end, &mut trailer)?;
        let start = u64::from_le_bytes(trailer);
        let mut encoded = vec![0; end.checked_sub(start).ok_or_else(cut_short)? as usize];
        file.fill(start, &mut encoded)?;
        if is_checked && crc32c(&encoded) != name.checksum {
            return Err(damaged(&file_name, "it is not the run that the manifest names"));
        }
        let directory =
            Directory::decode(&encoded, start).map_err(|why| damaged(&file_name, why))?;
        Ok(Run { name, file, directory })
    }

    /// Writes a run with at most this many tokens. `fill` adds the rows.
    pub(in crate::storage) fn create(
        files: &dyn IndexFiles,
        plan: RunPlan,
        fill: &mut dyn FnMut(&mut RunWriter<'_>) -> io::Result<()>,
    ) -> io::Result<Self> {
        let mut written = None;
        let file_name = plan.file_name();
        files.create(&file_name, &mut |out| {
            let mut writer = RunWriter::new(out, plan);
            fill(&mut writer)?;
            written = Some(writer.finish()?);
            Ok(())
        })?;
        let (directory, checksum) = written.expect("the file has got its contents");
        Ok(Run {
            name: RunName { id: plan.id, checksum },
            file: files.open(&file_name)?,
            directory,
        })
    }

    pub(in crate::storage) fn file_name(&self) -> FileName {
        run_file(self.name.id.number)
    }

    /// The number of rows, including tombstones.
    pub(in crate::storage) fn rows(&self) -> u64 {
        self.directory.rows
    }

    pub(in crate::storage) fn tokens(&self) -> u64 {
        self.directory.tokens
    }

    /// The length of the file.
    pub(in crate::storage) fn bytes(&self) -> u64 {
        self.file.size()
    }

    /// Whether the run may have a row with this token.
    pub(in crate::storage) fn may_have(&self, token: Token) -> bool {
        self.directory.filter.may_have(token)
    }

    /// The first block that may have this key or a later one.
    pub(super) fn block_of(&self, key: &[u8]) -> usize {
        let mut range = 0..self.directory.blocks.len();
        while range.len() > 1 {
            let middle = range.start.midpoint(range.end);
            match self.directory.separator(middle) <= key {
                true => range.start = middle,
                false => range.end = middle,
            }
        }
        range.start
    }

    /// Whether there is such a block, and it may have rows up to this token.
    pub(super) fn reaches(&self, block: usize, last: Token) -> bool {
        block < self.directory.blocks.len() && token_of(self.directory.separator(block)) <= last
    }

    /// The bytes of the file that have the rows from a key up to a token, but not many more than
    /// `most`.
    pub(in crate::storage) fn span(
        &self,
        from: &[u8],
        last: Token,
        most: u64,
    ) -> Option<Range<u64>> {
        let blocks = (self.block_of(from)..).take_while(|block| self.reaches(*block, last));
        let mut ranges = blocks.map(|block| self.directory.range(block));
        let first = ranges.next()?;
        let later = ranges.take_while(|range| range.end - first.start <= most).last();
        Some(first.start..later.map_or(first.end, |range| range.end))
    }

    /// Whether these bytes are in the page cache. Of a long range, the two ends stand for the rest.
    pub(in crate::storage) fn is_cached(&self, part: &Range<u64>) -> bool {
        let mut buffer = [0; CHECKED_BYTES_MAX];
        match buffer.get_mut(..(part.end - part.start) as usize) {
            Some(whole) => self.file.fill_at_once(part.start, whole),
            None => {
                self.file.fill_at_once(part.start, &mut buffer)
                    && self.file.fill_at_once(part.end - 1, &mut [0])
            }
        }
    }

    /// Reads and checks a block. Returns `None` if that needs the disk and `may_wait` is false.
    pub(in crate::storage) fn read_block(
        &self,
        block: usize,
        may_wait: bool,
    ) -> io::Result<Option<Vec<u8>>> {
        let range = self.directory.range(block);
        let mut bytes = vec![0; (range.end - range.start) as usize];
        if may_wait {
            self.file
                .fill(range.start, &mut bytes)
                .map_err(|why| damaged(&self.file_name(), why))?;
        } else if !self.file.fill_at_once(range.start, &mut bytes) {
            return Ok(None);
        }
        let (rows, checksum) = bytes.split_at(bytes.len().saturating_sub(CHECKSUM_BYTES));
        let is_intact =
            checksum == checksum_of_block(self.name.id, range.start, rows).to_le_bytes();
        if !is_intact && holds(Rule::IndexChecked) {
            let why = format!("the block at offset {} does not match its checksum", range.start);
            return Err(damaged(&self.file_name(), why));
        }
        bytes.truncate(rows.len());
        Ok(Some(bytes))
    }
}

/// The terms of a new run.
#[derive(Debug, Clone, Copy)]
pub(in crate::storage) struct RunPlan {
    pub(in crate::storage) id: RunId,
    /// An upper bound of its tokens.
    pub(in crate::storage) tokens: u64,
    /// A block ends when it has this many bytes.
    pub(in crate::storage) block_bytes: usize,
}

impl RunPlan {
    pub(in crate::storage) fn file_name(&self) -> FileName {
        run_file(self.id.number)
    }
}

/// Adds rows to a new run, in the order of their keys.
pub(in crate::storage) struct RunWriter<'a> {
    out: &'a mut dyn Write,
    plan: RunPlan,
    directory: Directory,
    block: Vec<u8>,
    last_key: Vec<u8>,
    /// The bytes of the finished blocks.
    written: u64,
}

impl<'a> RunWriter<'a> {
    fn new(out: &'a mut dyn Write, plan: RunPlan) -> Self {
        let directory = Directory {
            rows: 0,
            tokens: 0,
            contents: 0,
            blocks: Vec::new(),
            separators: Vec::new(),
            filter: Filter::with_room_for(plan.tokens),
        };
        RunWriter { out, plan, directory, block: Vec::new(), last_key: Vec::new(), written: 0 }
    }

    /// Adds a row, or without a value a tombstone.
    pub(in crate::storage) fn add(&mut self, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        let mut shared = key.iter().zip(&self.last_key).take_while(|(new, old)| new == old).count();
        assert!(key.get(shared) > self.last_key.get(shared), "rows are added in order");
        if shared < super::TOKEN_BYTES {
            self.directory.tokens += 1;
            self.directory.filter.insert(token_of(key));
        }
        self.last_key.truncate(shared);
        self.last_key.extend_from_slice(&key[shared..]);
        if self.block.is_empty() {
            self.directory.separators.extend_from_slice(&key[..=shared]);
            shared = 0;
        }
        self.block.put_varint(shared as u64);
        self.block.put_byte_string(&key[shared..]);
        self.block.put_varint(value.map_or(0, |value| value.len() as u64 + 1));
        self.block.extend_from_slice(value.unwrap_or_default());
        self.directory.rows += 1;
        if self.block.len() >= self.plan.block_bytes { self.end_block() } else { Ok(()) }
    }

    fn end_block(&mut self) -> io::Result<()> {
        let checksum = checksum_of_block(self.plan.id, self.written, &self.block).to_le_bytes();
        self.block.extend_from_slice(&checksum);
        self.out.write_all(&self.block)?;
        self.written += self.block.len() as u64;
        self.block.clear();
        let directory = &mut self.directory;
        directory.contents = crc32c_append(directory.contents, &checksum);
        directory
            .blocks
            .push(BlockEnd { offset: self.written, separator: directory.separators.len() });
        Ok(())
    }

    /// Returns the directory and its checksum.
    fn finish(mut self) -> io::Result<(Directory, u32)> {
        if !self.block.is_empty() {
            self.end_block()?;
        }
        let encoded = self.directory.encode();
        self.out.write_all(&encoded)?;
        self.out.write_all(&self.written.to_le_bytes())?;
        self.directory.blocks.shrink_to_fit();
        self.directory.separators.shrink_to_fit();
        Ok((self.directory, crc32c(&encoded)))
    }
}
