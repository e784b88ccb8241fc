//! Deadlines, and what becomes of expired values before a request's commands run: they are deleted,
//! or hidden if the request may not delete them. `types::ttl_record` has the rules.
//!
//! Invariant: a TTL record is deleted only after the values that it has ended, and only by a copy
//! that has all that its writer had seen.

use super::{Execution, Hidden, Progress, Stop, Visible};
use crate::causality::{Dot, Entry, Value, later};
use crate::key::Key;
use crate::rules::{Rule, holds};
use crate::shard::local_replica::written::written_with;
use crate::storage::{Disk, ValuePointer};
use crate::types::{Section, Subkey, TtlRecord, TtlRecords};

impl<D: Disk> Execution<'_, D> {
    /// The key of the TTL record's entry, and its values.
    pub(super) fn stored_ttl_records(&mut self) -> Result<(Key, Vec<(Dot, Value)>), Stop> {
        let key = Subkey::ttl_record().key(self.key);
        let values = self.read(&key, &self.entry(&key), |_, _| true)?;
        Ok((key, values))
    }

    /// The TTL records of the key's members and runs.
    pub(super) fn ttl_records(&mut self) -> Result<TtlRecords, Stop> {
        let mut ttl_records = Vec::new();
        if self.collection().is_some_and(|it| it.has_ttl_record()) {
            ttl_records.extend(
                self.stored_ttl_records()?.1.iter().map(|(_, value)| TtlRecord::of_value(value)),
            );
        }
        let plain = self.entry(self.key);
        let longest =
            |dot| plain.renewals().of(dot).max_by_key(|(_, it)| it.deadline.unwrap_or(u64::MAX));
        ttl_records.extend(
            plain.dots().filter_map(longest).map(|(_, renewal)| TtlRecord::of_renewal(renewal)),
        );
        Ok(TtlRecords(ttl_records))
    }

    /// When the last of the key's values expires; `None` if the key does not exist.
    pub(super) fn deadline(&mut self) -> Result<Option<Option<u64>>, Stop> {
        let carried = self.collection().filter(|it| it.is_live()).map(|it| it.latest_deadline());
        let of_subkeys = match (&self.hidden.rest, carried) {
            (Some(rest), _) => rest.deadline,
            (None, Some(carried)) => {
                // An ended TTL record stays while this copy lacks what its writer had seen. It does
                // not reach the values that are left, and must not be passed on to new ones.
                let running = self.ttl_records()?.longest().filter(|at| !self.is_past(*at));
                Some(running.unwrap_or(carried))
            }
            (None, None) => None,
        };
        let plain = self.entry(self.key);
        let shown = plain.dots().filter(|dot| self.shows(self.key, *dot));
        Ok(shown.map(|dot| self.expires(dot)).chain(of_subkeys).reduce(later))
    }

    /// The deadline that a new member or increment carries: that of its key.
    pub(super) fn deadline_for_write(&mut self) -> Result<Option<u64>, Stop> {
        let deadline = self.deadline()?.unwrap_or_else(|| self.default_deadline());
        Ok(deadline.filter(|_| holds(Rule::CarryDeadline)))
    }

    /// The deadline that the bucket's policy gives a new key.
    pub(super) fn default_deadline(&self) -> Option<u64> {
        self.request.default_ttl_ms.map(|ms| self.core.now.wall_ms.saturating_add(ms))
    }

    fn is_past(&self, deadline: Option<u64>) -> bool {
        deadline.is_some_and(|at| at <= self.now_ms)
    }

    fn expired_plain_values(&self) -> Vec<Dot> {
        let expired = |dot: &Dot| self.is_past(self.expires(*dot));
        self.entry(self.key).dots().filter(expired).collect()
    }

    /// The key's TTL records, if any member or increment may have expired.
    fn ttl_records_if_due(&mut self) -> Result<Option<TtlRecords>, Stop> {
        let live = self.collection().filter(|it| it.is_live());
        let Some(earliest) = live.map(|it| it.earliest_deadline()) else { return Ok(None) };
        Ok(Some(self.ttl_records()?).filter(|it| it.may_have_expired(earliest, self.now_ms)))
    }

    /// Whether the key may have something to delete before commands run.
    pub(in crate::shard::types) fn has_expired(&mut self) -> Result<bool, Stop> {
        let has_only_ttl_record =
            self.collection().is_some_and(|it| it.has_ttl_record() && !it.is_live());
        Ok(has_only_ttl_record
            || !self.expired_plain_values().is_empty()
            || self.ttl_records_if_due()?.is_some())
    }

    /// The deadline of each value of a subkey that makes its member exist.
    fn deadlines_in(
        &mut self,
        (key, entry): &(Key, Entry<ValuePointer>),
        ttl_records: &TtlRecords,
    ) -> Result<Vec<(Dot, Option<u64>)>, Stop> {
        let subkey = Subkey::of(key).expect("a subkey");
        // Only then does it matter when the value was written, which the index does not know.
        let needs_stamp = |it: &Self, dot| {
            subkey.is_live(dot)
                && ttl_records
                    .0
                    .iter()
                    .any(|one| one.has_ended(it.now_ms) && !one.seen.contains(dot))
        };
        let read = self.read(key, entry, needs_stamp)?;
        let deadline = |dot: Dot| {
            let stamp = read
                .iter()
                .find(|(other, _)| *other == dot)
                .map_or(0, |(_, value)| value.meta.stamp);
            (dot, ttl_records.deadline_of(dot, stamp, self.expires(dot)))
        };
        Ok(entry.dots().filter(|dot| subkey.is_live(*dot)).map(deadline).collect())
    }

    /// Up to `limit` entries of members and runs, from a subkey on.
    fn entries_from(&self, from: Option<&Key>, limit: usize) -> Vec<(Key, Entry<ValuePointer>)> {
        let first = Subkey::position(self.key, Section::TtlRecord, u64::MAX);
        let entries = self.subkeys(from.unwrap_or(&first));
        entries.take(limit).map(|(key, entry)| (key.clone(), entry)).collect()
    }

    /// Deletes these values of an entry, and leaves their siblings.
    pub(super) fn delete_values(
        &mut self,
        key: &Key,
        entry: &Entry<ValuePointer>,
        dots: &[Dot],
    ) -> Result<(), Stop> {
        if dots.len() == entry.values().len() {
            self.delete_entry(key, entry);
        } else if !dots.is_empty() {
            let values = self.read(key, entry, |_, dot| dots.contains(&dot))?;
            self.delete_covered(key.clone(), written_with(&values));
        }
        Ok(())
    }

    /// Deletes all that has expired.
    pub(in crate::shard::types) fn delete_expired(
        &mut self,
        progress: &mut Progress,
    ) -> Result<(), Stop> {
        if let Some(ttl_records) = self.ttl_records_if_due()? {
            if progress.cursor.is_some() {
                self.shorten_step();
            }
            // One entry more than there are steps, so that the loop pauses unless it is the end.
            for stored in self.entries_from(progress.cursor.as_ref(), self.steps + 1) {
                let (key, entry) = &stored;
                progress.cursor = Some(key.clone());
                self.step(0)?;
                let deadlines = self.deadlines_in(&stored, &ttl_records)?.into_iter();
                let expired = Vec::from_iter(
                    deadlines.filter(|(_, at)| self.is_past(*at)).map(|(dot, _)| dot),
                );
                match Subkey::of(key).and_then(|it| it.run) {
                    Some(_) if expired.is_empty() => {}
                    // Runs of folded actors may live on, so their inheritance is not voided.
                    Some(_) => {
                        self.run_at(key, entry).map(|run| self.reset_run(&stored, &run, 0))?
                    }
                    None => self.delete_values(key, entry, &expired)?,
                }
            }
        }
        *progress = Progress::default();
        self.delete_values(self.key, &self.entry(self.key), &self.expired_plain_values())?;
        self.delete_unused_ttl_records(true)
    }

    /// Deletes the TTL records if no member is left, so that the next write begins a key without a
    /// TTL. With `ended`, those that have ended are deleted in any case.
    pub(super) fn delete_unused_ttl_records(&mut self, ended: bool) -> Result<(), Stop> {
        let summary =
            self.collection().filter(|it| it.has_ttl_record() && (ended || !it.is_live()));
        let Some(has_members) = summary.map(|it| it.is_live()) else { return Ok(()) };
        let (key, values) = self.stored_ttl_records()?;
        let is_unused = |(_, value): &&(Dot, Value)| {
            let ttl_record = TtlRecord::of_value(value);
            (!has_members || ttl_record.has_ended(self.now_ms))
                && ttl_record.seen.is_within(self.clock())
        };
        let unused = Vec::from_iter(values.iter().filter(is_unused).map(|(dot, _)| *dot));
        self.delete_values(&key, &self.entry(&key), &unused)
    }

    /// Hides all that has expired from the commands that follow. A key with more entries than one
    /// step can visit is hidden whole, which is nearly always right.
    pub(in crate::shard::types) fn hide_expired(&mut self) -> Result<(), Stop> {
        let mut hidden =
            Hidden { dots: self.expired_plain_values().into_iter().collect(), rest: None };
        if let Some(ttl_records) = self.ttl_records_if_due()? {
            let (mut rest, limit) = (Visible::default(), self.core.config.members_per_step);
            let is_small = self.collection().is_some_and(|it| it.entries() <= limit as u64 + 1);
            for stored in self.entries_from(None, if is_small { usize::MAX } else { 0 }) {
                for (dot, deadline) in self.deadlines_in(&stored, &ttl_records)? {
                    match self.is_past(deadline) {
                        true => _ = hidden.dots.insert(dot),
                        false => {
                            rest.deadline =
                                Some(rest.deadline.map_or(deadline, |it| later(it, deadline)))
                        }
                    }
                }
            }
            self.hidden.dots.clone_from(&hidden.dots);
            let first = Subkey::position(self.key, Section::TtlRecord, 0);
            for cell in self.cells_from(&first).take_while(|_| is_small).filter(|cell| cell.is_live)
            {
                rest.members[cell.data_type as usize] += 1;
            }
            hidden.rest = Some(rest);
        }
        self.hidden = hidden;
        Ok(())
    }

    /// Whether the commands are shown less than the copy has.
    pub(super) fn hides_any(&self) -> bool {
        !self.hidden.dots.is_empty()
            || self.hidden.rest.as_ref().is_some_and(|it| it.deadline.is_none())
    }
}
