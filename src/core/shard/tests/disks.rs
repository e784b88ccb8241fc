//! A shard whose disk is slow, is behind its acknowledgements, or has failed.

use std::time::Duration;

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, MemberNumber, Token};
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{
    Action, Basis, Command, Commands, FailureReason, Frame, Get, Increment, Level, Operation,
    Outcome, Payload, PeerMessage, Put, Request, Response, RetiredDotsRequest,
};

use super::cluster::{Cluster, Plan};
use crate::shard::{Event, ShardConfig};
use crate::storage::{Fault, IndexOptions};

fn key() -> Key {
    Key::new("default", b"k").expect("a key")
}

fn frame<M>(request: u64, message: M) -> Frame<M> {
    let token = Token::of(&key());
    Frame { slot: token.slot(), epoch: Epoch(1), request, token, message }
}

fn put(request: u64, bytes: usize) -> Frame<Request> {
    let put = Put {
        key: key(),
        value: Some(vec![b'.'; bytes].into()),
        basis: Basis::Overwrite,
        level: Level::One,
        strict: true,
        operation: 0,
        again: false,
        writer: String::new(),
        timeout_ms: 1_000,
        forwarded: false,
    };
    frame(request, Request::from(put))
}

fn get(request: u64) -> Frame<Request> {
    let (floor, level) = (bytes::Bytes::new(), Level::One);
    let get = Get { key: key(), floor, level, timeout_ms: 1_000, forwarded: false };
    frame(request, Request::from(get))
}

fn command(request: u64, command: Command) -> Frame<Request> {
    let commands = Commands::new(vec![command], Level::One, String::new());
    let operation = Operation::new(key(), Action::Commands(commands)).with_level(Level::One, true);
    frame(request, Request::Operation(operation))
}

/// A node with a counter. Its disk cannot tell what it has cached, so the value seems cold however often
/// it is read.
fn node_with_cold_counter() -> Cluster {
    let mut cluster = Cluster::new(Plan { nodes: 1, replica_set: vec![1], ..Plan::default() });
    let increment = Command::increment(DataType::String, "".into(), Increment::Integer(5));
    cluster.client(1, command(1, increment));
    cluster.settle();
    cluster.kill_and_restart(1, false);
    cluster.delay_reads(1);
    cluster
}

#[test]
fn a_command_whose_value_takes_too_long_does_not_blame_the_replicas() {
    let mut cluster = node_with_cold_counter();
    cluster.client(1, command(2, Command::GET));
    cluster.now += ShardConfig::default().timeout_default;
    cluster.step(1, 0, Event::Tick);
    let reply = cluster.reply(2).map(|reply| &reply.message);
    assert_eq!(reply, Some(&Response::Failure(FailureReason::DiskReadTimedOut)));
}

#[test]
fn a_command_whose_value_has_been_read_does_not_wait_for_later_commands_on_its_key() {
    let mut cluster = node_with_cold_counter();
    cluster.client(1, command(2, Command::GET));
    let reads = cluster.take_reads(1);
    // One later command begins a read of its own, and another ends without any.
    cluster.client(1, command(3, Command::GET));
    cluster.client(1, command(4, Command::Describe));
    assert!(cluster.reply(2).is_none() && cluster.reply(4).is_some());

    reads.into_iter().for_each(|read| cluster.step(1, 0, read));
    let first = cluster.reply(2).expect("its value has been read").message.clone();
    assert!(!matches!(first, Response::Failure(_)), "{first:?}");
    assert!(cluster.reply(3).is_none(), "its own read is still in flight");
    cluster.settle();
    assert_eq!(cluster.reply(3).map(|reply| &reply.message), Some(&first));
}

