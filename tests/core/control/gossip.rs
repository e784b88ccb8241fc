//! Gossip at scale and on bad networks. Each trap that other systems fell into is a test.

use std::collections::BTreeSet;

use proptest::prelude::*;
use rand::RngExt;
use ringdove_control::Event;
use ringdove_protocol::ring::{Epoch, MemberNumber};
use ringdove_protocol::testing::histories;
use ringdove_protocol::testing::histories::seeds_below;
use ringdove_protocol::wire::datagram::Datagram;
use ringdove_protocol::wire::gossip::{
    BUCKETS, BucketHashes, Claim, ContactInfo, Digest, Digests, DiskState, FactVersion, Gossip,
    GossipHeader, Heartbeat, IndirectProbe, MemberDetails, MemberState, News, Protocols, Pull,
    take_fitting,
};

use super::net::{Net, addr, seconds};

pub fn all_up(net: &Net) -> bool {
    let running: BTreeSet<MemberNumber> = running(net).map(number).collect();
    running_views(net).all(|seen| seen == running)
}

pub fn running(net: &Net) -> impl Iterator<Item = usize> + '_ {
    (0..net.nodes.len()).filter(|place| net.nodes[*place].machine.is_some())
}

pub fn running_views(net: &Net) -> impl Iterator<Item = BTreeSet<MemberNumber>> + '_ {
    running(net).map(|place| net.seen(place))
}

pub fn number(place: usize) -> MemberNumber {
    MemberNumber(place as u16 + 1)
}

/// The header that a member now sends to another.
pub fn head(net: &Net, from: usize, to: usize) -> GossipHeader {
    GossipHeader { to: net.nodes[to].disk.id, ..net.observer.heads[&from] }
}

/// Delivers these updates from one member to another.
pub fn tell(net: &mut Net, from: usize, to: usize, news: Vec<News>) {
    let gossip = Gossip { head: head(net, from, to), news };
    net.step(to, Event::Datagram(addr(from), Datagram::Rumours(gossip).encode()));
}

pub fn claims(of: usize, claim: Claim) -> News {
    News { of: number(of), claim, accusers: Vec::new(), contact: None, details: None }
}

/// Bytes per second and node.
pub fn rate(net: &mut Net, length: f64) -> f64 {
    let before = net.sent.0;
    net.run(length);
    let nodes = running(net).count() as f64;
    (net.sent.0 - before) as f64 / length / nodes
}

/// Nodes that miss others, and their last messages.
pub fn missed(net: &Net) -> Vec<String> {
    let running: BTreeSet<MemberNumber> = running(net).map(number).collect();
    let missed = |place: usize| running.difference(&net.seen(place)).copied().collect::<Vec<_>>();
    let line = |place: usize| {
        let last = net.nodes[place].said.iter().rev().take(3).collect::<Vec<_>>();
        format!("n{} misses {:?}, said {last:?}", place + 1, missed(place))
    };
    (0..net.nodes.len()).filter(|place| !missed(*place).is_empty()).map(line).collect()
}

pub fn downs(net: &Net, place: usize) -> usize {
    net.nodes[place].said.iter().filter(|line| line.contains("is down")).count()
}

#[test]
fn every_member_learns_everything_and_then_gossip_is_quiet() {
    let many = if ringdove_protocol::testing::histories::all() { 100 } else { 30 };
    for count in [2, 3, 7, 10, many] {
        let mut net = Net::members(count as u64, count, count);
        assert!(net.run_slices(5.0, all_up), "{count} members");
        net.run(10.0);
        let names = net.machine(0).members();
        assert!(names.iter().enumerate().all(|(at, line)| line.name == format!("n{}", at + 1)));
        let rate = rate(&mut net, 20.0);
        println!("{count} members: {rate:.0} B/s per node when idle");
        // Up to six members, each is probed every second. Beyond that the rate does not grow.
        assert!(rate < 800.0, "{count} members: {rate} B/s");
    }
}

