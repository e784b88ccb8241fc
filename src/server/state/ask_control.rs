//! In-process questions for the control machine. Both the HTTP front and the command ask them.

use std::collections::BTreeMap;

use ringdove_core::shard::event::{Origin, ReservedConnection};
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{FailureReason, Question, RecoveryState, Response};

use super::context::NodeContext;
use crate::server::queues::local_client::{LocalClient, Stopped};

impl LocalClient {
    /// Asks only the control machine, which answers from its own state. A status from it lacks the
    /// counts that the shards of all members provide.
    pub(in crate::server) async fn ask_control(
        context: &NodeContext,
        question: Question,
    ) -> Result<Response, Stopped> {
        Self::ask_control_with(context, question, None).await
    }

    /// The same, after telling it what members lack, if that is given.
    pub(in crate::server) async fn ask_control_with(
        context: &NodeContext,
        question: Question,
        recovering: Option<BTreeMap<MemberNumber, RecoveryState>>,
    ) -> Result<Response, Stopped> {
        let client = &context.local_client;
        let Some((request, answer)) = client.begin() else { return Err(Stopped) };
        let origin = Origin { driver: 0, connection: ReservedConnection::Local.id(), request };
        let is_queued = match recovering {
            Some(recovering) => context.control.ask_with_recovering(origin, question, recovering),
            None => context.control.ask(origin, question),
        };
        if !is_queued {
            client.answer(request, Response::Failure(FailureReason::QueueFull));
        }
        answer.reply().await
    }
}
