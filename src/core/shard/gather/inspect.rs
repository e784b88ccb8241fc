//! A member's answers to gathered questions: the details of a key, and its counts of keys and
//! hints.
//!
//! Invariant: every value that the member holds is shown. One whose bytes are unreadable, or exceed
//! the budget for reading, is still listed by its dot.

use std::collections::BTreeMap;

use ringdove_protocol::causality::{Dot, Meta};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{MemberNumber, Token, View};
use ringdove_protocol::wire::{
    CopyMessage, Count, Counted, Inspect, Inspected, PeerMessage, ShardProblems, ValuePreview,
};

use super::Gathers;
use crate::shard::anti_entropy::AntiEntropy;
use crate::shard::core::Core;
use crate::shard::hints::Hints;
use crate::shard::in_flight::continuations::{AfterRead, PendingInspection, Viewer};
use crate::shard::in_flight::loads::Values;
use crate::shard::replies::Head;
use crate::storage::ValuePointer;

/// Answers a member's request for everything that this node has of a key.
pub(in crate::shard) fn on_inspect(
    core: &mut Core,
    hints: &Hints,
    from: MemberNumber,
    head: Head,
    inspect: Inspect,
) {
    if core.loads.len() < core.config.loads_max {
        load_key_details(core, hints, Viewer::Member(from, head), inspect.key);
    }
}

/// Begins this node's own answer to the `explain` question `id`.
pub(in crate::shard) fn inspect_locally(core: &mut Core, hints: &Hints, id: u64, key: Key) {
    load_key_details(core, hints, Viewer::Own(id), key);
}

fn load_key_details(core: &mut Core, hints: &Hints, viewer: Viewer, key: Key) {
    let slot = Token::of(&key).slot();
    let (entry, clock) = (core.local_entry(slot, &key), core.store.clock(slot).clone());
    let hints = hints.hints_for(core, &key);
    let kept = hints.iter().flat_map(|hint| hint.delta.values.iter().copied());
    let all: BTreeMap<Dot, ValuePointer> = entry.values().iter().copied().chain(kept).collect();
    let mut room = core.config.inspect_bytes_max;
    let wanted = all.into_iter().filter(|(_, pointer)| {
        let fits = u64::from(pointer.len) <= room;
        room = if fits { room - u64::from(pointer.len) } else { room };
        fits
    });
    let wanted = wanted.collect();
    core.load(wanted, AfterRead::Inspect(PendingInspection { viewer, clock, entry, hints }));
}

/// Answers a member's request for this node's counts of a class of slots.
pub(in crate::shard) fn on_count(
    core: &mut Core,
    hints: &Hints,
    anti_entropy: &AntiEntropy,
    from: MemberNumber,
    head: Head,
    count: Count,
) {
    let Some(view) = core.view.clone() else { return };
    if core.holds_class(count.class, count.classes) {
        let counted = local_counts(core, hints, anti_entropy, &view, &count);
        let parts = anti_entropy.progress(core, &view, &count);
        if !parts.is_empty() {
            core.send(from, head, CopyMessage::Progress(parts));
        }
        core.send(from, head, PeerMessage::Counted(counted));
    }
}

/// This node's counts of a class of slots.
pub(in crate::shard) fn local_counts(
    core: &Core,
    hints: &Hints,
    anti_entropy: &AntiEntropy,
    view: &View,
    count: &Count,
) -> Counted {
    let (class, classes) = (count.class, count.classes);
    let hints = hints.count_class(class, classes);
    let recovering = core.recovery.count_class(class, classes);
    let missed = core.recovery.waits_for(view, class, classes).into_iter().collect();
    let behind = anti_entropy.slots_behind(class, classes);
    let mut counted = Counted { hints, recovering, missed, behind, ..Counted::default() };
    for slot in core.store.occupied().filter(|slot| slot.shard(classes) == class) {
        // Only the first live replica counts a slot, so that the sum has each key once.
        let first_live = view.ring.replica_set(slot).iter().find(|replica| view.is_up(**replica));
        if first_live == Some(&view.me) {
            counted.keys += core.store.key_count_in(slot);
            counted.bytes += core.store.bytes(slot);
            counted.conflicts += core.entry_counts.conflicts(slot);
        }
    }
    if count.limit > 0 {
        (counted.siblings, counted.more) = list_siblings(core, count);
        // A conflict between two replicas is in neither's list until one has pulled the other's value.
        counted.behind = behind.max(anti_entropy.may_have_missed_writes(core).into());
    } else {
        // A status wants no siblings, so these two fields carry other news in its answer.
        counted.set_problems(&ShardProblems {
            unreadable: core.unreadable_keys(class, classes),
            is_key_memory_full: core.refuses_new_keys(),
        });
    }
    counted
}

/// The first keys with siblings in key order, and whether there are more.
fn list_siblings(core: &Core, count: &Count) -> (Vec<(Key, u16)>, bool) {
    let limit = count.limit.min(core.config.list_max) as usize;
    let (mut first, mut bytes, mut more) = (BTreeMap::<Key, u16>::new(), 0, false);
    let keeps_expired = core.keeps_expired();
    for (slot, key, mut siblings) in core.entry_counts.siblings() {
        let wanted = count.bucket.as_ref().is_none_or(|bucket| key.bucket() == bucket);
        if !wanted || slot.shard(count.classes) != count.class {
            continue;
        }
        // Expired values that are not deleted yet are no siblings, because no read shows them.
        if keeps_expired {
            let entry = core.local_entry(slot, key);
            let expires = |dot| core.store.expires(Token::of(key), key, dot);
            let unexpired = entry
                .dots()
                .filter(|dot| expires(*dot).is_none_or(|at| at > core.now.wall_ms))
                .count();
            siblings = siblings.min(u16::try_from(unexpired).unwrap_or(u16::MAX));
        }
        if siblings < 2 {
            continue;
        }
        bytes += key.as_bytes().len();
        first.insert(key.clone(), siblings);
        while first.len() > limit || bytes > core.config.list_bytes_max {
            let Some((dropped, _)) = first.pop_last() else { break };
            bytes -= dropped.as_bytes().len();
            more = true;
        }
    }
    (first.into_iter().collect(), more)
}

impl Gathers {
    /// Completes the details of a key, now that its values were read.
    pub(in crate::shard) fn on_values_loaded(
        &mut self,
        core: &mut Core,
        pending: PendingInspection,
        values: Values,
    ) {
        let PendingInspection { viewer, clock, entry, hints } = pending;
        let preview = |dot: Dot, pointer: ValuePointer| match values.get(&dot) {
            Some(value) => ValuePreview::of(value),
            None => {
                let (meta, head) = (Meta::default(), bytes::Bytes::new());
                ValuePreview { meta, head, len: pointer.len.into() }
            }
        };
        let entry = entry.map(preview);
        let hints =
            hints.into_iter().map(|hint| (MemberNumber(hint.owed_to), hint.delta.map(&preview)));
        let inspected = Inspected { clock, entry, hints: hints.collect() };
        match viewer {
            Viewer::Own(id) => {
                let me = core.me();
                self.on_inspected(core, id, me, inspected);
            }
            Viewer::Member(from, head) => core.send(from, head, PeerMessage::Inspected(inspected)),
        }
    }
}
