//! Asks for the buckets and the notifications of the Redis databases.

use ringdove_protocol::ring::RedisSettings;
use ringdove_protocol::wire::{ClusterAnswer, ClusterRequest, Request, Response};

use crate::cli::connection::{Client, wrong_answer};
use crate::cli::error::CliError;

/// The cluster's settings for Redis clients.
pub(in crate::cli) async fn redis_settings(client: &Client) -> Result<RedisSettings, CliError> {
    match client.execute(Request::Cluster(ClusterRequest::RedisSettings)).await {
        Ok(Response::ClusterAnswer(ClusterAnswer::RedisSettings(settings))) => Ok(settings),
        Ok(_) => Err(wrong_answer()),
        Err(error) => Err(error.into()),
    }
}
