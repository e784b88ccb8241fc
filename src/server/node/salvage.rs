//! Replacing a damaged log by its readable part while a node starts, and reporting what salvages
//! have lost and kept.
//!
//! A node salvages automatically once another replica of each of its partitions has answered as a
//! member. A replica whose own log is damaged does not answer, so if all are damaged, all wait for
//! an operator.
//!
//! Invariant: a damaged log is replaced only by a complete and durable new one, and is kept beside
//! it. Not here: what can be salvaged (`storage`), and catching up afterwards (`startup`, `shard`).

use std::path::{Path, PathBuf};
use std::time::Duration;

use ringdove_control::{ControlState, Notice, OtherReplicas, Severity};
use ringdove_core::storage::{
    Batch, Options, RealDisk, SalvageReport, StoreError, lacks_room, salvage,
};
use ringdove_io::rt;
use ringdove_protocol::shell;

use super::peers::Peers;
use crate::server::data::config::StartError;
use crate::server::data::data_directory::DataDirectory;
use crate::server::data::salvaged::{KEPT_NOTES, Loss};
use crate::server::notices::Notices;

/// How long a start waits for the other replicas, unless its options say otherwise.
pub(super) const REPLICA_WAIT: Duration = Duration::from_secs(3);
/// After this time a start logs which replicas it waits for.
const LOG_WAIT_AFTER: Duration = Duration::from_secs(1);
/// The most damaged logs per shard that an automatic salvage keeps, so that a failing disk does not
/// fill up with them.
const MAX_KEPT_LOGS: usize = 3;
/// How often a running node checks whether the kept logs still exist.
const KEPT_LOG_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The code of the notice about a kept log.
const SALVAGED: &str = "log-salvaged";
/// The code of the notice about a start from a backup without a readable manifest.
const UNCHECKED: &str = "backup-unchecked";

/// Whether an operator or the node itself decided on a salvage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SalvageDecision {
    /// An operator decided, perhaps for the last copy of the data. No damaged log is removed.
    ByOperator,
    /// The node decided, after other replicas had answered. Older damaged logs may be removed.
    ByNode,
}

/// Waits until other replicas of all of this node's data have answered. The error says why an
/// operator must decide.
pub(super) fn await_replicas(
    peers: &mut Peers<'_>,
    state: &ControlState,
    timeout: Duration,
) -> Result<(), String> {
    let mut logged = false;
    let verdict = peers.ask(state, None, |roll_call, now| {
        let replicas = state.other_replicas(|id| roll_call.has_answered(id, now));
        let OtherReplicas::Silent(names) = &replicas else { return Some(replicas) };
        if now >= LOG_WAIT_AFTER && !std::mem::replace(&mut logged, true) {
            log::warn!(
                "waiting up to {} s for the other replicas ({}) before the damaged log is salvaged; if they \
                 are gone or damaged too, start with --salvage",
                timeout.as_secs(),
                names.join(", ")
            );
        }
        (now >= timeout).then_some(replicas)
    });
    match verdict {
        Some(OtherReplicas::Present) => Ok(()),
        Some(OtherReplicas::Silent(names)) => Err(format!(
            "this node may have the last copy, because the other replicas ({}) do not answer; once they run, it \
             salvages the log by itself at its next start",
            names.join(", ")
        )),
        _ => Err("this node may have the last copy, because some of its data has no other replica"
            .to_owned()),
    }
}

