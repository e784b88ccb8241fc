//! The long poll for one key: a GET with `?wait`, which is answered when the key no longer has the
//! entity tag in `if-none-match`.
//!
//! Invariant: the client holds all state, so its next poll can go to any node. Not here: the
//! waiting (`server`).

use hyper::header::CONTENT_TYPE;
use hyper::{HeaderMap, StatusCode};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{
    Action, Get, GetReply, Operation, Options, Read, Version, Watch, Watched,
};

use super::headers::{set, set_short};
use super::preconditions::{Preconditions, set_etag};
use super::problem::Problem;
use super::reads::{Form, KeyRead, get_response, state_response};
use super::{FullResponse, json};

/// A read that waits for a change.
#[derive(Debug, Clone)]
pub(crate) struct LongPoll {
    /// The key, the floor, and the level and timeout of each read.
    read: Read,
    /// The version that the client has.
    version: Option<Version>,
}

/// What a long poll has found.
#[derive(Debug)]
pub(crate) enum Polled {
    /// The answer of a replica that has watched the key.
    Watched(Watched),
    /// Another version than the client has, from a plain read.
    Read(GetReply),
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

    /// The key that is polled.
    pub(crate) fn key(&self) -> &Key {
        &self.read.get.key
    }

    /// The options of the poll's reads.
    pub(crate) fn options(&self) -> Options {
        self.read.options
    }

    /// The read that stands in for the watch while no replica can serve that. Like a watch, it goes
    /// on without a floor that cannot be met.
    pub(crate) fn plain_read(&self) -> Read {
        let get = Get { floor: Default::default(), ..self.read.get.clone() };
        Read { get, options: self.read.options }
    }

    /// What the reply to [`LongPoll::plain_read`] means to the client.
    pub(crate) fn judge(&self, reply: GetReply) -> Polled {
        match self.version.is_some() && reply.version() == self.version {
            true => Polled::Watched(Watched { is_short: true, ..Watched::UNCHANGED }),
            false => Polled::Read(reply),
        }
    }

    /// Renders a node's answer. Every response has the `etag` and the `ringdove-floor` that the
    /// next poll sends.
    pub(crate) fn response(&self, form: Form, polled: Polled) -> FullResponse {
        let mut floor = self.read.get.floor.clone();
        let mut response = match polled {
            Polled::Watched(Watched { changed: Some(state), floor: next, is_short }) => {
                floor = next;
                state_response(self.key(), form, *state, is_short)
            }
            Polled::Watched(Watched { is_short, .. }) => self.not_modified(is_short),
            Polled::Read(reply) => {
                let mut response = get_response(self.key(), form, reply);
                // The read went without the floor, even if it has met its level.
                set_short(response.headers_mut(), true);
                response
            }
        };
        if !floor.is_empty() {
            let floor = data_encoding::BASE64URL_NOPAD.encode(&floor);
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
