//! `delete --prefix`: lists and counts the keys first, and then deletes exactly those.
//!
//! Invariant: nothing is deleted before the user confirms, at the prompt or with `--yes`. A key
//! that is created after the count stays.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};

use ringdove_protocol::key::{DEFAULT_BUCKET, Key};
use ringdove_protocol::shell;
use ringdove_protocol::wire::KeyBounds;

use crate::cli::args::{BoundArgs, Common, DeleteArgs, KeyEncoding};
use crate::cli::bulk::{self, LineSource};
use crate::cli::connection::{Client, connect};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::output::confirm::confirm;
use crate::cli::render;
use crate::cli::requests::key_pages::{
    KeyPages, KeyRange, NO_PATTERN, PAGE_KEYS, bounds_of, is_like_pattern, no_space, progress,
};
use crate::cli::words::count;

/// A sorted list visits only the keys of its range, but costs far more for each than a scan in token
/// order. So the scan is cheaper once the range has more than all keys divided by this.
const SORTED_SHARE_DIVISOR: u64 = 32;

/// Deletes all keys of a bucket that begin with `prefix`, within the bounds that the arguments name.
pub(crate) async fn delete_prefix(
    common: &Common,
    args: &DeleteArgs,
    prefix: &OsStr,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let bucket = args.bucket.name();
    Key::new(bucket, b"k")?;
    let bounds = BoundArgs { start: args.start.clone(), end: args.end.clone() };
    let bounds = bounds_of(&bounds, KeyEncoding { key_base64: false })?;
    if prefix.is_empty() && bounds == KeyBounds::default() {
        return Err(CliError::usage(
            "an empty prefix would delete every key of the bucket",
            format!("if you mean that: {}", crate::render::delete_all_command(bucket)),
        ));
    }
    let client = connect(common).await?;
    let range = KeyRange {
        bucket: Some(bucket.to_owned()),
        prefix: prefix.as_encoded_bytes().to_vec(),
        bounds,
    };
    let mut pages = KeyPages::new(&client, range.clone(), String::new())?.for_deletion();
    let (keys, found) = collect(&client, &mut pages, output).await?;
    if found == 0 && bucket == DEFAULT_BUCKET && range.prefix.contains(&b'/') {
        output.note("no key of the bucket default has this prefix; name another bucket with -b");
    }
    if found == 0 && is_like_pattern(&range.prefix) {
        output.note(&format!("no key has this prefix. {NO_PATTERN}"));
    }
    if found > 0 && !args.yes {
        let parts = [
            ("with the prefix", &range.prefix),
            ("from", &range.bounds.start),
            ("before", &range.bounds.end),
        ];
        let parts = parts.into_iter().filter(|(_, key)| !key.is_empty());
        let parts =
            Vec::from_iter(parts.map(|(words, key)| format!("{words} {}", shell::quote(key))));
        confirm(
            &format!(
                "delete {} in bucket {bucket} {}",
                count(found, "key", "keys"),
                parts.join(" ")
            ),
            "nothing was deleted",
            output,
        )?;
    }
    let exit = bulk::delete(common, args, LineSource::Listed(Box::new(keys)), output).await?;
    pages.check("all keys that were found are deleted, as counted above")?;
    Ok(exit)
}

/// Writes all keys into a temporary file, and counts them.
async fn collect(
    client: &Client,
    pages: &mut KeyPages,
    output: &Output,
) -> Result<(File, u64), CliError> {
    let new_file = || tempfile::tempfile().map(BufWriter::new).map_err(|error| no_space(&error));
    let mut file = new_file()?;
    let mut found = 0;
    let mut sorted_max = None;
    let bar = progress(output);
    while let Some(keys) = pages.next(PAGE_KEYS).await? {
        if pages.is_sorted() && pages.cursor().is_some() {
            if sorted_max.is_none() {
                // Without a status the list stays sorted, which only takes longer.
                let total = client.status().await.map_or(u64::MAX, |status| status.keys);
                sorted_max = Some(total / SORTED_SHARE_DIVISOR);
            }
            if sorted_max.is_some_and(|most| found + keys.len() as u64 > most) {
                pages.restart_unsorted();
                file = new_file()?;
                found = 0;
                bar.set_position(0);
                continue;
            }
        }
        bar.inc(keys.len() as u64);
        for line in &keys {
            file.write_all(render::key_json(line).as_bytes()).map_err(|error| no_space(&error))?;
        }
        found += keys.len() as u64;
    }
    bar.finish_and_clear();
    let file = file.into_inner().map_err(io::IntoInnerError::into_error);
    let rewound = file.and_then(|mut file| file.rewind().map(|()| file));
    Ok((rewound.map_err(|error| no_space(&error))?, found))
}
