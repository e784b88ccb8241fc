//! More traps that other systems fell into: ghosts, clocks, copies, second clusters, and merges
//! that depend on order.

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::*;
use rand::RngExt;
use rand::seq::SliceRandom;
use ringdove_control::register::{highest, successor};
use ringdove_control::{Ask, Event};
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::testing::histories;
use ringdove_protocol::testing::histories::seeds_below;
use ringdove_protocol::wire::ProposedChange;
use ringdove_protocol::wire::control::ControlMessage;
use ringdove_protocol::wire::datagram::Datagram;
use ringdove_protocol::wire::gossip::{Claim, MemberState, News};

use super::changes::{leave, ring, settle};
use super::gossip::{
    all_up, any_news, claims, downs, missed, number, placed_and_named, rate, running, tell,
    tell_facts, three_of,
};
use super::net::{Net, seconds};
use super::outages::finish;

/// Trap 1, ghosts: members that died and were removed come back through peers that lag behind, or
/// never go.
///
/// Of 20 members three die and one is cut off. Others join, and then the three are removed. No node
/// ever lists a member that is in no ring. From five seconds after it hears of the new ring, no
/// node lists a removed member, whatever is still said about it or by it.
#[test]
fn ghosts() {
    let (count, cut_off, dead) = (20, 16, [17, 18, 19]);
    let mut net = Net::members(1, count, count);
    assert!(net.run_slices(5.0, all_up));
    for other in (0..count).filter(|other| *other != cut_off) {
        net.cut.extend([(other, cut_off), (cut_off, other)]);
    }
    for place in dead {
        net.kill(place);
        let apart = net.rng.0.random_range(0.1..4.0);
        net.run(apart);
        let late = net.add(&[0, 1]);
        net.start(late);
    }
    let epoch = |net: &Net, place: usize| net.nodes[place].view.as_ref().map(|it| it.ring.epoch);
    let members = |net: &Net, place: usize| {
        net.nodes[place].view.as_ref().map_or(0, |view| view.ring.members.len())
    };
    let all_in = |net: &Net| (0..cut_off).chain(20..23).all(|place| members(net, place) == 23);
    assert!(net.run_slices(60.0, all_in), "the newcomers are in");
    let old = net.nodes[0].view.as_ref().expect("a member").ring.clone();
    let mut next = successor(&old);
    next.members.retain(|member| !dead.map(number).contains(&member.number));
    next.highest = highest(&old);
    // Rebalancing does not matter here.
    next.partitions.clone_from(&net.observer.given.as_ref().expect("a ring").partitions);
    next.check().expect("a ring");
    let from = net.machine(1).id();
    net.step(0, Event::Told(from, Box::new(ControlMessage::Ring(Box::new(next.clone())))));
    let removed = |net: &Net, place: usize| {
        let lines = net.machine(place).members();
        let lists = |dead: usize| lines.iter().any(|line| line.number == number(dead).0);
        !dead.into_iter().any(lists)
    };
    let others: Vec<usize> = (0..cut_off).chain(20..23).collect();
    assert!(net.run_slices(5.0, |net| others.iter().all(|place| removed(net, *place))));
    for round in 0..60 {
        if round == 30 {
            // The node that was cut off still has them as members, and considers them alive.
            net.cut.clear();
        }
        if round == 40 {
            net.start(dead[0]);
        }
        for of in dead {
            let boot = net.nodes[of].disk.boot;
            let rank = if round % 2 == 0 { MemberState::Alive } else { MemberState::Down };
            let claim = Claim { boot, incarnation: round, state: rank };
            let to = others[net.rng.0.random_range(0..others.len())];
            let from = others[net.rng.0.random_range(0..others.len())];
            if from != to {
                tell(&mut net, from, to, vec![claims(of, claim)]);
            }
        }
        net.run(1.0);
        for place in others.iter().copied() {
            assert!(removed(&net, place), "n{} lists a ghost in round {round}", place + 1);
        }
    }
    assert!(epoch(&net, cut_off) >= Some(next.epoch));
    assert!(removed(&net, cut_off));
}

