//! Starts the stores, and gives each its turn in every round.

use std::time::Duration;

use crate::Fallible;
use crate::conditional::{DIGITS, Load, Values};
use crate::load::Client;
use crate::options::{Options, Read, Store, Synced, distinct};
use crate::pauses::{self, Timing};
use crate::ports::Ports;
use crate::process::{check_interrupted, is_interrupted};
use crate::stores::{Cluster, Environment};
use crate::window::{Cell, Data, Run, Window, Workload};

/// A measurement of a store, repeated in each round.
pub struct Row {
    pub store: Store,
    /// How the gets are sent. Only Ringdove has more than one way.
    pub read: Read,
    /// Whether writes are fsynced before they are acknowledged. `None` for reads.
    pub synced: Option<bool>,
    pub cell: Cell,
    pub runs: Vec<Run>,
}

impl Row {
    /// A row without runs.
    pub fn new(store: Store, synced: Option<bool>, cell: Cell) -> Self {
        Row { store, read: Read::Quorum, synced, cell, runs: Vec::new() }
    }

    /// The name in the table.
    pub fn name(&self) -> &'static str {
        match self.read {
            Read::Quorum => self.store.name(),
            Read::One => "ringdove-one",
            Read::Redis => "ringdove-redis",
            Read::Http => "ringdove-http",
        }
    }

    /// Whether the two rows are the same measurement of two stores.
    pub fn is_beside(&self, other: &Row) -> bool {
        (self.synced, self.cell) == (other.synced, other.cell)
    }
}

/// Measures everything. The rows of one cell follow each other, in the order of the stores.
pub fn run(options: &Options) -> Fallible<Vec<Row>> {
    if !options.conditional.is_empty() && options.bytes.iter().any(|it| (*it as usize) < DIGITS) {
        return Err(format!("--conditional needs values of at least {DIGITS} bytes").into());
    }
    let mut rows = Vec::new();
    for nodes in distinct(&options.nodes) {
        with_clusters(options, nodes, |clusters, stores| {
            for bytes in distinct(&options.bytes) {
                rows.extend(measure_size(options, clusters, stores, (nodes, bytes))?);
            }
            Ok(())
        })?;
    }
    Ok(rows)
}

/// Measures each store beside a node that pauses, and returns the table.
pub fn run_with_pauses(options: &Options) -> Fallible<String> {
    let [adapt, measured] = [options.adapt, options.seconds].map(Duration::from_secs_f64);
    with_clusters(options, 3, |clusters, stores| {
        let mut tables = Vec::new();
        for bytes in distinct(&options.bytes) {
            let data = data_of(options, bytes);
            fill(clusters, stores, &data)?;
            tables.push(pauses::table(clusters, &data, Timing { adapt, measured })?);
        }
        Ok(tables.join("\n"))
    })
}

/// Starts each store with so many nodes, runs a measurement, and ends the stores.
fn with_clusters<T>(
    options: &Options,
    nodes: u8,
    measure: impl FnOnce(&mut [Cluster], &[Store]) -> Fallible<T>,
) -> Fallible<T> {
    let home = tempfile::Builder::new().prefix("ringdove-compare-").tempdir_in(&options.data);
    let home = home.map_err(|error| format!("{}: {error}", options.data.display()))?;
    let home = home.path().canonicalize().map(|path| (home, path))?;
    let (ringdove, cassandra) = (&options.ringdove, &options.cassandra);
    let (ports, routed) = (Ports::new()?, options.routed);
    let mut env = Environment { ports, nodes, routed, home: &home.1, ringdove, cassandra };
    let stores = installed(options, &env)?;
    let mut clusters = Vec::new();
    // Conditional writes are always fsynced, and so are those beside pauses.
    let synced = if options.conditional.is_empty() && !options.pauses {
        &options.synced[..]
    } else {
        &[Synced::Yes]
    };
    for synced in distinct(synced).into_iter().map(|it| it == Synced::Yes) {
        for store in &stores {
            if synced || store.can_sync_later() {
                eprintln!("Starting {nodes} nodes of {}, {}", store.name(), sync_words(synced));
                clusters.push(store.start(&mut env, synced)?);
            }
        }
    }
    if clusters.is_empty() {
        return Err("no store is left to measure".into());
    }
    measure(&mut clusters, &stores)
}

fn data_of(options: &Options, bytes: u32) -> Data {
    Data::new(options.keys.min((256 << 20) / bytes).max(1), bytes)
}

