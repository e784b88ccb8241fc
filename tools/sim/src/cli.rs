//! The command `ringdove-sim`: runs seeds, replays one, checks the checkers.
//!
//! It is in the library so that its tests need no second build of the simulator.

use std::ffi::OsString;
use std::fmt::Display;
use std::io::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::batch::{ENOUGH, Exercised, replay_command, run_seeds};
use crate::{Options, Profile, Violation, run};
use clap::{Parser, Subcommand};

/// Run whole Ringdove clusters on virtual time, each from one seed, and check every promise.
#[derive(Debug, Parser)]
#[command(name = "ringdove-sim", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run many seeds and print what they exercised. Exits with 1 if a seed breaks a promise, or if
    /// many seeds miss a case that they must exercise.
    Run {
        /// The seeds, as FIRST..END.
        #[arg(long, value_parser = seeds, default_value = "0..1000")]
        seeds: Range<u64>,
        /// Number of nodes. By default each seed draws its own.
        #[arg(long, value_parser = clap::value_parser!(u64).range(3..=16))]
        nodes: Option<u64>,
        /// Kinds of faults.
        #[arg(long, value_enum, default_value_t)]
        profile: Profile,
        /// Wipe, copy or restore no disk in runs where replica sets change.
        #[arg(long)]
        disks_stay: bool,
        /// Keep the index on the disk, with a cache of a few entries, and damage its files.
        #[arg(long)]
        small_cache: bool,
        #[command(flatten)]
        switch: Switch,
        /// Stop after this many failures.
        #[arg(long, default_value_t = 1)]
        failures: usize,
    },
    /// Run one seed and print everything that happens in it, one line per event.
    Replay {
        /// The seed.
        seed: u64,
        /// Number of nodes, as in the run.
        #[arg(long, value_parser = clap::value_parser!(u64).range(3..=16))]
        nodes: Option<u64>,
        /// The profile, as in the run.
        #[arg(long, value_enum, default_value_t)]
        profile: Profile,
        /// Wipe, copy or restore no disk where replica sets change, as in the run.
        #[arg(long)]
        disks_stay: bool,
        /// Keep the index on the disk, as in the run.
        #[arg(long)]
        small_cache: bool,
        #[command(flatten)]
        switch: Switch,
        /// Write the clients' requests and answers to this file, a JSON object per line, and do not
        /// print the trace.
        #[arg(long, value_name = "FILE")]
        export: Option<PathBuf>,
    },
    /// Run histories of the ring register, and check that the ring never forks.
    Register {
        /// The seeds, as FIRST..END.
        #[arg(long, value_parser = seeds, default_value = "0..1000")]
        seeds: Range<u64>,
        #[command(flatten)]
        switch: Switch,
    },
    /// Run histories in which nodes find each other through one name, and check that they end in one
    /// cluster or say why not.
    Discovery {
        /// The seeds, as FIRST..END.
        #[arg(long, value_parser = seeds, default_value = "0..1000")]
        seeds: Range<u64>,
        #[command(flatten)]
        switch: Switch,
    },
    /// Run histories in which the clocks of a minority are wrong, and check that no node uses them.
    Clocks {
        /// The seeds, as FIRST..END.
        #[arg(long, value_parser = seeds, default_value = "0..1000")]
        seeds: Range<u64>,
        #[command(flatten)]
        switch: Switch,
    },
    /// Run histories in which a node copies data over a slow link, and check how long that takes.
    Copies {
        /// The seeds, as FIRST..END.
        #[arg(long, value_parser = seeds, default_value = "0..100")]
        seeds: Range<u64>,
        #[command(flatten)]
        switch: Switch,
    },
    /// Run a thousand nodes without data, and check that all join and agree on the members.
    Members {
        /// The seeds, as FIRST..END.
        #[arg(long, value_parser = seeds, default_value = "0..1")]
        seeds: Range<u64>,
        /// Number of nodes.
        #[arg(long, value_parser = clap::value_parser!(u64).range(10..=5000), default_value_t = 100)]
        nodes: u64,
    },
    /// Break each rule in turn, and print the checker that notices and the number of runs it took.
    #[cfg(feature = "canaries")]
    Canaries {
        /// The runs to make for each rule in each window of seeds, at most.
        #[arg(long, default_value_t = 300)]
        limit: u64,
        /// Make the rows of these rules only, and leave the page's others as they are.
        #[arg(long, value_name = "RULE", value_parser = rule)]
        only: Vec<ringdove_protocol::rules::Rule>,
        /// Put the table into this page, in the place of the old one.
        #[arg(long, value_name = "PAGE")]
        write: Option<PathBuf>,
        /// Fail unless this page has this very table.
        #[arg(long, value_name = "PAGE")]
        check: Option<PathBuf>,
    },
}

