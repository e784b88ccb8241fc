//! Runs the tool as a user does, for fractions of a second.

#![allow(clippy::unwrap_used)]

use std::fs::{read_dir, read_link, read_to_string};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// Serializes the tests, because concurrent measurements would take CPU time from each other.
fn in_turn() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}

fn tool(data: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringdove-compare"));
    command.args(["--seconds", "0.1", "--keys", "500", "--connections", "4"]);
    command.arg("--data").arg(data);
    command
}

/// The processes whose working directory is below `directory`, even if that was removed.
fn processes_in(directory: &Path) -> Vec<String> {
    let directory = directory.canonicalize().unwrap();
    let processes = read_dir("/proc").unwrap().map(|entry| entry.unwrap().path());
    let is_there = |process: &std::path::PathBuf| {
        read_link(process.join("cwd")).is_ok_and(|cwd| cwd.starts_with(&directory))
    };
    processes.filter(is_there).map(|process| process.display().to_string()).collect()
}

/// Measures a store, and checks everything that the tool writes.
fn measure(store: &str, nodes: &str, options: &[&str]) {
    let _turn = in_turn();
    let data = tempfile::tempdir().unwrap();
    let results = tempfile::tempdir().unwrap();
    let [json, svg] = ["runs.json", "plot.svg"].map(|name| results.path().join(name));
    let mut command = tool(data.path());
    command.args(["--stores", store, "--rounds", "2", "--json"]).arg(&json).arg("--svg").arg(&svg);
    let output = command.args(["--nodes", nodes]).args(options).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(processes_in(data.path()), Vec::<String>::new());
    assert_eq!(read_dir(data.path()).unwrap().count(), 0, "data is left");

    let table = String::from_utf8(output.stdout).unwrap();
    let rows = table.lines().skip(2).map(|line| line.split(" | ").take(7).collect::<Vec<_>>());
    let kinds = [("put", "yes"), ("put", "no"), ("get", "–")];
    let awaited = kinds.iter().flat_map(|(op, synced)| {
        ["1", "16"].map(|pipe| {
            [&format!("| {op}"), nodes, *synced, "100", "4", pipe, store]
                .map(str::to_owned)
                .to_vec()
        })
    });
    assert_eq!(Vec::from_iter(rows), Vec::from_iter(awaited));

    let json: Value = serde_json::from_str(&read_to_string(json).unwrap()).unwrap();
    let runs = json["runs"].as_array().unwrap();
    assert_eq!(runs.len(), 6 * 2);
    for run in runs {
        assert!(run["operations"].as_u64().unwrap() > 0, "{run}");
        assert!(run["p99_us"].as_f64().unwrap() >= run["p50_us"].as_f64().unwrap(), "{run}");
    }
    check_svg(&read_to_string(svg).unwrap(), store);
}

/// Checks that each element is closed in its order, and that there is a bar for each row.
fn check_svg(svg: &str, store: &str) {
    let mut open = Vec::new();
    let mut rest = svg;
    while let Some((text, tag)) = rest.split_once('<') {
        assert!(!text.contains(['>', '&']), "{text}");
        let (tag, after) = tag.split_once('>').expect("a tag that ends");
        rest = after;
        let name = tag.split_whitespace().next().unwrap().trim_end_matches('/');
        assert_eq!(tag.matches('"').count() % 2, 0, "{tag}");
        if let Some(name) = tag.strip_prefix('/') {
            assert_eq!(open.pop(), Some(name));
        } else if !tag.ends_with('/') {
            open.push(name);
        }
    }
    assert!(open.is_empty() && rest.trim().is_empty());
    assert_eq!(svg.matches(&format!(">{store}</text>")).count(), 6);
}

#[test]
fn measures_the_null_store() {
    measure("null", "3", &[]);
    measure("null", "6", &[]);
    measure("null", "6", &["--routed"]);
}

#[test]
fn measures_redis() {
    if Command::new("redis-server").arg("--version").output().is_err() {
        eprintln!("skipped: redis-server is not installed");
        return;
    }
    measure("redis", "3", &[]);
    measure("redis", "9", &[]);
}

