//! Failure detection: probes one after the other, and how long accusations stand.
//!
//! SWIM (Das, Gupta, Motivala 2002) with Lifeguard's awareness of the node's own troubles (Dadgar, Phillips, Currey
//! 2018). Every period one member is probed, in a shuffled order. One that does not answer in time is looked into
//! (`inquiry`), and may become suspect. Then [`COMMITTEE`] members, which all pick alike, check it at once, and the
//! more of them confirm, the sooner it is *down*.
//!
//! In clusters of up to [`SMALL`] members all are probed every [`CYCLE`], whether down or not; in larger ones one
//! member every [`PERIOD`], and those that are down now and then, for ever.
//!
//! Invariant: a paused node accuses no member because of answers that it missed itself. Every table here is bounded.
//! Not here: the effect of an accusation (`claims`).

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;
use siphasher::sip::SipHasher24;

use super::super::{Effect, Now};
use super::inquiry::{FIRST_ROUND, Inquiry, RelayedProbe};
use super::local_member::ProbeTarget;
use super::remote_member::ClockOffset;
use super::{Ignored, Membership};
use crate::ring::MemberNumber;
use crate::wire::gossip::{Heartbeat, MAX_ACCUSERS, MemberState};

/// How often a member is probed: when the first round about the one before is over.
const PROBE_PERIOD: Duration = FIRST_ROUND;
/// In clusters of up to so many members ...
pub(super) const SMALL_CLUSTER_SIZE: usize = 6;
/// ... all are probed this often.
const SMALL_CLUSTER_CYCLE: Duration = Duration::from_secs(1);
/// How many members check a suspicion.
pub(super) const COMMITTEE_SIZE: usize = 5;
/// How many of the members that only relays reach are tried again each second.
const MAX_UNREACHABLE_RETRIES: usize = 4;
/// How long a suspicion stands at least and at most, on a network that loses nothing.
const MIN_SUSPICION_TIMEOUT: Duration = Duration::from_millis(2500);
const MAX_SUSPICION_FACTOR: u32 = 6;
/// How strained a node can be.
const MAX_LOCAL_HEALTH: u32 = 8;
/// For how long an answer to a probe counts.
const ACK_TIMEOUT: Duration = Duration::from_millis(1750);
/// How many probes may be unanswered.
const MAX_PENDING_PROBES: usize = 512;
/// How often members that are down are called, in larger clusters.
const DOWN_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How many members are told of log positions, and how often one of them is.
const WITNESSES: usize = 5;
const WITNESS_INTERVAL: Duration = Duration::from_secs(1);
/// How many others are called after a start.
const STARTUP_PROBES: usize = 3;

/// A probe that may be answered.
#[derive(Debug)]
struct PendingProbe {
    to: MemberNumber,
    at: Now,
    /// Whether this node has not been paused since.
    timed: bool,
}

#[derive(Debug)]
pub(super) struct Detector {
    /// The members to probe, in turn.
    pub order: Vec<MemberNumber>,
    next: usize,
    next_probe: Now,
    next_call: Now,
    next_witness: Now,
    /// The members to tell of log positions, and how many of them do not know the latest.
    witnesses: Vec<MemberNumber>,
    outdated_witnesses: usize,
    seq: u64,
    pending: BTreeMap<u64, PendingProbe>,
    /// Probes on behalf of others, by number; `inquiry` limits how many there are.
    pub relayed: BTreeMap<u64, RelayedProbe>,
    pub inquiries: BTreeMap<MemberNumber, Inquiry>,
    /// Since when members are suspect.
    pub suspicions: BTreeMap<MemberNumber, Now>,
    /// Lifeguard's local health: 0 is well.
    local_health: u32,
    /// The share of this node's probes that only relays could deliver.
    loss_rate: f64,
    /// Until when no suspect becomes down.
    grace_until: Now,
}

impl Detector {
    pub fn new(now: Now) -> Self {
        Detector {
            order: Vec::new(),
            next: 0,
            next_probe: now,
            next_call: now + DOWN_PROBE_INTERVAL,
            next_witness: now,
            witnesses: Vec::new(),
            outdated_witnesses: 0,
            seq: 0,
            pending: BTreeMap::new(),
            relayed: BTreeMap::new(),
            inquiries: BTreeMap::new(),
            suspicions: BTreeMap::new(),
            local_health: 0,
            loss_rate: 0.0,
            grace_until: Duration::ZERO,
        }
    }

