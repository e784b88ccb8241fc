//! Publish and subscribe across real nodes.

use std::io::{BufRead, Read};
use std::net::SocketAddr;

use super::{Redis, Reply, encoded};
use crate::{Cluster, eventually};

fn subscriber(at: SocketAddr, command: &str) -> Redis {
    let mut redis = Redis::to(at);
    assert_eq!(redis.ask(command).items()[2], Reply::Number(1));
    redis
}

/// The parts of the next message, with spaces between them.
fn next(redis: &mut Redis) -> String {
    Vec::from_iter(redis.reply().items().iter().map(Reply::text)).join(" ")
}

/// Whether a message has arrived before the reply to a `PING`.
fn has_got_any(redis: &mut Redis) -> bool {
    redis.send(&[b"PING"]);
    (0..).find(|_| next(redis) == "pong ") != Some(0)
}

/// Publishes on `news` until a subscriber gets a message.
fn wait_until_reached(publisher: &mut Redis, subscriber: &mut Redis) {
    eventually("a message arrives", || {
        assert!(matches!(publisher.ask("PUBLISH news x"), Reply::Number(_)));
        has_got_any(subscriber).then_some(()).ok_or("none yet".to_owned())
    });
}

#[test]
fn every_shard_of_every_node_gets_each_publishers_messages_once_and_in_order() {
    const MESSAGES: usize = 300;
    let cluster = Cluster::start(&[1, 2, 4]);
    // Consecutive clients of a node are served by different shards.
    let places = [0, 1, 1, 2, 2, 2, 2].map(|node| cluster.addrs[node]);
    let mut subscribers = places.map(|at| subscriber(at, "SUBSCRIBE news"));
    std::thread::scope(|scope| {
        for (number, at) in places.into_iter().enumerate() {
            let (mut redis, local) = (Redis::to(at), places.iter().filter(|it| **it == at).count());
            scope.spawn(move || {
                let all =
                    Vec::from_iter((0..MESSAGES).map(|n| format!("PUBLISH news {number}:{n}")));
                assert_eq!(redis.pipeline(&all), vec![Reply::Number(local as i64); MESSAGES]);
            });
        }
    });
    for subscriber in &mut subscribers {
        let mut counts = places.map(|_| 0);
        for _ in 0..places.len() * MESSAGES {
            let message = next(subscriber);
            let (from, n) = message.strip_prefix("message news ").unwrap().split_once(':').unwrap();
            let count = &mut counts[from.parse::<usize>().unwrap()];
            assert_eq!(n, count.to_string());
            *count += 1;
        }
        assert!(!has_got_any(subscriber));
    }
}

