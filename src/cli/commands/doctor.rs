//! `doctor`: lists every problem of the cluster with its remedy.

use ringdove_protocol::wire::{Answer, Question};

use crate::cli::args::{Common, DoctorArgs, Format};
use crate::cli::connection::fallback::minority_note;
use crate::cli::connection::{connect_as_observer, wrong_answer};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render;

/// Shows every problem.
pub(crate) async fn doctor(
    common: &Common,
    args: &DoctorArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let client = connect_as_observer(common).await?;
    let Answer::Doctor(findings) = client.ask(Question::Doctor).await? else {
        return Err(wrong_answer());
    };
    output.advise(&match output.format {
        Format::Table => render::doctor_text(&findings, output.width, output.paint),
        Format::Json => render::json_line(&findings),
    });
    // The status takes a round over all members, so it is asked only if there are seeds to advise.
    if !common.seeds.is_empty()
        && !findings.is_empty()
        && let Ok(status) = client.status().await
        && let Some(note) = minority_note(common, &status)
    {
        output.note(&note);
    }
    let bad = findings.iter().any(|finding| finding.grade == "bad");
    Ok(if args.check && bad { Exit::Degraded } else { Exit::Ok })
}
