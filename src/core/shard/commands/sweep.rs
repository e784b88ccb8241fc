//! The background work that leaves nothing behind of counters and collections.
//!
//! - Keys that have expired are deleted after a survey (`shared_survey`). It asks all replicas if it
//!   can, because only then may the TTL record go too (`execution::expiry`).
//! - Void subtotals are deleted by their actor, or by any replica once that actor is folded.
//! - A node that has dropped a slot with subtotals of its own retires its actor ID, because it can
//!   no longer delete them.
//! - Residual contexts that the copy of a large collection has left are stripped, and discarded
//!   orders are freed.
//!
//! Invariant: each step does a bounded amount of work, and requests are served in between. The more keys
//! are given a TTL, the more a step may do (`expiry::credit`).

use std::collections::BTreeSet;
use std::time::Duration;

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::Subkey;
use ringdove_protocol::types::{EXPIRY_WRITER, REPAIR_WRITER};
use ringdove_protocol::wire::{Level, Options};

use super::Coordinator;
use crate::expiry::background::removal_time;
use crate::shard::core::Core;
use crate::shard::expiry::{Credit, has_turn};
use crate::shard::in_flight::typed::{ReplyForm, Survey, TypedRequest};
use crate::shard::replies::ReplyTo;
use crate::storage::{Due, Position, Scan};

/// The most keys that are being swept at a time. Each waits for an fsync, so this bounds the rate.
const SWEEPS_IN_FLIGHT_MAX: usize = 128;
/// The same with the sweeps that writes have earned.
const EARNED_IN_FLIGHT_MAX: usize = 2_048;
/// The pause between two steps, and between two passes over all keys and subtotals.
const STEP_PAUSE: Duration = Duration::from_millis(2);
const PASS_PAUSE: Duration = Duration::from_secs(1);
/// The longest wait for a deadline, because the node's wall clock may be set meanwhile.
const SLEEP_MAX: Duration = Duration::from_secs(60);
/// A key that a renewal keeps alive gives up its place among the deadlines for this long.
const POSTPONEMENT_MS: u64 = 60_000;

/// The least time for which sweeps ask only a majority after one has failed to ask all replicas.
const QUORUM_ONLY_MIN: Duration = Duration::from_millis(1500);

/// How far a pass has got.
#[derive(Debug)]
enum Cursor {
    Expired(Option<Due>),
    VoidSubtotals(Option<Position>),
}

/// The state of the background work.
#[derive(Debug, Default)]
pub(in crate::shard) struct Sweeper {
    /// `None` between two passes.
    cursor: Option<Cursor>,
    /// When the pass last turned to the expired keys.
    expiring_since: Duration,
    /// Where it goes on with them after the void subtotals, if it has left them unfinished.
    interrupted_at: Option<Due>,
    /// When the next step of a pass may come.
    next_pass_step: Duration,
    /// When the next residual contexts may be stripped, or the next members of an order freed.
    next_chore: Duration,
    in_flight: BTreeSet<Token>,
    /// From when on sweeps may ask all replicas again.
    asks_all_from: Duration,
    credit: Credit,
    /// How long ago the oldest key of the last step had expired, in milliseconds.
    backlog_ms: u64,
}

impl Sweeper {
    /// When the next step is due, if there is any work.
    pub(in crate::shard) fn next_deadline(&self, core: &Core) -> Option<Duration> {
        if core.store.poisoned().is_some() {
            return None;
        }
        let has_chores = core.orders.has_discarded() || core.entry_counts.has_unstripped();
        self.next_pass(core).into_iter().chain(has_chores.then_some(self.next_chore)).min()
    }

    /// How long ago the keys expired that are being swept, in milliseconds.
    pub(super) fn backlog_ms(&self, core: &Core) -> u64 {
        // After the last key there is no further step that would reset the figure.
        let first = core.store.due_collections(None).next();
        if first.is_some_and(|(at, _)| *at <= core.now.wall_ms) { self.backlog_ms } else { 0 }
    }

    /// How many sweeps beyond the paced ones writes have earned.
    fn earned(&self, core: &Core) -> usize {
        self.credit.available(core.store.collection_deadlines_added())
    }

    pub(super) fn sweeps_in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Whether another sweep may begin.
    fn has_room(&self, core: &Core) -> bool {
        let most = if self.earned(core) > 0 { EARNED_IN_FLIGHT_MAX } else { SWEEPS_IN_FLIGHT_MAX };
        self.in_flight.len() < most
    }

