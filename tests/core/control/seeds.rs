//! Nodes find each other behind names, NAT and changing addresses, and stay out of other clusters.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use ringdove_control::{Control, Dialled, Event};
use ringdove_protocol::wire::datagram::Datagram;

use super::changes::settle;
use super::net::{Net, addr, finding, seconds};

const PEERS: &str = "peers:7400";

/// Nodes that expect three founders behind one name. None is started.
fn behind_one_name(seed: u64, count: usize) -> Net {
    let mut net = Net::empty(seed);
    net.add_all(count, &[]);
    for node in &mut net.nodes {
        node.config.seeds = vec![PEERS.to_owned()];
        node.config.expect = Some(3);
    }
    net
}

fn set_records(net: &mut Net, place: usize, name: &str, records: &[SocketAddr]) {
    net.nodes[place].names.insert(name.to_owned(), records.to_vec());
}

fn start_all(net: &mut Net) {
    (0..net.nodes.len()).for_each(|place| net.start(place));
}

fn await_one_cluster(net: &mut Net) {
    let count = net.nodes.len();
    let is_whole = |net: &Net| (0..count).all(|place| net.seen(place).len() == count);
    let waiting = |net: &Net| Vec::from_iter((0..count).map(|place| net.waiting(place)));
    assert!(net.run_slices(60.0, is_whole), "{:?}", waiting(net));
}

fn health(net: &Net, place: usize) -> String {
    net.machine(place).status_part().health
}

fn restart_in(net: &mut Net, place: usize, cluster: Option<&str>) {
    net.kill(place);
    net.nodes[place].config.cluster = cluster.map(str::to_owned);
    net.start(place);
}

#[test]
fn nodes_that_see_only_themselves_wait_for_the_other_records() {
    let mut net = behind_one_name(1, 5);
    (0..5).for_each(|place| set_records(&mut net, place, PEERS, &[addr(place), addr(50)]));
    start_all(&mut net);
    net.run(120.0);
    assert_eq!(
        net.waiting(0),
        "waiting for a cluster, or for 3 nodes to found one: 1 so far; seeds: peers:7400 (10.0.0.1:7400: \
         this node, 10.0.0.51:7400: no answer yet); start the nodes that it waits for"
    );
    // Each knows only the next one, and the last none.
    (0..4).for_each(|place| set_records(&mut net, place, PEERS, &[addr(place + 1)]));
    await_one_cluster(&mut net);
    assert_eq!(net.observer.votes.len(), 3, "three found it, and no vote is wasted");
}

#[test]
fn a_founder_that_moves_after_its_vote_starts_over() {
    let mut net = behind_one_name(2, 3);
    net.names.insert(PEERS.to_owned(), (0..10).map(addr).collect());
    start_all(&mut net);
    assert!(net.run_until(seconds(20.0), |net| net.observer.votes.len() == 1));
    // The others forget what they have seen, so they cannot vote for the address that is gone.
    let voter = net.nodes.iter().position(|node| node.disk.vote.is_some()).expect("one has voted");
    (0..3).for_each(|place| net.kill(place));
    (net.nodes[voter].addr, net.nodes[voter].config.advertise) = (addr(7), addr(7));
    start_all(&mut net);
    await_one_cluster(&mut net);
    let ring = &net.nodes[0].view.as_ref().expect("a member").ring;
    assert!(ring.members.iter().all(|member| member.addr != addr(voter)));
}

#[test]
fn a_wiped_node_that_is_its_own_only_seed_returns_to_its_cluster() {
    for count in [3, 9] {
        let mut net = Net::empty(3);
        net.add_all(count, &[0]);
        start_all(&mut net);
        await_one_cluster(&mut net);
        settle(&mut net, 1);
        let cluster = net.ring_of(1).expect("a member").0;
        for down_for in [0.0, 100.0] {
            net.wipe(0);
            net.run(down_for);
            net.start(0);
            assert!(net.run_until(seconds(60.0), |net| net.nodes[0].view.is_some()));
            assert_eq!(net.ring_of(0).map(|(id, _)| id), Some(cluster));
            // The ring from before the join is at rest too.
            assert!(net.run_until(seconds(10.0), |net| net.ring_of(1) == net.ring_of(0)));
            settle(&mut net, 1);
        }
    }
}

