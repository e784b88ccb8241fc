//! Commands on counters, hashes, sets and sorted sets, and their results.
//!
//! Several commands for one key, or for the keys of a serial bucket, travel as one
//! [`Operation`](super::Operation), and are applied together. Not here: how the types are stored (`types`), and running the commands
//! (`shard::commands`).

pub(super) mod history;
mod rest;

use std::num::NonZeroU128;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{
    CommitStep, Conditions, End, FailureReason, HistoryCommand, HistoryError, HistoryResult,
    KeyState, LeaseCommand, LeaseInfo, Level, ListCommand, NAME_BYTES_MAX, Receipt, Script,
    Sources, Version,
};
use crate::fields::Malformed;
use crate::key::{Key, VALUE_BYTES_MAX};
use crate::types::{Content, Contribution, DataType, Decimal, MEMBER_BYTES_MAX, Range, Score};

/// The most bytes of one request's commands, as [`Command::size`] counts them.
pub const COMMANDS_BYTES_MAX: usize = VALUE_BYTES_MAX + (64 << 10);
/// The most members that a transaction may write or remove, which it does without a pause.
pub const TRANSACTION_MEMBERS_MAX: usize = 16_384;
/// Upper bounds of what a command, and each of its members, adds to a frame.
const COMMAND_OVERHEAD: usize = 256;
/// What a member counts towards the size of a request or a result, besides its bytes.
pub const MEMBER_OVERHEAD: usize = 32;
/// The same for the commands that surround each write of a transaction, whose fields are short.
const SHORT_COMMAND_OVERHEAD: usize = 32;
/// The bytes of a transaction's result besides its data. A transaction has so few commands that the
/// other half of the frame makes up for any error.
const TRANSACTION_RESULT_OVERHEAD: usize = 64;

/// Commands for one key, which run in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commands {
    /// The commands.
    pub commands: Vec<Command>,
    /// How many replicas' writes the commands must see.
    pub read: Level,
    /// The client's name, which is stored with what it writes.
    pub writer: String,
    /// The TTL of a key that the commands create without one, in milliseconds. If the client names
    /// none, the bucket's policy sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_ttl_ms: Option<u64>,
    /// Whether all that the commands write must be in one batch. If that is impossible they are
    /// refused, unless only one of them writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_transaction: bool,
    /// Whether the commands are one serial operation. They then ask a majority of all replicas,
    /// whatever the levels and options say, and are linearizable with other serial operations.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_serial: bool,
    /// Whether the commands stand for a plain read and a plain write. The read must then meet its
    /// level, and they are refused at once where those two requests would do better.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_read_and_write: bool,
    /// The client's ID for a [`Command::SetIf`], the same for every attempt. An attempt that finds
    /// the value of an earlier one succeeds without writing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<NonZeroU128>,
    /// For a retry of that: how many milliseconds ago the first attempt was sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
    /// Whether the commands cause no keyspace notifications, because they are a part of something that
    /// the client's node reports.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omits_events: bool,
}

/// What a key must be like for a conditional write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Condition {
    /// The key does not exist, as any type.
    Absent,
    /// The key exists, as any type.
    Present,
    /// The key is this string.
    Equals(Bytes),
    /// The key does not exist, or is another string.
    Differs(Bytes),
    /// The key has one of these versions.
    Version(Vec<Version>),
    /// The key has none of these versions.
    OtherVersion(Vec<Version>),
    /// This causal context covers all that the key has. It is empty if it covers nothing.
    Seen(Bytes),
}

impl Condition {
    fn size(&self) -> usize {
        match self {
            Condition::Absent | Condition::Present => 0,
            Condition::Equals(value) | Condition::Differs(value) | Condition::Seen(value) => {
                value.len()
            }
            Condition::Version(all) | Condition::OtherVersion(all) => 9 * all.len(),
        }
    }
}

/// When a key expires after a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expiry {
    /// As before.
    Kept,
    /// Never.
    Never,
    /// After this many milliseconds.
    In(u64),
    /// At this time, in milliseconds since 1970. A time in the past deletes the key.
    At(u64),
}

