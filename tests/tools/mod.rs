//! Helpers for the tests with real processes: deadlines, free ports, clusters, and third-party programs.
//!
//! `.ci/programs` installs those programs; no test does.

#![allow(dead_code, reason = "no test binary that includes this file needs all of it")]

#[allow(clippy::unwrap_used, reason = "a failure ends the test")]
pub mod cluster;
#[allow(clippy::unwrap_used, reason = "a failure ends the test")]
mod shared;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use ringdove::client::ClientOptions;
use ringdove::server::NodeConfig;
use ringdove_protocol::timeouts::TimeoutFactor;

/// Multiplies the product's deadlines, so that a busy machine causes no error. No test retries a request
/// because of one.
const TIMEOUT_FACTOR: TimeoutFactor = TimeoutFactor::new(10);

/// The limit on every wait of a test. It is longer than the product's own deadlines, whose errors say more.
pub const TIMEOUT: Duration = Duration::from_secs(180);

thread_local! {
    static FACTOR: Cell<TimeoutFactor> = const { Cell::new(TIMEOUT_FACTOR) };
}

/// For a test about time: the nodes, clients and commands that this thread starts have the deadlines of
/// the manual, until the result is dropped.
pub fn real_deadlines() -> RealDeadlines {
    FACTOR.set(TimeoutFactor::ONE);
    RealDeadlines
}

/// See [`real_deadlines`].
#[must_use]
pub struct RealDeadlines;

impl Drop for RealDeadlines {
    fn drop(&mut self) {
        FACTOR.set(TIMEOUT_FACTOR);
    }
}

/// The configuration of a node in this process.
pub fn node_config(data: impl Into<PathBuf>) -> NodeConfig {
    // Many tests fill a bucket with `MSET`, or are about ordered batches.
    NodeConfig { timeout_factor: FACTOR.get(), non_atomic: true, ..NodeConfig::new(data) }
}

/// The factor of this test's deadlines.
pub fn timeout_factor() -> TimeoutFactor {
    FACTOR.get()
}

/// The options of a client in this process.
pub fn client_options() -> ClientOptions {
    let defaults = ClientOptions::default();
    ClientOptions {
        timeout: defaults.timeout * FACTOR.get(),
        connect_timeout: defaults.connect_timeout * FACTOR.get(),
        ..defaults
    }
}

/// The environment of a program that runs `ringdove`.
pub fn environment() -> [(&'static str, String); 1] {
    [("RINGDOVE_TIMEOUT_FACTOR", FACTOR.get().get().to_string())]
}

/// The binary, without arguments.
pub fn ringdove_command() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringdove"));
    command.envs(environment());
    command
}

/// A loopback address that is free for TCP and UDP, and that no other test of this process gets.
pub fn free_addr() -> SocketAddr {
    static TAKEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    loop {
        // Below the ephemeral ports: an outgoing connection could take one of those before the node
        // binds it, or while it restarts. And above 10080, to which `fetch` refuses to connect.
        let port = rand::random_range(10_100..30_000);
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
