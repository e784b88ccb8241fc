//! Programs that share JSON documents, and have no merge function.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use ringdove::client::Level;
use ringdove::key::Key;
use ringdove::rt::block_on;
use serde_json::{Value, json};

use super::drivers::{Driver, node_project, source};
use crate::programs::python;
use crate::{Cluster, eventually};

/// The most changes of one program.
const CHANGES_MAX: usize = 20_000;

#[test]
#[ignore = "needs Python and Node.js"]
fn a_document_whose_context_is_too_long_for_a_header_merges_too() {
    let cluster = Cluster::start(&[1]);
    let mut all = Driver::connected(cluster.addrs[0], &json!({}));
    let call = |op: &str, value: Value| json!({"op": op, "bucket": "json:b", "key": "k", "value": value, "no_merge": true, "pause": true});
    let items = Vec::from_iter((0..5_000).map(|it| format!("z{it:04}")));
    all[0].ok(call("put", json!(items)));
    all.iter_mut()
        .for_each(|client| assert_eq!(client.ok(call("append", client.name.into())), "has read"));
    all.iter_mut().for_each(|client| drop(client.ok(json!({"op": "go on"}))));
    let merged =
        json!([&["asyncio", "blocking", "typescript"].map(String::from)[..], &items].concat());
    for client in &mut all {
        let mut read = client.ok(call("get", Value::Null));
        read.as_array_mut().unwrap()[..3].sort_by_key(Value::to_string);
        assert!(read == merged, "{}", client.name);
    }
    for client in &mut all {
        client.ok(call("put", json!(items)));
        client.ok(call("delete", Value::Null));
        assert_eq!(client.ok(call("get", Value::Null)), Value::Null);
    }
}

/// Lets a program make changes until it is told to stop, and collects what it prints.
fn shop(mut program: Command, log: &Mutex<Vec<Value>>, stop: &AtomicBool) {
    let mut child = program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let (mut input, mut lines) =
        (child.stdin.take().unwrap(), BufReader::new(child.stdout.take().unwrap()).lines());
    for _ in (0..CHANGES_MAX).take_while(|_| !stop.load(Ordering::Relaxed)) {
        writeln!(input).unwrap();
        let line = lines.next().expect("the program has failed").unwrap();
        log.lock().unwrap().push(serde_json::from_str(&line).unwrap());
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    drop(input);
    assert!(child.wait().unwrap().success());
}

/// Stops the programs also if the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "needs Python and Node.js"]
fn shared_carts_lose_nothing_and_get_nothing_back_through_a_split_kills_and_a_join() {
    let mut cluster = Cluster::start(&[1; 5]);
    let sides = [cluster.addrs[..2].to_vec(), cluster.addrs[2..].to_vec()];
    let (logs, stop) = (<[Mutex<Vec<Value>>; 4]>::default(), AtomicBool::new(false));
    let acknowledged =
        |log: &Mutex<Vec<Value>>| log.lock().unwrap().iter().filter(|it| it["ok"] == true).count();
    // Waits until those programs have made further changes.
    let progress = |logs: &[Mutex<Vec<Value>>]| {
        for log in logs {
            let wanted = acknowledged(log) + 15;
            eventually("a program goes on", || {
                (acknowledged(log) >= wanted).then_some(()).ok_or_else(String::new)
            });
        }
    };
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        for (number, log) in logs.iter().enumerate() {
            let (mut program, script) = match number % 2 {
                0 => (python(), source("tests/server/clients/shopper.py")),
                _ => (Command::new("node"), node_project().join("shopper.mjs")),
            };
            let endpoints =
                Vec::from_iter(sides[number / 2].iter().map(ToString::to_string)).join(",");
            program.arg(script).arg(endpoints).arg(format!("p{number}"));
            scope.spawn(|| shop(program, log, &stop));
        }
        progress(&logs);
        cluster.links.split(&[&sides[0], &sides[1]]);
        cluster.wait_for_up(0, 2);
        progress(&logs);
        cluster.kill(2);
        progress(&logs);
        cluster.links.heal();
        cluster.start_node(2);
        cluster.wait_for_up(1, 5);
        cluster.kill(0);
        progress(&logs);
        cluster.start_node(0);
        cluster.add_node(1);
        cluster.wait_for_up(1, 6);
        progress(&logs);
        (0..6).for_each(|node| cluster.wait_until_caught_up(node));
    });
    cluster.wait_for(1, |status| status.hints_pending == 0 && status.is_conflict_count_final());

    let mut lines = BTreeMap::new();
    for number in 0..6 {
        let key = Key::text("json:carts", &format!("cart{number}")).unwrap();
        let read = block_on(cluster.client(1).get(&key).level(Level::All).send()).unwrap();
        for line in
            serde_json::from_slice::<Vec<Value>>(read.bytes().expect("no conflict")).unwrap()
        {
            assert!(lines.insert(line["id"].to_string(), line).is_none(), "a line is there twice");
        }
    }
    let changes = Vec::from_iter(logs.into_iter().flat_map(|it| it.into_inner().unwrap()));
    let mut counts = BTreeMap::<&str, usize>::new();
    for change in changes.iter().filter(|it| it["ok"] == true) {
        let (op, line) = (change["op"].as_str().unwrap(), lines.get(&change["id"].to_string()));
        *counts.entry(op).or_default() += 1;
        let may_be_removed =
            || changes.iter().any(|it| it["op"] == "remove" && it["id"] == change["id"]);
        match op {
            "add" => assert!(line.is_some() || may_be_removed(), "{change} was lost"),
            "change" => assert!(
                line.is_some_and(|it| it[change["field"].as_str().unwrap()] == true),
                "{change} was lost"
            ),
            _ => assert!(line.is_none(), "{change} was undone"),
        }
    }
    println!("acknowledged: {counts:?} of {}", changes.len());
    assert_eq!(counts.len(), 3, "{counts:?}");
}
