//! The cost of anti-entropy: idle traffic does not grow with the data, a small difference costs
//! little, and clients have priority.

use std::time::Duration;

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, Slot, Token};
use ringdove_protocol::testing::histories;
use ringdove_protocol::wire::{Basis, Frame, Level, Put, Request};

use super::cluster::{Cluster, Plan};

fn cluster(filled: u32) -> Cluster {
    // Sixteen for each member, as in a ring that was just founded.
    let mut plan =
        Plan { nodes: 2, replica_set: vec![1, 2], filled, partitions: 32, ..Plan::default() };
    plan.config.anti_entropy_interval = Duration::from_secs(1);
    Cluster::new(plan)
}

/// Lets time pass, and returns the bytes that anti-entropy sent in it.
fn bytes_in(cluster: &mut Cluster, time: Duration) -> u64 {
    let before = cluster.anti_entropy_bytes;
    cluster.wait(time);
    cluster.anti_entropy_bytes - before
}

fn put(cluster: &mut Cluster, node: u16, request: u64) {
    write(cluster, node, request, ("one more", "cake"), Level::One);
}

fn write(cluster: &mut Cluster, node: u16, request: u64, (key, value): (&str, &str), level: Level) {
    let key = Key::new("default", key.as_bytes()).expect("a key");
    let token = Token::of(&key);
    let put = Put {
        key,
        value: Some(value.to_owned().into()),
        basis: Basis::Overwrite,
        level,
        strict: false,
        operation: request.into(),
        again: false,
        writer: "ann".into(),
        timeout_ms: 1_000,
        forwarded: false,
    };
    let message = Request::from(put);
    cluster.client(node, Frame { slot: token.slot(), epoch: Epoch(1), request, token, message });
    cluster.settle();
}

#[test]
#[ignore = "of the largest sizes"]
fn one_key_among_a_million_costs_little_and_none_costs_the_same_as_for_a_thousand() {
    let minute = Duration::from_secs(60);
    let million = if histories::all() { 1_000_000 } else { 30_000 };
    let (mut few, mut many) = (cluster(1_000), cluster(million));
    let slot = Token::of(&Key::new("default", b"one more").expect("a key")).slot();
    let idle = bytes_in(&mut many, minute);
    assert_eq!(
        idle,
        bytes_in(&mut few, minute),
        "idle traffic does not know how much data there is"
    );
    let rounds =
        many.shard(1, slot).metrics().sync_rounds + many.shard(2, slot).metrics().sync_rounds;
    println!("idle: {} bytes a round", idle / rounds);
    assert!(idle / rounds < 64 << 10, "{} bytes a round", idle / rounds);

    many.cut.insert((1, 2));
    put(&mut many, 1, 1);
    many.cut.clear();
    let equal = |cluster: &Cluster| {
        cluster.shard(1, slot).store().clock(slot) == cluster.shard(2, slot).store().clock(slot)
    };
    assert!(!equal(&many));
    let cost = bytes_in(&mut many, minute);
    println!("one key different among a million: {} bytes", cost - idle);
    assert!(equal(&many));
    assert!(cost - idle < 50_000, "{} bytes for one key", cost - idle);
}

#[test]
fn writes_in_flight_cause_no_pulls() {
    let mut cluster = cluster(0);
    for request in 0..200 {
        // Each write is in flight for nearly a whole round, so that the clocks nearly always
        // differ.
        cluster.held_kind = Some("Store".to_owned());
        put(&mut cluster, 1, request);
        cluster.wait(Duration::from_millis(400));
        cluster.held_kind = None;
        cluster.settle();
    }
    let slot = Token::of(&Key::new("default", b"one more").expect("a key")).slot();
    let asks = cluster.shard(1, slot).metrics().asks + cluster.shard(2, slot).metrics().asks;
    assert!(cluster.shard(2, slot).metrics().sync_rounds > 20);
    assert_eq!(asks, 0, "nothing was lacking for a whole round");
}

#[test]
fn rounds_follow_each_other_until_all_slots_were_compared() {
    let mut plan = Plan { nodes: 2, replica_set: vec![1, 2], partitions: 32, ..Plan::default() };
    plan.config.anti_entropy_interval = Duration::from_secs(1);
    plan.config.clocks_max = 8;
    let mut cluster = Cluster::new(plan);
    cluster.cut.insert((1, 2));
    let keys = Vec::from_iter((0..100).map(|number| format!("k{number}")));
    for (request, key) in (0..).zip(&keys) {
        write(&mut cluster, 1, request, (key, "cake"), Level::One);
    }
    cluster.cut.clear();
    // At eight slots for every two rounds, and one round a second, this would take 25 seconds.
    (0..100).for_each(|_| {
        cluster.wait(Duration::from_millis(100));
        cluster.settle();
    });
    let has = |key: &&String| {
        let key = Key::new("default", key.as_bytes()).expect("a key");
        let slot = Token::of(&key).slot();
        cluster.shard(2, slot).store().entry(slot, &key).is_some()
    };
    assert_eq!(keys.iter().filter(has).count(), keys.len());
}

