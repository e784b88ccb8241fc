//! `bucket`: sets, lists and removes bucket policies.

use crate::cli::args::{BucketCommand, Common, Format, PolicyArgs, SetPolicyArgs};
use crate::cli::connection::connect;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render;
use crate::client::RequestError;
use crate::ring::{BucketPattern, BucketPolicy};

/// Runs a subcommand of `bucket`.
pub(crate) async fn bucket(
    common: &Common,
    args: &PolicyArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    match &args.command {
        BucketCommand::Set(set) => change(common, &set.pattern, Some(policy_of(set)), output).await,
        BucketCommand::Unset { pattern } => change(common, pattern, None, output).await,
        BucketCommand::List => list(common, output).await,
    }
}

fn policy_of(args: &SetPolicyArgs) -> BucketPolicy {
    let mut policy = BucketPolicy::default();
    (policy.read_level, policy.write_level) = (args.read_level, args.write_level);
    (policy.strict, policy.local, policy.available) = (args.strict, args.local, args.available);
    policy.ttl_ms = args.ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
    policy
}

async fn list(common: &Common, output: &mut Output) -> Result<Exit, CliError> {
    let policies = connect(common).await?.policies().await?;
    match output.format {
        Format::Json => output.print(render::policies_json(&policies)),
        Format::Table if policies.is_empty() => output.print(
            "no bucket has a policy, so the default level is quorum; see `ringdove bucket set --help`\n",
        ),
        Format::Table => output.print(render::policies_text(&policies, output.paint)),
    }
    Ok(Exit::Ok)
}

/// Replaces the policy for a pattern, or removes it.
async fn change(
    common: &Common,
    pattern: &BucketPattern,
    policy: Option<BucketPolicy>,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let client = connect(common).await?;
    // The list serves only the note below. If it is refused, the change gives the better error.
    let before = client.policies().await.unwrap_or_default();
    let outcome = match policy {
        Some(policy) => client.set_policy(pattern, policy).await,
        None => client.unset_policy(pattern).await,
    };
    let outcome = outcome.map_err(failed)?;
    if output.format == Format::Json {
        output.print(render::json_line(&outcome));
        return Ok(Exit::Ok);
    }
    let (ok, epoch) = (output.paint.good("ok"), outcome.epoch);
    output.print(match (policy, outcome.changed) {
        (Some(_), true) => format!("{ok} the policy of {pattern} is set (epoch {epoch})\n"),
        (Some(_), false) => format!("{ok} {pattern} has this policy already\n"),
        (None, true) => format!("{ok} the policy of {pattern} is removed (epoch {epoch})\n"),
        (None, false) => format!("{ok} no policy is set for {pattern}; nothing was changed\n"),
    });
    // `set` drops the flags that it is not given, which is easy to overlook.
    if let Some((_, old)) =
        before.iter().find(|(other, old)| other == pattern && Some(*old) != policy)
    {
        let command = output.advice.complete(&render::policy_command(pattern, old));
        output.note(&format!("to restore the previous policy: {command}"));
    }
    Ok(Exit::Ok)
}

/// The error for a change without a result. Unlike other ring changes, it is safe to repeat.
fn failed(error: RequestError) -> CliError {
    let is_undecided = matches!(error, RequestError::Undecided(_));
    let mut failure = CliError::from(error);
    if is_undecided {
        failure.next = "repeat the command at a node that reaches a majority of the members, or \
                        see whether it took effect:\nringdove bucket list"
            .to_owned();
    }
    failure
}
