//! Whole nodes in one process, over real sockets and real disks: what clients and peers notice.

#![allow(clippy::unwrap_used)]

mod actor_gc;
mod backups;
mod bursts;
mod client_buffers;
mod client_lists;
mod clients;
mod contexts;
mod continuity;
mod coordination;
mod cut_off;
mod disks;
mod endpoints;
mod expiry;
mod failures;
mod feed;
mod fronts;
mod full_disk;
mod growing;
mod hints;
mod hostile;
mod http;
mod joining;
mod keys;
mod levels;
mod limits;
mod lost;
mod memory;
mod monitoring;
mod openapi;
mod overwrites;
mod peers;
mod policies;
mod programs;
mod redis;
mod removed;
mod renewals;
mod replacements;
mod restored;
mod rollback;
mod routing;
mod salvage;
mod secret;
mod split;
mod startup_gate;
#[path = "../tools/mod.rs"]
mod tools;
mod typed_handles;
mod watches;

use ringdove::client::{Client, GetResponse, RequestError};
use ringdove::key::Key;
use ringdove::rt;
use ringdove_protocol::wire::{Answer, FailureCode, Level, Question};

use tools::cluster::{Cluster, eventually, start_node, wait_until_serving};
use tools::{TIMEOUT, free_addr};

fn key(name: &str) -> Key {
    Key::new("default", name.as_bytes()).unwrap()
}

/// Writes a value without replacing any other.
fn put(client: &Client, name: &str, value: &str, level: Level) {
    let put = client.put(&key(name), value.to_owned()).blind().level(level);
    rt::block_on(put.send()).unwrap_or_else(|error| panic!("the put of {name}: {error}"));
}

fn get(client: &Client, name: &str, level: Level) -> Result<GetResponse, RequestError> {
    rt::block_on(client.get(&key(name)).level(level).send())
}

fn values(got: &GetResponse) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let mut values: Vec<_> = got.values.iter().map(|(_, value)| text(&value.bytes)).collect();
    values.sort();
    values
}

#[test]
fn one_node_keeps_what_it_acknowledged_over_kills_and_stops() {
    let mut cluster = Cluster::start(&[2]);
    let client = cluster.client(0);
    for number in 0..100 {
        put(&client, &format!("k{number}"), &format!("v{number}"), Level::All);
    }
    rt::block_on(client.delete(&key("k7")).send()).unwrap();
    for round in 0..2 {
        let node = cluster.nodes[0].take().unwrap();
        if round == 0 {
            node.kill()
        } else {
            node.stop()
        }
        cluster.start_node(0);
        let client = cluster.client(0);
        for number in 0..100 {
            let got = get(&client, &format!("k{number}"), Level::Quorum).unwrap();
            let expected = if number == 7 { vec![] } else { vec![format!("v{number}")] };
            assert_eq!(values(&got), expected);
        }
    }
}

#[test]
fn every_node_answers_at_every_level_whatever_their_shards() {
    let cluster = Cluster::start(&[1, 2, 4]);
    let clients: Vec<_> = (0..3).map(|node| cluster.client(node)).collect();
    for (node, client) in clients.iter().enumerate() {
        for (index, level) in
            [Level::One, Level::Quorum, Level::All, Level::Count(2)].iter().enumerate()
        {
            for number in 0..8 {
                let name = format!("{node}-{index}-{number}");
                put(client, &name, &name, *level);
                for other in &clients {
                    // A value on all replicas is visible at any level, and a value on a quorum is
                    // visible to any quorum.
                    let reading = if *level == Level::All { Level::One } else { Level::All };
                    assert_eq!(
                        values(&get(other, &name, reading).unwrap()),
                        std::slice::from_ref(&name)
                    );
                }
            }
        }
    }
    // Larger than any buffer, and as large as values may be.
    for len in [300_000, 3 << 20, 8 << 20] {
        let (name, value) = (key(&format!("large-{len}")), "x".repeat(len));
        rt::block_on(clients[0].put(&name, value.clone()).level(Level::All).send()).unwrap();
        let got = rt::block_on(clients[2].get(&name).level(Level::All).send()).unwrap();
        assert_eq!(got.bytes().map(|bytes| bytes.len()), Some(len));
        assert_eq!(got.bytes().unwrap(), value.as_bytes());
    }
    let Answer::Status(status) = rt::block_on(clients[1].ask(Question::Status)).unwrap() else {
        panic!("no status");
    };
    assert_eq!((status.health.as_str(), status.members_up, status.keys), ("healthy", 3, 99));
}

