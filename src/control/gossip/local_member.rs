//! This node's own gossip state, and the datagrams that it sends.
//!
//! Log positions travel only in heartbeats, and change no fingerprint. Each heartbeat updates its
//! receiver, and a few *witnesses* (see `detector`) are updated within seconds. They are probed
//! first after a start, so a member that knows the old positions notices a disk that was rolled
//! back.
//!
//! Invariants: every datagram to a member that is claimed to be anything but alive carries that
//! claim, so the member can refute it as early as possible. No datagram is longer than
//! [`MAX_DATAGRAM`](ringdove_protocol::wire::datagram::MAX_DATAGRAM). `detector` and `reconcile` decide when to
//! send.

use std::net::SocketAddr;

use rand::seq::SliceRandom;
use ringdove_protocol::ring::{Epoch, MemberNumber, NodeId};
use ringdove_protocol::wire::datagram::Datagram;
use ringdove_protocol::wire::gossip::{
    BODY_BYTES, Claim, ContactInfo, Digest, DiskSpace, DiskState, FactVersion, Gossip,
    GossipHeader, Heartbeat, IndirectProbe, Latency, LatestProbe, MemberDetails, MemberState, News,
    NoticeCode, Protocols, StallCause, heartbeat_bytes,
};

use super::{Membership, rumours};
use crate::event::Effect;
use crate::state::saved_time::StartTime;

/// What this node says of itself.
#[derive(Debug)]
pub(crate) struct LocalMember {
    pub id: NodeId,
    pub boot: u64,
    pub process_nonce: u64,
    pub name: String,
    pub addr: SocketAddr,
    pub shards: u16,
    /// How far each shard's log is fsynced.
    pub log: Vec<u64>,
    /// SWIM's incarnation number. It rises whenever this process refutes a claim about itself.
    pub incarnation: u64,
    /// Whether this node's disks accept writes.
    pub disks: DiskState,
    /// The space on this node's disk, if that is known.
    pub space: Option<DiskSpace>,
    /// Why this node does not store writes in time, or did not until a moment ago.
    pub stall: Option<StallCause>,
    /// Whether an operation of this node's disk was slow a short while ago.
    pub disk_was_slow: bool,
    /// This node's latency and whether it is slow, once it has measured that.
    pub latency: Option<Latency>,
    /// How many seconds ago the keys expired that this node is removing; 0 unless that is long.
    pub expiry_backlog_s: u32,
    /// A member that runs, but to which this node cannot send data.
    pub cut_off_from: Option<MemberNumber>,
    /// The details last gossiped.
    pub announced: ChangingDetails,
    /// The version counter of those details.
    pub version: u64,
    /// The ID of this node's newest secret.
    pub secret: u64,
    /// Whether it lets in nodes and clients without a secret, too.
    pub plain: bool,
    /// Whether it accepts older secrets, too.
    pub older_secrets: bool,
    /// Whether its Redis front is turned off.
    pub redis_off: bool,
    /// Whether this process is shutting down cleanly.
    pub left: bool,
    /// Whether this node has been unable to get a ring decided for some time.
    pub cannot_lead: bool,
    /// The protocols that this node announces.
    pub protocols: Protocols,
    /// The codes of this node's most severe notices.
    pub notices: Vec<NoticeCode>,
    /// The wall clock at the present event, in milliseconds since 1970; 0 if it is unknown.
    pub wall_ms: u64,
    /// What this process knew of the time when it became a member.
    pub start_time: StartTime,
    /// The version counter of this node's address.
    pub addr_version: u64,
}

/// The details of a member that can change while it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ChangingDetails {
    epoch: Epoch,
    ring_hash: u64,
    disks: DiskState,
    cannot_lead: bool,
}

impl ChangingDetails {
    /// The details of a member that has not gossiped any yet.
    pub fn initial(epoch: Epoch) -> Self {
        ChangingDetails { epoch, ring_hash: 0, disks: DiskState::Fine, cannot_lead: false }
    }
}

