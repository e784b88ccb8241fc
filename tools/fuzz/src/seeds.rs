//! The seed corpus: the golden vectors and fixtures in `tests`, and messages built from them.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use data_encoding::HEXLOWER;
use ringdove::security::{ClusterSecret, Grant, Role, Token};
use ringdove_protocol::causality::{Actor, Dot, DotSet};
use ringdove_protocol::ring::steps::SettingChange;
use ringdove_protocol::wire::control::{ChangeRequest, ControlMessage, Vote};
use ringdove_protocol::wire::{HEADER_BYTES, peek, split_raw};

/// The files of a folder in `tests`, by name.
fn files(folder: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests").join(folder);
    let entries = fs::read_dir(&folder).unwrap_or_else(|why| panic!("{}: {why}", folder.display()));
    let mut files: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
    files.sort();
    files
}

/// The frozen bytes of a folder: hex with comments.
fn frozen(folder: &str, is_wanted: impl Fn(&str) -> bool) -> Vec<Vec<u8>> {
    let is_wanted = |file: &PathBuf| is_wanted(&file.to_string_lossy());
    let read = |file: PathBuf| {
        let text = fs::read_to_string(file).expect("a readable file");
        let digits = text.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
        HEXLOWER.decode(digits.collect::<String>().as_bytes()).expect("hex")
    };
    files(folder).into_iter().filter(is_wanted).map(read).collect()
}

pub(crate) fn frames() -> Vec<Vec<u8>> {
    let ttls = frozen("vectors", |file| file.contains("renewal-") || file.contains("ttl-put"));
    let types = frozen("vectors", |file| file.contains("/vectors/types-"));
    let names = ["/vectors/serial-", "/vectors/watch", "/vectors/feed-"];
    let others = frozen("vectors", |file| names.iter().any(|name| file.contains(name)));
    [frozen("vectors/wire", |_| true), ttls, types, others, failures()].concat()
}

/// A frame for each reason of a failure. Their vector holds one after the other.
fn failures() -> Vec<Vec<u8>> {
    let all = frozen("vectors", |file| file.contains("failure-reasons")).concat();
    let mut rest = &all[..];
    let next = || {
        let header = peek(rest).expect("a frozen frame")?;
        rest.split_off(..header.frame_bytes()).map(<[u8]>::to_vec)
    };
    std::iter::from_fn(next).collect()
}

/// The bodies of the frozen operations.
pub(crate) fn operations() -> Vec<Vec<u8>> {
    let operation = frozen("vectors/wire", |file| file.contains("Operation")).concat();
    let commands = frozen("vectors", |file| file.contains("types-commands")).concat();
    vec![operation[HEADER_BYTES..].to_vec(), commands[HEADER_BYTES..].to_vec()]
}

pub(crate) fn datagrams() -> Vec<Vec<u8>> {
    frozen("vectors/datagram", |file| !file.contains("control-state"))
}

pub(crate) fn control_states() -> Vec<Vec<u8>> {
    frozen("vectors/datagram", |file| file.contains("control-state"))
}

pub(crate) fn segments() -> Vec<Vec<u8>> {
    let files = (1..=4).flat_map(|version| files(&format!("fixtures/storage-v{version}")));
    files.map(|file| fs::read(file).expect("a readable file")).collect()
}

/// Every kind of message, around the ring of the frozen one.
pub(crate) fn control_messages() -> Vec<Vec<u8>> {
    let frozen = frozen("vectors/wire", |file| file.contains("Control")).concat();
    let split = split_raw(&mut BytesMut::from(&frozen[..])).expect("a frozen frame");
    let (header, body) = split.expect("a whole frame");
    let promise = ControlMessage::decode(header, &body).expect("a frozen message");
    let ControlMessage::Promise { after, ballot, accepted: Some(Vote { ring, .. }) } = &promise
    else {
        panic!("the frozen message is another one")
    };
    let (after, ballot, ring) = (*after, *ballot, ring.clone());
    let (cluster, hash, actors) = (ring.cluster, ring.hash(), vec![Actor::new(1, 9)]);
    let pattern = "cache-*".parse().expect("a pattern");
    let settings =
        vec![SettingChange::SetPolicy { pattern, policy: Default::default(), edit: None }];
    let wanted =
        ChangeRequest { number: 1, basis: "abc".to_owned(), changes: Vec::new(), settings };
    let messages = [
        ControlMessage::Prepare { after, ballot },
        ControlMessage::Accept { after, vote: Vote { ballot, ring: ring.clone() } },
        ControlMessage::Accepted { after, ballot, ring: hash },
        ControlMessage::Refused { after, ballot, promised: ballot },
        ControlMessage::Pull { cluster, mine: Some(after) },
        ControlMessage::Ring(ring),
        ControlMessage::Have(after),
        ControlMessage::Reports(Vec::new()),
        ControlMessage::Lives(actors.clone()),
        ControlMessage::RefuseLives(actors.clone()),
        ControlMessage::LivesRefused { refused: actors, in_use: Vec::new() },
        ControlMessage::Change(wanted),
        ControlMessage::Changed(1, Err("no".to_owned())),
        ControlMessage::Greet,
        ControlMessage::Everybody(Vec::new()),
        promise,
    ];
    let body = |message: &ControlMessage| {
        let mut frame = Vec::new();
        message.encode(&mut frame).expect("a small message fits");
        frame.split_off(HEADER_BYTES)
    };
    messages.iter().map(body).collect()
}

pub(crate) fn contexts() -> Vec<Vec<u8>> {
    let dots = [(1, 1), (1, 2), (1, 5), (2, 3)];
    let dots = dots.map(|(member, counter)| Dot::new(Actor::new(member, 9), counter));
    let mut set = Vec::new();
    dots.into_iter().collect::<DotSet>().encode(&mut set);
    vec![set]
}

/// Redis commands. The first byte of each input is the size of its pieces.
pub(crate) fn redis() -> Vec<Vec<u8>> {
    let commands: [&[u8]; 4] = [
        b"\x01*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
        b"\x07*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$0\r\n\r\n*1\r\n$4\r\nPING\r\n",
        b"\x03set \"a b\\x41\\n\" 'c d'\r\nPING\r\n",
        b"\x05*0\r\n\r\n*-1\r\n",
    ];
    commands.map(<[u8]>::to_vec).to_vec()
}

pub(crate) fn http() -> Vec<Vec<u8>> {
    let targets = [
        "/v1/kv/carts/ann?w=all&strict&timeout=5s",
        "/v1/kv/a/b/c%2Fd%FF?r=quorum",
        "/v1/explain/default/50%25+",
        "/v1/siblings?bucket=a+b&limit=%31",
    ];
    targets.map(|target| target.as_bytes().to_vec()).into()
}

pub(crate) fn tokens() -> Vec<Vec<u8>> {
    let secret = ClusterSecret::random();
    let buckets = "carts*".parse().expect("buckets");
    let token = Token::new(&secret, &Grant::new(Role::Write, buckets, Some(9)));
    [token.to_text(), secret.to_text()].map(|text| text.as_bytes().to_vec()).into()
}

pub(crate) fn documents() -> Vec<Vec<u8>> {
    let texts = [
        r#"{"a":[1.5e3,{"id":"\u00e9","b":null}],"c":{}}"#,
        r#"{"a":[{"id":"é","b":true}],"c":null}"#,
    ];
    let stored = ringdove_core::document::store_again(texts[0].as_bytes(), 1, false);
    vec![texts.join("\0").into_bytes(), stored.expect("it is JSON").into()]
}
