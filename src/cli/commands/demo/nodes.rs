//! Starts, kills and restarts the demo's nodes, and finds out what they have noticed.
//!
//! Invariant: waiting polls the nodes, within a time limit, and never lasts a fixed time.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures_lite::FutureExt;
use rand::RngExt;
use ringdove_client::{Client, ClientOptions};
use ringdove_io::rt;
use ringdove_protocol::timeouts::TimeoutFactor;
use ringdove_protocol::wire::{Answer, MemberInfo, Question};

use crate::cli::connection::default_options;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::log_queue;
use crate::cli::words::list;
use crate::server::{Links, Node, NodeConfig, StartError};

/// The names of the nodes.
const NAMES: RangeInclusive<char> = 'a'..='z';
/// The time that the nodes have to notice a change.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// The size of log segments. It is small, so that many nodes start quickly on any disk.
const SEGMENT_BYTES: u32 = 8 << 20;
/// The number of attempts to remove a directory to which running nodes still write.
const REMOVE_ATTEMPTS: usize = 5;
/// How long a node has to answer one poll.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval at which nodes are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The number of attempts to find free ports. Another process may take one before a node binds it.
const PORT_TRIES: usize = 5;

/// The nodes, their directory, and the switch between them.
pub(super) struct Nodes {
    directory: Directory,
    links: Links,
    instances: Vec<DemoNode>,
    /// The number of nodes with which the demo began.
    founders: usize,
    pub(super) timeout_factor: TimeoutFactor,
    /// Groups of nodes that cannot reach each other; a single one when the network is whole.
    pub(super) groups: Vec<Vec<usize>>,
}

/// One node, whether it runs or not.
struct DemoNode {
    name: String,
    zone: String,
    addr: SocketAddr,
    node: Option<Node>,
}

/// A directory that is removed with the demo, even when the process is asked to stop.
struct Directory(PathBuf);

impl Directory {
    fn make() -> Result<Self, CliError> {
        let name = format!("ringdove-demo-{:08x}", rand::rng().random::<u32>());
        let path = std::env::temp_dir().join(name);
        std::fs::create_dir(&path).map_err(|error| {
            CliError::io(
                format_args!("{} cannot be made", path.display()),
                &error,
                "nothing was started",
            )
        })?;
        let doomed = path.clone();
        // The prompt reads Ctrl-C as a key; this handles everything else that ends a process.
        let watch = async move {
            let Ok(mut signals) = rt::StopSignals::listen() else { return };
            if signals.next().await.is_ok() {
                let left = format!("{} could not be removed", doomed.display());
                // The nodes still run, and may create a file while their directories are removed.
                let remove = rt::blocking(move || {
                    (0..REMOVE_ATTEMPTS).any(|_| std::fs::remove_dir_all(&doomed).is_ok())
                });
                // A second signal ends the process without waiting for that.
                let again = async { signals.next().await.is_err() };
                if !remove.or(again).await {
                    log_queue::say(&format!("{left}\n"));
                }
                log_queue::exit(Exit::Interrupted);
            }
        };
        rt::spawn(watch).detach();
        Ok(Directory(path))
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            log_queue::say(&format!("{} could not be removed: {error}\n", self.0.display()));
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        // The nodes are killed first; their data are thrown away, so nothing has to be saved.
        self.instances.iter_mut().filter_map(|instance| instance.node.take()).for_each(Node::kill);
    }
}

impl Nodes {
    /// Starts one node for each entry of `zones`, and waits until all of them see all others.
    pub(super) fn start(zones: &[&str], factor: TimeoutFactor) -> Result<Nodes, CliError> {
        for attempt in 1.. {
            match Nodes::try_start(zones, factor) {
                // Another process took a port between its choice and its use.
                Err(StartFailure::Start(StartError::Listen { .. })) if attempt < PORT_TRIES => {}
                Err(failed) => return Err(failed.into()),
                Ok(nodes) => {
                    nodes.wait("all nodes reached each other", || nodes.has_converged())?;
                    return Ok(nodes);
                }
            }
        }
        unreachable!("the last attempt returns")
    }

    fn try_start(zones: &[&str], timeout_factor: TimeoutFactor) -> Result<Nodes, StartFailure> {
        let directory = Directory::make()?;
        let addrs = free_addrs(zones.len())?;
        let instance = |((name, zone), addr): ((char, &&str), SocketAddr)| DemoNode {
            name: name.into(),
            zone: (*zone).to_owned(),
            addr,
            node: None,
        };
        let mut nodes = Nodes {
            directory,
            links: Links::new(),
            instances: NAMES.zip(zones).zip(addrs).map(instance).collect(),
            founders: zones.len(),
            timeout_factor,
            groups: vec![(0..zones.len()).collect()],
        };
        for at in 0..zones.len() {
            nodes.run(at)?;
        }
        Ok(nodes)
    }