#[test]
fn a_node_that_strangers_call_neither_joins_them_nor_founds_until_it_is_named() {
    let mut net = Net::cluster(4, 3);
    await_one_cluster(&mut net);
    net.wipe(0);
    net.nodes[0].config.name = "new".to_owned();
    net.nodes[0].config.seeds = vec![addr(0).to_string()];
    // The others have no seed that leads there.
    for place in [1, 2] {
        net.kill(place);
        net.nodes[place].config.seeds.clear();
        net.start(place);
    }
    net.start(0);
    net.run(60.0);
    let waiting = net.waiting(0);
    assert!(
        waiting.contains("sends heartbeats to this address") && waiting.contains("--cluster"),
        "{waiting}"
    );
    restart_in(&mut net, 0, Some("second"));
    net.run(10.0);
    assert_eq!(net.machine(0).members().len(), 1);
    assert!(net.nodes[0].view.is_some());
}

#[test]
fn a_wiped_node_without_seeds_says_that_it_is_not_the_member_that_it_was() {
    let mut net = Net::empty(5);
    net.add(&[]);
    net.add_all(2, &[0]);
    start_all(&mut net);
    await_one_cluster(&mut net);
    settle(&mut net, 0);
    net.wipe(0);
    net.start(0);
    net.run(5.0);
    assert_eq!(health(&net, 0), "degraded");
    let is_misplaced =
        |place: usize| net.nodes[place].view.as_ref().is_some_and(|it| it.is_misplaced);
    assert_eq!([0, 1].map(is_misplaced), [true, false]);
    let advice = finding(&net, 0, "other-cluster").expect("it is reported").next;
    assert!(advice.starts_with("Unless it is a detached backup"), "{advice}");
    assert!(advice.contains("stop 10.0.0.1:7400,"), "{advice}");
    assert!(finding(&net, 0, "only-copy").is_none(), "adding nodes would be the contrary advice");
    net.run(30.0);
    assert_eq!(health(&net, 1), "degraded");
    assert_eq!(
        finding(&net, 1, "other-cluster").expect("it is reported").next.split(", ").next(),
        advice.split(", ").next()
    );
    for finding in net.machine(1).doctor() {
        assert!(
            !finding.next.contains("Start n1") && !finding.next.contains("leave"),
            "{finding:?}"
        );
    }
}

#[test]
fn the_advice_to_merge_gives_a_node_the_name_of_the_cluster_that_is_kept() {
    for (kept, stray, flags) in
        [(Some("shop"), None, " --cluster shop`,"), (None, Some("shop"), "` and no `--cluster`,")]
    {
        let mut net = Net::cluster(7, 3);
        await_one_cluster(&mut net);
        (0..3).for_each(|place| restart_in(&mut net, place, kept));
        let alone = net.add(&[]);
        restart_in(&mut net, alone, stray);
        net.run(10.0);
        net.nodes[alone].config.seeds.push(addr(0).to_string());
        restart_in(&mut net, alone, stray);
        net.run(15.0);
        let advice = finding(&net, alone, "other-cluster").expect("it is reported").next;
        assert!(advice.contains(&format!("`--seeds {}{flags}", addr(0))), "{advice}");
    }
}

#[test]
fn two_clusters_are_reported_after_hours_with_their_sizes_and_one_way_out() {
    let mut net = behind_one_name(6, 7);
    let sides = [0..3, 3..7];
    for side in &sides {
        let records = Vec::from_iter(side.clone().map(addr));
        side.clone().for_each(|place| set_records(&mut net, place, PEERS, &records));
    }
    start_all(&mut net);
    net.run(30.0);
    for node in &mut net.nodes[..3] {
        node.machine.as_mut().expect("it runs").set_key_count(120);
    }
    net.run(if ringdove_protocol::testing::histories::all() { 7200.0 } else { 200.0 });
    assert_eq!(health(&net, 0), "healthy");
    (0..7).for_each(|place| set_records(&mut net, place, PEERS, &Vec::from_iter((0..7).map(addr))));
    net.run(6.0);
    for place in 0..7 {
        assert_eq!(health(&net, place), "degraded");
        let found = finding(&net, place, "other-cluster").expect("it is reported");
        assert!(found.what.contains("3 members and about 120 keys"), "{}", found.what);
        assert!(found.what.contains("4 members"), "{}", found.what);
        let exported = found.next.split_once("export --endpoint ").expect("an export").1;
        assert!(
            (0..3).any(|small| exported.starts_with(&addr(small).to_string())),
            "{}",
            found.next
        );
    }
}

