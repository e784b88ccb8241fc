//! How long the HTTP front waits for a client, and for the node's own threads.

use std::time::Duration;

use ringdove_core::shard::ShardConfig;
use ringdove_protocol::timeouts::TimeoutFactor;
use ringdove_protocol::wire::Request;

/// The timeouts of a connection. They are not settings: only tests use others than the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Timeouts {
    /// How long a connection may take for the head of its next request, idle time included.
    pub(super) head: Duration,
    /// How long the body of one request may take.
    pub(super) body: Duration,
    /// How long a shard takes at most for a request that names no timeout.
    pub(super) request: Duration,
    /// How long after a request's own timeout the front stops waiting for the shard.
    pub(super) grace: Duration,
    /// How long the front waits for the answer to a question about the cluster.
    pub(super) question: Duration,
}

impl Timeouts {
    /// The timeouts of the manual. The factor applies to the waits for the node's own threads.
    pub(super) fn new(factor: TimeoutFactor) -> Self {
        Timeouts {
            head: Duration::from_secs(60),
            body: Duration::from_secs(120),
            request: ShardConfig::with_timeout_factor(factor).timeout_default,
            grace: Duration::from_secs(10) * factor,
            question: Duration::from_secs(120) * factor,
        }
    }

    /// The timeout of a request with this `timeout_ms`.
    pub(super) fn of_request(&self, timeout_ms: u32) -> Duration {
        match timeout_ms {
            0 => self.request,
            ms => Duration::from_millis(ms.into()),
        }
    }

    /// How long the front waits for the reply to a request.
    pub(super) fn for_reply(&self, request: &Request) -> Duration {
        request
            .keyed()
            .map_or(self.question, |keyed| self.of_request(keyed.timeout_ms) + self.grace)
    }
}
