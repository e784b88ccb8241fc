//! Gives each event to the parts that it concerns, and each part its turn.
//!
//! Not here: the decisions of the parts.

use std::net::SocketAddr;
use std::sync::Arc;

use super::core::{CALL, Phase};
use super::event::{Ask, Effect, Outcome};
use super::founding::{Decision, Pending};
use super::membership::Ignored;
use super::{Control, outdated, succession, upgrade};
use crate::ring::{NodeId, Ring};
use crate::wire::control::ControlMessage;
use crate::wire::datagram::{Datagram, Hello, Stage};
use crate::wire::gossip::Protocols;

impl Control {
    pub(super) fn datagram(&mut self, from: SocketAddr, bytes: &[u8]) {
        let datagram = Datagram::decode(bytes);
        let too_old = datagram.as_ref().is_ok_and(|it| self.outdated.refuses(&mut self.core, it));
        let heard = match (datagram, &mut self.core.phase) {
            (Err(_), _) => Err(Ignored::Malformed),
            (Ok(_), Phase::New | Phase::Booting) => Err(Ignored::Early),
            (Ok(Datagram::Hello(hello)), _) if too_old => {
                outdated::answer(&mut self.core, from, hello);
                Err(Ignored::Outdated)
            }
            (Ok(_), _) if too_old => Err(Ignored::Outdated),
            (Ok(Datagram::Hello(hello)), _) => {
                let is_foreign = self.is_foreign(&hello);
                self.succession.hear_past(&self.core, &hello);
                self.core.hear_joiner(&hello);
                self.elsewhere.hear_elsewhere(&mut self.core, &hello);
                self.core.hello(from, hello);
                if is_foreign { Err(Ignored::Foreign) } else { Ok(()) }
            }
            (Ok(_), Phase::Founding(_) | Phase::Left(_)) => Err(Ignored::Early),
            (Ok(datagram), Phase::Member(members)) => {
                members.hear(self.core.me.now, from, datagram, &mut self.core.effects)
            }
        };
        if let Err(why) = heard {
            self.core.ignoring.take(why, from, self.core.me.now, &mut self.core.effects);
        }
    }

    /// Whether a node is a member of another cluster than this one.
    pub(super) fn is_foreign(&self, hello: &Hello) -> bool {
        match (&self.core.phase, hello.stage) {
            (Phase::Member(members), Stage::Founded { cluster, .. }) => {
                cluster != members.ring.cluster
            }
            (Phase::New | Phase::Booting | Phase::Founding(_) | Phase::Left(_), _)
            | (
                Phase::Member(_),
                Stage::Gathering | Stage::Voted { .. } | Stage::Doubting | Stage::Ready { .. },
            ) => false,
        }
    }

    /// A message from the control machine of another node, on its connection.
    pub(super) fn told(&mut self, from: NodeId, message: ControlMessage) {
        match &self.core.phase {
            Phase::New | Phase::Booting => return,
            Phase::Founding(_) if matches!(message, ControlMessage::Ring(_)) => {
                self.core.greets = Some(from);
            }
            Phase::Founding(_) | Phase::Member(_) | Phase::Left(_) => {}
        }
        match message {
            ControlMessage::Accept { vote, .. } if self.core.is_successor() => {
                // A founder that is too old would misread what this node's data has from after the switch.
                if !vote.ring.members.iter().any(|member| self.outdated.has(member.id)) {
                    self.succession.hear_founding(&mut self.core, *vote.ring);
                }
            }
            ControlMessage::Reports(reports) => {
                if self.core.register.ring().is_some_and(|ring| ring.member_by_id(from).is_some()) {
                    self.deciding.reported(&mut self.core, &reports);
                }
            }
            ControlMessage::Change(wanted) => {
                if self.core.register.ring().is_some_and(|ring| ring.member_by_id(from).is_some()) {
                    self.asking.hear_wanted(&mut self.core, from, wanted);
                }
            }
            ControlMessage::Changed(number, outcome) => {
                self.asking.hear_outcome(&mut self.core, number, outcome)
            }
            ControlMessage::Greet => self.core.hear_greeting(from),
            ControlMessage::Everybody(news) => {
                if let Phase::Member(members) = &mut self.core.phase {
                    members.hear_everybody(self.core.me.now, from, news, &mut self.core.effects);
                }
            }
            ControlMessage::Lives(_)
            | ControlMessage::RefuseLives(_)
            | ControlMessage::LivesRefused { .. } => {
                self.closing.on_message(&mut self.core, from, message)
            }
            ControlMessage::Prepare { .. }
            | ControlMessage::Promise { .. }
            | ControlMessage::Accept { .. }
            | ControlMessage::Accepted { .. }
            | ControlMessage::Refused { .. }
            | ControlMessage::Pull { .. }
            | ControlMessage::Ring(_)
            | ControlMessage::Have(_) => {
                if self.core.is_void(from, &message) {
                    return;
                }
                let mut out = Vec::new();
                self.core.register.hear(from, message, &mut out);
                self.core.carry_out(out);
            }
        }
    }

    /// A ring is on the disk, and from now on in force.
    pub(super) fn learnt(&mut self, ring: &Arc<Ring>) {
        self.deciding.learnt(&self.core, ring);
        self.closing.listed(ring);
        let before = self.core.adopt(ring);
        self.asking.wanted_decided(&mut self.core, before.as_deref(), ring);
    }