/// Trap 2. A restart takes precedence over all claims about the previous boot, even late ones.
#[test]
#[ignore = "of the largest sizes"]
fn mass_restart() {
    let count = 60;
    let mut net = Net::members(1, count, count);
    assert!(net.run_slices(5.0, all_up));
    net.conditions.loss = 0.3;
    let boots: Vec<u64> = net.nodes.iter().map(|node| node.disk.boot).collect();
    let mut order: Vec<usize> = (0..count).collect();
    for last in (1..count).rev() {
        order.swap(last, net.rng.0.random_range(0..=last));
    }
    for place in &order {
        net.kill(*place);
        net.run(0.02);
        net.start(*place);
        net.run(0.02);
        // Claims still in flight: each node is down, as of its previous boot.
        let (from, to) = (net.rng.0.random_range(0..count), net.rng.0.random_range(0..count));
        if from != to && net.machine(from).view().is_some() && net.nodes[to].machine.is_some() {
            let down = |of: usize| {
                claims(of, Claim { boot: boots[of], incarnation: 100, state: MemberState::Down })
            };
            let news = take_fitting(
                &mut (0..count)
                    .filter(|of| net.nodes[*of].disk.boot > boots[*of])
                    .map(down)
                    .collect(),
                0,
                News::bytes,
            );
            tell(&mut net, from, to, news);
        }
    }
    let start = net.now;
    net.run(4.0);
    net.conditions.loss = 0.0;
    assert!(net.run_slices(2.0, all_up), "{:?}", missed(&net));
    println!(
        "all are up {:.2} s after the last of {count} was started",
        (net.now - start).as_secs_f64()
    );
}

pub fn split(net: &mut Net, left: usize) {
    for a in 0..left {
        for b in left..net.nodes.len() {
            net.cut.extend([(a, b), (b, a)]);
        }
    }
}

/// Trap 3. In a split of any length no member is given up.
#[test]
fn long_split() {
    for restarted in [false, true] {
        let count = 12;
        let mut net = Net::members(3, count, count);
        assert!(net.run_slices(5.0, all_up));
        split(&mut net, count / 2);
        // Half an hour.
        net.run(if histories::all() { 1800.0 } else { 120.0 });
        assert!((0..count).all(|place| net.seen(place).len() == count / 2));
        if restarted {
            (0..count / 2).for_each(|place| net.kill(place));
            (0..count / 2).for_each(|place| net.start(place));
            net.run(10.0);
        }
        net.cut.clear();
        let start = net.now;
        assert!(net.run_slices(15.0, all_up), "restarted: {restarted}");
        println!("one view {:.2} s after a long split", (net.now - start).as_secs_f64());
        net.run(30.0);
        assert!(rate(&mut net, 10.0) < 800.0);
    }
}

/// Trap 3. Halves of a larger cluster find each other, all of them.
#[test]
#[ignore = "of the largest sizes"]
fn a_split_of_sixty_heals() {
    let count = 60;
    let mut net = Net::members(4, count, count);
    assert!(net.run_slices(5.0, all_up));
    split(&mut net, count / 2);
    net.run(if histories::all() { 60.0 } else { 20.0 });
    assert!((0..count).all(|place| net.seen(place).len() == count / 2));
    net.cut.clear();
    let start = net.now;
    assert!(net.run_slices(15.0, all_up), "{:?}", missed(&net));
    println!("one view after {:.2} s", (net.now - start).as_secs_f64());
    net.run(20.0);
    assert!(rate(&mut net, 10.0) < 800.0, "quiet again");
}

/// Trap 5. Contradictory claims end in one state, and then gossip about them stops.
#[test]
fn quiesce() {
    let count = 20;
    let mut net = Net::members(5, count, count);
    assert!(net.run_slices(5.0, all_up));
    net.run(5.0);
    let idle = rate(&mut net, 10.0);
    let boot = |net: &Net, of: usize| net.nodes[of].disk.boot;
    for round in 0..10 {
        // Two nodes contradict each other about members, and mention one that never existed.
        for of in 3..8 {
            let claim =
                Claim { boot: boot(&net, of), incarnation: round, state: MemberState::Down };
            tell(&mut net, 0, 1, vec![claims(of, claim), claims(999, claim)]);
            let claim = claim.with_state(MemberState::Alive);
            tell(&mut net, 1, 0, vec![claims(of, claim)]);
        }
        net.run(0.1);
    }
    assert!(net.run_slices(10.0, all_up), "every member refuted");
    net.run(5.0);
    // Repeated old claims are not passed on.
    let (start, before) = (net.now, net.sent.0);
    while net.now < start + seconds(10.0) {
        let old =
            |of: usize| claims(of, Claim { boot: 0, incarnation: 3, state: MemberState::Down });
        tell(&mut net, 2, 9, (3..8).map(old).collect());
        net.run(0.1);
    }
    let busy = (net.sent.0 - before) as f64 / 10.0 / count as f64;
    assert!(busy < idle * 1.2, "{busy} B/s per node, {idle} when idle");
    assert!(all_up(&net));
    assert!(net.nodes.iter().all(|node| !node.said.iter().any(|line| line.contains("n1000"))));
}

