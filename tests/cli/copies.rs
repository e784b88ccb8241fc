//! `plan copies` and `apply copies`, with nodes in processes of their own.

use std::io::{BufRead, BufReader};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use ringdove::client::{Answer, Client, Key, Level, Question};
use ringdove::rt;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::process::{Ended, Peer, directory, ringdove, run};
use super::tools::free_addr;
use crate::tools::client_options;

/// Nodes that are named after their zones and their order: `east0`, `east1`, `west2`.
struct Cluster {
    dir: TempDir,
    peers: Vec<Peer>,
}

impl Cluster {
    fn found(zone: &str, nodes: usize) -> Self {
        let mut cluster = Cluster { dir: directory(), peers: Vec::new() };
        let addrs = Vec::from_iter((0..nodes).map(|_| free_addr().to_string()));
        cluster.start(zone, &addrs, &addrs.join(","));
        cluster
    }

    fn join(&mut self, zone: &str, nodes: usize) {
        let addrs = Vec::from_iter((0..nodes).map(|_| free_addr().to_string()));
        self.start(zone, &addrs, &self.peers[0].addr.clone());
    }

    fn start(&mut self, zone: &str, addrs: &[String], seeds: &str) {
        for addr in addrs {
            let name = format!("{zone}{}", self.peers.len());
            let data = self.dir.path().join(&name);
            let data = data.to_str().expect("a path in UTF-8");
            let place = ["--name", &name, "--zone", zone, "--listen", addr, "--data", data];
            let rest = ["start", "--seeds", seeds, "--sync", "os"];
            self.peers.push(Peer::listening(&[&rest[..], &place].concat()));
        }
        let all = Vec::from_iter(self.peers.iter().map(|peer| peer.addr.as_str())).join(",");
        run(&["status", "--wait", "10m", "--endpoint", &all]).with(0);
    }

    /// Runs a command at the first node. It must succeed.
    fn run(&self, command: &str) -> Ended {
        self.peers[0].run(&Vec::from_iter(command.split(' '))).with(0)
    }

    /// Waits until former replicas have dropped their copies. Then checks that each of these keys
    /// is on exactly so many members, whose names begin alike.
    fn assert_held(&self, keys: &[Key], copies: usize, prefix: &str) {
        let has_no_former = || {
            let ring = self.run("ring -o json").json();
            ring["partitions"]
                .as_array()
                .expect("a list")
                .iter()
                .all(|at| at["former"] == json!([]))
        };
        let is_dropped = (0..600).any(|_| {
            has_no_former() || {
                std::thread::sleep(Duration::from_millis(100));
                false
            }
        });
        assert!(is_dropped, "{}", self.run("doctor").out);
        rt::block_on(async {
            let client = connect(&self.peers[0].addr).await;
            for key in keys {
                let got = client.get(key).level(Level::All).await.expect("a read");
                let values = Vec::from_iter(got.values.iter().map(|(_, value)| &value.bytes[..]));
                assert_eq!(values, [key.key()], "{key:?}");
            }
            // The first keys were written before any change, so no write of them is in flight.
            for key in &keys[..FIRST_KEYS] {
                let (bucket, name) = (key.bucket().to_owned(), key.key().to_vec());
                let answer = client.ask(Question::Explain { bucket, key: name }).await;
                let Ok(Answer::Explain(explained)) = answer else { panic!("{answer:?}") };
                let holders = explained.replicas.iter().filter(|it| !it.values.is_empty());
                let holders = Vec::from_iter(holders.map(|it| it.name.as_str()));
                assert_eq!(holders.len(), copies, "{key:?}: {holders:?}");
                assert!(holders.iter().all(|name| name.starts_with(prefix)), "{holders:?}");
            }
        });
    }
}

async fn connect(addr: &str) -> Client {
    Client::open(&[addr], client_options(), None).await.expect("a connection").endpoints_only()
}

/// How many keys are written before [`Writer::start`] returns.
const FIRST_KEYS: usize = 20;

/// Writes new keys at one node, each with its name as its value.
struct Writer {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Vec<Key>>,
}

impl Writer {
    /// With `local`, the writes are local and strict.
    fn start(peer: &Peer, bucket: &'static str, local: bool) -> Self {
        let (stop, addr) = (Arc::new(AtomicBool::new(false)), peer.addr.clone());
        let (stopped, (started, has_started)) = (Arc::clone(&stop), std::sync::mpsc::channel());
        let thread = std::thread::spawn(move || {
            rt::block_on(async {
                let (client, mut acknowledged) = (connect(&addr).await, Vec::new());
                for number in (0..20_000).take_while(|_| !stopped.load(Ordering::Relaxed)) {
                    let key = Key::new(bucket, number.to_string().as_bytes()).expect("a key");
                    let put = client.put(&key, number.to_string());
                    let put = if local { put.local().strict() } else { put };
                    acknowledged.extend(put.await.is_ok().then_some(key));
                    if acknowledged.len() >= FIRST_KEYS {
                        let _ = started.send(());
                        rt::sleep(Duration::from_millis(20)).await;
                    }
                }
                acknowledged
            })
        });
        has_started.recv().expect("the first writes succeed");
        Writer { stop, thread }
    }

    /// Returns the keys whose writes were acknowledged.
    fn finish(self) -> Vec<Key> {
        self.stop.store(true, Ordering::Relaxed);
        let keys = self.thread.join().expect("the writer");
        assert!(keys.len() > FIRST_KEYS, "no write succeeded during the change");
        keys
    }
}

