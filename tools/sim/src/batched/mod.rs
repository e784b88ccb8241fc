//! The simulator's front for batched commands. A request that qualifies becomes the Redis command
//! with the same meaning, and takes the path of that command in a server: `resp::Session` encodes
//! it, `resp::Runner` runs it on the shard, and the session hands out its reply.
//!
//! A Redis reply tells too little for the checkers, so a command and its reply each travel behind a
//! frame that only the simulator reads:
//!
//! | body of | frame | the rest |
//! |---|---|---|
//! | a command | the request that it stands for | the body from the session |
//! | a reply | what was observed on the replica | the reply of the runner |
//!
//! Invariant: the observation supplies only what a Redis reply lacks. The checkers judge the values
//! and numbers that the client has received. Not here: sending the batches (`world::batched`).

mod commands;
mod connection;
mod replies;
mod runner;

use bytes::BytesMut;
use ringdove_protocol::wire::{CommandBatch, Content, Frame, Request};

pub(crate) use connection::Connection;
pub(crate) use runner::ObservedRunner;

/// Splits the body of a command or a reply into the simulator's frame and the rest.
pub(crate) fn split<M: Content>(body: &[u8]) -> (Frame<M>, &[u8]) {
    let mut rest = BytesMut::from(body);
    let frame = Frame::split(&mut rest).ok().flatten().expect("the simulator has encoded it");
    (frame, &body[body.len() - rest.len()..])
}

/// The requests that the commands of a batch stand for.
pub(crate) fn requests_in(batch: &CommandBatch) -> impl Iterator<Item = Request> {
    batch.iter().map(|command| split::<Request>(command.body).0.message)
}