#[test]
fn a_seed_with_another_secret_may_be_a_second_cluster() {
    let mut net = behind_one_name(13, 3);
    net.names.insert(PEERS.to_owned(), (0..4).map(addr).collect());
    start_all(&mut net);
    await_one_cluster(&mut net);
    net.run(10.0);
    let machine = net.nodes[0].machine.as_mut().expect("it runs");
    assert_eq!(Vec::from_iter(machine.silent()), [addr(3)]);
    for (dialled, health) in [(Dialled::Refused, "healthy"), (Dialled::OtherSecret, "degraded")] {
        machine.set_dialled(BTreeMap::from([(addr(3), dialled)]));
        assert_eq!(machine.status_part().health, health);
    }
}

#[test]
fn a_cluster_name_keeps_a_node_out_and_both_sides_say_so() {
    let mut net = Net::cluster(7, 3);
    await_one_cluster(&mut net);
    restart_in(&mut net, 0, Some("shop"));
    net.run(15.0);
    assert!(finding(&net, 0, "cluster-names-differ").is_some());
    assert_eq!(health(&net, 0), "healthy");
    [1, 2].into_iter().for_each(|place| restart_in(&mut net, place, Some("shop")));
    net.run(1.0);
    // Members remember the name.
    (0..3).for_each(|place| restart_in(&mut net, place, None));
    let new = net.add(&[0]);
    for name in [None, Some("test")] {
        restart_in(&mut net, new, name);
        net.run(15.0);
        assert_eq!((net.machine(0).members().len(), net.nodes[new].disk.bound), (3, None));
        assert!(net.waiting(new).contains("has the cluster name \"shop\""), "{}", net.waiting(new));
        assert!(finding(&net, 0, "other-cluster-name").is_some());
        assert_eq!(health(&net, 0), "healthy");
    }
    assert_eq!(net.nodes[0].said.iter().filter(|line| line.contains("kept out")).count(), 1);
    restart_in(&mut net, new, Some("shop"));
    await_one_cluster(&mut net);
    let mut config = net.nodes[0].config.clone();
    config.cluster = Some("test".to_owned());
    let refused = Control::new(config, net.nodes[0].disk.clone(), 1).expect_err("another name");
    assert!(refused.0.contains("belongs to cluster \"shop\""), "{refused}");
}

#[test]
fn two_clusters_of_which_only_one_has_a_name_are_told_how_to_merge() {
    let mut net = Net::empty(9);
    net.add_all(2, &[]);
    net.nodes[0].config.cluster = Some("shop".to_owned());
    (0..2).for_each(|place| net.start(place));
    net.run(5.0);
    net.nodes[1].config.seeds = vec![addr(0).to_string()];
    restart_in(&mut net, 1, None);
    net.run(30.0);
    let found = finding(&net, 0, "other-cluster-name").expect("a finding");
    assert!(found.next.contains("ringdove import"), "{found:?}");
}

#[test]
fn a_node_that_joins_while_the_cluster_is_being_named_keeps_no_member_out() {
    let mut net = Net::cluster(7, 3);
    await_one_cluster(&mut net);
    restart_in(&mut net, 0, Some("shop"));
    net.run(5.0);
    let new = net.add(&[0]);
    // The unnamed members call the new node before it is admitted.
    for place in [1, 2] {
        let seed = net.nodes[new].config.advertise;
        net.nodes[place].config.seeds.push(seed.to_string());
        restart_in(&mut net, place, None);
    }
    restart_in(&mut net, new, Some("shop"));
    let mut was_member = false;
    for _ in 0..300 {
        net.run(0.1);
        let is_member = net.machine(new).members().len() == 4;
        was_member |= is_member;
        let kept_out = finding(&net, new, "other-cluster-name");
        assert!(kept_out.is_none(), "{kept_out:?}");
    }
    assert!(was_member);
}

#[test]
fn a_node_finds_its_own_seed_although_that_leads_nowhere_from_its_side() {
    // Debian's entry for the machine's own name, and a public address behind NAT.
    for own in ["127.0.1.1:7400", "192.0.2.1:7400"] {
        let mut net = Net::empty(8);
        net.add_all(3, &[]);
        let names = ["h1:7400", "h2:7400", "h3:7400"].map(str::to_owned);
        for (place, name) in names.iter().enumerate() {
            net.nodes[place].config.seeds = names.to_vec();
            net.names.insert(name.clone(), vec![addr(place)]);
            set_records(&mut net, place, name, &[own.parse().expect("an address")]);
        }
        start_all(&mut net);
        await_one_cluster(&mut net);
    }
}

