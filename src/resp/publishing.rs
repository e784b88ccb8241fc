//! Publishes a message for a command or a script, if the client may.
//!
//! Invariant: no client publishes on a channel of Sentinel's events, because its subscribers would
//! move to the address in such a message. Not here: the way to the subscribers (`server`).

use bytes::Bytes;
use ringdove_protocol::key::{Key, VALUE_BYTES_MAX};
use ringdove_protocol::wire::{
    CHANNEL_BYTES_MAX, Denial, FailureReason, KeyEvent, Notification, Publish, RequiredRole,
    Response, Scope, bucket_of_channel,
};

use super::reply::Reply;
use super::step::{Settings, refusal};

/// The channels of Sentinel whose names begin with no sign.
const UNSIGNED_EVENTS: [&[u8]; 4] =
    [b"failover-end", b"failover-end-for-timeout", b"no-good-slave", b"__sentinel__:hello"];

/// Whether a channel belongs to Sentinel. A signed number, such as a telephone number, does not.
pub fn is_reserved(channel: &[u8]) -> bool {
    matches!(channel, [b'+' | b'-', next, ..] if next.is_ascii_alphabetic())
        || UNSIGNED_EVENTS.contains(&channel)
}

/// Whether the client's token may read every bucket.
pub fn reads_all_buckets(settings: &Settings) -> bool {
    check(settings, RequiredRole::Read, Scope::AllBuckets).is_ok()
}

/// Refuses what the client's token does not allow.
pub fn check(settings: &Settings, role: RequiredRole, scope: Scope<'_>) -> Result<(), Reply> {
    let checked = match &settings.channels.broker {
        _ if settings.discovery.is_expired(settings.now_ms) => Err(Denial::TokenExpired),
        Some(broker) => broker.check(role, scope, settings.now_ms),
        None => Ok(()),
    };
    checked.map_err(|denial| refusal(Response::Failure(FailureReason::Forbidden(denial))))
}

/// Whether the client may know of a channel, whose name may be that of a key.
pub fn may_see(settings: &Settings, channel: &[u8]) -> bool {
    bucket_of_channel(channel, settings.redis())
        .is_none_or(|bucket| check(settings, RequiredRole::Read, Scope::Bucket(&bucket)).is_ok())
}

/// Refuses a message that no client may publish.
pub fn check_message(channel: &[u8], message: &[u8]) -> Result<(), Reply> {
    if channel.len() > CHANNEL_BYTES_MAX || message.len() > VALUE_BYTES_MAX {
        return Err(Reply::error(format!(
            "a channel's name has at most {CHANNEL_BYTES_MAX} bytes, and a message at most {} MiB",
            VALUE_BYTES_MAX >> 20
        )));
    }
    if is_reserved(channel) {
        return Err(Reply::error(
            "this channel is reserved for the events of Sentinel, which only nodes publish; choose \
             a name that does not begin with + or -",
        ));
    }
    Ok(())
}

/// Has a message sent when its command has ended. Returns the number of its subscribers on this node.
pub fn publish(settings: &mut Settings, channel: Bytes, message: Bytes) -> Result<usize, Reply> {
    // A message on a channel of notifications is one of their bucket, whichever the client has selected.
    let notified = bucket_of_channel(&channel, settings.redis());
    // By the ID it reaches all who may read that bucket.
    let event_id = notified.is_some().then_some(0);
    let bucket = notified.unwrap_or_else(|| settings.bucket.clone());
    check(settings, RequiredRole::Write, Scope::Bucket(&bucket))?;
    check_message(&channel, &message)?;
    settings.discovery.check_not_left()?;
    if settings.ring.is_none() {
        let why = "LOADING this node is not a member of a cluster, so nothing was published; ask \
                   another node, and see `ringdove status`";
        return Err(Reply::Error(why.to_owned()));
    }
    let publish = Publish {
        bucket,
        crosses_buckets: check(settings, RequiredRole::Write, Scope::AllBuckets).is_ok(),
        event_id,
        channel,
        message,
    };
    let broker = settings.channels.broker.as_ref();
    let receivers = broker.map_or(0, |broker| broker.receivers(&publish, settings.now_ms));
    settings.channels.published.push(publish);
    Ok(receivers)
}

/// Has the keyspace notifications of an event sent when its command has ended, if they are on.
pub fn notify(settings: &mut Settings, key: &Key, event: KeyEvent) {
    if let Some((ring, _)) = &settings.ring {
        let messages = Notification::new(key.clone(), event).messages(&ring.policies);
        settings.channels.published.extend(messages);
    }
}
