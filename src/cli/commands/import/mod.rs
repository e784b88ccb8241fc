//! `import`: writes the values of a data directory to a cluster. Files go to `bulk`, backups to
//! `backup`, and the URL of a Redis server to `redis`.
//!
//! A node that ran alone joins a cluster with an empty directory, and this command brings over the
//! data of its old one. Each value is written blind, so it replaces nothing, and with the operation
//! ID of its first write, so a repeated import does not duplicate it. A counter or a
//! collection counts as one value, and is written as far as the cluster lacks it.
//!
//! Invariant: the old directory is not changed. Not here: deletes. A node that ran alone has no
//! other replica that would need them.

mod backup;
mod redis;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use async_channel::{Receiver, Sender};
use ringdove_client::RequestError;
use ringdove_core::storage::{
    Batch, MetaFiles, Options, ReadOnlyDisk, ReadResult, RealDisk, Store, StoreError, TypedValue,
    typed_values,
};
use ringdove_io::rt;
use ringdove_protocol::causality::{Value, as_shown};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::StoredLease;
use ringdove_protocol::wire::{Basis, Consistency, Request};
use ringdove_resp::RedisAddress;
use serde::Serialize;

use self::backup::{import_backup, import_member};
use self::redis::import_redis;
use crate::cli::args::expiry::{self, Expiry};
use crate::cli::args::{Common, Format, ImportArgs};
use crate::cli::bulk;
use crate::cli::connection::{Client, connect};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::json_line;
use crate::cli::requests::leases;
use crate::cli::requests::retries::{ATTEMPTS, lacks_quorum, retried};
use crate::cli::typed::import::{Import, KeyOrigin, Outcome};
use crate::cli::words::{count, grouped};
use crate::server::{has_damaged_notes, is_backup, ran_alone, synced_batches};

/// The number of writes in flight, and of values read ahead.
const IN_FLIGHT: usize = 16;
/// The number of failed values that are named one by one.
const NAMED_MAX: usize = 20;
/// The advice for a damaged directory.
const SALVAGE_FIRST: &str =
    "recover it first: start a node on it with --salvage, then stop that node";

/// A value of the old directory, or the reason why it cannot be read.
type StoredValue = Result<(Key, Stored), String>;

/// What the old directory holds for a key.
enum Stored {
    Plain(Value),
    Typed(TypedValue),
}

/// The outcome of all writes.
#[derive(Debug, Default, Serialize)]
struct Summary {
    /// Values that are in the cluster.
    imported: u64,
    /// Values that are not in the cluster, or may not be.
    failed: u64,
    /// Values that were left out because they had expired.
    expired: u64,
    /// Values that were left out because they are leases.
    #[serde(skip)]
    leases: u64,
    /// Whether the import has stopped because a key had no quorum.
    #[serde(skip)]
    has_stopped: bool,
    /// The reasons for the first failures.
    problems: Vec<String>,
}

/// Writes every value of a data directory, a backup or a file.
pub(crate) async fn import(
    common: &Common,
    args: &ImportArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    if args.salvage && !is_backup(&args.source) {
        return Err(CliError::usage(
            "--salvage is for a backup",
            "leave it out; to recover a data directory, start a node on it with --salvage",
        ));
    }
    let url = args.source.to_string_lossy();
    // Without its scheme a URL would be taken for a file, and printed with its password.
    let has_login = url.split_once(':').is_some_and(|(_, rest)| rest.contains('@'));
    if (RedisAddress::is_meant(&url) || has_login) && !args.source.exists() {
        return import_redis(common, args, &url, output).await;
    }
    if args.into.is_some() || args.dry_run || args.verify {
        return Err(CliError::usage(
            "--bucket, --dry-run and --verify are for a Redis server",
            "leave them out, or name a server, as in redis://HOST:PORT",
        ));
    }
    if !args.source.is_dir() {
        return bulk::import(common, args, bulk::LineSource::Path(&args.source), output).await;
    }
    if is_backup(&args.source) {
        return import_backup(common, args, output).await;
    }
    // Without the flag, a member's old values would become siblings of those that replaced them.
    if args.skip_existing && args.source.join("shard-0").is_dir() {
        let notes = MetaFiles::open(&args.source).map_err(|why| refused(&args.source, &why))?;
        if !ran_alone(&notes).map_err(|why| refused(&args.source, &why))? {
            return import_member(common, args, output).await;
        }
    }
    if args.skip_existing || args.from_line.is_some() {
        return Err(CliError::usage(
            "--skip-existing and --from-line are for files, and this is a directory",
            "leave them out; an import of a directory that is repeated doubles no value",
        ));
    }
    let client = connect(common).await?;
    let (values, to_do) = async_channel::bounded(IN_FLIGHT);
    let directory = args.source.clone();
    let reader = rt::spawn(rt::blocking(move || read(&directory, &values)));
    let write = |_| rt::spawn(write(client.clone(), to_do.clone(), args.level.with(args.options)));
    let writers: Vec<_> = (0..IN_FLIGHT).map(write).collect();
    drop(to_do);
    let mut summary = Summary::default();
    for writer in writers {
        let part = writer.await;
        summary.imported += part.imported;
        summary.failed += part.failed;
        summary.expired += part.expired;
        summary.leases += part.leases;
        summary.has_stopped |= part.has_stopped;
        summary.problems.extend(part.problems);
    }
    reader.await?;
    leases::note_skipped(summary.leases, output);
    summary.problems.truncate(NAMED_MAX);
    for problem in &summary.problems {
        output.say(&format!("{problem}\n"));
    }
    let expired = match summary.expired {
        0 => String::new(),
        some => format!(", {} expired", grouped(some)),
    };
    match output.format {
        Format::Json => output.print(json_line(&summary)),
        Format::Table => output.print(format!(
            "{} imported from {}, {} failed{expired}\n",
            count(summary.imported, "value", "values"),
            args.source.display(),
            grouped(summary.failed),
        )),
    }
    if summary.failed == 0 {
        return Ok(Exit::Ok);
    }
    let what = match summary.has_stopped {
        true => "the import stopped because too few replicas are reachable".to_owned(),
        false => format!("{} not imported", count(summary.failed, "value was", "values were")),
    };
    Err(CliError::new(
        Exit::Error,
        what,
        "the old directory is unchanged",
        "remove the causes above, and run the same command again: values that were imported are not doubled",
    ))
}

