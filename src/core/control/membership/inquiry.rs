//! Finding out about one member that does not answer: relays, and doubts before an accusation.
//!
//! If a member does not answer in its usual time, [`RELAYS`] others are asked to try (SWIM, section 3.1). If none
//! reaches it, that is a private *doubt*: two more rounds with other relays. Only then it is *suspect*, and is told so
//! before all others. A member that only relays reach is alive, but *unreachable* from here: no data is sent there.
//!
//! ```text
//!   probe ── late ──▶ relays ── nothing ──▶ round 2 ──▶ round 3 ──▶ accused
//!     │                 │ reached
//!     ▼ an answer       ▼ again, up to six rounds ──▶ unreachable, and not asked about any more
//!    done
//! ```
//!
//! Invariant: a member is not accused if any node had a sign of it in the last round. Not here: when members are
//! probed, and what an answer means (`detector`).

use std::time::Duration;

use rand::RngExt;

use super::super::{Effect, Now};
use super::local_member::ProbeTarget;
use super::{Membership, RemoteMember};
use crate::ring::MemberNumber;
use crate::wire::gossip::IndirectProbe;

/// The shortest and the longest wait for an answer before others are asked.
const MIN_PROBE_TIMEOUT: Duration = Duration::from_millis(50);
const MAX_PROBE_TIMEOUT: Duration = Duration::from_millis(250);
/// The length of the first round, with relays, and of a round of doubt.
pub(super) const FIRST_ROUND: Duration = Duration::from_millis(500);
const RETRY_ROUND: Duration = Duration::from_millis(250);
/// How many others are asked to probe a member.
const RELAYS: usize = 3;
/// After how many rounds without a sign a member is suspect.
const MAX_SILENT_ROUNDS: u8 = 3;
/// After how long without a sign this node sends it no more data, whatever its own troubles: about two rounds.
const DOUBT_DELAY: Duration = Duration::from_millis(660);
/// After how many rounds in which only relays reached it a member is unreachable.
const MAX_MISSED_ROUNDS: u8 = 6;
/// How many probes may be under way for others.
const MAX_RELAYED_PROBES: usize = 64;

/// A probe on behalf of another member.
#[derive(Debug)]
pub(super) struct RelayedProbe {
    pub by: MemberNumber,
    pub about: ProbeTarget,
    pub until: Now,
}

/// The inquiry into one member.
#[derive(Debug)]
pub(super) struct Inquiry {
    /// When this round began, and when it ends or relays will be asked.
    began: Now,
    until: Now,
    /// Whether relays have been asked in this round.
    asked: bool,
    /// The relays of all rounds, and how many of them are of this one.
    relays: Vec<MemberNumber>,
    of_this_round: usize,
    /// How many relays said in this round that they hear nothing, either.
    nacks: usize,
    /// Whether it was heard in this round, other than by an answer to this node.
    reached: bool,
    /// When this node doubts that it is alive; not before the next round, if it does already or had a sign.
    doubt_at: Now,
    first: bool,
    silent: u8,
    misses: u8,
    seq: u64,
    /// The factor by which all times are lengthened.
    timeout_multiplier: u32,
}

impl Inquiry {
    /// When there is something to do about it.
    pub(super) fn next_deadline(&self) -> Now {
        self.until.min(self.doubt_at)
    }

    /// Whether the wait for an answer is over.
    pub(super) fn is_late(&self, now: Now) -> bool {
        self.until <= now
    }

    /// Whether the first probe is not late yet.
    pub(super) fn is_first_probe_on_time(&self) -> bool {
        self.first && !self.asked
    }

    /// This node was paused for this long.
    pub(super) fn shift(&mut self, away: Duration) {
        self.began += away;
        self.until += away;
        self.doubt_at = self.doubt_at.saturating_add(away);
    }
}

impl Membership {
    /// Finds out whether a member is there, unless that is being done.
    pub(super) fn inquire(&mut self, now: Now, of: MemberNumber, effects: &mut Vec<Effect>) {
        if self.detector.inquiries.contains_key(&of) {
            return;
        }
        let Some(known) = self.others.get(&of) else { return };
        let late = known
            .round_trip
            .timeout()
            .unwrap_or(MAX_PROBE_TIMEOUT)
            .clamp(MIN_PROBE_TIMEOUT, MAX_PROBE_TIMEOUT);
        let seq = self.probe(now, of, effects);
        let slowness = self.detector.timeout_multiplier();
        let inquiry = Inquiry {
            began: now,
            until: now + late * slowness,
            asked: false,
            relays: Vec::new(),
            of_this_round: 0,
            nacks: 0,
            reached: false,
            doubt_at: now + DOUBT_DELAY,
            first: true,
            silent: 0,
            misses: 0,
            seq,
            timeout_multiplier: slowness,
        };
        self.detector.inquiries.insert(of, inquiry);
    }

