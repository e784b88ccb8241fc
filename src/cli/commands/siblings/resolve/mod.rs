//! `siblings resolve`: replaces conflicting values by one.
//!
//! The new value is picked, typed, merged (`merging`) or edited (`editing`). The common
//! ancestor comes from the history, or from a stale replica (`ancestor`). `many` resolves many keys.
//!
//! Invariant: the write replaces exactly the values that were read, so a value that is written
//! meanwhile stays, and is reported. If merging fails, the text is not edited, or the key has a value
//! that `--seen` does not name, nothing is written.

mod ancestor;
mod blocks;
mod editing;
mod editor;
mod many;
mod merging;
mod ttl;

use std::path::Path;

use bytes::Bytes;
use ringdove_client::{GetResponse, PutRequest, PutResponse, RequestError};
use ringdove_io::text;
use ringdove_protocol::key::{Key, VALUE_BYTES_MAX};
use ringdove_protocol::shell;
use ringdove_protocol::wire::{Answer, Conditions, Consistency, Explanation, Question};

use self::ancestor::{Ancestor, ancestor};
use self::editing::{Edits, edited, editor_for, kept_in, values_after_edit};
use self::editor::Draft;
use self::merging::{by_history, merge_error};
use crate::cli::args::expiry::Expiry;
use crate::cli::args::{Common, MergeKind, ResolveArgs};
use crate::cli::connection::{Client, connect, key_error, named_key};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::input::{file_bytes, not_text};
use crate::cli::output::Output;
use crate::cli::render::{self, NumberedValues, key_command};
use crate::cli::requests::past::{ancestry, is_of};
use crate::cli::requests::reads::{is_counter, not_found, note_omitted, note_short, read_omitted};
use crate::cli::requests::writes::{report, value_of};
use crate::cli::words::{self, count};
use crate::merge::{merge_with, union_of};

/// The word for the value that was written last.
const LATEST: &str = "latest";