#[test]
fn measures_ringdove_at_its_replicas_and_through_each_front() {
    if std::env::var_os("RINGDOVE").is_none() {
        eprintln!("skipped: RINGDOVE is not set");
        return;
    }
    measure("ringdove", "6", &["--routed"]);
    let (_turn, data) = (in_turn(), tempfile::tempdir().unwrap());
    let mut command = tool(data.path());
    command.args(["--stores", "ringdove", "--synced", "no", "--pipes", "2", "--rounds", "1"]);
    let output = command.args(["--reads", "one,redis,http"]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let table = String::from_utf8(output.stdout).unwrap();
    let stores = Vec::from_iter(table.lines().skip(2).filter_map(|line| line.split(" | ").nth(6)));
    assert_eq!(stores, ["ringdove", "ringdove-one", "ringdove-redis", "ringdove-http"]);
}

#[test]
fn ends_its_processes_when_it_is_interrupted() {
    let _turn = in_turn();
    let data = tempfile::tempdir().unwrap();
    let mut command = tool(data.path());
    command.args(["--stores", "null", "--rounds", "1000"]).stderr(Stdio::piped());
    let mut tool = command.stdout(Stdio::null()).spawn().unwrap();
    let lines = BufReader::new(tool.stderr.take().unwrap()).lines();
    let mut rounds = lines.map(Result::unwrap).skip_while(|line| !line.starts_with("Round"));
    assert!(rounds.next().is_some());
    assert!(!processes_in(data.path()).is_empty());
    kill_process(Pid::from_child(&tool), Signal::INT).unwrap();
    // The output must stay open meanwhile.
    rounds.for_each(drop);
    assert_eq!(tool.wait().unwrap().code(), Some(130));
    assert_eq!(processes_in(data.path()), Vec::<String>::new());
    assert_eq!(read_dir(data.path()).unwrap().count(), 0, "data is left");
}

#[test]
fn names_the_command_that_installs_a_store() {
    let data = tempfile::tempdir().unwrap();
    let run = |options: &[&str]| {
        let mut command = tool(data.path());
        command.args(["--ringdove", "/no/such/program", "--stores", "ringdove"]).args(options);
        let output = command.output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    let (code, message) = run(&[]);
    assert_eq!(code, Some(1));
    assert!(message.contains("`cargo build --profile dist --bin ringdove`"), "{message}");
    let (code, message) = run(&["--skip-missing"]);
    assert_eq!(code, Some(1));
    assert!(message.contains("no store is left to measure"), "{message}");
}

#[test]
fn measures_each_redis_command() {
    if Command::new("redis-server").arg("--version").output().is_err() {
        eprintln!("skipped: redis-server is not installed");
        return;
    }
    let (_turn, data) = (in_turn(), tempfile::tempdir().unwrap());
    let commands = "set,get,incr,hot-incr,hset,hget,sadd,zadd";
    let mut command = tool(data.path());
    command.args(["--stores", "redis,null", "--synced", "no", "--pipes", "1", "--rounds", "1"]);
    let output = command.args(["--commands", commands]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let table = String::from_utf8(output.stdout).unwrap();
    let measured = table.lines().skip(2).filter_map(|line| line.split(' ').nth(1));
    assert_eq!(Vec::from_iter(measured).join(","), commands);
}

const PAIRS: [&str; 4] = ["serial-pair 1", "serial-pair 16", "tagged-pair 1", "tagged-pair 16"];

/// Measures all conditional writes on a store, and returns the workload and pipeline of each run.
fn measure_conditional(store: &str) -> Vec<String> {
    let (_turn, data) = (in_turn(), tempfile::tempdir().unwrap());
    let json = data.path().join("runs.json");
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringdove-compare"));
    command.args(["--conditional", "cas,hot-cas,hot-jitter,hot-script,serial-pair,tagged-pair"]);
    command.args(["--stores", &format!("{store},null")]);
    command.args(["--seconds", "0.2", "--connections", "4", "--rounds", "1"]);
    let output = command.arg("--data").arg(data.path()).arg("--json").arg(&json).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let table = String::from_utf8(output.stdout).unwrap();
    assert!(table.contains(&format!("| hot-cas | 3 | 100 | 4 | {store} |")), "{table}");
    let json: Value = serde_json::from_str(&read_to_string(json).unwrap()).unwrap();
    let describe = |run: &Value| {
        let (name, number) = (run["operation"].as_str().unwrap(), |it: &str| run[it].as_u64());
        let operations = number("operations").unwrap();
        assert!(operations > 0 && number("most").is_some() == name.starts_with("hot"), "{run}");
        if let (Some(fewest), Some(most)) = (number("fewest"), number("most")) {
            assert!((4 * fewest..=4 * most).contains(&operations), "{run}");
        }
        format!("{name} {}", run["pipe"])
    };
    json["runs"].as_array().unwrap().iter().map(describe).collect()
}

#[test]
fn measures_the_transactions_of_etcd() {
    if Command::new("etcd").arg("--version").output().is_err() {
        eprintln!("skipped: etcd is not installed");
        return;
    }
    let single = ["cas 1", "cas 16", "hot-cas 1", "hot-jitter 1"];
    assert_eq!(measure_conditional("etcd"), [single, PAIRS].concat());
}

#[test]
fn measures_the_conditional_writes_of_ringdove() {
    if std::env::var_os("RINGDOVE").is_none() {
        eprintln!("skipped: RINGDOVE is not set");
        return;
    }
    let single = ["cas 1", "cas 16", "hot-cas 1", "hot-jitter 1", "hot-script 1"];
    assert_eq!(measure_conditional("ringdove"), [&single[..], &PAIRS].concat());
}

#[test]
fn refuses_options_that_do_not_fit_conditional_writes() {
    let cases = [
        ("--conditional cas --bytes 11", "at least 12 bytes"),
        ("--conditional cas --synced no", "cannot be used with"),
        ("--conditional hot-script --stores etcd", "no store is left to measure"),
        ("--one-node", "--conditional"),
        ("--conditional cas --nodes 4", "a multiple of 3"),
        ("--conditional cas --nodes 6 --stores etcd", "only with 3 nodes"),
    ];
    for (options, words) in cases {
        let data = tempfile::tempdir().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_ringdove-compare"));
        let output = command.current_dir(&data).args(options.split(' ')).output().unwrap();
        let message = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && message.contains(words), "{options}: {message}");
    }
}

#[test]
fn a_leader_that_pauses_delays_its_clients() {
    if Command::new("redis-server").arg("--version").output().is_err() {
        return eprintln!("NOT RUN: redis-server is not installed");
    }
    let _turn = in_turn();
    let data = tempfile::tempdir().unwrap();
    let options = ["--stores", "redis", "--pauses", "--adapt", "0.1"];
    let output = tool(data.path()).args(options).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(processes_in(data.path()), Vec::<String>::new());
    let table = String::from_utf8(output.stdout).unwrap();
    let rows = Vec::from_iter(table.lines().skip(2).map(|it| Vec::from_iter(it.split(" | "))));
    let roles = Vec::from_iter(rows.iter().map(|row| row[1]));
    assert_eq!(roles, ["none", "none", "a follower", "a follower", "the leader", "the leader"]);
    // A busy machine can only add to the wait for the end of the pause.
    assert!(rows[5][4].parse::<f64>().unwrap() > 50.0, "{table}");
}
