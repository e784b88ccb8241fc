//! Holds the keyspace notifications of a write until it has met its level, so that a subscriber
//! can read what it is told of.
//!
//! Invariant: a write that is refused, or whose outcome is unknown, is not reported. While no bucket
//! has notifications, a write costs two tests. Not here: the events of commands (`execution::events`).

use std::collections::BTreeMap;

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::{KeyEvent, Notification, Ttl};

use super::Core;
use crate::shard::event::Effect;
use crate::shard::in_flight::reply_to::ReplyTo;

/// The notifications of the writes in flight.
#[derive(Debug, Default)]
pub(in crate::shard) struct Notifications {
    /// Whether any bucket has notifications.
    pub(in crate::shard) are_on: bool,
    /// They wait for the reply to this receiver.
    held: BTreeMap<ReplyTo, Vec<Notification>>,
}

/// What a write of a plain value does.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) enum PlainWrite {
    Value { has_ttl: bool },
    Renewal { has_ttl: bool },
    Delete,
}

impl PlainWrite {
    /// The write of a value with this TTL, or else a delete.
    #[inline]
    pub(in crate::shard) fn of(has_value: bool, ttl: Option<Ttl>) -> Self {
        if has_value { PlainWrite::Value { has_ttl: ttl.is_some() } } else { PlainWrite::Delete }
    }
}

impl Core {
    /// Whether this event of a key is reported.
    pub(in crate::shard) fn reports(&self, key: &Key, event: KeyEvent) -> bool {
        let policies = self.view.as_ref().map(|view| &view.ring.policies);
        policies.is_some_and(|it| it.events_of(key.bucket()).reports(event.class()))
    }

    /// Notes a write of the key with these [`Key::as_bytes`], before it is applied.
    #[inline]
    pub(in crate::shard) fn note_plain_write(
        &mut self,
        to: ReplyTo,
        key: &[u8],
        write: PlainWrite,
    ) {
        if self.notifications.are_on {
            self.hold_events_of(to, key, write);
        }
    }

    #[inline(never)]
    fn hold_events_of(&mut self, reply_to: ReplyTo, key: &[u8], write: PlainWrite) {
        let Ok(key) = Key::from_bytes(Bytes::copy_from_slice(key)) else { return };
        let token = Token::of(&key);
        let entry = self.local_entry(token.slot(), &key);
        let deadlines =
            Vec::from_iter(entry.dots().map(|dot| self.store.expires(token, &key, dot)));
        let is_live = deadlines.iter().any(|it| it.is_none_or(|at| at > self.now.wall_ms));
        let is_new = !is_live && self.store.collection(token, &key).is_none_or(|it| !it.is_live());
        let events = match write {
            PlainWrite::Value { has_ttl } => [
                is_new.then_some(KeyEvent::New),
                Some(KeyEvent::Set),
                has_ttl.then_some(KeyEvent::Expire),
            ],
            PlainWrite::Renewal { has_ttl: true } => [Some(KeyEvent::Expire), None, None],
            PlainWrite::Renewal { has_ttl: false } => [Some(KeyEvent::Persist), None, None],
            // The shard itself deletes only what has expired, and a sibling may outlive that.
            PlainWrite::Delete if matches!(reply_to, ReplyTo::Shard(_)) => {
                [(!is_live && !deadlines.is_empty()).then_some(KeyEvent::Expired), None, None]
            }
            PlainWrite::Delete => [is_live.then_some(KeyEvent::Del), None, None],
        };
        let last_deadline = deadlines.into_iter().flatten().max();
        let events = events.into_iter().flatten().filter(|event| self.reports(&key, *event));
        let notifications = events.map(|event| Notification {
            key: key.clone(),
            event,
            deadline: last_deadline.filter(|_| event == KeyEvent::Expired),
        });
        self.hold_notifications(reply_to, notifications.collect());
    }

    /// Keeps notifications until the reply to a receiver says that their write has met its level. They
    /// replace those of an earlier round of the same request.
    #[inline]
    pub(in crate::shard) fn hold_notifications(&mut self, to: ReplyTo, all: Vec<Notification>) {
        if !all.is_empty() {
            self.notifications.held.insert(to, all);
        }
    }

    /// Sends or drops the notifications that have waited for the reply to a receiver.
    #[inline]
    pub(in crate::shard) fn release_notifications(
        &mut self,
        to: ReplyTo,
        is_met: impl Fn() -> bool,
    ) {
        if !self.notifications.held.is_empty()
            && let Some(all) = self.notifications.held.remove(&to)
            && is_met()
        {
            self.effects.push(Effect::Notify(all));
        }
    }
}
