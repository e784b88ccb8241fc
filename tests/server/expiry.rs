//! Values with a TTL expire on every node, at every level, and across restarts.

use std::time::Duration;

use ringdove::client::Client;
use ringdove::rt;
use ringdove_protocol::wire::{Answer, Level, Question};

use super::http::Http;
use super::redis::Redis;
use super::{Cluster, eventually, get, key, put, values};

const SOON: Duration = Duration::from_millis(500);
const LATE: Duration = Duration::from_secs(3600);
const LEVELS: [Level; 3] = [Level::One, Level::Quorum, Level::All];

fn put_for(client: &Client, name: &str, ttl: Duration) {
    let key = key(name);
    let put = client.put(&key, "open").blind().level(Level::All).ttl(ttl);
    rt::block_on(put.send()).unwrap();
}

/// How many nodes have any value of a key.
fn holders(client: &Client, name: &str) -> Result<usize, String> {
    let question =
        Question::Explain { bucket: "default".to_owned(), key: name.as_bytes().to_vec() };
    match rt::block_on(client.ask(question)).map_err(|error| error.to_string())? {
        Answer::Explain(told) if told.replicas.len() == 3 => {
            Ok(told.replicas.iter().filter(|replica| !replica.values.is_empty()).count())
        }
        other => Err(format!("{other:?}")),
    }
}

/// Waits until no node has a value of the key, and checks that no read shows one.
fn is_gone(cluster: &Cluster, name: &str) {
    let client = cluster.client(0);
    eventually("no node has the value", || match holders(&client, name)? {
        0 => Ok(()),
        some => Err(format!("{some} nodes have it")),
    });
    for node in 0..3 {
        for level in LEVELS {
            let got = get(&cluster.client(node), name, level).unwrap();
            assert_eq!(values(&got), [""; 0], "node {node}, level {level}");
        }
    }
}

#[test]
fn a_value_expires_on_every_node_and_no_other_does() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let client = cluster.client(1);
    put(&client, "cart", "tea", Level::All);
    put_for(&client, "late", LATE);
    put_for(&client, "soon", SOON);
    is_gone(&cluster, "soon");
    for node in 0..3 {
        for level in LEVELS {
            let client = cluster.client(node);
            assert_eq!(values(&get(&client, "cart", level).unwrap()), ["tea"]);
            let got = get(&client, "late", level).unwrap();
            assert_eq!(values(&got), ["open"]);
            assert_eq!(got.values[0].1.meta.ttl_ms, Some(3_600_000));
            assert_eq!(got.values[0].1.meta.writer, "client");
        }
    }
}

#[test]
fn a_value_expires_while_its_nodes_are_stopped() {
    let mut cluster = Cluster::start(&[1, 1, 2]);
    put_for(&cluster.client(0), "late", LATE);
    put_for(&cluster.client(0), "soon", SOON);
    cluster.nodes.iter_mut().for_each(|node| node.take().unwrap().kill());
    std::thread::sleep(SOON);
    (0..3).for_each(|node| cluster.start_node(node));
    cluster.wait_until_whole();
    is_gone(&cluster, "soon");
    assert_eq!(values(&get(&cluster.client(2), "late", Level::All).unwrap()), ["open"]);
}

/// With five nodes, the first is a replica of some of these keys and forwards the others.
#[test]
fn a_deadline_is_stored_exactly_through_replicas_and_other_nodes() {
    const DEADLINE: u64 = 4_000_000_000_000;
    let cluster = Cluster::start(&[1; 5]);
    let (mut redis, mut http) = (Redis::to(cluster.addrs[0]), Http::to(cluster.addrs[0]));
    let (client, time) = (cluster.client(1), "2096-10-02T07:06:40Z");
    for name in (0..16).map(|number| format!("session{number}")) {
        let check = |value: &str| {
            let got = get(&client, &name, Level::All).unwrap();
            let deadlines = Vec::from_iter(got.values.iter().map(|(_, it)| it.meta.expires_at()));
            assert_eq!((values(&got), deadlines), (vec![value.to_owned()], vec![Some(DEADLINE)]));
        };
        redis.ask(&format!("SET {name} ann PXAT {DEADLINE}"));
        check("ann");
        redis.ask(&format!("SET {name} bob KEEPTTL"));
        check("bob");
        http.ask(&format!("PUT /v1/kv/default/{name}"), &[("ringdove-expires-at", time)], b"cyd");
        check("cyd");
        let line = format!(r#"{{"op":"put","key":"{name}","value":"dan","expires_at":"{time}"}}"#);
        http.ask("POST /v1/kv/default", &[("content-type", "application/jsonl")], line.as_bytes());
        check("dan");
    }
}
