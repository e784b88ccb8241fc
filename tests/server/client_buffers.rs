//! Clients that together need more than a node's client buffers wait for them, on every front.

use std::io::Write;
use std::sync::Barrier;
use std::time::Duration;

use ringdove_protocol::wire::{FailureCode, Level, Response};
use serde_json::{Value, json};

use super::hostile::{self, Raw};
use super::http::Http;
use super::redis::{Redis, Reply, encoded};
use super::{Cluster, eventually, key};

const MIB: usize = 1 << 20;
/// The client buffers of the nodes here.
const LIMIT: usize = 4 * MIB;
const CLIENTS: usize = 12;

/// A node with buffers of [`LIMIT`], whose key `big` has the returned value of 1 MiB.
fn small_node(shards: u16) -> (Cluster, String) {
    let cluster = Cluster::start_with(&[shards], |config| {
        config.limits.request_bytes = Some(LIMIT as u64 / u64::from(shards));
    });
    let value = "v".repeat(MIB);
    assert_eq!(Redis::to(cluster.addrs[0]).ask(&format!("SET big {value}")).text(), "OK");
    (cluster, value)
}

fn disconnected(cluster: &Cluster) -> u64 {
    cluster.nodes[0].as_ref().unwrap().metrics().clients_refused
}

/// The node's count of its client buffers.
fn used(cluster: &Cluster) -> usize {
    let name = "ringdove_memory_used_bytes{part=\"client_buffers\"}";
    super::memory::metric(cluster, 0, name) as usize
}

/// Runs the clients at the same time. None may be disconnected, and all must return their room.
fn burst(cluster: &Cluster, client: impl Fn(usize) + Sync) {
    let start = Barrier::new(CLIENTS);
    std::thread::scope(|scope| {
        for number in 0..CLIENTS {
            let (start, client) = (&start, &client);
            scope.spawn(move || {
                start.wait();
                client(number);
            });
        }
    });
    assert_eq!(disconnected(cluster), 0);
    eventually("all room is returned", || match used(cluster) {
        bytes if bytes < MIB / 4 => Ok(()),
        bytes => Err(format!("{bytes} bytes are in use")),
    });
}

#[test]
fn redis_uploads_wait_for_room_even_if_they_grow_in_steps() {
    let (cluster, value) = small_node(1);
    let part = &value[..MIB / 4];
    burst(&cluster, |number| {
        let mut redis = Redis::to(cluster.addrs[0]);
        assert_eq!(redis.ask(&format!("SET k{number} {part}{part} EX 900")).text(), "OK");
        assert_eq!(redis.ask(&format!("MSET a {part} b {part} c {part}")).text(), "OK");
        let set = format!("SET t{number} {part}");
        let replies = redis.pipeline(&["MULTI", &set, &set, &set, "EXEC"]);
        assert_eq!(replies[4].items(), vec![Reply::Simple("OK".to_owned()); 3]);
    });
}

#[test]
fn redis_replies_wait_for_room_and_keep_their_order() {
    for shards in [1, 2] {
        let (cluster, value) = small_node(shards);
        let medium = &value[..20_000];
        let mut redis = Redis::to(cluster.addrs[0]);
        redis.ask(&format!("SET medium {medium}"));
        (0..40).for_each(|field| _ = redis.ask(&format!("HSET h f{field} {medium}")));
        drop(redis);
        burst(&cluster, |_| {
            let mut redis = Redis::to(cluster.addrs[0]);
            let big = Reply::bulk(&value);
            let replies = redis.pipeline(&["GET big", "ECHO between", "MGET big none big"]);
            let values = Reply::Array(vec![big.clone(), Reply::Null, big.clone()]);
            assert!(replies == [big, Reply::bulk("between"), values]);
            assert_eq!(redis.ask("HGETALL h").items().len(), 80);
            assert!(redis.pipeline(&["GET medium"; 100]) == vec![Reply::bulk(medium); 100]);
        });
    }
}

#[test]
fn native_requests_and_replies_wait_for_room() {
    let (cluster, value) = small_node(1);
    let put = ringdove_protocol::wire::Request::Put(
        cluster.client(0).put(&key("other"), value[..MIB / 2].to_owned()).into_write(),
    );
    let put = hostile::encoded(1, put);
    burst(&cluster, |_| {
        let mut raw = Raw::connect(cluster.addrs[0]);
        raw.stream.write_all(&put).unwrap();
        assert!(matches!(raw.frame().unwrap().message, Response::PutReply(_)));
        let gets = [2, 3].map(|request| hostile::get_frame_at(request, "big", Level::Quorum));
        raw.stream.write_all(&gets.concat()).unwrap();
        for _ in gets {
            let Response::GetReply(reply) = raw.frame().unwrap().message else { panic!("refused") };
            assert!(reply.values[0].1.bytes == value);
        }
    });
}

#[test]
fn pipelines_of_medium_values_get_no_room_beyond_their_reservations() {
    let (cluster, value) = small_node(1);
    let mut clients = Vec::from_iter((0..100).map(|_| Redis::to(cluster.addrs[0])));
    std::thread::scope(|scope| {
        for (number, redis) in clients.iter_mut().enumerate() {
            let set = encoded(&["SET", &format!("k{number}"), &value[..100_000]]);
            scope.spawn(move || {
                redis.send_raw(&set.repeat(8));
                (0..8).for_each(|_| assert_eq!(redis.reply().text(), "OK"));
            });
        }
    });
    assert_eq!(disconnected(&cluster), 0);
}

