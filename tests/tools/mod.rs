//! Helpers for the tests with real processes: free ports, and third-party programs.
//!
//! `.ci/programs` installs those programs; no test does.

#![allow(dead_code, reason = "no test binary that includes this file needs all of it")]

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

/// A loopback address that is free for TCP and UDP, and that no other test of this process gets.
pub fn free_addr() -> SocketAddr {
    static TAKEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    loop {
        // Below the ephemeral ports: an outgoing connection could take one of those before the node
        // binds it, or while it restarts.
        let port = rand::random_range(10_000..30_000);
        let addr = SocketAddr::from(([127, 0, 0, 1], port));
        // Claimed before it is probed, because a probe would get in the way of the node that has
        // the port.
        let is_new = TAKEN.lock().expect("no holder panics").insert(port);
        if is_new && TcpListener::bind(addr).is_ok() && UdpSocket::bind(addr).is_ok() {
            return addr;
        }
    }
}

/// A file that `.ci/programs` puts below the target directory.
pub fn installed(path: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("programs").join(path);
    assert!(path.exists(), "{} is missing; .ci/programs installs it", path.display());
    path
}

/// The standard output of a program that must succeed.
pub fn output_of(command: &mut Command) -> String {
    let program = command.get_program().display().to_string();
    let output = command.output().unwrap_or_else(|why| {
        panic!("cannot run {program}: {why}; .ci/programs installs those of others")
    });
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program}: {}\n{printed}\n{errors}", output.status);
    printed
}
