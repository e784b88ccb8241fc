//! The table of requests, checked against the sample of every frame kind.

use bytes::BytesMut;
use ringdove_protocol::wire::{
    EpochRule, ExchangeRole, Frame, HeaderSpec, Kind, Payload, PeerMessage, RequiredRole,
    SideEffect, StoreReason, Way,
};

use super::samples::sample;

/// The sample of each kind that travels after the handshake of a client or of a lane.
fn payloads() -> impl Iterator<Item = Payload> {
    let is_payload = |kind: &&Kind| [Way::Request, Way::Reply, Way::Lane].contains(&kind.way());
    Kind::ALL.iter().filter(is_payload).map(|kind| {
        let mut bytes = BytesMut::from(&sample(*kind).spoken.encode()[..]);
        Frame::split(&mut bytes).expect("a frame").expect("all of it").message
    })
}

#[test]
fn a_header_says_the_same_as_the_request_behind_it() {
    for payload in payloads() {
        let of_request = match &payload {
            Payload::Request(request) => {
                let spec = request.spec();
                spec.keyed().map(|_| HeaderSpec { role: spec.role, label: spec.label })
            }
            Payload::Response(_)
            | Payload::Peer(_)
            | Payload::Publish(_)
            | Payload::Activity(_)
            | Payload::Batched(_)
            | Payload::Time(_)
            | Payload::Copy(_)
            | Payload::Wait(_)
            | Payload::Relay(_)
            | Payload::Relayed(_)
            | Payload::WriteBatch(_) => None,
        };
        assert_eq!(HeaderSpec::of(payload.kind()), of_request, "{}", payload.kind());
    }
}

#[test]
fn a_request_with_an_effect_needs_more_than_the_role_to_read() {
    for payload in payloads() {
        let Payload::Request(request) = payload else { continue };
        let spec = request.spec();
        assert_eq!(spec.effect == SideEffect::None, spec.role == RequiredRole::Read, "{request:?}");
    }
}

#[test]
fn only_what_counts_for_a_quorum_is_fenced() {
    let with_rule = |rule| -> Vec<Kind> {
        let payloads = payloads().map(|mut payload| {
            if let Payload::Peer(PeerMessage::Store(store)) = &mut payload {
                store.reason = StoreReason::Write;
            }
            payload
        });
        payloads.filter(|it| it.spec().epoch == rule).map(|it| it.kind()).collect()
    };
    assert_eq!(with_rule(EpochRule::Fenced), [Kind::Store, Kind::Fetch, Kind::WriteBatch]);
    // The frames of a relay contain a `Store`, which is fenced when it is unwrapped.
    let unfenced =
        [Kind::Put, Kind::Get, Kind::Operation, Kind::KeepHint, Kind::Relay, Kind::Relayed];
    assert_eq!(with_rule(EpochRule::ReplicaSet), unfenced);
}

#[test]
fn a_message_that_brings_a_change_names_its_key_and_its_replica_set() {
    // Batched commands are for many keys, and their receiver coordinates them under its own ring.
    let brings_one = |kind: Kind| kind.part() == ExchangeRole::Brings && kind != Kind::CommandBatch;
    for payload in payloads().filter(|payload| brings_one(payload.kind())) {
        let spec = payload.spec();
        assert!(spec.key.is_some() && spec.epoch != EpochRule::Ring, "{}", payload.kind());
    }
}