fn sync_words(synced: bool) -> &'static str {
    if synced { "writes synced before the answer" } else { "writes synced later" }
}

/// The chosen stores. One whose program is missing is an error, or left out if the user wants it
/// so.
fn installed(options: &Options, env: &Environment<'_>) -> Fallible<Vec<Store>> {
    let mut installed = Vec::new();
    for store in distinct(&options.stores) {
        if !store.runs_with(env.nodes) {
            eprintln!("{} is measured only with 3 nodes.", store.name());
            continue;
        }
        if !options.commands.is_empty() && !store.has_commands() {
            eprintln!("{} has no Redis commands, and is left out.", store.name());
            continue;
        }
        if options.pauses && store == Store::Null {
            eprintln!("Pauses are not measured on {}.", store.name());
            continue;
        }
        let conditional = &options.conditional;
        if !conditional.is_empty() && !conditional.iter().any(|it| store.has_conditional(*it)) {
            eprintln!("The chosen conditional writes are not measured on {}.", store.name());
            continue;
        }
        match store.missing(env)? {
            None => installed.push(store),
            Some(missing) if options.skip_missing => {
                eprintln!("{missing}. {} is left out.", store.name());
            }
            Some(missing) => {
                let hint = "or leave the store out with --skip-missing";
                return Err(format!("{missing}, {hint}.").into());
            }
        }
    }
    Ok(installed)
}

