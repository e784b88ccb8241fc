//! The replica's side of an overwrite: reporting the live values that the write did not cover.
//!
//! A client that sends no context wants to replace the current values. Its coordinator knows only
//! its own replica, which may be behind. So each replica checks after it has applied the write. If
//! another value is still live, and its writer had not seen the overwrite, the replica reports that
//! value with its acknowledgement. `overwrite_round2` describes what the coordinator does then.
//!
//! Invariant: values are read from the disk only if the write has siblings. An acknowledgement that
//! reports nothing is an ordinary one.

use ringdove_protocol::causality::{Dot, DotSet};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Decline, PeerMessage};

use super::Puts;
use crate::shard::core::Core;
use crate::shard::core::unsynced::DeferredAnswer;
use crate::shard::in_flight::continuations::{AfterFsync, AfterRead, Coordinator, UncoveredCheck};
use crate::shard::in_flight::loads::Values;

/// Loads the siblings of the overwrite `dot`, which has been applied, to see what their writers had
/// seen.
pub(in crate::shard) fn check_uncovered(
    core: &mut Core,
    slot: Slot,
    key: Key,
    dot: Dot,
    to: Coordinator,
) {
    // The replica declines, because a plain acknowledgement would claim that nothing is uncovered.
    if let (Coordinator::Member(from, head), true) = (to, core.loads.len() >= core.config.loads_max)
    {
        return core.send(from, head, PeerMessage::Declined(Decline::Overloaded));
    }
    let mut others = core.local_entry(slot, &key).values().to_vec();
    others.retain(|(other, _)| *other != dot);
    // The context of a value is stored with its bytes, not in the index.
    core.load(others, AfterRead::Uncovered(UncoveredCheck { slot, key, dot, to }));
}

impl Puts {
    /// Acknowledges an overwrite whose siblings have been loaded, and reports those that are older
    /// than it or concurrent with it.
    pub(in crate::shard) fn report_uncovered(
        &mut self,
        core: &mut Core,
        check: UncoveredCheck,
        values: Values,
        whole: bool,
    ) {
        let UncoveredCheck { slot, key, dot, to } = check;
        if !whole {
            // An unreadable value cannot be reported properly, so this replica does not count.
            core.report_corrupt(slot, &key);
            return match to {
                Coordinator::Own(id) => self.on_local_failed(core, id),
                Coordinator::Member(from, head) => {
                    core.send(from, head, PeerMessage::Declined(Decline::Damaged));
                }
            };
        }
        let mut uncovered = uncovered(dot, &values);
        if !uncovered.is_empty() {
            note_first_write(core, &key, dot, &mut uncovered);
        }
        match to {
            Coordinator::Own(id) => self.on_local_uncovered(core, id, &uncovered),
            // All siblings were written after the overwrite, so there is nothing to report.
            Coordinator::Member(from, head) if uncovered.is_empty() => {
                core.when_synced(AfterFsync::Voted(from, head));
            }
            Coordinator::Member(from, head) => {
                let message = PeerMessage::StoredBeside(uncovered);
                core.answer_when_synced(DeferredAnswer::Vote(from, head, message));
            }
        }
    }
}

/// Prepares for the second write that `uncovered` will cause. If the first write has been deleted
/// here, its own dot is added to the report, so that its value is not written again.
pub(super) fn note_first_write(core: &mut Core, key: &Key, first: Dot, uncovered: &mut DotSet) {
    let token = Token::of(key);
    let entry = core.local_entry(token.slot(), key);
    // If only a value has replaced it, that may be the second write of a concurrent overwrite.
    let is_deleted = entry.value(first).is_none()
        && (entry.dots().all(|dot| uncovered.contains(dot))
            || core.store.deletes_unknown_to(token.slot(), uncovered).any(|(_, of)| of == *key));
    if !holds(Rule::TakenStaysTaken) {
        return;
    }
    if is_deleted {
        uncovered.insert(first);
    } else {
        core.first_writes.note(token, first, core.now.elapsed + core.config.timeout_max);
    }
}

/// Returns the dots of the siblings whose writers had not seen `write`, together with everything
/// that those writers had seen.
fn uncovered(write: Dot, others: &Values) -> DotSet {
    let mut uncovered = DotSet::EMPTY;
    if !holds(Rule::NameUncovered) {
        return uncovered;
    }
    for (dot, value) in others {
        // This value was written after the overwrite, which must not replace it.
        if value.meta.context.contains(write) && holds(Rule::SeenIsLater) {
            continue;
        }
        uncovered.insert(*dot);
        // Contexts must be causally closed. Otherwise a replica that missed this value would keep
        // the older ones that it had replaced.
        if holds(Rule::NameClosed) {
            uncovered.union(&value.meta.context);
        }
    }
    uncovered
}
