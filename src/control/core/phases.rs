//! How a node becomes a member, goes on with a newer ring, and leaves.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::RngExt;
use ringdove_protocol::ring::{Ring, View};
use ringdove_protocol::wire::control::ControlMessage;

use super::{Core, FoundingHashes, PULL_INTERVAL, Phase};
use crate::event::Effect;
use crate::founding::{Founding, Pending};
use crate::gossip::{ChangingDetails, LocalMember, Membership};
use crate::local_node::notice::codes;
use crate::state::proposal::Proposal;

impl Core {
    /// Puts a ring in force, and returns the one before it.
    pub(crate) fn adopt(&mut self, ring: &Arc<Ring>) -> Option<Arc<Ring>> {
        self.joiners.retain(|id, _| ring.member_by_id(*id).is_none());
        self.step_times.on_ring_adopted(ring, self.me.now);
        self.progress.on_ring_adopted(ring, self.me.now);
        // The new ring may allow the next step at once, so do not wait for the timer.
        self.next_ring_check = self.me.now;
        let before = match &mut self.phase {
            Phase::New | Phase::Booting | Phase::Left(_) => return None,
            Phase::Founding(_) => {
                self.become_member(ring);
                // One message with the state of all members is faster than learning it by gossip.
                if let Some(to) = self.first_ring_from.take() {
                    let (at, message) = (self.address(to), Box::new(ControlMessage::Greet));
                    self.effects.push(Effect::Tell { to, at, message });
                }
                return None;
            }
            Phase::Member(members) => Arc::clone(&members.ring),
        };
        if before.epoch < ring.epoch {
            self.effects.push(Effect::Log(log::Level::Info, describe_change(&before, ring)));
            if ring.member_by_id(self.me.state.id).is_none() {
                self.leave(ring);
            } else if let Phase::Member(members) = &mut self.phase {
                members.adopt(Arc::clone(ring), self.me.now);
            }
        }
        Some(before)
    }

    /// Stops serving, because the ring no longer names this node.
    pub(crate) fn leave(&mut self, ring: &Arc<Ring>) {
        let sentence = format!(
            "epoch {} of cluster {} does not include this node; it serves no requests now",
            ring.epoch, ring.cluster
        );
        self.effects.push(Effect::Log(log::Level::Warn, sentence));
        self.effects.push(Effect::Dial(Vec::new()));
        if let Phase::Member(members) = &self.phase {
            self.left_as = Some(members.me);
            // The shards must know, or they would go on with the previous ring.
            let (ring, peers) = (Arc::clone(ring), BTreeMap::new());
            let view = View { ring, peers, ..members.view() };
            self.effects.push(Effect::Publish(view));
        }
        self.next_pull = self.me.now;
        self.phase = Phase::Left(Arc::clone(ring));
    }

    /// Asks the remaining members for their rings until a quorum has the one without this node.
    /// Until then they may need this node to learn that ring.
    pub(crate) fn tick_left(&mut self) {
        let Phase::Left(ring) = &self.phase else { return };
        if self.me.now < self.next_pull || self.register.may_go() {
            return;
        }
        self.next_pull = self.me.now + PULL_INTERVAL;
        let mut out = Vec::new();
        ring.members.iter().for_each(|member| self.register.pull(member.id, &mut out));
        self.carry_out(out);
    }

    pub(crate) fn booted(&mut self) {
        if let Some(ring) = self.register.ring().cloned() {
            match ring.member_by_id(self.me.state.id) {
                Some(_) => self.become_member(&ring),
                None => self.leave(&ring),
            }
            return;
        }
        let mut founding = Founding::new(&self.me.state, self.me.now);
        // Without seeds this node is the only founder. One that is ready to join must not found.
        let alone = self.me.config.seeds.is_empty() && self.me.state.bound.is_none();
        if alone && self.me.state.vote.is_none() {
            founding.pending = Pending::Vote;
            self.me.state.vote =
                Some(Proposal::new(vec![self.me.card()], self.me.protocols().offers));
            self.persist(true);
        }
        self.phase = Phase::Founding(Box::new(founding));
    }

