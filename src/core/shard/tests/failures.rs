//! Fails the n-th call of a disk during anti-entropy, a write or a restart, for every n, until a
//! run ends without reaching the fault. The disk is that of the requester or the sender in
//! anti-entropy, and that of the coordinator or another replica in a write.
//!
//! After each run the node is restarted. The replicas must then be equal, acknowledged writes must
//! be readable, writes that were reported as failed must have no effect, and deleted values must be
//! gone.

use std::time::Duration;

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::rules::{Rule, without};
use ringdove_protocol::wire::{
    Basis, Frame, Get, Level, Outcome, Put, PutReply, Request, Response,
};

use super::cluster::{Cluster, Plan};
use crate::storage::Fault;

/// How a run that reached the fault ends.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Crash {
    /// Only that call fails. The process goes on, and is killed later.
    FailOnce,
    /// All calls fail from then on, and then the process is killed.
    Kill,
    /// All calls fail from then on, and then the power fails.
    PowerLoss,
}

/// All ways to fail.
const CRASHES: &[Crash] = &[Crash::Kill, Crash::FailOnce, Crash::PowerLoss];

/// Three keys share a slot, so that it takes several pages; the others have one each.
const KEYS: [&str; 6] = ["k", "k97223", "k81216", "ann", "bob", "eve"];
/// The only replica that is up for every write.
const AHEAD: u16 = 1;
const BEHIND: u16 = 2;

fn key(name: &str) -> Key {
    Key::new("default", name.as_bytes()).expect("a key")
}

struct Run {
    cluster: Cluster,
    requests: u64,
}

/// A cluster in which this many nodes are replicas of everything, and often compare their data.
fn replicas(count: u16) -> Run {
    let mut plan = Plan { nodes: count, replica_set: (1..=count).collect(), ..Plan::default() };
    plan.config.anti_entropy_interval = Duration::from_millis(200);
    plan.config.page_bytes = 200;
    Run { cluster: Cluster::new(plan), requests: 0 }
}

impl Run {
    /// Both replicas have all keys; then one is cut off, and the other overwrites some and deletes
    /// some.
    fn new() -> Self {
        let mut run = replicas(2);
        for name in KEYS {
            run.write(name, Some("old"));
        }
        run.cluster.split(&[AHEAD], &[BEHIND]);
        for name in KEYS.iter().step_by(2) {
            run.write(name, Some("new"));
        }
        run.write(KEYS[1], None);
        run.write(KEYS[3], None);
        run
    }

    fn expected(name: &str) -> Vec<&'static str> {
        match KEYS.iter().position(|key| *key == name) {
            Some(1 | 3) => vec![],
            Some(at) if at % 2 == 0 => vec!["new"],
            _ => vec!["old"],
        }
    }

    fn ask(&mut self, node: u16, key: Key, message: impl FnOnce(Key, u64) -> Request) -> Response {
        self.requests += 1;
        let (token, request) = (Token::of(&key), self.requests);
        let message = message(key, request);
        let frame = Frame { slot: token.slot(), epoch: Epoch(1), request, token, message };
        self.cluster.client(node, frame);
        self.cluster.settle();
        if self.cluster.reply(request).is_none() {
            self.cluster.wait(Duration::from_secs(2));
        }
        self.cluster.reply(request).expect("an answer").message.clone()
    }

    fn write(&mut self, name: &str, value: Option<&str>) {
        let reply = self.put(name, value, Level::One);
        assert!(
            matches!(&reply, Response::PutReply(reply) if reply.outcome == Outcome::Ok),
            "{reply:?}"
        );
    }

    fn put(&mut self, name: &str, value: Option<&str>, level: Level) -> Response {
        self.ask(AHEAD, key(name), |key, operation| {
            Request::from(Put {
                key,
                value: value.map(|value| value.to_owned().into()),
                basis: Basis::Overwrite,
                level,
                strict: true,
                operation: operation.into(),
                again: false,
                writer: "ann".into(),
                timeout_ms: 1_000,
                forwarded: false,
            })
        })
    }

    fn read(&mut self, node: u16, name: &str) -> Vec<String> {
        let reply = self.ask(node, key(name), |key, _| {
            let (floor, level) = (bytes::Bytes::new(), Level::All);
            Request::from(Get { key, floor, level, timeout_ms: 1_000, forwarded: false })
        });
        let Response::GetReply(reply) = reply else { panic!("{name} at n{node}: {reply:?}") };
        let text = |value: &ringdove_protocol::causality::Value| {
            String::from_utf8_lossy(&value.bytes).into()
        };
        reply.values.iter().map(|(_, value)| text(value)).collect()
    }

    /// Checks the guarantees that must hold once the failed node has restarted.
    fn check(&mut self, why: &str) {
        self.cluster.wait(Duration::from_secs(5));
        for name in KEYS {
            let slot = Token::of(&key(name)).slot();
            let held = |node: u16| {
                let store = self.cluster.shard(node, slot).store();
                let entry = store.entry(slot, &key(name)).unwrap_or_default();
                (entry.dots().collect::<Vec<_>>(), store.clock(slot).clone())
            };
            assert_eq!(held(AHEAD), held(BEHIND), "{why}: {name} is not the same at both");
            let expected = Run::expected(name);
            let residual = |node: u16| {
                let entry = self.cluster.shard(node, slot).store().entry(slot, &key(name));
                entry.is_some_and(|entry| !entry.residual().is_empty())
            };
            assert!(!residual(AHEAD) && !residual(BEHIND), "{why}: {name} leaves bytes behind");
            for node in [AHEAD, BEHIND] {
                assert_eq!(self.read(node, name), expected, "{why}: {name} at n{node}");
            }
        }
    }
}

