//! One frozen frame of every kind. A changed byte is a broken protocol.
//!
//! `RINGDOVE_WRITE_VECTORS=1 cargo test --test wire` rewrites the files. Review the difference: a
//! change to a released frame is always wrong.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use data_encoding::HEXLOWER;
use ringdove_protocol::causality::{Actor, Dot, DotSet};
use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::{
    Answer, Explanation, Frame, HEADER_BYTES, HintInfo, Kind, Payload, ReplicaInfo, Request,
    Response, Ttl, ValueInfo, Write,
};

use super::samples::{
    Sample, sample, with_activity, with_leases, with_renewals, with_types, with_watches,
};
use super::{Spoken, read};

const HEADER: [(&str, usize); 8] = [
    ("length", 4),
    ("checksum", 4),
    ("kind", 1),
    ("flags", 1),
    ("slot", 2),
    ("epoch", 4),
    ("request", 8),
    ("token", 8),
];

fn path(kind: Kind) -> PathBuf {
    let name = format!("{:03}-{}.txt", kind.number(), kind.name());
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../vectors/wire").join(name)
}

/// The bytes in hex, one annotated field a line.
fn annotate(kind: Kind, sample: &Sample, bytes: &[u8]) -> String {
    let mut text = format!("# {kind}, kind {}, {:?}\n", kind.number(), kind.way());
    let (header, body) = bytes.split_at(HEADER_BYTES);
    write_fields(&mut text, header, &HEADER);
    if sample.fields.is_empty() {
        text += "# MessagePack\n";
        for chunk in body.chunks(16) {
            let seen = chunk.iter().map(|byte| match byte {
                b' '..=b'~' => char::from(*byte),
                _ => '.',
            });
            let seen: String = seen.collect();
            writeln!(text, "{:<32}  # {seen}", HEXLOWER.encode(chunk)).expect("a string grows");
        }
    } else {
        text += "# body\n";
        write_fields(&mut text, body, &sample.fields);
    }
    text
}

fn write_fields(text: &mut String, mut bytes: &[u8], fields: &[(&str, usize)]) {
    for (name, len) in fields.iter().filter(|(_, len)| *len > 0) {
        let (field, rest) = bytes.split_at(*len);
        for (index, chunk) in field.chunks(16).enumerate() {
            let name = if index == 0 { name } else { "..." };
            writeln!(text, "{:<32}  # {name}", HEXLOWER.encode(chunk)).expect("a string grows");
        }
        bytes = rest;
    }
    assert!(bytes.is_empty(), "fields that the sample does not name: {}", HEXLOWER.encode(bytes));
}

fn parse(text: &str) -> Vec<u8> {
    let digits = text.lines().map(|line| line.split('#').next().unwrap_or("").trim());
    HEXLOWER.decode(digits.collect::<String>().as_bytes()).expect("hex")
}

/// Compares a message with its vector, or writes that anew.
fn check(path: &Path, sample: &Sample) {
    let (kind, bytes) = (sample.spoken.kind(), sample.spoken.encode());
    if std::env::var_os("RINGDOVE_WRITE_VECTORS").is_some() {
        std::fs::write(path, annotate(kind, sample, &bytes)).expect("written");
    }
    let text = std::fs::read_to_string(path)
        .unwrap_or_else(|error| panic!("{kind} has no vector at {}: {error}", path.display()));
    let frozen = parse(&text);
    assert_eq!(HEXLOWER.encode(&bytes), HEXLOWER.encode(&frozen), "{kind} changed its bytes");
    assert_eq!(text, annotate(kind, sample, &bytes), "{kind}: the comments tell something else");
    assert_eq!(read(&frozen).expect("a frame").as_ref(), Some(&sample.spoken), "{path:?}");
}

#[test]
fn every_kind_has_a_vector_and_keeps_to_it() {
    for &kind in Kind::ALL {
        let sample = sample(kind);
        assert_eq!(sample.spoken.kind(), kind);
        check(&path(kind), &sample);
    }
}

