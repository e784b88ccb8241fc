//! Pipelines of Redis clients: their order, their errors, and how much of them a node buffers.

use std::io::{Read, Write};
use std::net::Shutdown;

use ringdove::server::{Limits, NodeConfig};

use super::{Redis, Reply, encoded};
use crate::{Cluster, TIMEOUT};

const MIB: usize = 1 << 20;

/// Starts the first node again with changed settings.
pub fn restart_with(cluster: &mut Cluster, change: impl Fn(&mut NodeConfig)) {
    cluster.nodes[0].take().unwrap().stop();
    let mut config = cluster.config(0);
    change(&mut config);
    cluster.start_node_as(0, &config);
    cluster.wait_until_whole();
}

/// A client that fails, and does not hang, if the node stops reading. Its key `big` has 1 MiB.
fn with_big_value(cluster: &Cluster) -> (Redis, Vec<u8>) {
    let (mut redis, value) = (Redis::to(cluster.addrs[0]), vec![b'v'; MIB]);
    redis.0.get_ref().set_write_timeout(Some(TIMEOUT)).unwrap();
    redis.send(&[b"SET", b"big", &value]);
    assert_eq!(redis.reply().text(), "OK");
    (redis, value)
}

/// Sends these lines at once, and returns their replies.
fn pipelined(redis: &mut Redis, lines: &[&str]) -> Vec<Reply> {
    redis.send_raw((lines.join("\r\n") + "\r\n").as_bytes());
    lines.iter().map(|_| redis.reply()).collect()
}

fn mset(count: usize) -> String {
    (0..count).fold("MSET".to_owned(), |command, key| format!("{command} k{key} old"))
}

#[test]
fn later_commands_wait_for_one_of_many_keys_and_for_a_list() {
    let cluster = Cluster::shared();
    let mut redis = cluster.redis(cluster.addrs[0]);
    // The keys of the first are tracked one by one, and the second runs alone.
    for count in [100, 300] {
        let names: String = (0..count).map(|key| format!(" k{key}")).collect();
        let last = format!("k{}", count - 1);
        let (set, get) = (format!("SET {last} new"), format!("GET {last}"));
        let (mget, del) = (format!("MGET{names}"), format!("DEL{names}"));
        let lines =
            [&mset(count), &set, &mget, &del, "KEYS *", "SCAN 0 COUNT 1000", &set, &get, &del];
        let replies = pipelined(&mut redis, &lines);
        assert_eq!(replies[2].items()[count - 2..], [Reply::bulk("old"), Reply::bulk("new")]);
        assert_eq!(replies[3], Reply::Number(count as i64));
        assert_eq!((replies[4].items(), replies[5].items()[1].items()), (&[][..], &[][..]));
        assert_eq!(replies[7..], [Reply::bulk("new"), Reply::Number(1)]);
    }
}

#[test]
fn each_command_has_one_reply_after_a_series_of_writes_in_every_kind_of_bucket() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    for database in [0, 256, 512] {
        assert_eq!(redis.ask(&format!("SELECT {database}")).text(), "OK");
        let lines = ["SET a 1", "SET a 2", "SET a 3", "SET a 4", "INCR a", "GET a", "ECHO end"];
        let replies = pipelined(&mut redis, &lines);
        assert!(replies[..4].iter().all(|it| it.text() == "OK"), "{database}: {replies:?}");
        let expected = [Reply::Number(5), Reply::bulk("5"), Reply::bulk("end")];
        assert_eq!(replies[4..], expected, "{database}");
    }
}

#[test]
fn a_command_that_was_done_in_part_does_not_say_that_nothing_was_written() {
    let mut cluster = Cluster::start(&[1]);
    cluster.restart_with_failing_index(0);
    let mut redis = Redis::to(cluster.addrs[0]);
    let partly = redis.ask(&mset(2_000)).text();
    assert!(partly.starts_with("UNKNOWN") && partly.contains("key-memory"), "{partly}");
    assert!(!partly.contains("nothing was"), "{partly}");
    assert_eq!(redis.ask("GET k0"), Reply::bulk("old"));
    let refused = redis.ask("MSET one 1 other 2").text();
    assert!(refused.starts_with("OOM") && refused.contains("nothing was written"), "{refused}");
    assert_eq!(redis.ask("EXISTS one other"), Reply::Number(0));
}