/// Trap 6, clocks: a node's clock does not affect other nodes, and its first value has no effect at
/// all.
#[test]
fn clock_chaos() {
    let run = |years: [u64; 5]| {
        let mut net = Net::empty(6);
        net.add_all(5, &[0, 1, 2, 3, 4]);
        for (node, years) in net.nodes.iter_mut().zip(years) {
            node.skew = Duration::from_secs(years * 365 * 86_400);
        }
        (0..5).for_each(|place| net.start(place));
        assert!(net.run_until(seconds(10.0), Net::settled));
        net.conditions.loss = 0.1;
        net.run(30.0);
        net.kill(3);
        net.run(10.0);
        net.start(3);
        net.run(10.0);
        net.observer.talk
    };
    let right = run([0; 5]);
    for years in [[0, 1, 2, 3, 4], [10, 0, 10, 0, 48_501], [30; 5]] {
        assert_eq!(run(years), right, "{years:?}");
    }
    // A clock that jumps forward acts like a pause, and one that jumps back like time standing
    // still. No node is down for long.
    let mut net = Net::members(6, 10, 10);
    net.nodes.iter_mut().for_each(|node| node.skew = seconds(1000.0));
    assert!(net.run_slices(5.0, all_up));
    for round in 0..20 {
        let place = net.rng.0.random_range(0..10);
        let jump = seconds(net.rng.0.random_range(0.1..30.0));
        let ahead = net.rng.0.random_bool(0.5);
        let skew = &mut net.nodes[place].skew;
        *skew = if ahead { *skew + jump } else { skew.saturating_sub(jump / 10) };
        net.nodes.iter_mut().for_each(|node| node.said.clear());
        net.run(5.0);
        assert!(net.run_slices(3.0, all_up), "round {round}: {:?}", missed(&net));
        assert!(!ahead || downs(&net, place) == 0, "{:?}", net.nodes[place].said);
    }
}

/// Trap 7, pauses: a pause does not shorten the time in which an earlier suspicion can be refuted.
#[test]
fn a_suspicion_does_not_ripen_in_a_pause() {
    let (count, suspect) = (10, 5);
    let mut net = Net::members(7, count, count);
    assert!(net.run_slices(5.0, all_up));
    // The node hears of the suspicion, and then nothing for a long time, not even the refutation.
    let links = (1..count).flat_map(|other| [(0, other), (other, 0)]);
    net.cut.extend(links);
    let boot = net.nodes[suspect].disk.boot;
    let claim = Claim { boot, incarnation: 9, state: MemberState::Suspect };
    tell(&mut net, 1, 0, vec![claims(suspect, claim)]);
    net.nodes[0].paused = net.now + seconds(100.0);
    net.run(99.999);
    for _ in 0..300 {
        net.run(0.01);
        let claim = net.machine(0).claim(number(suspect));
        assert!(claim.is_none_or(|claim| claim.state != MemberState::Down), "condemned unheard");
    }
    net.cut.clear();
    assert!(net.run_slices(3.0, all_up), "{:?}", missed(&net));
}

/// Trap 7, pauses: a suspicion that had almost timed out before a pause takes no effect right after
/// it. The node first reads what was sent meanwhile.
#[test]
fn no_member_is_declared_down_right_after_a_pause() {
    let (count, suspect) = (10, 5);
    let begin = || {
        let mut net = Net::members(7, count, count);
        assert!(net.run_slices(5.0, all_up));
        net.cut.extend((1..count).flat_map(|other| [(0, other), (other, 0)]));
        let boot = net.nodes[suspect].disk.boot;
        let claim = Claim { boot, incarnation: 9, state: MemberState::Suspect };
        tell(&mut net, 1, 0, vec![claims(suspect, claim)]);
        net
    };
    let is_down = |net: &Net| {
        net.machine(0).claim(number(suspect)).is_some_and(|claim| claim.state == MemberState::Down)
    };
    let mut net = begin();
    assert!(net.run_until(seconds(300.0), is_down), "a suspect that does not refute is down");
    let ripe = net.now;
    // Repeat the run, with a pause just before the timeout.
    let mut net = begin();
    net.run((ripe - net.now).as_secs_f64() - 0.01);
    net.nodes[0].paused = net.now + seconds(100.0);
    net.run(99.999);
    net.cut.clear();
    assert!(!net.run_until(seconds(3.0), is_down), "condemned unheard");
    assert!(net.run_slices(3.0, all_up), "{:?}", missed(&net));
}

