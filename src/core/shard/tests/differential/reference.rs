//! A small, slow reference model of one slot. The shard must agree with it.
//!
//! It is written from the rules of causality, not from the code that it checks. A set of dots names
//! each dot, and entries and logs are plain maps. It shares no code with `causality`, so a mistake
//! would have to be made twice to go unnoticed.
//!
//! Like the store, it does three things that causality does not require: it sends pages instead of
//! one answer, the keys of a page may share a residual context, and a raised low-water mark trims
//! the delete log.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ringdove_protocol::key::Key;

/// The name of one write: the actor's bits, and its counter, from 1.
pub(super) type Dot = (u64, u64);

/// A set of single dots, and of retired actors all of whose dots are in the set.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Dots {
    pub(super) named: BTreeSet<Dot>,
    /// Always a prefix of the ring's list of retired actors, so of two such sets one contains the
    /// other.
    pub(super) closed: BTreeSet<u64>,
}

impl Dots {
    pub(super) fn of(named: impl IntoIterator<Item = Dot>) -> Self {
        Dots { named: named.into_iter().collect(), closed: BTreeSet::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.named.is_empty() && self.closed.is_empty()
    }

    pub(super) fn has(&self, dot: Dot) -> bool {
        self.named.contains(&dot) || self.closed.contains(&dot.0)
    }

    pub(super) fn add(&mut self, dot: Dot) {
        if !self.has(dot) {
            self.named.insert(dot);
        }
    }

    /// Makes the set cover all dots of these actors, instead of naming single ones.
    pub(super) fn close(&mut self, actors: &BTreeSet<u64>) {
        self.closed.extend(actors);
        self.named.retain(|(actor, _)| !self.closed.contains(actor));
    }

    pub(super) fn join(&mut self, other: &Dots) {
        self.named.extend(&other.named);
        self.close(&other.closed);
    }

    pub(super) fn within(&self, other: &Dots) -> bool {
        self.closed.is_subset(&other.closed) && self.named.iter().all(|dot| other.has(*dot))
    }

    pub(super) fn meet(&self, other: &Dots) -> Dots {
        let closed: BTreeSet<u64> = self.closed.intersection(&other.closed).copied().collect();
        let all = self.named.union(&other.named).copied();
        let both = all.filter(|dot| self.has(*dot) && other.has(*dot));
        Dots { named: both.filter(|(actor, _)| !closed.contains(actor)).collect(), closed }
    }

    /// The part of the set that is about these actors.
    pub(super) fn about(&self, actors: &BTreeSet<u64>) -> Dots {
        let named = self.named.iter().copied().filter(|(actor, _)| actors.contains(actor));
        Dots { named: named.collect(), closed: self.closed.clone() }
    }

    /// Whether a dot of these actors is named.
    pub(super) fn names(&self, actors: &BTreeSet<u64>) -> bool {
        self.named.iter().any(|(actor, _)| actors.contains(actor))
    }

    /// Each actor's contiguous base: the counter up to which the set has all its dots.
    fn bases(&self) -> BTreeMap<u64, u64> {
        let mut bases = BTreeMap::new();
        for (actor, n) in &self.named {
            let base = bases.entry(*actor).or_insert(0);
            if *n == *base + 1 {
                *base = *n;
            }
        }
        bases
    }

    /// The dots up to the bases.
    fn contiguous(&self) -> Dots {
        let bases = self.bases();
        let below = self.named.iter().copied().filter(|(actor, n)| *n <= bases[actor]);
        Dots { named: below.collect(), closed: self.closed.clone() }
    }

    /// The rest of a residual context: dots above the clock's bases that are not closed there.
    fn stripped(&self, clock: &Dots) -> Dots {
        let bases = clock.bases();
        let above = |(actor, n): &Dot| {
            !clock.closed.contains(actor) && *n > bases.get(actor).copied().unwrap_or(0)
        };
        let named = self.named.iter().copied().filter(above).collect();
        let more = !self.closed.is_subset(&clock.closed);
        Dots { named, closed: if more { self.closed.clone() } else { BTreeSet::new() } }
    }
}

/// One write.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Written {
    pub(super) bytes: Vec<u8>,
    pub(super) operation: u128,
    /// The dots that its writer had seen.
    pub(super) context: Dots,
}

/// Values by dot.
pub(super) type Values = BTreeMap<Dot, Rc<Written>>;

/// One key at one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) values: Values,
    pub(super) residual: Dots,
}

/// A change as it travels: a put, a delete, or the joined result of a read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) values: Values,
    /// The dot of a delete.
    pub(super) deleted: Option<Dot>,
    /// Dots of older writes that it replaces.
    pub(super) replaced: BTreeSet<Dot>,
    pub(super) context: Dots,
}

