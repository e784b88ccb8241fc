//! Joins several replicas' answers for one key.
//!
//! Invariant: a value survives unless another answer covers its dot without holding it. The joined
//! context is the union of the answers' contexts, so it is causally closed as they are.

use super::{Delta, Dot, DotSet, Entry, Renewals};
use crate::rules::{Rule, holds};

/// One replica's answer for one key, or several answers joined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seen<V> {
    /// The live values, by ascending dot.
    pub values: Vec<(Dot, V)>,
    /// All known dots. Those that are not in `values` have been replaced.
    pub covered: DotSet,
    /// The context for a client that is shown the values.
    pub context: DotSet,
    /// The renewals that are in effect, or that wait for their values.
    pub renewals: Renewals,
    /// The contiguous bases of the clocks. Unlike `context`, they cover no renewal that the replica
    /// never had.
    pub bases: DotSet,
}

impl<V> Default for Seen<V> {
    /// The answer of an empty replica.
    fn default() -> Self {
        Seen {
            values: Vec::new(),
            covered: DotSet::EMPTY,
            context: DotSet::EMPTY,
            renewals: Renewals::NONE,
            bases: DotSet::EMPTY,
        }
    }
}

impl<V: Clone> Seen<V> {
    /// The answer of a replica with this entry.
    pub fn of(entry: &Entry<V>, clock: &DotSet) -> Self {
        Seen {
            values: entry.values().to_vec(),
            covered: entry.covered(clock),
            context: entry.context(clock),
            renewals: entry.renewals().clone(),
            bases: clock.bases(),
        }
    }

    /// Like [`join`], for answers that are not in a slice.
    pub fn of_all<'a>(answers: impl IntoIterator<Item = &'a Self>) -> Self
    where
        V: 'a,
    {
        let mut answers = answers.into_iter();
        let mut joined = answers.next().cloned().unwrap_or_default();
        answers.for_each(|answer| joined.join(answer));
        joined
    }

    /// The dots of the live values, ascending.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.values.iter().map(|(dot, _)| *dot)
    }

    /// Joins another answer into this one.
    pub fn join(&mut self, other: &Seen<V>) {
        let theirs = |dot: Dot| other.values.binary_search_by_key(&dot, |(dot, _)| *dot).is_ok();
        // A replica that knows a dot and lacks its value has seen the value replaced or deleted.
        let mut values: Vec<(Dot, V)> = self
            .values
            .iter()
            .filter(|(dot, _)| {
                theirs(*dot) || !other.covered.contains(*dot) || !holds(Rule::JoinCovers)
            })
            .cloned()
            .collect();
        let held: Vec<Dot> = self.dots().collect();
        for (dot, value) in &other.values {
            if held.binary_search(dot).is_err() && !self.covered.contains(*dot) {
                values.push((*dot, value.clone()));
            }
        }
        values.sort_by_key(|(dot, _)| *dot);
        self.values = values;
        self.covered.union(&other.covered);
        self.context.union(&other.context);
        self.bases.union(&other.bases);
        self.renewals.join(&other.renewals);
        let Seen { values, covered, renewals, .. } = self;
        let is_live = |dot: Dot| values.binary_search_by_key(&dot, |(dot, _)| *dot).is_ok();
        // A renewal from one answer may belong to a value that the other has seen deleted.
        renewals.prune(is_live, |dot| covered.contains(dot));
    }

    /// The delta that brings a replica up to this answer: all values, with a context that covers
    /// everything they replaced.
    pub fn into_delta(self) -> Delta<V> {
        Delta { values: self.values, context: self.covered, ..Delta::renew(self.renewals) }
    }
}

/// Joins the answers of several replicas. Without answers the result is empty.
pub fn join<V: Clone>(answers: &[Seen<V>]) -> Seen<V> {
    Seen::of_all(answers)
}
