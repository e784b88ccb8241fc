//! Short tests of the register. The simulator tests that it cannot fork.

use std::collections::{BTreeSet, VecDeque};

use ringdove_protocol::causality::{RetiredActors, Secret};
use ringdove_protocol::ring::{Member, MemberNumber, Partition, Settings, Slot};
use ringdove_protocol::rules::{Rule, without};

use super::*;

/// A ring of members with these IDs, of one age, with one partition.
pub(super) fn ring_of(ids: &[u128]) -> Ring {
    let member = |(place, id): (usize, &u128)| Member {
        number: MemberNumber(place as u16 + 1),
        id: NodeId(*id),
        name: format!("n{id}"),
        addr: ([127, 0, 0, 1], 7000 + place as u16).into(),
        zone: String::new(),
        weight: 1,
        since: Epoch(1),
        leaving: false,
    };
    let first = Slot::new(0).expect("a slot");
    Ring {
        cluster: ClusterId(7),
        epoch: Epoch(1),
        previous: 0,
        members: ids.iter().enumerate().map(member).collect(),
        partitions: vec![Partition::settled(first, vec![MemberNumber(1)])],
        settings: Settings::default(),
        secret: Secret([0; 16]),
        dead: RetiredActors::NONE,
        highest: 0,
        paused: false,
        lineage: 0,
        lost: Vec::new(),
        away: Vec::new(),
        policies: Default::default(),
        placement: Default::default(),
        restores: Vec::new(),
        copy_rate: None,
        protocol: 0,
    }
}

fn with(ring: &Ring, id: u128) -> Ring {
    let mut next = successor(ring);
    let number = MemberNumber(highest(ring) + 1);
    let addr = ([127, 0, 0, 1], 7000 + number.0).into();
    let new = Member { number, id: NodeId(id), addr, since: next.epoch, ..ring.members[0].clone() };
    next.members.push(new);
    next
}

/// Registers with instant disks. Messages arrive in order, except that those to and from `away` are
/// lost.
struct Net {
    nodes: Vec<Register>,
    away: BTreeSet<NodeId>,
    queue: VecDeque<(NodeId, NodeId, ControlMessage)>,
    said: Vec<(NodeId, Output)>,
    number: u64,
}

impl Net {
    fn of(ring: &Ring, spare: &[u128]) -> Self {
        let ids = ring.members.iter().map(|member| member.id);
        let kept = Kept { ring: Some(Arc::new(ring.clone())), ..Kept::default() };
        let member = |id: NodeId| Register::new(id, id.0 as u64, kept.clone());
        let mut nodes: Vec<Register> = ids.map(member).collect();
        nodes.extend(spare.iter().map(|id| Register::new(NodeId(*id), 0, Kept::default())));
        Net { nodes, away: BTreeSet::new(), queue: VecDeque::new(), said: Vec::new(), number: 0 }
    }

    fn node(&mut self, id: u128) -> &mut Register {
        self.nodes.iter_mut().find(|node| node.me == NodeId(id)).expect("a node")
    }

    fn carry_out(&mut self, id: NodeId, outputs: Vec<Output>) {
        let mut outputs = VecDeque::from(outputs);
        loop {
            while let Some(output) = outputs.pop_front() {
                match output {
                    Output::Tell(to, message) => self.queue.push_back((id, to, message)),
                    other => self.said.push((id, other)),
                }
            }
            self.number += 1;
            let number = self.number;
            let node = self.node(id.0);
            if !node.unwritten() {
                return;
            }
            let mut more = Vec::new();
            node.handed_out(number);
            node.persisted(number, &mut more);
            outputs.extend(more);
        }
    }

    fn run(&mut self) {
        while let Some((from, to, message)) = self.queue.pop_front() {
            if self.away.contains(&from) || self.away.contains(&to) {
                continue;
            }
            let mut out = Vec::new();
            self.node(to.0).hear(from, message, &mut out);
            self.carry_out(to, out);
        }
    }

