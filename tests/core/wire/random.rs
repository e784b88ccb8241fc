//! Random messages come back as they were sent, and one message has one encoding.

use bytes::{Bytes, BytesMut};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use ringdove_protocol::causality::{
    Actor, Delta, Dot, DotSet, Entry, Meta, Renewal, Renewals, RetiredActors, Value,
};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, MemberNumber, SLOTS, Slot, Token};
use ringdove_protocol::wire::{
    self, FailureReason, KeyBounds, ListedNames, NameRange, Payload, Request, Response, Selection,
    *,
};

use super::{Spoken, read};

pub fn bytes(most: usize) -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..most).prop_map(Bytes::from)
}

pub fn key() -> impl Strategy<Value = Key> {
    ("[a-zA-Z0-9._-]{1,64}", vec(any::<u8>(), 1..100))
        .prop_map(|(bucket, key)| Key::new(&bucket, &key).expect("within the limits"))
}

pub fn dot() -> impl Strategy<Value = Dot> {
    (any::<u64>(), 1..=u64::MAX)
        .prop_map(|(actor, counter)| Dot::new(Actor::from_bits(actor), counter))
}

/// Dots of few actors with gaps between them, so that ranges of every shape come up.
pub fn set() -> impl Strategy<Value = DotSet> {
    let near = (0..4u64, 1..40u64)
        .prop_map(|(actor, counter)| Dot::new(Actor::from_bits(actor << 60), counter));
    let dots = vec(prop_oneof![9 => near, 1 => dot()], 0..30);
    (dots, prop_oneof![3 => Just(0), 1 => 0..=3u32]).prop_map(|(dots, closed)| {
        let dead = RetiredActors::new((1..=3).map(Actor::from_bits).collect()).expect("each once");
        let mut set: DotSet = dots.into_iter().collect();
        set.union(&DotSet::of_retired(closed, &dead));
        set
    })
}

fn meta() -> impl Strategy<Value = Meta> {
    (any::<u128>(), any::<u64>(), ".{0,20}", any::<Option<u64>>(), set()).prop_map(
        |(operation, stamp, writer, ttl_ms, context)| Meta {
            operation,
            stamp,
            writer,
            ttl_ms,
            context,
        },
    )
}

pub fn value() -> impl Strategy<Value = Value> {
    (meta(), bytes(200)).prop_map(|(meta, bytes)| Value { meta, bytes })
}

fn preview() -> impl Strategy<Value = ValuePreview> {
    (meta(), bytes(PREVIEW_BYTES_MAX + 1), any::<u32>()).prop_map(|(meta, head, more)| {
        let len = head.len() as u64 + u64::from(more);
        ValuePreview { meta, head, len }
    })
}

fn renewals() -> impl Strategy<Value = Renewals> {
    let renewal = (dot(), any::<u64>(), any::<Option<u64>>(), set())
        .prop_map(|(value, began, deadline, context)| Renewal { value, began, deadline, context });
    vec((dot(), renewal), 0..3).prop_map(Renewals::from_iter)
}

pub fn delta<V: std::fmt::Debug>(
    value: impl Strategy<Value = V>,
) -> impl Strategy<Value = Delta<V>> {
    (vec((dot(), value), 0..4), option::of(dot()), vec(dot(), 0..4), renewals(), set()).prop_map(
        |(values, deleted, replaced, renewals, context)| Delta {
            values,
            deleted,
            replaced,
            renewals,
            context,
        },
    )
}

fn entry<V: std::fmt::Debug>(value: impl Strategy<Value = V>) -> impl Strategy<Value = Entry<V>> {
    (btree_map(dot(), value, 0..4), renewals(), set()).prop_map(|(values, renewals, residual)| {
        Entry::from_parts(values.into_iter().collect(), residual).with_renewals(renewals)
    })
}

