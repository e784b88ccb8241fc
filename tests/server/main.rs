//! Whole nodes in one process, over real sockets and real disks: what clients and peers notice.

#![allow(clippy::unwrap_used)]

mod actor_gc;
mod backups;
mod bursts;
mod client_buffers;
mod client_lists;
mod clients;
mod contexts;
mod continuity;
mod coordination;
mod cut_off;
mod disks;
mod endpoints;
mod expiry;
mod failures;
mod feed;
mod fronts;
mod full_disk;
mod growing;
mod hints;
mod hostile;
mod http;
mod joining;
mod keys;
mod levels;
mod limits;
mod lost;
mod memory;
mod monitoring;
mod openapi;
mod overwrites;
mod peers;
mod policies;
mod programs;
mod redis;
mod removed;
mod renewals;
mod replacements;
mod restored;
mod rollback;
mod routing;
mod salvage;
mod secret;
mod split;
mod startup_gate;
#[path = "../tools/mod.rs"]
mod tools;
mod typed_handles;
mod watches;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ringdove::client::{Client, GetResponse, RequestError};
use ringdove::key::Key;
use ringdove::rt;
use ringdove::security::{Credentials, Secrets};
use ringdove::server::{DirectoryError, Links, Node, NodeConfig, StartError};
use ringdove_protocol::wire::{Answer, FailureCode, Level, Question, Status};
use tempfile::TempDir;

use tools::{TIMEOUT, client_options, free_addr, node_config};

/// Waits for the cluster to converge: repeats `ask` until it succeeds, and panics after [`TIMEOUT`].
/// It is not for requests that must succeed at once, whose errors it would hide.
fn eventually<T>(what: &str, mut ask: impl FnMut() -> Result<T, String>) -> T {
    let end = Instant::now() + TIMEOUT;
    loop {
        match ask() {
            Ok(answer) => return answer,
            Err(why) if Instant::now() > end => panic!("{what}: {why}"),
            Err(_) => std::thread::sleep(Duration::from_millis(5)),
        }
    }
}

/// Waits until a node that was just started takes requests.
fn wait_until_serving(node: &Node) {
    eventually("the node serves", || node.is_serving().then_some(()).ok_or_else(String::new));
}

/// Starts a node as soon as its port and its directory are free. A process that another test is
/// starting holds copies of this one's descriptors until its `exec`, also those of a stopped node.
fn start_node(config: NodeConfig) -> Node {
    eventually("a node starts", || match Node::start(config.clone()) {
        Err(
            held @ (StartError::Listen { .. }
            | StartError::CopyInUse { .. }
            | StartError::Directory(DirectoryError::InUse { .. })),
        ) => Err(held.to_string()),
        started => Ok(started.unwrap()),
    })
}

/// Nodes that found a cluster together.
struct Cluster {
    directory: TempDir,
    addrs: Vec<SocketAddr>,
    shards: Vec<u16>,
    links: Links,
    nodes: Vec<Option<Node>>,
    /// The cluster's secret file, if it has one.
    secrets: Option<PathBuf>,
    /// The settings that all nodes have in common.
    common: NodeConfig,
}

impl Cluster {
    /// Starts one node for each entry of `shards`, with that number of shards.
    fn start(shards: &[u16]) -> Self {
        Cluster::start_in(shards, tempfile::tempdir().unwrap(), None)
    }

    /// Like [`Cluster::start`], but each shard refuses requests beyond 4,096 in flight.
    fn start_with_few_requests(shards: &[u16]) -> Self {
        let limits = ringdove::server::Limits { requests: 4_096, ..Default::default() };
        Cluster::start_with(shards, |config| config.limits = limits)
    }

    /// Like [`Cluster::start`], with other settings for all nodes.
    fn start_with(shards: &[u16], change: impl FnOnce(&mut NodeConfig)) -> Self {
        let mut common = node_config("");
        change(&mut common);
        Cluster::start_as(shards, tempfile::tempdir().unwrap(), None, common)
    }

    fn start_in(shards: &[u16], directory: TempDir, secrets: Option<PathBuf>) -> Self {
        Cluster::start_as(shards, directory, secrets, node_config(""))
    }

