//! Keeps using a member that this node has just heard, or is about to probe, while the member refutes the claim.
//!
//! A node that can send but not hear suspects all others. Believing it would make them drop each other.
//!
//! When a network partition heals, each side learns the other side's claims that its own members
//! are down. These outrank what it knows. Believing them would cost it its quorums just as the
//! network recovers.
//!
//! Invariant: claims are merged and gossiped as always. A dispute only delays the change of this
//! node's view, by at most [`DISPUTE_TIMEOUT`].

use std::collections::btree_map::Entry;
use std::time::Duration;

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::gossip::{Claim, MemberState};

use super::Membership;
use super::detector::MIN_SUSPICION_TIMEOUT;
use crate::event::{Effect, Now};

/// How long a member has to refute a disputed claim.
const DISPUTE_TIMEOUT: Duration = Duration::from_secs(1);
/// The same if nothing speaks against a suspicion yet, and one probe decides. The time delays the
/// detection of every real failure.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(200);
/// A member that has failed has been silent for at least this long when it is first suspected.
const MIN_SILENCE_OF_SUSPECT: Duration = Duration::from_secs(1);

impl Membership {
    /// Begins or ends the dispute about a member after a larger claim has replaced `before`.
    pub(super) fn update_dispute(
        &mut self,
        now: Now,
        of: MemberNumber,
        before: Option<Claim>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(timeout) = self.dispute_timeout(now, of, before) else {
            self.disputes.remove(&of);
            return;
        };
        if let Entry::Vacant(dispute) = self.disputes.entry(of) {
            dispute.insert(now + timeout);
            // The probe carries the claim, so its ack carries the refutation. A confirmation has a
            // probe of its own.
            if timeout == DISPUTE_TIMEOUT || !self.must_confirm_suspicion(of) {
                self.probe(now, of, effects);
            }
        }
    }

    /// For how long the new claim about a member is disputed, if it is.
    fn dispute_timeout(
        &self,
        now: Now,
        of: MemberNumber,
        before: Option<Claim>,
    ) -> Option<Duration> {
        let known = self.others.get(&of).filter(|known| known.up && !known.doubted)?;
        let claim = known.claim.filter(|claim| before.is_some_and(|it| it.boot == claim.boot))?;
        let was_heard = |within| known.last_heard.is_some_and(|heard| now < heard + within);
        let is_near =
            |member: &MemberNumber| self.ring.zone_of(*member) == self.ring.zone_of(self.me);
        // After a short cut the other site has not got beyond its suspicions.
        let is_from_other_site =
            self.ring.counts_by_zone() && is_near(&of) && !known.accusers.iter().any(is_near);
        match claim.state {
            MemberState::Suspect if known.accusers.contains(&self.me) => None,
            MemberState::Suspect if !holds(Rule::HearingOutranksRumour) => None,
            MemberState::Suspect if was_heard(MIN_SILENCE_OF_SUSPECT) => Some(DISPUTE_TIMEOUT),
            MemberState::Suspect if is_from_other_site && was_heard(MIN_SUSPICION_TIMEOUT) => {
                Some(DISPUTE_TIMEOUT)
            }
            MemberState::Suspect => Some(CONFIRMATION_TIMEOUT),
            // A member that really failed has been silent for longer when it is declared down.
            MemberState::Down => was_heard(MIN_SUSPICION_TIMEOUT).then_some(DISPUTE_TIMEOUT),
            MemberState::Alive | MemberState::Left => None,
        }
    }

    /// Ends the disputes whose members have not refuted in time.
    pub(super) fn expire_disputes(&mut self, now: Now) {
        let before = self.disputes.len();
        self.disputes.retain(|_, until| now < *until);
        self.changed |= self.disputes.len() < before;
    }
}