/// What an increment adds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Increment {
    /// An integer, to a string or a field that is one.
    Integer(i64),
    /// A decimal, to a string or a field that is a number.
    Decimal(Decimal),
    /// A double, to a score.
    Score(Score),
}

/// Conditions for writing a score. They are judged by the scores that the command has seen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScoreConditions {
    /// The member must not exist.
    pub absent: bool,
    /// The member must exist.
    pub present: bool,
    /// The score must rise, if the member exists.
    pub greater: bool,
    /// The score must fall, if the member exists.
    pub less: bool,
}

impl ScoreConditions {
    /// Whether a member with the score `old` may get the score `new`.
    pub fn hold(self, old: Option<Score>, new: Score) -> bool {
        old.map_or(!self.present, |old| {
            !self.absent && (!self.greater || new > old) && (!self.less || new < old)
        })
    }

    /// Whether no condition is set.
    pub fn is_none(&self) -> bool {
        *self == ScoreConditions::default()
    }
}

/// A member with its content. The content is empty if it was not asked for.
pub type Member = (Bytes, Content);

/// One command. Each variant names the [`CommandResult`] that it gives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum Command {
    /// Tells the key's type, size and deadline: `Description`.
    Describe,
    /// Deletes the key, whatever its type: `Count`, 1 if it existed.
    Delete,
    /// Changes the key's TTL: `Count`, 1 if the key exists and the conditions hold.
    Expire { expiry: Expiry, conditions: Conditions },
    /// Reads a string or a counter, and then changes its TTL: `Content`.
    Get { expiry: Expiry },
    /// Replaces the key by a string: `Content`. With `get` that is the previous string, and a key
    /// of another type is refused.
    Set { value: Bytes, expiry: Expiry, get: bool },
    /// Adds to a string, a field or a score: `Content`, which is none if the conditions do not
    /// hold.
    Increment {
        data_type: DataType,
        member: Bytes,
        by: Increment,
        #[serde(default, skip_serializing_if = "ScoreConditions::is_none")]
        conditions: ScoreConditions,
    },
    /// Writes members: `Written`. With `beside`, a key of another type is not refused, and then has
    /// both. That is for copying a key which concurrent writes have given several types.
    Put {
        data_type: DataType,
        members: Vec<Member>,
        #[serde(default, skip_serializing_if = "ScoreConditions::is_none")]
        conditions: ScoreConditions,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        beside: bool,
    },
    /// Removes members: `Count` of those that existed.
    Remove { data_type: DataType, members: Vec<Bytes> },
    /// Reads members: `Contents`. Without `contents` it only tells which exist.
    Lookup { data_type: DataType, members: Vec<Bytes>, contents: bool },
    /// Counts the members: `Count`.
    Count { data_type: DataType },
    /// Lists the members from `cursor` on, in the order of their hashes: `Members`, with the next
    /// cursor. `limit` asks for one page; without it, all members are wanted.
    Scan { data_type: DataType, cursor: u64, limit: Option<u32>, contents: bool },
    /// Picks members at random, which may repeat unless they must be `distinct`: `Members`.
    Sample { data_type: DataType, count: u64, distinct: bool, contents: bool },
    /// Tells a member's rank in a sorted set: `Rank`.
    Rank { member: Bytes, reverse: bool },
    /// Lists up to `limit` members of a range that follow the position `after`, if there is one,
    /// and `skip` further members: `Members`, with the number that is left.
    Range {
        range: Range,
        reverse: bool,
        after: Option<(Score, Bytes)>,
        skip: u64,
        limit: Option<u64>,
    },
    /// Counts the members in a range: `Count`.
    CountRange { range: Range },
    /// Removes the members in a range: `Count`.
    RemoveRange { range: Range },
    /// Tells which writes a member or a counter comes from: `Contributions`.
    Explain { data_type: DataType, member: Bytes },
    /// Reads the string, or a page of members from `cursor` on: `Snapshot`. It is empty if the key
    /// has only other types.
    Snapshot { data_type: DataType, cursor: u64 },
    /// Deletes the writes that a `Snapshot` has read, and no later ones: `Count` of the members
    /// that it has removed whole.
    DeleteSeen { receipt: Box<Receipt> },
    /// Like `Set` if the condition is met. Otherwise `Unmet`, which has the string with `get`.
    SetIf { condition: Condition, value: Bytes, expiry: Expiry, get: bool },
    /// Like `Delete` if the condition is met, and otherwise `Unmet`.
    DeleteIf { condition: Condition },
    /// Writes a field that a hash lacks: `Written`, or `Unmet`.
    PutIfAbsent { field: Bytes, value: Bytes },
    /// Removes random members of a set, or the first of a sorted set: `Members`.
    Pop { data_type: DataType, count: u64, reverse: bool },
    /// Tells a number that changes with the key's content and TTL: `Version`.
    Version,
    /// Gives `Version` if the key has this one. Otherwise it gives `Unmet`, and no later command of
    /// the request runs.
    Require { version: u64 },
    /// Tells the key's version, and the values and the context of a string: `State`. The values
    /// have their `bytes` only if they are asked for.
    Read { bytes: bool },
    /// Acquires, renews, releases or inspects the lease that the key is: `Lease`.
    Lease(LeaseCommand),
    /// Reads or changes the key's history: `History`. It must be the only command of its request.
    History(HistoryCommand),
    /// Runs a script with these `KEYS`, which may call the other commands: `Script`, or `Published`
    /// if it has published. In a serial bucket it may use any key.
    Eval { script: Box<Script>, keys: Vec<Bytes> },
    /// Makes the later commands use this key of the serial bucket: `Count`, which is 0.
    UseKey(Bytes),
    /// Gives `Count` if the condition is met. Otherwise it gives `Unmet` or an error, and no later
    /// command of the request runs.
    Check { condition: Condition },
    /// Moves the key with its TTL `to` another name in its serial bucket: `Count`, which is 1. It gives
    /// `Unmet` if that key exists, unless it `replaces` it.
    Rename { to: Bytes, replaces: bool },
    /// Writes keys of a serial bucket with their values: `Count`, which is 1, or `Unmet` if any exists.
    SetAllIfAbsent { pairs: Vec<(Bytes, Bytes)> },
    /// Reads or changes the list that the key of a serial bucket is.
    List(ListCommand),
    /// Pops up to `count` elements of the first source that has any: `Popped`, or `Unmet`. A source of
    /// another type is an error unless the command `skips_others`.
    PopFirst { sources: Sources, end: End, count: u64, skips_others: bool },
    /// Takes a step of a transaction across slots. Clients cannot send it.
    Commit(Box<CommitStep>),
    /// Adds bytes to the end of a string, and keeps its TTL: `Count` of all its bytes.
    Append { value: Bytes },
    /// Like `Scan` of a hash from its start. A small one comes whole, in the order in which its fields
    /// were written.
    Fields { limit: Option<u32>, contents: bool },
}

