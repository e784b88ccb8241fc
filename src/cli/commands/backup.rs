//! `backup`, `verify` and `restore`: the commands about backups of a data directory.
//!
//! These commands work on files alone, and connect to no node. Not here: copying and checking the
//! files (`server`, `storage`).

use std::path::Path;

use ringdove_io::security::number_text;
use ringdove_protocol::shell;

use crate::cli::args::{BackupArgs, Format, RestoreArgs, VerifyArgs};
use crate::cli::commands::backup_errors::{
    BackupOperation, damaged, failed, print_check, unusable,
};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::input::expand_tilde;
use crate::cli::output::Output;
use crate::cli::process::environment::variable;
use crate::cli::render::{Detached, backed_up_json, backed_up_text, restored_json, restored_text};
use crate::cli::settings::data_of;
use crate::server::{self, Coverage};

/// Copies the data directory of a node.
pub(crate) fn back_up(args: &BackupArgs, output: &mut Output) -> Result<Exit, CliError> {
    let (data, dir) = (data_of(&args.data)?, expand_tilde(&args.dir)?);
    let done = server::back_up(&data, &dir).map_err(|why| failed(&why, BackupOperation::BackUp))?;
    match output.format {
        Format::Table => output.print(backed_up_text(&done, &data)),
        Format::Json => output.print(backed_up_json(&done, &data)),
    }
    Ok(Exit::Ok)
}

/// Checks a data directory or a backup.
pub(crate) fn verify(args: &VerifyArgs, output: &mut Output) -> Result<Exit, CliError> {
    let dir = expand_tilde(&args.dir)?;
    let checked = server::verify(&dir).map_err(|why| failed(&why, BackupOperation::Verify))?;
    print_check(&checked, &dir, output);
    if checked.damage.is_empty() {
        return Ok(Exit::Ok);
    }
    Err(damaged(&checked, &dir, None))
}

/// Restores a backup into a new data directory.
pub(crate) fn restore(args: &RestoreArgs, output: &mut Output) -> Result<Exit, CliError> {
    let (data, backup) = (data_of(&args.data)?, expand_tilde(&args.backup)?);
    if args.detach {
        return detach(&backup, &data, output);
    }
    let restored = server::restore(&backup, &data);
    let (checked, written) = restored.map_err(|why| failed(&why, BackupOperation::Restore))?;
    let Some(written) = written else {
        print_check(&checked, &backup, output);
        return Err(damaged(&checked, &backup, Some(&data)));
    };
    let revoked = still_revoked(&data)?;
    match output.format {
        Format::Table => output.print(restored_text(&checked, &data, written, &revoked)),
        Format::Json => output.print(restored_json(&checked, &data, written, &revoked)),
    }
    Ok(Exit::Ok)
}

/// The numbers of the tokens that are revoked in a directory that has just been restored.
fn still_revoked(data: &Path) -> Result<Vec<String>, CliError> {
    let numbers = server::revoked_tokens(data).map_err(|why| {
        let state = "the backup was restored, but the result cannot be read back";
        let next = format!("check it:\nringdove verify {}", shell::path(data));
        CliError::new(Exit::Error, why.to_string(), state, next)
    })?;
    Ok(numbers.into_iter().map(number_text).collect())
}

/// Restores a backup into a new data directory, as a separate cluster.
fn detach(backup: &Path, data: &Path, output: &mut Output) -> Result<Exit, CliError> {
    let restored = server::restore_detached(backup, data);
    let (checked, restored) = restored.map_err(|why| failed(&why, BackupOperation::Restore))?;
    let Some((written, Coverage { share, catching_up, .. })) = restored else {
        return Err(unusable(&checked, backup, BackupOperation::Restore, output));
    };
    let revoked = &still_revoked(data)?;
    // With the seeds of the live cluster, the node would report that one and advise a merge.
    let names = ["RINGDOVE_SEEDS", "RINGDOVE_EXPECT"].into_iter();
    let unwanted_variables = &Vec::from_iter(names.filter(|name| variable(name).is_some()));
    let checked = &checked;
    let detached =
        Detached { checked, data, written, revoked, share, catching_up, unwanted_variables };
    output.print(match output.format {
        Format::Table => detached.text(),
        Format::Json => detached.json(),
    });
    Ok(Exit::Ok)
}
