//! A command for the cluster, together with the way in which its result becomes a reply.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{Content, DataType, parse_integer};
use ringdove_protocol::wire::{
    Command, CommandError, CommandResult, Commands, Description, Level, RunCommand, ScriptFailure,
};

use super::paged_reply::{Layout, List};
use crate::parse::Arguments;
use crate::reply::{Reply, Version};
use crate::step::{Settings, wrong_type};

/// The translation of one Redis command.
pub struct Plan {
    /// One call for each key.
    pub calls: Vec<Call>,
    pub combine: Combine,
}

/// The translation of a command, or the error that is its reply.
pub type PlanResult = Result<Plan, Reply>;

/// How the replies of a plan's calls become one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Combine {
    /// They are all the same, unless one is an error.
    Same,
    /// They are numbers, which are added.
    Sum,
    /// They are listed, and a key of another type has no value.
    Values,
    /// They list the members of sets, which are combined for a client with this version.
    Sets(SetOperation, Version),
}

/// How several sets become one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetOperation {
    Intersection,
    Difference,
    Union,
}

impl SetOperation {
    /// The operation of `SINTER`, `SDIFF` or `SUNION`.
    pub fn of(arguments: &Arguments) -> Self {
        match arguments[0][1].to_ascii_uppercase() {
            b'I' => SetOperation::Intersection,
            b'D' => SetOperation::Difference,
            _ => SetOperation::Union,
        }
    }

    fn apply(self, sets: Vec<Reply>, version: Version) -> Reply {
        let members = |set| {
            let members = if let Reply::Array(members) = set { members } else { Vec::new() };
            let name = |member| if let Reply::Bulk(name) = member { Some(name) } else { None };
            BTreeSet::from_iter(members.into_iter().filter_map(name))
        };
        let combined = sets.into_iter().map(members).reduce(|mut all, set| {
            match self {
                SetOperation::Intersection => all.retain(|it| set.contains(it)),
                SetOperation::Difference => set.iter().for_each(|it| _ = all.remove(it)),
                SetOperation::Union => all.extend(set),
            }
            all
        });
        let mut list = List::new(Layout::Set, version);
        combined.into_iter().flatten().for_each(|name| list.push(name, Content::EMPTY));
        list.finish()
    }
}

/// One command for one key.
pub struct Call {
    pub key: Key,
    /// What is still to be asked: the command, or the rest of it.
    pub command: Command,
    /// Whether the command must be serial here, although it need not be in general.
    pub is_serial: bool,
    /// The result so far, except for the members that `output` has taken.
    result: Option<CommandResult>,
    output: Output,
    /// The members that are still to be looked up after `command`.
    pub held_back: VecDeque<Bytes>,
    /// The bytes that `result` and `output` hold.
    pub held: usize,
    /// How many messages its script has published.
    pub messages: usize,
}

type Format = Box<dyn FnOnce(CommandResult, &Settings) -> Reply + Send>;

enum Output {
    Whole(Format),
    List(List),
}

impl Plan {
    /// One command, whose result has the [`standard`] reply.
    pub fn standard(settings: &Settings, key: &[u8], command: Command) -> PlanResult {
        Plan::new(settings, key, command, |result, _| standard(result))
    }

    /// One command, whose result `format` turns into the reply unless it is an error.
    pub fn new(
        settings: &Settings,
        key: &[u8],
        command: Command,
        format: impl FnOnce(CommandResult, &Settings) -> Reply + Send + 'static,
    ) -> PlanResult {
        let calls = vec![Call::new(settings.key(key)?, command, format)];
        Ok(Plan { calls, combine: Combine::Same })
    }

    /// One call for each of these keys.
    pub fn each_key(
        settings: &Settings,
        keys: &[Bytes],
        combine: Combine,
        call: impl Fn(Key) -> Call,
    ) -> PlanResult {
        let calls =
            keys.iter().map(|key| settings.key(key).map(&call)).collect::<Result<_, _>>()?;
        Ok(Plan { calls, combine })
    }

    /// The same plan, as a serial operation if `is_serial`.
    pub fn serial_if(mut self, is_serial: bool) -> Self {
        self.calls.iter_mut().for_each(|call| call.is_serial = is_serial);
        self
    }

    /// One command that lists members.
    pub fn list(settings: &Settings, key: &[u8], command: Command, layout: Layout) -> PlanResult {
        let output = Output::List(List::new(layout, settings.version));
        let calls = vec![Call::with_output(settings.key(key)?, command, output)];
        Ok(Plan { calls, combine: Combine::Same })
    }
}

impl Plan {
    /// The key of each call.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.calls.iter().map(|call| &call.key)
    }

    /// The names of all keys that the calls use, with the targets and sources of their commands.
    pub fn names(&self) -> impl Iterator<Item = &[u8]> {
        let others = self.calls.iter().flat_map(|call| call.command.other_keys()).map(|it| &it[..]);
        self.keys().map(Key::key).chain(others)
    }

    /// Runs the calls for a script, on the replica that runs it, and returns the reply.
    pub fn run_at_once(
        self,
        settings: &Settings,
        run_command: &mut RunCommand<'_>,
    ) -> Result<Reply, ScriptFailure> {
        let commands = self.calls.iter().map(|call| call.command.clone()).collect();
        if let Err(reason) = Commands::new(commands, Level::default(), "").check_limits() {
            return Ok(Reply::error(reason.problem()));
        }
        let replies = self.calls.into_iter().map(|mut call| {
            let result = run_command(&call.key, &call.command)?;
            call.take(result);
            Ok(call.into_reply(settings))
        });
        Ok(self.combine.apply(replies.collect::<Result<_, _>>()?))
    }
}