    pub fn worsen_local_health(&mut self, more: u32) {
        self.local_health = (self.local_health + more).min(MAX_LOCAL_HEALTH);
    }

    /// The factor by which a node with troubles of its own lengthens all times.
    pub fn timeout_multiplier(&self) -> u32 {
        self.local_health + 1
    }

    pub fn record_loss(&mut self, sample: f64) {
        self.loss_rate += (sample - self.loss_rate) / 16.0;
    }

    /// A member was removed.
    fn forget(&mut self, of: MemberNumber) {
        self.inquiries.remove(&of);
        self.suspicions.remove(&of);
        self.order.retain(|other| *other != of);
    }

    /// This node was paused for this long.
    fn shift(&mut self, away: Duration, now: Now) {
        self.grace_until = now + PROBE_PERIOD * 2;
        self.next_probe += away;
        for open in self.pending.values_mut() {
            (open.at, open.timed) = ((open.at + away).min(now), false);
        }
        self.relayed.values_mut().for_each(|sent| sent.until += away);
        self.inquiries.values_mut().for_each(|inquiry| inquiry.shift(away));
        self.suspicions.values_mut().for_each(|since| *since = (*since + away).min(now));
    }
}

/// Rendezvous hashing: for a member all nodes pick the same others, those with the lowest hashes.
pub(super) fn rendezvous(of: MemberNumber, other: MemberNumber) -> u64 {
    let mut hasher = SipHasher24::new();
    hasher.write(b"member");
    hasher.write_u16(of.0.to_le());
    hasher.write_u16(other.0.to_le());
    hasher.finish()
}

impl Membership {
    fn is_small_cluster(&self) -> bool {
        self.ring.members.len() <= SMALL_CLUSTER_SIZE
    }

    /// The time until the next probe.
    fn interval(&mut self) -> Duration {
        let others = self.others.len().max(1) as u32;
        let interval = if self.is_small_cluster() {
            PROBE_PERIOD.min(SMALL_CLUSTER_CYCLE / others)
        } else {
            PROBE_PERIOD * self.detector.timeout_multiplier()
        };
        interval.mul_f64(self.random.random_range(0.9..1.1))
    }

    /// The members have changed: new ones get random places, so that they are not probed all at once.
    pub(super) fn reorder(&mut self) {
        let gone = self.detector.order.iter().filter(|of| !self.others.contains_key(of));
        for of in Vec::from_iter(gone.copied()) {
            self.detector.forget(of);
            self.rumours.end(of);
        }
        let order = &mut self.detector.order;
        let known: std::collections::BTreeSet<_> = order.iter().copied().collect();
        for of in self.others.keys().filter(|of| !known.contains(of)) {
            order.insert(self.random.random_range(0..=order.len()), *of);
        }
        let mut witnesses = Vec::from_iter(self.others.keys().copied());
        witnesses.sort_by_key(|other| rendezvous(self.me, *other));
        witnesses.truncate(WITNESSES);
        (self.detector.witnesses, self.detector.outdated_witnesses) = (witnesses, WITNESSES);
    }

    /// Calls the members that know most about earlier starts of this node, and a few others. The fingerprints in their
    /// answers differ from this node's, and that starts a comparison.
    pub(super) fn probe_at_start(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let mut called = self.detector.witnesses.clone();
        for _ in 0..STARTUP_PROBES.min(self.detector.order.len()) {
            let at = self.random.random_range(0..self.detector.order.len());
            called.push(self.detector.order[at]);
        }
        called.sort_unstable();
        called.dedup();
        called.into_iter().for_each(|of| self.call(now, of, effects));
    }

    /// Logs are synced further than the witnesses know.
    pub fn log_position(&mut self, now: Now, positions: Vec<u64>, effects: &mut Vec<Effect>) {
        let first = self.local.log.is_empty() && !positions.is_empty();
        if self.local.log != positions {
            self.local.log = positions;
            self.detector.outdated_witnesses = self.detector.witnesses.len();
        }
        if first {
            self.probe_at_start(now, effects);
        }
    }

    /// Probes a member. Nothing follows if it does not answer.
    pub fn call(&mut self, now: Now, to: MemberNumber, effects: &mut Vec<Effect>) {
        self.probe(now, to, effects);
    }

    pub(super) fn probe(&mut self, now: Now, to: MemberNumber, effects: &mut Vec<Effect>) -> u64 {
        self.detector.seq += 1;
        let seq = self.detector.seq;
        self.detector.pending.insert(seq, PendingProbe { to, at: now, timed: true });
        if self.detector.pending.len() > MAX_PENDING_PROBES {
            self.detector.pending.pop_first();
        }
        self.send_probe(to, seq, effects);
        seq
    }