/// A key's type, size and deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Description {
    /// The type.
    pub data_type: DataType,
    /// The number of members; 1 for a string.
    pub members: u64,
    /// Whether the key is a string with increments.
    pub is_counter: bool,
    /// Whether the key is a list, which has the type of a hash here.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_list: bool,
    /// When the key expires, in milliseconds since 1970.
    pub expires_at: Option<u64>,
}

/// Why a command was not done. It has changed nothing, and the commands after it still run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CommandError {
    /// The key has this type, and not that of the command.
    #[error("the key is a {0}")]
    WrongType(DataType),
    /// The value to increment is not an integer.
    #[error("the value is not an integer")]
    NotAnInteger,
    /// The value to increment is not a number.
    #[error("the value is not a number")]
    NotANumber,
    /// The sum would leave the range of a 64-bit integer.
    #[error("the sum would not fit into 64 bits")]
    Overflow,
    /// The sum of two infinities is not defined.
    #[error("the score would not be a number")]
    UndefinedScore,
    /// The sample would not fit into one answer, which has at most this many members.
    #[error("a sample may have at most {0} members, and must fit into one answer")]
    SampleTooLarge(u64),
    /// The context is not from this key and this cluster.
    #[error("the context is not one of this key")]
    BadContext,
    /// A condition compares a value with siblings that differ.
    #[error("the key has conflicting values")]
    Siblings,
    /// The key exists, and was not written by the acquisition of a lease.
    #[error("the key exists and is not a lease")]
    NotALease,
    /// The key has another value that was written with the request's operation ID.
    #[error("the operation ID was already used for another value")]
    OperationReused,
    /// The key's history cannot serve the command.
    #[error(transparent)]
    History(HistoryError),
    /// The key is a list, and the command is for another type.
    #[error("the key is a list")]
    IsList,
    /// The key to rename, or the list to change, does not exist.
    #[error("no such key")]
    NoSuchKey,
    /// The list has no element at that index.
    #[error("index out of range")]
    NoSuchIndex,
}

