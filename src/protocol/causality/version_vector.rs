//! Version vectors, as sets of dots: a replica's clock of one slot, or a causal context.
//!
//! Invariant: the actors ascend, each has at least one counter, and `closed` covers none of them.
//! So a set has exactly one encoding, and equal clocks have equal fingerprints. Not here: which
//! dots may be forgotten. A clock only ever grows.

use std::hash::Hasher;

use siphasher::sip::SipHasher24;

use super::{Actor, CounterRanges, Dot, Resolve, RetiredActors, Unresolved};
use crate::fields::{Malformed, Reader, WriteFields};
use crate::rules::{Rule, holds};

/// A set of dots: a version vector that may have gaps.
///
/// For each actor it holds a contiguous *base* of counters and a *cloud* of counters above a gap
/// (see [`CounterRanges`]). It also covers every dot of the first `closed` actors in the ring's
/// list of retired actors, without naming those dots.
#[derive(Debug, Clone, Default)]
pub struct DotSet {
    by_actor: Vec<(Actor, CounterRanges)>,
    closed: u32,
    /// The ring's list of retired actors, or a prefix of at least `closed` actors. It serves
    /// look-ups, and takes no part in equality. Empty while `closed` is 0, and until a decoded set
    /// is resolved.
    retired: RetiredActors,
}

impl PartialEq for DotSet {
    fn eq(&self, other: &Self) -> bool {
        self.by_actor == other.by_actor && self.closed == other.closed
    }
}

impl Eq for DotSet {}

impl DotSet {
    /// The empty set.
    pub const EMPTY: DotSet =
        DotSet { by_actor: Vec::new(), closed: 0, retired: RetiredActors::NONE };

    /// The set of one dot.
    pub fn of(dot: Dot) -> Self {
        let mut set = DotSet::default();
        set.insert(dot);
        set
    }

    /// The set of the dots of one actor up to `last`.
    pub fn up_to(last: Dot) -> Self {
        let by_actor = (last.counter > 0).then(|| (last.actor, CounterRanges::up_to(last.counter)));
        DotSet { by_actor: by_actor.into_iter().collect(), ..DotSet::EMPTY }
    }

    /// The set of every dot of the first `closed` retired actors.
    ///
    /// # Panics
    /// If fewer than `closed` actors are retired.
    pub fn of_retired(closed: u32, retired: &RetiredActors) -> Self {
        assert!(closed <= retired.count(), "only listed actors are closed");
        let retired = if closed == 0 { RetiredActors::NONE } else { retired.clone() };
        DotSet { by_actor: Vec::new(), closed, retired }
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.by_actor.is_empty() && self.closed == 0
    }

    /// The actors with their counters, ascending.
    pub fn by_actor(&self) -> impl ExactSizeIterator<Item = (Actor, &CounterRanges)> {
        self.by_actor.iter().map(|(actor, ranges)| (*actor, ranges))
    }

    /// How many retired actors this set covers completely.
    pub fn closed(&self) -> u32 {
        self.closed
    }

    /// The retired actors that this set covers completely.
    #[doc(hidden)]
    pub fn closed_actors(&self) -> &[Actor] {
        &self.retired.actors()[..self.closed as usize]
    }

    /// Whether `closed` covers the actor, and with it every counter.
    pub fn covers_all_of(&self, actor: Actor) -> bool {
        if self.closed == 0 {
            return false;
        }
        assert!(self.closed <= self.retired.count(), "a set is resolved before it is asked");
        self.retired.place(actor).is_some_and(|place| place <= self.closed)
    }

    /// The subset with the counters of the wanted actors. `closed` is kept.
    pub fn about(&self, wanted: impl Fn(Actor) -> bool) -> DotSet {
        let by_actor = self.by_actor.iter().filter(|(actor, _)| wanted(*actor)).cloned().collect();
        DotSet { by_actor, closed: self.closed, retired: self.retired.clone() }
    }

    /// The named dots that sort no later than `last`. `closed` is dropped.
    pub fn named_up_to(&self, last: Dot) -> DotSet {
        let part =
            self.by_actor().filter(|(actor, _)| *actor <= last.actor).map(|(actor, ranges)| {
                let end = if actor == last.actor { last.counter } else { ranges.highest() };
                (actor, ranges.meet(&CounterRanges::up_to(end)))
            });
        DotSet {
            by_actor: part.filter(|(_, ranges)| !ranges.is_empty()).collect(),
            ..DotSet::EMPTY
        }
    }

