//! `PUBLISH`, `SUBSCRIBE` and their relatives.
//!
//! Invariant: no client publishes on a channel of Sentinel's events, because its subscribers would
//! move to the address in such a message. Not here: when an event occurs (`discovery`).

use bytes::Bytes;

use crate::key::VALUE_BYTES_MAX;
use crate::resp::channels::subscriptions::{Kind, SWITCH};
use crate::resp::glob;
use crate::resp::parse::Arguments;
use crate::resp::reply::Reply;
use crate::resp::step::{Settings, Step, StepResult, refusal};
use crate::ring::Feature;
use crate::wire::{
    CHANNEL_BYTES_MAX, Denial, FailureReason, Publish, RequiredRole, Response, Scope,
};

/// The most channels of one connection. Task queues subscribe to one for each pending result.
const CHANNELS_MAX: usize = 65_536;
/// The most patterns of one connection. Every message is compared with each of them.
const PATTERNS_MAX: usize = 256;
/// The maximum length of a pattern, which bounds the time of one comparison.
const PATTERN_BYTES_MAX: usize = 256;
/// The channels of Sentinel whose names begin with no sign.
const UNSIGNED_EVENTS: [&[u8]; 4] =
    [b"failover-end", b"failover-end-for-timeout", b"no-good-slave", b"__sentinel__:hello"];

/// Whether a channel belongs to Sentinel. A signed number, such as a telephone number, does not.
fn is_reserved(channel: &[u8]) -> bool {
    matches!(channel, [b'+' | b'-', next, ..] if next.is_ascii_alphabetic())
        || UNSIGNED_EVENTS.contains(&channel)
}

/// Refuses what the client's token does not allow.
fn check(settings: &Settings, role: RequiredRole, scope: Scope<'_>) -> Result<(), Reply> {
    let checked = match &settings.channels.broker {
        _ if settings.discovery.is_expired(settings.now_ms) => Err(Denial::TokenExpired),
        Some(broker) => broker.check(role, scope, settings.now_ms),
        None => Ok(()),
    };
    checked.map_err(|denial| refusal(Response::Failure(FailureReason::Forbidden(denial))))
}

/// `PUBLISH channel message`
pub fn publish(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let (channel, message) = (&arguments[1], &arguments[2]);
    check(settings, RequiredRole::Write, Scope::Bucket(&settings.bucket))?;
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
    settings.discovery.check_not_left()?;
    if !settings.switched_ring.as_ref().is_some_and(|(ring, _)| ring.has(Feature::Types)) {
        return Err(not_switched(settings));
    }
    let publish = Publish {
        bucket: settings.bucket.clone(),
        crosses_buckets: check(settings, RequiredRole::Write, Scope::AllBuckets).is_ok(),
        channel: channel.clone(),
        message: message.clone(),
    };
    let broker = settings.channels.broker.as_ref();
    let receivers = broker.map_or(0, |broker| broker.receivers(&publish, settings.now_ms));
    settings.channels.published.push(publish);
    Ok(Step::Done(Reply::Number(receivers as i64)))
}

fn not_switched(settings: &Settings) -> Reply {
    if settings.discovery.topology.is_none() {
        let why = "LOADING this node is not a member of a cluster, so nothing was published; ask \
                   another node, and see `ringdove status`";
        return Reply::Error(why.to_owned());
    }
    Reply::error(format!(
        "the cluster has not switched to protocol {}, so nothing was published; `ringdove status` \
         names the members that hold the upgrade back",
        Feature::Types.protocol()
    ))
}

/// `SUBSCRIBE channel [channel ...]` and `PSUBSCRIBE pattern [pattern ...]`
pub fn subscribe(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let (kind, names) = (Kind::of(arguments), &arguments[1..]);
    let (what, most, bytes_max) = match kind {
        Kind::Channel => ("channels", CHANNELS_MAX, CHANNEL_BYTES_MAX),
        Kind::Pattern => ("patterns", PATTERNS_MAX, PATTERN_BYTES_MAX),
    };
    let subscriptions = &settings.channels.subscriptions;
    let new = names.iter().filter(|name| !subscriptions.has(kind, name));
    if names.len() > most
        || names.iter().any(|name| name.len() > bytes_max)
        || subscriptions.count(kind) + new.count() > most
    {
        return Err(Reply::error(format!(
            "a connection subscribes to at most {most} {what}, each of at most {bytes_max} bytes"
        )));
    }
    // Any token may wait for Sentinel's events. Its buckets are checked again for each message.
    let is_event =
        |name: &Bytes| is_reserved(name) || kind == Kind::Pattern && glob::matches(name, SWITCH);
    let scope =
        if names.iter().any(is_event) { Scope::Cluster } else { Scope::Bucket(&settings.bucket) };
    check(settings, RequiredRole::Read, scope)?;
    settings.discovery.check_not_left()?;
    let subscriptions = &mut settings.channels.subscriptions;
    let confirm = |name: &Bytes| {
        subscriptions.add(kind, name);
        subscriptions.confirmation(arguments, Reply::Bulk(name.clone()))
    };
    Ok(Step::Done(Reply::Pushes(names.iter().map(confirm).collect())))
}

/// `UNSUBSCRIBE [channel ...]` and `PUNSUBSCRIBE [pattern ...]`
pub fn unsubscribe(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let (kind, subscriptions) = (Kind::of(arguments), &mut settings.channels.subscriptions);
    let names = match &arguments[1..] {
        [] => subscriptions.names(kind),
        names if names.len() <= CHANNELS_MAX => names.to_vec(),
        _ => {
            return Err(Reply::error(format!(
                "a command ends at most {CHANNELS_MAX} subscriptions; name none to end them all"
            )));
        }
    };
    if names.is_empty() {
        let confirmation = subscriptions.confirmation(arguments, Reply::Null);
        return Ok(Step::Done(Reply::Pushes(vec![confirmation])));
    }
    let confirm = |name: Bytes| {
        subscriptions.remove(kind, &name);
        subscriptions.confirmation(arguments, Reply::Bulk(name))
    };
    Ok(Step::Done(Reply::Pushes(names.into_iter().map(confirm).collect())))
}
