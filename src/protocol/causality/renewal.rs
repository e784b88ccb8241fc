//! Renewals: records that change the TTL of a value without writing the value again.
//!
//! Writing the value again would be concurrent with a delete or an overwrite that the writer had
//! not seen, so it could revive or hide a value. A renewal instead names one value by its dot, and
//! has no effect without that value.
//!
//! 1. A renewal lives until its value is gone, or until another renewal of that value has seen it.
//!    Each replica decides this alone, so replicas join renewals by union and then apply this rule.
//!    A renewal that arrives before its value waits.
//! 2. Contexts stay apart: the context of a put or delete removes no renewal, and that of a renewal
//!    removes no value.
//! 3. A value expires at the latest deadline of its renewals, or at its own if it has none.
//!
//! A list of renewals is encoded as a varint count of at least 1, then for each, by ascending dot:
//!
//! | field | form | what |
//! |---|---|---|
//! | flags | u8 | 1: it names a value, always set; 2: it has a deadline |
//! | dot | actor u64, counter varint | its own dot |
//! | value | actor u64, counter varint | the dot of its value |
//! | began | varint | see [`Renewal::began`] |
//! | deadline | varint, only with flag 2 | see [`Renewal::deadline`] |
//! | context | [`DotSet::encode`] | see [`Renewal::context`] |
//!
//! Not here: when a renewal is written, and when an expired value is deleted (`shard`).

use super::{Actor, Dot, DotSet, Resolve, RetiredActors, Unresolved};
use crate::fields::{Malformed, Reader, WriteFields};
use crate::rules::{Rule, holds};

const NAMES_VALUE: u8 = 1;
const HAS_DEADLINE: u8 = 2;
/// The size of the smallest renewal: the flags, two dots, `began` and an empty context.
const MIN_ENCODED_BYTES: usize = 1 + 9 + 9 + 1 + 2;

/// A new deadline for one value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Renewal {
    /// The dot of the value.
    pub value: Dot,
    /// When the first of an unbroken series of renewals was written, in milliseconds since 1970.
    pub began: u64,
    /// When the value expires, in milliseconds since 1970. `None` if it never expires.
    pub deadline: Option<u64>,
    /// A context that covers the renewals which this one replaces.
    pub context: DotSet,
}

/// The renewals of one key, by ascending dot.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Renewals(Vec<(Dot, Renewal)>);

/// The later of two deadlines. `None` means never, and is later than any time.
pub fn later(one: Option<u64>, other: Option<u64>) -> Option<u64> {
    one.zip(other).map(|(one, other)| one.max(other))
}

impl Renewals {
    /// No renewals.
    pub const NONE: Renewals = Renewals(Vec::new());

    /// Whether there are no renewals.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Each renewal with its own dot.
    pub fn all(&self) -> &[(Dot, Renewal)] {
        &self.0
    }

