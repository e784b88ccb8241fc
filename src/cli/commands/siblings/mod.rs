//! `siblings list`, `show` and `resolve`: the commands about keys with conflicting values.

mod resolve;

use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{Answer, Consistency, Question, SiblingList};

use self::resolve::resolve;
use crate::cli::args::{Common, Format, KeyArgs, SiblingsArgs, SiblingsCommand};
use crate::cli::connection::{Client, connect, key_error, key_of, member_names, wrong_answer};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::{self, NumberedValues};
use crate::cli::requests::past::{is_of, shown_ancestry};
use crate::cli::requests::reads::{not_found, note_omitted, note_short, read_omitted};

/// Runs a command about siblings.
pub(crate) async fn siblings(
    common: &Common,
    args: &SiblingsArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    match &args.command {
        SiblingsCommand::List { bucket, limit, available } => {
            list(common, bucket.clone(), *limit, *available, output).await
        }
        SiblingsCommand::Show { key, level, options } => {
            show_one(common, key, level.with(*options), output).await
        }
        SiblingsCommand::Resolve(args) => resolve(common, args, output).await,
    }
}

async fn list(
    common: &Common,
    bucket: Option<String>,
    limit: u32,
    is_available: bool,
    output: &mut Output,
) -> Result<Exit, CliError> {
    if let Some(bucket) = &bucket {
        Key::new(bucket, b"k")?;
    }
    let client = connect(common).await?;
    let Conflicts { found, silent } = conflicts(&client, bucket, limit).await?;
    match output.format {
        Format::Table => {
            let complete = |command: &str| output.advice.complete(command);
            output.print(render::siblings_text(&found, &silent, output.paint, complete));
        }
        Format::Json => {
            output.print(render::siblings_json(&found));
            render::siblings_caveats(&found, &silent).iter().for_each(|it| output.note(it));
        }
    }
    if found.lacks_quorum && !is_available {
        return Err(CliError::new(
            Exit::LevelNotMet,
            "too few replicas have answered, so conflicts may be missing",
            "the list is incomplete",
            "run it again when `ringdove status` reports a healthy cluster, or add --available",
        ));
    }
    Ok(Exit::Ok)
}

/// The keys with siblings, and the members that do not answer.
struct Conflicts {
    found: SiblingList,
    silent: Vec<String>,
}

async fn conflicts(
    client: &Client,
    bucket: Option<String>,
    limit: u32,
) -> Result<Conflicts, CliError> {
    let Answer::Siblings(found) = client.ask(Question::Siblings { bucket, limit }).await? else {
        return Err(wrong_answer());
    };
    // The list does not tell the members that are catching up from those that did not answer.
    let silent = if found.missing.is_empty() { Vec::new() } else { client.status().await?.missing };
    Ok(Conflicts { found, silent })
}

async fn show_one(
    common: &Common,
    key: &KeyArgs,
    chosen: Consistency,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let key = key_of(key)?;
    let client = connect(common).await?;
    let failed = |error| key_error(&key, error);
    let mut got = client.get(&key).consistency(chosen).await.map_err(failed)?;
    note_short(&got, output);
    read_omitted(&client, &key, chosen, &mut got).await.map_err(failed)?;
    let ancestry =
        if got.is_conflict() { shown_ancestry(&client, &key, output).await } else { None };
    let ancestry = ancestry.filter(|it| is_of(it, &got));
    if output.format == Format::Json {
        let form = render::with_version(render::get_form(&key, &got), got.version());
        output.print(render::json_line(&render::with_ancestor(form, ancestry.as_ref())));
        return Ok(if got.is_missing() { Exit::NotFound } else { Exit::Ok });
    }
    if got.is_missing() {
        return Err(not_found(&key, &got));
    }
    let names = member_names(&client).await;
    let all = got.values.len() + usize::from(got.omitted);
    let heading = match all {
        1 => format!("{key} has one value and no conflict.\n\n"),
        _ => format!("{key} has {all} conflicting values.\n\n"),
    };
    output.print(heading);
    let width = output.width.saturating_sub(10);
    let shown = NumberedValues::of(&got);
    for line in render::siblings_lines(&shown, &names, width, output.paint) {
        output.print(format!("  {line}\n"));
    }
    if let Some(ancestry) = &ancestry {
        output.print(render::ancestor_text(ancestry, output.width, output.paint, |at| {
            format!("#{}", at + 1)
        }));
    }
    if all > 1 {
        let values = Vec::from_iter(got.values.iter().map(|(_, value)| value.bytes.clone()));
        let merge = render::merge_command(&key, ancestry.as_ref(), render::can_unite(&values));
        let seen = shown.seen(&key);
        let commands = merge.into_iter().chain([
            render::pick_first_command(&key, &seen),
            render::resolve_command(&key, "--value MERGED", &seen),
            render::key_command("siblings resolve", &key, "--edit"),
        ]);
        let commands = Vec::from_iter(commands.map(|it| output.advice.complete(&it)));
        output.print(format!("\nnext:  {}\n", commands.join("\n       ")));
    }
    note_omitted(&got, output);
    Ok(Exit::Ok)
}
