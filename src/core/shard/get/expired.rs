//! Reads that meet an expired value. They hide the value, and have it deleted before they answer.
//!
//! ```text
//! a value has expired ── a majority answered ──▶ delete at quorum ──▶ answer without it
//!        │ fewer did
//!        ▼
//! ask more replicas ── no majority in time ──▶ answer without it, and delete nothing
//! ```
//!
//! Invariant: a quorum read that hides a value gets a full answer only when a majority has the
//! delete. An available read, or one at a lower level, waits at most for the longest hedge delay,
//! and then answers without the value. Not here: the rules (`crate::expiry`), and the delete itself
//! (`shard::expiry`).

use std::time::Duration;

use ringdove_protocol::causality::{Dot, DotSet, Seen, Value};
use ringdove_protocol::rules::{Rule, holds};

use super::fan_out::fetch_from_next;
use super::{GetRequest, Gets, Purpose};
use crate::expiry::reads::{Duty, Read};
use crate::shard::core::Core;
use crate::shard::in_flight::continuations::{ExpiredValues, Ready};
use crate::shard::local_replica::written::written_with;

/// A read's progress in deleting the expired values that it has met.
#[derive(Debug, Default)]
pub(super) struct ExpiryState {
    /// The values for which the read has started a delete. They stay hidden even if a late answer
    /// brings a renewal.
    deleted: Vec<Dot>,
    delete: DeleteState,
}

/// The state of a read's latest delete of expired values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum DeleteState {
    /// No delete was needed, or a majority has it.
    #[default]
    Done,
    InFlight,
    /// Too few replicas acknowledged the delete.
    Failed,
}

/// What the expired values mean for a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExpiryVerdict {
    /// The read can be answered, without the expired values.
    Answer,
    /// The same, but a later read may show the values again, so the answer is short.
    AnswerShort,
    /// The read must wait for more replicas or for the delete, at most until this time.
    Wait(Duration),
    /// The read cannot be answered at its level.
    Fail,
}

impl ExpiryState {
    /// Whether the read has started a delete of this value that has not failed.
    pub(super) fn has_deleted(&self, dot: Dot) -> bool {
        self.deleted.contains(&dot) && self.delete != DeleteState::Failed
    }

    /// Stops waiting for a delete in flight. Its result cannot reach a read whose request ID has
    /// changed.
    pub(super) fn forget_delete(&mut self) {
        self.delete = DeleteState::Done;
    }
}

impl GetRequest {
    /// When a value expires if it is not renewed. The loaded value is consulted first, then the
    /// local index.
    pub(super) fn original_deadline(&self, core: &Core, dot: Dot) -> Option<u64> {
        match self.values.get(&dot) {
            Some(value) => value.meta.expires_at(),
            None => core.store.expires(self.token, &self.key, dot),
        }
    }

    /// Whether the read hides a value as expired.
    pub(super) fn hides(&self, core: &Core, joined: &Seen<()>, dot: Dot) -> bool {
        // The current time would be wrong: a renewal acknowledged after the replicas answered could
        // have kept the value alive.
        let now_ms = if holds(Rule::TimeFirst) { self.began_ms } else { core.now.wall_ms };
        let deadline = joined.renewals.deadline(dot, self.original_deadline(core, dot));
        deadline.is_some_and(|at| at <= now_ms) || self.expiry.deleted.contains(&dot)
    }

    /// Returns the values whose bytes the read needs. A read that shows no values to a client needs
    /// few of them.
    pub(super) fn values_to_load(&self, core: &Core, joined: &Seen<()>) -> Vec<Dot> {
        if matches!(self.purpose, Purpose::Show | Purpose::ShowPlain) {
            // Not all may fit into the reply. Beginning after those that the floor covers lets a
            // client page through them, with the context of each reply as the next floor.
            let mut dots = Vec::from_iter(joined.dots());
            let seen = dots.iter().rposition(|dot| self.floor.contains(*dot));
            dots.rotate_left(seen.map_or(0, |last| last + 1));
            return dots;
        }
        let hides_all = joined.dots().all(|dot| self.hides(core, joined, dot));
        let is_wanted = |dot: &Dot| match self.hides(core, joined, *dot) {
            // Deleting only some of the values needs the contexts that they were written with,
            // which are stored with their bytes.
            true => !hides_all,
            // A log of format 1 has no TTLs in its index, so only the value itself can
            // tell whether it expires.
            false => !joined.renewals.renews(*dot) && self.original_deadline(core, *dot).is_none(),
        };
        joined.dots().filter(is_wanted).collect()
    }