    fn find(&self, actor: Actor) -> Result<usize, usize> {
        self.by_actor.binary_search_by_key(&actor, |pair| pair.0)
    }

    fn ranges(&self, actor: Actor) -> Option<&CounterRanges> {
        self.find(actor).ok().map(|at| &self.by_actor[at].1)
    }

    #[inline]
    fn ranges_mut(&mut self, actor: Actor) -> &mut CounterRanges {
        let at = self.find(actor).unwrap_or_else(|at| {
            self.by_actor.insert(at, (actor, CounterRanges::default()));
            at
        });
        &mut self.by_actor[at].1
    }

    /// Whether the set names `dot`, or covers it through `closed`.
    pub fn contains(&self, dot: Dot) -> bool {
        self.names(dot) || self.covers_all_of(dot.actor)
    }

    /// Whether the set names `dot` explicitly. Unlike [`DotSet::contains`], this ignores `closed`.
    pub fn names(&self, dot: Dot) -> bool {
        self.ranges(dot.actor).is_some_and(|ranges| ranges.contains(dot.counter))
    }

    /// The contiguous base of `actor`: the set names all counters up to it. 0 if it lacks the
    /// first.
    pub fn base(&self, actor: Actor) -> u64 {
        self.ranges(actor).map_or(0, CounterRanges::base)
    }

    /// The highest counter of `actor` that the set names, or 0.
    pub fn highest(&self, actor: Actor) -> u64 {
        self.ranges(actor).map_or(0, CounterRanges::highest)
    }

    /// Adds one dot.
    pub fn insert(&mut self, dot: Dot) {
        if !self.covers_all_of(dot.actor) {
            self.ranges_mut(dot.actor).insert(dot.counter);
        }
    }

    /// Adds everything that is in `other`.
    pub fn union(&mut self, other: &DotSet) {
        if other.closed > self.closed {
            (self.closed, self.retired) = (other.closed, other.retired.clone());
            // An actor is either covered or named, never both, so that the encoding stays unique.
            let mut by_actor = std::mem::take(&mut self.by_actor);
            by_actor.retain(|(actor, _)| !self.covers_all_of(*actor));
            self.by_actor = by_actor;
        }
        for (actor, ranges) in other.by_actor() {
            if !self.covers_all_of(actor) {
                self.ranges_mut(actor).union(ranges);
            }
        }
    }

    /// The intersection of two sets. Of two clocks, it is their low-water mark.
    pub fn meet(&self, other: &DotSet) -> DotSet {
        let (less, more) = if self.closed < other.closed { (self, other) } else { (other, self) };
        let mut both = DotSet::EMPTY;
        (both.closed, both.retired) = (less.closed, less.retired.clone());
        // The actors that `less` does not name are either absent from it, or closed in both sets.
        both.by_actor.extend(less.by_actor().filter_map(|(actor, ranges)| {
            let theirs = match more.ranges(actor) {
                Some(theirs) => ranges.meet(theirs),
                None if more.covers_all_of(actor) => ranges.clone(),
                None => return None,
            };
            (!theirs.is_empty()).then_some((actor, theirs))
        }));
        both
    }

    /// The dots that this set names and `other` does not name. `closed` is ignored in both.
    pub fn minus(&self, other: &DotSet) -> DotSet {
        let left = self.by_actor().map(|(actor, ranges)| {
            let named = other.ranges(actor).into_iter().flat_map(CounterRanges::iter);
            let left = named.fold(ranges.clone(), |ranges, (first, last)| {
                let mut left = ranges.meet(&CounterRanges::up_to(first - 1));
                left.union(&ranges.above(last));
                left
            });
            (actor, left)
        });
        DotSet {
            by_actor: left.filter(|(_, ranges)| !ranges.is_empty()).collect(),
            ..DotSet::EMPTY
        }
    }

    /// The contiguous bases without the clouds: the part of a clock that a causally closed context
    /// may include.
    pub fn bases(&self) -> DotSet {
        let bases = self.by_actor().filter(|(_, ranges)| ranges.base() > 0);
        DotSet {
            by_actor: bases
                .map(|(actor, ranges)| (actor, CounterRanges::up_to(ranges.base())))
                .collect(),
            closed: self.closed,
            retired: self.retired.clone(),
        }
    }

