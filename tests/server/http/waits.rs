//! Long polls for one key, and the limits that all waiting requests share.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::feed::Events;
use super::{ABSENT, Answer, Http, JSON, ask, await_waiting};
use crate::tools::environment;
use crate::tools::ringdove_command;
use crate::{Cluster, eventually};

/// Sends a long poll for the change after an answer, and does not read the response.
fn poll_after(addr: SocketAddr, key: &str, last: &Answer) -> Http {
    let floor = last.header("ringdove-floor").or(last.header("ringdove-context"));
    let mut headers = vec![("if-none-match", last.etag())];
    headers.extend(floor.map(|floor| ("ringdove-floor", floor)));
    let mut http = Http::to(addr);
    http.begin(&format!("GET /v1/kv/b/{key}?wait=1m"), &headers, b"");
    http
}

#[test]
fn a_long_poll_at_any_node_is_answered_by_each_kind_of_change() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let mut last = ask(cluster.addrs[0], "GET /v1/kv/b/k?wait=1m", &[], b"");
    assert_eq!((last.status, last.etag()), (404, ABSENT), "without a tag it is answered at once");
    let json_body = ("content-type", "application/json");
    for (at, (line, body, status, shown)) in [
        ("PUT /v1/kv/b/k", "tea", 200, "tea"),
        ("PUT /v1/kv/b/k?blind", "jam", 409, "conflict"),
        ("DELETE /v1/kv/b/k", "", 404, "not_found"),
        ("POST /v1/counter/b/k", r#"{"op":"increment","by":7}"#, 200, "7"),
        ("DELETE /v1/kv/b/k", "", 404, "not_found"),
        ("POST /v1/set/b/k", r#"{"op":"put","members":[{"name":"a"}]}"#, 409, "/v1/set/b/k"),
    ]
    .into_iter()
    .enumerate()
    {
        let (watcher, writer) = (cluster.addrs[at % 3], cluster.addrs[(at + 1) % 3]);
        let mut poll = poll_after(watcher, "k", &last);
        await_waiting(watcher, 1);
        assert_eq!(ask(writer, line, &[json_body], body.as_bytes()).status, 200, "{line}");
        let next = poll.answer(false);
        assert!(next.status == status && next.text().contains(shown), "{line}: {next:?}");
        assert_ne!(next.etag(), last.etag());
        last = next;
    }
}

#[test]
fn an_unchanged_key_gives_304_and_a_missed_change_is_told_at_once() {
    let cluster = Cluster::start(&[1]);
    let mut http = Http::to(cluster.addrs[0]);
    let absent = http.ask("GET /v1/kv/b/k?wait=20ms", &[("if-none-match", ABSENT)], b"");
    assert_eq!((absent.status, absent.etag()), (304, ABSENT));
    http.ask("PUT /v1/kv/b/k", &[], b"v");
    let read = http.ask("GET /v1/kv/b/k?wait=1m", &[("if-none-match", ABSENT), JSON], b"");
    assert_eq!(read.json()["values"][0]["value"], "v");
    let floor = ("ringdove-floor", read.header("ringdove-floor").unwrap());
    let same = http.ask("GET /v1/kv/b/k?wait=20ms", &[("if-none-match", read.etag()), floor], b"");
    assert_eq!((same.status, same.etag()), (304, read.etag()));
    assert_eq!(same.header(floor.0), Some(floor.1));

    let two = format!("{ABSENT}, {}", read.etag());
    for (query, header) in [
        ("wait=61s", JSON),
        ("wait=soon", JSON),
        ("wait=1s&r=serial", JSON),
        ("wait=1s", ("if-match", ABSENT)),
        ("wait=1s", ("if-none-match", "*")),
        ("wait=1s", ("if-none-match", &two)),
    ] {
        let refused = http.ask(&format!("GET /v1/kv/b/k?{query}"), &[header], b"");
        assert_eq!(refused.problem(), "400 invalid", "{query} {header:?}");
    }
}

#[test]
fn many_watchers_reach_the_final_value_while_a_node_dies() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let (addrs, doomed) = (&cluster.addrs, cluster.nodes[2].take().unwrap());
    let write = |number: u32| {
        // A write that the dying node coordinates has an unknown outcome.
        eventually("a write succeeds", || {
            let answer = ask(addrs[0], "PUT /v1/kv/b/k", &[], number.to_string().as_bytes());
            answer.unless(&["504 outcome_unknown"])
        });
    };
    let follow = |first: usize| {
        let (mut last, mut number) = (ask(addrs[first], "GET /v1/kv/b/k", &[], b""), 0);
        let mut nodes = addrs[..2].iter().cycle().skip(first);
        eventually("the final value is seen", || {
            let next = poll_after(*nodes.next().unwrap(), "k", &last).answer(false);
            assert!([200, 304, 409, 503].contains(&next.status), "{next:?}");
            if next.status == 200 {
                let before = std::mem::replace(&mut number, next.text().parse().unwrap());
                assert!(before <= number, "{number} came after {before}");
            }
            if next.status != 503 {
                last = next;
            }
            if number == 20 { Ok(()) } else { Err(format!("{last:?}")) }
        });
    };
    write(0);
    std::thread::scope(|scope| {
        for watcher in 0..8 {
            scope.spawn(move || follow(watcher % 2));
        }
        addrs[..2].iter().for_each(|addr| await_waiting(*addr, 4));
        (1..10).for_each(write);
        doomed.kill();
        (10..=20).for_each(write);
    });
}

