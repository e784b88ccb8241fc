//! The revoked tokens that a backup lists. Tokens that were revoked later are in none of its files.

use std::io;
use std::path::Path;

use ringdove_control::ControlState;
use ringdove_core::storage::{BackupError, MetaFiles};

use super::node_note::CONTROL;

/// The numbers of the tokens that the ring in a backup or data directory lists as revoked.
pub fn revoked_tokens(dir: &Path) -> Result<Vec<u32>, BackupError> {
    let note = MetaFiles::read(dir, CONTROL).map_err(BackupError::Note)?;
    let note = note.ok_or_else(|| BackupError::NotData(dir.to_owned()))?;
    let state = ControlState::decode(&note).map_err(|why| {
        let why = io::Error::new(io::ErrorKind::InvalidData, why.to_string());
        BackupError::Foreign { dir: dir.to_owned(), why }
    })?;
    // A node that was backed up while it waited to rejoin has only the ring of its earlier ID.
    let ring = state.ring.or(state.former.and_then(|former| former.ring));
    Ok(ring.map(|ring| ring.settings.revoked).unwrap_or_default())
}
