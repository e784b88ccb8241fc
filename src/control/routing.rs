//! Routes each event to the parts of the control machine that it concerns, and runs their timers.

use std::net::SocketAddr;
use std::sync::Arc;

use ringdove_protocol::ring::{NodeId, Ring};
use ringdove_protocol::wire::control::ControlMessage;
use ringdove_protocol::wire::datagram::{Datagram, FoundingStage, Hello};
use ringdove_protocol::wire::gossip::Protocols;
use ringdove_protocol::wire::{FailureReason, RingRequest};

use super::Control;
use super::core::Phase;
use super::discovery::outdated;
use super::event::{Ask, Effect, Outcome};
use super::founding::{Decision, Pending};
use super::gossip::Ignored;
use super::leader::upgrade;
use super::recovery::succession;

impl Control {
    pub(super) fn on_datagram(&mut self, from: SocketAddr, bytes: &[u8]) {
        let datagram = Datagram::decode(bytes);
        let too_old = datagram.as_ref().is_ok_and(|it| self.outdated.refuses(&mut self.core, it));
        let heard = match (datagram, &mut self.core.phase) {
            (Err(_), _) => Err(Ignored::Malformed),
            // Nothing may be sent before the new boot counter is on the disk.
            (Ok(_), Phase::New | Phase::Booting) => Err(Ignored::Early),
            (Ok(Datagram::Hello(hello)), _) if too_old => {
                outdated::answer(&mut self.core, from, hello);
                Err(Ignored::Outdated)
            }
            (Ok(_), _) if too_old => Err(Ignored::Outdated),
            (Ok(Datagram::Hello(hello)), _) => {
                let is_foreign = self.is_foreign(&hello);
                self.succession.on_hello(&self.core, &hello);
                self.core.note_joiner(&hello);
                self.seed_calls.on_hello(&self.core, &hello);
                self.foreign_nodes.on_hello(&mut self.core, &hello);
                self.core.on_hello(from, hello);
                if is_foreign { Err(Ignored::Foreign) } else { Ok(()) }
            }
            (Ok(_), Phase::Founding(founding)) => {
                founding.on_heartbeat(from, self.core.me.now);
                Err(Ignored::Early)
            }
            (Ok(_), Phase::Left(_)) => Err(Ignored::Early),
            (Ok(datagram), Phase::Member(members)) => {
                self.core.ignored.note_stranger(&members.ring, &datagram);
                members.on_datagram(self.core.me.now, from, datagram, &mut self.core.effects)
            }
        };
        if let Err(why) = heard {
            self.core.ignored.record(why, from, self.core.me.now, &mut self.core.effects);
        }
    }

    /// Whether a node is a member of another cluster than this one.
    pub(super) fn is_foreign(&self, hello: &Hello) -> bool {
        match (&self.core.phase, hello.stage) {
            (Phase::Member(members), FoundingStage::Founded { cluster, .. }) => {
                cluster != members.ring.cluster
            }
            (Phase::New | Phase::Booting | Phase::Founding(_) | Phase::Left(_), _)
            | (
                Phase::Member(_),
                FoundingStage::Gathering
                | FoundingStage::Voted { .. }
                | FoundingStage::Doubting
                | FoundingStage::Ready { .. },
            ) => false,
        }
    }

