//! Many large values at once: more than the lanes between the members can buffer.

use std::sync::Barrier;
use std::time::Duration;

use ringdove::client::Client;
use ringdove::rt;
use ringdove_protocol::wire::{Answer, Level, Question, Status};

use super::memory::metric;
use super::redis::{Redis, Reply, encoded};
use super::{Cluster, eventually, key};

const MIB: usize = 1 << 20;
const LANE_MEMORY: &str = "ringdove_memory_used_bytes{part=\"lanes\"}";
const LANE_LIMIT: &str = "ringdove_memory_limit_bytes{part=\"lanes\"}";

/// Starts nodes that divide this much memory. With `request_bytes`, clients may upload more at once
/// than such a node would let them.
fn start_with_memory(shards: &[u16], memory: usize, request_bytes: Option<usize>) -> Cluster {
    Cluster::start_with(shards, |config| {
        config.memory = Some(memory as u64);
        config.limits.request_bytes = request_bytes.map(|bytes| bytes as u64);
    })
}

fn lanes_lost(cluster: &Cluster) -> Vec<u64> {
    cluster.nodes.iter().flatten().map(|node| node.metrics().lanes_lost).collect()
}

/// Sends a command from each of `count` clients, which are spread over `nodes`. All uploads end at
/// the same moment. Returns the replies.
fn burst(
    cluster: &Cluster,
    nodes: &[usize],
    count: usize,
    command: impl Fn(usize) -> Vec<Vec<u8>> + Sync,
) -> Vec<Reply> {
    let barrier = Barrier::new(count);
    let run = |number: usize, addr| {
        let mut redis = Redis::to(addr);
        let bytes = encoded(&command(number));
        let (most, end) = bytes.split_at(bytes.len() - 1);
        redis.send_raw(most);
        barrier.wait();
        redis.send_raw(end);
        redis.reply()
    };
    std::thread::scope(|scope| {
        let clients = Vec::from_iter((0..count).map(|number| {
            let addr = cluster.addrs[nodes[number % nodes.len()]];
            scope.spawn(move || run(number, addr))
        }));
        clients.into_iter().map(|client| client.join().unwrap()).collect()
    })
}

fn value(number: usize, bytes: usize) -> Vec<u8> {
    vec![number as u8; bytes]
}

fn set(number: usize, bytes: usize) -> Vec<Vec<u8>> {
    vec![b"SET".to_vec(), format!("key-{number}").into_bytes(), value(number, bytes)]
}

#[test]
fn a_burst_of_writes_and_reads_at_all_nodes_only_waits() {
    const COUNT: usize = 24;
    // The lanes have 6 MiB. With four members, each node forwards some of the keys.
    let cluster = start_with_memory(&[1, 2, 1, 4], 32 * MIB, Some(64 * MIB));
    let before = lanes_lost(&cluster);
    let written = burst(&cluster, &[0, 1, 2, 3], COUNT, |number| set(number, MIB));
    assert_eq!(written, vec![Reply::Simple("OK".to_owned()); COUNT]);
    let get = |number| vec![b"GET".to_vec(), format!("key-{number}").into_bytes()];
    for (number, reply) in burst(&cluster, &[3, 2, 1, 0], COUNT, get).into_iter().enumerate() {
        match reply {
            Reply::Bulk(bytes) => assert!(bytes == value(number, MIB), "key {number}"),
            other => panic!("key {number}: {other:?}"),
        }
    }
    assert_eq!(lanes_lost(&cluster), before);
}

#[test]
#[ignore = "of the largest sizes"]
fn fifty_writes_of_4_mb_at_one_node_all_succeed() {
    let cluster = start_with_memory(&[1, 1, 1], 256 * MIB, Some(512 * MIB));
    let before = lanes_lost(&cluster);
    let written = burst(&cluster, &[0], 50, |number| set(number, 4_000_000));
    assert_eq!(written, vec![Reply::Simple("OK".to_owned()); 50]);
    assert_eq!(lanes_lost(&cluster), before);
}