#[test]
fn a_killed_node_comes_back_and_catches_up() {
    let mut cluster = Cluster::start(&[2, 2, 2]);
    let client = cluster.client(0);
    for number in 0..50 {
        put(&client, &format!("before-{number}"), "old", Level::Quorum);
    }
    cluster.nodes[2].take().unwrap().kill();
    for number in 0..50 {
        put(&client, &format!("without-{number}"), "new", Level::Quorum);
    }
    cluster.start_node(2);
    cluster.wait_until_whole();
    let back = cluster.client(2);
    for number in 0..50 {
        for (name, value) in [("before", "old"), ("without", "new")] {
            let name = format!("{name}-{number}");
            assert_eq!(values(&get(&back, &name, Level::All).unwrap()), [value]);
        }
    }
    // Anti-entropy also copies keys that nobody reads, until all replicas are equal.
    eventually("the copies become equal", || {
        for number in 0..50 {
            let question = Question::Explain {
                bucket: "default".to_owned(),
                key: format!("without-{number}").into_bytes(),
            };
            let answer = rt::block_on(back.ask(question)).map_err(|error| error.to_string())?;
            let Answer::Explain(told) = answer else { return Err("no explanation".to_owned()) };
            let holders = told.replicas.iter().filter(|replica| replica.values.len() == 1).count();
            if holders != 3 {
                return Err(format!("{holders} copies of without-{number}"));
            }
        }
        Ok(())
    });
}

#[test]
fn a_split_leaves_siblings_which_both_sides_see_once_it_heals() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let (a, b, c) = (cluster.client(0), cluster.client(1), cluster.client(2));
    put(&a, "cart", "empty", Level::All);
    cluster.links.split(&[&cluster.addrs[..1], &cluster.addrs[1..]]);
    cluster.wait_for_up(0, 1);
    cluster.wait_for_up(1, 2);
    let alone = rt::block_on(a.put(&key("cart"), "tea").level(Level::Quorum).send());
    let refused = |error: &RequestError| match error {
        RequestError::Refused(failure) => failure.code() == FailureCode::LevelNotMet,
        _ => false,
    };
    assert!(alone.as_ref().is_err_and(refused), "{alone:?}");
    rt::block_on(a.put(&key("cart"), "tea").level(Level::One).send()).unwrap();
    rt::block_on(b.put(&key("cart"), "milk").level(Level::Quorum).send()).unwrap();
    assert_eq!(values(&get(&a, "cart", Level::One).unwrap()), ["tea"]);
    assert_eq!(values(&get(&c, "cart", Level::Quorum).unwrap()), ["milk"]);
    cluster.links.heal();
    (0..3).for_each(|node| cluster.wait_until_caught_up(node));
    for client in [&a, &b, &c] {
        let got = eventually("both values are seen", || {
            let got = get(client, "cart", Level::All).unwrap();
            if got.values.len() == 2 { Ok(got) } else { Err(format!("{:?}", values(&got))) }
        });
        assert_eq!(values(&got), ["milk", "tea"]);
    }
    let found = eventually("the conflict is listed once", || {
        let question = Question::Siblings { bucket: None, limit: 10 };
        match rt::block_on(c.ask(question)).map_err(|error| error.to_string())? {
            Answer::Siblings(list) if list.missing.is_empty() => Ok(list.keys),
            other => Err(format!("{other:?}")),
        }
    });
    assert_eq!(found.len(), 1);
    assert_eq!((found[0].key.as_slice(), found[0].siblings), (&b"cart"[..], 2));
    let got = get(&b, "cart", Level::Quorum).unwrap();
    let resolved = b.put(&key("cart"), "tea, milk").context(got.context).level(Level::All);
    rt::block_on(resolved.send()).unwrap();
    assert_eq!(values(&get(&a, "cart", Level::One).unwrap()), ["tea, milk"]);
}

#[test]
fn a_gracefully_stopped_node_is_shown_as_stopped_and_comes_back() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    cluster.nodes[2].take().unwrap().stop();
    for node in [0, 1] {
        cluster.wait_for(node, |status| {
            status
                .sentences
                .iter()
                .any(|line| line.contains("n2") && line.contains("it was stopped"))
        });
    }
    cluster.start_node(2);
    cluster.wait_until_whole();
    // A killed node does not announce that it is gone.
    cluster.nodes[1].take().unwrap().kill();
    cluster.wait_for_up(0, 2);
    cluster.wait_for(0, |status| {
        let about = |line: &&String| line.starts_with("n1 ");
        status.sentences.iter().find(about).is_some_and(|line| !line.contains("it was stopped"))
    });
}
