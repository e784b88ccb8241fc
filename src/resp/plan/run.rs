//! Sends the calls for one key or for a serial bucket, and asks again until all their results are complete.

use std::collections::VecDeque;

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{
    Action, COMMANDS_BYTES_MAX, Command, CommandResult, Commands, FailureReason, GetReply, Request,
    Response, Results, TRANSACTION_MEMBERS_MAX, Version, literal,
};

use super::call::{Call, Plan, PlanResult};
use super::several_keys::{Layout, keep_calls};
use crate::parse::Arguments;
use crate::publishing::publish;
use crate::reply::Reply;
use crate::step::{Settings, Step, StepResult, Watch, read, refusal};

/// The node removes many members in steps, and may take as long as it allows any request.
const REMOVAL_TIMEOUT_MS: u32 = u32::MAX;

/// The calls for one key, on their way.
#[derive(Default)]
pub(super) struct CallSequence {
    /// The complete calls, in order.
    pub done: Vec<Call>,
    pending: VecDeque<Call>,
    /// The error that has ended the sequence, and the number of calls after `done` that it is
    /// about.
    pub failure: Option<(Reply, usize)>,
    /// Whether anything may have been written.
    pub wrote: bool,
    /// Whether all that the calls write must be replicated as one write.
    is_transaction: bool,
    /// Whether the calls cause no keyspace notifications.
    omits_events: bool,
    /// The number of calls at the end that only read.
    final_reads: usize,
    /// The number of results in the latest answer, once there is one.
    last_answered: Option<usize>,
}

impl CallSequence {
    pub fn of(calls: Vec<Call>) -> Self {
        let final_reads = calls.iter().rev().take_while(|call| !call.command.writes()).count();
        CallSequence {
            done: Vec::with_capacity(calls.len()),
            pending: calls.into(),
            final_reads,
            ..CallSequence::default()
        }
    }

    /// The calls of a transaction. They are refused if several write and they need several
    /// requests.
    pub fn of_transaction(calls: Vec<Call>) -> Self {
        let commands = || calls.iter().map(|call| &call.command);
        // A write must not be separated from the version that it requires.
        let must_share = |it: &&Command| it.writes() || matches!(it, Command::Require { .. });
        let is_too_large = commands().filter(must_share).count() > 1
            && commands().map(Command::size).sum::<usize>() > COMMANDS_BYTES_MAX;
        let reason = literal::TransactionTooLarge {
            limit_members: TRANSACTION_MEMBERS_MAX,
            limit_bytes: COMMANDS_BYTES_MAX,
        }
        .build();
        // The request for a serial bucket has its own limit.
        let is_too_large = is_too_large && !calls[0].key.is_serial();
        let failure = is_too_large.then(|| (refusal(Response::Failure(reason)), calls.len()));
        CallSequence { failure, is_transaction: true, ..CallSequence::of(calls) }
    }

    /// Runs the calls in order, and goes on with `then`.
    pub fn then(
        mut self,
        settings: &mut Settings,
        then: impl FnOnce(CallSequence, &mut Settings) -> StepResult + Send + 'static,
    ) -> StepResult {
        let Some(first) = self.pending.front().filter(|_| self.failure.is_none()) else {
            return then(self, settings);
        };
        if first.key.is_serial() {
            return self.send_whole(settings, then);
        }
        let mut bytes = first.command.size();
        let others =
            self.pending.iter().take(self.calls_per_request()).skip(1).take_while(|call| {
                bytes += call.command.size();
                bytes <= COMMANDS_BYTES_MAX
            });
        let sent = 1 + others.count();
        let calls = self.pending.iter().take(sent);
        let is_watched = settings.is_watched(&first.key);
        let is_serial = is_watched || calls.clone().any(|call| call.is_serial);
        let (commands, roles) = if is_watched {
            let layout = Layout::of(&first.key, calls, settings);
            (layout.commands, layout.roles)
        } else {
            (calls.map(|it| it.command.clone()).collect(), Vec::new())
        };
        let mut commands = at_levels_of(settings, commands);
        commands.is_transaction = self.is_transaction;
        commands.is_serial |= is_serial;
        commands.omits_events = self.omits_events;
        Ok(Step::Ask(
            request_with(settings, first.key.clone(), commands),
            Box::new(move |answer, settings| {
                self.wrote |= answer.spec().wrote;
                match results(answer) {
                    Ok(mut answer) => {
                        if is_watched {
                            keep_calls(&mut answer.results, &roles, settings);
                        }
                        self.last_answered = Some(answer.results.len());
                        answer.results.into_iter().take(sent).for_each(|it| self.take(it, settings))
                    }
                    Err(error) => self.failure = Some((error, sent)),
                }
                self.then(settings, then)
            }),
        ))
    }

