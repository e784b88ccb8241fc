//! The encoded body of the latest overload rejection.
//!
//! An overloaded shard rejects many requests in a row for the same reason, and must spend as little
//! as possible on each. Not here: when requests are rejected (`load_shedding`).

use ringdove_protocol::wire::FailureReason;

/// A cache of one encoded failure.
#[derive(Debug, Default)]
pub(in crate::shard) struct RejectionCache {
    /// The reason and the protocol for which `body` was encoded.
    key: Option<(FailureReason, u16)>,
    body: Vec<u8>,
}

impl RejectionCache {
    /// The body of a `Failure` frame with this reason, for a receiver that speaks `protocol`.
    #[inline]
    pub(in crate::shard) fn body(&mut self, reason: &FailureReason, protocol: u16) -> &[u8] {
        if !self.key.as_ref().is_some_and(|key| (&key.0, key.1) == (reason, protocol)) {
            self.encode(reason, protocol);
        }
        &self.body
    }

    #[cold]
    fn encode(&mut self, reason: &FailureReason, protocol: u16) {
        self.body.clear();
        reason.put(protocol, &mut self.body);
        self.key = Some((reason.clone(), protocol));
    }
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::wire::literal;

    use super::*;

    #[test]
    fn the_body_follows_the_reason_and_the_protocol() {
        let limit =
            |requests| literal::InFlightLimit { requests, bytes: 0, awaiting_fsync: 0 }.build();
        let busy = || FailureReason::Overloaded;
        let mut cache = RejectionCache::default();
        for (reason, protocol) in
            [(busy(), 7), (busy(), 7), (busy(), 6), (limit(1), 6), (limit(2), 6)]
        {
            let mut expected = Vec::new();
            reason.put(protocol, &mut expected);
            assert_eq!(cache.body(&reason, protocol), expected);
        }
    }
}
