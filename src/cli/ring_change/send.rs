//! Sends a ring change to the cluster, prints the outcome, and follows the rebalancing.
//!
//! Invariant: a change is sent once, and is printed as decided only if it was decided. Progress
//! goes to standard error, as bars on a terminal.

use std::time::{Duration, Instant};

use ringdove_client::RequestError;
use ringdove_io::rt;
use ringdove_protocol::wire::{
    Answer, ChangeOutcome, ChangeSet, MemberInfo, PlacementInfo, ProposedChange, Question, RingInfo,
};

use super::lost_copies;
use super::overruled::{Outcome, overruled};
use super::progress_lines::ProgressLines;
use super::warnings::Warnings;
use crate::cli::args::{Common, Format};
use crate::cli::connection::Client;
use crate::cli::connection::connect;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::output::confirm::confirm;
use crate::cli::render::{self, RemainingWork};

/// The interval at which progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often a node is asked for a ring that is decided, but has not reached it yet.
const RING_POLLS_MAX: u32 = 8;

/// What the user has agreed to in advance.
#[derive(Debug, Default)]
pub(crate) struct Consent {
    /// The basis of the plan that the user has seen; empty without one.
    pub basis: String,
    /// Whether the command has `--yes`.
    pub is_confirmed: bool,
}

pub(crate) async fn change(
    common: &Common,
    Consent { mut basis, is_confirmed }: Consent,
    set: ChangeSet,
    wait: Option<Duration>,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let client = connect(common).await?;
    let first = set.changes.first().cloned();
    // The outcome of an abort does not say that it has reversed a change of copies.
    let previous = match first {
        Some(ProposedChange::Abort) => client.placement().await?.and_then(|it| it.previous),
        _ => None,
    };
    let before = match wait {
        Some(_) => members(&client).await.unwrap_or_default(),
        None => Vec::new(),
    };
    let placement = if set.copies.is_some() { client.placement().await? } else { None };
    let mut lost = None;
    if let Some((placement, after)) = placement.zip(set.copies.as_ref()) {
        lost = lost_copies::of_factor(&placement, after);
        if basis.is_empty() && set.needs_plan(&placement.copies) {
            basis = client.plan(set.clone()).await?.info.basis;
            if !is_confirmed {
                let deed = format!(
                    "delete replicas until each key has only {}, so that one lost disk can lose writes",
                    after.total()
                );
                confirm(&deed, "nothing was changed", output)?;
            }
        }
    }
    let warnings = Warnings::of(&client, &set).await;
    let changed = client.apply_on(&basis, set.clone()).await?;
    match previous.filter(|_| changed.changed && output.format == Format::Table) {
        Some(copies) => output.advise(&render::aborted_copies_text(&copies, &changed)),
        None => print(first.as_ref(), &changed, output),
    }
    if changed.changed {
        warnings.print(output);
        if let Some(note) = lost {
            output.note(&output.advice.complete(&note));
        }
        note_missing_members(&client, &set, changed.epoch, output).await;
    }
    match wait {
        Some(wait) => {
            // The node that was asked may be the one that leaves.
            let mut common = common.clone();
            common.endpoint.extend(before.iter().map(|member| member.addr.clone()));
            let all = connect(&common).await?;
            let awaited = Awaited { set, before, epoch: changed.epoch };
            let exit =
                follow_progress(&all, &client, &awaited, Instant::now() + wait, output).await;
            if let Some(left) = has_left(&client).await {
                output.say(&left);
            }
            Ok(exit)
        }
        None => Ok(Exit::Ok),
    }
}

/// Says where members and copies no longer fit each other, after a change that can cause this.
async fn note_missing_members(client: &Client, set: &ChangeSet, epoch: u32, output: &mut Output) {
    use ProposedChange::{Leave, Replace, Zone};
    let moves =
        set.changes.iter().any(|it| matches!(it, Leave { .. } | Replace { .. } | Zone { .. }));
    if !moves && set.copies.is_none() {
        return;
    }
    for _ in 0..RING_POLLS_MAX {
        match client.placement().await {
            Ok(Some(placement)) if placement.epoch < epoch => rt::sleep(POLL_INTERVAL).await,
            Ok(Some(placement)) => {
                let Some(members) = members(client).await else { break };
                let notes = lost_copies::of_members(&placement, &members);
                return notes.iter().for_each(|note| output.note(note));
            }
            Ok(None) | Err(_) => break,
        }
    }
    output.note("this node cannot tell whether enough members are left for all copies");
}

