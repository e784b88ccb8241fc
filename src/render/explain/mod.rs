//! `explain`: the history of a key, its copies, and why its values conflict.
//!
//! Invariant: causes come from `history`, which uses only dots and contexts; wall-clock times are
//! additional information.

mod graph;
mod history;
mod json;
mod reasons;
mod timeline;

use std::collections::BTreeSet;
use std::fmt::Write as _;

use self::history::History;
pub(crate) use self::json::explain_json;
use ringdove_protocol::causality::DotSet;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{Ancestry, ConflictSide, Explanation, FieldConflict, ReplicaInfo};

use self::reasons::reasons;
use self::timeline::timeline;
use super::{
    ancestor_text, can_unite, key_command, merge_command, pick_first_command, resolve_command,
};
use crate::render::columns::{columns, folded};
use crate::render::paint::Paint;
use crate::render::words::{count, day, is_json_document, list, wrapped};

/// What the caller knows about a key beyond the copies of its plain values.
#[derive(Debug, Default)]
pub(crate) struct Remarks {
    /// Replaces the verdict.
    pub(crate) verdict: Option<String>,
    /// Ends the outlook.
    pub(crate) outlook: Option<String>,
    /// The common ancestor of the siblings, if the bucket keeps history.
    pub(crate) ancestry: Option<Ancestry>,
    /// The union of the siblings, if it was asked for.
    pub(crate) union: Option<super::UnionJson>,
}

/// The explanation as text. `complete` adds the user's connection flags to the commands that it
/// suggests.
pub(crate) fn explain_text(
    key: &Key,
    explanation: &Explanation,
    ancestry: Option<&Ancestry>,
    width: usize,
    paint: Paint,
    complete: impl Fn(&str) -> String,
) -> String {
    let history = History::of(explanation);
    let mut text = format!("{}\n", paint.bold(&verdict(key, &history)));
    let _ = writeln!(text, "{}", paint.dim(&placement(&history)));
    if let Some(fields) = explanation.conflicts.as_ref().filter(|it| !it.is_empty()) {
        // The texts are those of clients, and must not reach a terminal as commands.
        let shown = |text: &str| text.replace(char::is_control, " ");
        let _ = writeln!(text, "\n{}\n", paint.bold("Fields in conflict"));
        for FieldConflict { path, sides } in fields {
            let _ = writeln!(text, "  {}", shown(path));
            for ConflictSide { writer, value } in sides {
                let what =
                    value.as_ref().map_or("removed it".to_owned(), |it| format!("wrote {it}"));
                let _ = writeln!(text, "    {}", shown(&format!("{writer} {what}")));
            }
        }
    }
    if !history.values.is_empty() {
        let days: BTreeSet<String> =
            history.values.iter().map(|entry| day(entry.shown.written_at_ms)).collect();
        let days = list(&days.into_iter().collect::<Vec<_>>());
        let _ = writeln!(text, "\n{}", paint.bold("History"));
        let about = format!(
            "A line leads from a value to a later one whose writer had read it. Times are UTC, {days}."
        );
        let _ = writeln!(text, "{}", paint.dim(&wrapped(&about, "", "", width)));
        text.push_str(&timeline(&history, width, paint));
    }
    let why = reasons(&history);
    if !why.is_empty() {
        let heading =
            if history.has_conflict() { "Why they conflict" } else { "How it came about" };
        let _ = writeln!(text, "\n{}\n", paint.bold(heading));
        why.iter().for_each(|sentence| text.push_str(&wrapped(sentence, "  ", "  ", width)));
    }
    if let Some(ancestry) = ancestry {
        let label = |index: usize| {
            let dot = ancestry.siblings[index].dot.to_string();
            history.values.iter().find(|it| it.shown.dot == dot).map_or(dot, |it| it.label.clone())
        };
        text.push_str(&ancestor_text(ancestry, width, paint, label));
    }
    let _ = writeln!(text, "\n{}\n", paint.bold("Copies"));
    text.push_str(&holders(&history, width, paint));
    let outlook = outlook(&history);
    if !outlook.is_empty() {
        text.push('\n');
        outlook.iter().for_each(|sentence| text.push_str(&wrapped(sentence, "  ", "  ", width)));
    }
    if history.has_conflict() && key.is_document() {
        // The sides of a document are not the stored values that are labelled above.
        let commands = [
            key_command("siblings show", key, ""),
            key_command("siblings resolve", key, "--pick latest"),
        ];
        let _ = writeln!(
            text,
            "\n{} {}",
            paint.bold("next:"),
            commands.map(|it| complete(&it)).join("\n      ")
        );
    } else if history.has_conflict() {
        let mut live = Vec::from_iter(history.values.iter().filter(|it| it.live));
        live.sort_by_key(|it| it.label != "#1");
        let seen = Vec::from_iter(live.iter().map(|it| it.shown.dot.as_str()));
        // Of long values only the beginning is known, so their merge cannot be tried.
        let unites = match live.iter().all(|it| it.shown.head.len() as u64 == it.shown.len) {
            true => can_unite(&Vec::from_iter(live.iter().map(|it| it.shown.head.clone().into()))),
            false => live.iter().all(|it| is_json_document(&it.shown.head, it.shown.len)),
        };
        let by_hand =
            [pick_first_command(key, &seen), resolve_command(key, "--value MERGED", &seen)];
        let commands = merge_command(key, ancestry, unites).into_iter().chain(by_hand);
        let commands = Vec::from_iter(commands.map(|it| complete(&it)));
        let _ = writeln!(text, "\n{} {}", paint.bold("next:"), commands.join("\n      "));
    }
    text
}