fn one_line(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

#[test]
fn copies_go_up_and_down_under_writes_with_a_pause_and_an_abort() {
    let cluster = Cluster::found("east", 5);
    let writer = Writer::start(&cluster.peers[1], "up", false);
    cluster.run("pause");
    let paused = cluster.peers[0].run(&["apply", "copies", "4", "--wait", "1m"]).with(8);
    assert!(paused.err.contains("rebalancing is paused"), "{}", paused.err);
    let status = one_line(&cluster.run("status").out);
    assert!(status.contains("replicas: 0 of ") && status.contains("done, paused"), "{status}");
    assert!(status.contains("copies changing from 3 to 4"), "{status}");
    let aborted = cluster.run("abort").out;
    assert!(aborted.contains("Copies return to 3."), "{aborted}");
    cluster.run("resume --wait 10m");

    let plan = cluster.run("plan copies 5").out;
    assert!(plan.contains("Copies change from 3 to 5."), "{plan}");
    let command = plan.lines().last().and_then(|it| it.strip_prefix("To apply: ringdove "));
    let (command, _) = command.and_then(|it| it.split_once(" --endpoint")).expect("a command");
    cluster.run(&format!("{command} --wait 10m"));
    let up = writer.finish();
    cluster.assert_held(&up, 5, "east");

    let writer = Writer::start(&cluster.peers[2], "down", false);
    cluster.run("apply copies 3 --wait 10m");
    let placement = &cluster.run("status -o json").json()["placement"];
    assert_eq!((&placement["copies"], &placement["previous"]), (&json!(3), &Value::Null));
    cluster.assert_held(&[up, writer.finish()].concat(), 3, "east");
}

#[test]
fn a_second_site_is_added_and_removed_under_writes_in_both() {
    let mut cluster = Cluster::found("east", 3);
    cluster.run("apply copies east=3 --wait 10m");
    let writer = Writer::start(&cluster.peers[1], "east", true);
    cluster.join("west", 2);
    let plan = cluster.run("plan copies east=3 west=2 -o json").json();
    assert_eq!(plan["copies_after"], json!({"east": 3, "west": 2}));
    assert_eq!(plan["warnings"][0]["code"], "quorum-spans-zones");
    cluster.run("apply copies east=3 west=2 --wait 10m");
    let members = cluster.run("members").out;
    assert!(members.contains("copies: east=3 (3 members) · west=2 (2 members)\n"), "{members}");
    let east = writer.finish();
    cluster.assert_held(&east, 5, "");

    // The west's local writes succeed until its last replica goes, and must outlive it.
    let writer = Writer::start(&cluster.peers[4], "west", true);
    cluster.run("apply copies east=3 --wait 10m");
    let all = [writer.finish(), east].concat();
    cluster.assert_held(&all, 3, "east");
    cluster.run("apply leave west3 west4 --wait 10m");
    cluster.peers.truncate(3);
    cluster.assert_held(&all, 3, "east");
}

#[test]
fn a_change_that_a_later_one_undoes_is_not_reported_as_done() {
    let cluster = Cluster::found("east", 4);
    // The fourth copy cannot be made, so the first change lasts until the second one.
    cluster.peers[3].freeze();
    let first = ["apply", "copies", "4", "--wait", "10m", "--endpoint", &cluster.peers[0].addr];
    let mut first = ringdove(&first).spawn().expect("it runs");
    let decided = BufReader::new(first.stdout.as_mut().expect("a pipe")).lines().next();
    assert!(decided.is_some(), "it prints the outcome before it waits");
    cluster.run("abort");
    let told = Ended::of(first.wait_with_output().expect("it ends")).with(8);
    let said = "a later change has undone this one: the copies are 3, not 4\n";
    assert!(told.err.ends_with(said), "{}", told.err);
}

#[test]
fn impossible_copies_are_refused_and_a_repeated_change_changes_nothing() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    for (words, code, why) in [
        (&["10"][..], 2, "10 copies are too many"),
        (&["3", "east=3"], 2, "is not of the form ZONE=NUMBER"),
        (&["east=3"], 7, "no member is in the zone \"east\""),
        (&["2", "--plan", "00000000"], 7, "plan 00000000 no longer holds"),
    ] {
        let refused = peer.run(&[&["apply", "copies"], words].concat()).with(code);
        assert!(refused.err.contains(why), "{}", refused.err);
    }
    peer.run(&["apply", "zone", "ann=east"]).with(0);
    let apply = ["apply", "copies", "east=1", "--yes", "--wait", "10m", "-o", "json"];
    assert!(peer.run(&apply[..3]).with(2).err.contains("add --yes"));
    assert_eq!(peer.run(&apply).with(0).json()["changed"], true);
    assert_eq!(peer.run(&apply).with(0).json()["changed"], false);
    assert_eq!(peer.run(&["ring", "-o", "json"]).with(0).json()["copies"], 1);
}

#[test]
fn the_copy_rate_outlasts_a_restart() {
    let dir = directory();
    let rate = |peer: &Peer| peer.typed("copy-rate -o json").with(0).out;
    let peer = Peer::start(dir.path());
    peer.typed("copy-rate 8Mbit").with(0);
    peer.typed("copy-rate 8").with(2);
    assert_eq!(peer.stop(), 0);

    let peer = Peer::start(dir.path());
    assert_eq!(rate(&peer), "{\"bytes_per_second\":1000000}\n");
    peer.typed("copy-rate off").with(0);
    assert_eq!(rate(&peer), "{\"bytes_per_second\":null}\n");
}