/// Fails the n-th call of a node's disk during anti-entropy. Returns whether there was such a call.
fn anti_entropy_with_a_failure(node: u16, n: u64, crash: Crash) -> bool {
    let mut run = Run::new();
    let fault = if crash == Crash::FailOnce { Fault::Once } else { Fault::ForEver };
    run.cluster.disk(node).fail_call(n, fault);
    run.cluster.heal();
    run.cluster.wait(Duration::from_secs(3));
    let reached = run.cluster.disk(node).fault_reached();
    run.cluster.kill_and_restart(node, crash == Crash::PowerLoss);
    run.check(&format!("call {n} at n{node}, {crash:?}"));
    reached
}

#[test]
fn replicas_converge_whichever_disk_call_of_anti_entropy_fails() {
    for (node, least) in [(BEHIND, 8), (AHEAD, 3)] {
        for crash in CRASHES.iter().copied() {
            let calls = (1..).find(|n| !anti_entropy_with_a_failure(node, *n, crash));
            let calls = calls.expect("anti-entropy takes so many calls and no more") - 1;
            println!("{calls} calls at n{node}, {crash:?}");
            assert!(calls >= least, "{calls} calls at n{node} were no anti-entropy");
        }
    }
}

/// Fails the n-th call of a node's disk during a restart in the middle of anti-entropy. Returns
/// whether there was such a call.
fn restart_with_a_failure(node: u16, n: u64, crash: Crash) -> bool {
    let mut run = Run::new();
    run.cluster.heal();
    run.cluster.wait(Duration::from_millis(300));
    let fault = if crash == Crash::FailOnce { Fault::Once } else { Fault::ForEver };
    let reached = run.cluster.fail_during_restart(node, n, fault, crash == Crash::PowerLoss);
    run.check(&format!("call {n} of a restart of n{node}, {crash:?}"));
    reached
}

#[test]
fn whatever_disk_call_of_a_restart_fails_nothing_is_lost() {
    for (node, crash) in
        [AHEAD, BEHIND].into_iter().flat_map(|node| CRASHES.iter().map(move |crash| (node, *crash)))
    {
        let calls = (1..).find(|n| !restart_with_a_failure(node, *n, crash));
        let calls = calls.expect("a restart takes so many calls and no more") - 1;
        println!("{calls} calls at n{node}, {crash:?}");
        assert!(calls >= 3, "{calls} calls at n{node} were no restart");
    }
}