    /// The dots of the renewals themselves.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.0.iter().map(|(dot, _)| *dot)
    }

    /// The renewals of one value.
    pub fn of(&self, value: Dot) -> impl Iterator<Item = &(Dot, Renewal)> {
        self.0.iter().filter(move |(_, renewal)| renewal.value == value)
    }

    /// Whether a value has a renewal, so that its own deadline does not count.
    pub fn renews(&self, value: Dot) -> bool {
        self.of(value).next().is_some()
    }

    /// When a value expires, given its renewals and the deadline `own` that it was written with.
    /// `None` if it never expires.
    pub fn deadline(&self, value: Dot, own: Option<u64>) -> Option<u64> {
        let deadlines = self.of(value).map(|(_, renewal)| renewal.deadline);
        if holds(Rule::LongestRenewal) {
            deadlines.reduce(later).unwrap_or(own)
        } else {
            deadlines.min_by_key(|at| at.unwrap_or(u64::MAX)).unwrap_or(own)
        }
    }

    /// The renewals whose dots are wanted.
    #[must_use]
    pub fn only(&self, wanted: impl Fn(Dot) -> bool) -> Renewals {
        Renewals(self.0.iter().filter(|(dot, _)| wanted(*dot)).cloned().collect())
    }

    /// Adds the renewals of `other`. [`Renewals::prune`] must follow.
    pub fn join(&mut self, other: &Renewals) {
        for (dot, renewal) in &other.0 {
            if let Err(at) = self.0.binary_search_by_key(dot, |(dot, _)| *dot) {
                self.0.insert(at, (*dot, renewal.clone()));
            }
        }
    }

    /// Whether one of these renewals replaces the given one.
    pub fn replaces(&self, dot: Dot, renewal: &Renewal) -> bool {
        let has_seen = |(other, by): &(Dot, Renewal)| *other != dot && by.context.contains(dot);
        self.of(renewal.value).any(has_seen) && holds(Rule::ReplaceRenewals)
    }

    /// Drops the renewals whose value is gone, and those that another one replaces. A value is gone
    /// if it is covered and not live. Returns whether any was dropped.
    pub fn prune(
        &mut self,
        is_live: impl Fn(Dot) -> bool,
        is_covered: impl Fn(Dot) -> bool,
    ) -> bool {
        let is_gone = |value: Dot| {
            let has_arrived = is_covered(value) || !holds(Rule::RenewalWaits);
            !is_live(value) && has_arrived && holds(Rule::RenewalFollows)
        };
        let ended = |(dot, renewal): &&(Dot, Renewal)| {
            is_gone(renewal.value) || self.replaces(*dot, renewal)
        };
        let ended: Vec<Dot> = self.0.iter().filter(ended).map(|(dot, _)| *dot).collect();
        self.0.retain(|(dot, _)| !ended.contains(dot));
        !ended.is_empty()
    }

    /// Makes a renewal that replaces all current renewals of `value`. `bases` are the contiguous
    /// bases of the clocks of the replicas that were asked.
    pub fn next(&self, value: Dot, deadline: Option<u64>, bases: &DotSet, now_ms: u64) -> Renewal {
        // The bases keep the context small: without them it would name every earlier renewal by its
        // dot.
        let (mut context, mut began) = (bases.clone(), now_ms);
        for (dot, seen) in self.of(value) {
            context.insert(*dot);
            // A renewal that was replaced earlier may still arrive, and must not count again.
            if holds(Rule::RenewalClosed) {
                context.union(&seen.context);
            }
            // An expired renewal has ended its series, so only the others pass on their start.
            if seen.deadline.is_none_or(|at| at > now_ms) {
                began = began.min(seen.began);
            }
        }
        Renewal { value, began, deadline, context }
    }

    /// About how many bytes [`Renewals::encode`] appends.
    pub fn bytes(&self) -> u64 {
        let context_bytes = |context: &DotSet| -> usize {
            context.by_actor().map(|(_, ranges)| 9 + 3 * ranges.range_count()).sum()
        };
        self.0.iter().map(|(_, renewal)| 36 + context_bytes(&renewal.context) as u64).sum()
    }

    /// About how many bytes of memory the renewals take.
    pub fn memory(&self) -> u64 {
        let actor_count = |(_, renewal): &(Dot, Renewal)| renewal.context.by_actor().len();
        let actors: usize = self.0.iter().map(actor_count).sum();
        (size_of_val(&self.0[..]) + actors * size_of::<(Actor, super::CounterRanges)>()) as u64
    }

    /// Appends the encoding in the table above.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.0.len() as u64);
        for (dot, Renewal { value, began, deadline, context }) in &self.0 {
            out.put_byte(if deadline.is_some() { NAMES_VALUE | HAS_DEADLINE } else { NAMES_VALUE });
            for dot in [dot, value] {
                out.put_u64_le(dot.actor.bits());
                out.put_varint(dot.counter);
            }
            out.put_varint(*began);
            deadline.iter().for_each(|at| out.put_varint(*at));
            context.encode(out);
        }
    }

    /// Reads what [`Renewals::encode`] wrote for one or more renewals, and refuses all other bytes.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let count = reader.count(MIN_ENCODED_BYTES)?;
        let all: Vec<_> = (0..count).map(|_| decode_one(reader)).collect::<Result<_, _>>()?;
        if all.is_empty() || !all.is_sorted_by(|(one, _), (next, _)| one < next) {
            return Err(Malformed("a list of renewals is empty or out of order"));
        }
        Ok(Renewals(all))
    }
}

fn decode_one(reader: &mut Reader<'_>) -> Result<(Dot, Renewal), Malformed> {
    let flags = reader.byte()?;
    if flags & !HAS_DEADLINE != NAMES_VALUE {
        return Err(Malformed("a renewal with unknown flags"));
    }
    let (dot, value, began) = (decode_dot(reader)?, decode_dot(reader)?, reader.varint()?);
    let deadline = (flags & HAS_DEADLINE != 0).then(|| reader.varint()).transpose()?;
    Ok((dot, Renewal { value, began, deadline, context: DotSet::decode(reader)? }))
}

fn decode_dot(reader: &mut Reader<'_>) -> Result<Dot, Malformed> {
    match (Actor::from_bits(reader.u64_le()?), reader.varint()?) {
        (_, 0) => Err(Malformed("a dot counts from 1")),
        (actor, counter) => Ok(Dot::new(actor, counter)),
    }
}

impl FromIterator<(Dot, Renewal)> for Renewals {
    fn from_iter<I: IntoIterator<Item = (Dot, Renewal)>>(renewals: I) -> Self {
        let mut all = Vec::from_iter(renewals);
        all.sort_by_key(|(dot, _)| *dot);
        all.dedup_by_key(|(dot, _)| *dot);
        Renewals(all)
    }
}

