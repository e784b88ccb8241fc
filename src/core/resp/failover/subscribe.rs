//! `SUBSCRIBE` and its relatives, for the events of Sentinel only.
//!
//! Invariant: a subscription that asks for no Sentinel event is refused, so that no program waits
//! for messages that never come. Not here: when an event occurs (`discovery`).

use bytes::Bytes;

use super::super::discovery::subscriptions::{Kind, SWITCH};
use super::super::glob;
use super::super::parse::Arguments;
use super::super::reply::Reply;
use super::super::step::{Settings, Step, StepResult};
use super::super::unsupported::no_messages;
use super::check_token;

/// The most channels and patterns of one connection. Sentinel has about forty events.
const SUBSCRIPTIONS_MAX: usize = 64;
/// The maximum length of a channel or pattern.
const NAME_BYTES_MAX: usize = 128;

/// `SUBSCRIBE channel [channel ...]` and `PSUBSCRIBE pattern [pattern ...]`
pub fn subscribe(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let (kind, names) = (Kind::of(arguments), &arguments[1..]);
    // The names of all Sentinel events begin with a sign. Clients ask for several at once.
    let is_event = |name: &Bytes| {
        name.len() <= NAME_BYTES_MAX
            && (matches!(name.first(), Some(b'+' | b'-'))
                || kind == Kind::Pattern && glob::matches(name, SWITCH))
    };
    if !names.iter().any(is_event) {
        return Err(no_messages(&String::from_utf8_lossy(&arguments[0]).to_ascii_uppercase()));
    }
    check_token(settings)?;
    let subscriptions = &mut settings.discovery.subscriptions;
    let is_new = |name: &&Bytes| !subscriptions.0.iter().any(|it| it.0 == kind && it.1 == **name);
    if names.len() > SUBSCRIPTIONS_MAX
        || subscriptions.0.len() + names.iter().filter(is_new).count() > SUBSCRIPTIONS_MAX
        || names.iter().any(|name| name.len() > NAME_BYTES_MAX)
    {
        return Err(Reply::error(format!(
            "a connection has at most {SUBSCRIPTIONS_MAX} subscriptions, each of at most \
             {NAME_BYTES_MAX} bytes; subscribe to +switch-master only"
        )));
    }
    let confirm = |name: &Bytes| {
        // Copied, because the argument may share the memory of a long command.
        let entry = (kind, Bytes::copy_from_slice(name));
        if !subscriptions.0.contains(&entry) {
            subscriptions.0.push(entry);
        }
        subscriptions.confirmation(arguments, Reply::Bulk(name.clone()))
    };
    Ok(Step::Done(Reply::Pushes(names.iter().map(confirm).collect())))
}

/// `UNSUBSCRIBE [channel ...]` and `PUNSUBSCRIBE [pattern ...]`
pub fn unsubscribe(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let (kind, subscriptions) = (Kind::of(arguments), &mut settings.discovery.subscriptions);
    let mut names = arguments[1..].to_vec();
    if names.len() > SUBSCRIPTIONS_MAX {
        return Err(Reply::error(format!(
            "a connection has at most {SUBSCRIPTIONS_MAX} subscriptions; name none to end them all"
        )));
    }
    if names.is_empty() {
        names.extend(subscriptions.0.iter().filter(|it| it.0 == kind).map(|it| it.1.clone()));
    }
    if names.is_empty() {
        let confirmation = subscriptions.confirmation(arguments, Reply::Null);
        return Ok(Step::Done(Reply::Pushes(vec![confirmation])));
    }
    let confirm = |name: Bytes| {
        subscriptions.0.retain(|it| it.0 != kind || it.1 != name);
        subscriptions.confirmation(arguments, Reply::Bulk(name))
    };
    Ok(Step::Done(Reply::Pushes(names.into_iter().map(confirm).collect())))
}
