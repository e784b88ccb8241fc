//! In-process questions for the control machine. Both the HTTP front and the command ask them.

use super::context::NodeContext;
use crate::server::queues::local_client::{LOCAL_CONNECTION, LocalClient, Stopped};
use crate::shard::event::Origin;
use crate::wire::{FailureReason, Question, Response};

impl LocalClient {
    /// Asks only the control machine, which answers from its own state. A status from it lacks the
    /// counts that the shards of all members provide.
    pub(in crate::server) async fn ask_control(
        context: &NodeContext,
        question: Question,
    ) -> Result<Response, Stopped> {
        let client = &context.local_client;
        let Some((request, answer)) = client.begin() else { return Err(Stopped) };
        let origin = Origin { driver: 0, connection: LOCAL_CONNECTION, request };
        if !context.control.ask(origin, question) {
            client.answer(request, Response::Failure(FailureReason::QueueFull));
        }
        answer.reply().await
    }
}