/// Lets many clients of one node store two large values each, and then take them back all at once. Nobody
/// reads for a while, so the replies would take several times the node's client buffers and its sockets.
/// In the commands, `#` stands for the key.
fn take_values_without_reading(bucket: &str, store: &str, take: &[&str]) {
    const COUNT: usize = 40;
    const BYTES: usize = 7 * MIB / 2;
    // With five nodes, the first is no replica of some keys.
    let cluster = start_with_memory(&[1; 5], 256 * MIB, None);
    let words = |line: &str, number: usize| {
        Vec::from_iter(line.replace('#', &format!("key-{number}")).split(' ').map(Vec::from))
    };
    let mut clients = Vec::from_iter((0..COUNT).map(|client| {
        let mut redis = Redis::to(cluster.addrs[0]);
        redis.send_raw(&encoded(&words(&crate::tools::cluster::select(bucket), client)));
        assert_eq!(redis.reply(), Reply::Simple("OK".into()));
        for number in [client, client + COUNT] {
            redis.send_raw(&encoded(&[words(store, number), vec![value(number, BYTES)]].concat()));
            let reply = redis.reply();
            assert!(matches!(reply, Reply::Simple(_) | Reply::Number(1)), "{reply:?}");
        }
        redis
    }));
    for number in 0..2 * COUNT {
        let redis = &mut clients[number % COUNT];
        take.iter().for_each(|line| redis.send_raw(&encoded(&words(line, number))));
    }
    std::thread::scope(|scope| {
        for (client, mut redis) in clients.into_iter().enumerate() {
            scope.spawn(move || {
                // A longer pause would count as a stall.
                std::thread::sleep(Duration::from_millis(1_500));
                for number in [client, client + COUNT] {
                    let mut reply = take.iter().map(|_| redis.reply()).reduce(|_, it| it).unwrap();
                    while let Reply::Array(parts) = reply {
                        reply = parts.into_iter().next().unwrap();
                    }
                    assert!(reply == Reply::Bulk(value(number, BYTES)), "key {number}");
                }
                redis.send_raw(&encoded(&words("EXISTS #", client)));
                assert_eq!(redis.reply(), Reply::Number(0));
            });
        }
    });
}

#[test]
#[ignore = "of the largest sizes"]
fn writes_with_large_replies_wait_while_earlier_replies_are_unread() {
    take_values_without_reading("default", "SET #", &["GETDEL #"]);
    take_values_without_reading("default", "HSET # f", &["MULTI", "HVALS #", "DEL #", "EXEC"]);
}

#[test]
#[ignore = "of the largest sizes"]
fn pops_of_large_elements_wait_while_earlier_replies_are_unread() {
    take_values_without_reading("serial:db256", "RPUSH #", &["LPOP #"]);
    take_values_without_reading("tagged:db512", "RPUSH #", &["MULTI", "LPOP #", "INCR n#", "EXEC"]);
}

#[test]
#[ignore = "of the largest sizes"]
fn a_pop_that_waits_for_room_takes_nothing_once_its_client_has_gone() {
    let cluster = start_with_memory(&[1], 256 * MIB, None);
    let in_queue = || {
        let mut redis = Redis::to(cluster.addrs[0]);
        redis.send_raw(&encoded(&["SELECT", "256"].map(Vec::from)));
        assert_eq!(redis.reply(), Reply::Simple("OK".into()));
        redis
    };
    let mut producer = in_queue();
    producer.send_raw(&encoded(&[b"RPUSH".to_vec(), b"jobs".to_vec(), value(0, 3 * MIB)]));
    assert_eq!(producer.reply(), Reply::Number(1));
    let mut writer = Redis::to(cluster.addrs[0]);
    writer.send_raw(&encoded(&set(0, 8 * MIB)));
    writer.reply();
    // These never read, so they hold all room until the node disconnects them.
    let holders = Vec::from_iter((0..12).map(|_| {
        let mut redis = Redis::to(cluster.addrs[0]);
        redis.send_raw(&encoded(&["GET", "key-0"].map(Vec::from)));
        redis
    }));
    let buffers = || metric(&cluster, 0, "ringdove_memory_used_bytes{part=\"client_buffers\"}");
    eventually("the buffers are full", || {
        (buffers() >= 24 * MIB as u64).then_some(()).ok_or(String::new())
    });
    let mut consumer = in_queue();
    consumer.send_raw(&[encoded(&["BLPOP", "jobs", "0"]), encoded(&["SET", "done", "1"])].concat());
    drop(consumer);
    // The node has seen that close when it answers a later request.
    producer.send_raw(&encoded(&["LLEN", "jobs"].map(Vec::from)));
    assert_eq!(producer.reply(), Reply::Number(1));
    drop(holders);
    producer.send_raw(&encoded(&["LPOP", "jobs"].map(Vec::from)));
    assert!(producer.reply() == Reply::Bulk(value(0, 3 * MIB)), "the element is lost");
    assert_eq!(producer.ask("EXISTS done"), Reply::Number(0));
}

