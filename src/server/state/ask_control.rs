//! In-process questions for the control machine. Both the HTTP front and the command ask them.

use std::collections::BTreeMap;

use ringdove_core::shard::event::{Origin, ReservedConnection};
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{FailureReason, Question, RecoveryState, Response};

use super::context::NodeContext;
use crate::server::queues::local_client::{LocalClient, Stopped};
use crate::server::requests::validation::ControlRequest;

impl LocalClient {
    /// Asks only the control machine, which answers from its own state. A status from it lacks the
    /// counts that the shards of all members provide.
    pub(in crate::server) async fn ask_control(
        context: &NodeContext,
        request: impl Into<ControlRequest>,
    ) -> Result<Response, Stopped> {
        Self::await_control(context, |origin| context.control.ask(origin, request)).await
    }

    /// The same, after telling it what members lack, if that is given.
    pub(in crate::server) async fn ask_control_with(
        context: &NodeContext,
        question: Question,
        recovering: Option<BTreeMap<MemberNumber, RecoveryState>>,
    ) -> Result<Response, Stopped> {
        let enqueue = |origin| match recovering {
            Some(recovering) => context.control.ask_with_recovering(origin, question, recovering),
            None => context.control.ask(origin, question),
        };
        Self::await_control(context, enqueue).await
    }

    /// Waits for the answer to a request. `enqueue` returns whether the queue had room for it.
    async fn await_control(
        context: &NodeContext,
        enqueue: impl FnOnce(Origin) -> bool,
    ) -> Result<Response, Stopped> {
        let client = &context.local_client;
        let Some((request, answer)) = client.begin() else { return Err(Stopped) };
        if !enqueue(Origin { driver: 0, connection: ReservedConnection::Local.id(), request }) {
            client.answer(request, Response::Failure(FailureReason::QueueFull));
        }
        answer.reply().await
    }
}
