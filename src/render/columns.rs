//! Plain aligned columns.

use super::words::wrapped;

/// Aligns rows of cells in columns that are as wide as their widest cell, with two blanks between
/// them. Columns whose index is in `right` are right-aligned. No line has trailing blanks.
///
/// `paint` is called with the row index, the column index and the cell. Widths are measured before
/// that, so colour does not disturb them.
pub(crate) fn columns(
    rows: &[Vec<String>],
    right: &[usize],
    paint: impl Fn(usize, usize, &str) -> String,
) -> String {
    let count = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max()
    };
    let widths: Vec<usize> = (0..count).map(|column| width(column).unwrap_or(0)).collect();
    let mut text = String::new();
    for (at, row) in rows.iter().enumerate() {
        let mut line = String::new();
        let mut blanks = 0;
        for (column, cell) in row.iter().enumerate() {
            let padding = widths[column] - cell.chars().count();
            let (before, after) = if right.contains(&column) { (padding, 0) } else { (0, padding) };
            if !cell.is_empty() {
                line.push_str(&" ".repeat(blanks + before));
                line.push_str(&paint(at, column, cell));
                blanks = after + 2;
            } else {
                blanks += padding + 2;
            }
        }
        text.push_str(&line);
        text.push('\n');
    }
    text
}

/// Fits rows to a terminal of this width: a last cell that is too long is wrapped onto further
/// rows.
pub(crate) fn folded(rows: &[Vec<String>], width: usize) -> Vec<Vec<String>> {
    let mut fitting = Vec::with_capacity(rows.len());
    for row in rows {
        let Some((last, front)) = row.split_last() else { continue };
        let widest = |column: usize| {
            rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max()
        };
        let start: usize = (0..front.len()).filter_map(widest).map(|width| width + 2).sum();
        let pieces = match width.saturating_sub(start) {
            room if last.chars().count() <= room => last.clone(),
            room => wrapped(last, "", "", room),
        };
        let mut front = front.to_vec();
        for piece in pieces.lines().chain(last.is_empty().then_some("")) {
            fitting.push([front.clone(), vec![piece.to_owned()]].concat());
            front.iter_mut().for_each(String::clear);
        }
    }
    fitting
}

/// Aligns rows like [`columns`], without colour.
pub(crate) fn plain_columns(rows: &[Vec<String>], right: &[usize]) -> String {
    columns(rows, right, |_, _, cell| cell.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_line_up_and_nothing_trails() {
        let row = |cells: &[&str]| cells.iter().map(ToString::to_string).collect::<Vec<_>>();
        let rows = [row(&["NODE", "KEYS", "ZONE"]), row(&["a", "12", ""]), row(&["bö", "3", "x"])];
        assert_eq!(plain_columns(&rows, &[1]), "NODE  KEYS  ZONE\na       12\nbö       3  x\n");
    }

    #[test]
    fn a_long_last_cell_goes_on_below_itself() {
        let row = |cells: &[&str]| cells.iter().map(ToString::to_string).collect::<Vec<_>>();
        let rows = [row(&["data", "one two three four five six"]), row(&["ring", ""])];
        let expected = "data  one two three four\n      five six\nring\n";
        assert_eq!(plain_columns(&folded(&rows, 26), &[]), expected);
    }
}
