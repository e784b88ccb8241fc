//! A driver's subscribers, which other drivers read to find out whether a message concerns it.
//!
//! Invariant: only the driver changes its subscribers, before it sends the confirmation of a
//! command. The messages that wait in its inbox take bounded memory. Not here: delivery
//! (`drivers/redis_channels.rs`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{PoisonError, RwLock, RwLockReadGuard};

use bytes::Bytes;
use ringdove_protocol::ring::Policies;
use ringdove_protocol::wire::{Publish, RequiredRole, Scope, WantedSubscriptions};
use ringdove_resp::{ChannelIndex, SubscriptionChanges};

use crate::server::auth::access::Access;

/// Further messages for a driver are dropped while this many bytes of them wait in its inbox.
const QUEUED_BYTES_MAX: usize = 32 << 20;
/// What a waiting message takes besides its bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 256;

/// The clients of one driver that wait for messages.
#[derive(Debug, Default)]
pub(in crate::server) struct Subscribers {
    table: RwLock<Table>,
    queued_bytes: AtomicUsize,
}

#[derive(Debug, Default)]
struct Table {
    index: ChannelIndex,
    /// The subscribers by the IDs of their connections.
    subscribers: BTreeMap<u64, Subscriber>,
}

/// What decides which messages a client may get.
#[derive(Debug)]
pub(in crate::server) struct Subscriber {
    /// The bucket of the client's connection.
    pub(in crate::server) bucket: String,
    /// The client's rights.
    pub(in crate::server) access: Access,
}

/// A subscription that matches the channel of a message.
#[derive(Debug)]
pub(in crate::server) struct Match {
    /// The ID of the subscriber's connection.
    pub(in crate::server) connection: u64,
    /// The pattern of the subscription, if it has one.
    pub(in crate::server) pattern: Option<Bytes>,
    /// Whether the subscriber may get the message.
    pub(in crate::server) is_allowed: bool,
}

impl Subscribers {
    fn read(&self) -> RwLockReadGuard<'_, Table> {
        self.table.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the changes of a connection. `subscriber` is `None` if it waits for no more
    /// messages.
    pub(in crate::server) fn update(
        &self,
        connection: u64,
        changes: SubscriptionChanges,
        subscriber: Option<Subscriber>,
    ) {
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        table.index.apply(connection, changes);
        match subscriber {
            Some(subscriber) => table.subscribers.insert(connection, subscriber),
            None => table.subscribers.remove(&connection),
        };
    }

    /// Whether any subscription matches a channel.
    pub(in crate::server) fn wait_for(&self, channel: &[u8]) -> bool {
        self.read().index.matching(channel).next().is_some()
    }

    /// The number of subscriptions that get a message.
    pub(in crate::server) fn count(&self, publish: &Publish, now_ms: u64) -> usize {
        let table = self.read();
        let matching = table.index.matching(&publish.channel);
        matching.filter(|(connection, _)| table.allows(*connection, publish, now_ms)).count()
    }

    /// The subscriptions that match the channel of a message.
    pub(in crate::server) fn matching(&self, publish: &Publish, now_ms: u64) -> Vec<Match> {
        let table = self.read();
        let of = |(connection, pattern): (u64, Option<&Bytes>)| Match {
            connection,
            pattern: pattern.cloned(),
            is_allowed: table.allows(connection, publish, now_ms),
        };
        table.index.matching(&publish.channel).map(of).collect()
    }

    /// The wanted channels or patterns, each with the number of subscriptions that a message would
    /// reach. The `sender` is its bucket, and whether it crosses buckets.
    pub(in crate::server) fn list(
        &self,
        wanted: &WantedSubscriptions,
        (bucket, crosses_buckets): (&str, bool),
        now_ms: u64,
    ) -> Vec<(Bytes, u64)> {
        let table = self.read();
        let publish = Publish {
            bucket: bucket.to_owned(),
            crosses_buckets,
            event_id: None,
            channel: Bytes::new(),
            message: Bytes::new(),
        };
        let counted = table.index.list(wanted).into_iter().map(|(name, connections)| {
            let reached = connections.iter().filter(|it| table.allows(**it, &publish, now_ms));
            (name.clone(), reached.count() as u64)
        });
        counted.filter(|(_, count)| *count > 0).collect()
    }

