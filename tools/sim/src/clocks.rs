//! Histories in which the clocks of a minority of real control machines are wrong.
//!
//! A cluster has 2 to 20 members in zones. The clocks of a zone, or of any other minority, are stepped
//! ahead or back, at once or by small steps, and are set right again. Meanwhile the network splits,
//! often around exactly those members. Processes pause and restart, and machines reboot. The checkers:
//!
//! - `time`: after every event, each node uses the true time. A node is exempt from the reboot of its
//!   machine until it has reached a majority or a node that has kept its time.
//! - `doctor`: on each side of a split, `doctor` comes to name exactly the wrong clocks of that side,
//!   and speaks of most members only if it reaches them.
//! - `follow`: when most clocks are set to another time, all nodes follow them.
//!
//! Invariant: the seed determines everything.
//!
//! Not here: shards. They take their time from the control machine, and `world` tests them with
//! clocks that differ.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use ringdove_control::{CLOCK_TOLERANCE_MS, SavedTime};
use ringdove_protocol::rules::Rule;

use crate::machines::{Machines, Observer};
use crate::random::SimRng;
use crate::{Violation, guarded};

/// The rules that these histories are about.
pub const RULES: &[Rule] = &[Rule::TimeByMajority, Rule::TimeIsSaved];

const FAULT_PERIOD: Duration = Duration::from_secs(45);
/// The mean time between two faults.
const FAULT_INTERVAL: Duration = Duration::from_millis(2500);
/// How long the nodes may take to reach a state that is waited for.
const SETTLE_TIME: Duration = Duration::from_secs(180);
/// For how long a clock that was set right still counts as wrong. Others may have just read it.
const RECENTLY: Duration = Duration::from_secs(6);
const STEPS_MS: [i64; 6] = [5_000, -5_000, 45_000, -45_000, 7_200_000, -7_200_000];
/// A step that is within the tolerance by itself.
const SMALL_STEP_MS: i64 = 900;
/// By how much the delays of the network can make a time wrong.
const MEASURING_ERROR_MS: u64 = 100;

/// What happened in a history, or in many.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Seen {
    /// Histories.
    pub histories: u64,
    /// How often the clocks of a minority were stepped.
    pub steps: u64,
    /// How often that minority was a whole zone.
    pub zones: u64,
    /// How often several members with wrong clocks were cut off together.
    pub cut_off: u64,
    /// How often a member with a wrong clock restarted during a split.
    pub restarts: u64,
    /// How often a machine rebooted.
    pub reboots: u64,
}

impl Seen {
    /// Whether every kind of event occurred at least once.
    pub fn is_whole(&self) -> bool {
        [self.steps, self.zones, self.cut_off, self.restarts, self.reboots].iter().all(|it| *it > 0)
    }
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Seen { histories, steps, zones, cut_off, restarts, reboots } = self;
        write!(
            f,
            "{histories} histories: the clocks of {steps} minorities were stepped, {zones} of them whole zones; \
             {cut_off} groups with wrong clocks were cut off; {restarts} of their members restarted in a split; \
             {reboots} machines rebooted"
        )
    }
}

struct Unobserved;

impl Observer for Unobserved {}

/// What the history has done to a machine.
#[derive(Debug, Clone, Copy, Default)]
struct Faults {
    /// Until when its clock counts as wrong, although it has been set right.
    wrong_until: Duration,
    /// The time that was on its disk when it last rebooted. It is exempt until it saves another.
    saved_at_reboot: Option<SavedTime>,
}

struct World<'s> {
    machines: Machines<Unobserved>,
    faults: Vec<Faults>,
    has_small_steps: bool,
    has_pauses: bool,
    /// Whether most clocks have been set to another time.
    is_majority_set: bool,
    seen: &'s mut Seen,
}

