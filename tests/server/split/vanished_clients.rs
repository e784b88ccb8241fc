//! A client's machine vanishes, and no packet tells the node.
//!
//! Keepalive probes end an idle connection (tcp(7)). They are not sent while data is unacknowledged, so
//! the node must end such a connection itself, long before the limit on retransmissions. Each test
//! first brings its connection into one of these two states.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use super::Town;
use crate::eventually;
use crate::tools::{environment, output_of};

/// The namespace of the node that the client talks to.
const NODE: usize = 0;
/// The namespace of the client.
const CLIENT: usize = 3;

/// Three nodes, and a client that has read a key and keeps its connection for the next one.
struct Connected {
    town: Town,
    client: Child,
    _directory: TempDir,
}

impl Connected {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut town = Town::new(4);
        (0..3).for_each(|node| town.start(node, directory.path()));
        eventually("three found a cluster", || town.run(NODE, &["status", "--check"]).map(drop));
        town.put(NODE, "tea", "all");

        let mut command = Command::new("ip");
        command.envs(environment());
        command.args(["netns", "exec", &town.node(CLIENT), env!("CARGO_BIN_EXE_ringdove")]);
        command.args(["get", "--lines", "-", "--endpoint", &format!("{}:7400", Town::addr(NODE))]);
        let client = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut connected = Connected { town, client, _directory: directory };

        connected.send_request();
        let mut response = String::new();
        BufReader::new(connected.client.stdout.as_mut().unwrap()).read_line(&mut response).unwrap();
        assert_eq!(response, "tea\ttea\n");
        assert_eq!(connected.town.flows(NODE, CLIENT).len(), 1, "it keeps its connection");
        // The client's system may delay its acknowledgement of the response.
        eventually("the connection is idle", || match connected.unacknowledged_bytes() {
            0 => Ok(()),
            bytes => Err(format!("{bytes} bytes are unacknowledged")),
        });
        connected
    }

    fn send_request(&mut self) {
        writeln!(self.client.stdin.as_mut().unwrap(), "tea").unwrap();
    }

    /// The output of a program that runs in a namespace.
    fn run_in(&self, namespace: usize, words: &[&str]) -> String {
        let name = self.town.node(namespace);
        output_of(Command::new("ip").args(["netns", "exec", &name]).args(words))
    }

    /// The length of the node's send queue for the client.
    fn unacknowledged_bytes(&self) -> usize {
        let client = Town::addr(CLIENT);
        let listed = self.run_in(NODE, &["ss", "-tnH", "state", "established", "dst", &client]);
        let send_queue = listed.split_whitespace().nth(1).expect("the connection is open");
        send_queue.parse().unwrap()
    }

    fn vanish(&mut self) {
        self.town.cut("-A", &[NODE], &[CLIENT]);
        self.client.kill().unwrap();
        self.client.wait().unwrap();
    }

    /// Waits until the system has ended the connection, and the node no longer counts its client.
    fn wait_until_released(&self) {
        eventually("the connection ends", || match self.town.flows(NODE, CLIENT).len() {
            0 => Ok(()),
            left => Err(format!("{left} left")),
        });
        let node = Town::addr(NODE);
        eventually("the node's only client is the one that asks", || {
            let info =
                self.run_in(NODE, &["redis-cli", "-h", &node, "-p", "7400", "INFO", "clients"]);
            let alone = info.lines().any(|line| line == "connected_clients:1");
            if alone { Ok(()) } else { Err(info) }
        });
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        let _ = self.client.kill();
        let _ = self.client.wait();
    }
}

#[test]
#[ignore = "needs root, ip and iptables, and redis-cli"]
fn an_idle_client_whose_machine_vanished_leaves_no_connection_behind() {
    let mut connected = Connected::new();
    connected.vanish();
    connected.wait_until_released();
}

#[test]
#[ignore = "needs root, ip and iptables, and redis-cli"]
fn a_client_that_vanished_with_a_response_in_flight_leaves_no_connection_behind() {
    let mut connected = Connected::new();
    // The next request arrives, and its response does not.
    let node = Town::addr(NODE);
    connected.run_in(CLIENT, &["iptables", "-w", "-A", "INPUT", "-s", &node, "-j", "DROP"]);
    connected.send_request();
    eventually("a response is in flight", || match connected.unacknowledged_bytes() {
        0 => Err("nothing is unacknowledged".to_owned()),
        _ => Ok(()),
    });
    connected.vanish();
    connected.wait_until_released();
}
