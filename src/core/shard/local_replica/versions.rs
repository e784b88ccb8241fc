//! The stamps of writes, and the versions that writes get in a bucket with history.
//!
//! Invariant: a new write's version has the dot before the write's, and is staged in the same batch.
//! So a clock whose base has the write has had the version. Not here: what a version is (`types`).

use ringdove_protocol::causality::Dot;
use ringdove_protocol::key::{Key, bucket_of};
use ringdove_protocol::ring::{CLOCK_SKEW_MAX_MS, MemberNumber, Retention, Token};
use ringdove_protocol::types::{Part, Subject, VersionName};
use ringdove_protocol::wire::{Frame, Kind, Payload, Time, Ttl};

use crate::shard::core::Core;
use crate::shard::event::Effect;

impl Core {
    /// Whether any bucket keeps history.
    #[inline]
    pub(in crate::shard) fn has_history(&self) -> bool {
        self.view.as_ref().is_some_and(|view| view.ring.policies.has_history())
    }

    /// The history that is kept for the client's key with these [`Key::as_bytes`], if any.
    #[inline]
    pub(in crate::shard) fn retention(&self, key: &[u8]) -> Option<Retention> {
        let policies = &self.view.as_ref()?.ring.policies;
        if policies.has_history() { policies.retention(bucket_of(key)?) } else { None }
    }

    /// The stamp of a write that is made now.
    #[inline]
    pub(in crate::shard) fn stamp(&self) -> u64 {
        self.clock.stamp(self.now.wall_ms)
    }

    /// The stamp of a new value, and its TTL counted from there. The stamp stays before the deadline.
    #[inline]
    pub(in crate::shard) fn stamp_with(&self, ttl: Option<Ttl>) -> (u64, Option<u64>) {
        let stamp = self.stamp();
        let Some(ttl) = ttl else { return (stamp, None) };
        let ttl_ms = ttl.ms_from(self.now.wall_ms);
        let ahead = (stamp - self.now.wall_ms).min(ttl_ms.saturating_sub(1));
        (self.now.wall_ms + ahead, Some(ttl_ms - ahead))
    }

    /// The stamp of a new version. The node's other shards may have read the wall clock earlier, so
    /// they must follow it.
    pub(in crate::shard) fn stamp_of_version(&mut self) -> u64 {
        self.last_version_stamp = self.stamp();
        self.clock.raise(self.last_version_stamp);
        self.last_version_stamp
    }

    /// The stamp for a context of this key, if its bucket keeps history.
    #[inline]
    pub(in crate::shard) fn stamp_of_context(&self, key: &[u8]) -> Option<u64> {
        self.retention(key).map(|_| self.stamp())
    }

    /// Follows the stamp of a write or of a member.
    #[inline]
    pub(in crate::shard) fn observe(&self, stamp: u64) {
        self.clock.observe(stamp, self.now.wall_ms);
    }

    /// Follows the stamps that the previous process has stored.
    pub(in crate::shard) fn resume_clock(&self) {
        self.observe(self.store.latest_stamp());
    }

    /// Sends this node's time ahead of a frame after which the receiver may write: a forwarded write,
    /// its reply, or the report of values that a second write will replace. Other frames that tell of
    /// writes have their stamps.
    #[cold]
    pub(in crate::shard) fn send_time_before(&mut self, to: MemberNumber, frame: &Frame<Payload>) {
        let is_recent = |stamp: u64| stamp + CLOCK_SKEW_MAX_MS > self.now.wall_ms;
        let is_needed = match &frame.message {
            Payload::Request(request) => request
                .spec()
                .keyed()
                .is_some_and(|keyed| self.retention(keyed.key.as_bytes()).is_some()),
            Payload::Response(response) => {
                response.spec().wrote && is_recent(self.last_version_stamp)
            }
            Payload::Peer(message) => {
                message.kind() == Kind::StoredBeside && is_recent(self.store.latest_stamp())
            }
            Payload::Relay(_)
            | Payload::Relayed(_)
            | Payload::WriteBatch(_)
            | Payload::Publish(_)
            | Payload::Activity(_)
            | Payload::Wait(_)
            | Payload::Batched(_)
            | Payload::Time(_)
            | Payload::Copy(_) => false,
        };
        if is_needed {
            let message = Payload::Time(Time(self.stamp()));
            let time = Frame {
                slot: frame.slot,
                epoch: self.epoch(),
                request: 0,
                token: frame.token,
                message,
            };
            self.effects.push(Effect::Send(to, time));
        }
    }

    /// Follows the stamp of a value that is stored here. That of a version is in its name, because a
    /// deadline may have held back the other.
    #[inline]
    pub(super) fn observe_value(&mut self, key: &Key, stamp: u64) {
        let name = key.is_history().then(|| VersionName::of(key)).flatten();
        self.versions_added += u64::from(name.is_some());
        self.observe(name.map_or(stamp, |it| it.stamp));
    }

    /// Whether the history of a key has a version of the write with this dot. It is usually the newest.
    pub(in crate::shard) fn has_version(
        &self,
        (token, history): (Token, &Key),
        subject: &Subject,
        dot: Dot,
    ) -> bool {
        let rows = self.store.subkeys_before(token, &subject.position(history, u64::MAX), &|| {
            Some(subject.end(history))
        });
        let names = rows.map_while(|(key, entry)| {
            let name = VersionName::of(&key).filter(|it| it.subject == *subject)?;
            Some((name.dot, entry.values().is_empty()))
        });
        names.into_iter().any(|(other, is_deleted)| other == dot && !is_deleted)
    }

    /// Whether the write of a version of this key is live here.
    pub(in crate::shard) fn is_live(
        &self,
        (token, key): (Token, &Key),
        name: &VersionName,
    ) -> bool {
        let entry = self.store.entry_at(token, &name.subject.stored_key(key));
        entry.is_some_and(|entry| match name.subject.part {
            Part::Renewals => entry.renewals().dots().any(|dot| dot == name.dot),
            Part::Plain | Part::TtlRecord | Part::Cells(_) => entry.value(name.dot).is_some(),
        })
    }
}
