//! Keyspace notifications: what has happened to a key, and the messages that tell Redis clients.
//!
//! Not here: which writes cause which events (`shard`), and the way to the subscribers (`server`).

use std::hash::Hasher;

use bytes::Bytes;
use siphasher::sip::SipHasher13;

use crate::key::{Key, is_bucket_name};
use crate::ring::{EventClasses, Policies, RedisSettings};
use crate::wire::Publish;

/// How the channels of all notifications begin.
pub const EVENT_CHANNEL_PREFIX: &[u8] = b"__key";
/// How the channels begin that are named after keys.
const KEYSPACE_PREFIX: &str = "__keyspace@";
/// How those begin that are named after events.
const KEYEVENT_PREFIX: &str = "__keyevent@";
/// In a channel, this and the name of a bucket take the place of a database if none stands for it.
const BUCKET_PREFIX: &str = "bucket-";

/// A row of the table of events.
struct EventSpec {
    event: KeyEvent,
    /// The name in Redis.
    name: &'static str,
    class: EventClasses,
}

/// Declares the events, each with its name in Redis, by class.
macro_rules! events {
    ($($class:ident: $($event:ident $name:literal),+;)+) => {
        /// Something that happens to a key.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum KeyEvent {
            $($(#[doc = concat!("`", $name, "`")] $event,)+)+
        }

        const EVENTS: &[EventSpec] = &[$($(
            EventSpec { event: KeyEvent::$event, name: $name, class: EventClasses::$class },
        )+)+];
    };
}

events! {
    GENERIC: Del "del", Expire "expire", Persist "persist", RenameFrom "rename_from",
        RenameTo "rename_to", Restore "restore";
    STRING: Set "set", Append "append", IncrBy "incrby", IncrByFloat "incrbyfloat";
    LIST: LPush "lpush", RPush "rpush", LPop "lpop", RPop "rpop", LSet "lset", LInsert "linsert",
        LRem "lrem", LTrim "ltrim";
    SET: SAdd "sadd", SRem "srem", SPop "spop";
    HASH: HSet "hset", HDel "hdel", HIncrBy "hincrby", HIncrByFloat "hincrbyfloat";
    SORTED_SET: ZAdd "zadd", ZIncr "zincr", ZRem "zrem", ZPopMin "zpopmin", ZPopMax "zpopmax",
        ZRemRangeByRank "zremrangebyrank", ZRemRangeByScore "zremrangebyscore",
        ZRemRangeByLex "zremrangebylex";
    EXPIRED: Expired "expired";
    NEW: New "new";
}

impl KeyEvent {
    /// The event with this name.
    fn named(name: &[u8]) -> Option<Self> {
        EVENTS.iter().find(|it| it.name.as_bytes() == name).map(|it| it.event)
    }

    /// Its name.
    pub fn name(self) -> &'static str {
        EVENTS[self as usize].name
    }

    /// Its class.
    pub fn class(self) -> EventClasses {
        EVENTS[self as usize].class
    }
}

/// An event of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notification {
    /// The key.
    pub key: Key,
    /// What has happened.
    pub event: KeyEvent,
    /// The deadline of a key that has expired. Several replicas may delete it at the same time, and
    /// their reports are recognised as one by this.
    pub deadline: Option<u64>,
}

impl Notification {
    /// An event that only one node reports.
    pub fn new(key: Key, event: KeyEvent) -> Self {
        Notification { key, event, deadline: None }
    }

