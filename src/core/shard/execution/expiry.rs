//! Deadlines, and what becomes of expired values before a request's commands run: they are deleted,
//! or hidden if the request may not delete them. `crate::expiry` has the rules.
//!
//! A replica that has missed an `EXPIRE` writes members without a deadline, and they may arrive
//! after the key has expired. So an ended TTL record stays until it is *settled*: every replica has
//! it, and this copy has all that they wrote before. It ends the late members that were written in
//! its time. If there are later ones, the key gets the same TTL again. A write that creates the key
//! anew removes the record early, and late members then join the new key.
//!
//! Invariant: a TTL record is deleted only after the values that it has ended, and only by a copy
//! that has all that its writer had seen.

use ringdove_protocol::causality::{Delta, Dot, Entry, Meta, Renewal, Value, later};
use ringdove_protocol::key::Key;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{
    DataType, EXPIRY_WRITER, Section, Subkey, TtlChange, TtlRecord, TtlRecords, base_of,
    missed_renewal,
};

use super::{ENDED_AT, Execution, Hidden, Progress, Stop, Visible};
use crate::expiry::background::HeldTtlRecord;
use crate::shard::in_flight::gate::Attempt;
use crate::shard::local_replica::written::written_with;
use crate::shard::local_replica::{is_number, may_be_number};
use crate::storage::ValuePointer;

/// Whether it matters when a value was written, which the index does not know.
fn needs_stamp(ttl_records: &TtlRecords, dot: Dot, now_ms: u64) -> bool {
    ttl_records.0.iter().any(|it| it.has_ended(now_ms) && !it.seen.contains(dot))
}

