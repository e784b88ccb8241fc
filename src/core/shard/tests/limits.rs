//! Limits, and tests that scripts cannot express well.

mod extremes;
mod memory;
mod scripts;

use std::time::Duration;

use ringdove_protocol::key::{Key, VALUE_BYTES_MAX};
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::wire::{
    Basis, FailureCode, Frame, Level, Put, Question, Request, Response, Ttl, Write,
};

use super::cluster::{Cluster, Plan, keep_history};
use crate::shard::{Effect, Event, Now, Origin, Shard, ShardConfig};
use crate::storage::{MemoryDisk, Options, Store};

fn put(key: &str, bytes: usize) -> Put {
    Put {
        key: Key::new("default", key.as_bytes()).expect("a key"),
        value: Some(vec![b'.'; bytes].into()),
        basis: Basis::Blind,
        level: Level::Quorum,
        strict: false,
        operation: 0,
        again: false,
        writer: String::new(),
        timeout_ms: 1_000,
        forwarded: false,
    }
}

fn frame(request: u64, put: Put) -> Frame<Request> {
    let token = Token::of(&put.key);
    Frame { slot: token.slot(), epoch: Epoch(1), request, token, message: Request::from(put) }
}

fn code(cluster: &Cluster, request: u64) -> Option<FailureCode> {
    match &cluster.reply(request)?.message {
        Response::Failure(failure) => Some(failure.code()),
        _ => None,
    }
}

/// A shard's answer to a client's frame before it knows any ring.
fn alone(config: ShardConfig, frame: Frame<Request>) -> Response {
    let options = Options::with_segments(1 << 16);
    let (store, _) = Store::open(MemoryDisk::new(1), options).expect("an empty disk");
    let (mut shard, mut effects) = (Shard::new(store, config), Vec::new());
    let origin = Origin { driver: 0, connection: 0, request: frame.request };
    shard.step(Now::default(), Event::Client(origin, frame), &mut effects);
    assert_eq!(shard.next_deadline(), None, "nothing waits for anything");
    match effects.remove(0) {
        Effect::Reply(_, frame) => frame.message,
        other => panic!("not a reply: {other:?}"),
    }
}

#[test]
fn without_a_ring_nothing_is_ready() {
    for message in [Request::from(put("k", 1)), Request::Question(Question::Status)] {
        let frame = Frame { message, ..frame(1, put("k", 1)) };
        match alone(ShardConfig::default(), frame) {
            Response::Failure(failure) => assert_eq!(failure.code(), FailureCode::NotReady),
            other => panic!("not refused: {other:?}"),
        }
    }
}

#[test]
fn a_request_for_another_shard_is_refused() {
    let config = ShardConfig { shard: 0, shards: 2, ..ShardConfig::default() };
    match alone(config, frame(1, put("k", 1))) {
        Response::Failure(failure) => assert_eq!(failure.code(), FailureCode::Refused),
        other => panic!("not refused: {other:?}"),
    }
}

#[test]
fn too_much_in_flight_is_refused_before_any_effect() {
    let mut plan = Plan::default();
    (plan.config.requests_max, plan.config.request_bytes_max) = (2, 10_000);
    let mut cluster = Cluster::new(plan);
    // Answers of both other replicas and of all fallbacks are lost.
    cluster.cut.extend((2..=5).map(|node| (node, 1)));
    for request in 1..=3 {
        cluster.client(1, frame(request, put("k", 10)));
    }
    assert_eq!(code(&cluster, 3), Some(FailureCode::Overloaded));
    cluster.wait(Duration::from_secs(2));
    assert_eq!(code(&cluster, 1), None, "an accepted write is never told as failed");
    cluster.client(1, frame(4, put("k", 10_000)));
    assert_eq!(code(&cluster, 4), Some(FailureCode::Overloaded), "too many bytes");
    cluster.client(1, frame(5, put("k", 100)));
    assert_eq!(code(&cluster, 5), None);
    cluster.wait(Duration::from_secs(2));
    let shard = cluster.shard(1, Token::of(&put("k", 1).key).slot());
    assert_eq!((shard.metrics().requests, shard.metrics().request_bytes), (0, 0));
    assert_eq!(shard.metrics().unknowns, 3);
}

#[test]
fn removals_of_expired_values_leave_room_for_clients() {
    let mut plan = Plan { nodes: 3, ..Plan::default() };
    plan.config.requests_max = 2;
    let mut cluster = Cluster::new(plan);
    for request in 1..=4 {
        let put = put(&format!("k{request}"), 1);
        let message = Request::Put(Write::from(put.clone()).with_ttl(Ttl::of_ms(1_000)));
        cluster.client(1, Frame { message, ..frame(request, put) });
        cluster.settle();
    }
    // The slots are confirmed, but no write arrives, so that the removals stay in flight.
    cluster.held_kind = Some("Store".to_owned());
    cluster.wait(Duration::from_secs(2));
    assert!(cluster.shard(1, Token::of(&put("k", 1).key).slot()).metrics().requests >= 4);
    for request in 5..=7 {
        cluster.client(1, frame(request, put("k", 1)));
    }
    let codes = [5, 6, 7].map(|request| code(&cluster, request));
    assert_eq!(codes, [None, None, Some(FailureCode::Overloaded)]);
}