#[test]
fn a_client_that_half_closes_gets_the_current_state() {
    let cluster = Cluster::start(&[1]);
    let addr = cluster.addrs[0];
    let absent = ask(addr, "GET /v1/kv/b/k", &[], b"");
    for status in [304, 200] {
        let mut poll = poll_after(addr, "k", &absent);
        poll.half_close();
        await_waiting(addr, 0);
        assert_eq!(poll.answer(false).status, status);
        ask(addr, "PUT /v1/kv/b/k", &[], b"v");
    }
}

#[test]
fn a_stopping_node_ends_its_waits() {
    let mut cluster = Cluster::start(&[1]);
    let addr = cluster.addrs[0];
    let mut poll = poll_after(addr, "k", &ask(addr, "GET /v1/kv/b/k", &[], b""));
    let mut events = Events::open(addr, "/v1/changes/b", &[]);
    assert_eq!(events.next().name, "ready");
    await_waiting(addr, 2);
    cluster.nodes[0].take().unwrap().stop();
    let refused = poll.answer(false);
    assert_eq!((refused.status, &refused.json()["error"]["retryable"]), (503, &true.into()));
    assert_eq!(events.next().data["error"], refused.json()["error"]);
    assert!(events.has_ended());
}

/// A node in a process of its own. Dropping it ends the process.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn waits_leave_room_for_other_clients_and_abandoned_ones_free_theirs() {
    let (directory, addr) = (tempfile::tempdir().unwrap(), crate::free_addr());
    // The limit of open files sets the limit of clients.
    let script =
        format!("ulimit -n 128 && exec \"$0\" start --shards 1 --data data --listen {addr}");
    let mut command = Command::new("sh");
    command
        .args(["-c", &script, env!("CARGO_BIN_EXE_ringdove")])
        .current_dir(&directory)
        .envs(environment());
    command.env("RINGDOVE_PAGES", directory.path()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut node = Process(command.spawn().unwrap());
    let mut lines = BufReader::new(node.0.stdout.as_mut().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("serving cluster")));
    let absent = ask(addr, "GET /v1/kv/b/k?wait=1s", &[], b"");
    assert_eq!(absent.status, 404, "{absent:?}");

    let poll = poll_after(addr, "k", &absent);
    await_waiting(addr, 1);
    let mut streams = Vec::new();
    let refused = loop {
        match Events::try_open(addr, "/v1/changes", &[]) {
            Ok(events) => streams.push(events),
            Err(refused) => break refused,
        }
        assert!(streams.len() < 64, "there is no limit");
    };
    assert_eq!(refused.problem(), "503 too_many_waiting");
    assert_eq!(poll_after(addr, "k", &absent).answer(false).problem(), "503 too_many_waiting");
    let mut others = Vec::from_iter((0..streams.len() / 2).map(|_| Http::to(addr)));
    for other in &mut others {
        assert_eq!(other.ask("GET /v1/kv/b/k", &[], b"").status, 404);
    }

    drop((poll, streams));
    await_waiting(addr, 0);
    assert_eq!(Events::open(addr, "/v1/changes", &[]).next().name, "ready");
}

