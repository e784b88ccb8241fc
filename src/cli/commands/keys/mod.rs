//! `keys`: lists the keys of a bucket, or of all buckets.
//!
//! Nodes list keys in the order of the ring, a page at a time. This command sorts them.
//!
//! Invariant: memory does not grow with the number of keys. If a list may lack keys, the command
//! says so and ends with a distinct exit code.

mod sorter;

use self::sorter::Sorter;
use crate::cli::args::{Common, Format, KeysArgs};
use crate::cli::connection::{connect, key_bytes};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::key_pages::{KeyPages, PAGE_KEYS, no_space, progress};
use crate::cli::output::Output;
use crate::cli::render;
use crate::cli::words::count;
use crate::key::Key;
use crate::shell;
use crate::wire::TypedKey;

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
    let client = connect(common).await?;
    let prefix = args.prefix.as_encoded_bytes().to_vec();
    let from = args.from.map_or_else(String::new, |from| from.to_string());
    let mut pages = KeyPages::new(&client, bucket, prefix, from)?;
    // Lines without a bucket would not tell keys of two buckets apart.
    let mut printer = Printer { json: args.all_buckets || output.format == Format::Json, odd: 0 };
    if args.unsorted {
        unsorted(&mut pages, args.most, &mut printer, output).await?;
    } else {
        sorted(&mut pages, args, &mut printer, output).await?;
    }
    if output.is_closed() {
        return Ok(Exit::Ok);
    }
    pages.check("the keys of all other members are listed")?;
    printer.check()?;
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
        let page = pages.next(limit).await.map_err(|mut error| {
            if let Some(cursor) = pages.cursor() {
                error.next.push_str(&format!("\nto continue the list, add --from {cursor}"));
            }
            error
        })?;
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

/// Prints keys sorted by bucket and key, once all pages have arrived.
async fn sorted(
    pages: &mut KeyPages,
    args: &KeysArgs,
    printer: &mut Printer,
    output: &mut Output,
) -> Result<(), CliError> {
    let most = args.most.map_or(usize::MAX, |most| usize::try_from(most).unwrap_or(usize::MAX));
    // One extra key shows whether the limit cut the list short.
    let mut sorter = Sorter::new(most.saturating_add(1));
    let after = args.after.as_ref().map(|after| key_bytes(args.encoding, after.as_encoded_bytes()));
    let after = after.transpose()?;
    let bar = progress(output);
    while let Some(keys) = pages.next(PAGE_KEYS).await? {
        bar.set_position(pages.done());
        let wanted = |line: &TypedKey| after.as_ref().is_none_or(|after| line.info.key > *after);
        for line in keys.into_iter().filter(wanted) {
            sorter.add(line).map_err(|error| no_space(&error))?;
        }
    }
    bar.finish_and_clear();
    let mut last = None;
    for (at, line) in sorter.sorted().map_err(|error| no_space(&error))?.enumerate() {
        let line = line.map_err(|error| no_space(&error))?;
        if at == most {
            let last = last.map_or_else(Vec::new, |line: TypedKey| line.info.key);
            let (encoding, key) = render::key_argument(&last);
            let flags = format!("{} {encoding}", shell::option("--after", key));
            output.note(&format!("there are more keys; to continue, use {}", flags.trim_end()));
            break;
        }
        if output.is_closed() {
            break;
        }
        printer.print(&line, output);
        last = Some(line);
    }
    Ok(())
}

/// Prints keys in a form that `--lines` of other commands can read.
struct Printer {
    json: bool,
    /// The number of keys that were not printed, because they cannot be written as a line of text.
    odd: u64,
}

impl Printer {
    fn print(&mut self, line: &TypedKey, output: &mut Output) {
        let is_line = |text: &str| !text.contains(['\n', '\r', '\t']);
        if self.json {
            output.print(render::key_json(line));
        } else if std::str::from_utf8(&line.info.key).is_ok_and(is_line) {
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
            format!("{odd} not printed, because of tabs, line breaks or bytes that are not UTF-8"),
            "all other keys are printed",
            "to print these, too, add -o json; `get --lines` and `delete --lines` read that",
        ))
    }
}
