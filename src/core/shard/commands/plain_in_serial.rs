//! Turns the plain reads, writes and renewals of a serial bucket into serial requests, and their
//! results into the answers that their clients expect.
//!
//! Invariant: no write leaves a sibling. One with a causal context, or a blind one, is refused unless
//! it replaces all that the key has.

use bytes::Bytes;
use ringdove_protocol::causality::{Dot, DotSet};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{
    Basis, Command, CommandError, CommandResult, Condition, FailureReason, GetReply, Level,
    Options, PutReply, Read, Renew, Response, Write, literal,
};

use super::Coordinator;
use crate::shard::in_flight::typed::{ReplyForm, Survey, TypedRequest};
use crate::shard::replies::ReplyTo;

impl Coordinator<'_> {
    pub(in crate::shard) fn begin_serial_read(&mut self, reply_to: ReplyTo, read: Read) {
        let deadline = self.core.now.elapsed + self.core.config.timeout(read.get.timeout_ms);
        let key = read.get.key.clone();
        let to = (reply_to, ReplyForm::Read(Box::new((read, DotSet::EMPTY))));
        let commands = vec![Command::Read { bytes: true }];
        let terms = (Level::Quorum, Options::NONE);
        self.begin_typed(TypedRequest::reading(to, key, commands, terms, deadline), None);
    }

    pub(in crate::shard) fn begin_serial_write(&mut self, reply_to: ReplyTo, write: Write) {
        let put = &write.put;
        let deadline = self.core.now.elapsed + self.core.config.timeout(put.timeout_ms);
        let condition = match &put.basis {
            Basis::Context(context) => Some(Condition::Seen(context.clone())),
            Basis::Blind => Some(Condition::Seen(Bytes::new())),
            Basis::Overwrite => None,
        };
        if let Err(reason) = self.check_context(&put.key, &put.basis) {
            return self.core.refuse(reply_to, Token::of(&put.key), reason);
        }
        let mut request = TypedRequest::overwrite(reply_to, write, deadline);
        let commands = &mut request.commands;
        let command = match (commands.commands.remove(0), condition) {
            (Command::Set { value, expiry, get }, Some(condition)) => {
                Command::SetIf { condition, value, expiry, get }
            }
            (_, Some(condition)) => Command::DeleteIf { condition },
            (command, None) => command,
        };
        commands.commands = vec![command, Command::Read { bytes: false }];
        commands.is_serial = true;
        self.begin_typed(request, None);
    }

    fn check_context(&self, key: &Key, basis: &Basis) -> Result<(), FailureReason> {
        match basis {
            Basis::Context(context) => self.core.floor_of(key, context).map(drop),
            Basis::Blind | Basis::Overwrite => Ok(()),
        }
    }

    pub(in crate::shard) fn begin_serial_renewal(
        &mut self,
        reply_to: ReplyTo,
        write: Write,
        renew: &Renew,
    ) {
        let deadline = self.core.now.elapsed + self.core.config.timeout(write.put.timeout_ms);
        self.begin_typed(TypedRequest::renewal(reply_to, write, renew, deadline), None);
    }
}

/// The answer to a plain read, which this many replicas have answered of those that it needs.
pub(super) fn read(
    mut results: Vec<CommandResult>,
    &Survey { answered, needed, .. }: &Survey,
) -> Response {
    let Some(CommandResult::State(state)) = results.pop() else {
        unreachable!("the request is one read")
    };
    match state.data_type {
        _ if state.is_list => Response::Failure(FailureReason::IsList),
        None | Some(DataType::String) => {
            Response::GetReply(GetReply { answered, needed, ..state.into_reply() })
        }
        Some(data_type) => Response::Failure(literal::WrongType { data_type }.build()),
    }
}

/// The answer to a plain write or delete, of which `acknowledged` has the numbers of replicas.
/// `earlier` is the dot of its earlier attempt, if it is a retry.
pub(super) fn written(
    results: Vec<CommandResult>,
    (has_written, earlier): (bool, Option<Dot>),
    acknowledged: PutReply,
) -> Response {
    Response::Failure(match &results[..] {
        [CommandResult::Unmet(_), _] => FailureReason::NotSeen,
        [CommandResult::Error(CommandError::OperationReused), _] => {
            FailureReason::OperationIdReused
        }
        [CommandResult::Error(_), _] => FailureReason::ForeignContext,
        // A retry has found its earlier attempt replaced, by a value that its client has not seen.
        [_, CommandResult::State(state)]
            if !has_written && state.values.iter().any(|it| Some(it.dot) != earlier) =>
        {
            return Response::PutReply(PutReply {
                dot: None,
                context: Bytes::new(),
                ..acknowledged
            });
        }
        [_, CommandResult::State(state)] => {
            return Response::PutReply(PutReply {
                dot: state.values.first().map(|it| it.dot),
                context: state.context.clone(),
                siblings: state.values.len() as u16,
                ..acknowledged
            });
        }
        _ => unreachable!("the request is a write and a read"),
    })
}