impl Resolve for Renewals {
    fn resolve(&mut self, retired: &RetiredActors) -> Result<(), Unresolved> {
        self.0.iter_mut().try_for_each(|(_, renewal)| renewal.context.resolve(retired))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Delta, Entry, Seen, join};
    use proptest::prelude::*;

    /// A write: its kind (put, delete or renewal), a bit mask of the earlier writes that its
    /// replica had applied, and a deadline.
    type Write = (u8, u16, Option<u64>);

    fn writes() -> impl Strategy<Value = Vec<Write>> {
        prop::collection::vec((0..5_u8, any::<u16>(), prop::option::of(1..9_u64)), 1..12)
    }

    fn replica<'a>(deltas: impl IntoIterator<Item = &'a Delta<()>>) -> (Entry<()>, DotSet) {
        let (mut entry, mut clock) = (Entry::default(), DotSet::EMPTY);
        for delta in deltas {
            entry.apply(&mut clock, delta.clone());
        }
        (entry, clock)
    }

    fn chosen(deltas: &[Delta<()>], bits: u16) -> impl Iterator<Item = &Delta<()>> {
        deltas.iter().enumerate().filter(move |(at, _)| bits >> at & 1 == 1).map(|(_, delta)| delta)
    }

    fn deltas(writes: &[Write]) -> Vec<Delta<()>> {
        let mut deltas = Vec::new();
        for (at, (kind, seen, deadline)) in writes.iter().enumerate() {
            let dot = Dot::new(Actor::new(1 + at as u16 % 3, 1), 1 + at as u64 / 3);
            let (entry, clock) = replica(chosen(&deltas, *seen));
            deltas.push(match (kind, entry.dots().next()) {
                (0, _) | (_, None) => Delta::put(dot, (), entry.context(&clock)),
                (1, _) => Delta::delete(dot, entry.context(&clock)),
                (_, Some(value)) => {
                    let renewal = entry.renewals().next(value, *deadline, &clock.bases(), 0);
                    Delta::renew([(dot, renewal)].into_iter().collect())
                }
            });
        }
        deltas
    }

    proptest! {
        #[test]
        fn order_and_repetition_do_not_matter(writes in writes(), order in prop::collection::vec(0..12_usize, 0..30)) {
            let deltas = deltas(&writes);
            let shuffled = order.iter().filter_map(|at| deltas.get(*at)).chain(deltas.iter().rev());
            prop_assert_eq!(replica(shuffled), replica(&deltas));
        }

        #[test]
        fn renewals_change_no_value_and_end_with_theirs(writes in writes()) {
            let deltas = deltas(&writes);
            let (entry, _) = replica(&deltas);
            let (without, _) = replica(deltas.iter().filter(|delta| delta.renewals.is_empty()));
            prop_assert_eq!(entry.values(), without.values());
            prop_assert!(!entry.awaits_value());
        }

        #[test]
        fn a_read_joins_as_a_replica_with_both_histories(writes in writes(), one: u16, other: u16) {
            let deltas = deltas(&writes);
            let seen = |bits: u16| {
                let (entry, clock) = replica(chosen(&deltas, bits));
                Seen::of(&entry, &clock)
            };
            prop_assert_eq!(join(&[seen(one), seen(other)]).renewals, seen(one | other).renewals);
        }

        #[test]
        fn renewals_come_back_from_their_bytes(writes in writes()) {
            let all = deltas(&writes).into_iter().flat_map(|delta| delta.renewals.0);
            let (all, mut bytes) = (all.collect::<Renewals>(), Vec::new());
            all.encode(&mut bytes);
            prop_assert_eq!(Renewals::decode(&mut Reader::new(&bytes)).ok(), Some(all).filter(|all| !all.is_empty()));
        }
    }

    #[test]
    fn the_longest_counts_until_a_renewal_has_seen_it() {
        let dot = |member: u16| Dot::new(Actor::new(member, 1), 1);
        let next = |seen: &Renewals, by: u16, deadline: Option<u64>, now_ms: u64| -> Renewals {
            [(dot(by), seen.next(dot(1), deadline, &DotSet::EMPTY, now_ms))].into_iter().collect()
        };
        assert_eq!(Renewals::NONE.deadline(dot(1), Some(50)), Some(50));
        let mut all = next(&Renewals::NONE, 2, Some(30), 7);
        all.join(&next(&Renewals::NONE, 3, Some(20), 8));
        assert_eq!(
            (all.deadline(dot(1), Some(50)), all.deadline(dot(9), Some(5))),
            (Some(30), Some(5))
        );
        all.join(&next(&all, 4, Some(10), 9));
        assert!(all.prune(|_| true, |_| true));
        assert_eq!((all.deadline(dot(1), None), all.all()[0].1.began), (Some(10), 7));
        all.join(&next(&Renewals::NONE, 5, None, 9));
        assert_eq!(all.deadline(dot(1), Some(50)), None);
    }
}
