//! Prunes, repairs or purges the history of a key, by ordinary writes of its versions.
//!
//! A write is *settled* if it is from before the horizon, and all replicas durably have it.
//!
//! - A version goes when a settled write covers it. So its period counts from its replacement.
//! - A settled marker goes when no version that it covers is left, or can still arrive.
//! - The version of a live write stays, and holds no marker back. Something covers it only if a
//!   restore has lost a later write, and has left that write's version.
//! - A live write without a version gets one, and a value that has gone without a marker gets one
//!   that is dated now. That is the backfill of a new history, and the repair after a restore.
//!
//! Invariant: pruning changes no state that can be read. It needs a survey of all replicas, which has
//! confirmed the local clock from before the sweep. So versions that this sweep deletes still count as
//! left, and their marker waits for the next.

use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Meta, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::CLOCK_SKEW_MAX_MS;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{
    Authorship, Part, REPAIR_WRITER, Subject, Subkey, VersionName, versions_of,
};
use ringdove_protocol::wire::Level;

use super::join::{ReadVersions, Row};
use crate::shard::execution::{Execution, Stop};

/// A sweep in progress.
#[derive(Debug, Clone)]
pub(in crate::shard::execution) struct Sweeping {
    history: Key,
    /// Whether all versions go but those of live writes.
    is_purge: bool,
    /// The next live entry to look at, until all have their versions.
    live: Option<Key>,
    /// The position of the next version.
    next: Key,
    series: Option<Series>,
    changes: u64,
}

/// What is known of the versions of one subject, from the newest one on.
#[derive(Debug, Clone)]
struct Series {
    subject: Subject,
    read: ReadVersions,
    /// The union of the contexts of the settled ones.
    settled: DotSet,
    /// The settled markers that cover no version so far, by their index in `read`.
    idle_markers: Vec<usize>,
}

impl Sweeping {
    pub(super) fn new(history: Key) -> Self {
        let next = Subkey::first_position(&history);
        Sweeping {
            live: Some(history.owner()),
            history,
            is_purge: false,
            next,
            series: None,
            changes: 0,
        }
    }

    pub(super) fn purge(history: Key) -> Self {
        Sweeping { is_purge: true, live: None, ..Sweeping::new(history) }
    }
}

/// Tells which writes are settled.
struct Horizon {
    time_ms: u64,
    /// The dots that all replicas have without a gap. It is empty if that is not known.
    stable: DotSet,
}

impl Horizon {
    fn is_settled(&self, name: &VersionName) -> bool {
        name.stamp <= self.time_ms && (self.stable.contains(name.dot) || !holds(Rule::PruneStable))
    }
}

