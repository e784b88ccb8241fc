//! The rules of Ringdove, without anything that waits: data types, formats, the storage engine, and the machines that decide.
//!
//! Programs use the crate `ringdove`, which has all of these modules. They are a crate of their own because it compiles beside
//! the libraries for TLS and the command line, not after them, and because its tests build without those.

// Files that tests in other crates include, too, name this crate as they do.
#[cfg(test)]
extern crate self as ringdove;

// Data types and their encodings.
pub mod fields;
#[cfg(test)]
mod histories;
pub mod key;
pub mod pack;
#[cfg(test)]
mod rings;
pub mod rules;
pub mod shell;

pub mod causality;
pub mod resp;
pub mod ring;
pub mod wire;

pub mod storage;

// Pure logic.
pub mod shard;

pub mod control;
