//! Schedules the steps of log compaction, and the release of the emptied segments.
//!
//! Invariant: a segment stays while a request or a disk read may need a value from it. Not here:
//! which records are moved (`storage`), and the thread that removes the files (`server`).

use std::time::Duration;

use rand::RngExt;
use ringdove_protocol::rules::{Rule, holds};

use crate::shard::core::Core;
use crate::storage::{CompactionProgress, HintId, VictimSegments};

/// The pause between two steps, in which requests are served.
const STEP_PAUSE: Duration = Duration::from_millis(2);
/// The least time between the starts of two passes, unless there is much to free. Each pass saves
/// all clocks.
const MIN_PASS_INTERVAL: Duration = Duration::from_secs(4);
/// How soon to check again whether an emptied segment is still being read.
const RELEASE_RETRY_DELAY: Duration = Duration::from_millis(20);
/// The pause when the disk has no room to move anything.
const NO_SPACE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The pause after a value that cannot be read. It may be repaired meanwhile.
const READ_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The schedule of the compaction.
#[derive(Debug, Default)]
pub(in crate::shard) struct Compactor {
    /// When the next step may come.
    next: Duration,
    /// When the next pass may begin.
    next_pass: Duration,
}

impl Compactor {
    /// When the next step is due, if there is one.
    pub(in crate::shard) fn next_deadline(&self, core: &Core) -> Option<Duration> {
        let next = if core.store.may_wait() { self.next.max(self.next_pass) } else { self.next };
        (core.store.compacts() || core.store.emptied().is_some()).then_some(next)
    }

    /// Takes the next step if it is due. `needed` says whether a request may still need a value
    /// from the given segments. Returns a corrupt hint, which must be discarded before the next
    /// step.
    pub(in crate::shard) fn step(
        &mut self,
        core: &mut Core,
        needed: impl Fn(&VictimSegments) -> bool,
    ) -> Option<HintId> {
        let (now, mut corrupt) = (core.now.elapsed, None);
        if self.next_deadline(core).is_none_or(|due| due > now) {
            return None;
        }
        if core.store.begins_pass() {
            // Replicas have the same dead data. Jitter keeps them from all slowing down together.
            self.next_pass = now + MIN_PASS_INTERVAL.mul_f64(core.rng.random_range(1.0..1.5));
        }
        let wait = match core.with_counters(|store, counters| store.compact(counters)) {
            Ok(CompactionProgress::More) => STEP_PAUSE,
            Ok(CompactionProgress::NoRoom) => NO_SPACE_RETRY_DELAY,
            Ok(CompactionProgress::Emptied) => RELEASE_RETRY_DELAY,
            // A hint has no other copy to repair it from, and it would block the compaction.
            Err(value) if value.corrupt_hint.is_some() => {
                log::error!(
                    "shard {}: a write of key {} that was kept for another node is damaged on this disk; it is dropped",
                    core.config.shard,
                    value.key
                );
                corrupt = value.corrupt_hint;
                STEP_PAUSE
            }
            Err(value) => {
                log::error!(
                    "shard {}: a value of key {} cannot be read: {}; it will be tried again in a minute, and repaired if another replica has it",
                    core.config.shard,
                    value.key,
                    value.why
                );
                // Scrubbing fetches the value from another replica before the next attempt.
                core.report_corrupt(value.slot, &value.key);
                READ_RETRY_DELAY
            }
        };
        // Requests and disk reads in flight may still point into the emptied segments.
        let free = |victims| {
            !core.loads.need_segments(victims) && !needed(victims) || !holds(Rule::ReadsFirst)
        };
        if core.store.emptied().is_some_and(free) {
            core.store.release();
        }
        self.next = now + wait;
        corrupt
    }
}
