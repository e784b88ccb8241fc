//! What the commands which read one key share: the read of all its values, and their errors and notes.

use bytes::Bytes;
use ringdove_client::{GetResponse, RequestError};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{Consistency, Source};

use crate::cli::args::Format;
use crate::cli::connection::Client;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render;
use crate::cli::words::count;

/// Reads the values that did not fit into the answer `got`, and adds them to it. Returns the contexts
/// that cover them.
pub(crate) async fn read_omitted(
    client: &Client,
    key: &Key,
    chosen: Consistency,
    got: &mut GetResponse,
) -> Result<Vec<Bytes>, RequestError> {
    let mut contexts: Vec<Bytes> = Vec::new();
    let mut fewest = got.values.len() + usize::from(got.omitted);
    while got.omitted > 0 {
        let floor = contexts.last().unwrap_or(&got.context).clone();
        let mut page = client.get(key).consistency(chosen).floor(floor).await?;
        let all = page.values.len() + usize::from(page.omitted);
        // Siblings have expired or were replaced. The earlier pages may show those, and would be
        // counted in the place of values that are still missing, so the paging starts over.
        if all < fewest || page.omitted == 0 {
            *got = page;
            fewest = all;
            contexts.clear();
            continue;
        }
        page.values.retain(|(dot, _)| got.values.iter().all(|(known, _)| known != dot));
        let has_news = !page.values.is_empty();
        got.values.append(&mut page.values);
        got.omitted = all.saturating_sub(got.values.len()) as u16;
        // A concurrent write may have replaced the values that were left out.
        if !has_news {
            break;
        }
        contexts.push(page.context);
    }
    Ok(contexts)
}

pub(crate) fn not_found(key: &Key, got: &GetResponse) -> CliError {
    let said = match got.source {
        Source::Owners if got.is_short() => {
            let (answered, needed) = (got.answered, got.needed);
            format!(
                "only {answered} of {needed} required replicas answered, so it may still have one"
            )
        }
        Source::Owners => {
            format!("{} answered", count(got.answered.into(), "replica", "replicas"))
        }
        Source::Hints => "no replica answered, so it may still have one".to_owned(),
        Source::Recovering => {
            "only replicas that are catching up answered, so it may still have one".to_owned()
        }
    };
    CliError::new(
        Exit::NotFound,
        format!("{key} has no value"),
        format!("nothing was changed; {said}"),
        format!("write it: {}", render::put_command(key, "VALUE")),
    )
    .naming_bucket_of(key)
}

/// Whether a plain read has found a counter. Its sum is the only value that comes without a
/// context.
pub(crate) fn is_counter(got: &GetResponse) -> bool {
    got.bytes().is_some() && got.context.is_empty()
}

/// Notes that a read fell short of its level, if it did.
pub(crate) fn note_short(got: &GetResponse, output: &mut Output) {
    match got.source {
        Source::Hints => {
            output.note("no replica of this key could be reached; one node kept this for them");
        }
        Source::Recovering => {
            output
                .note("the replicas that answered are catching up, so newer values may be missing");
        }
        // The error for a missing key says so itself.
        Source::Owners if got.is_short() && !got.is_missing() => output.note(&format!(
            "the read fell short of its level: {} of {} required replicas answered, so newer \
             values may be missing",
            got.answered, got.needed
        )),
        Source::Owners => {}
    }
}

/// Notes that some values did not fit into one answer.
pub(crate) fn note_omitted(got: &GetResponse, output: &mut Output) {
    if got.omitted > 0 {
        let more = count(got.omitted.into(), "more value does", "more values do");
        output.note(&format!("{more} not fit into the answer; upgrade the node to read all"));
    }
}

/// Prints a context, in the form that `--context` and `--floor` take.
pub(crate) fn print_context(context: &[u8], output: &mut Output) {
    let context = data_encoding::BASE64URL_NOPAD.encode(context);
    output.print(match output.format {
        Format::Table => format!("{context}\n"),
        Format::Json => render::json_line(&serde_json::json!({ "context": context })),
    });
}
