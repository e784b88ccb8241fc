//! Runs the storage engine on real files with injected faults, and checks its guarantees after
//! each.
//!
//! `change` and `journal` know what the store must hold. `driver` uses the store as a node does.
//! `disk` and `fault` inject faults into its calls. `crash` and `damage` have the scenarios, and
//! `check` reopens the store and compares it with the journal.

mod change;
mod check;
mod crash;
mod damage;
mod disk;
mod driver;
mod fault;
mod journal;
mod regions;
mod scenario;

use std::collections::BTreeMap;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;

use clap::Args;

pub use crash::Victim;
use scenario::{Bench, Scenario};

/// The maximum number of failures that are described for each scenario.
const SHOWN: u64 = 5;

/// The result of a run. None of these outcomes breaks a guarantee.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// The run ended before the fault.
    NotReached,
    /// All acknowledged writes are there, and the store accepts new ones.
    Kept,
    /// The directory is refused as damaged, and nothing in it was changed.
    Refused,
    /// Reading the corrupt value is an error, and everything else is there.
    Unreadable,
    /// The log ends early, and the restore-detection file says so.
    Noticed,
}

impl Outcome {
    fn said(self) -> &'static str {
        match self {
            Outcome::NotReached => "not reached",
            Outcome::Kept => "all there",
            Outcome::Refused => "refused, unchanged",
            Outcome::Unreadable => "value refused",
            Outcome::Noticed => "end missing, noticed",
        }
    }
}

/// The options of the `faults` command.
#[derive(Debug, Args)]
pub struct Faults {
    /// Run a few repetitions of each scenario, in under a minute
    #[arg(long)]
    quick: bool,
    /// Run only this scenario, such as kill-write
    #[arg(long, value_parser = scenario::named)]
    only: Option<Scenario>,
    /// The first seed of the workload
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// How many seeds to run
    #[arg(long, default_value_t = 1)]
    seeds: u64,
    /// Run only this repetition
    #[arg(long, requires = "only")]
    at: Option<u64>,
    /// Where to make the temporary directories
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    dir: PathBuf,
}

impl Faults {
    /// Runs the scenarios and prints the table. Returns whether every guarantee held.
    pub fn run(&self) -> Result<bool, String> {
        let mut benches = Vec::new();
        for seed in self.seed..self.seed + self.seeds {
            benches.push(Bench::new(&self.dir, seed)?);
        }
        let mut failed = 0;
        // Each row is printed as soon as it is known, because all of them take minutes.
        row(["scenario", "runs", "faults", "result"].map(str::to_owned));
        for scenario in Scenario::all().filter(|it| self.only.is_none_or(|only| only == *it)) {
            let (mut outcomes, mut failures) = (BTreeMap::<Outcome, u64>::new(), 0_u64);
            for bench in &benches {
                for at in self.repetitions(bench, scenario) {
                    match repeat(bench, scenario, at) {
                        Ok(outcome) => *outcomes.entry(outcome).or_default() += 1,
                        Err(why) => {
                            failures += 1;
                            if failures <= SHOWN {
                                report(scenario, bench.seed, at, &why);
                            }
                        }
                    }
                }
            }
            if failures > 0 || !outcomes.is_empty() {
                row(cells(scenario, &outcomes, failures));
            }
            failed += failures;
        }
        Ok(failed == 0)
    }

    /// The repetitions of a scenario: one for each possible position of the fault, or a sample with
    /// `--quick`.
    fn repetitions(&self, bench: &Bench, scenario: Scenario) -> Vec<u64> {
        if let Some(at) = self.at {
            return vec![at];
        }
        let all = bench.repetitions(scenario);
        let some = if self.quick { 4 } else { all.max(1) };
        let step = all.div_ceil(some).max(1);
        (1..=all).step_by(step as usize).collect()
    }
}

/// Runs one repetition. A panic counts as a failure like any other.
fn repeat(bench: &Bench, scenario: Scenario, at: u64) -> Result<Outcome, String> {
    catch_unwind(AssertUnwindSafe(|| bench.run(scenario, at))).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(format!("it panicked: {}", text.unwrap_or("without a message")))
    })
}

fn report(scenario: Scenario, seed: u64, at: u64, why: &str) {
    let name = scenario.name();
    eprintln!("FAILED {name}, seed {seed}, repetition {at}: {why}");
    eprintln!(
        "  repeat it: cargo run -p ringdove-disk -- faults --only {name} --seed {seed} --at {at}"
    );
}

fn row([scenario, runs, faults, result]: [String; 4]) {
    // A closed pipe is ignored, because the exit code still reports the result.
    let _ = writeln!(std::io::stdout(), "{scenario:<18} {runs:>6} {faults:>7}  {result}");
}

fn cells(scenario: Scenario, outcomes: &BTreeMap<Outcome, u64>, failures: u64) -> [String; 4] {
    let runs = outcomes.values().sum::<u64>() + failures;
    let missed = outcomes.get(&Outcome::NotReached).copied().unwrap_or_default();
    let said = outcomes.iter().map(|(outcome, count)| format!("{count} {}", outcome.said()));
    let failed = (failures > 0).then(|| format!("{failures} FAILED"));
    let said: Vec<String> = failed.into_iter().chain(said).collect();
    [scenario.name(), runs.to_string(), (runs - missed).to_string(), said.join(", ")]
}