    fn run(&mut self, at: usize) -> Result<(), StartError> {
        // A node that is not among its seeds joins them, and does not found a cluster.
        let founders = &self.instances[..self.founders];
        let seeds = match founders {
            [_] if at == 0 => Vec::new(),
            _ => founders.iter().map(|instance| instance.addr.to_string()).collect(),
        };
        let instance = &mut self.instances[at];
        let config = NodeConfig {
            listen: instance.addr,
            seeds,
            name: Some(instance.name.clone()),
            zone: instance.zone.clone(),
            shards: Some(1),
            segment_bytes: SEGMENT_BYTES,
            pages: Some(self.directory.0.clone()),
            links: self.links.clone(),
            timeout_factor: self.timeout_factor,
            ..NodeConfig::new(self.directory.0.join(&instance.name))
        };
        instance.node = Some(Node::start(config)?);
        Ok(())
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.instances.iter().map(|instance| instance.name.clone()).collect()
    }

    pub(super) fn name(&self, at: usize) -> &str {
        &self.instances[at].name
    }

    pub(super) fn addr(&self, at: usize) -> SocketAddr {
        self.instances[at].addr
    }

    #[cfg(feature = "http")]
    pub(super) fn zone(&self, at: usize) -> &str {
        &self.instances[at].zone
    }

    pub(super) fn runs(&self, at: usize) -> bool {
        self.instances[at].node.is_some()
    }

    /// Whether a node runs without a ring, because it has left the cluster or has not joined it yet.
    #[cfg(feature = "http")]
    pub(super) fn is_outside(&self, at: usize) -> bool {
        self.instances[at].node.as_ref().is_some_and(|node| !node.is_serving())
    }

    /// The positions of all nodes.
    pub(super) fn all(&self) -> Range<usize> {
        0..self.instances.len()
    }

    pub(super) fn links(&self) -> &Links {
        &self.links
    }

    pub(super) fn data_path(&self) -> &Path {
        &self.directory.0
    }

    pub(super) fn find(&self, name: &str) -> Result<usize, CliError> {
        self.instances.iter().position(|instance| instance.name == name).ok_or_else(|| {
            let what = format!("there is no node {name:?}");
            CliError::usage(what, format!("the nodes are {}", list(&self.names())))
        })
    }

    /// Ends a node as if its process were killed.
    pub(super) fn kill(&mut self, at: usize) -> Result<(), CliError> {
        let DemoNode { name, node, .. } = &mut self.instances[at];
        let missing =
            || CliError::usage(format!("{name} is not running"), format!("restart {name}"));
        node.take().map(Node::kill).ok_or_else(missing)
    }

    /// Starts a killed node again, on its own disk and address.
    pub(super) fn restart(&mut self, at: usize) -> Result<(), CliError> {
        if self.runs(at) {
            let name = self.name(at);
            return Err(CliError::usage(
                format!("{name} is already running"),
                format!("kill {name}"),
            ));
        }
        self.run(at).map_err(|error| {
            let what = format!("{} did not start: {error}", self.name(at));
            CliError::new(Exit::Error, what, "the other nodes run on", "try again")
        })
    }

    /// Starts one more node, which joins the cluster. It is cut off from the same nodes as the
    /// first one of its zone, so that it does not bridge a split.
    #[cfg(feature = "http")]
    pub(super) fn add(&mut self, zone: &str) -> Result<usize, CliError> {
        let at = self.instances.len();
        let Some(name) = NAMES.clone().nth(at) else {
            return Err(CliError::usage(format!("the demo has at most {at} nodes"), "add no more"));
        };
        // The port of a killed node is free, but that node needs it again.
        let is_new = |addr: &SocketAddr| self.instances.iter().all(|it| it.addr != *addr);
        let addr = free_addrs(at + 1)?.into_iter().find(is_new).expect("more ports than nodes");
        if let Some(neighbour) = self.instances.iter().find(|it| it.zone == zone) {
            let cut = self.instances.iter().filter(|it| !self.links.open(neighbour.addr, it.addr));
            cut.for_each(|other| self.links.cut(addr, other.addr));
        }
        self.instances.push(DemoNode { name: name.into(), zone: zone.into(), addr, node: None });
        self.groups[0].push(at);
        self.restart(at).inspect_err(|_| {
            self.instances.pop();
            self.groups[0].pop();
        })?;
        Ok(at)
    }

    /// Whether every running member considers exactly the running members of its group to be up.
    pub(super) fn has_converged(&self) -> bool {
        let members = self.members();
        self.groups.iter().all(|group| {
            let runs = |at: &&usize| members.contains(at) && self.instances[**at].node.is_some();
            let running: Vec<usize> = group.iter().filter(runs).copied().collect();
            let names: BTreeSet<String> =
                running.iter().map(|at| self.name(*at).to_owned()).collect();
            running.iter().all(|at| self.reaches_exactly(*at, &names, members.len()))
        })
    }