impl Execution<'_> {
    /// The key of the TTL record's entry, and its values.
    pub(super) fn stored_ttl_records(&mut self) -> Result<(Key, Vec<(Dot, Value)>), Stop> {
        let key = Subkey::ttl_record().key(self.key);
        let mut attempt = Attempt::default();
        self.warm_rows(&key, 1, &mut attempt);
        self.end_attempt(attempt)?;
        let values = self.read(&key, &self.entry(&key), |_, _| true)?;
        Ok((key, values))
    }

    /// The TTL records of the key's members and subtotals.
    pub(super) fn ttl_records(&mut self) -> Result<TtlRecords, Stop> {
        let mut ttl_records = Vec::new();
        if self.collection().is_some_and(|it| it.has_ttl_record()) {
            ttl_records.extend(
                self.stored_ttl_records()?.1.iter().map(|(_, value)| TtlRecord::of_value(value)),
            );
        }
        ttl_records.extend(TtlRecords::of_renewals(&self.entry(self.key)).0);
        Ok(TtlRecords(ttl_records))
    }

    /// When the last of the key's values expires; `None` if the key does not exist.
    pub(super) fn deadline(&mut self) -> Result<Option<Option<u64>>, Stop> {
        Ok(self.deadlines()?.into_iter().reduce(later))
    }

    /// The deadline of each plain value, and one for all members and increments.
    pub(super) fn deadlines(&mut self) -> Result<Vec<Option<u64>>, Stop> {
        let carried = self.collection().filter(|it| it.is_live()).map(|it| it.latest_deadline());
        let of_subkeys = match (&self.hidden.rest, carried) {
            (Some(rest), _) => rest.deadline,
            (None, Some(carried)) => {
                // An ended TTL record does not reach the values that are left, and must not be
                // passed on to new ones.
                let running = self.ttl_records()?.longest().filter(|at| !self.is_past(*at));
                Some(running.unwrap_or(carried))
            }
            (None, None) => None,
        };
        let plain = self.entry(self.key);
        let shown = plain.dots().filter(|dot| self.shows(self.key, *dot));
        Ok(shown.map(|dot| self.expires(self.key, dot)).chain(of_subkeys).collect())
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
        let expired = |dot: &Dot| self.is_past(self.expires(self.key, *dot));
        self.entry(self.key).dots().filter(expired).collect()
    }

    /// The key's TTL records, if any member or increment may have expired.
    pub(super) fn ttl_records_if_due(&mut self) -> Result<Option<TtlRecords>, Stop> {
        let live = self.collection().filter(|it| it.is_live());
        let Some(earliest) = live.map(|it| it.earliest_deadline()) else { return Ok(None) };
        Ok(Some(self.ttl_records()?).filter(|it| it.may_have_expired(earliest, self.now_ms)))
    }

    /// Whether the key may have something to delete before commands run.
    pub(in crate::shard) fn has_expired(&mut self) -> Result<bool, Stop> {
        let collection = self.collection();
        // Every command asks this, and in most keys nothing has a deadline.
        if collection.is_none_or(|it| !it.has_ttl_record() && it.earliest_deadline().is_none())
            && self.entry(self.key).values().is_empty()
        {
            return Ok(false);
        }
        let has_only_ttl_record = collection.is_some_and(|it| it.has_ttl_record() && !it.is_live());
        Ok(has_only_ttl_record && !self.unused_ttl_records(false)?.is_empty()
            || !self.renewals_of_kept_values()?.is_empty()
            || !self.expired_plain_values().is_empty()
            || self.ttl_records_if_due()?.is_some())
    }

    /// Whether a value, member or increment has expired by what this copy knows.
    pub(in crate::shard) fn seems_expired(mut self) -> Result<bool, Stop> {
        self.hide_expired()?;
        Ok(self.hides_any())
    }

    /// The deadline of each value of a subkey that makes its member exist.
    fn deadlines_in(
        &mut self,
        (key, entry): &(Key, Entry<ValuePointer>),
        ttl_records: &TtlRecords,
    ) -> Result<Vec<(Dot, Option<u64>)>, Stop> {
        let subkey = Subkey::of(key).expect("a subkey");
        let is_read =
            |it: &Self, dot| subkey.is_live(dot) && needs_stamp(ttl_records, dot, it.now_ms);
        let read = self.read(key, entry, is_read)?;
        let deadline = |dot: Dot| {
            let meta = read.iter().find(|(other, _)| *other == dot).map(|(_, value)| &value.meta);
            (dot, ttl_records.deadline_of(dot, meta, self.expires(key, dot)))
        };
        Ok(entry.dots().filter(|dot| subkey.is_live(*dot)).map(deadline).collect())
    }

    /// Up to `limit` entries of members and subtotals, from a subkey on.
    pub(super) fn entries_from(
        &self,
        from: Option<&Key>,
        limit: usize,
    ) -> Vec<(Key, Entry<ValuePointer>)> {
        let first = Subkey::position(self.key, Section::TtlRecord, u64::MAX);
        let entries = self.subkeys(from.unwrap_or(&first));
        entries.take(limit).map(|(key, entry)| (key.into_owned(), entry)).collect()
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

    /// Runs `remove` under the name of expiry, if the bucket keeps history. A client whose command has only
    /// met an expired value has not changed the key, and a revert must not spare that delete as the client's.
    pub(super) fn as_expiry<R>(&mut self, remove: impl FnOnce(&mut Self) -> R) -> R {
        let client = self.writer;
        if self.version_stamp.is_some() {
            self.writer = EXPIRY_WRITER;
        }
        let result = remove(self);
        self.writer = client;
        result
    }

    /// Deletes all that has expired.
    pub(in crate::shard) fn delete_expired(&mut self, progress: &mut Progress) -> Result<(), Stop> {
        self.as_expiry(|it| it.delete_expired_from(progress))
    }

    fn delete_expired_from(&mut self, progress: &mut Progress) -> Result<(), Stop> {
        let mut last_deadline = None;
        // The plain values and the TTL records are read after the first delete.
        if self.collection().is_some_and(|it| it.has_ttl_record()) {
            self.stored_ttl_records()?;
        }
        let plain = [(self.key.clone(), self.entry(self.key))];
        let is_read = |dot| plain[0].1.value(dot).is_some_and(|it| may_be_number(*it));
        self.await_values_to_delete(&plain, is_read)?;
        if let Some(ttl_records) = self.ttl_records_if_due()? {
            if progress.cursor.is_some() {
                self.shorten_step();
            }
            let first = || Subkey::position(self.key, Section::TtlRecord, 0);
            self.await_rows(&progress.cursor.clone().unwrap_or_else(first))?;
            // One entry more than there are steps, so that the loop pauses unless it is the end.
            let entries = self.entries_from(progress.cursor.as_ref(), self.steps + 1);
            let now_ms = self.now_ms;
            self.await_values_to_delete(&entries, |dot| needs_stamp(&ttl_records, dot, now_ms))?;
            for stored in entries {
                let (key, entry) = &stored;
                progress.cursor = Some(key.clone());
                self.step(0)?;
                let mut deadlines = self.deadlines_in(&stored, &ttl_records)?;
                deadlines.retain(|(_, at)| self.is_past(*at));
                last_deadline = deadlines.iter().map(|(_, at)| *at).fold(last_deadline, Ord::max);
                let expired = Vec::from_iter(deadlines.into_iter().map(|(dot, _)| dot));
                match Subkey::of(key).and_then(|it| it.subtotal) {
                    Some(_) if expired.is_empty() => {}
                    // Subtotals of folded actors may live on, so their inheritance is not voided.
                    Some(_) => self
                        .subtotal_at(key, entry)
                        .map(|subtotal| self.reset_subtotal(&stored, &subtotal, 0))?,
                    None => self.delete_values(key, entry, &expired)?,
                }
            }
        }
        *progress = Progress::default();
        // This comes first, because it may save a value whose own deadline has passed.
        for renewal in self.renewals_of_kept_values()? {
            let renewals = [(self.mint(), renewal)].into_iter().collect();
            self.apply(self.key.clone(), Delta::renew(renewals));
        }
        let expired = self.expired_plain_values();
        let deadlines = expired.iter().map(|dot| self.expires(self.key, *dot));
        let last_deadline = deadlines.fold(last_deadline, Ord::max);
        self.record_ended_renewal(&expired)?;
        self.delete_values(self.key, &self.entry(self.key), &expired)?;
        self.core.metrics.expired_keys += u64::from(last_deadline.is_some());
        // An ended collection was reported when it ended.
        if last_deadline.is_some_and(|at| at != ENDED_AT) && self.data_type().is_none() {
            self.note_expired(last_deadline);
        }
        self.repeat_outlived_ttl()?;
        self.delete_unused_ttl_records(true)
    }

    /// The renewals that pass the TTL records on to the values which were written with `KEEPTTL`,
    /// but had not seen them.
    fn renewals_of_kept_values(&mut self) -> Result<Vec<Renewal>, Stop> {
        let beside_record = self.collection().filter(|it| it.has_ttl_record());
        let Some(has_members) = beside_record.map(|it| it.is_live()) else { return Ok(Vec::new()) };
        let plain = self.entry(self.key);
        // Such a value may arrive before the deletes of the members that it has replaced. Every
        // counter with a base looks like that, so it is read only if it would expire otherwise.
        let can_wait = has_members && self.expired_plain_values().is_empty();
        if plain.values().is_empty() || can_wait || !holds(Rule::KeptTtlFollows) {
            return Ok(Vec::new());
        }
        let (_, records) = self.stored_ttl_records()?;
        let values = self.shown_values()?;
        let missed = |(dot, value): &(Dot, Value)| {
            let changes = records.iter().map(|(dot, it)| TtlChange {
                dot: TtlRecord::renewal_in(it).unwrap_or(*dot),
                not_before_ms: it.meta.stamp,
                deadline: it.meta.expires_at(),
            });
            missed_renewal((*dot, &value.meta), plain.renewals(), changes, self.core.now.wall_ms)
        };
        Ok(values.iter().filter_map(missed).collect())
    }

    /// Keeps the renewal of an expired value as a TTL record, if a write that has missed it may
    /// still be on its way.
    fn record_ended_renewal(&mut self, expired: &[Dot]) -> Result<(), Stop> {
        if expired.is_empty() || self.key.is_serial() {
            return Ok(());
        }
        // The ended renewal of an earlier value may still be there, and says nothing about these.
        let serves = |(_, record): &(Dot, Value)| {
            TtlRecord::renewal_in(record).is_none()
                || expired.iter().any(|dot| record.meta.operation == base_of(*dot))
        };
        if self.stored_ttl_records()?.1.iter().any(serves) {
            return Ok(());
        }
        let plain = self.entry(self.key);
        for &dot in expired {
            let longest = plain.renewals().of(dot).max_by_key(|(_, it)| it.deadline);
            if let Some(ended) = longest
                && (self.core.may_be_missed(self.token.slot(), &ended.1)
                    || self.is_number(&plain, dot)?)
            {
                let record = TtlRecord::of_renewal(&ended.1);
                let key = Subkey::ttl_record().key(self.key);
                let meta = Meta {
                    operation: base_of(dot),
                    stamp: record.began,
                    ttl_ms: record.deadline.map(|at| at.saturating_sub(record.began)),
                    ..self.meta(None, record.seen)
                };
                self.write_with(key, Value { meta, bytes: TtlRecord::bytes_of_renewal(ended) });
                break;
            }
        }
        Ok(())
    }

    /// Whether a plain value is a number, whose first increment may still be on its way.
    fn is_number(&mut self, plain: &Entry<ValuePointer>, dot: Dot) -> Result<bool, Stop> {
        let is_stored =
            |it: &ValuePointer| self.scratch().is_none_or(|all| all.value(*it).is_none());
        let pointer = plain.value(dot).copied().filter(|it| may_be_number(*it) && is_stored(it));
        let Some(pointer) = pointer else { return Ok(false) };
        // A value that cannot be read must still expire.
        Ok(self.read_stored(self.key, (dot, pointer))?.is_ok_and(|it| is_number(&it)))
    }

    /// Whether no write can arrive any more whose coordinator did not know of this TTL record.
    fn is_settled(&self, dot: Dot) -> bool {
        let slot = self.token.slot();
        // A proposal that is still open may have been judged without it.
        let has_marks = !self.core.local_entry(slot, &Subkey::marks_of(slot)).values().is_empty();
        self.stable.is_some_and(|stable| stable.contains(dot)) && !has_marks
    }

    /// Gives the key its ended TTL again if members without a deadline have outlived it. What has
    /// expired is deleted already.
    fn repeat_outlived_ttl(&mut self) -> Result<(), Stop> {
        let beside_record = self.collection().filter(|it| it.has_ttl_record() && it.is_live());
        let lacks_deadline = beside_record.is_some_and(|it| it.latest_deadline().is_none());
        if !lacks_deadline || !holds(Rule::TtlAgain) {
            return Ok(());
        }
        // The renewal of a plain value counts too, and may say that the key does not expire.
        if self.ttl_records()?.0.iter().any(|it| !it.has_ended(self.now_ms)) {
            return Ok(());
        }
        let (key, records) = self.stored_ttl_records()?;
        let counter = self.cell(DataType::String, b"")?;
        // Before that, the copy may have members of a new key without the delete of the record.
        let is_final = |(dot, value): &(Dot, Value)| {
            value.meta.context.is_within(self.clock()) && self.is_settled(*dot)
        };
        let is_outlived = |value: &&Value| {
            let record = TtlRecord::of_value(value);
            let mut increments =
                counter.subtotals.iter().filter_map(|subtotal| subtotal.latest.as_ref());
            record.base == 0 || increments.any(|(_, meta)| record.is_about(meta))
        };
        let outlived = records.iter().map(|(_, value)| value).filter(is_outlived);
        let ttl_ms = outlived.filter_map(|value| value.meta.ttl_ms).max().unwrap_or(0);
        if ttl_ms > 0 && records.iter().all(is_final) {
            let deadline = self.core.now.wall_ms.saturating_add(ttl_ms);
            let context = self.entry(&key).context(self.clock());
            self.write(key, TtlRecords::default().next(self.now_ms), Some(deadline), context);
        }
        Ok(())
    }

    /// The TTL records that have nothing left to do: running ones without members, and ended ones
    /// that need not wait for late writes. `has_emptied` says that the request has removed members.
    fn unused_ttl_records(&mut self, has_emptied: bool) -> Result<Vec<Dot>, Stop> {
        let has_members = self.collection().is_some_and(|it| it.is_live());
        let (_, records) = self.stored_ttl_records()?;
        let is_running = |value: &Value| !TtlRecord::of_value(value).has_ended(self.now_ms);
        let has_running_record = records.iter().any(|(_, value)| is_running(value));
        let is_short_of_room = !has_members && self.core.is_short_of_room();
        let is_unused = |(dot, value): &&(Dot, Value)| {
            let record = HeldTtlRecord {
                has_ended: !is_running(value),
                is_rewritten: value.meta.ttl_ms == Some(0),
                has_members,
                has_running_record,
                was_emptied: has_emptied,
                is_serial: self.key.is_serial(),
                is_short_of_room,
            };
            record.may_go(|| self.is_settled(*dot)) && value.meta.context.is_within(self.clock())
        };
        Ok(records.iter().filter(is_unused).map(|(dot, _)| *dot).collect())
    }

    /// Deletes the unused TTL records if no member is left. With `ended`, it does so in any case.
    pub(super) fn delete_unused_ttl_records(&mut self, ended: bool) -> Result<(), Stop> {
        if !self.collection().is_some_and(|it| it.has_ttl_record() && (ended || !it.is_live())) {
            return Ok(());
        }
        let unused = self.unused_ttl_records(!ended)?;
        let key = Subkey::ttl_record().key(self.key);
        self.delete_values(&key, &self.entry(&key), &unused)
    }

    /// Ends the TTL of a key's earlier members before the first new one is written.
    pub(super) fn begin_anew(&mut self) -> Result<(), Stop> {
        if !self.collection().is_some_and(|it| it.has_ttl_record() && !it.is_live()) {
            return Ok(());
        }
        let key = Subkey::ttl_record().key(self.key);
        for (dot, value) in self.stored_ttl_records()?.1 {
            let record = TtlRecord::of_value(&value);
            if record.seen.is_within(self.clock()) {
                self.delete_values(&key, &self.entry(&key), &[dot])?;
            } else if record.has_ended(self.now_ms) && value.meta.ttl_ms != Some(0) {
                // It must still end the members that this copy lacks. Written again after its
                // deadline it has a TTL of 0, which is never repeated.
                let context = written_with(&[(dot, value.clone())]);
                let meta = Meta { operation: record.base, ..self.meta(record.deadline, context) };
                self.write_with(key.clone(), Value { meta, bytes: value.bytes });
            }
        }
        Ok(())
    }

    /// Hides all that has expired from the commands that follow. A key with more entries than one
    /// step can visit is hidden whole, which is nearly always right.
    pub(in crate::shard) fn hide_expired(&mut self) -> Result<(), Stop> {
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