/// The result of one command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant describes its fields")]
pub enum CommandResult {
    /// The key, if it exists.
    Description(Option<Description>),
    /// A number of keys or members.
    Count(u64),
    /// How many members were `added`, and how many others have a `changed` score.
    Written { added: u64, changed: u64 },
    /// A string or a member's content, if it exists.
    Content(Option<Content>),
    /// The contents of the first members that were asked for.
    Contents(Vec<Option<Content>>),
    /// Some `members`. If there are more, `next` says how to go on.
    Members { members: Vec<Member>, next: Option<u64> },
    /// A member's rank and score, if it exists.
    Rank(Option<(u64, Score)>),
    /// The writes that a member or a counter comes from.
    Contributions(Vec<Contribution>),
    /// Some `members`, of which a string is one without a name, and the `receipt` for them.
    Snapshot { members: Vec<Member>, receipt: Box<Receipt> },
    /// The condition was not met, so nothing was written. This is the string, if it was asked for.
    Unmet(Option<Content>),
    /// The key's version.
    Version(u64),
    /// The reply of a script, encoded in RESP.
    Script(Bytes),
    /// The key with its version.
    State(Box<KeyState>),
    /// Whether the command `is_done`, and the `lease` afterwards. It is not done if another holds
    /// the lease, or if the lease to renew or to release has ended.
    Lease { is_done: bool, lease: Option<LeaseInfo> },
    /// The result of a command on the key's history.
    History(Box<HistoryResult>),
    /// The `reply` of a script, and the channels and `messages` that its client's node must publish.
    Published { reply: Bytes, messages: Vec<(Bytes, Bytes)> },
    /// The `members` that were popped from the source with this `key`.
    Popped { key: Bytes, members: Vec<Member> },
    /// Indexes in a list.
    Indexes(Vec<u64>),
    /// The command was not done.
    Error(CommandError),
}

/// The answer to [`Commands`] that have met their level. If a write has not, the answer is a
/// [`PutReply`](super::PutReply) with an unknown outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Results {
    /// The results of the first commands. The others have not run, because the answer was full or
    /// the last result is incomplete: see [`Command::rest`].
    pub results: Vec<CommandResult>,
    /// Whether the commands have written anything.
    pub wrote: bool,
    /// Whether an available request was served below its level.
    pub is_short: bool,
    /// In a serial bucket, its time in milliseconds since 1970, if a result has a deadline. The time that
    /// is left counts from this, and not from the client's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_ms: Option<u64>,
}

impl Results {
    /// The answer with these results, of commands that have met their level.
    pub fn new(results: Vec<CommandResult>, wrote: bool) -> Self {
        Results { results, wrote, is_short: false, time_ms: None }
    }
}

impl Commands {
    /// Commands that see the writes of `read` replicas. They are serial if one of them must be.
    pub fn new(commands: Vec<Command>, read: Level, writer: impl Into<String>) -> Self {
        Commands {
            is_serial: commands.iter().any(Command::needs_exclusion),
            commands,
            read,
            writer: writer.into(),
            default_ttl_ms: None,
            is_transaction: false,
            is_read_and_write: false,
            operation: None,
            age_ms: None,
            omits_events: false,
        }
    }

