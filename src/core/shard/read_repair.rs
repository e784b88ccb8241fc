//! Deltas that a read sends to replicas that had less.
//!
//! A repair repeats the writes that the replica missed: each live value that it lacks, as it was written, with the
//! context of its own writer, and the renewals that it lacks. A delete is no value, and comes by slot sync.
//!
//! Invariant: no value is replaced without the dot of the write that replaced it. Sending all that the answers had seen
//! together would break that: it covers deletes whose dots the replica would not get. Once no other replica had those,
//! its clock would equal those of replicas that still show the deleted values. Repair ignores the sibling limit.

use std::collections::BTreeMap;

use super::core::Core;
use super::core::continuations::{AfterRead, PendingRepair};
use super::core::loads::Values;
use super::core::reply::Head;
use super::core::written::as_written;
use crate::causality::{Delta, Dot, Entry, Seen, Value, join};
use crate::key::Key;
use crate::ring::{MemberNumber, Token};
use crate::rules::{Rule, holds};
use crate::storage::{Disk, ValuePointer};
use crate::wire::{PeerMessage, Store, StoreReason};

/// After a read: sends every replica that answered the values that it lacks.
pub(super) fn repair<D: Disk>(
    core: &mut Core<D>,
    token: Token,
    key: Key,
    answers: BTreeMap<MemberNumber, Seen<()>>,
    own: Entry<ValuePointer>,
    values: Values,
) {
    let joined = join(&answers.values().cloned().collect::<Vec<_>>());
    // Renewals go first, so that a value does not arrive without the deadline that keeps it.
    for (member, seen) in answers.iter().filter(|_| !joined.renewals.is_empty()) {
        let lacking = joined.renewals.only(|dot| seen.renewals.dots().all(|has| has != dot));
        if !lacking.is_empty() {
            send_repair(core, *member, token, &key, Delta::renew(lacking));
        }
    }
    let lacks = |seen: &Seen<()>| -> Vec<Dot> {
        joined.dots().filter(|dot| seen.dots().all(|has| has != *dot)).collect()
    };
    let lacking = answers.iter().map(|(member, seen)| (*member, lacks(seen)));
    let lacking: Vec<_> = lacking.filter(|(_, dots)| !dots.is_empty()).collect();
    if lacking.is_empty() || core.loads.len() >= core.config.loads_max {
        return;
    }
    // Own bytes are loaded only for values that some replica lacks.
    let lacked = |dot: &Dot| lacking.iter().any(|(_, dots)| dots.contains(dot));
    let wanted = own.values().iter().copied();
    let wanted = wanted.filter(|(dot, _)| lacked(dot) && !values.contains_key(dot)).collect();
    let covered = joined.covered;
    core.load(
        wanted,
        AfterRead::ReadRepair(PendingRepair { token, key, lacking, covered, values }),
    );
}

/// The values are loaded: sends the repairs.
pub(super) fn send_repairs<D: Disk>(
    core: &mut Core<D>,
    send_repairs: PendingRepair,
    loaded: Values,
) {
    let PendingRepair { token, key, lacking, covered, mut values } = send_repairs;
    values.extend(loaded);
    for (member, dots) in lacking {
        let found = dots.iter().filter_map(|dot| Some((*dot, values.get(dot)?.clone())));
        for (dot, value) in found {
            let mut delta = as_written(dot, value);
            if !holds(Rule::RepairHasDot) {
                delta.context.union(&covered);
            }
            send_repair(core, member, token, &key, delta);
        }
    }
}

fn send_repair<D: Disk>(
    core: &mut Core<D>,
    to: MemberNumber,
    token: Token,
    key: &Key,
    delta: Delta<Value>,
) {
    core.metrics.repairs += 1;
    if core.is_me(to) {
        return repair_local(core, token, key, delta);
    }
    let store = Store { key: key.clone(), delta, reason: StoreReason::Repair, overwrites: false };
    let id = core.ids.draw();
    core.send(to, Head::key(token, id), PeerMessage::Store(store));
}

fn repair_local<D: Disk>(core: &mut Core<D>, token: Token, key: &Key, delta: Delta<Value>) {
    let slot = token.slot();
    // If this node is no replica any more, its copy stays as it is.
    let takes = core.view.as_ref().is_some_and(|view| view.takes(slot));
    if takes
        && !core.is_fenced(slot, key, &delta, StoreReason::Repair)
        && core.disk_declines(key, &delta).is_none()
    {
        core.apply(slot, key, delta);
    }
}
