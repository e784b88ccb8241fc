//! Starts the stores, and gives each its turn in every round.

use std::time::Duration;

use crate::Fallible;
use crate::conditional::{DIGITS, Load, Values};
use crate::load::Client;
use crate::options::{Options, Store, Synced, distinct};
use crate::ports::Ports;
use crate::process::{check_interrupted, is_interrupted};
use crate::stores::{Cluster, Environment};
use crate::window::{Cell, Data, Run, Window, Workload};

/// A measurement of a store, repeated in each round.
pub struct Row {
    pub store: Store,
    /// Whether writes are fsynced before they are acknowledged. `None` for reads.
    pub synced: Option<bool>,
    pub cell: Cell,
    pub runs: Vec<Run>,
}

impl Row {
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
    let home = tempfile::Builder::new().prefix("ringdove-compare-").tempdir_in(&options.data);
    let home = home.map_err(|error| format!("{}: {error}", options.data.display()))?;
    let home = home.path().canonicalize().map(|path| (home, path))?;
    let (ringdove, cassandra) = (&options.ringdove, &options.cassandra);
    let mut env = Environment { ports: Ports::new()?, home: &home.1, ringdove, cassandra };
    let stores = installed(options, &env)?;
    let mut clusters = Vec::new();
    // Conditional writes are always fsynced.
    let synced = if options.conditional.is_empty() { &options.synced[..] } else { &[Synced::Yes] };
    for synced in distinct(synced).into_iter().map(|it| it == Synced::Yes) {
        for store in &stores {
            if synced || store.can_sync_later() {
                eprintln!("Starting {}, {}", store.name(), sync_words(synced));
                clusters.push(store.start(&mut env, synced)?);
            }
        }
    }
    if clusters.is_empty() {
        return Err("no store is left to measure".into());
    }
    let mut rows = Vec::new();
    for bytes in distinct(&options.bytes) {
        rows.extend(measure_size(options, &mut clusters, &stores, bytes)?);
    }
    Ok(rows)
}

fn sync_words(synced: bool) -> &'static str {
    if synced { "writes synced before the answer" } else { "writes synced later" }
}

/// The chosen stores. One whose program is missing is an error, or left out if the user wants it
/// so.
fn installed(options: &Options, env: &Environment<'_>) -> Fallible<Vec<Store>> {
    let mut installed = Vec::new();
    for store in distinct(&options.stores) {
        if !options.commands.is_empty() && !store.has_commands() {
            eprintln!("{} has no Redis commands, and is left out.", store.name());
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
    bytes: u32,
) -> Fallible<Vec<Row>> {
    let keys = options.keys.min((256 << 20) / bytes).max(1);
    let data = Data::new(keys, bytes);
    let mut rows = if !options.conditional.is_empty() {
        plan_conditional(options, clusters, bytes)
    } else if options.commands.is_empty() {
        fill(clusters, stores, &data)?;
        plan(options, clusters, stores, bytes)
    } else {
        fill_for_commands(options, clusters, &data)?;
        plan_commands(options, clusters, bytes)
    };
    for round in 1..=options.rounds {
        eprintln!("Round {round} of {}", options.rounds);
        for (at, row) in &mut rows {
            check_interrupted()?;
            let cluster = &mut clusters[*at];
            let run = measure(options, cluster, row.cell, &data);
            row.runs.push(run.map_err(|error| failed(cluster, &*error))?);
            // The store's work on its last requests must not disturb the next store's measurement.
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(rows.into_iter().map(|(_, row)| row).collect())
}

/// Runs one measurement with the client that its workload needs.
fn measure(options: &Options, cluster: &mut Cluster, cell: Cell, data: &Data) -> Fallible<Run> {
    let client: &mut dyn Client = match cell.workload {
        Workload::Put | Workload::Get => &mut *cluster.client,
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
    bytes: u32,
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
                    let cell = Cell { workload, bytes, connections, pipe };
                    let store = clusters[*at].store;
                    rows.push((*at, Row { store, synced: *synced, cell, runs: Vec::new() }));
                }
            }
        }
    }
    rows
}

/// The rows of the chosen Redis commands for one value size, each with the index of its cluster.
fn plan_commands(options: &Options, clusters: &[Cluster], bytes: u32) -> Vec<(usize, Row)> {
    let mut rows = Vec::new();
    let all = Vec::from_iter(clusters.iter().enumerate());
    for command in distinct(&options.commands) {
        let write = command.writer() == command;
        // Reads wait for no fsync, so one cluster of each store suffices for them.
        let groups = all.chunk_by(|a, b| a.1.synced == b.1.synced).take(if write { 2 } else { 1 });
        for group in groups {
            for connections in distinct(&options.connections) {
                for pipe in distinct(&options.pipes) {
                    let cell =
                        Cell { workload: Workload::Command(command), bytes, connections, pipe };
                    rows.extend(group.iter().map(|(at, cluster)| {
                        let synced = write.then_some(cluster.synced);
                        (*at, Row { store: cluster.store, synced, cell, runs: Vec::new() })
                    }));
                }
            }
        }
    }
    rows
}

/// The rows of the chosen conditional writes for one value size, each with the index of its
/// cluster.
fn plan_conditional(options: &Options, clusters: &[Cluster], bytes: u32) -> Vec<(usize, Row)> {
    let mut rows = Vec::new();
    for chosen in distinct(&options.conditional) {
        // A client that competes for a key needs each reply before its next request.
        let pipes = if chosen.is_hot() { vec![1] } else { distinct(&options.pipes) };
        for connections in distinct(&options.connections) {
            for &pipe in &pipes {
                let cell =
                    Cell { workload: Workload::Conditional(chosen), bytes, connections, pipe };
                let stores = clusters.iter().map(|it| it.store).enumerate();
                rows.extend(stores.filter(|(_, it)| it.has_conditional(chosen)).map(
                    |(at, store)| (at, Row { store, synced: Some(true), cell, runs: Vec::new() }),
                ));
            }
        }
    }
    rows
}