/// Reads all values of the directory, until the channel closes. Blocks.
fn read(directory: &Path, values: &Sender<Vec<StoredValue>>) -> Result<(), CliError> {
    let shard = |number: u32| directory.join(format!("shard-{number}"));
    if !shard(0).is_dir() {
        return Err(CliError::usage(
            format!("{} is not the data directory of a node", directory.display()),
            "name the directory that its --data was, with node.note and shard-0 in it; if these are \
             files of Redis, load them into Redis, and use `ringdove import redis://HOST:PORT`",
        ));
    }
    // Holds the lock until all is read, so that no node starts on the directory meanwhile.
    let notes = MetaFiles::open(directory).map_err(|why| refused(directory, &why))?;
    if has_damaged_notes(directory) {
        let what =
            format!("{}: node.note or control.note is damaged or missing", directory.display());
        return Err(CliError::new(Exit::Error, what, "it is unchanged", SALVAGE_FIRST));
    }
    if !ran_alone(&notes).map_err(|why| refused(directory, &why))? {
        return Err(CliError::usage(
            format!("{} is from a node that was in a cluster with others", directory.display()),
            "start that node with --restored instead: so it rejoins, and deleted values stay deleted\n\
             if it was declared lost, add --skip-existing: that imports the keys that the cluster lacks, also deleted ones",
        ));
    }
    let synced = synced_batches(&notes).map_err(|why| refused(directory, &why))?;
    for (dir, synced) in (0..).map(shard).zip(synced) {
        // What is there is still imported, and the gap counts as a failure.
        if !dir.is_dir() || read_shard(&dir, values)? < synced {
            let why = format!(
                "{}: this log or its end is missing, with any number of values",
                dir.display()
            );
            if values.send_blocking(vec![Err(why)]).is_err() {
                break;
            }
        }
    }
    Ok(())
}

/// Reads all values of one log, and returns its last batch.
fn read_shard(dir: &Path, values: &Sender<Vec<StoredValue>>) -> Result<Batch, CliError> {
    let disk = RealDisk::open(dir).map_err(|why| refused(dir, &why))?;
    let (mut store, _) = Store::open(ReadOnlyDisk::new(disk), Options::for_tool())
        .map_err(|why| refused(dir, &why))?;
    let end = store.end().batch;
    let slots: Vec<_> = store.occupied().collect();
    for slot in slots {
        let of_key = |((_, key), entry): (_, ringdove_protocol::causality::Entry<_>)| {
            (Key::clone(&key), entry.values().to_vec(), entry.renewals().clone())
        };
        // The plain value of a counter is part of its sum, and would be wrong without the rest.
        let (mut counters, mut typed_keys) = (BTreeSet::new(), BTreeMap::new());
        for (key, typed) in typed_values(&mut store, slot, expiry::now_ms()) {
            if typed.as_ref().map_or(true, |typed| typed.iter().any(TypedValue::is_counter)) {
                counters.insert(key.clone());
            }
            let typed = match typed {
                Ok(typed) => {
                    typed.into_iter().map(|it| Ok((key.clone(), Stored::Typed(it)))).collect()
                }
                Err(why) => vec![Err(format!("{key}: {why}"))],
            };
            typed_keys.insert(key, typed);
        }
        let plain = store.walk_plain(slot, None).filter(|((_, key), _)| !counters.contains(key));
        let entries: Vec<_> = plain.map(of_key).collect();
        for (key, places, renewals) in entries {
            let (mut read, mut unreadable) = (Vec::new(), Vec::new());
            for (dot, place) in places {
                match store.read(place) {
                    Ok(ReadResult::Now(value)) => read.push((dot, value)),
                    Ok(ReadResult::Later(_)) => unreadable.push(format!("{key}: not readable now")),
                    Err(why) => unreadable.push(format!("{key}: {why}")),
                }
            }
            // A value's own deadline no longer counts once its TTL was changed.
            let shown = as_shown(read, &renewals).into_iter();
            let shown = shown.map(|(_, value)| Ok((key.clone(), Stored::Plain(value))));
            // The collections come first, or they would get the deadline of the plain values.
            let mut all = typed_keys.remove(&key).unwrap_or_default();
            all.extend(shown.chain(unreadable.into_iter().map(Err)));
            if values.send_blocking(all).is_err() {
                return Ok(end);
            }
        }
        if typed_keys.into_values().any(|all| values.send_blocking(all).is_err()) {
            return Ok(end);
        }
    }
    Ok(end)
}

