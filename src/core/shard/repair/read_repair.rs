//! Read repair: after a read, the coordinator updates the replicas whose answers were behind.
//!
//! A repair repeats the writes that a replica missed. Each missing value is sent as it was written,
//! with the context of its own writer. Missing renewals are sent too. A delete leaves no value to
//! repeat, so only anti-entropy and hints bring it. Repair ignores the sibling limit.
//!
//! Invariant: no value is replaced without the dot of the write that replaced it. Sending the
//! joined context of all answers would break this, because it covers deletes whose dots the replica
//! would not get. If those dots were then lost elsewhere, the replica's clock would equal the
//! clocks of replicas that still show the deleted values, and anti-entropy would never notice the
//! difference.

use std::collections::BTreeMap;

use ringdove_protocol::causality::{Delta, Dot, Entry, Seen, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{PeerMessage, Store, StoreReason};

use crate::shard::core::Core;
use crate::shard::in_flight::continuations::{AfterRead, PendingRepair};
use crate::shard::in_flight::loads::Values;
use crate::shard::local_replica::written::as_written;
use crate::shard::replies::Head;
use crate::storage::ValuePointer;

/// For this many milliseconds after a write, a replica behind a relay is not repaired with it. The
/// read has probably overtaken the write, and a repair would take the value across the link again.
const IN_FLIGHT_MS: u64 = 2_000;

/// Sends each replica that answered a read the values and renewals that it lacks.
pub(in crate::shard) fn repair(
    core: &mut Core,
    token: Token,
    key: Key,
    answers: BTreeMap<MemberNumber, Seen<()>>,
    local: Entry<ValuePointer>,
    values: Values,
) {
    // This is usual for a counter or a collection, which has no plain value.
    if answers.values().all(|seen| seen.values.is_empty() && seen.renewals.is_empty()) {
        return;
    }
    let joined = Seen::of_all(answers.values());
    // Renewals go first. A value that arrived without its renewal could look expired.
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
    // A full lane would drop the repair, so its values need not be loaded.
    let has_room = |member| core.room.lanes.has_room(member, u64::MAX);
    let lacking: Vec<_> =
        lacking.filter(|(member, dots)| !dots.is_empty() && has_room(*member)).collect();
    // Repair is optional, because anti-entropy brings the same values. So it is skipped when the
    // disk is busy.
    if lacking.is_empty() || core.loads.len() >= core.config.loads_max {
        return;
    }
    // Local values are loaded only if some replica lacks them and the read has not got them yet.
    let lacked = |dot: &Dot| lacking.iter().any(|(_, dots)| dots.contains(dot));
    let wanted = local.values().iter().copied();
    let wanted = wanted.filter(|(dot, _)| lacked(dot) && !values.contains_key(dot)).collect();
    let covered = joined.covered;
    core.load(
        wanted,
        AfterRead::ReadRepair(PendingRepair { token, key, lacking, covered, values }),
    );
}

/// Sends the repairs once their values are loaded.
pub(in crate::shard) fn send_repairs(core: &mut Core, repair: PendingRepair, loaded: Values) {
    let PendingRepair { token, key, lacking, covered, mut values } = repair;
    values.extend(loaded);
    for (member, dots) in lacking {
        // A value whose bytes are not at hand is left to anti-entropy.
        let found = dots.iter().filter_map(|dot| Some((*dot, values.get(dot)?.clone())));
        let is_routed = core.replicas.is_routed(token.slot(), member);
        for (dot, value) in found {
            if is_routed && value.meta.stamp.abs_diff(core.now.wall_ms) < IN_FLIGHT_MS {
                continue;
            }
            // One delta for each value, so that each carries exactly the context of its own writer.
            let mut delta = as_written(dot, value);
            if !holds(Rule::RepairHasDot) {
                delta.context.union(&covered);
            }
            send_repair(core, member, token, &key, delta);
        }
    }
}

/// Sends one repair to a replica, or applies it if that replica is this node.
fn send_repair(core: &mut Core, to: MemberNumber, token: Token, key: &Key, delta: Delta<Value>) {
    core.metrics.repairs += 1;
    if core.is_me(to) {
        return repair_local(core, token, key, delta);
    }
    let store = Store {
        key: key.clone(),
        delta,
        reason: StoreReason::Repair,
        overwrites: false,
        local: false,
    };
    // Nothing waits under this ID. A lost repair is made up for by anti-entropy.
    let id = core.ids.draw();
    core.send(to, Head::key(token, id), PeerMessage::Store(store));
}

/// Applies a repair to the local replica, after the checks that another replica would make.
fn repair_local(core: &mut Core, token: Token, key: &Key, delta: Delta<Value>) {
    let slot = token.slot();
    // The ring may have changed during the read. A former replica takes no more writes.
    let takes = core.view.as_ref().is_some_and(|view| view.takes(slot));
    if takes
        && !core.is_fenced(slot, key, &delta, StoreReason::Repair)
        && core.disk_declines(key, &delta).is_none()
    {
        core.patched.insert(slot);
        core.apply(slot, key, delta);
    }
}
