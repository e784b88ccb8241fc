//! Writes the state that a key had at a time again, as new writes.
//!
//! A first walk compares each cell with its past and decides. A second one writes the cells that
//! differ. Members that are as they were are not written. Siblings are written on top of copies of
//! their ancestors, or a three-way merge would take what the revert replaces for their ancestor.
//!
//! In a serial bucket all writes must be in one turn, but a key can have any number of versions. So
//! the first walk goes on over several attempts at the turn, and keeps the cells that may need a write.
//!
//! Invariant: a revert replaces only values that it has seen, and none that was written after its
//! `until`. So a concurrent write survives, and a repeated revert finishes an interrupted one.

use std::collections::VecDeque;

use rand::RngExt;
use ringdove_protocol::causality::{Dot, Meta, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{Amount, DataType, Precedence, Subkey, TtlRecords, encode_member};
use ringdove_protocol::wire::{
    CommandError, HistoryError, RevertOutcome, Reverted, StoredLease, literal,
};

use super::ancestry::{Tracing, sort_by_time};
use super::past::{Header, PastCell, Shown, Walk};
use crate::document::store_again;
use crate::shard::execution::{Execution, Stop};

/// A revert in progress.
#[derive(Debug, Clone)]
pub(in crate::shard::execution) struct Reverting {
    walk: Walk,
    /// The walk before its first step.
    new_walk: Walk,
    is_dry_run: bool,
    is_writing: bool,
    /// What takes the place of the second walk in a turn.
    kept: Option<KeptCells>,
    until: u64,
    /// The cell that is being compared.
    cell: Option<PastCell>,
    tracing: Tracing,
    /// The ancestors of the siblings that the key had, once the search has ended.
    ancestors: Option<Vec<(Dot, Value)>>,
    /// The key's present header, from when the walk has passed it.
    header: Option<Header>,
    /// Whether the key's TTL record is not the one that it had, and so is deleted in the end.
    drops_ttl_record: bool,
    found: Findings,
}

/// The cells that the first walk has found to need a write.
#[derive(Debug, Clone, Default)]
struct KeptCells {
    /// The version of the key with which they were compared.
    version: u64,
    cells: VecDeque<PastCell>,
    /// The size of their contents.
    bytes: usize,
}

/// What the comparison has found so far.
#[derive(Debug, Clone, Copy, Default)]
struct Findings {
    differs: bool,
    /// Whether the key is to have anything.
    remains: bool,
    has_expired: bool,
    is_changed_later: bool,
    is_lease: bool,
}

impl Findings {
    fn outcome(self) -> RevertOutcome {
        match self {
            Findings { differs: false, .. } => RevertOutcome::Unchanged,
            Findings { is_lease: true, .. } if holds(Rule::RevertSkipsLeases) => {
                RevertOutcome::Lease
            }
            Findings { is_changed_later: true, .. } => RevertOutcome::ChangedLater,
            Findings { remains: true, .. } => RevertOutcome::Restored,
            Findings { .. } => RevertOutcome::Deleted,
        }
    }
}

impl Reverting {
    pub(super) fn new(history: Key, to: u64, until: u64, dry_run: bool) -> Self {
        let until = if holds(Rule::RevertSpares) { until } else { u64::MAX };
        let walk = Walk::new(history.clone(), to, until);
        Reverting {
            new_walk: walk.clone(),
            walk,
            is_dry_run: dry_run,
            is_writing: false,
            kept: None,
            until,
            cell: None,
            tracing: Tracing::new(history),
            ancestors: None,
            header: None,
            drops_ttl_record: false,
            found: Findings::default(),
        }
    }

    /// Begins the first walk again, unless the key still has the version that it began with.
    fn compare_with(&mut self, version: u64) {
        if self.kept.as_ref().is_none_or(|it| it.version != version) {
            self.kept = Some(KeptCells { version, ..KeptCells::default() });
            self.walk = self.new_walk.clone();
            self.cell = None;
            self.found = Findings::default();
        }
    }
}

impl Shown {
    /// Removes what has expired by now. Returns whether there was anything.
    fn drop_expired(&mut self, now_ms: u64) -> bool {
        let is_past = |deadline: Option<u64>| deadline.is_some_and(|at| at <= now_ms);
        let count = self.values.len();
        self.values.retain(|(_, value)| !is_past(value.meta.expires_at()));
        self.content.take_if(|(_, deadline)| is_past(*deadline)).is_some()
            || self.values.len() < count
    }

    /// Whether a client would see the same in both, whoever has written it.
    fn is_like(&self, other: &Shown) -> bool {
        let sorted = |shown: &Shown| {
            let mut values = shown.values.clone();
            sort_by_time(&mut values);
            Vec::from_iter(values.into_iter().map(|(_, it)| (it.meta.expires_at(), it.bytes)))
        };
        self.content == other.content && sorted(self) == sorted(other)
    }

    fn is_lease(&self) -> bool {
        self.values.iter().any(|(_, value)| StoredLease::is_in(value))
    }
}

impl Execution<'_> {
    pub(super) fn revert(&mut self, reverting: &mut Reverting) -> Result<Reverted, Stop> {
        if self.scratch().is_none() || !self.key.is_serial() {
            self.revert_cells(reverting)?;
            return self.finish_revert(reverting);
        }
        reverting.compare_with(self.version_with_ttl()?);
        let compared = self.revert_cells(reverting);
        self.keeps_progress = compared == Err(Stop::Pause);
        compared?;
        let limit = self.core.config.members_per_transaction;
        self.steps_given += limit - self.steps;
        self.steps = limit;
        // The writes are discarded if the attempt stops, so the next must begin with the same state.
        self.finish_revert(&mut reverting.clone())
    }

    /// Writes what the first walk has found to differ.
    fn finish_revert(&mut self, reverting: &mut Reverting) -> Result<Reverted, Stop> {
        let writes =
            matches!(reverting.found.outcome(), RevertOutcome::Restored | RevertOutcome::Deleted);
        if writes && !reverting.is_dry_run && !reverting.is_writing {
            if reverting.kept.is_none() {
                reverting.walk = reverting.new_walk.clone();
            }
            reverting.header = None;
            reverting.is_writing = true;
            self.revert_cells(reverting)?;
        }
        if reverting.is_writing && !reverting.found.is_changed_later {
            let record = Subkey::ttl_record().key(self.key);
            match reverting.drops_ttl_record {
                true => self.delete_entry(&record, &self.entry(&record)),
                false => self.delete_unused_ttl_records(false)?,
            }
        }
        Ok(literal::Reverted {
            outcome: reverting.found.outcome(),
            has_expired: reverting.found.has_expired,
        }
        .build())
    }

    /// Compares the remaining cells of the walk with their past, and in the second walk writes them.
    fn revert_cells(&mut self, reverting: &mut Reverting) -> Result<(), Stop> {
        loop {
            if reverting.cell.is_none() {
                reverting.cell = match &mut reverting.kept {
                    Some(kept) if reverting.is_writing => kept.cells.pop_front(),
                    _ => self.next_past_cell(&mut reverting.walk)?,
                };
                // The origins in stored documents would be wrong under new dots, so their texts are copied.
                if let Some(past) = reverting.cell.as_mut().filter(|_| self.key.is_document()) {
                    past.shown.values = self.for_client(std::mem::take(&mut past.shown.values))?;
                    reverting.ancestors = Some(Vec::new());
                }
            }
            let Some(past) = &mut reverting.cell else { return Ok(()) };
            reverting.found.has_expired |= past.shown.drop_expired(self.core.now.wall_ms);
            if reverting.is_writing && past.shown.values.len() > 1 && reverting.ancestors.is_none()
            {
                reverting.tracing.begin_once(&past.shown.values);
                reverting.ancestors = Some(match self.trace(&mut reverting.tracing) {
                    Err(Stop::Error(CommandError::History(HistoryError::TooLarge))) => Vec::new(),
                    traced => traced.map(|()| reverting.tracing.take_all())?,
                });
            }
            let ancestors = reverting.ancestors.as_deref().filter(|_| past.shown.values.len() > 1);
            let ancestors = ancestors.unwrap_or_default();
            let values = past.shown.values.iter().chain(ancestors).map(|(_, it)| it.bytes.len());
            let bytes = values.chain(past.shown.content.iter().map(|it| it.0.size())).sum();
            self.step(bytes)?;
            if past.data_type == DataType::String {
                let mut header =
                    Header { plain: self.shown_values()?, records: self.ttl_records()? };
                reverting.drops_ttl_record =
                    header.records.longest() != reverting.walk.header.records.longest();
                // Once the record is gone, each member has the deadline that it carries. The renewal of
                // a counter's base stays, unless the counter is written again.
                if reverting.is_writing && reverting.drops_ttl_record {
                    header.records = TtlRecords::of_renewals(&self.entry(self.key));
                }
                reverting.header = Some(header);
            }
            let cell = self.cell(past.data_type, &past.member)?;
            // A value may have arrived without its version.
            let is_later =
                |meta: &Meta| meta.stamp > reverting.until && meta.writer != self.request.writer;
            let increments =
                cell.subtotals.iter().filter_map(|subtotal| Some(&subtotal.latest.as_ref()?.1));
            let mut metas = cell.values.iter().map(|(_, value)| &value.meta).chain(increments);
            let is_changed_later = past.is_changed_later || metas.any(is_later);
            let header = reverting.header.as_ref().expect("the string comes first");
            let is_stored = cell.is_live();
            let mut present = header.show(cell, self.core.store.retired(), self.now_ms);
            present.values = self.for_client(present.values)?;
            let is_wanted = !past.shown.values.is_empty() || past.shown.content.is_some();
            // A member that only the TTL record keeps alive would come back with the next one.
            let differs =
                !present.is_like(&past.shown) || reverting.is_writing && is_stored && !is_wanted;
            let found = &mut reverting.found;
            found.differs |= differs;
            found.remains |= is_wanted;
            found.is_lease |= past.shown.is_lease() || present.is_lease();
            found.is_changed_later |= is_changed_later;
            if reverting.is_writing && differs && !is_changed_later {
                self.write_past(past, ancestors)?;
            }
            let may_need_write = differs
                || past.data_type == DataType::String
                || is_stored && (!is_wanted || reverting.drops_ttl_record);
            if let Some(kept) = &mut reverting.kept
                && may_need_write
                && !reverting.is_writing
            {
                kept.bytes += bytes;
                kept.cells.push_back(past.clone());
                let config = &self.core.config;
                if kept.cells.len() > config.members_per_transaction
                    || kept.cells.len() > 1 && kept.bytes as u64 > config.frame_values_max
                {
                    return Err(Stop::TooLarge);
                }
            }
            reverting.cell = None;
        }
    }

    /// Replaces all that a cell has by what it had.
    fn write_past(
        &mut self,
        PastCell { data_type, member, shown, .. }: &PastCell,
        ancestors: &[(Dot, Value)],
    ) -> Result<(), Stop> {
        let stored = self.stored_cell(*data_type, member);
        self.reset_subtotals(&stored)?;
        match &shown.content {
            Some((content, deadline)) => {
                let bytes = match data_type {
                    DataType::String => content.clone().into_bytes(),
                    _ => encode_member(content, Precedence::Newest),
                };
                let context = self.context_of(&stored.key, &stored.entry);
                self.write(stored.key, bytes, *deadline, context);
            }
            None if shown.values.is_empty() => self.delete_entry(&stored.key, &stored.entry),
            None => {
                let mut values = shown.values.clone();
                for (dot, value) in values.iter_mut().filter(|_| self.key.is_document()) {
                    let stored =
                        store_again(&value.bytes, self.core.rng.random(), shown.values.len() > 1);
                    value.bytes = stored.map_err(|_| Stop::Unreadable(*dot))?;
                }
                self.write_plain_values(values, ancestors);
            }
        }
        // A counter gets its sum as a value, because two reverts that miss each other would both add it.
        if let Some((_, deadline)) =
            shown.content.as_ref().filter(|_| *data_type == DataType::String)
        {
            let stored = self.stored_cell(*data_type, member);
            let mut cell = self.read_cell(*data_type, &stored)?;
            self.add(&mut cell, (member, &stored), Amount::ZERO, *deadline);
        }
        Ok(())
    }

    /// Replaces the plain values by copies of `values`. The copies have seen the copies of those
    /// `ancestors` that the originals had seen.
    fn write_plain_values(&mut self, mut values: Vec<(Dot, Value)>, ancestors: &[(Dot, Value)]) {
        let mut replaced = self.context_of(self.key, &self.entry(self.key));
        if values.len() > 1 && ancestors.is_empty() {
            let marker = self.delete_covered(self.key.clone(), replaced.clone());
            replaced.insert(marker);
        }
        sort_by_time(&mut values);
        let mut copies: Vec<(Dot, Dot)> = Vec::new();
        for (original, value) in ancestors.iter().chain(&values) {
            let mut context = replaced.clone();
            for (_, copy) in copies.iter().filter(|(dot, _)| value.meta.context.contains(*dot)) {
                context.insert(*copy);
            }
            // The deadline of an ancestor may have passed, and would then move the copy's stamp.
            let is_ancestor = copies.len() < ancestors.len();
            let deadline = value.meta.expires_at().filter(|_| !is_ancestor);
            let (copy, _) = self.write(self.key.clone(), value.bytes.clone(), deadline, context);
            copies.extend(is_ancestor.then_some((*original, copy)));
        }
    }
}
