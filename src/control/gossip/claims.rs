//! Merges claims about the state of members (alive, suspect, down, left). The larger claim wins.
//!
//! Invariants:
//!
//! - The merged state does not depend on the order of updates, nor on duplicates, because [`Claim`]
//!   is totally ordered.
//! - Only members of the ring in force have claims, so a removed member never comes back.
//! - A claim is gossiped on only if it changed something here.
//! - Every wrong claim about this process is refuted.
//!
//! `detector` finds the members that are silent.

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::gossip::{
    Claim, ContactInfo, Digest, MAX_ACCUSERS, MemberDetails, MemberState, News,
};

use super::fingerprints::fingerprint_of;
use super::{Membership, detector};
use crate::event::{Effect, Now};

/// Where an update came from, which decides whether it is gossiped on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// From a rumour, from the member itself, or from this node's own detector. Others must hear
    /// it.
    Gossip,
    /// From reconciling with another member. Others will get it in the same way.
    Reconciliation,
}

impl Membership {
    /// Merges these updates, and returns whether any of them was new.
    pub(super) fn merge_all(
        &mut self,
        now: Now,
        news: Vec<News>,
        source: Source,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let mut any = false;
        for news in news {
            any |= self.merge(now, news, source, effects);
        }
        any
    }

    /// Merges one update about a member, and returns whether it changed anything.
    pub(super) fn merge(
        &mut self,
        now: Now,
        news: News,
        source: Source,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let News { of, claim, accusers, contact: essentials, details } = news;
        if of == self.me {
            return self.on_claim_about_self(claim, effects);
        }
        // Gossip cannot add a member. Only the ring can.
        let Some(known) = self.others.get_mut(&of) else { return false };
        let previous = known.addr;
        let learnt = known.learn(essentials, details);
        if !self.local.can_follow(previous, known.addr) {
            known.addr = previous;
        }
        if learnt {
            self.to_compare.insert(of);
        }
        let before = known.claim;
        let larger = before.is_none_or(|before| before < claim);
        // A repeated suspicion is new if it names another accuser, because each shortens the
        // timeout.
        let accused = before == Some(claim)
            && claim.state == MemberState::Suspect
            && add_accusers(&mut known.accusers, &accusers);
        if larger {
            known.claim = Some(claim);
            known.note_boot(claim.boot, now);
            // The accusers of an older claim say nothing about this one.
            known.accusers.clear();
            if claim.state == MemberState::Suspect {
                add_accusers(&mut known.accusers, &accusers);
            }
        }
        if !(learnt || larger || accused) {
            return false;
        }
        self.update_fingerprint(of);
        self.changed = true;
        if larger {
            self.on_new_claim(now, of, before, claim, effects);
        }
        // Only what was new here is passed on, so every rumour dies out.
        if source == Source::Gossip && (larger || accused) {
            self.rumours.start(of);
        }
        true
    }

    /// Updates the failure detector after a larger claim has replaced a member's old one.
    fn on_new_claim(
        &mut self,
        now: Now,
        of: MemberNumber,
        before: Option<Claim>,
        claim: Claim,
        effects: &mut Vec<Effect>,
    ) {
        self.detector.suspicions.remove(&of);
        self.update_dispute(now, of, before, effects);
        match claim.state {
            MemberState::Alive => {
                // Doubts about the process before a restart say nothing about the new one.
                let restarted = before.is_none_or(|before| before.boot < claim.boot);
                if let Some(known) = self.others.get_mut(&of)
                    && restarted
                {
                    known.clear_doubts();
                }
                self.note_sign_of_life(of);
                // An inquiry from before the network recovered would soon find it unreachable.
                if self.others.get(&of).is_some_and(|known| known.missed_rounds > 0) {
                    self.call(now, of, effects);
                }
            }
            MemberState::Suspect => {
                // Every member runs the suspicion timer, so that it does not depend on the accuser.
                self.detector.suspicions.insert(of, now);
                if self.must_confirm_suspicion(of) {
                    self.inquire(now, of, effects);
                }
            }
            MemberState::Down | MemberState::Left => {
                self.detector.inquiries.remove(&of);
                if let Some(known) = self.others.get_mut(&of) {
                    // No member reaches it now. The leader would otherwise wait for ever for its
                    // reports to arrive through the others.
                    known.clear_doubts();
                }
            }
        }
    }