#[test]
fn patterns_databases_and_resp3_work_as_in_redis() {
    let cluster = Cluster::start(&[2]);
    let [mut publisher, mut both] = [(); 2].map(|()| Redis::to(cluster.addrs[0]));
    both.pipeline(&["HELLO 3", "SELECT 3", "SUBSCRIBE news", "PSUBSCRIBE n*"]);
    assert_eq!(publisher.ask("PUBLISH news a"), Reply::Number(2));
    assert_eq!(both.0.fill_buf().unwrap()[0], b'>');
    assert_eq!([next(&mut both), next(&mut both)], ["message news a", "pmessage n* news a"]);
    assert_eq!(both.ask("PUBLISH notes b"), Reply::Number(1));
    assert_eq!(next(&mut both), "pmessage n* notes b");
    assert_eq!(both.ask("GET k"), Reply::Null);

    both.ask("PUNSUBSCRIBE");
    assert_eq!(publisher.ask("PUBLISH notes c"), Reply::Number(0));
    both.ask("RESET");
    assert_eq!(publisher.ask("PUBLISH news d"), Reply::Number(0));
    assert_eq!(both.ask("PING").text(), "PONG");

    drop(subscriber(cluster.addrs[0], "SUBSCRIBE news"));
    eventually("a closed subscriber is forgotten", || match publisher.ask("PUBLISH news e") {
        Reply::Number(0) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

#[test]
fn a_subscriber_reads_the_writes_of_the_publishers_pipeline_or_transaction() {
    let cluster = Cluster::start(&[2, 1, 2]);
    let [mut publisher, mut reader] = [0, 1].map(|node| Redis::to(cluster.addrs[node]));
    let mut waiting = subscriber(cluster.addrs[2], "SUBSCRIBE done");
    let forms: [&[&str]; 4] = [
        &["SETEX k# 100 v", "PUBLISH done k#"],
        &["MULTI", "SETEX k# 100 v", "PUBLISH done k#", "EXEC"],
        &["WATCH k#", "MULTI", "SETEX k# 100 v", "PUBLISH done k#", "EXEC"],
        &["MULTI", "PUBLISH done k#", "SET other v", "SETEX k# 100 v", "EXEC"],
    ];
    for (number, form) in forms.iter().cycle().take(30).enumerate() {
        let lines = form.join("\r\n").replace('#', &number.to_string()) + "\r\n";
        publisher.send_raw(lines.as_bytes());
        assert_eq!(next(&mut waiting), format!("message done k{number}"));
        assert_eq!(reader.ask(&format!("GET k{number}")), Reply::bulk("v"));
        assert!(form.iter().all(|_| !matches!(publisher.reply(), Reply::Error(_))));
    }
}

#[test]
fn messages_flow_on_each_side_of_a_split_and_past_a_dead_node() {
    let mut cluster = Cluster::start(&[2, 2, 2]);
    let [a, b, c] = [0, 1, 2].map(|node| cluster.addrs[node]);
    let [mut at_a, mut at_c] = [a, c].map(|at| subscriber(at, "SUBSCRIBE news"));
    let [mut from_a, mut from_b] = [a, b].map(Redis::to);
    cluster.links.split(&[&[a], &[b, c]]);
    cluster.wait_for_up(0, 1);
    for commands in [["PUBLISH news no", "SET k v"], ["SET k v", "PUBLISH news no"]] {
        let replies = from_a.pipeline(&["MULTI", commands[0], commands[1], "EXEC"]);
        assert!(replies[3].text().starts_with("NOREPLICAS"), "{replies:?}");
    }
    assert_eq!(from_a.ask("PUBLISH news alone"), Reply::Number(1));
    assert_eq!(next(&mut at_a), "message news alone", "a refused transaction publishes nothing");
    wait_until_reached(&mut from_b, &mut at_c);
    assert!(!has_got_any(&mut at_a));

    cluster.links.heal();
    wait_until_reached(&mut from_b, &mut at_a);
    cluster.nodes[1].take().unwrap().kill();
    wait_until_reached(&mut from_a, &mut subscriber(c, "SUBSCRIBE news"));
}

#[test]
fn a_subscriber_that_does_not_read_is_disconnected_and_others_go_on() {
    let cluster = Cluster::start(&[1]);
    let [mut slow, mut fast] = [(); 2].map(|()| subscriber(cluster.addrs[0], "SUBSCRIBE news"));
    let (mut publisher, message) = (Redis::to(cluster.addrs[0]), vec![b'x'; 1 << 20]);
    let is_dropped = |_: &usize| {
        publisher.send(&[b"PUBLISH", b"news", &message]);
        assert!(fast.reply().items()[2] == Reply::Bulk(message.clone()));
        publisher.reply() == Reply::Number(1)
    };
    let sent = (0..100).find(is_dropped).expect("the slow subscriber is disconnected");
    assert!(sent >= 32, "after {sent} MiB");
    assert!(slow.0.read_to_end(&mut Vec::new()).unwrap() < sent << 20);
}

#[test]
fn sentinels_events_and_oversized_messages_are_refused() {
    let cluster = Cluster::start(&[1, 1]);
    let mut events = subscriber(cluster.addrs[1], "PSUBSCRIBE *");
    let mut redis = Redis::to(cluster.addrs[0]);
    for channel in ["+switch-master", "-sdown", "failover-end", "__sentinel__:hello"] {
        let reply = redis.ask(&format!("PUBLISH {channel} forged")).text();
        assert!(reply.starts_with("ERR this channel is reserved"), "{reply}");
    }
    let (name, message) = (vec![b'+'; 1025], vec![b'x'; (8 << 20) + 1]);
    for command in [&[&b"PUBLISH"[..], &name, b"x"][..], &[b"SUBSCRIBE", &name]] {
        redis.send_raw(&encoded(command));
        assert!(redis.reply().text().contains("at most 1024 bytes"));
    }
    redis.send(&[b"PUBLISH", &name[1..], &message[1..]]);
    assert_eq!(redis.reply(), Reply::Number(0));
    // The node may still announce its primaries after the start.
    let mut got = std::iter::repeat_with(|| events.reply().items().to_vec());
    let largest = got.find(|parts| !parts[3].text().contains("127.0.0.1")).unwrap();
    assert!(largest[2..] == [Reply::Bulk(name[1..].into()), Reply::Bulk(message[1..].into())]);
    redis.send(&[b"PUBLISH", b"news", &message]);
    assert!(redis.reply().text().starts_with("ERR "));
}

#[test]
#[ignore = "takes 45 s, which the kernel measures"]
fn a_subscriber_that_pauses_its_reading_loses_no_message() {
    let cluster = Cluster::start(&[1]);
    let mut paused = subscriber(cluster.addrs[0], "SUBSCRIBE news");
    let text = "x".repeat(1_000);
    Redis::to(cluster.addrs[0]).pipeline(&vec![format!("PUBLISH news {text}"); 2_000]);
    std::thread::sleep(std::time::Duration::from_secs(45));
    for _ in 0..2_000 {
        assert_eq!(next(&mut paused), format!("message news {text}"));
    }
}