/// Replaces a damaged log by the data that can be salvaged from it, and keeps the damaged log
/// beside it.
pub(super) fn salvage_shard(
    directory: &mut DataDirectory,
    shard: u16,
    options: Options,
    decided: SalvageDecision,
) -> Result<(), StartError> {
    let dir = directory.shard(shard);
    let failed = |why| StartError::Store { shard, why: StoreError::Io(why) };
    let saved = loop {
        let why = match copy_readable(&dir, shard, options) {
            Ok(saved) => break saved,
            Err(why) => why,
        };
        // The partial copy may have taken all the free space.
        RealDisk::remove_spare(&dir)?;
        if decided == SalvageDecision::ByOperator || !is_out_of_space(&why) {
            return Err(why);
        }
        // Other replicas have the data, so older damaged logs can give way, one per attempt.
        match RealDisk::kept(&dir).map_err(failed)?.first() {
            Some((_, oldest)) => remove_kept(oldest, "the disk is full").map_err(failed)?,
            None => {
                log::warn!(
                    "shard {shard}: the disk has no room for the salvaged log beside the damaged one; free space, or \
                     move {} to another disk, and the node gets that data from the other replicas",
                    dir.display()
                );
                return Err(why);
            }
        }
    };
    if let Some(what) = lost(&saved, directory.synced(shard)) {
        Loss { what, has_replicas: decided == SalvageDecision::ByNode }
            .save(&dir)
            .map_err(failed)?;
    }
    // The mark comes first. After a crash between the two steps the next start would otherwise find
    // an intact log, and not know that data is missing.
    directory.mark_salvaged(shard)?;
    let kept = RealDisk::replace(&dir).map_err(failed)?;
    log::warn!(
        "shard {shard}: the log was salvaged: {saved}; the damaged log is kept in {}",
        kept.display()
    );
    if decided == SalvageDecision::ByNode {
        for (_, old) in RealDisk::kept(&dir).map_err(failed)?.iter().rev().skip(MAX_KEPT_LOGS) {
            remove_kept(old, &format!("only the newest {MAX_KEPT_LOGS} are kept"))
                .map_err(failed)?;
        }
    }
    Ok(())
}

/// What a salvage has lost of a log that was durable up to the batch `synced`, in words. `None` if
/// it has lost nothing, as when the damage was in unused space.
fn lost(report: &SalvageReport, synced: Batch) -> Option<String> {
    let gaps = report.gaps.max(u64::from(report.last < synced));
    let counted = |number: u64, noun: &str| match number {
        0 => None,
        1 => Some(format!("1 {noun}")),
        _ => Some(format!("{number} {noun}s")),
    };
    let parts = [
        counted(gaps, "part").map(|parts| format!("the writes in {parts} of the log")),
        counted(report.keys_lost, "key").map(|keys| format!("{keys} with unreadable values")),
        counted(report.hints_lost, "hint").map(|hints| format!("{hints} for other nodes")),
    ];
    let parts = Vec::from_iter(parts.into_iter().flatten());
    (!parts.is_empty()).then(|| parts.join(", and "))
}

/// Copies the readable part of the log in `dir` into its spare directory.
fn copy_readable(dir: &Path, shard: u16, options: Options) -> Result<SalvageReport, StartError> {
    let (mut damaged, spare) = (RealDisk::open(dir)?, RealDisk::open_spare(dir)?);
    salvage(&mut damaged, spare, options).map_err(|why| StartError::Store { shard, why })
}

fn is_out_of_space(error: &StartError) -> bool {
    let mut causes =
        std::iter::successors(Some(error as &dyn std::error::Error), |&it| it.source());
    causes.any(|cause| cause.downcast_ref().is_some_and(lacks_room))
}

fn remove_kept(log: &Path, why: &str) -> std::io::Result<()> {
    log::warn!("removing the older damaged log {}, because {why}", log.display());
    std::fs::remove_dir_all(log)
}

/// Sets a notice if the node starts from a backup whose logs may have lost their ends unnoticed.
pub(super) fn report_unchecked_backup(directory: &DataDirectory, notices: &Notices) {
    if directory.is_unchecked_backup {
        let fact = "The node started from a backup whose manifest is missing or damaged, so it cannot tell whether files are missing.";
        let notice = Notice::new(UNCHECKED, Severity::Bad, fact)
            .effect("Unless another replica has the data, keys may be missing or have older values.")
            .remedy("Import missing keys from another backup. This finding ends when you restart the node.");
        notices.set(notice);
    }
}

