//! What this node says: of itself, and as the sender of every datagram.
//!
//! Only heartbeats carry log positions, which change no fingerprint: each brings the receiver up to date, and a few
//! *witnesses* (see `detector`) are told within seconds. They are asked first after a start, so a disk that was rolled
//! back is noticed by a member that knows.
//!
//! Invariant: every datagram to a member that is claimed to be anything but alive carries the claim, so the member
//! hears of its accusation from all others, and before them. No datagram is longer than [`MAX_DATAGRAM`](crate::wire::datagram::MAX_DATAGRAM). Not here:
//! when something is said (`detector`, `sync`).

use std::net::SocketAddr;

use rand::seq::SliceRandom;

use super::super::Effect;
use super::{Membership, rumours};
use crate::ring::{Epoch, MemberNumber, NodeId};
use crate::wire::datagram::Datagram;
use crate::wire::gossip::{
    BODY_BYTES, Claim, ContactInfo, Digest, DiskState, FactVersion, Gossip, GossipHeader,
    Heartbeat, IndirectProbe, MemberDetails, MemberState, News, NoticeCode, Protocols,
    heartbeat_bytes,
};

/// What this node says of itself.
#[derive(Debug)]
pub(in crate::control) struct LocalMember {
    pub id: NodeId,
    pub boot: u64,
    pub run_id: u64,
    pub name: String,
    pub addr: SocketAddr,
    pub shards: u16,
    /// How far each shard's log is synced.
    pub log: Vec<u64>,
    /// How often it refuted claims about this process.
    pub incarnation: u64,
    /// Whether its disks take writes.
    pub disks: DiskState,
    /// What it last said of its ring and its disks, and whether it can have no ring decided; then the version counter
    /// of these details.
    pub announced: (Epoch, u64, DiskState, bool),
    pub version: u64,
    /// The ID of its newest secret.
    pub secret: u64,
    /// Whether it lets in nodes and clients without a secret, too.
    pub plain: bool,
    /// Whether this process is shutting down cleanly.
    pub left: bool,
    /// Whether it can have no ring decided, and this has lasted.
    pub cannot_lead: bool,
    /// What it says about protocols.
    pub protocols: Protocols,
    /// The codes of its gravest notices.
    pub notices: Vec<NoticeCode>,
    /// Its wall clock at the present event, in milliseconds since 1970; 0 if it was not told.
    pub wall_ms: u64,
    /// The version counter of its address.
    pub addr_version: u64,
}

impl LocalMember {
    pub fn claim(&self) -> Claim {
        let claim = Claim::alive(self.boot, self.incarnation);
        if self.left { claim.with_state(MemberState::Left) } else { claim }
    }

    pub fn essentials(&self) -> ContactInfo {
        let stamp = FactVersion { boot: self.boot, version: self.addr_version };
        ContactInfo { stamp, addr: self.addr, shards: self.shards }
    }

    pub fn details(&self) -> MemberDetails {
        let stamp = FactVersion { boot: self.boot, version: self.version };
        let (epoch, ring, disks, unable) = self.announced;
        MemberDetails { stamp, name: self.name.clone(), epoch, ring, disks, cannot_lead: unable }
    }

    pub fn digest(&self, of: MemberNumber) -> Digest {
        let (essentials, details) = (self.essentials().stamp, self.details().stamp);
        Digest { of, claim: Some(self.claim()), contact: essentials, details }
    }
}

impl Membership {
    /// What this node would now say of itself that can change while it runs.
    pub(super) fn current_details(&self) -> (Epoch, u64, DiskState, bool) {
        (self.ring.epoch, self.ring_hash, self.local.disks, self.local.cannot_lead)
    }

    pub(super) fn head(&self, to: NodeId) -> GossipHeader {
        GossipHeader {
            cluster: self.ring.cluster,
            from: self.local.id,
            to,
            boot: self.local.boot,
            run_id: self.local.run_id,
            incarnation: self.local.incarnation,
            epoch: self.ring.epoch,
            ring: self.ring_hash,
            fingerprint: self.fingerprints.all(),
        }
    }

    /// News of a member for a rumour: the claim, and its address if it is alive. Of itself a node says everything.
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
        let essentials = known.essentials.filter(|it| there && it.stamp.boot == claim.boot);
        Some(News {
            of,
            claim,
            accusers: known.accusers.clone(),
            contact: essentials,
            details: None,
        })
    }

    /// Rumours for a member, after any accusation of itself, beside this many other bytes.
    fn news_for(&mut self, to: MemberNumber, beside: usize) -> Vec<News> {
        let mut room = BODY_BYTES - beside;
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
            protocols: self.local.protocols,
            time_ms: 0,
            notices: self.local.notices.clone(),
            news: Vec::new(),
        }
    }

    pub(super) fn send_probe(&mut self, to: MemberNumber, seq: u64, effects: &mut Vec<Effect>) {
        let Some(beat) = self.beat(to, seq) else { return };
        self.send(to, Datagram::Probe(beat), effects);
    }

    /// An answer goes where the question came from.
    pub(super) fn send_ack(
        &mut self,
        to: MemberNumber,
        at: SocketAddr,
        seq: u64,
        effects: &mut Vec<Effect>,
    ) {
        let Some(beat) = self.beat(to, seq) else { return };
        let beat = Heartbeat { time_ms: self.local.wall_ms, ..beat };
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

    /// Tells a member, at this address, the claim about it.
    pub(super) fn send_claim(&self, to: MemberNumber, at: SocketAddr, effects: &mut Vec<Effect>) {
        let Some(id) = self.others.get(&to).map(|known| known.id) else { return };
        let news = Vec::from_iter(self.rumour(to));
        let gossip = Gossip { head: self.head(id), news };
        effects.push(Effect::Datagram(at, Datagram::Facts(gossip).encode()));
    }

    /// Answers the probe of a second process with the same boot counter: the data directory of one of the two is a
    /// copy. No node can say which, but the first may have made promises that the second does not know. So the second
    /// is told that its disk was rolled back, unless it has written more: then only this node heard the other one
    /// first.
    pub(super) fn send_outlived(
        &self,
        probe: &Heartbeat,
        at: SocketAddr,
        effects: &mut Vec<Effect>,
    ) {
        let known = self.numbers.get(&probe.head.from).and_then(|from| self.others.get(from));
        if known.is_none_or(|known| known.is_behind(&probe.log)) {
            return;
        }
        let beat =
            Heartbeat { rolled_back: true, ..self.beat_without_news(probe.head.from, probe.seq) };
        effects.push(Effect::Datagram(at, Datagram::Ack(beat).encode()));
    }

    /// Tells a node at this address that speaks as a member, but was removed while it was away, that there is a later
    /// ring. It finds out the rest itself. The answer is as short as can be, because the sender may never have been a
    /// member.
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

    /// Tells as many members as hear a rumour that this process stops, so that none has to find out. They pass it on.
    pub fn leave(&mut self, effects: &mut Vec<Effect>) {
        self.local.left = true;
        let (claim, accusers) = (self.local.claim(), Vec::new());
        let news = News { of: self.me, claim, accusers, contact: None, details: None };
        let there =
            self.others.iter().filter(|(_, known)| known.state() == Some(MemberState::Alive));
        let mut told = Vec::from_iter(there.map(|(of, known)| (*of, known.id)));
        told.shuffle(&mut self.random);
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

/// What an errand is about.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProbeTarget {
    pub seq: u64,
    pub target: MemberNumber,
    pub answered: bool,
}
