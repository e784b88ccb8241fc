//! Automatic merges: the request for the ancestors, and the errors.

use bytes::Bytes;
use ringdove_client::{GetResponse, RequestError};
use ringdove_protocol::key::Key;
use ringdove_protocol::shell;
use ringdove_protocol::wire::{HistoryError, Level};

use crate::cli::args::{MergeKind, ResolveArgs};
use crate::cli::connection::Client;
use crate::cli::error::{CliError, explained};
use crate::cli::exit::Exit;
use crate::cli::render::key_command;
use crate::cli::requests::past::{history_error, is_of};
use crate::cli::words::count;
use crate::merge::{Conflict, Lists, MergeError, merge_by_history};

/// The most conflicts that are reported one by one.
const CONFLICTS_REPORTED_MAX: usize = 20;

/// The three-way merge of the values that a read has shown; `None` if the key has others by now.
pub(super) async fn by_history(
    client: &Client,
    key: &Key,
    got: &GetResponse,
    kind: MergeKind,
) -> Result<Option<Result<Bytes, MergeError>>, RequestError> {
    // The read may have found a sibling that only a minority has.
    let level = Level::Count(got.answered.max(1));
    match client.history(key).level(level).available().ancestry().await {
        Ok(ancestry) => {
            Ok(is_of(&ancestry, got).then(|| merge_by_history(&ancestry, lists_of(kind))))
        }
        Err(error) if history_error(&error) == Some(HistoryError::NotKept) => {
            Ok(Some(Err(MergeError::NoAncestor)))
        }
        Err(error) => Err(error),
    }
}

/// How a merge treats lists.
pub(super) fn lists_of(kind: MergeKind) -> Lists {
    match kind {
        MergeKind::Json => Lists::Exact,
        MergeKind::JsonLists => Lists::KeepingAdditions,
        MergeKind::JsonUnion => Lists::United,
    }
}

/// Why a key was not merged, in one line.
pub(super) fn reason(error: &MergeError) -> String {
    match error {
        MergeError::NoAncestor => "no history reaches back to the common ancestor".to_owned(),
        MergeError::NotJson(why) => why.clone(),
        MergeError::Conflicts(found) => match &found[..] {
            [first, _, ..] => format!("{first}; and {} more", found.len() - 1),
            all => String::from_iter(all.iter().map(ToString::to_string)),
        },
    }
}

/// The error for a key that was not merged. It lists the paths at which the siblings conflict.
pub(super) fn merge_error(key: &Key, error: &MergeError, args: &ResolveArgs) -> CliError {
    let command = |flags: &str, what| (key_command("siblings resolve", key, flags), what);
    let choose = (key_command("siblings show", key, ""), "choose one of them");
    let mut ways = vec![command("--edit", "by hand"), choose];
    let (exit, what) = match error {
        MergeError::NoAncestor => {
            ways.push(command("--merge json --base FILE", "if a file has the ancestor"));
            (Exit::Conflict, format!("{key} cannot be merged: {}", reason(error)))
        }
        MergeError::NotJson(why) => (Exit::Error, why.clone()),
        MergeError::Conflicts(found) => {
            if args.merge == Some(MergeKind::Json) && found.iter().all(Conflict::is_between_lists) {
                let base =
                    args.base.as_deref().map(|path| format!(" --base {}", shell::path(path)));
                let flags = format!("--merge json-lists{}", base.unwrap_or_default());
                ways.insert(0, command(&flags, "keep all additions and all removals"));
            }
            let places = count(found.len() as u64, "place", "places");
            (
                Exit::Conflict,
                format!(
                    "{key} cannot be merged: its values differ in {places}, and nothing says which is right"
                ),
            )
        }
    };
    let mut failure = CliError::new(exit, what, "nothing was written", explained(&ways));
    if let MergeError::Conflicts(found) = error {
        failure.lines.extend(found.iter().take(CONFLICTS_REPORTED_MAX).map(ToString::to_string));
        let more = found.len().saturating_sub(CONFLICTS_REPORTED_MAX);
        failure.lines.extend((more > 0).then(|| format!("and {more} more")));
    }
    failure
}
