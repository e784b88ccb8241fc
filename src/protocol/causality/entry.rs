//! The state of one key at one replica, and the deltas that change it.
//!
//! Invariant: the dot of every applied value is in the slot's clock. A value is dropped only when a
//! context covers its dot. It never comes back, because the clock or the residual context goes on
//! covering that dot. An entry without values, renewals and residual context need not be stored:
//! the clock serves as its tombstone. Not here: storing entries and clocks (`storage`), and minting
//! dots (`shard`).

use super::{Actor, Dot, DotSet, Renewals, Resolve, RetiredActors, Unresolved};
use crate::rules::{Rule, holds};

/// A key's live values by dot, their renewals, and its *residual context*: the dots that writers of
/// the key had seen, and that the contiguous base of the slot's clock does not cover yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry<V> {
    values: Vec<(Dot, V)>,
    renewals: Renewals,
    residual: DotSet,
}

/// A change as it is sent between nodes: a put, a delete, renewals, or a whole joined entry.
/// Applying it twice, late or out of order gives the same result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delta<V> {
    /// The new values: one for a put, none for a delete, any number for a joined entry.
    pub values: Vec<(Dot, V)>,
    /// The dot of the delete, if the delta is one.
    pub deleted: Option<Dot>,
    /// The dots of older writes of the key that this delta superseded before its receiver had them.
    /// No other delta carries these dots.
    pub replaced: Vec<Dot>,
    /// The new renewals. Each has a context of its own.
    pub renewals: Renewals,
    /// The dots that the writer had seen. For a joined entry, all dots that its sender covers.
    pub context: DotSet,
}

impl<V> Delta<V> {
    /// A put of one value by a writer that saw `context`.
    pub fn put(dot: Dot, value: V, context: DotSet) -> Self {
        Delta { values: vec![(dot, value)], context, ..Delta::renew(Renewals::NONE) }
    }

    /// A delete by a writer that saw `context`.
    pub fn delete(dot: Dot, context: DotSet) -> Self {
        Delta { deleted: Some(dot), context, ..Delta::renew(Renewals::NONE) }
    }

    /// Renewals of values. The delta's own context is empty, because it replaces no value.
    pub fn renew(renewals: Renewals) -> Self {
        let (values, replaced) = (Vec::new(), Vec::new());
        Delta { values, deleted: None, replaced, renewals, context: DotSet::EMPTY }
    }

    /// The delta's own dots: those of its values, its delete and its renewals.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.values.iter().map(|(dot, _)| *dot).chain(self.deleted).chain(self.renewals.dots())
    }

    /// The dots that the delta adds to the clock without a value.
    pub fn emptied(&self) -> impl Iterator<Item = Dot> + '_ {
        self.deleted.into_iter().chain(self.replaced.iter().copied())
    }

    /// Converts every value of the delta with `turn`.
    pub fn map<W>(self, mut turn: impl FnMut(Dot, V) -> W) -> Delta<W> {
        let Delta { values, deleted, replaced, renewals, context } = self;
        let values = values.into_iter().map(|(dot, value)| (dot, turn(dot, value))).collect();
        Delta { values, deleted, replaced, renewals, context }
    }
}

/// The effects of a delta.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Applied {
    /// Dots that the clock did not have before.
    pub dots: Vec<Dot>,
    /// Dots of values that are live now and were not before.
    pub added: Vec<Dot>,
    /// Dots of values that were live and were replaced.
    pub dropped: Vec<Dot>,
    /// Whether the residual context has changed.
    pub residual_changed: bool,
    /// Whether a renewal was added or dropped.
    pub renewals_changed: bool,
}

impl Applied {
    /// Whether anything changed and must be made durable.
    pub fn changed(&self) -> bool {
        !self.dots.is_empty()
            || !self.added.is_empty()
            || !self.dropped.is_empty()
            || self.residual_changed
            || self.renewals_changed
    }
}

impl<V> Default for Entry<V> {
    fn default() -> Self {
        Entry { values: Vec::new(), renewals: Renewals::NONE, residual: DotSet::EMPTY }
    }
}

