//! Checks that the serial calls on a key are linearizable: there is one order of them in which each
//! call has read what the calls before it have left, and which agrees with real time.
//!
//! The order is found by a depth-first search. Every answer tells the whole state that its call has
//! read, so the search has little choice. A call with an unknown outcome may take effect at any
//! time after it began, or never. The calls of a transaction take effect together.
//!
//! Only keys without a TTL whose writes are all serial are checked, because nothing orders the
//! other writes and expiry.

use std::collections::BTreeSet;

use super::Violation;
use crate::calls::{Call, CallId, Calls, Deed, TypedKey};
use crate::history::Outcome;

/// The calls whose values and increments a key holds.
type State = BTreeSet<CallId>;

struct Search<'a> {
    history: &'a Calls,
    key: &'a TypedKey,
    answered: Vec<&'a Call>,
    unknown: Vec<&'a Call>,
    /// The orders that have failed: the calls in each, and the state after them.
    tried: BTreeSet<(BTreeSet<CallId>, State)>,
    /// The most answered calls in one order, and the first call to end that did not fit after them.
    furthest: Option<(usize, &'a Call)>,
}

/// Returns how many calls were put in order, or the first key that has no order.
pub(crate) fn check(history: &Calls) -> Result<u64, Violation> {
    let mut ordered = 0;
    for (index, key) in history.keys.iter().enumerate() {
        let of_key = || history.all.iter().filter(|it| it.key == index);
        let is_unordered = |it: &Call| match it.deed {
            Deed::Read => false,
            Deed::Expire(_) => true,
            _ => !it.is_serial,
        };
        if of_key()
            .any(|it| it.session.is_some() && it.outcome != Outcome::Failed && is_unordered(it))
        {
            continue;
        }
        // The reads at the end are not serial, but nothing is in flight any more.
        let takes_part = |it: &&Call| it.is_serial || it.session.is_none() && it.deed == Deed::Read;
        // The first call of a transaction stands for all.
        let calls = || of_key().filter(takes_part).filter(|it| it.id == it.parts.start);
        let answered = Vec::from_iter(calls().filter(|it| it.outcome == Outcome::Ok));
        let unknown = calls().filter(|it| it.outcome == Outcome::Unknown && it.deed != Deed::Read);
        ordered += answered.len() as u64;
        let (unknown, tried) = (unknown.collect(), BTreeSet::new());
        let mut search = Search { history, key, answered, unknown, tried, furthest: None };
        if !search.extends(&BTreeSet::new(), &State::new()) {
            let (count, call) = search.furthest.expect("a call was tried");
            let what = format!("{call} has read {:?}, and cannot follow {count} calls", call.saw);
            return Err(Violation::new("linearizable", what));
        }
    }
    Ok(ordered)
}

impl Search<'_> {
    /// Whether all answered calls can follow an order of the calls `done` that ends in `state`.
    fn extends(&mut self, done: &BTreeSet<CallId>, state: &State) -> bool {
        let left =
            Vec::from_iter(self.answered.iter().copied().filter(|it| !done.contains(&it.id)));
        let Some(first) = left.iter().copied().min_by_key(|it| it.ended) else { return true };
        if !self.tried.insert((done.clone(), state.clone())) {
            return false;
        }
        let count = self.answered.len() - left.len();
        if self.furthest.is_none_or(|(most, _)| most < count) {
            self.furthest = Some((count, first));
        }
        // No call that began after the end of `first` can come before it.
        let begun = Vec::from_iter(left.into_iter().filter(|it| it.invoked <= first.ended));
        let fits = |it: &&Call| self.has_read(state, it) && self.has_version(state, it);
        let mut next = Vec::from_iter(begun.iter().copied().filter(fits));
        match next.iter().find(|it| it.deed == Deed::Read) {
            // A read changes nothing, so it is never wrong to put it first.
            Some(read) => next = vec![read],
            None => {
                let mut deeds = Vec::new();
                for &call in self.unknown.iter().filter(|it| !done.contains(&it.id)) {
                    // An addition matters only if it is read. Equal resets stand for each other.
                    let deed = (call.deed, call.if_version_of);
                    let matters = match call.deed.adds_to() {
                        _ if call.parts.len() > 1 => self.transaction_matters(state, call, &begun),
                        Some(_) => begun.iter().any(|it| it.shows(call)),
                        None => !deeds.contains(&deed) && self.after(state, call) != *state,
                    };
                    if matters && call.invoked <= first.ended && self.has_version(state, call) {
                        deeds.extend((call.parts.len() == 1).then_some(deed));
                        next.push(call);
                    }
                }
            }
        }
        next.into_iter().any(|call| {
            let mut done = done.clone();
            done.insert(call.id);
            self.extends(&done, &self.after(state, call))
        })
    }

    /// Whether a state can have the version that a call requires: it must be the one that was read
    /// with that version.
    fn has_version(&self, state: &State, call: &Call) -> bool {
        call.if_version_of.is_none_or(|read| self.history.all[read].saw.as_ref() == Some(state))
    }

    /// Whether a transaction with an unknown outcome removes something, or adds what is read.
    fn transaction_matters(&self, state: &State, first: &Call, reads: &[&Call]) -> bool {
        let is_read = |part: &Call| reads.iter().any(|it| it.shows(part));
        self.history.parts_of(first).iter().any(is_read)
            || !state.is_subset(&self.after(state, first))
    }

    /// Whether each call of a request has read what the previous one has left of `state`.
    fn has_read(&self, state: &State, first: &Call) -> bool {
        let mut parts = self.history.parts_of(first).iter();
        let step = |state: State, it: &Call| {
            (it.saw.as_ref() == Some(&state)).then(|| self.after_part(&state, it))
        };
        parts.try_fold(state.clone(), step).is_some()
    }

    /// The state that a request leaves.
    fn after(&self, state: &State, first: &Call) -> State {
        let parts = self.history.parts_of(first).iter();
        parts.fold(state.clone(), |state, it| self.after_part(&state, it))
    }

    fn after_part(&self, state: &State, call: &Call) -> State {
        let cell_of = |id: &CallId| self.history.all[*id].deed.adds_to().expect("an addition");
        if call.is_conditional
            && state.iter().any(|id| self.key.is_reset_by(cell_of(id), call.deed))
        {
            return state.clone();
        }
        let kept = state.iter().filter(|id| !self.key.is_reset_by(cell_of(id), call.deed));
        kept.copied().chain(call.deed.adds_to().map(|_| call.id)).collect()
    }
}
