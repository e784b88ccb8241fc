//! The nodes that real nodes name to Sentinel and Cluster clients, as members come and go.

use std::net::SocketAddr;

use ringdove::client::{ProposedChange, Question};
use ringdove::rt::block_on;
use ringdove::server::{Fronts, NodeConfig};

use super::{Redis, Reply};
use crate::start_node;
use crate::{Cluster, eventually, free_addr};

/// The primary and its replicas, from `CLUSTER SLOTS`.
fn named(at: SocketAddr) -> Result<Vec<SocketAddr>, String> {
    let addr = |node: &Reply| match node.items() {
        [ip, Reply::Number(port), ..] => SocketAddr::new(ip.text().parse().unwrap(), *port as u16),
        other => panic!("no node: {other:?}"),
    };
    match Redis::to(at).ask("CLUSTER SLOTS") {
        Reply::Error(why) => Err(why),
        ranges => Ok(ranges.items()[0].items()[2..].iter().map(addr).collect()),
    }
}

fn wait_until_named(at: SocketAddr, expected: &[SocketAddr]) {
    eventually("the live nodes are named", || match named(at)? {
        named if named == expected => Ok(()),
        named => Err(format!("{at} names {named:?}, not {expected:?}")),
    });
}

/// The indices of the nodes in the order in which all of them name them.
fn order(cluster: &Cluster) -> [usize; 3] {
    let all = eventually("three nodes are named", || {
        named(cluster.addrs[0]).and_then(|all| all.try_into().map_err(|all| format!("{all:?}")))
    });
    let all: [SocketAddr; 3] = all;
    cluster.addrs.iter().for_each(|at| wait_until_named(*at, &all));
    all.map(|addr| cluster.addrs.iter().position(|it| *it == addr).unwrap())
}

/// Reads events until the service `ringdove` has switched to this node.
fn wait_for_switch(subscriber: &mut Redis, to: SocketAddr) {
    let is_it = |reply: Reply| {
        let [kind, channel, message] = reply.items() else { panic!("no message: {reply:?}") };
        assert_eq!((kind, channel), (&Reply::bulk("message"), &Reply::bulk("+switch-master")));
        let message = message.text();
        message.starts_with("ringdove ") && message.ends_with(&format!(" 127.0.0.1 {}", to.port()))
    };
    assert!((0..1_000).any(|_| is_it(subscriber.reply())));
}

