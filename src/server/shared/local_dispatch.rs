//! Sending requests from inside the node on their way: to the shard of their key, to all shards, or to the control machine.
//!
//! Not here: the requests under way, and their replies (`desk`).

use super::context::NodeContext;
use super::inbox::{Completion, frame_of};
use super::local_client::{LOCAL_CONNECTION, LocalClient, PendingReply, Stopped};
use super::validation::{Destination, InvalidRequest, validate};
use crate::shard::event::Origin;
#[cfg(feature = "http")]
use crate::wire::Question;
use crate::wire::{Failure, FailureCode, Message};

impl LocalClient {
    /// Sends a `Put`, `Get` or `Question` on its way, and waits for the reply.
    pub(in crate::server) async fn ask(
        context: &NodeContext,
        message: Message,
    ) -> Result<Message, Stopped> {
        LocalClient::start(context, message)?.reply().await
    }

    /// Sends a request on its way. The node works on it whether or not the reply is awaited.
    pub(in crate::server) fn start(
        context: &NodeContext,
        message: Message,
    ) -> Result<PendingReply, Stopped> {
        let desk = &context.local_client;
        let Some((request, answer)) = desk.begin() else { return Err(Stopped) };
        if let Err(failure) = send(context, request, message) {
            desk.answer(request, Message::Failure(failure));
        }
        Ok(answer)
    }

    /// Asks the control machine alone, which answers from what it knows. The status lacks what the shards of all members
    /// count.
    #[cfg(feature = "http")]
    pub(in crate::server) async fn ask_control(
        context: &NodeContext,
        question: Question,
    ) -> Result<Message, Stopped> {
        let desk = &context.local_client;
        let Some((request, answer)) = desk.begin() else { return Err(Stopped) };
        let origin = Origin { driver: 0, connection: LOCAL_CONNECTION, request };
        if !context.control.ask(origin, frame_of(request, Message::Question(question))) {
            desk.answer(request, Message::Failure(overloaded()));
        }
        answer.reply().await
    }
}

fn send(context: &NodeContext, request: u64, message: Message) -> Result<(), Failure> {
    let (frame, way) = validate(frame_of(request, message)).map_err(|unfit| match unfit {
        InvalidRequest::Key(error) => Failure::new(FailureCode::Refused, error.to_string()),
        InvalidRequest::Message(kind) => {
            Failure::new(FailureCode::Refused, format!("clients cannot send {kind}"))
        }
    })?;
    let driver = match way {
        Destination::Key(_) => frame.slot.shard(context.shards),
        Destination::Shards(_) | Destination::Control => 0,
    };
    let origin = Origin { driver, connection: LOCAL_CONNECTION, request };
    let mailbox = &context.drivers[usize::from(driver)];
    let taken = match way {
        Destination::Key(_) => mailbox.request(origin, frame),
        Destination::Shards(parts) => {
            mailbox.complete(Completion::Gather(origin, Box::new((frame, parts))));
            true
        }
        Destination::Control => context.control.ask(origin, frame),
    };
    if taken {
        return Ok(());
    }
    Err(overloaded())
}

fn overloaded() -> Failure {
    let words = "this node is overloaded; nothing was done; try again later";
    Failure::new(FailureCode::Overloaded, words)
}