#[test]
fn the_pruning_of_history_leaves_room_for_clients() {
    let mut plan = Plan { nodes: 3, ..Plan::default() };
    plan.config.requests_max = 2;
    keep_history(&mut plan.policies, Some(2_000));
    plan.policies.end_preparation(0);
    let mut cluster = Cluster::new(plan);
    for request in 1..=2 {
        cluster.client(1, frame(request, Put { basis: Basis::Overwrite, ..put("k", 1) }));
        cluster.settle();
    }
    // The batch that prunes the first version does not arrive, so that its sweep stays in flight.
    cluster.held_kind = Some("WriteBatch".to_owned());
    cluster.wait(Duration::from_millis(4_500));
    assert_eq!(cluster.shard(1, Token::of(&put("k", 1).key).slot()).metrics().requests, 2);
    for request in 3..=5 {
        cluster.client(1, frame(request, put("other", 1)));
    }
    let codes = [3, 4, 5].map(|request| code(&cluster, request));
    assert_eq!(codes, [None, None, Some(FailureCode::Overloaded)]);
}

#[test]
fn a_value_that_is_too_large_is_refused() {
    let mut cluster = Cluster::new(Plan::default());
    cluster.client(1, frame(1, put("k", VALUE_BYTES_MAX + 1)));
    assert_eq!(code(&cluster, 1), Some(FailureCode::Refused));
    cluster.client(1, frame(2, Put { writer: "a".repeat(300), ..put("k", 1) }));
    assert_eq!(code(&cluster, 2), Some(FailureCode::Refused));
    let slot = Token::of(&put("k", 1).key).slot();
    assert!(cluster.shard(1, slot).store().clock(slot).is_empty(), "nothing was minted");
}

#[test]
fn a_node_without_room_for_hints_refuses_to_stand_in() {
    let mut plan = Plan::default();
    plan.config.hint_bytes_max = 1_000;
    let mut cluster = Cluster::new(plan);
    cluster.split(&[4], &[1, 2, 3, 5]);
    cluster.client(4, frame(1, Put { level: Level::One, ..put("k", 100) }));
    cluster.settle();
    assert_eq!(code(&cluster, 1), None);
    cluster.client(4, frame(2, Put { level: Level::One, ..put("k", 300) }));
    cluster.settle();
    assert_eq!(code(&cluster, 2), Some(FailureCode::Overloaded));
}

/// Each hint supersedes the one before. The limit on the replaced dots in a hint must not make one
/// hint in 65 stay.
#[test]
fn a_key_that_is_written_all_the_time_has_one_hint() {
    let mut cluster = Cluster::new(Plan { nodes: 4, ..Plan::default() });
    cluster.stop(3);
    for request in 0..200 {
        let put = Put { basis: Basis::Overwrite, level: Level::Quorum, ..put("k", 1) };
        cluster.client(1, frame(request, put));
        cluster.settle();
    }
    let slot = Token::of(&put("k", 1).key).slot();
    let metrics = cluster.shard(4, slot).metrics();
    assert_eq!((metrics.hints_created, metrics.hints_pending), (200, 1));
}

/// Applying each hint from within the one before would overflow the stack.
#[test]
#[ignore = "of the largest sizes"]
fn a_fallback_that_becomes_a_replica_applies_its_hints_gradually() {
    const HINTS: u64 = 3_000;
    let words = |step: &str| step.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let mut cluster = Cluster::new(Plan { nodes: 4, ..Plan::default() });
    cluster.stop(3);
    for request in 0..HINTS {
        let put = Put { level: Level::Quorum, ..put(&format!("k{request}"), 1) };
        cluster.client(1, frame(request, put));
        cluster.settle();
    }
    let slot = Token::of(&put("k0", 1).key).slot();
    let pending = |cluster: &Cluster| cluster.shard(4, slot).metrics().hints_pending;
    assert_eq!(pending(&cluster), HINTS);
    for step in ["prepare n4 for n3", "switch"] {
        cluster.step_ring(&words(step), &[]).expect("a valid step");
        cluster.settle();
    }
    cluster.wait(Duration::from_secs(5));
    assert_eq!(pending(&cluster), 0);
    assert!(!cluster.shard(4, slot).store().clock(slot).is_empty(), "it has taken them in");
}