#[test]
fn subscribers_on_all_shards_follow_a_failure_a_return_and_a_cut() {
    let mut cluster = Cluster::start(&[2, 2, 2]);
    let [first, second, third] = order(&cluster);
    let [a, b, c] = [first, second, third].map(|node| cluster.addrs[node]);
    // Consecutive clients of a node are served by different shards.
    let mut subscribers = [b, b, c].map(|at| {
        let mut subscriber = Redis::to(at);
        assert_eq!(subscriber.ask("SUBSCRIBE +switch-master").items()[2], Reply::Number(1));
        subscriber
    });
    let mut connected = Redis::to(c);
    assert_eq!(connected.ask("SET k v"), Reply::Simple("OK".to_owned()), "a replica takes writes");

    cluster.nodes[first].take().unwrap().kill();
    subscribers.iter_mut().for_each(|it| wait_for_switch(it, b));
    wait_until_named(c, &[b, c]);
    // This client's shard may learn of the failure a moment later than the others.
    eventually("a connected client is told the new primary", || {
        let port = connected.ask("SENTINEL MASTER ringdove").field("port").text();
        if port == b.port().to_string() { Ok(()) } else { Err(port) }
    });

    cluster.start_node(first);
    subscribers.iter_mut().for_each(|it| wait_for_switch(it, a));

    cluster.links.split(&[&[a], &[b, c]]);
    subscribers.iter_mut().for_each(|it| wait_for_switch(it, b));
    eventually("the node that is cut off names none", || match named(a) {
        Err(why) if why.starts_with("CLUSTERDOWN ") => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
fn nodes_are_named_at_their_current_address_unless_their_redis_front_is_off() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let [first, second, third] = order(&cluster);
    let [a, b, c] = [first, second, third].map(|node| cluster.addrs[node]);

    cluster.nodes[first].take().unwrap().stop();
    wait_until_named(c, &[b, c]);
    let fronts = Fronts { redis: false, ..Fronts::default() };
    cluster.nodes[first] = Some(start_node(NodeConfig { fronts, ..cluster.config(first) }));
    cluster.wait_until_whole();
    assert_eq!(named(c), Ok(vec![b, c]));

    cluster.nodes[first].take().unwrap().stop();
    let moved = free_addr();
    assert_ne!(moved, a);
    let config = NodeConfig { listen: moved, ..cluster.config(first) };
    cluster.nodes[first] = Some(start_node(config));
    wait_until_named(c, &[moved, b, c]);
}

#[test]
fn modes_of_cluster_clients_are_accepted_and_a_pattern_can_be_left() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    let ok = Reply::Simple("OK".to_owned());
    assert_eq!(redis.ask("PSUBSCRIBE +switch-*").items()[2], Reply::Number(1));
    assert!(matches!(redis.ask("SET k v"), Reply::Error(_)), "a subscriber sends no writes");
    assert_eq!(redis.ask("PUNSUBSCRIBE +switch-*").items()[2], Reply::Number(0));
    for mode in ["READONLY", "READWRITE", "ASKING"] {
        assert_eq!(redis.ask(mode), ok);
        assert_eq!(redis.ask("SET k v"), ok, "every node takes writes after {mode}");
    }
}

#[test]
fn each_node_names_the_live_nodes_of_its_own_zone_first() {
    let mut cluster = Cluster::start(&[1, 1, 1, 1]);
    let zones = ["east", "east", "west", "west"].into_iter().enumerate();
    let zone = |(node, zone): (usize, &str)| ProposedChange::Zone {
        member: format!("n{node}"),
        zone: zone.to_owned(),
    };
    let change = Question::Change { basis: String::new(), changes: zones.map(zone).collect() };
    block_on(cluster.client(0).ask(change)).unwrap();
    let primary = |at: SocketAddr, service: &str| {
        let reply = Redis::to(at).ask(&format!("SENTINEL GET-MASTER-ADDR-BY-NAME {service}"));
        SocketAddr::new(at.ip(), reply.items()[1].text().parse().unwrap())
    };
    let addrs = cluster.addrs.clone();
    for zone in addrs.chunks(2) {
        let order = eventually("the zone comes first", || match named(zone[0])? {
            all if all.len() == 4 && all[..2].iter().all(|it| zone.contains(it)) => Ok(all),
            all => Err(format!("{zone:?} names {all:?}")),
        });
        wait_until_named(zone[1], &order);
        for at in zone {
            let named = ["ringdove", "ringdove-1", "ringdove-2"].map(|it| primary(*at, it));
            assert_eq!(named, [order[0], order[0], order[1]]);
        }
    }

    let [first, second, far @ ..] = &named(addrs[2]).unwrap()[..] else { panic!("four nodes") };
    cluster.nodes[addrs.iter().position(|it| it == first).unwrap()].take().unwrap().kill();
    wait_until_named(*second, &[&[*second], far].concat());
    assert_eq!(primary(*second, "ringdove"), *second);
    assert_eq!(primary(far[1], "ringdove"), far[0], "the other zone keeps its primary");
}

#[test]
fn a_node_without_memory_for_keys_is_not_the_primary() {
    let mut cluster = Cluster::start(&[2, 2, 2]);
    let order = order(&cluster);
    let [a, b, c] = order.map(|node| cluster.addrs[node]);
    cluster.restart_with_failing_index(order[0]);
    Redis::to(b).pipeline(&Vec::from_iter((0..4_000).map(|number| format!("SET k{number} v"))));
    wait_until_named(a, &[b, c, a]);
    wait_until_named(c, &[b, c]);
}

#[test]
fn a_node_that_has_left_keeps_no_clients() {
    let mut cluster = Cluster::start(&[2, 1, 1, 1]);
    let addr = cluster.addrs[0];
    let mut clients = ["PING", "SUBSCRIBE news"].map(|command| {
        let mut client = Redis::to(addr);
        client.ask(command);
        client
    });
    let changes = vec![ProposedChange::Leave { member: "n0".to_owned(), lost: false }];
    block_on(cluster.client(1).ask(Question::Change { basis: String::new(), changes })).unwrap();
    cluster.wait_for(1, |status| status.members == 3);
    assert!(clients.iter_mut().all(Redis::is_closed));
    let refuses_newcomers = || {
        for command in ["ROLE", "SUBSCRIBE news", "PUBLISH news x", "SENTINEL MASTERS"] {
            let reply = Redis::to(addr).ask(command);
            assert!(matches!(&reply, Reply::Error(why) if why.contains("has left")), "{reply:?}");
        }
    };
    refuses_newcomers();
    cluster.nodes[0].take().unwrap().stop();
    cluster.start_node(0);
    cluster.wait_for(0, |status| status.waiting.contains("has left"));
    refuses_newcomers();
}
