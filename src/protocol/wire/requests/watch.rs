//! Watching one key: a read that is answered when the key differs from what the client has seen.
//!
//! The client holds all state. It sends the version that it has, gets a [`Watched`], passes that to
//! [`Watch::advance`], and asks again, at any node. States in between may be skipped, but the final
//! one never is.
//!
//! Not here: how a replica waits (`shard::watch`).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::wire::{KeyState, Sources, Version};

/// The longest time that a node lets a request wait for a change, in milliseconds. A longer wait is
/// shortened to this one.
pub const WAIT_MS_MAX: u32 = 60_000;

/// Waits until a key has another version. The answer is a [`Watched`].
///
/// The key is read at the operation's `level`, and the operation's `timeout_ms` limits each read.
/// So the answer comes within `wait_ms` plus that timeout. A watch has no effect, and may be
/// repeated after any retryable failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watch {
    /// The version that the client has. With `None` the key's state is sent at once.
    pub version: Option<Version>,
    /// A causal context of the key, from a read, a write or a [`Watched`]. The answer is not older
    /// than that, unless no replica that has those writes answers within half of the timeout. They
    /// may be lost for good then, so the watch goes on without them, and its answer is short. Empty
    /// if any state will do.
    pub floor: Bytes,
    /// How long to wait for a change, in milliseconds. With 0 the key is read once.
    pub wait_ms: u32,
    /// Whether the values of the answer have their bytes.
    pub bytes: bool,
    /// What a blocked pop waits for, in place of a version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked: Option<Box<Blocked>>,
}

/// The wait of a pop that has found nothing. It takes no element: the answer is
/// [`Watched::UNCHANGED`] when a source may have one or the time is over, and the client pops again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocked {
    /// The keys of a serial bucket.
    pub sources: Sources,
    /// When the client began to wait, in milliseconds since 1970. The earliest is woken first.
    pub since_ms: u64,
}

impl Watch {
    /// A watch without a floor that asks for the bytes of the values.
    pub fn new(version: Option<Version>, wait_ms: u32) -> Self {
        Watch { version, floor: Bytes::new(), wait_ms, bytes: true, blocked: None }
    }

    /// Sets the causal context that the answer must cover.
    #[must_use]
    pub fn with_floor(self, floor: Bytes) -> Self {
        Watch { floor, ..self }
    }

    /// Sets whether the values of the answer have their bytes.
    #[must_use]
    pub fn with_bytes(self, bytes: bool) -> Self {
        Watch { bytes, ..self }
    }

    /// Makes this the watch for the change after the one in an answer.
    pub fn advance(&mut self, answer: &Watched) {
        if let Some(state) = &answer.changed {
            (self.version, self.floor) = (state.version, answer.floor.clone());
        }
    }
}

/// The answer to a [`Watch`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watched {
    /// The key's state, which always has a version. It is `None` if the node has seen no change. A
    /// node may say so before the wait is over, for example when it stops.
    pub changed: Option<Box<KeyState>>,
    /// The floor for the next watch. For a string or an absent key it is the state's context. For a
    /// counter or a collection it serves only as a floor. Empty if nothing has changed.
    pub floor: Bytes,
    /// Whether an available watch was served below its level, or any watch without its floor.
    pub is_short: bool,
}

impl Watched {
    /// The answer when no change was seen.
    pub const UNCHANGED: Watched = Watched { changed: None, floor: Bytes::new(), is_short: false };

    /// The answer with a key's new state, from a read that has met its level.
    pub fn new(state: KeyState, floor: Bytes) -> Self {
        Watched { changed: Some(Box::new(state)), floor, is_short: false }
    }
}