/// Trap 7, pauses: no member is avoided because its ack arrived while this node was paused.
#[test]
fn answers_that_came_in_a_pause_count() {
    for seed in seeds_below(20) {
        let count = 10;
        let mut net = Net::members(seed, count, count);
        net.conditions.delay = seconds(0.2);
        assert!(net.run_slices(10.0, all_up));
        net.run(5.0);
        net.nodes.iter_mut().for_each(|node| node.said.clear());
        let length = net.rng.0.random_range(1.0..1.7);
        net.nodes[0].paused = net.now + seconds(length);
        net.run(length + 0.3);
        assert_eq!(downs(&net, 0), 0, "seed {seed}: {:?}", net.nodes[0].said);
    }
}

/// Trap 11, changes that hinder each other, or hang on one dead node. Of seven members one is down.
/// One joins, one leaves and one is replaced, all at once, and two more are cut off before data
/// moves. All changes complete without them, and they follow when they are back. Those three share
/// a zone, so each partition has at most one replica there.
#[test]
fn ring_ops() {
    for seed in 0..if histories::all() { 3 } else { 1 } {
        let mut net = Net::empty(seed);
        net.add_all(7, &[0, 1, 2, 3, 4, 5, 6]);
        (4..7).for_each(|place| net.nodes[place].config.zone = "attic".to_owned());
        (0..7).for_each(|place| net.start(place));
        assert!(net.run_until(seconds(10.0), Net::settled));
        let [successor, late] = [7, 8].map(|_| net.add(&[0, 1]));
        net.start(successor);
        assert!(net.run_until(seconds(20.0), |net| net.nodes[successor].view.is_some()));
        net.kill(6);
        assert!(net.run_until(seconds(60.0), Net::settled));

        let (member, with) = ("n3".to_owned(), Some("n8".to_owned()));
        let replace = ProposedChange::Replace { member, zone: None, with, lost: false };
        for (place, wanted) in [(0, leave("n2", false)), (5, replace)] {
            let (basis, changes) = (String::new(), vec![wanted]);
            net.step(place, Event::Asked(1, Ask::Change { basis, changes }));
        }
        net.start(late);
        let one = |net: &Net, places: &[usize]| {
            let mut rings = places.iter().map(|place| net.ring_of(*place));
            rings.all(|ring| ring.is_some() && ring == net.ring_of(0))
        };
        let decided = |net: &Net| {
            let asked = [0, 5].iter().all(|place| net.nodes[*place].answers.contains_key(&1));
            asked && one(net, &[1, 2, 3, 4, 5, successor, late])
        };
        assert!(net.run_until(seconds(30.0), decided));
        let minority = [4, 5];
        for (a, b) in (0..9).flat_map(|a| minority.map(|b| (a, b))) {
            if !minority.contains(&a) {
                net.cut.extend([(a, b), (b, a)]);
            }
        }
        finish(&mut net, 0);
        let done = ring(&net, 0).clone();
        let names = done.members.iter().map(|member| member.name.as_str());
        assert_eq!(
            Vec::from_iter(names.collect::<BTreeSet<_>>()),
            ["n1", "n4", "n5", "n6", "n7", "n8", "n9"]
        );
        let away = |replica: &&MemberNumber| {
            !net.nodes[0].view.as_ref().expect("a member").is_up(**replica)
        };
        for at in &done.partitions {
            assert!(at.row.len() == 3 && at.row.iter().filter(away).count() <= 1, "{at:?}");
        }

        net.cut.clear();
        net.start(6);
        let all = [3, 4, 5, 6, successor, late];
        assert!(net.run_until(seconds(30.0), |net| one(net, &all)), "one ring");
        settle(&mut net, 4);
    }
}

