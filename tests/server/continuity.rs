//! Which restarts keep the previous actor ID, tested with real processes that are killed and
//! copied.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use ringdove::client::Client;
use ringdove::rt;
use ringdove_protocol::causality::Dot;
use rustix::process::{Pid, Signal, kill_process};

use super::key;
use crate::tools::client_options;
use crate::tools::ringdove_command;

fn start(data: &Path, pages: &Path) -> Command {
    let mut command = ringdove_command();
    command.args(["start", "--listen", "127.0.0.1:0", "--shards", "2", "--data"]);
    command.arg(data).arg("--pages").arg(pages);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// A node in a process of its own. Killed when it is dropped.
struct Peer {
    child: Child,
    client: Client,
}

impl Peer {
    fn start(data: &Path, pages: &Path) -> Self {
        let mut child = start(data, pages).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let listening = lines.find_map(|line| {
            line.unwrap()
                .strip_prefix("listening on ")
                .map(|rest| rest.split(',').next().unwrap().to_owned())
        });
        std::thread::spawn(move || lines.for_each(drop));
        let endpoint = [listening.unwrap()];
        let client = rt::block_on(Client::open(&endpoint, client_options(), None)).unwrap();
        Peer { child, client }
    }

    /// Writes a key, and returns the dot that was minted for the write.
    fn put(&self, name: &str) -> Dot {
        let key = key(name);
        rt::block_on(self.client.put(&key, "v").blind().send()).unwrap().dot.unwrap()
    }

    fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Asks the node to stop, and waits until it has.
    fn stop(mut self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        // The process may already have ended during the test.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Directories for data and restore detection.
struct Place {
    dir: tempfile::TempDir,
}

impl Place {
    fn new() -> Self {
        let place = Place { dir: tempfile::tempdir().unwrap() };
        fs::create_dir(place.pages()).unwrap();
        place
    }

    fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn pages(&self) -> PathBuf {
        self.dir.path().join("pages")
    }

    fn start(&self) -> Peer {
        Peer::start(&self.data(), &self.pages())
    }

    fn copy(&self, from: &str, to: &str) {
        let path = |name: &str| self.dir.path().join(name);
        let copied = Command::new("cp").arg("-a").args([path(from), path(to)]).status();
        assert!(copied.unwrap().success());
    }
}

#[test]
fn a_killed_process_is_followed_by_one_that_counts_on() {
    let place = Place::new();
    let peer = place.start();
    let first = peer.put("k");
    let elsewhere = peer.put("another slot");
    peer.kill();
    let peer = place.start();
    assert_eq!(peer.put("k"), Dot::new(first.actor, first.counter + 1));
    peer.stop();
    let peer = place.start();
    assert_eq!(peer.put("k"), Dot::new(first.actor, first.counter + 2));
    assert_eq!(peer.put("another slot"), Dot::new(first.actor, elsewhere.counter + 1));
}

#[test]
fn after_a_reboot_it_is_another_actor_that_writes() {
    let place = Place::new();
    let peer = place.start();
    let first = peer.put("k");
    peer.kill();
    // A reboot clears files that are in memory.
    fs::remove_dir_all(place.pages()).unwrap();
    fs::create_dir(place.pages()).unwrap();
    let peer = place.start();
    assert_ne!(peer.put("k").actor, first.actor);
}

#[test]
fn a_restored_old_copy_is_another_actor_each_time() {
    let place = Place::new();
    let peer = place.start();
    let first = peer.put("k");
    peer.stop();
    place.copy("data", "backup");
    let peer = place.start();
    let lost = peer.put("k");
    assert_eq!(lost.actor, first.actor, "it was the same directory still");
    peer.kill();
    let mut actors = vec![first.actor];
    for _ in 0..2 {
        fs::remove_dir_all(place.data()).unwrap();
        place.copy("backup", "data");
        let peer = place.start();
        let restored = peer.put("k");
        assert!(!actors.contains(&restored.actor), "{restored} may name what was lost: {lost}");
        actors.push(restored.actor);
        peer.kill();
    }
}

fn refused(ended: Output) -> String {
    let err = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(1), "{err}");
    err
}

#[test]
fn a_directory_and_its_copy_do_not_run_side_by_side() {
    let place = Place::new();
    let peer = place.start();
    peer.put("k");
    place.copy("data", "copy");
    let copy = place.dir.path().join("copy");
    let err = refused(start(&copy, &place.pages()).output().unwrap());
    assert!(err.contains("runs on a copy of") && err.contains("or this is the copy"), "{err}");
    assert!(err.contains("stop the other process, or start with an empty directory"), "{err}");
    let first = peer.put("k");
    let err = refused(start(&place.data(), &place.pages()).output().unwrap());
    assert!(err.contains("in use by another process"), "{err}");
    peer.kill();
    let peer = Peer::start(&copy, &place.pages());
    assert_ne!(peer.put("k").actor, first.actor, "the original went on after it was copied");
    peer.kill();
    let inside = refused(start(&place.data(), &place.data()).output().unwrap());
    assert!(inside.contains("copied along"), "{inside}");
}
