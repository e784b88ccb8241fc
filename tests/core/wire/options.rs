//! The options of requests: where they travel.

use bytes::{Bytes, BytesMut};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::wire::{
    Action, FLAG_AVAILABLE, FLAG_FORWARDED, FLAG_LOCAL, Frame, Get, HEADER_BYTES, Level, Operation,
    Options, Payload, Renew, Request, encode, peek,
};

use super::Spoken;
use super::samples::sample;

/// A forwarded request of each kind that has options.
fn requests() -> [Request; 3] {
    let (key, level) = (Key::new("default", b"k").expect("a key"), Level::Quorum);
    let Spoken::Message(put) = sample(ringdove_protocol::wire::Kind::Put).spoken else {
        panic!("a put")
    };
    let get = Get { key: key.clone(), floor: Bytes::new(), level, timeout_ms: 1, forwarded: true };
    let renewal = Operation::new(key, Action::Renew(Renew::for_ms(5, level)));
    let Payload::Request(put) = put.message else { panic!("a request") };
    [put, get.into(), Request::Operation(renewal)].map(|mut request| {
        *request.hop_mut().expect("it is about a key").forwarded = true;
        request
    })
}

fn encoded(message: Request) -> Vec<u8> {
    let frame =
        Frame { slot: Token(0).slot(), epoch: Epoch(1), request: 1, token: Token(0), message };
    let mut bytes = Vec::new();
    encode(&frame, &mut bytes).expect("it fits into a frame");
    bytes
}

#[test]
fn options_are_flags_of_the_header() {
    assert_eq!((FLAG_LOCAL, FLAG_AVAILABLE), (4, 8));
    for plain in requests() {
        for (options, flags) in [
            (Options::NONE.with_local(true), 4),
            (Options::NONE.with_available(true), 8),
            (Options::NONE.with_local(true).with_available(true), 12),
            (Options::NONE.with_by_policy(true).with_no_default_ttl(true), 64 | 128),
        ] {
            let request = plain.clone().with_options(options);
            let bytes = encoded(request.clone());
            let header = peek(&bytes).expect("valid").expect("whole");
            assert_eq!(header.flags, flags | FLAG_FORWARDED);
            assert_eq!(bytes[HEADER_BYTES..], encoded(plain.clone())[HEADER_BYTES..]);
            let frame = Frame::<Request>::split(&mut BytesMut::from(&bytes[..])).expect("valid");
            assert_eq!(frame.expect("whole").message, request);
            assert_eq!(request.options(), options);
        }
    }
}