/// Trap 7. After a pause of any length a node marks none as down for it, and is back at once.
#[test]
fn pause_sweep() {
    for (seed, length) in [0.2, 0.6, 0.9, 1.1, 2.0, 5.0, 20.0, 60.0].into_iter().enumerate() {
        let count = if histories::more() { 20 } else { 8 };
        let mut net = Net::members(seed as u64, count, count);
        assert!(net.run_slices(5.0, all_up));
        net.run(5.0);
        net.nodes.iter_mut().for_each(|node| node.said.clear());
        let paused = 1 + seed % 3;
        (0..paused).for_each(|place| net.nodes[place].paused = net.now + seconds(length));
        net.run(length);
        let start = net.now;
        assert!(net.run_slices(3.0, all_up), "{length} s of pause");
        println!("{length} s of pause: all up after {:.2} s", (net.now - start).as_secs_f64());
        net.run(5.0);
        assert!(all_up(&net));
        // They may hear from others that another paused node was down.
        let others: Vec<String> = (0..paused).map(|place| format!("n{} ", place + 1)).collect();
        let accused = |line: &&String| {
            line.contains("is down") && !others.iter().any(|other| line.starts_with(other))
        };
        let said = net.nodes[..paused].iter().flat_map(|it| &it.said);
        let accused: Vec<_> = said.filter(accused).collect();
        assert!(accused.is_empty(), "{length} s: {accused:?}");
        let most = (paused..count).map(|place| downs(&net, place)).max();
        assert!(most <= Some(paused), "{length} s: {most:?}");
    }
}

/// Trap 8. Addresses are not identities. They are swapped, reused and taken over, and each member
/// is still found.
#[test]
fn addr_chaos() {
    let count = 8;
    for seed in seeds_below(6) {
        let mut net = Net::members(seed, count, count);
        assert!(net.run_slices(5.0, all_up));
        let mut free: Vec<_> = (50..54).map(addr).collect();
        for _ in 0..12 {
            let (a, b) = (net.rng.0.random_range(0..count), net.rng.0.random_range(0..count));
            let moving: BTreeSet<usize> = BTreeSet::from([a, b]);
            moving.iter().for_each(|place| net.kill(*place));
            net.run(0.7);
            if a == b {
                // The member moves, and its old address is used again.
                let new = free.remove(0);
                free.push(net.nodes[a].addr);
                (net.nodes[a].addr, net.nodes[a].config.advertise) = (new, new);
            } else {
                let [first, second] = [net.nodes[a].addr, net.nodes[b].addr];
                (net.nodes[a].addr, net.nodes[a].config.advertise) = (second, second);
                (net.nodes[b].addr, net.nodes[b].config.advertise) = (first, first);
            }
            moving.iter().for_each(|place| net.start(*place));
            net.run(0.5);
        }
        assert!(net.run_slices(8.0, all_up), "seed {seed}");
        for place in 0..count {
            let lines = net.machine(place).members();
            let right = |(at, line): (usize, &ringdove_protocol::wire::MemberInfo)| {
                line.addr == net.nodes[at].addr.to_string()
            };
            assert!(lines.iter().enumerate().all(right), "seed {seed}: {lines:?}");
        }
    }
}

/// A member's identity does not depend on the source address of its datagrams. A new name, which
/// only anti-entropy spreads, reaches all members although addresses are translated on the way.
#[test]
fn members_behind_translated_addresses_learn_everything() {
    let count = 10;
    let mut net = Net::members(8, count, count);
    for (place, node) in net.nodes.iter_mut().enumerate() {
        node.outside = Some(addr(place + 500));
    }
    assert!(net.run_slices(5.0, all_up), "{:?}", missed(&net));
    net.kill(3);
    net.nodes[3].config.name = "renamed".to_owned();
    net.start(3);
    let told = |net: &Net| {
        // The view has the names that `explain` and the lists of missing members show.
        let named = |place: usize| {
            let member = &net.machine(place).members()[3];
            let shown = net.nodes[place]
                .view
                .as_ref()
                .map(|view| view.name_of(MemberNumber(member.number)));
            member.name == "renamed" && shown.as_deref() == Some("renamed")
        };
        (0..count).all(named)
    };
    assert!(net.run_slices(20.0, told));
}