    /// The messages that these policies ask for, for each database that stands for the key's bucket.
    pub fn messages(&self, policies: &Policies) -> Vec<Publish> {
        let bucket = self.key.bucket();
        let classes = policies.events_of(bucket);
        if !classes.reports(self.event.class()) {
            return Vec::new();
        }
        let mut databases =
            Vec::from_iter(policies.redis().databases_of(bucket).iter().map(i64::to_string));
        if databases.is_empty() {
            databases.push(format!("{BUCKET_PREFIX}{bucket}"));
        }
        let key = self.key.key();
        let name = self.event.name().as_bytes();
        let kinds = [
            (EventClasses::KEYSPACE, KEYSPACE_PREFIX, key, name),
            (EventClasses::KEYEVENT, KEYEVENT_PREFIX, name, key),
        ];
        let mut messages = Vec::new();
        for database in &databases {
            for (_, prefix, last, message) in kinds.iter().filter(|it| classes.meets(it.0)) {
                let channel = [prefix.as_bytes(), database.as_bytes(), b"__:", last].concat();
                messages.push(Publish {
                    bucket: bucket.to_owned(),
                    crosses_buckets: false,
                    event_id: Some(self.id_on(&channel)),
                    channel: channel.into(),
                    message: Bytes::copy_from_slice(message),
                });
            }
        }
        messages
    }

    /// The [`Publish::event_id`] of the message on a channel.
    fn id_on(&self, channel: &[u8]) -> u64 {
        let Some(deadline) = self.deadline else { return 0 };
        let mut hasher = SipHasher13::new();
        [&deadline.to_le_bytes(), channel, self.key.as_bytes()]
            .iter()
            .for_each(|it| hasher.write(it));
        hasher.finish().max(1)
    }
}

/// The bucket whose notifications a channel carries, if it is such a channel.
pub fn bucket_of_channel(channel: &[u8], redis: &RedisSettings) -> Option<String> {
    let rest = [KEYSPACE_PREFIX, KEYEVENT_PREFIX]
        .iter()
        .find_map(|it| channel.strip_prefix(it.as_bytes()))?;
    let rest = String::from_utf8_lossy(rest);
    let (database, _) = rest.split_once("__:")?;
    match database.strip_prefix(BUCKET_PREFIX) {
        Some(bucket) => is_bucket_name(bucket.as_bytes()).then(|| bucket.to_owned()),
        None => redis.bucket_of(database.parse().ok()?),
    }
}

/// Whether a channel or a pattern is for notifications, and these policies send none that it names.
pub fn names_events_that_are_off(name: &[u8], policies: &Policies) -> bool {
    let begins = |prefix: &str| name.starts_with(prefix.trim_end_matches('@').as_bytes());
    let channels = match name.strip_prefix(EVENT_CHANNEL_PREFIX) {
        _ if begins(KEYSPACE_PREFIX) => EventClasses::KEYSPACE,
        _ if begins(KEYEVENT_PREFIX) => EventClasses::KEYEVENT,
        Some([b'*', ..]) => EventClasses::CHANNELS,
        _ => return false,
    };
    let bucket = bucket_of_channel(name, policies.redis());
    let name = String::from_utf8_lossy(name);
    let (_, last) = name.split_once("__:").unwrap_or_default();
    let classes = bucket.map_or_else(|| policies.all_events(), |it| policies.events_of(&it));
    let event = KeyEvent::named(last.as_bytes()).filter(|_| channels == EventClasses::KEYEVENT);
    !classes.meets(channels) || !classes.meets(event.map_or(EventClasses::EVENTS, KeyEvent::class))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_waits_in_vain_unless_its_database_kind_and_class_are_on() {
        let mut policies = Policies::default();
        policies.redis_mut().map(0, Some("serial:apps"));
        policies.redis_mut().set_events(Some("serial:apps"), "Ex".parse().unwrap());
        let is_off = |name: &str| names_events_that_are_off(name.as_bytes(), &policies);
        for served in ["__keyevent@0__:expired", "__keyevent@*__:exp*", "__key*", "__keys", "news"]
        {
            assert!(!is_off(served), "{served}");
        }
        for off in [
            "__keyevent@0__:del",
            "__keyevent@1__:expired",
            "__keyevent@bucket-carts__:expired",
            "__keyspace@0__:expired",
            "__keyspace*:routes/*",
        ] {
            assert!(is_off(off), "{off}");
        }
    }
}
