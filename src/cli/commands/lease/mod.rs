//! `lease`: acquires, renews, releases and inspects a lease, or holds one while a command runs.
//!
//! Invariant: standard output has a fencing number of its own only if the caller holds the lease,
//! or has asked to inspect it.

mod requests;
#[cfg(target_os = "linux")]
mod run;

use std::time::{Duration, Instant};

use ringdove_client::{Acquisition, LeaseGrant, LeaseRenewal, RequestError};
use ringdove_protocol::key::Key;

use self::requests::{acquisition, acquisition_error, held_error, lease_error, lease_key};
use crate::cli::args::{AcquireArgs, Common, Format, HeldArgs, LeaseArgs, LeaseCommand, LeaseName};
use crate::cli::connection::connect;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::{self, key_command};
use crate::cli::words::format_duration;

/// Runs one of the commands on a lease.
pub(crate) async fn lease(
    common: &Common,
    args: &LeaseArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    match &args.command {
        #[cfg(target_os = "linux")]
        LeaseCommand::Run(args) => run::run(common, args, output).await,
        #[cfg(not(target_os = "linux"))]
        LeaseCommand::Run(_) => Err(CliError::usage(
            "`lease run` needs Linux to stop all processes of a command",
            "use `lease acquire`, `lease renew` and `lease release`",
        )),
        LeaseCommand::Acquire(args) => acquire(common, args, output).await,
        LeaseCommand::Renew { held, ttl } => renew(common, held, ttl.ttl, output).await,
        LeaseCommand::Release(held) => release(common, held, output).await,
        LeaseCommand::Inspect(name) => inspect(common, name, output).await,
    }
}

async fn acquire(
    common: &Common,
    args: &AcquireArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let key = lease_key(&args.lease)?;
    let (_, request) = acquisition(&key, common, args, output).await?;
    match request.await.map_err(|error| acquisition_error(&key, error))? {
        Acquisition::Acquired(grant) => {
            print_grant(grant, &format!("{}\n", grant.fence), output);
            Ok(Exit::Ok)
        }
        Acquisition::Held(lease) => {
            if output.format == Format::Json {
                output.print(render::not_granted_json(Some(&lease)));
            }
            Err(held_error(&key, &lease))
        }
    }
}

async fn renew(
    common: &Common,
    held: &HeldArgs,
    ttl: Duration,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let key = lease_key(&held.lease)?;
    let renewal = connect(common).await?.lease(&key).renew(held.fence, ttl).await;
    let advice = "repeat the command, and until then rely only on the earlier TTL";
    match renewal.map_err(|error| change_error(&key, error, "renewed", advice))? {
        LeaseRenewal::Renewed(grant) => {
            let (ok, ttl) = (output.paint.good("ok"), format_duration(ttl));
            print_grant(grant, &format!("{ok} renewed for {ttl}\n"), output);
            Ok(Exit::Ok)
        }
        LeaseRenewal::Ended(successor) => {
            if output.format == Format::Json {
                output.print(render::not_granted_json(successor.as_ref()));
            }
            let mut failure = not_held_error(&key, held.fence);
            failure.state += &match successor {
                Some(lease) => format!("; the lease {}", render::held_by(&lease)),
                None => "; the lease is free".to_owned(),
            };
            Err(failure)
        }
    }
}

async fn release(common: &Common, held: &HeldArgs, output: &mut Output) -> Result<Exit, CliError> {
    let key = lease_key(&held.lease)?;
    let released = connect(common).await?.lease(&key).release(held.fence).await;
    let advice = "repeat the command, or let the lease expire";
    let is_released = released.map_err(|error| change_error(&key, error, "released", advice))?;
    match (output.format, is_released) {
        (Format::Json, true) => output.print("{\"outcome\":\"ok\"}\n"),
        (Format::Json, false) => output.print(render::not_met_json(None)),
        (Format::Table, true) => output.print(format!("{} released\n", output.paint.good("ok"))),
        (Format::Table, false) => {}
    }
    if is_released {
        return Ok(Exit::Ok);
    }
    let mut failure = not_held_error(&key, held.fence);
    // An earlier attempt whose answer was lost may have released it.
    failure.state = "there is nothing left to release under that number".to_owned();
    Err(failure)
}

async fn inspect(common: &Common, name: &LeaseName, output: &mut Output) -> Result<Exit, CliError> {
    let key = lease_key(name)?;
    let lease = connect(common).await?.lease(&key).inspect().await;
    let lease = lease.map_err(|error| lease_error(&key, error))?.ok_or_else(|| {
        CliError::new(
            Exit::NotFound,
            format!("the lease {key} is free"),
            "nothing was changed",
            format!("acquire it: {}", key_command("lease acquire", &key, "")),
        )
    })?;
    output.print(match output.format {
        Format::Json => render::lease_json(&key, &lease),
        Format::Table => render::lease_text(&lease),
    });
    Ok(Exit::Ok)
}

/// Prints a grant as JSON, or else the text.
fn print_grant(grant: LeaseGrant, text: &str, output: &mut Output) {
    let valid_for = grant.valid_until.saturating_duration_since(Instant::now());
    match output.format {
        Format::Json => output.print(render::granted_json(grant.fence, valid_for)),
        Format::Table => output.print(text),
    }
    if valid_for.is_zero() {
        output.note("the request took most of the TTL, so the lease may have ended already");
    }
}

/// The error of a renewal or a release, with the advice for an unknown outcome.
fn change_error(key: &Key, error: RequestError, effect: &str, advice: &str) -> CliError {
    let is_unknown = error.may_have_applied();
    let mut failure = lease_error(key, error);
    if is_unknown {
        failure.state = format!("the lease may have been {effect}");
        failure.next = advice.to_owned();
    }
    failure
}

fn not_held_error(key: &Key, fence: u64) -> CliError {
    let acquire = key_command("lease acquire", key, "");
    CliError::new(
        Exit::ConditionNotMet,
        format!("the lease {key} is not held under the fencing number {fence}"),
        "nothing was changed",
        format!("stop the work that the lease protects, or acquire it again:\n{acquire}"),
    )
}
