//! Bucket policies, and the options `local` and `available`, on every front of real nodes.

use std::time::Duration;

use ringdove::client::{BucketPolicy, Client, Level, ProposedChange, Question};
use ringdove::key::Key;
use ringdove::rt::block_on;

use super::http::{Answer, Http};
use super::redis::{Redis, Reply, encoded};
use super::{Cluster, eventually, get, key, values};
use crate::tools::ringdove_command;

impl Cluster {
    /// Sets a policy at the last node, and waits until all nodes have it.
    pub fn set_policy(&self, pattern: &str, edit: impl FnOnce(&mut BucketPolicy)) {
        let (pattern, mut policy) = (pattern.parse().unwrap(), BucketPolicy::default());
        edit(&mut policy);
        block_on(self.client(self.nodes.len() - 1).edit_policy(&pattern, policy.into())).unwrap();
        for client in (0..self.nodes.len()).map(|node| self.client(node)) {
            eventually("a policy spreads", || match block_on(client.policies()).unwrap() {
                all if all.contains(&(pattern.clone(), policy)) => Ok(()),
                all => Err(format!("{all:?}")),
            });
        }
    }

    /// Cuts the first of three nodes off from the others.
    pub fn cut_off_first(&self) {
        self.links.split(&[&self.addrs[..1], &self.addrs[1..]]);
        (0..3).for_each(|node| self.wait_for_up(node, if node == 0 { 1 } else { 2 }));
    }

    pub fn http(&self, node: usize, line: &str, body: &str) -> Answer {
        Http::to(self.addrs[node]).ask(line, &[], body.as_bytes())
    }
}

fn key_in(bucket: &str, name: &str) -> Key {
    Key::new(bucket, name.as_bytes()).unwrap()
}

/// How many nodes a write and a read without a level need.
fn needed(client: &Client, key: &Key) -> (u8, u8) {
    let put = block_on(client.put(key, "v").send()).unwrap();
    (put.needed, block_on(client.get(key).send()).unwrap().needed)
}

#[test]
fn a_policy_gives_its_levels_to_requests_that_name_none() {
    // The fourth node makes some requests forwarded ones, which take the slow path.
    let mut cluster = Cluster::start(&[2, 1, 1, 1]);
    cluster.set_policy("c*", |it| (it.write_level, it.read_level) = (Level::All, Level::One));
    cluster.set_policy("cold", |it| it.read_level = Level::All);
    let client = cluster.client(0);
    for name in (0..24).map(|number| format!("k{number}")) {
        let all = ["carts", "cold", "other"].map(|bucket| needed(&client, &key_in(bucket, &name)));
        assert_eq!(all, [(3, 1), (2, 3), (2, 2)], "{name}");
        let key = key_in("carts", &name);
        assert_eq!(block_on(client.put(&key, "v").level(Level::Quorum).send()).unwrap().needed, 2);
        assert_eq!(block_on(client.get(&key).level(Level::Quorum).send()).unwrap().needed, 2);
    }
    let key = key_in("carts", "k0");
    let pipelined = block_on(async { client.get(&key).start().await?.await });
    assert!(matches!(pipelined, Ok(reply) if reply.needed == 1));

    for (line, needed) in [
        ("PUT /v1/kv/carts/h", "3"),
        ("GET /v1/kv/carts/h", "1"),
        ("GET /v1/kv/carts/h?r=quorum", "2"),
        ("DELETE /v1/kv/carts/h?w=1", "1"),
    ] {
        assert_eq!(cluster.http(1, line, "").header("ringdove-needed"), Some(needed), "{line}");
    }
    let headers = [("ringdove-ttl", "1h")];
    let renewed = Http::to(cluster.addrs[1]).ask("PUT /v1/ttl/carts/k1", &headers, b"");
    assert_eq!(renewed.header("ringdove-needed"), Some("3"), "{renewed:?}");

    let mut redis = Redis::to(cluster.addrs[2]);
    assert_eq!(redis.ask("RD.SET r v BUCKET carts").field("owners"), &Reply::Number(3));
    assert_eq!(redis.ask("RD.LEVEL WRITE one").field("write").text(), "one");
    assert_eq!(redis.ask("RD.LEVEL WRITE default").field("write").text(), "quorum");

    cluster.nodes[0].take().unwrap().kill();
    cluster.start_node(0);
    cluster.wait_until_whole();
    let client = cluster.client(0);
    assert_eq!(needed(&client, &key_in("cold", "k")), (2, 3));
    let unset = || block_on(client.unset_policy(&"cold".parse().unwrap())).unwrap().changed;
    assert_eq!((unset(), unset()), (true, false));
    assert_eq!(needed(&client, &key_in("cold", "k")), (3, 1));
}

