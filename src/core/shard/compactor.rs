//! When segments of the log are emptied, and when they can go.
//!
//! Invariant: a segment stays while a request or a read of the disk may need a value from it. Not here: what is moved
//! (`storage::compact`), and the thread that removes files (`server`).

use std::time::Duration;

use rand::RngExt;

use super::core::Core;
use crate::rules::{Rule, holds};
use crate::storage::{CompactionProgress, Counters, Disk, HintId, VictimSegments};

/// The pause between two steps, so that requests come in between.
const STEP_PAUSE: Duration = Duration::from_millis(2);
/// The least time between the beginnings of two passes, unless there is much to free: each looks at all keys. It is up
/// to half as long again, by chance, because replicas have the same dead data and should not all be slow together.
const MIN_PASS_INTERVAL: Duration = Duration::from_secs(4);
/// How soon to look again whether a segment is still read from.
const RELEASE_RETRY_DELAY: Duration = Duration::from_millis(20);
/// The pause when there is no room to move anything.
const NO_SPACE_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The pause after a value that cannot be read. It may be repaired meanwhile.
const READ_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The state of the compaction.
#[derive(Debug, Default)]
pub(super) struct Compactor {
    /// When the next step may come.
    next: Duration,
    /// When the next pass may begin.
    next_pass: Duration,
}

impl Compactor {
    /// When the next step is due, if there is one.
    pub(super) fn next_deadline<D: Disk>(&self, core: &Core<D>) -> Option<Duration> {
        let next = if core.store.may_wait() { self.next.max(self.next_pass) } else { self.next };
        (core.store.compacts() || core.store.emptied().is_some()).then_some(next)
    }

    /// Takes the next step if it is due. `needed` says whether a request may still need a value from the given
    /// segments. Returns a hint that has rotted, and must go before the next step.
    pub(super) fn step<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        needed: impl Fn(&VictimSegments) -> bool,
    ) -> Option<HintId> {
        let (now, mut corrupt) = (core.now.elapsed, None);
        if self.next_deadline(core).is_none_or(|due| due > now) {
            return None;
        }
        let Core { store, config, counters, retired_counters: retired, rng, .. } = core;
        if store.begins_pass() {
            self.next_pass = now + MIN_PASS_INTERVAL.mul_f64(rng.random_range(1.0..1.5));
        }
        let reached = || retired.as_ref().unwrap_or(counters).reached().collect();
        let wait = match store
            .compact(|| Counters { actor_nonce: config.actor_nonce, reached: reached() })
        {
            Ok(CompactionProgress::More) => STEP_PAUSE,
            Ok(CompactionProgress::NoRoom) => NO_SPACE_RETRY_DELAY,
            Ok(CompactionProgress::Emptied) => RELEASE_RETRY_DELAY,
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
                core.report_corrupt(value.slot, &value.key);
                READ_RETRY_DELAY
            }
        };
        let free = |going| core.loads.len() == 0 && !needed(going) || !holds(Rule::ReadsFirst);
        if core.store.emptied().is_some_and(free) {
            core.store.release();
        }
        self.next = now + wait;
        corrupt
    }
}
