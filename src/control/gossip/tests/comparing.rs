//! Reconciliation of the membership state: with which members it starts, and how much is sent.

use ringdove_protocol::wire::gossip::{BUCKETS, BucketHashes, Digest, Digests, FactVersion, Pull};

use super::world::World;
use super::*;

/// The members with which a comparison has begun.
fn compared(world: &World) -> Vec<u16> {
    let roots = world.said.iter().filter(|(_, said)| matches!(said, Datagram::Root(_)));
    roots.map(|(with, _)| with.0).collect()
}

#[test]
fn facts_that_came_unasked_leave_nothing_due() {
    let mut effects = Vec::new();
    let mut members = membership(&mut effects);
    // Nothing is compared with a suspect: this node has asked no member for anything.
    let news =
        vec![News { claim: Claim::alive(3, 0).with_state(MemberState::Suspect), ..alive(2) }];
    let (at, head) = speaker(&members, 2, 1);
    let facts = Datagram::Facts(Gossip { head, news });
    members.on_datagram(Duration::ZERO, at, facts, &mut effects).expect("a member speaks");
    for _ in 0..10 {
        let now = members.next_deadline().expect("there are others");
        members.tick(now, &mut effects);
        members.publish(now, &mut effects);
        assert!(members.next_deadline() > Some(now), "always due");
    }
}

/// A comparison that brought something is followed by the next, unless the other member has left by
/// then. The test world fails if a node has a timer due and does nothing.
#[test]
fn no_comparison_is_due_with_a_member_that_has_left() {
    for leaves in [false, true] {
        let mut world = World::new(2, &["a"; 4]);
        world.run(2.0, |_| false);
        world.said.clear();
        world.tells(MemberNumber(2), Vec::new(), true);
        assert_eq!(compared(&world), [2]);
        world.tells(MemberNumber(2), vec![refuted(3)], false);
        if leaves {
            world.members.adopt(Arc::new(ring(2, [1, 3, 4])), world.now);
        }
        world.run(0.2, |_| false);
        assert_eq!(compared(&world).len(), if leaves { 1 } else { 2 }, "leaves: {leaves}");
    }
}

/// A member that sends from another address than it advertises is compared with like all others.
/// Answers go to the advertised address, so that no other node can get them by posing as that
/// member. The test world accepts no other addresses.
#[test]
fn members_are_compared_with_wherever_they_speak_from() {
    let mut world = World::new(3, &["a"; 4]);
    world.run(2.0, |_| false);
    world.said.clear();
    let head = world.head(MemberNumber(2));
    let head = GossipHeader { fingerprint: head.fingerprint ^ 1, ..head };
    let outside = ([192, 0, 2, 1], 50_000).into();
    let heard = world.hear_at(outside, Datagram::Facts(Gossip { head, news: Vec::new() }));
    assert_eq!(heard, Ok(()));
    assert_eq!(compared(&world), [2]);
    let digests = vec![Digest {
        claim: Some(Claim::alive(1, 1)),
        ..world.members.others[&MemberNumber(3)].digest(MemberNumber(3))
    }];
    let heard = world.hear_at(outside, Datagram::Digests(Digests { head, digests }));
    assert_eq!(heard, Ok(()));
    let pulls =
        world.said.iter().filter(|(to, said)| to.0 == 2 && matches!(said, Datagram::Pull(_)));
    assert_eq!(pulls.count(), 1);
}

/// Digests from a member that was not asked for them cause no pull.
#[test]
fn only_the_member_that_was_asked_is_pulled_from() {
    let mut world = World::new(4, &["a"; 4]);
    world.run(2.0, |_| false);
    world.tells(MemberNumber(2), Vec::new(), true);
    for (from, counts) in [(3, false), (2, true)] {
        world.said.clear();
        let head = world.head(MemberNumber(from));
        let of = MemberNumber(4);
        let known = world.members.others[&of].digest(of);
        let digests = vec![Digest { claim: Some(Claim::alive(1, 1)), ..known }];
        world.hear(MemberNumber(from), Datagram::Digests(Digests { head, digests }));
        let pulls = world.said.iter().any(|(_, said)| matches!(said, Datagram::Pull(_)));
        assert_eq!(pulls, counts, "from {from}");
    }
}

/// However much differs, one datagram is answered by only a few, and only a limited number are
/// answered per second.
#[test]
fn answers_are_bounded() {
    let count = 200;
    let from = MemberNumber(2);
    let mut world = World::new(5, &vec!["a"; count]);
    let head = world.head(from);
    let nothing = FactVersion::default();
    let unknown = |of| Digest { of, claim: None, contact: nothing, details: nothing };
    let want = (3..=count as u16).map(MemberNumber).map(unknown).collect();
    world.hear(from, Datagram::Pull(Pull { head, want, news: Vec::new() }));
    let facts = |world: &World| {
        world.said.iter().filter(|(_, said)| matches!(said, Datagram::Facts(_))).count()
    };
    assert_eq!(facts(&world), 4);
    let digests = |world: &World| {
        world.said.iter().filter(|(_, said)| matches!(said, Datagram::Digests(_))).count()
    };
    let root = BucketHashes { head, buckets: vec![1; BUCKETS] };
    world.hear(from, Datagram::Root(root.clone()));
    assert_eq!(digests(&world), 2);
    (0..1000).for_each(|_| world.hear(from, Datagram::Root(root.clone())));
    assert!(digests(&world) <= 400, "{}", digests(&world));
}