#[test]
fn a_clock_adopted_too_early_is_found_out() {
    let early = || {
        without(Rule::AdoptLast, || {
            (1..).find(|n| !anti_entropy_with_a_failure(BEHIND, *n, Crash::Kill));
        })
    };
    assert!(std::panic::catch_unwind(early).is_err(), "the loop would not see what is lost");
}

/// Fails the n-th call of a node's disk while a key is overwritten or deleted. Returns whether
/// there was such a call.
fn write_with_a_failure(node: u16, n: u64, crash: Crash, (what, level): (&str, Level)) -> bool {
    let mut run = replicas(3);
    run.write("k", Some("old"));
    // The next value does not fit into the segment that this one begins.
    let long = format!("{:10000}", "new");
    run.write("ann", Some(&long));
    let value = (what == "put").then_some(long.as_str());
    let fault = if crash == Crash::FailOnce { Fault::Once } else { Fault::ForEver };
    run.cluster.disk(node).fail_call(n, fault);
    let reply = run.put("k", value, level);
    let reached = run.cluster.disk(node).fault_reached();
    // A power loss hits all nodes.
    let power = crash == Crash::PowerLoss;
    let struck = run.cluster.nodes().filter(|it| power || *it == node);
    struck.for_each(|it| run.cluster.kill_and_restart(it, power));

    let why = format!("{what} at {level:?}, call {n} at n{node}, {crash:?}");
    let slot = Token::of(&key("k")).slot();
    let has =
        |run: &Run, node, dot| run.cluster.shard(node, slot).store().clock(slot).contains(dot);
    let (old, new) = (vec!["old"], Vec::from_iter(value.map(str::trim_end)));
    let may_be = match &reply {
        Response::PutReply(PutReply {
            outcome, dot: Some(dot), owners: replicas, needed, ..
        }) => {
            let disks = run.cluster.nodes().filter(|node| has(&run, *node, *dot)).count();
            assert!(disks >= usize::from(*replicas), "{why}: {replicas} counted, {disks} have it");
            assert_eq!(*outcome == Outcome::Ok, replicas >= needed, "{why}: {reply:?}");
            if *outcome == Outcome::Ok { vec![new] } else { vec![old, new] }
        }
        Response::Failure(_) => vec![old],
        other => panic!("{why}: {other:?}"),
    };
    run.cluster.wait(Duration::from_secs(5));
    let seen = run.read(AHEAD, "k");
    let seen = Vec::from_iter(seen.iter().map(|value| value.trim_end()));
    assert!(may_be.contains(&seen), "{why}: {seen:?} after {reply:?}");
    for node in run.cluster.nodes() {
        let store = |node| run.cluster.shard(node, slot).store();
        let dots =
            |node| Vec::from_iter(store(node).entry(slot, &key("k")).unwrap_or_default().dots());
        assert_eq!(dots(node), dots(AHEAD), "{why}: n{node} has something else");
        assert_eq!(store(node).clock(slot), store(AHEAD).clock(slot), "{why}: n{node}");
    }
    reached
}

/// All writes, all levels, all ways to fail, at the coordinator and at another replica.
fn writes_with_failures() {
    let levels = [Level::One, Level::Quorum, Level::All];
    for write in levels.into_iter().flat_map(|level| [("put", level), ("delete", level)]) {
        for node in [AHEAD, BEHIND] {
            for crash in CRASHES.iter().copied() {
                let calls = (1..).find(|n| !write_with_a_failure(node, *n, crash, write));
                let calls = calls.expect("a write takes so many calls and no more") - 1;
                println!("{calls} calls at n{node}, {crash:?}, {write:?}");
                assert!(calls >= 2, "{calls} calls at n{node} write and sync nothing");
            }
        }
    }
}

#[test]
fn the_outcome_is_right_whichever_disk_call_of_a_write_fails() {
    writes_with_failures();
}

#[test]
#[ignore = "checks the tests, by breaking rules"]
fn wrongly_reported_outcomes_are_detected() {
    let rules = [Rule::AckAfterSync, Rule::FailureIsSaid, Rule::UnknownIsSaid];
    for rule in rules {
        let broken = || without(rule, writes_with_failures);
        assert!(std::panic::catch_unwind(broken).is_err(), "the loop would not see {rule:?}");
    }
}
