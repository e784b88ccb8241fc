//! Validates client requests from all fronts, and determines their destination.
//!
//! Invariant: no field that a client could get wrong is trusted. The slot and the ring token are
//! computed from the key, and only a node may mark a request as forwarded.

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::wire::{
    ActivityQuery, Basis, ClusterRequest, DeleteKeys, FailureReason, Frame, Get, Operation, Put,
    Question, Read, Request, Write,
};

use super::gathers::{PageForm, Parts};

/// A valid request, classified by its destination.
pub(in crate::server) enum Destination {
    /// To the shard of the frame's slot.
    Key(Frame<Request>),
    /// To the shard of the frame's slot, or for a request for changes to all shards. The request
    /// waits for a change, and must be ended when its client has gone.
    Wait(Frame<Request>),
    /// To all shards of this node. Their parts are merged into the answer.
    Shards(Request, Parts),
    /// To the batches of the driver that has got it.
    Batches(DeleteKeys),
    /// To the drivers of all nodes.
    Activity(ActivityQuery),
    /// To the control machine.
    Control(ControlRequest),
}

/// A client's request that the control machine answers.
#[derive(Debug)]
pub(in crate::server) enum ControlRequest {
    Question(Question),
    Cluster(ClusterRequest),
}

impl From<Question> for ControlRequest {
    fn from(question: Question) -> Self {
        ControlRequest::Question(question)
    }
}

/// Recomputes every field of a request that a client could get wrong, and finds its destination.
/// `id` is the client's ID for the request.
pub(in crate::server) fn validate(
    id: u64,
    mut request: Request,
) -> Result<Destination, FailureReason> {
    if let Some(hop) = request.hop_mut() {
        *hop.forwarded = false;
    }
    let to_key = |token: Token, message: Request| {
        let waits = message.wait_ms().is_some();
        let frame = Frame { slot: token.slot(), epoch: Epoch(0), request: id, token, message };
        if waits { Destination::Wait(frame) } else { Destination::Key(frame) }
    };
    let question = match request {
        Request::Put(Write { put: Put { value: None, basis: Basis::Blind, .. }, .. }) => {
            return Err(FailureReason::BlindDelete);
        }
        Request::Put(Write { put: Put { ref key, .. }, .. })
        | Request::Get(Read { get: Get { ref key, .. }, .. })
        | Request::Operation(Operation { ref key, .. }) => {
            return Ok(to_key(Token::of(key), request));
        }
        Request::Question(question) => question,
        Request::Cluster(ClusterRequest::Keys(query)) => {
            let parts = Parts::keys(query.limit, PageForm::Typed);
            return Ok(Destination::Shards(query.into_request(None), parts));
        }
        Request::Cluster(ClusterRequest::SortedKeys { ref query, .. }) => {
            let parts = Parts::keys(query.limit, PageForm::Sorted);
            return Ok(Destination::Shards(request, parts));
        }
        Request::Cluster(ClusterRequest::Changes(_)) => return Ok(to_key(Token(0), request)),
        Request::Cluster(ClusterRequest::Activity(query)) => {
            return Ok(Destination::Activity(query));
        }
        Request::Cluster(ClusterRequest::Delete(request)) => {
            return Ok(Destination::Batches(request));
        }
        Request::Cluster(request) => {
            return Ok(Destination::Control(ControlRequest::Cluster(request)));
        }
    };
    let to_shards = |question, parts| Destination::Shards(Request::Question(question), parts);
    Ok(match question {
        Question::Explain { ref bucket, ref key } => {
            to_key(Token::of(&Key::new(bucket, key)?), Request::Question(question))
        }
        Question::Siblings { limit, .. } => to_shards(question, Parts::siblings(limit)),
        Question::Keys { limit, .. } => to_shards(question, Parts::keys(limit, PageForm::Plain)),
        Question::Status => to_shards(question, Parts::status()),
        Question::Doctor => to_shards(question, Parts::doctor()),
        Question::Members
        | Question::Ring
        | Question::Plan { .. }
        | Question::Change { .. }
        | Question::Force { .. } => Destination::Control(question.into()),
    })
}