#[test]
fn pipelines_on_both_sides_of_a_split_keep_their_order_and_tell_the_truth() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let (mut alone, mut majority) = (Redis::to(cluster.addrs[0]), Redis::to(cluster.addrs[1]));
    cluster.links.split(&[&cluster.addrs[..1], &cluster.addrs[1..]]);
    cluster.wait_for_up(0, 1);
    cluster.wait_for_up(1, 2);
    let lines = ["MSET a 1 b 1", "DEL a", "SET a 2", "SET a 3", "EXPIRE b 0", "MGET a b"];
    let expected = Reply::Array(vec![Reply::bulk("3"), Reply::Null]);
    assert_eq!(pipelined(&mut majority, &lines)[5], expected);
    for reply in pipelined(&mut alone, &lines) {
        assert!(reply.text().starts_with("NOREPLICAS"), "{reply:?}");
    }
    // The new levels hold for the commands after them, and only for those.
    let lines = ["SET c 1", "RD.LEVEL READ one WRITE one", "GET c", "SET c 2 GET", "GETDEL c"];
    let replies = pipelined(&mut alone, &lines);
    assert!(replies[0].text().starts_with("NOREPLICAS"), "{replies:?}");
    assert_eq!(replies[2..], [Reply::Null, Reply::Null, Reply::bulk("2")]);
    cluster.links.heal();
    cluster.wait_until_whole();
    // This node may not have the value of `a` yet, and then its overwrite takes two rounds.
    cluster.set_policy("default", |it| {
        (it.read_level, it.write_level) =
            (ringdove::client::Level::All, ringdove::client::Level::All)
    });
    let lines = ["RD.LEVEL READ default WRITE default", "SET a 4", "DEL a", "MGET a b c"];
    let replies = pipelined(&mut alone, &lines);
    assert_eq!(replies[3], Reply::Array(vec![Reply::Null; 3]));
}

#[test]
fn a_whole_pipeline_may_be_sent_before_any_reply_is_read() {
    let cluster = Cluster::start(&[1]);
    let (mut redis, value) = with_big_value(&cluster);
    // More replies than the node buffers, and then more commands than the sockets buffer.
    (0..100).for_each(|_| redis.send(&[b"GET", b"big"]));
    (0..30).for_each(|_| redis.send(&[b"ECHO", &value]));
    redis.send(&[b"DEL", b"big"]);
    redis.0.get_ref().shutdown(Shutdown::Write).unwrap();
    (0..130).for_each(|_| assert!(matches!(redis.reply(), Reply::Bulk(bytes) if bytes == value)));
    assert_eq!(redis.reply(), Reply::Number(1));
    assert!(redis.is_closed());
}

#[test]
fn clients_that_never_read_are_disconnected_at_the_memory_limit_of_all() {
    let limits = Limits { request_bytes: Some(48 * MIB as u64), ..Limits::default() };
    let mut cluster = Cluster::start(&[1]);
    restart_with(&mut cluster, |config| config.limits = limits);
    let (mut polite, value) = with_big_value(&cluster);
    let echo = encoded(&[&b"ECHO"[..], &value]);
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                let mut socket = with_big_value(&cluster).0.0.into_inner();
                let error = (0..200).find_map(|_| socket.write_all(&echo).err());
                let kind = error.expect("the node took more than its limit").kind();
                assert_ne!(kind, std::io::ErrorKind::WouldBlock, "the node hangs");
            });
        }
    });
    assert_eq!(polite.ask("STRLEN big"), Reply::Number(MIB as i64));
    assert_eq!(cluster.nodes[0].as_ref().unwrap().metrics().clients_refused, 3);
}

#[test]
fn clients_that_read_late_are_slowed_down_and_not_disconnected() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let value = with_big_value(&cluster).1;
    let limits = Limits { request_bytes: Some(64 * MIB as u64), ..Limits::default() };
    restart_with(&mut cluster, |config| config.limits = limits);
    let mut clients: Vec<_> = (0..6).map(|_| Redis::to(cluster.addrs[0])).collect();
    clients.iter_mut().for_each(|redis| redis.send_raw(&b"GET big\r\n".repeat(30)));
    for redis in &mut clients {
        (0..30)
            .for_each(|_| assert!(matches!(redis.reply(), Reply::Bulk(bytes) if bytes == value)));
    }
}

#[test]
fn a_client_that_goes_on_sending_after_its_last_command_gets_all_replies() {
    let cluster = Cluster::start(&[1]);
    let (mut redis, value) = with_big_value(&cluster);
    (0..12).for_each(|_| redis.send(&[b"GET", b"big"]));
    redis.send(&[b"QUIT"]);
    (0..30).for_each(|_| redis.send(&[b"ECHO", &value]));
    (0..12).for_each(|_| assert!(matches!(redis.reply(), Reply::Bulk(bytes) if bytes == value)));
    assert_eq!(redis.reply().text(), "OK");
    assert!(redis.is_closed());
}

#[test]
fn a_first_line_may_be_empty_or_inline() {
    let cluster = Cluster::start(&[1]);
    assert_eq!(Redis::to(cluster.addrs[0]).ask("MSET cart tea /cart tea").text(), "OK");
    for first in [
        "GET cart\r\n",
        "GET /cart\n",
        "\r\nGET cart\r\n",
        "\n\n\n\n\n*2\r\n$3\r\nGET\r\n$4\r\ncart\r\n",
        "*0\r\n*-1\r\nGET cart\r\n",
        "  \"GET\" 'cart'\r\n",
    ] {
        let mut redis = Redis::to(cluster.addrs[0]);
        first.bytes().for_each(|byte| redis.send_raw(&[byte]));
        assert_eq!(redis.reply(), Reply::bulk("tea"), "{first:?}");
    }
    let (mut http, mut answer) = (Redis::to(cluster.addrs[0]), String::new());
    http.send_raw(b"\r\nGET /v1/access HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
    http.0.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}