#[test]
fn a_machines_own_name_leads_to_all_nodes_on_that_machine() {
    let mut net = Net::empty(13);
    net.add_all(2, &[]);
    let seeds = ["h1:7400", "h1:7401"].map(str::to_owned);
    for (place, port) in [7400, 7401].into_iter().enumerate() {
        let own = SocketAddr::new(addr(0).ip(), port);
        net.nodes[place].addr = own;
        net.nodes[place].config.advertise = own;
        net.nodes[place].config.seeds = seeds.to_vec();
        net.names.insert(seeds[place].clone(), vec![SocketAddr::from(([127, 0, 1, 1], port))]);
    }
    start_all(&mut net);
    await_one_cluster(&mut net);
}

#[test]
fn a_node_that_has_its_ring_before_the_leader_crashes_becomes_a_member() {
    let mut crashes = 0;
    for seed in 0..20 {
        let mut net = Net::cluster(seed, 1);
        net.conditions.disk = seconds(1.0);
        let new = net.add(&[0]);
        net.start(new);
        net.run_until(seconds(60.0), |it| it.nodes[new].disk.ring.is_some());
        net.kill(0);
        crashes += usize::from(net.nodes[0].disk.ring != net.nodes[new].disk.ring);
        net.start(0);
        await_one_cluster(&mut net);
    }
    assert!(crashes > 0, "the leader always had the ring on its disk");
}

#[test]
fn a_member_that_restarts_with_an_address_that_does_not_work_is_named() {
    let loopback = "127.0.1.1:7400".parse().expect("an address");
    for (wrong, has_moved) in [(addr(1), false), (loopback, false), (loopback, true)] {
        let mut net = Net::cluster(14, 3);
        await_one_cluster(&mut net);
        net.kill(2);
        net.nodes[2].config.advertise = wrong;
        net.nodes[2].addr = addr(if has_moved { 20 } else { 2 });
        net.start(2);
        net.run(30.0);
        let own = net.machine(2).doctor();
        assert!(own.iter().any(|it| it.next.contains("--advertise")), "{own:?}");
        assert!(net.nodes[0].routes.iter().all(|route| route.addr != loopback));
        let is_still_reached = wrong == loopback && !has_moved;
        assert_eq!(health(&net, 0) == "healthy", is_still_reached);
        assert_eq!(finding(&net, 0, "unusable-address").is_none(), is_still_reached);
    }
}

#[test]
fn running_members_whose_seeds_have_not_followed_say_that_they_have_moved() {
    let mut net = Net::cluster(15, 3);
    await_one_cluster(&mut net);
    (0..3).for_each(|place| net.nodes[place].addr = addr(place + 20));
    net.run(3.0);
    (0..3).for_each(|place| net.step(place, Event::Advertised(addr(place + 20))));
    net.run(20.0);
    assert!(finding(&net, 0, "moved").is_some(), "{:?}", net.machine(0).doctor());
}

#[test]
fn a_wiped_node_that_has_answered_is_sought_again_as_soon_as_it_is_silent() {
    let mut net = Net::cluster(16, 3);
    await_one_cluster(&mut net);
    net.wipe(0);
    restart_in(&mut net, 0, Some("wrong"));
    net.run(20.0);
    assert!(net.machine(1).silent().is_empty());
    net.kill(0);
    // Over TCP, the next node at that address hears of its cluster only after this.
    net.run(1.6);
    assert_eq!(Vec::from_iter(net.machine(1).silent()), [addr(0)]);
}

#[test]
fn a_founder_with_an_address_that_does_not_work_waits_until_that_is_corrected() {
    for wrong in [addr(50), addr(0)] {
        let mut net = Net::empty(9);
        net.add_all(3, &[0, 1, 2]);
        net.nodes[2].config.advertise = wrong;
        start_all(&mut net);
        net.run(30.0);
        assert!(net.observer.votes.is_empty());
        for place in 0..3 {
            assert!(net.waiting(place).contains("--advertise"), "{}", net.waiting(place));
        }
        assert!(net.machine(2).is_unreached() && !net.machine(1).is_unreached());
        net.step(2, Event::Advertised(addr(2)));
        await_one_cluster(&mut net);
    }
}

