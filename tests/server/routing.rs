//! The Rust client sends requests straight to the replicas of their keys.

use ringdove::client::{Client, Level};
use ringdove::rt::block_on;
use ringdove_protocol::wire::{ProposedChange, Question};

use super::{Cluster, eventually, get, key, values};

const KEYS: usize = 60;

/// The frames that each node has got from clients.
fn client_frames(cluster: &Cluster) -> Vec<u64> {
    cluster
        .nodes
        .iter()
        .map(|it| it.as_ref().map_or(0, |node| node.metrics().client_frames))
        .collect()
}

/// Writes all keys, and returns how many of the requests each node has got.
fn write_all(cluster: &Cluster, client: &Client, value: &str) -> Vec<u64> {
    let before = client_frames(cluster);
    for number in 0..KEYS {
        let put = client.put(&key(&format!("k{number}")), value.to_owned());
        block_on(put.send()).unwrap();
    }
    client_frames(cluster).iter().zip(before).map(|(now, before)| now - before).collect()
}

/// Writes until these nodes get requests from the client.
pub(super) fn until_routed_to(cluster: &Cluster, client: &Client, nodes: &[usize]) {
    eventually("requests go to the replicas", || {
        let got = write_all(cluster, client, "warm");
        let is_routed = nodes.iter().all(|node| got[*node] > 0);
        if is_routed { Ok(()) } else { Err(format!("{got:?}")) }
    });
}

fn assert_all_have(client: &Client, value: &str) {
    for number in 0..KEYS {
        assert_eq!(values(&get(client, &format!("k{number}"), Level::Quorum).unwrap()), [value]);
    }
}

#[test]
fn a_busy_client_goes_to_the_replicas_and_follows_the_ring() {
    let mut cluster = Cluster::start(&[1, 1, 2, 1]);
    let client = cluster.usual_client(0);
    assert_eq!(write_all(&cluster, &client, "first")[1..], [0; 3], "a short job");
    until_routed_to(&cluster, &client, &[1, 2, 3]);
    assert!(write_all(&cluster, &client.endpoints_only(), "v")[0] >= KEYS as u64);
    cluster.add_node(1);
    // Only the client asks the new node for anything.
    until_routed_to(&cluster, &client, &[4]);
    write_all(&cluster, &client, "last");
    assert_all_have(&client, "last");
}

#[test]
fn a_client_stays_in_the_zone_of_its_endpoint() {
    let cluster = Cluster::start(&[1; 6]);
    let client = cluster.usual_client(0);
    until_routed_to(&cluster, &client, &[1, 2, 3, 4, 5]);
    let west = |member: &str| ProposedChange::Zone { member: member.into(), zone: "west".into() };
    let changes = vec![west("n0"), west("n1")];
    block_on(client.ask(Question::Change { basis: String::new(), changes })).unwrap();
    eventually("requests go only to the west", || match write_all(&cluster, &client, "v")[..] {
        [_, (1..), 0, 0, 0, 0] => Ok(()),
        ref got => Err(format!("{got:?}")),
    });
    assert_all_have(&client, "v");
}

#[test]
fn pipelined_writes_to_a_key_keep_their_order_while_routing_begins() {
    let cluster = Cluster::start(&[1; 5]);
    let client = cluster.usual_client(0);
    let mut round = 0;
    eventually("requests go to the replicas", || {
        round += 1;
        let before = client_frames(&cluster);
        let writes = (0..4).flat_map(|step| (0..KEYS).map(move |number| (step, number)));
        let start = |(step, number)| {
            block_on(client.put(&key(&format!("k{number}")), format!("{round}.{step}")).start())
        };
        for pending in Vec::from_iter(writes.map(start)) {
            block_on(pending.unwrap()).unwrap();
        }
        let after = client_frames(&cluster);
        assert_all_have(&client, &format!("{round}.3"));
        if after[1..] == before[1..] { Err("all went to the endpoint".to_owned()) } else { Ok(()) }
    });
}

#[test]
fn the_endpoint_takes_over_from_a_replica_that_is_cut_off_or_gone() {
    let mut cluster = Cluster::start(&[1; 5]);
    let client = cluster.usual_client(0);
    until_routed_to(&cluster, &client, &[1, 2, 3, 4]);

    // The client still reaches n4, and learns only later that it is down for the others.
    cluster.links.split(&[&cluster.addrs[..4], &cluster.addrs[4..]]);
    cluster.wait_for_up(4, 1);
    (0..4).for_each(|node| cluster.wait_for_up(node, 4));
    for number in 0..KEYS {
        let put = client.put(&key(&format!("k{number}")), "split");
        match number % 2 {
            0 => drop(block_on(put.send()).unwrap()),
            _ => drop(block_on(block_on(put.start()).unwrap()).unwrap()),
        }
    }
    assert_all_have(&client, "split");

    cluster.links.heal();
    cluster.wait_until_whole();
    cluster.nodes[3].take().unwrap().kill();
    assert_all_have(&client, "split");
    [0, 1, 2, 4].into_iter().for_each(|node| cluster.wait_for_up(node, 4));
    write_all(&cluster, &client, "gone");
    assert_all_have(&client, "gone");
    assert_eq!(client.node().unwrap().name, "n0");
}