    /// The number of subscribers that wait for keyspace notifications which these policies do not send.
    pub(in crate::server) fn waiting_for_events_that_are_off(&self, policies: &Policies) -> usize {
        self.read().index.waiting_for_events_that_are_off(policies)
    }

    /// Reserves room for a message in the driver's inbox. Returns `false` if there is none.
    pub(in crate::server) fn reserve(&self, publish: &Publish) -> bool {
        let has_room = self.queued_bytes.load(Ordering::Relaxed) < QUEUED_BYTES_MAX;
        if has_room {
            self.queued_bytes.fetch_add(queued_size(publish), Ordering::Relaxed);
        }
        has_room
    }

    /// Frees the room of a message that has left the inbox.
    pub(in crate::server) fn release(&self, publish: &Publish) {
        self.queued_bytes.fetch_sub(queued_size(publish), Ordering::Relaxed);
    }
}

impl Table {
    /// Channels of Redis ignore databases. A message passes from one bucket to another only if
    /// neither client's token is limited to some buckets. A keyspace notification reaches every client
    /// that may read its key.
    fn allows(&self, connection: u64, publish: &Publish, now_ms: u64) -> bool {
        self.subscribers.get(&connection).is_some_and(|Subscriber { bucket, access }| {
            let reads = |scope| access.has(RequiredRole::Read, scope, now_ms).is_ok();
            if *bucket == publish.bucket || publish.event_id.is_some() {
                reads(Scope::Bucket(&publish.bucket))
            } else {
                publish.crosses_buckets && reads(Scope::AllBuckets)
            }
        })
    }
}

/// The memory of a message that waits.
pub(in crate::server) fn queued_size(publish: &Publish) -> usize {
    MESSAGE_OVERHEAD_BYTES + publish.bytes()
}

#[cfg(test)]
mod tests {
    use ringdove_io::security::{Grant, Role, SecretId};
    use ringdove_resp::{Chunks, Session, Settings};

    use super::*;

    fn publish(message: Vec<u8>) -> Publish {
        let (bucket, channel) = ("default".to_owned(), "news".into());
        Publish { bucket, crosses_buckets: true, event_id: None, channel, message: message.into() }
    }

    #[test]
    fn a_subscriber_gets_nothing_after_its_token_has_expired() {
        let mut session = Session::new(Settings::new(1, 0));
        let command = vec!["SUBSCRIBE".into(), "news".into()];
        session.command(command, 0, &mut Vec::new(), &mut Chunks::default());
        let grant = Grant { until: Some(2), ..Grant::new(Role::Read, "*".parse().unwrap(), None) };
        let access = Access::Granted(grant.into(), SecretId([0; 8]));
        let subscriber = Subscriber { bucket: session.bucket().to_owned(), access };
        let subscribers = Subscribers::default();
        subscribers.update(7, session.take_subscription_changes(), Some(subscriber));
        for (now_ms, is_allowed) in [(119_999, true), (120_000, false)] {
            assert_eq!(subscribers.matching(&publish(vec![]), now_ms)[0].is_allowed, is_allowed);
            assert_eq!(subscribers.count(&publish(vec![]), now_ms), usize::from(is_allowed));
        }
    }

    #[test]
    fn the_messages_in_an_inbox_are_bounded() {
        let (subscribers, large) = (Subscribers::default(), publish(vec![0; 1 << 20]));
        assert_eq!((0..100).filter(|_| subscribers.reserve(&large)).count(), 32);
        subscribers.release(&large);
        assert!(subscribers.reserve(&large));
    }
}
