//! A test world of one real node, among members that the test simulates.

use ringdove_protocol::wire::gossip::{
    ContactInfo, FactVersion, Gossip, IndirectProbe, MemberState,
};

use super::*;

/// The node under test, number 1 in zone "a", and members that answer unless a test says otherwise.
pub struct World {
    pub members: Membership,
    pub now: Now,
    /// Members that do not answer probes.
    pub silent: BTreeSet<MemberNumber>,
    /// The node's datagrams, by receiver, since this was last emptied.
    pub said: Vec<(MemberNumber, Datagram)>,
}

impl World {
    /// Creates a world in which all members are known to be alive.
    pub fn new(seed: u64, zones: &[&str]) -> Self {
        let mut ring = ring(1, 1..=zones.len() as u16);
        for (member, zone) in ring.members.iter_mut().zip(zones) {
            (*zone).clone_into(&mut member.zone);
        }
        let voice = voice(&ring);
        let others: Vec<MemberNumber> =
            ring.members[1..].iter().map(|member| member.number).collect();
        let mut effects = Vec::new();
        let members = Membership::new(ring, &[], voice, seed, Duration::ZERO, &mut effects);
        let now = Duration::ZERO;
        let mut world = World { members, now, silent: BTreeSet::new(), said: Vec::new() };
        for of in others {
            let stamp = FactVersion { boot: 1, version: 1 };
            let addr = world.members.ring.member(of).expect("a member").addr;
            let essentials = Some(ContactInfo { stamp, addr, shards: 1 });
            let claim = Claim::alive(1, 0);
            let news = News { of, claim, accusers: Vec::new(), contact: essentials, details: None };
            world.hear(of, Datagram::Rumours(Gossip { head: world.head(of), news: vec![news] }));
        }
        world.said.clear();
        world
    }

    pub fn head(&self, from: MemberNumber) -> GossipHeader {
        let ring = &self.members.ring;
        GossipHeader {
            cluster: ring.cluster,
            from: ring.member(from).expect("a member").id,
            to: self.members.local.id,
            boot: 1,
            process_nonce: 9,
            incarnation: 0,
            epoch: ring.epoch,
            ring: ring.hash(),
            // The node's own fingerprint, so that no comparison starts.
            fingerprint: self.members.fingerprints.all(),
        }
    }

    /// Delivers a datagram from a member.
    pub fn hear(&mut self, from: MemberNumber, datagram: Datagram) {
        assert_eq!(self.try_hear(from, datagram), Ok(()));
    }

    pub fn try_hear(&mut self, from: MemberNumber, datagram: Datagram) -> Result<(), Ignored> {
        let addr = self.members.ring.member(from).expect("a member").addr;
        self.hear_at(addr, datagram)
    }

    /// Delivers a datagram from this address.
    pub fn hear_at(&mut self, addr: SocketAddr, datagram: Datagram) -> Result<(), Ignored> {
        let mut effects = Vec::new();
        let heard = self.members.on_datagram(self.now, addr, datagram, &mut effects);
        self.carry_out(effects);
        heard
    }

    pub fn carry_out(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            let Effect::Datagram(addr, bytes) = effect else { continue };
            let ring = Arc::clone(&self.members.ring);
            let to = ring.members.iter().find(|member| member.addr == addr).expect("a member");
            let datagram = Datagram::decode(&bytes).expect("the node's own words");
            self.said.push((to.number, datagram.clone()));
            if let Datagram::Probe(beat) = datagram
                && !self.silent.contains(&to.number)
            {
                self.answer(to.number, beat.seq);
            }
        }
    }

    /// A member sends news to the node, with a fingerprint of its own if `differs`.
    pub fn tells(&mut self, from: MemberNumber, news: Vec<News>, differs: bool) {
        let head = self.head(from);
        let head = GossipHeader { fingerprint: head.fingerprint ^ u64::from(differs), ..head };
        self.hear(from, Datagram::Facts(Gossip { head, news }));
    }

    /// A member answers a probe.
    pub fn answer(&mut self, from: MemberNumber, seq: u64) {
        let head = self.head(from);
        let beat = super::beat(head, seq);
        self.hear(from, Datagram::Ack(beat));
    }

    /// Delivers a relay's ack or nack.
    pub fn tell(&mut self, by: MemberNumber, target: MemberNumber, seq: u64, answered: bool) {
        let head = self.head(by);
        let errand = IndirectProbe { head, seq, target, answered, news: Vec::new() };
        self.hear(by, Datagram::Told(errand));
    }

    /// Runs for this many seconds, or until the condition holds.
    pub fn run(&mut self, length: f64, mut until: impl FnMut(&World) -> bool) {
        let end = self.now + Duration::from_secs_f64(length);
        while !until(self) && self.now < end {
            self.now = self.members.next_deadline().map_or(end, |due| due.clamp(self.now, end));
            let mut effects = Vec::new();
            self.members.tick(self.now, &mut effects);
            self.members.publish(self.now, &mut effects);
            assert!(self.members.next_deadline().is_none_or(|due| due > self.now), "always due");
            self.carry_out(effects);
        }
    }

    /// The relays that were asked to probe a member, with the probe's sequence number.
    pub fn asked(&self, target: MemberNumber) -> Vec<(MemberNumber, u64)> {
        let asked = self.said.iter().filter_map(|(to, datagram)| match datagram {
            Datagram::Ask(errand) if errand.target == target => Some((*to, errand.seq)),
            _ => None,
        });
        asked.collect()
    }

    pub fn rank(&self, of: MemberNumber) -> Option<MemberState> {
        self.members.others[&of].state()
    }
}
