//! The failure detector: periodic probes, and the timeouts of suspicions.
//!
//! This is SWIM (Das, Gupta, Motivala 2002) with Lifeguard's local health awareness (Dadgar,
//! Phillips, Currey 2018). In every period one member is probed, in a shuffled order. If it does
//! not answer in time, indirect probes follow (`inquiry`), and it may become *suspect*. Then
//! [`COMMITTEE_SIZE`] members, which all nodes pick alike, inquire into it at once. The more of them
//! confirm the suspicion, the sooner the member is declared *down*.
//!
//! In clusters of up to [`SMALL_CLUSTER_SIZE`] members, all are probed in every
//! [`SMALL_CLUSTER_CYCLE`], whether they are down or not. In larger clusters one member is probed
//! per [`PROBE_PERIOD`], and down members are probed occasionally, for ever.
//!
//! Invariants: a node that was paused suspects no member because of acks that it missed itself.
//! Every table here is bounded. `claims` merges and spreads the suspicions.

use std::collections::BTreeMap;
use std::hash::Hasher;
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;
use ringdove_protocol::ring::MemberNumber;
use siphasher::sip::SipHasher24;

use super::cluster_time::{Basis, POLL_BATCH, Reading};
use super::inquiry::{FIRST_ROUND, Inquiry, RelayedProbe};
use super::local_member::ProbeTarget;
use super::{Ignored, Membership};
use crate::event::{Effect, Now};

use ringdove_protocol::wire::gossip::{Heartbeat, LatestProbe, MAX_ACCUSERS, MemberState};

/// The time between two probes. It is the length of the first round of an inquiry.
const PROBE_PERIOD: Duration = FIRST_ROUND;
/// The most members of a cluster that counts as small.
pub(super) const SMALL_CLUSTER_SIZE: usize = 6;
/// How often every member of a small cluster is probed.
const SMALL_CLUSTER_CYCLE: Duration = Duration::from_secs(1);
/// How many members check a suspicion.
pub(super) const COMMITTEE_SIZE: usize = 5;
/// How many of the members that only relays reach are probed directly each second.
const MAX_UNREACHABLE_RETRIES: usize = 4;
/// The shortest suspicion timeout, on a network without loss.
pub(super) const MIN_SUSPICION_TIMEOUT: Duration = Duration::from_millis(2500);
/// The longest suspicion timeout, as a multiple of the shortest.
const MAX_SUSPICION_FACTOR: u32 = 6;
/// The worst local health score.
const MAX_LOCAL_HEALTH: u32 = 8;
/// For how long the ack of a probe counts.
const ACK_TIMEOUT: Duration = Duration::from_millis(1750);
/// The most probes that may be unanswered at once.
const MAX_PENDING_PROBES: usize = 512;
/// How often down members are probed in larger clusters.
const DOWN_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How many members, the *witnesses*, are kept informed of this node's log positions.
const WITNESSES: usize = 5;
/// How often one witness is sent new log positions.
const WITNESS_INTERVAL: Duration = Duration::from_secs(1);
/// How many random members are probed after a start, besides the witnesses.
const STARTUP_PROBES: usize = 3;

/// How many sequence numbers a process skips when it learns that it has gone back to a snapshot.
const ROLLBACK_SEQ_JUMP: u64 = 1 << 24;

/// A probe that waits for its ack.
#[derive(Debug)]
struct PendingProbe {
    to: MemberNumber,
    at: Now,
    /// Whether the round trip can be measured, because this node has not been paused since.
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
    /// The members that are kept informed of this node's log positions.
    witnesses: Vec<MemberNumber>,
    /// How many witnesses have not been sent the latest positions.
    outdated_witnesses: usize,
    /// Whether the members were last told that this node has no room for further partitions.
    has_told_no_room: bool,
    pub(super) seq: u64,
    pending: BTreeMap<u64, PendingProbe>,
    /// Probes on behalf of other members, by sequence number. `inquiry` limits how many there are.
    pub relayed: BTreeMap<u64, RelayedProbe>,
    pub inquiries: BTreeMap<MemberNumber, Inquiry>,
    /// Since when each suspect has been suspected.
    pub suspicions: BTreeMap<MemberNumber, Now>,
    /// Lifeguard's local health score. 0 is healthy.
    local_health: u32,
    /// A moving average of the share of this node's probes that only relays could deliver.
    loss_rate: f64,
    /// Until when no suspect is declared down, after this node was paused.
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
            has_told_no_room: false,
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

