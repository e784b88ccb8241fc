//! The limits of a node's settings, and those that a Redis session enforces by itself.

use std::net::UdpSocket;

use bytes::Bytes;
use ringdove::server::{Node, NodeConfig};
use ringdove_protocol::wire::{Answer, KeyInfo, KeyPage, Response};
use ringdove_resp::{Chunks, Parser, Session, Settings};

use crate::free_addr;
use crate::tools::node_config;

#[test]
fn a_node_starts_with_256_seeds_or_64_shards_and_not_with_more() {
    let start = |seeds: u16, shards: u16| {
        let directory = tempfile::tempdir().unwrap();
        let listen = free_addr();
        let silent = Vec::from_iter((0..seeds).map(|_| UdpSocket::bind("127.0.0.1:0").unwrap()));
        let config = NodeConfig {
            listen,
            seeds: silent.iter().map(|it| it.local_addr().unwrap().to_string()).collect(),
            shards: Some(shards),
            pages: Some(directory.path().to_owned()),
            ..node_config(directory.path().join("n"))
        };
        Node::start(config).map(Node::kill).map_err(|error| error.to_string())
    };
    assert_eq!(start(256, 1), Ok(()));
    assert!(start(257, 1).is_err_and(|why| why.contains("at most 256")));
    assert_eq!(start(0, 64), Ok(()));
    assert!(start(0, 128).is_err_and(|why| why.contains("64")));
}

#[test]
fn keys_returns_100_000_keys_which_count_toward_the_buffers() {
    for (count, start) in [(100_000, "*100000\r\n"), (100_001, "-ERR more than 100000")] {
        let mut session = Session::new(Settings::new(1, 0));
        let mut requests = Vec::new();
        let mut out = Chunks::default();
        session.command(vec!["KEYS".into(), "*".into()], 0, &mut requests, &mut out);
        let key = KeyInfo { bucket: String::new(), key: vec![b'k'; 20], siblings: 1 };
        for (len, next) in [(count - 1, "1"), (1, "")] {
            assert_eq!(session.held() > 20 * count, next.is_empty());
            let page =
                KeyPage { keys: vec![key.clone(); len], next: next.into(), missing: Vec::new() };
            let (request, _) = requests.pop().unwrap();
            session.answer(
                request,
                Response::Answer(Answer::Keys(page)),
                0,
                &mut requests,
                &mut out,
            );
        }
        assert_eq!(session.has_yielded(), count == 100_000, "a long reply is encoded in steps");
        while session.has_yielded() {
            session.resume(0, &mut requests, &mut out);
        }
        assert!(out.first().starts_with(start.as_bytes()));
        assert_eq!(session.held(), 0);
    }
}

#[test]
fn a_transaction_may_have_64_mib() {
    let mut session = Session::new(Settings::new(1, 0));
    let mut run = |arguments| {
        let mut out = Chunks::default();
        session.command(arguments, 0, &mut Vec::new(), &mut out);
        String::from_utf8_lossy(out.first()).into_owned()
    };
    run(vec!["MULTI".into()]);
    let value = Bytes::from(vec![0; (8 << 20) - 256]);
    for _ in 0..8 {
        assert_eq!(run(vec!["ECHO".into(), value.clone()]), "+QUEUED\r\n");
    }
    assert!(run(vec!["ECHO".into(), value.slice(..2_048)]).contains("at most 64 MiB"));
}

#[test]
fn a_command_may_have_1_048_576_arguments_and_an_inline_one_64_kib() {
    let accepts = |input: String| Parser::default().parse(input.as_bytes()).is_ok();
    let with_arguments = |count: usize| accepts(format!("*{count}\r\n"));
    assert_eq!([1 << 20, (1 << 20) + 1].map(with_arguments), [true, false]);
    let inline = |len: usize| accepts(format!("{}\r\n", "x".repeat(len - 2)));
    assert_eq!([64 << 10, (64 << 10) + 1].map(inline), [true, false]);
}