fn refused(dir: &Path, why: &(dyn std::error::Error + 'static)) -> CliError {
    let damaged = why.downcast_ref::<StoreError>();
    let next = match damaged {
        Some(StoreError::Damaged { .. }) => SALVAGE_FIRST,
        _ => "if a node runs on it, stop that node, and move the directory away",
    };
    CliError::new(Exit::Error, format!("{}: {why}", dir.display()), "it is unchanged", next)
}

/// Writes the values of one key after the other, until there are no more.
async fn write(client: Client, values: Receiver<Vec<StoredValue>>, chosen: Consistency) -> Summary {
    let mut summary = Summary::default();
    while !summary.has_stopped
        && let Ok(of_key) = values.recv().await
    {
        let imported_before = summary.imported;
        for value in of_key {
            // A key may have several types, but none is added to what another source has written.
            let beside = summary.imported > imported_before;
            let written = match value {
                Ok((key, value)) => {
                    let written = match value {
                        Stored::Typed(value) => {
                            write_typed(&client, &key, &value, chosen, beside).await
                        }
                        Stored::Plain(value) if StoredLease::is_in(&value) => Ok(Imported::Lease),
                        Stored::Plain(value) => write_one(&client, &key, &value, chosen).await,
                    };
                    // Each further key would take as long to fail.
                    if written.as_ref().is_err_and(lacks_quorum) {
                        summary.has_stopped = true;
                        values.close();
                    }
                    written.unwrap_or_else(|error| Imported::Failed(error.problem())).naming(&key)
                }
                Err(why) => Imported::Failed(why),
            };
            match written {
                Imported::Written => summary.imported += 1,
                Imported::Expired => summary.expired += 1,
                Imported::Lease => summary.leases += 1,
                Imported::Failed(why) => {
                    summary.failed += 1;
                    if summary.problems.len() < NAMED_MAX {
                        summary.problems.push(why);
                    }
                }
            }
        }
    }
    summary
}

/// The outcome of a value.
enum Imported {
    Written,
    Expired,
    Lease,
    Failed(String),
}

impl Imported {
    fn naming(self, key: &Key) -> Self {
        match self {
            Imported::Failed(why) => Imported::Failed(format!("{key}: {why}")),
            other => other,
        }
    }
}

async fn write_typed(
    client: &Client,
    key: &Key,
    value: &TypedValue,
    chosen: Consistency,
    beside: bool,
) -> Result<Imported, RequestError> {
    let import = Import { client, key, value, chosen, origin: &KeyOrigin::default(), beside };
    match retried(ATTEMPTS, RequestError::retryable, || import.run()).await?.outcome {
        Outcome::Expired => Ok(Imported::Expired),
        Outcome::Contradicted(why) => Ok(Imported::Failed(why)),
        _ => Ok(Imported::Written),
    }
}

async fn write_one(
    client: &Client,
    key: &Key,
    value: &Value,
    chosen: Consistency,
) -> Result<Imported, RequestError> {
    let put = client
        .put(key, value.bytes.clone())
        .basis(Basis::Blind)
        .consistency(chosen)
        .no_default_ttl();
    let mut write = put.retry(value.meta.operation).into_write();
    write.put.writer.clone_from(&value.meta.writer);
    let expiry = value.meta.expires_at().map(Expiry::At);
    let attempt = || async {
        let Some(write) = expiry::attempt(&write, expiry) else { return Ok(Imported::Expired) };
        client.execute(Request::Put(write)).await.map(|_| Imported::Written)
    };
    retried(ATTEMPTS, RequestError::retryable, attempt).await
}
