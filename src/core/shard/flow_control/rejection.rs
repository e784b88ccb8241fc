//! The encoded body of the latest overload rejection.
//!
//! An overloaded shard rejects many requests in a row for the same reason, and must spend as little
//! as possible on each. Not here: when requests are rejected (`load_shedding`).

use ringdove_protocol::wire::FailureReason;

/// A cache of one encoded failure.
#[derive(Debug, Default)]
pub(in crate::shard) struct RejectionCache {
    /// The reason for which `body` was encoded.
    reason: Option<FailureReason>,
    body: Vec<u8>,
}

impl RejectionCache {
    /// The body of a `Failure` frame with this reason.
    #[inline]
    pub(in crate::shard) fn body(&mut self, reason: &FailureReason) -> &[u8] {
        if self.reason.as_ref() != Some(reason) {
            self.encode(reason);
        }
        &self.body
    }

    #[cold]
    fn encode(&mut self, reason: &FailureReason) {
        self.body.clear();
        reason.put(&mut self.body);
        self.reason = Some(reason.clone());
    }
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::wire::literal;

    use super::*;

    #[test]
    fn the_body_follows_the_reason() {
        let limit =
            |requests| literal::InFlightLimit { requests, bytes: 0, awaiting_fsync: 0 }.build();
        let busy = || FailureReason::Overloaded;
        let mut cache = RejectionCache::default();
        for reason in [busy(), busy(), limit(1), limit(2)] {
            let mut expected = Vec::new();
            reason.put(&mut expected);
            assert_eq!(cache.body(&reason), expected);
        }
    }
}
