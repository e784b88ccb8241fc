//! The errors and notes that the commands which read one key share.

use super::error::CliError;
use super::exit::Exit;
use super::output::Output;
use super::render;
use super::words::count;
use crate::client::GetResponse;
use crate::key::Key;
use crate::wire::Source;

pub(crate) fn not_found(key: &Key, got: &GetResponse) -> CliError {
    let said = match got.source {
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
}

/// Notes that some values did not fit into one answer.
pub(crate) fn note_omitted(got: &GetResponse, output: &mut Output) {
    if got.omitted > 0 {
        let more = count(got.omitted.into(), "more value does", "more values do");
        output.note(&format!("{more} not fit into one answer; resolve these, then read again"));
    }
}
