//! `delete`: deletes one key, the keys of a file, or all keys with a prefix.

mod prefix;

use self::prefix::delete_prefix;
use crate::cli::args::{Common, DeleteArgs, Format};
use crate::cli::bulk;
use crate::cli::connection::{connect, context_of, named_key};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::{bucket_hint, key_command};
use crate::cli::requests::serial::{WriteKind, write_if};
use crate::cli::requests::writes::{exists, note_conflict, note_lookalike, write};

/// Deletes one key, or many with `--lines` or `--prefix`.
pub(crate) async fn delete(
    common: &Common,
    args: &DeleteArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    if let Some(path) = &args.lines {
        return bulk::delete(common, args, bulk::LineSource::Path(path), output).await;
    }
    if let Some(prefix) = &args.prefix {
        return delete_prefix(common, args, prefix, output).await;
    }
    let bytes = args.key.as_ref().map(|key| key.as_encoded_bytes()).unwrap_or_default();
    let key = named_key(&args.bucket, args.encoding, bytes)?;
    let context = args.context.as_deref().map(context_of).transpose()?;
    let condition = args.condition.chosen();
    if condition.is_some() && args.retry.retry.is_some() {
        return Err(CliError::usage(
            "a conditional delete leaves nothing by which --retry could recognise it",
            "leave out --retry; with --if-version, a repeated delete cannot remove a newer value",
        ));
    }
    let client = connect(common).await?;
    if let Some(condition) = condition {
        return write_if(&key, client.delete(&key), condition, WriteKind::Delete, output).await;
    }
    let terms = args.level.with(args.options);
    // The reply to a delete does not tell what it has removed.
    let existed = exists(common, &client, &key, terms).await;
    let mut request = client.delete(&key).consistency(terms);
    if let Some(context) = context {
        request = request.context(context);
    }
    if let Some(operation) = args.retry.retry {
        request = request.retry(operation);
    }
    let done = write(&key, request, args.wait.stable(), output, "deleted").await?;
    note_conflict(&key, &done, output);
    if done.siblings == 1 && output.format == Format::Table {
        let explain = output.advice.complete(&key_command("explain", &key, ""));
        output.note(&format!("{key} still has a value, which the delete had not seen: {explain}"));
    }
    if existed == Some(false) {
        output.note(&format!("{key} had no value, so nothing was removed"));
        bucket_hint(&key).iter().for_each(|hint| output.note(hint));
    } else {
        note_lookalike(common, &client, &key, output).await;
    }
    Ok(Exit::Ok)
}