pub fn level() -> impl Strategy<Value = Level> {
    prop_oneof![
        Just(Level::One),
        Just(Level::Quorum),
        Just(Level::All),
        (1..=u8::MAX).prop_map(Level::Count),
    ]
}

fn put() -> impl Strategy<Value = Put> {
    let basis = prop_oneof![
        Just(Basis::Blind),
        Just(Basis::Overwrite),
        bytes(100).prop_map(Basis::Context),
    ];
    let flags = (any::<bool>(), any::<bool>());
    let rest = (any::<u128>(), ".{0,60}", any::<u32>(), any::<bool>(), flags);
    (key(), option::of(bytes(300)), basis, level(), rest).prop_map(
        |(
            key,
            value,
            basis,
            level,
            (operation, writer, timeout_ms, strict, (forwarded, again)),
        )| Put {
            key,
            value,
            basis,
            level,
            strict,
            operation,
            again,
            writer,
            timeout_ms,
            forwarded,
        },
    )
}

fn put_reply() -> impl Strategy<Value = PutReply> {
    let counts = (any::<u8>(), any::<u8>(), any::<u8>(), any::<u16>());
    (any::<bool>(), option::of(dot()), bytes(100), counts).prop_map(
        |(ok, dot, context, (replicas, fallbacks, needed, siblings))| PutReply {
            outcome: if ok { Outcome::Ok } else { Outcome::Unknown },
            dot,
            context,
            owners: replicas,
            fallbacks,
            needed,
            siblings,
        },
    )
}

fn get_reply() -> impl Strategy<Value = GetReply> {
    let sources = select(vec![Source::Owners, Source::Hints, Source::Recovering]);
    let counts = (any::<u16>(), any::<u8>(), any::<u8>(), sources);
    (vec((dot(), value()), 0..4), bytes(100), counts).prop_map(
        |(values, context, (omitted, answered, needed, source))| GetReply {
            values,
            omitted,
            context,
            answered,
            needed,
            source,
        },
    )
}

/// Everything that travels between clients and nodes.
fn request() -> impl Strategy<Value = Payload> {
    let floor = vec(any::<u8>(), 0..9).prop_map(Bytes::from);
    let get = (key(), floor, level(), any::<u32>(), any::<bool>()).prop_map(
        |(key, floor, level, timeout_ms, forwarded)| Get {
            key,
            floor,
            level,
            timeout_ms,
            forwarded,
        },
    );
    let question = prop_oneof![
        ("[a-z]{1,9}", vec(any::<u8>(), 0..40))
            .prop_map(|(bucket, key)| Question::Explain { bucket, key }),
        (option::of("[a-z]{1,9}"), any::<u32>())
            .prop_map(|(bucket, limit)| Question::Siblings { bucket, limit }),
        (option::of("[a-z]{1,9}"), vec(any::<u8>(), 0..9), "[0-9]{0,9}", any::<u32>()).prop_map(
            |(bucket, prefix, after, limit)| Question::Keys { bucket, prefix, after, limit }
        ),
        Just(Question::Status),
        Just(Question::Members),
        Just(Question::Ring),
        vec(proposed(), 0..4).prop_map(|changes| Question::Plan { changes }),
        (".{0,9}", vec(proposed(), 0..4))
            .prop_map(|(basis, changes)| Question::Change { basis, changes }),
        vec(".{0,9}", 0..4).prop_map(|left| Question::Force { left }),
        Just(Question::Doctor),
    ];
    let line = ("[a-z]{1,9}", vec(any::<u8>(), 0..40), any::<u16>())
        .prop_map(|(bucket, key, siblings)| SiblingInfo { bucket, key, siblings });
    let answer = (vec(line, 0..4), any::<bool>(), vec(".{0,9}", 0..3), any::<bool>()).prop_map(
        |(keys, more, missing, lacks_quorum)| {
            Answer::Siblings(SiblingList { keys, more, missing, lacks_quorum })
        },
    );
    let code = prop_oneof![
        Just(FailureCode::Refused),
        Just(FailureCode::BadContext),
        Just(FailureCode::LevelNotMet),
        Just(FailureCode::Overloaded),
        Just(FailureCode::TooManySiblings),
        Just(FailureCode::ReadOnly),
        Just(FailureCode::DiskFull),
        Just(FailureCode::Damaged),
        Just(FailureCode::NotReady),
    ];
    prop_oneof![
        (put(), any::<Option<u64>>()).prop_map(|(put, age_ms)| {
            let age_ms = age_ms.filter(|_| put.again);
            Payload::Request(Request::Put(Write { age_ms, ..Write::from(put) }))
        }),
        put_reply().prop_map(|it| Payload::Response(Response::PutReply(it))),
        get.prop_map(|it| Payload::Request(Request::from(it))),
        get_reply().prop_map(|it| Payload::Response(Response::GetReply(it))),
        question.prop_map(|it| Payload::Request(Request::Question(it))),
        answer.prop_map(|it| Payload::Response(Response::Answer(it))),
        (code, ".{0,80}").prop_map(|(code, words)| Payload::Response(Response::Failure(
            FailureReason::other(code, words)
        ))),
    ]
}