    /// A round, or the wait for an answer in it, is over.
    pub(super) fn on_probe_timeout(
        &mut self,
        now: Now,
        of: MemberNumber,
        effects: &mut Vec<Effect>,
    ) {
        let Some(inquiry) = self.detector.inquiries.get_mut(&of) else { return };
        if !inquiry.asked {
            let late = inquiry.until.saturating_sub(inquiry.began);
            let rest = (FIRST_ROUND * inquiry.timeout_multiplier).saturating_sub(late);
            inquiry.until = now + rest.mul_f64(0.8).max(MIN_PROBE_TIMEOUT);
            return self.ask_relays(of, effects);
        }
        inquiry.misses += 1;
        let unheard = inquiry.of_this_round.saturating_sub(inquiry.nacks);
        let (reached, first) = (inquiry.reached, inquiry.first);
        inquiry.silent = if reached { 0 } else { inquiry.silent + 1 };
        let (silent, misses) = (inquiry.silent, inquiry.misses);
        if reached && first {
            self.detector.record_loss(1.0);
        } else if !reached && first && unheard > 0 {
            // The relays are silent, too: perhaps this node itself receives nothing.
            self.detector.worsen_local_health(1);
        }
        let Some(known) = self.others.get_mut(&of) else { return };
        let unreachable = known.unreachable || misses >= MAX_MISSED_ROUNDS;
        self.changed |= reached && unreachable != known.unreachable;
        if silent >= MAX_SILENT_ROUNDS {
            self.detector.inquiries.remove(&of);
            known.doubted = false;
            return self.suspect(now, of, effects);
        }
        if reached && unreachable {
            known.unreachable = true;
            self.detector.inquiries.remove(&of);
            return;
        }
        self.start_retry_round(now, of, effects);
    }

    /// There is a sign that a member is alive, other than an answer to this node.
    pub(super) fn note_sign_of_activity(&mut self, of: MemberNumber) {
        let Some(inquiry) = self.detector.inquiries.get_mut(&of) else { return };
        (inquiry.reached, inquiry.doubt_at) = (true, Duration::MAX);
        if let Some(known) = self.others.get_mut(&of) {
            self.changed |= std::mem::take(&mut known.doubted);
        }
    }

    pub(super) fn doubt(&mut self, now: Now, of: MemberNumber) {
        let Some(inquiry) = self.detector.inquiries.get_mut(&of) else { return };
        if inquiry.doubt_at <= now {
            inquiry.doubt_at = Duration::MAX;
            if let Some(known) = self.others.get_mut(&of) {
                (known.doubted, self.changed) = (true, true);
            }
        }
    }

    fn start_retry_round(&mut self, now: Now, of: MemberNumber, effects: &mut Vec<Effect>) {
        let relays = self.others.len().saturating_sub(1).min(RELAYS);
        let mut seq = self.probe(now, of, effects);
        // With few relays, this node sends more probes.
        for _ in relays..RELAYS {
            seq = self.probe(now, of, effects);
        }
        let Some(inquiry) = self.detector.inquiries.get_mut(&of) else { return };
        if inquiry.doubt_at == Duration::MAX {
            inquiry.doubt_at = now + DOUBT_DELAY;
        }
        (inquiry.began, inquiry.until) = (now, now + RETRY_ROUND * inquiry.timeout_multiplier);
        (inquiry.seq, inquiry.nacks, inquiry.reached, inquiry.first) = (seq, 0, false, false);
        self.ask_relays(of, effects);
    }

    fn ask_relays(&mut self, target: MemberNumber, effects: &mut Vec<Effect>) {
        let Some(inquiry) = self.detector.inquiries.get(&target) else { return };
        let relays = self.pick_relays(target, &inquiry.relays.clone());
        let Some(inquiry) = self.detector.inquiries.get_mut(&target) else { return };
        (inquiry.asked, inquiry.of_this_round) = (true, relays.len());
        inquiry.relays.extend(&relays);
        let about = ProbeTarget { seq: inquiry.seq, target, answered: false };
        relays.into_iter().for_each(|relay| self.send_ask(relay, about, effects));
    }

    /// Picks members that answer this node, preferably ones not asked yet, and in other zones.
    fn pick_relays(&mut self, target: MemberNumber, asked: &[MemberNumber]) -> Vec<MemberNumber> {
        let len = self.detector.order.len();
        let tries = if len <= 32 { len } else { RELAYS * 8 };
        let start = self.random.random_range(0..len.max(1));
        let mut picked: Vec<MemberNumber> = Vec::new();
        for step in 0..tries {
            let at =
                if len <= 32 { (start + step) % len } else { self.random.random_range(0..len) };
            let of = self.detector.order[at];
            let fit = self.others.get(&of).is_some_and(RemoteMember::answers);
            if fit && of != target && !picked.contains(&of) {
                picked.push(of);
            }
        }
        let zone = |of: MemberNumber| self.ring.member(of).map(|member| &member.zone);
        let mine = zone(self.me);
        picked.sort_by_key(|of| (asked.contains(of), zone(*of) == mine));
        picked.truncate(RELAYS);
        picked
    }

    /// Another member asks for a probe on its behalf.
    pub(super) fn on_indirect_probe_request(
        &mut self,
        now: Now,
        by: MemberNumber,
        errand: &IndirectProbe,
        effects: &mut Vec<Effect>,
    ) {
        let Some(known) = self.others.get(&errand.target) else { return };
        if self.detector.relayed.len() >= MAX_RELAYED_PROBES {
            return;
        }
        let late = known
            .round_trip
            .timeout()
            .unwrap_or(MAX_PROBE_TIMEOUT)
            .clamp(MIN_PROBE_TIMEOUT, MAX_PROBE_TIMEOUT);
        let seq = self.probe(now, errand.target, effects);
        let about = ProbeTarget { seq: errand.seq, target: errand.target, answered: false };
        self.detector
            .relayed
            .insert(seq, RelayedProbe { by, about, until: now + late.mul_f64(0.8) });
    }

    /// A relay says whether the target answered.
    pub(super) fn on_indirect_probe_result(&mut self, by: MemberNumber, errand: &IndirectProbe) {
        let Some(inquiry) = self.detector.inquiries.get_mut(&errand.target) else { return };
        if !inquiry.relays.contains(&by) {
            return;
        }
        if errand.answered {
            self.note_sign_of_activity(errand.target);
        } else if errand.seq == inquiry.seq {
            inquiry.nacks += 1;
        }
    }
}
