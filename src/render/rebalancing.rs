//! The outcome of ring changes, and the progress of rebalancing as bars.
//!
//! Invariant: a bar is full when the member has all partitions that it should have, and no others.

use std::collections::BTreeMap;

use ringdove_protocol::ring::Copies;
use ringdove_protocol::wire::{ChangeOutcome, PartitionInfo, ProposedChange, RingInfo};

use super::paint::Paint;
use super::words::{count, grouped};

/// The width of a bar in characters.
const BAR: usize = 30;
/// The most members that get a bar. Those with the most slots to move are chosen.
const MEMBERS: usize = 20;
/// The end of an outcome while rebalancing is paused.
const PAUSED: &str = " Rebalancing is paused. To continue: `ringdove resume`.";

/// The outcome of a ring change, and the resulting state. `asked` is the change, or `None` for a
/// forced epoch or a change of copies.
pub(crate) fn changed_text(asked: Option<&ProposedChange>, changed: &ChangeOutcome) -> String {
    let (done, was_so) = change_texts(asked);
    let so = if changed.changed {
        format!("{done}: the ring is at epoch {}.", changed.epoch)
    } else {
        format!("{was_so}: the ring stays at epoch {}.", changed.epoch)
    };
    let pauses = asked == Some(&ProposedChange::Pause);
    let aborts = asked == Some(&ProposedChange::Abort) && changed.changed;
    let paused = if changed.paused && !pauses { PAUSED } else { "" };
    format!("{so} {}{paused}\n", partition_effects(pauses, aborts, changed))
}

/// The outcome of an abort that has reversed a change of copies.
pub(crate) fn aborted_copies_text(copies: &Copies, changed: &ChangeOutcome) -> String {
    let paused = if changed.paused { PAUSED } else { "" };
    format!(
        "Pending changes cancelled: the ring is at epoch {}. Copies return to {copies}. {}{paused}\n",
        changed.epoch,
        partition_effects(false, false, changed)
    )
}

/// Two texts for a request: one if it changed the ring, and one if it changed nothing.
fn change_texts(asked: Option<&ProposedChange>) -> (&'static str, &'static str) {
    match asked {
        Some(ProposedChange::Pause) => {
            ("Rebalancing paused", "No change, rebalancing was paused already")
        }
        Some(ProposedChange::Resume) => {
            ("Rebalancing resumed", "No change, rebalancing was not paused")
        }
        Some(ProposedChange::Abort) => {
            ("Pending changes cancelled", "No change, nothing was pending")
        }
        Some(ProposedChange::Manual(true)) => (
            "New members get no data until `ringdove apply rebalance`",
            "No change, joins were manual already",
        ),
        Some(ProposedChange::Manual(false)) => {
            ("New members get their share at once", "No change, joins were automatic already")
        }
        Some(ProposedChange::Revoke { tokens, .. }) if tokens.is_empty() => {
            ("Confirmed", "No change, nothing was in doubt")
        }
        Some(ProposedChange::Revoke { .. }) => ("Revoked", "No change, it was revoked already"),
        Some(
            ProposedChange::Join { .. }
            | ProposedChange::Leave { .. }
            | ProposedChange::Replace { .. }
            | ProposedChange::Weight { .. }
            | ProposedChange::Zone { .. }
            | ProposedChange::Rebalance,
        )
        | None => ("Decided", "No change"),
    }
}

/// Describes the effect of a change on the partitions.
fn partition_effects(pauses: bool, aborts: bool, changed: &ChangeOutcome) -> String {
    let some = |one, many| count(changed.partitions.into(), one, many);
    match changed.partitions {
        0 if aborts => {
            "No data moves. Members that were leaving stay. Weights keep their latest values."
                .to_owned()
        }
        0 => "No data moves.".to_owned(),
        _ if aborts => format!(
            "{} rebalancing, because a replica was replaced already, is lost, or returns from a full disk. Other leaving members stay. Weights keep their \
             latest values.",
            if changed.paused {
                some("partition waits to finish", "partitions wait to finish")
            } else {
                some("partition finishes", "partitions finish")
            }
        ),
        _ if pauses => format!(
            "{} until `ringdove resume`. Replicas that serve already still catch up.",
            some("partition waits", "partitions wait")
        ),
        _ if changed.paused => {
            format!("{} to rebalance.", some("partition waits", "partitions wait"))
        }
        _ => format!(
            "{} rebalancing. To see progress: `ringdove status`.",
            some("partition is", "partitions are")
        ),
    }
}

