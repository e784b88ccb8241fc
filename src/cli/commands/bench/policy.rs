//! Takes the levels of a benchmark from its bucket's policy.
//!
//! The benchmark looks the policy up itself, so that its report names the levels that it used.

use ringdove_client::{FailureReason, InvalidRequest, RequestError};
use ringdove_protocol::ring::Policies;

use crate::cli::args::BenchArgs;
use crate::cli::connection::Client;
use crate::cli::error::CliError;
use crate::cli::output::Output;

/// The arguments with the levels and options of the bucket's policy, unless they name a level.
pub(super) async fn resolve(
    client: &Client,
    args: &BenchArgs,
    output: &mut Output,
) -> Result<BenchArgs, CliError> {
    let mut args = args.clone();
    if args.read.read_level.is_some() || args.write.write_level.is_some() {
        return Ok(args);
    }
    let mut policies = Policies::default();
    match client.policies().await {
        Ok(all) => all.iter().for_each(|(pattern, policy)| policies.set(pattern, Some(*policy))),
        // A cluster with such a node has no policies.
        Err(RequestError::Invalid(InvalidRequest::NodeTooOld { .. })) => {}
        Err(RequestError::Refused(FailureReason::Forbidden(_))) => {
            output.note("this token cannot list bucket policies, so the benchmark uses quorums");
        }
        Err(error) => return Err(error.into()),
    }
    if let Some(policy) = policies.of(&args.bucket) {
        args.read.read_level = Some(policy.read_level);
        args.write.write_level = Some(policy.write_level);
        args.write.strict |= policy.strict;
        args.options.local |= policy.local;
        args.options.available |= policy.available;
    }
    Ok(args)
}