/// Node 4 keeps a hint of each of twenty keys for node 3, and may send four at a time.
fn with_hints() -> Cluster {
    let mut plan = Plan { nodes: 4, ..Plan::default() };
    plan.config.hints_in_flight_max = 4;
    let mut cluster = Cluster::new(plan);
    cluster.stop(3);
    for request in 0..20 {
        let put = Put { level: Level::Quorum, ..put(&format!("k{request}"), 1) };
        cluster.client(1, frame(request, put));
        cluster.settle();
    }
    cluster
}

/// Unreadable hints must not use up the limit of hints in flight, which would block all later ones.
#[test]
fn hints_that_cannot_be_read_hold_up_no_others() {
    let mut cluster = with_hints();
    (0..6).for_each(|corrupt| cluster.corrupt(4, &put(&format!("k{corrupt}"), 1).key));
    cluster.start(3);
    cluster.all_up();
    cluster.wait(Duration::from_secs(60));
    let slot = Token::of(&put("k0", 1).key).slot();
    assert_eq!(cluster.shard(4, slot).metrics().hints_pending, 6);
}

#[test]
fn a_node_whose_disk_failed_delivers_all_its_hints() {
    let mut cluster = with_hints();
    cluster.poison(4);
    cluster.start(3);
    cluster.all_up();
    cluster.settle();
    for request in 0..20 {
        let Put { key, .. } = put(&format!("k{request}"), 1);
        let slot = Token::of(&key).slot();
        assert!(cluster.shard(3, slot).store().entry(slot, &key).is_some(), "{key:?}");
    }
}

#[test]
fn without_memory_for_keys_only_new_keys_are_refused() {
    let mut plan = Plan::default();
    plan.config.key_memory_max = 10_000;
    let mut cluster = Cluster::new(plan);
    let mut request = 0;
    let mut write = |cluster: &mut Cluster, put: Put| {
        request += 1;
        cluster.client(1, frame(request, put));
        cluster.settle();
        code(cluster, request)
    };
    let named = |number: u64| put(&format!("k{number}"), 10);
    let taken = (0..10_000).take_while(|number| write(&mut cluster, named(*number)).is_none());
    let taken = taken.count() as u64;
    assert!((10..200).contains(&taken), "{taken} keys in 10,000 bytes");
    assert_eq!(write(&mut cluster, named(taken)), Some(FailureCode::DiskFull));
    let over = |put: Put| Put { basis: Basis::Overwrite, ..put };
    assert_eq!(write(&mut cluster, over(named(0))), None, "a key that is there can change");
    // As many new keys fit as were deleted, although no part of the index is empty yet.
    let deleted = taken / 4;
    for number in 0..deleted {
        assert_eq!(write(&mut cluster, Put { value: None, ..over(named(number)) }), None);
    }
    for number in taken..taken + deleted {
        assert_eq!(write(&mut cluster, named(number)), None, "deletes made room");
    }
    assert_eq!(write(&mut cluster, named(taken + deleted)), Some(FailureCode::DiskFull));
}

/// The lengths that a delete log of 40 deletes goes through, in steps of a millisecond.
fn lengths_of_a_delete_log(delete_log_max: u64, is_cut: bool) -> Vec<usize> {
    let mut plan = Plan::default();
    (plan.config.members_per_step, plan.config.delete_log_max) = (2, delete_log_max);
    plan.config.anti_entropy_interval = Duration::from_secs(1);
    let mut cluster = Cluster::new(plan);
    if is_cut {
        cluster.stop(3);
    }
    let slot = Token::of(&put("k", 1).key).slot();
    for number in 0..40 {
        let node = 1 + (number % 2) as u16;
        let delete = Put { value: None, basis: Basis::Overwrite, ..put("k", 1) };
        for (request, put) in [(2 * number, put("k", 1)), (2 * number + 1, delete)] {
            cluster.client(node, frame(request, put));
            cluster.settle();
        }
    }
    let logged = |cluster: &Cluster| cluster.shard(1, slot).core.store.deletes(slot).count();
    let mut lengths = vec![logged(&cluster)];
    for _ in 0..5_000 {
        cluster.wait(Duration::from_millis(1));
        lengths.push(logged(&cluster));
    }
    lengths.dedup();
    lengths
}

#[test]
fn a_long_delete_log_is_trimmed_in_steps_until_it_is_empty() {
    assert_eq!(lengths_of_a_delete_log(1_000, false), [40, 36, 32, 28, 24, 20, 16, 12, 8, 4, 0]);
}

#[test]
fn a_delete_log_that_a_replica_still_needs_is_trimmed_in_steps_to_its_limit() {
    assert_eq!(lengths_of_a_delete_log(20, true), [40, 37, 33, 29, 25, 21, 17]);
}
