//! The values of a key in the order of their writes, with lines from each to those whose writers
//! had read it.

use ringdove_protocol::causality::DotSet;

use super::graph::{Event, Row, draw};
use super::history::{History, HistoryValue};
use crate::render::paint::Paint;
use crate::render::words::{list, preview, time, time_of_day, wrapped};

pub(super) fn timeline(history: &History<'_>, width: usize, paint: Paint) -> String {
    // Writes of which no member has a value any more are drawn once, above everything.
    let past =
        history.values.iter().any(|entry| entry.parents.is_empty() && !entry.earlier.is_empty());
    let shift = usize::from(past);
    let mut events = Vec::new();
    if past {
        let mut all = DotSet::EMPTY;
        history.values.iter().for_each(|entry| all.union(&entry.earlier));
        let slot = history.explanation.slot;
        let text = vec![format!("earlier writes in slot {slot}: {}", history.named(&all))];
        events.push(Event { parents: Vec::new(), reaches_bottom: false, mark: '○', text });
    }
    for entry in &history.values {
        let mut parents: Vec<usize> = entry.parents.iter().map(|parent| parent + shift).collect();
        if past && parents.is_empty() && !entry.earlier.is_empty() {
            parents.push(0);
        }
        events.push(Event {
            parents,
            reaches_bottom: entry.live,
            mark: if entry.live { '●' } else { '○' },
            text: beside(history, entry, width),
        });
    }
    let widest = |rows: &[Row]| rows.iter().map(|row| row.lines.chars().count()).max().unwrap_or(0);
    // The text fits beside the lines, however many there are.
    let room = width.saturating_sub(widest(&draw(&events, "")) + 5);
    for event in &mut events {
        event.text = event.text.iter().flat_map(|line| wrap_line(line, room)).collect();
    }
    let rows = draw(&events, &bottom(history));
    let lanes = widest(&rows);
    let mut text = String::new();
    for row in rows {
        let padding = " ".repeat(lanes - row.lines.chars().count());
        let entry = row.event.and_then(|at| at.checked_sub(shift)).map(|at| &history.values[at]);
        let said = match entry {
            Some(entry) => painted(entry, &row.text, paint),
            None => row.text.clone(),
        };
        let line = format!("  {}{padding}   {said}", paint.nth(0, &row.lines));
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// Wraps a line to `room` characters, keeping its indent.
fn wrap_line(line: &str, room: usize) -> Vec<String> {
    let words = line.trim_start();
    let indent = &line[..line.len() - words.len()];
    // A value's first line already fits.
    if indent.is_empty() || line.chars().count() <= room {
        return vec![line.to_owned()];
    }
    wrapped(words, indent, &format!("{indent}  "), room).lines().map(str::to_owned).collect()
}

fn painted(entry: &HistoryValue<'_>, line: &str, paint: Paint) -> String {
    match line.strip_prefix(&entry.label) {
        Some(rest) if entry.live => format!("{}{rest}", paint.bold(&entry.label)),
        Some(rest) => paint.dim(&format!("{}{rest}", entry.label)),
        None => paint.dim(line),
    }
}

/// The text beside a value's mark: the value, its writer, and the values that its writer had read.
fn beside(history: &History<'_>, entry: &HistoryValue<'_>, width: usize) -> Vec<String> {
    let shown = entry.shown;
    let value = preview(&shown.head, shown.len, width.saturating_sub(36).max(20));
    let indent = " ".repeat(entry.label.chars().count() + 2);
    let mut lines = vec![
        format!("{}  {value}", entry.label),
        format!(
            "{indent}{} wrote it via {} at {} as {}",
            shown.written_by,
            shown.via,
            time_of_day(shown.written_at_ms),
            history.named(&shown.own_dot()),
        ),
        format!("{indent}after reading {}", seen(history, entry)),
    ];
    if let Some(at) = shown.expires_at_ms {
        lines.push(format!("{indent}expires at {}", time(at)));
    }
    if let Some(first) = entry.attempt_of {
        let first = &history.values[first].label;
        lines.push(format!("{indent}a retry of the write of {first}"));
    }
    lines
}

/// The values that a writer had read, in words.
fn seen(history: &History<'_>, entry: &HistoryValue<'_>) -> String {
    let mut parts = history.labels(&entry.saw);
    if !entry.earlier.is_empty() {
        parts.push(format!("earlier {}", history.named(&entry.earlier)));
    }
    match parts.is_empty() {
        false => list(&parts),
        true if entry.saw_retired_actors() => "only writes under retired actor IDs".to_owned(),
        true => "nothing".to_owned(),
    }
}

fn bottom(history: &History<'_>) -> String {
    match history.live_writes() {
        0 => "no value".to_owned(),
        1 => "one value".to_owned(),
        many if !history.has_conflict() => format!("one document, merged from {many} writes"),
        many => format!("{many} values, because no write has replaced them all"),
    }
}