#[test]
fn renewals_keep_to_their_vectors() {
    for (name, sample) in with_renewals() {
        let name = format!("../../vectors/renewal-{name}.txt");
        check(&Path::new(env!("CARGO_MANIFEST_DIR")).join(name), &sample);
    }
}

#[test]
fn the_forms_of_data_types_keep_to_their_vectors() {
    for (name, sample) in with_types() {
        let name = format!("../../vectors/types-{name}.txt");
        check(&Path::new(env!("CARGO_MANIFEST_DIR")).join(name), &sample);
    }
}

#[test]
fn further_forms_of_the_kinds_keep_to_their_vectors() {
    for (name, sample) in with_leases().into_iter().chain(with_watches()).chain(with_activity()) {
        check(
            &Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../vectors/{name}.txt")),
            &sample,
        );
    }
}

#[test]
fn a_write_with_a_ttl_keeps_to_its_vector() {
    let Sample { spoken: Spoken::Message(frame), mut fields } = sample(Kind::Put) else {
        panic!("a message")
    };
    let Payload::Request(Request::Put(Write { put, .. })) = frame.message.clone() else {
        panic!("a put")
    };
    let write = Write::from(put).with_ttl(Ttl::until(1_700_000_090_000, 1_700_000_000_000));
    let new = frame.map(|_| Request::Put(write));
    fields[1].0 = "options: strict, has a value, a context, a TTL and a deadline";
    fields.splice(7..7, [("ttl: 90,000 ms", 3), ("deadline", 6)]);
    let sample = Sample { spoken: Spoken::of(new), fields };
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../vectors/ttl-put.txt");
    check(&path, &sample);
}

#[test]
fn an_explanation_has_its_dots_as_text() {
    let dot = |member, counter| Dot::new(Actor::new(member, 0x0a0b_0c0d_0e0f), counter);
    let clock: DotSet = [dot(1, 1), dot(1, 2), dot(1, 4), dot(2, 1)].into_iter().collect();
    let value = ValueInfo {
        dot: dot(1, 4).to_string(),
        via: "blue".to_owned(),
        written_by: "till-3".to_owned(),
        operation: "0a".to_owned(),
        written_at_ms: 1_700_000_000_000,
        expires_at_ms: None,
        saw: vec![dot(1, 2).to_string()],
        context: DotSet::of(dot(1, 2)).to_string(),
        head: b"tea".to_vec(),
        len: 3,
    };
    let hint = HintInfo {
        owed_to: "red".to_owned(),
        dots: vec![dot(1, 4).to_string()],
        values: vec![value.clone()],
    };
    let replica = ReplicaInfo {
        member: MemberNumber(1),
        name: "blue".to_owned(),
        owner: true,
        clock: clock.to_string(),
        residual: DotSet::EMPTY.to_string(),
        values: vec![value],
        replaced: vec![dot(1, 2).to_string()],
        hints: vec![hint],
    };
    let explanation = Explanation {
        conflicts: None,
        bucket: "cart".to_owned(),
        key: "ann".to_owned(),
        token: "0123456789abcdef".to_owned(),
        slot: 72,
        owners: vec![MemberNumber(1)],
        replicas: vec![replica],
        missing: vec!["red".to_owned()],
        names: vec![(MemberNumber(1), "blue".to_owned())],
    };
    let Spoken::Message(frame) = sample(Kind::Answer).spoken else { panic!("a message") };
    let message = Payload::Response(Response::Answer(Answer::Explain(explanation)));
    let sample = Sample { spoken: Spoken::Message(Frame { message, ..frame }), fields: vec![] };
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../vectors/explanation.txt");
    check(&path, &sample);
}

#[test]
fn there_is_no_vector_without_a_kind() {
    let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../vectors/wire");
    let known: Vec<PathBuf> = Kind::ALL.iter().map(|kind| path(*kind)).collect();
    for file in std::fs::read_dir(dir).expect("the folder is there") {
        let path = file.expect("readable").path();
        assert!(known.contains(&path), "{} is of no kind", path.display());
    }
}