    /// Sends all pending calls for a serial bucket as one request. Only a single call can go on in
    /// further ones.
    fn send_whole(
        mut self,
        settings: &mut Settings,
        then: impl FnOnce(CallSequence, &mut Settings) -> StepResult + Send + 'static,
    ) -> StepResult {
        let key = self.pending[0].key.clone();
        let sent = self.pending.len();
        let Layout { commands, roles, .. } = Layout::of(&key, self.pending.iter(), settings);
        if commands.iter().map(Command::size).sum::<usize>() > COMMANDS_BYTES_MAX {
            let reason = literal::SerialTooLarge {
                limit_members: TRANSACTION_MEMBERS_MAX,
                limit_bytes: COMMANDS_BYTES_MAX / 2,
            }
            .build();
            self.failure = Some((refusal(Response::Failure(reason)), sent));
            return then(self, settings);
        }
        let commands = at_levels_of(settings, commands);
        Ok(Step::Ask(
            request_with(
                settings,
                key,
                Commands { is_transaction: sent > 1, is_serial: true, ..commands },
            ),
            Box::new(move |answer, settings| {
                self.wrote |= answer.spec().wrote;
                match results(answer) {
                    Ok(mut answer) => {
                        settings.bucket_time_ms = answer.time_ms;
                        keep_calls(&mut answer.results, &roles, settings);
                        answer.results.into_iter().for_each(|it| self.take(it, settings));
                    }
                    Err(error) => self.failure = Some((error, sent)),
                }
                self.then(settings, then)
            }),
        ))
    }

    /// The most calls in the next request.
    fn calls_per_request(&self) -> usize {
        // No later command may run before the first has looked up all its members.
        if self.pending.front().is_some_and(|call| !call.held_back.is_empty()) {
            return 1;
        }
        match self.last_answered {
            // Sending all remaining reads again for each full answer would take quadratic time.
            // Writes must stay together.
            Some(answered) if self.pending.len() <= self.final_reads => 2 * answered.max(1),
            _ => usize::MAX,
        }
    }

    fn take(&mut self, result: CommandResult, settings: &mut Settings) {
        let command = self.pending.front().map(|call| &call.command);
        if matches!((command, &result), (Some(Command::Require { .. }), CommandResult::Unmet(_))) {
            self.failure = Some((Reply::NullArray, self.pending.len()));
            return;
        }
        let Some(call) = self.pending.front_mut() else { return };
        let result = match result {
            CommandResult::Published { reply, messages } => {
                let before = settings.channels.published.len();
                let result = published(reply, messages, settings);
                call.messages = settings.channels.published.len() - before;
                result
            }
            other => other,
        };
        let held_before = call.held;
        let is_complete = call.take(result);
        settings.held += call.held.saturating_sub(held_before);
        if is_complete {
            self.done.extend(self.pending.pop_front());
        }
    }
}

/// Publishes the messages of a script whose writes are committed, and returns its result.
fn published(
    reply: Bytes,
    messages: Vec<(Bytes, Bytes)>,
    settings: &mut Settings,
) -> CommandResult {
    let mut messages = messages.into_iter();
    // The script has checked the messages, so only a client without the rights is refused.
    let Err(error) =
        messages.try_for_each(|(channel, it)| publish(settings, channel, it).map(drop))
    else {
        return CommandResult::Script(reply);
    };
    let mut encoded = Vec::new();
    error.encode(settings.version, &mut encoded);
    CommandResult::Script(encoded.into())
}

/// A request with commands for one key, at the connection's levels.
pub fn request(settings: &Settings, key: Key, commands: Vec<Command>) -> Request {
    request_with(settings, key, at_levels_of(settings, commands))
}

fn at_levels_of(settings: &Settings, commands: Vec<Command>) -> Commands {
    Commands::new(commands, settings.read.unwrap_or_default(), settings.writer())
}

/// The request for these commands, with the connection's write level.
pub(super) fn request_with(settings: &Settings, key: Key, commands: Commands) -> Request {
    let takes_long = commands.may_take_many_steps();
    // What a snapshot shows is deleted later, so it is read where that delete will run.
    let is_routed = commands.commands.iter().any(|it| matches!(it, Command::Snapshot { .. }));
    let mut operation = settings.operation(key, Action::Commands(commands));
    operation.options.routed = is_routed;
    Request::Operation(if takes_long {
        operation.with_timeout_ms(REMOVAL_TIMEOUT_MS)
    } else {
        operation
    })
}

