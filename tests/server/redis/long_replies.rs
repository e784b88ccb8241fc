//! Long replies and long series of requests on a single node, which answers each request at once.

use ringdove::server::SyncMode;

use super::limits::numbered;
use super::pipelines::restart_with;
use super::{Redis, Reply};
use crate::Cluster;

const MIB: usize = 1 << 20;

fn node_with_buffers_of(bytes: usize) -> Cluster {
    let mut cluster = Cluster::start(&[1]);
    restart_with(&mut cluster, |config| config.limits.request_bytes = Some(bytes as u64));
    cluster
}

#[test]
fn a_reply_below_the_buffer_limit_arrives_and_a_longer_one_is_not_built_to_its_end() {
    let cluster = node_with_buffers_of(8 * MIB);
    let mut redis = Redis::to(cluster.addrs[0]);
    let value = "v".repeat(MIB / 4);
    redis.pipeline(&[format!("SET k {value}"), format!("HSET h k {value}")]);
    for command in ["MGET", "HMGET h"] {
        let reply = redis.ask(&format!("{command}{}", " k".repeat(28)));
        assert!(reply.items() == vec![Reply::bulk(&value); 28], "{command}");
    }
    let keys = " k".repeat(60);
    for reads in [format!("MGET{keys}\n"), format!("HMGET h{keys}\n"), "COMMAND\n".repeat(1_000)] {
        let mut greedy = Redis::to(cluster.addrs[0]);
        greedy.pipeline(&Vec::from_iter(format!("MULTI\n{reads}SET end 1").lines()));
        greedy.send(&[b"EXEC"]);
        assert!(greedy.is_closed());
        assert_eq!(redis.ask("GET end"), Reply::Null);
    }
}

#[test]
fn what_a_command_reads_and_does_not_keep_is_not_counted() {
    let cluster = node_with_buffers_of(4 * MIB);
    let mut redis = Redis::to(cluster.addrs[0]);
    let padding = "m".repeat(1_000);
    for page in 0..10 {
        redis.ask(&format!("SADD s{}", numbered(&format!("{padding}{page}-#"), 0..500)));
        redis.ask(&format!("SET k{page} {}", "v".repeat(MIB)));
    }
    assert_eq!(redis.ask("SDIFF s s").items(), []);
    redis.ask("MULTI");
    redis.pipeline(&Vec::from_iter((0..10).map(|key| format!("STRLEN k{key}"))));
    assert_eq!(redis.ask("EXEC").items(), vec![Reply::Number(MIB as i64); 10]);
}

#[test]
fn another_client_is_served_between_the_pages_of_a_reply() {
    let cluster = Cluster::start(&[1]);
    let mut reader = Redis::to(cluster.addrs[0]);
    let mut writer = Redis::to(cluster.addrs[0]);
    writer.ask("HSET h f 0");
    crate::eventually("a write falls between two pages", || {
        let reply = std::thread::scope(|scope| {
            let reading = scope.spawn(|| reader.ask(&format!("HMGET h{}", " f".repeat(30_000))));
            while !reading.is_finished() {
                writer.ask("HINCRBY h f 1");
            }
            reading.join().unwrap()
        });
        let has_changed = reply.items().first() != reply.items().last();
        has_changed.then_some(()).ok_or_else(|| "all pages have the same value".to_owned())
    });
}

#[test]
fn dependent_writes_need_no_timer_in_modes_that_do_not_wait_for_fsync() {
    let mut cluster = Cluster::start(&[1]);
    for mode in [SyncMode::Os, SyncMode::Interval(crate::TIMEOUT)] {
        restart_with(&mut cluster, |config| config.sync = mode);
        let mut redis = Redis::to(cluster.addrs[0]);
        redis.ask("MULTI");
        redis.pipeline(&Vec::from_iter((0..1_000).map(|key| format!("SET k{key} v"))));
        // With one write for each timer, the client would give up long before the end.
        assert_eq!(redis.ask("EXEC").items(), vec![Reply::Simple("OK".to_owned()); 1_000]);
    }
}

#[test]
fn a_command_with_several_pages_of_keys_has_one_reply() {
    let cluster = Cluster::start(&[2]);
    let mut redis = Redis::to(cluster.addrs[0]);
    let pairs = numbered("k# #", 0..2_100);
    let invalid = redis.ask(&format!("MSET{pairs} {} v", "k".repeat(5_000)));
    assert!(invalid.text().starts_with("ERR"), "{invalid:?}");
    assert_eq!(redis.ask("GET k0"), Reply::Null);
    assert_eq!(redis.ask(&format!("MSET k7 first{pairs}")).text(), "OK");
    let keys = numbered("k#", 0..2_101);
    let values = (0..2_100).map(|it| Reply::bulk(&it.to_string())).chain([Reply::Null]);
    assert_eq!(redis.ask(&format!("MGET{keys}")).items(), Vec::from_iter(values));
    assert_eq!(redis.ask(&format!("EXISTS{keys} k0")), Reply::Number(2_101));
    assert_eq!(redis.ask(&format!("DEL{keys} k0")), Reply::Number(2_100));
}

#[test]
fn a_write_in_a_transaction_follows_all_pages_of_a_lookup() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    redis.ask("SADD s m");
    let lookup = format!("SMISMEMBER s{}", " m".repeat(60_000));
    let replies = redis.pipeline(&["MULTI", &lookup, "SREM s m", "EXEC"]);
    let found = Reply::Array(vec![Reply::Number(1); 60_000]);
    assert!(replies[3].items() == [found, Reply::Number(1)]);
}

#[test]
fn a_large_message_counts_once_for_all_subscribers_and_only_until_it_is_sent() {
    let cluster = node_with_buffers_of(4 * MIB);
    let mut subscribers = Vec::from_iter((0..8).map(|_| Redis::to(cluster.addrs[0])));
    for (number, subscriber) in subscribers.iter_mut().enumerate() {
        subscriber.ask(if number < 4 { "HELLO 2" } else { "HELLO 3" });
        subscriber.ask(if number % 2 == 0 { "SUBSCRIBE news" } else { "PSUBSCRIBE n*" });
    }
    let mut publisher = Redis::to(cluster.addrs[0]);
    let message = "x".repeat(MIB);
    let publish = format!("PUBLISH news {message}");
    for _ in 0..6 {
        assert_eq!(publisher.ask(&publish), Reply::Number(8));
        for subscriber in &mut subscribers {
            assert!(subscriber.reply().items().ends_with(&["news", &message].map(Reply::bulk)));
        }
    }
    let are_disconnected = (0..30).any(|_| publisher.ask(&publish) == Reply::Number(0));
    assert!(are_disconnected, "unread messages count toward the limit");
}
