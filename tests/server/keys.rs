//! Key listing: with each page from another node, while some replicas lack keys, and with one node
//! down.

use ringdove::client::Client;
use ringdove::rt;
use ringdove_protocol::wire::{Answer, KeyPage, Level, Question};

use super::http::Http;
use super::redis::{Redis, Reply};
use super::{Cluster, eventually, key, put};

/// All keys that begin with `prefix`, the pages from each client in turn.
fn list(clients: &[&Client], prefix: &str, limit: u32) -> Vec<String> {
    let (mut keys, mut after) = (Vec::new(), String::new());
    for client in clients.iter().cycle() {
        let (bucket, prefix) = (Some("default".to_owned()), prefix.as_bytes().to_vec());
        let question = Question::Keys { bucket, prefix, after, limit };
        let answer = rt::block_on(client.ask(question));
        let Ok(Answer::Keys(KeyPage { keys: more, next, missing, .. })) = answer else {
            panic!("{answer:?}")
        };
        assert!(missing.is_empty(), "{missing:?}");
        assert!(more.len() <= limit as usize);
        keys.extend(more.into_iter().map(|line| String::from_utf8(line.key).unwrap()));
        if next.is_empty() {
            break;
        }
        after = next;
    }
    keys
}

#[test]
fn any_node_continues_a_list_and_a_key_of_one_replica_is_on_it() {
    let mut cluster = Cluster::start(&[1, 2, 4]);
    let (a, b, c) = (cluster.client(0), cluster.client(1), cluster.client(2));
    for number in 0..200 {
        put(&a, &format!("k{number:03}"), "v", Level::Quorum);
    }
    cluster.links.split(&[&cluster.addrs[..1], &cluster.addrs[1..]]);
    cluster.wait_for_up(0, 1);
    cluster.wait_for_up(1, 2);
    put(&a, "only here", "v", Level::One);
    rt::block_on(b.delete(&key("k007")).send()).unwrap();
    cluster.links.heal();
    cluster.wait_until_whole();

    let mut expected: Vec<String> = (0..200).map(|number| format!("k{number:03}")).collect();
    expected.remove(7);
    expected.push("only here".to_owned());
    for (clients, limit) in [(&[&a, &b, &c][..], 17), (&[&c, &b], 1_000), (&[&a], 60)] {
        // A page is answered without a slow member, and so far only one member is sure to have the
        // last key.
        eventually("the key of one replica is listed", || {
            let mut found = list(clients, "", limit);
            found.sort();
            assert_eq!(found[..199], expected[..199]);
            if found == expected { Ok(()) } else { Err(format!("{} keys", found.len())) }
        });
    }
    assert_eq!(list(&[&b, &c], "k00", 3).len(), 9);
    cluster.nodes[2].take().unwrap().kill();
    assert_eq!(list(&[&a, &b], "", 50).len(), 200, "two of three replicas are a quorum");
}

#[test]
fn http_and_redis_list_a_range_in_byte_order() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let client = cluster.client(0);
    (0..150).for_each(|number| put(&client, &format!("k{number:03}"), "v", Level::All));
    let mut redis = Redis::to(cluster.addrs[1]);
    assert_eq!(redis.ask("HSET k0125 a b"), Reply::Number(1));
    let listed = |query: &str| {
        let mut keys = Vec::new();
        let mut after = String::new();
        for addr in cluster.addrs.iter().cycle().take(100) {
            let line = format!("GET /v1/kv/default?limit=2&{query}&after={after}");
            let page = Http::to(*addr).ask(&line, &[], b"").json();
            assert_eq!(page["missing"], serde_json::json!([]), "{page}");
            keys.extend(
                page["keys"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|it| it["key"].as_str().unwrap().to_owned()),
            );
            after = page["next"].as_str().unwrap().to_owned();
            if after.is_empty() {
                break;
            }
        }
        keys.join(" ")
    };
    assert_eq!(listed("start=k011&end=k014"), "k011 k012 k0125 k013");
    assert_eq!(listed("sorted&prefix=k012"), "k012 k0125");
    assert_eq!(listed("prefix=k14&start=k147"), "k147 k148 k149");
    assert_eq!(listed("prefix=k14&start=k148%FF&end=%FF"), "k149");
    assert_eq!(listed("prefix=k01&start=").len(), 10 * 5 + 5);
    for mixed in ["sorted&after=77", "after=kZGVmYXVsdABr"] {
        let refused =
            Http::to(cluster.addrs[0]).ask(&format!("GET /v1/kv/default?{mixed}"), &[], b"");
        assert!(refused.text().contains("invalid cursor"), "{mixed}");
    }

    let mut ask = |line: &str| redis.ask(line);
    let keys = Reply::Array(["k012", "k0125"].map(Reply::bulk).into());
    assert_eq!(ask("KEYS k012*"), keys);
    assert_eq!(ask("SCAN 0 MATCH k012*"), Reply::Array(vec![Reply::bulk("0"), keys]));
    // More matches than fit into a page are scanned in token order.
    assert_ne!(ask("SCAN 0 MATCH k*").items()[0], Reply::bulk("0"));
}