impl LocalMember {
    pub fn claim(&self) -> Claim {
        let claim = Claim::alive(self.boot, self.incarnation);
        if self.left { claim.with_state(MemberState::Left) } else { claim }
    }

    /// Whether this node can use the new address of a member. A loopback address of another machine
    /// would lead back to this one, whereas the previous address may still work.
    pub fn can_follow(&self, previous: SocketAddr, new: SocketAddr) -> bool {
        let is_elsewhere = !previous.ip().is_loopback() && previous.ip() != self.addr.ip();
        !(new.ip().is_loopback() && is_elsewhere && !self.addr.ip().is_loopback())
    }

    pub fn essentials(&self) -> ContactInfo {
        let stamp = FactVersion { boot: self.boot, version: self.addr_version };
        ContactInfo { stamp, addr: self.addr, shards: self.shards }
    }

    pub fn details(&self) -> MemberDetails {
        let stamp = FactVersion { boot: self.boot, version: self.version };
        let ChangingDetails { epoch, ring_hash: ring, disks, cannot_lead } = self.announced;
        MemberDetails { stamp, name: self.name.clone(), epoch, ring, disks, cannot_lead }
    }

    pub fn digest(&self, of: MemberNumber) -> Digest {
        let (essentials, details) = (self.essentials().stamp, self.details().stamp);
        Digest { of, claim: Some(self.claim()), contact: essentials, details }
    }
}

impl Membership {
    /// The current values of the details that can change while this node runs.
    pub(super) fn current_details(&self) -> ChangingDetails {
        ChangingDetails {
            epoch: self.ring.epoch,
            ring_hash: self.ring_hash,
            disks: self.local.disks,
            cannot_lead: self.local.cannot_lead,
        }
    }

    pub(super) fn head(&self, to: NodeId) -> GossipHeader {
        GossipHeader {
            cluster: self.ring.cluster,
            from: self.local.id,
            to,
            boot: self.local.boot,
            process_nonce: self.local.process_nonce,
            incarnation: self.local.incarnation,
            epoch: self.ring.epoch,
            ring: self.ring_hash,
            fingerprint: self.fingerprints.all(),
        }
    }

    /// The rumour about a member: its claim, and its address if it is alive. A rumour about this
    /// node also has its details.
    fn rumour(&self, of: MemberNumber) -> Option<News> {
        if of == self.me {
            let (claim, accusers) = (self.local.claim(), Vec::new());
            let essentials = Some(self.local.essentials());
            return Some(News {
                of,
                claim,
                accusers,
                contact: essentials,
                details: Some(self.local.details()),
            });
        }
        let known = self.others.get(&of)?;
        let claim = known.claim?;
        let there = claim.state == MemberState::Alive;
        // An address from an earlier boot may be out of date, and that of a down member is of no
        // use.
        let essentials = known.essentials.filter(|it| there && it.stamp.boot == claim.boot);
        Some(News {
            of,
            claim,
            accusers: known.accusers.clone(),
            contact: essentials,
            details: None,
        })
    }

    /// The rumours to piggyback on a datagram for a member, which already has `beside` other bytes.
    fn news_for(&mut self, to: MemberNumber, beside: usize) -> Vec<News> {
        let mut room = BODY_BYTES - beside;
        // A claim that the receiver is not alive goes first, because only the receiver can refute
        // it.
        let accused =
            self.others.get(&to).and_then(|known| known.state()) != Some(MemberState::Alive);
        let mut news = Vec::from_iter(self.rumour(to).filter(|_| accused));
        room -= news.iter().map(News::bytes).sum::<usize>();
        let mut rumours = std::mem::take(&mut self.rumours);
        let limit = rumours::retransmit_limit(self.ring.members.len());
        news.extend(rumours.take(room, limit, |of| self.rumour(of).filter(|_| of != to)));
        self.rumours = rumours;
        news
    }