/// The option of a build that can switch rules off.
#[derive(Debug, clap::Args)]
struct Switch {
    /// Switch this rule off.
    #[cfg(feature = "canaries")]
    #[arg(long, value_name = "RULE", value_parser = rule)]
    without: Option<ringdove_protocol::rules::Rule>,
}

impl Switch {
    fn broken(&self) -> Option<ringdove_protocol::rules::Rule> {
        #[cfg(feature = "canaries")]
        return self.without;
        #[cfg(not(feature = "canaries"))]
        None
    }
}

fn seeds(text: &str) -> Result<Range<u64>, String> {
    let wrong = || format!("{text:?} is no range of seeds: FIRST..END, as in 0..1000");
    let (first, end) = text.split_once("..").ok_or_else(wrong)?;
    let (first, end) = (first.parse().map_err(|_| wrong())?, end.parse().map_err(|_| wrong())?);
    if first < end { Ok(first..end) } else { Err(wrong()) }
}

#[cfg(feature = "canaries")]
fn rule(text: &str) -> Result<ringdove_protocol::rules::Rule, String> {
    let mut rules = ringdove_protocol::rules::Rule::ALL.into_iter();
    rules.find(|rule| format!("{rule:?}") == text).ok_or_else(|| format!("{text:?} is no rule"))
}

/// Prints a line. A reader that went away (`| head`) is no failure of the run.
macro_rules! say {
    ($out:ident, $($text:tt)*) => {
        drop(writeln!($out, $($text)*))
    };
}

/// Runs the command with these arguments, of which the first is its name. Returns whether it
/// succeeded.
pub fn main(arguments: impl IntoIterator<Item = OsString>, out: &mut dyn Write) -> bool {
    match Arguments::parse_from(arguments).command {
        Command::Run { seeds, nodes, profile, disks_stay, small_cache, switch, failures } => {
            let nodes = nodes.map(|nodes| nodes as usize);
            let options = Options {
                nodes,
                profile,
                disks_stay,
                small_cache,
                broken: switch.broken(),
                ..Options::default()
            };
            run_batch(out, seeds, options, failures)
        }
        Command::Replay { seed, nodes, profile, disks_stay, small_cache, switch, export } => {
            let nodes = nodes.map(|nodes| nodes as usize);
            let (trace, exported) = (export.is_none(), export.is_some());
            let options = Options {
                nodes,
                profile,
                disks_stay,
                small_cache,
                trace,
                export: exported,
                broken: switch.broken(),
            };
            replay(out, seed, options, export.as_deref())
        }
        Command::Register { seeds, switch } => run_register(out, seeds, &switch),
        Command::Discovery { seeds, switch } => {
            report(out, crate::discovery::run_seeds(seeds, switch.broken()))
        }
        Command::Clocks { seeds, switch } => {
            report(out, crate::clocks::run_seeds(seeds, switch.broken()))
        }
        Command::Copies { seeds, switch } => {
            seeds.filter(|seed| !run_copy(out, *seed, &switch)).count() == 0
        }
        Command::Members { mut seeds, nodes } => {
            seeds.all(|seed| run_members(out, seed, nodes as usize))
        }
        #[cfg(feature = "canaries")]
        Command::Canaries { limit, only, write, check } => {
            make_table(out, limit.max(1), &only, write.as_deref(), check.as_deref())
        }
    }
}

