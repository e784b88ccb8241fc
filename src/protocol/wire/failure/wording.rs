//! The English of each failure reason.
//!
//! Invariant: a message begins with its problem. A client that does not know a reason shows the
//! message as it is.

use std::borrow::Cow;
use std::fmt;

use super::{Denial, FailureCode, FailureReason, RingRequest, UnmetLevel};
use crate::causality::ContextError;
use crate::wire::{Level, ScriptFailure};

const NOT_DONE: &str = "nothing was done";
const NOT_WRITTEN: &str = "nothing was written";
const NOT_CHANGED_BY_READ: &str = "a read changes nothing";

/// The remedy of [`FailureReason::Forbidden`], which is not part of its message.
const FORBIDDEN_REMEDY: &str =
    "use a token that allows this: `ringdove token new --help` shows how to make one";
/// The remedy of [`FailureReason::KeyMemoryFull`], which is not part of its message.
const KEY_MEMORY_REMEDY: &str =
    "delete keys, raise `key-memory` in the configuration of the node, or add a node";

/// The parts of a message, `problem; effect; remedy`.
struct Wording<'a> {
    problem: Cow<'a, str>,
    effect: Option<&'static str>,
    remedy: Option<Cow<'a, str>>,
    /// A remedy that is not part of the message, and takes precedence over one that is.
    separate_remedy: Option<&'a str>,
}

/// A message with all three parts, which is the form to use for a new reason.
fn full<'a>(
    problem: impl Into<Cow<'a, str>>,
    effect: &'static str,
    remedy: impl Into<Cow<'a, str>>,
) -> Wording<'a> {
    Wording { remedy: Some(remedy.into()), ..without_remedy(problem, effect) }
}

/// A message with a problem and its effect. The general remedy of its code applies.
fn without_remedy<'a>(problem: impl Into<Cow<'a, str>>, effect: &'static str) -> Wording<'a> {
    Wording { effect: Some(effect), ..undivided(problem) }
}

/// A message that is shown whole as the problem. The general remedy of its code applies.
fn undivided<'a>(message: impl Into<Cow<'a, str>>) -> Wording<'a> {
    Wording { problem: message.into(), effect: None, remedy: None, separate_remedy: None }
}