    fn propose(&mut self, id: u128, candidate: Ring) -> Result<(), NotProposed> {
        let mut out = Vec::new();
        let away = self.away.clone();
        let proposed = self.node(id).propose(candidate, |id| !away.contains(&id), &mut out);
        self.carry_out(NodeId(id), out);
        proposed
    }

    fn epoch(&mut self, id: u128) -> u32 {
        self.node(id).ring().map_or(0, |ring| ring.epoch.0)
    }
}

#[test]
fn a_majority_admits_a_ready_node() {
    let ring = ring_of(&[1, 2, 3]);
    let mut net = Net::of(&ring, &[4]);
    net.away.insert(NodeId(3));
    assert!(net.node(4).bind(ClusterId(7)) && !net.node(4).bind(ClusterId(8)));
    net.propose(1, with(&ring, 4)).expect("nothing is against it");
    net.run();
    assert_eq!([1, 2, 3, 4].map(|id| net.epoch(id)), [2, 2, 1, 2]);
    assert!(net.said.contains(&(NodeId(1), Output::Done(Epoch(2)))), "three of four have it");
    // The absent node hears of the epoch, and pulls.
    net.away.clear();
    let mark = net.node(2).mark().expect("a ring");
    let mut out = Vec::new();
    net.node(3).heard_of(NodeId(2), mark.epoch, mark.hash, &mut out);
    net.carry_out(NodeId(3), out);
    net.run();
    assert_eq!(net.epoch(3), 2);
}

#[test]
fn nothing_is_decided_without_a_majority_or_with_strangers() {
    let ring = ring_of(&[1, 2, 3]);
    let mut net = Net::of(&ring, &[4]);
    net.away.extend([NodeId(2), NodeId(3)]);
    assert_eq!(net.propose(1, successor(&ring)), Err(NotProposed::NoQuorum));
    net.away = BTreeSet::from([NodeId(4)]);
    assert_eq!(net.propose(1, with(&ring, 4)), Err(NotProposed::NotReady(vec![NodeId(4)])));
    let mut reused = successor(&ring);
    reused.members[2].id = NodeId(9);
    assert!(
        matches!(net.propose(1, reused), Err(NotProposed::NoRing(_))),
        "numbers are not reused"
    );
    net.run();
    assert_eq!(net.epoch(1), 1);
}

#[test]
fn what_may_be_chosen_already_is_proposed_again() {
    let ring = ring_of(&[1, 2, 3]);
    let mut net = Net::of(&ring, &[4, 5]);
    net.propose(1, with(&ring, 4)).expect("nothing is against it");
    // Nodes 1 and 2 accept, but node 1 hears of no acceptance.
    while let Some((from, to, message)) = net.queue.pop_front() {
        if matches!(message, ControlMessage::Accepted { .. }) || to == NodeId(3) {
            continue;
        }
        let mut out = Vec::new();
        net.node(to.0).hear(from, message, &mut out);
        net.carry_out(to, out);
    }
    net.away.insert(NodeId(1));
    net.propose(3, with(&ring, 5)).expect("nothing is against it");
    net.run();
    // Node 3 lost its first attempt to node 2's promise, or adopted the accepted ring at once.
    net.propose(3, with(&ring, 5)).ok();
    net.run();
    let ring = net.node(3).ring().expect("a ring").clone();
    assert_eq!(ring.epoch, Epoch(2));
    assert!(ring.member_by_id(NodeId(4)).is_some() && ring.member_by_id(NodeId(5)).is_none());
}

#[test]
fn nothing_is_told_before_it_is_on_the_disk() {
    let ring = ring_of(&[1, 2, 3]);
    let mut net = Net::of(&ring, &[]);
    let after = net.node(2).mark().expect("a ring");
    let ballot = Ballot { round: 1, node: NodeId(1), process_nonce: 1 };
    let mut out = Vec::new();
    net.node(2).hear(NodeId(1), ControlMessage::Prepare { after, ballot }, &mut out);
    assert_eq!(out, []);
    assert!(net.node(2).unwritten());
    net.node(2).handed_out(4);
    net.node(2).persisted(3, &mut out);
    assert_eq!(out, []);
    net.node(2).persisted(4, &mut out);
    let promise = ControlMessage::Promise { after, ballot, accepted: None };
    assert_eq!(out, [Output::Tell(NodeId(1), promise)]);
}