fn run_batch(out: &mut dyn Write, seeds: Range<u64>, options: Options, failures: usize) -> bool {
    let (began, busy) = (Instant::now(), busy());
    let batch = run_seeds(seeds, options, failures.max(1));
    let took = began.elapsed();
    // The whole batch ran on this thread. If the system does not report CPU time, the elapsed time
    // stands in for it.
    let busy = busy.zip(self::busy()).map_or(took, |(before, after)| after.saturating_sub(before));
    let _ = write!(out, "{}", batch.counts);
    say!(
        out,
        "{} histories in {:.1} s, {:.1} a second per core; {:.0} s of virtual time; slowest to become quiet: {:.1} s",
        batch.runs,
        took.as_secs_f64(),
        batch.runs as f64 / busy.as_secs_f64().max(1e-9),
        batch.virtual_time.as_secs_f64(),
        batch.slowest_quiet.as_secs_f64(),
    );
    for failed in &batch.failed {
        let _ = write!(out, "FAILED {failed}");
        say!(out, "  replay: {}", replay_command(failed.seed, options));
    }
    if !batch.failed.is_empty() {
        return false;
    }
    say!(out, "every promise kept");
    match batch.exercised(options) {
        Exercised::All => true,
        Exercised::Not(missing) => {
            say!(
                out,
                "VACUOUS: in {} histories these were to occur, and did not: {}",
                batch.runs,
                missing.join("; ")
            );
            false
        }
        Exercised::TooFew => {
            say!(out, "fewer than {ENOUGH} histories prove less: nothing is asked of their counts");
            true
        }
        Exercised::Part => {
            say!(
                out,
                "these histories leave things out on purpose: nothing is asked of their counts"
            );
            true
        }
    }
}

/// The CPU time of this thread, where Linux reports it.
fn busy() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split_whitespace().next()?.parse().ok().map(Duration::from_nanos)
}

fn run_register(out: &mut dyn Write, seeds: Range<u64>, switch: &Switch) -> bool {
    let (seen, failed) = crate::register::run_seeds(seeds, switch.broken());
    say!(out, "{seen}");
    match &failed {
        Some((seed, violation)) => say!(out, "FAILED seed {seed}: {violation}"),
        None => say!(out, "one epoch was one ring, and nothing got stuck"),
    }
    failed.is_none()
}

/// Prints what some histories have exercised, and the first that failed. Returns whether none did.
fn report(out: &mut dyn Write, result: (impl Display, Option<(u64, Violation)>)) -> bool {
    let (seen, failed) = result;
    say!(out, "{seen}");
    if let Some((seed, violation)) = &failed {
        say!(out, "FAILED seed {seed}: {violation}");
    }
    failed.is_none()
}

fn run_copy(out: &mut dyn Write, seed: u64, switch: &Switch) -> bool {
    let (line, violations) = crate::copies::run(seed, switch.broken());
    match violations.first() {
        Some(violation) => say!(out, "FAILED seed {seed}: {violation}"),
        None => say!(out, "seed {seed}: {line}"),
    }
    violations.is_empty()
}

fn run_members(out: &mut dyn Write, seed: u64, nodes: usize) -> bool {
    let (seen, violations) = crate::members::run(seed, nodes);
    say!(out, "seed {seed}: {seen}");
    violations.iter().for_each(|violation| say!(out, "FAILED seed {seed}: {violation}"));
    violations.is_empty()
}

