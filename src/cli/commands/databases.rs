//! `bucket map` and `bucket unmap`: choose the bucket that a Redis database stands for.

use std::time::{Duration, Instant};

use ringdove_client::RequestError;
use ringdove_io::rt;
use ringdove_protocol::key::{Key, is_serial_bucket};
use ringdove_protocol::ring::database_of;
use ringdove_protocol::ring::steps::SettingChange;
use ringdove_protocol::shell::Command;
use ringdove_protocol::wire::{
    ActivityQuery, Answer, ChangeOutcome, ClusterAnswer, ClusterRequest, KeyBounds, Request,
    Response,
};

use super::bucket_copy::BucketCopy;
use crate::cli::args::{Common, Format, MapOptions};
use crate::cli::connection::{Client, connect, wrong_answer};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::output::confirm::confirm;
use crate::cli::render;
use crate::cli::requests::key_pages::{KeyPages, KeyRange};
use crate::cli::requests::redis_settings::redis_settings;

const NOTHING_CHANGED: &str = "nothing was changed";
/// How long a copy waits for members that are catching up.
const CATCH_UP_WAIT: Duration = Duration::from_secs(60);
const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// A new bucket for a database.
pub(super) struct Mapping<'a> {
    pub(super) database: i64,
    /// `None` for the database's own bucket.
    pub(super) bucket: Option<&'a str>,
    pub(super) options: MapOptions,
}

/// Makes a database stand for a bucket.
pub(super) async fn map(
    common: &Common,
    Mapping { database, bucket, options }: Mapping<'_>,
    output: &mut Output,
) -> Result<Exit, CliError> {
    if let Some(bucket) = bucket {
        Key::new(bucket, b"k")
            .map_err(|why| CliError::usage(why.to_string(), "name another bucket"))?;
    }
    let client = connect(common).await?;
    let mut settings = redis_settings(&client).await?;
    let old = settings.bucket_of(database).expect("the number was checked");
    settings.map(database, bucket);
    let new = settings.bucket_of(database).expect("the number was checked");
    let has = hidden_keys(&client, &old, &new).await;
    // A database without keys is copied too, because it may get some before the switch.
    let copies = options.copy_keys && old != new && !has_keys(&client, &new).await?;
    if options.copy_keys && has.is_some() && !copies {
        return Err(CliError::new(
            Exit::Refused,
            format!(
                "the bucket {new} has keys already, and those of {old} would be mixed with them"
            ),
            NOTHING_CHANGED,
            format!(
                "name a bucket without keys: `ringdove bucket map {database} BUCKET --copy-keys`\n\
                 if {new} has only an interrupted copy, delete its keys first:\n\
                 {}",
                render::delete_all_command(&new)
            ),
        ));
    }
    if let Some(has) = has.filter(|_| !options.yes && !options.copy_keys) {
        let deed = format!(
            "hide the bucket {old}, which {has} keys, from all clients of database {database}. With \
             --copy-keys the database would keep them"
        );
        confirm(&deed, NOTHING_CHANGED, output)?;
    }
    if copies {
        await_all_writes(&client).await?;
    }
    let copy = BucketCopy { common, from: &old, to: &new };
    let copied = if copies { Some(copy.copy(output).await?) } else { None };
    let change = SettingChange::MapDatabase {
        database,
        bucket: bucket.map(str::to_owned),
        is_confirmed: true,
    };
    let outcome = change_setting(&client, change, output).await.map_err(|mut error| {
        if copied.is_some() {
            // The same command would now be refused, because the new bucket has keys.
            error.next = format!(
                "the keys are copied; keep the writers stopped, and when a majority of the members \
                 is up, run:\n{}",
                map_command(database, &new).flags("--yes")
            );
        }
        error
    })?;
    let ok = output.paint.good("ok");
    output.print(match outcome.changed {
        _ if output.format == Format::Json => render::json_line(&outcome),
        true => format!(
            "{ok} Redis database {database} is the bucket {new} (epoch {})\n",
            outcome.epoch
        ),
        false => format!("{ok} Redis database {database} is the bucket {new} already\n"),
    });
    if is_serial_bucket(&new) && !is_serial_bucket(&old) {
        output
            .note("every command in this database now needs a majority of the replicas of its key");
    }
    if let Some(copied) = copied {
        copy.finish(&copied, output).await?;
        output.note(&format!(
            "the bucket {old} keeps its keys, and clients that use it by name do not follow"
        ));
    } else if let Some(has) = hidden_keys(&client, &old, &new).await {
        let undo = output.advice.complete(&match database_of(&old) == Some(database) {
            true => format!("ringdove bucket unmap {database} --yes"),
            false => map_command(database, &old).flags("--yes").to_string(),
        });
        output.note(&format!(
            "the bucket {old} {has} keys, which are now hidden from database {database}; nothing was \
             deleted; to show them again: {undo}"
        ));
    }
    Ok(Exit::Ok)
}

