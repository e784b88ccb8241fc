//! `import` of a backup: its keys take the same path into a cluster as the lines of an export.
//!
//! ```text
//! backup ─▶ a line of JSON for each key ─▶ pipe ─▶ `bulk::import`
//! ```
//!
//! So siblings stay siblings, values keep their deadlines, expired values are left out, and a
//! second import duplicates nothing. The data directory of a stopped member is read like its backup.
//!
//! Invariant: the backup is checked before anything is sent, and is not changed.

use std::io::{BufWriter, PipeWriter, Write};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use ringdove_client::GetResponse;
use ringdove_core::document;
use ringdove_core::storage::{BackupEntry, BackupError, read_entries, salvage_copy};
use ringdove_io::rt;
use ringdove_protocol::causality::{Dot, Value, as_shown};
use ringdove_protocol::shell;
use ringdove_protocol::wire::{GetReply, Source};

use crate::cli::args::expiry::now_ms;
use crate::cli::args::{Common, Existing, ImportArgs};
use crate::cli::bulk::{self, LineSource};
use crate::cli::commands::backup_errors::{
    BackupOperation, damaged, failed, has_intact_logs, print_check, unusable,
};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render;
use crate::cli::typed::lines::key_lines;
use crate::cli::words::count;
use crate::server::{verify, verify_backup};

/// Writes every value of a backup to a cluster.
pub(super) async fn import_backup(
    common: &Common,
    args: &ImportArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let backup = args.source.clone();
    let verified = rt::blocking(move || verify_backup(&backup)).await;
    let (checked, coverage) = match verified {
        Err(BackupError::NoManifest(_)) if args.salvage => {
            return import_salvaged(common, args, output).await;
        }
        Err(why @ BackupError::NoManifest(_)) => {
            return Err(with_flag(failed(&why, BackupOperation::Import), args));
        }
        verified => verified.map_err(|why| failed(&why, BackupOperation::Import))?,
    };
    let notes = match coverage {
        Some(coverage) => render::coverage_text(coverage.share, coverage.catching_up),
        None if has_intact_logs(&checked) => {
            "the backup's metadata is damaged, but its keys are intact; they may be only a share of its cluster's keys".to_owned()
        }
        None if args.salvage => return import_salvaged(common, args, output).await,
        None => {
            let failure = unusable(&checked, &args.source, BackupOperation::Import, output);
            return Err(with_flag(failure, args));
        }
    };
    notes.lines().for_each(|line| output.note(line));
    import_logs(common, args, args.source.clone(), checked.logs.len(), output).await
}

/// Completes the `import` command with which the advice of an error ends. That command must treat
/// existing keys as this one would.
fn with_flag(mut failure: CliError, args: &ImportArgs) -> CliError {
    failure.next.push_str(match args.existing() {
        Existing::Report => "",
        Existing::Skip => " --skip-existing",
        Existing::Replace => " --replace",
        Existing::Add => " --as-siblings",
    });
    failure
}

/// Writes the values in a data directory. The caller holds its lock.
pub(super) async fn import_directory(
    common: &Common,
    args: &ImportArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let directory = args.source.clone();
    let verified = rt::blocking(move || verify(&directory)).await;
    let checked = verified.map_err(|why| failed(&why, BackupOperation::Import))?;
    if !has_intact_logs(&checked) {
        print_check(&checked, &args.source, output);
        return Err(damaged(&checked, &args.source, None));
    }
    import_logs(common, args, args.source.clone(), checked.logs.len(), output).await
}