impl<'s> World<'s> {
    fn new(seed: u64, seen: &'s mut Seen) -> Self {
        let mut rng = SimRng::new(seed, "clocks");
        // A history of a large cluster takes several times as long.
        let most = rng.pick(&[6, 12, 20]);
        let count = 2 + rng.index(most - 1);
        let zones = rng.pick(&[2, 3, 3, 5]);
        let mut machines = Machines::new(rng, Unobserved);
        machines.add_all(count, &Vec::from_iter(0..count));
        for at in 0..count {
            machines.nodes[at].config.zone = format!("zone{}", at % zones);
            machines.boot(at);
        }
        let faults = vec![Faults::default(); count];
        World {
            machines,
            faults,
            has_small_steps: false,
            has_pauses: false,
            is_majority_set: false,
            seen,
        }
    }

    fn all(&self) -> Range<usize> {
        0..self.faults.len()
    }

    fn is_wrong(&self, at: usize) -> bool {
        self.machines.nodes[at].wall_ahead_ms != 0
    }

    fn wrong(&self) -> Vec<usize> {
        self.all().filter(|at| self.is_wrong(*at)).collect()
    }

    fn play(&mut self) -> Result<(), Violation> {
        self.settle("members", |world| {
            let unsaved = world.all().find(|at| world.machines.nodes[*at].disk.time.is_none());
            unsaved.map(|at| format!("n{} has saved no time", at + 1))
        })?;
        let end = self.machines.now + FAULT_PERIOD;
        while self.machines.now < end {
            self.inject_fault();
            let calm = self.machines.rng.around(FAULT_INTERVAL);
            self.run(calm)?;
        }
        self.heal()?;
        self.ask_doctors()?;
        self.heal()?;
        self.set_most_clocks()
    }

    /// By how much the time of a node may be wrong.
    fn allowed_ms(&self) -> u64 {
        if self.is_majority_set {
            return u64::MAX;
        }
        // A clock within the tolerance of the majority is used, and so is one that has moved by less
        // than the tolerance since.
        let by_steps = if self.has_small_steps { 2 * CLOCK_TOLERANCE_MS } else { 0 };
        // A paused member answers late, and a reading is wrong by up to half of its round trip.
        let by_delays = if self.has_pauses { CLOCK_TOLERANCE_MS } else { MEASURING_ERROR_MS };
        by_steps + by_delays
    }

    /// Runs for so long, and checks the time of every node after every event.
    fn run(&mut self, length: Duration) -> Result<(), Violation> {
        let allowed_ms = self.allowed_ms();
        let World { machines, faults, .. } = self;
        let mut violation = None;
        machines.run_until(length, |machines| {
            violation = faults.iter().enumerate().find_map(|(at, faults)| {
                let error_ms =
                    machines.time_error_ms(at).filter(|ms| ms.unsigned_abs() > allowed_ms)?;
                let is_exempt = machines.nodes[at].disk.time == faults.saved_at_reboot;
                let what = format!("the time of n{} is off by {error_ms} ms", at + 1);
                (!is_exempt).then(|| Violation::new("time", what))
            });
            violation.is_some()
        });
        violation.map_or(Ok(()), Err)
    }

    /// Runs until `complaint` has none.
    fn settle(
        &mut self,
        checker: &'static str,
        complaint: impl Fn(&Self) -> Option<String>,
    ) -> Result<(), Violation> {
        let end = self.machines.now + SETTLE_TIME;
        while let Some(what) = complaint(self) {
            if self.machines.now >= end {
                return Err(Violation::new(checker, what));
            }
            self.run(Duration::from_secs(1))?;
        }
        Ok(())
    }

    /// Some members: those with wrong clocks, a zone, or any.
    fn draw_group(&mut self) -> Vec<usize> {
        match self.machines.rng.index(4) {
            0 | 1 => self.wrong(),
            2 => self.draw_zone(),
            _ => self.draw_any(),
        }
    }