/// A ring change in a question.
fn proposed() -> impl Strategy<Value = ProposedChange> {
    prop_oneof![
        (".{0,9}", any::<u32>()).prop_map(|(zone, weight)| ProposedChange::Join { zone, weight }),
        (".{0,9}", any::<bool>()).prop_map(|(member, lost)| ProposedChange::Leave { member, lost }),
        (".{0,9}", option::of(".{0,9}"), option::of(".{0,9}"), any::<bool>()).prop_map(
            |(member, zone, with, lost)| ProposedChange::Replace { member, zone, with, lost }
        ),
        any::<bool>().prop_map(ProposedChange::Manual),
        (vec(any::<u32>(), 0..3), any::<bool>())
            .prop_map(|(tokens, only)| ProposedChange::Revoke { tokens, only }),
        select(vec![
            ProposedChange::Rebalance,
            ProposedChange::Pause,
            ProposedChange::Resume,
            ProposedChange::Abort
        ]),
        (".{0,9}", any::<u32>())
            .prop_map(|(member, weight)| ProposedChange::Weight { member, weight }),
        (".{0,9}", ".{0,9}").prop_map(|(member, zone)| ProposedChange::Zone { member, zone }),
    ]
}

/// Messages between members about single keys.
fn about_a_key() -> impl Strategy<Value = PeerMessage> {
    let reason =
        select(vec![StoreReason::Write, StoreReason::Repair, StoreReason::Hint, StoreReason::Sync]);
    let store = (key(), delta(value()), reason, any::<bool>()).prop_map(
        |(key, delta, reason, overwrites)| Store {
            key,
            delta,
            reason,
            overwrites,
            local: !overwrites,
        },
    );
    let hint = (any::<u16>(), key(), delta(value())).prop_map(|(owed_to, key, delta)| KeepHint {
        owed_to: MemberNumber(owed_to),
        key,
        delta,
    });
    let decline = prop_oneof![
        Just(Decline::Overloaded),
        Just(Decline::ReadOnly),
        Just(Decline::Full),
        Just(Decline::NotMine),
        Just(Decline::OtherRing),
        Just(Decline::Damaged),
        Just(Decline::Unsettled),
    ];
    let hints = vec((any::<u16>().prop_map(MemberNumber), delta(preview())), 0..3);
    let inspected = (set(), entry(preview()), hints).prop_map(|(clock, entry, hints)| Inspected {
        clock,
        entry,
        hints,
    });
    let attempt = (dot(), any::<u32>()).prop_map(|(dot, checksum)| WriteAttempt { dot, checksum });
    let recalled = (option::of(attempt), any::<u64>())
        .prop_map(|(attempt, reach_ms)| Recalled { attempt, reach_ms });
    prop_oneof![
        store.prop_map(PeerMessage::Store),
        hint.prop_map(PeerMessage::KeepHint),
        Just(PeerMessage::Stored),
        set().prop_map(PeerMessage::StoredBeside),
        Just(PeerMessage::Kept),
        decline.prop_map(PeerMessage::Declined),
        (key(), vec(dot(), 0..9), any::<bool>(), any::<Option<u128>>()).prop_map(
            |(key, have, synced, operation)| {
                let digest = have.len() % 2 == 1;
                PeerMessage::Fetch(Fetch { key, have, synced, local: synced, digest, operation })
            }
        ),
        (any::<[bool; 2]>(), set(), entry(option::of(value())), option::of(recalled)).prop_map(
            |([recovering, has_subkeys], clock, entry, recalled)| {
                PeerMessage::Fetched(Fetched { recovering, has_subkeys, clock, entry, recalled })
            }
        ),
        key().prop_map(|key| PeerMessage::Inspect(Inspect { key })),
        inspected.prop_map(PeerMessage::Inspected),
    ]
}