/// Trap 14, second clusters: nodes that start while they do not reach each other are one cluster in
/// the end, or none, however long that takes.
#[test]
fn no_second_cluster() {
    for groups in [vec![0..1, 1..2, 2..3, 3..4, 4..5], vec![0..2, 2..5], vec![0..4, 4..5]] {
        let mut net = Net::empty(14);
        net.add_all(5, &[0, 1, 2, 3, 4]);
        for (a, b) in (0..5).flat_map(|a| (0..5).map(move |b| (a, b))) {
            if !groups.iter().any(|group| group.contains(&a) && group.contains(&b)) {
                net.cut.insert((a, b));
            }
        }
        (0..5).for_each(|place| net.start(place));
        net.run(if histories::all() { 600.0 } else { 90.0 });
        assert!((0..5).all(|place| net.ring_of(place).is_none()), "{groups:?}");
        net.cut.clear();
        assert!(net.run_until(seconds(30.0), Net::settled), "{groups:?}");
        net.assert_one_cluster();
    }
}

/// Trap 16, hot soft state: values that change a thousand times a second change no fingerprint, and
/// cost nothing.
#[test]
fn hot_soft_state() {
    for count in [3, 10] {
        let mut net = Net::members(16, count, count);
        assert!(net.run_slices(5.0, all_up));
        net.run(5.0);
        let (start, before) = (net.now, net.sent.0);
        for position in 0..10_000 {
            for place in 0..count {
                net.step(place, Event::LogPosition(vec![position, position]));
            }
            net.run(0.001);
        }
        let spent = (net.sent.0 - before) as f64 / (net.now - start).as_secs_f64() / count as f64;
        assert!(spent < 925.0, "{count} members: {spent} B/s per node");
    }
}

/// A clean stop is announced: others see it at once, without probes.
#[test]
fn a_clean_shutdown_is_noticed_at_once() {
    for (count, within) in [(2, 0.1), (3, 0.1), (10, 0.3), (60, 1.0)] {
        for loss in [0.0, 0.2] {
            let mut net = Net::members(count as u64, count, count);
            assert!(net.run_slices(5.0, all_up));
            net.run(3.0);
            net.conditions.loss = loss;
            let last = count - 1;
            net.stop(last);
            let left = |net: &Net, place: usize| {
                net.machine(place)
                    .claim(number(last))
                    .is_some_and(|it| it.state == MemberState::Left)
            };
            let within = if loss > 0.0 { within + 3.0 } else { within };
            assert!(
                net.run_slices(within, all_up),
                "{count} members, {loss} lost: {:?}",
                missed(&net)
            );
            assert!((0..last).all(|place| left(&net, place)), "{count} members, {loss} lost");
            let status = net.machine(0).status_part().sentences;
            assert!(status.iter().any(|line| line.contains("it was stopped")), "{status:?}");
            net.conditions.loss = 0.0;
            net.run(3.0);
            assert_eq!(running(&net).count(), last);
            assert!((0..last).all(|place| left(&net, place)), "nothing else is found out");
            net.start(last);
            assert!(net.run_slices(4.0, all_up), "{count} members: {:?}", missed(&net));
        }
    }
}

