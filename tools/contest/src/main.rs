//! Measures Ringdove's failure detector in a simulated network: its cost, its speed, and how often
//! it is wrong.
//!
//! `cargo run --release -p ringdove-contest -- idle --sizes 10,100` prints a table; `README.md`
//! explains them all. Everything follows from `--seed`.

mod measures;
mod network;
mod node;

use std::io::Write;

use clap::{Parser, ValueEnum};

use measures::{Elapsed, FalsePositives, Rate};

/// The seconds between two rounds of gossip.
const GOSSIP_INTERVAL: f64 = 0.1;

/// Measures Ringdove's failure detector in a simulated network.
#[derive(Debug, Parser)]
struct Args {
    /// What to measure.
    ask: Question,
    /// The cluster sizes to measure.
    #[arg(long, value_delimiter = ',', default_values_t = [10, 100])]
    sizes: Vec<usize>,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of runs, each with its own seed, for timings and for `mistakes` and `slow`.
    #[arg(long, default_value_t = 5)]
    seeds: u64,
    /// The percentages of datagrams that are lost, in measurements that vary the loss.
    #[arg(long, value_delimiter = ',', default_values_t = [0, 10, 30])]
    loss: Vec<u32>,
    /// How many seconds: of each run of `mistakes` and `slow`, of a pause, of a split, of a mass
    /// restart.
    #[arg(long, default_value_t = 60.0)]
    seconds: f64,
}

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Question {
    /// Bytes while nothing happens.
    Idle,
    /// Bytes while 1 % of the nodes restart each minute.
    Churn,
    /// Time until a restart is known.
    Change,
    /// Time until a crash is known.
    Crash,
    /// Healthy nodes that are considered down, while datagrams are lost.
    Mistakes,
    /// Healthy nodes that are considered down, while some nodes are slow.
    Slow,
    /// One node is paused.
    Pause,
    /// Two halves do not reach each other for a while.
    Split,
    /// All nodes are restarted, one after the other.
    Restart,
    /// Idle cost, mistakes, a restart and a crash in one cluster: for a thousand nodes.
    Brief,
}

impl Question {
    fn heading(self) -> &'static str {
        match self {
            Question::Idle | Question::Churn => "mean B/s per node | p99 B/s | largest datagram",
            Question::Change => {
                "packet loss | known to half | known to all | gossip intervals until known to all"
            }
            Question::Crash => {
                "packet loss | first suspicion | suspected by all | down for half | down for all"
            }
            Question::Mistakes => {
                "packet loss | node-hours | false downs | false downs per node-hour | \
                 false suspicions per node-hour"
            }
            Question::Slow => {
                "slow nodes | stalled for | node-hours | false downs | false downs per node-hour | \
                 false suspicions per node-hour"
            }
            Question::Pause => {
                "nodes that the paused node declared down | time until all see it alive again"
            }
            Question::Split => "time to converge | mean B/s per node 30 s later",
            Question::Restart => "time to converge",
            Question::Brief => {
                "packet loss | mean B/s per node | p99 B/s | largest datagram | node-hours | \
                 false downs | false downs per node-hour | false suspicions per node-hour | \
                 restart known to half | restart known to all | first suspicion | \
                 suspected by all | down for half | down for all"
            }
        }
    }
}

fn main() {
    let args = Args::parse();
    let heading = args.ask.heading();
    line(&format!("| nodes | {heading} |"));
    line(&format!("|{}", "---|".repeat(1 + heading.split('|').count())));
    for count in args.sizes.iter().copied() {
        run(count, &args);
    }
}

