//! Routes in-process requests: to the shard of their key, to all shards, or to the control machine.
//!
//! Not here: tracking the requests in flight, and their replies (`queues/local_client.rs`).

use ringdove_core::shard::event::{Origin, ReservedConnection};
use ringdove_protocol::wire::{FailureReason, Request, Response};

use crate::server::queues::inbox::Completion;
use crate::server::queues::local_client::{LocalClient, PendingReply, Stopped};
use crate::server::requests::validation::{Destination, validate};
use crate::server::state::context::NodeContext;

impl LocalClient {
    /// Sends a request, and waits for the reply.
    pub(in crate::server) async fn ask(
        context: &NodeContext,
        message: Request,
    ) -> Result<Response, Stopped> {
        LocalClient::start(context, message)?.reply().await
    }

    /// Sends a request. The node works on it whether or not the reply is awaited, but a wait for a
    /// change ends when the reply is dropped.
    pub(in crate::server) fn start(
        context: &NodeContext,
        message: Request,
    ) -> Result<PendingReply, Stopped> {
        LocalClient::start_announced(context, message, |_, _| {})
    }

    /// Like [`LocalClient::start`]. `announce` learns the request's origin before any shard can answer.
    pub(in crate::server) fn start_announced(
        context: &NodeContext,
        message: Request,
        announce: impl FnOnce(Origin, &Request),
    ) -> Result<PendingReply, Stopped> {
        let client = &context.local_client;
        let Some((request, mut answer)) = client.begin() else { return Err(Stopped) };
        let connection = ReservedConnection::Local.id();
        announce(Origin { driver: 0, connection, request }, &message);
        if let Err(failure) = send(context, (request, &mut answer), message) {
            client.answer(request, Response::Failure(failure));
        }
        Ok(answer)
    }
}

fn send(
    context: &NodeContext,
    (request, answer): (u64, &mut PendingReply),
    message: Request,
) -> Result<(), FailureReason> {
    let destination = validate(request, message)?;
    let origin = |driver| Origin { driver, connection: ReservedConnection::Local.id(), request };
    let taken = match destination {
        Destination::Key(frame) => {
            let driver = frame.slot.shard(context.shards);
            context.drivers[usize::from(driver)].request(origin(driver), frame)
        }
        Destination::Wait(frame) => {
            context.local_client.note_wait(request);
            answer.send_wait(&context.drivers, origin(frame.slot.shard(context.shards)), frame);
            true
        }
        Destination::Shards(question, parts) => {
            context.drivers[0].complete(Completion::Gather(origin(0), Box::new((question, parts))));
            true
        }
        Destination::Activity(query) => {
            context.drivers[0].complete(Completion::Activity(origin(0), Box::new(query)));
            true
        }
        Destination::Batches(_) => unreachable!("no route deletes many keys with one request"),
        Destination::Control(question) => context.control.ask(origin(0), question),
    };
    if taken {
        return Ok(());
    }
    Err(FailureReason::QueueFull)
}
