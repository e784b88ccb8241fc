//! Encodes messages as frames, and decodes them.
//!
//! Frequent messages have fixed bodies (`body`). Operations, questions and the comparisons of
//! anti-entropy are MessagePack with named fields, so that fields can be added.
//!
//! The code for MessagePack is most of this crate's build. So without the feature `node`, the functions
//! that a client does not call are inline, and are then never compiled.
//!
//! Invariant: `decode(encode(frame)) == frame`, and the worst outcome of any bytes is an error that
//! names the problem. Decoding takes at most a small multiple of the frame's length in memory, and
//! for MessagePack at most 1 MiB more per level of nesting.

use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;

use super::frame::{Header, seal, split_raw};
use crate::fields::Malformed;
use crate::wire::{
    BatchedMessage, Frame, Kind, Payload, PeerMessage, Request, Response, WaitMessage, Way,
    WireError,
};

/// A type that frames carry.
pub trait Content: Sized {
    /// Appends a frame. The kind and the flags of `header` are replaced by those of the message.
    fn encode(&self, header: Header, out: &mut Vec<u8>) -> Result<(), WireError>;

    /// Reads the body of a frame. A frame that this type cannot hold is [`WireError::OutOfPlace`].
    fn decode(header: &Header, body: &Bytes) -> Result<Self, WireError>;
}

/// Appends a frame.
///
/// Fails only when the message is too long for a frame, and leaves `out` unchanged then. The result
/// of a read of many large siblings may be too long: answer that read with a failure that says so.
pub fn encode<M: Content>(frame: &Frame<M>, out: &mut Vec<u8>) -> Result<(), WireError> {
    let Frame { slot, epoch, request, token, ref message } = *frame;
    // The message sets the kind.
    let header = Header { slot, epoch, request, token, ..Header::new(Kind::Failure) };
    message.encode(header, out)
}

impl<M: Content> Frame<M> {
    /// Takes the first frame off `buffer`, once all of it is there, and reads its message.
    ///
    /// The frames of the handshake are out of place here: see [`crate::wire::Greeting`].
    pub fn split(buffer: &mut BytesMut) -> Result<Option<Self>, WireError> {
        match split_raw(buffer)? {
            Some((header, body)) => Self::decode(header, &body).map(Some),
            None => Ok(None),
        }
    }

    /// Reads the message of a frame that [`split_raw`] took off a buffer.
    pub fn decode(header: Header, body: &Bytes) -> Result<Self, WireError> {
        let Header { slot, epoch, request, token, .. } = header;
        Ok(Frame { slot, epoch, request, token, message: M::decode(&header, body)? })
    }
}

/// Implements `kind`, `write` and `read` for an enum whose variants are named like their [`Kind`]s.
///
/// Each line names a module with the functions `write` and `read`, and the variants whose bodies
/// have that form.
macro_rules! messages {
    (
        $messages:ident { $($form:ident: $($variant:ident)*;)* }
        $(empty: $($empty:ident)*)?
    ) => {
        impl $messages {
            /// The kind of its frame.
            pub fn kind(&self) -> Kind {
                match self {
                    $($($messages::$variant(_) => Kind::$variant,)*)*
                    $($($messages::$empty => Kind::$empty,)*)?
                }
            }

            #[cfg_attr(not(feature = "node"), inline)]
            fn write(&self, header: Header, out: &mut Vec<u8>) -> Result<(), WireError> {
                let header = Header { kind: self.kind(), ..header };
                match self {
                    $($($messages::$variant(body) => $form::write(header, body, out),)*)*
                    $($($messages::$empty => seal(header, out, |_| {}),)*)?
                }
            }

            #[cfg_attr(not(feature = "node"), inline)]
            fn read(header: &Header, body: &Bytes) -> Result<Self, WireError> {
                match header.kind {
                    $($(Kind::$variant => $form::read(header, body).map($messages::$variant),)*)*
                    $($(Kind::$empty => check_empty(header, body).map(|()| $messages::$empty),)*)?
                    kind => Err(WireError::OutOfPlace { kind }),
                }
            }
        }
    };
}

messages! {
    Request {
        fixed: Put Get;
        packed: Question Cluster;
        operation: Operation;
    }
}

