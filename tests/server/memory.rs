//! How a node divides its memory, and the memory for keys. That is a cache once the cluster has
//! switched protocols. Before that it is a limit: a node that reaches it reports that, and so do the
//! other nodes.

use ringdove::client::RequestError;
use ringdove::rt;
use ringdove::server::NodeConfig;
use ringdove_protocol::wire::{Answer, Level, Question};

use super::http::Http;
use super::redis::{Redis, Reply};
use super::{Cluster, eventually, key, put};

const CACHE_BYTES: u64 = 100_000;
const KEYS: usize = 2_000;

fn start_with_small_cache(cluster: &mut Cluster, node: usize) {
    let config = NodeConfig { key_memory: Some(CACHE_BYTES), ..cluster.config(node) };
    cluster.start_node_as(node, &config);
}

pub fn metric(cluster: &Cluster, node: usize, name: &str) -> u64 {
    let page = Http::to(cluster.addrs[node]).ask("GET /metrics", &[], b"").text();
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.and_then(|it| it.parse().ok()).unwrap_or_else(|| panic!("no {name} in {page}"))
}

/// Runs a command for each key, which must give `expected`.
fn for_each_key(redis: &mut Redis, command: &str, expected: impl Fn(usize) -> Option<Reply>) {
    for chunk in Vec::from_iter(0..KEYS).chunks(200) {
        let lines = Vec::from_iter(chunk.iter().map(|it| command.replace('#', &it.to_string())));
        let replies = redis.pipeline(&lines);
        assert_eq!(replies.iter().find(|it| matches!(it, Reply::Error(_))), None);
        for (number, reply) in chunk.iter().zip(replies) {
            assert!(
                expected(*number).is_none_or(|it| it == reply),
                "{command} {number}: {reply:?}"
            );
        }
    }
}

#[test]
#[ignore = "of the largest sizes"]
fn a_cluster_keeps_more_keys_than_its_caches_over_kills_stops_and_a_join() {
    let mut cluster = Cluster::start(&[1, 2, 1]);
    for node in 0..3 {
        cluster.nodes[node].take().unwrap().stop();
        start_with_small_cache(&mut cluster, node);
    }
    cluster.wait_until_whole();
    let mut redis = Redis::to(cluster.addrs[0]);
    for_each_key(&mut redis, "SET string:# # EX 9000", |_| None);
    cluster.nodes[1].take().unwrap().kill();
    for_each_key(&mut redis, "HSET hash:# a # b #", |_| None);
    start_with_small_cache(&mut cluster, 1);
    cluster.add_node(1);
    cluster.wait_for(0, |status| status.members == 4 && status.health == "healthy");
    cluster.nodes[0].take().unwrap().stop();
    start_with_small_cache(&mut cluster, 0);
    cluster.wait_until_whole();

    let mut redis = Redis::to(cluster.addrs[0]);
    let number = |number: usize| Some(Reply::bulk(&number.to_string()));
    for_each_key(&mut redis, "GET string:#", number);
    for_each_key(&mut redis, "HGET hash:# b", number);
    for (pattern, count) in [("*", 2 * KEYS), ("hash:*", KEYS), ("string:19?", 10)] {
        let listed = redis.ask(&format!("KEYS {pattern}"));
        assert_eq!(listed.items().len(), count, "{pattern}");
    }
    assert!(metric(&cluster, 0, "ringdove_key_cache_misses_total") > 0);
    assert_eq!(metric(&cluster, 0, "ringdove_index_rebuilds_total"), 0);
    eventually("the cache keeps to its size", || {
        let bytes = metric(&cluster, 0, "ringdove_key_memory_bytes");
        if bytes <= CACHE_BYTES { Ok(()) } else { Err(format!("{bytes} bytes")) }
    });
}

#[test]
fn more_values_expire_than_a_small_cache_has_room_to_list() {
    let mut cluster = Cluster::start(&[1]);
    cluster.nodes[0].take().unwrap().stop();
    start_with_small_cache(&mut cluster, 0);
    cluster.wait_until_whole();
    for_each_key(&mut Redis::to(cluster.addrs[0]), "SET # v PX 3000", |_| None);
    eventually("all are removed without a read", || match metric(&cluster, 0, "ringdove_keys") {
        0 => Ok(()),
        left => Err(format!("{left} keys are left")),
    });
}

