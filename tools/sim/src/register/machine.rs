//! One machine: a register, the disk under it, and its part in the founding.
//!
//! Invariant: a machine's messages depend only on what is on its disk, as far as the register
//! ensures that. When the machine stops, only its disk is left.
//!
//! Not here: the network, and which machines stop (`world`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use ringdove_control::ControlState;
use ringdove_control::register::{NotProposed, Output, Register, highest, successor};
use ringdove_protocol::ring::{ClusterId, Member, MemberNumber, NodeId, Ring};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::control::ControlMessage;

use super::messages::{MACHINES, Message, SEEDS, To, founding_ring};
use crate::machines::new_state;
use crate::random::SimRng;

/// For how many steps an answer counts as recent.
const LATELY: u64 = 1500;

/// What a machine has on its disk.
#[derive(Debug, Clone)]
pub(super) struct Disk {
    pub state: ControlState,
    /// The founding ring that the machine voted for.
    pub founding: Option<Box<Ring>>,
}

#[derive(Debug)]
pub(super) struct Machine {
    pub index: usize,
    pub up: bool,
    /// What is on the disk.
    pub synced: Disk,
    /// What is being written, with its number.
    writing: VecDeque<(u64, Disk)>,
    number: u64,
    /// The state of the process.
    founding: Option<Box<Ring>>,
    pub register: Register,
    pub id: NodeId,
    /// Every node ID that the machine ever had.
    pub ids: BTreeSet<NodeId>,
    pub copies: Vec<Disk>,
    /// When each member last answered, by node ID.
    heard: BTreeMap<NodeId, u64>,
    /// When each node last said that it is ready to join.
    ready: BTreeMap<NodeId, u64>,
    /// The node ID with which each seed answered.
    seen: [Option<NodeId>; SEEDS],
    founding_votes: BTreeMap<ClusterId, BTreeSet<NodeId>>,
    /// Outputs that the world must carry out.
    pub outbox: Vec<Output>,
    pub messages: Vec<(To, Message)>,
}

impl Machine {
    pub fn new(index: usize, rng: &mut SimRng) -> Self {
        let disk = Disk { state: new_state(rng), founding: None };
        let register = Register::new(disk.state.id, rng.bits(), disk.state.kept());
        let id = disk.state.id;
        Machine {
            index,
            up: true,
            synced: disk,
            writing: VecDeque::new(),
            number: 0,
            founding: None,
            register,
            id,
            ids: BTreeSet::from([id]),
            copies: Vec::new(),
            heard: BTreeMap::new(),
            ready: BTreeMap::new(),
            seen: [None; SEEDS],
            founding_votes: BTreeMap::new(),
            outbox: Vec::new(),
            messages: Vec::new(),
        }
    }

    /// Wipes the machine's disk, and restarts it with a new node ID.
    pub fn format(&mut self, rng: &mut SimRng) {
        self.synced = Disk { state: new_state(rng), founding: None };
        if !holds(Rule::WipeIsNew) {
            self.synced.state.id = self.id;
        }
        self.start(rng);
    }

    /// Restores the machine's disk from a backup, and restarts it as a node that knows of the
    /// restore.
    pub fn restore(&mut self, rng: &mut SimRng) {
        self.synced = self.copies[rng.index(self.copies.len())].clone();
        let before = self.synced.state.id;
        self.synced.state.reborn(&mut ChaCha8Rng::seed_from_u64(rng.bits()));
        if self.synced.state.id != before {
            self.synced.founding = None;
        }
        self.start(rng);
    }

    /// Stops the process. A random prefix of its writes in flight reaches the disk. Returns the
    /// number of lost writes.
    pub fn stop(&mut self, rng: &mut SimRng) -> u64 {
        self.up = false;
        let written = rng.index(self.writing.len() + 1);
        if written > 0 {
            self.synced = self.writing[written - 1].1.clone();
        }
        let lost = self.writing.len() - written;
        self.writing.clear();
        lost as u64
    }

