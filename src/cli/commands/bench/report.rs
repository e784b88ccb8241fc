//! The results of a benchmark, as a table or as JSON.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

use super::event_loop::Results;
use super::policy::Levels;
use crate::cli::args::{BenchArgs, Format};
use crate::cli::columns::plain_columns;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::json_line;
use crate::cli::words::{count, grouped};

/// The count, rate and latency percentiles of one kind of request. Times are in microseconds.
#[derive(Debug, Serialize)]
struct Latencies {
    count: u64,
    per_second: f64,
    mean_us: f64,
    p50_us: u64,
    p90_us: u64,
    p99_us: u64,
    p999_us: u64,
    max_us: u64,
}

impl Latencies {
    fn of(histogram: &Histogram<u64>, took: Duration) -> Self {
        Latencies {
            count: histogram.len(),
            per_second: (histogram.len() as f64 / took.as_secs_f64() * 10.0).round() / 10.0,
            mean_us: (histogram.mean() * 10.0).round() / 10.0,
            p50_us: histogram.value_at_quantile(0.5),
            p90_us: histogram.value_at_quantile(0.9),
            p99_us: histogram.value_at_quantile(0.99),
            p999_us: histogram.value_at_quantile(0.999),
            max_us: histogram.max(),
        }
    }

    fn row(&self, name: &str) -> Vec<String> {
        let ms = |us: u64| format!("{:.2}", us as f64 / 1_000.0);
        vec![
            name.to_owned(),
            grouped(self.count),
            grouped(self.per_second as u64),
            ms(self.p50_us),
            ms(self.p90_us),
            ms(self.p99_us),
            ms(self.p999_us),
            ms(self.max_us),
        ]
    }
}

/// The results as JSON. Later releases may add fields, but existing ones keep their meaning.
#[derive(Debug, Serialize)]
struct Report {
    seconds: f64,
    connections: u16,
    in_flight: u16,
    read_share: f64,
    value_bytes: u32,
    keys: u64,
    read_level: String,
    write_level: String,
    strict: bool,
    seed: u64,
    operations: u64,
    per_second: f64,
    reads: Latencies,
    writes: Latencies,
    not_found: u64,
    conflicts: u64,
    unknown: u64,
    failed: u64,
    rate: Option<u64>,
    zipf: Option<f64>,
    warm_seconds: f64,
    endpoints_only: bool,
    nodes: usize,
    due: u64,
    sent: u64,
    sent_late: u64,
    overloaded: u64,
    client_us_per_request: Option<f64>,
}

/// Prints the results, and decides on the exit code.
pub(super) fn report(
    args: &BenchArgs,
    levels: Levels,
    nodes: usize,
    results: &Results,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let (sum, took) = (&results.stats, results.took);
    let (reads, writes) = (Latencies::of(&sum.reads, took), Latencies::of(&sum.writes, took));
    let operations = reads.count + writes.count;
    if let (0, Some(error)) = (operations, &sum.error) {
        return Err(error.clone());
    }
    match output.format {
        Format::Table => {
            output.print(table(&reads, &writes));
            output.print(notes(results, operations));
            if let Some(error) = &sum.error {
                output.say(&format!("first failure: {}\n", error.what));
            }
        }
        Format::Json => output.print(json_line(&Report {
            seconds: took.as_secs_f64(),
            connections: args.connections,
            in_flight: args.in_flight,
            read_share: args.read_share,
            value_bytes: args.value_bytes,
            keys: args.keys,
            read_level: levels.read.sent_level().to_string(),
            write_level: levels.write.sent_level().to_string(),
            strict: levels.write.strict,
            seed: args.seed,
            operations,
            per_second: reads.per_second + writes.per_second,
            reads,
            writes,
            not_found: sum.not_found,
            conflicts: sum.conflicts,
            unknown: sum.unknown,
            failed: sum.failed,
            rate: args.rate,
            zipf: args.zipf,
            warm_seconds: args.warm.as_secs_f64(),
            endpoints_only: args.endpoints_only,
            nodes,
            due: sum.due,
            sent: sum.due - sum.unsent,
            sent_late: sum.sent_late,
            overloaded: sum.overloaded,
            client_us_per_request: results.client.map(micros),
        })),
    }
    Ok(match (sum.unknown, sum.failed) {
        (0, 0) => Exit::Ok,
        (0, _) => Exit::Error,
        (_, _) => Exit::LevelNotMet,
    })
}

fn table(reads: &Latencies, writes: &Latencies) -> String {
    let heading = ["", "COUNT", "PER SECOND", "P50 MS", "P90 MS", "P99 MS", "P99.9 MS", "MAX MS"];
    let mut rows = vec![heading.map(str::to_owned).to_vec()];
    for (name, measured) in [("reads", reads), ("writes", writes)] {
        if measured.count > 0 {
            rows.push(measured.row(name));
        }
    }
    plain_columns(&rows, &[1, 2, 3, 4, 5, 6, 7])
}

/// Microseconds with two decimals.
fn micros(time: Duration) -> f64 {
    (time.as_nanos() as f64 / 10.0).round() / 100.0
}

fn notes(results: &Results, operations: u64) -> String {
    let (sum, took) = (&results.stats, results.took);
    let rate = (operations as f64 / took.as_secs_f64()) as u64;
    let mut text = format!(
        "\n{} in {:.1} s: {} per second",
        count(operations, "operation", "operations"),
        took.as_secs_f64(),
        grouped(rate)
    );
    let asides = [
        (sum.not_found, "reads without a value"),
        (sum.conflicts, "reads with conflicting values"),
    ];
    for (number, what) in asides.iter().filter(|(number, _)| *number > 0) {
        text.push_str(&format!(" · {} {what}", grouped(*number)));
    }
    let ends = [
        (sum.due, "due"),
        (sum.due - sum.unsent, "sent"),
        (operations, "answered"),
        (sum.overloaded, "refused as overloaded"),
        (sum.failed - sum.overloaded - sum.unsent, "failed otherwise"),
        (sum.unknown, "writes with an unknown outcome"),
    ];
    let ends = ends.map(|(number, what)| format!("{} {what}", grouped(number)));
    text.push_str(&format!("\nrequests: {}\n", ends.join(" · ")));
    if sum.sent_late > 0 {
        text.push_str(&format!("sent more than 1 ms late: {}\n", grouped(sum.sent_late)));
    }
    if let Some(client) = results.client {
        text.push_str(&format!(
            "processor time of this client: {} µs per request\n",
            micros(client)
        ));
    }
    text
}
