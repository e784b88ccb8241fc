//! `siblings resolve --all` and `--prefix`: resolves many keys in the same way.
//!
//! Invariant: each key that still has a conflict afterwards is listed, with the reason.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringdove_client::{GetResponse, RequestError};
use ringdove_protocol::key::{Key, VALUE_BYTES_MAX, is_document_bucket};
use ringdove_protocol::wire::{KeyBounds, Level, TypedKey};
use serde::Serialize;

use super::merging::{by_history, reason};
use super::{LATEST, Replacement, confirm_unchanged, ttl};
use crate::cli::args::expiry::Expiry;
use crate::cli::args::{Common, Format, MergeKind, ResolveArgs};
use crate::cli::commands::siblings::{Conflicts, conflicts};
use crate::cli::connection::{Client, connect};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::output::confirm::confirm;
use crate::cli::render::siblings_caveats;
use crate::cli::render::{NumberedValues, json_line};
use crate::cli::requests::each_key::{
    KeyFile, KeyOutcome, Pass, PassEnd, is_about_one_key, note_empty_prefix,
};
use crate::cli::requests::key_pages::{KeyPages, KeyRange};
use crate::cli::requests::reads::read_omitted;
use crate::cli::requests::retries::{ATTEMPTS, retried, retryable_if_idempotent};
use crate::cli::words::{count, grouped};
use crate::merge::union_of;

/// How many keys are resolved at once. Each may have many large values.
const IN_FLIGHT: u16 = 32;
/// With more conflicts than these, every document is read.
const LISTED_CONFLICTS: u32 = 1_000;

/// What has happened to a key.
enum Resolution {
    Resolved,
    /// The conflict was gone already.
    NoConflict,
    Left(String),
}

#[derive(Debug, Default, Serialize)]
struct Tally {
    resolved: u64,
    left: u64,
    without_conflict: u64,
    dry_run: bool,
    interrupted: bool,
}

/// Resolves all keys in conflict, or those with a prefix.
pub(super) async fn resolve_many(
    common: &Common,
    args: &ResolveArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    if args.pick.as_deref().is_some_and(|pick| pick != LATEST) {
        return Err(CliError::usage(
            "a number or a dot names a value of one key",
            "use --pick latest, or --merge",
        ));
    }
    let bucket = (!args.all || args.bucket.bucket.is_some()).then(|| args.bucket.name().to_owned());
    bucket.as_ref().map(|it| Key::new(it, b"k")).transpose()?;
    let scope = bucket.as_ref().map_or("all buckets".to_owned(), |it| format!("bucket {it}"));
    note_empty_prefix(args.prefix.as_deref(), args.bucket.name(), output);
    let client = connect(common).await?;
    let Conflicts { found, silent } = conflicts(&client, bucket.clone(), LISTED_CONFLICTS).await?;
    siblings_caveats(&found, &silent).iter().for_each(|caveat| output.note(caveat));
    let prefix = args.prefix.as_ref().map(|it| it.as_encoded_bytes().to_vec()).unwrap_or_default();
    let pages = KeyPages::new(
        &client,
        KeyRange { bucket, prefix, bounds: KeyBounds::default() },
        String::new(),
    )?;
    // A list of keys shows one value for each document, so only the list of conflicts tells theirs.
    let listed = BTreeSet::from_iter(found.keys.iter().map(|it| (&it.bucket[..], &it.key[..])));
    let may_conflict = |TypedKey { info, .. }: &TypedKey| match is_document_bucket(&info.bucket) {
        true => found.more || listed.contains(&(&info.bucket[..], &info.key[..])),
        false => info.siblings > 1,
    };
    let keys = KeyFile::listed(pages, may_conflict, output).await?;
    if keys.count > 0 && !args.yes && !args.dry_run {
        let deed =
            if args.merge.is_some() { "merge the values" } else { "keep only the latest value" };
        confirm(
            &format!("{deed} of {} in {scope}", count(keys.count, "key", "keys")),
            "nothing was written",
            output,
        )?;
    }
    let format = output.format;
    let mut tally = Tally { dry_run: args.dry_run, ..Tally::default() };
    let report = |key: &Key, result: Result<Resolution, RequestError>| {
        let resolution = match result {
            Err(error) if is_about_one_key(&error) => Resolution::Left(error.problem()),
            other => other.map_err(|error| stopped(error, args))?,
        };
        let (counter, said) = match resolution {
            Resolution::Resolved => {
                (&mut tally.resolved, args.dry_run.then_some(("resolve", None)))
            }
            Resolution::NoConflict => (&mut tally.without_conflict, None),
            Resolution::Left(why) => (&mut tally.left, Some(("leave", Some(why)))),
        };
        *counter += 1;
        Ok(said.map(|(outcome, reason)| KeyOutcome { outcome, reason }.line(key, format)))
    };
    let shared = Arc::new(args.clone());
    let work = |key| {
        let (client, args) = (client.clone(), Arc::clone(&shared));
        // Each attempt reads again, so one after an unknown outcome finds what that has left.
        async move {
            retried(ATTEMPTS, retryable_if_idempotent, || resolve_one(&client, &key, &args)).await
        }
    };
    let end = keys
        .for_each(Pass { in_flight: IN_FLIGHT, writes: !args.dry_run }, output, work, report)
        .await?;
    tally.interrupted = end == PassEnd::Interrupted;
    output.print(match format {
        Format::Json => json_line(&tally),
        Format::Table => {
            let verb = if args.dry_run { "would be resolved" } else { "resolved" };
            let rest = if tally.interrupted { "; interrupted before the other keys" } else { "" };
            format!(
                "{} {verb}, {} left{rest}\n",
                count(tally.resolved, "key", "keys"),
                grouped(tally.left)
            )
        }
    });
    Ok(match tally {
        Tally { interrupted: true, .. } => Exit::Interrupted,
        Tally { left: 1.., .. } => Exit::Conflict,
        Tally { .. } => Exit::Ok,
    })
}

