//! The options of requests: where they travel, and what they need of a node.

use bytes::{Bytes, BytesMut};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, Feature, Token};
use ringdove_protocol::wire::{
    Action, FLAG_AVAILABLE, FLAG_FORWARDED, FLAG_LOCAL, Frame, Get, HEADER_BYTES, Level, Operation,
    Options, Renew, Request, encode, encode_for, peek,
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
    let put = Request::try_from(put.message).expect("a request");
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
fn options_are_flags_of_the_header_and_need_the_switch() {
    assert_eq!((FLAG_LOCAL, FLAG_AVAILABLE), (4, 8));
    for plain in requests() {
        for (local, available, flags) in [(true, false, 4), (false, true, 8), (true, true, 12)] {
            let options = Options::NONE.with_local(local).with_available(available);
            let request = plain.clone().with_options(options);
            let bytes = encoded(request.clone());
            let header = peek(&bytes).expect("valid").expect("whole");
            assert_eq!(header.flags, flags | FLAG_FORWARDED);
            assert_eq!(bytes[HEADER_BYTES..], encoded(plain.clone())[HEADER_BYTES..]);
            let frame = Frame::<Request>::split(&mut BytesMut::from(&bytes[..])).expect("valid");
            assert_eq!(frame.expect("whole").message, request);
            let feature = request.requirement().and_then(|requirement| requirement.feature);
            assert_eq!((request.options(), feature), (options, Some(Feature::RequestOptions)));
        }
    }
}

#[test]
fn the_flags_about_policies_are_dropped_for_earlier_releases() {
    let options = Options::NONE.with_by_policy(true).with_no_default_ttl(true);
    for plain in requests() {
        let request = plain.clone().with_options(options);
        assert_eq!(request.requirement(), plain.requirement());
        let bytes = encoded(request.clone());
        assert_eq!(peek(&bytes).expect("valid").expect("whole").flags, 64 | 128 | FLAG_FORWARDED);
        let frame = Frame::<Request>::split(&mut BytesMut::from(&bytes[..])).expect("valid");
        let frame = frame.expect("whole");
        assert_eq!(frame.message, request);
        let (mut old, mut expected) = (Vec::new(), Vec::new());
        encode_for(6, &frame, &mut old).expect("it fits into a frame");
        encode_for(6, &frame.map(|_| plain), &mut expected).expect("it fits into a frame");
        assert_eq!(old, expected);
    }
}
