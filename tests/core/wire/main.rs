//! The protocol's bytes: frozen vectors, random messages, and invalid input.

mod broken;
mod commands;
mod handshake;
mod operations;
mod options;
mod random;
mod relay;
mod samples;
mod table;
mod vectors;

use bytes::{Bytes, BytesMut};
use ringdove_protocol::wire::control::ControlMessage;
use ringdove_protocol::wire::{self, Frame, Greeting, Header, Kind, Payload, WireError};

/// Anything that a frame can carry.
#[derive(Debug, Clone, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "tests hold few of them")]
pub enum Spoken {
    /// A message after the handshake.
    Message(Frame),
    /// A frame of the handshake.
    Greeting(Greeting),
    /// A message of the control plane.
    Control(ControlMessage),
    /// A datagram over TCP. The tests of `control` cover its own format.
    Datagram(Bytes),
}

impl Spoken {
    fn of(frame: Frame<impl Into<Payload>>) -> Self {
        Spoken::Message(frame.map(Into::into))
    }

    fn kind(&self) -> Kind {
        match self {
            Spoken::Message(frame) => frame.message.kind(),
            Spoken::Greeting(Greeting::Hello(_)) => Kind::Hello,
            Spoken::Greeting(Greeting::Welcome(_)) => Kind::Welcome,
            Spoken::Greeting(Greeting::Refused(_)) => Kind::Refused,
            Spoken::Control(_) => Kind::Control,
            Spoken::Datagram(_) => Kind::Datagram,
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        match self {
            Spoken::Message(frame) => wire::encode(frame, &mut out),
            Spoken::Greeting(greeting) => greeting.encode(&mut out),
            Spoken::Control(message) => message.encode(&mut out),
            Spoken::Datagram(bytes) => wire::datagram::frame(bytes, &mut out),
        }
        .expect("it fits into a frame");
        out
    }
}

/// Reads a frame's body as the type that its kind says.
fn decode(header: Header, body: Bytes) -> Result<Spoken, WireError> {
    match header.kind {
        Kind::Hello | Kind::Welcome | Kind::Refused => {
            Greeting::decode(header, &body).map(Spoken::Greeting)
        }
        Kind::Control => ControlMessage::decode(header, &body).map(Spoken::Control),
        Kind::Datagram => Ok(Spoken::Datagram(body)),
        _ => Frame::decode(header, &body).map(Spoken::Message),
    }
}

/// Reads the one frame that `bytes` hold.
fn read(bytes: &[u8]) -> Result<Option<Spoken>, WireError> {
    let mut buffer = BytesMut::from(bytes);
    let Some((header, body)) = wire::split_raw(&mut buffer)? else { return Ok(None) };
    assert!(buffer.is_empty(), "bytes behind the frame");
    decode(header, body).map(Some)
}
