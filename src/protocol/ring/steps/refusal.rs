//! The refusal of a requested change.

use thiserror::Error;

/// Why a change is refused. The ring stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{what}; nothing was changed; {next}")]
pub struct Refused {
    /// The obstacle.
    pub what: String,
    /// The remedy.
    pub next: String,
}

pub(super) fn refused<T>(what: impl Into<String>, next: impl Into<String>) -> Result<T, Refused> {
    Err(Refused { what: what.into(), next: next.into() })
}