    /// Does what is due.
    pub fn tick(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.expire_probes(now, effects);
        let due =
            self.detector.inquiries.iter().filter(|(_, inquiry)| inquiry.next_deadline() <= now);
        for (of, over) in Vec::from_iter(due.map(|(of, inquiry)| (*of, inquiry.is_late(now)))) {
            self.doubt(now, of);
            if over {
                self.on_probe_timeout(now, of, effects);
            }
        }
        let suspects = Vec::from_iter(self.detector.suspicions.keys().copied());
        for of in suspects {
            if self.suspicion_deadline(of).is_some_and(|at| at <= now) {
                self.declare_down(now, of, effects);
            }
        }
        if !self.others.is_empty() && self.detector.next_probe <= now {
            self.detector.next_probe = now + self.interval();
            self.probe_next(now, effects);
        }
        if self.detector.next_call <= now {
            self.detector.next_call = now + DOWN_PROBE_INTERVAL;
            self.probe_down_member(now, effects);
            self.probe_unreachable(now, effects);
        }
        if self.detector.outdated_witnesses > 0 && self.detector.next_witness <= now {
            self.detector.next_witness = now + WITNESS_INTERVAL;
            self.detector.outdated_witnesses -= 1;
            if let Some(witness) =
                self.detector.witnesses.get(self.detector.outdated_witnesses).copied()
                && !self.is_small_cluster()
            {
                self.call(now, witness, effects);
            }
        }
        self.gossip(now, effects);
        self.compare_again(now, effects);
    }

    /// When [`Membership::tick`] has something to do; `None` when alone.
    pub fn next_deadline(&self) -> Option<Now> {
        if self.others.is_empty() {
            return None;
        }
        let detector = &self.detector;
        let condemned = detector.suspicions.keys().filter_map(|of| self.suspicion_deadline(*of));
        let inquiries = detector.inquiries.values().map(Inquiry::next_deadline);
        let errands = detector.relayed.values().map(|sent| sent.until);
        let witness = (detector.outdated_witnesses > 0).then_some(detector.next_witness);
        let next = [detector.next_probe, detector.next_call];
        let rest = self
            .rumours_due()
            .into_iter()
            .chain(witness)
            .chain(next)
            .chain(self.details_due())
            .chain(self.next_comparison())
            .chain(self.publish_due());
        condemned.chain(inquiries).chain(errands).chain(rest).min()
    }

    /// Drops probes that cannot be answered any more, and errands that took too long.
    fn expire_probes(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let old = |open: &PendingProbe| now.saturating_sub(open.at) > ACK_TIMEOUT;
        while self.detector.pending.first_entry().is_some_and(|first| old(first.get())) {
            self.detector.pending.pop_first();
        }
        let late = self.detector.relayed.iter().filter(|(_, sent)| sent.until <= now);
        for seq in Vec::from_iter(late.map(|(seq, _)| *seq)) {
            if let Some(sent) = self.detector.relayed.remove(&seq) {
                self.send_told(sent.by, ProbeTarget { answered: false, ..sent.about }, effects);
            }
        }
    }

    fn probe_next(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let small = self.is_small_cluster();
        for _ in 0..self.detector.order.len() {
            if self.detector.next >= self.detector.order.len() {
                self.detector.next = 0;
                self.detector.order.shuffle(&mut self.random);
            }
            let of = self.detector.order[self.detector.next];
            self.detector.next += 1;
            let rank = self.others.get(&of).and_then(|known| known.state());
            let being = self.detector.inquiries.contains_key(&of);
            match rank {
                Some(MemberState::Alive | MemberState::Suspect) if being => {}
                Some(MemberState::Alive | MemberState::Suspect) => {
                    return self.inquire(now, of, effects);
                }
                None => return self.call(now, of, effects),
                Some(MemberState::Down | MemberState::Left) if small => {
                    return self.call(now, of, effects);
                }
                Some(MemberState::Down | MemberState::Left) => {}
            }
        }
    }