    /// How many keys or subtotals a step looks at.
    fn keys_per_step(&self, core: &Core) -> usize {
        core.config.members_per_step.max(self.earned(core))
    }

    fn next_pass(&self, core: &Core) -> Option<Duration> {
        // The end of a sweep makes room for the next.
        if !self.has_room(core) {
            return None;
        }
        if self.cursor.is_some() || core.store.void_subtotals(None).next().is_some() {
            return Some(self.next_pass_step);
        }
        let wait = Duration::from_millis(
            core.store.due_collections(None).next()?.0.saturating_sub(core.now.wall_ms),
        );
        Some(self.next_pass_step.max(core.now.elapsed + wait.min(SLEEP_MAX)))
    }

    /// Where the next step begins. Other replicas leave void subtotals as they delete expired keys,
    /// and those take memory. So they must not wait for the end of a mass expiry.
    fn take_cursor(&mut self, now: Duration) -> Cursor {
        match self.cursor.take() {
            Some(Cursor::Expired(Some(after))) if now >= self.expiring_since + PASS_PAUSE => {
                self.interrupted_at = Some(after);
                Cursor::VoidSubtotals(None)
            }
            Some(cursor) => cursor,
            None => {
                self.expiring_since = now;
                Cursor::Expired(None)
            }
        }
    }

    fn resume_expired(&mut self, now: Duration) -> Option<Cursor> {
        self.expiring_since = now;
        self.interrupted_at.take().map(|after| Cursor::Expired(Some(after)))
    }

    /// Notes that a replica is slow or catching up. It must not hold up the removal of members.
    pub(super) fn on_survey_of_all_failed(&mut self, now: Duration, waited: Duration) {
        self.asks_all_from = self.asks_all_from.max(now + QUORUM_ONLY_MIN.max(waited));
    }

    /// Notes that the sweep of a key has ended, whatever its outcome.
    pub(super) fn on_finished(&mut self, token: Token) {
        self.in_flight.remove(&token);
    }
}

