//! Frames with messages and greetings. The input is a frame; its length and checksum do not matter.

use std::fmt::Debug;
use std::sync::LazyLock;

use bytes::{Bytes, BytesMut};
use ringdove_protocol::wire::control::ControlMessage;
use ringdove_protocol::wire::{
    Frame, Greeting, HEADER_BYTES, Header, Kind, MessageRef, Payload, RelayRef, Request, Response,
    WireError, encode, is_plain_reply, split_raw,
};

use crate::memory;

const LENGTH_AT: usize = 0;
const CHECKSUM_AT: usize = 4;
const CHECKED_FROM: usize = 8;
const FORMATS: &str = include_str!("../../../src/protocol/wire/README.md");

pub(crate) fn check(bytes: &[u8]) {
    let mut buffer = BytesMut::from(bytes);
    if !matches!(split_raw(&mut buffer), Ok(Some(_))) {
        assert_eq!(buffer, bytes, "bytes are gone, and no frame came of them");
    }
    let Some(sealed) = sealed(bytes) else { return };
    let mut buffer = BytesMut::from(&[&sealed[..], b"next"].concat()[..]);
    let Ok(split) = split_raw(&mut buffer) else { return };
    let (header, body) = split.expect("a whole frame");
    assert_eq!(&buffer[..], b"next");
    let again = match header.kind {
        Kind::Hello | Kind::Welcome | Kind::Refused => {
            comes_back(header, &body, Greeting::decode, Greeting::encode)
        }
        Kind::Control => comes_back(header, &body, ControlMessage::decode, ControlMessage::encode),
        Kind::Relay | Kind::Relayed => {
            check_relay(header, &body);
            comes_back(header, &body, Frame::<Payload>::decode, encode)
        }
        _ => comes_back(header, &body, Frame::<Payload>::decode, encode),
    };
    assert!(
        again.is_some() || MessageRef::read(header.kind, &body).is_none(),
        "a usual message is no message"
    );
    assert!(again.is_some() || !is_plain_reply(header.kind, &body), "a plain reply is no message");
    if let Ok(frame) = Frame::<Response>::decode(header, &body) {
        check_failure(&frame);
    }
    if header.kind == Kind::Put
        && let Ok(frame) = Frame::<Request>::decode(header, &body)
    {
        check_write(&frame, &body);
    }
    if let Some(again) = again
        && !is_packed(header.kind)
    {
        assert_eq!(again, sealed, "a message with a fixed body has two encodings");
    }
}

/// Checks that the fast path reads the same TTL as the decoder.
fn check_write(frame: &Frame<Request>, body: &[u8]) {
    let Request::Put(write) = &frame.message else { return };
    if let Some(MessageRef::Put(fast)) = MessageRef::read(Kind::Put, body) {
        assert_eq!((fast.writer, fast.ttl), (&*write.put.writer, write.ttl));
        assert_eq!((fast.value, write.check()), (write.put.value.as_deref(), Ok(())));
        let (mut forwarded, mut encoded) = (Vec::new(), Vec::new());
        fast.put(&mut forwarded);
        encode(frame, &mut encoded).expect("a small write fits");
        assert_eq!(forwarded, encoded[HEADER_BYTES..], "the two paths forward other bytes");
    }
}

/// Checks that the fast path takes only relayed writes that the decoder accepts, and reads the same
/// members from them.
fn check_relay(header: Header, body: &Bytes) {
    let fast = RelayRef::read(header.kind, body);
    let members = fast.map(|fast| (fast.origin, Vec::from_iter(fast.recipients())));
    match Frame::<Payload>::decode(header, body).map(|frame| frame.message) {
        Ok(Payload::Relay(relay)) => assert_eq!(members, Some((None, relay.recipients))),
        Ok(Payload::Relayed(relayed)) => {
            assert_eq!(members, Some((Some((relayed.coordinator, relayed.epoch)), Vec::new())));
        }
        Ok(other) => panic!("a {} is decoded as {other:?}", header.kind),
        Err(error) => {
            let store = fast.and_then(|fast| MessageRef::read(Kind::Store, fast.store));
            assert!(store.is_none(), "the fast path takes what the decoder refuses: {error}");
        }
    }
}

/// Checks that a failure can be shown.
fn check_failure(frame: &Frame<Response>) {
    let Response::Failure(reason) = &frame.message else { return };
    assert!(reason.problem().len() <= reason.to_string().len(), "{reason:?}");
}

/// The frame with a corrected length and checksum.
pub(crate) fn sealed(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut sealed = bytes.to_vec();
    let length = u32::try_from(sealed.len().checked_sub(HEADER_BYTES)?).ok()?;
    sealed[LENGTH_AT..CHECKSUM_AT].copy_from_slice(&length.to_le_bytes());
    let checksum = crc32c::crc32c(&sealed[CHECKED_FROM..]);
    sealed[CHECKSUM_AT..CHECKED_FROM].copy_from_slice(&checksum.to_le_bytes());
    Some(sealed)
}

/// Reads a message, and checks that its encoding is read as the same message. Returns the encoding.
pub(crate) fn comes_back<T: Debug + PartialEq>(
    header: Header,
    body: &Bytes,
    decode: impl Fn(Header, &Bytes) -> Result<T, WireError>,
    encode: impl Fn(&T, &mut Vec<u8>) -> Result<(), WireError>,
) -> Option<Vec<u8>> {
    let read = || decode(header, body);
    let read = if is_packed(header.kind) {
        memory::packed(body.len(), read)
    } else {
        memory::fixed(body.len(), read)
    };
    let message = read.ok()?;
    let mut encoded = Vec::new();
    encode(&message, &mut encoded).expect("a small message fits");
    let split = split_raw(&mut BytesMut::from(&encoded[..])).expect("an own frame");
    let (header, body) = split.expect("a whole frame");
    assert_eq!(decode(header, &body).as_ref(), Ok(&message));
    Some(encoded)
}

/// Whether the body is MessagePack, which has several encodings of one message. The README's table
/// tells that, so that a new kind needs no entry here.
fn is_packed(kind: Kind) -> bool {
    static PACKED: LazyLock<Vec<Kind>> = LazyLock::new(|| {
        let is_packed = |kind: &Kind| {
            let start = format!("| {} | `{}` |", *kind as u8, kind.name());
            let row = FORMATS.lines().find(|line| line.starts_with(&start));
            row.expect("the README has a row for each kind").ends_with("| MessagePack |")
        };
        Kind::ALL.iter().copied().filter(is_packed).collect()
    });
    PACKED.contains(&kind)
}
