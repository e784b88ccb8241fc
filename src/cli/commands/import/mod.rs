//! `import`: chooses the reader for a source. Files go to `bulk`, backups and data directories to
//! `backup`, and the URL of a Redis server to `redis`.
//!
//! Invariant: the source is not changed.

mod backup;
mod redis;

use std::path::Path;

use ringdove_core::storage::MetaFiles;
use ringdove_resp::RedisAddress;

use self::backup::{import_backup, import_directory};
use self::redis::import_redis;
use crate::cli::args::{Common, ImportArgs};
use crate::cli::bulk;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::server::{has_damaged_notes, is_backup, ran_alone};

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
    let directory = &args.source;
    if !directory.join("shard-0").is_dir() {
        return Err(CliError::usage(
            format!("{} is not the data directory of a node", directory.display()),
            "name the directory that its --data was, with node.note and shard-0 in it; if these are \
             files of Redis, load them into Redis, and use `ringdove import redis://HOST:PORT`",
        ));
    }
    // This holds the directory's lock until the import has ended.
    let notes = MetaFiles::open(directory).map_err(|why| refused(directory, &why))?;
    if has_damaged_notes(directory) {
        let what =
            format!("{}: node.note or control.note is damaged or missing", directory.display());
        let next = "recover it first: start a node on it with --salvage, then stop that node";
        return Err(CliError::new(Exit::Error, what, "it is unchanged", next));
    }
    if !ran_alone(&notes).map_err(|why| refused(directory, &why))? {
        if !args.skip_existing {
            return Err(CliError::usage(
                format!("{} is from a node that was in a cluster with others", directory.display()),
                "start that node with --restored instead: so it rejoins, and deleted values stay deleted\n\
                 if it was declared lost, add --skip-existing: that imports the keys that the cluster lacks, also deleted ones",
            ));
        }
        output.note(
            "Only the keys of which this node was a replica are imported, and not its hints for other members.",
        );
    }
    import_directory(common, args, output).await
}

fn refused(dir: &Path, why: &dyn std::error::Error) -> CliError {
    let next = "if a node runs on it, stop that node, and move the directory away";
    CliError::new(Exit::Error, format!("{}: {why}", dir.display()), "it is unchanged", next)
}