/// The state of the key in one sentence.
fn verdict(key: &Key, history: &History<'_>) -> String {
    let missing = !history.explanation.missing.is_empty();
    match history.live_writes() {
        0 if history.explanation.replicas.is_empty() => {
            format!("{key}: no member answered.")
        }
        0 if missing => format!("{key} has no value on the members that answered."),
        0 => format!("{key} has no value."),
        1 if missing => format!("{key} has one value on the members that answered."),
        1 => match lagging_replicas(history).as_slice() {
            [] => format!("{key} has one value, on every replica."),
            lacking => {
                let names: Vec<&str> = lacking.iter().map(|r| r.name.as_str()).collect();
                let verb = if names.len() == 1 { "lacks" } else { "lack" };
                format!("{key} has one value, but {} {verb} it.", list(&names))
            }
        },
        many if !history.has_conflict() => {
            let members = if missing { " on the members that answered" } else { "" };
            format!("{key} has {many} concurrent writes{members}, which merge into one document.")
        }
        many if let Some(fields) = &history.explanation.conflicts => {
            let fields = count(fields.len() as u64, "field", "fields");
            format!("{key} has {many} concurrent writes, which conflict in {fields}.")
        }
        many if missing => {
            format!("{key} has {many} conflicting values on the members that answered.")
        }
        many => format!("{key} has {many} conflicting values."),
    }
}

fn placement(history: &History<'_>) -> String {
    let explanation = history.explanation;
    let answered = explanation.replicas.len();
    let asked = answered + explanation.missing.len();
    format!(
        "slot {} · replicas {} · {answered} of {} answered",
        explanation.slot,
        list(&history.replicas()),
        count(asked as u64, "member", "members"),
    )
}

fn holders(history: &History<'_>, width: usize, paint: Paint) -> String {
    let clock = format!("CLOCK OF SLOT {}", history.explanation.slot);
    let mut rows = vec![
        ["NODE", "ROLE", "HAS", "LACKS", "REPLACED", "HINTS", &clock].map(str::to_owned).to_vec(),
    ];
    let mut replicas: Vec<&ReplicaInfo> = history.explanation.replicas.iter().collect();
    replicas.sort_by_key(|replica| (!replica.owner, &replica.name));
    let interesting = |replica: &&&ReplicaInfo| {
        replica.owner || !replica.hints.is_empty() || !replica.values.is_empty()
    };
    rows.extend(replicas.iter().filter(interesting).map(|replica| holder(history, replica)));
    let replica_set: BTreeSet<String> = history.replicas().into_iter().collect();
    for name in history.missing() {
        let role = if replica_set.contains(&name) { "replica" } else { "other" };
        rows.push(vec![name, role.to_owned(), "(no answer)".to_owned()]);
    }
    // Empty columns are left out.
    let used: Vec<usize> = (0..rows[0].len())
        .filter(|column| {
            *column < 3 || rows[1..].iter().any(|row| row.get(*column).is_some_and(|c| c != "-"))
        })
        .collect();
    let kept = |row: Vec<String>| {
        let cells = row.into_iter().enumerate().filter(|(column, _)| used.contains(column));
        cells.map(|(_, cell)| cell).collect::<Vec<_>>()
    };
    let rows: Vec<Vec<String>> = rows.into_iter().map(kept).collect();
    let rows = folded(&rows, width.saturating_sub(2));
    let table = columns(&rows, &[], |row, _, cell| match row {
        0 => paint.dim(cell),
        _ if cell == "(no answer)" => paint.bad(cell),
        _ => cell.to_owned(),
    });
    table.lines().map(|line| format!("  {line}\n")).collect()
}

