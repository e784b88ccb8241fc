//! Nodes with a wrong system clock, or on a machine that is suspended.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use super::history::{keep_history_of, mark};
use super::process::{Peer, directory, ringdove, run};
use super::tools::free_addr;
use crate::tools::TIMEOUT;

/// The library that `faketime` preloads. Under that wrapper, a kill would not reach the node.
fn faketime_library() -> String {
    let output = Command::new("faketime").args(["-m", "now", "printenv", "LD_PRELOAD"]).output();
    String::from_utf8(output.expect("faketime runs").stdout).expect("text").trim().to_owned()
}

/// Starts the node with this index among `addrs`. Node 0 gets its clock from `faketime`, with these settings.
fn start_node(dir: &Path, addrs: &[String], node: usize, faketime: &[(&str, &str)]) -> Peer {
    let name = format!("n{node}");
    let seeds = addrs.join(",");
    let mut command =
        ringdove(&["start", "--name", &name, "--listen", &addrs[node], "--seeds", &seeds]);
    command.arg("--data").arg(dir.join(name));
    if node == 0 {
        command.env("LD_PRELOAD", faketime_library()).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        command.envs(faketime.iter().copied());
    }
    Peer::run_by(command)
}

/// Writes a value and takes a lease, both for an hour.
fn write(peer: &Peer, name: &str) {
    peer.typed(&format!("put {name} v --ttl 1h")).with(0);
    peer.typed(&format!("lease acquire lease-{name} --ttl 1h")).with(0);
}

fn assert_alive(peer: &Peer, name: &str) {
    peer.typed(&format!("get {name}")).with(0);
    peer.typed(&format!("lease acquire lease-{name}")).with(9);
    let lease = peer.typed(&format!("lease inspect lease-{name} -o json")).with(0).json();
    assert!(lease["remaining_ms"].as_u64().is_some_and(|ms| ms < 7_200_000), "{lease}");
}

#[test]
#[ignore = "needs faketime"]
fn one_wrong_clock_expires_nothing_early() {
    let dir = directory();
    let offset_file = dir.path().join("offset");
    let set_clock = |offset: &str| {
        let new = dir.path().join("new");
        fs::write(&new, offset).and_then(|()| fs::rename(&new, &offset_file)).expect("written");
    };
    let addrs = [(); 3].map(|()| free_addr().to_string());
    let all = addrs.join(",");
    let file = offset_file.to_str().expect("text");
    let faketime = [("FAKETIME_TIMESTAMP_FILE", file), ("FAKETIME_NO_CACHE", "1")];
    let start = |node| start_node(dir.path(), &addrs, node, &faketime);
    let wait_until_whole = || run(&["status", "--wait", "10m", "--endpoint", &all]).with(0);
    set_clock("+0");
    let [mut wrong, right, third] = [0, 1, 2].map(start);
    wait_until_whole();
    write(&right, "before");
    for offset in ["+1d", "-1d"] {
        set_clock(offset);
        for moment in ["jump", "start"] {
            if moment == "start" {
                drop(wrong);
                wrong = start(0);
                wait_until_whole();
            }
            let name = format!("{moment}{offset}");
            assert_alive(&wrong, "before");
            write(&wrong, &name);
            assert_alive(&right, &name);
        }
        let until = Instant::now() + TIMEOUT;
        while !right.typed("status -o json").out.contains("n0 expires nothing by its own clock") {
            assert!(Instant::now() < until, "the status does not name the wrong clock");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
    // Alone, the node has only the time that it has saved.
    wrong.typed("put alone v --ttl 1h -w all").with(0);
    drop([wrong, right, third]);
    set_clock("+1d");
    let alone = start(0);
    alone.typed("get alone -r one").with(0);
    let force = "force-epoch --left n0 --others-are-gone";
    assert!(alone.typed(force).with(7).err.contains("--trust-clocks"));
    set_clock("+0");
    alone.wait_while(force, |it| it.err.contains("--trust-clocks")).with(0);
    alone.eventually("get alone", |it| it.code == 0);
}

#[test]
#[ignore = "needs faketime"]
fn a_revert_ends_by_the_slowest_clock() {
    let dir = directory();
    let addrs = [(); 2].map(|()| free_addr().to_string());
    let all = addrs.join(",");
    let [_slow, right] =
        [0, 1].map(|node| start_node(dir.path(), &addrs, node, &[("FAKETIME", "-0.8")]));
    run(&["status", "--wait", "10m", "--endpoint", &all]).with(0);
    keep_history_of(&right, "default", "1h");
    let good = mark();
    std::thread::sleep(Duration::from_secs(2));
    // The other node could have stamped a write after the command's start just like this one. On a
    // busy machine the command may start too late for that.
    let is_left = (0..20).any(|_| {
        right.typed("put k v").with(0);
        right.typed(&format!("revert k --to {good} --dry-run")).code == 4
    });
    assert!(is_left, "a key that has just changed is reverted");
    right.wait_while(&format!("revert k --to {good} --dry-run"), |it| it.code == 4).with(0);
    right.typed(&format!("revert k --to {good} --yes")).with(0);
    right.typed("get k").with(3);
}

#[cfg(target_os = "linux")]
#[test]
fn a_ttl_that_is_given_after_a_suspend_counts_from_the_present() {
    let dir = directory();
    let suspend_file = dir.path().join("suspended");
    let addrs = [(); 2].map(|()| free_addr().to_string());
    let mut command =
        ringdove(&["start", "--name", "n0", "--listen", &addrs[0], "--seeds", &addrs.join(",")]);
    command.arg("--data").arg(dir.path().join("n0"));
    command
        .env("LD_PRELOAD", super::process::preloaded("suspend", dir.path()))
        .env("SUSPEND_FILE", &suspend_file);
    let peer = Peer::run_by(command);
    let other = start_node(dir.path(), &addrs, 1, &[]);
    peer.typed("status --wait 10m").with(0);
    // Without another member, no heartbeat can correct the time.
    other.stop();
    fs::write(&suspend_file, "").expect("written");
    let woken = jiff::Timestamp::now() + Duration::from_secs(3600);
    peer.typed("put k v --ttl 10m -w one").with(0);
    let read = peer.typed("get k -r one -o json").with(0).json();
    let deadline = read["values"][0]["expires_at"].as_str().expect("a time");
    assert!(deadline.parse::<jiff::Timestamp>().expect("RFC 3339") > woken, "{deadline}");
}
