//! `plan`: previews a ring change without making it.

use ringdove_protocol::shell::{self, Command};
use ringdove_protocol::wire::{ChangeSet, PlanInfo, ProposedChange};

use crate::cli::args::{Common, Format, PlanArgs, PlanChange};
use crate::cli::connection::Client;
use crate::cli::connection::connect;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render;
use crate::cli::ring_change::parse::{copies, leaves, weights, zones};

/// Asks for the plan of a change, and shows it.
pub(crate) async fn plan(
    common: &Common,
    args: &PlanArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let changes = requested_changes(&args.change)?;
    let client = connect(common).await?;
    let plan = client.plan(changes.clone()).await?;
    let id = render::plan_id(&plan.info.basis, &changes);
    let bytes = match args.data {
        Some(bytes) => Some(bytes),
        None => data_bytes(&client).await?,
    };
    let limit = client.placement().await?.and_then(|it| it.copy_rate);
    let volume = render::Volume { bytes, per_second: args.rate.min(limit.unwrap_or(u64::MAX)) };
    output.advise(&match output.format {
        Format::Table => {
            let does = how_to_apply(&id, &plan.info, &args.change);
            render::plan_text(&plan, &id, volume, &does, output.width, output.paint)
        }
        Format::Json => render::plan_json(&plan, &id, volume),
    });
    Ok(Exit::Ok)
}

/// The size of one copy of all data in bytes, as the members count it; `None` while there is no
/// data. For a member that is down, another replica is counted.
async fn data_bytes(client: &Client) -> Result<Option<u64>, CliError> {
    let bytes = client.status().await?.bytes;
    Ok((bytes > 0).then_some(bytes))
}

fn requested_changes(change: &PlanChange) -> Result<ChangeSet, CliError> {
    Ok(ChangeSet::from(match change {
        PlanChange::Copies(args) => return copies(args),
        PlanChange::Join { nodes, zone, weight } => {
            let join = || ProposedChange::Join { zone: zone.clone(), weight: *weight };
            std::iter::repeat_with(join).take(usize::from(*nodes)).collect()
        }
        PlanChange::Leave(args) => leaves(args),
        PlanChange::Replace { member, with, zone, lost } => vec![ProposedChange::Replace {
            member: member.clone(),
            // An existing member keeps its zone, and the environment variable may be meant for
            // other plans.
            zone: zone.clone().filter(|_| with.is_none()),
            with: with.clone(),
            lost: *lost,
        }],
        PlanChange::Weight(args) => weights(args)?,
        PlanChange::Zone(args) => zones(args)?,
        PlanChange::Rebalance => vec![ProposedChange::Rebalance],
    }))
}

/// The text that tells the user how to carry out a plan: one command, or several steps.
fn how_to_apply(id: &str, plan: &PlanInfo, change: &PlanChange) -> String {
    let apply = |change: &'static str, lost: bool, words: &[String]| {
        let apply = Command::new("apply").option("--plan", id).flags(change);
        format!("To apply: {}", apply.flags(if lost { "--lost" } else { "" }).arguments(words))
    };
    match change {
        PlanChange::Join { weight, .. } => join_steps(plan, *weight),
        PlanChange::Leave(args) => apply("leave", args.lost, &args.members),
        PlanChange::Replace { member, with: Some(with), lost, .. } => {
            apply("replace", *lost, &[member.clone(), with.clone()])
        }
        PlanChange::Replace { member, with: None, lost, .. } => replace_steps(plan, member, *lost),
        PlanChange::Weight(args) => apply("weight", false, &args.weights),
        PlanChange::Zone(args) => apply("zone", false, &args.zones),
        PlanChange::Copies(args) => apply("copies", false, &args.copies),
        PlanChange::Rebalance => apply("rebalance", false, &[]),
    }
}

/// How to start a new node, so that it is in the zone of the plan.
fn start_command(plan: &PlanInfo) -> String {
    let new = plan.members.iter().find(|member| member.fate == "joins");
    let zone = new.map_or("", |new| &new.zone);
    let zone = if zone.is_empty() {
        String::new()
    } else {
        format!("{} and ", shell::option("--zone", zone))
    };
    format!("with {zone}a member's address as its seed")
}

fn join_steps(plan: &PlanInfo, weight: u32) -> String {
    let mut text =
        format!("To apply, start each node {}. It joins by itself.", start_command(plan));
    if weight > 1 {
        text.push_str(&format!(
            "\nIt joins with a weight of 1. Then: ringdove apply weight NODE {weight}"
        ));
    }
    if plan.manual {
        text.push_str("\nJoins are manual: it gets no data until `ringdove apply rebalance`.");
    }
    text
}

/// The steps that replace a member by a node that does not run yet. Joins must be manual meanwhile:
/// otherwise the new node first gets a share of its own, and data moves twice.
fn replace_steps(plan: &PlanInfo, member: &str, lost: bool) -> String {
    let replace = Command::new("apply replace").flags(if lost { "--lost" } else { "" });
    let replace = replace.arguments([member, "NEW"]);
    let start = format!("start the new node {}", start_command(plan));
    if plan.manual {
        return format!("To apply:\n  {start}\n  {replace}");
    }
    format!(
        "To apply, copying data only once:\n  ringdove apply joins manual\n  {start}\n  {replace}\n  \
         ringdove apply joins automatic"
    )
}
