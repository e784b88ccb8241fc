//! Reads the rows of several runs in the order of their keys.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use ringdove_protocol::fields::{Malformed, Reader};
use ringdove_protocol::ring::Token;

use super::run::Run;
use super::{TOKEN_BYTES, damaged, token_of};

/// The rows of a block, without its checksum.
pub(in crate::storage) type Block = Arc<Vec<u8>>;

/// Supplies a run's block with a number.
pub(in crate::storage) type Blocks<'a> = dyn Fn(&Run, usize) -> io::Result<Block> + 'a;

/// Reads every block from the disk.
pub(in crate::storage) fn uncached(run: &Run, block: usize) -> io::Result<Block> {
    Ok(Arc::new(run.read_block(block, true)?.expect("it has waited")))
}

/// A row of one run.
#[derive(Debug)]
struct RunCursor {
    run: Arc<Run>,
    next_block: usize,
    block: Block,
    /// Where the next row begins in the block.
    next_row: usize,
    key: Vec<u8>,
    /// Where the value is in the block; `None` for a tombstone.
    value: Option<Range<usize>>,
}

impl RunCursor {
    /// Moves to the next row. Returns `false` if there is none up to the token `last`.
    fn advance(&mut self, last: Token, blocks: &Blocks<'_>) -> io::Result<bool> {
        while self.next_row == self.block.len() {
            if !self.run.reaches(self.next_block, last) {
                return Ok(false);
            }
            self.block = blocks(&self.run, self.next_block)?;
            self.next_block += 1;
            self.next_row = 0;
        }
        self.read_row().map_err(|why| damaged(&self.run.file_name(), why))?;
        Ok(token_of(&self.key) <= last)
    }

    #[inline]
    fn read_row(&mut self) -> Result<(), Malformed> {
        let mut reader = Reader::new(&self.block[self.next_row..]);
        let shared = reader.varint()? as usize;
        let rest = reader.byte_string()?;
        if shared > self.key.len() || shared + rest.len() < TOKEN_BYTES {
            return Err(Malformed("a key without its beginning"));
        }
        self.key.truncate(shared);
        self.key.extend_from_slice(rest);
        let len = reader.varint()?.checked_sub(1).map(|len| len as usize);
        reader.take(len.unwrap_or(0))?;
        self.next_row = self.block.len() - reader.rest().len();
        self.value = len.map(|len| self.next_row - len..self.next_row);
        Ok(())
    }
}

/// The newest row of a key.
#[derive(Debug, Clone, Copy)]
pub(in crate::storage) struct Row<'a> {
    pub(in crate::storage) key: &'a [u8],
    /// `None` for a tombstone.
    pub(in crate::storage) value: Option<&'a [u8]>,
    /// The cut of the row's run.
    pub(in crate::storage) cut: u64,
}

/// A position among the rows of several runs. After an error it must not be used.
#[derive(Debug)]
pub(in crate::storage) struct Cursor {
    /// The runs that have rows left, newest first.
    runs: Vec<RunCursor>,
    /// Which of them has the current row.
    current: usize,
    last: Token,
}

impl Cursor {
    /// The first row from a key on. The runs come newest first, and the rows end with the token
    /// `last`.
    pub(in crate::storage) fn seek<'a>(
        runs: impl Iterator<Item = &'a Arc<Run>>,
        from: &[u8],
        last: Token,
        blocks: &Blocks<'_>,
    ) -> io::Result<Self> {
        let mut cursor = Cursor { runs: Vec::new(), current: 0, last };
        for run in runs {
            let mut of_run = RunCursor {
                run: Arc::clone(run),
                next_block: run.block_of(from),
                block: Block::default(),
                next_row: 0,
                key: Vec::with_capacity(from.len().max(64)),
                value: None,
            };
            let first = token_of(from);
            while of_run.advance(last, blocks)? {
                if token_of(&of_run.key) >= first && of_run.key[..] >= *from {
                    cursor.runs.push(of_run);
                    break;
                }
            }
        }
        cursor.find_least();
        Ok(cursor)
    }

    fn find_least(&mut self) {
        // Of equal keys this finds the first, which is the newest.
        let least = self.runs.iter().enumerate().min_by_key(|(_, it)| &it.key);
        self.current = least.map_or(0, |(index, _)| index);
    }

    /// The current row, unless the rows have ended.
    pub(in crate::storage) fn row(&self) -> Option<Row<'_>> {
        let RunCursor { run, block, key, value, .. } = self.runs.get(self.current)?;
        Some(Row { key, value: value.clone().map(|range| &block[range]), cut: run.name.id.cut })
    }

    /// Moves to the next key.
    pub(in crate::storage) fn advance(&mut self, blocks: &Blocks<'_>) -> io::Result<()> {
        // The current run comes last, because the older ones are compared with its key.
        for index in (self.current..self.runs.len()).rev() {
            let is_passed =
                index == self.current || self.runs[index].key == self.runs[self.current].key;
            if is_passed && !self.runs[index].advance(self.last, blocks)? {
                self.runs.remove(index);
            }
        }
        self.find_least();
        Ok(())
    }
}
