//! `ring`: shows how the partitions are spread over the members.

use ringdove_protocol::wire::{Answer, Question};

use crate::cli::args::{Common, Format, RingArgs};
use crate::cli::connection::{connect_as_observer, wrong_answer};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render;

/// Shows the partitions of the cluster.
pub(crate) async fn ring(
    common: &Common,
    args: &RingArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let client = connect_as_observer(common).await?;
    let Answer::Ring(ring) = client.ask(Question::Ring).await? else {
        return Err(wrong_answer());
    };
    let placement = client.placement().await?;
    output.advise(&match output.format {
        Format::Table if args.all => render::partitions_text(&ring),
        Format::Table => render::ring_text(&ring, placement.as_ref(), output.width, output.paint),
        Format::Json => render::json_with_placement(&ring, placement.as_ref()),
    });
    Ok(Exit::Ok)
}
