//! The last phase of a run with history, after its counters and collections were removed.
//!
//! Each key is read at earlier times, and reverted to one of them. Then the period is shortened or
//! ended, and no version may be left but those of live writes.
//!
//! Not here: the promises of a snapshot (`checkers::snapshots`).

use std::time::Duration;

use ringdove_protocol::ring::{CLOCK_SKEW_MAX_MS, Ring};
use ringdove_protocol::types::{Content, DataType};
use ringdove_protocol::wire::{
    Command, CommandResult, HistoryCommand, HistoryResult, Response, RevertOutcome,
};

use crate::calls::member;
use crate::checkers::commands::Circumstances;
use crate::checkers::snapshots::{Snapshot, Target, check, check_stamps};
use crate::clients::snapshots::{TIMEOUT, wall_ms};
use crate::setup::keep_history;
use crate::world::World;

/// How often a request is tried. A node with small limits may be busy with its own repairs.
const TRIES: u32 = 15;
/// How many times of each key are read.
const SNAPSHOTS: usize = 6;
/// After this time every node may read the present.
const CLOCK_BOUND: Duration = Duration::from_millis(2 * CLOCK_SKEW_MAX_MS + 2);
/// The period at the end of a run.
const LAST_PERIOD_MS: u64 = 1_000;
/// How long pruning may take, and how often it is looked at.
const PRUNED_WITHIN: Duration = Duration::from_secs(90);
const PRUNED_EVERY: Duration = Duration::from_secs(1);

impl World {
    /// Examines, reverts and prunes the history.
    pub(super) fn finish_history(&mut self) {
        let period_ms = self.cluster.mix.history.expect("the run has history").period_ms;
        let is_whole = self.cluster.now * 4 < Duration::from_millis(period_ms);
        for key in (0..self.cluster.calls.keys.len()).filter(|_| is_whole) {
            self.examine_past(key);
        }
        self.check_snapshots();
        // The versions that follow a lost write stay until its actor is retired.
        if !self.cluster.disks_kept() && self.cluster.mix.retirement.is_none() {
            self.cluster.mix.retirement = Some(PRUNED_EVERY);
            self.actor_gc.schedule_next_round(&mut self.cluster);
        }
        let mut ring = Ring::clone(&self.cluster.ring);
        keep_history(&mut ring, self.historian.rng.chance(0.7).then_some(LAST_PERIOD_MS));
        self.decide(ring, []);
        let deadline = self.cluster.now + PRUNED_WITHIN;
        while self.cluster.now < deadline && self.cluster.has_no_violation() {
            self.run_until(self.cluster.now + PRUNED_EVERY, |_| false);
            // Anti-entropy may still bring versions, and a marker may stop waiting for a lost write.
            if self.remains_of_history().is_none() {
                self.settle();
                self.tidy();
            }
            if self.remains_of_history().is_none() {
                break;
            }
        }
        self.report("history residue", self.remains_of_history());
        if self.cluster.has_no_violation() {
            self.listen();
        }
    }

    fn remains_of_history(&self) -> Option<String> {
        self.cluster.remains_of_history(self.holders.key.as_ref())
    }

    fn check_snapshots(&mut self) {
        let cluster = &mut self.cluster;
        let mix = cluster.mix.commands.as_ref().expect("the run has commands");
        let run = Circumstances {
            mix,
            disks_kept: cluster.disks_kept(),
            inherits: cluster.mix.retirement.is_some(),
        };
        let mut snapshots = self.historian.snapshots.iter();
        let checked =
            snapshots.try_for_each(|it| check(&cluster.calls, it, run, &mut cluster.counts));
        let stamps = if run.disks_kept {
            check_stamps(&cluster.observer.versions, cluster.mix.conditions.ordered)
        } else {
            Ok(())
        };
        cluster.violations.extend(checked.and(stamps).err());
    }

    /// Reads a key shortly before or after some of its calls, and reverts it to the last of these times.
    fn examine_past(&mut self, key: usize) {
        let calls = self.cluster.calls.all.iter().filter(|it| it.key == key);
        let times = Vec::from_iter(calls.map(|it| it.invoked.as_millis() as u64));
        self.run_until(self.cluster.now + CLOCK_BOUND, |_| false);
        let mut last = None;
        for _ in 0..SNAPSHOTS {
            let at_ms = self.historian.rng.pick(&times) + self.historian.rng.pick(&[0, 2, 30, 400]);
            last = self.snapshot(key, Duration::from_millis(at_ms));
        }
        let Some(past) = last else { return };
        let again = self.snapshot(key, past.at).filter(|it| it.content != past.content);
        self.report("snapshot", again.map(|it| format!("{it:?} differs from {past:?}")));
        self.revert(&past);
    }