impl Execution<'_> {
    /// Returns the number of versions that were added or deleted.
    pub(super) fn sweep_history(&mut self, sweeping: &mut Sweeping) -> Result<u64, Stop> {
        let stable = self.stable.filter(|_| self.request.read == Level::All);
        let retention = self.retention().ok().filter(|_| !sweeping.is_purge);
        let Some(retention) = retention else {
            if sweeping.is_purge || stable.is_some() {
                self.erase_versions(sweeping)?;
            }
            if let Some(stamp) = self.version_stamp.filter(|_| sweeping.is_purge) {
                self.mark_purge(&sweeping.history, stamp);
            }
            return Ok(sweeping.changes);
        };
        // Another node's clock may be behind, and still allow a read at this one's horizon.
        let time_ms =
            self.now_ms.saturating_sub(retention.period_ms.saturating_add(CLOCK_SKEW_MAX_MS));
        let horizon = Horizon { time_ms, stable: stable.map(DotSet::bases).unwrap_or_default() };
        self.adopt_live_writes(sweeping)?;
        loop {
            if sweeping.series.is_none() {
                let Some(row) = self.first_row(&sweeping.next) else { return Ok(sweeping.changes) };
                let read = ReadVersions::default();
                sweeping.series = Some(Series {
                    subject: row.name.subject,
                    read,
                    settled: DotSet::EMPTY,
                    idle_markers: Vec::new(),
                });
            }
            self.prune_series(sweeping, &horizon)?;
            self.step(0)?;
            let series = sweeping.series.take().expect("it has begun");
            sweeping.next = series.subject.end(&sweeping.history);
            sweeping.changes += self.end_series(&sweeping.history, series, &horizon);
        }
    }

    fn is_live_write(&self, name: &VersionName) -> bool {
        self.core.is_live((self.token, self.key), name)
    }

    fn delete_version(&mut self, key: Key) {
        let context = DotSet::from_iter(self.entry(&key).dots());
        if !context.is_empty() {
            let dot = self.mint_one();
            self.apply_one(key, Delta::delete(dot, context));
        }
    }

    /// Deletes all versions, or for a purge in a bucket with history those of replaced writes.
    fn erase_versions(&mut self, sweeping: &mut Sweeping) -> Result<(), Stop> {
        while let Some(row) = self.first_row(&sweeping.next) {
            self.step(0)?;
            sweeping.next = row.name.successor(&sweeping.history);
            let stays = self.version_stamp.is_some() && self.is_live_write(&row.name);
            if !stays && !row.entry.values().is_empty() {
                self.delete_version(row.key);
                sweeping.changes += 1;
            }
        }
        Ok(())
    }

    /// Leaves a marker, so that the erased past is not mistaken for a key that did not exist.
    fn mark_purge(&mut self, history: &Key, stamp: u64) {
        let dot = self.mint_one();
        let name = VersionName { subject: Subject::PURGES, stamp, dot, is_marker: true };
        let meta = Meta { stamp, writer: self.request.writer.clone(), ..Meta::default() };
        let marker = Value { meta, ..Value::default() };
        self.apply_one(name.key(history), Delta::put(dot, marker, DotSet::EMPTY));
    }

    /// Stores the version of a write that was made without one.
    fn add_version(&mut self, key: &Key, write: &Delta<Value>, author: Authorship<'_>) {
        for (name, version) in versions_of(key, write, author, |_| self.mint_one()) {
            self.apply_one(name, version);
        }
    }

    fn adopt_live_writes(&mut self, sweeping: &mut Sweeping) -> Result<(), Stop> {
        while let Some(key) = sweeping.live.clone().filter(|_| holds(Rule::AdoptValues)) {
            let entry = self.entry(&key);
            let history = (self.token, &sweeping.history);
            let subject = Subject::of(&key);
            for (dot, pointer) in entry.values() {
                if !self.core.has_version(history, &subject, *dot) {
                    self.step(pointer.len as usize)?;
                    self.pause_if_cold(&entry)?;
                    // A version takes more room than a delete may use up.
                    if self.core.check_disk(pointer.len.into(), true).is_err()
                        || !self.core.may_backfill(self.token.slot())
                    {
                        sweeping.live = None;
                        return Ok(());
                    }
                    for (dot, value) in self.read(&key, &entry, |_, other| other == *dot)? {
                        let author = Authorship { stamp: value.meta.stamp, writer: "" };
                        self.add_version(&key, &Delta::put(dot, value, DotSet::EMPTY), author);
                    }
                    let bytes = key.as_bytes().len() as u64 + u64::from(pointer.len);
                    self.core.charge_backfill(self.token.slot(), bytes);
                    sweeping.changes += 1;
                }
            }
            for (dot, renewal) in entry.renewals().all() {
                if !self.core.has_version(history, &Subject::renewals_of(renewal.value), *dot) {
                    let write = Delta::renew([(*dot, renewal.clone())].into_iter().collect());
                    self.add_version(&key, &write, Authorship { stamp: renewal.began, writer: "" });
                    sweeping.changes += 1;
                }
            }
            let from = if key.is_subkey() { key.clone() } else { Subkey::first_position(&key) };
            sweeping.live =
                self.subkeys(&from).map(|(next, _)| next.into_owned()).find(|next| *next != key);
            self.step(0)?;
        }
        Ok(())
    }

    /// Goes through the remaining versions of the current subject, and deletes those that are covered.
    fn prune_series(&mut self, sweeping: &mut Sweeping, horizon: &Horizon) -> Result<(), Stop> {
        let series = sweeping.series.as_mut().expect("it has begun");
        // The renewals of a value go after the value's own version.
        let is_orphan = series.subject.part == Part::Renewals
            && series.subject.subtotal.is_some_and(|value| {
                horizon.stable.contains(value)
                    && self.entry(self.key).value(value).is_none()
                    && !self.core.has_version(
                        (self.token, &sweeping.history),
                        &Subject::PLAIN,
                        value,
                    )
            });
        loop {
            self.await_history(&sweeping.next)?;
            let rows = self.rows_of(&series.subject, &sweeping.next);
            if rows.is_empty() {
                return Ok(());
            }
            for row in rows {
                self.step(0)?;
                let next = row.name.successor(&sweeping.history);
                if !row.entry.values().is_empty() {
                    sweeping.changes +=
                        u64::from(self.prune_version(series, row, (horizon, is_orphan))?);
                }
                sweeping.next = next;
            }
        }
    }

    /// Deletes a version if it may go, or else notes what it covers. Returns whether it is deleted.
    fn prune_version(
        &mut self,
        series: &mut Series,
        row: Row,
        (horizon, is_orphan): (&Horizon, bool),
    ) -> Result<bool, Stop> {
        let dot = row.name.dot;
        let is_settled = horizon.is_settled(&row.name);
        let is_expired = is_settled && !row.name.is_marker && !holds(Rule::PruneFromReplacement);
        // The same write may have a second version, whose context covers it if it is a second write.
        let is_covered = series.settled.contains(dot)
            && series.read.is_replaced(dot, |it| horizon.is_settled(it));
        let is_live = self.is_live_write(&row.name);
        let goes = (is_covered || is_orphan && is_settled) && !is_live || is_expired;
        let is_read = !goes && (is_settled || !series.read.covered.contains(dot));
        if is_read {
            self.pause_if_cold(&row.entry)?;
        }
        let value = if is_read { self.read_metadata(&row)? } else { None };
        if !row.name.is_marker && !is_live && holds(Rule::MarkerLast) {
            series.idle_markers.retain(|at| !series.read.all[*at].1.meta.context.contains(dot));
        }
        if let Some(value) = value {
            if is_settled {
                series.settled.union(&value.meta.context);
                series.idle_markers.extend(row.name.is_marker.then_some(series.read.all.len()));
            }
            series.read.add(row.name, value);
        }
        if goes {
            self.delete_version(row.key);
        }
        Ok(goes)
    }

    /// Decides about the versions that were read, now that all of their subject are known. Returns the
    /// number of changes.
    fn end_series(&mut self, history: &Key, series: Series, horizon: &Horizon) -> u64 {
        let Series { subject, read, idle_markers, .. } = series;
        let stored = subject.stored_key(self.key);
        let known = self.entry(&stored).covered(self.clock());
        let mut changes = 0;
        for (at, (name, value)) in read.all.iter().enumerate() {
            // The batch must not grow without bound. The next sweep does the rest.
            if changes > self.core.config.members_per_step as u64 {
                break;
            }
            let context = &value.meta.context;
            let covers = |(other, _): &(VersionName, Value)| {
                !other.is_marker && context.contains(other.dot) && !self.is_live_write(other)
            };
            // Turns are no writes, and those that a majority has lost never arrive.
            let has_arrived =
                || context.about(|actor| actor != Actor::TURNS).is_within(&horizon.stable);
            let is_idle = idle_markers.binary_search(&at).is_ok()
                && !read.all[..at].iter().any(covers)
                && (has_arrived() || !holds(Rule::MarkerWaits));
            if self.is_live_write(name) {
                continue;
            }
            if is_idle || read.is_replaced(name.dot, |it| horizon.is_settled(it)) {
                self.delete_version(name.key(history));
                changes += 1;
            } else if !name.is_marker
                && subject.part != Part::Renewals
                && known.contains(name.dot)
                && !read.is_replaced(name.dot, |_| true)
                && holds(Rule::CloseValues)
            {
                self.close(&stored, name.dot, context);
                changes += 1;
            }
        }
        changes
    }

    /// Writes the marker for a value that has gone without one. It stands for no write, and so is
    /// named by its own dot.
    fn close(&mut self, key: &Key, value: Dot, context: &DotSet) {
        let mut context = context.clone();
        context.insert(value);
        let dot = self.mint_one();
        let author = Authorship { stamp: self.core.stamp_of_version(), writer: REPAIR_WRITER };
        for (name, marker) in versions_of(key, &Delta::delete(dot, context), author, |dot| dot) {
            self.apply_one(name, marker);
        }
    }
}