fn holder(history: &History<'_>, replica: &ReplicaInfo) -> Vec<String> {
    let labels = |values: Vec<usize>| match history.labels(&values) {
        labels if labels.is_empty() => "-".to_owned(),
        labels => labels.join(" "),
    };
    let lacks = if replica.owner { labels(history.lacked_by(replica)) } else { "-".to_owned() };
    let set = |dots: DotSet| format!("{{{}}}", history.named(&dots));
    let mut clock = set(replica.clock_dots());
    if !replica.residual.is_empty() {
        let _ = write!(clock, " and, for this key, {}", set(replica.residual_dots()));
    }
    vec![
        replica.name.clone(),
        if replica.owner { "replica" } else { "fallback" }.to_owned(),
        labels(history.held_by(replica)),
        lacks,
        labels(history.replaced_at(replica)),
        hints(history, replica),
        clock,
    ]
}

/// The hints that a node keeps for others: `#1 for d and e`.
fn hints(history: &History<'_>, replica: &ReplicaInfo) -> String {
    let mut owed: Vec<(String, Vec<&str>)> = Vec::new();
    for hint in &replica.hints {
        let label = |dot: DotSet| match history.values.iter().find(|it| it.shown.own_dot() == dot) {
            Some(entry) => entry.label.clone(),
            None => format!("{} (a delete, or replaced since)", history.named(&dot)),
        };
        let what = hint.dots().map(label).collect::<Vec<_>>().join(" ");
        match owed.iter_mut().find(|(other, _)| *other == what) {
            Some((_, targets)) => targets.push(&hint.owed_to),
            None => owed.push((what, vec![&hint.owed_to])),
        }
    }
    let parts: Vec<String> =
        owed.iter().map(|(what, targets)| format!("{what} for {}", list(targets))).collect();
    if parts.is_empty() { "-".to_owned() } else { parts.join("; ") }
}

/// The replicas that answered and lack a live value.
fn lagging_replicas<'s>(history: &'s History<'_>) -> Vec<&'s ReplicaInfo> {
    let replicas = history.explanation.replicas.iter().filter(|replica| replica.owner);
    replicas.filter(|replica| !history.lacked_by(replica).is_empty()).collect()
}

/// Sentences on what is still open: which replicas will be repaired, and which members did not
/// answer.
fn outlook(history: &History<'_>) -> Vec<String> {
    let mut sentences = Vec::new();
    let mut lacking: Vec<(Vec<usize>, Vec<&str>)> = Vec::new();
    for replica in lagging_replicas(history) {
        let lacked = history.lacked_by(replica);
        match lacking.iter_mut().find(|(other, _)| *other == lacked) {
            Some((_, names)) => names.push(&replica.name),
            None => lacking.push((lacked, vec![&replica.name])),
        }
    }
    for (lacked, names) in lacking {
        let verb = if names.len() == 1 { "lacks" } else { "lack" };
        let (names, lacked) = (list(&names), list(&history.labels(&lacked)));
        sentences.push(format!(
            "{names} still {verb} {lacked}, and will get it by a hint, read repair or anti-entropy."
        ));
    }
    if !history.explanation.missing.is_empty() {
        let missing = list(&history.missing());
        sentences.push(format!("No answer from {missing}, so some values may be missing here."));
    }
    sentences
}
