//! Operations: their encoding for new and for old receivers, and what is refused.

use bytes::BytesMut;
use proptest::prelude::*;
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::wire::{
    Action, Conditions, Frame, Kind, Level, Operation, Payload, Renew, Request, Version, Watch,
    WireError, encode,
};

use super::Spoken;
use super::commands::commands;
use super::random::{bytes, key, level};
use super::samples::sample;

fn renewal() -> impl Strategy<Value = Action> {
    (any::<(Option<u64>, bool)>(), any::<[bool; 4]>(), level(), bytes(40)).prop_map(
        |((time, is_ttl), [without_ttl, with_ttl, later, earlier], read, only)| {
            let mut renew = match time {
                Some(ms @ 1..) if is_ttl => Renew::for_ms(ms, read),
                deadline => Renew::new(deadline, read),
            };
            renew.conditions = Conditions { without_ttl, with_ttl, later, earlier };
            renew.only = only;
            Action::Renew(renew)
        },
    )
}

fn watch() -> impl Strategy<Value = Action> {
    (any::<(Option<u64>, u32, bool)>(), bytes(40)).prop_map(|((bits, wait_ms, bytes), floor)| {
        let version = bits.map(|it| format!("{it:016x}").parse::<Version>().expect("a version"));
        Action::Watch(Watch::new(version, wait_ms).with_floor(floor).with_bytes(bytes))
    })
}

fn operation(action: impl Strategy<Value = Action>) -> impl Strategy<Value = Operation> {
    (key(), action, level(), any::<(bool, u32, bool)>()).prop_map(
        |(key, action, level, (strict, timeout_ms, forwarded))| {
            let mut operation =
                Operation::new(key, action).with_level(level, strict).with_timeout_ms(timeout_ms);
            operation.forwarded = forwarded;
            operation
        },
    )
}

fn encoded(operation: Operation) -> Vec<u8> {
    let (token, message) = (Token(0), Request::Operation(operation));
    let frame = Frame { slot: token.slot(), epoch: Epoch(1), request: 1, token, message };
    let mut bytes = Vec::new();
    encode(&frame, &mut bytes).expect("it fits into a frame");
    bytes
}

fn decoded(bytes: &[u8]) -> Result<Request, WireError> {
    Ok(Frame::split(&mut BytesMut::from(bytes))?.expect("a whole frame").message)
}

fn frozen_operation() -> Operation {
    let Spoken::Message(Frame { message: Payload::Request(Request::Operation(operation)), .. }) =
        sample(Kind::Operation).spoken
    else {
        panic!("an operation")
    };
    operation
}

proptest! {
    #[test]
    fn commands_come_back_and_take_no_more_bytes_than_they_declare(
        operation in operation(commands().prop_map(Action::Commands)),
    ) {
        let bytes = encoded(operation.clone());
        let request = Request::Operation(operation);
        // The rest is for the header and the operation's own fields.
        prop_assert!(bytes.len() <= request.spec().bytes + 256);
        prop_assert_eq!(decoded(&bytes)?, request);
    }

    #[test]
    fn a_watch_comes_back_and_its_wait_can_only_be_shortened(operation in operation(watch()), most: u64) {
        let mut request = decoded(&encoded(operation.clone()))?;
        prop_assert_eq!(&request, &Request::Operation(operation));
        let asked = u64::from(request.wait_ms().expect("a watch waits"));
        request.limit_wait(most % 100_000);
        prop_assert_eq!(request.wait_ms().map(u64::from), Some(asked.min(most % 100_000)));
    }

    #[test]
    fn a_renewal_comes_back(operation in operation(renewal())) {
        prop_assert_eq!(decoded(&encoded(operation.clone()))?, Request::Operation(operation));
    }
}

#[test]
fn level_zero_is_refused() {
    let write = frozen_operation().with_level(Level::Count(0), false);
    let mut read = frozen_operation();
    read.action = Action::Renew(Renew::new(None, Level::Count(0)));
    for operation in [write, read] {
        let error = decoded(&encoded(operation)).expect_err("level 0");
        assert!(matches!(error, WireError::Body { kind: Kind::Operation, .. }), "{error}");
    }
}

#[test]
fn a_ttl_of_zero_or_beside_a_deadline_is_refused() {
    let mut both = Renew::for_ms(5, Level::One);
    both.deadline = Some(5);
    for renew in [Renew::for_ms(0, Level::One), both] {
        let mut operation = frozen_operation();
        operation.action = Action::Renew(renew);
        let error = decoded(&encoded(operation)).expect_err("an invalid TTL");
        assert!(matches!(error, WireError::Body { kind: Kind::Operation, .. }), "{error}");
    }
}
