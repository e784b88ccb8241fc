//! Which rumours a node gossips, to which members, and for how long.

use ringdove_protocol::wire::gossip::Heartbeat;

use super::world::World;
use super::*;

/// The updates about members in a datagram.
fn news(said: &Datagram) -> &[News] {
    match said {
        Datagram::Probe(beat) | Datagram::Ack(beat) => &beat.news,
        Datagram::Ask(errand) | Datagram::Told(errand) => &errand.news,
        Datagram::Rumours(gossip) | Datagram::Facts(gossip) => &gossip.news,
        Datagram::Pull(pull) => &pull.news,
        Datagram::Hello(_) | Datagram::Root(_) | Datagram::Digests(_) => &[],
    }
}

/// The only other member needs no rumour about itself, so the node does not keep trying to send
/// one.
#[test]
fn a_cluster_of_two_is_quiet_when_all_is_told() {
    let mut world = World::new(5, &["a"; 2]);
    world.run(5.0, |_| false);
    let mut steps = 0;
    world.run(10.0, |_| {
        steps += 1;
        false
    });
    // There are two probes per second, and one check for members that are down.
    assert!(steps < 40, "{steps} steps in ten seconds");
}

/// A suspect is told first, and again in every datagram to it, because it may well be alive.
#[test]
fn a_suspect_is_told_first_and_again() {
    let target = MemberNumber(11);
    let mut world = World::new(11, &["a"; 11]);
    world.silent.insert(target);
    world.run(60.0, |world| world.rank(target) == Some(MemberState::Suspect));
    let accuses = |news: &News| news.of == target && news.claim.state != MemberState::Alive;
    let hear = world.said.iter().filter(|(_, said)| news(said).iter().any(accuses));
    assert_eq!(hear.map(|(to, _)| *to).next(), Some(target));
    world.run(60.0, |world| world.rank(target) == Some(MemberState::Down));
    world.said.clear();
    world.run(600.0, |world| world.said.iter().any(|(to, _)| *to == target));
    let (_, said) = world.said.iter().find(|(to, _)| *to == target).expect("it is called for ever");
    assert!(news(said).first().is_some_and(accuses), "{said:?}");
}

/// Updates from a comparison are not gossiped on, because all members compare. Updates from rumours
/// are.
#[test]
fn only_rumours_are_passed_on() {
    for rumour in [false, true] {
        let mut world = World::new(12, &["a"; 11]);
        world.run(5.0, |_| false);
        world.said.clear();
        let from = MemberNumber(2);
        let gossip = Gossip { head: world.head(from), news: vec![refuted(3)] };
        world.hear(from, if rumour { Datagram::Rumours(gossip) } else { Datagram::Facts(gossip) });
        world.run(2.0, |_| false);
        let told = |(_, said): &(_, Datagram)| news(said).iter().any(|news| news.of.0 == 3);
        assert_eq!(world.said.iter().any(told), rumour);
    }
}

/// A process with an outdated boot counter is told of the later one, once a second. After a while
/// its datagrams no longer count as delayed, but as those of a second process.
#[test]
fn a_process_of_an_earlier_boot_is_told() {
    let of = MemberNumber(3);
    let mut world = World::new(13, &["a"; 4]);
    let later = Claim::alive(2, 0);
    world.tells(MemberNumber(2), vec![News { claim: later, ..refuted(3) }], false);
    let corrections = |world: &World| {
        let news = world.said.iter().filter(|(to, _)| *to == of).flat_map(|(_, said)| news(said));
        news.filter(|news| news.of == of && news.claim == later).count()
    };
    for (after, why, told) in
        [(0, Ignored::Stale, 1), (2, Ignored::Stale, 2), (6, Ignored::Doubled, 3)]
    {
        world.now = Duration::from_secs(after);
        for _ in 0..5 {
            let gossip = Gossip { head: world.head(of), news: Vec::new() };
            assert_eq!(world.try_hear(of, Datagram::Facts(gossip)), Err(why), "after {after} s");
        }
        assert_eq!(corrections(&world), told, "after {after} s");
    }
}

/// A second process with the same boot counter hears that its disk was rolled back, unless it has
/// written more than the first.
#[test]
fn the_second_process_of_a_boot_is_told_if_it_is_behind() {
    for (first, second, told) in [(5, 4, true), (5, 5, true), (5, 6, false)] {
        let of = MemberNumber(3);
        let mut world = World::new(14, &["a"; 4]);
        let probe = |world: &World, process_nonce, seq, position| {
            let head = GossipHeader { process_nonce, ..world.head(of) };
            let (log, news) = (vec![7, position], Vec::new());
            Datagram::Probe(Heartbeat { log, news, ..super::beat(head, seq) })
        };
        let heard = probe(&world, 9, 1, first);
        world.hear(of, heard);
        world.said.clear();
        let doubled = probe(&world, 10, 2, second);
        assert_eq!(world.try_hear(of, doubled), Err(Ignored::Doubled));
        let answers =
            |(_, said): &(_, Datagram)| matches!(said, Datagram::Ack(beat) if beat.rolled_back);
        assert_eq!(world.said.iter().any(answers), told, "{second} after {first}");
    }
}