#[test]
fn a_request_does_not_wait_for_the_index_rows_of_another_key() {
    let index = IndexOptions { is_on_disk: true, memory: 0, ..IndexOptions::IN_MEMORY };
    let plan = Plan { nodes: 1, replica_set: vec![1], filled: 200, index, ..Plan::default() };
    let mut cluster = Cluster::new(plan);
    let store = cluster.shard(1, Token(0).slot()).store();
    let slot = store.occupied().next().expect("it was filled");
    let ((token, cold), _) = store.walk(slot, None).next().expect("it is occupied");
    // The walk has left the key's block in memory, which a restart clears.
    cluster.kill_and_restart(1, false);
    cluster.delay_reads(1);
    let of_cold = |mut frame: Frame<Request>| {
        match &mut frame.message {
            Request::Put(write) => write.put.key = cold.clone(),
            Request::Get(read) => read.get.key = cold.clone(),
            other => panic!("{other:?}"),
        }
        Frame { slot, token, ..frame }
    };
    let blocked = |it: &Cluster| it.shard(1, slot).store().index_stats().blocking_reads;
    let blocked_before = blocked(&cluster);
    cluster.client(1, of_cold(put(1, 7)));
    cluster.client(1, of_cold(get(2)));
    cluster.client(1, put(3, 10));
    let appended = cluster.shard(1, slot).store().end().batch;
    cluster.step(1, 0, Event::Appended(appended));
    assert!(cluster.reply(3).is_some(), "a key without rows needs no read");
    assert!(cluster.reply(1).is_none() && cluster.reply(2).is_none());
    assert_eq!(blocked(&cluster), blocked_before);

    cluster.settle();
    let Some(Response::GetReply(got)) = cluster.reply(2).map(|reply| &reply.message) else {
        panic!("{:?}", cluster.reply(2))
    };
    let lengths = Vec::from_iter(got.values.iter().map(|it| it.1.bytes.len()));
    assert_eq!(lengths, [7], "the read stays behind the write, which replaces the old value");
}

#[test]
fn a_request_whose_index_rows_take_too_long_is_refused_in_time_and_has_no_effect() {
    let index = IndexOptions { is_on_disk: true, memory: 0, ..IndexOptions::IN_MEMORY };
    let plan = Plan { nodes: 1, replica_set: vec![1], filled: 200, index, ..Plan::default() };
    let mut cluster = Cluster::new(plan);
    let store = cluster.shard(1, Token(0).slot()).store();
    let slot = store.occupied().next().expect("it was filled");
    let ((token, cold), before) = store.walk(slot, None).next().expect("it is occupied");
    cluster.kill_and_restart(1, false);
    cluster.delay_reads(1);
    let mut frame = Frame { slot, token, ..put(1, 7) };
    let Request::Put(write) = &mut frame.message else { unreachable!() };
    write.put.key = cold.clone();
    let timeout = Duration::from_millis(write.put.timeout_ms.into());
    cluster.client(1, frame);

    cluster.now += timeout;
    cluster.step(1, 0, Event::Tick);
    let reply = cluster.reply(1).map(|reply| &reply.message);
    assert_eq!(reply, Some(&Response::Failure(FailureReason::DiskReadTimedOut)));
    cluster.settle();
    assert_eq!(cluster.shard(1, slot).store().entry(slot, &cold), Some(before));
}

#[test]
fn losing_writes_acknowledged_before_the_fsync_is_not_damage() {
    let mut cluster = Cluster::new(Plan { nodes: 1, replica_set: vec![1], ..Plan::default() });
    cluster.unsyncing.insert(1);
    let slot = Token::of(&key()).slot();
    let mut request = 0;
    for _ in 0..40 {
        // Some writes to a batch's sectors are lost, and some are not: any of them may be torn.
        for _ in 0..4 {
            request += 1;
            cluster.client(1, put(request, 1_000));
            assert!(cluster.reply(request).is_none(), "it waits for the append");
            let appended = cluster.shard(1, slot).store().end().batch;
            cluster.step(1, 0, Event::Appended(appended));
            let Some(Response::PutReply(reply)) =
                cluster.reply(request).map(|reply| &reply.message)
            else {
                panic!("{:?}", cluster.reply(request))
            };
            assert_eq!(reply.outcome, Outcome::Ok, "and for nothing more");
        }
        // The restart must find no damage in the log.
        cluster.kill_and_restart(1, true);
    }
}

