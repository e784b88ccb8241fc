//! `siblings list` as text and JSON.

use ringdove_protocol::wire::SiblingList;

use super::columns::columns;
use super::json_line;
use super::keys::{KeyJson, key_text};
use super::paint::Paint;
use super::values::command_with_key;
use super::words::{count, list};

/// A table of the keys with conflicting values, and the command that shows the first. `complete`
/// adds the user's connection flags to that command.
pub(crate) fn siblings_text(
    answer: &SiblingList,
    paint: Paint,
    complete: impl Fn(&str) -> String,
) -> String {
    let mut text = String::new();
    if let Some(first) = answer.keys.first() {
        let mut rows = vec![["BUCKET", "KEY", "VALUES"].map(str::to_owned).to_vec()];
        rows.extend(
            answer.keys.iter().map(|line| {
                vec![line.bucket.clone(), key_text(&line.key), line.siblings.to_string()]
            }),
        );
        text.push_str(&columns(&rows, &[2], |row, _, cell| match row {
            0 => paint.dim(cell),
            _ => cell.to_owned(),
        }));
        text.push('\n');
        let keys = count(answer.keys.len() as u64, "key has", "keys have");
        let more = if answer.more { ", and there are more: raise --limit" } else { "" };
        text.push_str(&format!("{keys} conflicting values{more}.\n"));
        let show = command_with_key("siblings show", (&first.bucket, &first.key), "", "");
        text.push_str(&format!("next:  {}\n", complete(&show)));
    } else if answer.missing.is_empty() {
        text.push_str("No key has conflicting values.\n");
    } else {
        text.push_str("No conflict was found.\n");
    }
    text.extend(unanswered(answer).map(|it| format!("No answer from {it} here.\n")));
    text
}

/// A note on the members because of which the list may be incomplete, if there are any.
pub(crate) fn siblings_caveat(answer: &SiblingList) -> Option<String> {
    unanswered(answer).map(|it| format!("no answer from {it}"))
}

/// The members that have not answered in full, and what follows from that.
fn unanswered(answer: &SiblingList) -> Option<String> {
    let they = if answer.missing.len() == 1 { "it is" } else { "they are" };
    let names = list(&answer.missing);
    (!answer.missing.is_empty())
        .then(|| format!("{names}, or {they} still catching up, so some keys may be missing"))
}

/// The keys with conflicting values, as an array of `{bucket, key, siblings}`. A key that is not
/// UTF-8 is in `key_base64`.
pub(crate) fn siblings_json(answer: &SiblingList) -> String {
    let lines = answer.keys.iter();
    let lines = lines.map(|line| KeyJson::new(&line.bucket, &line.key, line.siblings));
    json_line(&lines.collect::<Vec<_>>())
}