/// Prints the rows for a cluster of `count` nodes.
fn run(count: usize, args: &Args) {
    let say = |cells: String| line(&format!("| {count} | {cells} |"));
    let seeds = || args.seed..args.seed + args.seeds;
    let losses = || args.loss.iter().map(|percent| (*percent, f64::from(*percent) / 100.0));
    let warm = |seed, loss| measures::warm(count, seed, loss);
    match args.ask {
        Question::Idle => say(bytes(measures::idle(&mut warm(args.seed, 0.0), 60))),
        Question::Churn => say(bytes(measures::churn(&mut warm(args.seed, 0.0)))),
        Question::Change => {
            for (percent, loss) in losses() {
                let runs = seeds().map(|seed| measures::change(&mut warm(seed, loss)));
                let runs = Vec::from_iter(runs);
                let last =
                    Vec::from_iter(runs.iter().map(|run| run[1].map(|it| it / GOSSIP_INTERVAL)));
                say(format!("{percent}% | {} | {}", columns(&runs), spread(last, 1, "")));
            }
        }
        Question::Crash => {
            for (percent, loss) in losses() {
                let runs = seeds().map(|seed| measures::crash(&mut warm(seed, loss)));
                say(format!("{percent}% | {}", columns(&Vec::from_iter(runs))));
            }
        }
        Question::Mistakes => {
            for (percent, loss) in losses() {
                say(format!("{percent}% | {}", wrong(count, loss, (0, 0.0), args)));
            }
        }
        Question::Slow => {
            for slow in [(1, 1.0), (1, 5.0), (8, 5.0), (8, 16.0)] {
                let (many, block) = slow;
                let told = wrong(count, 0.0, slow, args);
                say(format!("{many} | {block} s of every {} s | {told}", block * 2.0));
            }
        }
        Question::Pause => {
            let runs = seeds().map(|seed| measures::pause(count, seed, args.seconds));
            let (downs, back): (Vec<usize>, Vec<Elapsed>) = runs.unzip();
            let most = downs.iter().max().copied().unwrap_or_default();
            say(format!("{most} | {}", spread(back, 2, " s")));
        }
        Question::Split => {
            let runs = seeds().map(|seed| measures::split(count, seed, args.seconds));
            let (healed, rates): (Vec<Elapsed>, Vec<Rate>) = runs.unzip();
            let rates = Vec::from_iter(rates.iter().map(|rate| Some(rate.mean)));
            say(format!("{} | {}", spread(healed, 1, " s"), spread(rates, 0, "")));
        }
        Question::Restart => {
            let runs = seeds().map(|seed| measures::restart(count, seed, args.seconds));
            say(spread(runs.collect(), 1, " s"));
        }
        Question::Brief => {
            let mut network = warm(args.seed, 0.0);
            for (percent, loss) in losses() {
                let it = measures::brief(&mut network, loss, args.seconds);
                let (idle, wrong, times) = (bytes(it.0), often(it.1), [[it.2, it.3].concat()]);
                say(format!("{percent}% | {idle} | {wrong} | {}", columns(&times)));
            }
            say(format!("churn | {}", bytes(measures::churn(&mut network))));
        }
    }
}

fn bytes(rate: Rate) -> String {
    format!("{:.0} | {:.0} | {} B", rate.mean, rate.most, rate.largest)
}

/// The mistakes of all runs.
fn wrong(count: usize, loss: f64, slow: (usize, f64), args: &Args) -> String {
    let mut all = FalsePositives::default();
    for seed in args.seed..args.seed + args.seeds {
        let mut network = measures::warm(count, seed, loss);
        let run = measures::mistakes(&mut network, slow, args.seconds);
        all.downs += run.downs;
        all.suspects += run.suspects;
        all.hours += run.hours;
    }
    often(all)
}

fn often(FalsePositives { downs, suspects, hours }: FalsePositives) -> String {
    let rate = |many: usize| many as f64 / hours;
    // Without any event in `hours`, the rate is below 3 / `hours` with 95 % confidence.
    let often = if downs == 0 {
        format!("below {:.3}", 3.0 / hours)
    } else {
        format!("{:.3}", rate(downs))
    };
    format!("{hours:.0} | {downs} | {often} | {:.2}", rate(suspects))
}

fn columns(runs: &[Vec<Elapsed>]) -> String {
    let many = runs.first().map_or(0, Vec::len);
    let column = |at: usize| spread(runs.iter().map(|run| run[at]).collect(), 2, " s");
    Vec::from_iter((0..many).map(column)).join(" | ")
}

/// Median and maximum; for a single run, its value.
fn spread(times: Vec<Elapsed>, digits: usize, unit: &str) -> String {
    let mut all = Vec::from_iter(times.into_iter().map(|it| it.unwrap_or(f64::INFINITY)));
    all.sort_by(f64::total_cmp);
    let text = |it: f64| {
        if it.is_finite() { format!("{it:.digits$}{unit}") } else { "never".to_owned() }
    };
    match (all.get(all.len() / 2), all.last()) {
        (Some(only), _) if all.len() == 1 => text(*only),
        (Some(median), Some(most)) => format!("{} ({})", text(*median), text(*most)),
        (_, _) => "no runs".to_owned(),
    }
}

fn line(text: &str) {
    // Stops if the reader has gone away.
    if writeln!(std::io::stdout(), "{text}").is_err() {
        std::process::exit(1);
    }
}
