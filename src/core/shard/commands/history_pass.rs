//! The background pass that finds the keys whose history must be pruned or repaired.
//!
//! It scans the index in short steps, and reads no value. The first live replica of a key that needs
//! it then runs a [`HistoryCommand::Sweep`]. The pass also does this shard's part in the
//! [`Preparation`] of a new history, and reports it.
//!
//! The pass is paced, but each version that is written lets it do more (`expiry::credit`). So pruning
//! keeps up with any load. Missing versions wait while a replica has no room above its headroom
//! (`local_replica::headroom`), and pruning goes on meanwhile.
//!
//! Invariant: the backfill is reported only after a whole pass in which every value had a version.
//! Not here: what a sweep changes (`execution::history`).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::causality::Entry;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::steps::{Report, Stage};
use ringdove_protocol::ring::{
    BucketPattern, CLOCK_SKEW_MAX_MS, Epoch, Policies, Preparation, PreparationStep, Retention,
    Slot, Token,
};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::types::{Part, Subject, Subkey, VersionName};
use ringdove_protocol::wire::{Command, HistoryCommand, Level, Options};

use super::Coordinator;
use crate::shard::core::Core;
use crate::shard::event::Effect;
use crate::shard::expiry::{Credit, has_turn};
use crate::shard::in_flight::typed::{ReplyForm, TypedRequest};
use crate::shard::replies::ReplyTo;
use crate::storage::{Position, Scan, ValuePointer};

/// The most entries that one step looks at.
const ENTRIES_PER_STEP: usize = 512;
/// The most keys that are being swept at a time.
const SWEEPS_IN_FLIGHT_MAX: usize = 128;
/// The same with the sweeps that writes have earned.
const EARNED_IN_FLIGHT_MAX: usize = 2_048;
/// The most entries that one step looks at if writes have earned that.
const EARNED_ENTRIES_MAX: usize = 4_096;
/// How many entries cost as much credit as one sweep.
const ENTRIES_PER_CREDIT: usize = 256;
/// The pause between two steps, and the shorter one while a policy is being applied.
const STEP_PAUSE: Duration = Duration::from_millis(10);
const URGENT_STEP_PAUSE: Duration = Duration::from_millis(2);
/// The pause before the next pass, or the next look at the hints, during a preparation.
const PREPARATION_PAUSE: Duration = Duration::from_millis(200);
/// The pause between two passes is the shortest period divided by this, within these bounds.
const PASSES_PER_PERIOD: u64 = 16;
const PASS_PAUSE_MIN: Duration = Duration::from_secs(1);
const PASS_PAUSE_MAX: Duration = Duration::from_secs(6 * 3600);

/// What the history of a key needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    /// A version or a marker is missing.
    Repair,
    /// Versions may have outlived their period, by this many milliseconds.
    Pruning(u64),
}

/// The state of the pass.
#[derive(Debug, Default)]
pub(super) struct HistoryPass {
    /// The policies under which the current or the last pass began.
    retentions: Vec<(BucketPattern, Retention)>,
    preparation: Option<Preparation>,
    /// The slot, and the last entry that was looked at there; `None` between two passes.
    cursor: Option<(Slot, Option<Position>)>,
    next_step: Duration,
    /// Whether this pass is the first under its policies.
    is_first: bool,
    /// Whether this pass has met anything that holds back the report of the backfill.
    needs_repair: bool,
    /// Whether this pass has left anything that it should have pruned.
    has_left_work: bool,
    /// Whether this pass has left out a repair for lack of room on a disk.
    lacks_room: bool,
    /// The step of a preparation that was reported last.
    reported: Option<Epoch>,
    /// The keys that are being swept, each with whether this is its first sweep in the pass.
    in_flight: BTreeMap<Token, (Key, bool)>,
    /// The keys whose first sweep has changed something. Their markers can go only in a second one.
    repeated: Vec<(Token, Key)>,
    credit: Credit,
    /// How far pruning has fallen behind, by the last versions that this pass has found, in milliseconds.
    backlog_ms: u64,
}

