//! Nodes in processes of their own.
//!
//! With `RINGDOVE_PEER_LOGS=DIRECTORY` each logs to a file there, by its name; `RINGDOVE_LOG` sets
//! the level.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Stdio};

use ringdove::client::Client;
use ringdove::rt;
use ringdove_protocol::wire::{Answer, MemberInfo, Question, RingInfo};
use rustix::process::{Pid, Signal, kill_process};

use super::eventually;
use crate::tools::client_options;
use crate::tools::ringdove_command;

/// A node in a process of its own. Killed when it is dropped.
pub struct Peer {
    child: Child,
    pub addr: SocketAddr,
}

impl Peer {
    pub fn start(data: &Path, name: &str, addr: SocketAddr, seeds: &[SocketAddr]) -> Self {
        let seeds = seeds.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",");
        let mut command = ringdove_command();
        command.args(["start", "--name", name, "--shards", "2", "--seeds", &seeds]);
        command.arg("--listen").arg(addr.to_string());
        command.arg("--data").arg(data.join(name)).arg("--pages").arg(data);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log_of(name));
        Peer { child: command.spawn().unwrap(), addr }
    }

    /// Kills the process, as `kill -9` does.
    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// The output of a command that succeeds.
    pub fn command(&self, words: &[&str]) -> Result<String, String> {
        let mut command = ringdove_command();
        command.args(words).arg("--endpoint").arg(self.addr.to_string()).stdin(Stdio::null());
        let output = command.output().unwrap();
        if output.status.success() {
            Ok(String::from_utf8(output.stdout).unwrap())
        } else {
            Err(String::from_utf8(output.stderr).unwrap())
        }
    }

    pub fn client(&self) -> Client {
        let endpoint = [self.addr.to_string()];
        eventually("a node answers", || {
            rt::block_on(Client::open(&endpoint, client_options(), None))
                .map(|client| client.endpoints_only())
                .map_err(|error| error.to_string())
        })
    }

    pub fn members(&self) -> Vec<MemberInfo> {
        let client = self.client();
        match rt::block_on(client.ask(Question::Members)).unwrap() {
            Answer::Members(members) => members,
            other => panic!("{other:?} is no list of members"),
        }
    }

    pub fn ring(&self) -> Result<RingInfo, String> {
        let answer = rt::block_on(self.client().ask(Question::Ring));
        match answer.map_err(|error| error.to_string())? {
            Answer::Ring(ring) => Ok(ring),
            other => Err(format!("{other:?} is no ring")),
        }
    }

    /// Waits until the node sees `count` members, all up and with data connections.
    pub fn wait_for(&self, count: usize) -> Vec<MemberInfo> {
        eventually("all members are up", || {
            let members = self.members();
            let up = members.iter().filter(|line| line.state == "UN").count();
            if (members.len(), up) == (count, count) {
                Ok(members)
            } else {
                Err(format!("{} sees {members:?}", self.addr))
            }
        })
    }
}

fn log_of(name: &str) -> Stdio {
    let Some(directory) = std::env::var_os("RINGDOVE_PEER_LOGS") else { return Stdio::null() };
    let path = Path::new(&directory).join(format!("{name}.log"));
    std::fs::File::options().create(true).append(true).open(path).unwrap().into()
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
