//! `bucket map` and `bucket unmap`: choose the bucket that a Redis database stands for.

use ringdove_client::{InvalidRequest, RequestError};
use ringdove_protocol::key::{Key, is_serial_bucket};
use ringdove_protocol::ring::steps::SettingChange;
use ringdove_protocol::ring::{RedisSettings, database_of};
use ringdove_protocol::wire::{
    ActivityQuery, Answer, ChangeOutcome, ClusterAnswer, ClusterRequest, KeyBounds, Request,
    Response,
};

use crate::cli::args::{Common, Format};
use crate::cli::connection::{Client, connect, wrong_answer};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render;
use crate::cli::requests::key_pages::{KeyPages, KeyRange};

/// The cluster's settings for Redis clients. A node of an earlier release has the default ones.
pub(super) async fn redis_settings(client: &Client) -> Result<RedisSettings, CliError> {
    match client.execute(Request::Cluster(ClusterRequest::RedisSettings)).await {
        Ok(Response::ClusterAnswer(ClusterAnswer::RedisSettings(settings))) => Ok(settings),
        Ok(_) => Err(wrong_answer()),
        Err(RequestError::Invalid(InvalidRequest::NodeTooOld { .. })) => {
            Ok(RedisSettings::default())
        }
        Err(error) => Err(error.into()),
    }
}

/// Makes a database stand for a bucket, or with `None` for its own.
pub(super) async fn map(
    common: &Common,
    database: i64,
    bucket: Option<&str>,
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
    let change = SettingChange::MapDatabase { database, bucket: bucket.map(str::to_owned) };
    let outcome = change_setting(&client, change, output).await?;
    let ok = output.paint.good("ok");
    output.print(match outcome.changed {
        _ if output.format == Format::Json => render::json_line(&outcome),
        true => format!(
            "{ok} Redis database {database} is the bucket {new} (epoch {})\n",
            outcome.epoch
        ),
        false => format!("{ok} Redis database {database} is the bucket {new} already\n"),
    });
    if old == new {
        return Ok(Exit::Ok);
    }
    let has_keys = match has_keys(&client, &old).await {
        Ok(false) => None,
        Ok(true) => Some("has"),
        Err(_) => Some("cannot be listed, and may have"),
    };
    if let Some(has) = has_keys {
        let undo = output.advice.complete(&match database_of(&old) == Some(database) {
            true => format!("ringdove bucket unmap {database}"),
            false => format!("ringdove bucket map {database} {old}"),
        });
        output.note(&format!(
            "the bucket {old} {has} keys, which are now hidden from database {database}; nothing was \
             deleted; to show them again: {undo}"
        ));
    }
    if is_serial_bucket(&new) && !is_serial_bucket(&old) {
        output
            .note("every command in this database now needs a majority of the replicas of its key");
    }
    Ok(Exit::Ok)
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
    pages.check("").map(|()| false)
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
pub(super) fn failed(error: RequestError) -> CliError {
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
    let answer = client.execute(Request::Cluster(ClusterRequest::Change(change))).await;
    let Response::Answer(Answer::Changed(outcome)) = answer.map_err(failed)? else {
        return Err(wrong_answer());
    };
    if outcome.changed {
        await_members(client, outcome.epoch, output).await;
    }
    Ok(outcome)
}
