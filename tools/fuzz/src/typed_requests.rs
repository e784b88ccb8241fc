//! HTTP requests about counters and collections. The input is a path with its query, and for a POST
//! a line feed and the body.

use bytes::BytesMut;
use ringdove::fuzzing::typed_operation;
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::wire::{Frame, Request, encode};

use crate::memory;

pub(crate) fn check(input: &[u8]) {
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    let (target, body) = (parts.next().unwrap_or_default(), parts.next());
    // hyper passes on only valid UTF-8.
    let Ok(target) = std::str::from_utf8(target) else { return };
    let Some(operation) = memory::fixed(input.len(), || typed_operation(target, body)) else {
        return;
    };
    // A node that is forwarded the request must accept what the first node has accepted.
    let token = Token::of(&operation.key);
    let message = Request::Operation(operation);
    let frame = Frame { slot: token.slot(), epoch: Epoch(0), request: 0, token, message };
    let mut bytes = Vec::new();
    encode(&frame, &mut bytes).expect("a small request fits");
    let read = Frame::<Request>::split(&mut BytesMut::from(&bytes[..])).expect("an own frame");
    assert_eq!(read, Some(frame));
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let reads = [
        "type/b/k",
        "counter/b/k?explain&r=all",
        "map/b/k?name_base64=%2FwA%3D&explain",
        "set/b/k?after=77&limit=5",
        "list/serial:b/k?limit=5",
        "sorted/b/k?min=(1.5&max=inf&reverse&after=QCIAAAAAAABhbm4",
        "sorted/b/k?range=name&min=%5Bann&max_base64=KP8%3D",
    ];
    let writes = [
        ("counter", r#"{"op":"increment","by":-0.25}"#),
        ("map", r#"{"op":"put","members":[{"name":"tea","value_base64":"/g=="}]}"#),
        ("set", r#"{"op":"remove","members":[{"name":"tea"},{"name_base64":"/wA="}]}"#),
        ("sorted", r#"{"op":"put","members":[{"name":"ann","score":"-inf"}],"if":"less"}"#),
        ("sorted", r#"{"op":"increment","name":"ann","by":1e3,"if":"present,greater"}"#),
        ("sorted", r#"{"op":"remove_range","range":"rank","min":0,"max":-11}"#),
    ];
    let reads = reads.map(|target| (format!("/v1/{target}"), None));
    let writes = writes.map(|(shape, body)| (format!("/v1/{shape}/b/k?w=all"), Some(body)));
    let seed = |(target, body): (String, Option<&str>)| {
        assert!(typed_operation(&target, body.map(str::as_bytes)).is_some(), "{target} {body:?}");
        body.map_or(target.clone(), |body| format!("{target}\n{body}")).into_bytes()
    };
    reads.into_iter().chain(writes).map(seed).collect()
}
