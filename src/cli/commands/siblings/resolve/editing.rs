//! `--edit` and `--edited`: a person merges the siblings in a file.
//!
//! Invariant: once the file has the person's work, every error names it. Not here: the conflict
//! markers (`blocks`), and the file and the editor's process (`editor`).

use std::path::PathBuf;

use bytes::Bytes;
use ringdove_io::text::{self, NotText};
use ringdove_protocol::key::Key;
use ringdove_protocol::shell;
use ringdove_protocol::wire::Consistency;

use super::blocks::{Blocks, Edited, Side};
use super::editor::{Draft, editor};
use super::{Base, keep_one, with_line_ends_of};
use crate::cli::connection::{Client, key_error, member_names};
use crate::cli::error::{self, CliError};
use crate::cli::exit::Exit;
use crate::cli::input::not_text;
use crate::cli::output::Output;
use crate::cli::render::{self, LiveValue, NumberedValues, key_command};
use crate::cli::requests::reads::read_omitted;
use crate::cli::requests::writes::check_value;
use crate::cli::words;

/// The source of the edited text.
pub(super) enum Edits {
    /// An editor that will be opened now.
    With(String),
    /// A file that an earlier `--edit` left.
    In(PathBuf),
}

/// The editor, if the command can be used interactively.
pub(super) fn editor_for(output: &Output) -> Result<String, CliError> {
    if output.reads_stdin {
        return editor();
    }
    Err(CliError::usage(
        "--edit cannot open an editor here, because the demo reads the terminal",
        "use --pick, --value or --merge, or edit from another terminal with --endpoint",
    ))
}

/// The edited value, and the file that it is in.
pub(super) async fn edited(
    client: &Client,
    key: &Key,
    shown: &NumberedValues,
    base: Option<&Base>,
    edits: Edits,
    ttl_flags: &str,
) -> Result<(Bytes, Draft), CliError> {
    let names = member_names(client).await;
    let label = |(index, value): (usize, &LiveValue)| {
        let via = names.get(&value.member).cloned();
        let via = via.unwrap_or_else(|| format!("member {}", value.member));
        let at = words::time(value.written_at_ms);
        format!("#{} written by {} via {via} at {at}", index + 1, value.written_by)
    };
    let labels: Vec<String> = shown.values.iter().enumerate().map(label).collect();
    let texts = labels.iter().zip(&shown.values);
    let sides = texts.map(|(label, value)| side(key, label, &value.bytes));
    let sides: Vec<Side<'_>> = sides.collect::<Result<_, _>>()?;
    let base = base.map(|base| side(key, &base.label, &base.bytes)).transpose()?;
    let blocks = Blocks::of(&sides, base);
    let (draft, failed) = match edits {
        Edits::With(editor) => {
            let draft = Draft::new(key, &blocks.text)?;
            let failed = match draft.edit(&editor) {
                Ok(status) if status.success() => None,
                Ok(status) => Some(format!("the editor failed ({status})")),
                Err(error) => Some(format!("the editor did not start: {error}")),
            };
            (draft, failed)
        }
        Edits::In(path) => (Draft::existing(path), None),
    };
    let name = draft.path().display().to_string();
    let saved = draft.read().map_err(|error| CliError::io(&name, &error, "nothing was written"))?;
    let saved = match saved_text(&saved, shown) {
        Ok(saved) => with_line_ends_of(shown, saved),
        Err(why) => {
            let mut failure = not_text(Some(draft.path()), &why, "nothing was written");
            failure.lines.push(kept_in(&draft));
            return Err(failure);
        }
    };
    let made = blocks.edited(&saved);
    let not_edited = |why: &str, draft: Option<&Draft>| {
        let mut error = CliError::new(
            Exit::Error,
            why,
            "nothing was written",
            way_on(key, shown, draft, ttl_flags),
        );
        error.lines.extend(draft.map(kept_in));
        error
    };
    let unused = matches!(made, Edited::Unchanged | Edited::Empty);
    let why = match (failed, made) {
        (None, Edited::Value(value)) => {
            return match check_value(value.len()) {
                Ok(()) => Ok((value.into(), draft)),
                Err(failure) => Err(not_edited(&failure.what, Some(&draft))),
            };
        }
        (Some(why), _) => why,
        (None, Edited::Unchanged) => "the file was not changed".to_owned(),
        (None, Edited::Empty) => "the file is empty".to_owned(),
        (None, Edited::Marker(line)) => format!("line {line} is still a conflict marker"),
    };
    if unused {
        draft.remove();
        return Err(not_edited(&why, None));
    }
    Err(not_edited(&why, Some(&draft)))
}

/// A value as text to be edited.
fn side<'a>(key: &Key, label: &'a str, bytes: &'a [u8]) -> Result<Side<'a>, CliError> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(Side { label, text }),
        Err(_) => Err(CliError::new(
            Exit::Error,
            format!("{label} is not text, so it cannot be edited"),
            "nothing was written",
            keep_one(key),
        )),
    }
}

/// The advice when editing gave no value. `draft` is the file with the user's work, if there is any.
fn way_on(key: &Key, shown: &NumberedValues, draft: Option<&Draft>, ttl_flags: &str) -> String {
    let resolve = |flags: &str| {
        render::resolve_command(key, &format!("{flags}{ttl_flags}"), &shown.seen(key))
    };
    match draft {
        Some(draft) => {
            let write = resolve(&format!("--edited {}", shell::path(draft.path())));
            format!("finish the file, then write it:\n{write}")
        }
        None => error::explained(&[
            (key_command("siblings resolve", key, &format!("--edit{ttl_flags}")), "again"),
            (
                resolve(if key.is_document() { "--value '{}'" } else { "--value ''" }),
                "to write an empty value",
            ),
        ]),
    }
}

pub(super) fn kept_in(draft: &Draft) -> String {
    format!("the edited text is kept in {}", draft.path().display())
}

/// Decodes the text that an editor saved.
fn saved_text(saved: &[u8], shown: &NumberedValues) -> Result<String, NotText> {
    text::decode_keeping_line_ends(saved).or_else(|why| {
        // Zero bytes are no sign of another encoding if the siblings themselves have some.
        let is_alike = |value: &LiveValue| value.bytes.contains(&0);
        let text = std::str::from_utf8(saved).ok().filter(|_| shown.values.iter().any(is_alike));
        text.map(str::to_owned).ok_or(why)
    })
}

/// Reads the key again, because an edit takes long. A delete or a new TTL leaves no sibling, so the
/// write alone would undo it unnoticed.
pub(super) async fn values_after_edit(
    client: &Client,
    key: &Key,
    reading: Consistency,
    draft: &Draft,
) -> Result<NumberedValues, CliError> {
    let read = async {
        let mut got = client.get(key).consistency(reading).await?;
        read_omitted(client, key, reading, &mut got).await.map(|_| got)
    };
    let mut error = match read.await {
        Ok(got) if !got.is_missing() => return Ok(NumberedValues::of(&got)),
        Ok(_) => CliError::new(
            Exit::Conflict,
            format!("{key} has expired or was deleted while it was edited"),
            "nothing was written",
            format!(
                "to write the edited text all the same, without a TTL:\n{} < {}",
                render::put_command_with(key, "-", "--blind"),
                shell::path(draft.path())
            ),
        ),
        Err(error) => key_error(key, error),
    };
    error.lines.push(kept_in(draft));
    Err(error)
}
