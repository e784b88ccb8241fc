//! `keys`: lists the keys of a bucket, or of all buckets. `bucket used` lists the buckets in the same way.
//!
//! Nodes list keys in byte order, a page at a time. Until a cluster has completed its upgrade they
//! list in token order, and this command sorts them.
//!
//! Invariant: memory does not grow with the number of keys. If a list may lack keys, the command
//! says so and ends with a distinct exit code.

mod sorter;

use std::collections::BTreeSet;

use indicatif::ProgressBar;
use ringdove_protocol::key::Key;
use ringdove_protocol::shell;
use ringdove_protocol::wire::{KeyBounds, TypedKey};

use self::sorter::Sorter;
use crate::cli::args::{Common, Format, KeysArgs};
use crate::cli::connection::{connect, key_bytes};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::input::is_plain_line;
use crate::cli::output::Output;
use crate::cli::render;
use crate::cli::requests::key_pages::{
    KeyPages, KeyRange, NO_PATTERN, PAGE_KEYS, bounds_of, is_like_pattern, no_space, progress,
};
use crate::cli::words::count;

/// Prints the keys of a bucket, or of all buckets.
pub(crate) async fn keys(
    common: &Common,
    args: &KeysArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let bucket = (!args.all_buckets).then(|| args.bucket.name().to_owned());
    if let Some(bucket) = &bucket {
        Key::new(bucket, b"k")?;
    }
    match args.from.as_ref().map(|cursor| cursor.parse::<u64>().is_ok()) {
        Some(true) if !args.unsorted => {
            return Err(CliError::usage(
                "this cursor works only with --unsorted",
                "add --unsorted",
            ));
        }
        Some(false) if args.unsorted => {
            return Err(CliError::usage("this cursor is of a sorted list", "leave out --unsorted"));
        }
        _ => {}
    }
    let mut bounds = bounds_of(&args.bounds, args.encoding)?;
    if let Some(after) = &args.after {
        let next = [key_bytes(args.encoding, after.as_encoded_bytes())?, vec![0]].concat();
        bounds = KeyBounds::new(bounds.start.max(next), bounds.end);
    }
    let client = connect(common).await?;
    let range = KeyRange { bucket, prefix: args.prefix.as_encoded_bytes().to_vec(), bounds };
    let mut pages = KeyPages::new(&client, range, args.from.clone().unwrap_or_default())?;
    // Lines without a bucket would not tell keys of two buckets apart.
    let mut printer =
        Printer { json: args.all_buckets || output.format == Format::Json, odd: 0, is_empty: true };
    if args.unsorted {
        pages = pages.unsorted();
        unsorted(&mut pages, args.most, &mut printer, output).await?;
    } else {
        sorted(&mut pages, args, &mut printer, output).await?;
    }
    if output.is_closed() {
        return Ok(Exit::Ok);
    }
    pages.check("the keys of all other members are listed")?;
    printer.check()?;
    if printer.is_empty && is_like_pattern(args.prefix.as_encoded_bytes()) {
        output.note(&format!("no key has this prefix. {NO_PATTERN}"));
    }
    Ok(Exit::Ok)
}

/// Prints the names of the buckets that have keys. It reads only the first keys of each.
pub(crate) async fn buckets(common: &Common, output: &mut Output) -> Result<Exit, CliError> {
    const FIRST_KEYS: u32 = 64;
    let client = connect(common).await?;
    let range = KeyRange { bucket: None, prefix: Vec::new(), bounds: KeyBounds::default() };
    let mut pages = KeyPages::new(&client, range, String::new())?;
    let mut names = BTreeSet::new();
    while let Some(keys) =
        pages.next(if pages.is_sorted() { FIRST_KEYS } else { PAGE_KEYS }).await?
    {
        if let Some(last) = keys.last() {
            pages.skip_bucket(&last.info.bucket);
        }
        names.extend(keys.into_iter().map(|key| key.info.bucket));
    }
    match output.format {
        Format::Json => output.print(render::json_line(&serde_json::json!({ "buckets": names }))),
        Format::Table => names.iter().for_each(|name| output.print(format!("{name}\n"))),
    }
    pages.check("the buckets of all other keys are listed")?;
    Ok(Exit::Ok)
}