/// Packet loss alone gets no node declared down.
#[test]
fn packet_loss_gets_no_member_declared_down() {
    for (loss, most) in [(0.1, 8), (0.3, usize::MAX)] {
        let count = 20;
        let mut net = Net::members(6, count, count);
        assert!(net.run_slices(5.0, all_up));
        net.conditions.loss = loss;
        net.nodes.iter_mut().for_each(|node| node.said.clear());
        for _ in histories::some_of(0..1500) {
            net.run(0.2);
            for place in 0..count {
                let claim = |of: usize| net.machine(place).claim(number(of));
                let down = |of: &usize| claim(*of).is_some_and(|it| it.state == MemberState::Down);
                assert_eq!((0..count).find(down), None, "of {loss}");
            }
        }
        let said: usize = (0..count).map(|place| downs(&net, place)).sum();
        let hours = count as f64 * 300.0 / 3600.0;
        println!("{loss} lost: avoided {said} times in {hours:.1} node-hours, never down");
        assert!(said <= most, "{said}");
    }
}

/// Delivers any number of updates from one member to another, as facts.
pub fn tell_facts(net: &mut Net, from: usize, to: usize, mut news: Vec<News>) {
    while !news.is_empty() {
        let gossip =
            Gossip { head: head(net, from, to), news: take_fitting(&mut news, 0, News::bytes) };
        let from = net.nodes[from].addr;
        net.step(to, Event::Datagram(from, Datagram::Facts(gossip).encode()));
    }
}

/// A network in which three of `count` members run and know each other. One of them also knows all
/// the others, as after a long time: each has a name of 64 bytes, and an address that is not in the
/// ring.
pub fn three_of(seed: u64, count: usize) -> Net {
    let running = 3;
    let mut net = Net::members(seed, count, running);
    net.run(2.0);
    let name = "n".repeat(60);
    let full = |of: usize| {
        let (stamp, epoch) = (FactVersion { boot: 3, version: 9 }, Epoch(1));
        let (name, disks, unable) = (format!("{name}{of:04}"), DiskState::Fine, false);
        let details = MemberDetails { stamp, name, epoch, ring: 7, disks, cannot_lead: unable };
        let essentials = ContactInfo { stamp, addr: addr(of + count), shards: 4 };
        News {
            contact: Some(essentials),
            details: Some(details),
            ..claims(of, Claim::alive(3, 2).with_state(MemberState::Down))
        }
    };
    tell_facts(&mut net, 1, 0, (running..count).map(full).collect());
    let boots: Vec<u64> = net.nodes.iter().map(|node| node.disk.boot).collect();
    for (to, of) in [(1, 0), (2, 0), (0, 1), (0, 2)] {
        let stamp = FactVersion { boot: boots[of], version: 1 };
        let contact = Some(ContactInfo { stamp, addr: addr(of), shards: 2 });
        let claim = Claim::alive(boots[of], 0);
        let from = 3 - to - of;
        tell(&mut net, from, to, vec![News { contact, ..claims(of, claim) }]);
    }
    net
}

/// For how many members a node of [`three_of`] knows the address, and for how many the name.
pub fn placed_and_named(net: &Net, place: usize) -> (usize, usize) {
    let lines = net.machine(place).members();
    let elsewhere = |number: usize| addr(number - 1 + lines.len()).to_string();
    let placed = lines.iter().filter(|line| line.addr == elsewhere(usize::from(line.number)));
    (placed.count(), lines.iter().filter(|line| line.name.len() == 64).count())
}

/// Trap 4. Only the number of datagrams grows with the cluster. The net checks their lengths in all
/// tests.
#[test]
#[ignore = "of the largest sizes"]
fn size_5000() {
    let count = if histories::all() { 5000 } else { 1000 };
    let mut net = three_of(7, count);
    let knows = |net: &Net, place: usize| placed_and_named(net, place) == (count - 3, count - 3);
    assert!(knows(&net, 0));
    let (start, before) = (net.now, net.sent.1);
    let all = |net: &Net| knows(net, 1) && knows(net, 2);
    // Listing so many members is slow, so it is done twice a second.
    let learnt = (0..120).any(|_| {
        net.run(0.5);
        all(&net)
    });
    assert!(learnt);
    let datagrams = net.sent.1 - before;
    println!(
        "{count} members known after {:.1} s and {datagrams} datagrams",
        (net.now - start).as_secs_f64()
    );
    assert!(datagrams < 5000, "{datagrams} datagrams");
}

