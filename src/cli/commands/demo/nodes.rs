//! Starts, partitions, kills and restarts the demo's nodes.
//!
//! Invariant: after every change to the network or to a node, the demo waits until the nodes
//! themselves have noticed it, so that the next command finds the cluster in the expected state. It
//! polls the nodes, within a time limit, and never waits for a fixed time.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use futures_lite::FutureExt;
use rand::RngExt;

use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::words::list;
use crate::client::{Client, ClientOptions};
use crate::rt;
use crate::server::{Links, Node, NodeConfig, StartError};
use crate::wire::{Answer, MemberInfo, Question};

/// The time that the nodes have to notice a change.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// The size of log segments. It is small, so that many nodes start quickly on any disk.
const SEGMENT_BYTES: u32 = 8 << 20;
/// The number of attempts to remove a directory to which running nodes still write.
const REMOVE_ATTEMPTS: usize = 5;
/// The interval at which nodes are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The number of attempts to find free ports. Another process may take one before a node binds it.
const PORT_TRIES: usize = 5;

/// The nodes, their directory, and the switch between them.
pub(super) struct Nodes {
    directory: Directory,
    links: Links,
    instances: Vec<DemoNode>,
    /// Groups of nodes that cannot reach each other; a single one when the network is whole.
    groups: Vec<Vec<usize>>,
}

