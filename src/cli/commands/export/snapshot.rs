//! What `export --at` checks before and after its keys.
//!
//! A snapshot is *final* if no write with an earlier stamp can still reach the replicas: all of them
//! have answered, and no other member holds a hint or an old copy.

use ringdove_protocol::ring::Policies;

use crate::cli::args::ExportArgs;
use crate::cli::connection::Client;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::requests::past::check_readable;
use crate::cli::words::{count, list, time};

/// Fails unless the time can be exported, and waits until no node can stamp it any more.
pub(super) async fn prepare(
    client: &Client,
    args: &ExportArgs,
    at: u64,
    output: &mut Output,
) -> Result<(), CliError> {
    match &args.bucket {
        Some(bucket) => check_readable(client, bucket, at).await?,
        None => check_all_buckets(client, at, output).await?,
    }
    if args.is_final { check_final(client, "nothing was exported").await } else { Ok(()) }
}

async fn check_all_buckets(client: &Client, at: u64, output: &mut Output) -> Result<(), CliError> {
    let all = client.policies().await?;
    let mut policies = Policies::default();
    all.iter().for_each(|(pattern, policy)| policies.set(pattern, Some(*policy)));
    let kept = Vec::from_iter(
        all.iter().filter(|(_, it)| it.history_ms.is_some()).map(|(pattern, _)| pattern.as_str()),
    );
    if kept.is_empty() {
        let next = "to keep it from now on: ringdove bucket set default --history 7d";
        return Err(CliError::new(
            Exit::Refused,
            "no bucket keeps history",
            "nothing was exported",
            next,
        ));
    }
    for pattern in &kept {
        // Any bucket of a prefix will do that has no policy of its own.
        let names = ["", "_", "-"].map(|end| pattern.replace('*', end));
        let has_history = |name: &&String| !name.is_empty() && policies.retention(name).is_some();
        if let Some(bucket) = names.iter().find(has_history) {
            check_readable(client, bucket, at).await.map_err(|mut error| {
                if kept.len() > 1 {
                    error.next.push_str(", or export each of the other buckets with -b");
                }
                error
            })?;
        }
    }
    output.note(&format!("the snapshot has only the buckets that keep history: {}", list(&kept)));
    Ok(())
}

/// Says whether the snapshot is final, or fails if it had to be.
pub(super) async fn conclude(
    client: &Client,
    args: &ExportArgs,
    at: u64,
    output: &mut Output,
) -> Result<(), CliError> {
    let at = time(at);
    if args.is_final {
        check_final(client, "all keys are exported, but the snapshot may not be final").await?;
        output.note(&format!("the snapshot at {at} is final"));
    } else {
        output.note(&format!(
            "the snapshot at {at} is not known to be final: a write that no majority had then may \
             still change it; --final checks that"
        ));
    }
    Ok(())
}

async fn check_final(client: &Client, state: &str) -> Result<(), CliError> {
    let status = client.status().await?;
    let why = if status.members_up < status.members || !status.missing.is_empty() {
        "not all members answer".to_owned()
    } else if status.hints_pending > 0 {
        count(status.hints_pending, "hint is not yet delivered", "hints are not yet delivered")
    } else if !status.moves.is_empty() {
        "data is being moved".to_owned()
    } else {
        return Ok(());
    };
    let next = "try again when `ringdove status` shows a healthy cluster, or leave out --final";
    Err(CliError::new(
        Exit::LevelNotMet,
        format!("the snapshot cannot be final, because {why}"),
        state,
        next,
    ))
}
