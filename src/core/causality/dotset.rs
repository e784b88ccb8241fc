//! A set of dots: a replica's clock of one slot, or a context.
//!
//! Invariant: actors ascend; each has at least one counter, and `closed` covers none of them.
//! One set has one encoding, so two equal clocks have equal bytes and equal fingerprints.
//! Not here: which dots may be forgotten. A clock only ever grows.

use std::hash::Hasher;

use siphasher::sip::SipHasher24;

use super::{Actor, Dot, Resolve, RetiredActors, Runs, Unresolved};
use crate::fields::{Malformed, Reader, WriteFields};
use crate::rules::{Rule, holds};

/// A set of dots: each actor's counters, and every dot of the first `closed` actors in the ring's list of retired ones.
///
/// The counters of one actor are a contiguous *base* and a *cloud* above it, see [`Runs`].
#[derive(Debug, Clone, Default)]
pub struct DotSet {
    by_actor: Vec<(Actor, Runs)>,
    closed: u32,
    /// The ring's list, or a prefix that is long enough for `closed`. It serves look-ups and is not part of the
    /// contents. Empty while `closed` is 0, and until a set that was read from bytes is resolved.
    retired: RetiredActors,
}

impl PartialEq for DotSet {
    fn eq(&self, other: &Self) -> bool {
        self.by_actor == other.by_actor && self.closed == other.closed
    }
}

impl Eq for DotSet {}

impl DotSet {
    /// The set with nothing in it.
    pub const EMPTY: DotSet =
        DotSet { by_actor: Vec::new(), closed: 0, retired: RetiredActors::NONE };

    /// The set of one dot.
    pub fn of(dot: Dot) -> Self {
        let mut set = DotSet::default();
        set.insert(dot);
        set
    }

    /// Every dot of a list's first `closed` actors.
    ///
    /// # Panics
    /// If the list is shorter.
    pub fn of_retired(closed: u32, dead: &RetiredActors) -> Self {
        assert!(closed <= dead.count(), "only listed actors are closed");
        let dead = if closed == 0 { RetiredActors::NONE } else { dead.clone() };
        DotSet { by_actor: Vec::new(), closed, retired: dead }
    }

    /// Whether nothing is in it.
    pub fn is_empty(&self) -> bool {
        self.by_actor.is_empty() && self.closed == 0
    }

    /// The actors with their counters, ascending.
    pub fn by_actor(&self) -> impl ExactSizeIterator<Item = (Actor, &Runs)> {
        self.by_actor.iter().map(|(actor, runs)| (*actor, runs))
    }

    /// How many retired actors this set covers completely.
    pub fn closed(&self) -> u32 {
        self.closed
    }

    /// The retired actors that it covers completely.
    #[cfg(test)]
    pub fn closed_actors(&self) -> &[Actor] {
        &self.retired.actors()[..self.closed as usize]
    }

    /// Whether it covers an actor completely, up to any counter.
    pub fn covers_all_of(&self, actor: Actor) -> bool {
        if self.closed == 0 {
            return false;
        }
        assert!(self.closed <= self.retired.count(), "a set is resolved before it is asked");
        self.retired.place(actor).is_some_and(|place| place <= self.closed)
    }

    /// The counters of the wanted actors, with `closed` as it is.
    pub fn about(&self, wanted: impl Fn(Actor) -> bool) -> DotSet {
        let by_actor = self.by_actor.iter().filter(|(actor, _)| wanted(*actor)).cloned().collect();
        DotSet { by_actor, closed: self.closed, retired: self.retired.clone() }
    }

    fn find(&self, actor: Actor) -> Result<usize, usize> {
        self.by_actor.binary_search_by_key(&actor, |row| row.0)
    }

    fn runs(&self, actor: Actor) -> Option<&Runs> {
        self.find(actor).ok().map(|at| &self.by_actor[at].1)
    }

