//! What is known of one other member.
//!
//! Invariants: datagrams from before a member's restart change nothing. What a member said of
//! itself is replaced only by what it said later. `detector` and `view` act on this knowledge, and
//! `claims` merges what others say.

use std::net::SocketAddr;
use std::time::Duration;

use ringdove_protocol::ring::{Epoch, Member, MemberNumber, NodeId};
use ringdove_protocol::wire::gossip::{
    Claim, ContactInfo, Digest, DiskSpace, FactVersion, GossipHeader, Heartbeat, Latency,
    MemberDetails, MemberState, NoticeCode, Protocols, StallCause,
};

use super::Ignored;
use super::cluster_time::Reading;
use crate::event::Now;
use crate::state::Moved;

/// For how long datagrams from before a member's restart may still arrive after it.
const MAX_DATAGRAM_DELAY: Duration = Duration::from_secs(5);
/// A member that still answers this long after its data lanes closed was not simply killed.
const LANE_GRACE: Duration = Duration::from_secs(1);

/// What tells the processes of a member apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Process {
    boot: u64,
    nonce: u64,
}

/// What is known of another member.
#[derive(Debug)]
pub(crate) struct RemoteMember {
    pub id: NodeId,
    /// The member's last known address.
    pub addr: SocketAddr,
    /// The member's boot counter when it had that address.
    addr_boot: u64,
    /// The claim about the member's state; `None` if none has arrived since this node started.
    pub claim: Option<Claim>,
    /// The members that found it silent, while it is suspect.
    pub accusers: Vec<MemberNumber>,
    pub essentials: Option<ContactInfo>,
    pub details: Option<MemberDetails>,
    /// The member's contribution to the fingerprint.
    pub fingerprint: u64,
    /// The member's latest process that was heard from.
    process: Option<Process>,
    /// When this node learnt of the member's latest restart.
    restarted_at: Now,
    /// The member's highest known boot counter.
    pub boot: u64,
    /// When its last heartbeat arrived.
    pub last_heard: Option<Now>,
    /// When its last hello arrived. Hellos also take the addresses of seeds.
    pub last_hello: Option<Now>,
    /// The last heartbeat of a member with the same address that has been removed from the ring.
    pub last_heard_at_address: Option<Now>,
    /// Whether this node and its relays have had no ack for a while. No other member has been told
    /// yet.
    pub doubted: bool,
    /// Whether there are signs that it runs, but it does not answer this node's probes.
    pub unreachable: bool,
    /// In how many rounds of inquiries it has not answered since its last ack.
    pub missed_rounds: u32,
    /// Whether a relay reached it in the inquiry that last found it unreachable.
    pub reached_by_relay: bool,
    /// Whether it was up when the view was last published.
    pub up: bool,
    /// Since when it has been up, or down.
    pub since: Now,
    /// Whether its data lanes are open; `None` before the server has reported on them.
    pub lane: Option<bool>,
    /// Since when its data lanes have been open, or closed.
    pub lane_since: Now,
    /// Whether it has answered no probe since its lanes were closed. A rollback of this node closes them
    /// too, and the member would report that in its ack.
    pub awaits_ack: bool,
    /// This node's last probe before they were closed. An ack up to that one may be from before the rollback.
    pub probe_before_close: u64,
    pub round_trip: RoundTrip,
    /// The highest sequence number of its probes. Lower ones are late or duplicates.
    pub their_seq: u64,
    /// The member's current name.
    pub name: String,
    pub epoch: Epoch,
    pub ring: u64,
    /// The highest position seen of each of its logs.
    log: Vec<u64>,
    log_compared: bool,
    /// Whether the member came back with shorter logs than it had reported.
    pub rolled_back: bool,
    /// The ID of the newest secret that it has.
    pub secret: u64,
    /// Whether it lets in nodes and clients without a secret, too.
    pub plain: bool,
    /// Whether it accepts older secrets, too.
    pub older_secrets: bool,
    /// Whether it says that its Redis front is turned off.
    pub redis_off: bool,
    /// Whether it says that it can get no ring decided.
    pub cannot_lead: bool,
    /// Whether a second process has its ID.
    pub duplicated: bool,
    /// When an outdated process with its ID may next be told of the later one.
    pub next_correction: Now,
    /// The protocols that it announced, and its boot counter at that time.
    protocols: Option<(u64, Protocols)>,
    /// The codes of its most severe notices.
    pub notices: Vec<NoticeCode>,
    /// Its wall clock, as its last ack showed it.
    pub clock: Option<Reading>,
    /// Whether it says that it has no memory for new keys.
    pub keys_full: bool,
    /// Why it says that it does not store writes in time.
    pub stall: Option<StallCause>,
    /// When it first said so.
    stalled_since: Now,
    /// Whether it says that an operation of its disk was slow a short while ago.
    pub disk_was_slow: bool,
    /// Its latency and whether it is slow, as it last said.
    pub latency: Option<Latency>,
    /// When it last said that it has become slow, or has ceased to be.
    verdict_changed_at: Option<Now>,
    /// How many seconds ago the keys expired that the member is removing; 0 unless that is long.
    pub expiry_backlog_s: u32,
    /// A member to which it says that it cannot send data.
    pub cut_off_from: Option<MemberNumber>,
    /// The space on its disk, as it last said.
    pub space: Option<DiskSpace>,
}

