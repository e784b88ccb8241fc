//! The frames of a relay: what the decoder refuses, and what the fast path reads.

use bytes::BytesMut;
use ringdove_protocol::wire::{
    self, Frame, HEADER_BYTES, Kind, Payload, PeerMessage, RECIPIENTS_MAX, Relay, RelayRef,
    StoreReason,
};

use super::Spoken;
use super::samples::sample;

/// The sample of a `Relay` after a change, and its bytes.
fn relay(change: impl FnOnce(&mut Relay)) -> (Frame<Relay>, Vec<u8>) {
    let Spoken::Message(frame) = sample(Kind::Relay).spoken else { panic!("a payload") };
    let Payload::Relay(mut relay) = frame.message.clone() else { panic!("a relay") };
    change(&mut relay);
    let frame = frame.map(|_| relay);
    (frame.clone(), Spoken::of(frame.map(Payload::Relay)).encode())
}

fn refusal(change: impl FnOnce(&mut Relay)) -> Option<String> {
    let mut bytes = BytesMut::from(&relay(change).1[..]);
    Frame::<Payload>::split(&mut bytes).err().map(|error| error.to_string())
}

#[test]
fn a_relay_names_from_one_to_nine_recipients() {
    for count in 0..=RECIPIENTS_MAX + 1 {
        let refusal = refusal(|relay| relay.recipients = vec![relay.recipients[0]; count]);
        let names_cause = refusal.map(|text| text.contains("an invalid number of recipients"));
        assert_eq!(names_cause, (count == 0 || count > 9).then_some(true), "{count}");
    }
}

#[test]
fn only_a_write_that_is_fenced_can_be_relayed() {
    for reason in [StoreReason::Repair, StoreReason::Hint, StoreReason::Sync] {
        let refusal = refusal(|relay| relay.store.reason = reason).expect("it is refused");
        assert!(refusal.contains("only a client's write is relayed"), "{refusal}");
    }
}

#[test]
fn the_fast_path_finds_the_recipients_and_the_body_of_the_store() {
    let (frame, bytes) = relay(|_| {});
    let fast = RelayRef::read(Kind::Relay, &bytes[HEADER_BYTES..]).expect("a relay");
    assert_eq!(Vec::from_iter(fast.recipients()), frame.message.recipients);
    let mut store = Vec::new();
    wire::encode(&frame.map(|relay| PeerMessage::Store(relay.store)), &mut store).expect("it fits");
    assert_eq!((fast.origin, fast.store), (None, &store[HEADER_BYTES..]));
    let flags = |bytes| wire::peek(bytes).expect("a header").map(|header| header.flags);
    assert_eq!(flags(&bytes), flags(&store));
}
