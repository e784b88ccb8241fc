//! Keys with their values, as `get --lines` prints them.

use ringdove_client::GetResponse;
use ringdove_protocol::key::Key;

use super::report::{Summary, add_one};
use crate::cli::args::Format;
use crate::cli::output::Output;
use crate::cli::render;

impl Summary {
    /// Prints a key and its value as a line that `put --lines` accepts. If that is impossible,
    /// returns the outcome and the message of the problem.
    pub(super) fn print_found(
        &mut self,
        key: &Key,
        got: &GetResponse,
        output: &mut Output,
    ) -> Option<(&'static str, String)> {
        let Some(value) = got.bytes() else {
            add_one(&mut self.found);
            add_one(&mut self.conflicts);
            let values = got.values.len() + usize::from(got.omitted);
            return Some(("conflict", format!("{key} has {values} conflicting values")));
        };
        let why = match output.format {
            Format::Json => None,
            Format::Table => why_unprintable(key.key(), value),
        };
        let Some(what) = why else {
            add_one(&mut self.found);
            if output.format == Format::Table {
                output.print([key.key(), b"\t", value, b"\n"].concat());
                let expires = got.values.iter().any(|(_, value)| value.meta.expires_at().is_some());
                self.without_ttl += u64::from(expires);
            }
            return None;
        };
        self.failed += 1;
        let get = output.advice.complete(&render::key_command("get", key, ""));
        let message = format!("{key} is not printed because {what}: {get}");
        Some(("no line", message))
    }
}

/// The reason why `put --lines` would not read this key and value back.
fn why_unprintable(key: &[u8], value: &[u8]) -> Option<&'static str> {
    if key.contains(&b'\t') {
        Some("its key has a tab")
    } else if key.contains(&b'\n') {
        Some("its key has more than one line")
    } else if value.contains(&b'\n') {
        Some("its value has more than one line")
    } else if value.ends_with(b"\r") {
        Some("its value ends in a carriage return")
    } else {
        None
    }
}
