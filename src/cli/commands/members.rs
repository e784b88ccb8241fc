//! `members`: lists the members of the cluster with their states.

use ringdove_protocol::wire::{Answer, Question};

use crate::cli::args::{Common, Format};
use crate::cli::connection::{connect_as_observer, wrong_answer};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render;

/// Shows the members of the cluster.
pub(crate) async fn members(common: &Common, output: &mut Output) -> Result<Exit, CliError> {
    let client = connect_as_observer(common).await?;
    let Answer::Members(members) = client.ask(Question::Members).await? else {
        return Err(wrong_answer());
    };
    let placement = client.placement().await?;
    output.advise(&match output.format {
        Format::Table => {
            render::members_text(&members, placement.as_ref(), output.width, output.paint)
        }
        Format::Json => render::members_json(&members, placement.as_ref()),
    });
    Ok(Exit::Ok)
}
