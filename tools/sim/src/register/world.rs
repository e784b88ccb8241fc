//! The events at six machines, and an observer that sees all of them.
//!
//! Invariant: the seed determines everything. The observer considers a ring chosen when a quorum of
//! the previous ring has *sent* its acceptance, or when a node has learnt it.

use std::collections::{BTreeMap, BTreeSet};

use ringdove_control::register::Output;
use ringdove_protocol::ring::{ClusterId, Epoch, Member, NodeId, Ring};
use ringdove_protocol::wire::control::{Ballot, ControlMessage, RingId};

use super::Seen;
use super::machine::{Machine, plan};
use super::messages::{MACHINES, Message, To};
use crate::Violation;
use crate::random::SimRng;

/// Steps of a history before it is healed.
const STEPS: u64 = 2500;
/// Rounds that a healed cluster has to decide on one more ring.
const ROUNDS: usize = 40;

/// Votes for one ring in one attempt: the epoch before, the ballot, the ring's hash.
type Attempt = (ClusterId, Epoch, Ballot, u64);

pub(super) struct World {
    rng: SimRng,
    now: u64,
    tags: u32,
    net: Vec<(To, Message)>,
    machines: Vec<Machine>,
    calm: bool,
    /// Whether new members replace others, which then have no vote.
    replaces: bool,
    /// Rings that were proposed, by hash, and the latest attempt of each.
    proposed: BTreeMap<u64, (Ring, Ballot)>,
    votes: BTreeMap<Attempt, BTreeSet<NodeId>>,
    chosen: BTreeMap<(ClusterId, Epoch), Ring>,
    newest: Option<Ring>,
    /// The ring that each node ID used last, also before a restart.
    used: BTreeMap<NodeId, RingId>,
    /// Node IDs whose disks are gone.
    lost: BTreeSet<NodeId>,
    /// Node IDs of machines that were discarded, as they may be once removed.
    gone: BTreeSet<NodeId>,
    /// Node IDs that no machine ever had.
    ghosts: BTreeSet<NodeId>,
    bad: Vec<Violation>,
    seen: Seen,
}

impl World {
    pub fn new(seed: u64) -> Self {
        let mut rng = SimRng::new(seed, "register");
        let machines = (0..MACHINES).map(|index| Machine::new(index, &mut rng)).collect();
        World {
            rng,
            now: 0,
            tags: 1,
            net: Vec::new(),
            machines,
            calm: false,
            replaces: seed % 8 == 1,
            proposed: BTreeMap::new(),
            votes: BTreeMap::new(),
            chosen: BTreeMap::new(),
            newest: None,
            used: BTreeMap::new(),
            lost: BTreeSet::new(),
            gone: BTreeSet::new(),
            ghosts: BTreeSet::new(),
            bad: Vec::new(),
            seen: Seen { histories: 1, ..Seen::default() },
        }
    }

    pub fn run(mut self) -> (Seen, Vec<Violation>) {
        while self.now < STEPS && self.bad.is_empty() {
            self.now += 1;
            self.step();
        }
        if self.bad.is_empty() {
            self.heal();
        }
        self.seen.epochs = self.newest.as_ref().map_or(0, |ring| u64::from(ring.epoch.0));
        let has_succeeded = |ring: &&Ring| !ring.placement.replaced.is_empty();
        self.seen.with_succeeded = self.chosen.values().filter(has_succeeded).count() as u64;
        self.seen.founded = u64::from(self.newest.is_some());
        (self.seen, self.bad)
    }

    // Events and faults.

    fn step(&mut self) {
        let at = self.rng.index(MACHINES);
        let weights = [0.81, 0.04, 0.04, 0.04, 0.015, 0.025, 0.005, 0.015, 0.0035, 0.002];
        match self.rng.weighted(&weights) {
            0 if !self.net.is_empty() => {
                let message = self.rng.index(self.net.len());
                self.deliver(message);
            }
            1 => {
                self.machines[at].sync();
                self.settle(at);
            }
            2 if self.machines[at].up => {
                self.machines[at].hello();
                self.settle(at);
            }
            3 if self.machines[at].up && (self.leads(at) || self.rng.chance(0.3)) => {
                self.propose(at, true);
            }
            4 if self.machines[at].up => self.stop(at),
            5 => self.come_back(at),
            6 => {
                let copy = self.machines[at].synced.clone();
                self.machines[at].copies.push(copy);
            }
            7 => (0..MACHINES).for_each(|index| self.throw_away(index)),
            8 if !self.machines[at].copies.is_empty() => {
                self.lost.insert(self.machines[at].synced.state.id);
                self.machines[at].restore(&mut self.rng);
                self.seen.disks_back += 1;
            }
            9 => {
                self.lost.insert(self.machines[at].synced.state.id);
                self.machines[at].format(&mut self.rng);
                self.seen.disks_back += 1;
            }
            _ => {}
        }
    }

