//! The inquiry into one member that does not answer: indirect probes, and retries before it is
//! suspected.
//!
//! If a member does not answer within its normal round-trip time, [`RELAYS`] other members are
//! asked to probe it (SWIM, section 3.1). If none reaches it, this node *doubts* it: it sends the
//! member no more data, but tells no other node. Two more rounds follow, with other relays. Only
//! then does the member become *suspect*, and it is the first to be told. A member that only relays
//! reach is alive but *unreachable* from here, and no data is sent to it.
//!
//! ```text
//!   probe ── late ──▶ relays ── nothing ──▶ round 2 ──▶ round 3 ──▶ suspect
//!     │                 │ reached
//!     ▼ an ack          ▼ again, up to six rounds ──▶ unreachable; the inquiry ends
//!    done
//! ```
//!
//! Invariant: a member is not suspected if any node had a sign of it in the last round. `detector`
//! schedules the probes and handles their acks.

use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::gossip::IndirectProbe;

use super::local_member::ProbeTarget;
use super::{Membership, RemoteMember};
use crate::event::{Effect, Now};

/// The shortest and the longest wait for an ack before relays are asked.
const MIN_PROBE_TIMEOUT: Duration = Duration::from_millis(50);
const MAX_PROBE_TIMEOUT: Duration = Duration::from_millis(250);
/// The length of the first round, including its indirect probes, and of each later round.
pub(super) const FIRST_ROUND: Duration = Duration::from_millis(500);
const RETRY_ROUND: Duration = Duration::from_millis(250);
/// How many others are asked to probe a member.
const RELAYS: usize = 3;
/// After how many rounds without any sign a member is suspected.
const MAX_SILENT_ROUNDS: u32 = 3;
/// After how long without a sign this node stops sending data to a member. That is about two
/// rounds, and does not grow with poor local health.
const DOUBT_DELAY: Duration = Duration::from_millis(660);
/// After how many rounds without an ack a member that shows other signs of life is unreachable.
const MAX_MISSED_ROUNDS: u32 = 6;
/// The most probes that may be in flight on behalf of other members.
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
    /// The relays of all rounds, and how many of them belong to this round.
    relays: Vec<MemberNumber>,
    of_this_round: usize,
    /// How many relays reported in this round that they got no ack either.
    nacks: usize,
    /// Whether there was a sign of the member in this round, other than an ack to this node.
    reached: bool,
    /// Whether a relay reported an ack in any round. The member's own probes are signs too, but
    /// they also arrive at a node whose datagrams are all lost.
    reached_by_relay: bool,
    /// When this node begins to doubt the member. It is `Duration::MAX` until the next round if the
    /// node already doubts it, or had a sign.
    doubt_at: Now,
    first: bool,
    silent: u32,
    seq: u64,
    /// The factor by which all timeouts are lengthened.
    timeout_multiplier: u32,
}

impl Inquiry {
    /// When the inquiry's next timer fires.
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

    /// Postpones the timers by the time for which this node was paused.
    pub(super) fn shift(&mut self, away: Duration) {
        self.began += away;
        self.until += away;
        self.doubt_at = self.doubt_at.saturating_add(away);
    }
}