    fn start_as(
        shards: &[u16],
        directory: TempDir,
        secrets: Option<PathBuf>,
        common: NodeConfig,
    ) -> Self {
        // `RUST_LOG=debug` shows what the nodes say while a test runs.
        let _ = env_logger::builder().is_test(true).try_init();
        let addrs: Vec<_> = shards.iter().map(|_| free_addr()).collect();
        let mut cluster = Cluster {
            directory,
            secrets,
            common,
            shards: shards.to_vec(),
            links: Links::new(),
            nodes: addrs.iter().map(|_| None).collect(),
            addrs,
        };
        for node in 0..cluster.addrs.len() {
            cluster.start_node(node);
        }
        cluster.wait_until_whole();
        cluster
    }

    fn config(&self, node: usize) -> NodeConfig {
        let seeds = match self.addrs.len() {
            1 => Vec::new(),
            _ => self.addrs.iter().map(SocketAddr::to_string).collect(),
        };
        NodeConfig {
            listen: self.addrs[node],
            seeds,
            name: Some(format!("n{node}")),
            shards: Some(self.shards[node]),
            links: self.links.clone(),
            pages: Some(self.directory.path().to_owned()),
            secret_file: self.secrets.clone(),
            data: self.directory.path().join(format!("n{node}")),
            ..self.common.clone()
        }
    }

    fn start_node(&mut self, node: usize) {
        self.start_node_as(node, &self.config(node));
    }

    fn start_node_as(&mut self, node: usize, config: &NodeConfig) {
        self.nodes[node] = Some(start_node(config.clone()));
    }

    /// Restarts a node with so little memory for keys, and with an index that it cannot write.
    fn restart_with_failing_index(&mut self, node: usize, key_memory: u64) {
        self.nodes[node].take().unwrap().stop();
        let config = NodeConfig { key_memory: Some(key_memory), ..self.config(node) };
        self.start_node_as(node, &config);
        for shard in 0..self.shards[node] {
            // No file can be renamed onto a directory.
            let manifest = config.data.join(format!("shard-{shard}/index.note"));
            let _ = std::fs::remove_file(&manifest);
            std::fs::create_dir(manifest).unwrap();
        }
        self.wait_until_whole();
    }

    /// Starts one more node, which joins automatically.
    fn add_node(&mut self, shards: u16) {
        self.addrs.push(free_addr());
        self.shards.push(shards);
        self.nodes.push(None);
        self.start_node(self.nodes.len() - 1);
    }

    /// A client that talks to this node alone.
    fn client(&self, node: usize) -> Client {
        self.usual_client(node).endpoints_only()
    }

    /// A client that begins at this node, and goes to replicas and fails over as it sees fit.
    fn usual_client(&self, node: usize) -> Client {
        let (endpoint, options) = ([self.addrs[node].to_string()], client_options());
        let connected = match &self.secrets {
            None => rt::block_on(Client::open(&endpoint, options, None)),
            Some(secrets) => {
                let credentials = Credentials::from(Secrets::read(secrets).unwrap());
                rt::block_on(Client::open(&endpoint, options, Some(credentials)))
            }
        };
        connected.unwrap().with_timeout_factor(tools::timeout_factor())
    }

    /// Waits until every node can reach every other one.
    fn wait_until_whole(&self) {
        for node in 0..self.nodes.len() {
            self.wait_for(node, |status| status.health == "healthy");
        }
    }

    /// Waits until a node knows of no replica that is down, moving or catching up.
    fn wait_until_caught_up(&self, node: usize) {
        self.wait_for(node, |status| {
            let is_whole = status.members_up == status.members && status.missing.is_empty();
            let catches_up = status.sentences.iter().any(|it| it.contains("is catching up"));
            status.waiting.is_empty() && is_whole && status.moves.is_empty() && !catches_up
        });
    }

    /// Waits until a node sees `up` members as up.
    fn wait_for_up(&self, node: usize, up: u32) {
        self.wait_for(node, |status| status.members_up == up);
    }

