//! Checks that all writes of a key have a serial order, in a run with routing and without faults.
//!
//! Each command has read the key before it wrote, so its answer tells the state that it follows.
//! The order must explain those states with their TTLs, which commands were rejected for their
//! type, and what is left in the end. It must also agree with real time. Ordinary reads take no
//! part, because they may see a write that is still in flight.

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::types::DataType;

use super::Violation;
use crate::calls::{Call, CallId, Calls, Deed, TypedKey};

/// What a key holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    /// The calls whose values and increments it has.
    writes: BTreeSet<CallId>,
    deadline: Option<Duration>,
}

struct Search<'a> {
    history: &'a Calls,
    key: &'a TypedKey,
    /// The first call of each request.
    requests: Vec<&'a Call>,
    /// The orders that have failed: the requests in each, and the state after them.
    tried: BTreeSet<(BTreeSet<CallId>, State)>,
    /// The most requests in one order, and the first to end that did not fit after them.
    furthest: Option<(usize, &'a Call)>,
}

/// Returns how many requests were put in order, or the first key that has no order.
pub(crate) fn check(history: &Calls) -> Result<u64, Violation> {
    let mut ordered = 0;
    for (index, key) in history.keys.iter().enumerate() {
        let of_key = || history.all.iter().filter(|it| it.key == index);
        let deadline_of = |it: &Call| if let Deed::Expire(at) = it.deed { at } else { None };
        // Expiry is no part of the order.
        let first_deadline = of_key().filter_map(deadline_of).min().unwrap_or(Duration::MAX);
        if of_key().any(|it| it.session.is_some() && it.ended >= first_deadline) {
            continue;
        }
        // Nothing is in flight any more during the reads at the end.
        let takes_part = |it: &&Call| match it.session {
            Some(_) => it.deed != Deed::Read || it.is_serial,
            None => it.deed == Deed::Read && it.ended < first_deadline,
        };
        let requests = of_key().filter(takes_part).filter(|it| it.id == it.parts.start);
        let requests = Vec::from_iter(requests);
        ordered += requests.len() as u64;
        let mut search = Search { history, key, requests, tried: BTreeSet::new(), furthest: None };
        if !search.extends(&BTreeSet::new(), &State::default()) {
            let (count, call) = search.furthest.expect("a request was tried");
            let Call { saw, saw_deadline, .. } = call;
            let what =
                format!("{call} has read {saw:?} until {saw_deadline:?} after {count} calls");
            return Err(Violation::new("exact", what));
        }
    }
    Ok(ordered)
}

impl Search<'_> {
    /// Whether all other requests can follow an order of those `done` that ends in `state`.
    fn extends(&mut self, done: &BTreeSet<CallId>, state: &State) -> bool {
        let left =
            Vec::from_iter(self.requests.iter().copied().filter(|it| !done.contains(&it.id)));
        let Some(first) = left.iter().copied().min_by_key(|it| it.ended) else { return true };
        if !self.tried.insert((done.clone(), state.clone())) {
            return false;
        }
        if self.furthest.is_none_or(|(most, _)| most < done.len()) {
            self.furthest = Some((done.len(), first));
        }
        // No request that began after the end of `first` can come before it.
        left.into_iter().filter(|it| it.invoked <= first.ended).any(|request| {
            let mut parts = self.history.parts_of(request).iter();
            let after = parts.try_fold(state.clone(), |state, call| self.after(state, call));
            after.is_some_and(|after| {
                let mut done = done.clone();
                done.insert(request.id);
                self.extends(&done, &after)
            })
        })
    }

    /// The state that a call leaves, if its answer fits the state before it.
    fn after(&self, mut state: State, call: &Call) -> Option<State> {
        // The answer to a plain write shows nothing.
        if let Some(saw) = &call.saw
            && (*saw != state.writes || call.saw_deadline != state.deadline)
        {
            return None;
        }
        let cell_of = |id: &CallId| self.history.all[*id].deed.adds_to().expect("an addition");
        let key_type = state.writes.first().map(|id| self.key.types[cell_of(id)]);
        let is_wrong_type = match call.deed {
            Deed::Read => return Some(state),
            Deed::Expire(at) => return Some(State { deadline: key_type.and(at), ..state }),
            Deed::Delete => false,
            Deed::Write { cell, .. } if self.key.types[cell] == DataType::String => {
                state.deadline = None;
                false
            }
            Deed::Write { cell, .. } | Deed::Increment { cell, .. } | Deed::Remove { cell } => {
                key_type.is_some_and(|it| it != self.key.types[cell])
            }
        };
        if !is_wrong_type {
            state.writes.retain(|id| !self.key.is_reset_by(cell_of(id), call.deed));
            state.writes.extend(call.deed.adds_to().map(|_| call.id));
            state.deadline = state.deadline.filter(|_| !state.writes.is_empty());
        }
        (is_wrong_type == call.is_wrong_type).then_some(state)
    }
}
