//! Finds the fields of a line of JSON that nothing reads, so that they can be reported.

use serde::Deserialize;
use serde_ignored::Path;

/// The fields in the output of `get`, `export` and `watch` that describe the read and not the data.
const METADATA: [&str; 9] =
    ["answered", "context", "dot", "needed", "short", "source", "state", "version", "written_at"];

/// Parses JSON, and adds the fields that `T` does not have to `ignored`.
pub(super) fn parse<'a, T: Deserialize<'a>>(
    text: &'a str,
    ignored: &mut Vec<String>,
) -> serde_json::Result<T> {
    let mut unknown = Vec::new();
    let mut parser = serde_json::Deserializer::from_str(text);
    let parsed = serde_ignored::deserialize(&mut parser, |path| {
        if let Path::Map { key, .. } = path {
            unknown.push(key);
        }
    })?;
    parser.end()?;
    // In the records of other programs, names such as `source` and `version` are data.
    if unknown.iter().any(|name| name == "dot" || name == "answered") {
        unknown.retain(|name| !METADATA.contains(&name.as_str()));
    }
    ignored.extend(unknown.iter().map(|name| ignored_field(name)));
    Ok(parsed)
}

/// How a note names a field.
pub(super) fn ignored_field(name: &str) -> String {
    format!("the field {name:?}")
}