impl FailureReason {
    /// What went wrong, for a text that states the effect and the remedy separately.
    pub fn problem(&self) -> Cow<'_, str> {
        self.wording().problem
    }

    /// What the user can do about it.
    pub fn remedy(&self) -> Cow<'_, str> {
        let Wording { remedy, separate_remedy, .. } = self.wording();
        separate_remedy.map(Cow::from).or(remedy).unwrap_or_else(|| self.code().next().into())
    }

    /// The problem and its effect, for a text that states the [remedy](Self::remedy) separately.
    pub fn without_remedy(&self) -> String {
        let mut wording = self.wording();
        if wording.separate_remedy.is_none() {
            wording.remedy = None;
        }
        wording.to_string()
    }

    fn wording(&self) -> Wording<'_> {
        match self {
            Self::Forbidden(denial) => {
                let wording = denial.wording();
                let problem = format!("forbidden: {}", wording.problem).into();
                Wording { problem, separate_remedy: Some(FORBIDDEN_REMEDY), ..wording }
            }

            Self::InvalidKey { problem } => undivided(problem),
            Self::InvalidWrite { problem } => without_remedy(problem, NOT_WRITTEN),
            Self::InvalidCursor => {
                full("invalid cursor", "nothing was listed", "use the `next` of the page before")
            }
            Self::InvalidFeedCursor => full(
                "the cursor is not from the feed of this cluster",
                "nothing was listed",
                "use the cursor of the page before, or none to begin now",
            ),
            Self::TooLargeToWatch { limit_members } => full(
                format!("a watched collection may have at most {limit_members} members"),
                NOT_DONE,
                "follow the feed of changes with the key as its prefix",
            ),
            Self::ValueTooLarge { bytes, limit_bytes } => full(
                format!("the value has {bytes} bytes"),
                NOT_WRITTEN,
                format!("use at most {limit_bytes}"),
            ),
            Self::MemberTooLong { bytes, limit_bytes } => full(
                format!("the member has {bytes} bytes"),
                NOT_DONE,
                format!("use at most {limit_bytes}"),
            ),
            Self::TransactionTooLarge { limit_members, limit_bytes } => full(
                format!(
                    "a transaction may write or remove at most {limit_members} members of one key, \
                     with {} MiB",
                    limit_bytes >> 20
                ),
                NOT_DONE,
                "send its commands in several transactions, or in a pipeline without MULTI",
            ),
            Self::SerialTooLarge { limit_members, limit_bytes } => full(
                format!(
                    "a serial operation may visit at most {limit_members} members, write {mib} MiB, and \
                     answer with {mib} MiB",
                    mib = limit_bytes >> 20
                ),
                NOT_DONE,
                "read or change less at once, and delete a large key by itself; a transaction has room for about 10000 puts, and across slots for half the limits in each; in an ordinary bucket a write without a condition has no such limit",
            ),
            Self::ScriptAbandoned { cause } => full(
                cause.to_string(),
                NOT_DONE,
                match cause {
                    ScriptFailure::NoEngine => "build all nodes with that feature",
                    ScriptFailure::Busy => "try again later",
                    _ => "do more of the work in the client",
                },
            ),
            Self::NoMajority { needed, reachable } => full(
                format!(
                    "a serial operation needs {needed} replicas, and {reachable} can be reached"
                ),
                NOT_DONE,
                "wait until more nodes are up",
            ),
            Self::SerialNotDecided => full(
                "no majority of the replicas agreed on the serial operation in time",
                NOT_DONE,
                "try again",
            ),
            Self::NeedsSerialBucket => full(
                "only a serial bucket has lists, and requests for several keys",
                NOT_DONE,
                "use a bucket whose name begins with serial:",
            ),
            Self::CrossSlot => full(
                "the keys are in several slots, and a script, SPOP, or a command that moves data or waits needs them in one",
                NOT_DONE,
                "give the keys the same {tag}, or use a bucket whose name begins with serial:",
            ),
            Self::TooManySlots => full(
                format!(
                    "the keys are in more than {} slots",
                    crate::wire::serial::two_phase::TRANSACTION_SLOTS_MAX
                ),
                NOT_DONE,
                "use fewer keys at once, or give them the same {tag}",
            ),
            Self::SlotLocked => full(
                "a transaction across slots has locked the key's slot for too long",
                NOT_DONE,
                "try again; the lock stays while another slot of that transaction has no majority",
            ),
            Self::NotSeen => full(
                "the key has a value that the write has not seen, and a serial bucket keeps no siblings",
                NOT_WRITTEN,
                "read the key again, or overwrite it without a context",
            ),
            Self::IsList => full(
                "the key is a list, which has no single value",
                NOT_DONE,
                "read it with LRANGE, or export it",
            ),
            Self::WrongType { data_type } => full(
                format!("the key is a {data_type}, which has no single value"),
                NOT_DONE,
                format!("read it with the commands for a {data_type}"),
            ),
            Self::LevelTooHigh { level, needed, replicas, unmet } => {
                let name = level_name(*unmet);
                full(
                    format!("{name} {level} needs {needed} replicas, and the key has {replicas}"),
                    NOT_DONE,
                    use_lower(*unmet),
                )
            }
            Self::StrictLocalWrite => full(
                "a local write cannot be strict until copies are counted by zone",
                NOT_WRITTEN,
                "leave out --strict or --local, or run `ringdove apply copies ZONE=NUMBER ...`",
            ),
            Self::OperationIdReused => full(
                "another write of this key used the same operation ID",
                NOT_WRITTEN,
                "repeat the first write exactly, or use a new ID",
            ),
            Self::BlindDelete => full(
                "a blind write replaces no value, so a blind delete would delete nothing",
                NOT_DONE,
                "leave out `blind`, or delete with the context of a read",
            ),
            Self::NoValueToDelete => full(
                "the node has no value of the key to delete, and reaches too few replicas to find one",
                NOT_DONE,
                "try another node, try again later, or delete with the context of an earlier read",
            ),
            Self::SortedSetTooLarge => full(
                "the sorted set is too large to be put in order in this node's memory",
                NOT_DONE,
                "give the nodes more memory, or remove members by name and spread them over several keys",
            ),
            Self::UpgradeIncomplete { ability } => full(
                format!("the cluster cannot {ability} yet"),
                NOT_WRITTEN,
                "`ringdove status` shows who holds the upgrade back",
            ),
            Self::RingRequestRefused { request, problem, remedy } => {
                let effect = match request {
                    RingRequest::Plan => "nothing was planned",
                    RingRequest::Change => "nothing was changed",
                    RingRequest::Force => "nothing was forced",
                };
                full(problem, effect, remedy)
            }
            Self::MalformedFrame { problem } => undivided(format!(
                "{problem}; this request had no effect, and the connection closes"
            )),
            Self::ReplyTooLarge { problem } => {
                undivided(format!("the answer does not fit into a frame: {problem}"))
            }
            Self::WrongShard => full(
                "the request reached a shard that does not hold the key",
                NOT_DONE,
                "this is a bug, please report it",
            ),
            Self::NotForShards => without_remedy("not all members are asked this", NOT_DONE),

            Self::ForeignContext => undivided(ContextError::NotOurs.to_string()),
            Self::UnknownContextFormat { version } => {
                undivided(ContextError::Version(*version).to_string())
            }
            Self::TooManySiblings { siblings, limit } => full(
                format!(
                    "the key has {siblings} conflicting values, and at most {limit} are allowed"
                ),
                NOT_WRITTEN,
                FailureCode::TooManySiblings.next(),
            ),

            Self::TooFewReplicasForRead { level, needed, reachable, catching_up, unmet } => {
                let mut problem = too_few_reachable(*unmet, *level, *needed, *reachable);
                if *catching_up {
                    problem.push_str(", but one is still catching up");
                }
                full(problem, effect_of_read(*unmet), lower_or_wait(*unmet, *needed))
            }
            Self::TooFewReplicasForWrite { level, needed, reachable, unmet, .. } => {
                let problem = too_few_reachable(*unmet, *level, *needed, *reachable);
                full(problem, NOT_WRITTEN, lower_or_wait(*unmet, *needed))
            }
            Self::TooFewReplicasInZone { zone, level, needed, replicas, unmet } => {
                let name = level_name(*unmet);
                let zone = match zone.as_str() {
                    "" => "the members without a zone have".to_owned(),
                    zone => format!("zone {zone} has"),
                };
                let problem = match replicas {
                    0 => format!("the request is local, and {zone} no replica of the key"),
                    _ => format!(
                        "{name} {level} needs {needed} local replicas, and {zone} {replicas}"
                    ),
                };
                full(problem, NOT_DONE, "add --available, or leave out --local")
            }
            Self::NoReplicaReachable { level } => full(
                format!(
                    "this node reaches no replica of the key, and level {level} needs at least one"
                ),
                NOT_DONE,
                "try another node, or try again later",
            ),
            Self::TooFewAnswers { answered, needed, catching_up, unmet } => {
                let purpose = match unmet {
                    None | Some(UnmetLevel::Fixed) => String::new(),
                    Some(_) => format!("the {} was not met: ", level_name(*unmet)),
                };
                let catching_up = match catching_up {
                    0 => String::new(),
                    1 => ", and one is still catching up".to_owned(),
                    some => format!(", and {some} are still catching up"),
                };
                full(
                    format!(
                        "{purpose}{answered} of {needed} replicas answered in time{catching_up}"
                    ),
                    effect_of_read(*unmet),
                    lower_or_wait(*unmet, *needed),
                )
            }
            Self::ForwardedReadTimedOut => {
                full("no replica of the key answered in time", NOT_CHANGED_BY_READ, "try again")
            }
            Self::ExpiryNotConfirmed => undivided(
                "the value has expired, but too few replicas confirmed its delete; try again, or \
                 use a lower level",
            ),
            Self::ExpiryInDoubt => full(
                "the key seems to have expired, but its TTL may have been extended on replicas \
                 that did not answer",
                NOT_WRITTEN,
                "try again when a majority of its replicas can be reached",
            ),
            Self::NoHintsWhileLeaving => full(
                "no replica of the key is reachable, and this node keeps no hints because it is \
                 leaving",
                NOT_WRITTEN,
                "try another node",
            ),

            Self::FloorNotReached => full(
                "no replica that answered has caught up with the floor",
                NOT_CHANGED_BY_READ,
                "try again, or use a higher level",
            ),
            Self::FloorNotOnAllReplicas => full(
                "not every replica caught up with the floor in time",
                NOT_CHANGED_BY_READ,
                "try again, or use a lower level",
            ),
            Self::FloorNotInHints => full(
                "no replica of the key is reachable, and this node's hints do not cover the floor",
                NOT_CHANGED_BY_READ,
                "try another node",
            ),
            Self::NotDurable => full(
                "this node's disk refuses writes, so the node cannot confirm what all replicas have",
                NOT_CHANGED_BY_READ,
                "try another node",
            ),

            Self::Overloaded => {
                full("this node is overloaded", NOT_DONE, "try later, or another node")
            }
            Self::InFlightLimit { requests, bytes, awaiting_fsync } => full(
                format!(
                    "this node is overloaded: {requests} requests with {bytes} bytes are in \
                     progress, and {awaiting_fsync} acknowledgements wait for its disk"
                ),
                NOT_DONE,
                "try again later, or try another node",
            ),
            Self::TooManyWatchers { limit } => full(
                format!("the limit of {limit} waiting watchers is reached"),
                NOT_DONE,
                "try another node, or follow many keys with one feed of changes",
            ),
            Self::QueueFull => full("this node is overloaded", NOT_DONE, "try again later"),
            Self::ShardQueueFull => {
                full("this key's shard is overloaded", NOT_DONE, "try again later")
            }
            Self::ControlQueueFull => {
                full("too many questions are waiting", NOT_DONE, "try again later")
            }
            Self::PlannerBusy => {
                undivided("another plan is being worked out here; try again in a moment")
            }
            Self::UnreadReplies => undivided(
                "this connection has too many unread answers; this request had no effect; read \
                 them, then ask again",
            ),
            Self::TooManyLargeBodies => {
                full("this node holds too many large bodies", NOT_DONE, "try again later")
            }
            Self::ReplyNeedsRoom { bytes } => full(
                format!("this node has no room for a reply of {bytes} bytes"),
                NOT_DONE,
                "try again later",
            ),
            Self::HintsFull { bytes } => full(
                format!(
                    "no replica of the key is reachable, and this node's hints are full \
                     ({bytes} bytes)"
                ),
                NOT_WRITTEN,
                "try another node",
            ),
            Self::DiskReadTimedOut => full(
                "a replica's disk did not deliver the values in time",
                NOT_DONE,
                "try again, or try another node",
            ),

            Self::DiskFailed { cause } => full(
                format!("this node is read-only until a restart, because its disk failed: {cause}"),
                NOT_WRITTEN,
                "write through another node",
            ),
            Self::DiskFull { cause } => full(
                format!(
                    "this node is read-only, because its disk has no room for the log: {cause}"
                ),
                NOT_WRITTEN,
                "free some space, or write through another node",
            ),
            Self::KeyMemoryFull { keys, limit_bytes } => {
                let mib = *limit_bytes as f64 / f64::from(1 << 20);
                let problem = format!(
                    "this node takes no new keys, because its {keys} keys fill the {mib:.1} MiB of memory \
                     for them"
                );
                let separate_remedy = Some(KEY_MEMORY_REMEDY);
                Wording { separate_remedy, ..without_remedy(problem, NOT_WRITTEN) }
            }
            Self::CorruptValue { dot } => undivided(format!(
                "value {dot} cannot be read from this node's disk, and no replica that answered \
                 has it; see the node's log"
            )),
            Self::CorruptHint => {
                undivided("a hint for the key cannot be read from this node's disk")
            }

            Self::NoRing => full(
                "this node has no ring yet",
                NOT_DONE,
                "try another node, or see `ringdove status`",
            ),
            Self::NoRingToShow { waiting_for } => {
                undivided(format!("there is no ring yet: {waiting_for}"))
            }
            Self::LeftCluster => {
                full("this node has left the cluster", NOT_DONE, "ask another node")
            }
            Self::NotAReplica => full(
                "this node has no replica of the key any more, because data is rebalancing",
                NOT_DONE,
                "try again",
            ),
            Self::NotAReplicaAfterRead => full(
                "this node has no replica of the key any more, because data is rebalancing",
                NOT_DONE,
                "try again",
            ),
            Self::ReplicaReset => full(
                "this node's copy is out of date and is catching up",
                NOT_CHANGED_BY_READ,
                "try again",
            ),
            Self::ContextFromNewerRing => undivided(ContextError::Ahead.to_string()),
            Self::Stopping => undivided("the node is stopping; ask another"),
            Self::Stopped => without_remedy("this node is stopping", NOT_DONE),
            Self::ControlTimedOut => {
                undivided("this node's control thread did not answer; try again")
            }
            Self::ShardsTimedOut => undivided(
                "some shards of this node did not answer in time; try again, or check its log",
            ),

            Self::Other(other) => undivided(&other.message),
        }
    }
}

