//! Which datagrams a node trusts, and how much work it does for other members.

use ringdove_protocol::wire::gossip::IndirectProbe;

use super::world::World;
use super::*;

/// A new address in a hello is trusted only with a new boot counter, because any node that knows
/// the member's ID could claim it.
#[test]
fn only_a_new_boot_can_have_a_new_address() {
    let of = MemberNumber(3);
    let mut world = World::new(1, &["a"; 4]);
    let (id, before) = (world.members.others[&of].id, world.members.others[&of].addr);
    let elsewhere = ([192, 0, 2, 3], 7400).into();
    for (boot, addr) in [(0, before), (1, before), (2, elsewhere)] {
        let mut effects = Vec::new();
        world.members.seen_at(world.now, id, boot, elsewhere, &mut effects);
        assert_eq!(world.members.others[&of].addr, addr, "in boot {boot}");
        let called = matches!(&effects[..], [Effect::Datagram(at, _)] if *at == elsewhere);
        assert_eq!(called, addr == elsewhere, "it is called there: {effects:?}");
    }
}

/// A member cannot cause an unlimited number of indirect probes.
#[test]
fn indirect_probes_are_bounded() {
    let (by, target) = (MemberNumber(2), MemberNumber(3));
    let mut world = World::new(2, &["a"; 4]);
    world.silent.insert(target);
    for seq in 0..500 {
        let (head, news) = (world.head(by), Vec::new());
        world.hear(by, Datagram::Ask(IndirectProbe { head, seq, target, answered: false, news }));
    }
    let probes = world.said.iter().filter(|(to, _)| *to == target).count();
    assert_eq!(probes, 64);
}

/// A probe can be answered only by the member that was probed.
#[test]
fn no_member_acks_for_another() {
    let (by, target) = (MemberNumber(2), MemberNumber(3));
    let mut world = World::new(3, &["a"; 4]);
    world.silent.insert(target);
    let seq = world.members.probe(world.now, target, &mut Vec::new());
    for (from, heard) in [(by, Err(Ignored::Stale)), (target, Ok(()))] {
        let head = world.head(from);
        let beat = super::beat(head, seq);
        assert_eq!(world.try_hear(from, Datagram::Ack(beat)), heard);
    }
}

/// Whether member 2, which has just been heard, is up this many seconds after member 4 has accused
/// it. It does not refute.
fn is_up_after(state: MemberState, by_zone: bool, accuser: u16, seconds: f64) -> bool {
    let of = MemberNumber(2);
    let mut world = World::new(4, &["a", "a", "a", "b"]);
    if by_zone {
        let mut ring = Ring::clone(&world.members.ring);
        ring.set_copies(
            &ringdove_protocol::ring::Copies::from_words(&["a=2", "b=1"]).expect("copies"),
        );
        world.members.adopt(Arc::new(ring), world.now);
    }
    world.run(3.0, |_| false);
    world.silent.insert(of);
    let (claim, accusers) = (Claim::alive(1, 0).with_state(state), vec![MemberNumber(accuser)]);
    let news = News { of, claim, accusers, contact: None, details: None };
    world.tells(MemberNumber(4), vec![news], false);
    assert_eq!(world.rank(of), Some(state), "the claim is merged all the same");
    world.run(seconds, |_| false);
    world.members.is_up(of)
}

#[test]
fn a_member_that_was_just_heard_has_a_second_to_refute_an_unlikely_claim() {
    assert!(is_up_after(MemberState::Down, false, 4, 0.5));
    assert!(!is_up_after(MemberState::Down, false, 4, 1.1));
    assert!(!is_up_after(MemberState::Left, false, 4, 0.1));
    assert!(is_up_after(MemberState::Suspect, true, 4, 0.5), "only another site suspects it");
    for (by_zone, accuser) in [(true, 3), (false, 4)] {
        assert!(is_up_after(MemberState::Suspect, by_zone, accuser, 0.1), "its probe is not late");
        assert!(!is_up_after(MemberState::Suspect, by_zone, accuser, 0.8));
    }
}
