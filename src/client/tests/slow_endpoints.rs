//! When a client leaves an endpoint that answers late.

use std::time::Instant;

use super::cluster::{Cluster, Plan};
use super::*;

const SLOW: Plan = Plan { zone: "east", delay: Duration::from_millis(700) };
const FAST: Plan = Plan { zone: "east", delay: Duration::ZERO };

fn endpoint_of(client: &Client) -> String {
    client.node().expect("connected").name
}

/// Writes until a condition holds, and asserts that each write was sent once. The level keeps the
/// writes from being timed as regular ones.
fn write_until(cluster: &Cluster, client: &Client, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    for number in (0..).take_while(|_| !holds()) {
        assert!(Instant::now() < deadline, "not within a minute");
        let name = format!("k{number}");
        block_on(client.put(&key(&name), "tea").level(Level::All).send()).expect("written");
        assert_eq!(cluster.asked(&name, 1).len(), 1);
    }
}

#[test]
fn a_slow_endpoint_is_left_and_its_requests_in_flight_keep_their_order() {
    let cluster = Cluster::start(&[SLOW, FAST]);
    let client = cluster.client(2).endpoints_only();
    let write = |name| block_on(client.put(&key(name), "tea").start()).expect("sent");
    // It counts as in flight until it is awaited.
    let first = write("ann");
    write_until(&cluster, &client, || endpoint_of(&client) == "n1");
    for started in [write("ann"), write("bob"), first] {
        block_on(started).expect("written");
    }
    block_on(write("ann")).expect("written");
    assert_eq!(cluster.asked("ann", 3), [0, 0, 1]);
    assert_eq!(cluster.asked("bob", 1), [1]);
}

#[test]
fn a_client_stays_if_the_other_node_is_as_slow_or_in_another_zone() {
    for other in [SLOW, Plan { zone: "west", ..FAST }] {
        let cluster = Cluster::start(&[SLOW, other]);
        let client = cluster.client(2).endpoints_only();
        // A trial ends by closing its own connection to the endpoint.
        write_until(&cluster, &client, || cluster.closed(0) > 0);
        assert_eq!(endpoint_of(&client), "n0");
    }
}
