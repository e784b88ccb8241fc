//! The runs of one shard, as the index reads them.
//!
//! A missing row would look like a delete, and anti-entropy would spread that. So when a block
//! cannot be read, all runs are made anew from the log, and the read then goes on.
//!
//! The new run may be newer than the last cut. That does no harm, because the entries that have
//! changed since then are in the cache, and hide their rows.
//!
//! Invariant: a read gives all rows, or does not return. Only during recovery does it end early,
//! and recovery then discards the whole index. Not here: replaying the log (`recovery`).

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use ringdove_protocol::fields::Malformed;
use ringdove_protocol::ring::Token;
use ringdove_protocol::rules::{Rule, holds};

use super::options::{IndexOptions, IndexStats};
use crate::storage::files::index_files::IndexFiles;
use crate::storage::files::names::MANIFEST_FILE;
use crate::storage::runs::cursor::{Block, Cursor};
use crate::storage::runs::merge::{Floors, Merge};
use crate::storage::runs::run::{Run, RunId, RunPlan};
use crate::storage::runs::{NAME_FRONT, damaged, token_of};
use crate::storage::{Batch, FileName, StoreError};

/// How many blocks are kept, because one request looks at the same few several times. A cache
/// that is smaller than so many blocks keeps fewer.
const BLOCKS_KEPT: u64 = 16;
const BLOCK_MEMORY: u64 = 4 << 10;

/// Makes one run of the whole log, in the place of the given runs, which are gone.
pub(in crate::storage) type Rebuild = fn(&Stored) -> Result<Stored, StoreError>;

/// Receives the key of a row, and its value unless it is a tombstone.
pub(super) type Visit<'a> =
    dyn FnMut(&[u8], Option<&[u8]>) -> Result<ControlFlow<()>, Malformed> + 'a;

/// A read has stopped, because it would have to wait for the disk.
#[derive(Debug, Clone, Copy)]
pub(in crate::storage) struct Cold;

/// The rows that a read wants.
#[derive(Debug, Clone)]
pub(in crate::storage) struct Span {
    /// The first key.
    pub(super) from: Vec<u8>,
    /// The last token, which is in the same slot.
    pub(super) last: Token,
}

/// The runs of one shard.
#[derive(Debug)]
pub(in crate::storage) struct Stored {
    pub(in crate::storage) files: Arc<dyn IndexFiles>,
    pub(in crate::storage) options: IndexOptions,
    /// From old to new.
    runs: RefCell<Vec<Arc<Run>>>,
    pub(super) floors: Floors,
    /// The number of the newest cut in the runs.
    pub(in crate::storage) cut: u64,
    /// A log that ends before this batch cannot replace the runs.
    pub(in crate::storage) covered: Batch,
    last_number: Cell<u32>,
    /// The files that no run needs any more, although the manifest may name them.
    pub(in crate::storage) obsolete: RefCell<Vec<FileName>>,
    /// Whether the runs differ from those of the last manifest.
    pub(in crate::storage) needs_manifest: Cell<bool>,
    /// The free space that the runs which recovery writes must leave to the log.
    pub(in crate::storage) kept_for_log: u64,
    /// `None` during recovery.
    pub(in crate::storage) rebuild: Option<Rebuild>,
    /// Why a read has ended early during recovery.
    pub(in crate::storage) failure: RefCell<Option<io::Error>>,
    /// The blocks that were read last, by the numbers of run and block.
    blocks: RefCell<VecDeque<((u32, usize), Block)>>,
    /// The last token that was found to have no rows.
    absent: Cell<Option<Token>>,
    pub(in crate::storage) stats: RefCell<IndexStats>,
}

/// Removes files that the index no longer needs. Blocks.
pub(in crate::storage) fn remove_all(files: &dyn IndexFiles, names: &[FileName]) {
    for name in names {
        if let Err(error) = files.remove(name) {
            log::warn!("cannot remove {name}, which the index no longer needs: {error}");
        }
    }
}

impl Stored {
    /// No runs yet. Their numbers follow `last_number`.
    pub(in crate::storage) fn new(
        files: Arc<dyn IndexFiles>,
        options: IndexOptions,
        last_number: u32,
    ) -> Self {
        Stored {
            files,
            options,
            runs: RefCell::default(),
            floors: Floors::new(),
            cut: 0,
            covered: Batch(0),
            last_number: last_number.into(),
            obsolete: RefCell::default(),
            needs_manifest: false.into(),
            kept_for_log: 0,
            rebuild: None,
            failure: None.into(),
            blocks: RefCell::default(),
            absent: None.into(),
            stats: RefCell::default(),
        }
    }

