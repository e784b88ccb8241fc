//! From messages to frames and back.
//!
//! Puts and gets have fixed bodies (`body`); rare questions, and comparisons made once a round, are MessagePack with
//! named fields, so that fields can be added.
//!
//! Invariant: `decode(encode(frame)) == frame`, and the worst outcome of any bytes is an error that names the problem.
//! Memory taken while decoding is bounded by the frame's own length (a small multiple of it; for MessagePack at most 1
//! MiB more per level of nesting).

use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;

use super::body::{self, Body};
use super::frame::{FLAG_FORWARDED, FLAG_OVERWRITES, Header, seal, split_raw};
use super::{
    Count, Counted, Frame, Get, Kind, Message, PROTOCOL_KEYS, PROTOCOL_MAX, PROTOCOL_STORED_BESIDE,
    PeerMessage, Put, Store, WireError,
};
use crate::fields::Malformed;
use crate::pack::pack_into;

/// Appends a frame.
///
/// Fails only when the message is too long for a frame, and leaves `out` as it was then. A read of
/// many large siblings may be: answer it with a failure that says so.
pub fn encode(frame: &Frame, out: &mut Vec<u8>) -> Result<(), WireError> {
    encode_for(PROTOCOL_MAX, frame, out)
}

/// Appends a frame for a peer that speaks this protocol. An earlier release gets only what it understands: nothing
/// about values that an overwrite did not cover. It cannot list keys, and is asked for its counts instead: it answers at once,
/// and that tells the sender.
pub fn encode_for(protocol: u16, frame: &Frame, out: &mut Vec<u8>) -> Result<(), WireError> {
    let names = protocol >= PROTOCOL_STORED_BESIDE;
    let instead;
    let message = match &frame.message {
        Message::Peer(PeerMessage::StoredBeside(_)) if !names => {
            &Message::Peer(PeerMessage::Stored)
        }
        Message::Peer(PeerMessage::Counted(known)) if !names && known.behind > 0 => {
            instead = PeerMessage::Counted(Counted { behind: 0, ..known.clone() }).into();
            &instead
        }
        Message::Peer(PeerMessage::List(list)) if protocol < PROTOCOL_KEYS => {
            let (class, classes) = (list.class, list.classes);
            instead = PeerMessage::Count(Count { class, classes, bucket: None, limit: 0 }).into();
            &instead
        }
        message => message,
    };
    let flags = match message {
        Message::Put(Put { forwarded: true, .. }) | Message::Get(Get { forwarded: true, .. }) => {
            FLAG_FORWARDED
        }
        Message::Peer(PeerMessage::Store(Store { overwrites: true, .. })) if names => {
            FLAG_OVERWRITES
        }
        _ => 0,
    };
    let header = Header {
        flags,
        slot: frame.slot,
        epoch: frame.epoch,
        request: frame.request,
        token: frame.token,
        ..Header::new(message.kind())
    };
    seal(header, out, |out| message.put_body(out))
}

/// Takes the first frame off `buffer`, once all of it is there, and reads its message.
///
/// Greetings are out of place here: see [`super::Greeting`].
pub fn split(buffer: &mut BytesMut) -> Result<Option<Frame>, WireError> {
    match split_raw(buffer)? {
        Some((header, body)) => decode(header, body).map(Some),
        None => Ok(None),
    }
}

/// Reads the message of a frame that [`split_raw`] took off a buffer.
pub fn decode(header: Header, body: Bytes) -> Result<Frame, WireError> {
    Ok(Frame {
        slot: header.slot,
        epoch: header.epoch,
        request: header.request,
        token: header.token,
        message: take_message(header, &body)?,
    })
}

/// Implements an enum of messages from a list of its variants, by the form of their bodies.
macro_rules! messages {
    (
        $messages:ident or $(|$other:ident|)? $kind:ident, $body:ident => $rest:expr;
        fixed: $($fixed:ident)*; packed: $($packed:ident)*; empty: $($empty:ident)*;
    ) => {
        impl $messages {
            /// The kind of its frame.
            pub fn kind(&self) -> Kind {
                match self {
                    $($messages::$fixed(_) => Kind::$fixed,)*
                    $($messages::$packed(_) => Kind::$packed,)*
                    $($messages::$empty => Kind::$empty,)*
                    $($messages::$other(message) => message.kind(),)?
                }
            }

            fn put_body(&self, out: &mut Vec<u8>) {
                match self {
                    $($messages::$fixed(body) => body.put(out),)*
                    $($messages::$packed(body) => pack_into(body, out),)*
                    $($messages::$empty => {})*
                    $($messages::$other(message) => message.put_body(out),)?
                }
            }

            fn take($kind: Kind, $body: &Bytes) -> Result<Self, WireError> {
                match $kind {
                    $(Kind::$fixed => fixed($kind, $body).map($messages::$fixed),)*
                    $(Kind::$packed => unpack($kind, $body).map($messages::$packed),)*
                    $(Kind::$empty if $body.is_empty() => Ok($messages::$empty),)*
                    $(Kind::$empty => {
                        let why = Malformed("it has no body, and here is one");
                        Err(WireError::Body { kind: Kind::$empty, why })
                    })*
                    _ => $rest,
                }
            }
        }
    };
}

messages! {
    Message or |Peer| kind, body => PeerMessage::take(kind, body).map(Message::Peer);
    fixed: Put PutReply Get GetReply;
    packed: Failure Question Answer;
    empty: ;
}

messages! {
    PeerMessage or kind, body => Err(WireError::OutOfPlace { kind });
    fixed: Store KeepHint StoredBeside Declined Fetch Fetched ClocksWanted Clocks ClosingWanted Closing Ask Page Inspect
        Inspected Counted Listed;
    packed: Summary SlotHashes Count List;
    empty: Stored Kept;
}

fn take_message(header: Header, body: &Bytes) -> Result<Message, WireError> {
    let mut message = Message::take(header.kind, body)?;
    match &mut message {
        Message::Put(Put { forwarded, .. }) | Message::Get(Get { forwarded, .. }) => {
            *forwarded = header.flags & FLAG_FORWARDED != 0;
        }
        Message::Peer(PeerMessage::Store(store)) => {
            store.overwrites = header.flags & FLAG_OVERWRITES != 0
        }
        _ => {}
    }
    Ok(message)
}

fn fixed<T: Body>(kind: Kind, bytes: &Bytes) -> Result<T, WireError> {
    body::take(bytes).map_err(|why| WireError::Body { kind, why })
}

/// Reads MessagePack that fills the body.
pub(super) fn unpack<T: DeserializeOwned>(kind: Kind, body: &[u8]) -> Result<T, WireError> {
    crate::pack::unpack(body).map_err(|why| WireError::Pack { kind, why })
}
