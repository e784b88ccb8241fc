//! Clusters of whole nodes in the test's own process, over real sockets and real disks.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ringdove::client::{Answer, Client, Question, Status};
use ringdove::key::{DEFAULT_BUCKET, Key};
use ringdove::rt;
use ringdove::security::{Credentials, Secrets};
use ringdove::server::{DirectoryError, Links, Node, NodeConfig, StartError};
use tempfile::TempDir;

use super::{TIMEOUT, client_options, free_addr, node_config, timeout_factor};

/// The longest pause between two attempts of [`eventually`].
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// Waits for the cluster to converge: repeats `ask` until it succeeds, and panics after [`TIMEOUT`].
/// It is not for requests that must succeed at once, whose errors it would hide.
pub fn eventually<T>(what: &str, mut ask: impl FnMut() -> Result<T, String>) -> T {
    let end = Instant::now() + TIMEOUT;
    let mut pause = Duration::from_millis(5);
    loop {
        match ask() {
            Ok(answer) => return answer,
            Err(why) if Instant::now() > end => panic!("{what}: {why}"),
            Err(_) => std::thread::sleep(pause),
        }
        // A status every few milliseconds costs ten times as much as an idle cluster.
        pause = LONGEST_PAUSE.min(pause * 2);
    }
}

/// Waits until a node that was just started takes requests.
pub fn wait_until_serving(node: &Node) {
    eventually("the node serves", || node.is_serving().then_some(()).ok_or_else(String::new));
}

/// Starts a node as soon as its port and its directory are free. A process that another test is
/// starting holds copies of this one's descriptors until its `exec`, also those of a stopped node.
pub fn start_node(config: NodeConfig) -> Node {
    eventually("a node starts", || match Node::start(config.clone()) {
        Err(
            held @ (StartError::Listen { .. }
            | StartError::CopyInUse { .. }
            | StartError::Directory(DirectoryError::InUse { .. })),
        ) => Err(held.to_string()),
        started => Ok(started.unwrap()),
    })
}

/// The Redis command that selects a bucket, which must be a database's own.
pub fn select(bucket: &str) -> String {
    format!("SELECT {}", ringdove_protocol::ring::database_of(bucket).expect("a database"))
}

/// Nodes that found a cluster together.
pub struct Cluster {
    /// The bucket of the test. It is the default one, unless the cluster is shared.
    pub bucket: String,
    pub directory: TempDir,
    pub addrs: Vec<SocketAddr>,
    pub shards: Vec<u16>,
    pub links: Links,
    pub nodes: Vec<Option<Node>>,
    /// The cluster's secret file, if it has one.
    pub secrets: Option<PathBuf>,
    /// The settings that all nodes have in common.
    pub common: NodeConfig,
}

impl Cluster {
    /// Starts one node for each entry of `shards`, with that number of shards.
    pub fn start(shards: &[u16]) -> Self {
        Cluster::start_in(shards, tempfile::tempdir().unwrap(), None)
    }

    /// Like [`Cluster::start`], but each shard refuses requests beyond 4,096 in flight.
    pub fn start_with_few_requests(shards: &[u16]) -> Self {
        let limits = ringdove::server::Limits { requests: 4_096, ..Default::default() };
        Cluster::start_with(shards, |config| config.limits = limits)
    }

    /// Like [`Cluster::start`], with other settings for all nodes.
    pub fn start_with(shards: &[u16], change: impl FnOnce(&mut NodeConfig)) -> Self {
        let mut common = node_config("");
        change(&mut common);
        Cluster::start_as(shards, tempfile::tempdir().unwrap(), None, common)
    }

    pub fn start_in(shards: &[u16], directory: TempDir, secrets: Option<PathBuf>) -> Self {
        Cluster::start_as(shards, directory, secrets, node_config(""))
    }