#[test]
fn every_node_names_the_one_that_takes_no_new_keys() {
    let mut cluster = Cluster::start(&[1, 1]);
    cluster.restart_with_failing_index(1);
    let (first, second) = (cluster.client(0), cluster.client(1));
    for number in 0..2_000 {
        put(&first, &format!("k{number}"), "v", Level::One);
    }
    for (node, limit) in [(0, "all memory"), (1, "MiB of memory")] {
        cluster.wait_for(node, |status| {
            let named = |line: &String| {
                line.contains("n1 takes no new keys")
                    && line.contains(limit)
                    && line.contains("`key-memory`")
            };
            status.health == "degraded" && status.sentences.iter().any(named)
        });
    }
    let Ok(Answer::Doctor(found)) = rt::block_on(first.ask(Question::Doctor)) else {
        panic!("no answer")
    };
    assert!(
        found.iter().any(|one| one.code == "key-memory-full" && one.members == ["n1"]),
        "{found:?}"
    );
    let refused = rt::block_on(second.put(&key("another"), "v").level(Level::One).send());
    let Err(RequestError::Refused(failure)) = refused else { panic!("{refused:?}") };
    assert!(
        matches!(failure, ringdove::client::FailureReason::KeyMemoryFull { .. })
            && failure.remedy().contains("`key-memory`"),
        "{failure:?}"
    );
}

/// Starts a cluster's only node again, with `memory` bytes.
fn restart_with_memory(cluster: &mut Cluster, memory: u64) {
    cluster.nodes[0].take().unwrap().stop();
    cluster.common.memory = Some(memory);
    cluster.start_node(0);
    cluster.wait_until_whole();
}

#[test]
fn status_and_the_metrics_show_the_use_and_the_limit_of_each_part() {
    let mut cluster = Cluster::start(&[2]);
    restart_with_memory(&mut cluster, 256 << 20);
    for_each_key(&mut Redis::to(cluster.addrs[0]), "SET string:# #", |_| None);
    let client = cluster.client(0);
    let memory = eventually("the keys are measured", || {
        let memory = rt::block_on(client.placement()).unwrap().unwrap().node_memory.unwrap();
        let is_measured = memory.parts["key_cache"].used > 50 * KEYS as u64;
        is_measured.then(|| memory.clone()).ok_or(format!("{memory:?}"))
    });
    assert_eq!(memory.available, Some(256 << 20));
    assert_eq!(memory.parts.values().filter_map(|part| part.limit).sum::<u64>(), 256 << 20);
    assert!(memory.parts["log_tail"].used > 10 * KEYS as u64);

    let status = Http::to(cluster.addrs[0]).ask("GET /v1/status", &[], b"").json();
    for (name, part) in &memory.parts {
        let limit = metric(&cluster, 0, &format!("ringdove_memory_limit_bytes{{part=\"{name}\"}}"));
        assert_eq!(part.limit, Some(limit));
        assert_eq!(status["node_memory"]["parts"][name]["limit"], limit);
    }
}

#[test]
fn a_sorted_set_whose_order_does_not_fit_refuses_ranks_and_stays_usable() {
    let mut cluster = Cluster::start(&[2]);
    let mut redis = Redis::to(cluster.addrs[0]);
    let name = |number: usize| format!("{number:02000}");
    for number in 0..980 {
        assert_eq!(redis.ask(&format!("ZADD board {number} {}", name(number))), Reply::Number(1));
    }
    // The order of one set may take a quarter of this, which is enough for 975 such members.
    restart_with_memory(&mut cluster, 8 << 20);
    let mut redis = Redis::to(cluster.addrs[0]);
    let refusal = redis.ask("ZRANGE board 0 0");
    assert!(matches!(&refusal, Reply::Error(it) if it.contains("too large")), "{refusal:?}");
    assert_eq!(redis.ask(&format!("ZSCORE board {}", name(7))), Reply::bulk("7"));
    for number in 0..10 {
        assert_eq!(redis.ask(&format!("ZREM board {}", name(number))), Reply::Number(1));
    }
    assert_eq!(redis.ask("ZRANGE board 0 0").items(), [Reply::bulk(&name(10))]);
}