/// Replaces exactly the values that were read by one new value.
pub(super) async fn resolve(
    common: &Common,
    args: &ResolveArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let Some(key) = &args.key else { return many::resolve_many(common, args, output).await };
    let key = named_key(&args.bucket, args.encoding, key.as_encoded_bytes())?;
    let written = args.value.as_deref().map(|typed| value_of(typed, output)).transpose()?;
    let given = args.base.as_deref().map(base_of).transpose()?;
    let edits = match &args.edited {
        Some(path) => Some(Edits::In(path.clone())),
        None => args.edit.then(|| editor_for(output).map(Edits::With)).transpose()?,
    };
    let client = connect(common).await?;
    let asks_replicas = (args.merge == Some(MergeKind::JsonUnion) || args.edit) && given.is_none();
    // This must precede the read, whose read repair would replace the ancestor on a stale replica.
    let explanation = if asks_replicas { explained(&client, &key).await } else { None };
    let reading = args.read.with(args.options);
    let failed = |error| key_error(&key, error);
    let mut got = client.get(&key).consistency(reading).await.map_err(failed)?;
    note_short(&got, output);
    let further = read_omitted(&client, &key, reading, &mut got).await.map_err(failed)?;
    if got.is_missing() {
        return Err(not_found(&key, &got));
    }
    let mut shown = NumberedValues::of(&got);
    check_seen(&key, &shown, &args.seen)?;
    let picked = args.pick.as_deref().map(|pick| picked(&key, &got, &shown, pick)).transpose()?;
    if written.is_none() && !got.is_conflict() {
        confirm_unchanged(&client, &key, args).await.map_err(failed)?;
        output.note(&format!("{key} has one value already; nothing was written"));
        return Ok(Exit::Ok);
    }
    if is_counter(&got) {
        return Err(CliError::new(
            Exit::Refused,
            format!("{key} is a counter, which has no conflict to resolve"),
            "nothing was written",
            format!("to replace its sum: {}", render::put_command(&key, "VALUE")),
        ));
    }
    note_omitted(&got, output);
    let mut draft = None;
    let value = if let Some(value) = written {
        value
    } else if let Some(index) = picked {
        shown.values[index].bytes.clone()
    } else if shown.values.len() == 1 {
        // The other values did not fit into the answer.
        return Err(too_large_to_merge(&key));
    } else {
        let base = match given {
            Some(text) => {
                let bytes = with_line_ends_of(&shown, text).into();
                Some(Base { label: "the common ancestor, as given".to_owned(), bytes })
            }
            None if args.merge == Some(MergeKind::JsonUnion) => {
                let base = known_base(explanation.as_ref(), &shown, output);
                if base.is_none()
                    && matches!(base_from_history(&client, &key, &got).await, Ok(Some(_)))
                {
                    output.note("json-union does not use the history, which has it; --merge json-lists does");
                }
                base
            }
            None if args.merge.is_some() => None,
            // The markers of a file that an earlier --edit left may depend on the ancestor.
            None => match base_from_history(&client, &key, &got).await? {
                None if args.edit => known_base(explanation.as_ref(), &shown, output),
                found => found,
            },
        };
        let siblings = Vec::from_iter(shown.values.iter().map(|it| it.bytes.clone()));
        let checked =
            |merged: Result<Bytes, _>| match merged.map_err(|why| merge_error(&key, &why, args))? {
                bytes if bytes.len() > VALUE_BYTES_MAX => Err(too_large_to_merge(&key)),
                bytes => Ok(bytes),
            };
        match (args.merge, edits) {
            (Some(MergeKind::JsonUnion), _) => {
                checked(union_of(&siblings, base.as_ref().map(|it| &it.bytes[..])))?
            }
            (Some(kind), _) => checked(match &base {
                Some(base) => merge_with(&siblings, &base.bytes, merging::lists_of(kind)),
                None => by_history(&client, &key, &got, kind)
                    .await?
                    .ok_or_else(|| changed_meanwhile(&key))?,
            })?,
            (None, Some(edits)) => {
                let (value, kept) =
                    edited(&client, &key, &shown, base.as_ref(), edits, &ttl::flags(args)).await?;
                let now = values_after_edit(&client, &key, reading, &kept).await?;
                ttl::update(&mut shown.values, &now.values);
                draft = Some(kept);
                value
            }
            (None, None) => {
                return Err(CliError::usage(
                    "no value was chosen",
                    "add --merge, --edit, --value or --pick",
                ));
            }
        }
    };
    let writing = args.write.with(args.options);
    let mut request = client.put(&key, value).context(got.context.clone()).consistency(writing);
    // The flags and the siblings decide on the TTL, also if that means none.
    request = request.no_default_ttl();
    let inherits = args.ttl.is_none() && !args.no_ttl;
    let sources = picked.map_or(&shown.values[..], |index| &shown.values[index..=index]);
    let deadline = ttl::inherited(sources).filter(|_| inherits);
    if let Some(expiry) = args.ttl.map(Expiry::After).or(deadline.map(Expiry::At)) {
        request = request
            .with_ttl(expiry.ttl().ok_or_else(|| expired(&key, &got, expiry, draft.as_ref()))?);
    }
    let ended = Replacement { client: &client, key: &key, writing, further }.send(request).await;
    match (report(&key, ended, None, output, "resolved"), draft) {
        (Err(mut error), draft) => {
            if error.detail.as_deref() == Some("unknown") {
                // This command has no --retry, because it reads the values again each time.
                let show = key_command("siblings show", &key, "");
                error.next = format!("see whether it is resolved:\n{show}");
            }
            error.lines.extend(draft.as_ref().map(kept_in));
            Err(error)
        }
        (Ok(done), draft) => {
            if let Some(draft) = draft {
                draft.remove();
            }
            if inherits && let Some(note) = ttl::note(&shown.values, picked.is_some(), deadline) {
                output.note(&note);
            }
            if done.siblings > 1 { Err(siblings_remain(&key, &done)) } else { Ok(Exit::Ok) }
        }
    }
}