    fn runs_mut(&mut self, actor: Actor) -> &mut Runs {
        let at = self.find(actor).unwrap_or_else(|at| {
            self.by_actor.insert(at, (actor, Runs::default()));
            at
        });
        &mut self.by_actor[at].1
    }

    /// Whether `dot` is in it.
    pub fn contains(&self, dot: Dot) -> bool {
        self.names(dot) || self.covers_all_of(dot.actor)
    }

    /// Whether it names this dot. (It may cover more: every dot of the retired actors that it closes.)
    pub fn names(&self, dot: Dot) -> bool {
        self.runs(dot.actor).is_some_and(|runs| runs.contains(dot.counter))
    }

    /// The counter of `actor` up to which all are in it. 0 when the first is missing.
    pub fn base(&self, actor: Actor) -> u64 {
        self.runs(actor).map_or(0, Runs::base)
    }

    /// The highest counter of `actor` in it, or 0.
    pub fn highest(&self, actor: Actor) -> u64 {
        self.runs(actor).map_or(0, Runs::highest)
    }

    /// Adds one dot.
    pub fn insert(&mut self, dot: Dot) {
        if !self.covers_all_of(dot.actor) {
            self.runs_mut(dot.actor).insert(dot.counter);
        }
    }

    /// Adds everything that is in `other`.
    pub fn union(&mut self, other: &DotSet) {
        if other.closed > self.closed {
            (self.closed, self.retired) = (other.closed, other.retired.clone());
            let mut by_actor = std::mem::take(&mut self.by_actor);
            by_actor.retain(|(actor, _)| !self.covers_all_of(*actor));
            self.by_actor = by_actor;
        }
        for (actor, runs) in other.by_actor() {
            if !self.covers_all_of(actor) {
                self.runs_mut(actor).union(runs);
            }
        }
    }

    /// The intersection: the low-water mark of two sets.
    pub fn meet(&self, other: &DotSet) -> DotSet {
        let (less, more) = if self.closed < other.closed { (self, other) } else { (other, self) };
        let mut both = DotSet::EMPTY;
        (both.closed, both.retired) = (less.closed, less.retired.clone());
        // An actor that `more` covers has some dots in `less`, or is covered there too.
        both.by_actor.extend(less.by_actor().filter_map(|(actor, runs)| {
            let theirs = match more.runs(actor) {
                Some(theirs) => runs.meet(theirs),
                None if more.covers_all_of(actor) => runs.clone(),
                None => return None,
            };
            (!theirs.is_empty()).then_some((actor, theirs))
        }));
        both
    }

    /// The dots that it names and `other` does not.
    pub fn minus(&self, other: &DotSet) -> DotSet {
        let left = self.by_actor().map(|(actor, runs)| {
            let named = other.runs(actor).into_iter().flat_map(Runs::iter);
            let left = named.fold(runs.clone(), |runs, (first, last)| {
                let mut left = runs.meet(&Runs::up_to(first - 1));
                left.union(&runs.above(last));
                left
            });
            (actor, left)
        });
        DotSet { by_actor: left.filter(|(_, runs)| !runs.is_empty()).collect(), ..DotSet::EMPTY }
    }

    /// The contiguous bases: the part of a clock that a causally closed context may take.
    pub fn bases(&self) -> DotSet {
        let bases = self.by_actor().filter(|(_, runs)| runs.base() > 0);
        DotSet {
            by_actor: bases.map(|(actor, runs)| (actor, Runs::up_to(runs.base()))).collect(),
            closed: self.closed,
            retired: self.retired.clone(),
        }
    }

    /// This residual context without the dots up to `clock`'s contiguous base. A dot in the clock's *cloud* must stay:
    /// dots below it are still missing, and they may name the very values that this context covers.
    pub fn stripped_by(&self, clock: &DotSet) -> DotSet {
        let open = self.by_actor().filter(|(actor, _)| !clock.covers_all_of(*actor));
        let left = open.map(|(actor, runs)| {
            let left = if holds(Rule::Contiguous) {
                runs.above(clock.base(actor))
            } else {
                runs.above(clock.highest(actor))
            };
            (actor, left)
        });
        let by_actor = left.filter(|(_, runs)| !runs.is_empty()).collect();
        if self.closed > clock.closed {
            DotSet { by_actor, closed: self.closed, retired: self.retired.clone() }
        } else {
            DotSet { by_actor, ..DotSet::EMPTY }
        }
    }

