//! Renders the metadata files of a data directory as readable text.
//!
//! Invariant: no secret is shown. Not here: file access, and the metadata files of logs
//! (`storage`).

use ringdove_control::ControlState;
use ringdove_core::storage::MetaFiles;

use super::node_note::{CONTROL, NODE, decode_node};

/// Describes the fields in the bytes of `node.note` or `control.note`, or why they cannot be
/// decoded. Returns `None` for any other file, and for a damaged one.
pub fn describe_note(file: &str, bytes: &[u8]) -> Option<String> {
    let document = MetaFiles::unseal(bytes).ok()?;
    let name = file.strip_suffix(".note")?;
    if name == NODE {
        Some(decode_node(document).map_or_else(|why| why.to_string(), |note| format!("{note:#?}")))
    } else if name == CONTROL {
        let state = ControlState::decode(document);
        Some(state.map_or_else(|why| why.to_string(), |state| format!("{state:#?}")))
    } else {
        None
    }
}
