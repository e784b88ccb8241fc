//! Runs a command that reads a key in order to write it, such as `DEL`, `EXPIRE` or `SET … GET`.
//!
//! It is one request, so that no other write of its coordinator comes in between. A plain read
//! followed by a plain write is not exact, but needs less: hints can serve both, and a replica that
//! is full or behind can coordinate them. So the command takes that way if the one request is
//! refused.

use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{Command, Commands, FailureCode, FailureReason, Request, Response};

use super::call::{Plan, PlanResult};
use super::run::request_with;
use crate::parse::Arguments;
use crate::reply::Reply;
use crate::step::{Settings, Step, StepResult, written};

/// The two ways to run a command for one key.
pub struct ReadAndWrite {
    /// Translates it into one call.
    pub plan: fn(&Settings, &Arguments) -> PlanResult,
    /// Runs it as a read and a write.
    pub in_two_requests: fn(&mut Settings, &Arguments) -> StepResult,
}

impl ReadAndWrite {
    pub fn start(self, settings: &mut Settings, arguments: &Arguments) -> StepResult {
        let Plan { mut calls, .. } = (self.plan)(settings, arguments)?;
        let mut call = calls.pop().ok_or_else(Reply::misfit)?;
        let arguments = arguments.clone();
        Ok(Step::Ask(
            read_and_write(settings, call.key.clone(), call.command.clone()),
            Box::new(move |answer, settings| {
                if needs_two_requests(&answer) {
                    return (self.in_two_requests)(settings, &arguments);
                }
                let Response::Results(answer) = answer else {
                    return Err(written(answer).err().unwrap_or_else(Reply::misfit));
                };
                call.take(answer.results.into_iter().next().ok_or_else(Reply::misfit)?);
                settings.held += call.held;
                Ok(Step::Done(call.into_reply(settings)))
            }),
        ))
    }
}

/// The request for a command that stands for a plain read and a plain write.
pub fn read_and_write(settings: &Settings, key: Key, command: Command) -> Request {
    let commands =
        Commands::new(vec![command], settings.read.unwrap_or_default(), settings.writer());
    request_with(settings, key, Commands { is_read_and_write: true, ..commands })
}

/// Whether such a request was refused for a reason that may not apply to a read and a write.
pub fn needs_two_requests(answer: &Response) -> bool {
    match answer {
        // The replicas were silent for the whole timeout, and a read would wait for it again.
        Response::Failure(FailureReason::TooFewAnswers { catching_up: 0, .. }) => false,
        Response::Failure(reason) => matches!(
            reason.code(),
            FailureCode::LevelNotMet
                | FailureCode::DiskFull
                | FailureCode::ReadOnly
                | FailureCode::Damaged
        ),
        _ => false,
    }
}