impl Membership {
    /// Starts an inquiry into a member with a direct probe, unless one is in progress.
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
        let distance = self.distance_factor(of);
        let slowness = self.detector.timeout_multiplier().max(distance);
        let inquiry = Inquiry {
            began: now,
            until: now + late * slowness,
            asked: false,
            relays: Vec::new(),
            of_this_round: 0,
            nacks: 0,
            reached: false,
            reached_by_relay: false,
            doubt_at: now + DOUBT_DELAY * distance * self.timeout_factor,
            first: true,
            silent: 0,
            seq,
            timeout_multiplier: slowness,
        };
        self.detector.inquiries.insert(of, inquiry);
    }

    /// The factor by which an inquiry is longer for a member behind a distant or full link. Without it, the
    /// acks of the later rounds would come too late, and one burst of loss would be taken for a failure.
    fn distance_factor(&self, of: MemberNumber) -> u32 {
        let timeout = self.others.get(&of).and_then(|known| known.round_trip.timeout());
        if timeout.is_some_and(|it| it > MAX_PROBE_TIMEOUT) { 2 } else { 1 }
    }

    /// Continues an inquiry after its direct probe, or a whole round, has timed out.
    pub(super) fn on_probe_timeout(
        &mut self,
        now: Now,
        of: MemberNumber,
        effects: &mut Vec<Effect>,
    ) {
        let Some(inquiry) = self.detector.inquiries.get_mut(&of) else { return };
        // The direct probe is late. The relays get most of what is left of the first round.
        if !inquiry.asked {
            let late = inquiry.until.saturating_sub(inquiry.began);
            let rest = (FIRST_ROUND * inquiry.timeout_multiplier).saturating_sub(late);
            inquiry.until = now + rest.mul_f64(0.8).max(MIN_PROBE_TIMEOUT);
            return self.ask_relays(now, of, effects);
        }
        let unheard = inquiry.of_this_round.saturating_sub(inquiry.nacks);
        let (reached, first) = (inquiry.reached, inquiry.first);
        inquiry.silent = if reached { 0 } else { inquiry.silent + 1 };
        let silent = inquiry.silent;
        let reached_by_relay = inquiry.reached_by_relay;
        // The member runs and only the direct path failed, which is evidence of packet loss.
        if reached && first {
            self.detector.record_loss(1.0);
        } else if !reached && first && unheard > 0 {
            // Some relays did not even send a nack, so perhaps this node itself receives nothing.
            self.detector.worsen_local_health(1);
        }
        let Some(known) = self.others.get_mut(&of) else { return };
        // The count outlasts the inquiry. A member that can send but not be reached refutes every
        // suspicion, and would otherwise be up again each time.
        known.missed_rounds = known.missed_rounds.saturating_add(1);
        let unreachable = known.unreachable
            || known.missed_rounds >= MAX_MISSED_ROUNDS * self.timeout_factor.get();
        self.changed |= reached && unreachable != known.unreachable;
        if silent >= MAX_SILENT_ROUNDS * self.timeout_factor.get() {
            self.detector.inquiries.remove(&of);
            known.doubted = false;
            return self.suspect(now, of, effects);
        }
        // Only the link between the two nodes is broken, which is no reason to suspect the member.
        if reached && unreachable {
            known.unreachable = true;
            known.reached_by_relay = reached_by_relay;
            self.detector.inquiries.remove(&of);
            return;
        }
        self.start_retry_round(now, of, effects);
    }

    /// The addresses of the members that have not answered a direct probe in time.
    pub fn late_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        let late = self.detector.inquiries.iter().filter(|(_, it)| !it.is_first_probe_on_time());
        late.filter_map(|(of, _)| self.others.get(of)).map(|known| known.addr)
    }

    /// Notes a sign that a member is alive, other than an ack to this node.
    pub(super) fn note_sign_of_life(&mut self, of: MemberNumber) {
        let Some(inquiry) = self.detector.inquiries.get_mut(&of) else { return };
        (inquiry.reached, inquiry.doubt_at) = (true, Duration::MAX);
        if let Some(known) = self.others.get_mut(&of) {
            self.changed |= std::mem::take(&mut known.doubted);
        }
    }

    /// Stops sending data to a member that has been silent for too long. Other nodes are not told.
    pub(super) fn doubt(&mut self, now: Now, of: MemberNumber) {
        let Some(inquiry) = self.detector.inquiries.get_mut(&of) else { return };
        if inquiry.doubt_at <= now {
            inquiry.doubt_at = Duration::MAX;
            self.disputes.remove(&of);
            if let Some(known) = self.others.get_mut(&of) {
                (known.doubted, self.changed) = (true, true);
            }
        }
    }

    fn start_retry_round(&mut self, now: Now, of: MemberNumber, effects: &mut Vec<Effect>) {
        let seq = self.probe(now, of, effects);
        let distance = self.distance_factor(of);

        let Some(inquiry) = self.detector.inquiries.get_mut(&of) else { return };
        if inquiry.doubt_at == Duration::MAX {
            inquiry.doubt_at = now + DOUBT_DELAY * distance * self.timeout_factor;
        }
        (inquiry.began, inquiry.until) = (now, now + RETRY_ROUND * inquiry.timeout_multiplier);
        (inquiry.seq, inquiry.nacks, inquiry.reached, inquiry.first) = (seq, 0, false, false);
        self.ask_relays(now, of, effects);
    }

    fn ask_relays(&mut self, now: Now, target: MemberNumber, effects: &mut Vec<Effect>) {
        // A small cluster has few relays. Extra direct probes make up for them against packet loss.
        for _ in self.others.len().saturating_sub(1)..RELAYS {
            self.probe(now, target, effects);
        }
        let Some(inquiry) = self.detector.inquiries.get(&target) else { return };
        let relays = self.pick_relays(target, &inquiry.relays.clone());
        let Some(inquiry) = self.detector.inquiries.get_mut(&target) else { return };
        (inquiry.asked, inquiry.of_this_round) = (true, relays.len());
        inquiry.relays.extend(&relays);
        let about = ProbeTarget { seq: inquiry.seq, target, answered: false };
        relays.into_iter().for_each(|relay| self.send_ask(relay, about, effects));
    }

    /// Picks relays among the members that answer this node.
    fn pick_relays(&mut self, target: MemberNumber, asked: &[MemberNumber]) -> Vec<MemberNumber> {
        let len = self.detector.order.len();
        // A large cluster is sampled, so that the cost does not grow with its size.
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
        // New relays, and those in other zones, are the most likely to have another network path.
        picked.sort_by_key(|of| (asked.contains(of), zone(*of) == mine));
        picked.truncate(RELAYS);
        picked
    }

    /// Probes a member on behalf of another.
    pub(super) fn on_indirect_probe_request(
        &mut self,
        now: Now,
        by: MemberNumber,
        errand: &IndirectProbe,
        effects: &mut Vec<Effect>,
    ) {
        let Some(known) = self.others.get(&errand.target) else { return };
        // The table must stay bounded. The requester has other relays.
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
        // The short timeout lets the nack arrive before the requester's round ends.
        self.detector
            .relayed
            .insert(seq, RelayedProbe { by, about, until: now + late.mul_f64(0.8) });
    }

    /// Handles a relay's ack or nack.
    pub(super) fn on_indirect_probe_result(&mut self, by: MemberNumber, errand: &IndirectProbe) {
        let Some(inquiry) = self.detector.inquiries.get_mut(&errand.target) else { return };
        // Only a relay that was asked may vouch for the member.
        if !inquiry.relays.contains(&by) {
            return;
        }
        // An ack proves that the member runs, whichever round it is from. A nack counts only for
        // its own round.
        if errand.answered {
            inquiry.reached_by_relay = true;
            self.note_sign_of_life(errand.target);
        } else if errand.seq == inquiry.seq {
            inquiry.nacks += 1;
        }
    }
}
