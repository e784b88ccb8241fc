//! `bench`: measures reads and writes, with percentiles of the latency that a client sees.
//!
//! `schedule` says when requests are due, and `requests` generates them. `clients` sends them with
//! the library's client, so the figures are those that a Rust program gets. `event_loop` drives all
//! of these, `stats` counts the outcomes, and `report` prints them.

mod clients;
mod event_loop;
mod policy;
mod report;
mod requests;
mod schedule;
mod stats;

use std::sync::Arc;
use std::time::Instant;

use ringdove_io::rt;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::Consistency;

use self::clients::Clients;
use self::event_loop::EventLoop;
use self::policy::Levels;
use self::requests::{Requests, Workload};
use self::schedule::Schedule;
use self::stats::Stats;
use crate::cli::args::{BenchArgs, Common, Format};
use crate::cli::connection::connect;
use crate::cli::connection::request_timeout;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::words::{count, grouped, size};
use crate::server::raise_open_files_limit;

/// Runs the benchmark, and prints the results.
pub(crate) async fn bench(
    common: &Common,
    args: &BenchArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    Key::new(&args.bucket, b"k")?;
    raise_open_files_limit();
    let client = connect(common).await?;
    let levels = policy::resolve(&client, args, output).await?;
    let clients = Clients::open(common, args, client, output).await?;
    let nodes = clients.nodes;
    if output.format == Format::Table {
        output.print(describe_run(args, levels, nodes));
        output.flush();
    }
    let mut requests = Requests::new(args);
    let workload = Arc::new(Workload::new(args, levels, requests.value()));
    let start = Instant::now();
    let timeout = request_timeout(common);
    let places = u32::from(args.connections) * u32::from(args.in_flight);
    let schedule = match args.rate {
        Some(rate) => Schedule::open_loop(start, args.warm, args.seconds, rate),
        None => Schedule::closed_loop(start, args.warm, args.seconds, places),
    };
    let stats = Stats::new(timeout);
    // As a task, the loop shares a thread with its requests, and need not wake one for them.
    let running = EventLoop { clients, requests, workload, schedule, stats, timeout }.run();
    report::report(args, levels, nodes, &rt::spawn(running).await, output)
}

fn describe_run(args: &BenchArgs, Levels { read, write }: Levels, nodes: usize) -> String {
    let options = |it: Consistency| {
        let local = if it.local { ", local" } else { "" };
        format!("{local}{}", if it.available { ", available" } else { "" })
    };
    // Options that reads and writes share are shown once, at the end.
    let of_reads = if options(read) == options(write) { String::new() } else { options(read) };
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
        "{load} · {} · {:.0} % reads at {}{of_reads}, writes at {}{}{} · values of {}, {keys} · {} s\n\n",
        count(nodes as u64, "node", "nodes"),
        args.read_share * 100.0,
        read.sent_level(),
        write.sent_level(),
        if write.strict { " strict" } else { "" },
        options(write),
        size(args.value_bytes.into()),
        args.seconds.as_secs_f64(),
    )
}