pub fn any_news() -> impl Strategy<Value = News> {
    let stamp =
        || (0u64..4, any::<u64>()).prop_map(|(boot, version)| FactVersion { boot, version });
    let rank = prop::sample::select(vec![
        MemberState::Alive,
        MemberState::Suspect,
        MemberState::Down,
        MemberState::Left,
    ]);
    let number = || (0u16..8).prop_map(MemberNumber);
    let high = prop::sample::select(vec![0, 1, u64::MAX - 1, u64::MAX]);
    let claim = (0u64..3, high, rank).prop_map(|(boot, incarnation, rank)| Claim {
        boot,
        incarnation,
        state: rank,
    });
    let essentials = prop::option::of((stamp(), 0usize..9).prop_map(|(stamp, at)| ContactInfo {
        stamp,
        addr: addr(at),
        shards: 1 << (at % 7),
    }));
    let details =
        prop::option::of((stamp(), "[a-z]{0,20}").prop_map(|(stamp, name)| MemberDetails {
            stamp,
            name,
            epoch: Epoch(9),
            ring: 3,
            disks: DiskState::Fine,
            cannot_lead: false,
        }));
    let accusers = prop::collection::vec(number(), 0..4);
    (number(), claim, accusers, essentials, details).prop_map(
        |(of, claim, accusers, essentials, details)| News {
            of,
            claim,
            accusers,
            contact: essentials,
            details,
        },
    )
}

#[test]
fn a_suspicion_that_cannot_be_refuted_causes_no_endless_gossip() {
    let mut net = Net::members(8, 4, 4);
    assert!(net.run_slices(5.0, all_up));
    let sent_in_5_s = |net: &mut Net| {
        let before = net.sent.1;
        net.run(5.0);
        net.sent.1 - before
    };
    let calm = sent_in_5_s(&mut net);
    let claim = Claim { boot: 1, incarnation: u64::MAX, state: MemberState::Suspect };
    let news =
        News { of: MemberNumber(2), claim, accusers: Vec::new(), contact: None, details: None };
    let rumour = Datagram::Rumours(Gossip { head: head(&net, 3, 0), news: vec![news] });
    net.step(0, Event::Datagram(addr(3), rumour.encode()));
    net.run(0.6);
    let sent = sent_in_5_s(&mut net);
    assert!(sent < 3 * calm, "{sent} datagrams, and {calm} before");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]

    /// Traps 13 and 17. Whatever a member sends in valid form, others go on: no panic, endless
    /// gossip or long datagram.
    #[test]
    fn hostile_members(
        news in prop::collection::vec(any_news(), 0..12),
        kind in 0u8..9,
        seq in any::<u64>(),
        target in 0u16..8,
    ) {
        let mut net = Net::members(8, 4, 4);
        prop_assert!(net.run_slices(5.0, all_up));
        let (head, target) = (head(&net, 3, 0), MemberNumber(target));
        let digests: Vec<Digest> = news
            .iter()
            .map(|it| Digest {
                of: it.of,
                claim: Some(it.claim),
                contact: it.contact.map_or(FactVersion::default(), |it| it.stamp),
                details: FactVersion { boot: seq, version: seq },
            })
            .collect();
        let errand = IndirectProbe { head, seq, target, answered: seq.is_multiple_of(2), news: news.clone() };
        let beat = Heartbeat { head, seq, log: vec![seq; 3], rolled_back: false, secret: 0, plain: false, older_secrets: false, redis_off: false, keys_full: false, stall: None, disk_was_slow: false, latency: None, expiry_backlog_s: 0, cut_off_from: None, space: None, correction_ms: 0, clock_unchecked: false, time_guessed: false, latest_probe: None, protocols: Protocols::from([seq as u16 | 7; 4]), time_ms: seq, notices: vec![(seq as u8, "a".to_owned())], news: news.clone() };
        let buckets = vec![seq as u32; BUCKETS];
        let datagram = match kind {
            0 => Datagram::Probe(beat),
            1 => Datagram::Ack(beat),
            2 => Datagram::Ask(errand),
            3 => Datagram::Told(errand),
            4 => Datagram::Rumours(Gossip { head, news }),
            5 => Datagram::Root(BucketHashes { head, buckets }),
            6 => Datagram::Digests(Digests { head, digests }),
            7 => Datagram::Pull(Pull { head, want: digests, news: Vec::new() }),
            _ => Datagram::Facts(Gossip { head, news }),
        };
        for _ in 0..3 {
            net.step(0, Event::Datagram(addr(3), datagram.encode()));
            net.run(0.2);
        }
        let before = net.sent.1;
        net.run(5.0);
        prop_assert!(net.sent.1 - before < 5 * 4 * 60, "{} datagrams", net.sent.1 - before);
    }
}