    /// The factor by which a node in poor local health lengthens all its timeouts.
    pub fn timeout_multiplier(&self) -> u32 {
        self.local_health + 1
    }

    pub fn record_loss(&mut self, sample: f64) {
        self.loss_rate += (sample - self.loss_rate) / 16.0;
    }

    /// Forgets a member that was removed from the ring.
    fn forget(&mut self, of: MemberNumber) {
        self.inquiries.remove(&of);
        self.suspicions.remove(&of);
        self.order.retain(|other| *other != of);
    }

    /// Postpones all timers by the time for which this node was paused.
    fn shift(&mut self, away: Duration, now: Now) {
        // Refutations may be waiting in the socket, so allow time to read them.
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

/// The rendezvous hash of two members. For a given member, all nodes pick the same others: those
/// with the lowest hashes.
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
        // Jitter keeps the members from probing in lockstep.
        interval.mul_f64(self.random.random_range(0.9..1.1))
    }

    /// Updates the probe order and the witnesses after the members have changed.
    pub(super) fn reorder(&mut self) {
        let gone = self.detector.order.iter().filter(|of| !self.others.contains_key(of));
        for of in Vec::from_iter(gone.copied()) {
            self.detector.forget(of);
            self.rumours.end(of);
            self.time.forget(of);
        }
        let order = &mut self.detector.order;
        let known: std::collections::BTreeSet<_> = order.iter().copied().collect();
        // New members get random positions, so that they are not all probed at once.
        for of in self.others.keys().filter(|of| !known.contains(of)) {
            order.insert(self.random.random_range(0..=order.len()), *of);
        }
        let mut witnesses = Vec::from_iter(self.others.keys().copied());
        // Witnesses are chosen by hash, so that after a restart this node asks the same ones.
        witnesses.sort_by_key(|other| rendezvous(self.me, *other));
        witnesses.truncate(WITNESSES);
        (self.detector.witnesses, self.detector.outdated_witnesses) = (witnesses, WITNESSES);
    }

    /// Probes the witnesses, which know most about this node's earlier processes, and a few other
    /// members. The fingerprints in their acks differ from this node's, which starts a
    /// reconciliation.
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

    /// Records how far this node's logs are fsynced, so that the witnesses learn it.
    pub fn log_position(&mut self, now: Now, positions: Vec<u64>, effects: &mut Vec<Effect>) {
        let first = self.local.log.is_empty() && !positions.is_empty();
        if self.local.log != positions {
            self.local.log = positions;
            self.detector.outdated_witnesses = self.detector.witnesses.len();
        }
        // Only a heartbeat with positions lets the witnesses detect a disk that was rolled back.
        if first {
            self.probe_at_start(now, effects);
        }
    }

    /// Probes a member without starting an inquiry, so a missing ack has no consequence.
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