/// Waits until a copy would find every acknowledged write. A member that is cut off, or a hint, may
/// have the only copy of one.
async fn await_all_writes(client: &Client) -> Result<(), CliError> {
    let deadline = Instant::now() + CATCH_UP_WAIT;
    loop {
        let status = client.status().await?;
        // The count of conflicts is final for the same reason: all replicas have all writes.
        if status.is_conflict_count_final() {
            return Ok(());
        }
        let cause = match status.missing.as_slice() {
            [] if Instant::now() < deadline => None,
            [] => Some("members are still catching up".to_owned()),
            missing => Some(format!("there is no answer from {}", missing.join(", "))),
        };
        if let Some(cause) = cause {
            return Err(CliError::new(
                Exit::Refused,
                format!("{cause}, so the copy could miss acknowledged writes"),
                NOTHING_CHANGED,
                "run the command again when all members are up and have caught up:\nringdove status",
            ));
        }
        rt::sleep(STATUS_INTERVAL).await;
    }
}

/// If a switch from `old` to `new` may hide keys, the verb for "the bucket … keys".
async fn hidden_keys(client: &Client, old: &str, new: &str) -> Option<&'static str> {
    if old == new {
        return None;
    }
    match has_keys(client, old).await {
        Ok(false) => None,
        Ok(true) => Some("has"),
        Err(_) => Some("cannot be listed, and may have"),
    }
}

async fn has_keys(client: &Client, bucket: &str) -> Result<bool, CliError> {
    let range = KeyRange {
        bucket: Some(bucket.to_owned()),
        prefix: Vec::new(),
        bounds: KeyBounds::default(),
    };
    let mut pages = KeyPages::new(client, range, String::new())?;
    while let Some(keys) = pages.next(1).await? {
        if !keys.is_empty() {
            return Ok(true);
        }
    }
    pages.check(NOTHING_CHANGED).map(|()| false)
}

/// Waits until the members have a change, because a Redis client may rely on it at any of them next.
pub(super) async fn await_members(client: &Client, epoch: u32, output: &mut Output) {
    let request = Request::Cluster(ClusterRequest::Activity(ActivityQuery::AwaitEpoch(epoch)));
    let late = match client.execute(request).await {
        Ok(Response::ClusterAnswer(ClusterAnswer::Activity(it))) if it.missing.is_empty() => return,
        Ok(Response::ClusterAnswer(ClusterAnswer::Activity(it))) => it.missing.join(", "),
        _ => "the other members".to_owned(),
    };
    output
        .note(&format!("{late} did not confirm the change; it holds there as soon as it arrives"));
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

/// Changes a setting of the cluster, and waits until the members have it.
pub(super) async fn change_setting(
    client: &Client,
    change: SettingChange,
    output: &mut Output,
) -> Result<ChangeOutcome, CliError> {
    let outcome = send_setting(client, change).await?;
    if outcome.changed {
        await_members(client, outcome.epoch, output).await;
    }
    Ok(outcome)
}

/// Changes a setting of the cluster.
pub(super) async fn send_setting(
    client: &Client,
    change: SettingChange,
) -> Result<ChangeOutcome, CliError> {
    match client.execute(Request::Cluster(ClusterRequest::Change(change))).await.map_err(failed)? {
        Response::Answer(Answer::Changed(outcome)) => Ok(outcome),
        _ => Err(wrong_answer()),
    }
}

fn map_command(database: impl ToString, bucket: &str) -> Command {
    Command::new("bucket map").argument(database.to_string()).argument(bucket)
}