impl Change {
    pub(super) fn dots(&self) -> BTreeSet<Dot> {
        self.values.keys().copied().chain(self.deleted).collect()
    }

    /// Whether the change is the second write of an overwrite, whose context covers its own dot.
    pub(super) fn is_second(&self) -> bool {
        self.dots().into_iter().any(|dot| self.context.has(dot))
    }
}

/// A replica's answer about one key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ReplicaAnswer {
    pub(super) dots: BTreeSet<Dot>,
    pub(super) clock: Dots,
    /// Every dot that the replica knows of. A covered dot that is not live was replaced or deleted.
    pub(super) covered: Dots,
    /// The context for a client.
    pub(super) context: Dots,
}

/// The position of a key in the order of pages: by token, then by key.
pub(super) type Place = (u64, Key);

/// A part of a slot, for a requester with some clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Page {
    pub(super) clock: Dots,
    pub(super) began: Dots,
    pub(super) after: Option<Place>,
    pub(super) upto: Option<Place>,
    /// Per key the dots, those values that the requester lacks, and the residual context.
    pub(super) entries: BTreeMap<Place, (BTreeSet<Dot>, Values, Dots)>,
    pub(super) deletes: BTreeMap<Dot, Key>,
    pub(super) mark: Option<Dots>,
}

/// A residual context that all keys in the range of a page share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RangeContext {
    pub(super) after: Option<Place>,
    pub(super) last: Place,
    pub(super) context: Dots,
}

/// One slot at one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) clock: Dots,
    pub(super) entries: BTreeMap<Place, Entry>,
    pub(super) log: BTreeMap<Dot, Key>,
    pub(super) mark: Dots,
    pub(super) ranges: Vec<RangeContext>,
}

/// What a change or a page adds to one key.
struct Joined<'a> {
    values: &'a Values,
    deletes: Vec<Dot>,
    /// The dots for the key's residual context.
    seen: &'a Dots,
}

impl Slot {
    /// The entry of a key as it is read. Only a stored key shows the context of its range.
    pub(super) fn entry(&self, at: &Place) -> Entry {
        if self.entries.contains_key(at) { self.entry_to_change(at) } else { Entry::default() }
    }

    /// The entry of a key with the context of its range, which stops late values of any key.
    fn entry_to_change(&self, at: &Place) -> Entry {
        let mut entry = self.entries.get(at).cloned().unwrap_or_default();
        let has_key = |range: &&RangeContext| range.after.as_ref() < Some(at) && *at <= range.last;
        for range in self.ranges.iter().filter(has_key) {
            entry.residual.join(&range.context.stripped(&self.clock));
        }
        entry
    }

    /// Stores an entry without the dots that the clock's bases cover. An empty one is removed.
    fn store(&mut self, at: &Place, mut entry: Entry) {
        entry.residual = entry.residual.stripped(&self.clock);
        if entry == Entry::default() {
            self.entries.remove(at);
        } else {
            self.entries.insert(at.clone(), entry);
        }
    }

    /// Joins what a peer knows of a key. The local values that `keeps` rejects are gone.
    fn join_entry(&mut self, at: &Place, theirs: Joined<'_>, keeps: impl Fn(&Dot) -> bool) {
        let before = self.entry_to_change(at);
        let clock = self.clock.clone();
        let mut entry = before.clone();
        entry.values.retain(|dot, _| keeps(dot));
        for (dot, value) in theirs.values {
            if !self.clock.has(*dot) && !entry.residual.has(*dot) {
                entry.values.insert(*dot, Rc::clone(value));
            }
            self.clock.add(*dot);
        }
        for dot in theirs.deletes {
            if !self.clock.has(dot) {
                self.log.insert(dot, at.1.clone());
            }
            self.clock.add(dot);
        }
        entry.residual.join(theirs.seen);
        entry.residual = entry.residual.stripped(&self.clock);
        // Otherwise a duplicate would give the key a copy of its range's context.
        if entry != before || self.clock != clock {
            self.store(at, entry);
        }
    }

    /// The replica's answer to a read: its live dots, all that it covers, and a causally closed
    /// context.
    pub(super) fn read(&self, at: &Place) -> ReplicaAnswer {
        let entry = self.entry(at);
        answer_of(&self.clock, &entry.residual, entry.values.keys().copied().collect())
    }

    /// The live siblings of a write whose writers had not seen it, and everything that those
    /// writers had seen.
    pub(super) fn uncovered_by(&self, at: &Place, write: Dot) -> Dots {
        let mut uncovered = Dots::default();
        for (dot, value) in self.entry(at).values {
            if dot != write && !value.context.has(write) {
                uncovered.join(&value.context);
                uncovered.add(dot);
            }
        }
        uncovered
    }

