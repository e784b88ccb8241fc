//! Reads as nodes and clients handle them: a [`Get`] with its options.
//!
//! Not here: the bytes of a read (`body`).

use crate::wire::{Get, Options};

/// A read of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read {
    /// The key, the level and the floor.
    pub get: Get,
    /// How the level is met.
    pub options: Options,
}

impl Read {
    /// The read with these options.
    #[must_use]
    pub fn with_options(self, options: Options) -> Self {
        Read { options, ..self }
    }
}

impl From<Get> for Read {
    /// A read without options.
    fn from(get: Get) -> Self {
        Read { get, options: Options::NONE }
    }
}