/// The node has a process of its own, so that each process needs only one end of the connections.
#[test]
#[ignore = "needs a hard limit of 12,000 open files"]
fn a_node_serves_10_000_clients_of_which_5_000_wait() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    assert!(maximum.is_none_or(|files| files >= 12_000), "`ulimit -Hn` is {maximum:?}");
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("the hard limit");
    let directory = tempfile::tempdir().expect("a directory");
    let addr = crate::free_addr();
    let mut command = ringdove_command();
    command.args(["start", "--shards", "1", "--data", "data", "--listen", &addr.to_string()]);
    command.current_dir(&directory).env("RINGDOVE_PAGES", directory.path());
    let mut node = Process(command.stdout(Stdio::piped()).spawn().expect("it runs"));
    let mut lines = BufReader::new(node.0.stdout.as_mut().expect("piped")).lines();
    assert!(lines.any(|line| line.expect("text").starts_with("serving cluster")));

    // Redis clients come first, because only they may be idle for ever. Polls and idle HTTP
    // connections end after a minute.
    let ping = || {
        let mut redis = Http::to(addr);
        redis.send(b"PING\r\n");
        match redis.line() {
            reply if reply == "+PONG" => Ok(redis),
            refusal => Err(refusal),
        }
    };
    let mut others = Vec::from_iter((0..4_999).map(|_| ping().expect("a client below the limit")));

    let mut first = Http::to(addr);
    let absent = first.ask("GET /v1/kv/b/k?wait=1s", &[], b"");
    let mut polls = Vec::new();
    while polls.len() < 5_000 {
        // More at once could overflow the listen queue.
        polls.extend((0..100).map(|_| poll_after(addr, "k", &absent)));
        let line = format!("ringdove_http_waiting_requests {}\n", polls.len());
        eventually("all polls wait", || {
            let metrics = first.ask("GET /metrics", &[], b"").text();
            if metrics.contains(&line) { Ok(()) } else { Err(metrics) }
        });
    }
    let above = first.ask("GET /v1/kv/b/k?wait=1m", &[("if-none-match", ABSENT)], b"");
    assert_eq!(above.problem(), "503 too_many_waiting");

    assert_eq!(ping().err().as_deref(), Some("-ERR max number of clients reached"));
    let mut above = Http::to(addr);
    assert_eq!(above.ask("GET /v1/kv/b/k", &[], b"").status, 503);
    others.pop();
    eventually("a client that has left makes room", ping);

    assert_eq!(first.ask("PUT /v1/kv/b/k", &[], b"v").status, 200);
    for poll in &mut polls {
        assert_eq!(poll.line(), "HTTP/1.1 200 OK");
    }
    // The end that closes first keeps its port for a minute, and other tests need ports.
    drop(node);
}

#[test]
fn an_available_long_poll_follows_the_hints_of_a_node_without_any_replica() {
    let cluster = Cluster::start(&[1; 4]);
    let (alone, others) = cluster.addrs.split_at(1);
    cluster.links.split(&[alone, others]);
    cluster.wait_for_up(0, 1);
    // A replica would know that the key has no value.
    let mut paths = (0..1_000).map(|number| format!("/v1/kv/b/k{number}?available"));
    let path =
        paths.find(|path| cluster.http(0, &format!("GET {path}"), "").status == 503).unwrap();
    let add = |value| assert_eq!(cluster.http(0, &format!("PUT {path}&blind"), value).status, 200);
    add("tea");
    let first = cluster.http(0, &format!("GET {path}&wait=1m"), "");
    assert_eq!((first.status, first.text()), (200, "tea".to_owned()));
    assert_eq!(first.header("ringdove-source"), Some("hints"));

    let known = [("if-none-match", first.etag()), JSON];
    let unchanged = ask(alone[0], &format!("GET {path}&wait=10ms"), &known, b"");
    assert_eq!((unchanged.status, unchanged.header("ringdove-short")), (304, Some("true")));
    let mut poll = Http::to(alone[0]);
    poll.begin(&format!("GET {path}&wait=1m"), &known, b"");
    await_waiting(alone[0], 1);
    add("jam");
    assert_eq!(poll.answer(false).json()["values"].as_array().map(Vec::len), Some(2));

    let strict = path.replace("available", "wait=1m");
    assert_eq!(cluster.http(0, &format!("GET {strict}"), "").problem(), "503 level_not_met");
}