impl HistoryPass {
    fn is_current(&self, policies: &Policies) -> bool {
        self.retentions == policies.retentions() && self.preparation == policies.preparation()
    }

    /// How many sweeps beyond the paced ones writes have earned.
    fn earned(&self, core: &Core) -> usize {
        self.credit.available(core.versions_added)
    }

    pub(super) fn sweeps_in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Whether another sweep may begin.
    fn has_room(&self, core: &Core) -> bool {
        let most = if self.earned(core) > 0 { EARNED_IN_FLIGHT_MAX } else { SWEEPS_IN_FLIGHT_MAX };
        self.in_flight.len() < most
    }

    /// How far pruning has fallen behind, in milliseconds.
    pub(super) fn backlog_ms(&self, core: &Core) -> u64 {
        // After the last version there is no further step that would end the pass.
        let is_passing = self.cursor.is_some() && core.store.version_bytes() > 0;
        if is_passing || !self.in_flight.is_empty() { self.backlog_ms } else { 0 }
    }

    /// When the next step is due, if there is any work.
    pub(super) fn next_deadline(&self, core: &Core) -> Option<Duration> {
        let policies = &core.view.as_ref()?.ring.policies;
        // The end of a sweep makes room for the next.
        let has_room = self.has_room(core) && core.store.poisoned().is_none();
        if !has_room || !policies.has_history() && core.store.version_bytes() == 0 {
            return None;
        }
        let is_due = !self.is_current(policies) || !self.repeated.is_empty();
        Some(if is_due { core.now.elapsed } else { self.next_step })
    }

    /// Notes that the sweep of a key has ended, whatever its outcome.
    pub(super) fn on_finished(&mut self, token: Token, has_written: bool) {
        if let Some((key, true)) = self.in_flight.remove(&token).filter(|_| has_written) {
            self.repeated.push((token, key));
        }
    }

    /// The step of the preparation that this shard has yet to report.
    fn open_step(&self) -> Option<Preparation> {
        self.preparation.filter(|it| self.reported != Some(it.epoch))
    }

    fn pause_between_passes(&self) -> Duration {
        if self.open_step().is_some() {
            return PREPARATION_PAUSE;
        }
        let periods = self.retentions.iter().map(|(_, it)| it.period_ms).filter(|ms| *ms > 0);
        let pause = Duration::from_millis(periods.min().unwrap_or(0) / PASSES_PER_PERIOD);
        // A change of the policy may be meant to free space, so it must not wait for hours.
        let most = if self.is_first && self.has_left_work || self.lacks_room {
            60 * PASS_PAUSE_MIN
        } else {
            PASS_PAUSE_MAX
        };
        pause.clamp(PASS_PAUSE_MIN, most)
    }
}