#[test]
fn values_without_a_ttl_get_that_of_the_policy() {
    let cluster = Cluster::start(&[2]);
    let (client, mut redis) = (cluster.client(0), Redis::to(cluster.addrs[0]));
    redis.ask("SET old v");
    cluster.set_policy("*", |it| it.ttl_ms = Some(3_600_000));
    let put = |name: &str| client.put(&key(name), "v");
    block_on(put("plain").send()).unwrap();
    block_on(put("blind").blind().send()).unwrap();
    block_on(put("named").level(Level::One).send()).unwrap();
    block_on(block_on(put("pipelined").start()).unwrap()).unwrap();
    block_on(put("own").ttl(Duration::from_secs(500)).send()).unwrap();
    block_on(put("exempt").no_default_ttl().send()).unwrap();
    let written = cluster.http(0, "PUT /v1/kv/default/http", "v");
    assert_eq!(written.header("ringdove-ttl"), Some("3600000ms"));
    for line in ["SET set v", "MSET mset v", "SET old w KEEPTTL", "SET new v KEEPTTL"] {
        assert_eq!(redis.ask(line).text(), "OK");
    }
    let ttl = |name| get(&client, name, Level::One).unwrap().values[0].1.meta.ttl_ms;
    for name in ["plain", "blind", "named", "pipelined", "http", "set", "mset", "new"] {
        assert_eq!(ttl(name), Some(3_600_000), "{name}");
    }
    assert_eq!(["own", "exempt", "old"].map(ttl), [Some(500_000), None, None]);
    let replies = ["PERSIST set", "TTL set", "DEL mset"].map(|line| redis.ask(line));
    assert_eq!(replies, [1, -1, 1].map(Reply::Number));
}

#[test]
fn a_node_that_is_cut_off_serves_an_available_bucket_and_nothing_is_lost() {
    let cluster = Cluster::start(&[2, 1, 1]);
    assert_eq!(cluster.http(0, "GET /health/buckets", "").status, 200);
    cluster.set_policy("default", |it| it.available = true);
    let clients = [0, 1, 2].map(|node| cluster.client(node));
    for name in ["before", "deleted", "both"] {
        super::put(&clients[0], name, "old", Level::All);
    }
    cluster.cut_off_first();
    let [mut alone, mut other] = [0, 1].map(|node| Redis::to(cluster.addrs[node]));
    let names = Vec::from_iter((0..100).map(|number| format!("k{number}")));
    for name in &names {
        alone.send_raw(&[encoded(&["SET", name, name]), encoded(&["GET", name])].concat());
    }
    for name in &names {
        assert_eq!([alone.reply().text(), alone.reply().text()], ["OK", name]);
    }
    assert_eq!(alone.ask("GET before").text(), "old");
    assert_eq!(alone.ask("GET nothing"), Reply::Null);
    assert_eq!(alone.ask("DEL deleted"), Reply::Number(1));
    assert_eq!(alone.ask("EXPIRE before 1000"), Reply::Number(1));
    assert_eq!([alone.ask("SET both west").text(), other.ask("SET both east").text()], ["OK"; 2]);
    assert_eq!(alone.ask("RD.GET both").field("short"), &Reply::Number(1));
    assert!(alone.ask("RD.GET both LEVEL quorum").text().starts_with("NOREPLICAS"));

    let health = |query: &str| cluster.http(0, &format!("GET /health/buckets{query}"), "");
    assert_eq!(
        ["", "?bucket=default", "?bucket=a%20b"].map(|it| health(it).status),
        [200, 200, 400]
    );
    let refused = health("?bucket=carts");
    assert!(refused.status == 503 && refused.text().contains("bucket carts"), "{refused:?}");
    assert_eq!(cluster.http(1, "GET /health/buckets?bucket=carts", "").status, 200);

    cluster.links.heal();
    cluster.wait_until_whole();
    let expected = names.iter().map(|name| (name.as_str(), vec![name.as_str()]));
    let expected = expected.chain([("deleted", vec![]), ("both", vec!["east", "west"])]);
    for (name, expected) in expected {
        // A read at level one shows a node's own copy, and repairs no other.
        for client in &clients {
            eventually("every replica catches up", || {
                let got = values(&get(client, name, Level::One).unwrap());
                if got == expected { Ok(()) } else { Err(format!("{name} has {got:?}")) }
            });
        }
    }
    assert!(!block_on(clients[0].get(&key("both")).send()).unwrap().is_short());
}

