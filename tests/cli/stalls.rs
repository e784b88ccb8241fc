//! Three real nodes, of which one has a disk that hangs, or is restarted, while the others have clients.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use super::process::{Peer, directory, preloaded, ringdove, run};
use super::stable::Three;
use super::tools::free_addr;
use super::upgrades::{metrics, until_shown, until_switched};
use crate::tools::real_deadlines;

/// Sends inline Redis commands whose replies have one line each, and returns those.
pub(super) fn redis(addr: &str, commands: &[String]) -> Vec<String> {
    let mut stream = TcpStream::connect(addr).expect("it listens");
    stream.write_all((commands.join("\r\n") + "\r\n").as_bytes()).expect("sent");
    BufReader::new(stream).lines().take(commands.len()).map(|line| line.expect("a reply")).collect()
}

pub(super) fn readiness(peer: &Peer) -> String {
    let mut stream = TcpStream::connect(&peer.addr).expect("it listens");
    let request = "GET /health/ready HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).expect("sent");
    std::io::read_to_string(stream).expect("text")
}

#[cfg(target_os = "linux")]
#[test]
fn an_idle_disk_that_hangs_is_named_and_avoided_until_it_works_again() {
    let _real = real_deadlines();
    let dir = directory();
    let hang_file = dir.path().join("hang");
    let addrs = [(); 3].map(|()| free_addr().to_string());
    let all = addrs.join(",");
    let start = |node: usize| {
        let name = format!("n{node}");
        let mut command =
            ringdove(&["start", "--name", &name, "--listen", &addrs[node], "--seeds", &all]);
        command.arg("--data").arg(dir.path().join(name));
        if node == 0 {
            command
                .env("LD_PRELOAD", preloaded("hanging_fsync", dir.path()))
                .env("HANG_FILE", &hang_file);
        }
        Peer::run_by(command)
    };
    let [sick, well, _third] = [0, 1, 2].map(start);
    run(&["status", "--wait", "10m", "--endpoint", &all]).with(0);

    until_switched(&sick);

    fs::write(&hang_file, "").expect("written");
    // Its heartbeats go on although it has a vote and a ring to save. A leader with such a disk cannot
    // decide the change, so the outcome does not matter.
    well.typed("bucket set other --strict");
    until_shown("ringdove_member_problem{member=\"n0\",code=\"hung-disk\"} 1", || metrics(&well));
    let status = well.typed("status --check").with(8).out;
    assert!(status.contains("n0 has a disk that hangs"), "{status}");
    assert_eq!(well.typed("status -o json").json()["survives"], 0);
    assert!(readiness(&sick).starts_with("HTTP/1.1 503"));
    assert!(readiness(&well).starts_with("HTTP/1.1 200"));
    // These fill more than a segment, and a third of them has the sick node as its preferred replica.
    let value = "v".repeat(30_000);
    let writes = Vec::from_iter((0..100).map(|key| format!("SET key{key} {value}")));
    for peer in [&well, &sick] {
        assert_eq!(redis(&peer.addr, &writes), ["+OK"; 100]);
    }

    fs::remove_file(&hang_file).expect("it exists");
    well.typed("status --wait 10m").with(0);
    until_shown("HTTP/1.1 200", || readiness(&sick));
}

/// The earlier process may have been killed between naming a file and the fsync of its directory.
#[cfg(target_os = "linux")]
#[test]
fn a_start_fsyncs_the_directories_that_it_finds() {
    let dir = directory();
    let parent = dir.path().canonicalize().expect("it exists");
    let data = parent.join("data");
    let fsync_log = parent.join("fsyncs");
    let command = || {
        let mut command = ringdove(&["start", "--listen", "127.0.0.1:0", "--shards", "2"]);
        command.arg("--data").arg(&data);
        command
    };
    assert_eq!(Peer::run_by(command()).stop(), 0);

    let mut logged = command();
    logged.env("LD_PRELOAD", preloaded("hanging_fsync", &parent)).env("FSYNC_LOG", &fsync_log);
    let _peer = Peer::run_by(logged);
    let synced = fs::read_to_string(fsync_log).expect("it has fsynced");
    for needed in [data.join("shard-0"), data.join("shard-1"), data, parent] {
        assert!(synced.lines().any(|it| Path::new(it) == needed), "{needed:?} is not in {synced}");
    }
}

#[test]
fn no_increment_repeats_a_number_while_another_node_restarts() {
    let mut three = Three::start();
    until_switched(three.at(0));
    let addrs = [1, 2, 1, 2].map(|node| three.at(node).addr.clone());
    let commands = Vec::from_iter((0..9).map(|key| format!("INCR id{key}")));
    let is_done = AtomicBool::new(false);
    let draw = |addr: &String| {
        let mut drawn = Vec::new();
        // The bound ends the thread if the restarts fail.
        while !is_done.load(Ordering::Relaxed) && drawn.len() < 1_000_000 {
            drawn.extend(redis(addr, &commands).into_iter().enumerate());
        }
        drawn
    };
    let drawn = std::thread::scope(|scope| {
        let clients = addrs.each_ref().map(|addr| scope.spawn(|| draw(addr)));
        for _ in 0..3 {
            assert_eq!(three.peers[0].take().expect("it runs").stop(), 0);
            three.restart(0);
        }
        is_done.store(true, Ordering::Relaxed);
        clients.map(|client| client.join().expect("it has not failed")).concat()
    });
    assert_eq!(drawn.iter().find(|(_, reply)| !reply.starts_with(':')), None);
    assert_eq!(BTreeSet::from_iter(&drawn).len(), drawn.len());
}