#[test]
fn the_largest_value_gets_through_small_nodes_with_many_shards() {
    let cluster = start_with_memory(&[16, 1], 256 * MIB, None);
    // At the first node, a shard's share of the memory for requests is 2 MiB. It gets a copy of each
    // value, and coordinates some of the writes.
    let mut redis = Redis::to(cluster.addrs[1]);
    for number in 0..4 {
        redis.send_raw(&encoded(&set(number, 8 * MIB)));
        assert_eq!(redis.reply(), Reply::Simple("OK".to_owned()));
    }
}

#[test]
fn a_slow_replica_misses_writes_instead_of_filling_memory_and_catches_up() {
    const COUNT: usize = 40;
    let cluster = start_with_memory(&[1, 1, 1], 64 * MIB, None);
    let before = lanes_lost(&cluster);
    let limit = metric(&cluster, 0, LANE_LIMIT);
    cluster.links.set_delay(cluster.addrs[2], Some(Duration::from_millis(300)));
    let client = cluster.client(0);
    let names = Vec::from_iter((0..COUNT).map(|number| format!("key-{number}")));
    for (number, name) in names.iter().enumerate() {
        let put = client.put(&key(name), value(number, MIB)).blind().level(Level::Quorum);
        rt::block_on(put.send()).unwrap();
        let used = metric(&cluster, 0, LANE_MEMORY);
        assert!(used <= limit, "the lanes take {used} of {limit} bytes");
    }
    cluster.links.set_delay(cluster.addrs[2], None);
    for name in &names {
        eventually("the slow replica has the value", || match copies(&client, name)? {
            3 => Ok(()),
            copies => Err(format!("{name} has {copies} copies")),
        });
    }
    assert_eq!(lanes_lost(&cluster), before);
}

/// The number of values. Each has nearly the maximum size, and its own slot.
const VALUES: usize = 16;
const VALUE_BYTES: usize = 7 << 20;

/// How many disks hold a key's value.
fn copies(client: &Client, name: &str) -> Result<usize, String> {
    let question =
        Question::Explain { bucket: "default".to_owned(), key: name.as_bytes().to_vec() };
    match rt::block_on(client.ask(question)).map_err(|error| error.to_string())? {
        Answer::Explain(told) => {
            Ok(told.replicas.iter().filter(|replica| replica.values.len() == 1).count())
        }
        other => Err(format!("{other:?}")),
    }
}

#[test]
#[ignore = "of the largest sizes"]
fn a_returning_node_copies_many_large_values_without_breaking_its_lanes() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    cluster.nodes[2].take().unwrap().kill();
    (0..2).for_each(|node| cluster.wait_for_up(node, 2));
    let client = cluster.client(0);
    let names: Vec<String> = (0..VALUES).map(|number| format!("large-{number}")).collect();
    for name in &names {
        let value = name.repeat(VALUE_BYTES / name.len());
        let put = client.put(&key(name), value).level(Level::Quorum);
        rt::block_on(put.send()).unwrap();
    }
    let before = lanes_lost(&cluster);

    cluster.start_node(2);
    let catches_up = |status: &Status| {
        status.sentences.iter().any(|told| told.starts_with("n2 is catching up on writes"))
    };
    cluster.wait_for(0, catches_up);
    eventually("all values are on all disks", || {
        let missing = names.iter().find(|name| copies(&client, name) != Ok(3));
        missing.map_or(Ok(()), |name| Err(format!("{name}: {:?} copies", copies(&client, name))))
    });
    assert_eq!(lanes_lost(&cluster)[..2], before, "lanes broke");
    cluster.wait_for(0, |status| !catches_up(status));
}
