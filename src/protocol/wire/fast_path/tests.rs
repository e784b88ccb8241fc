//! Checks that the fast path reads the same fields from a frame as the full decoder.

use super::*;
use crate::causality::{Actor, Delta, DotSet, Entry, Meta, Value};
use crate::ring::Epoch;
use crate::types::DataType;
use crate::wire::{
    Basis, Content, Fetch, Fetched, Frame, Get, Header, NAME_BYTES_MAX, Payload, PeerMessage, Put,
    Request, Store, StoreReason, Write, WriteBatch, encode, peek,
};
use bytes::Bytes;

/// One frame of each kind that takes the fast path.
fn frames() -> Vec<Vec<u8>> {
    let key = Key::new("default", b"ann").expect("a key");
    let dot = Dot::new(Actor::new(1, 2), 3);
    let context: DotSet = [1, 2].map(|counter| Dot::new(dot.actor, counter)).into_iter().collect();
    let meta = Meta { operation: 7, stamp: 8, writer: "ann".into(), ttl_ms: None, context };
    let value = Value { meta, bytes: "tea".into() };
    let delta = Delta::put(dot, value.clone(), value.meta.context.clone());
    let (level, timeout_ms, forwarded) = (Level::Quorum, 9, false);
    let put = |basis| Put {
        key: key.clone(),
        value: Some("tea".into()),
        basis,
        level,
        strict: true,
        operation: 7,
        again: false,
        writer: "ann".into(),
        timeout_ms,
        forwarded,
    };
    let store = Store {
        key: key.clone(),
        delta,
        reason: StoreReason::Write,
        overwrites: true,
        local: false,
    };
    let entry = Entry::from_parts(vec![(dot, None)], DotSet::EMPTY);
    let clock = value.meta.context.clone();
    let messages: Vec<Payload> = vec![
        Payload::Request(Request::from(put(Basis::Overwrite))),
        Payload::Request(Request::from(put(Basis::Context("token".into())))),
        Payload::Request(Request::from(Put { value: None, ..put(Basis::Overwrite) })),
        PeerMessage::Store(Store { delta: Delta::delete(dot, clock.clone()), ..store.clone() })
            .into(),
        Payload::Request(Request::from(Get {
            key: key.clone(),
            floor: Bytes::new(),
            level,
            timeout_ms,
            forwarded,
        })),
        PeerMessage::Store(store).into(),
        PeerMessage::Stored.into(),
        PeerMessage::Fetch(Fetch {
            key: key.clone(),
            have: vec![dot],
            synced: false,
            local: false,
            digest: false,
            operation: None,
        })
        .into(),
        PeerMessage::Fetch(Fetch {
            key: key.clone(),
            have: vec![dot, Dot::new(dot.actor, 4)],
            synced: false,
            local: false,
            digest: false,
            operation: None,
        })
        .into(),
        PeerMessage::Fetched(Fetched {
            recovering: false,
            has_subkeys: false,
            clock,
            entry,
            recalled: None,
        })
        .into(),
    ];
    let token = Token::of(&key);
    let frame = |message| {
        let mut bytes = Vec::new();
        let frame = Frame { slot: token.slot(), epoch: Epoch(4), request: 5, token, message };
        encode(&frame, &mut bytes).expect("it fits into a frame");
        bytes
    };
    messages.into_iter().map(frame).collect()
}