    fn wait_for(&self, node: usize, is_so: impl Fn(&Status) -> bool) {
        let client = self.client(node);
        eventually("the cluster is seen to be as it should", || {
            let answer = rt::block_on(client.ask(Question::Status)).map_err(|e| e.to_string())?;
            let Answer::Status(status) = answer else { return Err("no status".to_owned()) };
            if is_so(&status) { Ok(()) } else { Err(format!("node {node} sees {status:?}")) }
        });
    }
}

fn key(name: &str) -> Key {
    Key::new("default", name.as_bytes()).unwrap()
}

/// Writes a value without replacing any other.
fn put(client: &Client, name: &str, value: &str, level: Level) {
    let put = client.put(&key(name), value.to_owned()).blind().level(level);
    rt::block_on(put.send()).unwrap_or_else(|error| panic!("the put of {name}: {error}"));
}

fn get(client: &Client, name: &str, level: Level) -> Result<GetResponse, RequestError> {
    rt::block_on(client.get(&key(name)).level(level).send())
}

fn values(got: &GetResponse) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let mut values: Vec<_> = got.values.iter().map(|(_, value)| text(&value.bytes)).collect();
    values.sort();
    values
}

#[test]
fn one_node_keeps_what_it_acknowledged_over_kills_and_stops() {
    let mut cluster = Cluster::start(&[2]);
    let client = cluster.client(0);
    for number in 0..100 {
        put(&client, &format!("k{number}"), &format!("v{number}"), Level::All);
    }
    rt::block_on(client.delete(&key("k7")).send()).unwrap();
    for round in 0..2 {
        let node = cluster.nodes[0].take().unwrap();
        if round == 0 {
            node.kill()
        } else {
            node.stop()
        }
        cluster.start_node(0);
        let client = cluster.client(0);
        for number in 0..100 {
            let got = get(&client, &format!("k{number}"), Level::Quorum).unwrap();
            let expected = if number == 7 { vec![] } else { vec![format!("v{number}")] };
            assert_eq!(values(&got), expected);
        }
    }
}

#[test]
fn every_node_answers_at_every_level_whatever_their_shards() {
    let cluster = Cluster::start(&[1, 2, 4]);
    let clients: Vec<_> = (0..3).map(|node| cluster.client(node)).collect();
    for (node, client) in clients.iter().enumerate() {
        for (index, level) in
            [Level::One, Level::Quorum, Level::All, Level::Count(2)].iter().enumerate()
        {
            for number in 0..8 {
                let name = format!("{node}-{index}-{number}");
                put(client, &name, &name, *level);
                for other in &clients {
                    // A value on all replicas is visible at any level, and a value on a quorum is
                    // visible to any quorum.
                    let reading = if *level == Level::All { Level::One } else { Level::All };
                    assert_eq!(
                        values(&get(other, &name, reading).unwrap()),
                        std::slice::from_ref(&name)
                    );
                }
            }
        }
    }
    // Larger than any buffer, and as large as values may be.
    for len in [300_000, 3 << 20, 8 << 20] {
        let (name, value) = (key(&format!("large-{len}")), "x".repeat(len));
        rt::block_on(clients[0].put(&name, value.clone()).level(Level::All).send()).unwrap();
        let got = rt::block_on(clients[2].get(&name).level(Level::All).send()).unwrap();
        assert_eq!(got.bytes().map(|bytes| bytes.len()), Some(len));
        assert_eq!(got.bytes().unwrap(), value.as_bytes());
    }
    let Answer::Status(status) = rt::block_on(clients[1].ask(Question::Status)).unwrap() else {
        panic!("no status");
    };
    assert_eq!((status.health.as_str(), status.members_up, status.keys), ("healthy", 3, 99));
}

