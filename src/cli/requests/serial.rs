//! What the commands with serial operations share: sending a conditional write, and wording its
//! outcome and the errors of any serial operation.
//!
//! Invariant: the exit code is 0 only if the write was done, and 9 only if it will never be.

use std::num::NonZeroU128;

use ringdove_client::{ConditionalResponse, PutRequest, RequestError};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{CommandError, Condition, Version};

use crate::cli::args::Format;
use crate::cli::error::type_names::{actual_type, name_type};
use crate::cli::error::{CliError, explained};
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::{self, key_command};

/// The two kinds of conditional write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteKind {
    Put,
    Delete,
}

/// Sends a write under a condition, and reports the outcome.
pub(crate) async fn write_if(
    key: &Key,
    request: PutRequest<'_, RequestError>,
    condition: Condition,
    kind: WriteKind,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let is_json = output.format == Format::Json;
    match request.only_if(condition.clone()).await {
        Ok(ConditionalResponse::Applied { version, dot, context, .. }) => {
            let ok = output.paint.good("ok");
            output.print(match kind {
                _ if is_json => render::applied_json(version, dot, &context),
                WriteKind::Put => format!("{ok} written: version {version}\n"),
                WriteKind::Delete => format!("{ok} deleted\n"),
            });
            Ok(Exit::Ok)
        }
        Ok(ConditionalResponse::ConditionNotMet { version, .. }) => {
            if is_json {
                output.print(render::not_met_json(version));
            }
            Err(not_met(key, &condition, version))
        }
        Ok(other) => unreachable!("the client of this release has no {other:?}"),
        Err(RequestError::Unknown(unknown)) => {
            // A delete leaves no value by which a retry could be recognised.
            let operation = NonZeroU128::new(unknown.operation).filter(|_| kind == WriteKind::Put);
            if is_json {
                output.print(render::unknown_json(operation));
            }
            let mut failure = CliError::from(RequestError::Unknown(unknown));
            failure.state = "the write takes effect once or never".to_owned();
            failure.next = after_unknown(key, operation);
            Err(failure)
        }
        Err(error) => Err(serial_error(key, error)),
    }
}

/// The error for a condition that does not hold for a key with this version.
fn not_met(key: &Key, condition: &Condition, version: Option<Version>) -> CliError {
    let found = match (condition, version) {
        (_, Some(Version::ABSENT)) => "has no value".to_owned(),
        (Condition::Equals(_), _) => "has another value".to_owned(),
        (Condition::Version(_), Some(version)) => format!("has the version {version}"),
        _ => "exists".to_owned(),
    };
    CliError::new(
        Exit::ConditionNotMet,
        format!("the condition is not met, because {key} {found}"),
        "nothing was changed",
        format!("read it, and decide again:\n{}", read_command(key, "")),
    )
}

/// The advice after a write whose outcome is unknown.
fn after_unknown(key: &Key, operation: Option<NonZeroU128>) -> String {
    let read = format!("see what the key has now:\n{}", read_command(key, ""));
    match operation {
        Some(id) => format!("{read}\nor repeat the command with --retry {id:x}"),
        None => read,
    }
}

fn read_command(key: &Key, flags: &str) -> String {
    key_command("get", key, format!("-r serial --with-version {flags}").trim_end())
}

/// The error of a serial operation. Unlike that of a plain request it never suggests `--available`,
/// because nothing replaces the majority.
pub(crate) fn serial_error(key: &Key, error: RequestError) -> CliError {
    let mut failure = CliError::from(error.clone());
    if let Some(actual) = actual_type(&error) {
        name_type(&mut failure, key, actual);
    } else if error == RequestError::Command(CommandError::Siblings) {
        failure.exit = Exit::Conflict;
        failure.what = format!("{key} has conflicting values, so --if-value cannot compare it");
        failure.next = explained(&[
            (read_command(key, "--all"), "prints the version for --if-version"),
            (key_command("siblings show", key, ""), "shows how to resolve them"),
        ]);
    }
    failure
}
