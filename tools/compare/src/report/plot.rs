//! The plot: bars of operations per second, one panel for each cell, as SVG.

use std::fmt::Write;

use super::{cells, grouped};
use crate::options::Store;
use crate::rounds::Row;
use crate::window::Run;

const PANEL: f64 = 440.0;
const MARGIN: f64 = 16.0;
const BAR: f64 = 20.0;
/// The width of the column with the stores' names.
const NAMES: f64 = 92.0;
/// The width that is reserved beside the longest bar for its number.
const NUMBERS: f64 = 76.0;
/// The height of a panel's title.
const TITLE: f64 = 24.0;

/// The style sheet. It sets the background too, so that the plot is readable on any page.
const STYLE: &str = "\
<style>
.page { fill: #ffffff } text { fill: #24292f } .title { font-weight: bold }
.first { fill: #2471a3 } .other { fill: #8fb3cc } .limit { fill: #c9ced3 } .spread { stroke: #24292f }
@media (prefers-color-scheme: dark) {
.page { fill: #1c2128 } text { fill: #dfe5eb }
.first { fill: #4a9fd8 } .other { fill: #41647d } .limit { fill: #4b535c } .spread { stroke: #dfe5eb }
}
</style>
";

pub fn plot(rows: &[Row]) -> String {
    let mut panels = String::new();
    let mut top = MARGIN + TITLE;
    let cells = Vec::from_iter(cells(rows));
    for pair in cells.chunks(2) {
        for (at, cell) in pair.iter().enumerate() {
            panel(&mut panels, cell, MARGIN + at as f64 * (PANEL + MARGIN), top);
        }
        let bars = pair.iter().map(|cell| cell.len()).max().unwrap_or(0);
        top += TITLE + bars as f64 * BAR + MARGIN;
    }
    let width = MARGIN + cells.len().clamp(1, 2) as f64 * (PANEL + MARGIN);
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {top}\" width=\"{width}\" height=\"{top}\" \
         font-family=\"sans-serif\" font-size=\"12\">\n\
         <title>Operations per second</title>\n{STYLE}\
         <rect class=\"page\" width=\"100%\" height=\"100%\" rx=\"6\"/>\n\
         <text x=\"{MARGIN}\" y=\"22\">Operations per second: median, and a line from the slowest to the fastest round\
         </text>\n{panels}</svg>\n"
    )
}

fn panel(out: &mut String, rows: &[Row], left: f64, top: f64) {
    let most = rows.iter().map(|row| row.spread().1).fold(1.0, f64::max);
    let start = left + NAMES;
    let x = |rate: f64| start + (PANEL - NAMES - NUMBERS) * rate / most;
    let y = top + 14.0;
    text(out, "title", left, y, &title(&rows[0]));
    for (at, row) in rows.iter().enumerate() {
        let top = top + TITLE + at as f64 * BAR;
        let class = match row.store {
            Store::Null => "limit",
            _ if at == 0 => "first",
            _ => "other",
        };
        let (rate, (least, most)) = (row.median(Run::rate), row.spread());
        let (width, height, middle) = (x(rate) - start, BAR - 5.0, top + BAR / 2.0 - 2.5);
        text(out, "name", left, top + 12.0, row.name());
        line(
            out,
            format_args!(
                "<rect class=\"{class}\" x=\"{start}\" y=\"{top}\" width=\"{width:.1}\" height=\"{height}\"/>"
            ),
        );
        let (from, to) = (x(least), x(most));
        line(out, format_args!("<path class=\"spread\" d=\"M{from:.1} {middle}H{to:.1}\"/>"));
        text(out, "rate", to.max(x(rate)) + 6.0, top + 12.0, &grouped(rate));
    }
}

/// A panel's title, such as "put, synced, 3 nodes, 100 bytes, 64 connections, pipe 16".
fn title(row: &Row) -> String {
    let synced = match row.synced {
        Some(true) => ", synced",
        Some(false) => ", synced later",
        None => "",
    };
    let (cell, operation) = (&row.cell, row.cell.name());
    let connections = if cell.connections == 1 { "connection" } else { "connections" };
    format!(
        "{operation}{synced}, {} nodes, {} bytes, {} {connections}, pipe {}",
        cell.nodes, cell.bytes, cell.connections, cell.pipe
    )
}

/// All text is the tool's own and needs no escapes.
fn text(out: &mut String, class: &str, x: f64, y: f64, text: &str) {
    line(out, format_args!("<text class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\">{text}</text>"));
}

fn line(out: &mut String, element: std::fmt::Arguments<'_>) {
    writeln!(out, "{element}").expect("a string takes all text");
}
