//! The clients of a benchmark: opens them, and sends each request through the least busy one.
//!
//! Invariant: every request that was started ends in exactly one [`Completion`]. Not here: routing,
//! failover and retries, which are those of the library's client.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_channel::{Receiver, Sender};
use ringdove_client::RequestError;
use ringdove_io::rt;
use ringdove_protocol::wire::{Answer, Question};

use super::requests::{Request, Workload};
use crate::cli::args::{BenchArgs, Common};
use crate::cli::connection::credentials::credentials;
use crate::cli::connection::{Client, Dialler, with_port, wrong_answer};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;

/// The limit of requests in flight per client. It is above the 256 that a node serves for each
/// connection, because only the excess tells the node that it is overloaded.
const IN_FLIGHT_MAX: usize = 2048;
/// How many clients are considered for one request, because checking hundreds would cost more than
/// the request. The next request starts at another client.
const CANDIDATES_MAX: usize = 8;
/// The pause before a request is tried again that found no node at all.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(250);

/// A request that has ended.
pub(super) struct Completion {
    pub request: Request,
    /// The index of the client that had the request.
    client: usize,
    /// When the client got the request for the last time.
    pub sent: Instant,
    /// When the request ended.
    pub at: Instant,
    /// The number of values that a read has found, or 0 for a write.
    pub outcome: Result<usize, RequestError>,
}

/// A client, and the number of its requests in flight.
struct BusyClient {
    handle: Client,
    in_flight: usize,
}

/// The clients, and their requests in flight.
pub(super) struct Clients {
    clients: Vec<BusyClient>,
    /// How many nodes were reachable at the start.
    pub nodes: usize,
    turn: usize,
    completions: (Sender<Completion>, Receiver<Completion>),
}

impl Clients {
    /// Opens the clients, spread over the nodes, and at least one for each. A client has the other
    /// nodes as further endpoints.
    pub(super) async fn open(
        common: &Common,
        args: &BenchArgs,
        first: Client,
        output: &mut Output,
    ) -> Result<Self, CliError> {
        let nodes = nodes(common, args, first).await?;
        let credentials = credentials(common)?;
        let open = |endpoints: Vec<String>| {
            let dialler = Dialler::of(common);
            let credentials = credentials.clone();
            rt::spawn(async move { dialler.open(&endpoints, credentials).await })
        };
        let probes = Vec::from_iter(nodes.iter().map(|(_, addr)| open(vec![addr.clone()])));
        let mut unreachable = Vec::new();
        for ((name, addr), probe) in nodes.iter().zip(probes) {
            let why = match probe.await {
                Ok(_) => continue,
                Err(RequestError::Unreachable { mut tried, .. }) => tried.swap_remove(0).why,
                Err(other) => return Err(other.into()),
            };
            unreachable.push(format!("{name} at {addr} ({why})"));
        }
        let reached = nodes.len() - unreachable.len();
        report_unreachable(&unreachable, reached, output)?;
        let opening = (0..nodes.len().max(args.connections.into())).map(|at| {
            let endpoints = nodes.iter().cycle().skip(at % nodes.len()).take(nodes.len());
            open(endpoints.map(|(_, addr)| addr.clone()).collect())
        });
        let mut clients = Vec::new();
        for client in Vec::from_iter(opening) {
            let client = client.await?.without_backpressure();
            let handle = if args.endpoints_only { client.endpoints_only() } else { client };
            clients.push(BusyClient { handle, in_flight: 0 });
        }
        Ok(Clients { clients, nodes: reached, turn: 0, completions: async_channel::unbounded() })
    }

    /// The client with the fewest requests in flight, so that a slow node gets few. `None` while
    /// all are full.
    pub(super) fn choose(&mut self) -> Option<usize> {
        let count = self.clients.len();
        self.turn = (self.turn + 1) % count;
        let all = (0..count).map(|step| (self.turn + step) % count);
        let with_room = all.filter(|at| self.clients[*at].in_flight < IN_FLIGHT_MAX);
        with_room.take(CANDIDATES_MAX).min_by_key(|at| self.clients[*at].in_flight)
    }

    /// Starts a request. While no node is reachable, it is tried again until `deadline`.
    pub(super) fn start(
        &mut self,
        client: usize,
        request: Request,
        workload: &Arc<Workload>,
        deadline: Instant,
    ) {
        let BusyClient { handle, in_flight } = &mut self.clients[client];
        *in_flight += 1;
        let (handle, workload) = (handle.clone(), Arc::clone(workload));
        let completions = self.completions.0.clone();
        let running = async move {
            loop {
                let sent = Instant::now();
                let outcome = workload.execute(&handle, &request).await;
                let at = Instant::now();
                if matches!(outcome, Err(RequestError::Unreachable { .. }))
                    && at + RECONNECT_INTERVAL < deadline
                {
                    rt::sleep(RECONNECT_INTERVAL).await;
                    continue;
                }
                let _ = completions.try_send(Completion { request, client, sent, at, outcome });
                return;
            }
        };
        rt::spawn(running).detach();
    }

    /// Waits until a request ends, at most until `until`. Returns all that have ended.
    pub(super) async fn ended(&mut self, until: Option<Instant>) -> Vec<Completion> {
        let next = self.completions.1.recv();
        let first = match until.map(|until| until.saturating_duration_since(Instant::now())) {
            Some(left) => rt::timeout(left, next).await.ok().and_then(Result::ok),
            None => next.await.ok(),
        };
        let rest = std::iter::from_fn(|| self.completions.1.try_recv().ok());
        let ended = Vec::from_iter(first.into_iter().chain(rest));
        for completion in &ended {
            self.clients[completion.client].in_flight -= 1;
        }
        ended
    }
}

/// The name and the address of each member, or with `--endpoints-only` of each endpoint.
async fn nodes(
    common: &Common,
    args: &BenchArgs,
    client: Client,
) -> Result<Vec<(String, String)>, CliError> {
    if args.endpoints_only {
        return Ok(common.endpoint.iter().map(|it| (with_port(it), with_port(it))).collect());
    }
    let Answer::Members(members) = client.ask(Question::Members).await? else {
        return Err(wrong_answer());
    };
    Ok(members.into_iter().map(|member| (member.name, member.addr)).collect())
}

/// Prints a note for each unreachable node. It is an error if no node was reached.
fn report_unreachable(
    unreachable: &[String],
    reached: usize,
    output: &mut Output,
) -> Result<(), CliError> {
    if reached == 0 {
        return Err(CliError::new(
            Exit::Unreachable,
            format!("this client reaches no member at its own address: {}", unreachable.join(", ")),
            "nothing was measured",
            "send all requests to the nodes of --endpoint with --endpoints-only",
        ));
    }
    for node in unreachable {
        output.note(&format!("{node} is unreachable; other nodes get its requests"));
    }
    Ok(())
}
