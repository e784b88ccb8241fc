//! Typed failures from end to end: their fields reach the client through a forwarding node, and
//! clients of an earlier release get the bytes that they know.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use bytes::{Bytes, BytesMut};
use ringdove::client::{ClientError, FailureReason, ProposedChange, RequestError, RingRequest};
use ringdove::rt;
use ringdove::server::NodeConfig;
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::wire::{
    self, Basis, Failure, FailureCode, Frame, Greeting, Header, Hello, Kind, Level, Message,
    PROTOCOL_FAILURE_REASONS, Purpose, Put, Question, Response,
};

use super::{Cluster, TIMEOUT, key};
use crate::start_node;

#[test]
fn a_reason_keeps_its_fields_through_every_node() {
    // With four members and three replicas, one node forwards each key.
    let cluster = Cluster::start(&[1, 1, 1, 1]);
    for node in 0..4 {
        let client = cluster.client(node).with_error_type::<RequestError>();
        match rt::block_on(client.get(&key("ann")).level(Level::Count(9)).send()) {
            Err(RequestError::Refused(FailureReason::LevelTooHigh {
                level: Level::Count(9),
                needed: 9,
                replicas: 3,
                ..
            })) => {}
            other => panic!("n{node}: {other:?}"),
        }
    }

    let released = rt::block_on(cluster.client(0).get(&key("ann")).level(Level::Count(9)).send());
    let message = "read level 9 needs 9 replicas, and the key has 3; nothing was done; use a lower read level";
    assert_eq!(released, Err(ClientError::Refused(Failure::new(FailureCode::Refused, message))));
}

#[test]
fn a_refused_ring_change_has_its_problem_and_remedy_as_fields() {
    let cluster = Cluster::start(&[1, 1]);
    // The leader finds that the plan is stale, and one of the two nodes is not the leader.
    for node in 0..2 {
        let client = cluster.client(node).with_error_type::<RequestError>();
        let changes = vec![ProposedChange::Rebalance];
        let asked = rt::block_on(client.ask(Question::Change { basis: "stale".into(), changes }));
        let Err(RequestError::Refused(FailureReason::RingRequestRefused {
            request: RingRequest::Change,
            problem,
            remedy,
            ..
        })) = asked
        else {
            panic!("n{node}: {asked:?}")
        };
        assert_eq!((&*problem, &*remedy), ("plan stale no longer holds", "plan the change again"));
    }
}

/// Sends one write as a client that speaks `protocol`, and returns the reply as it arrived.
fn raw_reply(addr: SocketAddr, protocol: u16, level: Level, value: Vec<u8>) -> (Header, Bytes) {
    let mut stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut buffer = BytesMut::new();
    let mut exchange = |request: &[u8]| {
        stream.write_all(request).unwrap();
        loop {
            if let Some(frame) = wire::split_raw(&mut buffer).unwrap() {
                return frame;
            }
            let mut chunk = [0; 4096];
            let read = stream.read(&mut chunk).unwrap();
            assert!(read > 0, "closed without a reply");
            buffer.extend_from_slice(&chunk[..read]);
        }
    };
    let purpose = Purpose::Client { name: "raw".to_owned() };
    let mut bytes = Vec::new();
    let hello = Hello { protocol_max: protocol, ..Hello::new(purpose) };
    Greeting::Hello(hello).encode(&mut bytes).unwrap();
    assert_eq!(exchange(&bytes).0.kind, Kind::Welcome);

    let token = Token::of(&key("ann"));
    let message = Message::Put(Put {
        key: key("ann"),
        value: Some(value.into()),
        basis: Basis::Overwrite,
        level,
        strict: false,
        operation: 1,
        again: false,
        writer: "raw".to_owned(),
        timeout_ms: 5000,
        forwarded: false,
    });
    bytes.clear();
    let frame = Frame { slot: token.slot(), epoch: Epoch(0), request: 1, token, message };
    wire::encode(&frame, &mut bytes).unwrap();
    exchange(&bytes)
}

#[test]
fn only_clients_of_a_new_protocol_are_sent_a_reason() {
    let mut cluster = Cluster::start(&[1]);
    cluster.nodes[0] = None;
    let mut config: NodeConfig = cluster.config(0);
    config.limits.request_bytes = 500;
    cluster.nodes[0] = Some(start_node(config));
    cluster.wait_until_whole();

    // The slow path refuses the first write, and the fast path sheds the second.
    for (level, bytes) in [(Level::Count(9), 1), (Level::Quorum, 501)] {
        let reply = |protocol| raw_reply(cluster.addrs[0], protocol, level, vec![0; bytes]);
        let (header, body) = reply(PROTOCOL_FAILURE_REASONS);
        let Response::Failure(reason) = Frame::decode(header, &body).unwrap().message else {
            panic!("it was not refused")
        };
        match level {
            Level::Quorum => assert!(matches!(reason, FailureReason::InFlightLimit { .. })),
            _ => assert!(matches!(reason, FailureReason::LevelTooHigh { .. }), "{reason:?}"),
        }
        let mut released = Vec::new();
        Failure::from(&reason).put(&mut released);
        assert_eq!(reply(PROTOCOL_FAILURE_REASONS - 1).1, released, "{reason:?}");
    }
}
