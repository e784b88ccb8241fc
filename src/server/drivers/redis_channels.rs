//! Carries the messages of Redis clients, and the keyspace notifications of the shard, to the subscribers
//! of all drivers and members.
//!
//! The publisher's driver sends a message to every member that is up. On each node, the driver that
//! has the message hands it to the drivers with a matching subscription. Nothing is acknowledged or
//! sent again.
//!
//! Invariant: all messages of one driver take the same lane to a member, and the same queue from
//! there, so they keep their order. Nothing here steps the shard. Not here: the commands (`resp`).

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{Notification, Payload, Publish};

use super::driver::Driver;
use crate::server::network::listen::canonical;
use crate::server::queues::inbox::Completion;
use crate::server::queues::subscribers::{Match, Subscriber, Subscribers, queued_size};

/// A subscriber is disconnected when a message finds this many bytes unsent.
const UNREAD_BYTES_MAX: usize = 32 << 20;
/// A message is shared among its subscribers if their copies would take this many bytes together.
const SHARED_TOTAL_BYTES_MIN: usize = 256 << 10;
/// A shorter message is always copied, because a shared one needs its own write to each socket.
const SHARED_MESSAGE_BYTES_MIN: usize = 4 << 10;

impl Driver {
    fn subscribers(&self) -> &Subscribers {
        self.context.drivers[usize::from(self.context.number)].subscribers()
    }

    /// Records what a client's last command has subscribed to, and sends what it has published.
    #[cold]
    pub(in crate::server) fn serve_channels(&mut self, at: usize) {
        let id = self.sockets.connections.id(at);
        let Some(connection) = self.sockets.connections.get_mut(at) else { return };
        let access = connection.access.clone();
        let Some((redis, _)) = connection.as_redis() else { return };
        let session = &mut redis.session;
        // A subscribed RESP3 client may have changed its bucket or its token, too.
        let subscriber = session
            .is_subscribed()
            .then(|| Subscriber { bucket: session.bucket().to_owned(), access });
        let (changes, published) = (session.take_subscription_changes(), session.take_published());
        self.subscribers().update(id, changes, subscriber);
        for publish in published {
            self.send_to_members(&publish);
            self.spread(&publish);
        }
    }

    /// Publishes the keyspace notifications of a write.
    pub(super) fn notify(&mut self, notifications: &[Notification]) {
        let Some(view) = self.shard.view() else { return };
        let messages = notifications.iter().flat_map(|it| it.messages(&view.ring.policies));
        for publish in Vec::from_iter(messages) {
            self.send_to_members(&publish);
            self.spread(&publish);
        }
    }

    /// Forgets the subscriptions of a connection that is about to be closed.
    pub(in crate::server) fn end_subscriptions(&mut self, at: usize) {
        let connection = self.sockets.connections.get_mut(at);
        let Some((redis, _)) = connection.and_then(|it| it.as_redis()) else { return };
        if redis.session.uses_channels() {
            redis.session.end_subscriptions();
            let changes = redis.session.take_subscription_changes();
            self.subscribers().update(self.sockets.connections.id(at), changes, None);
        }
    }

    fn send_to_members(&mut self, publish: &Publish) {
        let Some(view) = self.lanes.view() else {
            return;
        };
        let members = Vec::from_iter(view.peers.keys().copied().filter(|it| view.is_up(*it)));
        let slot = self.own_slot();
        for member in members {
            self.send_unkeyed(member, (slot, 0), Payload::Publish(publish.clone()));
        }
    }

    /// Handles a message that was published at another node.
    pub(in crate::server) fn on_message_of_member(
        &mut self,
        from: MemberNumber,
        publish: &Publish,
    ) {
        if self.lanes.view().is_some_and(|view| view.ring.member(from).is_some()) {
            self.spread(publish);
        }
    }

    /// Handles a message that another driver of this node has handed over.
    pub(in crate::server) fn on_queued_message(&mut self, publish: &Publish) {
        self.subscribers().release(publish);
        self.deliver_message(publish);
    }

    /// Passes a message to the subscribers of all drivers of this node.
    fn spread(&mut self, publish: &Publish) {
        let counted = (self.shards > 1 || publish.message.len() >= SHARED_MESSAGE_BYTES_MIN)
            .then(|| self.counted(publish));
        let publish = counted.as_ref().unwrap_or(publish);
        for (number, driver) in (0..).zip(self.context.drivers.iter()) {
            if number == self.context.number || !driver.subscribers().wait_for(&publish.channel) {
                continue;
            }
            if driver.subscribers().reserve(publish) {
                self.outbox.push((number, Completion::Publish(Box::new(publish.clone()))));
            } else {
                self.context.counters.frames_lost.increment();
            }
        }
        self.deliver_message(publish);
    }

    /// The same message, which counts once for all drivers and subscribers until the last has
    /// dropped it. Uploads of further large messages wait for that.
    fn counted(&self, publish: &Publish) -> Publish {
        let mut share = self.sockets.messages.share();
        share.set(queued_size(publish));
        Publish { message: share.attach_to(publish.message.clone()), ..publish.clone() }
    }

    /// Passes a message to the subscribers of this driver.
    fn deliver_message(&mut self, publish: &Publish) {
        let now_ms = self.now.wall_ms;
        let matches = self.subscribers().matching(publish, now_ms);
        if matches.is_empty() || self.reported_events.is_repeated(publish) {
            return;
        }
        let bytes = publish.message.len();
        let is_shared = bytes >= SHARED_MESSAGE_BYTES_MIN
            && bytes.saturating_mul(matches.len()) >= SHARED_TOTAL_BYTES_MIN;
        for Match { connection, pattern, is_allowed } in matches {
            let Some(at) = self.sockets.connections.index_of(connection) else { continue };
            let Some(connection) = self.sockets.connections.get_mut(at) else { continue };
            let unsent = connection.unsent();
            let Some((redis, out)) = connection.as_redis() else { continue };
            if !redis.session.is_subscribed() {
                continue;
            }
            if !redis.session.has_valid_login(now_ms) {
                // Otherwise the client would go on waiting for messages.
                self.close(at, "its token is no longer valid");
            } else if is_allowed && unsent >= UNREAD_BYTES_MAX {
                self.close_slow_subscriber(at, unsent);
            } else if is_allowed {
                if is_shared {
                    redis.session.push_shared_message(publish, pattern.as_ref(), out);
                } else {
                    redis.session.push_message(publish, pattern.as_ref(), out);
                }
                self.replied(at);
                // Copies add up quickly, so the limit cannot wait for the end of the round.
                self.evict_largest_clients();
            }
        }
    }

    fn close_slow_subscriber(&mut self, at: usize, unsent: usize) {
        let peer = self.sockets.connections.get_mut(at).and_then(|it| it.socket.peer_addr().ok());
        let peer = peer
            .map_or_else(|| "an unknown address".to_owned(), |peer| canonical(peer).to_string());
        log::warn!(
            "the subscriber at {peer} has {unsent} bytes of unread messages, and the limit is \
             {UNREAD_BYTES_MAX}; it is disconnected and loses them; it should read faster, or \
             subscribe to fewer channels"
        );
        self.context.counters.clients_refused.increment();
        self.close(at, "it did not read its messages");
    }
}
