//! Reports the progress of copies: their bytes, their rate, what limits it, and why one is stuck.
//!
//! The shards measure all that, and report it when a client asks. Not here: the count of the replicas
//! that have moved (`ring_analysis`).

use std::time::Duration;

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{
    CopyLimit, CopyProgress, ProgressInfo, StuckCause, StuckCopy, literal,
};

use crate::core::Core;
use crate::gossip::Membership;
use crate::local_node::notice::{Notice, Severity};
use crate::problems::{Found, Problem};
use crate::ring_analysis::member_names::doctor_at;
use crate::ring_analysis::progress_estimate::{Outlook, roughly};
use ringdove_protocol::units::size;

/// The progress of all copies. `found` are the problems of the cluster.
pub(super) fn progress(core: &Core, members: &Membership, found: &[Found]) -> ProgressInfo {
    let is_stuck = found.iter().any(|found| found.problem.blocks_rebalancing());
    let rebalancing = core.progress.report(core.me.now, is_stuck, outlook(core, members));
    literal::ProgressInfo {
        catching_up: catching_up(core, members).filter(|_| rebalancing.is_none()),
        rebalancing,
        stuck_copies: problems(core, members).map(|found| found.sentence()).collect(),
    }
    .build()
}

fn copies(core: &Core) -> impl Iterator<Item = (MemberNumber, &CopyProgress)> {
    core.recovering.iter().map(|(member, it)| (*member, &it.copy))
}

/// The rate of all members, and what limits the one that will take longest.
fn pace(core: &Core, members: &Membership) -> Option<String> {
    let running = || copies(core).filter(|(_, it)| it.rate > 0);
    let (slowest, copy) = running().max_by_key(|(_, it)| (it.left() / it.rate, it.rate))?;
    let name = members.name_of(slowest);
    let source = copy.slow_source.map(|it| members.name_of(it));
    let limit = match copy.limit {
        CopyLimit::Network => match source {
            Some(source) => format!("the link from {source} to {name} or the load on {source}"),
            None => format!("the link to {name} or its busy sources"),
        },
        CopyLimit::SourceDisk => match source {
            Some(source) => format!("the disk of {source}"),
            None => "the disks of the sources".to_owned(),
        },
        CopyLimit::Processor => format!("the processor of {name}"),
        CopyLimit::Disk => format!("the disk of {name}"),
        CopyLimit::Clients => format!("the latency of {name}'s clients"),
        CopyLimit::Setting => "the cluster's copy rate".to_owned(),
    };
    Some(format!("at {}/s, limited by {limit}", size(running().map(|(_, it)| it.rate).sum())))
}

/// A receiver or last source that does not answer. The totals would be wrong without its figures.
fn missing_party(members: &Membership) -> Option<MemberNumber> {
    // A member that has only just joined has not been heard yet.
    let is_missing = |it: &MemberNumber| {
        members.others.get(it).is_some_and(|known| !known.up && known.claim.is_some())
            || members.is_avoided(*it)
            || members.has_stalled_lane(*it)
    };
    members.ring.partitions.iter().find_map(|at| {
        let source = at.row.first().filter(|_| at.row.iter().all(is_missing));
        Some(at.incoming()?).filter(is_missing).or(source.copied())
    })
}

/// The bytes of a rebalancing and the time that is left. `None` if the members report no bytes.
fn outlook(core: &Core, members: &Membership) -> Option<Outlook> {
    if let Some(member) = missing_party(members) {
        return Some(Outlook::without_bytes(format!(
            "stuck where it needs {}, which is down or stalled; `ringdove doctor` says why",
            members.name_of(member)
        )));
    }
    let silent =
        core.recovering.iter().find(|(member, it)| it.is_missing && members.is_up(**member));
    if let Some((member, _)) = silent {
        let text = format!("no estimate without an answer from {}", members.name_of(*member));
        return Some(Outlook::without_bytes(text));
    }
    let copied: u64 = copies(core).map(|(_, it)| it.copied.max(it.held)).sum();
    let left: u64 = copies(core).map(|(_, it)| it.left()).sum();
    let percent = (100 * u128::from(copied)).checked_div((copied + left).into())? as u8;
    let bytes = format!("{} of {} ({percent} %)", size(copied), size(copied + left));
    Some(Outlook { bytes_percent: Some(percent), text: with_estimate(core, members, &bytes) })
}

