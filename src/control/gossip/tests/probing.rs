//! Which members a node probes and asks, and which answers count for how long.

use std::collections::BTreeMap;

use ringdove_protocol::wire::gossip::{IndirectProbe, MemberState};

use super::world::World;
use super::*;

const ELEVEN: [&str; 11] = ["a", "a", "a", "a", "a", "a", "b", "b", "b", "a", "a"];

/// Three relays are asked to probe a silent member. Those in other zones are preferred, and in each
/// round those that were not asked before.
#[test]
fn relays_are_new_ones_and_preferably_in_other_zones() {
    let target = MemberNumber(11);
    for seed in 0..20 {
        let mut world = World::new(seed, &ELEVEN);
        world.silent.insert(target);
        world.run(60.0, |world| world.asked(target).len() >= 9);
        let asked: Vec<u16> = world.asked(target).iter().map(|(relay, _)| relay.0).collect();
        let first: BTreeSet<u16> = asked[..3].iter().copied().collect();
        assert_eq!(first, BTreeSet::from([7, 8, 9]), "seed {seed}: in the other zone: {asked:?}");
        let all: BTreeSet<u16> = asked[..9].iter().copied().collect();
        assert_eq!(all.len(), 9, "seed {seed}: others in each round: {asked:?}");
        assert!(!all.contains(&target.0) && !all.contains(&1), "seed {seed}: {asked:?}");
    }
}

/// Only a relay that was asked is believed when it says that a member is alive.
#[test]
fn only_a_relay_that_was_asked_can_vouch() {
    let (target, seed) = (MemberNumber(11), 3);
    let zones = vec!["a"; 60];
    for vouched in [true, false] {
        let mut world = World::new(seed, &zones);
        world.silent.insert(target);
        world.run(60.0, |world| !world.asked(target).is_empty());
        let mut told = 0;
        for _ in 0..100 {
            let asked = world.asked(target);
            let relays: BTreeSet<MemberNumber> = asked.iter().map(|(relay, _)| *relay).collect();
            let (last, seq) = *asked.last().expect("a relay is asked");
            let others = (2..=60).map(MemberNumber).filter(|other| *other != target);
            let other = others.rev().find(|other| !relays.contains(other));
            let by = if vouched { last } else { other.expect("some were never asked") };
            world.tell(by, target, seq, true);
            told += 1;
            world.run(0.05, |_| false);
        }
        assert!(told > 3, "a member vouched");
        let accused = world.rank(target) != Some(MemberState::Alive);
        assert_eq!(accused, !vouched, "vouched by a relay that was asked: {vouched}");
    }
}

/// A nack shows that the path to the relay works, so the silence is not this node's own fault. If
/// the relays are silent too, it may be, and the node's local health worsens.
#[test]
fn a_nack_keeps_local_health_intact() {
    let target = MemberNumber(11);
    for nacked in [true, false] {
        let mut world = World::new(5, &ELEVEN);
        world.silent.insert(target);
        world.run(60.0, |world| world.asked(target).len() == 3);
        for (relay, seq) in world.asked(target) {
            if nacked {
                world.tell(relay, target, seq, false);
            }
        }
        let before = world.members.detector.timeout_multiplier();
        world.run(60.0, |world| world.asked(target).len() > 3);
        let after = world.members.detector.timeout_multiplier();
        assert_eq!(after > before, !nacked, "nacked: {nacked}, {before} then {after}");
    }
}

/// An ack that arrives after its timeout changes nothing.
#[test]
fn an_answer_counts_for_a_while_only() {
    let target = MemberNumber(4);
    for (wait, counts) in [(1.6, true), (1.9, false)] {
        let mut world = World::new(8, &ELEVEN);
        world.silent.insert(target);
        world.run(60.0, |world| probed(world, target).is_some());
        let seq = probed(&world, target).expect("it is probed");
        // Nothing else happens meanwhile: not even old probes are cleared.
        world.now += Duration::from_secs_f64(wait);
        let head = world.head(target);
        let beat = super::beat(head, seq);
        let heard = world.try_hear(target, Datagram::Ack(beat));
        assert_eq!(heard.is_ok(), counts, "{wait} s later: {heard:?}");
    }
}