/// Messages between members about whole slots.
fn anti_entropy() -> impl Strategy<Value = PeerMessage> {
    let slot = || (0..SLOTS).prop_map(|number| Slot::new(number).expect("below the last"));
    let partitions = vec((slot(), any::<u64>()), 0..9);
    let summary = (any::<u16>(), any::<u16>(), partitions, any::<bool>()).prop_map(
        |(class, classes, partitions, recovering)| Summary {
            class,
            classes,
            partitions,
            recovering,
        },
    );
    let equal = (vec(slot(), 0..9), vec(slot(), 0..9));
    let slots = vec((slot(), any::<u64>()), 0..9);
    let hashes = (slots, vec(slot(), 0..9), any::<u16>(), equal).prop_map(
        |(slots, partitions, class, (equal, recovering))| SlotHashes {
            slots,
            partitions,
            class,
            classes: 64,
            equal,
            recovering,
        },
    );
    let ask = (any::<u64>(), set(), option::of(key()), option::of(set()))
        .prop_map(|(nonce, clock, after, began)| PageRequest { nonce, clock, after, began });
    let entries = vec((key(), entry(option::of(value()))), 0..4);
    let deletes = vec((dot(), key()), 0..4);
    let range = (option::of(key()), option::of(key()));
    let page = (any::<u64>(), set(), set(), range, entries, deletes, option::of(set())).prop_map(
        |(nonce, clock, began, (after, upto), entries, deletes, mark)| AntiEntropyPage {
            nonce,
            clock,
            began,
            after,
            upto,
            entries,
            deletes,
            mark,
        },
    );
    let wanted = vec(slot(), 0..9).prop_map(|slots| ClocksWanted { slots });
    let clocks = vec((slot(), set()), 0..9).prop_map(|clocks| Clocks { clocks });
    let count = (any::<u16>(), any::<u16>(), option::of("[a-z]{1,9}"), any::<u32>())
        .prop_map(|(class, classes, bucket, limit)| Count { class, classes, bucket, limit });
    let numbers = (any::<[u64; 6]>(), any::<bool>());
    let missed = vec(any::<u16>().prop_map(MemberNumber), 0..3);
    let counted = (numbers, missed, vec((key(), any::<u16>()), 0..4)).prop_map(
        |(([keys, bytes, conflicts, hints, recovering, behind], more), missed, siblings)| Counted {
            keys,
            bytes,
            conflicts,
            hints,
            recovering,
            missed,
            siblings,
            more,
            behind,
        },
    );
    let wanted_keys = (option::of("[a-z]{1,9}"), vec(any::<u8>(), 0..9))
        .prop_map(|(bucket, prefix)| KeyFilter { bucket, prefix });
    let name = || vec(any::<u8>(), 1..9);
    let selection = option::of(prop_oneof![
        vec(key(), 0..4).prop_map(Selection::Keys),
        (name(), name(), name()).prop_map(|(from, start, end)| Selection::Names(NameRange {
            from,
            bounds: KeyBounds::new(start, end)
        })),
    ]);
    let list = (any::<[u16; 2]>(), any::<[u64; 2]>(), wanted_keys, any::<[u32; 2]>(), selection)
        .prop_map(|([class, classes], [from, through], wanted, [limit, bytes], selection)| List {
            class,
            classes,
            from: Token(from),
            through: Token(through),
            wanted,
            limit,
            bytes,
            is_sparse: limit % 2 == 0,
            began_ms: (limit % 3 == 0).then_some(limit.into()),
            selection,
        });
    let listed_slot =
        (slot(), any::<bool>(), set(), vec(dot(), 0..3), vec((key(), entry(Just(()))), 0..4))
            .prop_map(|(slot, counts, clock, expired, keys)| ListedSlot {
                slot,
                counts,
                clock,
                expired,
                keys,
            });
    let names =
        (vec(key(), 0..4), option::of(name())).prop_map(|(keys, next)| ListedNames { keys, next });
    let listed = (any::<u64>(), vec(listed_slot, 0..4), option::of(names))
        .prop_map(|(through, slots, names)| Listed { through: Token(through), slots, names });
    prop_oneof![
        list.prop_map(PeerMessage::List),
        listed.prop_map(PeerMessage::Listed),
        summary.prop_map(PeerMessage::Summary),
        hashes.prop_map(PeerMessage::SlotHashes),
        wanted.prop_map(PeerMessage::ClocksWanted),
        clocks.prop_map(PeerMessage::Clocks),
        vec(slot(), 0..9)
            .prop_map(|slots| PeerMessage::ClosingWanted(RetiredDotsRequest { slots })),
        (any::<u32>(), vec((slot(), set()), 0..9)).prop_map(|(listed, reports)| {
            PeerMessage::Closing(RetiredDotsReport { listed, reports })
        }),
        ask.prop_map(PeerMessage::Ask),
        page.prop_map(PeerMessage::Page),
        count.prop_map(PeerMessage::Count),
        counted.prop_map(PeerMessage::Counted),
    ]
}