impl Denial {
    fn wording(&self) -> Wording<'_> {
        match self {
            Denial::NoToken => full(
                "this node needs a token",
                NOT_DONE,
                "`ringdove token new --role write` makes one",
            ),
            Denial::TokenExpired => undivided("the token has expired; ask for a new one"),
            Denial::MissingRole { needed, granted, token } => undivided(format!(
                "this needs the role {needed}, and token {token:08x} has {granted}"
            )),
            Denial::BucketNotCovered { needed, bucket, token, granted_buckets } => {
                let scope = match bucket {
                    Some(bucket) => format!("bucket {bucket}"),
                    None => "all buckets".to_owned(),
                };
                undivided(format!(
                    "this needs the role {needed} for {scope}, and token {token:08x} has it for \
                     {granted_buckets}"
                ))
            }
        }
    }
}

/// What a message calls the level whose numbers it gives.
fn level_name(unmet: Option<UnmetLevel>) -> &'static str {
    match unmet {
        Some(UnmetLevel::Read | UnmetLevel::Both) => "read level",
        Some(UnmetLevel::Write) => "write level",
        Some(UnmetLevel::Fixed) => "the required level",
        None => "level",
    }
}

/// The effect of a failed read. It may be the first half of a write.
fn effect_of_read(unmet: Option<UnmetLevel>) -> &'static str {
    if unmet.is_some() { NOT_DONE } else { NOT_CHANGED_BY_READ }
}

