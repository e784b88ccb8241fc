//! A replica tells the coordinator of an overwrite which live values it did not cover.
//!
//! A client that sends no context wants to replace the current values, and its coordinator knows only its own copy,
//! which may be behind. So a replica checks, once it has joined the write: a value that is still live beside it, and
//! whose writer had not seen it, is *named* with the acknowledgement, by its dot and everything that its writer had
//! seen. `put::second` describes how the coordinator uses that.
//!
//! Invariant: values are read only when there are others beside the write; an answer that names nothing is an ordinary
//! one.

use super::Puts;
use crate::causality::{Dot, DotSet};
use crate::key::Key;
use crate::ring::Slot;
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::shard::core::continuations::{AfterFsync, AfterRead, Coordinator, UncoveredCheck};
use crate::shard::core::loads::Values;
use crate::shard::core::unsynced::DeferredAnswer;
use crate::storage::Disk;
use crate::wire::{Decline, PeerMessage};

/// An overwrite was joined, and other values are live beside it: checks what their writers had seen.
pub(in crate::shard) fn check_uncovered<D: Disk>(
    core: &mut Core<D>,
    slot: Slot,
    key: Key,
    dot: Dot,
    to: Coordinator,
) {
    if let (Coordinator::Member(from, head), true) = (to, core.loads.len() >= core.config.loads_max)
    {
        return core.send(from, head, PeerMessage::Declined(Decline::Overloaded));
    }
    let mut others = core.local_entry(slot, &key).values().to_vec();
    others.retain(|(other, _)| *other != dot);
    core.load(others, AfterRead::Uncovered(UncoveredCheck { slot, key, dot, to }));
}

impl Puts {
    /// The values are loaded: names those written before the overwrite, or concurrently.
    pub(in crate::shard) fn report_uncovered<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        beside: UncoveredCheck,
        values: Values,
        whole: bool,
    ) {
        let UncoveredCheck { slot, key, dot, to } = beside;
        if !whole {
            // An unreadable value cannot be named: this replica does not count.
            core.report_corrupt(slot, &key);
            return match to {
                Coordinator::Own(id) => self.on_local_failed(core, id),
                Coordinator::Member(from, head) => {
                    core.send(from, head, PeerMessage::Declined(Decline::Damaged));
                }
            };
        }
        let uncovered = uncovered(dot, &values);
        match to {
            Coordinator::Own(id) => self.on_local_uncovered(core, id, &uncovered),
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

/// The dots of values live beside a write whose writers had not seen it, and everything that those writers had seen.
fn uncovered(write: Dot, others: &Values) -> DotSet {
    let mut uncovered = DotSet::EMPTY;
    if !holds(Rule::NameUncovered) {
        return uncovered;
    }
    for (dot, value) in others {
        if value.meta.context.contains(write) && holds(Rule::SeenIsLater) {
            continue;
        }
        uncovered.insert(*dot);
        if holds(Rule::NameClosed) {
            uncovered.union(&value.meta.context);
        }
    }
    uncovered
}