messages! {
    Response {
        fixed: PutReply GetReply;
        packed: Answer Policies ClusterAnswer Results Watched;
        failure: Failure;
    }
}

messages! {
    PeerMessage {
        fixed: Store KeepHint StoredBeside Declined Fetch Fetched ClocksWanted Clocks ClosingWanted
            Closing Ask Page Inspect Inspected Counted Listed;
        packed: Remember Summary SlotHashes Count List;
    }
    empty: Stored Kept
}

messages! {
    WaitMessage {
        packed: ReadJournal JournalPage;
    }
    empty: EndWait
}

impl Content for Request {
    fn encode(&self, header: Header, out: &mut Vec<u8>) -> Result<(), WireError> {
        self.write(header, out)
    }

    #[cfg_attr(not(feature = "node"), inline)]
    fn decode(header: &Header, body: &Bytes) -> Result<Self, WireError> {
        Self::read(header, body)
    }
}

impl Content for Response {
    #[cfg_attr(not(feature = "node"), inline)]
    fn encode(&self, header: Header, out: &mut Vec<u8>) -> Result<(), WireError> {
        self.write(header, out)
    }

    fn decode(header: &Header, body: &Bytes) -> Result<Self, WireError> {
        Self::read(header, body)
    }
}

impl Content for PeerMessage {
    #[cfg_attr(not(feature = "node"), inline)]
    fn encode(&self, header: Header, out: &mut Vec<u8>) -> Result<(), WireError> {
        self.write(header, out)
    }

    #[cfg_attr(not(feature = "node"), inline)]
    fn decode(header: &Header, body: &Bytes) -> Result<Self, WireError> {
        Self::read(header, body)
    }
}

impl Content for Payload {
    #[cfg_attr(not(feature = "node"), inline)]
    fn encode(&self, header: Header, out: &mut Vec<u8>) -> Result<(), WireError> {
        match self {
            Payload::Request(request) => request.encode(header, out),
            Payload::Response(response) => response.encode(header, out),
            Payload::Peer(message) => message.encode(header, out),
            Payload::Wait(message) => message.write(header, out),
            Payload::Relay(relay) => {
                fixed::write(Header { kind: Kind::Relay, ..header }, relay, out)
            }
            Payload::WriteBatch(batch) => {
                fixed::write(Header { kind: Kind::WriteBatch, ..header }, batch, out)
            }
            Payload::Batched(message) => {
                let header = Header { kind: message.kind(), ..header };
                match message {
                    BatchedMessage::Confirm(it) => fixed::write(header, it, out),
                    BatchedMessage::Confirmed(it) => fixed::write(header, it, out),
                    BatchedMessage::Commands(it) => fixed::write(header, it, out),
                    BatchedMessage::Replies(it) => fixed::write(header, it, out),
                }
            }
            Payload::Copy(message) => {
                packed::write(Header { kind: Kind::Copy, ..header }, message, out)
            }
            Payload::Time(time) => packed::write(Header { kind: Kind::Time, ..header }, time, out),
            Payload::Activity(message) => {
                packed::write(Header { kind: Kind::Activity, ..header }, message, out)
            }
            Payload::Publish(publish) => {
                fixed::write(Header { kind: Kind::Publish, ..header }, publish, out)
            }
            Payload::Relayed(relayed) => {
                fixed::write(Header { kind: Kind::Relayed, ..header }, relayed, out)
            }
        }
    }

    #[cfg_attr(not(feature = "node"), inline)]
    fn decode(header: &Header, body: &Bytes) -> Result<Self, WireError> {
        match header.kind.way() {
            Way::Request => Request::decode(header, body).map(Payload::Request),
            Way::Reply => Response::decode(header, body).map(Payload::Response),
            Way::Lane => match header.kind {
                Kind::Relay => fixed::read(header, body).map(Payload::Relay),
                Kind::Relayed => fixed::read(header, body).map(Payload::Relayed),
                Kind::WriteBatch => fixed::read(header, body).map(Payload::WriteBatch),
                Kind::Confirm => {
                    fixed::read(header, body).map(BatchedMessage::Confirm).map(Into::into)
                }
                Kind::Confirmed => {
                    fixed::read(header, body).map(BatchedMessage::Confirmed).map(Into::into)
                }
                Kind::CommandBatch => {
                    fixed::read(header, body).map(BatchedMessage::Commands).map(Into::into)
                }
                Kind::ReplyBatch => {
                    fixed::read(header, body).map(BatchedMessage::Replies).map(Into::into)
                }
                Kind::Copy => packed::read(header, body).map(Payload::Copy),
                Kind::Time => packed::read(header, body).map(Payload::Time),
                Kind::Activity => packed::read(header, body).map(Payload::Activity),
                Kind::Publish => fixed::read(header, body).map(Payload::Publish),
                Kind::ReadJournal | Kind::JournalPage | Kind::EndWait => {
                    WaitMessage::read(header, body).map(Payload::Wait)
                }
                _ => PeerMessage::decode(header, body).map(Payload::Peer),
            },
            Way::Opening | Way::Opened | Way::Control => {
                Err(WireError::OutOfPlace { kind: header.kind })
            }
        }
    }
}

