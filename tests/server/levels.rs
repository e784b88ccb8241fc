//! Requests that both read and write, on every front: each level that they do not name comes from the
//! policy, and a refusal says which level was not met.

use std::time::Duration;

use ringdove::client::Level;
use ringdove::key::Key;
use ringdove::rt::block_on;
use ringdove_client::{RequestError, UnmetLevel};

use super::Cluster;
use super::http::Http;
use super::redis::Redis;
use crate::tools::cluster::select;
use crate::tools::ringdove_command;

/// The levels that a client names.
#[derive(Debug, Clone, Copy)]
struct Named {
    read: Option<Level>,
    write: Option<Level>,
}

// Buckets that Redis clients can select, by their policies.
const SAFE_WRITES: &str = "db1";
const SAFE_READS: &str = "db2";
const CHEAP: &str = "db3";
const AVAILABLE: &str = "db4";
const PLAIN: &str = "db5";

const NEITHER: Named = Named { read: None, write: None };

fn read_at(level: Level) -> Named {
    Named { read: Some(level), write: None }
}

fn write_at(level: Level) -> Named {
    Named { read: None, write: Some(level) }
}

impl Named {
    /// Each named level after its prefix.
    fn spelled(self, read: &str, write: &str) -> Vec<String> {
        let levels = [(read, self.read), (write, self.write)].into_iter();
        levels.filter_map(|(prefix, level)| Some(format!("{prefix}{}", level?))).collect()
    }
}

/// Increments a counter and changes a TTL on each front of the first node. Returns the name of each
/// attempt, and its error if it has failed.
fn attempts(cluster: &Cluster, bucket: &str, named: Named) -> Vec<(String, Option<String>)> {
    let mut all = Vec::new();
    let at = cluster.addrs[0];

    let client = cluster.client(0).with_error_type::<RequestError>();
    let [counter, value] = [b"n", b"v"].map(|name| Key::new(bucket, name).unwrap());
    block_on(client.put(&value, "v").level(Level::One).send()).unwrap();
    let counter = client.counter(&counter);
    let mut add = counter.add(1);
    let mut expire = client.expire(&value, Duration::from_secs(1_000));
    if let Some(level) = named.read {
        (add, expire) = (add.read_level(level), expire.read_level(level));
    }
    if let Some(level) = named.write {
        (add, expire) = (add.level(level), expire.level(level));
    }
    all.push(("add".to_owned(), block_on(add.send()).err().map(|it| it.to_string())));
    all.push(("expire".to_owned(), block_on(expire.send()).err().map(|it| it.to_string())));

    for words in [&["counter", "add", "n", "1"][..], &["expire", "v", "1h"]] {
        let mut command = ringdove_command();
        command.args(words).args(["-b", bucket, "--endpoint", &at.to_string()]);
        let ended = command.args(named.spelled("-r", "-w")).output().unwrap();
        let error = (!ended.status.success()).then(|| String::from_utf8(ended.stderr).unwrap());
        all.push((words.join(" "), error));
    }

    let query = named.spelled("r=", "w=").join("&");
    for (line, header, body) in [
        (
            format!("POST /v1/counter/{bucket}/n?{query}"),
            ("content-type", "application/json"),
            r#"{"op":"increment","by":1}"#,
        ),
        (format!("PUT /v1/ttl/{bucket}/v?{query}"), ("ringdove-ttl", "1h"), ""),
    ] {
        let answer = Http::to(at).ask(&line, &[header], body.as_bytes());
        all.push((line, (answer.status != 200).then(|| answer.text())));
    }

    let mut redis = Redis::to(at);
    redis.ask(&select(bucket));
    let chosen = redis.ask(&format!("RD.LEVEL{}", named.spelled(" READ ", " WRITE ").concat()));
    if [named.read, named.write].contains(&Some(Level::Quorum)) {
        assert!(chosen.text().contains("can only weaken"), "{chosen:?}");
        return all;
    }
    let commands: [&[&str]; 5] = [
        &["INCR n"],
        &["HSET h f v"],
        &["MULTI", "SADD s m", "EXEC"],
        &["EXPIRE v 1000"],
        &["DEL v"],
    ];
    for lines in commands {
        let reply = format!("{:?}", redis.pipeline(lines));
        all.push((lines.join(", "), reply.contains("Error").then_some(reply)));
    }
    all
}

#[track_caller]
fn assert_served(cluster: &Cluster, bucket: &str, named: Named) {
    for (what, error) in attempts(cluster, bucket, named) {
        assert_eq!(error, None, "{what} in {bucket} with {named:?}");
    }
}