impl Coordinator<'_> {
    /// Takes the next step of the background work, if one is due.
    pub(in crate::shard) fn sweep(&mut self) {
        let (now, most) = (self.core.now.elapsed, self.core.config.members_per_step);
        if self.state.sweeper.next_deadline(self.core).is_none_or(|due| due > now) {
            return;
        }
        if self.state.sweeper.next_chore <= now {
            self.state.sweeper.next_chore = now + STEP_PAUSE;
            self.core.orders.free(4 * most);
            self.core.strip_waiting(most);
        }
        if self.state.sweeper.next_pass(self.core).is_some_and(|due| due <= now) {
            let cursor = match self.state.sweeper.take_cursor(now) {
                Cursor::Expired(after) => Some(self.sweep_expired(after)),
                Cursor::VoidSubtotals(after) => self
                    .sweep_void_subtotals(after)
                    .or_else(|| self.state.sweeper.resume_expired(now)),
            };
            self.state.sweeper.next_pass_step =
                now + if cursor.is_some() { STEP_PAUSE } else { PASS_PAUSE };
            self.state.sweeper.cursor = cursor;
            self.confirm_sweeps();
        }
    }

    fn sweep_expired(&mut self, mut after: Option<Due>) -> Cursor {
        let most = self.state.sweeper.keys_per_step(self.core);
        let store = &self.core.store;
        let due = store
            .due_collections(after.as_ref())
            .take(most)
            .take_while(|it| it.0 <= self.core.now.wall_ms);
        let own = due.filter(|(at, (token, _))| has_turn(self.core, *at, *token));
        let keys = Vec::from_iter(own.map(|(_, (_, key))| key.clone()));
        if self.core.store.defers_keys(Scan::Sweeps, keys.iter()) {
            return Cursor::Expired(after);
        }
        self.state.sweeper.backlog_ms = 0;
        for _ in 0..most {
            let next = self.core.store.due_collections(after.as_ref()).next();
            let Some(due) = next.filter(|(at, _)| *at <= self.core.now.wall_ms).cloned() else {
                return Cursor::VoidSubtotals(None);
            };
            let (at, (token, key)) = after.insert(due).clone();
            // A majority has nothing to do about a key that is only a TTL record.
            let has_work = || {
                self.level_of_sweep(token) == Level::All
                    || self.core.is_short_of_room()
                    || self.core.store.collection(token, &key).is_some_and(|it| it.is_live())
            };
            if !has_turn(self.core, at, token)
                || at > removal_time(self.core.now.wall_ms, &key)
                || !has_work()
            {
                continue;
            }
            let now_ms = self.core.now.wall_ms;
            if self.core.is_kept_by_renewal(token, &key, now_ms) {
                self.core.store.postpone(&(at, (token, key)), now_ms + POSTPONEMENT_MS);
                continue;
            }
            // A key that has only a TTL record is due from the time 0 on.
            let late_ms = if at > 0 { now_ms - at } else { 0 };
            self.state.sweeper.backlog_ms = self.state.sweeper.backlog_ms.max(late_ms);
            if !self.begin_sweep(token, key, Vec::new()) {
                break;
            }
        }
        Cursor::Expired(after)
    }

    fn level_of_sweep(&self, token: Token) -> Level {
        let may_ask_all = self.state.sweeper.asks_all_from <= self.core.now.elapsed;
        if may_ask_all && self.reaches_all(token.slot()) { Level::All } else { Level::Quorum }
    }

    fn sweep_void_subtotals(&mut self, after: Option<Position>) -> Option<Cursor> {
        let most = self.state.sweeper.keys_per_step(self.core);
        let subtotals = self.core.store.void_subtotals(after.as_ref()).take(most);
        let subtotals = Vec::from_iter(subtotals.cloned());
        let keys =
            subtotals.iter().flat_map(|(token, key)| [key.clone(), Subkey::marks_of(token.slot())]);
        if self.core.store.defers_keys(Scan::Sweeps, Vec::from_iter(keys).iter()) {
            return Some(Cursor::VoidSubtotals(after));
        }
        let mut last = None;
        for of_key in subtotals.chunk_by(|a, b| a.0 == b.0 && a.1.parts() == b.1.parts()) {
            let (token, first) = &of_key[0];
            let clock = self.core.store.clock(token.slot());
            let has_ended = |key: &&Key| {
                let actor = Subkey::of(key)
                    .and_then(|it| it.subtotal)
                    .expect("the subkey of a subtotal")
                    .actor;
                self.core.can_end_subtotals_of(actor, token.slot())
                    || clock.covers_all_of(actor)
                    || !holds(Rule::FloorStays)
            };
            let ended =
                Vec::from_iter(of_key.iter().map(|(_, key)| key).filter(has_ended).cloned());
            let is_replica =
                self.core.view.as_ref().is_some_and(|view| view.is_replica(token.slot()));
            // The rest of a large key waits for its previous batch, and not for the next pass.
            if is_replica && !ended.is_empty() && self.state.sweeper.in_flight.contains(token) {
                return Some(Cursor::VoidSubtotals(last.or(after)));
            }
            last = of_key.last().cloned();
            if is_replica && !ended.is_empty() && !self.begin_sweep(*token, first.parent(), ended) {
                break;
            }
        }
        last.map(|last| Cursor::VoidSubtotals(Some(last)))
    }

    /// Deletes a key's void `subtotals`, or else what has expired. Returns whether there is room
    /// for another sweep.
    fn begin_sweep(&mut self, token: Token, key: Key, subtotals: Vec<Key>) -> bool {
        if self.state.sweeper.in_flight.insert(token) {
            self.state.sweeper.credit.spend(self.core.store.collection_deadlines_added(), 1);
            // A void subtotal stays void whatever other replicas have, so they need not be asked.
            let survey = (!subtotals.is_empty())
                .then(|| Survey { began_ms: self.core.now.wall_ms, ..Survey::default() });
            let deadline = self.core.now.elapsed + self.core.config.timeout_default;
            let level = self.level_of_sweep(token);
            let writer = if subtotals.is_empty() { EXPIRY_WRITER } else { REPAIR_WRITER };
            let to = (ReplyTo::Sweeper, ReplyForm::Sweep(subtotals));
            let mut request =
                TypedRequest::reading(to, key, Vec::new(), (level, Options::NONE), deadline);
            // By the name, a revert tells these deletes from those of clients.
            if self.core.retention(request.key.as_bytes()).is_some() {
                writer.clone_into(&mut request.commands.writer);
            }
            match survey {
                Some(_) => self.begin_typed(request, survey),
                None => self.gather_sweep(request),
            }
        }
        self.state.sweeper.has_room(self.core)
    }
}