/// The remaining work of a rebalancing: the slots that members must still receive or drop.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RemainingWork {
    /// The number of slots to receive or drop, by the member's name.
    members: BTreeMap<String, u32>,
    /// Partitions that have not reached their goal yet.
    partitions: u32,
    /// How many of `partitions` still lack new replicas. The others only have old copies left to
    /// drop.
    moving: u32,
}

impl RemainingWork {
    /// The remaining work in a ring.
    pub(crate) fn of(ring: &RingInfo) -> Self {
        let mut ahead = RemainingWork::default();
        for partition in ring.partitions.iter().filter(|at| !rests(at)) {
            ahead.partitions += 1;
            ahead.moving += u32::from(!partition.change.is_empty() || !partition.goal.is_empty());
            let goal = if partition.goal.is_empty() { &partition.owners } else { &partition.goal };
            let comes = goal.iter().filter(|name| !partition.owners.contains(name));
            let goes = partition.owners.iter().filter(|name| !goal.contains(name));
            for name in comes.chain(goes).chain(&partition.former) {
                *ahead.members.entry(name.clone()).or_default() += u32::from(partition.slots);
            }
        }
        ahead
    }

    /// Raises each figure to that of `other`. The maximum so far is the total of a progress bar.
    pub(crate) fn widen(&mut self, other: &RemainingWork) {
        self.partitions = self.partitions.max(other.partitions);
        self.moving = self.moving.max(other.moving);
        for (name, slots) in &other.members {
            let known = self.members.entry(name.clone()).or_default();
            *known = (*known).max(*slots);
        }
    }

    /// Whether every partition has its new replicas.
    pub(crate) fn is_finished(&self) -> bool {
        self.moving == 0
    }
}

fn rests(at: &PartitionInfo) -> bool {
    at.change.is_empty() && at.goal.is_empty() && at.former.is_empty()
}

/// One bar for all partitions, and one for each member that gets or gives data.
pub(crate) fn bars(
    all: &RemainingWork,
    now: &RemainingWork,
    epoch: u32,
    width: usize,
    paint: Paint,
) -> Vec<String> {
    let mut members: Vec<(&String, u32)> =
        all.members.iter().map(|(name, most)| (name, *most)).collect();
    members.sort_by(|a, b| b.1.cmp(&a.1).then(a.0.cmp(b.0)));
    let hidden = members.len().saturating_sub(MEMBERS);
    members.truncate(MEMBERS);
    members.sort();
    let label =
        members.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0).max("all".len());
    let label = label.min(width / 3);
    let line = |name: &str, most: u32, left: u32, unit: &str| {
        let name: String = name.chars().take(label).collect();
        let pad = " ".repeat(label - name.chars().count());
        let done = most.saturating_sub(left);
        format!(
            "{name}{pad} {} {} of {} {unit}",
            bar(done, most, paint),
            grouped(done.into()),
            grouped(most.into())
        )
    };
    let mut lines = vec![format!(
        "{} · epoch {epoch}",
        line("all", all.partitions, now.partitions, "partitions")
    )];
    let ahead = |name: &String| now.members.get(name).copied().unwrap_or(0);
    lines.extend(members.iter().map(|(name, most)| line(name, *most, ahead(name), "slots")));
    if hidden > 0 {
        lines.push(format!(
            "… and {}",
            count(hidden as u64, "member with less", "members with less")
        ));
    }
    lines
}

fn bar(done: u32, most: u32, paint: Paint) -> String {
    let filled = if most == 0 { BAR } else { done as usize * BAR / most as usize };
    format!("[{}{}]", paint.good(&"#".repeat(filled)), paint.dim(&".".repeat(BAR - filled)))
}
