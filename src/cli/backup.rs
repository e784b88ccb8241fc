//! `backup`, `verify` and `restore`: the commands about copies of a data directory.
//!
//! They work on files alone; no node is asked. Not here: the copies themselves (`server`, `storage`).

use std::path::Path;

use super::args::{BackupArgs, Format, RestoreArgs, VerifyArgs};
use super::error::CliError;
use super::exit::Exit;
use super::input::expand_tilde;
use super::output::Output;
use super::render::{
    Detached, backed_up_json, backed_up_text, checked_json, checked_text, restored_json,
    restored_text,
};
use super::settings::data_of;
use super::words::count;
use crate::security::number_text;
use crate::server::{self, Coverage};
use crate::shell;
use crate::storage::{BackupError, CheckReport, DirectoryError, MANIFEST, StoreError, lacks_room};

/// The advice for a backup without its manifest.
const COPY_AGAIN: &str = "copy the backup again from its source, or use another backup";

/// The command that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BackupOperation {
    BackUp,
    Verify,
    Restore,
    Import,
}

impl BackupOperation {
    /// The state that it leaves then.
    fn state(self) -> &'static str {
        match self {
            BackupOperation::BackUp => "no backup was made",
            BackupOperation::Verify => "nothing was changed",
            BackupOperation::Restore => "nothing was restored",
            BackupOperation::Import => "nothing was imported",
        }
    }
}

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

/// Puts a backup into a new data directory.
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

/// Puts a backup into a new data directory, as a separate cluster.
fn detach(backup: &Path, data: &Path, output: &mut Output) -> Result<Exit, CliError> {
    let restored = server::restore_detached(backup, data);
    let (checked, restored) = restored.map_err(|why| failed(&why, BackupOperation::Restore))?;
    let Some((written, Coverage { share, catching_up, .. })) = restored else {
        return Err(unusable(&checked, backup, BackupOperation::Restore, output));
    };
    let revoked = &still_revoked(data)?;
    let detached = Detached { checked: &checked, data, written, revoked, share, catching_up };
    output.print(match output.format {
        Format::Table => detached.text(),
        Format::Json => detached.json(),
    });
    Ok(Exit::Ok)
}

/// Lists the damage of a backup that was to be used outside its cluster, and returns the error.
pub(super) fn unusable(
    checked: &CheckReport,
    backup: &Path,
    doing: BackupOperation,
    output: &mut Output,
) -> CliError {
    print_check(checked, backup, output);
    // The way through --salvage is not advised here, because it leads into the backup's own cluster.
    let next = "use another backup, or copy this one again from its source";
    CliError::new(Exit::Error, has_damage(checked, backup), doing.state(), next)
}

fn has_damage(checked: &CheckReport, dir: &Path) -> String {
    let places = count(checked.damage.len() as u64, "damaged place", "damaged places");
    format!("{} has {places}", dir.display())
}

fn print_check(checked: &CheckReport, dir: &Path, output: &mut Output) {
    match output.format {
        Format::Table => output.print(checked_text(checked, dir)),
        Format::Json => output.print(checked_json(checked, dir)),
    }
}

/// The error for a directory with damage, which was to be restored to `data` if that is named.
fn damaged(checked: &CheckReport, dir: &Path, data: Option<&Path>) -> CliError {
    let only_logs = checked.damage.iter().all(|damage| damage.file.ends_with(".seg"));
    let has_manifest = dir.join(MANIFEST).exists();
    let next = if !has_manifest && server::is_backup(dir) {
        COPY_AGAIN.to_owned()
    } else if has_manifest {
        let others = "use another backup; or start the node with an empty directory: it gets its data from the other \
                      replicas";
        if only_logs {
            format!("{others}\n{}", salvage_advice(dir, data))
        } else {
            others.to_owned()
        }
    } else if only_logs {
        "restart the node: it keeps all readable data, and gets the rest from the other replicas; if there are \
         none, start it with --salvage"
            .to_owned()
    } else {
        "restore the node from a backup; or start it with an empty directory: it gets its data from the other \
         replicas"
            .to_owned()
    };
    let doing = if data.is_some() { BackupOperation::Restore } else { BackupOperation::Verify };
    CliError::new(Exit::Error, has_damage(checked, dir), doing.state(), next)
}

/// How to get what is readable out of a damaged backup.
fn salvage_advice(backup: &Path, data: Option<&Path>) -> String {
    let Some(data) = data else {
        return "or keep all readable data: copy this backup to an empty data directory, and start the node with \
                --restored --salvage"
            .to_owned();
    };
    // With the dot the files land in the directory itself, whether it exists or not.
    let backup = shell::path(backup.join("."));
    let data = shell::path(data);
    format!(
        "or keep all readable data:\ncp --recursive {backup} {data}\nringdove start --data {data} --restored --salvage"
    )
}

pub(super) fn failed(error: &BackupError, doing: BackupOperation) -> CliError {
    let (exit, next) = match error {
        BackupError::NotEmpty(dir) => {
            let next = format!("name another directory, or move {} away", dir.display());
            (Exit::Usage, next)
        }
        BackupError::InUse(dir) => {
            let dir = dir.display();
            (Exit::Usage, format!("name another directory; or stop the node first, then move {dir} away"))
        }
        BackupError::Mounted(dir) => {
            let inside = shell::path(dir.join("monday"));
            (Exit::Usage, format!("name a directory inside it, like {inside}"))
        }
        BackupError::NotData(_) if doing == BackupOperation::BackUp => {
            (Exit::Usage, "name the data directory of the node with --data".to_owned())
        }
        BackupError::NotData(_) => {
            (Exit::Usage, "name the data directory of a node, or a backup of one".to_owned())
        }
        BackupError::Foreign { .. } => {
            (Exit::Error, "use the release that wrote it, or a later one".to_owned())
        }
        BackupError::NoManifest(dir) if server::is_backup(dir) => (Exit::Usage, COPY_AGAIN.to_owned()),
        BackupError::NoManifest(_) => (
            Exit::Usage,
            "name a directory that the command `backup` made; for a plain copy, start the node on it with --restored"
                .to_owned(),
        ),
        BackupError::Directory(DirectoryError::InUse { .. }) => {
            (Exit::Error, "stop the other process, or name another directory".to_owned())
        }
        BackupError::Log { dir, why: StoreError::Damaged { .. } } => {
            let data = dir.parent().unwrap_or(dir);
            let next = format!("list all damage:\nringdove verify {}", shell::path(data));
            (Exit::Error, next)
        }
        BackupError::Log { why: StoreError::Io(why), .. }
        | BackupError::Io { why, .. }
        | BackupError::Directory(DirectoryError::Io { why, .. })
            if lacks_room(why) =>
        {
            (Exit::Error, "free space there, then run the command again".to_owned())
        }
        BackupError::Directory(DirectoryError::Io { .. }) => (
            Exit::Error,
            "name a directory that this user may create, or an empty one that it may write to".to_owned(),
        ),
        BackupError::Note(_) | BackupError::Log { .. } | BackupError::Io { .. } => {
            (Exit::Error, "check that it exists and that you have permission".to_owned())
        }
    };
    CliError::new(exit, error.to_string(), doing.state(), next)
}
