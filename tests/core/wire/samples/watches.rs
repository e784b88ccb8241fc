//! Samples of watches and of the feed of changes.

use ringdove::wire::*;

use super::Sample;
use super::parts::{dot, framed, value};
use crate::Spoken;

/// The state of a string with one value.
pub fn key_state() -> KeyState {
    let mut state = KeyState::ABSENT;
    state.data_type = Some(ringdove::types::DataType::String);
    state.version = Some(Version::of([dot(1, 2)]));
    state.values.push((dot(1, 2), value(b"tea")).into());
    state.context = "sealed".into();
    state
}

/// The answer to a watch that has seen a change.
pub(super) fn watched() -> Sample {
    let answer = Response::Watched(Watched::new(key_state(), "sealed".into()));
    Sample { spoken: Spoken::Response(framed(answer)), fields: Vec::new() }
}