/// Each member is probed once per cycle, in a different order each time.
#[test]
fn the_order_of_probes_changes_from_turn_to_turn() {
    let mut world = World::new(13, &ELEVEN);
    let probes = |world: &World| -> Vec<u16> {
        let probes = world.said.iter().filter(|(_, said)| matches!(said, Datagram::Probe(_)));
        probes.map(|(to, _)| to.0).collect()
    };
    world.run(60.0, |world| probes(world).len() >= 40);
    let probes = probes(&world);
    // The first cycle begins in the order of the founding. A probe of a witness may come in
    // between.
    let turns: Vec<&[u16]> = probes.chunks(10).collect();
    let mut counts: BTreeMap<u16, usize> = BTreeMap::new();
    probes[..40].iter().for_each(|of| *counts.entry(*of).or_default() += 1);
    assert!(counts.len() == 10 && counts.values().all(|count| (3..=5).contains(count)));
    assert!(turns[1] != turns[2] && turns[2] != turns[3], "{turns:?}");
}

/// A node sends its log positions to a few members within seconds, and to the same ones after every
/// start. They will notice if its disk was rolled back.
#[test]
fn witnesses_hear_within_seconds_how_far_the_logs_are() {
    let zones = vec!["a"; 60];
    let mut world = World::new(21, &zones);
    world.run(3.0, |_| false);
    let mut witnesses: Vec<MemberNumber> = (2..=60).map(MemberNumber).collect();
    witnesses.sort_by_key(|other| super::super::detector::rendezvous(MemberNumber(1), *other));
    world.members.log_position(world.now, vec![5], &mut Vec::new());
    world.run(6.0, |_| false);
    world.said.clear();
    world.members.log_position(world.now, vec![7], &mut Vec::new());
    world.run(6.0, |_| false);
    let told = |of: &MemberNumber| {
        world
            .said
            .iter()
            .any(|(to, said)| matches!(said, Datagram::Probe(beat) if to == of && beat.log == [7]))
    };
    assert!(witnesses[..5].iter().all(told), "{:?}", &witnesses[..5]);
    assert!(witnesses.iter().filter(|of| told(of)).count() < 30, "not everybody");
}

/// The sequence number of the last probe of a member.
fn probed(world: &World, target: MemberNumber) -> Option<u64> {
    world.said.iter().rev().find_map(|(to, datagram)| match datagram {
        Datagram::Probe(beat) if *to == target => Some(beat.seq),
        _ => None,
    })
}

/// The acks and nacks that the node sent as a relay.
fn told(world: &World) -> Vec<(u16, bool)> {
    let told = world.said.iter().filter_map(|(to, datagram)| match datagram {
        Datagram::Told(errand) => Some((to.0, errand.answered)),
        _ => None,
    });
    told.collect()
}

/// A paused node continues as if no time had passed. Its own probes and those that it relays may
/// still be acked, no member is doubted, and no ack counts as slow.
#[test]
fn what_was_asked_before_a_pause_may_be_answered_after_it() {
    let (target, other) = (MemberNumber(4), MemberNumber(5));
    let mut world = World::new(8, &ELEVEN);
    world.run(20.0, |_| false);
    world.silent.extend([target, other]);
    world.said.clear();
    world.run(60.0, |world| probed(world, target).is_some());
    let asked = IndirectProbe {
        head: world.head(MemberNumber(2)),
        seq: 77,
        target: other,
        answered: false,
        news: Vec::new(),
    };
    world.hear(MemberNumber(2), Datagram::Ask(asked));
    let late = world.members.others[&target].round_trip.timeout();
    let away = Duration::from_secs(10);
    world.now += away;
    world.members.paused(away, world.now);
    world.run(0.001, |_| false);
    assert!(world.asked(target).is_empty(), "relays are asked too soon");
    assert!(told(&world).is_empty(), "no is said too soon");
    assert!(world.members.others[&target].answers());
    for of in [target, other] {
        let seq = probed(&world, of).expect("both were probed");
        world.answer(of, seq);
    }
    assert_eq!(told(&world), [(2, true)]);
    assert_eq!(world.members.others[&target].round_trip.timeout(), late);
}

