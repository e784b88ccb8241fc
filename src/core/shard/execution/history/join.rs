//! Reads the versions of a key, and joins those of one subject by their contexts.
//!
//! A join goes from the newest version to the oldest. Contexts are causally closed, so a version
//! that a newer one covers has nothing to add, and is not read from the disk.

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, DotSet, Entry, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Retention;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{Subject, VersionName};
use ringdove_protocol::wire::{HistoryError, VersionPlace};

use crate::shard::execution::{Execution, Stop};
use crate::shard::in_flight::gate::Attempt;
use crate::storage::ValuePointer;

/// The most rows that are taken from the index at a time.
const ROWS_MAX: usize = 256;

/// A version in the index.
#[derive(Debug, Clone)]
pub(super) struct Row {
    pub(super) name: VersionName,
    pub(super) key: Key,
    /// It has several equal values if the write was repeated, and none if the version is deleted.
    pub(super) entry: Entry<ValuePointer>,
}

/// The versions of one subject that were read.
#[derive(Debug, Clone, Default)]
pub(super) struct ReadVersions {
    pub(super) all: Vec<(VersionName, Value)>,
    /// The union of their contexts.
    pub(super) covered: DotSet,
}

impl ReadVersions {
    pub(super) fn add(&mut self, name: VersionName, value: Value) {
        self.covered.union(&value.meta.context);
        self.all.push((name, value));
    }

    /// Whether another of the versions that `count` covers this one. The second write of an overwrite
    /// covers its own dot, which means nothing.
    pub(super) fn is_replaced(&self, dot: Dot, count: impl Fn(&VersionName) -> bool) -> bool {
        self.all
            .iter()
            .any(|(name, it)| name.dot != dot && count(name) && it.meta.context.contains(dot))
    }

    /// The values that no write has replaced, by ascending dot.
    pub(super) fn survivors(&self) -> Vec<(Dot, Value)> {
        let values = self
            .all
            .iter()
            .filter(|(name, _)| !name.is_marker && !self.is_replaced(name.dot, |_| true));
        let mut values = Vec::from_iter(values.map(|(name, value)| (name.dot, value.clone())));
        if !holds(Rule::PastByContexts) {
            values.truncate(1);
        }
        values.sort_by_key(|(dot, _)| *dot);
        values.dedup_by_key(|(dot, _)| *dot);
        values
    }
}

/// Selects the siblings of one page, from new to old. A join keeps only the metadata of the others.
#[derive(Debug, Clone, Default)]
pub(super) struct SiblingPage {
    /// The last sibling of the previous page.
    before: Option<VersionPlace>,
    taken: Vec<VersionPlace>,
    bytes: u64,
    /// Whether a sibling has not fitted.
    is_full: bool,
}

impl SiblingPage {
    pub(super) fn before(before: Option<VersionPlace>) -> Self {
        SiblingPage { before, ..SiblingPage::default() }
    }

    /// Adds a sibling, if it belongs to this page. The first one may have any size.
    fn take(&mut self, name: &VersionName, bytes: u64, bytes_max: u64) -> bool {
        let place = VersionPlace { written_at: name.stamp, dot: name.dot };
        if name.is_marker || self.before.is_some_and(|before| place >= before) {
            return false;
        }
        self.bytes += bytes;
        self.is_full |= self.bytes > bytes_max && !self.taken.is_empty();
        self.taken.extend((!self.is_full).then_some(place));
        !self.is_full
    }

    pub(super) fn has(&self, dot: Dot) -> bool {
        self.taken.iter().any(|place| place.dot == dot)
    }

    /// The last sibling of this page, if more follow.
    pub(super) fn next(&self) -> Option<VersionPlace> {
        self.taken.last().copied().filter(|_| self.is_full)
    }
}

/// A join in progress.
#[derive(Debug, Clone)]
pub(in crate::shard::execution) struct Join {
    pub(super) subject: Subject,
    history: Key,
    /// The position of the next version.
    next: Key,
    pub(super) read: ReadVersions,
    /// The page whose values are wanted. Without one, all values must fit into a frame.
    pub(super) page: Option<SiblingPage>,
    bytes: u64,
}

