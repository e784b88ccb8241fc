//! Recognises a keyspace notification that several nodes have sent, as they may when they delete an
//! expired key at the same time.
//!
//! Invariant: the memory is bounded.

use std::collections::HashSet;

use ringdove_protocol::wire::Publish;

/// A driver remembers at least this many of the events that several nodes may report.
const REMEMBERED_EVENTS: usize = 1 << 16;

/// The IDs of the events that a driver has delivered lately, in two generations.
#[derive(Debug, Default)]
pub(super) struct ReportedEvents {
    newer: HashSet<u64>,
    older: HashSet<u64>,
}

impl ReportedEvents {
    /// Notes a message, and returns whether it is about an event that another node has reported.
    pub(super) fn is_repeated(&mut self, publish: &Publish) -> bool {
        let Some(id) = publish.event_id.filter(|id| *id != 0) else { return false };
        if self.newer.len() >= REMEMBERED_EVENTS {
            self.older = std::mem::take(&mut self.newer);
        }
        self.older.contains(&id) || !self.newer.insert(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_event_with_an_id_is_a_repetition_and_only_for_a_while() {
        let mut reported = ReportedEvents::default();
        let mut is_repeated = |event_id| {
            reported.is_repeated(&Publish {
                bucket: String::new(),
                crosses_buckets: false,
                event_id,
                channel: "news".into(),
                message: "text".into(),
            })
        };
        assert_eq!([None, None, Some(0), Some(0), Some(1)].map(&mut is_repeated), [false; 5]);
        let count = REMEMBERED_EVENTS as u64;
        assert!(!(2..=count).map(Some).any(&mut is_repeated) && is_repeated(Some(1)));
        assert!(!(count + 1..=3 * count).map(Some).any(&mut is_repeated) && !is_repeated(Some(1)));
    }
}