/// Writes the intact values of a backup whose logs are damaged, or may be incomplete.
async fn import_salvaged(
    common: &Common,
    args: &ImportArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let io_error =
        |error| CliError::io("the backup cannot be salvaged", &error, "nothing was imported");
    let scratch = tempfile::tempdir().map_err(|error| {
        let what = format!("no temporary directory can be made for the salvage: {error}");
        let next = "set TMPDIR to a directory that has room for a copy of the backup";
        CliError::new(Exit::Error, what, "nothing was imported", next)
    })?;
    // The manifest, which lists the logs, may be damaged too.
    let entries = std::fs::read_dir(&args.source).map_err(io_error)?;
    let is_log =
        |name: &str| name.strip_prefix("shard-").is_some_and(|it| it.parse::<u16>().is_ok());
    let mut logs = Vec::new();
    for entry in entries {
        let entry = entry.map_err(io_error)?;
        logs.extend(entry.file_name().to_str().is_some_and(is_log).then(|| entry.path()));
    }
    // The lines must come in the same order each time, for `--from-line`.
    logs.sort();
    let shards = logs.len();
    let mut unreadable = 0;
    for (number, log) in logs.into_iter().enumerate() {
        let copy = scratch.path().join(format!("shard-{number}"));
        let saved = rt::blocking(move || salvage_copy(&log, &copy)).await;
        unreadable += saved.map_err(|why| failed(&why, BackupOperation::Import))?.keys_lost;
    }
    if unreadable > 0 {
        output.note(&format!(
            "{} left out",
            count(unreadable, "unreadable key is", "unreadable keys are")
        ));
    }
    output.note(&format!(
        "the backup is damaged, so keys may be missing, or have an older state; `ringdove verify {}` lists the damage",
        shell::path(&args.source)
    ));
    import_logs(common, args, scratch.path().to_owned(), shards, output).await
}

/// Writes the values of the logs in `directory`, which are intact.
async fn import_logs(
    common: &Common,
    args: &ImportArgs,
    directory: PathBuf,
    shards: usize,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let no_pipe = |error| CliError::io("no pipe for the keys", &error, "nothing was imported");
    let (text, pipe) = std::io::pipe().map_err(no_pipe)?;
    let reader = rt::spawn(rt::blocking(move || write_lines(&directory, shards, pipe)));
    let exit = bulk::import(common, args, LineSource::Listed(Box::new(text)), output).await?;
    if exit != Exit::Interrupted {
        reader.await.map_err(|why| {
            let mut failure = failed(&why, BackupOperation::Import);
            failure.state = "only the keys that are counted above were imported".to_owned();
            failure
        })?;
    }
    Ok(exit)
}

/// Writes the lines of each key that has a value, until the other end of the pipe is closed.
/// Blocks.
fn write_lines(backup: &Path, shards: usize, pipe: PipeWriter) -> Result<(), BackupError> {
    let mut pipe = BufWriter::new(pipe);
    let mut write = |line: String| match pipe.write_all(line.as_bytes()) {
        Ok(()) => ControlFlow::Continue(()),
        Err(_) => ControlFlow::Break(()),
    };
    read_entries(backup, shards, now_ms(), |key, BackupEntry { plain, typed }| {
        // Expired values are included, so that the import counts them.
        let mut values = as_shown(plain.values().to_vec(), plain.renewals());
        if key.is_document() {
            values = merged_documents(values);
        }
        // Contexts are valid only in the cluster that made them, and an import ignores them.
        let (context, source) = (bytes::Bytes::new(), Source::Owners);
        let got = GetResponse::from(GetReply {
            values,
            omitted: 0,
            context,
            answered: 1,
            needed: 1,
            source,
        });
        let plain = (!got.values.is_empty()).then_some(&got);
        key_lines(&key, plain, &typed).try_for_each(&mut write)
    })
}

/// The documents that reads would make of stored siblings. If those cannot be decoded, they are returned
/// as they are, so that the import refuses them and names their key.
fn merged_documents(mut stored: Vec<(Dot, Value)>) -> Vec<(Dot, Value)> {
    let has_expired = |value: &Value| value.meta.expires_at().is_some_and(|at| at <= now_ms());
    if !stored.iter().all(|(_, it)| has_expired(it)) {
        stored.retain(|(_, it)| !has_expired(it));
    }
    let mut documents = Vec::new();
    while !stored.is_empty() {
        let Ok(merged) = document::merged(stored.clone()) else { break };
        stored.retain(|(dot, _)| merged.omitted.contains(dot));
        documents.extend(merged.values);
    }
    [documents, stored].concat()
}