pub(crate) async fn ask(client: &Client, question: Question) -> Result<ChangeOutcome, CliError> {
    match client.ask(question).await? {
        Answer::Changed(changed) => Ok(changed),
        _ => Err(RequestError::Undecided("the node answered something else".to_owned()).into()),
    }
}

/// Prints the outcome of a change; `asked` is the first of the changes, or `None` for a forced
/// epoch or a change of copies.
pub(crate) fn print(asked: Option<&ProposedChange>, changed: &ChangeOutcome, output: &mut Output) {
    output.advise(&match output.format {
        Format::Table => render::changed_text(asked, changed),
        Format::Json => render::json_line(changed),
    });
    output.flush();
}

/// The members, if the node answers.
async fn members(client: &Client) -> Option<Vec<MemberInfo>> {
    match client.ask(Question::Members).await {
        Ok(Answer::Members(members)) => Some(members),
        Ok(_) | Err(_) => None,
    }
}

/// A change that has been decided, and whose rebalancing is awaited.
struct Awaited {
    set: ChangeSet,
    /// The members before the change.
    before: Vec<MemberInfo>,
    /// The epoch of the first ring with the change.
    epoch: u32,
}

/// Shows progress until no data moves and no member is leaving.
async fn follow_progress(
    client: &Client,
    asked: &Client,
    awaited: &Awaited,
    until: Instant,
    output: &mut Output,
) -> Exit {
    let (mut all, mut drawn, mut moved) = (RemainingWork::default(), 0, false);
    let mut lines = ProgressLines::new();
    loop {
        // A placement has the bytes that its node collected for the latest status.
        if lines.take_turn()
            && client.status().await.is_ok()
            && let Ok(placement) = client.placement().await
        {
            if drawn > 0 {
                // The line takes the place of the bars, which are drawn again below it.
                output.say(&format!("\x1b[{}A\x1b[J", std::mem::take(&mut drawn)));
            }
            ProgressLines::print(placement.as_ref(), output);
        }
        // An error is not final, because the node may be restarting.
        let ring = match client.ask(Question::Ring).await {
            Ok(Answer::Ring(ring)) => Some(ring),
            Ok(_) | Err(_) => None,
        };
        if ring.is_none() && has_left(asked).await.is_some() {
            output.say("no member is reachable from here, so progress is unknown\n");
            return Exit::Degraded;
        }
        if let Some(ring) = ring.filter(|ring| ring.epoch >= awaited.epoch) {
            let ahead = RemainingWork::of(&ring);
            all.widen(&ahead);
            drawn = draw(&all, &ahead, &ring, drawn, output);
            let placement = match ahead.is_finished() {
                true => placement_at_rest(client, ring.epoch).await,
                false => None,
            };
            moved = placement.is_some();
            if let Some(placement) = placement
                && let Some(members) = members(client).await
                && members.iter().all(|member| !member.state.ends_with('L'))
            {
                let copies = placement.as_ref().map(|placement| &placement.copies);
                let end = Outcome { members: &members, copies };
                let Some(instead) = overruled(&awaited.set, &awaited.before, &end) else {
                    output.say("done: rebalancing is complete\n");
                    return Exit::Ok;
                };
                output.say(&format!("a later change has undone this one: {instead}\n"));
                return Exit::Degraded;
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

/// The node's placement, if it answers and its ring of this epoch has no unfinished change of
/// copies or zones. Between the two phases of a zone change no data moves.
async fn placement_at_rest(client: &Client, epoch: u32) -> Option<Option<PlacementInfo>> {
    let placement = client.placement().await.ok()?;
    let rests = placement.as_ref().is_none_or(|it| it.epoch == epoch && !it.is_changing());
    rests.then_some(placement)
}

/// If the node that was asked has left the cluster, its status line, which says whether it can be
/// stopped.
async fn has_left(asked: &Client) -> Option<String> {
    let status = asked.status().await.ok()?;
    status.cluster_id.is_empty().then(|| format!("{}: {}\n", status.node, status.waiting))
}

/// Draws the progress bars over the previous ones. Returns the number of lines drawn.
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