    pub fn start_as(
        shards: &[u16],
        directory: TempDir,
        secrets: Option<PathBuf>,
        common: NodeConfig,
    ) -> Self {
        // `RUST_LOG=debug` shows what the nodes say while a test runs.
        let _ = env_logger::builder().is_test(true).try_init();
        let addrs: Vec<_> = shards.iter().map(|_| free_addr()).collect();
        let mut cluster = Cluster {
            secrets,
            common,
            shards: shards.to_vec(),
            nodes: addrs.iter().map(|_| None).collect(),
            addrs,
            ..Cluster::without_nodes(directory)
        };
        for node in 0..cluster.addrs.len() {
            cluster.start_node(node);
        }
        cluster.wait_until_whole();
        cluster
    }

    pub fn without_nodes(directory: TempDir) -> Self {
        let (addrs, shards, nodes, secrets) = Default::default();
        let (bucket, links, common) = (DEFAULT_BUCKET.to_owned(), Links::new(), node_config(""));
        Cluster { bucket, directory, addrs, shards, links, nodes, secrets, common }
    }

    /// The Redis command that selects the test's bucket.
    pub fn select(&self) -> String {
        select(&self.bucket)
    }

    /// A key in the test's bucket.
    pub fn key(&self, name: &str) -> Key {
        Key::text(&self.bucket, name).unwrap()
    }

    pub fn config(&self, node: usize) -> NodeConfig {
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

    pub fn start_node(&mut self, node: usize) {
        self.start_node_as(node, &self.config(node));
    }

    pub fn start_node_as(&mut self, node: usize, config: &NodeConfig) {
        self.nodes[node] = Some(start_node(config.clone()));
    }

    /// Restarts a node with an index that it cannot write, and with so little memory that a thousand
    /// keys fill it.
    pub fn restart_with_failing_index(&mut self, node: usize) {
        self.nodes[node].take().unwrap().stop();
        let config =
            NodeConfig { key_memory: Some(8_000), memory: Some(4 << 20), ..self.config(node) };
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
    pub fn add_node(&mut self, shards: u16) {
        self.addrs.push(free_addr());
        self.shards.push(shards);
        self.nodes.push(None);
        self.start_node(self.nodes.len() - 1);
    }

    /// A client that talks to this node alone.
    pub fn client(&self, node: usize) -> Client {
        self.usual_client(node).endpoints_only()
    }

    /// A client that begins at this node, and goes to replicas and fails over as it sees fit.
    pub fn usual_client(&self, node: usize) -> Client {
        let (endpoint, options) = ([self.addrs[node].to_string()], client_options());
        let connected = match &self.secrets {
            None => rt::block_on(Client::open(&endpoint, options, None)),
            Some(secrets) => {
                let credentials = Credentials::from(Secrets::read(secrets).unwrap());
                rt::block_on(Client::open(&endpoint, options, Some(credentials)))
            }
        };
        connected.unwrap().with_timeout_factor(timeout_factor())
    }

    /// Waits until every node can reach every other one.
    pub fn wait_until_whole(&self) {
        for node in 0..self.nodes.len() {
            self.wait_for(node, |status| status.health == "healthy");
        }
    }

    /// Waits until a node knows of no replica that is down, moving or catching up.
    pub fn wait_until_caught_up(&self, node: usize) {
        self.wait_for(node, |status| {
            let is_whole = status.members_up == status.members && status.missing.is_empty();
            let catches_up = status.sentences.iter().any(|it| it.contains("is catching up"));
            status.waiting.is_empty() && is_whole && status.moves.is_empty() && !catches_up
        });
    }

    /// Waits until a node sees `up` members as up.
    pub fn wait_for_up(&self, node: usize, up: u32) {
        self.wait_for(node, |status| status.members_up == up);
    }

    pub fn wait_for(&self, node: usize, is_so: impl Fn(&Status) -> bool) {
        let client = self.client(node);
        eventually("the cluster is seen to be as it should", || {
            let answer = rt::block_on(client.ask(Question::Status)).map_err(|e| e.to_string())?;
            let Answer::Status(status) = answer else { return Err("no status".to_owned()) };
            if is_so(&status) { Ok(()) } else { Err(format!("node {node} sees {status:?}")) }
        });
    }
}