    fn draw_zone(&mut self) -> Vec<usize> {
        let one = self.machines.rng.index(self.faults.len());
        let zone = |at: usize| &self.machines.nodes[at].config.zone;
        self.all().filter(|at| zone(*at) == zone(one)).collect()
    }

    fn draw_any(&mut self) -> Vec<usize> {
        let share = self.machines.rng.pick(&[0.1, 0.3, 0.5]);
        self.all().filter(|_| self.machines.rng.chance(share)).collect()
    }

    fn inject_fault(&mut self) {
        match self.machines.rng.index(12) {
            0..=2 => {
                let ahead_ms = self.machines.rng.pick(&STEPS_MS);
                self.step_minority(|_| ahead_ms);
            }
            3 if self.machines.rng.chance(0.3) => {
                self.has_small_steps = true;
                self.step_minority(|ahead_ms| ahead_ms + SMALL_STEP_MS);
            }
            3 => {
                for at in self.draw_group() {
                    self.set_right(at);
                }
            }
            4 | 5 => {
                let side = self.draw_group();
                self.split(&side);
            }
            6 => self.split(&[]),
            7 | 8 => {
                let group = self.draw_group();
                let is_reboot = self.machines.rng.chance(0.2);
                group.iter().for_each(|at| self.machines.kill(*at));
                group.into_iter().for_each(|at| self.start(at, is_reboot));
            }
            9 => self.draw_group().into_iter().for_each(|at| self.machines.kill(at)),
            10 => {
                self.has_pauses = true;
                let until = self.machines.now + self.machines.rng.micros(100_000, 8_000_000);
                for at in self.draw_group() {
                    self.machines.nodes[at].paused = until;
                }
            }
            _ => self.machines.conditions.loss = self.machines.rng.pick(&[0.0, 0.05, 0.2]),
        }
    }

    /// Changes the clocks of a group, as far as at most half of all clocks are then wrong.
    fn step_minority(&mut self, step: impl Fn(i64) -> i64) {
        let is_zone = self.machines.rng.chance(0.5);
        let mut group = if is_zone { self.draw_zone() } else { self.draw_any() };
        let counts =
            |at: &usize| self.is_wrong(*at) || self.machines.now < self.faults[*at].wrong_until;
        let mut wrong = BTreeSet::from_iter(self.all().filter(counts));
        let drawn = group.len();
        group.retain(|at| {
            wrong.contains(at) || wrong.len() < self.faults.len() / 2 && wrong.insert(*at)
        });
        self.seen.steps += u64::from(!group.is_empty());
        self.seen.zones += u64::from(is_zone && group.len() == drawn);
        for at in group {
            let node = &mut self.machines.nodes[at];
            node.wall_ahead_ms = step(node.wall_ahead_ms);
        }
    }

    fn set_right(&mut self, at: usize) {
        if std::mem::take(&mut self.machines.nodes[at].wall_ahead_ms) != 0 {
            self.faults[at].wrong_until = self.machines.now + RECENTLY;
        }
    }

    /// Cuts these members off from the others. With none, the network is whole.
    fn split(&mut self, side: &[usize]) {
        self.seen.cut_off += u64::from(side.len() > 1 && side.iter().all(|at| self.is_wrong(*at)));
        for at in self.all() {
            self.machines.nodes[at].part = u8::from(side.contains(&at));
        }
    }

    fn start(&mut self, at: usize, is_reboot: bool) {
        if is_reboot {
            self.seen.reboots += 1;
            self.faults[at].saved_at_reboot = self.machines.nodes[at].disk.time;
            return self.machines.boot(at);
        }
        self.seen.restarts += u64::from(self.is_wrong(at) && self.machines.nodes[at].part != 0);
        self.machines.start(at);
    }