/// One node, whether it runs or not.
struct DemoNode {
    name: String,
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
                    eprintln!("{left}");
                }
                std::process::exit(Exit::Interrupted.number().into());
            }
        };
        rt::spawn(watch).detach();
        Ok(Directory(path))
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            eprintln!("{} could not be removed: {error}", self.0.display());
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
    /// Starts `count` nodes, and waits until all of them see all others.
    pub(super) fn start(count: u16) -> Result<Nodes, CliError> {
        let names = ('a'..='z').take(usize::from(count)).map(String::from);
        let names: Vec<String> = names.collect();
        for attempt in 1.. {
            match Nodes::try_start(&names) {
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

    fn try_start(names: &[String]) -> Result<Nodes, StartFailure> {
        let directory = Directory::make()?;
        let addrs = free_addrs(names.len())?;
        let instance =
            |(name, addr): (&String, SocketAddr)| DemoNode { name: name.clone(), addr, node: None };
        let mut nodes = Nodes {
            directory,
            links: Links::new(),
            instances: names.iter().zip(addrs).map(instance).collect(),
            groups: vec![(0..names.len()).collect()],
        };
        for at in 0..names.len() {
            nodes.run(at)?;
        }
        Ok(nodes)
    }

    fn run(&mut self, at: usize) -> Result<(), StartError> {
        let seeds = if self.instances.len() == 1 {
            Vec::new()
        } else {
            self.instances.iter().map(|instance| instance.addr.to_string()).collect()
        };
        let instance = &mut self.instances[at];
        instance.node = Some(Node::start(NodeConfig {
            listen: instance.addr,
            seeds,
            name: Some(instance.name.clone()),
            shards: Some(1),
            segment_bytes: SEGMENT_BYTES,
            pages: Some(self.directory.0.clone()),
            links: self.links.clone(),
            ..NodeConfig::new(self.directory.0.join(&instance.name))
        })?);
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

    pub(super) fn data_path(&self) -> &Path {
        &self.directory.0
    }

    pub(super) fn find(&self, name: &str) -> Result<usize, CliError> {
        self.instances.iter().position(|instance| instance.name == name).ok_or_else(|| {
            let what = format!("there is no node {name:?}");
            CliError::usage(what, format!("the nodes are {}", list(&self.names())))
        })
    }

    /// Fails if the node does not run.
    pub(super) fn check_runs(&self, at: usize) -> Result<(), CliError> {
        let name = self.name(at);
        if self.instances[at].node.is_some() {
            return Ok(());
        }
        let running = self.instances.iter().find(|instance| instance.node.is_some());
        let other = running.map_or_else(String::new, |instance| format!("\nuse {}", instance.name));
        Err(CliError::new(
            Exit::Unreachable,
            format!("{name} is not running, and commands go to it"),
            "nothing was sent",
            format!("restart {name}{other}"),
        ))
    }

    fn named(&self, members: &[usize]) -> String {
        list(&members.iter().map(|at| self.name(*at)).collect::<Vec<_>>())
    }

    /// The nodes' states, and which of them can reach each other.
    pub(super) fn shown(&self, current: usize) -> String {
        let mut text = String::new();
        for (at, instance) in self.instances.iter().enumerate() {
            let runs = if instance.node.is_some() { "running" } else { "killed" };
            let mark = if at == current { "  <- commands go here" } else { "" };
            text.push_str(&format!("{}  {}  {runs}{mark}\n", instance.name, instance.addr));
        }
        if self.groups.len() > 1 {
            let groups: Vec<String> = self.groups.iter().map(|group| self.named(group)).collect();
            text.push_str(&format!("split: {}\n", groups.join(" | ")));
        } else {
            text.push_str("the network is not split\n");
        }
        text
    }

    /// Splits the nodes into groups. Nodes that are not named form one more.
    pub(super) fn split(&mut self, names: &[Vec<String>]) -> Result<String, CliError> {
        let mut groups: Vec<Vec<usize>> = Vec::new();
        let mut left: BTreeSet<usize> = (0..self.instances.len()).collect();
        for names in names {
            let mut group = Vec::new();
            for name in names {
                let at = self.find(name)?;
                if !left.remove(&at) {
                    let what = format!("{name} is in two groups");
                    return Err(CliError::usage(what, "name each node once: split a,b | c,d,e"));
                }
                group.push(at);
            }
            groups.push(group);
        }
        if !left.is_empty() {
            groups.push(left.into_iter().collect());
        }
        if groups.len() < 2 {
            return Err(CliError::usage(
                "these nodes form one group, so nothing would be split",
                "split a,b | c,d,e",
            ));
        }
        self.links.heal();
        let addrs: Vec<Vec<SocketAddr>> =
            groups.iter().map(|group| group.iter().map(|at| self.addr(*at)).collect()).collect();
        let addrs: Vec<&[SocketAddr]> = addrs.iter().map(Vec::as_slice).collect();
        self.links.split(&addrs);
        self.groups = groups;
        self.wait("each side noticed the split", || self.has_converged())?;
        let groups: Vec<String> = self.groups.iter().map(|group| self.named(group)).collect();
        Ok(format!("split: {}. Each side has noticed, and goes on alone.\n", groups.join(" | ")))
    }

    /// Reconnects all groups. If all members run, also waits until hinted handoff is complete.
    pub(super) fn heal(&mut self) -> Result<String, CliError> {
        self.links.heal();
        self.groups = vec![(0..self.instances.len()).collect()];
        self.wait("all nodes reached each other", || self.has_converged())?;
        let members = self.members();
        if !members.iter().all(|at| self.instances[*at].node.is_some()) {
            return Ok("healed: all running nodes reach each other.\n".to_owned());
        }
        let one = members.first().copied().unwrap_or_default();
        self.wait("all hints were delivered", || self.hints(one) == Some(0))?;
        Ok("healed: all nodes reach each other, and all hints are delivered.\n".to_owned())
    }

    /// Ends a node as if its process were killed.
    pub(super) fn kill(&mut self, name: &str) -> Result<String, CliError> {
        let at = self.find(name)?;
        let Some(node) = self.instances[at].node.take() else {
            return Err(CliError::usage(
                format!("{name} is not running"),
                format!("restart {name}"),
            ));
        };
        node.kill();
        self.wait("the other nodes noticed", || self.has_converged())?;
        Ok(format!("{name} is killed, and the other nodes have noticed. Its disk is unchanged.\n"))
    }

    /// Starts a killed node again, on its own disk and address.
    pub(super) fn restart(&mut self, name: &str) -> Result<String, CliError> {
        let at = self.find(name)?;
        if self.instances[at].node.is_some() {
            return Err(CliError::usage(
                format!("{name} is already running"),
                format!("kill {name}"),
            ));
        }
        self.run(at).map_err(StartFailure::Start)?;
        self.wait("all nodes reached each other", || self.has_converged())?;
        Ok(format!("{name} is back, with the data on its disk.\n"))
    }

    /// Whether every running member considers exactly the running members of its group to be up.
    fn has_converged(&self) -> bool {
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
    fn members(&self) -> BTreeSet<usize> {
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

    /// The number of pending hints in the whole cluster, according to node `at`. `None` if some
    /// members did not answer.
    fn hints(&self, at: usize) -> Option<u64> {
        match self.ask(at, Question::Status)? {
            Answer::Status(status) if status.missing.is_empty() => Some(status.hints_pending),
            _ => None,
        }
    }

    fn ask(&self, at: usize, question: Question) -> Option<Answer> {
        let options = ClientOptions { timeout: Duration::from_secs(2), ..ClientOptions::default() };
        let addr = self.addr(at).to_string();
        rt::block_on(async {
            let client = Client::connect(&[addr], options).await.ok()?;
            client.ask(question).await.ok()
        })
    }

    fn wait(&self, what: &str, mut done: impl FnMut() -> bool) -> Result<(), CliError> {
        let until = Instant::now() + CONVERGENCE_TIMEOUT;
        while !done() {
            if Instant::now() > until {
                return Err(CliError::new(
                    Exit::Error,
                    format!(
                        "after {} s it was not yet true that {what}",
                        CONVERGENCE_TIMEOUT.as_secs()
                    ),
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