#[test]
fn a_node_whose_disk_failed_goes_on_reading_whatever_it_is_asked_to_wait_for() {
    let mut plan = Plan { nodes: 2, replica_set: vec![1, 2], ..Plan::default() };
    plan.config.unsynced_max = 4;
    let mut cluster = Cluster::new(plan);
    cluster.client(1, put(1, 10));
    cluster.settle();
    cluster.unsyncing.insert(1);
    cluster.client(1, put(2, 20));
    cluster.poison(1);
    for request in 0..10 {
        // Its report about retired actors must be durable first, and never will be.
        let wanted = PeerMessage::ClosingWanted(RetiredDotsRequest { slots: Vec::new() });
        cluster.step(1, 0, Event::Peer(MemberNumber(2), frame(request, Payload::Peer(wanted))));
    }
    cluster.client(1, get(3));
    cluster.wait(Duration::from_secs(1));
    let reply = cluster.reply(3).expect("an answer");
    let Response::GetReply(got) = &reply.message else { panic!("{reply:?}") };
    assert_eq!(got.values[0].1.bytes.len(), 20);
}

/// On a full copy-on-write disk nothing can be overwritten, not even the zeros of a segment.
#[test]
fn a_write_without_room_is_answered_once_there_is_some_and_others_are_refused() {
    let mut cluster = Cluster::new(Plan { nodes: 1, replica_set: vec![1], ..Plan::default() });
    cluster.client(1, put(1, 10));
    cluster.settle();
    cluster.disk(1).refuse_overwrites();
    cluster.client(1, put(2, 20));
    cluster.client(1, put(3, 30));
    cluster.client(1, get(4));
    cluster.settle();
    assert!(cluster.reply(2).is_none(), "nobody can say yet that it is written");
    let message =
        |cluster: &Cluster, request| cluster.reply(request).expect("a reply").message.clone();
    let Response::Failure(reason) = message(&cluster, 3) else { panic!("refused") };
    assert!(matches!(reason, FailureReason::DiskFull { .. }), "{reason:?}");
    assert!(matches!(message(&cluster, 4), Response::GetReply(_)), "it reads on");

    cluster.disk(1).make_room();
    cluster.client(1, get(5));
    cluster.settle();
    cluster.client(1, put(6, 60));
    cluster.settle();
    for request in [2, 6] {
        let Response::PutReply(reply) = message(&cluster, request) else { panic!("{request}") };
        assert_eq!(reply.outcome, Outcome::Ok);
    }
}

/// A newer hint replaces an older one. The two changes may come into batches of two segments, and a
/// crash between those must leave one of the hints.
#[test]
fn a_crash_while_a_hint_is_replaced_leaves_one() {
    let mut replaced = 0;
    for call in 1.. {
        let mut cluster = Cluster::new(Plan { nodes: 4, ..Plan::default() });
        cluster.stop(3);
        cluster.disk(4).fail_call(call, Fault::ForEver);
        let slot = Token::of(&key()).slot();
        for request in 1..=12 {
            cluster.client(1, put(request, 8_000));
            cluster.settle();
        }
        let kept = cluster.shard(4, slot).metrics().hints_superseded;
        let reached = cluster.disk(4).fault_reached();
        cluster.kill_and_restart(4, false);
        if kept > 0 {
            replaced += 1;
            let hints = cluster.shard(4, slot).store().hints().count();
            assert!(hints > 0, "call {call}: what was acknowledged is gone");
        }
        if !reached {
            break;
        }
    }
    assert!(replaced > 10, "{replaced}");
}