    /// Calls a down member: every second if many are, now and then if few are.
    fn probe_down_member(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let is_down = |of: &&MemberNumber| {
            let rank = self.others.get(of).and_then(|known| known.state());
            matches!(rank, Some(MemberState::Down | MemberState::Left))
        };
        let down = Vec::from_iter(self.detector.order.iter().filter(is_down).copied());
        let alive = self.detector.order.len() - down.len();
        let often = (down.len() as f64 / (alive + 1) as f64).min(1.0);
        if !down.is_empty() && !self.is_small_cluster() && self.random.random_bool(often) {
            let of = down[self.random.random_range(0..down.len())];
            self.call(now, of, effects);
        }
    }

    /// Calls unreachable members early: the link may recover before their turn.
    fn probe_unreachable(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let cut = self.others.iter().filter(|(_, known)| known.unreachable);
        let mut cut = Vec::from_iter(cut.map(|(of, _)| *of));
        cut.shuffle(&mut self.random);
        cut.truncate(MAX_UNREACHABLE_RETRIES);
        cut.into_iter().for_each(|of| self.call(now, of, effects));
    }

    /// Probes are answered at once.
    pub(super) fn on_probe(
        &mut self,
        now: Now,
        at: SocketAddr,
        from: MemberNumber,
        beat: &Heartbeat,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Ignored> {
        let Some(known) = self.others.get_mut(&from) else { return Err(Ignored::Stranger) };
        if !known.is_new_probe(beat.seq) {
            return Err(Ignored::Stale);
        }
        known.on_heartbeat(beat, now);
        self.asked_to_commit = self.asked_to_commit.max(beat.protocols.asks);
        // It sends, whether or not it receives.
        self.note_sign_of_activity(from);
        self.send_ack(from, at, beat.seq, effects);
        Ok(())
    }

    pub(super) fn on_ack(
        &mut self,
        now: Now,
        from: MemberNumber,
        beat: &Heartbeat,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Ignored> {
        let asked = self.detector.pending.get(&beat.seq);
        let counts =
            |open: &&PendingProbe| open.to == from && now.saturating_sub(open.at) <= ACK_TIMEOUT;
        let Some(open) = asked.filter(counts) else { return Err(Ignored::Stale) };
        let (took, timed) = (now.saturating_sub(open.at), open.timed);
        self.detector.pending.remove(&beat.seq);
        let Some(known) = self.others.get_mut(&from) else { return Err(Ignored::Stranger) };
        known.on_heartbeat(beat, now);
        if timed {
            known.round_trip.sample(took);
            known.clock = ClockOffset::measure(beat.time_ms, self.local.wall_ms, took);
        }
        self.changed |= known.unreachable || known.doubted;
        (known.unreachable, known.doubted) = (false, false);
        // Only the answer to a probe of this process is surely about this process.
        self.changed |= beat.rolled_back && !self.rolled_back;
        self.rolled_back |= beat.rolled_back;
        if let Some(sent) = self.detector.relayed.remove(&beat.seq) {
            self.send_told(sent.by, ProbeTarget { answered: true, ..sent.about }, effects);
        }
        if let Some(inquiry) = self.detector.inquiries.remove(&from)
            && inquiry.is_first_probe_on_time()
        {
            self.detector.local_health = self.detector.local_health.saturating_sub(1);
            self.detector.record_loss(0.0);
        }
        Ok(())
    }

    /// When a suspect is declared down unless it refutes: the more members agree, the sooner.
    fn suspicion_deadline(&self, of: MemberNumber) -> Option<Now> {
        let since = self.detector.suspicions.get(&of)?;
        let accusers = self.others.get(&of)?.accusers.len();
        // The most confirmations that can come and shorten the time.
        let most = self.others.len().saturating_sub(1).min(MAX_ACCUSERS - 1) as f64;
        let confirmed = (accusers.saturating_sub(1) as f64).min(most);
        let least = MIN_SUSPICION_TIMEOUT.mul_f64(1.0 + 4.0 * self.detector.loss_rate);
        let longest = least * MAX_SUSPICION_FACTOR;
        let part = if most > 0.0 { (confirmed + 1.0).ln() / (most + 1.0).ln() } else { 1.0 };
        let time = longest - (longest - least).mul_f64(part);
        Some((*since + time * self.detector.timeout_multiplier()).max(self.detector.grace_until))
    }

    /// This node itself was paused for this long: no member is accused of silence in that time. If others missed this
    /// node, the first answer says so.
    pub fn paused(&mut self, away: Duration, now: Now) {
        self.detector.shift(away, now);
        if away >= PROBE_PERIOD * 2 {
            self.detector.worsen_local_health(
                (away.div_duration_f64(PROBE_PERIOD * 2) as u32).min(MAX_LOCAL_HEALTH / 2),
            );
        }
    }
}