/// Sets a notice for each directory with damaged files that is kept in a data directory. The
/// returned future never ends, and clears the notice of each directory that an operator removes.
pub(super) fn report_kept(
    directory: &DataDirectory,
    notices: Notices,
) -> impl Future<Output = ()> + use<> {
    let mut kept: Vec<(PathBuf, Notice)> = Vec::new();
    let mut add = |original: PathBuf, describe: fn(Option<&Loss>) -> Notice| match RealDisk::kept(
        &original,
    ) {
        Ok(all) => {
            kept.extend(all.into_iter().map(|(_, dir)| (dir.clone(), notice(&dir, describe))))
        }
        Err(why) => log::warn!("{} cannot be listed: {why}", directory.path().display()),
    };
    add(directory.path().join(KEPT_NOTES), describe_notes);
    (0..directory.shards).for_each(|shard| add(directory.shard(shard), describe_log));
    notices.replace(SALVAGED, kept.iter().map(|(_, notice)| notice.clone()));
    async move {
        while !kept.is_empty() {
            rt::sleep(KEPT_LOG_CHECK_INTERVAL).await;
            let remaining = move || kept.into_iter().filter(|(dir, _)| dir.exists()).collect();
            kept = rt::blocking(remaining).await;
            notices.replace(SALVAGED, kept.iter().map(|(_, notice)| notice.clone()));
        }
        std::future::pending().await
    }
}

/// The notice about a directory with damaged files: what `describe` says, and how the notice ends.
fn notice(kept: &Path, describe: fn(Option<&Loss>) -> Notice) -> Notice {
    // The command may be run in another working directory than the node's.
    let kept = std::path::absolute(kept).unwrap_or_else(|_| kept.to_owned());
    let loss = Loss::load(&kept).unwrap_or_else(|why| {
        let what = format!("an unknown amount of data (the record cannot be read: {why})");
        Some(Loss { what, has_replicas: false })
    });
    let mut notice = describe(loss.as_ref()).about(kept.display().to_string());
    notice.fact += &format!(" The damaged files are kept in {}.", kept.display());
    notice.remedy +=
        &format!(" This finding ends when you remove them: `rm -r {}`.", shell::path(&kept));
    notice
}

fn describe_log(loss: Option<&Loss>) -> Notice {
    let fact = match loss {
        Some(loss) => {
            format!("A damaged log was salvaged at a start, and the node lost {}.", loss.what)
        }
        None => "A damaged log was salvaged at a start.".to_owned(),
    };
    if loss.is_some_and(|loss| !loss.has_replicas) {
        return Notice::new(SALVAGED, Severity::Bad, fact)
            .effect("Unless another replica has that data, keys are missing or have older values.")
            .remedy("Check the disk, import missing keys from a backup, and then remove the damaged files.");
    }
    Notice::new(SALVAGED, Severity::Note, fact)
        .effect("The node gets what it lost from the other replicas, if they have it.")
        .remedy("Check the disk, and keep the damaged files until the cluster is healthy.")
}

fn describe_notes(loss: Option<&Loss>) -> Notice {
    let Some(loss) = loss else {
        let fact = "A damaged node.note or control.note was salvaged at a start.";
        return Notice::new(SALVAGED, Severity::Note, fact)
            .effect("The node kept its keys, and started like one that was restored from a backup.")
            .remedy("Check the disk, and keep the damaged files until the cluster is healthy.");
    };
    let fact =
        format!("A damaged control.note was salvaged at a start, and the node lost {}.", loss.what);
    Notice::new(SALVAGED, Severity::Bad, fact)
        .effect("The node is a new cluster of its own, with only the keys that it had, and without their history.")
        .remedy("Export the keys, or set the policies again and map each Redis database to its earlier bucket, which `ringdove keys --all-buckets` shows. Then remove the damaged files.")
}