/// The bytes of a rebalancing, with the time that is left or the reason why that is unknown.
fn with_estimate(core: &Core, members: &Membership, bytes: &str) -> String {
    let mut receivers = members.ring.partitions.iter().filter_map(|at| at.incoming());
    if copies(core).any(|(_, it)| it.stuck.is_some()) || receivers.any(|it| members.lacks_room(it))
    {
        return format!("stuck at {bytes}; `ringdove doctor` says why");
    }
    if let Some((member, _)) = copies(core).find(|(_, it)| it.lacks_sources) {
        let name = members.name_of(member);
        return format!("{bytes}, no estimate while {name} reaches too few replicas");
    }
    let Some(pace) = pace(core, members) else { return format!("{bytes}, no estimate yet") };
    match CopyProgress::time_left(core.recovering.values().map(|it| &it.copy)) {
        Some(time) => format!("{bytes} {pace}, about {} left", roughly(time)),
        None => format!("{bytes} {pace}, no estimate yet"),
    }
}

/// A sentence about the members that copy writes which they have missed.
fn catching_up(core: &Core, members: &Membership) -> Option<String> {
    let behind = core.recovering.values().filter(|it| it.is_catching_up());
    let copied = behind.map(|it| it.copy.copied).reduce(u64::saturating_add)?;
    Some(format!("Catching up: {} copied {}.", size(copied), pace(core, members)?))
}

/// One problem for each member whose copy is stuck. That members are down is reported elsewhere.
pub(super) fn problems<'a>(
    core: &'a Core,
    members: &'a Membership,
) -> impl Iterator<Item = Found> + 'a {
    copies(core).filter_map(|(member, copy)| {
        let StuckCopy { cause, seconds } = copy.stuck?;
        let name = members.name_of(member);
        let (why, remedy) = match cause {
            StuckCause::NoSource if members.others.values().any(|it| !it.usable()) => return None,
            StuckCause::NoSource => (
                "it reaches too few replicas that have all of the data".to_owned(),
                format!(
                    "Ask it which: {}.",
                    doctor_at(core.address(members.ring.member(member)?.id)?)
                ),
            ),
            StuckCause::Broken(source) | StuckCause::Silent(source) if !members.is_up(source) => {
                return None;
            }
            StuckCause::Broken(source) => (
                format!(
                    "its connection to {} has broken, or that member declines",
                    members.name_of(source)
                ),
                "Check the logs of both members.".to_owned(),
            ),
            StuckCause::Silent(source) => (
                format!("{} does not answer its requests for data", members.name_of(source)),
                "Check that member's disk, and the link between the two.".to_owned(),
            ),
            StuckCause::Unreadable(source) => (
                format!("{} cannot read a value from its disk", members.name_of(source)),
                "Check that member's log and disk.".to_owned(),
            ),
            StuckCause::Fsync => (
                "its disk does not finish an fsync".to_owned(),
                format!("Check the disk of {name}."),
            ),
            StuckCause::NoRoom => (
                "its disk is full or has failed".to_owned(),
                format!("Free space on {name}, or cancel the change: `ringdove abort`."),
            ),
        };
        let fact = format!(
            "The copy to {name} has been stuck for {}: {why}.",
            roughly(Duration::from_secs(seconds))
        );
        let notice = Notice::new("copy-stuck", Severity::Bad, fact)
            .effect("It goes on by itself once the cause is gone.")
            .remedy(remedy);
        Some(Problem::Notice(notice).of_member(member))
    })
}