    /// Decides whether the read can be answered, and starts a delete of its expired values if it
    /// may. `loaded` names the values whose bytes are available.
    pub(super) fn handle_expired(
        &mut self,
        core: &mut Core,
        id: u64,
        joined: &Seen<()>,
        loaded: &[Dot],
    ) -> ExpiryVerdict {
        let is_new =
            |dot: &Dot| self.hides(core, joined, *dot) && !self.expiry.deleted.contains(dot);
        let hides_all = joined.dots().all(|dot| self.hides(core, joined, dot));
        // If all values have expired and no client is shown any, the whole key is deleted. That
        // needs no bytes, so `values_to_load` asked for none.
        let of_key = hides_all && !matches!(self.purpose, Purpose::Show | Purpose::ShowPlain);
        let expired: Vec<Dot> = match of_key {
            true => joined.dots().filter(is_new).collect(),
            false => loaded.iter().copied().filter(is_new).collect(),
        };
        if expired.is_empty() && self.expiry.delete == DeleteState::Done {
            return ExpiryVerdict::Answer;
        }
        let replicas =
            core.view.as_ref().map_or(0, |view| view.ring.replica_set(self.slot()).len());
        let read = Read {
            replicas,
            counting: self.replica_set.len(),
            needed: self.needed,
            options: self.options,
        };
        let soon = (self.began + self.hedge_delay_max).min(self.deadline);
        let (until, otherwise) = match read.duty() {
            Duty::Hide => return ExpiryVerdict::Answer,
            Duty::Try => (soon, ExpiryVerdict::Answer),
            Duty::TryOrAnswerShort => (soon, ExpiryVerdict::AnswerShort),
            Duty::Delete => (self.deadline, ExpiryVerdict::Fail),
        };
        let wait = if core.now.elapsed < until { ExpiryVerdict::Wait(until) } else { otherwise };
        match self.expiry.delete {
            DeleteState::InFlight => return wait,
            DeleteState::Failed => return otherwise,
            DeleteState::Done => {}
        }
        let missing = read.missing_answers(self.counted());
        if missing > 0 {
            for _ in self.pending.len()..missing {
                fetch_from_next(core, id, self);
            }
            // With nothing pending, no replica is left that could complete the majority.
            return if self.pending.is_empty() { otherwise } else { wait };
        }
        if matches!(self.purpose, Purpose::Show | Purpose::ShowPlain) && !holds(Rule::HiddenIsGone)
        {
            return ExpiryVerdict::Answer;
        }
        let context = if of_key || !holds(Rule::OthersStay) {
            // A client that read these replicas and deleted what it saw would send the same
            // context.
            joined.context.clone()
        } else {
            // The delete must not cover the siblings that are still live.
            self.written_with(&expired)
        };
        core.ready.push_back(Ready::Expired(ExpiredValues {
            read: id,
            key: self.key.clone(),
            context,
            is_local: self.options.local,
        }));
        self.expiry.deleted.extend(expired);
        self.expiry.delete = DeleteState::InFlight;
        wait
    }

    /// Returns the context that covers these values and what they had replaced.
    fn written_with(&self, dots: &[Dot]) -> DotSet {
        let value = |dot: &Dot| Some((*dot, self.values.get(dot)?.clone()));
        written_with(&dots.iter().filter_map(value).collect::<Vec<(Dot, Value)>>())
    }
}

impl Gets {
    /// Continues a read whose delete of expired values has ended. `is_stored` says whether a
    /// majority has the delete.
    pub(in crate::shard) fn on_expired_deleted(
        &mut self,
        core: &mut Core,
        id: u64,
        is_stored: bool,
    ) {
        let Some(mut get) = self.waiting.take(id) else { return };
        let is_done = is_stored || !holds(Rule::DeleteFirst);
        get.expiry.delete = if is_done { DeleteState::Done } else { DeleteState::Failed };
        self.advance(core, id, get);
    }
}
