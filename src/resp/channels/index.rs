//! The subscriptions of many connections, by channel and by pattern.
//!
//! Invariant: a name without subscribers takes no memory, and a pattern is compared with a channel
//! once, however many connections have it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ringdove_protocol::ring::Policies;
use ringdove_protocol::wire::{
    EVENT_CHANNEL_PREFIX, WantedSubscriptions, names_events_that_are_off,
};

use super::super::glob;
use super::subscriptions::{Kind, SubscriptionChange, SubscriptionChanges};

/// The IDs of the connections that have subscribed to each channel and pattern.
#[derive(Debug, Default)]
pub struct ChannelIndex {
    channels: BTreeMap<Bytes, BTreeSet<u64>>,
    patterns: BTreeMap<Bytes, BTreeSet<u64>>,
}

impl ChannelIndex {
    /// Records the subscriptions that a connection has begun and ended.
    pub fn apply(&mut self, connection: u64, changes: SubscriptionChanges) {
        for SubscriptionChange { kind, name, is_subscribed } in changes.0 {
            let names = match kind {
                Kind::Channel => &mut self.channels,
                Kind::Pattern => &mut self.patterns,
            };
            if is_subscribed {
                names.entry(name).or_default().insert(connection);
            } else if let Some(connections) = names.get_mut(&name)
                && connections.remove(&connection)
                && connections.is_empty()
            {
                names.remove(&name);
            }
        }
    }

    /// The wanted channels or patterns that have subscriptions, each with its connections.
    pub fn list(&self, wanted: &WantedSubscriptions) -> Vec<(&Bytes, &BTreeSet<u64>)> {
        match wanted {
            WantedSubscriptions::Named(names) => {
                names.iter().filter_map(|name| self.channels.get_key_value(name)).collect()
            }
            WantedSubscriptions::Matching(pattern) => {
                let glob = glob::Glob::new(pattern);
                self.channels.iter().filter(|(name, _)| glob.matches(name)).collect()
            }
            WantedSubscriptions::Patterns => self.patterns.iter().collect(),
        }
    }

    /// The number of connections that have subscribed to keyspace notifications which are off.
    pub fn waiting_for_events_that_are_off(&self, policies: &Policies) -> usize {
        let mut waiting = BTreeSet::<u64>::new();
        for names in [&self.channels, &self.patterns] {
            let later = names.range(Bytes::from_static(EVENT_CHANNEL_PREFIX)..);
            let of_events = later.take_while(|(name, _)| name.starts_with(EVENT_CHANNEL_PREFIX));
            let off = of_events.filter(|(name, _)| names_events_that_are_off(name, policies));
            waiting.extend(off.flat_map(|(_, connections)| connections));
        }
        waiting.len()
    }

    /// The subscriptions that match a channel: each one's connection, and its pattern if it has
    /// one.
    pub fn matching<'a>(
        &'a self,
        channel: &'a [u8],
    ) -> impl Iterator<Item = (u64, Option<&'a Bytes>)> {
        let exact = self.channels.get(channel).into_iter().flatten().map(|id| (*id, None));
        let patterns = self.patterns.iter().filter(|(pattern, _)| glob::matches(pattern, channel));
        exact.chain(patterns.flat_map(|(it, ids)| ids.iter().map(move |id| (*id, Some(it)))))
    }
}

#[cfg(test)]
mod tests {
    use super::super::subscriptions::Subscriptions;
    use super::*;

    #[test]
    fn ended_subscriptions_leave_nothing_behind() {
        let (mut index, mut own) = (ChannelIndex::default(), Subscriptions::default());
        own.add(Kind::Channel, b"news");
        own.add(Kind::Pattern, b"n*");
        own.add(Kind::Pattern, b"x*");
        index.apply(7, own.take_changes());
        let pattern = Bytes::from_static(b"n*");
        assert_eq!(Vec::from_iter(index.matching(b"news")), [(7, None), (7, Some(&pattern))]);
        own.clear();
        index.apply(7, own.take_changes());
        assert!(index.channels.is_empty() && index.patterns.is_empty());
        assert_eq!(own.bytes(), 0);
    }
}
