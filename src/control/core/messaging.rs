//! Sends the register's messages, and answers hellos.

use std::collections::VecDeque;
use std::net::SocketAddr;

use ringdove_protocol::ring::{NodeId, SLOTS};
use ringdove_protocol::wire::control::{ControlMessage, RingId};
use ringdove_protocol::wire::datagram::{ClusterSize, FoundingStage, Hello};

use super::{Core, FoundingHashes, Phase, RingEvent};
use crate::event::Effect;
use crate::gossip::Membership;
use crate::register::Output;

impl Core {
    /// Carries out the outputs of the register, and has its new state saved.
    pub(crate) fn carry_out(&mut self, outputs: Vec<Output>) {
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
    pub(crate) fn address(&self, id: NodeId) -> Option<SocketAddr> {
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

    /// Answers a new member's request for the state of all members.
    pub(crate) fn on_greeting(&mut self, from: NodeId) {
        let Phase::Member(members) = &self.phase else { return };
        // The new member may have the ring on its disk before this node does.
        if self.register.ring().is_some_and(|ring| ring.member_by_id(from).is_some()) {
            let told = Output::Tell(from, ControlMessage::Everybody(members.full_state()));
            self.carry_out(vec![told]);
        }
    }

    /// Answers a hello, and records the address of a member that has moved.
    pub(crate) fn on_hello(&mut self, from: SocketAddr, hello: Hello) {
        // Answers are not answered, so that two nodes do not exchange hellos for ever.
        if let Phase::Member(members) = &self.phase
            && !hello.answer
            && hello.card.id != self.me.state.id
        {
            let answer = Hello {
                answer: true,
                round: hello.round,
                leader: members.others.get(&members.leader()).map(|known| known.addr),
                sighting: members.sighting(&hello, self.me.now),
                refusal: self.join_refusal(hello.card.id),
                ..self.member_hello(members, hello.at)
            };
            self.effects.push(Effect::hello(from, answer));
        }
        self.pull_from_new_member(&hello);
        match &mut self.phase {
            Phase::New | Phase::Booting | Phase::Left(_) => {}
            Phase::Founding(founding) => {
                founding.on_hello(&self.me, from, hello, &mut self.effects)
            }
            Phase::Member(members) => {
                self.down_poll.on_hello(members, &hello, self.me.now);
                let (id, boot, addr) = (hello.card.id, hello.boot, hello.card.addr);
                members.seen_at(self.me.now, id, boot, addr, &mut self.effects);
            }
        }
    }

    /// Asks for the ring of a node that is a member by a ring for which this node has only voted. If the
    /// leader crashed just after it had admitted that node, no other node knows that the ring was chosen.
    fn pull_from_new_member(&mut self, hello: &Hello) {
        let (Some(ring), FoundingStage::Founded { cluster, .. }) =
            (self.register.ring(), hello.stage)
        else {
            return;
        };
        let id = hello.card.id;
        let accepted = self.register.kept().votes.accepted.as_ref();
        if cluster == ring.cluster
            && ring.member_by_id(id).is_none()
            && accepted.is_some_and(|vote| vote.ring.member_by_id(id).is_some())
        {
            let message = Box::new(ControlMessage::Pull { cluster, mine: Some(RingId::of(ring)) });
            self.effects.push(Effect::Tell { to: id, at: Some(hello.card.addr), message });
        }
    }

    /// This member's hello to the node at an address.
    pub(crate) fn member_hello(&self, members: &Membership, at: SocketAddr) -> Hello {
        let FoundingHashes { proposal, ring } = self.founded;
        let stage = FoundingStage::Founded { cluster: members.ring.cluster, proposal, ring };
        // Keys are spread evenly over the slots, so this node's share gives an estimate of all.
        let held = members.held_slots;
        let keys = self.me.keys.saturating_mul(SLOTS.into()).checked_div(held.into());
        let size = ClusterSize { members: members.ring.members.len() as u32, keys };
        let is_reached = members.has_first_address(members.me);
        Hello { size: Some(size), is_reached, ..self.me.hello(false, 0, at, stage) }
    }
}