fn measure_size(
    options: &Options,
    clusters: &mut [Cluster],
    stores: &[Store],
    (nodes, bytes): (u8, u32),
) -> Fallible<Vec<Row>> {
    let data = data_of(options, bytes);
    let mut rows = if !options.conditional.is_empty() {
        plan_conditional(options, clusters, (nodes, bytes))
    } else if options.commands.is_empty() {
        fill(clusters, stores, &data)?;
        plan(options, clusters, stores, (nodes, bytes))
    } else {
        fill_for_commands(options, clusters, &data)?;
        plan_commands(options, clusters, (nodes, bytes))
    };
    for round in 1..=options.rounds {
        eprintln!("Round {round} of {}", options.rounds);
        for (at, row) in &mut rows {
            check_interrupted()?;
            let cluster = &mut clusters[*at];
            let run = measure(options, cluster, row, &data);
            row.runs.push(run.map_err(|error| failed(cluster, &*error))?);
            // The store's work on its last requests must not disturb the next store's measurement.
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(rows.into_iter().map(|(_, row)| row).collect())
}

/// Runs one measurement with the client that its workload needs.
fn measure(options: &Options, cluster: &mut Cluster, row: &Row, data: &Data) -> Fallible<Run> {
    let cell = row.cell;
    let client: &mut dyn Client = match cell.workload {
        Workload::Put | Workload::Get => {
            let reader = cluster.readers.iter_mut().find(|(read, _)| *read == row.read);
            &mut **reader.map_or(&mut cluster.client, |(_, client)| client)
        }
        Workload::Command(_) => cluster.commands.as_mut().expect("other stores are left out"),
        Workload::Conditional(workload) => {
            let (measure, all) = cluster.conditional.as_ref().expect("other stores are left out");
            let nodes = if options.one_node { &all[..1] } else { all };
            let Cell { connections, pipe, .. } = cell;
            let load =
                Load { workload, nodes, connections, pipe, values: Values::like(&data.value) };
            return measure(&load, &|| Window::new(&cluster.servers, options.seconds));
        }
    };
    client.measure(cell, data, options.seconds, &cluster.servers)
}

fn fill(clusters: &mut [Cluster], stores: &[Store], data: &Data) -> Fallible<()> {
    for cluster in &mut *clusters {
        let (keys, bytes) = (data.keys, data.value.len());
        eprintln!("Writing {keys} keys of {bytes} bytes to {}", cluster.store.name());
        cluster.client.fill(data).map_err(|error| failed(cluster, &*error))?;
    }
    for at in readers(clusters, stores) {
        let cluster = &mut clusters[at];
        eprintln!("Reading them from {}", cluster.store.name());
        cluster.client.read_all(data).map_err(|error| failed(cluster, &*error))?;
    }
    Ok(())
}

/// Creates the keys of each chosen command.
fn fill_for_commands(options: &Options, clusters: &mut [Cluster], data: &Data) -> Fallible<()> {
    for writer in distinct(&Vec::from_iter(options.commands.iter().map(|it| it.writer()))) {
        for cluster in &mut *clusters {
            eprintln!(
                "Sending {} for {} keys to {}",
                writer.name(),
                data.keys,
                cluster.store.name()
            );
            let client = cluster.commands.as_mut().expect("other stores are left out");
            client.visit(data, true, Some(writer)).map_err(|error| failed(cluster, &*error))?;
        }
    }
    Ok(())
}

fn failed(cluster: &Cluster, error: &dyn std::error::Error) -> String {
    let mut failed = format!("{}, {}: {error}", cluster.store.name(), sync_words(cluster.synced));
    if !is_interrupted() {
        for server in &cluster.servers {
            failed += &format!("\nLast output of process {}:\n", server.id());
            failed += &server.last_output();
        }
    }
    failed
}

/// The clusters that serve the reads. Reads wait for no fsync, so each store's last one suffices.
fn readers(clusters: &[Cluster], stores: &[Store]) -> Vec<usize> {
    let last = |store| clusters.iter().rposition(|cluster| cluster.store == store);
    stores.iter().filter_map(|store| last(*store)).collect()
}

/// All rows of one value size, each with the index of its cluster.
fn plan(
    options: &Options,
    clusters: &[Cluster],
    stores: &[Store],
    (nodes, bytes): (u8, u32),
) -> Vec<(usize, Row)> {
    let readers = readers(clusters, stores).into_iter().map(|at| (at, None));
    let writers = clusters.iter().enumerate().map(|(at, it)| (at, Some(it.synced)));
    let mut groups: Vec<Vec<(usize, Option<bool>)>> = Vec::new();
    for (at, synced) in writers.chain(readers) {
        match groups.last_mut() {
            Some(group) if group[0].1 == synced => group.push((at, synced)),
            _ => groups.push(vec![(at, synced)]),
        }
    }
    let mut rows = Vec::new();
    for group in groups {
        for connections in distinct(&options.connections) {
            for pipe in distinct(&options.pipes) {
                for (at, synced) in &group {
                    let workload = if synced.is_some() { Workload::Put } else { Workload::Get };
                    let cell = Cell { workload, nodes, bytes, connections, pipe };
                    let store = clusters[*at].store;
                    let has_ways = store == Store::Ringdove && workload == Workload::Get;
                    let reads =
                        if has_ways { distinct(&options.reads) } else { vec![Read::Quorum] };
                    let row = |read| (*at, Row { read, ..Row::new(store, *synced, cell) });
                    rows.extend(reads.into_iter().map(row));
                }
            }
        }
    }
    rows
}

/// The rows of the chosen Redis commands for one value size, each with the index of its cluster.
fn plan_commands(
    options: &Options,
    clusters: &[Cluster],
    (nodes, bytes): (u8, u32),
) -> Vec<(usize, Row)> {
    let mut rows = Vec::new();
    let all = Vec::from_iter(clusters.iter().enumerate());
    for command in distinct(&options.commands) {
        let write = command.writer() == command;
        // Reads wait for no fsync, so one cluster of each store suffices for them.
        let groups = all.chunk_by(|a, b| a.1.synced == b.1.synced).take(if write { 2 } else { 1 });
        for group in groups {
            for connections in distinct(&options.connections) {
                for pipe in distinct(&options.pipes) {
                    let cell = Cell {
                        workload: Workload::Command(command),
                        nodes,
                        bytes,
                        connections,
                        pipe,
                    };
                    rows.extend(group.iter().map(|(at, cluster)| {
                        let synced = write.then_some(cluster.synced);
                        (*at, Row::new(cluster.store, synced, cell))
                    }));
                }
            }
        }
    }
    rows
}

/// The rows of the chosen conditional writes for one value size, each with the index of its
/// cluster.
fn plan_conditional(
    options: &Options,
    clusters: &[Cluster],
    (nodes, bytes): (u8, u32),
) -> Vec<(usize, Row)> {
    let mut rows = Vec::new();
    for chosen in distinct(&options.conditional) {
        // A client that competes for a key needs each reply before its next request.
        let pipes = if chosen.is_hot() { vec![1] } else { distinct(&options.pipes) };
        for connections in distinct(&options.connections) {
            for &pipe in &pipes {
                let cell = Cell {
                    workload: Workload::Conditional(chosen),
                    nodes,
                    bytes,
                    connections,
                    pipe,
                };
                let stores = clusters.iter().map(|it| it.store).enumerate();
                rows.extend(
                    stores
                        .filter(|(_, it)| it.has_conditional(chosen))
                        .map(|(at, store)| (at, Row::new(store, Some(true), cell))),
                );
            }
        }
    }
    rows
}