    fn stop(&mut self, at: usize) {
        self.seen.writes_lost += self.machines[at].stop(&mut self.rng);
    }

    /// A machine returns, or is killed and started again at once.
    fn come_back(&mut self, at: usize) {
        if self.machines[at].up {
            if !self.rng.chance(0.3) {
                return;
            }
            self.stop(at);
        }
        self.machines[at].start(&mut self.rng);
        if let Some(ring) = self.machines[at].ring().cloned() {
            self.uses(self.machines[at].id, &ring);
        }
        if self.leads(at) && self.rng.chance(0.5) {
            self.propose(at, true);
        }
    }

    /// Discards a machine that was removed and may go; an empty one takes its place.
    fn throw_away(&mut self, at: usize) {
        let machine = &self.machines[at];
        if !machine.up || !machine.register.may_go() {
            return;
        }
        let id = machine.id;
        let named = self.chosen.values().any(|ring| ring.member_by_id(id).is_some());
        let needed = self.newest.as_ref().is_some_and(|ring| ring.member_by_id(id).is_some());
        if !named || needed {
            // Discarded after it had said that it is ready to join: a fault.
            self.lost.insert(id);
        }
        self.gone.insert(id);
        self.seen.thrown_away += 1;
        self.machines[at].format(&mut self.rng);
    }

    fn deliver(&mut self, message: usize) {
        let (to, message) = self.net.remove(message);
        let at = match to {
            To::Index(index) => Some(index),
            To::Id(id) => self.machines.iter().position(|machine| machine.up && machine.id == id),
        };
        let Some(at) = at.filter(|at| self.machines[*at].up) else { return };
        self.machines[at].hear(self.now, message);
        if self.machines[at].must_give_way() {
            // A real founder first asks whether any of the others has founded a cluster: here that
            // may have happened.
            self.lost.insert(self.machines[at].id);
            self.machines[at].format(&mut self.rng);
        }
        self.settle(at);
    }

    /// Carries out a machine's outputs. Its disk is mostly fast.
    fn settle(&mut self, at: usize) {
        loop {
            self.machines[at].save();
            if self.calm || self.rng.chance(0.6) {
                self.machines[at].sync();
            }
            let outputs = std::mem::take(&mut self.machines[at].outbox);
            let messages = std::mem::take(&mut self.machines[at].messages);
            let done = outputs.is_empty() && messages.is_empty();
            let from = self.machines[at].id;
            outputs.into_iter().for_each(|output| self.carry_out(from, output));
            messages.into_iter().for_each(|(to, message)| self.send(to, message));
            if done {
                return;
            }
        }
    }

    fn carry_out(&mut self, from: NodeId, output: Output) {
        match output {
            Output::Tell(to, message) => {
                self.observe(from, &message);
                self.send(To::Id(to), Message::Control(from, message));
            }
            Output::Learnt(ring) => {
                self.learnt(&ring);
                self.uses(from, &ring);
            }
            Output::Done(_) | Output::Say(..) => {}
        }
    }

    fn send(&mut self, to: To, message: Message) {
        let doubled = !self.calm && self.rng.chance(0.1);
        if self.calm || !self.rng.chance(0.1) {
            if doubled {
                self.net.push((to, message.clone()));
            }
            self.net.push((to, message));
        }
    }

    // Leading.

    /// Whether the machine is the oldest member that is up.
    fn leads(&self, at: usize) -> bool {
        let machine = &self.machines[at];
        let Some(ring) = machine.ring() else { return false };
        let is_up = |id| self.machines.iter().any(|other| other.up && other.id == id);
        let living = ring.members.iter().filter(|member| is_up(member.id));
        living.min_by_key(|member| (member.since, member.number)).map(|member| member.id)
            == Some(machine.id)
    }

