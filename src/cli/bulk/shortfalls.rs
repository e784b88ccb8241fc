//! Counts the requests of a load that lacked replicas, so that one note can speak for all of them.

use std::sync::OnceLock;

use ringdove_client::RequestError;
use ringdove_protocol::key::Key;

use super::ttls::Counter;
use crate::cli::connection::availability_advice;
use crate::cli::words::count;

/// What all workers of a load have seen of unreachable replicas.
#[derive(Debug, Default)]
pub(super) struct Shortfalls {
    /// Requests that were served by fewer replicas than their level needs.
    short: Counter,
    /// The advice for the first request that failed for lack of replicas.
    advice: OnceLock<String>,
}

impl Shortfalls {
    /// Records whether a request that was served fell short of its level.
    pub(super) fn add(&self, is_short: bool) {
        self.short.add(is_short.into());
    }

    /// Records the error of a request's last attempt.
    pub(super) fn failed(&self, key: &Key, error: &RequestError) {
        if let Some(advice) = availability_advice(key, error) {
            self.advice.get_or_init(|| advice);
        }
    }

    /// The notes for the end of the load.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        let short = (self.short.get() > 0).then(|| {
            let requests = count(self.short.get(), "request", "requests");
            format!("{requests} fell short of the level, and went on with the reachable replicas")
        });
        short.into_iter().chain(self.advice.get().cloned())
    }
}