    /// The other actors' deletes of a key that a delete has not seen.
    pub(super) fn rivals_of(&self, key: &Key, change: &Change) -> Dots {
        let is_rival = |dot: &Dot| {
            change.deleted.is_some_and(|(actor, _)| actor != dot.0) && !change.context.has(*dot)
        };
        Dots::of(self.log.iter().filter(|(_, of)| *of == key).map(|(dot, _)| *dot).filter(is_rival))
    }

    /// The least and the most that the context of a write covers once it is applied. It may gain all
    /// that no sibling is or has seen, and must if there is none.
    pub(super) fn context_after(&self, at: &Place, write: Dot, sent: &Dots) -> [Dots; 2] {
        let mut least = sent.clone();
        least.add(write);
        let mut siblings = self.entry(at).values;
        siblings.remove(&write);
        let mut most = self.read(at).context;
        if !siblings.is_empty() {
            let is_unrelated =
                |dot: &Dot| siblings.iter().all(|(of, it)| of != dot && !it.context.has(*dot));
            most = Dots::of(most.named.iter().copied().filter(is_unrelated));
        }
        most.join(&least);
        [if siblings.is_empty() { most.clone() } else { least }, most]
    }

    /// Joins a change. Every replica learns of a key only in this way.
    pub(super) fn apply(&mut self, at: &Place, change: &Change) {
        let Change { values, deleted, replaced, context } = change;
        let deletes = deleted.iter().chain(replaced).copied().collect();
        let keeps = |dot: &Dot| !context.has(*dot) || values.contains_key(dot);
        self.join_entry(at, Joined { values, deletes, seen: context }, keeps);
    }

    /// Drops dots that the clock's bases now cover, and removes an empty entry.
    pub(super) fn strip(&mut self, at: &Place) {
        let entry = self.entry(at);
        if entry.residual.stripped(&self.clock) != entry.residual {
            self.store(at, entry);
        }
    }

    pub(super) fn strip_all(&mut self) {
        for at in self.entries.keys().cloned().collect::<Vec<_>>() {
            self.strip(&at);
        }
    }

    /// The page for a requester with the clock `theirs`: what it may lack in a range of positions.
    pub(super) fn answer(
        &self,
        theirs: &Dots,
        began: Option<&Dots>,
        (after, upto): (Option<&Place>, Option<&Place>),
    ) -> Page {
        let everything = !self.mark.within(theirs);
        let within =
            |at: &Place| after.is_none_or(|after| at > after) && upto.is_none_or(|upto| at <= upto);
        let places: BTreeMap<&Key, &Place> = self.entries.keys().map(|at| (&at.1, at)).collect();
        let mut entries = BTreeMap::new();
        let mut deletes = BTreeMap::new();
        for (dot, key) in self.log.iter().filter(|(dot, _)| !theirs.has(**dot)) {
            let at = places.get(key).map_or_else(|| place(key), |at| (*at).clone());
            if within(&at) {
                deletes.insert(*dot, key.clone());
                entries.insert(at, Default::default());
            }
        }
        for (at, entry) in
            self.entries.keys().filter(|at| within(at)).map(|at| (at, self.entry(at)))
        {
            let lacking = entry.values.iter().filter(|(dot, _)| !theirs.has(**dot));
            let lacking: Values = lacking.map(|(dot, value)| (*dot, Rc::clone(value))).collect();
            let unsettled = !entry.residual.is_empty();
            if everything || unsettled || !lacking.is_empty() || entries.contains_key(at) {
                let dots = entry.values.keys().copied().collect();
                entries.insert(at.clone(), (dots, lacking, entry.residual.clone()));
            }
        }
        Page {
            clock: self.clock.clone(),
            began: began.unwrap_or(&self.clock).clone(),
            after: after.cloned(),
            upto: upto.cloned(),
            entries,
            deletes,
            mark: everything.then(|| self.mark.clone()),
        }
    }

