//! Checks that hold for every reason: its bytes are frozen, and its message is made of its parts.
//!
//! `RINGDOVE_WRITE_VECTORS=1` rewrites the vector. Review the difference: a new reason adds lines,
//! and the names in an existing `reason` never change.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::BytesMut;
use serde::de::value::Error as DeError;
use serde::de::{Deserializer, Error as _, Visitor};
use serde::{Deserialize, Serialize};

use super::*;
use crate::causality::{Actor, Dot};
use crate::pack::pack;
use crate::ring::{Epoch, Token};
use crate::wire::{Frame, Level, RequiredRole, Response, encode};

/// At least one example of every reason.
fn examples() -> Vec<FailureReason> {
    use FailureReason::*;
    let text = str::to_owned;
    let (needed, token) = (RequiredRole::Write, 0x05f0_c11a);
    let bucket = |bucket: Option<&str>| Denial::BucketNotCovered {
        needed,
        bucket: bucket.map(text),
        token,
        granted_buckets: text("shop*"),
    };
    let write = |reachable, fallbacks, strict| TooFewReplicasForWrite {
        level: Level::All,
        needed: 3,
        reachable,
        fallbacks,
        strict,
        unmet: None,
    };
    vec![
        Forbidden(Denial::NoToken),
        Forbidden(Denial::TokenExpired),
        Forbidden(Denial::MissingRole { needed, granted: RequiredRole::Read, token }),
        Forbidden(bucket(Some("cart"))),
        Forbidden(bucket(None)),
        InvalidKey { problem: text("the key is empty; a key has 1 to 1024 bytes") },
        InvalidWrite { problem: text("a value must live for at least 1 millisecond") },
        InvalidCursor,
        ValueTooLarge { bytes: 9_000_000, limit_bytes: 8 << 20 },
        LevelTooHigh { level: Level::Count(4), needed: 4, replicas: 3, unmet: None },
        OperationIdReused,
        UpgradeIncomplete { ability: text("renew a TTL") },
        RingRequest::Plan.refused("there is no ring yet", "run `ringdove status`"),
        RingRequest::Change.refused("no member is named n9", "run `ringdove members`"),
        RingRequest::Force.refused("n2 does not answer", "start it, or leave it out"),
        MalformedFrame { problem: text("a frame is shorter than its header says") },
        ReplyTooLarge { problem: text("it has 9999999 bytes") },
        WrongShard,
        NotForShards,
        ForeignContext,
        UnknownContextFormat { version: 9 },
        TooManySiblings { siblings: 100, limit: 100 },
        TooFewReplicasForRead {
            level: Level::Quorum,
            needed: 2,
            reachable: 2,
            catching_up: true,
            unmet: None,
        },
        write(2, 1, true),
        write(1, 1, false),
        NoReplicaReachable { level: Level::One },
        TooFewAnswers { answered: 1, needed: 3, catching_up: 2, unmet: None },
        ForwardedReadTimedOut,
        ExpiryNotConfirmed,
        ExpiryInDoubt,
        NoHintsWhileLeaving,
        FloorNotReached,
        FloorNotOnAllReplicas,
        FloorNotInHints,
        NotDurable,
        Overloaded,
        InFlightLimit { requests: 4096, bytes: 70_000, awaiting_fsync: 12 },
        QueueFull,
        ShardQueueFull,
        ControlQueueFull,
        PlannerBusy,
        UnreadReplies,
        TooManyLargeBodies,
        ReplyNeedsRoom { bytes: 1 << 20 },
        HintsFull { bytes: 1 << 30 },
        DiskReadTimedOut,
        DiskFailed { cause: text("Input/output error") },
        DiskFull { cause: text("No space left on device") },
        KeyMemoryFull { keys: 9120, limit_bytes: 3 << 19 },
        CorruptValue { dot: Dot::new(Actor::new(1, 0x0a0b_0c0d_0e0f), 4) },
        CorruptHint,
        NoRing,
        NoRingToShow { waiting_for: text("2 more founders") },
        LeftCluster,
        NotAReplica,
        NotAReplicaAfterRead,
        ReplicaReset,
        ContextFromNewerRing,
        Stopping,
        Stopped,
        ControlTimedOut,
        ShardsTimedOut,
        StrictLocalWrite,
        TooFewReplicasInZone {
            zone: text("east"),
            level: Level::Count(2),
            needed: 2,
            replicas: 1,
            unmet: None,
        },
        TooFewReplicasInZone {
            zone: text(""),
            level: Level::Quorum,
            needed: 1,
            replicas: 0,
            unmet: None,
        },
        MemberTooLong { bytes: 5_000, limit_bytes: 4_096 },
        WrongType { data_type: crate::types::DataType::SortedSet },
        IsList,
        NotSeen,
        NeedsSerialBucket,
        CrossSlot,
        TooManySlots,
        SlotLocked,
        TransactionTooLarge { limit_members: 16_384, limit_bytes: 8 << 20 },
        SerialTooLarge { limit_members: 16_384, limit_bytes: 4 << 20 },
        NoMajority { needed: 2, reachable: 1 },
        SerialNotDecided,
        ScriptAbandoned { cause: crate::wire::ScriptFailure::Steps },
        ScriptAbandoned { cause: crate::wire::ScriptFailure::Busy },
        InvalidFeedCursor,
        TooLargeToWatch { limit_members: 16_384 },
        TooManyWatchers { limit: 65_536 },
        BlindDelete,
        NoValueToDelete,
        SortedSetTooLarge,
    ]
}