    /// Whether the commands may remove any number of members, which the coordinator does in steps. A
    /// serial operation does not go in steps.
    pub fn may_take_many_steps(&self) -> bool {
        let removes = |command: &Command| {
            matches!(
                command,
                Command::Delete | Command::DeleteSeen { .. } | Command::RemoveRange { .. }
            )
        };
        !self.is_serial && self.commands.iter().any(removes)
    }

    /// Whether any command may change the key.
    pub fn writes(&self) -> bool {
        self.commands.iter().any(Command::writes)
    }

    /// Whether the commands may be sent again after an unknown outcome. Most may not: a total, for
    /// example, does not tell which increments are in it.
    pub fn is_repeatable(&self) -> bool {
        self.commands
            .iter()
            .all(|it| matches!(it, Command::Lease(_) | Command::History(_)) || !it.writes())
    }

    /// The command on the key's history, if the request has one.
    pub fn history(&self) -> Option<&HistoryCommand> {
        match &self.commands[..] {
            [Command::History(command)] => Some(command),
            _ => None,
        }
    }

    /// An upper bound of the commands' bytes in a frame.
    pub fn size(&self) -> usize {
        self.commands.iter().map(Command::size).sum()
    }

    /// Refuses values that the types of the fields allow and the protocol does not.
    pub(super) fn check(&self) -> Result<(), Malformed> {
        if self.commands.is_empty()
            || self.writer.len() > NAME_BYTES_MAX
            || self.default_ttl_ms == Some(0)
        {
            return Err(Malformed("no command, a long writer's name, or a TTL of zero"));
        }
        if !self.is_serial && self.commands.iter().any(Command::needs_exclusion) {
            return Err(Malformed(
                "a command that needs exclusion, in a request that is not serial",
            ));
        }
        let is_alone = self.commands.len() == 1 && !self.is_serial && !self.is_transaction;
        if !is_alone && self.commands.iter().any(|it| matches!(it, Command::History(_))) {
            return Err(Malformed("a command on history that is not a request of its own"));
        }
        if self.commands[1..].iter().any(|it| matches!(it, Command::Commit(_))) {
            return Err(Malformed("a step of a commit that is not the first command"));
        }
        for command in &self.commands {
            if let Command::Lease(lease) = command {
                lease.check()?;
            }
        }
        match self.commands.iter().all(Command::fits_its_type) {
            true => Ok(()),
            false => Err(Malformed("a command that its data type does not have")),
        }
    }

    /// Refuses commands that name an invalid key, or that the bucket of their `key` does not have.
    pub fn check_keys(&self, key: &Key) -> Result<(), FailureReason> {
        for command in self.commands.iter().filter(|it| it.is_transactional()) {
            let is_own = |name: &Bytes| name == key.key();
            let fits_any_bucket = match command {
                Command::Eval { keys, .. } => keys.iter().all(is_own),
                _ => matches!(command, Command::Check { .. }),
            };
            let needs_tags = matches!(command, Command::Commit(_));
            if !fits_any_bucket && !key.is_serial() || needs_tags && !key.is_tagged() {
                return Err(FailureReason::NeedsSerialBucket);
            }
            if let Some(error) = command.other_keys().find_map(|it| key.in_same_bucket(it).err()) {
                return Err(FailureReason::InvalidKey { problem: error.to_string() });
            }
        }
        Ok(())
    }

    /// Refuses commands that are beyond a limit.
    pub fn check_limits(&self) -> Result<(), FailureReason> {
        let commands = self.commands.iter();
        if let Some(bytes) = commands.clone().flat_map(Command::names).map(Bytes::len).max()
            && bytes > MEMBER_BYTES_MAX
        {
            return Err(FailureReason::MemberTooLong { bytes, limit_bytes: MEMBER_BYTES_MAX });
        }
        let largest = commands.flat_map(Command::value_sizes).max().unwrap_or(0);
        if largest > VALUE_BYTES_MAX {
            return Err(FailureReason::ValueTooLarge {
                bytes: largest,
                limit_bytes: VALUE_BYTES_MAX,
            });
        }
        let bytes = self.size();
        if bytes <= COMMANDS_BYTES_MAX {
            return Ok(());
        }
        Err(match self.commands.iter().any(|it| matches!(it, Command::UseKey(_))) {
            // A serial operation may write half a frame.
            true => FailureReason::SerialTooLarge {
                limit_members: TRANSACTION_MEMBERS_MAX,
                limit_bytes: COMMANDS_BYTES_MAX / 2,
            },
            false => FailureReason::ValueTooLarge { bytes, limit_bytes: COMMANDS_BYTES_MAX },
        })
    }
}

