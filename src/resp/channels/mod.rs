//! The state of publish and subscribe.
//!
//! `subscriptions` records what one connection waits for, and `index` finds the connections that
//! wait for a channel.
//!
//! Invariant: a message leaves only when the command or transaction that published it has
//! succeeded. Not here: the commands (`pubsub`), and the way to the subscribers (`server`).

mod index;
pub(super) mod subscriptions;

use std::fmt::Debug;
use std::sync::Arc;

pub use index::ChannelIndex;
use ringdove_protocol::wire::{Denial, Publish, RequiredRole, Scope};
pub use subscriptions::SubscriptionChanges;
use subscriptions::Subscriptions;

use super::reply::Reply;
use super::statistics::{ClientRecord, CommandCounts, SlowEntry};

/// What the commands ask of the node. They send no request, so the server's access check does not
/// see them.
pub trait Broker: Debug + Send + Sync {
    /// Refuses what the client's token does not allow at this time, in milliseconds since 1970.
    fn check(&self, role: RequiredRole, scope: Scope<'_>, now_ms: u64) -> Result<(), Denial>;

    /// The number of subscriptions on this node that get a message.
    fn receivers(&self, publish: &Publish, now_ms: u64) -> usize;

    /// The counts of the commands of each driver's clients.
    fn command_counts(&self) -> Vec<Arc<CommandCounts>>;

    /// The Redis clients of this node.
    fn clients(&self) -> Vec<Arc<ClientRecord>>;

    /// Closes the connections of the clients with these IDs, which are in ascending order.
    fn disconnect(&self, ids: &[u64]);

    /// Adds the entry for a command that took this long to the slow log, if the log has room for it.
    fn log_slow(&self, micros: u64, now_ms: u64, entry: &dyn Fn() -> SlowEntry);

    /// The entries of this node's slow log.
    fn slow_entries(&self, now_ms: u64) -> Vec<SlowEntry>;

    /// Removes the entries with these IDs from the slow log.
    fn forget_slow(&self, ids: &[u64]);
}

/// One connection's subscriptions, and the messages that it publishes.
#[derive(Debug, Default)]
pub struct Channels {
    /// `None` if the session belongs to no node, so that it has no token and no other clients.
    pub(super) broker: Option<Box<dyn Broker>>,
    pub(super) subscriptions: Subscriptions,
    /// The messages of the running command, or of the command that has just ended.
    pub(super) published: Vec<Publish>,
    /// How many of them are from commands that have ended.
    confirmed: usize,
}

impl Channels {
    /// Drops the messages of a transaction that was refused as a whole.
    #[inline]
    pub(super) fn end_command(&mut self, reply: &Reply) {
        if matches!(reply, Reply::Error(_) | Reply::NullArray) {
            self.published.truncate(self.confirmed);
        }
        self.confirmed = self.published.len();
    }

    pub(super) fn take_published(&mut self) -> Vec<Publish> {
        self.confirmed = 0;
        std::mem::take(&mut self.published)
    }
}