    /// Handles another member's claim about this node, and refutes it if it is wrong.
    fn on_claim_about_self(&mut self, claim: Claim, effects: &mut Vec<Effect>) -> bool {
        let mine = self.local.claim();
        if claim <= mine {
            return false;
        }
        if claim.boot > mine.boot && !self.rolled_back {
            // The state that a later start saved is not on this disk.
            (self.rolled_back, self.changed) = (true, true);
        }
        // No incarnation number outranks a later boot or a clean shutdown, so these cannot be
        // refuted.
        if claim.boot > mine.boot || claim.state == MemberState::Left {
            if !self.superseded {
                self.superseded = true;
                effects.push(Effect::Log(log::Level::Error, outlived(claim, mine.boot)));
            }
            return false;
        }
        // A refutation that does not outrank the claim would be answered with it again, for ever.
        let Some(incarnation) = claim.incarnation.checked_add(1) else { return false };
        // Lifeguard: being suspected is a sign that this node itself is slow.
        self.detector.worsen_local_health(1);
        self.announce_alive(incarnation);
        true
    }

    /// Gossips that this node is alive, with an incarnation number that overrides all earlier
    /// claims.
    pub(super) fn announce_alive(&mut self, incarnation: u64) {
        self.local.incarnation = incarnation;
        self.update_fingerprint(self.me);
        self.rumours.start(self.me);
    }

    /// Suspects a member that this node itself found silent.
    pub(super) fn suspect(&mut self, now: Now, of: MemberNumber, effects: &mut Vec<Effect>) {
        let Some(claim) = self.others.get(&of).and_then(|known| known.claim) else { return };
        if !matches!(claim.state, MemberState::Alive | MemberState::Suspect) {
            return;
        }
        let (claim, accusers) = (claim.with_state(MemberState::Suspect), vec![self.me]);
        let news = News { of, claim, accusers, contact: None, details: None };
        self.merge(now, news, Source::Gossip, effects);
        // The suspect is told first, because it may well be alive and can then refute at once.
        self.send_rumours(of, effects);
    }

    /// Declares a member down because it did not refute a suspicion in time.
    pub(super) fn declare_down(&mut self, now: Now, of: MemberNumber, effects: &mut Vec<Effect>) {
        let Some(claim) = self.others.get(&of).and_then(|known| known.claim) else { return };
        let claim = claim.with_state(MemberState::Down);
        let news = News { of, claim, accusers: Vec::new(), contact: None, details: None };
        self.merge(now, news, Source::Gossip, effects);
    }

    /// Brings a member's part of the fingerprint up to date.
    pub(super) fn update_fingerprint(&mut self, of: MemberNumber) {
        if of == self.me {
            let new = fingerprint_of(&self.local.digest(of));
            self.fingerprints.replace(of, std::mem::replace(&mut self.own_fingerprint, new), new);
        } else if let Some(known) = self.others.get_mut(&of) {
            let new = fingerprint_of(&known.digest(of));
            self.fingerprints.replace(of, std::mem::replace(&mut known.fingerprint, new), new);
        }
    }

    /// The updates that a node with this digest of a member lacks. The first has the claim and the
    /// address, and the second has the less urgent details.
    pub(super) fn news_since(&self, than: &Digest) -> (Option<News>, Option<News>) {
        let own = self.digest(than.of);
        let Some((own, claim)) = own.and_then(|own| own.claim.map(|claim| (own, claim))) else {
            return (None, None);
        };
        let (essentials, details) = self.metadata_of(than.of);
        let essentials = essentials.filter(|_| than.contact < own.contact);
        let details = details.filter(|_| than.details < own.details);
        let accusers = self.others.get(&than.of).map(|known| known.accusers.clone());
        let accusers = accusers.unwrap_or_default();
        let first = News { of: than.of, claim, accusers, contact: essentials, details: None };
        let second = details.map(|it| News { contact: None, details: Some(it), ..first.clone() });
        let some = than.claim < Some(claim) || first.contact.is_some();
        (some.then_some(first), second)
    }

