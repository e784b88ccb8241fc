//! One confirmation in place of the surveys of many sweeps.
//!
//! A sweep of an expired collection or of a history must know that all replicas have the local clock of
//! its slot on their disks, and that the local copy has all that they have. The sweeps of one step ask
//! that together (`confirm`).
//!
//! Invariant: a sweep whose slot is not confirmed makes its own survey, which waits for the replicas
//! and catches up with them.

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::ring::Token;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::Level;

use super::Coordinator;
use crate::shard::get::confirm::Reason;
use crate::shard::in_flight::typed::{Survey, TypedRequest};
use crate::shard::in_flight::verdict::Verdict;

/// The sweeps that share a confirmation.
#[derive(Debug, Default)]
pub(super) struct SharedSurveys {
    /// The sweeps of the current step.
    gathered: Vec<TypedRequest>,
    /// The sweeps that wait for a confirmation, by its ID.
    confirming: foldhash::HashMap<u64, Vec<Sweep>>,
}

#[derive(Debug)]
struct Sweep {
    request: TypedRequest,
    token: Token,
    /// The local clock of its slot when the confirmation began.
    clock: DotSet,
}

impl Coordinator<'_> {
    /// Takes on a sweep that needs a survey. [`Coordinator::confirm_sweeps`] must follow in this step.
    pub(super) fn gather_sweep(&mut self, request: TypedRequest) {
        if request.terms.read == Level::All && !request.is_serial() {
            self.state.shared_surveys.gathered.push(request);
        } else {
            self.begin_typed(request, None);
        }
    }

    /// Begins the confirmation for the sweeps of this step.
    pub(super) fn confirm_sweeps(&mut self) {
        let shared = &mut self.state.shared_surveys;
        if shared.gathered.is_empty() {
            return;
        }
        let sweeps = Vec::from_iter(shared.gathered.drain(..).map(|request| {
            let token = Token::of(&request.key);
            Sweep { request, token, clock: self.core.store.clock(token.slot()).clone() }
        }));
        let slots = sweeps.iter().map(|it| it.token.slot());
        let id = self.confirmations.begin(self.core, Reason::Sweeps, slots);
        shared.confirming.insert(id, sweeps);
    }

    /// Runs the sweeps that have waited for a confirmation. Returns `false` if none has.
    pub(in crate::shard) fn on_sweeps_confirmed(&mut self, id: u64, verdict: &Verdict) -> bool {
        let Some(sweeps) = self.state.shared_surveys.confirming.remove(&id) else { return false };
        for Sweep { request, token, clock } in sweeps {
            let slot = token.slot();
            let key = request.key.as_bytes();
            let is_stable = verdict.other_clocks(slot).all(|theirs| clock.is_within(theirs))
                || !holds(Rule::PruneStable);
            let is_confirmed = is_stable
                && verdict.confirms(slot, self.core.store.clock(slot))
                // A survey also waits for the disk if the key is not cached.
                && !self.core.gate.is_closed(token)
                && self.core.store.load_at_once(token, key);
            let others = self.core.replicas.others(slot).filter(|_| is_confirmed);
            let survey = others.map(|it| it.copies() as u8).map(|copies| Survey {
                began_ms: verdict.began_ms,
                ahead: Vec::new(),
                answered: copies,
                needed: copies,
                is_majority: true,
                ..Survey::default()
            });
            if survey.is_some() {
                self.note_stable(slot, clock);
            }
            self.begin_typed(request, survey);
        }
        true
    }
}
