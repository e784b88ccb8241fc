//! The body of an operation, and the old encoding of a renewal. The input is a MessagePack body,
//! and is also tried as the context of a delete.

use bytes::{Bytes, BytesMut};
use ringdove::key::Key;
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::wire::{
    Action, Basis, Frame, Header, Kind, Level, PROTOCOL_OPERATIONS, Put, Request, encode,
    encode_for, legacy,
};

use crate::frames::comes_back;

pub(crate) fn check(bytes: &[u8]) {
    let (header, body) = (Header::new(Kind::Operation), Bytes::copy_from_slice(bytes));
    if comes_back(header, &body, Frame::<Request>::decode, encode).is_some() {
        survives_every_protocol(&Frame::decode(header, &body).expect("it was read before"));
    }
    let delete = Put {
        key: Key::new("default", b"k").expect("a key"),
        value: None,
        basis: Basis::Context(body),
        level: Level::One,
        strict: false,
        operation: 0,
        again: false,
        writer: String::new(),
        timeout_ms: 1,
        forwarded: false,
    };
    let message = legacy::upgrade(Request::from(delete.clone()));
    if let Request::Operation(operation) = &message {
        let Action::Renew(renew) = &operation.action else { panic!("a put became {operation:?}") };
        assert_eq!(legacy::renewal_put(renew, delete.clone()), delete, "a renewal has two puts");
    }
    let token = Token(0);
    survives_every_protocol(&Frame {
        slot: token.slot(),
        epoch: Epoch(0),
        request: 0,
        token,
        message,
    });
}

/// Checks that a request is read as the same one from its new and from its old encoding.
fn survives_every_protocol(frame: &Frame<Request>) {
    for protocol in [PROTOCOL_OPERATIONS - 1, PROTOCOL_OPERATIONS] {
        let mut bytes = Vec::new();
        encode_for(protocol, frame, &mut bytes).expect("a small request fits");
        let read = Frame::split(&mut BytesMut::from(&bytes[..]));
        assert_eq!(read.expect("an own frame").as_ref(), Some(frame), "protocol {protocol}");
    }
}