impl Command {
    /// Reads a string or a counter.
    pub const GET: Command = Command::Get { expiry: Expiry::Kept };

    /// Writes members without a condition.
    pub fn put(data_type: DataType, members: Vec<Member>) -> Self {
        Command::Put { data_type, members, conditions: ScoreConditions::default(), beside: false }
    }

    /// Writes members, also if the key has other types.
    pub fn put_beside(data_type: DataType, members: Vec<Member>) -> Self {
        Command::Put { data_type, members, conditions: ScoreConditions::default(), beside: true }
    }

    /// Adds to a string, a field or a score without a condition.
    pub fn increment(data_type: DataType, member: Bytes, by: Increment) -> Self {
        Command::Increment { data_type, member, by, conditions: ScoreConditions::default() }
    }

    /// Lists all members.
    pub fn all(data_type: DataType, contents: bool) -> Self {
        Command::Scan { data_type, cursor: 0, limit: None, contents }
    }

    /// Whether the command may change the key.
    pub fn writes(&self) -> bool {
        match self {
            Command::Get { expiry } => *expiry != Expiry::Kept,
            Command::History(command) => command.writes(),
            Command::List(command) => command.writes(),
            Command::Delete
            | Command::DeleteSeen { .. }
            | Command::DeleteIf { .. }
            | Command::Lease(LeaseCommand::Release { .. })
            | Command::Pop { .. }
            | Command::PopFirst { .. }
            | Command::Commit(_)
            | Command::Expire { .. }
            | Command::Remove { .. }
            | Command::RemoveRange { .. } => true,
            other => other.adds(),
        }
    }

    /// Whether the command may need more memory and disk space for the key.
    pub fn adds(&self) -> bool {
        if let Command::Eval { script, .. } = self {
            return !script.is_read_only;
        }
        if let Command::List(command) = self {
            return command.adds();
        }
        if let Command::History(command) = self {
            return command.adds();
        }
        matches!(
            self,
            Command::Set { .. }
                | Command::SetIf { .. }
                | Command::Append { .. }
                | Command::Increment { .. }
                | Command::Put { .. }
                | Command::PutIfAbsent { .. }
                | Command::Rename { .. }
                | Command::SetAllIfAbsent { .. }
                | Command::Lease(LeaseCommand::Acquire { .. } | LeaseCommand::Renew { .. })
        )
    }

    /// Whether the command may remove members that it does not name.
    #[inline]
    pub fn clears_members(&self) -> bool {
        matches!(self, Command::Delete | Command::Set { .. } | Command::RemoveRange { .. })
    }

    /// Whether the command writes only if a condition is met.
    pub fn has_condition(&self) -> bool {
        matches!(
            self,
            Command::SetIf { .. }
                | Command::DeleteIf { .. }
                | Command::PutIfAbsent { .. }
                | Command::Lease(_)
                | Command::SetAllIfAbsent { .. }
                | Command::PopFirst { .. }
                | Command::List(ListCommand::Pop { .. } | ListCommand::Move { .. })
        )
    }

    /// Whether no later command of the request runs after this result.
    pub fn ends_request_with(&self, result: &CommandResult) -> bool {
        matches!(self, Command::Require { .. } | Command::Check { .. })
            && matches!(result, CommandResult::Unmet(_) | CommandResult::Error(_))
    }

    /// Whether the command can only be part of a serial operation.
    pub fn needs_exclusion(&self) -> bool {
        self.has_condition()
            || matches!(self, Command::Pop { .. } | Command::Version | Command::Require { .. })
            || matches!(self, Command::Append { .. })
            || self.is_transactional()
    }