#[test]
fn a_native_upload_that_gets_no_room_is_refused_before_it_times_out() {
    let (cluster, value) = small_node(1);
    let upload = encoded(&["SET", "slow", &value.repeat(3)]);
    let (head, rest) = upload.split_at(MIB / 8);
    let mut holder = Redis::to(cluster.addrs[0]);
    holder.send_raw(head);
    eventually("the whole length is reserved", || match used(&cluster) {
        bytes if bytes >= 3 * MIB => Ok(()),
        bytes => Err(format!("{bytes} bytes are in use")),
    });
    let put = ringdove_protocol::wire::Request::Put(
        cluster.client(0).put(&key("refused"), value.clone()).into_write(),
    );
    let frames = [
        hostile::encoded(1, put.clone()),
        hostile::encoded(2, put),
        hostile::get_frame_at(3, "refused", Level::Quorum),
    ];
    let mut raw = Raw::connect(cluster.addrs[0]);
    let mut sending = raw.stream.try_clone().unwrap();
    let replies = std::thread::scope(|scope| {
        scope.spawn(move || sending.write_all(&frames.concat()).unwrap());
        let reading = scope.spawn(|| [(); 3].map(|()| raw.frame().unwrap().message));
        // The holder makes progress, so it keeps its room.
        for part in rest.chunks(8 << 10).take_while(|_| !reading.is_finished()) {
            holder.send_raw(part);
            std::thread::sleep(Duration::from_millis(200));
        }
        reading.join().unwrap()
    });
    let [Response::Failure(first), Response::Failure(second), Response::GetReply(read)] = replies
    else {
        panic!("{replies:?}")
    };
    assert_eq!([first.code(), second.code()], [FailureCode::Overloaded; 2]);
    assert!(read.values.is_empty());
    assert_eq!(disconnected(&cluster), 0);
}

#[test]
fn http_bodies_and_batches_wait_for_room() {
    let (cluster, value) = small_node(1);
    let half = &value[..MIB / 2];
    burst(&cluster, |number| {
        let mut http = Http::to(cluster.addrs[0]);
        assert_eq!(http.ask(&format!("PUT /v1/kv/b/k{number}"), &[], half.as_bytes()).status, 200);
        assert!(http.ask("GET /v1/kv/default/big", &[], b"").text() == value);
        let key = format!("line{number}");
        let put = json!({"op": "put", "key": key, "value": half});
        let lines = format!("{put}\n{}\n", json!({"op": "get", "key": key}));
        let header = [("content-type", "application/x-ndjson")];
        let answer = http.ask("POST /v1/kv/b", &header, lines.as_bytes()).text();
        let last: Value = serde_json::from_str(answer.lines().last().unwrap()).unwrap();
        assert!(last["values"][0]["value"] == half, "{:.300}", answer);
    });
}

#[test]
fn publishers_wait_for_a_subscriber_that_reads() {
    let (cluster, value) = small_node(2);
    let mut subscriber = Redis::to(cluster.addrs[0]);
    subscriber.ask("SUBSCRIBE news");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            (0..2 * CLIENTS).for_each(|_| assert!(subscriber.reply().items()[2].text() == value));
        });
        burst(&cluster, |_| {
            let publish = format!("PUBLISH news {value}");
            let replies = Redis::to(cluster.addrs[0]).pipeline(&[&publish, &publish]);
            assert_eq!(replies, [Reply::Number(1), Reply::Number(1)]);
        });
    });
}

#[test]
fn a_paused_upload_loses_its_room_once_another_client_waits() {
    let value = "v".repeat(3 * MIB);
    let command = encoded(&["SET", "k", &value]);
    let head = format!("PUT /v1/kv/b/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}", 3 * MIB);
    let request = format!("{head}\r\n\r\n{value}");
    for upload in [&command[..], request.as_bytes()] {
        let (cluster, _) = small_node(1);
        let mut paused = Redis::to(cluster.addrs[0]);
        paused.send_raw(&upload[..MIB / 8]);
        eventually("the whole length is reserved", || match used(&cluster) {
            bytes if bytes >= value.len() => Ok(()),
            bytes => Err(format!("{bytes} bytes are in use")),
        });
        let mut other = Redis::to(cluster.addrs[0]);
        assert_eq!(other.ask(&format!("SET small {}", &value[..20_000])).text(), "OK");
        assert_eq!(disconnected(&cluster), 0, "a small request needs none of that room");
        assert_eq!(other.ask("GET big").text().len(), MIB);
        assert!(paused.is_closed());
        assert_eq!(disconnected(&cluster), 1);
    }
}

#[test]
fn a_command_that_can_never_fit_is_refused_with_the_reason() {
    let (cluster, value) = small_node(1);
    let mut redis = Redis::to(cluster.addrs[0]);
    let refusal = redis.ask(&format!("MSET{}", format!(" k {value}").repeat(5))).text();
    assert!(refusal.contains(&format!("at most {LIMIT} bytes of this node's memory")), "{refusal}");
    assert_eq!(Redis::to(cluster.addrs[0]).ask("EXISTS k"), Reply::Number(0));
}

#[test]
fn idle_connections_are_counted_and_limited_by_the_memory_of_the_node() {
    let cluster = Cluster::start_with(&[1], |config| {
        config.memory = Some(32 * MIB as u64);
    });
    let before = used(&cluster);
    let mut clients = Vec::new();
    let mut connect = || {
        let mut redis = Redis::to(cluster.addrs[0]);
        let reply = redis.ask("PING").text();
        clients.push(redis);
        reply
    };
    (0..200).for_each(|_| assert_eq!(connect(), "PONG"));
    assert!(used(&cluster) > before + 200 * 2_048);
    assert!((0..60).any(|_| connect() == "ERR max number of clients reached"));
}