/// Extracts the results of commands, or the error to reply with.
pub fn results(answer: Response) -> Result<Results, Reply> {
    match answer {
        Response::Results(answer) if !answer.results.is_empty() => Ok(answer),
        Response::PutReply(_) => Err(Reply::Error(
            "UNKNOWN too few nodes confirmed the write in time; it may have happened, and may still spread; \
             a command that is repeated may take effect twice"
                .to_owned(),
        )),
        other => Err(refusal(other)),
    }
}

/// Whether a plain read has met a counter or a collection, which only a call can change.
pub fn is_typed(answer: &Response) -> bool {
    match answer {
        Response::GetReply(got) => got.context.is_empty() && !got.values.is_empty(),
        other => matches!(
            other,
            Response::Failure(FailureReason::WrongType { .. } | FailureReason::IsList)
        ),
    }
}

/// Begins a command with a plain read of its key. It goes on with `plain`, or with its `plan` if
/// the key is a counter or a collection.
pub fn read_first(
    settings: &Settings,
    arguments: &Arguments,
    plan: fn(&Settings, &Arguments) -> PlanResult,
    plain: impl FnOnce(GetReply, &mut Settings) -> StepResult + Send + 'static,
) -> StepResult {
    let arguments = arguments.clone();
    Ok(Step::Ask(
        settings.get(&arguments[1])?,
        Box::new(move |answer, settings| match is_typed(&answer) {
            true => start(plan(settings, &arguments)?, settings),
            false => plain(read(answer)?, settings),
        }),
    ))
}

/// Runs a command for one key, or for the keys of a serial bucket, on its own.
pub fn start(plan: Plan, settings: &mut Settings) -> StepResult {
    CallSequence::of(plan.calls).then(settings, move |sequence, settings| {
        if let Some((error, _)) = sequence.failure {
            return Err(error);
        }
        let replies = sequence.done.into_iter().map(|call| call.into_reply(settings));
        Ok(Step::Done(plan.combine.apply(replies.collect())))
    })
}

/// Runs commands for one key, and passes their results to `then`. Any error becomes the reply.
/// The caller adds what it keeps of the results to [`Settings::held`].
pub fn fetch(
    settings: &mut Settings,
    key: &Key,
    commands: Vec<Command>,
    then: impl FnOnce(Vec<CommandResult>, &mut Settings) -> StepResult + Send + 'static,
) -> StepResult {
    let calls = commands.into_iter().map(|command| Call::standard(key.clone(), command));
    fetch_calls(settings, calls.collect(), then)
}

/// Ends a command whose `reply` shows a key that was not read serially, with the `version` of its
/// content if that is known. If the key is watched, that must be what it has under the watched version.
pub fn confirm_if_watched(
    settings: &mut Settings,
    key: &Key,
    version: Option<Version>,
    reply: Reply,
) -> StepResult {
    if !settings.is_watched(key) {
        return Ok(Step::Done(reply));
    }
    fetch(settings, key, vec![Command::Read { bytes: false }], move |mut results, settings| {
        let Some(CommandResult::State(state)) = results.pop() else { return Err(Reply::misfit()) };
        let is_true = version.map_or(state.data_type.is_some(), |it| state.version == Some(it));
        if !is_true {
            settings.watch = Some(Watch::Changed);
        }
        Ok(Step::Done(reply))
    })
}

/// Like [`fetch`], for calls that may have several keys of a serial bucket.
pub fn fetch_calls(
    settings: &mut Settings,
    calls: Vec<Call>,
    then: impl FnOnce(Vec<CommandResult>, &mut Settings) -> StepResult + Send + 'static,
) -> StepResult {
    fetch_results(settings, CallSequence::of(calls), then)
}

/// Like [`fetch`], for a part of a command whose caller sends the keyspace notifications of the whole.
pub fn fetch_without_events(
    settings: &mut Settings,
    key: &Key,
    commands: Vec<Command>,
    then: impl FnOnce(Vec<CommandResult>, &mut Settings) -> StepResult + Send + 'static,
) -> StepResult {
    let calls = commands.into_iter().map(|command| Call::standard(key.clone(), command));
    let sequence = CallSequence {
        omits_events: !settings.events().is_none(),
        ..CallSequence::of(calls.collect())
    };
    fetch_results(settings, sequence, then)
}

fn fetch_results(
    settings: &mut Settings,
    sequence: CallSequence,
    then: impl FnOnce(Vec<CommandResult>, &mut Settings) -> StepResult + Send + 'static,
) -> StepResult {
    let held_before = settings.held;
    sequence.then(settings, move |mut sequence, settings| match sequence.failure {
        Some((error, _)) => Err(error),
        None => {
            settings.held = held_before;
            then(sequence.done.iter_mut().map(Call::result).collect::<Result<_, _>>()?, settings)
        }
    })
}
