//! `explain`: shows the history of a key, and what each replica holds of it. For a counter or a
//! collection, it shows the writes that the sum or the members come from.

use bytes::Bytes;
use ringdove_client::RequestError;
use ringdove_protocol::wire::{Answer, CommandError, Question};

use crate::cli::args::{Common, ExplainArgs, Format};
use crate::cli::connection::{connect, key_error, key_of, member_names, wrong_answer};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::{self, Remarks};
use crate::cli::requests::past::shown_ancestry;
use crate::cli::requests::writes::note_lookalike;
use crate::cli::typed::{note_short, origins};

/// Shows the history of a key.
pub(crate) async fn explain(
    common: &Common,
    args: &ExplainArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let key = key_of(&args.key)?;
    let client = connect(common).await?;
    let member = args.member.as_ref().map(|it| Bytes::copy_from_slice(it.as_encoded_bytes()));
    let no_members = || {
        let what = format!("{key} is not a map, a set or a sorted set");
        CliError::new(Exit::NotFound, what, "nothing was changed", "leave out --member")
    };
    match origins::read(&client, &key, member.clone()).await {
        Ok(Some(explained)) if member.is_some() && explained.is_counter() => {
            return Err(no_members());
        }
        Ok(Some(explained)) => {
            let names = member_names(&client).await;
            output.print(match output.format {
                Format::Table => explained.text(&key, &names, output.paint),
                Format::Json => explained.json(&key, &names),
            });
            if member.is_none() && explained.has_more() {
                output.note("only some members are shown; name another with --member");
            }
            note_short(explained.is_short, output);
            return Ok(Exit::Ok);
        }
        Ok(None) if member.is_some() => return Err(no_members()),
        Err(RequestError::Command(CommandError::IsList)) => {
            return Err(CliError::new(
                Exit::Refused,
                format!("{key} is a list, whose writes are never concurrent"),
                "there is nothing to explain",
                "`ringdove export` prints it, and `ringdove history KEY` its changes if its bucket keeps them",
            ));
        }
        // That read is available already, and the command has no flag for it.
        Err(error) if member.is_some() && error.retryable() => return Err(error.into()),
        Err(error) if member.is_some() => return Err(key_error(&key, error)),
        // The copies of plain values can be shown even if no replica can run a command.
        Err(error) => output.note(&format!(
            "only plain values are shown, because the key's type is unknown: {}",
            error.problem()
        )),
        Ok(None) => {}
    }
    let question = Question::Explain { bucket: key.bucket().to_owned(), key: key.key().to_vec() };
    let Answer::Explain(explanation) = client.ask(question).await? else {
        return Err(wrong_answer());
    };
    note_lookalike(common, &client, &key, output).await;
    let ancestry = shown_ancestry(&client, &key, output).await;
    output.print(match output.format {
        Format::Table => {
            let complete = |command: &str| output.advice.complete(command);
            render::explain_text(
                &key,
                &explanation,
                ancestry.as_ref(),
                output.width,
                output.paint,
                complete,
            )
        }
        Format::Json => {
            render::explain_json(&key, &explanation, Remarks { ancestry, ..Remarks::default() })
        }
    });
    Ok(Exit::Ok)
}
