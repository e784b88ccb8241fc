//! `history`: lists the versions of a key, or purges them.

use ringdove_protocol::key::Key;
use ringdove_protocol::wire::VersionPage;
use serde_json::json;

use crate::cli::args::{Common, Format, HistoryArgs};
use crate::cli::connection::{Client, connect, key_of};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::output::confirm::confirm;
use crate::cli::render::{self, json_line};
use crate::cli::requests::past::past_error;
use crate::cli::words::{count, time};

/// How much of each value the table needs.
const PREVIEW_BYTES: u32 = 512;

/// Lists or purges the versions of a key.
pub(crate) async fn history(
    common: &Common,
    args: &HistoryArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let key = key_of(&args.key)?;
    let client = connect(common).await?;
    if args.purge {
        return purge(&client, &key, args, output).await;
    }
    let page = versions(&client, &key, args, output.format).await?;
    if output.format == Format::Json {
        output.print(render::versions_json(&page));
        return Ok(if page.versions.is_empty() { Exit::NotFound } else { Exit::Ok });
    }
    let range = match page.first_readable {
        Some(first) => format!("the bucket can be read at any time from {} on", time(first)),
        None => "the bucket's history is still being prepared".to_owned(),
    };
    if page.versions.is_empty() {
        let next = "check the key, and its bucket";
        return Err(CliError::new(Exit::NotFound, format!("{key} has no versions"), range, next)
            .naming_bucket_of(&key));
    }
    output.print(render::versions_text(&page.versions, output.width, output.paint));
    if let Some(next) = page.next {
        output.note(&format!(
            "there are older versions; add --from {}",
            render::versions_cursor(next)
        ));
    }
    output.note(&range);
    Ok(Exit::Ok)
}

/// As many versions as the arguments ask for, as one page.
async fn versions(
    client: &Client,
    key: &Key,
    args: &HistoryArgs,
    format: Format,
) -> Result<VersionPage, CliError> {
    let mut history = client.history(key);
    if let Some(level) = args.level.read_level {
        history = history.level(level);
    }
    if args.available {
        history = history.available();
    }
    if format == Format::Table {
        history = history.previews(PREVIEW_BYTES);
    }
    let mut all = VersionPage::default();
    all.next = args.from;
    loop {
        let wanted = args.most - all.versions.len() as u32;
        let page = history.versions(all.next, wanted).await;
        let page = page.map_err(|error| past_error(key.bucket(), error))?;
        all.versions.extend(page.versions);
        all.next = page.next;
        all.first_readable = page.first_readable;
        if all.next.is_none() || all.versions.len() >= args.most as usize {
            return Ok(all);
        }
    }
}

async fn purge(
    client: &Client,
    key: &Key,
    args: &HistoryArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    if !args.yes {
        confirm(
            &format!("erase the replaced and deleted values of {key} for good"),
            "nothing was erased",
            output,
        )?;
    }
    let erased = client.history(key).purge().await;
    let erased = erased.map_err(|error| {
        let mut failure = past_error(key.bucket(), error);
        if failure.exit == Exit::LevelNotMet {
            "a purge needs every replica of the key; try again when all are up"
                .clone_into(&mut failure.next);
        }
        failure
    })?;
    output.print(match output.format {
        Format::Json => json_line(&json!({ "purged": erased })),
        Format::Table => format!(
            "{} {} of {key} erased\n",
            output.paint.good("ok"),
            count(erased, "version", "versions")
        ),
    });
    Ok(Exit::Ok)
}
