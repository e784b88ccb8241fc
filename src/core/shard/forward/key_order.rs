//! The forwarded requests in flight for each key, on either path. A new request follows them to their
//! replica, so that they take effect in order.
//!
//! Not here: routed requests, which the `router` keeps in order.

use std::collections::hash_map::Entry;

use ringdove_protocol::ring::{MemberNumber, Token};

/// The requests in flight for one key.
#[derive(Debug, Default)]
pub(super) struct KeyRequests {
    count: u32,
    /// How many of them write.
    writes: u32,
    /// The replica that the latest of them has gone to.
    pub(super) latest: Option<MemberNumber>,
}

/// The keys with requests in flight.
#[derive(Debug, Default)]
pub(super) struct KeyOrder(foldhash::HashMap<Token, KeyRequests>);

impl KeyOrder {
    /// Counts a new request.
    #[inline]
    pub(super) fn begin(&mut self, token: Token, writes: bool) -> &mut KeyRequests {
        let requests = self.0.entry(token).or_default();
        requests.count += 1;
        requests.writes += u32::from(writes);
        requests
    }

    /// Lets later requests for a key go to the replica that one in flight was sent to.
    pub(super) fn on_sent(&mut self, token: Token, replica: MemberNumber) {
        if let Some(requests) = self.0.get_mut(&token) {
            requests.latest = Some(replica);
        }
    }

    /// Forgets a request that has ended.
    #[inline]
    pub(super) fn end(&mut self, token: Token, writes: bool) {
        let Entry::Occupied(mut requests) = self.0.entry(token) else { return };
        requests.get_mut().count -= 1;
        requests.get_mut().writes -= u32::from(writes);
        if requests.get().count == 0 {
            requests.remove();
        }
    }

    /// The replica that a new request for a key must go to, if any.
    #[inline]
    pub(super) fn replica_of(&self, token: Token) -> Option<MemberNumber> {
        self.0.get(&token)?.latest
    }

    /// Whether a write of a key is in flight.
    pub(super) fn has_writes(&self, token: Token) -> bool {
        self.0.get(&token).is_some_and(|it| it.writes > 0)
    }
}
