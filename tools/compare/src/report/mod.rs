//! What the tool writes: medians as a table and a plot, and all runs as JSON.

mod json;
mod plot;
mod table;

pub use json::json;
pub use plot::plot;
pub use table::table;

use crate::rounds::Row;
use crate::window::Run;

/// The rows of each cell.
fn cells(rows: &[Row]) -> impl Iterator<Item = &[Row]> {
    rows.chunk_by(Row::is_beside)
}

/// The median. Of an even number of values, it is the mean of the middle two.
fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values = Vec::from_iter(values);
    values.sort_by(f64::total_cmp);
    let (low, high) = (values[(values.len() - 1) / 2], values[values.len() / 2]);
    f64::midpoint(low, high)
}

impl Row {
    fn median(&self, figure: impl Fn(&Run) -> f64) -> f64 {
        median(self.runs.iter().map(figure))
    }

    /// The median of the ratios to another store, each within a round.
    fn ratio(&self, first: &Row, figure: impl Fn(&Run) -> f64) -> f64 {
        median(self.runs.iter().zip(&first.runs).map(|(run, first)| figure(run) / figure(first)))
    }

    /// The lowest and the highest rate.
    fn spread(&self) -> (f64, f64) {
        let rates = || self.runs.iter().map(Run::rate);
        (rates().fold(f64::INFINITY, f64::min), rates().fold(0.0, f64::max))
    }
}

/// Formats a whole number with thousands separators.
fn grouped(number: f64) -> String {
    let digits = format!("{number:.0}");
    let mut grouped = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::options::Store;
    use crate::window::{Cell, Workload};

    /// A row with a run for each rate.
    pub fn row(store: Store, synced: Option<bool>, rates: &[u64]) -> Row {
        let run = |operations: &u64| {
            let operations = *operations;
            Run {
                operations,
                seconds: 1.0,
                p50_us: 500.0,
                p99_us: 900.0,
                server_us: 20.0,
                contention: None,
            }
        };
        let workload = if synced.is_some() { Workload::Put } else { Workload::Get };
        let cell = Cell { workload, nodes: 3, bytes: 100, connections: 64, pipe: 1 };
        Row { runs: rates.iter().map(run).collect(), ..Row::new(store, synced, cell) }
    }

    #[test]
    fn medians_and_ratios_are_those_of_rounds() {
        let first = row(Store::Ringdove, None, &[100, 200, 400]);
        let other = row(Store::Redis, None, &[300, 200, 800]);
        assert_eq!(other.median(Run::rate), 300.0);
        assert_eq!(other.ratio(&first, Run::rate), 2.0);
        assert_eq!(other.spread(), (200.0, 800.0));
        assert_eq!(median([1.0, 4.0].into_iter()), 2.5);
    }

    #[test]
    fn groups_thousands() {
        let numbers = [0.0, 999.4, 1000.0, 123_456.0, 1_234_567.0].map(grouped);
        assert_eq!(numbers, ["0", "999", "1,000", "123,456", "1,234,567"]);
    }
}
