//! `bucket`: sets, lists and removes bucket policies. Not here: mapping Redis databases (`databases`).

use std::time::Duration;

use ringdove_protocol::ring::steps::SettingChange;
use ringdove_protocol::ring::{BucketPattern, EventClasses, Policies, PolicyEdit};

use super::databases::{self, Mapping};
use super::keys;
use crate::cli::args::{BucketCommand, Common, Format, PolicyArgs, SetPolicyArgs};
use crate::cli::connection::credentials::credentials;
use crate::cli::connection::{connect, connect_with};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::output::confirm::confirm;
use crate::cli::render;
use crate::cli::requests::history_room::{SmallDisk, small_disk};
use crate::cli::requests::redis_settings::redis_settings;

/// Runs a subcommand of `bucket`.
pub(crate) async fn bucket(
    common: &Common,
    args: &PolicyArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    match &args.command {
        BucketCommand::Set(set) => {
            let change =
                Change { pattern: &set.pattern, edit: Some(edit_of(set)), is_confirmed: set.yes };
            change_policy(common, change, output).await
        }
        BucketCommand::Unset { pattern, yes } => {
            change_policy(common, Change { pattern, edit: None, is_confirmed: *yes }, output).await
        }
        BucketCommand::Map { database, bucket, options } => {
            let mapping = Mapping { database: *database, bucket: Some(bucket), options: *options };
            databases::map(common, mapping, output).await
        }
        BucketCommand::Unmap { database, options } => {
            let mapping = Mapping { database: *database, bucket: None, options: *options };
            databases::map(common, mapping, output).await
        }
        BucketCommand::List => list(common, output).await,
        BucketCommand::Used => keys::buckets(common, output).await,
    }
}

fn edit_of(args: &SetPolicyArgs) -> PolicyEdit {
    /// What a flag and its opposite ask for; `None` without either.
    fn switch(on: bool, off: bool) -> Option<bool> {
        (on || off).then_some(on)
    }
    fn period(time: Option<Duration>, off: bool) -> Option<Option<u64>> {
        let ms = time.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        (ms.is_some() || off).then_some(ms)
    }
    let events = args.events.or(args.no_events.then_some(EventClasses::NONE));
    PolicyEdit::default()
        .with(args.read_level, PolicyEdit::read_level)
        .with(args.write_level, PolicyEdit::write_level)
        .with(switch(args.strict, args.no_strict), PolicyEdit::strict)
        .with(switch(args.local, args.no_local), PolicyEdit::local)
        .with(switch(args.available, args.no_available), PolicyEdit::available)
        .with(period(args.ttl, args.no_ttl), PolicyEdit::ttl_ms)
        .with(period(args.history, args.no_history), PolicyEdit::history_ms)
        .with(args.coordinator, PolicyEdit::coordinator)
        .with(events, PolicyEdit::events)
}

async fn list(common: &Common, output: &mut Output) -> Result<Exit, CliError> {
    let client = connect(common).await?;
    let policies = client.policies().await?;
    let redis = redis_settings(&client).await?;
    match output.format {
        Format::Json => output.print(render::buckets_json(&policies, &redis)),
        Format::Table if policies.is_empty() => output.print(
            "no bucket has a policy, so the default level is quorum; see `ringdove bucket set --help`\n",
        ),
        Format::Table => output.print(render::policies_text(&policies, output.paint)),
    }
    if output.format == Format::Table && !redis.is_default() {
        output.print(format!("\n{}", render::redis_settings_text(&redis)));
    }
    Ok(Exit::Ok)
}

/// An edit of the policy for a pattern, or without one the removal of that policy.
struct Change<'a> {
    pattern: &'a BucketPattern,
    edit: Option<PolicyEdit>,
    /// Whether it may delete history without asking.
    is_confirmed: bool,
}

async fn change_policy(
    common: &Common,
    Change { pattern, edit, mut is_confirmed }: Change<'_>,
    output: &mut Output,
) -> Result<Exit, CliError> {
    // A file with credentials may be a pipe, which can be read only once.
    let credentials = credentials(common)?;
    let client = connect_with(common, credentials.clone()).await?;
    let before = match client.policies().await {
        Err(error) if error.retryable() => return Err(error.into()),
        // If the list is refused, so is the change, which gives the better error.
        listed => Policies::from_iter(listed.unwrap_or_default()),
    };
    let policy = edit.as_ref().map(|edit| edit.applied_to(before.of_pattern(pattern)));
    let mut after = before.clone();
    after.set(pattern, policy);
    let period = after.of_pattern(pattern).history_ms.cmp(&before.of_pattern(pattern).history_ms);
    if !is_confirmed && period.is_lt() {
        let deed =
            format!("delete history of {pattern}, because its period would be shorter or none");
        confirm(&deed, "nothing was changed", output)?;
        is_confirmed = true;
    }
    if period.is_gt()
        && let Some(SmallDisk { name, data, free }) = small_disk(&client, common, credentials).await
    {
        output.note(&format!(
            "the history may not fit: it stores each value of {pattern} a second time, and {name} has \
             {} of data in all buckets and only {} free; if the room runs out, the history \
             waits and cannot be read, and `doctor` says so",
            render::words::size(data),
            render::words::size(free)
        ));
    }
    let change = match edit {
        Some(edit) => SettingChange::edit_policy(
            &before,
            pattern.clone(),
            edit.may_delete_history(is_confirmed),
        ),
        None => SettingChange::UnsetPolicy { pattern: pattern.clone(), is_confirmed },
    };
    let outcome = databases::send_setting(&client, change).await?;
    if outcome.changed && policy.is_some_and(|it| !it.events.is_none()) {
        databases::await_members(&client, outcome.epoch, output).await;
    }
    let (ok, epoch) = (output.paint.good("ok"), outcome.epoch);
    output.print(match (policy, outcome.changed) {
        _ if output.format == Format::Json => render::json_line(&outcome),
        (Some(_), true) => format!("{ok} the policy of {pattern} is set (epoch {epoch})\n"),
        (Some(_), false) => format!("{ok} {pattern} has this policy already\n"),
        (None, true) => format!("{ok} the policy of {pattern} is removed (epoch {epoch})\n"),
        (None, false) => format!("{ok} no policy is set for {pattern}; nothing was changed\n"),
    });
    if outcome.changed && period.is_gt() {
        output.note("the past can be read from when all members have prepared the history, which `doctor` shows");
    }
    if policy.is_some_and(|it| !it.events.is_none() && !it.events.reports(EventClasses::EVENTS)) {
        output.note(
            "these events send nothing by themselves: they need K or E, and a class such as A",
        );
    }
    if outcome.changed && policy.is_none() {
        let old = before.of_pattern(pattern);
        let command = output.advice.complete(&render::policy_command(pattern, &old));
        output.note(&format!("to set the removed options again: {command}"));
    }
    Ok(Exit::Ok)
}