fn use_lower(unmet: Option<UnmetLevel>) -> &'static str {
    match unmet {
        Some(UnmetLevel::Read) => "use a lower read level",
        Some(UnmetLevel::Write) => "use a lower write level",
        Some(UnmetLevel::Both) => "use a lower read level and a lower write level",
        Some(UnmetLevel::Fixed) | None => "use a lower level",
    }
}

/// The remedy for a level that needs more nodes than have answered.
fn lower_or_wait(unmet: Option<UnmetLevel>, needed: usize) -> String {
    const WAIT: &str = "wait until more nodes are up";
    match needed > 1 && unmet != Some(UnmetLevel::Fixed) {
        true => format!("{}, or {WAIT}", use_lower(unmet)),
        false => WAIT.to_owned(),
    }
}

/// For example `write level all needs 3 replicas; 2 are reachable`.
fn too_few_reachable(
    unmet: Option<UnmetLevel>,
    level: Level,
    needed: usize,
    reachable: usize,
) -> String {
    let replicas = if needed == 1 { "replica" } else { "replicas" };
    let reachable = match reachable {
        0 => "none is".to_owned(),
        1 => "1 is".to_owned(),
        some => format!("{some} are"),
    };
    format!("{} {level} needs {needed} {replicas}; {reachable} reachable", level_name(unmet))
}

impl fmt::Display for Wording<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problem)?;
        let mut rest = self.effect.into_iter().chain(self.remedy.as_deref());
        rest.try_for_each(|part| write!(f, "; {part}"))
    }
}

/// The whole message: the problem, its effect and the remedy.
impl fmt::Display for FailureReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FailureReason::Other(other) => f.write_str(&other.message),
            known => known.wording().fmt(f),
        }
    }
}

impl std::error::Error for FailureReason {}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.wording().fmt(f)
    }
}
