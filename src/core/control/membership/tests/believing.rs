//! Which datagrams a node trusts, and how much work it does for other members.

use super::world::World;
use super::*;
use crate::wire::gossip::IndirectProbe;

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