/// Bodies with a fixed layout.
mod fixed {
    use super::{Bytes, Header, WireError, seal};
    use crate::wire::body::{self, Body};

    pub(super) fn write<T: Body>(
        header: Header,
        body: &T,
        out: &mut Vec<u8>,
    ) -> Result<(), WireError> {
        let flags = body.flags();
        seal(Header { flags, ..header }, out, |out| body.put(out))
    }

    pub(super) fn read<T: Body>(header: &Header, bytes: &Bytes) -> Result<T, WireError> {
        let kind = header.kind;
        let mut message: T = body::take(bytes).map_err(|why| WireError::Body { kind, why })?;
        message.set_flags(header.flags);
        Ok(message)
    }
}

/// Bodies in MessagePack.
mod packed {
    use serde::Serialize;

    use super::{Bytes, DeserializeOwned, Header, WireError, seal, unpack};
    use crate::pack::pack_into;

    pub(super) fn write<T: Serialize>(
        header: Header,
        body: &T,
        out: &mut Vec<u8>,
    ) -> Result<(), WireError> {
        seal(header, out, |out| pack_into(body, out))
    }

    pub(super) fn read<T: DeserializeOwned>(
        header: &Header,
        bytes: &Bytes,
    ) -> Result<T, WireError> {
        unpack(header.kind, bytes)
    }
}

/// Operations: MessagePack, with `forwarded` and the options in the header as for other requests
/// about a key.
mod operation {
    use super::{Bytes, Header, WireError, packed};
    use crate::wire::{FLAG_FORWARDED, Operation, Options};

    pub(super) fn write(
        header: Header,
        body: &Operation,
        out: &mut Vec<u8>,
    ) -> Result<(), WireError> {
        let flags = body.options.to_flags() | if body.forwarded { FLAG_FORWARDED } else { 0 };
        packed::write(Header { flags, ..header }, body, out)
    }

    #[cfg_attr(not(feature = "node"), inline)]
    pub(super) fn read(header: &Header, bytes: &Bytes) -> Result<Operation, WireError> {
        let operation: Operation = packed::read(header, bytes)?;
        operation.check().map_err(|why| WireError::Body { kind: header.kind, why })?;
        let forwarded = header.flags & FLAG_FORWARDED != 0;
        Ok(Operation { forwarded, options: Options::from_flags(header.flags), ..operation })
    }
}

/// Failures: MessagePack.
mod failure {
    use super::{Bytes, Header, WireError, seal};
    use crate::wire::FailureReason;

    pub(super) fn write(
        header: Header,
        body: &FailureReason,
        out: &mut Vec<u8>,
    ) -> Result<(), WireError> {
        seal(header, out, |out| body.put(out))
    }

    pub(super) fn read(header: &Header, bytes: &Bytes) -> Result<FailureReason, WireError> {
        FailureReason::take(bytes).map_err(|why| WireError::Pack { kind: header.kind, why })
    }
}

fn check_empty(header: &Header, body: &[u8]) -> Result<(), WireError> {
    let why = Malformed("it has no body, and here is one");
    if body.is_empty() { Ok(()) } else { Err(WireError::Body { kind: header.kind, why }) }
}

/// Reads MessagePack that fills the body.
pub(in crate::wire) fn unpack<T: DeserializeOwned>(
    kind: Kind,
    body: &[u8],
) -> Result<T, WireError> {
    crate::pack::unpack(body).map_err(|why| WireError::Pack { kind, why })
}
