//! The measured stores: how each is started, and the client for its protocol.

mod cassandra;
mod etcd;
mod null;
mod placement;
mod redis;
mod ringdove;
pub mod victim;

use std::net::SocketAddr;
use std::path::Path;

use crate::Fallible;
use crate::conditional::Measure;
use crate::load::{Client, Polled};
use crate::options::{Conditional, Read, Store};
use crate::ports::Ports;
use crate::process::Process;
use crate::stores::victim::Victim;
use redis::Redis;

/// The ports, directories and programs that the stores run with.
pub struct Environment<'a> {
    pub ports: Ports,
    /// How many nodes each store has.
    pub nodes: u8,
    /// Whether puts and gets go to a replica of their key.
    pub routed: bool,
    /// The directory that holds the data of all stores.
    pub home: &'a Path,
    pub ringdove: &'a Path,
    /// Where the files of Cassandra are kept.
    pub cassandra: &'a Path,
}

/// The running processes of a store.
pub struct Cluster {
    pub store: Store,
    pub synced: bool,
    pub servers: Vec<Process>,
    pub client: Box<dyn Client>,
    /// The clients for other ways to send a get.
    pub readers: Vec<(Read, Box<dyn Client>)>,
    /// The client for Redis commands, if the store has them.
    pub commands: Option<Polled<Redis>>,
    /// The client for conditional writes and the addresses of all nodes, if the store has them.
    pub conditional: Option<(Measure, Vec<SocketAddr>)>,
    /// Finds the nodes that are paused in turn, unless the store is only a baseline.
    pub victims: Option<Victims>,
}

/// It is a function, because the leader of a store may have changed since its start.
pub type Victims = Box<dyn Fn() -> Fallible<Vec<Victim>>>;

impl Cluster {
    /// A store that has only puts and gets.
    fn new(
        store: Store,
        synced: bool,
        servers: Vec<Process>,
        client: impl Client + 'static,
    ) -> Self {
        let (client, readers) = (Box::new(client), Vec::new());
        Cluster {
            store,
            synced,
            servers,
            client,
            readers,
            commands: None,
            conditional: None,
            victims: None,
        }
    }
}

/// A program that a store needs.
pub struct Missing {
    program: String,
    install: String,
}

impl Missing {
    fn new(program: &str, install: &str) -> Self {
        Missing { program: program.to_owned(), install: install.to_owned() }
    }
}

impl Store {
    /// The program that must be installed first, if one must.
    pub fn missing(self, env: &Environment<'_>) -> Fallible<Option<Missing>> {
        match self {
            Store::Ringdove => ringdove::missing(env),
            Store::Redis => redis::missing(),
            Store::Etcd => etcd::missing(),
            Store::Cassandra => cassandra::missing(env),
            Store::Null => Ok(None),
        }
    }

    /// Whether the store can acknowledge writes before they are fsynced.
    pub fn can_sync_later(self) -> bool {
        self != Store::Etcd
    }

    /// Whether this tool can run the store with so many nodes.
    pub fn runs_with(self, nodes: u8) -> bool {
        nodes == 3 || !matches!(self, Store::Etcd | Store::Cassandra)
    }

    /// Whether the store takes Redis commands.
    pub fn has_commands(self) -> bool {
        matches!(self, Store::Ringdove | Store::Redis)
    }

    /// Whether the store runs this workload linearizably, and this tool has a client for that.
    pub fn has_conditional(self, workload: Conditional) -> bool {
        match self {
            Store::Ringdove => true,
            Store::Etcd => workload != Conditional::HotScript,
            // Under contention its outcomes may be unknown, and the counters could not be checked.
            Store::Cassandra => workload == Conditional::Cas,
            Store::Redis | Store::Null => false,
        }
    }

    pub fn start(self, env: &mut Environment<'_>, synced: bool) -> Fallible<Cluster> {
        match self {
            Store::Ringdove => ringdove::start(env, synced),
            Store::Redis => redis::start(env, synced),
            Store::Etcd => etcd::start(env),
            Store::Cassandra => cassandra::start(env, synced),
            Store::Null => null::start(env, synced),
        }
    }
}

impl std::fmt::Display for Missing {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{} was not found. Install it with `{}`", self.program, self.install)
    }
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// The bytes of a key, the same for all stores.
fn key(number: u32) -> [u8; 16] {
    let mut key = [b'0'; 16];
    let mut rest = number;
    for digit in key.iter_mut().rev() {
        *digit += (rest % 10) as u8;
        rest /= 10;
    }
    key
}

#[cfg(test)]
mod tests {
    #[test]
    fn keys_have_one_length() {
        assert_eq!(&super::key(0), b"0000000000000000");
        assert_eq!(&super::key(99_990), b"0000000000099990");
        assert_eq!(&super::key(u32::MAX), b"0000004294967295");
    }
}