impl RemoteMember {
    pub fn new(member: &Member, moved: &[Moved], now: Now) -> Self {
        let moved = moved.iter().find(|moved| moved.id == member.id);
        let boot = moved.map_or(0, |moved| moved.boot);
        RemoteMember {
            id: member.id,
            addr: moved.map_or(member.addr, |moved| moved.addr),
            addr_boot: boot,
            claim: None,
            accusers: Vec::new(),
            essentials: None,
            details: None,
            fingerprint: 0,
            process: None,
            restarted_at: now,
            boot,
            last_heard: None,
            last_hello: None,
            last_heard_at_address: None,
            doubted: false,
            unreachable: false,
            missed_rounds: 0,
            reached_by_relay: false,
            up: false,
            since: now,
            lane: None,
            lane_since: now,
            awaits_ack: false,
            probe_before_close: 0,
            round_trip: RoundTrip::default(),
            their_seq: 0,
            name: member.name.clone(),
            epoch: Epoch(0),
            ring: 0,
            log: Vec::new(),
            log_compared: false,
            rolled_back: false,
            secret: 0,
            plain: false,
            older_secrets: false,
            redis_off: false,
            cannot_lead: false,
            duplicated: false,
            next_correction: now,
            protocols: None,
            notices: Vec::new(),
            clock: None,
            keys_full: false,
            stall: None,
            stalled_since: now,
            disk_was_slow: false,
            latency: None,
            verdict_changed_at: None,
            expiry_backlog_s: 0,
            cut_off_from: None,
            space: None,
        }
    }

    pub fn state(&self) -> Option<MemberState> {
        self.claim.map(|claim| claim.state)
    }

    /// Whether the member answers, as far as this node knows.
    pub fn answers(&self) -> bool {
        let alive = self.state() == Some(MemberState::Alive) && self.essentials.is_some();
        alive && !self.doubted && !self.unreachable
    }

    /// Forgets that this node's probes have gone unanswered.
    pub fn clear_doubts(&mut self) {
        self.doubted = false;
        self.unreachable = false;
        self.missed_rounds = 0;
    }

    /// Whether data may be sent to the member: it answers, and its lanes are not known to be
    /// broken.
    pub fn usable(&self) -> bool {
        self.up && self.lane != Some(false) && !self.awaits_ack
    }

    /// Whether heartbeats or hellos of the member still arrive, although it counts as down.
    pub fn is_heard_while_down(&self, now: Now) -> bool {
        let is_recent = |heard: Now| heard > self.since && now <= heard + MAX_DATAGRAM_DELAY;
        !self.up
            && self.state() != Some(MemberState::Left)
            && self.last_heard.max(self.last_hello).is_some_and(is_recent)
    }

    /// Whether a member that has just been removed answered at this member's address.
    pub fn has_lost_address_to_removed(&self, now: Now) -> bool {
        let is_recent = |heard: Now| heard > self.since && now <= heard + MAX_DATAGRAM_DELAY;
        !self.up && self.last_heard_at_address.is_some_and(is_recent)
    }

    /// Whether the member keeps answering although its data lanes are closed.
    pub fn answers_without_lanes(&self) -> bool {
        // Allow some time. A killed process closes its lanes at once, while its last heartbeats
        // still count. A process that has just started is still opening them.
        let since = self.lane_since.max(self.restarted_at);
        self.lane == Some(false) && self.last_heard.is_some_and(|heard| heard >= since + LANE_GRACE)
    }

    /// The protocols that the member's latest process announced. An earlier process may have been
    /// of another release.
    pub fn protocols(&self) -> Option<Protocols> {
        self.protocols.filter(|(boot, _)| *boot == self.boot).map(|(_, protocols)| protocols)
    }