    /// Starts a process from the state on the disk.
    pub fn start(&mut self, rng: &mut SimRng) {
        self.up = true;
        self.writing.clear();
        self.number = 0;
        self.founding.clone_from(&self.synced.founding);
        self.id = self.synced.state.id;
        self.ids.insert(self.id);
        self.register = Register::new(self.id, rng.bits(), self.synced.state.kept());
        (self.heard, self.ready, self.seen) = (BTreeMap::new(), BTreeMap::new(), [None; SEEDS]);
        self.founding_votes.clear();
        (self.outbox, self.messages) = (Vec::new(), Vec::new());
    }

    /// Begins to write what has changed.
    pub fn save(&mut self) {
        if self.register.unwritten() {
            self.write();
        }
    }

    fn write(&mut self) {
        let latest = self.writing.back().map_or(&self.synced, |(_, disk)| disk);
        let mut disk = Disk { state: latest.state.clone(), founding: self.founding.clone() };
        disk.state.keep(self.register.kept());
        self.number += 1;
        self.register.handed_out(self.number);
        self.writing.push_back((self.number, disk));
    }

    /// Makes all writes in flight durable.
    pub fn sync(&mut self) {
        if let Some((number, disk)) = self.writing.pop_back() {
            self.writing.clear();
            self.synced = disk;
            self.register.persisted(number, &mut self.outbox);
        }
    }

    pub fn ring(&self) -> Option<&Ring> {
        self.register.ring().map(|ring| &**ring)
    }

    pub fn hear(&mut self, now: u64, message: Message) {
        match message {
            Message::Control(from, message) => {
                if self.ring().is_some_and(|ring| ring.member_by_id(from).is_some()) {
                    self.heard.insert(from, now);
                }
                self.register.hear(from, message, &mut self.outbox);
            }
            Message::Identify(index, cluster) => self.on_identify(index, cluster),
            Message::Identity(index, id, cluster) => self.on_identity(now, index, id, cluster),
            Message::Found(from, ring) => self.on_found(from, ring),
            Message::Vote(from, ring) => self.on_founding_vote(from, *ring),
        }
    }

    // Founding and joining. A seed list names machine indexes, and the founding ring node IDs.

    pub fn hello(&mut self) {
        let mine = self.ring().map(|ring| ring.cluster);
        let asked = if mine.is_none() { SEEDS } else { MACHINES };
        let ask = |index| (To::Index(index), Message::Identify(self.index, mine));
        self.messages.extend((0..asked).map(ask));
    }

    fn on_identify(&mut self, reply_to: usize, cluster: Option<ClusterId>) {
        if let Some(cluster) = cluster.filter(|_| self.founding.is_none()) {
            self.register.bind(cluster);
            self.save();
            self.sync();
        }
        if let Some(ring) = self.ring() {
            let ring = ControlMessage::Ring(Box::new(ring.clone()));
            self.messages.push((To::Index(reply_to), Message::Control(self.id, ring)));
        }
        // A node that was a member, and no longer is, is not ready to join.
        let left = self.ring().is_some_and(|ring| ring.member_by_id(self.id).is_none());
        let i_am = Message::Identity(self.index, self.id, self.register.bound().filter(|_| !left));
        self.messages.push((To::Index(reply_to), i_am));
    }

    fn on_identity(&mut self, now: u64, index: usize, id: NodeId, cluster: Option<ClusterId>) {
        if let Some(ring) = self.ring() {
            let (mine, is_member) = (ring.cluster, ring.member_by_id(id).is_some());
            if is_member {
                // A node that knows the ring dials its members, because a member may know none of
                // our seeds.
                self.register.show_ring(id, &mut self.outbox);
            }
            if cluster == Some(mine) {
                let said = if is_member { &mut self.heard } else { &mut self.ready };
                said.insert(id, now);
            }
            return;
        }
        if index >= SEEDS || self.index >= SEEDS {
            return;
        }
        self.seen[index] = Some(id);
        let Some(ids) = self.seen.into_iter().collect::<Option<Vec<_>>>() else { return };
        let ring = founding_ring(&ids);
        if self.founding.as_ref().is_some_and(|voted| **voted != ring) {
            // A node ID votes for only one founding.
            return; // see `must_give_way`
        }
        let found = |id| (To::Id(id), Message::Found(self.id, Box::new(ring.clone())));
        self.messages.extend(ids.into_iter().map(found));
    }