    /// Whether everything in it is in `other` too.
    pub fn is_within(&self, other: &DotSet) -> bool {
        let within = |(actor, runs): (Actor, &Runs)| match other.runs(actor) {
            Some(theirs) => runs.is_within(theirs),
            None => other.covers_all_of(actor),
        };
        self.closed <= other.closed && self.by_actor().all(within)
    }

    /// Whether the other set has a dot that this one lacks although it has a later one of the same actor. An actor's writes
    /// travel in their order, so that one is not under way: it was missed.
    pub fn has_gap_in(&self, other: &DotSet) -> bool {
        self.by_actor().any(|(actor, runs)| {
            runs.base() < runs.highest() && other.contains(Dot::new(actor, runs.base() + 1))
        })
    }

    /// A 64-bit fingerprint of the set. Equal sets have equal fingerprints on every machine.
    pub fn fingerprint(&self) -> u64 {
        let mut bytes = Vec::with_capacity(128);
        self.encode(&mut bytes);
        let mut hasher = SipHasher24::new();
        hasher.write(&bytes);
        hasher.finish()
    }

    /// Appends the encoding:
    ///
    /// | field | form | what |
    /// |---|---|---|
    /// | closed | varint | how many of the ring's retired actors are covered |
    /// | rows | varint | how many actors follow |
    /// | per row: actor | u64 | ascending |
    /// | per row: counters | [`Runs::encode`] | at least one run |
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(u64::from(self.closed));
        out.put_varint(self.by_actor.len() as u64);
        for (actor, runs) in self.by_actor() {
            out.put_u64_le(actor.bits());
            runs.encode(out);
        }
    }

    /// Reads the output of [`DotSet::encode`], and refuses all other bytes. A set that covers retired actors must be
    /// resolved before it is used: see [`Resolve`].
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let closed = u32::try_from(reader.varint()?)
            .map_err(|_| Malformed("more closed actors than there can be"))?;
        let count = reader.count(11)?;
        let mut by_actor: Vec<(Actor, Runs)> = Vec::with_capacity(count);
        for _ in 0..count {
            let actor = Actor::from_bits(reader.u64_le()?);
            let runs = Runs::decode(reader)?;
            if runs.is_empty() {
                return Err(Malformed("an actor without a counter"));
            }
            if by_actor.last().is_some_and(|(before, _)| *before >= actor) {
                return Err(Malformed("actors out of order"));
            }
            by_actor.push((actor, runs));
        }
        Ok(DotSet::unresolved(by_actor, closed))
    }

    /// A set that was read. It must be resolved before it is asked for dots that it does not name.
    pub(super) fn unresolved(by_actor: Vec<(Actor, Runs)>, closed: u32) -> Self {
        DotSet { by_actor, closed, retired: RetiredActors::NONE }
    }
}

impl Resolve for DotSet {
    fn resolve(&mut self, dead: &RetiredActors) -> Result<(), Unresolved> {
        if self.closed == 0 {
            return Ok(());
        }
        if self.closed > dead.count() {
            return Err(Unresolved::Ahead(self.closed));
        }
        self.retired = dead.clone();
        match self.by_actor.iter().find(|(actor, _)| self.covers_all_of(*actor)) {
            Some((actor, _)) => Err(Unresolved::Twice(*actor)),
            None => Ok(()),
        }
    }
}

impl FromIterator<Dot> for DotSet {
    fn from_iter<I: IntoIterator<Item = Dot>>(dots: I) -> Self {
        let mut set = DotSet::default();
        dots.into_iter().for_each(|dot| set.insert(dot));
        set
    }
}
