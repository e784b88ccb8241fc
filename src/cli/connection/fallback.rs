//! What a command does if no endpoint is named, `RINGDOVE_SEEDS` is set, and the default node cannot serve it.
//!
//! Invariant: a command about one node never goes to another, because health checks rely on that. A
//! command on keys that was served by another node says so.

use std::cell::RefCell;
use std::sync::Once;

use ringdove_client::RequestError;
use ringdove_io::security::Credentials;
use ringdove_protocol::shell;
use ringdove_protocol::wire::{Answer, MemberInfo, Question, Status};

use super::{Client, Dialler, is_down, with_port};
use crate::cli::args::{Common, DEFAULT_ENDPOINT};
use crate::cli::error::CliError;
use crate::cli::output::Output;

/// A client that has connected to the default node, and may fail over to that node's members.
struct Following {
    client: Client,
    default_node: String,
}

thread_local! {
    /// The latest such client of the command that runs on this thread.
    static FOLLOWING: RefCell<Option<Following>> = const { RefCell::new(None) };
}

/// Connects to the first of the endpoints that answers, or else to a seed if the command may use them.
pub(super) async fn open(
    common: &Common,
    endpoints: Vec<String>,
    credentials: Option<Credentials>,
) -> Result<Client, CliError> {
    let dialler = Dialler::of(common);
    let seeds = other_seeds(common, &endpoints);
    let opened = dialler.clone().open(&endpoints, credentials.clone()).await;
    if seeds.is_empty() {
        return Ok(opened?);
    }
    if !common.tries_seeds {
        return opened.map_err(|error| advising_seeds(error, &seeds));
    }
    let problem = match opened {
        Err(error) if is_down(&error) => "does not answer",
        Ok(client) if client.node().is_some_and(|node| !node.serving) => "serves no requests",
        opened => {
            let client = opened?;
            if common.seeks_majority
                && let Some(other) = majority_side(&client, &dialler, credentials).await
            {
                note_once(common, &format!("is cut off; using the member {}", name_of(&other)));
                return Ok(other);
            }
            let following = |default_node| Following { client: client.clone(), default_node };
            FOLLOWING.set(client.node().map(|node| following(node.name)));
            // The node may be cut off. Unlike the seeds, its members are certainly of its cluster.
            client.follow_members().await;
            return Ok(client);
        }
    };
    let client = dialler.open(&[seeds, endpoints].concat(), credentials).await?;
    note_once(common, &format!("{problem}; using {} of RINGDOVE_SEEDS", name_of(&client)));
    Ok(client)
}

fn other_seeds(common: &Common, endpoints: &[String]) -> Vec<String> {
    let seeds = common.seeds.iter().map(|seed| with_port(seed));
    seeds.filter(|seed| !endpoints.contains(seed)).collect()
}

/// If a client's node reaches no majority of the members, connects to a member that does.
async fn majority_side(
    client: &Client,
    dialler: &Dialler,
    credentials: Option<Credentials>,
) -> Option<Client> {
    let members = members_of(client).await.filter(|members| !has_majority(members))?;
    let lost = Vec::from_iter(members.into_iter().filter(|it| !is_up(it)).map(|it| it.addr));
    let other = dialler.clone().open(&lost, credentials).await.ok()?;
    // By now a node of another cluster may have that address.
    let is_same_cluster = other.node()?.cluster == client.node()?.cluster;
    (is_same_cluster && has_majority(&members_of(&other).await?)).then_some(other)
}

async fn members_of(client: &Client) -> Option<Vec<MemberInfo>> {
    match client.ask(Question::Members).await {
        Ok(Answer::Members(members)) => Some(members),
        Ok(_) | Err(_) => None,
    }
}

fn is_up(member: &MemberInfo) -> bool {
    member.state.starts_with('U')
}

fn has_majority(members: &[MemberInfo]) -> bool {
    members.iter().filter(|member| is_up(member)).count() * 2 > members.len()
}

fn name_of(client: &Client) -> String {
    client.node().map_or("another node".to_owned(), |node| node.name)
}

/// Says what has happened to the default node. Some commands connect twice.
fn note_once(common: &Common, what: &str) {
    static NOTED: Once = Once::new();
    NOTED.call_once(|| Output::standard(common.output).note(&format!("{DEFAULT_ENDPOINT} {what}")));
}

/// The note for a command that began at the default node, and has ended at another member.
pub(crate) fn failover_note() -> Option<String> {
    let Following { client, default_node } = FOLLOWING.take()?;
    let member = client.node().map(|node| node.name).filter(|name| *name != default_node)?;
    Some(format!("{DEFAULT_ENDPOINT} was cut off, slow or down; used the member {member}"))
}

/// The error of a command about one node, which does not try the seeds by itself.
fn advising_seeds(error: RequestError, seeds: &[String]) -> CliError {
    let is_down = is_down(&error);
    let mut error = CliError::from(error);
    if is_down {
        error.next = seeds_advice(seeds);
    }
    error
}

/// The note for a report of a default node that is cut off from most members, or is in no cluster.
pub(crate) fn minority_note(common: &Common, status: &Status) -> Option<String> {
    let endpoints = Vec::from_iter(common.endpoint.iter().map(|it| with_port(it)));
    let seeds = other_seeds(common, &endpoints);
    let has_majority = status.members_up * 2 > status.members;
    (!has_majority && !seeds.is_empty()).then(|| seeds_advice(&seeds))
}