impl<V: Resolve> Resolve for Entry<V> {
    fn resolve(&mut self, retired: &RetiredActors) -> Result<(), Unresolved> {
        self.residual.resolve(retired)?;
        self.renewals.resolve(retired)?;
        self.values.iter_mut().try_for_each(|(_, value)| value.resolve(retired))
    }
}

impl<V: Resolve> Resolve for Delta<V> {
    fn resolve(&mut self, retired: &RetiredActors) -> Result<(), Unresolved> {
        self.context.resolve(retired)?;
        self.renewals.resolve(retired)?;
        self.values.iter_mut().try_for_each(|(_, value)| value.resolve(retired))
    }
}

impl<V> Entry<V> {
    /// An entry as it was stored: values by ascending dot, and its residual context.
    pub fn from_parts(mut values: Vec<(Dot, V)>, residual: DotSet) -> Self {
        values.sort_by_key(|(dot, _)| *dot);
        Entry { values, renewals: Renewals::NONE, residual }
    }

    /// Returns the entry with the renewals that were stored with it.
    #[must_use]
    pub fn with_renewals(self, renewals: Renewals) -> Self {
        Entry { renewals, ..self }
    }

    /// The renewals of the entry's values, and of values that have not arrived yet.
    pub fn renewals(&self) -> &Renewals {
        &self.renewals
    }

    /// Whether the entry has a renewal whose value has not arrived yet.
    pub fn awaits_value(&self) -> bool {
        self.awaited().next().is_some()
    }

