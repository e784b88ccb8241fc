//! Errors of the store.

use ringdove_protocol::fields::Malformed;
use thiserror::Error;

use super::FileName;

/// The reason why the store refused a call. No earlier data are lost because of the call.
#[derive(Debug, Error)]
pub enum StoreError {
    /// The disk returned an error.
    #[error("disk: {0}")]
    Io(#[from] std::io::Error),
    /// A synced batch is no longer readable.
    #[error("segment {file} is damaged at byte {offset}: {why}")]
    Damaged {
        /// The file.
        file: FileName,
        /// Where the damaged batch begins.
        offset: u64,
        /// The kind of damage.
        why: String,
    },
    /// Data in a format that this release cannot read. Nothing was modified.
    #[error(
        "{file} holds, at byte {offset}, {what}, which this release does not know; nothing was \
         changed; use the release that wrote it"
    )]
    Foreign {
        /// The file.
        file: FileName,
        /// The offset in the file.
        offset: u64,
        /// The unknown item.
        what: String,
    },
    /// A value is corrupt: the bytes of a completed read are not those that were stored.
    #[error("a stored value is damaged: {0}")]
    Rotten(Malformed),
    /// An earlier append or fsync failed, so only reads are served until a restart.
    #[error("the store is read-only since an append or a sync failed: {0}")]
    Poisoned(String),
}
