//! `bench`: measures reads and writes, with percentiles of the latency that a client sees.
//!
//! `schedule` says when requests are due, and `requests` generates them. `links` sends each to a
//! node that the client's `Routes` offer and `selector` considers the fastest. `event_loop` drives
//! all of these, `stats` counts the outcomes, and `report` prints them.
//!
//! Invariant: the client costs little CPU time compared with the nodes: it has one thread, one
//! poll, and no task per request.

mod completion;
mod connection;
mod event_loop;
mod links;
mod maintenance;
mod policy;
mod report;
mod requests;
mod schedule;
mod selector;
mod stats;
mod timer;

use std::io;
use std::net::ToSocketAddrs;
use std::time::{Duration, Instant};

use self::event_loop::{EventLoop, Results};
use self::links::Links;
use self::requests::{Requests, millis};
use self::schedule::Schedule;
use self::stats::Stats;
use crate::cli::args::{BenchArgs, Common, Format};
use crate::cli::connection::{Client, connect, with_port, wrong_answer};
use crate::cli::credentials::credentials;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::words::{count, grouped, size};
use crate::client::routes::{Node, Routes};
use crate::key::Key;
use crate::rt;
use crate::server::raise_open_files_limit;
use crate::wire::{Answer, Hello, Purpose, Question};

/// The longest wait for a node to accept this client.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Added to the timeout of a request, so that the node's own timeout error still arrives.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(500);

/// Runs the benchmark, and prints the results.
pub(crate) async fn bench(
    common: &Common,
    args: &BenchArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    Key::new(&args.bucket, b"k")?;
    raise_open_files_limit();
    let client = connect(common).await?;
    let args = &policy::resolve(&client, args, output).await?;
    let routes = routes(common, client, args).await?;
    let hello = Hello {
        patience_ms: Some(millis(CONNECT_TIMEOUT)),
        ..Hello::new(Purpose::Client { name: common.writer.clone() })
    };
    let patience = (common.timeout.min(CONNECT_TIMEOUT), common.timeout + TIMEOUT_MARGIN);
    let connections = usize::from(args.connections);
    let mut credentials = credentials(common)?;
    if let Some(all) = credentials.take() {
        let up = routes.nodes.iter().filter(|node| node.up);
        let addrs: Vec<_> = up.flat_map(|node| node.addrs.iter().copied()).collect();
        credentials = Some(all.accepted_by(&addrs, patience.0).await);
    }
    let opened = rt::blocking(move || {
        let mut links = Links::new(routes, connections, (hello, credentials), patience)?;
        links.open().map(|()| links)
    });
    let links = opened.await.map_err(|error| poll_error(&error))?;
    let nodes = report_unreachable(&links, output)?;
    if output.format == Format::Table {
        output.print(describe_run(args, nodes));
        output.flush();
    }
    let (requests, timeout) = (Requests::new(common, args), common.timeout);
    let (rate, warm, length) = (args.rate, args.warm, args.seconds);
    let places = u32::from(args.connections) * u32::from(args.in_flight);
    let measured = rt::blocking(move || {
        let start = Instant::now();
        let schedule = match rate {
            Some(rate) => Schedule::open_loop(start, warm, length, rate),
            None => Schedule::closed_loop(start, warm, length, places),
        };
        EventLoop { links, requests, schedule, stats: Stats::new(timeout), timeout }.run()
    });
    let results: Results = measured.await.map_err(|error| poll_error(&error))?;
    report::report(args, nodes, &results, output)
}

/// Finds the nodes that get requests: the members of the ring, or with `--endpoints-only` the
/// endpoints.
async fn routes(common: &Common, client: Client, args: &BenchArgs) -> Result<Routes, CliError> {
    if args.endpoints_only {
        let endpoints = common.endpoint.clone();
        return rt::blocking(move || to_endpoints(&endpoints)).await;
    }
    let Answer::Ring(ring) = client.ask(Question::Ring).await? else { return Err(wrong_answer()) };
    match client.ask(Question::Members).await? {
        Answer::Members(members) => Ok(Routes::to_replicas(&ring, &members)),
        _ => Err(wrong_answer()),
    }
}

/// Routes by which any request may go to any of these endpoints.
fn to_endpoints(endpoints: &[String]) -> Result<Routes, CliError> {
    let mut nodes = Vec::new();
    for endpoint in endpoints.iter().map(|endpoint| with_port(endpoint)) {
        let addrs = endpoint.to_socket_addrs().map_err(|error| {
            CliError::usage(
                format!("the endpoint {endpoint} has no address: {error}"),
                "correct it, or leave it out",
            )
        })?;
        nodes.push(Node { name: endpoint, addrs: addrs.collect(), zone: String::new(), up: true });
    }
    Ok(Routes::to_any_of(nodes))
}

/// Prints a note for each unreachable node. Returns the number of reachable ones; it is an error if
/// there are none.
fn report_unreachable(links: &Links, output: &mut Output) -> Result<usize, CliError> {
    let (unreachable, reached) = links.unreachable();
    let told = |(name, addr, why): &(String, String, String)| format!("{name} at {addr} ({why})");
    if reached == 0 {
        let nodes: Vec<String> = unreachable.iter().map(told).collect();
        return Err(CliError::new(
            Exit::Unreachable,
            format!("this client reaches no member at its own address: {}", nodes.join(", ")),
            "nothing was measured",
            "send all requests to the nodes of --endpoint with --endpoints-only",
        ));
    }
    for node in &unreachable {
        output.note(&format!("{} is unreachable; other nodes get its requests", told(node)));
    }
    Ok(reached)
}

fn poll_error(error: &io::Error) -> CliError {
    CliError::io("the benchmark could not use its sockets", error, "nothing was measured")
}

fn describe_run(args: &BenchArgs, nodes: usize) -> String {
    let load = match args.rate {
        Some(rate) => format!("{} per second", count(rate, "request", "requests")),
        None => format!(
            "{}, {} at once on each",
            count(args.connections.into(), "connection", "connections"),
            count(args.in_flight.into(), "request", "requests"),
        ),
    };
    let keys = match args.zipf {
        Some(theta) => format!("{} keys, zipfian {theta}", grouped(args.keys)),
        None => count(args.keys, "key", "keys"),
    };
    format!(
        "{load} · {} · {:.0} % reads at {}, writes at {}{}{}{} · values of {}, {keys} · {} s\n\n",
        count(nodes as u64, "node", "nodes"),
        args.read_share * 100.0,
        args.read.read_level.unwrap_or_default(),
        args.write.write_level.unwrap_or_default(),
        if args.write.strict { " strict" } else { "" },
        if args.options.local { ", local" } else { "" },
        if args.options.available { ", available" } else { "" },
        size(args.value_bytes.into()),
        args.seconds.as_secs_f64(),
    )
}