    fn beat(&mut self, to: MemberNumber, seq: u64) -> Option<Heartbeat> {
        let known = self.others.get(&to)?;
        let (id, rolled_back) = (known.id, known.rolled_back);
        let news = self.news_for(to, heartbeat_bytes(&self.local.log, &self.local.notices));
        Some(Heartbeat { rolled_back, news, ..self.beat_without_news(id, seq) })
    }

    fn beat_without_news(&self, to: NodeId, seq: u64) -> Heartbeat {
        Heartbeat {
            head: self.head(to),
            seq,
            log: self.local.log.clone(),
            rolled_back: false,
            secret: self.local.secret,
            plain: self.local.plain,
            older_secrets: self.local.older_secrets,
            redis_off: self.local.redis_off,
            protocols: self.local.protocols,
            keys_full: self.keys_full_until.is_some(),
            stall: self.local.stall,
            disk_was_slow: self.local.disk_was_slow,
            latency: self.local.latency,
            expiry_backlog_s: self.local.expiry_backlog_s,
            cut_off_from: self.local.cut_off_from,
            space: self.local.space,
            time_ms: 0,
            correction_ms: 0,
            clock_unchecked: false,
            time_guessed: false,
            latest_probe: None,
            notices: self.local.notices.clone(),
            news: Vec::new(),
        }
    }

    pub(super) fn send_probe(&mut self, to: MemberNumber, seq: u64, effects: &mut Vec<Effect>) {
        let Some(beat) = self.beat(to, seq) else { return };
        self.send(to, Datagram::Probe(beat), effects);
    }

    /// Sends an ack to the address that the probe came from.
    pub(super) fn send_ack(
        &mut self,
        to: MemberNumber,
        at: SocketAddr,
        seq: u64,
        effects: &mut Vec<Effect>,
    ) {
        let Some(beat) = self.beat(to, seq) else { return };
        // Only acks carry the time, because the prober needs a round trip to estimate the clock
        // offset.
        let beat = Heartbeat {
            time_ms: self.local.wall_ms,
            correction_ms: self.time.correction_ms(),
            clock_unchecked: self.time.is_unchecked(),
            time_guessed: self.time.basis() == super::Basis::Guessed,
            ..beat
        };
        effects.push(Effect::Datagram(at, Datagram::Ack(beat).encode()));
    }

    fn errand(&mut self, to: MemberNumber, about: ProbeTarget) -> Option<IndirectProbe> {
        let id = self.others.get(&to)?.id;
        let news = self.news_for(to, 40);
        let ProbeTarget { seq, target, answered } = about;
        Some(IndirectProbe { head: self.head(id), seq, target, answered, news })
    }

    pub(super) fn send_ask(
        &mut self,
        to: MemberNumber,
        about: ProbeTarget,
        effects: &mut Vec<Effect>,
    ) {
        let Some(errand) = self.errand(to, about) else { return };
        self.send(to, Datagram::Ask(errand), effects);
    }

    pub(super) fn send_told(
        &mut self,
        to: MemberNumber,
        about: ProbeTarget,
        effects: &mut Vec<Effect>,
    ) {
        let Some(errand) = self.errand(to, about) else { return };
        self.send(to, Datagram::Told(errand), effects);
    }

    pub(super) fn send_rumours(&mut self, to: MemberNumber, effects: &mut Vec<Effect>) {
        let Some(id) = self.others.get(&to).map(|known| known.id) else { return };
        let news = self.news_for(to, 0);
        if !news.is_empty() {
            let gossip = Gossip { head: self.head(id), news };
            self.send(to, Datagram::Rumours(gossip), effects);
        }
    }

    /// Sends the claim about a member to a process that uses its ID at this address.
    pub(super) fn send_claim(&self, to: MemberNumber, at: SocketAddr, effects: &mut Vec<Effect>) {
        let Some(id) = self.others.get(&to).map(|known| known.id) else { return };
        let news = Vec::from_iter(self.rumour(to));
        let gossip = Gossip { head: self.head(id), news };
        effects.push(Effect::Datagram(at, Datagram::Facts(gossip).encode()));
    }