    /// Whether the command is a script or a part of a transaction, or needs a serial bucket.
    fn is_transactional(&self) -> bool {
        matches!(
            self,
            Command::Eval { .. }
                | Command::UseKey(_)
                | Command::Check { .. }
                | Command::Rename { .. }
                | Command::SetAllIfAbsent { .. }
                | Command::List(_)
                | Command::PopFirst { .. }
                | Command::Commit(_)
                | Command::SetIf { condition: Condition::Seen(_), .. }
                | Command::DeleteIf { condition: Condition::Seen(_) }
        )
    }

    /// The keys that the command names, besides the one that it is for.
    pub fn other_keys(&self) -> impl Iterator<Item = &Bytes> {
        let (keys, pairs): (&[Bytes], &[(Bytes, Bytes)]) = match self {
            Command::UseKey(key)
            | Command::Rename { to: key, .. }
            | Command::List(ListCommand::Move { target: key, .. }) => {
                (std::slice::from_ref(key), &[])
            }
            Command::Eval { keys, .. }
            | Command::PopFirst { sources: Sources { keys, .. }, .. } => (keys, &[]),
            Command::SetAllIfAbsent { pairs } => (&[], pairs),
            _ => (&[], &[]),
        };
        keys.iter().chain(pairs.iter().map(|(key, _)| key))
    }

    /// The type of the members that the command names, if it names any.
    pub fn type_of_names(&self) -> Option<DataType> {
        match self {
            Command::Increment { data_type, .. }
            | Command::Explain { data_type, .. }
            | Command::Remove { data_type, .. }
            | Command::Lookup { data_type, .. }
            | Command::Put { data_type, .. } => Some(*data_type),
            Command::Rank { .. } => Some(DataType::SortedSet),
            Command::PutIfAbsent { .. } => Some(DataType::Hash),
            _ => None,
        }
    }

    /// The members that the command names.
    pub fn names(&self) -> impl Iterator<Item = &Bytes> {
        let (one, many, written): (Option<&Bytes>, &[Bytes], &[Member]) = match self {
            Command::Increment { member, .. }
            | Command::Rank { member, .. }
            | Command::History(HistoryCommand::Past { after: Some((_, member)), .. })
            | Command::PutIfAbsent { field: member, .. }
            | Command::Explain { member, .. } => (Some(member), &[], &[]),
            Command::Remove { members, .. } | Command::Lookup { members, .. } => {
                (None, members, &[])
            }
            Command::Put { members, .. } => (None, &[], members),
            _ => (None, &[], &[]),
        };
        one.into_iter().chain(many).chain(written.iter().map(|(name, _)| name))
    }

    fn value_sizes(&self) -> impl Iterator<Item = usize> {
        let (own, written): (usize, &[Member]) = match self {
            Command::Set { value, .. }
            | Command::PutIfAbsent { value, .. }
            | Command::Append { value } => (value.len(), &[]),
            Command::SetIf { condition, value, .. } => (condition.size() + value.len(), &[]),
            Command::DeleteIf { condition } | Command::Check { condition } => {
                (condition.size(), &[])
            }
            Command::UseKey(key) | Command::Rename { to: key, .. } => (key.len(), &[]),
            Command::Eval { script, keys } => (
                script.size() + keys.iter().map(|it| MEMBER_OVERHEAD + it.len()).sum::<usize>(),
                &[],
            ),
            Command::SetAllIfAbsent { pairs } => (size_of_pairs(pairs), &[]),
            Command::List(command) => (command.size(), &[]),
            Command::PopFirst { sources, .. } => (sources.size(), &[]),
            Command::Lease(LeaseCommand::Acquire { holder, .. }) => (holder.len(), &[]),
            Command::DeleteSeen { receipt } => (receipt.size(), &[]),
            Command::Put { members, .. } => (0, members),
            Command::Range { range, after, .. } => {
                (range.size() + after.as_ref().map_or(0, |(_, name)| name.len()), &[])
            }
            Command::CountRange { range } | Command::RemoveRange { range } => (range.size(), &[]),
            _ => (0, &[]),
        };
        written.iter().map(|(_, content)| content.size()).chain([own])
    }