#[test]
fn a_node_that_is_far_behind_copies_all_that_differs_and_its_peer_copies_nothing() {
    let mut plan = Plan { nodes: 2, replica_set: vec![1, 2], partitions: 32, ..Plan::default() };
    plan.config.anti_entropy_interval = Duration::from_secs(1);
    plan.config.clocks_max = 8;
    let mut cluster = Cluster::new(plan);
    let write_all = |cluster: &mut Cluster, first: u64| {
        for number in 0..100 {
            write(cluster, 1, first + number, (&format!("k{number}"), "cake"), Level::One);
        }
    };
    write_all(&mut cluster, 1);
    cluster.stop(2);
    write_all(&mut cluster, 101);
    cluster.start(2);
    cluster.all_up();
    let shard = |cluster: &Cluster, node| cluster.shard(node, Slot::FIRST).metrics();
    for _ in 0..200 {
        cluster.wait(Duration::from_millis(10));
        cluster.settle();
        if shard(&cluster, 2).sync_rounds > 0 {
            break;
        }
    }
    let (ahead, behind) = (cluster.shard(1, Slot::FIRST), cluster.shard(2, Slot::FIRST));
    let differs = |slot: &Slot| ahead.store().clock(*slot) != behind.store().clock(*slot);
    assert_eq!(ahead.store().slots().filter(differs).count(), 0);
    assert_eq!((behind.metrics().sync_rounds, ahead.metrics().asks), (1, 0));
    assert!(behind.metrics().asks > 90, "{} asks", behind.metrics().asks);
}

/// How many of 600 missing keys a node copies in ten seconds, while writes of its own client take
/// this long.
fn pulled_beside_writes_of(wait: Duration) -> usize {
    let mut plan = Plan { nodes: 2, replica_set: vec![1, 2], partitions: 32, ..Plan::default() };
    plan.config.anti_entropy_interval = Duration::from_millis(200);
    (plan.config.copy_rate_min, plan.config.copy_rate_max) = (10_000, 400_000);
    let mut cluster = Cluster::new(plan);
    // This network takes no time, so without a limit the copy would end before the first write.
    std::sync::Arc::make_mut(&mut cluster.ring).copy_rate = Some(400_000);
    cluster.all_learn();
    let mut request = 0;
    let mut write_at_two = |cluster: &mut Cluster, wait: Duration| {
        request += 1;
        cluster.held_kind = Some("Stored".to_owned());
        write(cluster, 2, request, ("one more", "cake"), Level::All);
        cluster.wait(wait);
        assert!(cluster.reply(request).is_none(), "it waits for the other replica");
        cluster.held_kind = None;
        cluster.settle();
        assert!(cluster.reply(request).is_some());
        cluster.wait(Duration::from_millis(100) - wait);
    };
    let fast = Duration::from_millis(1);
    (0..50).for_each(|_| write_at_two(&mut cluster, fast));
    cluster.cut.insert((1, 2));
    let value = ".".repeat(10_000);
    let lacked = Vec::from_iter((0..600).map(|number| format!("k{number}")));
    for (number, key) in lacked.iter().enumerate() {
        write(&mut cluster, 1, 1_000 + number as u64, (key, &value), Level::One);
    }
    cluster.cut.clear();
    (0..100).for_each(|_| write_at_two(&mut cluster, wait));
    let has = |key: &&String| {
        let key = Key::new("default", key.as_bytes()).expect("a key");
        let slot = Token::of(&key).slot();
        cluster.shard(2, slot).store().entry(slot, &key).is_some()
    };
    lacked.iter().filter(has).count()
}

#[test]
fn pulls_slow_down_while_client_latency_is_high() {
    let free = pulled_beside_writes_of(Duration::from_millis(1));
    let noticed = pulled_beside_writes_of(Duration::from_millis(50));
    println!("{free} keys beside quick writes, {noticed} beside slow ones");
    assert!(free > 200, "{free} keys: it has room, and uses it");
    assert!(noticed * 4 < free, "{noticed} keys beside slow writes, {free} beside quick ones");
    assert!(noticed > 0, "it never stops");
}
