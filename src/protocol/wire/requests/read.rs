//! Reads as nodes and clients handle them: a [`Get`], and the fields that it cannot get because it
//! is released.
//!
//! Not here: the bytes of a read (`body`).

use crate::wire::{Get, Options};

/// A read of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read {
    /// The fields that every release knows.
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
