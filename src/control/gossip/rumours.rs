//! The queue of updates that must still be gossiped. It has one entry per member, and the
//! least-sent entry goes first.
//!
//! Invariant: a member's newest update replaces its older one. Each is sent only a few times, so
//! every rumour ends. `claims` decides what is an update, and `local_member` builds the datagrams.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::gossip::News;

/// How often rumours are sent, while there are any.
pub(super) const GOSSIP_INTERVAL: Duration = Duration::from_millis(100);
/// To how many members rumours are sent at a time.
pub(super) const FANOUT: usize = 3;

/// The members about which there is an update to gossip.
#[derive(Debug, Default)]
pub(super) struct Rumours {
    slots: BTreeMap<MemberNumber, Priority>,
    queue: BTreeSet<(Priority, MemberNumber)>,
    order: u64,
}

/// The sort key of the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Priority {
    times_sent: u32,
    /// Lower for newer rumours.
    age: u64,
}

impl Rumours {
    /// Queues a rumour about a member, replacing any earlier one.
    pub fn start(&mut self, of: MemberNumber) {
        self.order += 1;
        self.put(of, Priority { times_sent: 0, age: u64::MAX - self.order });
    }

    fn put(&mut self, of: MemberNumber, place: Priority) {
        self.end(of);
        self.slots.insert(of, place);
        self.queue.insert((place, of));
    }

    /// Drops the rumour about a member.
    pub fn end(&mut self, of: MemberNumber) {
        if let Some(place) = self.slots.remove(&of) {
            self.queue.remove(&(place, of));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Whether a rumour about this member is queued.
    pub fn contains(&self, of: MemberNumber) -> bool {
        self.slots.contains_key(&of)
    }

    /// Returns the updates that fit into `room` bytes, the least sent first. Each is returned
    /// `limit` times in all.
    pub fn take(
        &mut self,
        mut room: usize,
        limit: u32,
        news: impl Fn(MemberNumber) -> Option<News>,
    ) -> Vec<News> {
        let mut taken = Vec::new();
        for (_, of) in &self.queue {
            let Some(news) = news(*of) else { continue };
            if news.bytes() > room {
                break;
            }
            room -= news.bytes();
            taken.push(news);
        }
        for news in &taken {
            let Priority { times_sent, age } = self.slots[&news.of];
            if times_sent + 1 < limit {
                self.put(news.of, Priority { times_sent: times_sent + 1, age });
            } else {
                self.end(news.of);
            }
        }
        taken
    }
}

/// How often a rumour is sent in a cluster of this size. That is enough for all members to hear it
/// almost certainly.
pub(super) fn retransmit_limit(members: usize) -> u32 {
    (1.5 * ((members + 1) as f64).log2()).ceil() as u32
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::wire::gossip::Claim;

    use super::*;

    fn news(of: MemberNumber) -> Option<News> {
        let claim = Claim::alive(1, 0);
        Some(News { of, claim, accusers: Vec::new(), contact: None, details: None })
    }

    #[test]
    fn the_least_told_goes_first_and_each_ends() {
        assert_eq!(
            [
                retransmit_limit(2),
                retransmit_limit(10),
                retransmit_limit(100),
                retransmit_limit(1000)
            ],
            [3, 6, 10, 15]
        );
        let mut rumours = Rumours::default();
        let room = news(MemberNumber(1)).map_or(0, |news| news.bytes());
        let mut told = BTreeMap::new();
        let mut say = |rumours: &mut Rumours| {
            let taken = rumours.take(room, 3, news);
            for news in &taken {
                *told.entry(news.of.0).or_insert(0) += 1;
            }
            taken.first().map(|news| news.of.0)
        };
        rumours.start(MemberNumber(1));
        assert_eq!(say(&mut rumours), Some(1));
        rumours.start(MemberNumber(2));
        assert_eq!(say(&mut rumours), Some(2), "the newest, untold");
        while say(&mut rumours).is_some() {}
        assert!(rumours.is_empty());
        assert_eq!(told, BTreeMap::from([(1, 3), (2, 3)]));
    }
}
