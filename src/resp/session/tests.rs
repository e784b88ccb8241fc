//! Tests of a session against a model of the cluster that executes requests in any order.

use std::collections::BTreeMap;

use proptest::prelude::*;
use ringdove_protocol::causality::{Actor, Dot, DotSet, Meta, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{BucketPolicy, MemberNumber};
use ringdove_protocol::testing::rings::{member, ring_of};
use ringdove_protocol::types::Content;
use ringdove_protocol::wire::{
    self, Action, CommandResult, GetReply, Outcome, PutReply, Response, Results, Source, literal,
};

use super::super::parse::{Parsed, Parser};
use super::*;
use crate::{Batchable, CommandCounts};

/// A session, its requests in flight, and the values that they read and write.
struct Model {
    session: Session,
    in_flight: Vec<Request>,
    values: BTreeMap<Key, Bytes>,
    out: Chunks,
    now_ms: u64,
    /// Whether a command that reads and writes is refused as one request.
    refuses_read_and_write: bool,
}

fn typed(line: &str) -> Arguments {
    match Parser::default().parse(format!("{line}\n").as_bytes()) {
        Ok(Parsed::Command(arguments, _)) => arguments,
        other => panic!("{line}: {other:?}"),
    }
}

/// The view of the first of four nodes.
fn view() -> View {
    let ring = Arc::new(ring_of((1..=4).map(member)));
    View {
        me: ring.members[0].number,
        ring,
        rolled_back: false,
        memory_rollbacks: 0,
        is_retired: false,
        is_misplaced: false,
        is_avoided: false,
        slow: Vec::new(),
        silent: Vec::new(),
        peers: BTreeMap::new(),
    }
}

impl Model {
    fn new() -> Self {
        let mut session = Session::new(Settings::new(1, 1));
        session.set_view(Some(&view()));
        Model {
            session,
            in_flight: Vec::new(),
            values: BTreeMap::new(),
            out: Chunks::default(),
            now_ms: 0,
            refuses_read_and_write: false,
        }
    }

    fn takes(&self, line: &str) -> bool {
        !self.session.is_busy() && !self.session.must_wait(&typed(line))
    }

    fn send(&mut self, line: &str) {
        assert!(self.takes(line), "{line}");
        self.session.command(typed(line), self.now_ms, &mut self.in_flight, &mut self.out);
    }

    /// Executes one of the requests in flight, and answers it.
    fn serve(&mut self, which: usize) {
        let (number, request) = self.in_flight.remove(which % self.in_flight.len());
        let answer = match request {
            wire::Request::Get(read) => got(self.values.get(&read.get.key).cloned()),
            wire::Request::Put(wire::Write { put, .. }) => {
                match put.value {
                    Some(value) => self.values.insert(put.key, value),
                    None => self.values.remove(&put.key),
                };
                written()
            }
            wire::Request::Operation(wire::Operation { action: Action::Commands(it), .. })
                if it.is_read_and_write && self.refuses_read_and_write =>
            {
                Response::Failure(
                    literal::NoReplicaReachable { level: wire::Level::Quorum }.build(),
                )
            }
            wire::Request::Operation(wire::Operation {
                key, action: Action::Commands(it), ..
            }) => {
                let results = it.commands.into_iter().map(|command| self.execute(&key, command));
                Response::Results(Results::new(results.collect(), true))
            }
            other => panic!("{other:?}"),
        };
        self.session.answer(number, answer, self.now_ms, &mut self.in_flight, &mut self.out);
    }

    /// Runs a command as the coordinator of its key does.
    fn execute(&mut self, key: &Key, command: wire::Command) -> CommandResult {
        let content = |old: Option<Bytes>| CommandResult::Content(old.map(Content::Bytes));
        match command {
            wire::Command::Delete => CommandResult::Count(self.values.remove(key).is_some().into()),
            wire::Command::Get { expiry: wire::Expiry::At(0) } => content(self.values.remove(key)),
            wire::Command::Set { value, get: true, .. } => {
                content(self.values.insert(key.clone(), value))
            }
            other => panic!("{other:?}"),
        }
    }

    fn serve_all(&mut self) {
        while !self.in_flight.is_empty() {
            self.serve(0);
        }
    }
}

fn got(bytes: Option<Bytes>) -> Response {
    let (writer, context) = (String::new(), DotSet::EMPTY);
    let meta = Meta { operation: 1, stamp: 0, writer, ttl_ms: None, context };
    let dot = Dot::new(Actor::new(1, 1), 1);
    let values = bytes.map(|bytes| (dot, Value { meta, bytes })).into_iter().collect();
    let (context, source) = (Bytes::from("context"), Source::Owners);
    Response::GetReply(GetReply { values, omitted: 0, context, answered: 2, needed: 2, source })
}

fn written() -> Response {
    Response::PutReply(PutReply {
        outcome: Outcome::Ok,
        dot: None,
        context: Bytes::new(),
        owners: 2,
        fallbacks: 0,
        needed: 2,
        siblings: 1,
    })
}

/// `k` and `l` stand for keys, and `v` for a value that no other command writes.
const FORMS: [&str; 13] = [
    "SET k v",
    "SET a v",
    "SET k v GET",
    "SET k v EX 0",
    "GET k",
    "GETDEL k",
    "DEL k l",
    "MSET k v l v k w",
    "MGET k l k",
    "EXISTS k l",
    "SELECT 1",
    "PING",
    "GET",
];

proptest! {
    #[test]
    fn a_pipeline_ends_as_if_each_command_had_waited(
        commands in prop::collection::vec((0..FORMS.len(), "[abc]", "[abc]"), 1..40),
        choices in prop::collection::vec(any::<usize>(), 1..20),
        refuses_read_and_write: bool,
    ) {
        let mut serial = Model { refuses_read_and_write, ..Model::new() };
        let mut pipelined = Model { refuses_read_and_write, ..Model::new() };
        let mut choices = choices.into_iter().cycle();
        let mut choice = || choices.next().unwrap_or_default();
        for (number, (form, k, l)) in commands.into_iter().enumerate() {
            let line = FORMS[form].replace('k', &k).replace('l', &l);
            let line = line.replace('v', &number.to_string());
            serial.send(&line);
            serial.serve_all();
            while !pipelined.takes(&line) {
                pipelined.serve(choice());
            }
            pipelined.send(&line);
            if !pipelined.in_flight.is_empty() && choice() % 3 == 0 {
                pipelined.serve(choice());
            }
        }
        while !pipelined.in_flight.is_empty() {
            pipelined.serve(choice());
        }
        prop_assert_eq!(pipelined.out.first().escape_ascii().to_string(), serial.out.first().escape_ascii().to_string());
        prop_assert_eq!(pipelined.values, serial.values);
        prop_assert_eq!(pipelined.session.load, Load::default());
    }
}

#[test]
fn commands_of_several_steps_overlap_on_different_keys_also_behind_one_that_waits() {
    for name in ["DEL k", "GETDEL k", "EXPIRE k 9", "PERSIST k", "GETEX k EX 9", "GETSET k v"] {
        let mut model = Model::new();
        for key in 0..4 {
            model.send(&format!("SET {key} v"));
            model.send(&name.replace('k', &key.to_string()));
        }
        assert_eq!(model.in_flight.len(), 4, "only the writes have begun");
        (0..4).for_each(|_| model.serve(0));
        assert_eq!(model.in_flight.len(), 4, "{name}");
    }
}

#[test]
fn a_series_of_writes_of_one_key_takes_two_requests() {
    let mut model = Model::new();
    (0..16).for_each(|value| model.send(&format!("SET k {value}")));
    (0..2).for_each(|_| model.serve(0));
    assert_eq!(model.out.first(), b"+OK\r\n".repeat(16));
    assert_eq!(model.values.into_values().collect::<Vec<_>>(), ["15"]);
}

#[test]
fn a_bucket_with_history_gets_each_write_of_a_series() {
    let mut ring = ring_of((1..=3).map(member));
    let policy = BucketPolicy::default().changed(|it| it.history_ms = Some(60_000));
    ring.policies.set(&"default".parse().expect("a pattern"), Some(policy));
    let mut model = Model::new();
    model.session.settings.ring = Some((Arc::new(ring), MemberNumber(1)));
    (0..16).for_each(|value| model.send(&format!("SET k {value}")));
    for value in 0..16 {
        model.serve(0);
        assert_eq!(Vec::from_iter(model.values.values()), [&value.to_string()]);
    }
    assert_eq!(model.out.first(), b"+OK\r\n".repeat(16));
}

#[test]
fn a_transaction_ends_only_when_the_client_ends_it() {
    for (end, requests) in [("exec", 1), ("DISCARD", 0), ("RESET", 0)] {
        let mut model = Model::new();
        model.send("multi");
        model.now_ms = 86_400_000;
        model.send("SET k v");
        assert!(model.in_flight.is_empty() && model.session.refuses(&typed("AUTH token")));
        model.send(end);
        assert_eq!(model.in_flight.len(), requests, "{end}");
    }
}

#[test]
fn a_command_is_batched_as_its_row_and_its_arguments_say() {
    use ringdove_protocol::wire::KeyAccess::{Overwrite, Read, Update};
    let cases = [
        ("GET k", Some(Read)),
        ("GET k extra", None),
        ("SET k v", Some(Overwrite)),
        ("SET k v EX 5", Some(Overwrite)),
        ("SET k v NX", None),
        ("PSETEX k 5 v", Some(Overwrite)),
        ("GETEX k", Some(Read)),
        ("GETEX k PERSIST", Some(Update)),
        ("EXISTS k", Some(Read)),
        ("EXISTS k l", None),
        ("DEL k", Some(Update)),
        ("DEL k l", None),
        ("SADD k a b", Some(Update)),
        ("ZREMRANGEBYRANK k 0 1", None),
        ("LPUSH k a", None),
    ];
    for (line, access) in cases {
        let words = Vec::from_iter(line.split(' ').map(|it| format!("${}\r\n{it}\r\n", it.len())));
        let bytes = format!("*{}\r\n{}", words.len(), words.concat());
        assert_eq!(Batchable::of(bytes.as_bytes()).map(|it| it.access), access, "{line}");
    }
}

#[test]
fn only_what_the_parser_takes_for_a_whole_command_is_batched() {
    let set = b"*3\r\n$3\r\nSET\r\n$3\r\nbob\r\n$10\r\n0123456789\r\n";
    let found = Batchable::of(set).expect("it qualifies");
    assert_eq!((found.bytes, found.key), (&set[..], &b"bob"[..]));
    for at in 0..set.len() {
        assert!(Batchable::of(&set[..at]).is_none(), "it is incomplete");
        let mut other = set.to_vec();
        for byte in 0..=u8::MAX {
            other[at] = byte;
            let Some(found) = Batchable::of(&other) else { continue };
            let Ok(Parsed::Command(arguments, len)) = Parser::default().parse(&other) else {
                panic!("{other:?} is no command");
            };
            assert_eq!((&arguments[1][..], len), (found.key, found.bytes.len()));
        }
    }
}

#[test]
fn the_time_of_a_declined_command_counts_from_the_start_of_its_batch() {
    let counts = Arc::new(CommandCounts::default());
    let mut model = Model::new();
    model.session.set_observer(Observer::new(Arc::clone(&counts), Arc::default()));
    let get = Batchable::of(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n").expect("it qualifies");
    model.session.set_clock(1_000);
    let number = model.session.begin_batched(&get, 0).expect("its key is free");
    let mut batch = wire::CommandBatchBuilder::default();
    let offset =
        batch.push(Token(0), get.access, ringdove_protocol::wire::BatchTerms::QUORUM, |out| {
            model.session.put_batched(&get, out)
        });
    let batch = batch.finish();

    model.session.set_clock(101_000);
    let Model { session, in_flight, out, .. } = &mut model;
    session.end_batched((number, batch.at(offset)), wire::BatchedReply::Declined, in_flight, out);
    model.session.set_clock(105_000);
    model.serve(0);
    assert_eq!(counts.micros.iter().map(|it| it.get()).sum::<u64>(), 104_000);
}

#[test]
fn a_connection_leaves_the_batches_only_if_it_is_declined_again_and_again() {
    let mut model = Model::new();
    // Declines a pipeline of 16 reads, and returns how many of them have skipped the batch.
    let mut skipped_of_pipeline = || {
        let Model { session, in_flight, out, .. } = &mut model;
        let mut batch = wire::CommandBatchBuilder::default();
        let get = Batchable::of(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n").expect("it qualifies");
        batch.push(Token(0), get.access, ringdove_protocol::wire::BatchTerms::QUORUM, |out| {
            session.put_batched(&get, out)
        });
        let batch = batch.finish();
        let numbers = Vec::from_iter((0..16).filter_map(|_| session.begin_batched(&get, 0)));
        for number in &numbers {
            let declined = wire::BatchedReply::Declined;
            session.end_batched((*number, batch.at(0)), declined, in_flight, out);
        }
        16 - numbers.len()
    };
    assert_eq!([(); 7].map(|()| skipped_of_pipeline()), [0, 0, 1, 2, 4, 8, 16]);
}

#[test]
fn a_reply_waits_only_for_commands_that_have_arrived_with_its_own() {
    // Each command with the time of its arrival. The first one is answered.
    let is_deferred = |commands: &[(&str, u64)]| {
        let Model { session, in_flight, out, .. } = &mut Model::new();
        let mut batch = wire::CommandBatchBuilder::default();
        let first = session.first;
        for ((name, micros), key) in commands.iter().zip('a'..) {
            let bytes = format!("*2\r\n${}\r\n{name}\r\n$1\r\n{key}\r\n", name.len());
            let command = Batchable::of(bytes.as_bytes()).expect("it qualifies");
            session.set_clock(*micros);
            session.begin_batched(&command, 0).expect("its key is free");
            batch.push(
                Token(0),
                command.access,
                ringdove_protocol::wire::BatchTerms::QUORUM,
                |out| session.put_batched(&command, out),
            );
        }
        let reply = wire::BatchedReply::Done(b"\0:1\r\n");
        session.end_batched((first, batch.finish().at(0)), reply, in_flight, out)
    };
    assert!(is_deferred(&[("GET", 5), ("GET", 5)]));
    assert!(is_deferred(&[("INCR", 5), ("INCR", 5)]));
    assert!(!is_deferred(&[("GET", 5)]));
    assert!(!is_deferred(&[("GET", 5), ("GET", 6)]));
    assert!(!is_deferred(&[("GET", 5), ("INCR", 5)]));
}

/// A session on one of four nodes, and 100 keys of which that node is a replica, or is not, as
/// requested.
fn with_keys(is_replica: bool) -> (Model, Vec<String>) {
    let (view, model) = (view(), Model::new());
    let fits = |key: &String| {
        view.is_replica(Token::of_parts("default", key.as_bytes()).slot()) == is_replica
    };
    (model, (0..1_000).map(|number| format!("k{number}")).filter(fits).take(100).collect())
}

#[test]
fn renewals_and_deletes_do_not_wait_for_room_for_values() {
    for is_replica in [true, false] {
        for form in ["EXPIRE # 10", "DEL #"] {
            let (mut model, keys) = with_keys(is_replica);
            keys.iter().for_each(|key| model.send(&form.replace('#', key)));
            assert_eq!(model.in_flight.len(), 100);
        }
    }
}

#[test]
fn a_command_is_one_request_and_a_read_and_a_write_only_if_that_is_refused() {
    for command in ["DEL k", "SET k v GET", "SET k v KEEPTTL", "EXPIRE k 9", "GETEX k PERSIST"] {
        let (mut model, _) = with_keys(false);
        model.send(command);
        let Some((number, wire::Request::Operation(operation))) = model.in_flight.pop() else {
            panic!("{command} is no operation")
        };
        assert!(matches!(operation.action, Action::Commands(it) if it.is_read_and_write));
        let refusal = literal::NoReplicaReachable { level: wire::Level::Quorum }.build();
        model.session.answer(
            number,
            Response::Failure(refusal),
            0,
            &mut model.in_flight,
            &mut model.out,
        );
        assert!(model.in_flight.pop().is_some(), "{command} gives up");
    }
}

#[test]
fn a_keepttl_in_two_requests_is_marked_and_replaces_only_what_it_has_read() {
    let (mut model, _) = with_keys(false);
    model.send("SET k v KEEPTTL");
    let refusal = literal::NoReplicaReachable { level: wire::Level::Quorum }.build();
    let Response::GetReply(reply) = got(Some("old".into())) else { panic!("no reply") };
    let reply = GetReply { context: "token".into(), ..reply };
    for answer in [Response::Failure(refusal), Response::GetReply(reply)] {
        let (number, _) = model.in_flight.pop().expect("a request");
        model.session.answer(number, answer, 0, &mut model.in_flight, &mut model.out);
    }
    let Some((_, wire::Request::Put(write))) = model.in_flight.pop() else { panic!("no write") };
    assert_eq!(write.put.basis, wire::Basis::Context("token".into()));
    let meta = Meta { operation: write.put.operation, ..Meta::default() };
    assert!(ringdove_protocol::types::KeptTtl::named_by(&meta).is_some());
}

#[test]
fn a_renewal_that_is_forwarded_names_the_values_of_a_read() {
    let (mut model, keys) = with_keys(false);
    model.refuses_read_and_write = true;
    model.send(&format!("EXPIRE {} 10", keys[0]));
    model.serve(0);
    let Some((number, wire::Request::Get(_))) = model.in_flight.pop() else { panic!("no read") };
    let Response::GetReply(reply) = got(Some("ann".into())) else { panic!("no reply") };
    let reply = Response::GetReply(GetReply { context: "token".into(), ..reply });
    model.session.answer(number, reply, 0, &mut model.in_flight, &mut model.out);
    let Some((_, wire::Request::Operation(operation))) = model.in_flight.pop() else {
        panic!("no renewal")
    };
    let Action::Renew(renew) = operation.action else { panic!("no renewal") };
    assert_eq!(renew.only, "token");
}

/// A deadline from this node's clock could pass while the request travels, and would then delete
/// the key.
#[test]
fn a_relative_expiry_is_sent_as_a_ttl_and_an_absolute_one_as_a_deadline() {
    const SENT_MS: u64 = 1_000_000;
    const ARRIVED_MS: u64 = SENT_MS + 3_000;
    let table = [
        ("PEXPIRE # 5", ARRIVED_MS + 5),
        ("EXPIRE # 1", ARRIVED_MS + 1_000),
        ("GETEX # PX 5", ARRIVED_MS + 5),
        ("GETEX # EX 1", ARRIVED_MS + 1_000),
        ("PEXPIREAT # 1000005", SENT_MS + 5),
        ("GETEX # PXAT 1000005", SENT_MS + 5),
    ];
    for is_replica in [true, false] {
        for (form, deadline) in table {
            let (mut model, keys) = with_keys(is_replica);
            model.now_ms = SENT_MS;
            model
                .values
                .insert(Key::new("default", keys[0].as_bytes()).expect("a key"), "v".into());
            model.refuses_read_and_write = true;
            model.send(&form.replace('#', &keys[0]));
            model.serve(0);
            if let [(_, wire::Request::Get(_))] = model.in_flight[..] {
                model.serve(0);
            }
            let Some((_, wire::Request::Operation(operation))) = model.in_flight.pop() else {
                panic!("{form}: no renewal")
            };
            let Action::Renew(renew) = operation.action else { panic!("{form}: no renewal") };
            assert_eq!(renew.deadline_at(ARRIVED_MS), Some(deadline), "{form}, {is_replica}");
        }
    }
}