    /// Answers the probe of a second process with the same ID and boot counter, telling it that its
    /// disk was rolled back.
    ///
    /// One of the two data directories is a copy. No node can say which, but the first process may
    /// have made promises that the second does not know of.
    pub(super) fn send_outlived(
        &self,
        probe: &Heartbeat,
        at: SocketAddr,
        effects: &mut Vec<Effect>,
    ) {
        let known = self.numbers.get(&probe.head.from).and_then(|from| self.others.get(from));
        // If the second process has written more, it is not the stale copy. This node merely heard
        // from the other one first.
        if known.is_none_or(|known| known.is_behind(&probe.log)) {
            return;
        }
        let beat =
            Heartbeat { rolled_back: true, ..self.beat_without_news(probe.head.from, probe.seq) };
        effects.push(Effect::Datagram(at, Datagram::Ack(beat).encode()));
    }

    /// Answers a probe whose sender has been heard with a higher sequence number. Only the sender can
    /// tell whether the probe was delayed, or whether the process has gone back to a snapshot.
    pub(super) fn send_overtaken(
        &self,
        probe: &Heartbeat,
        latest: u64,
        at: SocketAddr,
        effects: &mut Vec<Effect>,
    ) {
        let latest_probe =
            Some(LatestProbe { process_nonce: probe.head.process_nonce, seq: latest });
        // No probe has the number 0, so this ack answers none.
        let beat = Heartbeat {
            latest_probe,
            log: Vec::new(),
            ..self.beat_without_news(probe.head.from, 0)
        };
        effects.push(Effect::Datagram(at, Datagram::Ack(beat).encode()));
    }

    /// Tells a node that acts as a member, but was removed while it was down, that there is a later
    /// ring. The node finds out the rest itself. The answer is as short as possible, because the
    /// sender may never have been a member.
    pub(super) fn send_removed(&self, to: NodeId, at: SocketAddr, effects: &mut Vec<Effect>) {
        let gossip = Gossip { head: self.head(to), news: Vec::new() };
        effects.push(Effect::Datagram(at, Datagram::Facts(gossip).encode()));
    }

    /// Tells all members that this node is reached at another address from now on.
    pub fn move_to(&mut self, addr: SocketAddr) {
        self.local.addr = addr;
        self.local.addr_version += 1;
        // Members pass a rumour on only if its claim is new.
        self.announce_alive(self.local.incarnation.saturating_add(1));
    }

    /// Announces this process's shutdown, so that no member has to detect it.
    pub fn leave(&mut self, effects: &mut Vec<Effect>) {
        self.local.left = true;
        let (claim, accusers) = (self.local.claim(), Vec::new());
        let news = News { of: self.me, claim, accusers, contact: None, details: None };
        let there =
            self.others.iter().filter(|(_, known)| known.state() == Some(MemberState::Alive));
        let mut told = Vec::from_iter(there.map(|(of, known)| (*of, known.id)));
        told.shuffle(&mut self.random);
        // This process cannot retransmit, so it tells several times as many members at once as it
        // would tell of an ordinary rumour.
        told.truncate(
            rumours::FANOUT * rumours::retransmit_limit(self.ring.members.len()) as usize,
        );
        for (to, id) in told {
            let gossip = Gossip { head: self.head(id), news: vec![news.clone()] };
            self.send(to, Datagram::Rumours(gossip), effects);
        }
    }

    pub(super) fn send(&self, to: MemberNumber, datagram: Datagram, effects: &mut Vec<Effect>) {
        if let Some(known) = self.others.get(&to) {
            effects.push(Effect::Datagram(known.addr, datagram.encode()));
        }
    }
}

/// The subject and the result of an indirect probe.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProbeTarget {
    pub seq: u64,
    pub target: MemberNumber,
    pub answered: bool,
}