fn seeds_advice(seeds: &[String]) -> String {
    let others = shell::option("--endpoint", seeds.join(","));
    format!("to ask another node of RINGDOVE_SEEDS, add {others}")
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use ringdove_io::rt;
    use ringdove_protocol::key::Key;

    use super::*;
    use crate::cli::connection::connect;
    use crate::cli::exit::Exit;
    use crate::server::{Links, Node, NodeConfig};

    /// Nothing listens on this port.
    const NOBODY: &str = "127.0.0.1:1";

    fn config(home: &Path, name: &str) -> NodeConfig {
        NodeConfig {
            listen: ([127, 0, 0, 1], 0).into(),
            name: Some(name.to_owned()),
            shards: Some(1),
            pages: Some(home.to_owned()),
            ..NodeConfig::new(home.join(name))
        }
    }

    /// The flags of a command, in which `default` stands for the default endpoint.
    fn flags(command: &str, default: impl std::fmt::Display, seed: &Node) -> Common {
        let line = format!("ringdove {command} --endpoint {default} --timeout 1m");
        let cli = crate::cli::args::parse(line.split(' ').map(Into::into)).unwrap();
        Common { seeds: vec![seed.addr().to_string()], ..cli.common }
    }

    /// Waits until the members that a node lists satisfy `is_done`.
    async fn await_members(node: &Node, is_done: impl Fn(&[MemberInfo]) -> bool) {
        let client = connect(&flags("members", node.addr(), node)).await.unwrap();
        for _ in 0..2400 {
            if members_of(&client).await.is_some_and(|members| is_done(&members)) {
                return;
            }
            rt::sleep(Duration::from_millis(50)).await;
        }
        panic!("the members of {} did not reach the expected states", node.name());
    }

    fn count(members: &[MemberInfo], state: &str) -> usize {
        members.iter().filter(|member| member.state == state).count()
    }

    #[test]
    fn only_commands_on_keys_go_on_to_the_seeds() {
        let home = tempfile::tempdir().unwrap();
        let node = Node::start(config(home.path(), "seed")).unwrap();
        assert!(rt::block_on(connect(&flags("get k", NOBODY, &node))).is_ok());
        let error = rt::block_on(connect(&flags("status", NOBODY, &node))).unwrap_err();
        assert_eq!(error.exit, Exit::Unreachable);
        assert!(error.next.ends_with(&format!("add --endpoint {}", node.addr())), "{}", error.next);
        node.stop();
    }

    #[test]
    fn commands_on_keys_go_on_to_the_seeds_if_the_default_node_is_in_no_cluster() {
        let home = tempfile::tempdir().unwrap();
        let serving = Node::start(config(home.path(), "serving")).unwrap();
        let seeds = vec![NOBODY.to_owned()];
        let waiting = Node::start(NodeConfig { seeds, ..config(home.path(), "waiting") }).unwrap();
        rt::block_on(async {
            let client = connect(&flags("get k", waiting.addr(), &serving)).await.unwrap();
            assert!(client.get(&Key::text("b", "k").unwrap()).await.unwrap().values.is_empty());
        });
        [serving, waiting].into_iter().for_each(Node::stop);
    }

    #[test]
    fn commands_on_keys_leave_a_default_node_that_is_cut_off_and_say_so() {
        let home = tempfile::tempdir().unwrap();
        let links = Links::new();
        let start = |name: &str, seeds: Vec<String>| {
            let config = NodeConfig { seeds, links: links.clone(), ..config(home.path(), name) };
            Node::start(config).unwrap()
        };
        let ann = start("ann", Vec::new());
        let key = Key::text("b", "k").unwrap();
        let bob = start("bob", vec![ann.addr().to_string()]);
        let cyd = start("cyd", vec![ann.addr().to_string()]);
        rt::block_on(async {
            for node in [&ann, &bob, &cyd] {
                await_members(node, |members| count(members, "UN") == 3).await;
            }
            let common = flags("put k v", ann.addr(), &bob);
            let healthy = connect(&common).await.unwrap().status().await.unwrap();
            assert_eq!(failover_note(), None);
            assert_eq!(minority_note(&common, &healthy), None);

            links.split(&[&[ann.addr()], &[bob.addr(), cyd.addr()]]);
            await_members(&ann, |members| count(members, "DN") == 2).await;
            await_members(&bob, |members| count(members, "DN") == 1).await;
            await_members(&cyd, |members| count(members, "DN") == 1).await;
            let is_other =
                |note: &str| note.ends_with("member bob") || note.ends_with("member cyd");

            connect(&common).await.unwrap().put(&key, "tea").await.unwrap();
            assert!(is_other(&failover_note().expect("the write has a note")));

            let read = connect(&common).await.unwrap().get(&key).await.unwrap();
            assert_eq!(read.bytes().unwrap(), "tea");
            assert!(is_other(&failover_note().expect("the read has a note")));

            // The default node would answer these from what it knows, so they do not ask it.
            for command in ["explain k", "siblings list", "bucket list"] {
                let client = connect(&flags(command, ann.addr(), &bob)).await.unwrap();
                assert_ne!(name_of(&client), "ann", "{command}");
            }
            let status = connect(&flags("status", ann.addr(), &bob)).await.unwrap();
            assert_eq!(name_of(&status), "ann");
            let note =
                minority_note(&common, &status.status().await.unwrap()).expect("it is alone");
            assert!(note.ends_with(&format!("add --endpoint {}", bob.addr())), "{note}");

            // Without a majority anywhere, no other member is a better choice.
            links.split(&[&[ann.addr()], &[bob.addr()], &[cyd.addr()]]);
            await_members(&bob, |members| count(members, "DN") == 2).await;
            await_members(&cyd, |members| count(members, "DN") == 2).await;
            let client = connect(&flags("explain k", ann.addr(), &bob)).await.unwrap();
            assert_eq!(name_of(&client), "ann");
        });
        [ann, bob, cyd].into_iter().for_each(Node::kill);
    }
}