    /// Runs the timers of the failure detector and of gossip.
    pub fn tick(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.time.update(now, self.local.wall_ms, self.others.len());
        self.expire_probes(now, effects);
        self.expire_disputes(now);
        self.watch_stalls(now, effects);
        self.watch_slowness(now, effects);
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
            self.poll_clocks(now, effects);
        }
        if self.detector.outdated_witnesses > 0 && self.detector.next_witness <= now {
            self.detector.next_witness = now + WITNESS_INTERVAL;
            self.detector.outdated_witnesses -= 1;
            // In a small cluster the regular probes already reach every witness each second.
            if let Some(witness) =
                self.detector.witnesses.get(self.detector.outdated_witnesses).copied()
                && !self.is_small_cluster()
            {
                self.call(now, witness, effects);
            }
        }
        self.tell_room(now, effects);
        self.gossip(now, effects);
        self.compare_again(now, effects);
    }

    fn must_tell_room(&self) -> bool {
        self.lacks_room(self.me) != self.detector.has_told_no_room
    }

    /// Sends all members a heartbeat when this node has run out of room, or has room again.
    ///
    /// The leader decides an abort or a join by that. With the regular probes alone, `doctor` at
    /// another member could advise them long before the leader knows why.
    fn tell_room(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if !self.must_tell_room() {
            return;
        }
        self.detector.has_told_no_room = self.lacks_room(self.me);
        for member in Vec::from_iter(self.others.keys().copied().filter(|it| self.is_up(*it))) {
            self.call(now, member, effects);
        }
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
            .chain(self.must_tell_room().then_some(Now::ZERO))
            .chain(next)
            .chain(self.details_due())
            .chain(self.next_comparison())
            .chain(self.disputes.values().copied())
            .chain(self.lane_checks.next_deadline())
            .chain(self.publish_due());
        condemned.chain(inquiries).chain(errands).chain(rest).min()
    }

    /// Drops probes whose ack would come too late, and sends a nack for each relayed probe that has
    /// timed out.
    fn expire_probes(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let old = |open: &PendingProbe| now.saturating_sub(open.at) > ACK_TIMEOUT;
        while self.detector.pending.first_entry().is_some_and(|first| old(first.get())) {
            self.detector.pending.pop_first();
        }
        let late = self.detector.relayed.iter().filter(|(_, sent)| sent.until <= now);
        for seq in Vec::from_iter(late.map(|(seq, _)| *seq)) {
            if let Some(sent) = self.detector.relayed.remove(&seq) {
                // The nack shows the requester that its own network works (Lifeguard).
                self.send_told(sent.by, ProbeTarget { answered: false, ..sent.about }, effects);
            }
        }
    }

    fn probe_next(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let small = self.is_small_cluster();
        for _ in 0..self.detector.order.len() {
            // A shuffled round robin, unlike a random choice, bounds the time until a member's next
            // probe.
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
                // A member without a claim cannot be suspected, and one that is down need not be.
                None => return self.call(now, of, effects),
                Some(MemberState::Down | MemberState::Left) if small => {
                    return self.call(now, of, effects);
                }
                Some(MemberState::Down | MemberState::Left) => {}
            }
        }
    }

    /// Probes a random down member of a large cluster, so that a network partition heals.
    fn probe_down_member(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let is_down = |of: &&MemberNumber| {
            let rank = self.others.get(of).and_then(|known| known.state());
            matches!(rank, Some(MemberState::Down | MemberState::Left))
        };
        let down = Vec::from_iter(self.detector.order.iter().filter(is_down).copied());
        let alive = self.detector.order.len() - down.len();
        // With this probability all live members together probe each down member about once per
        // interval, at most.
        let often = (down.len() as f64 / (alive + 1) as f64).min(1.0);
        if !down.is_empty() && !self.is_small_cluster() && self.random.random_bool(often) {
            let of = down[self.random.random_range(0..down.len())];
            self.call(now, of, effects);
        }
    }

    /// Probes members that only relays reach, because the link may recover long before their turn.
    fn probe_unreachable(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let cut = self.others.iter().filter(|(_, known)| known.unreachable);
        let mut cut = Vec::from_iter(cut.map(|(of, _)| *of));
        cut.shuffle(&mut self.random);
        cut.truncate(MAX_UNREACHABLE_RETRIES);
        cut.into_iter().for_each(|of| self.call(now, of, effects));
    }

    /// Probes members whose clocks were not read recently, if the time needs a majority. In a small
    /// cluster the regular probes do that.
    pub(super) fn poll_clocks(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if self.is_small_cluster() || !self.time.needs_poll() {
            return;
        }
        let may_answer = self.others.iter().filter(|(_, it)| it.up || it.state().is_none());
        let unread = may_answer.map(|(of, _)| *of).filter(|of| !self.time.has_reading(*of));
        let mut unread = Vec::from_iter(unread);
        unread.shuffle(&mut self.random);
        unread.truncate(POLL_BATCH);
        unread.into_iter().for_each(|of| self.call(now, of, effects));
    }

    /// Answers a probe at once.
    pub(super) fn on_probe(
        &mut self,
        now: Now,
        at: SocketAddr,
        from: MemberNumber,
        beat: &Heartbeat,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Ignored> {
        let Some(known) = self.others.get_mut(&from) else { return Err(Ignored::Stranger) };
        // A duplicate or overtaken probe would replace newer facts about its sender.
        if !known.is_new_probe(beat.seq) {
            let latest = known.their_seq;
            if beat.seq < latest {
                self.send_overtaken(beat, latest, at, effects);
            }
            return Err(Ignored::Stale);
        }
        self.changed |= known.on_heartbeat(beat, now);
        self.asked_to_commit = self.asked_to_commit.max(beat.protocols.asks);
        // The probe shows that its sender runs, even if this node's probes do not reach it.
        self.note_sign_of_life(from);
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
        if let Some(LatestProbe { process_nonce, seq }) = beat.latest_probe {
            if process_nonce != self.local.process_nonce || seq <= self.detector.seq {
                return Err(Ignored::Stale);
            }
            // Other members may remember still later probes.
            self.detector.seq = seq.saturating_add(ROLLBACK_SEQ_JUMP).min(u64::MAX / 2);
            self.memory_rollbacks = self.memory_rollbacks.saturating_add(1);
            self.rolled_back = true;
            self.changed = true;
            return Ok(());
        }
        let asked = self.detector.pending.get(&beat.seq);
        let counts =
            |open: &&PendingProbe| open.to == from && now.saturating_sub(open.at) <= ACK_TIMEOUT;
        let Some(open) = asked.filter(counts) else { return Err(Ignored::Stale) };
        let (took, timed) = (now.saturating_sub(open.at), open.timed);
        self.detector.pending.remove(&beat.seq);
        let Some(known) = self.others.get_mut(&from) else { return Err(Ignored::Stranger) };
        self.changed |= known.on_heartbeat(beat, now);
        // After a pause of this node, the round trip would include the pause.
        if timed {
            known.round_trip.sample(took);
            // A release that sends no time cannot contradict this node's clock.
            let has_time = beat.time_ms > 0;
            let time_ms = if has_time { beat.time_ms } else { self.local.wall_ms };
            let reading = Reading::of(beat, time_ms, now, took);
            known.clock = has_time.then_some(reading);
            self.time.record(from, reading);
        }
        // A node that has guessed the time uses a member only after it has read the member's time.
        if beat.seq > known.probe_before_close
            && (timed || self.time.basis() != Basis::Guessed)
            && std::mem::take(&mut known.awaits_ack)
            && known.usable()
        {
            // The status counts the member from now on, so the shards must not learn of it later.
            self.changed = true;
            self.next_publish = Duration::ZERO;
        }
        self.changed |= known.unreachable || known.doubted;
        known.clear_doubts();
        if timed {
            self.on_round_trip(now, from, took);
        }
        // The flag `rolled_back` is believed only in an ack. A member's own probe may have been
        // meant for an earlier process of this node.
        self.changed |= beat.rolled_back && !self.rolled_back;
        self.rolled_back |= beat.rolled_back;
        if let Some(sent) = self.detector.relayed.remove(&beat.seq) {
            self.send_told(sent.by, ProbeTarget { answered: true, ..sent.about }, effects);
        }
        // Lifeguard: a prompt ack is evidence that this node and its network are healthy.
        if let Some(inquiry) = self.detector.inquiries.remove(&from)
            && inquiry.is_first_probe_on_time()
        {
            self.detector.local_health = self.detector.local_health.saturating_sub(1);
            self.detector.record_loss(0.0);
        }
        Ok(())
    }

    /// When a suspect is declared down unless it refutes the suspicion.
    fn suspicion_deadline(&self, of: MemberNumber) -> Option<Now> {
        let since = self.detector.suspicions.get(&of)?;
        let accusers = self.others.get(&of)?.accusers.len();
        // The most confirmations that can come and shorten the time.
        let most = self.others.len().saturating_sub(1).min(MAX_ACCUSERS - 1) as f64;
        let confirmed = (accusers.saturating_sub(1) as f64).min(most);
        // On a lossy network a refutation needs longer to arrive.
        let least = MIN_SUSPICION_TIMEOUT.mul_f64(1.0 + 4.0 * self.detector.loss_rate);
        let longest = least * MAX_SUSPICION_FACTOR;
        // Lifeguard's dynamic timeout falls logarithmically with the number of confirmations.
        let part = if most > 0.0 { (confirmed + 1.0).ln() / (most + 1.0).ln() } else { 1.0 };
        let time = longest - (longest - least).mul_f64(part);
        Some((*since + time * self.detector.timeout_multiplier()).max(self.detector.grace_until))
    }

    /// Notes that this node itself was paused, so that it suspects no member for silence in that
    /// time. If others suspected this node meanwhile, their first ack says so.
    pub fn paused(&mut self, away: Duration, now: Now) {
        self.detector.shift(away, now);
        self.changed |= self.lane_checks.forget_unanswered();
        if away >= PROBE_PERIOD * 2 {
            self.detector.worsen_local_health(
                (away.div_duration_f64(PROBE_PERIOD * 2) as u32).min(MAX_LOCAL_HEALTH / 2),
            );
        }
    }
}