fn replay(out: &mut dyn Write, seed: u64, options: Options, export: Option<&Path>) -> bool {
    let report = run(seed, options);
    if let Some(file) = export
        && let Err(why) = std::fs::write(file, &report.history)
    {
        eprintln!("the history was not written to {}: {why}", file.display());
        return false;
    }
    let _ = out.write_all(report.trace.as_bytes());
    for violation in &report.violations {
        say!(out, "VIOLATION {violation}");
    }
    report.violations.is_empty()
}

/// Makes the table of broken rules, and writes it to a page or compares it with one.
#[cfg(feature = "canaries")]
fn make_table(
    out: &mut dyn Write,
    limit: u64,
    only: &[ringdove_protocol::rules::Rule],
    write: Option<&Path>,
    check: Option<&Path>,
) -> bool {
    use crate::canaries::{table, with_table};
    let page = write.or(check).and_then(|path| std::fs::read_to_string(path).ok());
    let (text, mut ok) = table(limit, only, &page.unwrap_or_default());
    let _ = write!(out, "{text}");
    for (page, writes) in [(write, true), (check, false)] {
        let Some(path) = page else { continue };
        let old = std::fs::read_to_string(path);
        let new = old.as_ref().ok().and_then(|old| with_table(old, &text));
        let said = match (old, new) {
            (Err(why), _) => Err(why.to_string()),
            (Ok(_), None) => Err("it has no place for the table".to_owned()),
            (Ok(_), Some(new)) if writes => {
                std::fs::write(path, new).map_err(|why| why.to_string())
            }
            (Ok(old), Some(new)) if old != new => {
                Err("it has another table; --write puts this one in".to_owned())
            }
            (Ok(_), Some(_)) => Ok(()),
        };
        if let Err(why) = said {
            eprintln!("{}: {why}", path.display());
            ok = false;
        }
    }
    ok
}

/// The commands on the page about the simulator are run as they stand there.
#[cfg(test)]
mod tests {
    use std::path::Path;

    const PAGE: &str = "../../src/docs/simulator.md";

    /// The arguments of every command in a page that begins like this.
    fn commands(page: &str, begin: &str) -> Vec<Vec<String>> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(page);
        let text = std::fs::read_to_string(path).expect("the page is there");
        let lines = text.lines().filter_map(|line| line.trim_start().strip_prefix(begin));
        lines.map(|args| args.split_whitespace().map(str::to_owned).collect()).collect()
    }

    fn run(args: &[String]) -> String {
        let mut out = Vec::new();
        let arguments = ["ringdove-sim"].into_iter().chain(args.iter().map(String::as_str));
        let succeeded = super::main(arguments.map(Into::into), &mut out);
        let text = String::from_utf8_lossy(&out).into_owned();
        assert!(succeeded, "{args:?}: {text}");
        text
    }

    #[test]
    #[ignore = "of the largest sizes"]
    fn the_command_on_the_page_keeps_every_promise() {
        let commands = commands(PAGE, "cargo run -p ringdove-sim -- run ");
        assert!(!commands.is_empty(), "the page has a command that runs histories");
        for args in commands {
            // All of them take a minute, and much longer without optimised code.
            let all = std::env::var("RINGDOVE_TESTS").is_ok_and(|tests| tests == "all");
            let shorten = |arg: String| match arg.split_once("..") {
                Some((first, _)) if !all => {
                    format!("{first}..{}", first.parse::<u64>().expect("a seed") + 5)
                }
                _ => arg,
            };
            let args: Vec<String> = args.into_iter().map(shorten).collect();
            let args = [vec!["run".to_owned()], args].concat();
            let text = run(&args);
            assert!(text.contains("every promise kept"), "{args:?}: {text}");
        }
    }

    #[test]
    fn a_replay_tells_everything_that_happened() {
        let commands = commands(PAGE, "cargo run -p ringdove-sim -- replay ");
        for args in commands.into_iter().filter(|args| args.len() == 1) {
            let args = [vec!["replay".to_owned()], args].concat();
            let text = run(&args);
            assert!(text.contains("put-reply") && text.lines().count() > 100, "{args:?}: {text}");
        }
    }
}