    /// A subset that stays small however many gaps this set has. It agrees with the set about these
    /// dots, and about the contiguous bases, also after some of the dots have been added to both.
    pub fn around<I: Iterator<Item = Dot>>(&self, dots: impl Fn() -> I) -> DotSet {
        let near = self.by_actor().map(|(actor, ranges)| match ranges.has_gap() {
            true => (
                actor,
                ranges.around(dots().filter(|dot| dot.actor == actor).map(|dot| dot.counter)),
            ),
            false => (actor, ranges.clone()),
        });
        DotSet { by_actor: near.collect(), closed: self.closed, retired: self.retired.clone() }
    }

    /// This residual context without the dots up to `clock`'s contiguous base. A dot in the clock's
    /// *cloud* must stay: dots below it are still missing, and they may name the very values that
    /// this context covers.
    pub fn stripped_by(&self, clock: &DotSet) -> DotSet {
        let open = self.by_actor().filter(|(actor, _)| !clock.covers_all_of(*actor));
        let left = open.map(|(actor, ranges)| {
            let left = if holds(Rule::Contiguous) {
                ranges.above(clock.base(actor))
            } else {
                ranges.above(clock.highest(actor))
            };
            (actor, left)
        });
        let by_actor = left.filter(|(_, ranges)| !ranges.is_empty()).collect();
        // The clock has folded fewer actors, so the context must go on covering the others.
        if self.closed > clock.closed {
            DotSet { by_actor, closed: self.closed, retired: self.retired.clone() }
        } else {
            DotSet { by_actor, ..DotSet::EMPTY }
        }
    }

    /// Whether this set is a subset of `other`.
    pub fn is_within(&self, other: &DotSet) -> bool {
        let within = |(actor, ranges): (Actor, &CounterRanges)| match other.ranges(actor) {
            Some(theirs) => ranges.is_within(theirs),
            None => other.covers_all_of(actor),
        };
        self.closed <= other.closed && self.by_actor().all(within)
    }

    /// Whether the contiguous bases of `clock` cover this set.
    pub fn is_below(&self, clock: &DotSet) -> bool {
        self.closed <= clock.closed
            && self.by_actor().all(|(actor, ranges)| ranges.highest() <= clock.base(actor))
    }

    /// Whether `other` has the dot at the start of a gap in this set. An actor's writes are sent in
    /// order, so a dot that a later one has overtaken is not in flight: it was missed.
    pub fn has_gap_in(&self, other: &DotSet) -> bool {
        self.by_actor().any(|(actor, ranges)| {
            ranges.base() < ranges.highest() && other.contains(Dot::new(actor, ranges.base() + 1))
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
    /// | count | varint | how many actors follow |
    /// | per actor: ID | u64 | ascending |
    /// | per actor: counters | [`CounterRanges::encode`] | at least one range |
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(u64::from(self.closed));
        out.put_varint(self.by_actor.len() as u64);
        for (actor, ranges) in self.by_actor() {
            out.put_u64_le(actor.bits());
            ranges.encode(out);
        }
    }

    /// Reads the output of [`DotSet::encode`], and refuses all other bytes. A set that covers
    /// retired actors must be resolved before it is used: see [`Resolve`].
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let closed = u32::try_from(reader.varint()?)
            .map_err(|_| Malformed("more closed actors than there can be"))?;
        // An actor takes at least 11 bytes: its ID, the number of ranges, and one range.
        let count = reader.count(11)?;
        let mut by_actor: Vec<(Actor, CounterRanges)> = Vec::with_capacity(count);
        for _ in 0..count {
            let actor = Actor::from_bits(reader.u64_le()?);
            let ranges = CounterRanges::decode(reader)?;
            if ranges.is_empty() {
                return Err(Malformed("an actor without a counter"));
            }
            if by_actor.last().is_some_and(|(before, _)| *before >= actor) {
                return Err(Malformed("actors out of order"));
            }
            by_actor.push((actor, ranges));
        }
        Ok(DotSet::unresolved(by_actor, closed))
    }

    /// A decoded set. It must be resolved before it is asked about dots that it does not name.
    pub(super) fn unresolved(by_actor: Vec<(Actor, CounterRanges)>, closed: u32) -> Self {
        DotSet { by_actor, closed, retired: RetiredActors::NONE }
    }
}

impl Resolve for DotSet {
    fn resolve(&mut self, retired: &RetiredActors) -> Result<(), Unresolved> {
        if self.closed == 0 {
            return Ok(());
        }
        if self.closed > retired.count() {
            return Err(Unresolved::Ahead(self.closed));
        }
        self.retired = retired.clone();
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
