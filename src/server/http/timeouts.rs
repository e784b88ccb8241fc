//! How long the HTTP front waits for a client, and for the node's own threads.

use std::time::Duration;

use crate::wire::Request;

/// The timeouts of a connection. They are not settings: only tests use others than the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Timeouts {
    /// How long a connection may take for the head of its next request, idle time included.
    pub(super) head: Duration,
    /// How long the body of one request may take.
    pub(super) body: Duration,
    /// How long after a request's own timeout the front stops waiting for the shard.
    pub(super) grace: Duration,
    /// How long the front waits for the answer to a question about the cluster.
    pub(super) question: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Timeouts {
            head: Duration::from_secs(60),
            body: Duration::from_secs(120),
            grace: Duration::from_secs(10),
            question: Duration::from_secs(120),
        }
    }
}

impl Timeouts {
    /// How long the front waits for the reply to a request.
    pub(super) fn for_reply(&self, request: &Request) -> Duration {
        request.keyed().map_or(self.question, |keyed| {
            Duration::from_millis(keyed.timeout_ms.into()) + self.grace
        })
    }
}