    /// No runs yet, in the same directory as these.
    pub(in crate::storage) fn successor(&self) -> Self {
        Stored::new(Arc::clone(&self.files), self.options, self.last_number.get())
    }

    /// The runs, from old to new.
    pub(in crate::storage) fn runs(&self) -> Vec<Arc<Run>> {
        self.runs.borrow().clone()
    }

    pub(in crate::storage) fn run_count(&self) -> usize {
        self.runs.borrow().len()
    }

    /// Plans a new run.
    pub(in crate::storage) fn plan(&self, cut: u64, salt: u32, tokens: u64) -> RunPlan {
        self.last_number.set(self.last_number.get() + 1);
        let id = RunId { number: self.last_number.get(), cut, salt };
        RunPlan { id, tokens, block_bytes: self.options.block_bytes }
    }

    /// Plans to merge the runs from the one at `first` on.
    pub(in crate::storage) fn merge_from(&self, first: usize) -> Merge {
        let inputs = self.runs.borrow()[first..].to_vec();
        let newest = inputs.last().expect("there are runs to merge").name.id;
        let plan = self.plan(newest.cut, newest.salt, inputs.iter().map(|run| run.tokens()).sum());
        Merge { inputs, has_oldest: first == 0, floors: self.floors.clone(), plan }
    }

    /// Adds the run of a cut, unless that had no rows.
    pub(in crate::storage) fn push(&mut self, cut: u64, run: Option<Run>) {
        self.cut = cut;
        self.runs.get_mut().extend(run.map(Arc::new));
        self.absent.set(None);
    }

    /// Puts the result of a merge in the place of its inputs, unless those were rebuilt meanwhile.
    pub(in crate::storage) fn replace(&mut self, inputs: &[Arc<Run>], merged: Run) {
        let runs = self.runs.get_mut();
        let first = runs.iter().position(|run| Arc::ptr_eq(run, &inputs[0]));
        let obsolete = self.obsolete.get_mut();
        let is_needed = first.is_some() && merged.rows() > 0;
        obsolete.extend((!is_needed).then(|| merged.file_name()));
        if let Some(first) = first {
            let replaced =
                runs.splice(first..first + inputs.len(), is_needed.then(|| merged.into()));
            obsolete.extend(replaced.map(|run| run.file_name()));
        }
        // A floor has nothing left to hide once all runs, and any that a rebuild makes, are above it.
        let oldest = runs.first().map_or(self.cut, |run| run.name.id.cut);
        self.floors.retain(|_, floor| *floor > oldest);
        self.needs_manifest.set(true);
        self.stats.get_mut().merges += 1;
    }

    /// Removes the obsolete files now. No valid manifest may name them. Blocks.
    pub(in crate::storage) fn remove_obsolete(&self) {
        remove_all(&*self.files, &self.obsolete.take());
    }

    /// Calls `with` for the runs that may have rows in a span, newest first.
    fn relevant<T>(
        &self,
        span: &Span,
        with: impl FnOnce(&mut dyn Iterator<Item = &Arc<Run>>) -> T,
    ) -> T {
        if span.from.starts_with(&NAME_FRONT) {
            return with(&mut self.runs.borrow().iter().rev());
        }
        let floor =
            self.floors.get(&token_of(&span.from).slot()).filter(|_| holds(Rule::ResetHidesRows));
        let is_one_token = token_of(&span.from) == span.last;
        let is_absent = is_one_token && self.absent.get() == Some(span.last);
        let is_relevant = |run: &&Arc<Run>| {
            !is_absent
                && floor.is_none_or(|floor| run.name.id.cut >= *floor)
                && (!is_one_token || run.may_have(span.last))
        };
        with(&mut self.runs.borrow().iter().rev().filter(is_relevant))
    }

    /// Whether any run may have a row with this token.
    pub(super) fn may_have(&self, token: Token) -> bool {
        self.absent.get() != Some(token) && self.runs.borrow().iter().any(|run| run.may_have(token))
    }

    /// Remembers that a token has no rows.
    pub(super) fn note_absent(&self, token: Token) {
        self.absent.set(Some(token));
    }