/// What a node knows of the members after some updates, apart from the two members that received
/// them.
fn knowledge(net: &Net, place: usize) -> Vec<(Option<Claim>, String, String)> {
    let lines = net.machine(place).members();
    let others = lines.iter().filter(|line| line.number > 2);
    let line = |line: &ringdove_protocol::wire::MemberInfo| {
        let claim = net.machine(place).claim(MemberNumber(line.number));
        (claim, line.addr.clone(), line.name.clone())
    };
    others.map(line).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: if ringdove_protocol::testing::histories::all() { 100 } else { 25 }, failure_persistence: None, ..ProptestConfig::default() })]

    /// Trap 12, anti-entropy: the state after some updates depends neither on their order nor on
    /// duplicates. Nodes that differ, for whatever reason, become equal by comparing.
    #[test]
    fn anti_entropy(news in prop::collection::vec(any_news(), 1..30), seed in any::<u64>()) {
        // Only refutable updates about running nodes, because they alone announce their address and
        // their shutdown.
        let refutable = |news: &News| {
            let News { of, claim, .. } = news;
            of.0 > 3 || claim.boot == 0 || (claim.boot == 1 && claim.state != MemberState::Left && claim.incarnation < u64::MAX)
        };
        let strip = |news: News| match news.of.0 {
            ..=3 => News { contact: None, details: None, ..news },
            _ => news,
        };
        let news = Vec::from_iter(news.into_iter().filter(refutable).map(strip));
        let mut net = Net::members(seed, 8, 3);
        prop_assert!(net.run_slices(5.0, all_up));
        net.observer.lost = Some(|_| true);
        let mut both = [news.clone(), news];
        let more = both[1].clone();
        both[1].extend(more);
        both[1].shuffle(&mut net.rng.0);
        for (to, news) in both.into_iter().enumerate() {
            tell_facts(&mut net, 2, to, news);
        }
        prop_assert_eq!(knowledge(&net, 0), knowledge(&net, 1));
        net.observer.lost = None;
        net.run(20.0);
        let prints: BTreeSet<u64> = (0..3).map(|place| net.observer.heads[&place].fingerprint).collect();
        prop_assert_eq!(prints.len(), 1, "they know the same");
    }
}

/// Trap 12, starvation: when not everything fits, addresses are known long before names, whichever
/// side starts the comparison.
///
/// If the node that knows more starts, the other has on average less than a tenth of the names once it
/// has most addresses. A single history can have more: each comparison begins at a random member, and
/// names fill the pull if it meets few members without an address. If the node that knows less starts,
/// names arrive along with addresses. It asks for a few members at a time, and names fill the space that
/// their addresses leave in the answer. Leaving that space empty would bring no address sooner.
#[test]
fn essentials_before_bulk() {
    let count = if histories::all() { 300 } else { 150 };
    // Returns how many addresses and names the second node has, when it first has most addresses.
    let play = |seed: u64, lost: fn(&Datagram) -> bool| {
        let mut net = three_of(seed, count);
        net.observer.lost = Some(lost);
        let most = |net: &Net| placed_and_named(net, 1).0 * 4 > count * 3;
        assert!(net.run_slices(60.0, most), "seed {seed}");
        let early = placed_and_named(&net, 1);
        let all = |net: &Net| placed_and_named(net, 1) == (count - 3, count - 3);
        assert!(net.run_slices(60.0, all), "seed {seed}");
        early
    };
    let (placed, named) = play(12, |datagram| {
        assert_addresses_come_first(datagram);
        false
    });
    assert!(named * 5 < placed * 4, "{named} names, and {placed} addresses");

    // Without the answers to its pulls, a node learns only from comparisons that the other starts.
    let only_told = |datagram: &Datagram| {
        assert_addresses_come_first(datagram);
        matches!(datagram, Datagram::Facts(_))
    };
    let names = Vec::from_iter((12..18).map(|seed| play(seed, only_told).1));
    assert!(names.iter().sum::<usize>() * 10 < count * names.len(), "{names:?} of {count} names");
}

/// Fails if a comparison spends room on a name while an address waits behind it.
fn assert_addresses_come_first(datagram: &Datagram) {
    let news = match datagram {
        Datagram::Pull(pull) => &pull.news,
        Datagram::Facts(facts) => &facts.news,
        _ => return,
    };
    let mut from_first_name = news.iter().skip_while(|it| it.details.is_none());
    assert!(from_first_name.all(|it| it.contact.is_none()), "{news:?}");
}

/// Trap 5, storms: all members restart at once, which causes the most gossip, and then it is quiet.
#[test]
#[ignore = "of the largest sizes"]
fn a_crowd_that_restarts_is_quiet_again() {
    let count = 40;
    let mut net = Net::members(11, count, count);
    assert!(net.run_slices(5.0, all_up));
    (0..count).for_each(|place| net.kill(place));
    net.run(5.0);
    (0..count).for_each(|place| net.start(place));
    assert!(net.run_slices(5.0, all_up), "{:?}", missed(&net));
    net.run(15.0);
    assert!(rate(&mut net, 10.0) < 800.0);
}