#[track_caller]
fn assert_refused(cluster: &Cluster, bucket: &str, named: Named, problem: &str, advice: &str) {
    for (what, error) in attempts(cluster, bucket, named) {
        let error = error.unwrap_or_else(|| panic!("{what} in {bucket} is served with {named:?}"));
        assert!(error.contains(problem), "{what}: {error}");
        assert!(error.contains(&format!("{advice}, or wait")), "{what}: {error}");
        assert!(!error.contains("a read changes nothing"), "{what}: {error}");
    }
}

/// Three nodes with these policies, of which the first reaches `reachable`, including itself.
fn split_cluster(reachable: usize) -> Cluster {
    let cluster = Cluster::start(&[1, 1, 1]);
    cluster.set_policy(SAFE_WRITES, |it| (it.write_level, it.strict) = (Level::All, true));
    cluster.set_policy(SAFE_READS, |it| it.read_level = Level::All);
    cluster.set_policy(CHEAP, |it| (it.read_level, it.write_level) = (Level::One, Level::One));
    cluster.set_policy(AVAILABLE, |it| it.available = true);
    cluster.links.split(&[&cluster.addrs[..reachable], &cluster.addrs[reachable..]]);
    (0..reachable).for_each(|node| cluster.wait_for_up(node, reachable as u32));
    cluster
}

#[test]
fn a_named_level_does_not_weaken_the_other_level_of_a_policy() {
    let cluster = split_cluster(2);
    let (problem, advice) = ("write level all needs 3 replicas", "use a lower write level");
    assert_refused(&cluster, SAFE_WRITES, read_at(Level::Quorum), problem, advice);
    assert_refused(&cluster, SAFE_WRITES, read_at(Level::One), problem, advice);
    assert_served(&cluster, SAFE_WRITES, write_at(Level::Quorum));

    let (problem, advice) = ("read level all needs 3 replicas", "use a lower read level");
    assert_refused(&cluster, SAFE_READS, write_at(Level::One), problem, advice);
    assert_served(&cluster, SAFE_READS, read_at(Level::Quorum));

    let mut redis = Redis::to(cluster.addrs[0]);
    redis.pipeline(&[&select(SAFE_READS), "RD.LEVEL WRITE one"]);
    for line in ["GET v", "HGET h f", "SMEMBERS s"] {
        assert!(redis.ask(line).text().contains(problem), "{line}");
    }
}

#[test]
fn a_node_that_is_cut_off_serves_what_the_policy_or_the_advice_allows() {
    let cluster = split_cluster(1);
    assert_served(&cluster, CHEAP, read_at(Level::One));
    assert_served(&cluster, CHEAP, write_at(Level::One));
    assert_served(&cluster, AVAILABLE, read_at(Level::One));
    assert_served(&cluster, AVAILABLE, write_at(Level::One));

    let problem = "read level quorum needs 2 replicas";
    let both = "use a lower read level and a lower write level";
    assert_refused(&cluster, AVAILABLE, write_at(Level::Quorum), "level quorum needs", " level");
    assert_refused(&cluster, PLAIN, NEITHER, problem, both);
    assert_refused(&cluster, PLAIN, write_at(Level::One), problem, "use a lower read level");
    assert_served(&cluster, PLAIN, Named { read: Some(Level::One), write: Some(Level::One) });

    // An overwrite of a hash reads first, but its client has only a write level.
    let client = cluster.client(0).with_error_type::<RequestError>();
    let hash = Key::new(PLAIN, b"h").unwrap();
    let Err(RequestError::Refused(reason)) = block_on(client.put(&hash, "v").send()) else {
        panic!("the overwrite is not refused");
    };
    assert_eq!(reason.unmet_level(), Some(UnmetLevel::Write), "{reason}");
    block_on(client.put(&hash, "v").level(Level::One).send()).unwrap();
}

#[test]
fn a_read_level_leaves_writes_strict_where_fallbacks_exist() {
    let cluster = Cluster::start(&[1, 1, 1, 1]);
    cluster.set_policy("default", |it| (it.write_level, it.strict) = (Level::All, true));
    cluster.links.split(&[&cluster.addrs[..3], &cluster.addrs[3..]]);
    (0..3).for_each(|node| cluster.wait_for_up(node, 3));
    let mut redis = Redis::to(cluster.addrs[0]);
    redis.ask("RD.LEVEL READ one");
    let mut is_refused = |line: String| format!("{:?}", redis.ask(&line)).contains("NOREPLICAS");
    let outcomes = Vec::from_iter((0..40).map(|number| {
        [format!("SET k{number} 1"), format!("INCR k{number}")].map(&mut is_refused)
    }));
    assert!(outcomes.contains(&[true; 2]), "some keys have a replica that is cut off");
    assert!(outcomes.iter().all(|[set, incr]| set == incr), "{outcomes:?}");
}