fn frame<M>(message: M) -> Frame<M> {
    let token = Token(0x0123_4567_89ab_cdef);
    Frame { slot: token.slot(), epoch: Epoch(5), request: 0x99, token, message }
}

fn encoded(reason: &FailureReason) -> Vec<u8> {
    let mut out = Vec::new();
    encode(&frame(Response::Failure(reason.clone())), &mut out).expect("it fits");
    out
}

fn decoded(bytes: &[u8]) -> FailureReason {
    let frame = Frame::split(&mut BytesMut::from(bytes)).expect("valid").expect("whole");
    let Response::Failure(reason) = frame.message else { panic!("{frame:?}") };
    reason
}

/// The name of a reason's variant.
fn name(reason: &FailureReason) -> String {
    format!("{reason:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
}

/// A deserializer that records the variants of the enum that it is asked for.
struct Variants<'a>(&'a mut BTreeSet<String>);

impl<'de> Deserializer<'de> for Variants<'_> {
    type Error = DeError;

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DeError> {
        self.0.extend(variants.iter().map(|name| (*name).to_owned()));
        self.deserialize_any(visitor)
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, DeError> {
        Err(DeError::custom("there is no data"))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
        unit_struct newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

#[test]
fn every_reason_has_an_example() {
    let mut variants = BTreeSet::new();
    FailureReason::deserialize(Variants(&mut variants)).expect_err("there is no data");
    assert_eq!(examples().iter().map(name).collect::<BTreeSet<_>>(), variants);
}

#[test]
fn every_reason_keeps_to_its_vector() {
    let mut text =
        "# Failure frames with a reason: the message, then the whole frame.\n".to_owned();
    for reason in examples() {
        let bytes = encoded(&reason);
        assert_eq!(decoded(&bytes), reason);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        text += &format!("# {}: {reason}\n{hex}\n", name(&reason));
    }
    let path =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/vectors/failure-reasons.txt");
    if std::env::var_os("RINGDOVE_WRITE_VECTORS").is_some() {
        std::fs::write(&path, &text).expect("written");
    }
    let frozen = std::fs::read_to_string(&path).expect("the vector");
    for (frozen, line) in frozen.lines().zip(text.lines()) {
        assert_eq!(line, frozen);
    }
    assert_eq!(text.lines().count(), frozen.lines().count());
}

#[test]
fn a_message_begins_with_its_problem_and_may_end_with_its_remedy() {
    for reason in examples() {
        let message = reason.to_string();
        assert!(message.starts_with(&*reason.problem()), "{message}");
        let rest = message.strip_suffix(&format!("; {}", reason.remedy()));
        assert_eq!(reason.without_remedy(), rest.unwrap_or(&message));
    }
}

#[test]
fn a_reason_of_a_later_release_is_reported_by_its_code_and_message() {
    #[derive(Serialize)]
    enum Later {
        LeaseHeld { holder: &'static str },
        HintsFull { bytes: u64, zone: &'static str },
    }
    #[derive(Serialize)]
    struct Body {
        code: FailureCode,
        message: &'static str,
        reason: Later,
    }
    let (code, message) = (FailureCode::Refused, "ann holds the lease; nothing was done; wait");
    let take = |reason| FailureReason::take(&pack(&Body { code, message, reason })).expect("valid");

    let unknown = take(Later::LeaseHeld { holder: "ann" });
    assert_eq!((unknown.code(), unknown.to_string()), (code, message.to_owned()));
    assert_eq!((&*unknown.problem(), &*unknown.remedy()), (message, code.next()));
    assert_eq!(decoded(&encoded(&unknown)), unknown, "it is forwarded unchanged");

    let with_new_field = take(Later::HintsFull { bytes: 7, zone: "east" });
    assert_eq!(with_new_field, FailureReason::HintsFull { bytes: 7 });
}
