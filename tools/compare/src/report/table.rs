//! The Markdown tables.

use super::{cells, grouped};
use crate::rounds::Row;
use crate::window::Run;

const HEAD: &str = "\
| op | nodes | synced | bytes | conns | pipe | store | ops/s | min–max | ratio | p50 µs | p99 µs | server µs | ratio |
|---|---|---|---|---|---|---|---|---|---|---|---|---|---|
";

const CONTENTION_HEAD: &str = "
| op | nodes | bytes | conns | store | fewest | most | attempts |
|---|---|---|---|---|---|---|---|
";

/// The table of all rows, and a second one for those in which connections compete for a key.
pub fn table(rows: &[Row]) -> String {
    let lines = cells(rows).flat_map(|cell| cell.iter().map(|row| line(row, &cell[0])));
    let contention = String::from_iter(rows.iter().filter_map(contention_line));
    let contention_head = if contention.is_empty() { "" } else { CONTENTION_HEAD };
    HEAD.to_owned() + &lines.collect::<String>() + contention_head + &contention
}

/// The extremes of all rounds, because a median would hide a connection that has starved in one.
fn contention_line(row: &Row) -> Option<String> {
    let rounds = || row.runs.iter().filter_map(|run| run.contention);
    let attempts: u64 = rounds().map(|it| it.attempts).sum();
    let successes: u64 = row.runs.iter().map(|run| run.operations).sum();
    let fields = [
        row.cell.name().to_owned(),
        row.cell.nodes.to_string(),
        row.cell.bytes.to_string(),
        row.cell.connections.to_string(),
        row.name().to_owned(),
        grouped(rounds().map(|it| it.fewest).min()? as f64),
        grouped(rounds().map(|it| it.most).max()? as f64),
        format!("{:.1}", attempts as f64 / successes as f64),
    ];
    Some(format!("| {} |\n", fields.join(" | ")))
}

fn line(row: &Row, first: &Row) -> String {
    let (least, most) = row.spread();
    let cell = &row.cell;
    let fields = [
        cell.name().to_owned(),
        cell.nodes.to_string(),
        row.synced.map_or("–", |synced| if synced { "yes" } else { "no" }).to_owned(),
        cell.bytes.to_string(),
        cell.connections.to_string(),
        cell.pipe.to_string(),
        row.name().to_owned(),
        grouped(row.median(Run::rate)),
        format!("{}–{}", grouped(least), grouped(most)),
        short(row.ratio(first, Run::rate)),
        grouped(row.median(|run| run.p50_us)),
        grouped(row.median(|run| run.p99_us)),
        format!("{:.1}", row.median(|run| run.server_us)),
        short(row.ratio(first, |run| run.server_us)),
    ];
    format!("| {} |\n", fields.join(" | "))
}

/// Formats a ratio with two or three significant digits.
fn short(ratio: f64) -> String {
    let decimals = match ratio {
        100.0.. => 0,
        10.0.. => 1,
        0.1.. => 2,
        _ => 4,
    };
    format!("{ratio:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Store;
    use crate::report::tests::row;
    use crate::window::Contention;

    #[test]
    fn shows_the_extremes_of_contention() {
        let mut row = row(Store::Etcd, Some(true), &[100, 300]);
        row.runs[0].contention = Some(Contention { fewest: 0, most: 9, attempts: 400 });
        row.runs[1].contention = Some(Contention { fewest: 2, most: 20, attempts: 600 });
        assert!(table(&[row]).ends_with("|\n| put | 3 | 100 | 64 | etcd | 0 | 20 | 2.5 |\n"));
    }

    #[test]
    fn ratios_keep_the_digits_that_count() {
        let ratios = [0.00512, 0.1234, 1.0, 12.34, 731.37].map(short);
        assert_eq!(ratios, ["0.0051", "0.12", "1.00", "12.3", "731"]);
    }

    #[test]
    fn compares_each_store_with_the_first_of_its_cell() {
        let rows = [
            row(Store::Ringdove, Some(true), &[10_000, 20_000, 30_000]),
            row(Store::Redis, Some(true), &[20_000, 30_000, 60_000]),
            row(Store::Redis, None, &[50_000, 50_000, 50_000]),
        ];
        let lines = table(&rows);
        let lines = Vec::from_iter(lines.lines().skip(2));
        assert_eq!(
            lines,
            [
                "| put | 3 | yes | 100 | 64 | 1 | ringdove | 20,000 | 10,000–30,000 | 1.00 | 500 | 900 | 20.0 | 1.00 |",
                "| put | 3 | yes | 100 | 64 | 1 | redis | 30,000 | 20,000–60,000 | 2.00 | 500 | 900 | 20.0 | 1.00 |",
                "| get | 3 | – | 100 | 64 | 1 | redis | 50,000 | 50,000–50,000 | 1.00 | 500 | 900 | 20.0 | 1.00 |",
            ]
        );
    }
}
