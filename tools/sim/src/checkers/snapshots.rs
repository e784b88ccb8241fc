//! The promises of history, checked without looking at what the nodes store.
//!
//! - A snapshot at a time shows what a quorum read at that time could have shown. Clocks are ahead
//!   of the true time by at most the skew, so that read may have begun up to the skew earlier.
//! - A snapshot shows no write that began after its time.
//! - No write has an earlier stamp than one that it replaces.
//!
//! A disk that loses data may take a version and leave its write, or the other way round. So only the
//! second promise holds in such a run.

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::causality::DotSet;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{Content, DataType, VersionName};
use ringdove_protocol::wire::{Level, PastPage};

use super::Violation;
use super::commands::{Circumstances, TICK, check_addition};
use crate::calls::{Call, CallId, Calls, Deed, TypedKey, member};
use crate::counts::Counts;
use crate::history::Outcome;

/// A version that some frame has carried.
#[derive(Debug)]
pub(crate) struct SeenVersion {
    pub(crate) key: Key,
    pub(crate) name: VersionName,
    pub(crate) context: DotSet,
}

/// A key that is read through a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target {
    pub(crate) key: usize,
    pub(crate) node: usize,
}

/// A key as it was at a time.
#[derive(Debug, Clone)]
pub(crate) struct Snapshot {
    pub(crate) target: Target,
    /// The time, on a clock without skew.
    pub(crate) at: Duration,
    /// Whether the cluster had converged when it was read.
    pub(crate) is_final: bool,
    /// All its pages.
    pub(crate) content: PastPage,
}

impl Snapshot {
    /// The contents of a cell, each with its deadline. Only a string can have several.
    pub(crate) fn contents(&self, key: &TypedKey, cell: usize) -> Vec<(Content, Option<u64>)> {
        let data_type = key.types[cell];
        let values = self.content.values.iter().filter(|_| data_type == DataType::String);
        let values = values.map(|it| (Content::Bytes(it.bytes.clone()), it.expires_at));
        let name = member(key, cell);
        let members =
            self.content.members.iter().filter(|it| it.data_type == data_type && it.name == name);
        values.chain(members.map(|it| (it.content.clone(), it.expires_at))).collect()
    }
}

/// Finds the first promise that a snapshot breaks.
pub(crate) fn check(
    calls: &Calls,
    snapshot: &Snapshot,
    run: Circumstances<'_>,
    counts: &mut Counts,
) -> Result<(), Violation> {
    let key = &calls.keys[snapshot.target.key];
    let broken = |what: String| {
        Violation::new("snapshot", format!("at {:?}: {what}: {snapshot:?}", snapshot.at))
    };
    let mut saw = BTreeSet::new();
    for cell in 0..key.types.len() {
        for (content, _) in snapshot.contents(key, cell) {
            let summands = key.summands(cell, &content);
            saw.extend(
                summands.ok_or_else(|| broken(format!("{content:?} is no sum of amounts")))?,
            );
        }
    }
    let read = as_read(calls, snapshot, run.mix.skew, saw);
    let mut check = |added: &Call, read: &Call| {
        if read.shows(added) && added.invoked > read.ended {
            return Err(broken(format!("shows the later {added}")));
        }
        let checked =
            if run.disks_kept { check_addition(calls, added, read, run, counts) } else { Ok(()) };
        checked.map_err(|it| broken(it.what))
    };
    for cell in 0..key.types.len() {
        let adds_to_it = |it: &&Call| it.key == read.key && it.deed.adds_to() == Some(cell);
        let additions = Vec::from_iter(calls.all.iter().filter(adds_to_it));
        if key.types[cell] == DataType::Set && !snapshot.contents(key, cell).is_empty() {
            // A set does not tell which write of a member it has, so any one will do.
            let explains =
                |it: &&Call| check(it, &Call { saw: Some([it.id].into()), ..read.clone() }).is_ok();
            let found = additions.iter().any(explains);
            found.then_some(()).ok_or_else(|| broken(format!("no write explains cell {cell}")))?;
            continue;
        }
        // A member or a counter shows only one of its concurrent values.
        let is_value = |it: &&Call| matches!(it.deed, Deed::Write { .. });
        let hides_values = (key.types[cell] != DataType::String
            || snapshot.content.values.is_empty())
            && additions.iter().copied().filter(is_value).any(|it| read.shows(it));
        let visible =
            additions.iter().filter(|it| !hides_values || !is_value(it) || read.shows(it));
        visible.into_iter().try_for_each(|added| check(added, &read))?;
    }
    counts.snapshots += 1;
    counts.early_snapshots += u64::from(!snapshot.is_final);
    Ok(())
}

/// The read that a snapshot stands for.
fn as_read(calls: &Calls, snapshot: &Snapshot, skew: Duration, saw: BTreeSet<CallId>) -> Call {
    let invoked = snapshot.at.saturating_sub(skew);
    Call {
        session: (!snapshot.is_final).then_some(0),
        level: Level::Quorum,
        ended: snapshot.at + TICK,
        outcome: Outcome::Ok,
        saw: Some(saw),
        ..Call::read(calls.all.len(), snapshot.target.key, snapshot.target.node, invoked)
    }
}

/// Finds a write that has an earlier stamp than one that it has replaced.
///
/// The second write of an overwrite learns the time of what it replaces only from a frame that comes
/// before the replica's answer. So it is checked only if the network keeps frames in order, as TCP does.
pub(crate) fn check_stamps(versions: &[SeenVersion], is_ordered: bool) -> Result<(), Violation> {
    for later in versions.iter().filter(|it| is_ordered || !it.context.contains(it.name.dot)) {
        let is_replaced = |it: &&SeenVersion| {
            it.name.stamp > later.name.stamp
                && it.name.dot != later.name.dot
                && it.key.key() == later.key.key()
                && it.name.subject == later.name.subject
                && later.context.contains(it.name.dot)
        };
        if let Some(earlier) = versions.iter().find(is_replaced) {
            let what = format!("{:?} of {} replaces {:?}", later.name, later.key, earlier.name);
            return Err(Violation::new("stamps", what));
        }
    }
    Ok(())
}