fn stopped(error: RequestError, args: &ResolveArgs) -> CliError {
    let mut failure = CliError::from(error);
    if !args.dry_run {
        "some keys may be resolved, and the command can be repeated".clone_into(&mut failure.state);
    }
    failure
}

/// Reads the values of a key that was listed with several. Only a minority may have one of them.
async fn read(client: &Client, key: &Key, args: &ResolveArgs) -> Result<GetResponse, RequestError> {
    let got = client.get(key).consistency(args.read.with(args.options)).await?;
    let wider = client.get(key).level(Level::All).available().await?;
    Ok(if wider.answered > got.answered { wider } else { got })
}

async fn resolve_one(
    client: &Client,
    key: &Key,
    args: &ResolveArgs,
) -> Result<Resolution, RequestError> {
    let left = |why: &str| Ok(Resolution::Left(why.to_owned()));
    let mut got = read(client, key, args).await?;
    let further = read_omitted(client, key, args.read.with(args.options), &mut got).await?;
    if !got.is_conflict() {
        if !args.dry_run {
            confirm_unchanged(client, key, args).await?;
        }
        return Ok(Resolution::NoConflict);
    }
    if got.omitted > 0 {
        return left("its values are too large for one answer");
    }
    let values = NumberedValues::of(&got).values;
    let sources = if args.merge.is_some() { &values[..] } else { &values[values.len() - 1..] };
    let merged = match args.merge {
        None => Ok(sources[0].bytes.clone()),
        Some(MergeKind::JsonUnion) => {
            union_of(&Vec::from_iter(values.iter().map(|it| it.bytes.clone())), None)
        }
        Some(kind) => match by_history(client, key, &got, kind).await? {
            Some(merged) => merged,
            None => return left("it has changed meanwhile"),
        },
    };
    let value = match merged {
        Ok(value) if value.len() > VALUE_BYTES_MAX => return left("the merged value is too large"),
        Ok(value) => value,
        Err(why) => return left(&reason(&why)),
    };
    if args.dry_run {
        return Ok(Resolution::Resolved);
    }
    let writing = args.write.with(args.options);
    let mut request =
        client.put(key, value).context(got.context).consistency(writing).no_default_ttl();
    let inherited = ttl::inherited(sources).filter(|_| !args.no_ttl).map(Expiry::At);
    if let Some(expiry) = args.ttl.map(Expiry::After).or(inherited) {
        let Some(ttl) = expiry.ttl() else {
            return left("the new value would have expired already");
        };
        request = request.with_ttl(ttl);
    }
    let done = Replacement { client, key, writing, further }.send(request).await?;
    match done.siblings {
        0 | 1 => Ok(Resolution::Resolved),
        _ => left("another value was written meanwhile"),
    }
}