impl Call {
    pub fn new(
        key: Key,
        command: Command,
        format: impl FnOnce(CommandResult, &Settings) -> Reply + Send + 'static,
    ) -> Self {
        Call::with_output(key, command, Output::Whole(Box::new(format)))
    }

    fn with_output(key: Key, command: Command, output: Output) -> Self {
        let held_back = VecDeque::new();
        Call {
            key,
            command,
            is_serial: false,
            result: None,
            output,
            held_back,
            held: 0,
            messages: 0,
        }
    }

    pub fn standard(key: Key, command: Command) -> Self {
        Call::new(key, command, |result, _| standard(result))
    }

    /// Takes the result, or a part of it. Returns whether it is complete.
    pub fn take(&mut self, mut result: CommandResult) -> bool {
        let rest = self.command.next_part(&result, &mut self.held_back);
        if let (Output::List(list), CommandResult::Members { members, .. }) =
            (&mut self.output, &mut result)
        {
            members.drain(..).for_each(|(name, content)| list.push(name, content));
            self.held = list.size();
        } else {
            self.held += result.data_size();
        }
        match (&mut self.result, result) {
            (Some(CommandResult::Contents(all)), CommandResult::Contents(more)) => all.extend(more),
            (
                Some(CommandResult::Members { members: all, .. }),
                CommandResult::Members { members, .. },
            ) => {
                all.extend(members);
            }
            (so_far, result) => *so_far = Some(result),
        }
        rest.map(|rest| self.command = rest).is_none()
    }

    /// The result of a complete call, or the reply to its error.
    pub fn result(&mut self) -> Result<CommandResult, Reply> {
        match self.result.take().expect("the call is complete") {
            CommandResult::Error(error) => Err(error_reply(error, &self.command)),
            result => Ok(result),
        }
    }

    /// The reply of a complete call.
    pub fn into_reply(mut self, settings: &Settings) -> Reply {
        match (self.result(), self.output) {
            (Err(error), _) => error,
            (Ok(result), Output::Whole(format)) => format(result, settings),
            (Ok(_), Output::List(list)) => list.finish(),
        }
    }
}

impl Combine {
    pub fn apply(self, mut replies: Vec<Reply>) -> Reply {
        if self == Combine::Values {
            let wrong_type = wrong_type();
            replies.iter_mut().filter(|it| **it == wrong_type).for_each(|it| *it = Reply::Null);
        }
        if let Some(at) = replies.iter().position(|reply| matches!(reply, Reply::Error(_))) {
            return replies.swap_remove(at);
        }
        match self {
            Combine::Same => replies.swap_remove(0),
            Combine::Sum => {
                Reply::Number(replies.iter().filter(|it| **it == Reply::Number(1)).count() as i64)
            }
            Combine::Values => Reply::Array(replies),
            Combine::Sets(operation, version) => operation.apply(replies, version),
        }
    }
}

/// The reply that most commands give for a result.
pub fn standard(result: CommandResult) -> Reply {
    let shown = |content: Option<Content>| content.map_or(Reply::Null, Reply::from);
    match result {
        CommandResult::Count(count) | CommandResult::Written { added: count, .. } => {
            Reply::Number(count as i64)
        }
        CommandResult::Content(content) => shown(content),
        CommandResult::Contents(contents) => {
            Reply::Array(contents.into_iter().map(shown).collect())
        }
        CommandResult::Rank(rank) => {
            rank.map_or(Reply::Null, |(rank, _)| Reply::Number(rank as i64))
        }
        _ => Reply::misfit(),
    }
}

/// The one content that a command has read, if it exists.
pub fn content(result: CommandResult) -> Option<Content> {
    match result {
        CommandResult::Content(content) => content,
        CommandResult::Contents(mut contents) => contents.pop().flatten(),
        _ => None,
    }
}

/// The key that a result describes, if it exists.
pub fn description(result: &CommandResult) -> Option<Description> {
    if let CommandResult::Description(about) = result { *about } else { None }
}

/// The reply to an increment by an integer.
pub fn integer(result: CommandResult, _: &Settings) -> Reply {
    let sum = content(result).and_then(|it| parse_integer(&it.into_bytes()));
    sum.map_or_else(Reply::misfit, Reply::Number)
}

/// The reply that gives the length of a content.
pub fn length(result: CommandResult, _: &Settings) -> Reply {
    Reply::Number(content(result).map_or(0, |it| it.into_bytes().len() as i64))
}

/// 1 if the condition was met, and otherwise 0.
pub fn whether_met(result: CommandResult, _: &Settings) -> Reply {
    Reply::Number((!matches!(result, CommandResult::Unmet(_) | CommandResult::Count(0))).into())
}

fn error_reply(error: CommandError, command: &Command) -> Reply {
    let is_field = matches!(command, Command::Increment { data_type: DataType::Hash, .. });
    Reply::error(match error {
        CommandError::WrongType(_) | CommandError::IsList => return wrong_type(),
        CommandError::NotALease => return Reply::Error(format!("WRONGTYPE {error}")),
        CommandError::Siblings => {
            let advice = "read them with RD.GET, and replace them with RD.SET";
            return Reply::Error(format!("CONFLICT {error}; {advice}"));
        }
        CommandError::NotAnInteger if is_field => "hash value is not an integer",
        CommandError::NotAnInteger => "value is not an integer or out of range",
        CommandError::NotANumber if is_field => "hash value is not a float",
        CommandError::NotANumber => "value is not a valid float",
        CommandError::Overflow => "increment or decrement would overflow",
        CommandError::UndefinedScore => "resulting score is not a number (NaN)",
        other => return Reply::error(other),
    })
}