    /// The nodes in the newest ring, or all nodes while there is no ring. The demo does not wait
    /// for nodes that have left.
    pub(super) fn members(&self) -> BTreeSet<usize> {
        let all = 0..self.instances.len();
        let epoch = |at: &usize| match self.ask(*at, Question::Status) {
            Some(Answer::Status(status)) if !status.cluster_id.is_empty() => Some(status.epoch),
            _ => None,
        };
        let running = all.clone().filter(|at| self.instances[*at].node.is_some());
        let newest = running.filter_map(|at| Some((epoch(&at)?, at))).max();
        match newest.and_then(|(_, at)| self.ask(at, Question::Members)) {
            Some(Answer::Members(members)) => {
                let named =
                    |at: &usize| members.iter().any(|one| one.name == self.instances[*at].name);
                all.filter(named).collect()
            }
            _ => all.collect(),
        }
    }

    /// Whether a node considers exactly these members to be up, and gets their answers to a status
    /// request. Both are checked, because heartbeats resume sooner than the data connections.
    fn reaches_exactly(&self, at: usize, names: &BTreeSet<String>, all: usize) -> bool {
        let Some(Answer::Members(members)) = self.ask(at, Question::Members) else { return false };
        let up = |member: &&MemberInfo| member.state.starts_with('U');
        let seen: BTreeSet<&str> =
            members.iter().filter(up).map(|member| member.name.as_str()).collect();
        if seen.len() != names.len() || !seen.iter().all(|name| names.contains(*name)) {
            return false;
        }
        let Some(Answer::Status(status)) = self.ask(at, Question::Status) else { return false };
        status.missing.len() + names.len() == all
            && !status.missing.iter().any(|name| names.contains(name))
    }

    pub(super) fn ask(&self, at: usize, question: Question) -> Option<Answer> {
        let timeout = QUESTION_TIMEOUT * self.timeout_factor;
        let options = ClientOptions { timeout, ..default_options(self.timeout_factor) };
        let addr = self.addr(at).to_string();
        rt::block_on(async {
            let limit = options.connect_timeout;
            let client = Client::open_within(limit, &[addr], options, None).await.ok()?;
            client.ask(question).await.ok()
        })
    }

    pub(super) fn wait(&self, what: &str, mut done: impl FnMut() -> bool) -> Result<(), CliError> {
        let limit = CONVERGENCE_TIMEOUT * self.timeout_factor;
        let until = Instant::now() + limit;
        while !done() {
            if Instant::now() > until {
                return Err(CliError::new(
                    Exit::Error,
                    format!("after {} s it was not yet true that {what}", limit.as_secs()),
                    "the network is as you asked, but the nodes have not caught up",
                    "look at `members @a` and `status @a`; RINGDOVE_LOG=debug shows more",
                ));
            }
            rt::block_on(rt::sleep(POLL_INTERVAL));
        }
        Ok(())
    }
}

/// Addresses on loopback that are free for TCP and UDP now.
fn free_addrs(count: usize) -> Result<Vec<SocketAddr>, CliError> {
    // The sockets stay open until the end, so that no port is chosen twice.
    let mut held = Vec::new();
    let mut addrs = Vec::new();
    for _ in 0..count * 32 {
        if addrs.len() == count {
            break;
        }
        let failed = |error| CliError::io("no free port", &error, "nothing was started");
        let tcp = TcpListener::bind("127.0.0.1:0").map_err(failed)?;
        let addr = tcp.local_addr().map_err(failed)?;
        if let Ok(udp) = UdpSocket::bind(addr) {
            addrs.push(addr);
            held.push((tcp, udp));
        }
    }
    if addrs.len() == count {
        return Ok(addrs);
    }
    let error = std::io::Error::other("no ports are free for TCP and UDP alike");
    Err(CliError::io("no free port", &error, "nothing was started"))
}

/// The reason why the nodes did not start.
enum StartFailure {
    Start(StartError),
    Other(CliError),
}

impl From<StartError> for StartFailure {
    fn from(error: StartError) -> Self {
        StartFailure::Start(error)
    }
}

impl From<CliError> for StartFailure {
    fn from(error: CliError) -> Self {
        StartFailure::Other(error)
    }
}

impl From<StartFailure> for CliError {
    fn from(failed: StartFailure) -> Self {
        match failed {
            StartFailure::Other(failure) => failure,
            StartFailure::Start(error) => CliError::new(
                Exit::Error,
                format!("a node did not start: {error}"),
                "the other nodes are stopped, and their directories removed",
                "check that there is room in the temporary directory, then try again",
            ),
        }
    }
}
