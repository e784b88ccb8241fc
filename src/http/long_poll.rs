//! The long poll for one key: a GET with `?wait`, which is answered when the key no longer has the
//! entity tag in `if-none-match`.
//!
//! Invariant: the client holds all state, so its next poll can go to any node. Not here: the
//! waiting (`server`).

use hyper::header::CONTENT_TYPE;
use hyper::{HeaderMap, StatusCode};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{Action, Operation, Read, Version, Watch, Watched};

use super::headers::{set, set_short};
use super::preconditions::{Preconditions, set_etag};
use super::problem::Problem;
use super::reads::{Form, KeyRead, state_response};
use super::{FullResponse, json};

/// A read that waits for a change.
#[derive(Debug, Clone)]
pub(crate) struct LongPoll {
    /// The key, the floor, and the level and timeout of each read.
    read: Read,
    /// The version that the client has.
    version: Option<Version>,
}

impl LongPoll {
    /// The long poll that repeats this read.
    pub(crate) fn of(read: KeyRead, headers: &HeaderMap) -> Result<Self, Problem> {
        match read {
            KeyRead::Plain(read) => {
                Ok(LongPoll { read, version: Preconditions::of(headers)?.known_version()? })
            }
            KeyRead::Serial(_) => Err(Problem::invalid(
                "a long poll cannot be serial; nothing was read",
                "wait without r=serial, and then read the key with it",
            )),
        }
    }

    /// The operation that waits for this long.
    pub(crate) fn operation(&self, wait_ms: u32) -> Operation {
        let Read { get, options, .. } = &self.read;
        let watch = Watch::new(self.version, wait_ms).with_floor(get.floor.clone());
        Operation::new(get.key.clone(), Action::Watch(watch))
            .with_level(get.level, false)
            .with_options(*options)
            .with_timeout_ms(get.timeout_ms)
    }

    /// Renders a node's answer. Every response has the `etag` and the `ringdove-floor` that the
    /// next poll sends.
    pub(crate) fn response(&self, key: &Key, form: Form, watched: Watched) -> FullResponse {
        let (mut response, floor) = match watched.changed {
            Some(state) => (state_response(key, form, *state, watched.is_short), &watched.floor),
            None => (self.not_modified(watched.is_short), &self.read.get.floor),
        };
        if !floor.is_empty() {
            let floor = data_encoding::BASE64URL_NOPAD.encode(floor);
            set(response.headers_mut(), "ringdove-floor", floor);
        }
        response
    }

    fn not_modified(&self, is_short: bool) -> FullResponse {
        let mut response = json("");
        *response.status_mut() = StatusCode::NOT_MODIFIED;
        let headers = response.headers_mut();
        headers.remove(CONTENT_TYPE);
        set(headers, "vary", "accept");
        set_etag(headers, self.version);
        set_short(headers, is_short);
        response
    }
}