    /// The member's boot counter when it had the known address.
    pub fn addr_boot(&self) -> u64 {
        self.addr_boot
    }

    /// Checks that a datagram comes from the member's latest process, or from a new one.
    pub fn admits(&mut self, head: &GossipHeader, now: Now) -> Result<(), Ignored> {
        if head.boot < self.boot {
            // No datagram travels for so long: the earlier process still runs.
            self.duplicated |=
                self.process.is_some() && now > self.restarted_at + MAX_DATAGRAM_DELAY;
            return Err(if self.duplicated { Ignored::Doubled } else { Ignored::Stale });
        }
        let process = Process { boot: head.boot, nonce: head.process_nonce };
        match self.process {
            Some(known) if known == process => {}
            // Two processes with one boot counter were started from copies of one directory.
            Some(known) if known.boot == head.boot => {
                self.duplicated = true;
                return Err(Ignored::Doubled);
            }
            Some(_) | None => {
                // A new process numbers its probes from the start, and its logs must be checked
                // again.
                (self.process, self.restarted_at) = (Some(process), now);
                self.their_seq = 0;
                (self.duplicated, self.rolled_back, self.log_compared) = (false, false, false);
            }
        }
        self.note_boot(head.boot, now);
        Ok(())
    }

    /// Notes that the member has reached this boot counter, so that earlier processes no longer
    /// count.
    pub fn note_boot(&mut self, boot: u64, now: Now) {
        if self.boot < boot {
            self.boot = boot;
            self.stall = None;
            self.latency = None;
            self.verdict_changed_at = None;
            self.cut_off_from = None;
            if self.process.is_some_and(|known| known.boot < boot) {
                self.restarted_at = now;
            }
        }
    }

    /// Records a probe's sequence number, and returns whether it is the highest so far.
    pub fn is_new_probe(&mut self, seq: u64) -> bool {
        let counts = self.their_seq < seq;
        self.their_seq = self.their_seq.max(seq);
        counts
    }

    /// Whether these log positions are beyond any that were reported under this ID.
    pub fn is_behind(&self, log: &[u64]) -> bool {
        let known = self.log.iter().copied().chain(std::iter::repeat(0));
        log.iter().zip(known).any(|(new, known)| *new > known)
    }

    /// Notes what the member says of itself in every heartbeat. Returns whether that may change the view.
    pub fn on_heartbeat(&mut self, beat: &Heartbeat, now: Now) -> bool {
        let has_new_verdict = self.note_latency(beat.latency, now);
        let changes_view =
            has_new_verdict || self.stall != beat.stall || self.disk_was_slow != beat.disk_was_slow;
        self.last_heard = Some(now);
        (self.secret, self.plain) = (beat.secret, beat.plain);
        self.older_secrets = beat.older_secrets;
        self.redis_off = beat.redis_off;
        self.keys_full = beat.keys_full;
        if self.stall.is_none() {
            self.stalled_since = now;
        }
        // A stall lasts much longer, so such an early heartbeat without it has been overtaken.
        if beat.stall.is_some() || now >= self.stalled_since + MAX_DATAGRAM_DELAY {
            self.stall = beat.stall;
        }
        self.disk_was_slow = beat.disk_was_slow;
        self.expiry_backlog_s = beat.expiry_backlog_s;
        self.cut_off_from = beat.cut_off_from;
        self.space = beat.space;
        self.protocols = Some((beat.head.boot, beat.protocols));
        self.notices.clone_from(&beat.notices);
        if !self.log_compared && !beat.log.is_empty() {
            // Compare only once per process, because later heartbeats may overtake each other.
            self.log_compared = true;
            self.rolled_back = self.log.iter().zip(&beat.log).any(|(known, new)| new < known);
        }
        self.log.resize(self.log.len().max(beat.log.len()), 0);
        for (known, new) in self.log.iter_mut().zip(&beat.log) {
            *known = (*known).max(*new);
        }
        changes_view
    }

    /// Notes the latency in a heartbeat, and returns whether the member has become slow, or ceased to be.
    fn note_latency(&mut self, latency: Option<Latency>, now: Now) -> bool {
        let is_slow = |latency: Option<Latency>| latency.is_some_and(|it| it.is_slow);
        let differs = is_slow(latency) != is_slow(self.latency);
        // A verdict lasts much longer, so such an early heartbeat with the other one has been overtaken.
        let is_early =
            self.verdict_changed_at.is_some_and(|since| now < since + MAX_DATAGRAM_DELAY);
        if differs && is_early {
            return false;
        }
        if differs {
            self.verdict_changed_at = Some(now);
        }
        self.latency = latency;
        differs
    }