impl Coordinator<'_> {
    /// Takes the next step of the pass, if one is due.
    pub(in crate::shard) fn sweep_history(&mut self) {
        let now = self.core.now.elapsed;
        if self.state.history.next_deadline(self.core).is_some_and(|due| due <= now) {
            self.step_history_pass(now);
            self.confirm_sweeps();
        }
    }

    fn step_history_pass(&mut self, now: Duration) {
        for (token, key) in std::mem::take(&mut self.state.history.repeated) {
            self.begin_history_sweep((token, key), false);
        }
        let policies = &self.core.view.as_ref().expect("it has a deadline").ring.policies;
        let pass = &mut self.state.history;
        if !pass.is_current(policies) {
            pass.retentions = policies.retentions().to_vec();
            pass.preparation = policies.preparation();
            pass.cursor = None;
            pass.is_first = true;
        } else if pass.next_step > now {
            return;
        }
        if let Some(preparation) =
            pass.open_step().filter(|it| it.step == PreparationStep::Announce)
        {
            let keeps_history = |key: &Key| {
                !key.is_history() && self.core.retention(key.owner().as_bytes()).is_some()
            };
            let hints = self.core.store.packed_hints().values();
            let mut keys = hints.map(|hint| Key::unchecked(Bytes::copy_from_slice(hint.key())));
            if !keys.any(|key| keeps_history(&key)) {
                self.report_step(preparation);
            }
        }
        let pass = &mut self.state.history;
        let cursor = pass.cursor.take().unwrap_or_else(|| {
            pass.needs_repair = false;
            pass.has_left_work = false;
            pass.lacks_room = false;
            pass.backlog_ms = 0;
            (Slot::FIRST, None)
        });
        let cursor = self.scan_histories(cursor);
        let pass = &mut self.state.history;
        let backfill = pass.open_step().filter(|it| it.step == PreparationStep::Backfill);
        // A replica that is catching up may yet get values without versions.
        pass.needs_repair |=
            self.core.is_recovering() || !self.core.transitions.incoming.is_empty();
        if let Some(preparation) = backfill.filter(|_| cursor.is_none() && !pass.needs_repair) {
            self.report_step(preparation);
        }
        let pass = &mut self.state.history;
        pass.next_step = now
            + match cursor {
                // The wait may be long, and hurrying would only use CPU time.
                Some(_) if pass.lacks_room && pass.earned(self.core) == 0 => STEP_PAUSE,
                Some(_) if pass.is_first || pass.open_step().is_some() => URGENT_STEP_PAUSE,
                Some(_) if pass.earned(self.core) > 0 => URGENT_STEP_PAUSE,
                Some(_) => STEP_PAUSE,
                None => pass.pause_between_passes(),
            };
        pass.is_first &= cursor.is_some() || pass.has_left_work;
        pass.cursor = cursor;
    }

    fn report_step(&mut self, preparation: Preparation) {
        self.state.history.reported = Some(preparation.epoch);
        let stage = Stage::Prepared(preparation.epoch);
        let report = Report { first: Slot::FIRST, since: Epoch(0), by: self.core.me(), stage };
        self.core.effects.push(Effect::Report(report));
    }

    /// Looks at the next entries. Returns where the pass goes on, or `None` at its end.
    fn scan_histories(
        &mut self,
        (mut slot, mut after): (Slot, Option<Position>),
    ) -> Option<(Slot, Option<Position>)> {
        let is_backfill =
            self.state.history.open_step().is_some_and(|it| it.step == PreparationStep::Backfill);
        let earned = self.state.history.earned(self.core).min(EARNED_ENTRIES_MAX);
        let mut left = ENTRIES_PER_STEP.min(8 * self.core.config.members_per_step).max(earned);
        // Looking at entries uses credit too, or a single write would hurry the pass for ever.
        self.state
            .history
            .credit
            .spend(self.core.versions_added, earned.div_ceil(ENTRIES_PER_CREDIT));
        // A version waits for the pause between two passes, and then for the pass to reach it.
        let tolerated_ms = 2 * self.state.history.pause_between_passes().as_millis() as u64;
        while left > 0 && self.state.history.has_room(self.core) {
            let occupied = self.core.store.occupied_from(slot).next()?;
            if occupied != slot {
                slot = occupied;
                after = None;
            }
            let is_mine = has_turn(self.core, self.core.now.wall_ms, slot.first_token());
            let is_replica = self.core.view.as_ref().is_some_and(|view| view.is_replica(slot));
            let mut need = None;
            let mut has_ended = true;
            if is_mine || is_backfill && is_replica {
                if self.core.store.defers_scan(Scan::History, slot, after.as_ref()) {
                    break;
                }
                for (at, entry) in self.core.store.walk(slot, after.as_ref()) {
                    need = self
                        .need_of((&at, &entry), after.as_ref())
                        .map(|need| (need, at.0, at.1.owner()));
                    after = Some(at);
                    left -= 1;
                    if left == 0 || need.is_some() {
                        has_ended = false;
                        break;
                    }
                }
            }
            if let Some((need, token, key)) = need {
                let may_prune = self.reaches_all(slot);
                self.state.history.needs_repair |= need == Need::Repair;
                self.state.history.has_left_work = true;
                let may_repair = need == Need::Repair && self.core.may_backfill(slot);
                self.state.history.lacks_room |= is_mine && need == Need::Repair && !may_repair;
                if is_mine && (may_repair || may_prune && need != Need::Repair) {
                    let pass = &mut self.state.history;
                    // What a shorter period has just made due is no backlog of the writes.
                    if let Need::Pruning(late_ms) = need
                        && !pass.is_first
                    {
                        pass.backlog_ms = late_ms.saturating_sub(tolerated_ms);
                    }
                    pass.credit.spend(self.core.versions_added, 1);
                    self.begin_history_sweep((token, key), true);
                    // The sweep deals with the whole key.
                    after = Some((token, Key::unchecked(Bytes::from_static(&[u8::MAX]))));
                }
            }
            if has_ended {
                slot = Slot::new(slot.number() + 1)?;
                after = None;
                left = left.saturating_sub(1);
            }
        }
        Some((slot, after))
    }

    /// What an entry shows about the history of its key. `previous` is the entry before it.
    fn need_of(
        &self,
        ((token, stored), entry): (&Position, &Entry<ValuePointer>),
        previous: Option<&Position>,
    ) -> Option<Need> {
        if Subkey::is_marks(stored) {
            return None;
        }
        let key = stored.owner();
        let retention = self.core.retention(key.as_bytes());
        let Some(name) = VersionName::of(stored) else {
            let history = retention.map(|_| key.history())?;
            let subject = Subject::of(stored);
            let values = entry.dots().map(|dot| (subject.clone(), dot));
            let renewals = entry.renewals().all().iter();
            let mut writes =
                values.chain(renewals.map(|(dot, it)| (Subject::renewals_of(it.value), *dot)));
            let has_version =
                |(subject, dot)| self.core.has_version((*token, &history), &subject, dot);
            return (!writes.all(has_version)).then_some(Need::Repair);
        };
        if entry.values().is_empty() {
            return None;
        }
        let Some(retention) = retention else { return Some(Need::Pruning(0)) };
        let horizon = self
            .core
            .now
            .wall_ms
            .saturating_sub(retention.period_ms.saturating_add(CLOCK_SKEW_MAX_MS));
        let newer = previous
            .filter(|(other, it)| other == token && it.parts() == stored.parts())
            .and_then(|(_, it)| VersionName::of(it));
        let newer = newer.filter(|it| it.subject == name.subject);
        let is_live = || self.core.is_live((*token, &key), &name);
        let is_value = !name.is_marker && name.subject.part != Part::Renewals;
        if newer.is_none() && is_value {
            // No later write has a version, so this value should still be there.
            let has_gone = self.core.store.clock(token.slot()).contains(name.dot) && !is_live();
            return has_gone.then_some(Need::Repair);
        }
        // The newest value from before the horizon is the one that a read there shows.
        let is_needed = is_value && newer.as_ref().is_some_and(|it| it.stamp > horizon);
        // A marker stays while writes that its delete has seen are missing, perhaps for long.
        let awaits_writes = || {
            let entry = self.core.local_entry(token.slot(), &name.subject.stored_key(&key));
            name.is_marker && !entry.residual().is_empty() && holds(Rule::MarkerWaits)
        };
        let replaced_at = newer.filter(|_| is_value).map_or(name.stamp, |it| it.stamp);
        (name.stamp <= horizon && !is_needed && !is_live() && !awaits_writes())
            .then_some(Need::Pruning(horizon.saturating_sub(replaced_at)))
    }

    fn begin_history_sweep(&mut self, (token, key): Position, is_first: bool) {
        if self.state.history.in_flight.contains_key(&token) {
            return;
        }
        self.state.history.in_flight.insert(token, (key.clone(), is_first));
        let level = if self.reaches_all(token.slot()) { Level::All } else { Level::Quorum };
        let deadline = self.core.now.elapsed + self.core.config.timeout_default;
        let to = (ReplyTo::HistorySweep, ReplyForm::Sweep(Vec::new()));
        let commands = vec![Command::History(HistoryCommand::Sweep)];
        let mut request =
            TypedRequest::reading(to, key, commands, (level, Options::NONE), deadline);
        request.terms.write = Some((Level::Quorum, true));
        self.gather_sweep(request);
    }
}