    /// Proposes a ring; with `change`, one without some members and with some nodes that are ready.
    fn propose(&mut self, at: usize, change: bool) {
        let machine = &self.machines[at];
        let Some(ring) = machine.ring().cloned() else { return };
        if ring.member_by_id(machine.id).is_none() {
            return;
        }
        self.tags += 1;
        let (mut gone, mut new) = (BTreeSet::new(), Vec::new());
        if change {
            let mut members: Vec<NodeId> = ring.members.iter().map(|member| member.id).collect();
            self.rng.shuffle(&mut members);
            let some = self.rng.index(members.len().min(3) + 1);
            gone.extend(members.into_iter().take(some));
            new = machine
                .ready_lately(self.now)
                .filter(|id| ring.member_by_id(*id).is_none())
                .collect();
            self.rng.shuffle(&mut new);
            new.truncate(self.rng.index(4));
            if self.rng.chance(0.1) {
                let ghost = NodeId(u128::from(self.rng.bits()));
                self.ghosts.insert(ghost);
                new.push(ghost);
            }
        }
        let mut candidate = plan(&ring, &gone, &new, self.tags);
        if self.replaces {
            new.iter().for_each(|id| self.replace_any_member(&mut candidate, *id));
        }
        if self.machines[at].propose(self.now, candidate) {
            self.seen.attempts += 1;
        } else {
            self.seen.refused += 1;
        }
        self.settle(at);
    }

    /// Lets a new member replace a random one. That one may well run, and go on voting and proposing.
    fn replace_any_member(&mut self, ring: &mut Ring, new: NodeId) {
        let new = ring.member_by_id(new).expect("it was just planned").number;
        let epoch = ring.epoch;
        let mut older = ring.members.iter_mut().filter(|it| it.since < epoch);
        if let Some(old) = older.nth(self.rng.index(3)) {
            old.leaving = true;
            let old = old.number;
            ring.record_replacement(old, new, true);
        }
    }

    // The observer.

    fn observe(&mut self, from: NodeId, message: &ControlMessage) {
        match message {
            ControlMessage::Accept { vote, .. } => {
                let (ring, ballot) = (Ring::clone(&vote.ring), vote.ballot);
                let before = self.proposed.insert(ring.hash(), (ring, ballot));
                if before.is_some_and(|(_, before)| before != ballot) {
                    self.seen.adopted += 1;
                }
            }
            ControlMessage::Accepted { after, ballot, ring } => {
                self.accepted(from, *after, *ballot, *ring);
            }
            ControlMessage::Prepare { .. }
            | ControlMessage::Promise { .. }
            | ControlMessage::Refused { .. }
            | ControlMessage::Pull { .. }
            | ControlMessage::Ring(_)
            | ControlMessage::Have(_)
            | ControlMessage::Reports(_)
            | ControlMessage::Lives(_)
            | ControlMessage::RefuseLives(_)
            | ControlMessage::LivesRefused { .. }
            | ControlMessage::Change(_)
            | ControlMessage::Changed(..)
            | ControlMessage::Greet
            | ControlMessage::Everybody(_) => {}
        }
    }

    fn accepted(&mut self, who: NodeId, after: RingId, ballot: Ballot, hash: u64) {
        let voters = self.votes.entry((after.cluster, after.epoch, ballot, hash)).or_default();
        voters.insert(who);
        let Some(before) = self.chosen.get(&(after.cluster, after.epoch)) else { return };
        if quorum(before, voters)
            && let Some((ring, _)) = self.proposed.get(&hash).cloned()
        {
            self.learnt(&ring);
        }
    }

    fn learnt(&mut self, ring: &Ring) {
        let key = (ring.cluster, ring.epoch);
        if ring.epoch == Epoch(1) {
            // A founder is in one founding only.
            let sits = |other: &Ring| {
                other.members.iter().any(|member| ring.member_by_id(member.id).is_some())
            };
            let others = self.chosen.values().filter(|other| other.epoch == Epoch(1));
            let mut others = others.filter(|other| other.cluster != ring.cluster);
            if let Some(other) = others.find(|other| sits(other)) {
                let what = format!("{} and {} both founded", shown(other), shown(ring));
                self.bad.push(Violation::new("fork", what));
            }
        }
        let first = self.chosen.entry(key).or_insert_with(|| ring.clone());
        if first != ring {
            let what = format!("{} and {}", shown(first), shown(ring));
            self.bad.push(Violation::new("fork", what));
        }
        // Admitted just as it was discarded: a fault, like a wiped disk.
        let gone = ring.members.iter().map(|member| member.id).filter(|id| self.gone.contains(id));
        self.lost.extend(gone);
        let known = |id: &NodeId| self.machines.iter().any(|machine| machine.ids.contains(id));
        if let Some(ghost) = ring.members.iter().find(|member| !known(&member.id)) {
            let what = format!("{} names {:?}, which never ran", shown(ring), ghost.id);
            self.bad.push(Violation::new("ids", what));
        }
        if self.newest.as_ref().is_none_or(|newest| ring.epoch > newest.epoch) {
            self.newest = Some(ring.clone());
        }
    }

