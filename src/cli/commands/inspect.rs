//! `inspect`: prints a file of a data directory in readable form.

use std::io::Read;

use ringdove_core::storage::{Options, dump, is_foreign};

use crate::cli::args::{Format, InspectArgs};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::json_line;
use crate::server::describe_note;

/// The most bytes that are read. This is more than any segment that a node writes.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// Prints the current contents of the file, whether its node is running or not.
pub(crate) fn inspect(args: &InspectArgs, output: &mut Output) -> Result<Exit, CliError> {
    let failed = |error| CliError::io(args.file.display(), &error, "nothing was changed");
    let file = std::fs::File::open(&args.file).map_err(failed)?;
    let mut bytes = Vec::with_capacity(Options::default().segment_bytes as usize);
    file.take(SEGMENT_BYTES_MAX).read_to_end(&mut bytes).map_err(failed)?;
    let name = args.file.file_name().unwrap_or_default().to_string_lossy();
    if is_foreign(&name, &bytes) {
        return Err(CliError::new(
            Exit::Usage,
            format!("{} is not a segment, run, key file or note of Ringdove", args.file.display()),
            "nothing was changed",
            "name a file in a data directory, like ringdove-data/shard-0/00000001.seg",
        ));
    }
    let mut text = Vec::new();
    dump(&name, &bytes, &mut text).map_err(failed)?;
    if let Some(fields) = describe_note(&name, &bytes) {
        text.extend_from_slice(fields.as_bytes());
        text.push(b'\n');
    }
    match output.format {
        Format::Table => output.print(text),
        Format::Json => {
            let text = String::from_utf8_lossy(&text);
            output.print(json_line(&text.lines().collect::<Vec<_>>()));
        }
    }
    Ok(Exit::Ok)
}
