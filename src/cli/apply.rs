//! `apply`, `pause`, `resume`, `abort` and `force-epoch`: ring changes and their progress.
//!
//! Invariant: a change that is printed as decided is decided; it is sent once. Progress goes to standard error, as bars on a
//! terminal. Not here: plans (`plan`).

use std::time::{Duration, Instant};

use super::args::{ApplyArgs, ApplyChange, Common, ForceArgs, Format, Joins, ResumeArgs};
use super::changes::{basis_of, leaves, weights, zones};
use super::connection::connect;
use super::error::CliError;
use super::exit::Exit;
use super::output::Output;
use super::render::{self, RemainingWork};
use crate::client::{Client, ClientError};
use crate::rt;
use crate::wire::{Answer, ChangeOutcome, ProposedChange, Question, RingInfo};

/// The interval at which progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Changes the ring.
pub(crate) async fn apply(
    common: &Common,
    args: &ApplyArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let changes = requested_changes(&args.change)?;
    let basis = basis_of(&args.plan, &changes)?.to_owned();
    change(common, basis, changes, args.wait, output).await
}

/// Pauses rebalancing between two steps.
pub(crate) async fn pause(common: &Common, output: &mut Output) -> Result<Exit, CliError> {
    change(common, String::new(), vec![ProposedChange::Pause], None, output).await
}

/// Resumes rebalancing.
pub(crate) async fn resume(
    common: &Common,
    args: &ResumeArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    change(common, String::new(), vec![ProposedChange::Resume], args.wait, output).await
}

/// Cancels pending changes.
pub(crate) async fn abort(common: &Common, output: &mut Output) -> Result<Exit, CliError> {
    change(common, String::new(), vec![ProposedChange::Abort], None, output).await
}

/// Continues without a majority.
pub(crate) async fn force(
    common: &Common,
    args: &ForceArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    if !args.others_are_gone {
        return Err(CliError::usage(
            "members that are not in --left would be removed, with all data that only they have",
            "make sure that they never run again, then add --others-are-gone",
        ));
    }
    let client = connect(common).await?;
    let changed = ask(&client, Question::Force { left: args.left.clone() }).await?;
    print(None, &changed, output);
    Ok(Exit::Ok)
}

pub(crate) async fn change(
    common: &Common,
    basis: String,
    changes: Vec<ProposedChange>,
    wait: Option<Duration>,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let client = connect(common).await?;
    let first = changes.first().cloned();
    let changed = ask(&client, Question::Change { basis, changes }).await?;
    print(first.as_ref(), &changed, output);
    match wait {
        Some(wait) => {
            let all = connect(&with_members(common, &client).await).await?;
            let exit =
                follow_progress(&all, &client, changed.epoch, Instant::now() + wait, output).await;
            if let Some(left) = has_left(&client).await {
                output.say(&left);
            }
            Ok(exit)
        }
        None => Ok(Exit::Ok),
    }
}

async fn ask(client: &Client, question: Question) -> Result<ChangeOutcome, CliError> {
    match client.ask(question).await? {
        Answer::Changed(changed) => Ok(changed),
        _ => Err(ClientError::Undecided("the node answered something else".to_owned()).into()),
    }
}

/// Prints the outcome of a change; `asked` is the first of the changes, or `None` for a forced epoch.
fn print(asked: Option<&ProposedChange>, changed: &ChangeOutcome, output: &mut Output) {
    output.advise(&match output.format {
        Format::Table => render::changed_text(asked, changed),
        Format::Json => render::json_line(changed),
    });
    output.flush();
}

/// The given endpoints, then all members: the asked node may be the one that leaves.
async fn with_members(common: &Common, client: &Client) -> Common {
    let mut common = common.clone();
    if let Ok(Answer::Members(members)) = client.ask(Question::Members).await {
        common.endpoint.extend(members.into_iter().map(|member| member.addr));
    }
    common
}

/// Shows progress until no data moves and no member is leaving.
async fn follow_progress(
    client: &Client,
    asked: &Client,
    epoch: u32,
    until: Instant,
    output: &mut Output,
) -> Exit {
    let (mut all, mut drawn, mut moved) = (RemainingWork::default(), 0, false);
    loop {
        // The node may be restarting.
        let ring = match client.ask(Question::Ring).await {
            Ok(Answer::Ring(ring)) => Some(ring),
            Ok(_) | Err(_) => None,
        };
        if ring.is_none() && has_left(asked).await.is_some() {
            output.say("no member is reachable from here, so progress is unknown\n");
            return Exit::Degraded;
        }
        if let Some(ring) = ring.filter(|ring| ring.epoch >= epoch) {
            let ahead = RemainingWork::of(&ring);
            all.widen(&ahead);
            drawn = draw(&all, &ahead, &ring, drawn, output);
            moved = ahead.is_finished();
            if moved && no_member_is_leaving(client).await {
                output.say("done: rebalancing is complete\n");
                return Exit::Ok;
            }
            if ring.paused {
                output.say(
                    &output
                        .advice
                        .complete("rebalancing is paused; to continue: `ringdove resume`\n"),
                );
                return Exit::Degraded;
            }
        }
        if Instant::now() >= until {
            output.say(&output.advice.complete(if moved {
                "rebalancing is complete, but the leaving node is still a member; `ringdove doctor` says why\n"
            } else {
                "rebalancing is not complete yet; `ringdove doctor` says why\n"
            }));
            return Exit::Degraded;
        }
        rt::sleep(POLL_INTERVAL).await;
    }
}

/// Whether no member is leaving any more.
async fn no_member_is_leaving(client: &Client) -> bool {
    match client.ask(Question::Members).await {
        Ok(Answer::Members(members)) => members.iter().all(|member| !member.state.ends_with('L')),
        Ok(_) | Err(_) => false,
    }
}

/// The status of the asked node, if it has left the cluster: whether it can be stopped.
async fn has_left(asked: &Client) -> Option<String> {
    match asked.ask(Question::Status).await {
        Ok(Answer::Status(status)) if status.cluster_id.is_empty() => {
            Some(format!("{}: {}\n", status.node, status.waiting))
        }
        Ok(_) | Err(_) => None,
    }
}

/// Draws the bars over the earlier ones. Returns the number of lines.
fn draw(
    all: &RemainingWork,
    ahead: &RemainingWork,
    ring: &RingInfo,
    drawn: usize,
    output: &mut Output,
) -> usize {
    if !output.progress {
        return 0;
    }
    let bars = render::bars(all, ahead, ring.epoch, output.width, output.paint_err);
    let up = if drawn == 0 { String::new() } else { format!("\x1b[{drawn}A") };
    let lines: String = bars.iter().map(|bar| format!("\x1b[2K{bar}\n")).collect();
    output.say(&format!("{up}{lines}"));
    bars.len()
}

fn requested_changes(change: &ApplyChange) -> Result<Vec<ProposedChange>, CliError> {
    Ok(match change {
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
    })
}