    /// Ends all faults but the wrong clocks, and waits until the members see each other.
    fn heal(&mut self) -> Result<(), Violation> {
        self.split(&[]);
        self.machines.conditions.loss = 0.0;
        for at in self.all() {
            if self.machines.nodes[at].machine.is_none() {
                self.start(at, false);
            }
        }
        self.settle("members", |world| {
            let sees_all = |at: &usize| {
                let view = world.machines.nodes[*at].view.as_ref();
                view.is_some_and(|view| view.ring.members.iter().all(|it| view.is_up(it.number)))
            };
            world.all().find(|at| !sees_all(at)).map(|at| format!("n{} misses members", at + 1))
        })
    }

    /// Makes some clocks clearly wrong, splits the network, and asks `doctor` at every node.
    fn ask_doctors(&mut self) -> Result<(), Violation> {
        self.all().for_each(|at| self.set_right(at));
        self.settle("time", |world| {
            let is_exempt = |at: &usize| {
                world.machines.nodes[*at].disk.time == world.faults[*at].saved_at_reboot
            };
            world.all().find(is_exempt).map(|at| format!("n{} has no confirmed time", at + 1))
        })?;
        self.run(RECENTLY)?;
        let ahead_ms = self.machines.rng.pick(&STEPS_MS);
        self.step_minority(|_| ahead_ms);
        let side = self.draw_group();
        self.split(&side);
        self.settle("doctor", |world| world.all().find_map(|at| world.untruth_of_doctor(at)))
    }

    fn untruth_of_doctor(&self, at: usize) -> Option<String> {
        let nodes = &self.machines.nodes;
        let side = self.all().filter(|other| nodes[*other].part == nodes[at].part);
        let (wrong, right): (Vec<usize>, Vec<usize>) = side.partition(|it| self.is_wrong(*it));
        let mut findings = nodes[at].machine.as_ref()?.doctor();
        findings.retain(|it| it.code == "clock-differs");
        let named = BTreeSet::from_iter(findings.iter().flat_map(|it| &it.members));
        let is_agreed = 2 * right.len() > nodes.len();
        let is_true = |what: &str| {
            what.contains("expires nothing by its own clock")
                && what.contains("uses the cluster's time") == is_agreed
                && (is_agreed || !what.contains("that of most members"))
        };
        let holds = named == BTreeSet::from_iter(wrong.iter().map(|it| &nodes[*it].config.name))
            && findings.iter().all(|it| is_true(&it.what));
        (!holds).then(|| format!("with wrong clocks at {wrong:?}, n{} says {findings:?}", at + 1))
    }

    fn set_most_clocks(&mut self) -> Result<(), Violation> {
        let ahead_ms = self.machines.rng.pick(&STEPS_MS);
        for at in 0..=self.faults.len() / 2 {
            self.machines.nodes[at].wall_ahead_ms = ahead_ms;
        }
        self.is_majority_set = true;
        self.settle("follow", |world| {
            let follows = |at: &usize| {
                let error_ms = world.machines.time_error_ms(*at);
                error_ms.is_some_and(|ms| ms.abs_diff(ahead_ms) <= MEASURING_ERROR_MS)
            };
            world.all().find(|at| !follows(at)).map(|at| format!("n{} keeps its time", at + 1))
        })
    }
}

/// Histories of these seeds, up to the first that breaks a promise. One rule may be switched off.
pub fn run_seeds(seeds: Range<u64>, broken: Option<Rule>) -> (Seen, Option<(u64, Violation)>) {
    let mut seen = Seen::default();
    let failed = seeds.into_iter().find_map(|seed| {
        seen.histories += 1;
        let result = guarded(broken, || World::new(seed, &mut seen).play());
        Some((seed, result.and_then(|checked| checked).err()?))
    });
    (seen, failed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringdove_protocol::testing::histories;

    #[test]
    fn no_minority_of_clocks_changes_the_time() {
        let (seen, failed) = run_seeds(histories::some_of(0..500), None);
        assert_eq!(failed, None);
        assert!(!histories::all() || seen.is_whole(), "vacuous: {seen}");
    }
}
