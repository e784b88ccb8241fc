//! `siblings list` as text and JSON.

use ringdove_protocol::units::until_caught_up;
use ringdove_protocol::wire::SiblingList;

use super::columns::columns;
use super::json_line;
use super::keys::{KeyJson, key_text};
use super::paint::Paint;
use super::values::command_with_key;
use super::words::{count, list};

/// A table of the keys with conflicting values, and the command that shows the first. `complete`
/// adds the user's connection flags to that command. For `silent`, see [`siblings_caveats`].
pub(crate) fn siblings_text(
    answer: &SiblingList,
    silent: &[String],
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
        text.push_str("No conflict was found so far.\n");
    }
    for caveat in siblings_caveats(answer, silent) {
        let (first, rest) = caveat.split_at(1);
        text.push_str(&format!("{}{rest}.\n", first.to_uppercase()));
    }
    text
}

/// Notes on why the list may be incomplete. `silent` are the members that do not answer; the others
/// that the list names are catching up.
pub(crate) fn siblings_caveats(answer: &SiblingList, silent: &[String]) -> Vec<String> {
    let behind = Vec::from_iter(answer.missing.iter().filter(|it| !silent.contains(it)).cloned());
    let no_answer = (!silent.is_empty())
        .then(|| format!("no answer from {}, so some conflicts may be missing", list(silent)));
    let not_final = (!behind.is_empty())
        .then(|| format!("the list of conflicts is not final {}", until_caught_up(&behind)));
    no_answer.into_iter().chain(not_final).collect()
}

/// The keys with conflicting values, as an array of `{bucket, key, siblings}`. A key that is not
/// UTF-8 is in `key_base64`.
pub(crate) fn siblings_json(answer: &SiblingList) -> String {
    let lines = answer.keys.iter();
    let lines = lines.map(|line| KeyJson::new(&line.bucket, &line.key, line.siblings));
    json_line(&lines.collect::<Vec<_>>())
}
