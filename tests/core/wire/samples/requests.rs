//! Samples of plain reads and writes, and of their replies.

use bytes::Bytes;
use ringdove_protocol::wire::*;

use super::Sample;
use super::parts::{KEY, VALUE, dot, key, message_sample, value};

pub(super) fn request_sample(kind: Kind) -> Sample {
    match kind {
        Kind::Put => message_sample(
            Payload::Request(Request::from(Put {
                key: key(),
                value: Some(Bytes::from_static(b"green tea")),
                basis: Basis::Context(Bytes::from_static(b"token")),
                level: Level::Count(2),
                strict: true,
                operation: 0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10,
                again: false,
                writer: "till-3".to_owned(),
                timeout_ms: 5000,
                forwarded: true,
            })),
            &[
                ("level: a number, 2", 2),
                ("options: strict, has a value, has a context", 1),
                ("timeout_ms", 4),
                ("operation", 16),
                ("writer", 7),
                ("key", KEY),
                ("context", 6),
                ("value", 9),
            ],
        ),
        Kind::PutReply => message_sample(
            Payload::Response(Response::PutReply(PutReply {
                outcome: Outcome::Unknown,
                dot: Some(dot(2, 4)),
                context: Bytes::from_static(b"token"),
                owners: 1,
                fallbacks: 2,
                needed: 3,
                siblings: 4,
            })),
            &[
                ("outcome: unknown", 1),
                ("owners", 1),
                ("fallbacks", 1),
                ("needed", 1),
                ("siblings", 2),
                ("has a dot", 1),
                ("dot", 16),
                ("context", 5),
            ],
        ),
        Kind::Get => message_sample(
            Payload::Request(Request::from(Get {
                key: key(),
                floor: Bytes::from_static(b"seen"),
                level: Level::Quorum,
                timeout_ms: 5000,
                forwarded: false,
            })),
            &[("level: quorum", 2), ("timeout_ms", 4), ("floor", 5), ("key", 8)],
        ),
        _ => message_sample(
            Payload::Response(Response::GetReply(GetReply {
                values: vec![(dot(2, 4), value(b"tea")), (dot(1, 3), value(b"pie"))],
                omitted: 1,
                context: Bytes::from_static(b"token"),
                answered: 2,
                needed: 2,
                source: Source::Hints,
            })),
            &[
                ("answered", 1),
                ("needed", 1),
                ("omitted", 2),
                ("source: hints", 1),
                ("context", 6),
                ("how many values", 1),
                ("dot", 16),
                ("value", VALUE),
                ("dot", 16),
                ("value", VALUE),
            ],
        ),
    }
}
