//! `demo --web`: the demo's nodes in two zones, with the console and its controls for faults.
//!
//! Invariant: an action returns as soon as it is done, and does not wait until the nodes have
//! noticed it. Watching them notice is the point of the page.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringdove_client::Client;
use ringdove_io::rt;
use ringdove_protocol::ring::BucketPolicy;
use serde::{Deserialize, Serialize};

use super::load::Load;
use super::nodes::Nodes;
use crate::cli::args::{Common, DemoArgs, Format};
use crate::cli::commands::console_port;
use crate::cli::connection::{default_options, proxy_timeouts};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::render::json_line;
use crate::server::{DemoControls, Upstream};

const DEFAULT_LISTEN: &str = "127.0.0.1:7480";
const ZONES: [&str; 2] = ["east", "west"];
/// The buckets of the page's story, in which both sides of a split take reads and writes.
const STORY_BUCKETS: [&str; 2] = ["json:carts", "carts"];
/// For how long those keep their history.
const STORY_HISTORY_MS: u64 = 24 * 3_600_000;
/// By how much a slow node delays each round of its shard. The timeout factor multiplies it, as it does
/// the least latency of a slow member.
const SLOWDOWN: Duration = Duration::from_millis(100);

/// What the page can do to the demo.
#[derive(Debug, Deserialize)]
#[serde(tag = "action", rename_all = "lowercase", deny_unknown_fields)]
enum Action {
    /// Cuts all links between the zones.
    Split {},
    /// Opens all links.
    Heal {},
    Link {
        between: [String; 2],
        open: bool,
    },
    Kill {
        node: String,
    },
    Restart {
        node: String,
    },
    Slow {
        node: String,
        on: bool,
    },
    Add {
        zone: String,
    },
    Load {
        on: bool,
    },
}

#[derive(Serialize)]
struct State<'a> {
    nodes: Vec<NodeState<'a>>,
    load: bool,
}

#[derive(Serialize)]
struct NodeState<'a> {
    name: &'a str,
    zone: &'a str,
    address: SocketAddr,
    running: bool,
    /// Whether the node runs, but is no member.
    outside: bool,
    slow: bool,
    /// The nodes to which the link is cut.
    cut: Vec<&'a str>,
}

struct WebDemo {
    nodes: Nodes,
    load: Load,
}

/// Runs the demo until the process is stopped.
pub(super) fn run(common: &Common, args: &DemoArgs, output: &mut Output) -> Result<Exit, CliError> {
    if args.tour || args.strict {
        return Err(CliError::usage(
            "--tour and --strict are for the demo's prompt, which --web does not have",
            "leave them out; the page has a guided story of its own",
        ));
    }
    let listen = args.listen.unwrap_or_else(|| DEFAULT_LISTEN.parse().expect("an address"));
    if !listen.ip().to_canonical().is_loopback() && !args.no_secret {
        return Err(CliError::usage(
            format!("the demo has no secret, so anyone who reaches {listen} could control it"),
            "listen on a loopback address, or add --no-secret",
        ));
    }
    let proxy = rt::block_on(console_port::open(listen))?;
    let count = usize::from(args.nodes);
    let zones: Vec<&str> = (0..count).map(|at| ZONES[2 * at / count]).collect();
    output.note(&format!("starting {count} nodes in this process …"));
    let nodes = Nodes::start(&zones, common.timeout_factor)?;
    rt::block_on(set_story_policy(&nodes))?;
    if output.format == Format::Table {
        for (at, zone) in zones.iter().enumerate() {
            output.print(format!("{}  {zone}  {}\n", nodes.name(at), nodes.addr(at)));
        }
    }
    if !listen.ip().is_loopback() {
        output.note(&format!("everybody who reaches {listen} can use and break this demo"));
    }
    console_port::announce(&proxy, output);
    let demo = Mutex::new(WebDemo { nodes, load: Load::default() });
    rt::block_on(proxy.serve(Upstream::Demo(Arc::new(demo)), proxy_timeouts(common)));
    Ok(Exit::Ok)
}

async fn set_story_policy(nodes: &Nodes) -> Result<(), CliError> {
    let client =
        Client::open(&[nodes.addr(0).to_string()], default_options(nodes.timeout_factor), None)
            .await?;
    let mut policy = BucketPolicy::default();
    policy.available = true;
    policy.history_ms = Some(STORY_HISTORY_MS);
    for bucket in STORY_BUCKETS {
        client.set_policy(&bucket.parse().expect("a bucket name"), policy).await?;
    }
    Ok(())
}