    /// Catches up with others' rings, and drives changes if this node leads.
    pub(super) fn decide(&mut self) {
        if !self.core.looks() {
            return;
        }
        self.deciding.compare_rings(&mut self.core);
        self.deciding.tell_leader(&mut self.core);
        self.asking.see_to_asked(&mut self.core, &self.leading);
        self.closing.tick(&mut self.core, &self.leading);
        self.leading.see_who_leads(&mut self.core);
        upgrade::prepare(&mut self.core, &self.leading);
        if self.deciding.due(&mut self.core) && self.leading.drives(&self.core) {
            self.deciding.drive(&mut self.core, &mut self.leading, &mut self.asking, &self.closing);
        }
    }

    /// A client asks this node for a change.
    pub(super) fn asked(&mut self, waits: u64, ask: Ask) {
        let begun = match (&self.core.phase, ask) {
            (Phase::Member(_), Ask::Change { basis, changes }) => {
                self.asking.take_change(&mut self.core, &self.leading, waits, basis, changes)
            }
            (Phase::Member(_), Ask::Force { left }) => {
                self.asking.force(&mut self.core, waits, &left)
            }
            (Phase::Founding(_), Ask::Force { left }) if self.core.is_successor() => {
                let until = self.core.me.now + succession::PATIENCE;
                let forced = self.succession.give_word(&mut self.core, &self.leading, &left);
                forced.map(|epoch| self.asking.wait_for(waits, epoch, until))
            }
            (Phase::New | Phase::Booting | Phase::Founding(_) | Phase::Left(_), _) => {
                Err("this node is in no cluster; nothing was changed; ask a member".to_owned())
            }
        };
        if let Err(why) = begun {
            self.core.effects.push(Effect::Answer(waits, Outcome::Refused(why)));
        }
    }

    /// Does all that is due.
    pub(super) fn go_on(&mut self) {
        self.core.persist_again();
        self.elsewhere.say_loopback(&mut self.core);
        match &self.core.phase {
            Phase::New => {
                self.core.me.state.boot += 1;
                self.core.persist(true);
                self.core.phase = Phase::Booting;
            }
            Phase::Booting => {}
            Phase::Founding(_) => {
                self.succession.see_to_succession(&mut self.core, &self.leading);
                self.go_on_founding();
                self.asking.see_to_asked(&mut self.core, &self.leading);
            }
            Phase::Member(_) => {
                self.go_on_member();
                self.decide();
                self.succession.see_to_succession(&mut self.core, &self.leading);
            }
            Phase::Left(_) => {
                self.asking.see_to_asked(&mut self.core, &self.leading);
                self.core.go_on_left();
            }
        }
    }

    pub(super) fn go_on_founding(&mut self) {
        self.core.me.seeds.look_up(self.core.me.now, &mut self.core.effects);
        let Phase::Founding(founding) = &mut self.core.phase else { return };
        let asking = founding.due(&self.core.me).is_some_and(|due| self.core.me.now >= due);
        match founding.decide(&self.core.me) {
            Decision::Wait => {}
            Decision::Vote(proposal) => {
                founding.pending = Pending::Vote;
                self.core.me.state.vote = Some(proposal);
                self.core.persist(true);
            }
            Decision::Found => {
                founding.pending = Pending::Ring;
                let vote = self.core.me.state.vote.as_ref().expect("who founds has voted");
                let mut out = Vec::new();
                self.core.register.founded(vote.ring(), &mut out);
                self.core.persist(true);
                self.core.carry_out(out);
            }
            Decision::Join(cluster) => {
                founding.pending = Pending::Bound;
                self.core.register.bind(cluster);
                self.core.persist(true);
            }
            Decision::GiveWay => {
                founding.pending = Pending::NewId;
                self.core.give_way();
            }
        }
        let Phase::Founding(founding) = &mut self.core.phase else { return };
        founding.ask(&self.core.me, &mut self.core.random, &mut self.core.effects);
        if asking {
            let waiting = founding.waiting(&self.core.me);
            let waiting = self
                .succession
                .succession_waits(&self.core)
                .map_or(waiting, |(waiting, _)| waiting);
            if waiting != self.core.said {
                self.core
                    .effects
                    .push(Effect::Log(log::Level::Info, format!("founding: {waiting}")));
                self.core.said = waiting;
            }
        }
    }

    pub(super) fn go_on_member(&mut self) {
        let Phase::Member(members) = &mut self.core.phase else { return };
        let asks = members.voice.protocols.asks;
        members.voice.protocols = Protocols { asks, ..self.core.me.protocols() };
        members.tick(self.core.me.now, &mut self.core.effects);
        let changed = members.publish(self.core.me.now, &mut self.core.effects);
        if members.rolled_back {
            self.core.forget_votes();
        }
        let Phase::Member(members) = &mut self.core.phase else { return };
        if self.core.me.now >= self.core.next_call {
            self.core.next_call = self.core.me.now + CALL;
            let anyone_down = members.known.values().any(|known| !known.up);
            let checks = self.core.me.now <= self.core.check_until
                || self.core.ignoring.lately(Ignored::Foreign, self.core.me.now).is_some()
                || self.elsewhere.is_any(self.core.me.now)
                || self.core.left_out_seeds();
            if anyone_down || checks {
                self.core.call_seeds();
            }
        }
        let Phase::Member(members) = &mut self.core.phase else { return };
        let moved = if changed { members.moved() } else { return };
        if moved != self.core.me.state.moved {
            self.core.me.state.moved = moved;
            self.core.persist(false);
        }
    }
}