    /// Adopts what the member said of itself, if that is newer than what is known. Returns whether
    /// it was.
    pub fn learn(
        &mut self,
        essentials: Option<ContactInfo>,
        details: Option<MemberDetails>,
    ) -> bool {
        let mut news = false;
        if let Some(new) = essentials
            && self.essentials.is_none_or(|old| old.stamp < new.stamp)
        {
            news = true;
            self.essentials = Some(new);
            self.moves(new.stamp.boot, new.addr);
        }
        if let Some(new) = details
            && self.details.as_ref().is_none_or(|old| old.stamp < new.stamp)
        {
            news = true;
            self.name.clone_from(&new.name);
            self.cannot_lead = new.cannot_lead;
            // Details are refreshed rarely, so a heartbeat may already have named a newer ring.
            if self.epoch < new.epoch {
                (self.epoch, self.ring) = (new.epoch, new.ring);
            }
            self.details = Some(new);
        }
        news
    }

    fn moves(&mut self, boot: u64, addr: SocketAddr) {
        // Gossip may arrive in any order, and an address from an earlier boot must not replace a
        // later one.
        if self.addr_boot <= boot {
            (self.addr, self.addr_boot) = (addr, boot);
        }
    }

    /// Adopts the address that the member named in a hello with this boot counter, and returns
    /// whether it is new.
    pub fn seen_at(&mut self, boot: u64, addr: SocketAddr) -> bool {
        // Gossip outranks a hello, unless the known address is from an earlier boot or the member
        // does not answer there. Others may have spread the new boot counter without the new
        // address. And if all members have moved, no gossip arrives at all.
        let unconfirmed = !self.answers();
        let later = self.boot <= boot && (self.addr_boot < boot || unconfirmed);
        let elsewhere = later && self.addr != addr;
        if elsewhere {
            self.addr = addr;
        }
        elsewhere
    }

    pub fn digest(&self, of: MemberNumber) -> Digest {
        Digest {
            of,
            claim: self.claim,
            contact: self.essentials.map_or(FactVersion::default(), |it| it.stamp),
            details: self.details.as_ref().map_or(FactVersion::default(), |it| it.stamp),
        }
    }
}

/// A smoothed estimate of the round-trip time and its deviation (Jacobson 1988).
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RoundTrip {
    mean: Option<Duration>,
    deviation: Duration,
}

impl RoundTrip {
    pub fn sample(&mut self, took: Duration) {
        match self.mean {
            None => (self.mean, self.deviation) = (Some(took), took / 2),
            Some(mean) => {
                self.deviation = (self.deviation * 3 + mean.abs_diff(took)) / 4;
                self.mean = Some((mean * 7 + took) / 8);
            }
        }
    }

    /// `None` before the first sample.
    pub fn mean(&self) -> Option<Duration> {
        self.mean
    }

    /// The time after which an ack counts as late; `None` before the first sample.
    pub fn timeout(&self) -> Option<Duration> {
        self.mean.map(|mean| mean + self.deviation * 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A member restarts at another address. Gossip reports the restart before the member's hello
    /// names the address.
    #[test]
    fn the_address_of_a_restarted_member_is_believed_although_its_restart_is_known() {
        let addr = |last: u8| SocketAddr::from(([10, 0, 0, last], 7400));
        let member = Member {
            number: MemberNumber(1),
            id: NodeId(1),
            name: "n1".to_owned(),
            addr: addr(1),
            zone: String::new(),
            weight: 1,
            since: Epoch(1),
            leaving: false,
        };
        let mut known = RemoteMember::new(&member, &[], Now::ZERO);
        let told = |boot| ContactInfo {
            stamp: FactVersion { boot, version: 1 },
            addr: addr(1),
            shards: 1,
        };
        known.note_boot(1, Now::ZERO);
        known.learn(Some(told(1)), None);
        known.claim = Some(Claim { boot: 2, incarnation: 0, state: MemberState::Alive });
        known.note_boot(2, Now::ZERO);
        assert!(known.seen_at(2, addr(2)));
        assert_eq!(known.addr, addr(2));
        assert!(!known.seen_at(1, addr(1)), "an earlier process tells nothing");
        known.learn(Some(ContactInfo { addr: addr(3), ..told(2) }), None);
        assert!(!known.seen_at(2, addr(2)), "what it told all members counts more");
    }
}