    /// Joins a page. With the last page it also joins the clock that the sender had when the
    /// exchange began. The keys of a page with at least `range_keys_min` entries share their context.
    pub(super) fn absorb(&mut self, page: &Page, range_keys_min: usize) {
        let last = page.upto.is_none();
        // With a single page the sender's clock is adopted at once, and need not go into residual
        // contexts.
        let whole = last && page.after.is_none() && page.began == page.clock;
        let is_free = self.ranges.iter().all(|range| Some(&range.last) <= page.after.as_ref());
        let has_range = !whole && is_free && page.entries.len() >= range_keys_min;
        let end = page.upto.as_ref().or(page.entries.keys().next_back()).filter(|_| has_range);
        let range = end.map(|end| RangeContext {
            after: page.after.clone(),
            last: end.clone(),
            context: page.clock.clone(),
        });
        let mut listed: Vec<_> = page.entries.clone().into_iter().collect();
        if page.mark.is_some() {
            // An entry that a full list does not name is gone.
            let own = self.entries.keys().filter(|at| page.covers(at));
            let gone = own.filter(|at| !page.entries.contains_key(at));
            listed.extend(gone.map(|at| (at.clone(), Default::default())));
        }
        for (at, (dots, values, residual)) in &listed {
            let mut covered = page.clock.clone();
            covered.join(residual);
            let deletes = page.deletes.iter().filter(|(_, key)| **key == at.1);
            let deletes = deletes.map(|(dot, _)| *dot).collect();
            // A key without values is not stored, so it would not show the context of its range.
            let seen = if whole || has_range && !dots.is_empty() { residual } else { &covered };
            let keeps = |dot: &Dot| !covered.has(*dot) || dots.contains(dot);
            self.join_entry(at, Joined { values, deletes, seen }, keeps);
        }
        if let Some(mark) = &page.mark {
            self.raise(mark);
        }
        self.ranges.extend(range.filter(|range| !range.context.within(&self.clock)));
        if last {
            self.clock.join(&page.began);
            self.ranges.retain(|range| !range.context.within(&self.clock));
            self.strip_all();
        }
    }

    /// Whether a page leaves out a value that this replica does not know of.
    pub(super) fn lacks_for(&self, page: &Page) -> bool {
        page.entries.iter().any(|(at, (dots, values, _))| {
            let own = self.entry(at);
            dots.iter().any(|dot| {
                !values.contains_key(dot) && !self.clock.has(*dot) && !own.residual.has(*dot)
            })
        })
    }

    /// Raises the low-water mark if `mark` is higher, and trims the delete log accordingly.
    pub(super) fn raise(&mut self, mark: &Dots) {
        if !mark.within(&self.mark) {
            self.mark.join(mark);
            self.log.retain(|dot, _| !self.mark.has(*dot));
        }
    }

    /// Forgets the single dots of retired actors.
    pub(super) fn fold(&mut self, actors: &BTreeSet<u64>) {
        self.clock.close(actors);
        self.ranges.retain(|range| !range.context.within(&self.clock));
        // If the mark stayed as it is, it would have dots that no other replica can name.
        if self.mark.names(actors) {
            self.raise(&Dots { named: BTreeSet::new(), closed: self.clock.closed.clone() });
        }
        self.strip_all();
    }

    /// Trims the deletes that `low` covers from the log, and raises the low-water mark if there are
    /// any.
    pub(super) fn trim(&mut self, low: &Dots) {
        if self.log.keys().any(|dot| low.has(*dot)) {
            self.mark.join(low);
            self.log.retain(|dot, _| !self.mark.has(*dot));
        }
    }

    /// The dots that all replicas are believed to have. `None` stands for a replica whose clock is
    /// unknown.
    pub(super) fn low_water<'a>(&self, heard: impl Iterator<Item = Option<&'a Dots>>) -> Dots {
        let mut low = self.clock.clone();
        for theirs in heard {
            low = theirs.map_or_else(Dots::default, |theirs| low.meet(theirs));
        }
        low
    }
}

impl Page {
    fn covers(&self, at: &Place) -> bool {
        self.after.as_ref().is_none_or(|after| at > after)
            && self.upto.as_ref().is_none_or(|upto| at <= upto)
    }
}

/// The position of a key in its slot.
pub(super) fn place(key: &Key) -> Place {
    (ringdove_protocol::ring::Token::of(key).0, key.clone())
}

/// The answer of a replica with these live dots, this clock and this residual context.
pub(super) fn answer_of(clock: &Dots, residual: &Dots, dots: BTreeSet<Dot>) -> ReplicaAnswer {
    let mut covered = clock.clone();
    covered.join(residual);
    let mut context = clock.contiguous();
    context.join(residual);
    dots.iter().for_each(|dot| context.add(*dot));
    ReplicaAnswer { dots, clock: clock.clone(), covered, context }
}

/// The joined answer of several replicas: a value survives unless another answer covers its dot
/// without holding it.
pub(super) fn join<'a>(answers: impl IntoIterator<Item = &'a ReplicaAnswer>) -> ReplicaAnswer {
    let mut joined: Option<ReplicaAnswer> = None;
    for answer in answers {
        let Some(before) = &mut joined else {
            joined = Some(answer.clone());
            continue;
        };
        let dots = before.dots.union(&answer.dots).copied();
        let survives = |dot: &Dot| {
            let (mine, theirs) = (before.dots.contains(dot), answer.dots.contains(dot));
            (mine || !before.covered.has(*dot)) && (theirs || !answer.covered.has(*dot))
        };
        before.dots = dots.filter(survives).collect::<BTreeSet<Dot>>();
        before.covered.join(&answer.covered);
        before.context.join(&answer.context);
    }
    joined.unwrap_or_default()
}
