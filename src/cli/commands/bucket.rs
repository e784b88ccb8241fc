//! `bucket`: sets, lists and removes bucket policies. Not here: mapping Redis databases (`databases`).

use ringdove_protocol::ring::{BucketPattern, BucketPolicy, EventClasses, Policies};

use super::databases::{self, Mapping};
use super::keys;
use crate::cli::args::{BucketCommand, Common, Format, PolicyArgs, SetPolicyArgs};
use crate::cli::connection::credentials::credentials;
use crate::cli::connection::{connect, connect_with};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::output::confirm::{confirm, confirm_at_terminal};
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
            let policy = Some(policy_of(set));
            change(common, Change { pattern: &set.pattern, policy, is_confirmed: set.yes }, output)
                .await
        }
        BucketCommand::Unset { pattern, yes } => {
            change(common, Change { pattern, policy: None, is_confirmed: *yes }, output).await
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

fn policy_of(args: &SetPolicyArgs) -> BucketPolicy {
    let mut policy = BucketPolicy::default();
    (policy.read_level, policy.write_level) = (args.read_level, args.write_level);
    (policy.strict, policy.local, policy.available) = (args.strict, args.local, args.available);
    policy.ttl_ms = args.ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
    policy.coordinator = args.coordinator;
    policy.history_ms = args.history.map(|period| period.as_millis() as u64);
    policy.events = args.events.unwrap_or_default();
    policy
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

/// A new policy for a pattern, or its removal.
struct Change<'a> {
    pattern: &'a BucketPattern,
    policy: Option<BucketPolicy>,
    /// Whether it may delete history, or begin one that may not fit, without asking.
    is_confirmed: bool,
}

/// Replaces the policy for a pattern, or removes it.
async fn change(
    common: &Common,
    Change { pattern, policy, is_confirmed }: Change<'_>,
    output: &mut Output,
) -> Result<Exit, CliError> {
    // A file with credentials may be a pipe, which can be read only once.
    let credentials = credentials(common)?;
    let client = connect_with(common, credentials.clone()).await?;
    let before = match client.policies().await {
        Err(error) if error.retryable() => return Err(error.into()),
        // If the list is refused, so is the change, which gives the better error.
        listed => listed.unwrap_or_default(),
    };
    let period = change_of_history(&before, pattern, policy);
    if !is_confirmed && period.is_lt() {
        let deed =
            format!("delete history of {pattern}, because its period would be shorter or none");
        confirm(&deed, "nothing was changed", output)?;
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
        if !is_confirmed {
            confirm_at_terminal("begin a history that may not fit", "nothing was changed", output)?;
        }
    }
    let outcome = match policy {
        Some(policy) => client.set_policy(pattern, policy).await,
        None => client.unset_policy(pattern).await,
    };
    let outcome = outcome.map_err(databases::failed)?;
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
    // `set` drops the flags that it is not given, which is easy to overlook.
    let mut earlier = Policies::default();
    before.iter().for_each(|(other, old)| earlier.set(other, Some(*old)));
    let dropped =
        earlier.of(pattern.as_str()).zip(policy).map(|(old, new)| render::dropped_flags(old, &new));
    if let Some(dropped) = dropped.filter(|it| !it.is_empty()) {
        output.note(&format!("{pattern} no longer has {}", render::words::list(&dropped)));
    }
    if let Some((_, old)) =
        before.iter().find(|(other, old)| other == pattern && Some(*old) != policy)
    {
        let command = output.advice.complete(&render::policy_command(pattern, old));
        output.note(&format!("to restore the previous policy: {command}"));
    }
    if let Some(policy) = policy
        && let Some(merged) = with_inherited(&before, pattern, policy)
    {
        let command = output.advice.complete(&render::policy_command(pattern, &merged));
        output.note(&format!(
            "{pattern} no longer inherits the options of a prefix, because policies are not \
             merged; to keep them: {command}"
        ));
    }
    Ok(Exit::Ok)
}

/// How the period of history that a pattern has changes with its new policy.
fn change_of_history(
    before: &[(BucketPattern, BucketPolicy)],
    pattern: &BucketPattern,
    policy: Option<BucketPolicy>,
) -> std::cmp::Ordering {
    let mut policies = Policies::default();
    before.iter().for_each(|(other, old)| policies.set(other, Some(*old)));
    // With its `*`, a prefix matches itself and shorter prefixes, but no name.
    let period = |policies: &Policies| policies.of(pattern.as_str()).and_then(|it| it.history_ms);
    let old = period(&policies);
    policies.set(pattern, policy);
    period(&policies).cmp(&old)
}

/// A pattern's first policy together with what the pattern has inherited from a prefix until now.
/// `None` if the policy takes nothing away.
fn with_inherited(
    before: &[(BucketPattern, BucketPolicy)],
    pattern: &BucketPattern,
    policy: BucketPolicy,
) -> Option<BucketPolicy> {
    let mut policies = Policies::default();
    for (other, old) in before {
        if other == pattern {
            return None;
        }
        policies.set(other, Some(*old));
    }
    // With its `*`, a prefix matches shorter prefixes but no name.
    let inherited = policies.of(pattern.as_str())?;
    let default = BucketPolicy::default();
    let mut merged = policy;
    if policy.read_level == default.read_level {
        merged.read_level = inherited.read_level;
    }
    if policy.write_level == default.write_level {
        merged.write_level = inherited.write_level;
    }
    if policy.coordinator == default.coordinator {
        merged.coordinator = inherited.coordinator;
    }
    merged.strict |= inherited.strict;
    merged.local |= inherited.local;
    merged.available |= inherited.available;
    merged.ttl_ms = policy.ttl_ms.or(inherited.ttl_ms);
    merged.history_ms = policy.history_ms.or(inherited.history_ms);
    if policy.events.is_none() {
        merged.events = inherited.events;
    }
    (merged != policy).then_some(merged)
}