/// Has the write level confirm a key that needs no resolution, which may be so because of an earlier
/// attempt with an unknown outcome. A change of the TTL whose condition never holds does that.
async fn confirm_unchanged(
    client: &Client,
    key: &Key,
    args: &ResolveArgs,
) -> Result<(), RequestError> {
    let never = Conditions { earlier: true, ..Conditions::default() };
    let request = client
        .persist(key)
        .conditions(never)
        .consistency(args.read.read_level, args.write.with(args.options));
    request.await.map(drop)
}

/// The write that replaces all values of a read. One request can carry only the context of one answer.
struct Replacement<'a> {
    client: &'a Client,
    key: &'a Key,
    writing: Consistency,
    /// The contexts of the values that did not fit into the first answer.
    further: Vec<Bytes>,
}

impl Replacement<'_> {
    /// Writes the new value, and only then deletes the further ones, so that a failure loses nothing.
    async fn send(self, put: PutRequest<'_, RequestError>) -> Result<PutResponse, RequestError> {
        let mut done = put.await?;
        for context in self.further {
            let delete = self.client.delete(self.key).context(context).consistency(self.writing);
            done.siblings = delete.await?.siblings;
        }
        // Only a read tells whether the stored writes of a document conflict.
        if done.siblings > 1
            && self.key.is_document()
            && let Ok(read) = self.client.get(self.key).consistency(self.writing).await
        {
            done.siblings = read.values.len() as u16 + read.omitted;
        }
        Ok(done)
    }
}

/// Fails if the key has a value that the person who chose has not seen.
fn check_seen(key: &Key, shown: &NumberedValues, seen: &[String]) -> Result<(), CliError> {
    let unseen = shown.values.iter().filter(|value| !seen.contains(&value.dot)).count();
    if seen.is_empty() || shown.seen(key).iter().all(|name| seen.iter().any(|it| it == name)) {
        return Ok(());
    }
    let what =
        if unseen == 0 { "a version".to_owned() } else { count(unseen as u64, "value", "values") };
    Err(CliError::new(
        Exit::Conflict,
        format!("{key} has {what} that --seen does not name"),
        "nothing was written",
        format!("look again: {}", key_command("siblings show", key, "")),
    ))
}

/// The error when the new value would inherit a deadline that has passed, as after a long time in
/// the editor.
fn expired(key: &Key, got: &GetResponse, expiry: Expiry, draft: Option<&Draft>) -> CliError {
    let context = data_encoding::BASE64URL_NOPAD.encode(&got.context);
    let at = words::time(expiry.deadline());
    let next = match draft {
        // With the context, this replaces no value that has come since the read.
        Some(draft) => format!(
            "to write the edited text without a TTL:\n{} < {}",
            render::put_command_with(key, "-", &shell::option("--context", context)),
            shell::path(draft.path())
        ),
        None => {
            "if the clock of this machine is wrong, set it, or add --ttl or --no-ttl".to_owned()
        }
    };
    let what = format!("the new value of {key} would have expired at {at}, which has passed");
    let mut error = CliError::new(Exit::Error, what, "nothing was written", next);
    error.lines.extend(draft.map(kept_in));
    error
}

/// The error when the values that were read are resolved, but the key has others.
fn siblings_remain(key: &Key, done: &PutResponse) -> CliError {
    CliError::new(
        Exit::Conflict,
        format!("{key} still has {} conflicting values", done.siblings),
        "the values that were read are replaced; those written since remain",
        key_command("siblings show", key, ""),
    )
}

/// The index of the picked value, which is given by its displayed number or by its dot.
fn picked(
    key: &Key,
    got: &GetResponse,
    shown: &NumberedValues,
    pick: &str,
) -> Result<usize, CliError> {
    if pick == LATEST {
        return shown
            .values
            .len()
            .checked_sub(1)
            .filter(|_| got.omitted == 0)
            .ok_or_else(|| too_large_to_merge(key));
    }
    let by_dot = shown.values.iter().position(|value| value.dot == pick);
    let number = pick.trim_start_matches('#').parse::<usize>().ok();
    let by_number = number.filter(|number| (1..=shown.values.len()).contains(number));
    by_dot.or(by_number.map(|number| number - 1)).ok_or_else(|| {
        let values = count(got.values.len() as u64, "value", "values");
        CliError::new(
            Exit::Usage,
            format!("{key} has {values} now, and none has the number or dot {pick}"),
            "nothing was written",
            format!("look again: {}", key_command("siblings show", key, "")),
        )
    })
}

