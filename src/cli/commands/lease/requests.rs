//! What `lease run` shares with the other commands on a lease: the acquisition, and its errors.

use std::time::Instant;

use ringdove_client::{AcquireRequest, RequestError};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{CommandError, LeaseInfo};

use crate::cli::args::{AcquireArgs, Common, LeaseName};
use crate::cli::connection::{Client, connect_within, named_key};
use crate::cli::error::{CliError, explained};
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::{self, key_command};
use crate::cli::requests::serial::serial_error;

/// The key of a lease from the command line.
pub(super) fn lease_key(name: &LeaseName) -> Result<Key, CliError> {
    named_key(&name.bucket, name.encoding, name.name.as_encoded_bytes())
}

/// Connects, and returns the client and the request that acquires a lease as the command line says.
/// `--wait` covers both.
pub(super) async fn acquisition(
    key: &Key,
    common: &Common,
    args: &AcquireArgs,
    output: &mut Output,
) -> Result<(Client, AcquireRequest<RequestError>), CliError> {
    let began = Instant::now();
    let wait = args.wait.unwrap_or_default();
    let client = connect_within(common, wait, output).await?;
    let holder = args.holder.clone().unwrap_or_else(|| default_holder(common));
    let request = client.lease(key).acquire(args.ttl.ttl).holder(holder);
    Ok((client, request.wait(wait.saturating_sub(began.elapsed()))))
}

/// `HOST:PID`. On a system without `/proc`, the client's name stands for the host.
fn default_holder(common: &Common) -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname");
    format!("{}:{}", host.as_deref().unwrap_or(&common.writer).trim(), std::process::id())
}

/// The error for a lease that has another holder.
pub(super) fn held_error(key: &Key, lease: &LeaseInfo) -> CliError {
    CliError::new(
        Exit::ConditionNotMet,
        format!("the lease {key} {}", render::held_by(lease)),
        "nothing was changed",
        "try again later, or wait for it with --wait TIME or --wait forever",
    )
}

/// The error of an acquisition.
pub(super) fn acquisition_error(key: &Key, error: RequestError) -> CliError {
    let is_unknown = error.may_have_applied();
    let mut failure = lease_error(key, error);
    if is_unknown {
        failure.state = "do not rely on the lease; it may be taken until its TTL ends".to_owned();
        failure.next = "repeat the command with a --wait that is longer than the TTL".to_owned();
    }
    failure
}

/// The error of any request for a lease.
pub(super) fn lease_error(key: &Key, error: RequestError) -> CliError {
    let is_other_value =
        matches!(error, RequestError::Command(CommandError::NotALease | CommandError::Siblings));
    let mut failure = serial_error(key, error);
    if is_other_value {
        failure.exit = Exit::Refused;
        failure.what = format!("{key} has a value that is not a lease");
        failure.detail = Some("not_a_lease".to_owned());
        failure.next = explained(&[
            (key_command("explain", key, ""), "who wrote it"),
            (key_command("delete", key, ""), "frees the key for a lease"),
        ]);
    }
    failure
}
