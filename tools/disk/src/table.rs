//! Prints tables with aligned columns.

use std::io::Write;

/// Prints a table whose first row is the heading. The first column is text, the others are numbers
/// or short notes.
pub fn print(rows: &[Vec<String>]) {
    let columns = rows.iter().map(Vec::len).max().unwrap_or_default();
    let width = |column: usize| {
        rows.iter().filter_map(|row| row.get(column)).map(|it| it.chars().count()).max()
    };
    let widths: Vec<usize> = (0..columns).filter_map(width).collect();
    for row in rows {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
        line(cells.collect::<Vec<_>>().join("  ").trim_end());
    }
}

/// Prints a line. A closed pipe is ignored, because the run must reach its end to stop the node and
/// remove the files.
pub fn line(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}
