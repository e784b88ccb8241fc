//! Finds the deadlines that the store does not list, because its queue of them is bounded.

use std::time::Duration;

use ringdove_protocol::ring::Slot;

use super::{MAX_SLEEP, RESCAN_DELAY, STEP_PAUSE, has_turn};
use crate::shard::core::Core;
use crate::storage::Scan;

/// The most entries that one step scans for their deadlines.
const SCANNED_ENTRIES_MAX: u64 = 2_048;

/// Has the store list the deadlines of those slots in which it is this node's turn to remove
/// something. The store lists only a bounded number by itself.
#[derive(Debug, Default)]
pub(in crate::shard) struct DeadlineScan {
    /// The last slot that was looked at, with its time.
    last: Option<(u64, Slot)>,
    /// When the next step may come.
    next: Duration,
}

impl DeadlineScan {
    /// When the next step is due, if any slot has deadlines that are not listed.
    pub(in crate::shard) fn next_deadline(&self, core: &Core) -> Option<Duration> {
        let (at, _) = core.store.unlisted_deadlines(None).next()?;
        let wait = Duration::from_millis(at.saturating_sub(core.now.wall_ms)).min(MAX_SLEEP);
        core.store.has_room_for_deadlines().then(|| self.next.max(core.now.elapsed + wait))
    }

    /// Takes the next step if it is due.
    pub(in crate::shard) fn step(&mut self, core: &mut Core) {
        let now = core.now;
        if self.next_deadline(core).is_none_or(|due| due > now.elapsed) {
            return;
        }
        self.next = now.elapsed + STEP_PAUSE;
        let mut scanned = 0;
        while scanned < SCANNED_ENTRIES_MAX && core.store.has_room_for_deadlines() {
            let next = core.store.unlisted_deadlines(self.last).next();
            let Some((at, slot)) = next.filter(|(at, _)| *at <= now.wall_ms) else {
                self.last = None;
                self.next = now.elapsed + RESCAN_DELAY;
                return;
            };
            if has_turn(core, at, slot.first_token()) {
                if core.store.defers_scan(Scan::Deadlines, slot, None) {
                    return;
                }
                scanned += core.store.list_deadlines(slot, now.wall_ms);
            }
            scanned += 1;
            self.last = Some((at, slot));
        }
    }
}
