//! The errors of the commands that make or read backups, with advice on what to do next.

use std::path::Path;

use ringdove_core::storage::{
    BackupError, CheckReport, DirectoryError, MANIFEST, StoreError, lacks_room,
};
use ringdove_protocol::shell;

use crate::cli::args::Format;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::{checked_json, checked_text};
use crate::cli::words::count;
use crate::server;

/// The command that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cli) enum BackupOperation {
    BackUp,
    Verify,
    Restore,
    Import,
}

impl BackupOperation {
    /// The state that the command leaves when it fails.
    fn state(self) -> &'static str {
        match self {
            BackupOperation::BackUp => "no backup was made",
            BackupOperation::Verify => "nothing was changed",
            BackupOperation::Restore => "nothing was restored",
            BackupOperation::Import => "nothing was imported",
        }
    }
}

/// Prints the damage of a backup that was to be detached or imported, and returns the error.
pub(in crate::cli) fn unusable(
    checked: &CheckReport,
    backup: &Path,
    doing: BackupOperation,
    output: &mut Output,
) -> CliError {
    print_check(checked, backup, output);
    // A node that salvaged the backup would rejoin its cluster, which these commands must not do.
    let (keys, flag) = match has_intact_logs(checked) {
        true => ("keys", ""),
        false => ("readable keys, some perhaps in an older state,", " --salvage"),
    };
    let next = format!(
        "use another backup, or copy this one again from its source\n\
         or write its {keys} to a running cluster:\nringdove import {}{flag}",
        shell::path(backup)
    );
    CliError::new(Exit::Error, has_damage(checked, backup), doing.state(), next)
}

/// Whether the damage of a backup is confined to files that hold no keys.
pub(in crate::cli) fn has_intact_logs(checked: &CheckReport) -> bool {
    checked.damage.iter().all(|damage| matches!(&*damage.file, "node.note" | "control.note"))
}

fn has_damage(checked: &CheckReport, dir: &Path) -> String {
    let places = count(checked.damage.len() as u64, "damaged place", "damaged places");
    format!("{} has {places}", dir.display())
}

pub(in crate::cli) fn print_check(checked: &CheckReport, dir: &Path, output: &mut Output) {
    match output.format {
        Format::Table => output.print(checked_text(checked, dir)),
        Format::Json => output.print(checked_json(checked, dir)),
    }
}

/// The error for a damaged directory. `data` is the target of a restore, and `None` for `verify`.
pub(in crate::cli) fn damaged(checked: &CheckReport, dir: &Path, data: Option<&Path>) -> CliError {
    // A broken last batch looks like a log that ends early, which is reported for the shard's
    // directory. The node needs a salvage for that as for any other damage to a log.
    let is_log = |file: &str| file.ends_with(".seg") || dir.join(file).is_dir();
    let only_logs = checked.damage.iter().all(|damage| is_log(&damage.file));
    let has_manifest = dir.join(MANIFEST).exists();
    let next = if !has_manifest && server::is_backup(dir) {
        no_manifest_advice(dir)
    } else if has_manifest {
        let others = "use another backup; or start the node with an empty directory: it gets its data from the other \
                      replicas";
        format!("{others}\n{}", salvage_advice(dir, data))
    } else if only_logs {
        "restart the node: it keeps all readable data, and gets the rest from the other replicas; if there are \
         none, start it with --salvage"
            .to_owned()
    } else {
        "start the node with --salvage: it keeps all readable data; or restore it from a backup; or start it with an \
         empty directory: it gets its data from the other replicas"
            .to_owned()
    };
    let doing = if data.is_some() { BackupOperation::Restore } else { BackupOperation::Verify };
    CliError::new(Exit::Error, has_damage(checked, dir), doing.state(), next)
}

/// The advice for a backup without its manifest.
fn no_manifest_advice(backup: &Path) -> String {
    let copy_again = "copy the backup again from its source, or use another backup";
    format!("{copy_again}\n{}", salvage_advice(backup, None))
}

/// The advice on how to recover the readable data of a damaged backup.
fn salvage_advice(backup: &Path, data: Option<&Path>) -> String {
    let Some(data) = data else {
        return format!(
            "or keep all readable data: copy this backup to an empty data directory, and start the node with \
             --restored --salvage\nor write its readable keys, some perhaps in an older state, to a running cluster:\nringdove import {} --salvage",
            shell::path(backup)
        );
    };
    // With the dot the files land in the directory itself, whether it exists or not.
    let backup = shell::path(backup.join("."));
    let data = shell::path(data);
    format!(
        "or keep all readable data:\ncp --recursive {backup} {data}\nringdove start --data {data} --restored --salvage"
    )
}

pub(in crate::cli) fn failed(error: &BackupError, doing: BackupOperation) -> CliError {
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
        BackupError::NoManifest(dir) if server::is_backup(dir) => (Exit::Usage, no_manifest_advice(dir)),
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
        BackupError::Note(why) if why.kind() == std::io::ErrorKind::InvalidData => {
            (Exit::Error, "restart the node with --salvage, then run the command again".to_owned())
        }
        BackupError::Note(_) | BackupError::Log { .. } | BackupError::Io { .. } => {
            (Exit::Error, "check that it exists and that you have permission".to_owned())
        }
    };
    CliError::new(exit, error.to_string(), doing.state(), next)
}
