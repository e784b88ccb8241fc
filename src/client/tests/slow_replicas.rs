//! Where requests go while a replica withholds its answers.

use std::sync::Arc;

use super::cluster::{Cluster, Plan};
use super::node::wait_until;
use super::*;

const NODES: usize = 3;

/// A client that routes to two replicas, and all nodes paused. Its endpoint is so slow that no load on
/// the test's machine makes it the better choice.
fn routed_and_paused() -> (Arc<Cluster>, Client) {
    let endpoint = Plan { delay: Duration::from_secs(1), ..Plan::default() };
    let cluster = Cluster::start(&[endpoint, Plan::default(), Plan::default()]);
    let client = cluster.client(1);
    let warming = Vec::from_iter((0..100).map(|_| write(&client, "warm")));
    warming.into_iter().for_each(finish);
    let mut probes = (0..60).map(|number| format!("probe{number}"));
    let is_routed = probes.any(|name| {
        finish(write(&client, &name));
        cluster.asked(&name, 1) != [0]
    });
    assert!(is_routed);
    cluster.pause();
    (cluster, client)
}

fn write(client: &Client, name: &str) -> Pending<PutResponse> {
    block_on(client.put(&key(name), "tea").start()).expect("sent")
}

fn read(client: &Client, name: &str) -> Pending<GetResponse> {
    block_on(client.get(&key(name)).start()).expect("sent")
}

fn finish<T>(started: Pending<T>) {
    block_on(started).expect("answered");
}

/// Writes new keys until one goes to another node than `stuck`. Returns those writes with their keys.
fn write_until_passed_over(
    cluster: &Cluster,
    client: &Client,
    stuck: usize,
) -> Vec<(String, Pending<PutResponse>)> {
    let mut writes = Vec::new();
    for number in 0..200 {
        let name = format!("new{number}");
        let started = write(client, &name);
        let is_elsewhere = cluster.asked(&name, 1) != [stuck];
        writes.push((name, started));
        if is_elsewhere {
            return writes;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    panic!("every write went to the node that does not answer");
}

/// Gives a read much more time than its hedge would need, and asserts that it has no answer.
fn assert_waits(read: &mut Pending<GetResponse>) {
    assert!(block_on(rt::timeout(Duration::from_millis(300), read)).is_err());
}

#[test]
fn a_read_that_its_replica_withholds_is_answered_by_another_node() {
    for is_pipelined in [false, true] {
        let (cluster, client) = routed_and_paused();
        let reading = std::thread::spawn(move || match is_pipelined {
            true => shown(block_on(read(&client, "ann")).expect("answered")),
            false => {
                let got = block_on(client.get(&key("ann")).send()).expect("answered");
                got.bytes().expect("one value").clone()
            }
        });
        let asked = cluster.asked("ann", 2);
        assert_ne!(asked[0], asked[1]);
        cluster.resume([asked[1]]);
        wait_until("the hedge is answered", || reading.is_finished());
        assert_eq!(reading.join().expect("it ran"), "ann");
        assert_eq!(cluster.asked("ann", 2), asked, "one hedge is enough");
        cluster.resume(0..NODES);
    }
}

#[test]
fn new_keys_avoid_a_replica_that_withholds_a_write_and_no_write_is_sent_twice() {
    let (cluster, client) = routed_and_paused();
    let first = write(&client, "ann");
    let stuck = cluster.asked("ann", 1)[0];
    let others = write_until_passed_over(&cluster, &client, stuck);
    let second = write(&client, "ann");
    let mut following = read(&client, "ann");
    cluster.resume((0..NODES).filter(|at| *at != stuck));
    assert_waits(&mut following);
    cluster.resume([stuck]);
    [first, second].into_iter().for_each(finish);
    finish(following);
    assert_eq!(cluster.asked("ann", 3), [stuck; 3], "they keep their order");
    for (name, started) in others {
        finish(started);
        assert_eq!(cluster.asked(&name, 1).len(), 1);
    }
}

#[test]
fn a_read_leaves_other_reads_behind_but_a_write_does_not() {
    let (cluster, client) = routed_and_paused();
    let mut first = read(&client, "ann");
    let stuck = cluster.asked("ann", 1)[0];
    // The read must be old enough for its node to count as slow.
    std::thread::sleep(Duration::from_millis(50));
    let mut others = write_until_passed_over(&cluster, &client, stuck);
    cluster.resume((0..NODES).filter(|at| *at != stuck));
    finish(others.pop().expect("the write at another node").1);
    finish(read(&client, "ann"));
    let written = write(&client, "ann");
    // A hedge of the first read could now see the write that was made after it.
    assert_waits(&mut first);
    cluster.resume([stuck]);
    finish(first);
    finish(written);
    let is_at_stuck = Vec::from_iter(cluster.asked("ann", 3).into_iter().map(|at| at == stuck));
    assert_eq!(is_at_stuck, [true, false, true]);
}

#[test]
fn a_read_at_level_all_is_not_hedged() {
    let (cluster, client) = routed_and_paused();
    let mut all = block_on(client.get(&key("ann")).level(Level::All).start()).expect("sent");
    assert_waits(&mut all);
    cluster.resume(0..NODES);
    finish(all);
    assert_eq!(cluster.asked("ann", 1).len(), 1);
}
