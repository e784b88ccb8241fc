//! Increments, resets, and keeping counters small. `types::subtotal` explains subtotals and floors.
//!
//! Every restart under a new actor ID leaves a subtotal behind. Once such actors are folded in the
//! slot's clock, the next increment makes its own subtotal *inherit* their sum, and a later one
//! deletes them.
//!
//! Both steps need a *stable* clock: one that every replica had on its disk, at a time since which
//! this replica has received all that they had.
//!
//! - The inheritance waits until the stable clock has folded the actors and has the heir's first
//!   dot. A reset is then either known here, or leaves a floor in the heir that voids the
//!   inheritance.
//! - The delete waits until the stable clock has the inheritance. So no replica can ever have the
//!   delete without it.

use ringdove_protocol::causality::{Dot, Entry, Meta, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{
    Amount, Cell, Content, DataType, Decimal, Precedence, Score, Subkey, Subtotal, SubtotalState,
    base_of, encode_member, parse_integer,
};
use ringdove_protocol::wire::{CommandError, CommandResult, Increment, ScoreConditions};

use super::cells::StoredCell;
use super::{Execution, Stop};
use crate::storage::ValuePointer;

/// A stable clock is asked for when a cell has this many subtotals of folded actors.
const FOLDED_SUBTOTALS_MAX: usize = 2;

/// The amount of an increment, if it can be added to `content`. `is_sum` says whether the content
/// includes increments.
fn amount_of(
    by: Increment,
    content: Option<&Content>,
    is_sum: bool,
) -> Result<Amount, CommandError> {
    let text = match content {
        Some(Content::Bytes(text)) => &text[..],
        Some(Content::Score(_)) | None => b"0",
    };
    let (before, step) = match by {
        Increment::Integer(step) => {
            // Concurrent increments can take a sum beyond 64 bits, and it must be able to come
            // back.
            let large_sum = || Decimal::parse(text).filter(|_| is_sum && !text.contains(&b'.'));
            let before = parse_integer(text).map(Decimal::from).or_else(large_sum);
            (before.ok_or(CommandError::NotAnInteger)?, Decimal::from(step))
        }
        Increment::Decimal(step) => (Decimal::parse(text).ok_or(CommandError::NotANumber)?, step),
        Increment::Score(step) => return Ok(Amount::Score(step)),
    };
    before.checked_add(step).map(|_| Amount::Decimal(step)).ok_or(CommandError::Overflow)
}

/// A content after an amount that [`amount_of`] has accepted for it was added.
fn sum_of(content: Option<Content>, amount: Amount) -> Content {
    if let Amount::Score(step) = amount {
        let before = content.and_then(|it| it.score()).unwrap_or_default();
        return Content::Score(Score::or_zero(before.get() + step.get()));
    }
    let before = content.and_then(|it| Decimal::parse(&it.into_bytes())).unwrap_or(0.into());
    Content::Bytes((Amount::Decimal(before) + amount).to_string().into())
}

/// The plain value on top of which a counter's increments count, or 0. If that value is gone, the
/// subtotals still name it.
fn base(cell: &Cell) -> u128 {
    if cell.data_type != DataType::String {
        return 0;
    }
    let newest = cell.values.iter().max_by_key(|(dot, value)| (value.meta.stamp, *dot));
    let named =
        cell.subtotals.iter().filter_map(|subtotal| Some(subtotal.latest.as_ref()?.1.operation));
    newest.map(|(dot, _)| base_of(*dot)).or(named.max()).unwrap_or(0)
}

impl Execution<'_> {
    pub(super) fn increment(
        &mut self,
        data_type: DataType,
        member: &[u8],
        by: Increment,
        conditions: ScoreConditions,
    ) -> Result<CommandResult, Stop> {
        self.check_type(data_type)?;
        self.step(member.len())?;
        let stored = self.stored_cell(data_type, member);
        let mut cell = self.read_cell(data_type, &stored)?;
        let before = cell.content(self.core.store.retired());
        let amount = amount_of(by, before.as_ref(), cell.has_increments())?;
        if let Increment::Score(step) = by {
            let old = before.as_ref().and_then(Content::score);
            let new = Score::new(old.unwrap_or_default().get() + step.get());
            // Redis tests whether the member exists before it adds.
            let is_wanted = if old.is_some() { !conditions.absent } else { !conditions.present };
            if !is_wanted || !conditions.hold(old, new.ok_or(CommandError::UndefinedScore)?) {
                return Ok(CommandResult::Content(None));
            }
        }
        if !cell.has_increments() {
            self.begin_anew()?;
        }
        let deadline = self.deadline_for_write()?;
        // Nothing is concurrent with this write, so the sum replaces the value, and needs no
        // subtotal.
        if self.key.is_serial() {
            let sum = sum_of(before, amount);
            let context = self.context_of(&stored.key, &stored.entry);
            self.write(stored.key, encode_member(&sum, Precedence::Newest), deadline, context);
            return Ok(CommandResult::Content(Some(sum)));
        }
        self.add(&mut cell, (member, &stored), amount, deadline);
        Ok(CommandResult::Content(cell.content(self.core.store.retired())))
    }

    /// Adds to this actor's subtotal in a cell, and updates `cell`.
    pub(super) fn add(
        &mut self,
        cell: &mut Cell,
        (member, stored): (&[u8], &StoredCell),
        amount: Amount,
        deadline: Option<u64>,
    ) {
        let actor = self.next_dot().actor;
        // A floor may still be on its way to a void subtotal, and would swallow what is added to
        // it.
        let may_continue = |subtotal: &Subtotal| {
            subtotal.id.actor == actor
                && (subtotal.latest.is_some() || !holds(Rule::VoidSubtotalEnds))
        };
        let own = cell.subtotals.iter().rposition(may_continue);
        let mut state = own.map_or(SubtotalState::NEW, |at| cell.subtotals[at].state);
        self.delete_inherited(cell, stored);
        if let Some(at) = own {
            self.inherit(cell, cell.subtotals[at].id, &mut state);
        }
        state.total = state.total + amount;
        let (id, key, context) = match own {
            Some(at) => {
                let (key, entry) = &stored.subtotals[at];
                (cell.subtotals[at].id, key.clone(), self.context_of(key, entry))
            }
            None => {
                let id = self.next_dot();
                self.core.slots_with_subtotals.insert(self.token.slot());
                (
                    id,
                    Subkey::member(cell.data_type, member).with_subtotal(id).key(self.key),
                    Default::default(),
                )
            }
        };
        let meta = Meta { operation: base(cell), ..self.meta(deadline, context) };
        let latest = Some(self.write_with(key, Value { meta, bytes: state.encode() }));
        let subtotal = Subtotal { id, latest, state };
        match own {
            Some(at) => cell.subtotals[at] = subtotal,
            None => cell.subtotals.push(subtotal),
        }
    }

    /// Whether a subtotal belongs to one of the first `actors` retired actors.
    fn is_among(&self, subtotal: &Subtotal, actors: u32) -> bool {
        actors > 0
            && self
                .core
                .store
                .retired()
                .place(subtotal.id.actor)
                .is_some_and(|place| place <= actors)
    }

    /// Makes the subtotal `heir`, whose next value is `state`, take over the subtotals of folded
    /// actors.
    fn inherit(&mut self, cell: &Cell, heir: Dot, state: &mut SubtotalState) {
        let (folded, inherited) = (self.clock().closed(), cell.inherited_actors());
        let count = |actors| {
            cell.subtotals
                .iter()
                .filter(|subtotal| {
                    self.is_among(subtotal, actors) && !self.is_among(subtotal, inherited)
                })
                .count()
        };
        let stable =
            self.stable.filter(|stable| stable.contains(heir)).map_or(0, |stable| stable.closed());
        let actors = if holds(Rule::InheritWaits) { stable } else { folded };
        if count(actors) == 0 {
            self.wants_stable |= count(folded) >= FOLDED_SUBTOTALS_MAX;
            return;
        }
        let taken = cell.counted(self.core.store.retired()).map(|(subtotal, inherited)| {
            let own = if self.is_among(subtotal, actors) { subtotal.own() } else { Amount::ZERO };
            own + inherited.unwrap_or(Amount::ZERO)
        });
        state.inherited = taken.fold(Amount::ZERO, |sum, amount| sum + amount);
        state.inherited_actors = actors;
        state.inherited_since = self.next_dot().counter;
    }

    /// Deletes the subtotals that another has taken over, once all replicas know of that. The heir
    /// may be any actor's, because that actor may never increment again.
    fn delete_inherited(&mut self, cell: &Cell, stored: &StoredCell) {
        let heirs = cell
            .subtotals
            .iter()
            .filter(|subtotal| subtotal.latest.is_some() && subtotal.state.inherited_since > 0);
        let is_known = |heir: &&Subtotal| {
            let since = Dot::new(heir.id.actor, heir.state.inherited_since);
            self.stable.is_some_and(|stable| stable.contains(since))
        };
        let actors = |heir: &Subtotal| heir.state.inherited_actors;
        let known = heirs.clone().filter(is_known).map(actors).max().unwrap_or(0);
        let inherited = heirs.map(actors).max().unwrap_or(0);
        for (subtotal, (key, entry)) in cell.subtotals.iter().zip(&stored.subtotals) {
            if self.is_among(subtotal, known) {
                self.delete_entry(key, entry);
            } else {
                self.wants_stable |= self.is_among(subtotal, inherited);
            }
        }
    }

    /// Whether no other replica can add to a subtotal any more: it is this actor's, or its actor is
    /// folded.
    pub(super) fn has_ended(&self, id: Dot) -> bool {
        let is_own = match self.scratch() {
            // Ordinary increments of this node go on while the decision is made.
            Some(_) => self.next_dot().actor == id.actor,
            None => self.core.can_end_subtotals_of(id.actor, self.token.slot()),
        };
        is_own || self.clock().covers_all_of(id.actor)
    }

    /// Removes all that is known of a subtotal, and what the first `voided` retired actors have
    /// counted.
    pub(super) fn reset_subtotal(
        &mut self,
        (key, entry): &(Key, Entry<ValuePointer>),
        subtotal: &Subtotal,
        voided: u32,
    ) {
        let floor = subtotal.floor(voided);
        if self.has_ended(subtotal.id) {
            self.delete_entry(key, entry);
        } else if subtotal.latest.is_some() || floor.voided_actors > subtotal.state.voided_actors {
            self.write(key.clone(), floor.encode(), None, self.context_of(key, entry));
        }
    }

    /// Removes the increments of a cell. Concurrent ones survive.
    pub(super) fn reset_subtotals(&mut self, stored: &StoredCell) -> Result<(), Stop> {
        let mut subtotals = Vec::with_capacity(stored.subtotals.len());
        for (key, entry) in &stored.subtotals {
            // A subtotal that no replica can read would otherwise keep its key from ever being
            // deleted.
            let is_lost = self.core.unreadable.contains_key(key);
            subtotals.push(if is_lost { None } else { Some(self.subtotal_at(key, entry)?) });
        }
        let inherited = subtotals.iter().flatten().map(|subtotal| subtotal.state.inherited_actors);
        let voided = if holds(Rule::FloorVoidsInheritance) {
            inherited.fold(self.clock().closed(), u32::max)
        } else {
            0
        };
        for (stored, subtotal) in stored.subtotals.iter().zip(subtotals) {
            match subtotal {
                Some(subtotal) => self.reset_subtotal(stored, &subtotal, voided),
                None => self.delete_entry(&stored.0, &stored.1),
            }
        }
        Ok(())
    }

    /// Deletes those of these subtotals that are still void, and that no other replica can
    /// continue.
    pub(in crate::shard) fn delete_void_subtotals(&mut self, keys: &[Key]) -> Result<(), Stop> {
        keys.iter().try_for_each(|key| self.await_key(key))?;
        for key in keys {
            let (subkey, entry) =
                (Subkey::of(key).expect("the subkey of a subtotal"), self.entry(key));
            let has_ended =
                subkey.subtotal.is_some_and(|id| self.has_ended(id)) || !holds(Rule::FloorStays);
            if has_ended && !entry.dots().any(|dot| subkey.is_live(dot)) && self.step(0).is_ok() {
                self.delete_entry(key, &entry);
            }
        }
        Ok(())
    }
}
