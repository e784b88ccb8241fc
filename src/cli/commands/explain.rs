//! `explain`: shows the history of a key, and what each replica holds of it.

use crate::cli::args::{Common, ExplainArgs, Format};
use crate::cli::connection::{connect, key_of, wrong_answer};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render;
use crate::wire::{Answer, Question};

/// Shows the history of a key.
pub(crate) async fn explain(
    common: &Common,
    args: &ExplainArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let key = key_of(&args.key)?;
    let client = connect(common).await?;
    let question = Question::Explain { bucket: key.bucket().to_owned(), key: key.key().to_vec() };
    let Answer::Explain(explanation) = client.ask(question).await? else {
        return Err(wrong_answer());
    };
    output.print(match output.format {
        Format::Table => {
            let complete = |command: &str| output.advice.complete(command);
            render::explain_text(&key, &explanation, output.width, output.paint, complete)
        }
        Format::Json => render::explain_json(&key, &explanation),
    });
    Ok(Exit::Ok)
}
