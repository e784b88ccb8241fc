//! The Markdown table.

use super::{cells, grouped};
use crate::rounds::Row;
use crate::window::Run;

const HEAD: &str = "\
| op | synced | bytes | conns | pipe | store | ops/s | min–max | ratio | p50 µs | p99 µs | server µs | ratio |
|---|---|---|---|---|---|---|---|---|---|---|---|---|
";

pub fn table(rows: &[Row]) -> String {
    let lines = cells(rows).flat_map(|cell| cell.iter().map(|row| line(row, &cell[0])));
    HEAD.to_owned() + &lines.collect::<String>()
}

fn line(row: &Row, first: &Row) -> String {
    let (least, most) = row.spread();
    let cell = &row.cell;
    let fields = [
        cell.name().to_owned(),
        row.synced.map_or("–", |synced| if synced { "yes" } else { "no" }).to_owned(),
        cell.bytes.to_string(),
        cell.connections.to_string(),
        cell.pipe.to_string(),
        row.store.name().to_owned(),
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
                "| put | yes | 100 | 64 | 1 | ringdove | 20,000 | 10,000–30,000 | 1.00 | 500 | 900 | 20.0 | 1.00 |",
                "| put | yes | 100 | 64 | 1 | redis | 30,000 | 20,000–60,000 | 2.00 | 500 | 900 | 20.0 | 1.00 |",
                "| get | – | 100 | 64 | 1 | redis | 50,000 | 50,000–50,000 | 1.00 | 500 | 900 | 20.0 | 1.00 |",
            ]
        );
    }
}