#[test]
fn a_killed_node_comes_back_and_catches_up() {
    let mut cluster = Cluster::start(&[2, 2, 2]);
    let client = cluster.client(0);
    for number in 0..50 {
        put(&client, &format!("before-{number}"), "old", Level::Quorum);
    }
    cluster.nodes[2].take().unwrap().kill();
    for number in 0..50 {
        put(&client, &format!("without-{number}"), "new", Level::Quorum);
    }
    cluster.start_node(2);
    cluster.wait_until_whole();
    let back = cluster.client(2);
    for number in 0..50 {
        for (name, value) in [("before", "old"), ("without", "new")] {
            let name = format!("{name}-{number}");
            assert_eq!(values(&get(&back, &name, Level::All).unwrap()), [value]);
        }
    }
    // Anti-entropy also copies keys that nobody reads, until all replicas are equal.
    eventually("the copies become equal", || {
        for number in 0..50 {
            let question = Question::Explain {
                bucket: "default".to_owned(),
                key: format!("without-{number}").into_bytes(),
            };
            let answer = rt::block_on(back.ask(question)).map_err(|error| error.to_string())?;
            let Answer::Explain(told) = answer else { return Err("no explanation".to_owned()) };
            let holders = told.replicas.iter().filter(|replica| replica.values.len() == 1).count();
            if holders != 3 {
                return Err(format!("{holders} copies of without-{number}"));
            }
        }
        Ok(())
    });
}

#[test]
fn a_split_leaves_siblings_which_both_sides_see_once_it_heals() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let (a, b, c) = (cluster.client(0), cluster.client(1), cluster.client(2));
    put(&a, "cart", "empty", Level::All);
    cluster.links.split(&[&cluster.addrs[..1], &cluster.addrs[1..]]);
    cluster.wait_for_up(0, 1);
    cluster.wait_for_up(1, 2);
    let alone = rt::block_on(a.put(&key("cart"), "tea").level(Level::Quorum).send());
    let refused = |error: &RequestError| match error {
        RequestError::Refused(failure) => failure.code() == FailureCode::LevelNotMet,
        _ => false,
    };
    assert!(alone.as_ref().is_err_and(refused), "{alone:?}");
    rt::block_on(a.put(&key("cart"), "tea").level(Level::One).send()).unwrap();
    rt::block_on(b.put(&key("cart"), "milk").level(Level::Quorum).send()).unwrap();
    assert_eq!(values(&get(&a, "cart", Level::One).unwrap()), ["tea"]);
    assert_eq!(values(&get(&c, "cart", Level::Quorum).unwrap()), ["milk"]);
    cluster.links.heal();
    (0..3).for_each(|node| cluster.wait_until_caught_up(node));
    for client in [&a, &b, &c] {
        let got = eventually("both values are seen", || {
            let got = get(client, "cart", Level::All).unwrap();
            if got.values.len() == 2 { Ok(got) } else { Err(format!("{:?}", values(&got))) }
        });
        assert_eq!(values(&got), ["milk", "tea"]);
    }
    let found = eventually("the conflict is listed once", || {
        let question = Question::Siblings { bucket: None, limit: 10 };
        match rt::block_on(c.ask(question)).map_err(|error| error.to_string())? {
            Answer::Siblings(list) if list.missing.is_empty() => Ok(list.keys),
            other => Err(format!("{other:?}")),
        }
    });
    assert_eq!(found.len(), 1);
    assert_eq!((found[0].key.as_slice(), found[0].siblings), (&b"cart"[..], 2));
    let got = get(&b, "cart", Level::Quorum).unwrap();
    let resolved = b.put(&key("cart"), "tea, milk").context(got.context).level(Level::All);
    rt::block_on(resolved.send()).unwrap();
    assert_eq!(values(&get(&a, "cart", Level::One).unwrap()), ["tea, milk"]);
}

#[test]
fn a_gracefully_stopped_node_is_shown_as_stopped_and_comes_back() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    cluster.nodes[2].take().unwrap().stop();
    for node in [0, 1] {
        cluster.wait_for(node, |status| {
            status
                .sentences
                .iter()
                .any(|line| line.contains("n2") && line.contains("it was stopped"))
        });
    }
    cluster.start_node(2);
    cluster.wait_until_whole();
    // A killed node does not announce that it is gone.
    cluster.nodes[1].take().unwrap().kill();
    cluster.wait_for_up(0, 2);
    cluster.wait_for(0, |status| {
        let about = |line: &&String| line.starts_with("n1 ");
        status.sentences.iter().find(about).is_some_and(|line| !line.contains("it was stopped"))
    });
}
