//! The list of scenarios, and the directories in which each repetition runs.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::Outcome;
use super::crash;
use super::damage::{Damage, Whole};
use super::fault::Call;
use super::regions::Region;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    /// The process is killed in the n-th call.
    Kill(Call),
    /// The process is killed from outside.
    KillAnyTime,
    /// The n-th call returns an I/O error.
    Fail(Call),
    /// From the n-th write on there is no space for new files or, with `overwrites`, for any data.
    Full { overwrites: bool },
    /// Files are damaged while no process uses them.
    Damaged(Damage),
}

/// How often each kind of damage is tried.
const DAMAGES: u64 = 100;
/// How often a process is killed from outside.
const KILLS: u64 = 30;

impl Scenario {
    pub fn all() -> impl Iterator<Item = Scenario> {
        let damages = [Damage::Missing, Damage::Swapped, Damage::Truncated];
        let kills = Call::ALL.into_iter().map(Scenario::Kill).chain([Scenario::KillAnyTime]);
        let full = [false, true].map(|overwrites| Scenario::Full { overwrites });
        let flips = Region::ALL.into_iter().map(Damage::Flip);
        kills
            .chain(Call::ALL.map(Scenario::Fail))
            .chain(full)
            .chain(flips.chain(damages).map(Scenario::Damaged))
    }

    pub fn name(self) -> String {
        let name = match self {
            Scenario::Kill(call) => format!("kill-{call:?}"),
            Scenario::KillAnyTime => "kill-any-time".to_owned(),
            Scenario::Fail(call) => format!("error-{call:?}"),
            Scenario::Full { overwrites: false } => "full".to_owned(),
            Scenario::Full { overwrites: true } => "full-overwrites".to_owned(),
            Scenario::Damaged(Damage::Flip(region)) => format!("flip-{region:?}"),
            Scenario::Damaged(damage) => format!("segment-{damage:?}"),
        };
        name.to_lowercase()
    }
}

/// The scenario of this name, for the command line.
pub fn named(name: &str) -> Result<Scenario, String> {
    Scenario::all().find(|scenario| scenario.name() == name).ok_or_else(|| {
        let all: Vec<String> = Scenario::all().map(Scenario::name).collect();
        format!("there is none of that name; there are {}", all.join(", "))
    })
}

/// The workload of one seed.
pub struct Bench {
    pub seed: u64,
    place: PathBuf,
    /// The number of calls of each kind that the workload makes.
    calls: [u64; Call::ALL.len()],
    /// The log that the workload leaves, for the scenarios that damage it.
    whole: Whole,
}

impl Bench {
    /// Runs the workload without faults, in temporary directories under the given one.
    pub fn new(place: &Path, seed: u64) -> Result<Self, String> {
        let [one, two] = [temporary(place)?, temporary(place)?];
        let calls = crash::calls(&one.path().join("log"), one.path(), seed)?;
        let whole = Whole::make(&two.path().join("log"), two.path(), seed)?;
        Ok(Bench { seed, place: place.to_owned(), calls, whole })
    }

    /// The number of repetitions that cover every position of the fault, or a sufficient sample.
    pub fn repetitions(&self, scenario: Scenario) -> u64 {
        match scenario {
            Scenario::Kill(call) | Scenario::Fail(call) => self.calls[call as usize],
            Scenario::Full { .. } => self.calls[Call::Write as usize],
            Scenario::KillAnyTime => KILLS,
            Scenario::Damaged(damage) if self.whole.has(damage) => DAMAGES,
            Scenario::Damaged(_) => 0,
        }
    }

    /// Runs one repetition in a new directory.
    pub fn run(&self, scenario: Scenario, at: u64) -> Result<Outcome, String> {
        let guard_dir = temporary(&self.place)?;
        let (dir, guard_dir, seed) = (&guard_dir.path().join("log"), guard_dir.path(), self.seed);
        match scenario {
            Scenario::Kill(call) => crash::kill(dir, guard_dir, seed, call, at),
            Scenario::KillAnyTime => crash::kill_any_time(dir, guard_dir, seed, at),
            Scenario::Fail(call) => crash::fail(dir, guard_dir, seed, call, at),
            Scenario::Full { overwrites } => crash::full(dir, guard_dir, seed, overwrites, at),
            Scenario::Damaged(damage) => self.whole.suffers(damage, at, dir, guard_dir),
        }
    }
}

/// Creates a temporary directory under the given one. It is removed when the result is dropped.
fn temporary(place: &Path) -> Result<TempDir, String> {
    TempDir::with_prefix_in("ringdove-disk-", place)
        .map_err(|why| format!("no directory can be made in {}: {why}", place.display()))
}