    /// Handles a message from the control connection of another node.
    pub(super) fn on_message(&mut self, from: NodeId, message: ControlMessage) {
        match &self.core.phase {
            Phase::New | Phase::Booting => return,
            // The sender of the first ring is asked for the state of all members once it is
            // adopted.
            Phase::Founding(_) if matches!(message, ControlMessage::Ring(_)) => {
                self.core.first_ring_from = Some(from);
            }
            Phase::Founding(_) | Phase::Member(_) | Phase::Left(_) => {}
        }
        match message {
            // A successor has no register to vote in. For it, this asks for a vote to found a ring.
            ControlMessage::Accept { vote, .. } if self.core.is_successor() => {
                // A founder that is too old would misread what this node's data has from after the
                // switch.
                if !vote.ring.members.iter().any(|member| self.outdated.has(member.id)) {
                    self.succession.on_vote_request(&mut self.core, *vote.ring);
                }
            }
            ControlMessage::Reports(reports) => {
                // Only members may move partitions on, or request changes.
                if self.core.register.ring().is_some_and(|ring| ring.member_by_id(from).is_some()) {
                    self.driver.on_reports(&mut self.core, &reports);
                }
            }
            ControlMessage::Change(wanted) => {
                if self.core.register.ring().is_some_and(|ring| ring.member_by_id(from).is_some()) {
                    self.requests.on_request(&mut self.core, from, wanted);
                }
            }
            ControlMessage::Changed(number, outcome) => {
                let outcome = outcome.map_err(FailureReason::of_refused_change);
                self.requests.on_outcome(&mut self.core, number, outcome)
            }
            ControlMessage::Greet => self.core.on_greeting(from),
            ControlMessage::Everybody(news) => {
                if let Phase::Member(members) = &mut self.core.phase {
                    members.on_full_state(self.core.me.now, from, news, &mut self.core.effects);
                }
            }
            ControlMessage::Lives(_)
            | ControlMessage::RefuseLives(_)
            | ControlMessage::LivesRefused { .. } => {
                self.actor_gc.on_message(&mut self.core, from, message)
            }
            ControlMessage::Prepare { .. }
            | ControlMessage::Promise { .. }
            | ControlMessage::Accept { .. }
            | ControlMessage::Accepted { .. }
            | ControlMessage::Refused { .. }
            | ControlMessage::Pull { .. }
            | ControlMessage::Ring(_)
            | ControlMessage::Have(_) => {
                if self.core.must_ignore_vote(from, &message) {
                    return;
                }
                let mut out = Vec::new();
                self.core.register.hear(from, message, &mut out);
                self.core.carry_out(out);
            }
        }
    }

    /// Adopts a ring that has reached the disk.
    pub(super) fn on_ring_learnt(&mut self, ring: &Arc<Ring>) {
        // The driver compares the new ring with the old one, so it goes before the adoption.
        self.driver.on_ring_adopted(&self.core, ring);
        self.actor_gc.on_ring_adopted(ring);
        let before = self.core.adopt(ring);
        self.requests.on_ring_adopted(&mut self.core, before.as_deref(), ring);
    }

    /// Catches up with other members' rings, and drives changes if this node leads.
    pub(super) fn tick_ring(&mut self) {
        if !self.core.is_ring_check_due() {
            return;
        }
        self.driver.pacing.sample(self.core.me.now);
        self.driver.compare_rings(&mut self.core);
        self.driver.forward_reports(&mut self.core);
        self.requests.tick(&mut self.core, &self.leadership);
        self.actor_gc.tick(&mut self.core, &self.leadership);
        self.leadership.update(&mut self.core);
        self.core.poll_for_missing_namesakes();
        upgrade::prepare(&mut self.core, &self.leadership);
        if self.driver.is_attempt_due(&mut self.core)
            && self.leadership.is_active_leader(&self.core)
        {
            self.driver.drive(
                &mut self.core,
                &mut self.leadership,
                &mut self.requests,
                &self.actor_gc,
            );
        }
    }

    /// Handles a client's request for a ring change.
    pub(super) fn on_client_request(&mut self, waits: u64, ask: Ask) {
        let begun = match (&self.core.phase, ask) {
            (Phase::Member(_), Ask::Change { basis, changes }) => {
                let (core, leadership) = (&mut self.core, &self.leadership);
                self.requests.submit(core, leadership, waits, basis, changes, Vec::new())
            }
            (Phase::Member(_), Ask::Setting(change)) => {
                let (core, leadership) = (&mut self.core, &self.leadership);
                self.requests.submit(
                    core,
                    leadership,
                    waits,
                    String::new(),
                    Vec::new(),
                    vec![change],
                )
            }
            (Phase::Member(members), Ask::Apply { basis, set })
                if basis.is_empty() && set.needs_plan(&members.ring.copies()) =>
            {
                Err(RingRequest::Change.refused(
                    "this would delete replicas, and leave fewer than three copies of each key",
                    "confirm it with --yes, or by applying it with the ID of its plan",
                ))
            }
            (Phase::Member(_), Ask::Apply { basis, set }) => {
                let (core, leadership, settings) =
                    (&mut self.core, &self.leadership, set.settings());
                self.requests.submit(core, leadership, waits, basis, set.changes, settings)
            }
            (Phase::Member(_), Ask::Force { left }) => {
                self.requests.force(&mut self.core, waits, &left)
            }
            (Phase::Founding(_), Ask::Force { left }) if self.core.is_successor() => {
                let until =
                    self.core.me.now + succession::FORCE_TIMEOUT * self.core.me.timeout_factor;
                let forced = self.succession.force(&mut self.core, &self.leadership, &left);
                forced.map(|epoch| self.requests.wait_for(waits, epoch, until))
            }
            (Phase::New | Phase::Booting | Phase::Founding(_) | Phase::Left(_), _) => {
                Err(RingRequest::Change.refused("this node is in no cluster", "ask a member"))
            }
        };
        if let Err(why) = begun {
            self.core.effects.push(Effect::Answer(waits, Outcome::Refused(why)));
        }
    }