/// A ring is neither in force nor announced before it is saved. The test also checks that it
/// notices when that rule is broken.
#[test]
fn a_ring_is_on_the_disk_before_it_is_used() {
    let early = || {
        let ring = ring_of(&[1, 2, 3]);
        let mut net = Net::of(&ring, &[]);
        let (next, mut out) = (Box::new(successor(&ring)), Vec::new());
        net.node(2).hear(NodeId(1), ControlMessage::Ring(next), &mut out);
        out.len()
    };
    assert_eq!(early(), 0);
    assert_eq!(without(Rule::SyncRing, early), 2);
}

#[test]
fn what_waits_for_a_disk_that_refuses_does_not_pile_up() {
    let mut ring = ring_of(&[1, 2, 3]);
    let mut net = Net::of(&ring, &[]);
    let (node, mut out) = (net.node(2), Vec::new());
    for round in 1..=100 {
        ring = successor(&ring);
        node.hear(NodeId(1), ControlMessage::Ring(Box::new(ring.clone())), &mut out);
        let ballot = Ballot { round, node: NodeId(1), process_nonce: 1 };
        node.hear(
            NodeId(1),
            ControlMessage::Prepare { after: RingId::of(&ring), ballot },
            &mut out,
        );
    }
    assert_eq!(out, []);
    node.handed_out(1);
    node.persisted(1, &mut out);
    let rings = out.iter().filter_map(|output| match output {
        Output::Learnt(ring) => Some(ring.epoch.0),
        Output::Tell(..) | Output::Done(_) | Output::Say(..) => None,
    });
    assert_eq!(Vec::from_iter(rings), [2, 101]);
    let told = |message: &ControlMessage| out.contains(&Output::Tell(NodeId(1), message.clone()));
    let (after, ballot) =
        (RingId::of(&ring), Ballot { round: 100, node: NodeId(1), process_nonce: 1 });
    assert!(told(&ControlMessage::Have(after)));
    assert!(told(&ControlMessage::Promise { after, ballot, accepted: None }));
    assert_eq!(out.len(), 4, "{out:?}");
}

#[test]
fn a_removed_member_may_go_when_the_others_have_the_ring() {
    let ring = ring_of(&[1, 2, 3]);
    let mut net = Net::of(&ring, &[]);
    let mut candidate = successor(&ring);
    candidate.members.pop();
    candidate.highest = 3;
    net.propose(3, candidate).expect("it may propose its own leaving");
    let mut was_kept = false;
    while let Some((from, to, message)) = net.queue.pop_front() {
        let mut out = Vec::new();
        net.node(to.0).hear(from, message, &mut out);
        net.carry_out(to, out);
        let knows = net.epoch(3) == 2;
        was_kept |= knows && !net.node(3).may_go();
    }
    assert!(was_kept && net.node(3).may_go() && !net.node(1).may_go());
}

#[test]
fn two_rings_of_one_epoch_stop_everything() {
    let ring = ring_of(&[1, 2, 3]);
    let mut net = Net::of(&ring, &[]);
    let mut out = Vec::new();
    let other = RingId { hash: 99, ..net.node(1).mark().expect("a ring") };
    net.node(1).hear(NodeId(2), ControlMessage::Have(other), &mut out);
    assert!(matches!(&out[..], [Output::Say(log::Level::Error, text)] if text.contains("ALARM")));
    assert_eq!(net.node(1).fork().map(|fork| fork.other), Some(other));
    assert!(matches!(net.propose(1, successor(&ring)), Err(NotProposed::Forked(_))));
    net.away.insert(NodeId(3));
    net.propose(2, successor(&ring)).expect("it has not heard");
    net.run();
    assert_eq!(net.epoch(2), 1, "1 votes no more");
}

