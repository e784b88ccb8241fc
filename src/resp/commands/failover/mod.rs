//! The commands of Redis Sentinel and Redis Cluster, by which clients find another node when theirs
//! fails.
//!
//! Invariant: these commands send no request, and no other command is ever redirected. Not here:
//! the choice of nodes (`discovery`).

pub(super) mod cluster;
pub(super) mod sentinel;
#[cfg(test)]
mod tests;

use ringdove_protocol::wire::{Denial, FailureReason, Response};

use crate::discovery::topology::{Service, Topology};
use crate::reply::Reply;
use crate::step::{Settings, refusal};

/// Refuses a client whose token has expired since it logged in.
fn check_token(settings: &Settings) -> Result<(), Reply> {
    if settings.discovery.is_expired(settings.now_ms) {
        return Err(refusal(Response::Failure(FailureReason::Forbidden(Denial::TokenExpired))));
    }
    Ok(())
}

/// The nodes to name. After an error from here, client libraries ask the next node that they know.
fn topology(settings: &Settings) -> Result<&Topology, Reply> {
    topology_for(settings, |_| false)
}

/// The same for a client of some services. A node that is cut off answers if it serves one of them.
fn topology_for(
    settings: &Settings,
    is_wanted: impl Fn(&Service) -> bool,
) -> Result<&Topology, Reply> {
    let serves = |it: &Topology| it.services.iter().any(|it| !it.is_cut_off && is_wanted(it));
    check_token(settings)?;
    settings.discovery.check_not_left()?;
    match settings.discovery.topology.as_deref() {
        None => Err(Reply::Error(
            "LOADING this node is not a member of a cluster, so it can name no primary; ask \
             another node, and see `ringdove status`"
                .to_owned(),
        )),
        Some(topology) if topology.is_cut_off && !serves(topology) => Err(Reply::Error(
            "CLUSTERDOWN this node reaches too few members, so it names no primary; ask another \
             node, or let it serve alone with `ringdove bucket set default --available`. Sentinel \
             clients of another available bucket can use the service ringdove:BUCKET"
                .to_owned(),
        )),
        Some(topology) => Ok(topology),
    }
}

/// The reply to a subcommand that would change a Redis deployment.
fn not_supported(command: &str, subcommand: &str) -> Reply {
    Reply::error(format!(
        "{command} {subcommand} is not supported: every node takes every key, and nodes are \
         managed with the `ringdove` command; see `ringdove --help`"
    ))
}

/// The reply to a `HELP` subcommand.
fn help(lines: &[&'static str]) -> Reply {
    Reply::Array(lines.iter().map(|line| Reply::Simple(line)).collect())
}
