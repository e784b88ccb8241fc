//! `CONFIG`. Only the keyspace notifications can be set, and that is a change of the ring.

use ringdove_protocol::ring::EventClasses;
use ringdove_protocol::ring::steps::SettingChange;
use ringdove_protocol::wire::{ActivityQuery, Answer, ClusterRequest, Request, Response};

use crate::glob;
use crate::parse::Arguments;
use crate::publishing::reads_all_buckets;
use crate::reply::Reply;
use crate::step::{Settings, Step, StepResult, refusal, unknown_subcommand, wrong_arity};

/// The name of the setting for keyspace notifications.
const EVENTS: &str = "notify-keyspace-events";

const HELP: [&str; 5] = [
    "CONFIG <subcommand> [<arg> ...]. Other settings are changed with `ringdove start`. Subcommands are:",
    "GET <pattern> [<pattern> ...]",
    "    Return the matching Redis settings, with values that describe Ringdove.",
    "SET notify-keyspace-events <classes>",
    "    Choose the keyspace notifications, in the whole cluster.",
];

/// The Redis settings that programs ask for, with values that describe Ringdove.
const FIXED: [(&str, &str); 10] = [
    ("save", ""),
    ("appendonly", "yes"),
    ("appendfsync", "always"),
    ("databases", "768"),
    ("maxmemory", "0"),
    ("maxmemory-policy", "noeviction"),
    ("proto-max-bulk-len", "8388608"),
    ("timeout", "0"),
    ("slowlog-log-slower-than", "10000"),
    ("slowlog-max-len", "128"),
];

/// `CONFIG GET pattern [pattern ...]` and `CONFIG SET notify-keyspace-events classes`
pub fn config(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    match (arguments[1].to_ascii_uppercase().as_slice(), &arguments[2..]) {
        (b"GET", []) => Err(wrong_arity("config|get")),
        (b"GET", patterns) => {
            let is_wanted = |name: &str| {
                patterns.iter().any(|it| glob::matches(&it.to_ascii_lowercase(), name.as_bytes()))
            };
            let events = settings.events().to_string();
            let all = FIXED.into_iter().chain([(EVENTS, events.as_str())]);
            let found = all.filter(|(name, _)| is_wanted(name));
            let pairs =
                found.map(|(name, value)| (Reply::text(name), Reply::text(value.to_owned())));
            Ok(Step::Done(Reply::Map(pairs.collect())))
        }
        (b"HELP", []) => Ok(Step::Done(Reply::Array(HELP.map(Reply::Simple).into()))),
        (b"HELP", _) => Err(wrong_arity("config|help")),
        (b"SET", [name, classes]) if name.eq_ignore_ascii_case(EVENTS.as_bytes()) => {
            let classes = String::from_utf8_lossy(classes).parse().map_err(|why| {
                Reply::error(format!(
                    "CONFIG SET failed (possibly related to argument '{EVENTS}') - {why}"
                ))
            })?;
            set_events(settings, classes)
        }
        (b"SET" | b"REWRITE" | b"RESETSTAT", _) => Err(Reply::error(format!(
            "settings are changed where the node is started: see `ringdove start --help`; CONFIG SET \
             takes only {EVENTS}, by itself"
        ))),
        _ => Err(unknown_subcommand(arguments)),
    }
}

/// Sets the notifications of all buckets, or of the connection's if its token is for only some.
fn set_events(settings: &Settings, classes: EventClasses) -> StepResult {
    let bucket = (!reads_all_buckets(settings)).then(|| settings.bucket.clone());
    let mut next = settings.redis().clone();
    next.set_events(bucket.as_deref(), classes);
    // Programs send this at every start, which must not need a majority of the members.
    if next == *settings.redis() {
        return Ok(Step::Done(Reply::OK));
    }
    Ok(Step::Ask(
        Request::Cluster(ClusterRequest::Change(SettingChange::Events { bucket, classes })),
        Box::new(|answer, _| match answer {
            // The client's next write may run at any node, and must be reported. A member that does not
            // answer in time is not waited for, as with any other message.
            Response::Answer(Answer::Changed(outcome)) => Ok(Step::Ask(
                Request::Cluster(ClusterRequest::Activity(ActivityQuery::AwaitEpoch(
                    outcome.epoch,
                ))),
                Box::new(|_, _| Ok(Step::Done(Reply::OK))),
            )),
            Response::Answer(Answer::Undecided(why)) => {
                Err(Reply::Error(format!("UNKNOWN {why}; repeat the command")))
            }
            other => Err(refusal(other)),
        }),
    ))
}