    /// Starts membership with a ring that is on the disk and names this node.
    pub(crate) fn become_member(&mut self, ring: &Arc<Ring>) {
        if let Some(vote) = &self.me.state.vote {
            self.founded = FoundingHashes::of(vote);
        }
        let sentence = format!(
            "member of cluster {}, epoch {}, with {} members",
            ring.cluster,
            ring.epoch,
            // A node that has rejoined is in the ring under its old ID, too.
            ring.members.iter().filter(|member| !ring.is_reborn(member)).count()
        );
        self.effects.push(Effect::Log(log::Level::Info, sentence));
        let elsewhere = self.me.zone_mismatch(ring);
        self.effects.extend(elsewhere.map(|sentence| Effect::Log(log::Level::Warn, sentence)));
        let voice = LocalMember {
            id: self.me.state.id,
            boot: self.me.state.boot,
            process_nonce: self.me.process_nonce,
            name: self.me.config.name.clone(),
            addr: self.me.config.advertise,
            shards: self.me.config.shards,
            log: self.log.clone(),
            incarnation: 0,
            stall: None,
            disk_was_slow: false,
            latency: None,
            expiry_backlog_s: 0,
            cut_off_from: None,
            space: self.disk_space,
            disks: self.worst_disk(),
            announced: ChangingDetails::initial(ring.epoch),
            version: 1,
            secret: self.secrecy.unwrap_or_default().newest,
            plain: self.secrecy.unwrap_or_default().lets_others_in(),
            older_secrets: self.secrecy.unwrap_or_default().older,
            redis_off: self.me.redis_off,
            left: false,
            cannot_lead: false,
            protocols: self.me.protocols(),
            notices: codes(&self.notices),
            wall_ms: self.me.wall_ms,
            start_time: self.me.start_time(),
            addr_version: 1,
        };
        // A member remembers the name, so that a start without the setting does not open the cluster.
        if self.me.state.cluster_name != self.me.cluster_name() {
            self.me.state.cluster_name = self.me.cluster_name().to_owned();
            self.persist(false);
        }
        self.member_since = self.me.now;
        let (moved, seed) = (&self.me.state.moved, self.random.random());
        self.step_times.on_ring_adopted(ring, self.me.now);
        self.progress.on_ring_adopted(ring, self.me.now);
        let mut members =
            Membership::new((**ring).clone(), moved, voice, seed, self.me.now, &mut self.effects);
        members.timeout_factor = self.me.timeout_factor;
        if self.me.state.misplaced_at == Some(self.me.config.advertise) {
            members.note_misplaced();
        }
        self.phase = Phase::Member(Box::new(members));
    }
}

/// Describes the difference between two rings, for the log.
pub(crate) fn describe_change(old: &Ring, new: &Ring) -> String {
    let names = |some: &Ring, others: &Ring| {
        let some = some.members.iter().filter(|member| others.member_by_id(member.id).is_none());
        some.map(|member| member.name.clone()).collect::<Vec<_>>().join(", ")
    };
    let (come, gone) = (names(new, old), names(old, new));
    match (come.is_empty(), gone.is_empty()) {
        (true, true) if new.protocol > old.protocol => {
            format!("epoch {}: the cluster has switched to protocol {}", new.epoch, new.protocol)
        }
        (true, true) if new.copies() != old.copies() => {
            format!("epoch {}: copies change from {} to {}", new.epoch, old.copies(), new.copies())
        }
        (true, true) if new.dead.count() > old.dead.count() => {
            let more = new.dead.count() - old.dead.count();
            format!(
                "epoch {}: {more} more {} retired",
                new.epoch,
                if more == 1 { "actor ID is" } else { "actor IDs are" }
            )
        }
        (true, true) if old.members.iter().zip(&new.members).any(|(a, b)| a.name != b.name) => {
            format!("epoch {}: members have new names", new.epoch)
        }
        (true, true) if new.restores != old.restores => {
            format!("epoch {}: replicas that have lost data vote again", new.epoch)
        }
        (true, true) if new.policies != old.policies => {
            format!("epoch {}: the policies or the history of buckets changed", new.epoch)
        }
        (true, true) => format!("epoch {}: partitions changed", new.epoch),
        (false, true) => format!("epoch {}: {come} joins", new.epoch),
        (true, false) => format!("epoch {}: {gone} leaves", new.epoch),
        (false, false) => format!("epoch {}: {come} joins, {gone} leaves", new.epoch),
    }
}
