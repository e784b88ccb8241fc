//! Sends the register's messages, and exchanges hellos with seeds and joining nodes.

use std::collections::VecDeque;
use std::net::SocketAddr;

use rand::RngExt;

use super::{Core, Joiner, Phase, RingEvent};
use crate::control::event::Effect;
use crate::control::register::Output;
use crate::ring::{NodeId, is_name};
use crate::wire::control::ControlMessage;
use crate::wire::datagram::{Datagram, FoundingStage, Hello};

/// How many down members get a hello along with the seeds.
const MAX_DOWN_MEMBERS_CALLED: usize = 8;
/// The most nodes that may be ready to join at once. Further nodes wait for their turn.
const MAX_JOINERS: usize = 256;

impl Core {
    /// Carries out the outputs of the register, and has its new state saved.
    pub(in crate::control) fn carry_out(&mut self, outputs: Vec<Output>) {
        let mut outputs = VecDeque::from(outputs);
        while let Some(output) = outputs.pop_front() {
            match output {
                // This node is an acceptor, too. Its own messages need no network.
                Output::Tell(to, message) if to == self.me.state.id => {
                    let mut more = Vec::new();
                    self.register.hear(to, message, &mut more);
                    outputs.extend(more);
                }
                Output::Tell(to, message) => {
                    let at = self.address(to);
                    self.effects.push(Effect::Tell { to, at, message: Box::new(message) });
                }
                Output::Learnt(ring) => self.ring_events.push_back(RingEvent::Learnt(ring)),
                Output::Done(epoch) => {
                    let text = format!("a quorum of the members of epoch {epoch} has it");
                    self.effects.push(Effect::Log(log::Level::Info, text));
                    self.ring_events.push_back(RingEvent::Confirmed);
                }
                // A refused ring is offered repeatedly: log it once.
                Output::Say(_, text) if text == self.last_logged => {}
                Output::Say(level, text) => {
                    self.last_logged.clone_from(&text);
                    self.effects.push(Effect::Log(level, text));
                }
            }
        }
        // Votes and rings wait in the register until this state is fsynced.
        self.persist_register();
    }

    /// The address of a node, if it is known.
    pub(in crate::control) fn address(&self, id: NodeId) -> Option<SocketAddr> {
        let seen = match &self.phase {
            Phase::Member(members) => members.others.values().find(|known| known.id == id),
            Phase::New | Phase::Booting | Phase::Founding(_) | Phase::Left(_) => None,
        };
        // Gossip has the newest address. The ring has only the one at which the member joined.
        let listed = || self.register.ring().and_then(|ring| ring.member_by_id(id));
        let joiner = || self.joiners.get(&id).map(|joiner| joiner.card.addr);
        let seen = seen.map(|known| known.addr).or_else(|| listed().map(|member| member.addr));
        seen.or_else(joiner)
    }

    /// Remembers a node whose hello says that it is ready to join.
    pub(in crate::control) fn note_joiner(&mut self, hello: &Hello) {
        let (Some(ring), FoundingStage::Ready { cluster }) = (self.register.ring(), hello.stage)
        else {
            return;
        };
        let card = &hello.card;
        let named = is_name(&card.name) && is_name(&card.zone);
        if ring.cluster != cluster || card.id == self.me.state.id || !named {
            return;
        }
        let is_member = ring.member_by_id(card.id).is_some();
        let before = self.joiners.get(&card.id).map(|joiner| joiner.since);
        if before.is_some() || self.joiners.len() < MAX_JOINERS {
            let said = self.me.now;
            let (since, speaks) = (before.unwrap_or(said), hello.protocols.speaks);
            let past = hello.history.as_ref().filter(|past| past.original);
            let original = past.and_then(|past| past.ids.first().copied());
            let joiner = Joiner { card: card.clone(), since, last_seen: said, speaks, original };
            self.joiners.insert(card.id, joiner);
        }
        // The node has been admitted but is still waiting, so it has missed the ring.
        if is_member {
            let mut out = Vec::new();
            self.register.show_ring(card.id, &mut out);
            self.carry_out(out);
        }
    }

    /// Answers a new member's request for the state of all members.
    pub(in crate::control) fn on_greeting(&mut self, from: NodeId) {
        let Phase::Member(members) = &self.phase else { return };
        // The new member may have the ring on its disk before this node does.
        if self.register.ring().is_some_and(|ring| ring.member_by_id(from).is_some()) {
            let told = Output::Tell(from, ControlMessage::Everybody(members.full_state()));
            self.carry_out(vec![told]);
        }
    }

    pub(in crate::control) fn on_hello(&mut self, from: SocketAddr, hello: Hello) {
        match &mut self.phase {
            Phase::New | Phase::Booting | Phase::Left(_) => {}
            Phase::Founding(founding) => {
                founding.on_hello(&self.me, from, hello, &mut self.effects)
            }
            Phase::Member(members) => {
                // Answers are not answered, so that two nodes do not exchange hellos for ever.
                if !hello.answer && hello.card.id != self.me.state.id {
                    let (proposal, ring) = self.founded;
                    let stage =
                        FoundingStage::Founded { cluster: members.ring.cluster, proposal, ring };
                    let leader = members.others.get(&members.leader()).map(|known| known.addr);
                    let answer = self.me.hello(true, hello.round, hello.at, stage, leader);
                    let sighting = hello.seeks.as_ref().map(|it| members.sighting(it, self.me.now));
                    let answer = Hello { sighting, ..answer };
                    self.effects.push(Effect::Datagram(from, Datagram::Hello(answer).encode()));
                }
                let (id, boot, addr) = (hello.card.id, hello.boot, hello.card.addr);
                members.seen_at(self.me.now, id, boot, addr, &mut self.effects);
            }
        }
    }

    /// Whether a seed is not a member after a forced or refounded ring. That seed may be waiting to
    /// join without knowing any member.
    pub(in crate::control) fn left_out_seeds(&self) -> bool {
        let Phase::Member(members) = &self.phase else { return false };
        let is_member = |addr: &SocketAddr| members.ring.members.iter().any(|it| it.addr == *addr);
        members.ring.lineage > 0 && !self.me.seeds.addrs().iter().all(is_member)
    }

    /// Sends hellos to the seeds and to some down members. That finds:
    ///
    /// - a member that has moved to a seed's address, or that a seed's name now leads to;
    /// - a restored member that waits at its old address and knows of no newer ring;
    /// - a seed in another cluster, which the operator should know about.
    pub(in crate::control) fn call_seeds(&mut self) {
        self.me.seeds.look_up(self.me.now, &mut self.effects);
        let Phase::Member(members) = &self.phase else { return };
        let (proposal, ring) = self.founded;
        let stage = FoundingStage::Founded { cluster: members.ring.cluster, proposal, ring };
        let down = members.others.values().filter(|known| !known.up).map(|known| known.addr);
        let down: Vec<SocketAddr> = down.collect();
        // Some of them each time, because in a large cluster many may be down.
        let from = self.random.random_range(0..=down.len());
        let some = down[from..].iter().chain(&down[..from]).take(MAX_DOWN_MEMBERS_CALLED);
        let mut called = self.me.seeds.addrs();
        called.extend(some.copied());
        for addr in called {
            if addr != self.me.config.advertise {
                let call = self.me.hello(false, 0, addr, stage, None);
                self.effects.push(Effect::Datagram(addr, Datagram::Hello(call).encode()));
            }
        }
    }
}
