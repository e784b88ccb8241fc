//! `apply`, `pause`, `resume`, `abort` and `force-epoch`: the commands that change the ring.

use ringdove_protocol::wire::{Answer, ChangeSet, ProposedChange, Question};

use crate::cli::args::{ApplyArgs, ApplyChange, Common, ForceArgs, Joins, ResumeArgs};
use crate::cli::connection::{Client, connect, wrong_answer};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::ring_change::parse::{basis_of, copies, leaves, weights, zones};
use crate::cli::ring_change::send::{Consent, ask, change, print};
use crate::cli::ring_change::warnings::Warnings;

/// Changes the ring.
pub(crate) async fn apply(
    common: &Common,
    args: &ApplyArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let changes = requested_changes(&args.change)?;
    let basis = basis_of(&args.plan, &changes)?.to_owned();
    change(common, Consent { basis, is_confirmed: args.yes }, changes, args.wait, output).await
}

/// Pauses rebalancing between two steps.
pub(crate) async fn pause(common: &Common, output: &mut Output) -> Result<Exit, CliError> {
    change(common, Consent::default(), ProposedChange::Pause.into(), None, output).await
}

/// Resumes rebalancing.
pub(crate) async fn resume(
    common: &Common,
    args: &ResumeArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    change(common, Consent::default(), ProposedChange::Resume.into(), args.wait, output).await
}

/// Cancels pending changes.
pub(crate) async fn abort(common: &Common, output: &mut Output) -> Result<Exit, CliError> {
    change(common, Consent::default(), ProposedChange::Abort.into(), None, output).await
}

/// `force-epoch`: forces a new ring when a majority of the members is gone for good.
pub(crate) async fn force(
    common: &Common,
    args: &ForceArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    if !args.others_are_gone {
        // Without the flag this is a dry run. The error says what is missing even if no node answers.
        if let Ok(client) = connect(common).await {
            Warnings::of_forced_epoch(&client, &args.left).await.print(output);
            if let Err(refusal) = check_clocks(&client, args).await {
                output.note(&refusal.what);
            }
        }
        return Err(CliError::usage(
            "members that are not in --left would be removed, with all data that only they have",
            "make sure that they never run again, then add --others-are-gone",
        ));
    }
    let client = connect(common).await?;
    check_clocks(&client, args).await?;
    let warnings = Warnings::of_forced_epoch(&client, &args.left).await;
    let changed = ask(&client, Question::Force { left: args.left.clone() }).await?;
    print(None, &changed, output);
    warnings.print(output);
    Ok(Exit::Ok)
}

/// Refuses to make a majority of members whose clocks are wrong. So far they have been a minority,
/// and have kept the cluster's time.
async fn check_clocks(client: &Client, args: &ForceArgs) -> Result<(), CliError> {
    if args.trust_clocks {
        return Ok(());
    }
    let Answer::Doctor(findings) = client.ask(Question::Doctor).await? else {
        return Err(wrong_answer());
    };
    let of_clocks = findings.into_iter().filter(|it| it.code == "clock-differs");
    let wrong = Vec::from_iter(of_clocks.flat_map(|it| it.members));
    if 2 * wrong.len() <= args.left.len() {
        return Ok(());
    }
    Err(CliError::new(
        Exit::Refused,
        format!(
            "most of the remaining members have a clock that differs from the cluster's time: {}; \
             they would follow those clocks, and values with a TTL could expire at once",
            wrong.join(", ")
        ),
        "nothing was changed",
        "set those clocks first, for example with NTP; if they are right, add --trust-clocks",
    ))
}

fn requested_changes(change: &ApplyChange) -> Result<ChangeSet, CliError> {
    Ok(ChangeSet::from(match change {
        ApplyChange::Copies(args) => return copies(args),
        ApplyChange::Leave(args) => leaves(args),
        ApplyChange::Replace { member, with, lost } => vec![ProposedChange::Replace {
            member: member.clone(),
            zone: None,
            with: Some(with.clone()),
            lost: *lost,
        }],
        ApplyChange::Weight(args) => weights(args)?,
        ApplyChange::Zone(args) => zones(args)?,
        ApplyChange::Rebalance => vec![ProposedChange::Rebalance],
        ApplyChange::Joins { how } => vec![ProposedChange::Manual(*how == Joins::Manual)],
    }))
}
