//! `transact`: tests, reads and writes several keys of a serial bucket at once.

use std::ffi::OsString;

use bytes::Bytes;
use ringdove_client::{RequestError, TransactionResponse};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{BadVersion, Condition};
use serde_json::json;

use crate::cli::args::{Common, Format, TransactArgs};
use crate::cli::connection::connect;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::{StepResult, committed_json, json_line, key_command, key_text};

fn bytes_of(argument: &OsString) -> Bytes {
    Bytes::copy_from_slice(argument.as_encoded_bytes())
}

/// The conditions with their keys, in the order in which they are tested.
fn conditions(args: &TransactArgs) -> Result<Vec<(Bytes, Condition)>, CliError> {
    let mut all =
        Vec::from_iter(args.if_absent.iter().map(|key| (bytes_of(key), Condition::Absent)));
    all.extend(args.if_present.iter().map(|key| (bytes_of(key), Condition::Present)));
    for [key, value] in args.if_value.as_chunks().0 {
        all.push((bytes_of(key), Condition::Equals(bytes_of(value))));
    }
    for [key, version] in args.if_version.as_chunks().0 {
        let wrong =
            |why: BadVersion| CliError::usage(why.to_string(), "`get --with-version` prints it");
        let version = version.to_string_lossy().parse().map_err(wrong)?;
        all.push((bytes_of(key), Condition::Version(vec![version])));
    }
    Ok(all)
}

/// Runs a transaction.
pub(crate) async fn transact(
    common: &Common,
    args: &TransactArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let conditions = conditions(args)?;
    let puts = args.put.as_chunks::<2>().0;
    let names = args.get.iter().chain(puts.iter().map(|[key, _]| key)).chain(&args.delete);
    let keys = names
        .map(|it| Key::new(&args.bucket, it.as_encoded_bytes()))
        .collect::<Result<Vec<_>, _>>()?;
    let client = connect(common).await?;
    let mut transaction = client.transaction(&args.bucket);
    for (key, condition) in &conditions {
        transaction = transaction.only_if(key, condition.clone());
    }
    transaction = args.get.iter().fold(transaction, |it, key| it.get(bytes_of(key)));
    for [key, value] in puts {
        transaction = match args.ttl {
            Some(ttl) => transaction.put_with_ttl(bytes_of(key), bytes_of(value), ttl),
            None => transaction.put(bytes_of(key), bytes_of(value)),
        };
    }
    transaction = args.delete.iter().fold(transaction, |it, key| it.delete(bytes_of(key)));
    let results = match transaction.await.map_err(failure)? {
        TransactionResponse::Committed { results, .. } => results,
        TransactionResponse::ConditionNotMet { index, .. } => {
            let (name, condition) = &conditions[index];
            let key = Key::new(&args.bucket, name)?;
            if output.format == Format::Json {
                output.print(json_line(
                    &json!({ "outcome": "condition_not_met", "key": key_text(name) }),
                ));
            }
            return Err(not_met(&key, condition));
        }
        other => unreachable!("the client of this release has no {other:?}"),
    };
    let step = |(at, (key, state))| StepResult { key, is_read: at < args.get.len(), state };
    print(&Vec::from_iter(keys.into_iter().zip(results).enumerate().map(step)), output);
    Ok(Exit::Ok)
}

fn print(steps: &[StepResult], output: &mut Output) {
    if output.format == Format::Json {
        return output.print(committed_json(steps));
    }
    for StepResult { key, state, .. } in steps.iter().filter(|it| it.is_read) {
        for (_, value) in &state.values {
            output.print(format!("{}\t{}\n", key_text(key.key()), key_text(&value.bytes)));
        }
        if state.values.is_empty() {
            let what = if state.is_missing() { "has no value" } else { "is a collection" };
            output.note(&format!("{key} {what}"));
        }
    }
    // With gets, standard output has only their lines.
    if !steps.iter().any(|it| it.is_read) {
        output.print(format!("{} committed\n", output.paint.good("ok")));
    }
}

fn not_met(key: &Key, condition: &Condition) -> CliError {
    let found = match condition {
        Condition::Absent => "exists",
        Condition::Present => "does not exist",
        Condition::Equals(_) => "does not have that value",
        _ => "does not have that version",
    };
    CliError::new(
        Exit::ConditionNotMet,
        format!("a condition is not met, because {key} {found}"),
        "nothing was changed",
        match condition {
            // Such a key may be a collection, which `get` does not read.
            Condition::Absent => "choose another key, or delete this one first".to_owned(),
            _ => {
                format!("read it, and decide again:\n{}", key_command("get", key, "--with-version"))
            }
        },
    )
}

fn failure(error: RequestError) -> CliError {
    let is_unknown = error.may_have_applied();
    let mut failure = CliError::from(error);
    if is_unknown {
        "all writes take effect once, or none does".clone_into(&mut failure.state);
        "once the timeout has passed, read the keys".clone_into(&mut failure.next);
    }
    failure
}