#[test]
fn common_frames_are_read_in_place() {
    for bytes in frames() {
        let header = peek(&bytes).expect("a frame").expect("all of it");
        let fast = MessageRef::read(header.kind, &bytes[crate::wire::HEADER_BYTES..]);
        let fast = fast.unwrap_or_else(|| panic!("{} takes the fast path", header.kind));
        assert_eq!(fast.token().unwrap_or(header.token), header.token);
        match (
            fast,
            Frame::<Payload>::split(&mut bytes.as_slice().into())
                .expect("valid")
                .expect("whole")
                .message,
        ) {
            (MessageRef::Put(fast), Payload::Request(Request::Put(Write { put, .. }))) => {
                assert_eq!((fast.key, fast.value), (put.key.as_bytes(), put.value.as_deref()));
                assert_eq!((fast.operation, fast.writer), (put.operation, &*put.writer));
            }
            (MessageRef::Store(fast), Payload::Peer(PeerMessage::Store(store))) => {
                assert_eq!(store.delta.dots().collect::<Vec<_>>(), [fast.dot]);
            }
            (MessageRef::Fetch(fast), Payload::Peer(PeerMessage::Fetch(fetch))) => {
                assert_eq!(fetch.have, Vec::from_iter(fast.have.into_iter().chain(fast.renewal)));
            }
            (MessageRef::Fetched(fast), Payload::Peer(PeerMessage::Fetched(fetched))) => {
                assert_eq!(fetched.entry.dots().collect::<Vec<_>>(), Vec::from_iter(fast.value));
            }
            (MessageRef::Get(_), Payload::Request(Request::Get(_))) | (MessageRef::Stored, _) => {}
            (fast, message) => panic!("{fast:?} is not {message:?}"),
        }
    }
}

#[test]
fn the_fast_path_accepts_nothing_that_the_decoder_refuses() {
    for mut frame in frames() {
        let header = peek(&frame).expect("a frame").expect("all of it");
        let body = frame.split_off(crate::wire::HEADER_BYTES);
        let is_message = |body: &[u8]| Payload::decode(&header, &body.to_vec().into()).is_ok();
        for at in 0..body.len() {
            let short = &body[..at];
            assert!(
                MessageRef::read(header.kind, short).is_none() || is_message(short),
                "{short:?}"
            );
            let mut other = body.clone();
            for byte in 0..=u8::MAX {
                other[at] = byte;
                assert!(
                    MessageRef::read(header.kind, &other).is_none() || is_message(&other),
                    "{other:?}"
                );
            }
        }
    }
}

#[test]
fn a_request_takes_the_fast_path_exactly_as_its_frame_would() {
    let frame =
        Frame::<Payload>::split(&mut frames()[0].as_slice().into()).expect("valid").expect("whole");
    let Payload::Request(Request::Put(Write { put, .. })) = frame.message.clone() else {
        panic!("a put")
    };
    let mut puts = vec![
        Put { again: true, ..put.clone() },
        Put { writer: "w".repeat(NAME_BYTES_MAX + 1), ..put.clone() },
        Put { writer: "ann\0+90000".to_owned(), ..put.clone() },
    ];
    for basis in [Basis::Blind, Basis::Overwrite, Basis::Context("token".into())] {
        puts.push(Put { basis: basis.clone(), ..put.clone() });
        puts.push(Put { basis, value: None, ..put.clone() });
    }
    let ttls = [None, Some(Ttl::of_ms(0)), Some(Ttl::of_ms(5)), Some(Ttl::until(9, 2))];
    let writes = puts.iter().flat_map(|put| ttls.map(|ttl| Write::from(put.clone()).with_ttl(ttl)));
    let reads = ["", "floor"].map(|floor| {
        let (key, floor) = (put.key.clone(), Bytes::from(floor));
        Request::Get(Get { key, floor, level: Level::All, timeout_ms: 9, forwarded: false }.into())
    });
    let mut taken = 0;
    for request in writes.map(Request::Put).chain(reads) {
        let mut bytes = Vec::new();
        encode(&frame.clone().map(|_| request.clone()), &mut bytes).expect("it fits into a frame");
        let framed = MessageRef::read(request.kind(), &bytes[crate::wire::HEADER_BYTES..]);
        assert_eq!(format!("{:?}", MessageRef::of(&request)), format!("{framed:?}"), "{request:?}");
        taken += usize::from(framed.is_some());
    }
    assert_eq!(taken, 9, "how many requests qualify");
}

