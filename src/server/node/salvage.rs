//! Replacing a damaged log by its readable part while a node starts, and reporting the damaged logs
//! that are kept.
//!
//! A node salvages automatically once another replica of each of its partitions has answered as a
//! member. A replica whose own log is damaged does not answer, so if all are damaged, all wait for
//! an operator.
//!
//! Invariant: a damaged log is replaced only by a complete and durable new one, and is kept beside
//! it. Not here: what can be salvaged (`storage`), and catching up afterwards (`startup`, `shard`).

use std::path::{Path, PathBuf};
use std::time::Duration;

use ringdove_core::control::{ControlState, Notice, OtherReplicas, Severity};
use ringdove_core::storage::{Options, RealDisk, SalvageReport, StoreError, lacks_room, salvage};
use ringdove_io::rt;
use ringdove_protocol::shell;

use super::peers::Peers;
use crate::server::data::config::StartError;
use crate::server::data::data_directory::DataDirectory;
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

/// Sets a notice for each damaged log that is kept in a data directory. The returned future never
/// ends, and clears the notice of each log that an operator removes.
pub(super) fn report_kept(
    directory: &DataDirectory,
    notices: Notices,
) -> impl Future<Output = ()> + use<> {
    let mut kept: Vec<PathBuf> = Vec::new();
    for shard in 0..directory.shards {
        match RealDisk::kept(&directory.shard(shard)) {
            Ok(logs) => kept.extend(logs.into_iter().map(|(_, log)| log)),
            Err(why) => log::warn!("{} cannot be listed: {why}", directory.path().display()),
        }
    }
    notices.replace(SALVAGED, kept.iter().map(|log| notice(log)));
    async move {
        while !kept.is_empty() {
            rt::sleep(KEPT_LOG_CHECK_INTERVAL).await;
            kept =
                rt::blocking(move || kept.into_iter().filter(|log| log.exists()).collect()).await;
            notices.replace(SALVAGED, kept.iter().map(|log| notice(log)));
        }
        std::future::pending().await
    }
}

fn notice(kept: &Path) -> Notice {
    // The command may be run in another working directory than the node's.
    let kept = std::path::absolute(kept).unwrap_or_else(|_| kept.to_owned());
    let fact = format!("A damaged log was salvaged at a start, and is kept in {}.", kept.display());
    Notice::new(SALVAGED, Severity::Note, fact)
        .about(kept.display().to_string())
        .effect("The node gets what it lost from the other replicas, if there are any.")
        .remedy(format!(
            "Check the disk. Once the cluster is healthy: `rm -r {}`.",
            shell::path(&kept)
        ))
}