/// The common ancestor of the siblings.
struct Base {
    label: String,
    bytes: Bytes,
}

/// The common ancestor in the key's history, if there is exactly one.
async fn base_from_history(
    client: &Client,
    key: &Key,
    got: &GetResponse,
) -> Result<Option<Base>, CliError> {
    let found =
        ancestry(client, key).await?.filter(|it| is_of(it, got)).and_then(|it| it.ancestors);
    let Some([ancestor]) = found.as_deref() else { return Ok(None) };
    let label = format!(
        "the common ancestor, written by {} at {}",
        ancestor.writer,
        words::time(ancestor.written_at)
    );
    Ok(Some(Base { label, bytes: ancestor.bytes.clone() }))
}

fn changed_meanwhile(key: &Key) -> CliError {
    let what = format!("the values of {key} have changed while they were read");
    CliError::new(Exit::Conflict, what, "nothing was written", "run the command again")
}

/// Asks what each member holds of the key; `None` if that fails.
async fn explained(client: &Client, key: &Key) -> Option<Explanation> {
    let question = Question::Explain { bucket: key.bucket().to_owned(), key: key.key().to_vec() };
    match client.ask(question).await {
        Ok(Answer::Explain(explanation)) => Some(explanation),
        Ok(_) | Err(_) => None,
    }
}

/// The common ancestor, if a node still has it. Prints a note about the result either way.
fn known_base(
    explanation: Option<&Explanation>,
    shown: &NumberedValues,
    output: &mut Output,
) -> Option<Base> {
    let dots: Vec<String> = shown.values.iter().map(|value| value.dot.clone()).collect();
    let found = explanation.map_or(Ancestor::Nowhere, |explained| ancestor(explained, &dots));
    match found {
        Ancestor::Held { by, shown } => {
            let at = words::time(shown.written_at_ms);
            let from = format!("written by {} via {} at {at}", shown.written_by, shown.via);
            output.note(&format!("{by} still has the common ancestor, {from}"));
            let label = format!("the common ancestor, {from}");
            Some(Base { label, bytes: shown.head.into() })
        }
        Ancestor::TooLong { by, len } => {
            output.note(&format!(
                "the common ancestor on {by} is too long to be used ({}); --base FILE gives one",
                words::size(len)
            ));
            None
        }
        Ancestor::Nowhere => {
            output.note(
                "the common ancestor is unknown, so removals cannot be detected; --base FILE gives one",
            );
            None
        }
    }
}

/// Reads the file that was given as the common ancestor.
fn base_of(path: &Path) -> Result<String, CliError> {
    let state = "nothing was sent";
    let bytes = file_bytes(path, VALUE_BYTES_MAX as u64, state)?;
    text::decode_keeping_line_ends(&bytes).map_err(|why| not_text(Some(path), &why, state))
}

/// Converts the line ends of a file to LF, because editors change them. If a sibling contains a CR,
/// line ends are data, and stay as they are.
fn with_line_ends_of(shown: &NumberedValues, text: String) -> String {
    let are_data = shown.values.iter().any(|value| value.bytes.contains(&b'\r'));
    if are_data { text } else { text::with_line_feeds(&text) }
}

fn keep_one(key: &Key) -> String {
    format!("choose one of them: {}", key_command("siblings show", key, ""))
}

fn too_large_to_merge(key: &Key) -> CliError {
    CliError::new(
        Exit::Error,
        format!("the values of {key} are too large together to be merged"),
        "nothing was written",
        keep_one(key),
    )
}
