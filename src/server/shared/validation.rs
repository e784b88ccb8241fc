//! Checking clients' requests, whichever way they came, and where each one goes.
//!
//! Invariant: nothing that a client could get wrong goes on unchecked: slot and token are computed from the key, and only a
//! node may mark a request as forwarded.

use super::gathers::Parts;
use crate::key::{Key, KeyError};
use crate::ring::{Epoch, Token};
use crate::wire::{self, Frame, Message, Question};

/// The destination of a request.
pub(in crate::server) enum Destination {
    /// To the shard of this key.
    Key(Key),
    /// To all shards of this node; their parts are merged into the answer.
    Shards(Parts),
    /// To the control machine.
    Control,
}

/// The reason why a client's frame is refused.
pub(in crate::server) enum InvalidRequest {
    /// It names an invalid key.
    Key(KeyError),
    /// Clients must not send this kind of message.
    Message(wire::Kind),
}

/// The request, with every field recomputed that a client could get wrong, and its destination.
pub(in crate::server) fn validate(
    mut frame: Frame,
) -> Result<(Frame, Destination), InvalidRequest> {
    let way = match &mut frame.message {
        Message::Put(put) => {
            put.forwarded = false;
            Destination::Key(put.key.clone())
        }
        Message::Get(get) => {
            get.forwarded = false;
            Destination::Key(get.key.clone())
        }
        Message::Question(question) => match question {
            Question::Explain { bucket, key } => {
                Destination::Key(Key::new(bucket, key).map_err(InvalidRequest::Key)?)
            }
            Question::Siblings { limit, .. } => Destination::Shards(Parts::siblings(*limit)),
            Question::Keys { limit, .. } => Destination::Shards(Parts::keys(*limit)),
            Question::Status => Destination::Shards(Parts::status()),
            Question::Doctor => Destination::Shards(Parts::doctor()),
            Question::Members
            | Question::Ring
            | Question::Plan { .. }
            | Question::Change { .. }
            | Question::Force { .. } => Destination::Control,
        },
        other => return Err(InvalidRequest::Message(other.kind())),
    };
    frame.epoch = Epoch(0);
    frame.token = match &way {
        Destination::Key(key) => Token::of(key),
        Destination::Shards(_) | Destination::Control => Token(0),
    };
    frame.slot = frame.token.slot();
    Ok((frame, way))
}
