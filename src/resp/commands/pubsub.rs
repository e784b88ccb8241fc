//! `PUBLISH`, `SUBSCRIBE` and their relatives.
//!
//! Not here: what may be published (`publishing`), and when an event of Sentinel occurs (`discovery`).

use std::collections::BTreeSet;

use bytes::Bytes;
use ringdove_protocol::wire::{
    ActivityQuery, CHANNEL_BYTES_MAX, ClusterAnswer, ClusterRequest, Request, RequiredRole,
    Response, Scope, WantedSubscriptions,
};

use crate::channels::subscriptions::{Kind, SWITCH};
use crate::glob;
use crate::parse::Arguments;
use crate::publishing::{self, check, is_reserved};
use crate::reply::Reply;
use crate::step::{Settings, Step, StepResult, refusal, unknown_subcommand, wrong_arity};

/// The most channels of one connection. Task queues subscribe to one for each pending result.
const CHANNELS_MAX: usize = 65_536;
/// The most patterns of one connection. Every message is compared with each of them.
const PATTERNS_MAX: usize = 256;
/// The maximum length of a pattern, which bounds the time of one comparison.
const PATTERN_BYTES_MAX: usize = 256;

/// The most channels of one `PUBSUB NUMSUB`.
const COUNTED_CHANNELS_MAX: usize = 4_096;

const PUBSUB_HELP: [&str; 7] = [
    "PUBSUB <subcommand> [<arg> ...]. The answers cover all nodes. Subcommands are:",
    "CHANNELS [<pattern>]",
    "    Return the channels that have subscribers.",
    "NUMSUB [<channel> ...]",
    "    Return the number of subscribers of each channel.",
    "NUMPAT",
    "    Return the number of patterns that have subscribers.",
];

/// `PUBLISH channel message`
pub fn publish(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let receivers = publishing::publish(settings, arguments[1].clone(), arguments[2].clone())?;
    Ok(Step::Done(Reply::Number(receivers as i64)))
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

/// `PUBSUB CHANNELS [pattern] | NUMSUB [channel ...] | NUMPAT`
pub fn pubsub(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let what = String::from_utf8_lossy(&arguments[1]).to_ascii_uppercase();
    let names = arguments[2..].to_vec();
    if names.len() > COUNTED_CHANNELS_MAX || names.iter().any(|it| it.len() > CHANNEL_BYTES_MAX) {
        return Err(Reply::error(format!(
            "PUBSUB takes at most {COUNTED_CHANNELS_MAX} names, each of at most {CHANNEL_BYTES_MAX} bytes"
        )));
    }
    let wanted = match (what.as_str(), &names[..]) {
        ("CHANNELS", []) => WantedSubscriptions::Matching("*".into()),
        ("CHANNELS", [pattern]) => WantedSubscriptions::Matching(pattern.clone()),
        ("NUMSUB", names) => {
            WantedSubscriptions::Named(BTreeSet::from_iter(names).into_iter().cloned().collect())
        }
        ("NUMPAT", []) => WantedSubscriptions::Patterns,
        ("HELP", []) => return Ok(Step::Done(Reply::Array(PUBSUB_HELP.map(Reply::Simple).into()))),
        ("CHANNELS" | "NUMPAT" | "HELP", _) => return Err(wrong_arity(&format!("pubsub|{what}"))),
        _ => return Err(unknown_subcommand(arguments)),
    };
    let query = ActivityQuery::Subscriptions {
        bucket: settings.bucket.clone(),
        crosses_buckets: check(settings, RequiredRole::Read, Scope::AllBuckets).is_ok(),
        wanted,
    };
    Ok(Step::Ask(
        Request::Cluster(ClusterRequest::Activity(query)),
        Box::new(move |answer, settings| {
            let Response::ClusterAnswer(ClusterAnswer::Activity(activity)) = answer else {
                return Err(refusal(answer));
            };
            if activity.is_incomplete {
                return Err(Reply::error("too many names for one reply; narrow the pattern"));
            }
            let mut found = activity.subscriptions;
            found.retain(|name, _| publishing::may_see(settings, name));
            let counted = |name: Bytes| {
                let count = found.get(&name).map_or(0, |it| *it as i64);
                [Reply::Bulk(name), Reply::Number(count)]
            };
            Ok(Step::Done(match what.as_str() {
                "NUMSUB" => Reply::Array(names.into_iter().flat_map(counted).collect()),
                "NUMPAT" => Reply::Number(found.len() as i64),
                _ => Reply::Array(found.into_keys().map(Reply::Bulk).collect()),
            }))
        }),
    ))
}