#[test]
fn an_answer_tells_whether_the_key_has_subkeys() {
    let mut body = frames().pop().expect("a `Fetched`").split_off(crate::wire::HEADER_BYTES);
    let has_subkeys = [0, HAS_SUBKEYS, HAS_SUBKEYS | 1].map(|flags| {
        body[0] = flags;
        FetchedRef::read(Reader::new(&body)).map(|fetched| fetched.has_subkeys)
    });
    assert_eq!(has_subkeys, [Some(false), Some(true), None]);
}

#[test]
fn a_batch_is_read_in_place_only_as_the_decoder_reads_it() {
    let key = Key::new("default", b"ann").expect("a key");
    let (subkey, actor) = (Subkey::member(DataType::Hash, b"f").key(&key), Actor::new(1, 2));
    let needs = DotSet::of(Dot::new(actor, 1));
    let meta = Meta { context: needs.clone(), ..Meta::default() };
    let delta = Delta::put(Dot::new(actor, 2), Value { meta, bytes: "tea".into() }, needs.clone());
    let (deltas, mut body) = (vec![(subkey, delta)], Vec::new());
    WriteBatch::new(key, needs, deltas).put_body(&mut body);
    assert!(BatchRef::read(&body).is_some());
    let changed = |at: usize, byte| [&body[..at], &[byte], &body[at + 1..]].concat();
    let changed = (0..body.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| changed(at, byte)));
    for body in changed.chain((0..body.len()).map(|len| body[..len].to_vec())) {
        let Some(BatchRef { key, needs, checks_rivals, store }) = BatchRef::read(&body) else {
            continue;
        };
        let decoded = Payload::decode(&Header::new(Kind::WriteBatch), &body.clone().into());
        let Ok(Payload::WriteBatch(batch)) = decoded else { panic!("{body:?}: {decoded:?}") };
        assert_eq!(checks_rivals, batch.rival_check != crate::wire::RivalCheck::None);
        let [(subkey, delta)] = &batch.deltas[..] else { panic!("{batch:?}") };
        let [(dot, value)] = &delta.values[..] else { panic!("{batch:?}") };
        let (mut fields, mut read) = (Vec::new(), Vec::new());
        [&batch.needs, &delta.context].iter().for_each(|set| set.encode(&mut fields));
        value.encode(&mut fields);
        read.extend(
            [
                needs.as_bytes(),
                store.seen.as_bytes(),
                store.value.expect("a batch has a value").as_bytes(),
            ]
            .concat(),
        );
        assert_eq!((key, store.key), (batch.key.as_bytes(), subkey.as_bytes()));
        assert_eq!((read, store.dot, None), (fields, *dot, batch.owed_to));
        assert!(subkey.is_subkey() && delta.dots().count() == 1 && delta.replaced.is_empty());
    }
}

#[test]
fn a_ttl_stays_on_the_fast_path() {
    let first = &frames()[0];
    let frame =
        Frame::<Payload>::split(&mut first.as_slice().into()).expect("valid").expect("whole");
    let Payload::Request(Request::Put(Write { put, .. })) = frame.message.clone() else {
        panic!("a put")
    };
    let read = |ttl| {
        let (write, mut bytes) = (Write::from(put.clone()).with_ttl(ttl), Vec::new());
        encode(&frame.clone().map(|_| Request::Put(write)), &mut bytes).expect("fits");
        let Some(MessageRef::Put(put)) =
            MessageRef::read(Kind::Put, &bytes[crate::wire::HEADER_BYTES..])
        else {
            return None;
        };
        assert_eq!((put.writer, put.value), ("ann", Some(&b"tea"[..])));
        put.ttl
    };
    let (ttl, deadline) = (Ttl::of_ms(90_000), Ttl::until(100_000, 10_000));
    assert_eq!([ttl, deadline, Ttl::of_ms(0)].map(read), [Some(ttl), Some(deadline), None]);
}
