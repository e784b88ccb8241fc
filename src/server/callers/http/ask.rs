//! The way of a request from the front to the node's desk.

use std::net::SocketAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Instant;

use crate::http::problem::Problem;
use crate::server::channels::access::{Access, Denied, audit};
use crate::server::channels::context::NodeContext;
use crate::server::channels::desk::Desk;
use crate::server::channels::surroundings::wall_ms;
use crate::server::measures::timings::{End, Kind};
use crate::wire::{Answer, Message, Question};

/// The node, and what the client of a request may do.
#[derive(Clone)]
pub(super) struct Asker {
    pub(super) context: Arc<NodeContext>,
    pub(super) access: Access,
    /// The client's address.
    pub(super) from: Option<SocketAddr>,
}

impl Deref for Asker {
    type Target = NodeContext;

    fn deref(&self) -> &NodeContext {
        &self.context
    }
}

/// Sends a request to the desk, and counts it. An error without a problem means that the node stopped before it could
/// answer.
pub(super) async fn ask(context: &Asker, message: Message) -> Result<Message, Option<Problem>> {
    context
        .access
        .check(&message, wall_ms())
        .map_err(|Denied(why)| Some(Problem::forbidden(why)))?;
    audit(&context.access, || context.from, &message);
    let (kind, began) = (Kind::of(&message), Instant::now());
    let reply = Desk::ask(context, message).await;
    let end = reply.as_ref().map_or(End::Unknown, End::of);
    context.http.timings.count(kind, end, began.elapsed());
    match reply {
        Ok(Message::Failure(failure)) => Err(Some(failure.into())),
        Ok(reply) => Ok(reply),
        Err(_stopped) => Err(None),
    }
}

/// Asks a question that changes nothing.
pub(super) async fn question(context: &Asker, question: Question) -> Result<Answer, Problem> {
    match ask(context, Message::Question(question)).await {
        Ok(Message::Answer(answer)) => Ok(answer),
        Ok(_) => Err(Problem::wrong_answer()),
        Err(problem) => Err(problem.unwrap_or_else(Problem::stopping)),
    }
}