#[test]
fn a_refusal_says_how_to_go_on_and_each_front_takes_that_advice() {
    let cluster = Cluster::start(&[1, 1, 1]);
    cluster.cut_off_first();
    assert_eq!(cluster.http(0, "GET /health/buckets", "").status, 503);
    assert_eq!(cluster.http(0, "GET /health/ready", "").status, 200);

    let mut redis = Redis::to(cluster.addrs[0]);
    for line in ["SET r v", "GET r", "MGET r s", "EXPIRE r 9"] {
        let error = redis.ask(line).text();
        assert!(error.starts_with("NOREPLICAS"), "{error}");
        assert!(!error.contains("bucket set"), "a minority cannot set a policy: {error}");
        assert!(error.contains("RD.LEVEL AVAILABLE yes"), "{error}");
    }
    for line in ["RD.SET r v AVAILABLE", "RD.GET r LEVEL all AVAILABLE", "RD.DEL r AVAILABLE"] {
        assert_eq!(redis.ask(line).field("short"), &Reply::Number(1), "{line}");
    }
    let released = ["read", "quorum", "write", "quorum", "strict", "no"].map(Reply::bulk);
    assert_eq!(redis.ask("RD.LEVEL"), Reply::Array(released.into()));
    assert!(redis.ask("RD.LEVEL AVAILABLE never").text().contains("neither true nor false"));
    // A reconnect would silently undo each of these.
    for stronger in ["WRITE all", "WRITE quorum", "READ 2", "READ serial", "STRICT yes"] {
        assert!(redis.ask(&format!("RD.LEVEL {stronger}")).text().contains("can only weaken"));
    }
    assert!(redis.ask("RD.BUCKET carts").text().contains("a reconnect would undo it"));
    assert_eq!(redis.ask("RD.LEVEL AVAILABLE yes").field("available").text(), "yes");
    assert_eq!([redis.ask("SET r w").text(), redis.ask("GET r").text()], ["OK", "w"]);

    let hint = cluster.http(0, "PUT /v1/kv/carts/h", "v").json()["error"]["hint"].to_string();
    assert!(!hint.contains("bucket set") && hint.contains("?available"), "{hint}");
    let written = cluster.http(0, "PUT /v1/kv/carts/h?available", "v");
    assert_eq!(written.json()["short"], true, "{written:?}");
    for line in ["GET /v1/kv/carts/h?available", "DELETE /v1/kv/carts/h?available"] {
        let answer = cluster.http(0, line, "");
        assert_eq!((answer.status, answer.header("ringdove-short")), (200, Some("true")), "{line}");
    }
    let lines = br#"{"op":"put","key":"b","value":"v"}
                    {"op":"get","key":"b"}"#;
    let headers = [("content-type", "application/x-ndjson")];
    let batch = Http::to(cluster.addrs[0]).ask("POST /v1/kv/carts?available", &headers, lines);
    assert_eq!(batch.text().matches(r#""short":true"#).count(), 2, "{batch:?}");

    let (client, key) = (cluster.client(0), key("k"));
    let error = block_on(client.put(&key, "v").send()).unwrap_err();
    assert!(error.availability_advice().is_some_and(|it| it.contains(".available()")), "{error}");
    assert!(block_on(client.put(&key, "v").available().send()).unwrap().is_short());
    assert!(block_on(client.get(&key).available().send()).unwrap().is_short());
    let expire = client.expire(&key, Duration::from_secs(1000)).available();
    assert!(block_on(expire.send()).unwrap().is_short());
}

#[test]
fn a_read_that_cannot_know_is_not_advised_to_be_available() {
    let cluster = Cluster::start(&[1, 1, 1, 1]);
    cluster.set_policy("carts", |it| it.available = true);
    cluster.links.split(&[&cluster.addrs[..1], &cluster.addrs[1..]]);
    cluster.wait_for_up(0, 1);
    for (bucket, flag) in [("carts", false), ("shop", true), ("shop", false)] {
        let fails = |name: &String| {
            cluster.http(0, &format!("GET /v1/kv/{bucket}/{name}?available"), "").status == 503
        };
        let name = (0..200).map(|number| format!("k{number}")).find(fails).expect("no replica");
        let single = cluster.http(0, &format!("GET /v1/kv/{bucket}/{name}?available={flag}"), "");
        let batch = Http::to(cluster.addrs[0]).ask(
            &format!("POST /v1/kv/{bucket}?available={flag}"),
            &[("content-type", "application/x-ndjson")],
            format!(r#"{{"op":"get","key":"{name}"}}"#).as_bytes(),
        );
        let mut command = ringdove_command();
        command.args(["get", &name, "-b", bucket, "--endpoint", &cluster.addrs[0].to_string()]);
        let command = command.args(flag.then_some("--available")).output().unwrap();
        for text in [single.text(), batch.text(), String::from_utf8(command.stderr).unwrap()] {
            assert!(text.contains("reaches no replica"), "{text}");
            assert!(!text.contains("available"), "{text}");
        }
    }
}

#[test]
fn local_requests_count_only_the_zone_of_their_node() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let zone = ProposedChange::Zone { member: "n0".to_owned(), zone: "west".to_owned() };
    let change = Question::Change { basis: String::new(), changes: vec![zone] };
    block_on(cluster.client(2).ask(change)).unwrap();
    cluster.set_policy("near", |it| it.local = true);
    cluster.cut_off_first();
    let client = cluster.client(0);
    assert_eq!(needed(&client, &key_in("near", "k")), (1, 1));
    assert_eq!(needed(&cluster.client(1), &key_in("near", "k")), (2, 2));
    assert_eq!(cluster.http(0, "GET /health/buckets", "").status, 200);

    assert!(!block_on(client.put(&key("k"), "v").local().send()).unwrap().is_short());
    assert_eq!(values(&block_on(client.get(&key("k")).local().send()).unwrap()), ["v"]);
    let read = cluster.http(0, "GET /v1/kv/default/k?local", "");
    assert_eq!((read.text().as_str(), read.header("ringdove-short")), ("v", None));
    let mut redis = Redis::to(cluster.addrs[0]);
    assert_eq!(redis.ask("RD.SET k w LOCAL").field("owners"), &Reply::Number(1));
    assert!(redis.ask("GET k").text().starts_with("NOREPLICAS"));
    redis.ask("RD.LEVEL LOCAL yes");
    assert_eq!(redis.ask("GET k").text(), "w");
}
