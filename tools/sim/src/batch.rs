//! Runs a range of seeds, one after the other.
//!
//! Invariant: a batch is also judged by its coverage. A batch that never exercised what it claims
//! to test is vacuous, which counts as a failure.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use crate::{Counts, Options, Profile, Violation, run};

/// How many violations of a run are shown; the rest are mostly repetitions.
const VIOLATIONS_SHOWN: usize = 4;
/// The number of histories that exercise every common case, except with negligible probability.
pub const ENOUGH: u64 = 1000;
/// The number of histories of the profile `mixed` that also exercise the rare cases, which occur in
/// at most one history in a hundred.
pub const ENOUGH_FOR_ALL: u64 = 5000;

/// A seed whose run broke a promise.
#[derive(Debug, Clone)]
pub struct Failed {
    /// The seed of the run.
    pub seed: u64,
    /// The promises that the run broke.
    pub violations: Vec<Violation>,
}

/// The result of a batch.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    /// Runs made.
    pub runs: u64,
    /// Runs that broke a promise.
    pub failed: Vec<Failed>,
    /// What all runs exercised.
    pub counts: Counts,
    /// Virtual time of all runs.
    pub virtual_time: Duration,
    /// The longest that a healed cluster took to become quiet.
    pub slowest_quiet: Duration,
}

/// Whether a batch exercised what it must.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Exercised {
    /// The batch exercised everything that its size requires.
    All,
    /// The batch is vacuous: it missed these cases, although its size requires them.
    Not(Vec<&'static str>),
    /// Too few histories to require anything.
    TooFew,
    /// Nothing is required of histories that leave things out on purpose.
    Part,
}

impl Batch {
    /// Whether this batch, which was run with `options`, exercised all that it must.
    pub fn exercised(&self, options: Options) -> Exercised {
        let all = matches!(
            options.profile,
            Profile::Mixed | Profile::Ring | Profile::Sites | Profile::All
        );
        if !all || options.nodes.is_some() || options.disks_stay || options.small_cache {
            return Exercised::Part;
        }
        if self.runs < ENOUGH {
            return Exercised::TooFew;
        }
        let mut missing = self.counts.missing();
        if self.runs < ENOUGH_FOR_ALL || options.profile != Profile::Mixed {
            missing.retain(|name| !Counts::RARE.contains(name));
        }
        let own = match options.profile {
            Profile::Sites => Some(self.counts.of_sites()),
            Profile::All => Some(self.counts.of_all_features()),
            _ => None,
        };
        if let Some(own) = own {
            let never = own.into_iter().filter(|(_, count)| *count == 0);
            missing = never.map(|(name, _)| name).collect();
        }
        if missing.is_empty() { Exercised::All } else { Exercised::Not(missing) }
    }
}

/// Runs `seeds`, and stops early once `failures_max` of them have failed.
pub fn run_seeds(seeds: Range<u64>, options: Options, failures_max: usize) -> Batch {
    let mut batch = Batch::default();
    for seed in seeds {
        let report = run(seed, options);
        batch.runs += 1;
        batch.counts.add(&report.counts);
        batch.virtual_time += report.virtual_time;
        batch.slowest_quiet = batch.slowest_quiet.max(report.quiet_after);
        if !report.violations.is_empty() {
            batch.failed.push(Failed { seed, violations: report.violations });
            if batch.failed.len() >= failures_max {
                break;
            }
        }
    }
    batch
}

/// The command that replays a seed.
pub fn replay_command(seed: u64, options: Options) -> String {
    let nodes = options.nodes.map_or_else(String::new, |nodes| format!(" --nodes {nodes}"));
    let profile = match options.profile {
        crate::Profile::Mixed => String::new(),
        other => format!(" --profile {}", format!("{other:?}").to_lowercase()),
    };
    let stay = if options.disks_stay { " --disks-stay" } else { "" };
    let cache = if options.small_cache { " --small-cache" } else { "" };
    let feature = if options.broken.is_some() { " --features canaries" } else { "" };
    let without = options.broken.map_or_else(String::new, |rule| format!(" --without {rule:?}"));
    format!(
        "cargo run -p ringdove-sim{feature} -- replay {seed}{nodes}{profile}{stay}{cache}{without}"
    )
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {}: {} violations", self.seed, self.violations.len())?;
        let mut some = self.violations.iter().take(VIOLATIONS_SHOWN);
        some.try_for_each(|violation| writeln!(f, "  {violation}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A batch of `runs` histories that exercised everything except what `leave_out` resets.
    fn without(runs: u64, leave_out: impl FnOnce(&mut Counts)) -> Batch {
        let mut counts = Counts::default();
        counts.each(|count| *count = 1);
        leave_out(&mut counts);
        Batch { runs, counts, ..Batch::default() }
    }

    #[test]
    fn a_batch_that_leaves_out_what_so_many_do_is_vacuous() {
        let mixed = Options::default();
        let ring = Options { profile: Profile::Ring, ..mixed };
        for options in [mixed, ring] {
            let kills = |runs| without(runs, |counts| counts.kills = 0).exercised(options);
            assert_eq!(kills(ENOUGH - 1), Exercised::TooFew);
            assert_eq!(kills(ENOUGH), Exercised::Not(vec!["kills"]));
            assert_eq!(without(ENOUGH, |_| ()).exercised(options), Exercised::All);
        }
        let salvages = |runs| without(runs, |counts| counts.salvages = 0).exercised(mixed);
        assert_eq!(salvages(ENOUGH), Exercised::All, "it may be bad luck");
        assert_eq!(salvages(ENOUGH_FOR_ALL), Exercised::Not(vec!["of these salvaged"]));
        let named = Counts::default().named();
        assert!(Counts::RARE.iter().all(|seldom| named.iter().any(|(name, _)| name == seldom)));
        let sites = Options { profile: Profile::Sites, ..mixed };
        let no_step = without(ENOUGH, |counts| counts.steps_up = 0);
        assert_eq!(no_step.exercised(sites), Exercised::Not(vec!["replicas added"]));
        assert_eq!(no_step.exercised(ring), Exercised::All);
        let calm = Options { profile: Profile::Calm, ..mixed };
        assert_eq!(without(ENOUGH, |counts| counts.kills = 0).exercised(calm), Exercised::Part);
    }
}