#[test]
fn a_node_with_an_address_that_does_not_work_is_not_admitted() {
    let loopback = "127.0.1.1:7400".parse().expect("an address");
    for (wrong, why) in
        [(addr(50), "has not reached"), (addr(1), "that is up"), (loopback, "loopback")]
    {
        let mut net = Net::cluster(10, 3);
        await_one_cluster(&mut net);
        let new = net.add(&[0]);
        net.nodes[new].config.advertise = wrong;
        // As if the members that it asks were on its machine.
        net.nodes[new].outside = wrong.ip().is_loopback().then_some(wrong);
        net.start(new);
        net.run(30.0);
        assert_eq!(net.machine(0).members().len(), 3);
        assert!(net.waiting(new).contains(why), "{}", net.waiting(new));
        assert!(finding(&net, 0, "unusable-address").is_some());
        net.step(new, Event::Advertised(addr(new)));
        await_one_cluster(&mut net);
    }
}

#[test]
fn a_cluster_on_one_machine_does_not_advise_against_loopback_addresses() {
    let local = |port| SocketAddr::from(([127, 0, 0, 1], port));
    let mut net = Net::empty(17);
    net.add_all(2, &[]);
    for (node, port) in net.nodes.iter_mut().zip(7400..) {
        node.addr = local(port);
        node.config.advertise = local(port);
    }
    net.nodes[1].config.seeds = vec![local(7400).to_string()];
    net.nodes[1].config.advertise = local(7499);
    start_all(&mut net);
    net.run(30.0);
    let waiting = net.waiting(1);
    assert!(waiting.contains("has not reached") && waiting.contains("--advertise"), "{waiting}");
}

#[test]
fn running_members_that_all_move_find_each_other_soon_after_their_records() {
    for (seed, count) in (0..12).zip([3, 5].into_iter().cycle()) {
        let mut net = behind_one_name(seed, count);
        net.names.insert(PEERS.to_owned(), (0..count).map(addr).collect());
        start_all(&mut net);
        await_one_cluster(&mut net);
        (0..count).for_each(|place| net.nodes[place].addr = addr(place + 20));
        net.run(seed as f64 * 3.0);
        net.names.insert(PEERS.to_owned(), (20..20 + count).map(addr).collect());
        // The server looks the advertised name up every three seconds.
        net.run(3.0);
        (0..count).for_each(|place| net.step(place, Event::Advertised(addr(place + 20))));
        let is_whole = |net: &Net| (0..count).all(|place| net.seen(place).len() == count);
        assert!(net.run_slices(7.0, is_whole), "seed {seed}");
    }
}

#[test]
fn the_advice_of_a_waiting_node_follows_from_what_came_back() {
    let mut net = Net::empty(11);
    net.add(&[0, 1]);
    net.start(0);
    net.run(5.0);
    assert_eq!(Vec::from_iter(net.machine(0).silent()), [addr(1)]);
    for (dialled, advice) in [
        (Dialled::Refused, "Start the nodes that it waits for."),
        (Dialled::TimedOut, "Check that the machines run, and that TCP passes to them."),
        (Dialled::OtherSecret, "Start all nodes with the same --secret-file."),
    ] {
        let machine = net.nodes[0].machine.as_mut().expect("it runs");
        machine.set_dialled(BTreeMap::from([(addr(1), dialled)]));
        assert_eq!(machine.doctor()[0].next, advice);
    }
}

#[test]
fn force_epoch_is_not_advised_about_members_that_are_known_to_run() {
    let mut net = Net::cluster(12, 3);
    await_one_cluster(&mut net);
    let advises_force =
        |net: &Net| net.machine(0).doctor().iter().any(|it| it.next.contains("force-epoch"));
    // Node 0 hears the others, but they do not hear it.
    net.cut.extend([(0, 1), (0, 2)]);
    for _ in 0..60 {
        net.run(1.0);
        assert!(!advises_force(&net), "{:?}", net.machine(0).doctor());
    }
    net.cut.extend([(1, 0), (2, 0)]);
    net.run(120.0);
    assert!(advises_force(&net));
    // Only hellos pass, as they do at a seed's address of the other IP family.
    net.observer.lost = Some(|datagram| !matches!(datagram, Datagram::Hello(_)));
    let cut = std::mem::take(&mut net.cut);
    net.run(10.0);
    assert!(!advises_force(&net), "{:?}", net.machine(0).doctor());
    net.cut = cut;
    net.run(10.0);
    let dialled = Dialled::OtherSecret;
    let machine = net.nodes[0].machine.as_mut().expect("it runs");
    machine.set_dialled(BTreeMap::from([(addr(1), dialled), (addr(2), dialled)]));
    assert!(!advises_force(&net), "{:?}", net.machine(0).doctor());
}
