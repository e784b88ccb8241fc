//! `put`: writes a value to one key, or to each key of a file.

use crate::cli::args::{Common, PutArgs};
use crate::cli::bulk;
use crate::cli::connection::{connect, context_of, named_key};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::requests::reads::print_context;
use crate::cli::requests::serial::{WriteKind, write_if};
use crate::cli::requests::writes::{
    note_conflict, note_lookalike, note_short, report, send, value_of,
};

/// Writes one key, or many with `--lines`.
pub(crate) async fn put(
    common: &Common,
    args: &PutArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    if let Some(path) = &args.lines {
        return bulk::put(common, args, path, output).await;
    }
    let bytes = args.key.as_ref().map(|key| key.as_encoded_bytes()).unwrap_or_default();
    let key = named_key(&args.bucket, args.encoding, bytes)?;
    let context = args.context.as_deref().map(context_of).transpose()?;
    let value = value_of(args.value.as_deref().unwrap_or_default(), output)?;
    let client = connect(common).await?;
    let mut request = client.put(&key, value);
    request = match context {
        Some(context) => request.context(context),
        None if args.blind => request.blind(),
        None => request,
    };
    if let Some(ttl) = args.ttl {
        request = request.ttl(ttl);
    }
    if let Some(operation) = args.retry.retry {
        request = request.retry(operation);
    }
    // A level or an option from the environment is a default for plain writes only.
    if let Some(condition) = args.chosen_condition() {
        return write_if(&key, request, condition, WriteKind::Put, output).await;
    }
    let request = request.consistency(args.level.with(args.options));
    let wait = args.wait.stable();
    let done = match send(request, wait).await {
        Ok(done) if args.only_context => {
            print_context(&done.context, output);
            note_short(done.is_short() && wait.is_none(), output);
            done
        }
        ended => report(&key, ended, wait, output, "written")?,
    };
    note_conflict(&key, &done, output);
    note_lookalike(common, &client, &key, output).await;
    Ok(Exit::Ok)
}