    /// Whether the founding that this founder voted for is impossible, because another founder was
    /// wiped halfway. Nothing was served yet, so it begins again, with a new node ID.
    pub fn must_give_way(&self) -> bool {
        let Some(ids) = self.seen.into_iter().collect::<Option<Vec<_>>>() else { return false };
        let voted = self.founding.as_ref().filter(|_| self.ring().is_none());
        voted.is_some_and(|voted| **voted != founding_ring(&ids))
    }

    fn on_found(&mut self, from: NodeId, ring: Box<Ring>) {
        if self.ring().is_some() {
            return self.register.show_ring(from, &mut self.outbox);
        }
        let voted = self.founding.as_ref().is_some_and(|voted| *voted != ring);
        if voted || self.register.bound().is_some() {
            return;
        }
        self.founding = Some(ring.clone());
        // The vote must be durable before it is sent, or a restart could vote for another ring.
        self.write();
        self.sync();
        self.messages.push((To::Id(from), Message::Vote(self.id, ring)));
    }

    fn on_founding_vote(&mut self, from: NodeId, ring: Ring) {
        if self.ring().is_some() || self.register.bound().is_some() {
            return;
        }
        let votes = self.founding_votes.entry(ring.cluster).or_default();
        votes.insert(from);
        // A founding must be unanimous, so that no seed can be part of two clusters.
        if ring.members.iter().all(|member| votes.contains(&member.id)) {
            self.register.founded(ring, &mut self.outbox);
        }
    }

    // Leading.

    /// Nodes that answered recently, or said that they are ready to join.
    pub fn answered_lately(&self, now: u64) -> BTreeSet<NodeId> {
        let lately = |at: u64| now.saturating_sub(at) <= LATELY;
        let heard = self.heard.iter().filter(|(_, at)| lately(**at)).map(|(id, _)| *id);
        heard.chain(self.ready_lately(now)).collect()
    }

    /// Nodes that said recently that they are ready to join.
    pub fn ready_lately(&self, now: u64) -> impl Iterator<Item = NodeId> + '_ {
        let lately = move |at: u64| now.saturating_sub(at) <= LATELY;
        self.ready.iter().filter(move |(_, at)| lately(**at)).map(|(id, _)| *id)
    }

    /// Proposes a ring that `plan` made from the one in force; `false` when the register refuses.
    pub fn propose(&mut self, now: u64, candidate: Ring) -> bool {
        let lately = self.answered_lately(now);
        let proposed =
            self.register.propose(candidate, |id| lately.contains(&id), &mut self.outbox);
        match proposed {
            Ok(()) => true,
            Err(NotProposed::NotReady(_) | NotProposed::NoQuorum) => false,
            Err(NotProposed::NoMember | NotProposed::Forgot | NotProposed::Forked(_)) => false,
            Err(why @ NotProposed::NoRing(_)) => panic!("the plan is no ring: {why}"),
        }
    }
}

/// The successor of `ring`, without the members in `gone` and with the nodes in `new`. Partitions
/// play no part here: there is only one, and its replicas never leave.
pub(super) fn plan(ring: &Ring, gone: &BTreeSet<NodeId>, new: &[NodeId], tag: u32) -> Ring {
    let mut next = successor(ring);
    let replica_set = &ring.partitions[0].row;
    next.members
        .retain(|member| !gone.contains(&member.id) || replica_set.contains(&member.number));
    next.highest = highest(ring);
    let first = (highest(ring) + 1)..;
    for (number, id) in first.zip(new) {
        let number = MemberNumber(number);
        let addr = ([127, 0, 0, 1], number.0).into();
        let like = ring.members[0].clone();
        let since = next.epoch;
        next.members.push(Member { number, id: *id, addr, since, leaving: false, ..like });
    }
    next.forget_departed();
    // The tag keeps two plans from being equal by accident.
    next.members[0].weight = tag;
    next
}