    /// What a member has said of itself: how to contact it, and its details.
    pub(super) fn metadata_of(
        &self,
        of: MemberNumber,
    ) -> (Option<ContactInfo>, Option<MemberDetails>) {
        if of == self.me {
            return (Some(self.local.essentials()), Some(self.local.details()));
        }
        let known = self.others.get(&of);
        (known.and_then(|it| it.essentials), known.and_then(|it| it.details.clone()))
    }

    /// The versions of what this node knows of a member of its ring.
    pub(super) fn digest(&self, of: MemberNumber) -> Option<Digest> {
        if of == self.me {
            return Some(self.local.digest(of));
        }
        self.others.get(&of).map(|known| known.digest(of))
    }

    /// Whether this node must check a suspicion. Only a small committee does, which all members
    /// pick alike, so that the suspect is not flooded with probes.
    pub(super) fn must_confirm_suspicion(&self, suspect: MemberNumber) -> bool {
        let accused = self.others.get(&suspect).is_some_and(|it| it.accusers.contains(&self.me));
        let mine = detector::rendezvous(suspect, self.me);
        let alive =
            self.others.iter().filter(|(_, known)| known.state() == Some(MemberState::Alive));
        let before = alive.filter(|(other, _)| detector::rendezvous(suspect, **other) < mine);
        !accused && before.take(detector::COMMITTEE_SIZE).count() < detector::COMMITTEE_SIZE
    }
}

/// Adds accusers, and returns whether any was new.
fn add_accusers(known: &mut Vec<MemberNumber>, more: &[MemberNumber]) -> bool {
    let before = known.len();
    for accuser in more {
        if known.len() < MAX_ACCUSERS && !known.contains(accuser) {
            known.push(*accuser);
        }
    }
    known.len() > before
}

/// The log message for a claim about this node that it cannot refute. Only a restart brings the
/// node back.
fn outlived(claim: Claim, mine: u64) -> String {
    let why = "this data directory is an older copy, or a second process runs on a copy";
    if claim.boot > mine {
        let claimed_boot = claim.boot;
        format!(
            "members know start {claimed_boot} of this node, but this is start {mine}: {why}. Members ignore this node until it is \
             restarted"
        )
    } else {
        format!(
            "members know that start {mine} of this node was stopped, but it runs: {why}, and was stopped. Members ignore this \
             node until it is restarted"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn claim() -> impl Strategy<Value = Claim> {
        let rank = prop::sample::select(vec![
            MemberState::Alive,
            MemberState::Suspect,
            MemberState::Down,
            MemberState::Left,
        ]);
        (0u64..3, 0u64..3, rank).prop_map(Claim::from)
    }

    proptest! {
        #[test]
        fn merging_is_commutative_associative_and_idempotent(a in claim(), b in claim(), c in claim()) {
            prop_assert_eq!(a.max(b), b.max(a));
            prop_assert_eq!(a.max(b).max(c), a.max(b.max(c)));
            prop_assert_eq!(a.max(a), a);
            prop_assert_eq!(a == b, a.cmp(&b).is_eq(), "equal weight is the same claim");
        }

        #[test]
        fn restarts_and_refutations_win(a in claim(), b in claim()) {
            prop_assert!(a < Claim::alive(a.boot + 1, 0), "a restart beats whatever was said before");
            if a.state != MemberState::Left {
                prop_assert!(a < Claim::alive(a.boot, a.incarnation + 1), "the same process refutes");
            }
            if a.state == MemberState::Left && b.state != MemberState::Left && b.boot == a.boot {
                prop_assert!(b < a, "a process that has left stays left");
            }
        }
    }
}
