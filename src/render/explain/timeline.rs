//! The values of a key in the order of their writes, with lines from each to those whose writers
//! had read it.

use super::graph::{Event, Row, draw};
use super::history::{History, HistoryValue};
use crate::causality::DotSet;
use crate::render::paint::Paint;
use crate::render::words::{list, preview, time, time_of_day, wrapped};

pub(super) fn timeline(story: &History<'_>, width: usize, paint: Paint) -> String {
    // Writes of which no member has a value any more are drawn once, above everything.
    let past = story.values.iter().any(|told| told.parents.is_empty() && !told.earlier.is_empty());
    let shift = usize::from(past);
    let mut events = Vec::new();
    if past {
        let mut all = DotSet::EMPTY;
        story.values.iter().for_each(|told| all.union(&told.earlier));
        let slot = story.explanation.slot;
        let text = vec![format!("earlier writes in slot {slot}: {}", story.named(&all))];
        events.push(Event { parents: Vec::new(), reaches_bottom: false, mark: '○', text });
    }
    for told in &story.values {
        let mut parents: Vec<usize> = told.parents.iter().map(|parent| parent + shift).collect();
        if past && parents.is_empty() && !told.earlier.is_empty() {
            parents.push(0);
        }
        events.push(Event {
            parents,
            reaches_bottom: told.live,
            mark: if told.live { '●' } else { '○' },
            text: beside(story, told, width),
        });
    }
    let widest = |rows: &[Row]| rows.iter().map(|row| row.lines.chars().count()).max().unwrap_or(0);
    // The text fits beside the lines, however many there are.
    let room = width.saturating_sub(widest(&draw(&events, "")) + 5);
    for event in &mut events {
        event.text = event.text.iter().flat_map(|line| wrap_line(line, room)).collect();
    }
    let rows = draw(&events, &bottom(story));
    let lanes = widest(&rows);
    let mut text = String::new();
    for row in rows {
        let padding = " ".repeat(lanes - row.lines.chars().count());
        let told = row.event.and_then(|at| at.checked_sub(shift)).map(|at| &story.values[at]);
        let said = match told {
            Some(told) => painted(told, &row.text, paint),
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

fn painted(told: &HistoryValue<'_>, line: &str, paint: Paint) -> String {
    match line.strip_prefix(&told.label) {
        Some(rest) if told.live => format!("{}{rest}", paint.bold(&told.label)),
        Some(rest) => paint.dim(&format!("{}{rest}", told.label)),
        None => paint.dim(line),
    }
}

/// The text beside a value's mark: the value, its writer, and the values that its writer had read.
fn beside(story: &History<'_>, told: &HistoryValue<'_>, width: usize) -> Vec<String> {
    let shown = told.shown;
    let value = preview(&shown.head, shown.len, width.saturating_sub(36).max(20));
    let indent = " ".repeat(told.label.chars().count() + 2);
    let mut lines = vec![
        format!("{}  {value}", told.label),
        format!(
            "{indent}{} wrote it via {} at {} as {}",
            shown.written_by,
            shown.via,
            time_of_day(shown.written_at_ms),
            story.named(&shown.own_dot()),
        ),
        format!("{indent}after reading {}", seen(story, told)),
    ];
    if let Some(at) = shown.expires_at_ms {
        lines.push(format!("{indent}expires at {}", time(at)));
    }
    if let Some(first) = told.attempt_of {
        let first = &story.values[first].label;
        lines.push(format!("{indent}a retry of the write of {first}"));
    }
    lines
}

/// The values that a writer had read, in words.
fn seen(story: &History<'_>, told: &HistoryValue<'_>) -> String {
    let mut parts = story.labels(&told.saw);
    if !told.earlier.is_empty() {
        parts.push(format!("earlier {}", story.named(&told.earlier)));
    }
    match parts.is_empty() {
        false => list(&parts),
        true if told.saw_retired_actors() => "only writes under retired actor IDs".to_owned(),
        true => "nothing".to_owned(),
    }
}

fn bottom(story: &History<'_>) -> String {
    match story.live_writes() {
        0 => "no value".to_owned(),
        1 => "one value".to_owned(),
        many => format!("{many} values, because no write has replaced them all"),
    }
}