/// The other ring has the previous or the next epoch, but belongs to another history.
#[test]
fn a_ring_that_follows_another_than_ours_stops_everything() {
    let ring = ring_of(&[1, 2, 3]);
    let other = Ring { paused: true, ..ring.clone() };
    for ahead in [true, false] {
        let mut net = Net::of(&ring, &[]);
        let mut out = Vec::new();
        if ahead {
            let theirs = Box::new(successor(&other));
            net.node(1).hear(NodeId(2), ControlMessage::Ring(theirs), &mut out);
        } else {
            net.propose(1, successor(&ring)).expect("nothing is against it");
            net.run();
            net.node(1).heard_of(NodeId(2), Epoch(1), other.hash(), &mut out);
        }
        let alarm = |out: &[Output]| matches!(out, [Output::Say(log::Level::Error, text)] if text.contains("ALARM"));
        assert!(alarm(&out), "{out:?}");
        assert!(net.node(1).fork().is_some());
        let mine = net.node(1).ring().expect("a ring").clone();
        assert_eq!(mine.epoch, Epoch(if ahead { 1 } else { 2 }));
        assert!(matches!(net.propose(1, successor(&mine)), Err(NotProposed::Forked(_))));
    }
}

/// After an operator has chosen the side that continues, all remaining members vote again.
#[test]
fn a_forced_epoch_ends_a_fork() {
    let ring = ring_of(&[1, 2, 3, 4, 5]);
    let mut net = Net::of(&ring, &[]);
    let other = RingId { hash: 99, ..net.node(1).mark().expect("a ring") };
    for id in [1, 2, 3] {
        net.node(id).hear(NodeId(4), ControlMessage::Have(other), &mut Vec::new());
    }
    net.away.extend([4, 5].map(NodeId));
    let mut out = Vec::new();
    let left = BTreeSet::from([1, 2, 3].map(NodeId));
    let epoch = net.node(1).force(&left, &mut out).expect("all are members");
    net.carry_out(NodeId(1), out);
    net.run();
    let candidate = successor(net.node(1).ring().expect("a ring"));
    net.propose(1, candidate).expect("all live");
    net.run();
    assert_eq!([1, 2, 3].map(|id| net.epoch(id)), [epoch.0 + 1; 3]);
}

#[test]
fn a_forced_epoch_keeps_the_other_side_out() {
    let ring = ring_of(&[1, 2, 3, 4, 5]);
    let mut net = Net::of(&ring, &[]);
    net.away.extend([3, 4, 5].map(NodeId));
    let mut out = Vec::new();
    let left = BTreeSet::from([NodeId(1), NodeId(2)]);
    assert_eq!(net.node(3).force(&left, &mut out), Err(ForceError::NotLeft));
    let epoch = net.node(1).force(&left, &mut out).expect("both are members");
    net.carry_out(NodeId(1), out);
    net.run();
    assert_eq!((net.epoch(1), net.epoch(2)), (epoch.0, epoch.0));
    // The side that was given up goes on, and comes back.
    net.away = BTreeSet::from([NodeId(1), NodeId(2)]);
    net.propose(3, successor(&ring)).expect("three of five live");
    net.run();
    assert_eq!(net.epoch(5), 2);
    net.away.clear();
    let (old, new) = (net.node(5).mark().expect("a ring"), net.node(2).mark().expect("a ring"));
    for (to, from, mark) in [(5, 2, new), (2, 5, old)] {
        let mut out = Vec::new();
        net.node(to).heard_of(NodeId(from), mark.epoch, mark.hash, &mut out);
        net.carry_out(NodeId(to), out);
    }
    net.run();
    let candidate = successor(net.node(4).ring().expect("a ring"));
    net.propose(4, candidate).expect("it has not heard");
    net.away = BTreeSet::from([NodeId(3)]);
    net.run();
    assert_eq!((net.epoch(4), net.epoch(2)), (2, epoch.0), "5 has heard, and votes no more");
    let alarm = |(id, said): &(NodeId, Output)| matches!(said, Output::Say(log::Level::Error, text) if id.0 > 2 && text.contains("without this node"));
    assert!(net.said.iter().any(alarm));
    let candidate = successor(net.node(1).ring().expect("a ring"));
    net.propose(1, candidate).expect("both live");
    net.run();
    assert_eq!(net.epoch(2), epoch.0 + 1);
}
