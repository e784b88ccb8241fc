//! Takes the levels of a benchmark from its bucket's policy.
//!
//! The benchmark looks the policy up itself, so that its report names the levels that it used.

use ringdove_client::{FailureReason, RequestError};
use ringdove_protocol::ring::{BucketPolicy, Policies};
use ringdove_protocol::wire::Consistency;

use crate::cli::args::BenchArgs;
use crate::cli::connection::Client;
use crate::cli::error::CliError;
use crate::cli::output::Output;

/// The levels and options of a benchmark's requests. The levels are always named, so that they are
/// the ones in the report.
#[derive(Debug, Clone, Copy)]
pub(super) struct Levels {
    pub(super) read: Consistency,
    pub(super) write: Consistency,
}

impl Levels {
    /// Takes each level that the arguments do not name from the policy, with the policy's options.
    fn of(args: &BenchArgs, policy: &BucketPolicy) -> Self {
        let or_policy = |chosen: Consistency, level, strict: bool| match chosen.level {
            Some(_) => chosen,
            None => Consistency {
                level: Some(level),
                strict: chosen.strict || strict,
                local: chosen.local || policy.local,
                available: chosen.available || policy.available,
            },
        };
        Levels {
            read: or_policy(args.read.with(args.options), policy.read_level, false),
            write: or_policy(args.write.with(args.options), policy.write_level, policy.strict),
        }
    }
}

/// The levels that the arguments name, or else those of the bucket's policy.
pub(super) async fn resolve(
    client: &Client,
    args: &BenchArgs,
    output: &mut Output,
) -> Result<Levels, CliError> {
    if args.read.read_level.is_some() && args.write.write_level.is_some() {
        return Ok(Levels::of(args, &BucketPolicy::default()));
    }
    let mut policies = Policies::default();
    match client.policies().await {
        Ok(all) => all.iter().for_each(|(pattern, policy)| policies.set(pattern, Some(*policy))),
        Err(RequestError::Refused(FailureReason::Forbidden(_))) => {
            output.note("this token cannot list bucket policies, so the benchmark uses quorums");
        }
        Err(error) => return Err(error.into()),
    }
    Ok(Levels::of(args, &policies.of(&args.bucket).copied().unwrap_or_default()))
}