    /// The parts of the files that have the beginning of a span and are not in the page cache. Each
    /// has about `most` bytes at most. With `all`, the page cache is not asked.
    pub(in crate::storage) fn cold_parts(
        &self,
        span: &Span,
        most: u64,
        all: bool,
    ) -> Vec<(FileName, Range<u64>)> {
        let cold_part = |run: &Arc<Run>| {
            let part = run.span(&span.from, span.last, most)?;
            let is_cached = !all && run.is_cached(&part);
            (!is_cached).then(|| (run.file_name(), part))
        };
        self.relevant(span, |runs| runs.filter_map(cold_part).collect())
    }

    fn block(&self, run: &Run, number: usize, may_wait: bool) -> io::Result<Block> {
        let name = (run.name.id.number, number);
        let mut blocks = self.blocks.borrow_mut();
        if let Some((_, block)) = blocks.iter().find(|(other, _)| *other == name) {
            return Ok(Arc::clone(block));
        }
        let bytes = match run.read_block(number, false)? {
            Some(bytes) => bytes,
            None if may_wait => {
                self.stats.borrow_mut().blocking_reads += 1;
                // A rebuild takes long, so a failure that passes gets a second attempt.
                let read = run.read_block(number, true).or_else(|_| run.read_block(number, true));
                read?.expect("it has waited")
            }
            None => return Err(ErrorKind::WouldBlock.into()),
        };
        blocks.truncate((self.options.memory / BLOCK_MEMORY).min(BLOCKS_KEPT - 1) as usize);
        blocks.push_front((name, Arc::new(bytes)));
        Ok(Arc::clone(&blocks[0].1))
    }

    /// Visits the rows of a span in order, until `visit` breaks. The span
    /// then begins after that row. Returns whether the rows have ended.
    pub(super) fn scan(
        &self,
        span: &mut Span,
        may_wait: bool,
        visit: &mut Visit<'_>,
    ) -> Result<bool, Cold> {
        let mut has_rebuilt = false;
        loop {
            match self.try_scan(span, may_wait, visit) {
                Ok(has_ended) => return Ok(has_ended),
                Err(error) if error.kind() == ErrorKind::WouldBlock && !may_wait => {
                    return Err(Cold);
                }
                Err(error) if self.rebuild.is_none() || !holds(Rule::IndexRebuilt) => {
                    self.failure.replace(Some(error));
                    return Ok(true);
                }
                Err(error) if has_rebuilt => {
                    panic!("the index is damaged right after its rebuild: {error}")
                }
                Err(error) => self.rebuild_after(&error),
            }
            has_rebuilt = true;
        }
    }

    fn try_scan(&self, span: &mut Span, may_wait: bool, visit: &mut Visit<'_>) -> io::Result<bool> {
        let blocks = |run: &Run, number| self.block(run, number, may_wait);
        let mut cursor =
            self.relevant(span, |runs| Cursor::seek(runs, &span.from, span.last, &blocks))?;
        while let Some(row) = cursor.row() {
            let flow = visit(row.key, row.value).map_err(|why| damaged("a run", why))?;
            span.from.clear();
            span.from.extend_from_slice(row.key);
            span.from.push(0);
            if flow.is_break() {
                return Ok(false);
            }
            cursor.advance(&blocks)?;
        }
        Ok(true)
    }

    /// Makes all runs anew from the log. Blocks.
    ///
    /// # Panics
    /// When that is impossible. No request could then be answered, and the next start either
    /// succeeds or reports the damage to the log.
    pub(in crate::storage) fn rebuild_after(&self, damage: &io::Error) {
        log::error!("{damage}; the index is rebuilt from the log, and requests wait until then");
        let names = self.runs.take().into_iter().map(|run| run.file_name());
        self.obsolete.borrow_mut().extend([MANIFEST_FILE.to_owned()].into_iter().chain(names));
        // The new run needs their space.
        self.remove_obsolete();
        let rebuild = self.rebuild.expect("recovery has ended");
        let rebuilt =
            rebuild(self).unwrap_or_else(|why| panic!("{damage}, and cannot be rebuilt: {why}"));
        self.runs.replace(rebuilt.runs.take());
        self.last_number.set(rebuilt.last_number.get());
        self.absent.set(None);
        self.needs_manifest.set(true);
        self.stats.borrow_mut().rebuilds += 1;
    }
}
