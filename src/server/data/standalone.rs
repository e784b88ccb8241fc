//! Tells whether a data directory belongs to a node that ran alone.
//!
//! The values of such a node can be written to another cluster. Those of a member of a larger
//! cluster cannot: it may lack deletes that the others have, and would bring deleted values back.

use std::io;

use ringdove_control::ControlState;
use ringdove_core::storage::MetaFiles;

/// Whether the node of this directory was never in a cluster with others.
pub fn ran_alone(notes: &MetaFiles) -> io::Result<bool> {
    let Some(state) = notes.load("control")? else { return Ok(false) };
    let state = ControlState::decode(&state);
    let state = state.map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why.to_string()))?;
    let founded_alone = state.contacts.is_empty() && state.ring.is_some();
    Ok(founded_alone && !state.has_others())
}