/// Prints keys page by page, in the order of the ring.
async fn unsorted(
    pages: &mut KeyPages,
    most: Option<u64>,
    printer: &mut Printer,
    output: &mut Output,
) -> Result<(), CliError> {
    let mut left = most.unwrap_or(u64::MAX);
    while left > 0 && !output.is_closed() {
        let limit = left.min(PAGE_KEYS.into()) as u32;
        let page = pages.next(limit).await.map_err(|error| with_cursor(error, pages))?;
        let Some(keys) = page else { return Ok(()) };
        left = left.saturating_sub(keys.len() as u64);
        keys.iter().for_each(|line| printer.print(line, output));
        output.flush();
    }
    if let Some(cursor) = pages.cursor().filter(|_| !output.is_closed()) {
        output.note(&format!("there may be more keys; to continue, use --from {cursor}"));
    }
    Ok(())
}

/// Prints keys sorted by bucket and key.
async fn sorted(
    pages: &mut KeyPages,
    args: &KeysArgs,
    printer: &mut Printer,
    output: &mut Output,
) -> Result<(), CliError> {
    let most = args.most.map_or(usize::MAX, |most| usize::try_from(most).unwrap_or(usize::MAX));
    let mut first = FirstKeys { left: most, last: None, has_ended: false, printer };
    // One extra key shows whether the limit cuts the list short.
    let mut sorter = Sorter::new(most.saturating_add(1));
    let mut bar = None;
    while !first.has_ended {
        let wanted = if pages.is_sorted() { first.left.saturating_add(1) } else { usize::MAX };
        let page = pages.next(wanted.min(PAGE_KEYS as usize) as u32).await;
        let is_resumable = pages.is_sorted() && first.last.is_some();
        let page =
            page.map_err(|error| if is_resumable { with_cursor(error, pages) } else { error });
        let Some(keys) = page? else { break };
        if pages.is_sorted() {
            keys.into_iter().for_each(|line| first.print(line, args, output));
            output.flush();
        } else {
            bar.get_or_insert_with(|| progress(output)).inc(keys.len() as u64);
            keys.into_iter()
                .try_for_each(|line| sorter.add(line))
                .map_err(|error| no_space(&error))?;
        }
    }
    bar.inspect(ProgressBar::finish_and_clear);
    for line in sorter.sorted().map_err(|error| no_space(&error))? {
        if first.has_ended {
            break;
        }
        first.print(line.map_err(|error| no_space(&error))?, args, output);
    }
    Ok(())
}

/// Adds to an error how the list can be continued.
fn with_cursor(mut error: CliError, pages: &KeyPages) -> CliError {
    if let Some(cursor) = pages.cursor().filter(|cursor| !cursor.is_empty()) {
        error.next.push_str(&format!("\nto continue the list, add --from {cursor}"));
    }
    error
}

/// Prints the first keys of a sorted list, and then says how to get the next ones.
struct FirstKeys<'a> {
    left: usize,
    last: Option<TypedKey>,
    has_ended: bool,
    printer: &'a mut Printer,
}

impl FirstKeys<'_> {
    fn print(&mut self, line: TypedKey, args: &KeysArgs, output: &mut Output) {
        self.has_ended |= output.is_closed();
        if self.has_ended {
            return;
        }
        let Some(TypedKey { info: last, .. }) = self.last.as_ref().filter(|_| self.left == 0)
        else {
            self.printer.print(&line, output);
            self.left -= 1;
            self.last = Some(line);
            return;
        };
        let flags = if args.all_buckets {
            // A key alone would not tell the bucket.
            format!("--from {}", KeyBounds::cursor_at(&line.info.name()))
        } else {
            let (encoding, key) = render::key_argument(&last.key);
            format!("{} {encoding}", shell::option("--after", key))
        };
        output.note(&format!("there are more keys; to continue, use {}", flags.trim_end()));
        self.has_ended = true;
    }
}

/// Prints keys in a form that `--lines` of other commands can read.
struct Printer {
    json: bool,
    /// The number of keys that were not printed, because they cannot be written as a line of text.
    odd: u64,
    is_empty: bool,
}

impl Printer {
    fn print(&mut self, line: &TypedKey, output: &mut Output) {
        self.is_empty = false;
        if self.json {
            output.print(render::key_json(line));
        } else if is_plain_line(&line.info.key) {
            output.print(&line.info.key);
            output.print("\n");
        } else {
            self.odd += 1;
        }
    }

    fn check(&self) -> Result<(), CliError> {
        if self.odd == 0 {
            return Ok(());
        }
        let odd = count(self.odd, "key is", "keys are");
        Err(CliError::new(
            Exit::Error,
            format!(
                "{odd} not printed, because of tabs, line breaks or bytes that are not UTF-8, \
                 or because --lines would take them for another format"
            ),
            "all other keys are printed",
            "to print these, too, add -o json; `get --lines` and `delete --lines` read that",
        ))
    }
}