    /// The dots of the values that renewals wait for.
    pub fn awaited(&self) -> impl Iterator<Item = Dot> + '_ {
        let renewed = self.renewals.all().iter().map(|(_, renewal)| renewal.value);
        renewed.filter(|dot| self.value(*dot).is_none())
    }

    /// The live values, by ascending dot.
    pub fn values(&self) -> &[(Dot, V)] {
        &self.values
    }

    /// The dots of the live values, ascending.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.values.iter().map(|(dot, _)| *dot)
    }

    /// The value named by `dot`, if it is live.
    pub fn value(&self, dot: Dot) -> Option<&V> {
        self.values.binary_search_by_key(&dot, |(dot, _)| *dot).ok().map(|at| &self.values[at].1)
    }

    /// The residual context: dots from the contexts applied to this key that the clock's contiguous
    /// base does not reach yet.
    pub fn residual(&self) -> &DotSet {
        &self.residual
    }

    /// Whether there is nothing left to keep.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty() && self.residual.is_empty() && self.renewals.is_empty()
    }

    /// Converts every value of the entry with `turn`.
    pub fn map<W>(self, mut turn: impl FnMut(Dot, V) -> W) -> Entry<W> {
        let values = self.values.into_iter().map(|(dot, value)| (dot, turn(dot, value)));
        Entry { values: values.collect(), renewals: self.renewals, residual: self.residual }
    }

    /// Joins a delta into this entry and its slot's clock.
    ///
    /// The entry and the clock must be made durable together. A clock with the dot of a value that
    /// was never stored here would make peers drop that value as deleted.
    pub fn apply(&mut self, clock: &mut DotSet, delta: Delta<V>) -> Applied {
        let mut applied = Applied::default();
        // The context of a joined entry covers the entry's own values, and these stay.
        let brought = |dot: Dot| delta.values.iter().any(|(other, _)| *other == dot);
        self.values.retain(|(dot, _)| {
            let drop = delta.context.contains(*dot) && !brought(*dot);
            if drop {
                applied.dropped.push(*dot);
            }
            !drop
        });
        let emptied: Vec<Dot> = delta.emptied().collect();
        let brings = delta.values.iter().map(|(dot, _)| *dot).chain(emptied.iter().copied());
        applied
            .dots
            .extend(brings.chain(delta.renewals.dots()).filter(|dot| !clock.contains(*dot)));
        for (dot, value) in delta.values {
            // A covered value is either here already, or was replaced. In the second case this
            // delta is late, and must not revive it.
            let covered = clock.contains(dot) || self.residual.contains(dot);
            if !covered || (!holds(Rule::CoveredStaysGone) && self.value(dot).is_none()) {
                applied.added.push(dot);
                let at = self.values.partition_point(|(other, _)| *other < dot);
                self.values.insert(at, (dot, value));
            }
            // The dot is recorded either way, or the clock would keep a gap.
            clock.insert(dot);
        }
        emptied.into_iter().chain(delta.renewals.dots()).for_each(|dot| clock.insert(dot));
        let before = std::mem::take(&mut self.residual);
        let mut residual = before.clone();
        // The context may cover values that have not arrived yet. It is kept until the clock has
        // their dots, so that they are dropped on arrival.
        if holds(Rule::KeepResidual) {
            residual.union(&delta.context);
        }
        self.residual = residual.stripped_by(clock);
        applied.residual_changed = self.residual != before;
        if !self.renewals.is_empty() || !delta.renewals.is_empty() {
            let before: Vec<Dot> = self.renewals.dots().collect();
            if !holds(Rule::ContextsApart) {
                self.renewals = self.renewals.only(|dot| !delta.context.contains(dot));
            }
            self.renewals.join(&delta.renewals);
            // Pruning comes last, because it depends on which values are live after this delta.
            self.prune_renewals(clock);
            applied.renewals_changed = !self.renewals.dots().eq(before);
        }
        applied
    }

    /// Drops the renewals that have ended. Returns whether there were any.
    fn prune_renewals(&mut self, clock: &DotSet) -> bool {
        let Entry { values, renewals, residual } = self;
        let is_live = |dot: Dot| values.binary_search_by_key(&dot, |(dot, _)| *dot).is_ok();
        renewals.prune(is_live, |dot| clock.contains(dot) || residual.contains(dot))
    }

    /// Drops what the clock now covers: a part of the residual context, and renewals that wait for
    /// a value which will never come. Returns whether that changed anything.
    pub fn strip(&mut self, clock: &DotSet) -> bool {
        let pruned = self.prune_renewals(clock);
        if self.residual.is_empty() {
            return pruned;
        }
        let left = self.residual.stripped_by(clock);
        let changed = left != self.residual;
        self.residual = left;
        changed || pruned
    }

    /// Drops an actor's dots from the residual context. That is safe only for an actor that never
    /// writes a value to this key.
    #[inline]
    pub fn forget_actor(&mut self, actor: Actor) {
        if !self.residual.is_empty() && self.residual.highest(actor) > 0 {
            self.residual = self.residual.about(|other| other != actor);
        }
    }

    /// Adds dots to the residual context, and replaces no value.
    pub fn extend_residual(&mut self, context: &DotSet) {
        self.residual.union(context);
    }

    /// A copy of as much of the slot's clock as [`Entry::apply`] needs for this delta.
    pub fn clock_for<W>(&self, clock: &DotSet, delta: &Delta<W>) -> DotSet {
        clock.around(|| {
            let renewals = self.renewals.all().iter().chain(delta.renewals.all());
            delta
                .dots()
                .chain(delta.emptied())
                .chain(renewals.flat_map(|(dot, it)| [*dot, it.value]))
        })
    }

    /// The context for a client that is shown all values of this entry. It is causally closed: with
    /// each dot it covers everything that the dot's writer had seen.
    pub fn context(&self, clock: &DotSet) -> DotSet {
        // The clock's cloud is left out: a dot above a gap may have seen writes that never arrived
        // here, so the context would not be closed.
        let mut context = clock.bases();
        if holds(Rule::ClosedContext) {
            context.union(&self.residual);
        }
        for dot in self.dots() {
            context.insert(dot);
        }
        context
    }

    /// The least context that a put returns: the one that it was sent, and its own dot. It must not
    /// cover a value that its holder was not shown.
    pub fn context_after_put(&self, clock: &DotSet, sent: &DotSet, dot: Dot) -> DotSet {
        let mut context = if holds(Rule::PutContext) { sent.clone() } else { self.context(clock) };
        context.insert(dot);
        context
    }

    /// All dots that this replica knows for the key, live or replaced.
    pub fn covered(&self, clock: &DotSet) -> DotSet {
        let mut covered = clock.clone();
        covered.union(&self.residual);
        covered
    }
}
