//! Reads that meet an expired value: they do not show it, and have it deleted before they answer.
//!
//! ```text
//! a value has expired ── a majority answered ──▶ delete at quorum ──▶ answer without it
//!        │ fewer did
//!        ▼
//! ask more replicas ── no majority in time ──▶ answer without it, and delete nothing
//! ```
//!
//! A minority may have missed a renewal, so only a majority can tell that a value has expired. It is judged by the time
//! before they were asked: a renewal that was acknowledged in time is then among their answers.
//!
//! Clocks differ, and renewals may be in flight. If a read only left the value out, another one could show it a moment
//! later. Once a majority has the delete, no read at quorum shows it.
//!
//! Invariant: a read at quorum that hides a value is answered only when a majority has its delete. A read at a lower level
//! waits at most as long as for a late replica. Not here: the delete (`expiry`).

use std::time::Duration;

use super::fan_out::fetch_from_next;
use super::{GetRequest, Gets, Purpose};
use crate::causality::{Dot, DotSet, Seen, Value};
use crate::rules::{Rule, holds};
use crate::shard::core::Core;
use crate::shard::core::continuations::{ExpiredValues, Ready};
use crate::shard::core::written::written_with;
use crate::storage::Disk;
use crate::wire::Level;

/// How far a read is with the expired values that it met.
#[derive(Debug, Default)]
pub(super) struct ExpiryState {
    /// The values that it had deleted. A renewal in a late answer does not bring them back.
    deleted: Vec<Dot>,
    delete: DeleteState,
}

/// The state of the last delete.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum DeleteState {
    /// There was none, or a majority has it.
    #[default]
    Done,
    InFlight,
    /// Too few replicas confirmed it.
    Failed,
}

/// What the expired values mean for a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExpiryVerdict {
    /// It may be answered without them.
    Answer,
    /// It waits for more replicas, or for the delete, until then at most.
    Wait(Duration),
    /// It cannot be answered at its level.
    Fail,
}

impl ExpiryState {
    /// Whether the read has this value deleted, and that has not failed.
    pub(super) fn has_deleted(&self, dot: Dot) -> bool {
        self.deleted.contains(&dot) && self.delete != DeleteState::Failed
    }

    /// The request has a new ID, so the end of a delete in flight will not reach it.
    pub(super) fn forget_delete(&mut self) {
        self.delete = DeleteState::Done;
    }
}

impl GetRequest {
    /// When a value expires unless it is renewed: as its bytes say, or else as the index does.
    pub(super) fn original_deadline<D: Disk>(&self, core: &Core<D>, dot: Dot) -> Option<u64> {
        match self.values.get(&dot) {
            Some(value) => value.meta.expires_at(),
            None => core.store.expires(self.token, dot),
        }
    }

    /// Whether the read hides a value.
    pub(super) fn hides<D: Disk>(&self, core: &Core<D>, joined: &Seen<()>, dot: Dot) -> bool {
        let now_ms = if holds(Rule::TimeFirst) { self.began_ms } else { core.now.wall_ms };
        let deadline = joined.renewals.deadline(dot, self.original_deadline(core, dot));
        deadline.is_some_and(|at| at <= now_ms) || self.expiry.deleted.contains(&dot)
    }

    /// The values whose bytes the read needs. One that shows no values needs few.
    pub(super) fn values_to_load<D: Disk>(&self, core: &Core<D>, joined: &Seen<()>) -> Vec<Dot> {
        if matches!(self.purpose, Purpose::Show) {
            return joined.dots().collect();
        }
        let hides_all = joined.dots().all(|dot| self.hides(core, joined, dot));
        let is_wanted = |dot: &Dot| match self.hides(core, joined, *dot) {
            // To delete some values and not others takes the contexts that they were written with.
            true => !hides_all,
            // The index of a log of the first release does not know that a value expires.
            false => !joined.renewals.renews(*dot) && self.original_deadline(core, *dot).is_none(),
        };
        joined.dots().filter(is_wanted).collect()
    }

    /// Takes the next step about expired values. The bytes of `loaded` are here.
    pub(super) fn handle_expired<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        joined: &Seen<()>,
        loaded: &[Dot],
    ) -> ExpiryVerdict {
        let is_new =
            |dot: &Dot| self.hides(core, joined, *dot) && !self.expiry.deleted.contains(dot);
        let hides_all = joined.dots().all(|dot| self.hides(core, joined, dot));
        let of_key = hides_all && !matches!(self.purpose, Purpose::Show);
        let expired: Vec<Dot> = match of_key {
            true => joined.dots().filter(is_new).collect(),
            false => loaded.iter().copied().filter(is_new).collect(),
        };
        if expired.is_empty() && self.expiry.delete == DeleteState::Done {
            return ExpiryVerdict::Answer;
        }
        let replicas =
            core.view.as_ref().map_or(0, |view| view.ring.replica_set(self.slot()).len());
        let majority = Level::Quorum.needed(replicas);
        let (until, otherwise) = match self.needed >= majority {
            true => (self.deadline, ExpiryVerdict::Fail),
            false => {
                ((self.began + self.hedge_delay_max).min(self.deadline), ExpiryVerdict::Answer)
            }
        };
        let wait = if core.now.elapsed < until { ExpiryVerdict::Wait(until) } else { otherwise };
        match self.expiry.delete {
            DeleteState::InFlight => return wait,
            DeleteState::Failed => return otherwise,
            DeleteState::Done => {}
        }
        if self.counted() < majority && holds(Rule::QuorumLook) {
            for _ in self.counted() + self.pending.len()..majority {
                fetch_from_next(core, id, self);
            }
            return if self.pending.is_empty() { otherwise } else { wait };
        }
        if matches!(self.purpose, Purpose::Show) && !holds(Rule::HiddenIsGone) {
            return ExpiryVerdict::Answer;
        }
        let context = if of_key || !holds(Rule::OthersStay) {
            // A client that reads these copies and deletes what it sees would send the same context.
            joined.context.clone()
        } else {
            self.written_with(&expired)
        };
        core.ready.push_back(Ready::Expired(ExpiredValues {
            read: id,
            key: self.key.clone(),
            context,
        }));
        self.expiry.deleted.extend(expired);
        self.expiry.delete = DeleteState::InFlight;
        wait
    }

    /// The context that covers these values and what they had replaced.
    fn written_with(&self, dots: &[Dot]) -> DotSet {
        let value = |dot: &Dot| Some((*dot, self.values.get(dot)?.clone()));
        written_with(&dots.iter().filter_map(value).collect::<Vec<(Dot, Value)>>())
    }
}

impl Gets {
    /// The delete of a read's expired values has ended.
    pub(in crate::shard) fn on_expired_deleted<D: Disk>(
        &mut self,
        core: &mut Core<D>,
        id: u64,
        is_stored: bool,
    ) {
        let Some(mut get) = self.waiting.take(id) else { return };
        let is_done = is_stored || !holds(Rule::DeleteFirst);
        get.expiry.delete = if is_done { DeleteState::Done } else { DeleteState::Failed };
        self.advance(core, id, get);
    }
}