impl Join {
    /// The join of a subject's versions up to a time.
    pub(super) fn new(history: &Key, subject: Subject, at: u64) -> Self {
        let next = subject.position(history, at);
        Join {
            subject,
            history: history.clone(),
            next,
            read: ReadVersions::default(),
            page: None,
            bytes: 0,
        }
    }
}

impl Execution<'_> {
    pub(super) fn retention(&self) -> Result<Retention, HistoryError> {
        self.core.retention(self.key.as_bytes()).ok_or(HistoryError::NotKept)
    }

    pub(super) fn rows_from<'s>(&'s self, from: &Key) -> impl Iterator<Item = Row> + use<'s> {
        self.core.store.subkeys(self.token, from).map(|(key, entry)| Row {
            name: VersionName::of(&key).expect("a history has only versions"),
            key: key.into_owned(),
            entry,
        })
    }

    /// Stops unless the next rows of a history are in memory.
    pub(super) fn await_history(&mut self, from: &Key) -> Result<(), Stop> {
        self.await_key(from)?;
        let mut attempt = Attempt::default();
        self.warm_rows(from, 2 * ROWS_MAX, &mut attempt);
        self.end_attempt(attempt)
    }

    /// The first version from a position on, whatever its subject.
    pub(super) fn first_row(&self, from: &Key) -> Option<Row> {
        self.rows_from(from).next()
    }

    /// When the history was last purged, unless that is so long ago that the marker is pruned.
    pub(super) fn purged_at(&self, history: &Key) -> Option<u64> {
        let rows = self.rows_from(&Subject::PURGES.position(history, u64::MAX));
        let mut markers = rows.take_while(|row| row.name.subject == Subject::PURGES);
        markers.find(|row| !row.entry.values().is_empty()).map(|row| row.name.stamp)
    }

    /// The next versions of a subject from a position on. There are none only at its end.
    pub(super) fn rows_of(&self, subject: &Subject, from: &Key) -> Vec<Row> {
        let rows = self.rows_from(from).take_while(|row| row.name.subject == *subject);
        rows.take(self.steps.clamp(1, ROWS_MAX)).collect()
    }

    /// The value of a version, unless that is deleted.
    pub(super) fn read_version(&mut self, row: &Row) -> Result<Option<Value>, Stop> {
        let first = row.entry.dots().next();
        let mut values = self.read(&row.key, &row.entry, |_, dot| Some(dot) == first)?;
        Ok(values.pop().map(|(_, value)| value))
    }

    /// Like [`Execution::read_version`], without the bytes.
    pub(super) fn read_metadata(&mut self, row: &Row) -> Result<Option<Value>, Stop> {
        Ok(self.read_version(row)?.map(|value| Value { bytes: Bytes::new(), ..value }))
    }

    /// Continues a join to its end, with the versions of those writes that `count`.
    pub(super) fn finish_join(
        &mut self,
        join: &mut Join,
        count: impl Fn(Dot) -> bool,
    ) -> Result<(), Stop> {
        loop {
            self.await_history(&join.next)?;
            let rows = self.rows_of(&join.subject, &join.next);
            if rows.is_empty() {
                return Ok(());
            }
            for row in rows {
                self.step(0)?;
                if count(row.name.dot)
                    && !join.read.covered.contains(row.name.dot)
                    && let Some(mut value) = self.read_version(&row)?
                {
                    let bytes_max = self.core.config.frame_values_max;
                    if let Some(page) = &mut join.page
                        && !page.take(&row.name, value.bytes.len() as u64, bytes_max)
                    {
                        value.bytes = Bytes::new();
                    }
                    join.bytes += value.bytes.len() as u64;
                    // A single value may have any size.
                    if join.bytes > bytes_max && join.bytes > value.bytes.len() as u64 {
                        return Err(HistoryError::TooLarge.into());
                    }
                    join.read.add(row.name.clone(), value);
                }
                join.next = row.name.successor(&join.history);
            }
        }
    }
}
