//! Short reads: an available read is answered below its level if too few replicas are reachable.
//!
//! ```text
//! the level is not met, and no replica is left to wait for, or the patience has ended
//!   ├─ a replica that counts has answered ───────────▶ the joined answers
//!   ├─ the read is local, and other zones are left ──▶ the nearest of them is asked
//!   ├─ a replica that is catching up has a value ────▶ the joined answers
//!   └─ otherwise the read fails, once no answer can arrive any more
//! ```
//!
//! The patience is a third of the timeout. After half of it all remaining replicas are asked, so
//! that no answer is short because a reachable replica was asked too late.
//!
//! Invariant: a read says "not found" only if a replica that counts has answered. Not here: reads
//! for which no replica is reachable (`from_hints`).

use std::time::Duration;

use ringdove_protocol::causality::Seen;
use ringdove_protocol::ring::{MemberNumber, Slot, View};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{Options, Source};

use super::GetRequest;
use super::fan_out::{awaits_settling_replica, fetch_from_next};
use crate::shard::core::Core;
use crate::shard::quorum::zones::is_in_scope;

/// What an available read needs in order to go on below its level.
#[derive(Debug)]
pub(super) struct Patience {
    /// When all replicas are asked that have not been yet.
    ask_all_at: Duration,
    /// When the read stops waiting for its level.
    ends_at: Duration,
    /// For a local read, the replicas in other zones. They are asked only as a last resort.
    other_zones: Vec<MemberNumber>,
    has_asked_other_zones: bool,
    /// Whether the answer is short however many replicas have answered.
    fell_short: bool,
}

impl Patience {
    /// The patience of a read that begins at `from`, if the read is available.
    pub(super) fn of(
        view: &View,
        slot: Slot,
        options: Options,
        from: Duration,
        length: Duration,
    ) -> Option<Self> {
        let replicas = view.ring.replica_set(slot).iter().copied();
        options.available.then(|| Patience {
            ask_all_at: from + Self::before_asking_all(length),
            ends_at: from + length,
            other_zones: replicas.filter(|it| !is_in_scope(view, options, *it)).collect(),
            has_asked_other_zones: false,
            fell_short: false,
        })
    }

    /// How much of a patience passes before all replicas are asked.
    pub(super) fn before_asking_all(length: Duration) -> Duration {
        length / 2
    }
}

impl GetRequest {
    /// The time of the read's next timer: `wanted`, unless its patience or its deadline ends
    /// earlier.
    pub(super) fn wake_by(&self, core: &Core, wanted: Duration) -> Duration {
        let marks = self.patience.iter().flat_map(|it| [it.ask_all_at, it.ends_at]);
        marks.filter(|at| *at > core.now.elapsed).fold(wanted.min(self.deadline), Duration::min)
    }

    /// The patience for replicas that are first asked now: a share of the time that is left.
    pub(super) fn remaining_patience(&self, core: &Core) -> Duration {
        self.deadline.saturating_sub(core.now.elapsed) / core.config.hedge_divisor
    }

    /// Asks all remaining replicas, if half of the patience has passed.
    pub(super) fn ask_all_if_late(&mut self, core: &mut Core, id: u64) {
        let is_late = self.patience.as_ref().is_some_and(|it| it.ask_all_at <= core.now.elapsed);
        while is_late && !self.untried.is_empty() {
            fetch_from_next(core, id, self);
        }
    }

    /// Turns to the other zones if no replica of a local read's own zone can answer it. Returns
    /// whether it did.
    pub(super) fn ask_other_zones(&mut self, core: &mut Core, id: u64) -> bool {
        let may_ask = |it: &Patience| !it.other_zones.is_empty() && !it.has_asked_other_zones;
        let is_wanted = self.patience.as_ref().is_some_and(may_ask)
            && self.reply_to.is_some()
            && core.now.elapsed < self.deadline
            && self.short_source(core) == Some(Source::Recovering);
        let (now, length) = (core.now.elapsed, self.remaining_patience(core));
        let Some(patience) = self.patience.as_mut().filter(|_| is_wanted) else { return false };
        patience.has_asked_other_zones = true;
        patience.ask_all_at = now + Patience::before_asking_all(length);
        patience.ends_at = now + length;
        core.peers.sort_for_read(&mut patience.other_zones, now);
        self.untried.extend(&patience.other_zones);
        fetch_from_next(core, id, self);
        true
    }

    /// The source of a short answer, or `None` if the read is not available or still waits.
    pub(super) fn short_source(&self, core: &Core) -> Option<Source> {
        let patience = self.patience.as_ref()?;
        let is_replica =
            |it: &MemberNumber| self.replica_set.contains(it) || patience.other_zones.contains(it);
        let knows = self.answers.keys().any(|it| is_replica(it) && !self.recovering.contains(it));
        // One answer from another zone is enough, because more would not meet the level either.
        let mut awaited = self.pending.iter().chain(&self.untried).chain(&self.to_retry);
        let waits = awaited.any(|it| !knows || self.replica_set.contains(it))
            || awaits_settling_replica(core, self);
        let source = if knows { Source::Owners } else { Source::Recovering };
        (!waits || core.now.elapsed >= patience.ends_at).then_some(source)
    }

    /// Whether an available read would say "not found" although only replicas have answered that
    /// may not have copied the key yet.
    pub(super) fn cannot_know(&self, core: &Core, joined: &Seen<()>, source: Source) -> bool {
        self.options.available
            && source == Source::Recovering
            && joined.dots().all(|dot| self.hides(core, joined, dot))
            && holds(Rule::AbsenceIsKnown)
    }

    /// Makes the answer short, because the read cannot keep a promise of its level.
    pub(super) fn fall_short(&mut self) {
        if let Some(patience) = &mut self.patience {
            patience.fell_short = true;
        }
    }

    /// How many replicas the reply says have answered, and how many were needed.
    pub(super) fn reported_answers(&self) -> (u8, u8) {
        let fell_short = self.patience.as_ref().is_some_and(|it| it.fell_short);
        let answered = if self.options.available && !holds(Rule::ShortIsSaid) {
            self.counted().max(self.needed)
        } else if fell_short && holds(Rule::ShortStays) {
            self.counted().min(self.needed - 1)
        } else {
            self.counted()
        };
        [answered, self.needed].map(|count| u8::try_from(count).unwrap_or(u8::MAX)).into()
    }
}