    /// The number of members that the command names, and at least 1.
    pub fn weight(&self) -> usize {
        self.names().count().max(1)
    }

    /// An upper bound of the command's bytes in a frame.
    pub fn size(&self) -> usize {
        let overhead = match self {
            Command::UseKey(_) | Command::Read { .. } => SHORT_COMMAND_OVERHEAD,
            _ => COMMAND_OVERHEAD,
        };
        overhead + self.data_size()
    }

    /// An upper bound of the bytes of the command's members and values.
    pub fn data_size(&self) -> usize {
        let names = self.names().map(|name| MEMBER_OVERHEAD + name.len());
        names.sum::<usize>() + self.value_sizes().sum::<usize>()
    }

    fn fits_its_type(&self) -> bool {
        use DataType::{Hash, Set, SortedSet, String};
        match self {
            Command::Increment { data_type, member, by, conditions } => match (data_type, by) {
                (SortedSet, Increment::Score(_)) => true,
                (_, Increment::Score(_)) | (Set | SortedSet, _) => false,
                (String | Hash, _) => {
                    conditions.is_none() && (*data_type == Hash || member.is_empty())
                }
            },
            Command::Put { data_type, members, conditions, .. } => {
                let fits = |(_, content): &Member| match data_type {
                    String => false,
                    Hash => content.score().is_none(),
                    Set => *content == Content::EMPTY,
                    SortedSet => content.score().is_some(),
                };
                members.iter().all(fits) && (*data_type == SortedSet || conditions.is_none())
            }
            Command::Remove { data_type, .. }
            | Command::Lookup { data_type, .. }
            | Command::Count { data_type }
            | Command::Scan { data_type, .. }
            | Command::Sample { data_type, .. } => *data_type != String,
            Command::Pop { data_type, .. } => matches!(data_type, Set | SortedSet),
            Command::Explain { data_type, member } => *data_type != String || member.is_empty(),
            _ => true,
        }
    }
}

fn size_of_pairs(pairs: &[(Bytes, Bytes)]) -> usize {
    pairs.iter().map(|(one, other)| MEMBER_OVERHEAD + one.len() + other.len()).sum()
}

impl CommandResult {
    /// An upper bound of the result's bytes in a frame.
    pub fn size(&self) -> usize {
        COMMAND_OVERHEAD + self.data_size()
    }

    /// What the result counts toward the answer of a transaction, where the generous estimate of
    /// [`CommandResult::size`] would leave no room for many small results.
    pub fn size_in_transaction(&self) -> usize {
        TRANSACTION_RESULT_OVERHEAD + self.data_size()
    }

    /// An upper bound of the bytes of the result's members and values.
    pub fn data_size(&self) -> usize {
        let content = |it: &Option<Content>| MEMBER_OVERHEAD + it.as_ref().map_or(0, Content::size);
        let member = |(name, it): &Member| MEMBER_OVERHEAD + name.len() + it.size();
        match self {
            CommandResult::Content(it) | CommandResult::Unmet(it) => content(it),
            CommandResult::Contents(all) => all.iter().map(content).sum(),
            CommandResult::Members { members, .. } => members.iter().map(member).sum(),
            CommandResult::Snapshot { members, receipt } => {
                members.iter().map(member).sum::<usize>() + receipt.size()
            }
            CommandResult::Script(reply) => reply.len(),
            CommandResult::Published { reply, messages } => reply.len() + size_of_pairs(messages),
            CommandResult::Popped { key, members } => {
                key.len() + members.iter().map(member).sum::<usize>()
            }
            CommandResult::Indexes(all) => 9 * all.len(),
            CommandResult::State(state) => state.size(),
            CommandResult::History(result) => result.size(),
            CommandResult::Lease { .. } => NAME_BYTES_MAX,
            CommandResult::Contributions(all) => all.len() * 1024,
            _ => 0,
        }
    }
}