    /// Checks that a node never goes back to an older ring, or changes to another cluster's.
    fn uses(&mut self, id: NodeId, ring: &Ring) {
        let mark = RingId::of(ring);
        let before = self.used.insert(id, mark);
        let back = |before: &RingId| before.cluster != mark.cluster || before.epoch > mark.epoch;
        if let Some(before) = before.filter(back) {
            let what = format!("{id:?} went by {before:?}, and goes by {mark:?}");
            self.bad.push(Violation::new("epochs", what));
        }
    }

    // The liveness check.

    /// No more faults; the oldest member that is up leads, as all others would let it.
    fn heal(&mut self) {
        self.net.clear();
        self.calm = true;
        for at in 0..MACHINES {
            if !self.machines[at].up {
                self.machines[at].start(&mut self.rng);
            }
            self.settle(at);
        }
        let Some(before) = self.newest.clone() else { return };
        for _ in 0..ROUNDS {
            for at in 0..MACHINES {
                self.machines[at].hello();
                self.settle(at);
            }
            self.deliver_all();
            for at in 0..MACHINES {
                let mine = self.machines[at].ring().map(|ring| ring.cluster);
                if mine == Some(before.cluster) && self.leads(at) {
                    self.propose(at, false);
                }
            }
            self.deliver_all();
            if !self.bad.is_empty() || self.newest.as_ref().is_some_and(|r| r.epoch > before.epoch)
            {
                return;
            }
        }
        self.report_stuck(&before);
    }

    fn deliver_all(&mut self) {
        while !self.net.is_empty() {
            self.deliver(0);
        }
    }

    /// Reports that no further ring was decided, unless lost disks explain it.
    fn report_stuck(&mut self, before: &Ring) {
        let living: BTreeSet<NodeId> = self.machines.iter().map(|machine| machine.id).collect();
        let knows = |machine: &&Machine| machine.ring() == Some(before);
        let knowing = self.machines.iter().filter(knows).map(|machine| machine.id).collect();
        if let Some(previous) = self.chosen.get(&(before.cluster, Epoch(before.epoch.0 - 1))) {
            let left = previous.members.iter().map(|member| member.id);
            let left = left.filter(|id| !self.lost.contains(id)).collect();
            if !quorum(before, &knowing) && !quorum(previous, &left) {
                return; // too many disks were lost at once
            }
        }
        let ghosts =
            before.members.iter().filter(|member| self.ghosts.contains(&member.id)).count();
        if quorum(before, &living) || ghosts > 0 {
            let what = format!(
                "{} can decide nothing, though a quorum is up; {ghosts} ghosts",
                shown(before)
            );
            self.bad.push(Violation::new("stuck", what));
        }
    }
}

/// Whether these are a quorum of that ring, counted without the register's help.
pub(super) fn quorum(ring: &Ring, ids: &BTreeSet<NodeId>) -> bool {
    let is_succeeded =
        |member: &Member| ring.placement.replaced.get(&member.number).is_some_and(|it| it.was_down);
    let voters = Vec::from_iter(ring.members.iter().filter(|member| !is_succeeded(member)));
    let count = voters.iter().filter(|member| ids.contains(&member.id)).count();
    let oldest = voters.iter().min_by_key(|member| (member.since, member.number));
    let with_oldest = oldest.is_some_and(|member| ids.contains(&member.id));
    2 * count > voters.len() || (2 * count == voters.len() && with_oldest)
}

fn shown(ring: &Ring) -> String {
    let ids: Vec<String> = ring.members.iter().map(|member| format!("{:?}", member.id)).collect();
    format!("epoch {} of {} ({})", ring.epoch, ids.join(" "), ring.members[0].weight)
}
