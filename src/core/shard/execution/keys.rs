//! The commands for whole keys and for strings.

use bytes::Bytes;
use ringdove_protocol::causality::{Delta, Dot, Entry, Meta, Value, later};
use ringdove_protocol::key::Key;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{DataType, KeptTtl, Section, Subkey};
use ringdove_protocol::wire::{CommandResult, Conditions, Description, Expiry, literal};

use super::{Execution, Progress, Stop};
use crate::storage::ValuePointer;

impl Execution<'_> {
    pub(super) fn describe(&mut self) -> Result<Option<Description>, Stop> {
        let Some(data_type) = self.data_type() else { return Ok(None) };
        let members = self.member_count(data_type);
        let is_counter = data_type == DataType::String && members > 0;
        let expires_at = self.deadline()?.flatten();
        Ok(Some(
            literal::Description {
                data_type,
                members: members.max(1),
                is_counter,
                is_list: self.is_list(),
                expires_at,
            }
            .build(),
        ))
    }

    /// The deadline that an expiry stands for, given the key's `current` one. A TTL starts after
    /// the read, so that a slow read cannot turn a short TTL into a delete.
    fn deadline_by(&self, expiry: Expiry, current: Option<u64>) -> Option<u64> {
        match expiry {
            Expiry::Kept => current,
            Expiry::Never => None,
            Expiry::In(ms) => Some(self.time_of_write().saturating_add(ms)),
            Expiry::At(at) => Some(at),
        }
    }

    fn has_passed(&self, deadline: Option<u64>) -> bool {
        deadline.is_some_and(|at| at <= self.time_of_write())
    }

    /// A request to a serial bucket has one time, also when a commit runs it again.
    fn time_of_write(&self) -> u64 {
        if self.key.is_serial() { self.now_ms } else { self.core.now.wall_ms }
    }

    /// Removes the members, increments and TTL record that the key had when the command began. If that
    /// takes several steps, they count as expired from the first one on.
    fn delete_subkeys(&mut self, progress: &mut Progress) -> Result<(), Stop> {
        let Some(has_ttl_record) = self.collection().map(|it| it.has_ttl_record()) else {
            return Ok(());
        };
        if self.key.is_serial() && self.deletable_entries().is_some() {
            return self.end_collection();
        }
        if progress.cursor.is_some() {
            self.shorten_step();
        }
        let from = progress
            .cursor
            .clone()
            .unwrap_or_else(|| Subkey::position(self.key, Section::TtlRecord, 0));
        self.await_rows(&from)?;
        // Only the subtotals of counters are read, and a set has none.
        if self.collection().is_some_and(|it| it.members(DataType::Set) < it.entries()) {
            let entries = self.entries_from(Some(&from), 2 * self.steps);
            self.await_values_to_delete(&entries, |_| false)?;
        }
        progress.cursor = None;
        // One cell more than there are steps, so that the loop pauses unless it is the end.
        for cell in Vec::from_iter(self.cells_from(&from).take(self.steps + 1)) {
            progress.cursor = Some(cell.first);
            if let Err(pause) = self.step(0) {
                // Readers must not see what is left, so that ends in the same batch.
                if progress.seen.is_none() && self.scratch().is_none() && holds(Rule::EndFirst) {
                    self.write_end_record();
                }
                return Err(pause);
            }
            let mut stored = self.stored_cell(cell.data_type, &cell.member);
            // A subtotal has only its latest total, so a number that is older than the command goes
            // whole, with the increments that it has got meanwhile.
            if let Some(seen) = &progress.seen {
                // The subtotal's first write may have been lost, so a later dot of its actor counts
                // too.
                let had_begun = |id: Dot| seen.contains(id) || seen.highest(id.actor) > id.counter;
                let is_old = |(key, entry): &(Key, Entry<_>)| {
                    Subkey::of(key).and_then(|it| it.subtotal).is_some_and(had_begun)
                        && entry.dots().any(|dot| self.shows(key, dot))
                };
                if !stored.subtotals.iter().any(is_old) {
                    let is_void = |key: &Key, dot| !self.shows(key, dot);
                    stored
                        .subtotals
                        .retain(|(key, entry)| entry.dots().all(|dot| is_void(key, dot)));
                }
            }
            self.reset_subtotals(&stored)?;
            if cell.data_type != DataType::String {
                self.delete_older(&stored.key, &stored.entry, progress)?;
            }
        }
        // A look for a missing record would read the runs, now that the key has left the cache.
        if !has_ttl_record {
            return Ok(());
        }
        let ttl_record = Subkey::ttl_record().key(self.key);
        self.delete_older(&ttl_record, &self.entry(&ttl_record), progress)
    }

    /// Deletes those values of an entry that were there when the command began.
    fn delete_older(
        &mut self,
        key: &Key,
        entry: &Entry<ValuePointer>,
        progress: &Progress,
    ) -> Result<(), Stop> {
        match &progress.seen {
            Some(seen) => {
                let older = Vec::from_iter(entry.dots().filter(|dot| seen.contains(*dot)));
                self.delete_values(key, entry, &older)
            }
            None => {
                self.delete_entry(key, entry);
                Ok(())
            }
        }
    }

    /// Deletes the key. The result is the one that `progress` has from before.
    fn delete_all(&mut self, progress: &mut Progress) -> Result<CommandResult, Stop> {
        self.delete_subkeys(progress)?;
        self.delete_older(self.key, &self.entry(self.key), progress)?;
        Ok(progress.before.take().expect("the command has noted its result").0)
    }

    pub(super) fn delete(&mut self, progress: &mut Progress) -> Result<CommandResult, Stop> {
        progress
            .before
            .get_or_insert_with(|| (CommandResult::Count(self.data_type().is_some().into()), None));
        self.delete_all(progress)
    }

    pub(super) fn expire(
        &mut self,
        expiry: Expiry,
        conditions: Conditions,
        progress: &mut Progress,
    ) -> Result<CommandResult, Stop> {
        if progress.before.is_some() {
            return self.delete_all(progress);
        }
        let deadlines = self.deadlines()?;
        // A new TTL record would replace the one that has ended, and so revive what is only hidden.
        let Some(current) = deadlines.iter().copied().reduce(later).filter(|_| !self.hides_any())
        else {
            return Ok(CommandResult::Count(0));
        };
        let deadline = self.deadline_by(expiry, current);
        if !conditions.hold_for(deadlines.into_iter(), deadline) {
            return Ok(CommandResult::Count(0));
        }
        self.change_deadline(deadline, CommandResult::Count(1), progress)
    }

    /// Gives an existing key a new deadline, or deletes it if that has passed. Returns `result`.
    fn change_deadline(
        &mut self,
        deadline: Option<u64>,
        result: CommandResult,
        progress: &mut Progress,
    ) -> Result<CommandResult, Stop> {
        if self.has_passed(deadline) {
            progress.before = Some((result, None));
            return self.delete_all(progress);
        }
        self.step(0)?;
        // In a serial bucket, expiry waits for the turn.
        if self.scratch().is_some() && !self.key.is_serial() {
            let old = self.deadline()?.flatten().filter(|old| deadline.is_none_or(|it| it > *old));
            self.extended = self.extended.into_iter().chain(old).min();
        }
        if self.collection().is_some_and(|it| it.is_live()) {
            let (key, began) =
                (Subkey::ttl_record().key(self.key), self.ttl_records()?.next(self.now_ms));
            // The context also tells which members the writer had seen, so it is never empty.
            let context = self.entry(&key).context(self.clock());
            self.write(key, began, deadline, context);
        }
        let (plain, bases) = (self.entry(self.key), self.clock().bases());
        let now_ms = self.now_ms;
        let renewals = plain.dots().map(|dot| plain.renewals().next(dot, deadline, &bases, now_ms));
        let renewals = Vec::from_iter(renewals.map(|renewal| (self.mint(), renewal)));
        if !renewals.is_empty() {
            self.apply(self.key.clone(), Delta::renew(renewals.into_iter().collect()));
        }
        Ok(result)
    }

    pub(super) fn get(
        &mut self,
        expiry: Expiry,
        progress: &mut Progress,
    ) -> Result<CommandResult, Stop> {
        if progress.before.is_some() {
            return self.delete_all(progress);
        }
        self.check_type(DataType::String)?;
        self.step(0)?;
        let content = self.content(DataType::String, b"")?;
        let (exists, result) = (content.is_some(), CommandResult::Content(content));
        if !exists || expiry == Expiry::Kept || self.hides_any() {
            return Ok(result);
        }
        // Reading a large value may have used up the steps, and would do so again after a pause.
        self.steps = self.steps.max(1);
        let deadlines = self.deadlines()?;
        let current = deadlines.iter().copied().reduce(later).flatten();
        match self.deadline_by(expiry, current) {
            None if deadlines.iter().all(Option::is_none) => Ok(result),
            deadline => self.change_deadline(deadline, result, progress),
        }
    }

    pub(super) fn set(
        &mut self,
        value: &Bytes,
        expiry: Expiry,
        get: bool,
        progress: &mut Progress,
    ) -> Result<CommandResult, Stop> {
        if progress.before.is_none() {
            let old =
                if get { self.get(Expiry::Kept, progress)? } else { CommandResult::Content(None) };
            let current = if expiry == Expiry::Kept { self.deadline()? } else { None };
            let deadline = current
                .unwrap_or_else(|| self.deadline_by(expiry, None).or(self.default_deadline()));
            progress.before = Some((old, deadline));
            progress.kept = match current {
                Some(_) => Some(self.kept_ttl()?),
                // A value that is only hidden may have a longer TTL on other replicas.
                None => (expiry == Expiry::Kept && self.hides_any()).then(KeptTtl::default),
            };
        }
        let deadline = progress.before.as_ref().and_then(|(_, deadline)| *deadline);
        if self.has_passed(deadline) {
            return self.delete_all(progress);
        }
        self.delete_subkeys(progress)?;
        self.check_deleted()?;
        self.step(value.len())?;
        let context = self.context_of(self.key, &self.entry(self.key));
        // No write to a serial bucket can have missed a change of the TTL.
        match progress.kept.filter(|_| self.request.operation.is_none() && !self.key.is_serial()) {
            Some(kept) => {
                let meta = self.meta(deadline, context);
                let meta = Meta { operation: kept.operation(self.next_dot(), meta.stamp), ..meta };
                self.write_with(self.key.clone(), Value { meta, bytes: value.clone() })
            }
            None if progress.is_lease => {
                let meta = self.meta(deadline, context);
                self.write_with(self.key.clone(), Value { meta, bytes: value.clone() })
            }
            None => self.write(self.key.clone(), value.clone(), deadline, context),
        };
        Ok(progress.before.take().expect("it was noted above").0)
    }

    /// Where the TTL of a key that exists comes from.
    fn kept_ttl(&mut self) -> Result<KeptTtl, Stop> {
        let values = self.shown_values()?;
        let newest = values.iter().max_by_key(|(dot, value)| (value.meta.stamp, *dot));
        let kept = newest.map(|(_, value)| KeptTtl::of_value(&value.meta)).unwrap_or_default();
        let plain = self.entry(self.key);
        let mut changes =
            Vec::from_iter(plain.renewals().all().iter().map(|(dot, it)| (it.deadline, *dot)));
        if self.collection().is_some_and(|it| it.has_ttl_record() && it.is_live()) {
            let (_, records) = self.stored_ttl_records()?;
            changes.extend(records.iter().map(|(dot, it)| (it.meta.expires_at(), *dot)));
        }
        let longest = changes.iter().max_by_key(|(deadline, _)| deadline.unwrap_or(u64::MAX));
        Ok(longest.map_or(kept, |(_, dot)| kept.changed_by(*dot)))
    }
}