/// A relay that gets no ack sends its nack before the requester's round is over.
#[test]
fn a_relay_sends_its_nack_in_time() {
    let target = MemberNumber(4);
    let mut world = World::new(9, &ELEVEN);
    world.silent.insert(target);
    let asked = IndirectProbe {
        head: world.head(MemberNumber(2)),
        seq: 77,
        target,
        answered: false,
        news: Vec::new(),
    };
    world.hear(MemberNumber(2), Datagram::Ask(asked));
    world.run(0.25, |_| false);
    assert_eq!(told(&world), [(2, false)]);
}

/// A silent member gets no data before any other member hears of the doubt, and gets data again
/// once a relay has reached it.
#[test]
fn doubts_are_private_and_end_with_a_sign() {
    let target = MemberNumber(11);
    let mut world = World::new(10, &ELEVEN);
    world.silent.insert(target);
    world.run(60.0, |world| !world.members.others[&target].answers());
    assert_eq!(world.rank(target), Some(MemberState::Alive), "no member is told");
    let (relay, seq) = *world.asked(target).last().expect("relays are asked");
    world.tell(relay, target, seq, true);
    assert!(world.members.others[&target].answers());
}

/// The timeout of an unrefuted suspicion with this many accusers.
fn stands(accusers: u16, prepare: impl Fn(&mut World)) -> Duration {
    let target = MemberNumber(11);
    let mut world = World::new(12, &ELEVEN);
    world.run(5.0, |_| false);
    world.silent.insert(target);
    prepare(&mut world);
    let claim = Claim::alive(1, 0).with_state(MemberState::Suspect);
    let accusers = (2..2 + accusers).map(MemberNumber).collect();
    let news = News { of: target, claim, accusers, contact: None, details: None };
    world.tells(MemberNumber(2), vec![news], false);
    let since = world.now;
    world.run(600.0, |world| world.rank(target) == Some(MemberState::Down));
    world.now - since
}

/// The more members confirm a suspicion, the sooner its subject is down. A node in poor local
/// health, or on a lossy network, waits longer.
#[test]
fn a_suspicion_stands_as_long_as_it_may_be_wrong() {
    let typical = stands(4, |_| {});
    let few = stands(1, |_| {});
    let strained = stands(4, |world| world.members.detector.worsen_local_health(8));
    let lossy = stands(4, |world| (0..50).for_each(|_| world.members.detector.record_loss(1.0)));
    assert!(
        typical < few && typical * 2 < strained && typical * 2 < lossy,
        "{typical:?} {few:?} {strained:?} {lossy:?}"
    );
}

/// A member that sends but does not answer is alive. Only the link to it is broken, which concerns
/// this node alone. It is probed every second, because the link may recover long before its turn.
#[test]
fn a_member_that_sends_is_alive_though_it_does_not_answer() {
    let target = MemberNumber(60);
    let mut world = World::new(14, &["a"; 60]);
    world.silent.insert(target);
    world.run(60.0, |world| probed(world, target).is_some());
    for seq in 1..100 {
        let head = world.head(target);
        let beat = super::beat(head, seq);
        world.hear(target, Datagram::Probe(beat));
        world.run(0.1, |_| false);
        assert_eq!(world.rank(target), Some(MemberState::Alive));
    }
    assert!(!world.members.others[&target].answers(), "no data go there");
    world.silent.clear();
    world.run(2.0, |world| world.members.others[&target].answers());
    assert!(world.members.others[&target].answers(), "it is found again at once");
}