pub fn frame() -> impl Strategy<Value = Frame> {
    let message = prop_oneof![
        request().boxed(),
        about_a_key().prop_map(Payload::Peer).boxed(),
        anti_entropy().prop_map(Payload::Peer).boxed()
    ];
    (0..SLOTS, any::<u32>(), any::<u64>(), any::<u64>(), message).prop_map(
        |(slot, epoch, request, token, message)| Frame {
            slot: Slot::new(slot).expect("below the last"),
            epoch: Epoch(epoch),
            request,
            token: Token(token),
            message,
        },
    )
}

proptest! {
    #[test]
    fn a_random_message_comes_back(frame in frame()) {
        let sent = Spoken::Message(frame);
        prop_assert_eq!(read(&sent.encode()), Ok(Some(sent)));
    }

    #[test]
    fn frames_come_apart_where_they_were_joined(
        frames in vec(frame(), 1..5),
        cuts in vec(1..200usize, 1..20),
    ) {
        let mut stream = Vec::new();
        for frame in &frames {
            wire::encode(frame, &mut stream).expect("it fits");
        }
        // However the network cuts the stream, the same frames come out.
        let (mut buffer, mut found, mut cuts) = (BytesMut::new(), Vec::new(), cuts.iter().cycle());
        let mut rest = &stream[..];
        while !rest.is_empty() {
            let len = rest.len().min(*cuts.next().expect("a cycle"));
            buffer.extend_from_slice(&rest[..len]);
            rest = &rest[len..];
            while let Some(frame) = Frame::split(&mut buffer).expect("frames") {
                found.push(frame);
            }
        }
        prop_assert_eq!(found, frames);
        prop_assert!(buffer.is_empty());
    }
}