fn lock(demo: &Mutex<WebDemo>) -> MutexGuard<'_, WebDemo> {
    demo.lock().unwrap_or_else(PoisonError::into_inner)
}

impl DemoControls for Mutex<WebDemo> {
    fn address(&self, node: Option<&str>) -> Result<SocketAddr, String> {
        let nodes = &lock(self).nodes;
        let at = match node {
            Some(name) => nodes.find(name).map_err(|error| error.what.clone())?,
            None => nodes.all().find(|at| nodes.runs(*at)).ok_or("all nodes are killed")?,
        };
        if !nodes.runs(at) {
            return Err(format!("{} is killed", nodes.name(at)));
        }
        Ok(nodes.addr(at))
    }

    fn act(&self, action: Option<&[u8]>) -> Result<String, String> {
        let action = action.map(serde_json::from_slice).transpose();
        let action = action.map_err(|error| format!("this is no action of the demo: {error}"))?;
        let mut demo = lock(self);
        if let Some(action) = action {
            demo.take(action).map_err(|error| error.what.clone())?;
        }
        Ok(json_line(&demo.state()))
    }
}

impl WebDemo {
    fn take(&mut self, action: Action) -> Result<(), CliError> {
        let WebDemo { nodes, load } = self;
        match action {
            Action::Split {} => {
                let [east, west] = ZONES.map(|zone| {
                    let members = nodes.all().filter(|at| nodes.zone(*at) == zone);
                    Vec::from_iter(members.map(|at| nodes.addr(at)))
                });
                nodes.links().split(&[&east, &west]);
            }
            Action::Heal {} => nodes.links().heal(),
            Action::Link { between: [a, b], open } => {
                let (a, b) = (nodes.addr(nodes.find(&a)?), nodes.addr(nodes.find(&b)?));
                if a == b {
                    return Err(CliError::usage("a link needs two nodes", "name another node"));
                }
                if open { nodes.links().restore(a, b) } else { nodes.links().cut(a, b) }
            }
            Action::Kill { node } => nodes.kill(nodes.find(&node)?)?,
            Action::Restart { node } => nodes.restart(nodes.find(&node)?)?,
            Action::Slow { node, on } => {
                let delay = on.then_some(SLOWDOWN * nodes.timeout_factor);
                nodes.links().set_delay(nodes.addr(nodes.find(&node)?), delay);
                if load.is_running() {
                    self.restart_load();
                }
            }
            Action::Add { zone } => {
                if !ZONES.contains(&zone.as_str()) {
                    return Err(CliError::usage(format!("there is no zone {zone:?}"), "use east"));
                }
                let at = nodes.add(&zone)?;
                if load.is_running() {
                    load.add(nodes.name(at), nodes.addr(at));
                }
            }
            Action::Load { on: true } => self.restart_load(),
            Action::Load { on: false } => load.stop(),
        }
        Ok(())
    }

    /// Gives each node a client. That of a slow node moves to another, as one with several endpoints
    /// would. So the plots show what the slow node costs the clients of the others.
    fn restart_load(&mut self) {
        let WebDemo { nodes, load } = self;
        load.stop();
        let is_fast = |at: &usize| nodes.links().delay(nodes.addr(*at)).is_none();
        let substitute = nodes.all().filter(|at| nodes.runs(*at)).find(is_fast);
        for at in nodes.all() {
            let endpoint = Some(at).filter(is_fast).or(substitute).unwrap_or(at);
            load.add(nodes.name(at), nodes.addr(endpoint));
        }
    }

    fn state(&self) -> State<'_> {
        let nodes = &self.nodes;
        let state = |at| {
            let address = nodes.addr(at);
            let cut = nodes.all().filter(|other| !nodes.links().open(address, nodes.addr(*other)));
            NodeState {
                name: nodes.name(at),
                zone: nodes.zone(at),
                address,
                running: nodes.runs(at),
                outside: nodes.is_outside(at),
                slow: nodes.links().delay(address).is_some(),
                cut: cut.map(|other| nodes.name(other)).collect(),
            }
        };
        State { nodes: nodes.all().map(state).collect(), load: self.load.is_running() }
    }
}