    /// Runs everything that is due in the current phase.
    pub(super) fn tick(&mut self) {
        self.core.persist_again();
        self.foreign_nodes.log_loopback(&mut self.core);
        match &self.core.phase {
            Phase::New => {
                // Members order a node's processes by its boot counter, so a value must never be
                // used twice.
                self.core.me.state.boot += 1;
                self.core.persist(true);
                self.core.phase = Phase::Booting;
            }
            Phase::Booting => {}
            Phase::Founding(_) => {
                self.succession.tick(&mut self.core, &self.leadership);
                self.tick_founding();
                self.requests.tick(&mut self.core, &self.leadership);
            }
            Phase::Member(_) => {
                self.tick_member();
                self.tick_ring();
                self.succession.tick(&mut self.core, &self.leadership);
            }
            Phase::Left(_) => {
                self.requests.tick(&mut self.core, &self.leadership);
                self.core.tick_left();
                self.succession.tick(&mut self.core, &self.leadership);
            }
        }
    }

    pub(super) fn tick_founding(&mut self) {
        self.core.me.seeds.look_up(self.core.me.now, &mut self.core.effects);
        let may_join = self.outdated.allows_join(&self.core);
        let Phase::Founding(founding) = &mut self.core.phase else { return };
        let asking =
            founding.next_deadline(&self.core.me).is_some_and(|due| self.core.me.now >= due);
        // A faster founder may have sent its ring, which ends the founding once it is saved.
        let has_ring = self.core.register.ring().is_some();
        let decision = if has_ring { Decision::Wait } else { founding.decide(&self.core.me) };
        match decision {
            Decision::Wait => {}
            Decision::Join(_) if !may_join => {}
            Decision::Vote(proposal) => {
                // The vote is announced only once it is on the disk, so that a restart cannot vote
                // again.
                founding.pending = Pending::Vote;
                self.core.me.state.vote = Some(proposal);
                self.core.persist(true);
            }
            Decision::Found => {
                founding.pending = Pending::Ring;
                let vote = self.core.me.state.vote.as_ref().expect("a node that founds has voted");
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
            Decision::TakeNewId => {
                founding.pending = Pending::NewId;
                self.core.take_new_id();
            }
        }
        let Phase::Founding(founding) = &mut self.core.phase else { return };
        founding.send_hellos(&self.core.me, &mut self.core.random, &mut self.core.effects);
        if asking {
            let waiting = self.waiting().line();
            // Log what the node waits for only when that changes.
            if waiting != self.core.last_logged {
                self.core
                    .effects
                    .push(Effect::Log(log::Level::Info, format!("founding: {waiting}")));
                self.core.last_logged = waiting;
            }
        }
    }

    pub(super) fn tick_member(&mut self) {
        let Phase::Member(members) = &mut self.core.phase else { return };
        let asks = members.local.protocols.asks;
        members.local.protocols = Protocols { asks, ..self.core.me.protocols() };
        members.tick(self.core.me.now, &mut self.core.effects);
        let changed = members.publish(self.core.me.now, &mut self.core.effects);
        // A disk that lost part of its logs may have lost Paxos votes, too.
        if members.rolled_back {
            self.core.forget_votes();
        }
        self.core.persist_time();
        self.seed_calls.tick(&mut self.core);
        let Phase::Member(members) = &mut self.core.phase else { return };
        let moved = if changed { members.moved() } else { return };
        // The ring has only the addresses at which members joined. Save newer ones, to find those
        // members after a restart.
        if moved != self.core.me.state.moved {
            self.core.me.state.moved = moved;
            self.core.persist(false);
        }
    }
}