    fn any_member(&mut self, key: usize) -> Target {
        let members = (0..self.cluster.nodes.len()).filter(|it| self.cluster.nodes[*it].joined);
        Target { key, node: self.historian.rng.pick(&Vec::from_iter(members)) }
    }

    fn snapshot(&mut self, key: usize, at: Duration) -> Option<Snapshot> {
        for _ in 0..TRIES {
            let known = self.historian.snapshots.len();
            let target = self.any_member(key);
            self.historian.begin(&mut self.cluster, target, at);
            self.run_until(self.cluster.now + TIMEOUT * 4, |it| !it.historian.is_waiting());
            if let Some(snapshot) = self.historian.snapshots.get(known) {
                return Some(snapshot.clone());
            }
            self.run_until(self.cluster.now + Duration::from_secs(1), |_| false);
        }
        self.report("snapshot", Some(format!("key {key} cannot be read at {at:?}")));
        None
    }

    /// Sends commands until they succeed.
    fn results(&mut self, key: usize, commands: &[Command]) -> Vec<CommandResult> {
        for _ in 0..TRIES {
            let target = self.any_member(key);
            let request = self.historian.send(&mut self.cluster, target, commands.to_vec());
            self.run_until(self.cluster.now + TIMEOUT * 2, |it| {
                it.historian.answers.contains_key(&request)
            });
            if let Some(Response::Results(results)) = self.historian.answers.remove(&request) {
                return results.results;
            }
            self.run_until(self.cluster.now + Duration::from_secs(1), |_| false);
        }
        self.report("revert", Some(format!("{commands:?} keep failing")));
        Vec::new()
    }

    /// Reverts a key twice. It must then have what it had, apart from all that has had a TTL.
    fn revert(&mut self, past: &Snapshot) {
        let key = past.target.key;
        let until = wall_ms(self.cluster.now - CLOCK_BOUND / 2) - 1;
        let revert = [Command::History(HistoryCommand::Revert {
            to: wall_ms(past.at),
            until,
            dry_run: false,
        })];
        let outcomes = [(); 2].map(|()| match self.results(key, &revert).first() {
            Some(CommandResult::History(result)) => match **result {
                HistoryResult::Reverted(it) => Some(it.outcome),
                _ => None,
            },
            _ => None,
        });
        self.cluster.counts.reverts += u64::from(outcomes[0] == Some(RevertOutcome::Restored));
        // After a loss of data, a sweep may have closed a value only just now.
        if outcomes[0] == Some(RevertOutcome::ChangedLater) && !self.cluster.disks_kept() {
            return;
        }
        let is_repeated = outcomes[0].is_some() && outcomes[1] == Some(RevertOutcome::Unchanged);
        self.report("revert", (!is_repeated).then(|| format!("{past:?} gives {outcomes:?}")));
        for cell in 0..self.cluster.calls.keys[key].types.len() {
            let contents = past.contents(&self.cluster.calls.keys[key], cell).into_iter();
            let wanted =
                Vec::from_iter(contents.filter(|(_, deadline)| deadline.is_none()).map(|it| it.0));
            let found = self.content(key, cell);
            let is_back = found.as_ref().map_or(wanted.is_empty(), |it| wanted.contains(it));
            let what = || format!("cell {cell} has {found:?} after a revert to {past:?}");
            self.report("revert", (!is_back).then(what));
        }
    }

    /// What an ordinary read shows of a cell.
    fn content(&mut self, key: usize, cell: usize) -> Option<Content> {
        let typed = &self.cluster.calls.keys[key];
        let command = match typed.types[cell] {
            DataType::String => Command::GET,
            data_type => {
                Command::Lookup { data_type, members: vec![member(typed, cell)], contents: true }
            }
        };
        match self.results(key, &[command]).pop()? {
            CommandResult::Content(content) => content,
            CommandResult::Contents(mut contents) => contents.pop()?,
            _ => None,
        }
    }
}
