//! A TTL survives every way of copying a value, or the command says that it does not.

use std::io::{Read, Write};
use std::net::TcpStream;

use ringdove_protocol::wire::{FailureCode, FailureReason, Request, Response};
use serde_json::Value;

use super::played::{Port, written};
use super::process::{Ended, Peer, directory, ringdove, run};

const PAST: &str = "2001-01-01T00:00:00Z";
/// A deadline in the middle of a day, so that the time which a copy takes never changes the date.
const LATER: &str = "2201-06-15T12:00:00Z";
const LAST: &str = "2301-06-15T12:00:00Z";

/// Each value of a key with the day on which it expires, such as `tea 2201-06-15`.
fn values(peer: &Peer, key: &str) -> Vec<String> {
    let got = peer.run(&["get", key, "-o", "json"]).json();
    let described = |value: &Value| {
        let day = value["expires_at"].as_str().and_then(|time| time.split('T').next());
        format!("{} {}", value["value"].as_str().expect("text"), day.unwrap_or("never"))
    };
    let mut values: Vec<_> =
        got["values"].as_array().expect("values").iter().map(described).collect();
    values.sort();
    values
}

/// A line as `get -o json` prints it, for values with these deadlines. An empty string means no
/// deadline.
fn line(key: &str, values: &[(&str, &str)]) -> String {
    let value = |(value, at): &(&str, &str)| serde_json::json!({"value": value, "expires_at": (!at.is_empty()).then_some(at)});
    let values: Vec<Value> = values.iter().map(value).collect();
    format!("{}\n", serde_json::json!({"key": key, "values": values}))
}

#[test]
fn loads_keep_deadlines_and_count_what_has_expired() {
    let lines = [
        line("gone", &[("open", PAST)]),
        line("mixed", &[("old", PAST), ("tea", LATER), ("milk", "")]),
        line(
            "far",
            &[("a", "+058692-11-03T12:00:00.000Z"), ("b", "1790000000000000 ms (no time)")],
        ),
    ]
    .concat();
    for (load, before) in [
        (&["put", "--lines", "-"][..], &[][..]),
        (&["import", "-", "--as-siblings"], &["before never"]),
    ] {
        let dir = directory();
        let peer = Peer::start(dir.path());
        peer.run(&["put", "mixed", "before"]).with(0);
        let summary = peer.fed(&[load, &["-o", "json"]].concat(), lines.as_bytes()).with(0).json();
        let counts = ["written", "expired", "expired_siblings"].map(|name| summary[name].as_u64());
        assert_eq!(counts, [Some(2), Some(1), Some(1)], "{summary}");
        assert_eq!(values(&peer, "gone"), [""; 0]);
        assert_eq!(values(&peer, "mixed"), [before, &["milk never", "tea 2201-06-15"]].concat());
        let far = values(&peer, "far");
        assert!(far.len() == 2 && far.iter().all(|value| value.contains(" +058692-")), "{far:?}");

        peer.run(&["put", "overflows", "x", "--ttl", "500000000years"]).with(0);
        let overflows = values(&peer, "overflows");
        let exported = peer.run(&["export"]).with(0).out;
        peer.fed(&["delete", "--lines", "-"], b"far\noverflows\n").with(0);
        assert_eq!(peer.fed(load, exported.as_bytes()).with(0).err, "");
        assert_eq!((values(&peer, "far"), values(&peer, "overflows")), (far, overflows));
        let told = peer.fed(load, line("gone", &[("open", PAST)]).as_bytes()).with(0).out;
        assert!(told.starts_with("1 line: 0 written, 0 unknown, 0 failed, 1 expired,"), "{told}");
    }
}

#[test]
fn a_ttl_that_does_not_travel_is_reported() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let table = format!("ttl,key,value,expires_at\n1h,a,1,\n,b,2,{LATER}\n,c,3,\n");
    let csv = ["put", "--lines", "-", "--format", "csv", "--skip-header"];
    peer.fed(&csv, table.as_bytes()).with(0);
    assert_eq!([values(&peer, "b"), values(&peer, "c")], [["2 2201-06-15"], ["3 never"]]);
    let stored = peer.typed("get b -o json").json();
    assert_eq!(stored["values"][0]["expires_at"], LATER.replace('Z', ".000Z"));
    let unitless = peer.fed(&csv, b"key,value,ttl\nd,4,3600\n").with(1);
    assert!(
        unitless.err.contains("line 2: failed: `ttl` is 3600, without a unit"),
        "{}",
        unitless.err
    );

    let read = peer.fed(&["get", "--lines", "-"], b"a\nb\nc\n").with(0);
    assert!(read.err.contains("2 values expire, but these lines have no TTLs"), "{}", read.err);
    let other = line("b", &[("2", LAST)]);
    let refused = peer.fed(&["import", "-"], other.as_bytes()).with(1);
    assert!(refused.err.contains("exists with other contents"), "{}", refused.err);
    let imported = peer.fed(&["import", "-", "--as-siblings"], other.as_bytes()).with(0);
    assert!(imported.err.contains("had 1 value with another expiry"), "{}", imported.err);
    assert_eq!(values(&peer, "b"), ["2 2201-06-15"]);
    let put = peer.fed(&["put", "--lines", "-", "--ttl", "1h"], other.as_bytes()).with(0);
    assert!(put.err.contains("--ttl replaced the expiry"), "{}", put.err);
}

#[test]
fn a_retry_does_not_move_a_deadline() {
    let dir = directory();
    let file = dir.path().join("lines");
    std::fs::write(&file, line("a", &[("1", LATER)])).expect("written");
    let port = Port::open();
    let put =
        ringdove(&["put", "--lines", file.to_str().expect("UTF-8"), "--endpoint", &port.addr()])
            .spawn();
    let put = put.expect("it runs");
    let mut node = port.accept();
    let busy = Response::Failure(FailureReason::other(FailureCode::Overloaded, "later"));
    let [first, second] = [busy, written()].map(|reply| {
        let request = node.request();
        node.reply(&request, reply);
        let Request::Put(write) = &request.message else { panic!("a put, not {request:?}") };
        write.ttl.expect("a TTL").ms
    });
    assert!(second < first, "the pause before the retry counts: {first} ms, then {second} ms");
    Ended::of(put.wait_with_output().expect("it ends")).with(0);
}

#[test]
fn a_resolved_value_inherits_its_ttl() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let (both, one) = ([("[1]", LATER), ("[2]", LAST)], [("[1]", LATER), ("[2]", "")]);
    for (siblings, how, expected, note) in [
        (both, &["--pick", "1"][..], "[1] 2201-06-15", "expires at 2201-06-15T"),
        (both, &["--merge", "json-union"], "[1,2] 2301-06-15", "expires at 2301-06-15T"),
        (both, &["--value", "x"], "x 2301-06-15", "expires at 2301-06-15T"),
        (one, &["--value", "x"], "x never", "does not expire"),
        (both, &["--pick", "1", "--no-ttl"], "[1] never", ""),
        (one, &["--pick", "2", "--ttl", "20000years"], "[2] +02", ""),
    ] {
        peer.fed(&["put", "--lines", "-"], line("cart", &siblings).as_bytes()).with(0);
        let told = peer.run(&[&["siblings", "resolve", "cart"], how].concat()).with(0);
        assert!(told.err.contains(note), "{how:?}: {}", told.err);
        let values = values(&peer, "cart");
        assert!(values.len() == 1 && values[0].starts_with(expected), "{how:?}: {values:?}");
    }
}

#[test]
fn imports_of_a_directory_and_of_its_backup_keep_deadlines_as_they_were_changed() {
    let dir = directory();
    let old = dir.path().join("old");
    let peer = Peer::start(&old);
    let keys = ["cart", "longer", "kept"];
    let lines = keys.map(|key| line(key, &[("tea", LATER)])).concat();
    peer.fed(&["put", "--lines", "-"], lines.as_bytes()).with(0);
    let last = LAST.parse::<jiff::Timestamp>().expect("a time").as_second();
    let (mut redis, mut replies) = (TcpStream::connect(&peer.addr).expect("it listens"), [0; 8]);
    write!(redis, "EXPIREAT longer {last}\r\nPERSIST kept\r\n").expect("sent");
    redis.read_exact(&mut replies).expect("two replies");
    assert_eq!(&replies, b":1\r\n:1\r\n");
    assert_eq!(peer.stop(), 0);

    let backup = dir.path().join("backup");
    let [old, backup] = [&old, &backup].map(|path| path.to_str().expect("UTF-8"));
    run(&["backup", backup, "--data", old]).with(0);
    for source in [old, backup] {
        let new = directory();
        let peer = Peer::start(new.path());
        let summary = peer.run(&["import", source, "-o", "json"]).with(0).json();
        assert_eq!((&summary["imported"], &summary["failed"]), (&3.into(), &0.into()), "{source}");
        let imported = keys.map(|key| values(&peer, key).concat());
        assert_eq!(imported, ["tea 2201-06-15", "tea 2301-06-15", "tea never"], "{source}");
    }
}

#[test]
fn expire_and_persist_change_a_ttl_and_exit_with_the_result() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    assert!(peer.run(&["expire", "k", "1h"]).with(3).err.contains("k has no value"));
    peer.run(&["persist", "k"]).with(3);
    let first = peer.run(&["put", "k", "tea", "-o", "json"]).with(0).json();
    peer.run(&["put", "k", "milk", "--blind"]).with(0);
    let told = peer.run(&["expire", "k", "90s", "--if", "no-ttl"]).with(0).out;
    assert_eq!(told, "ok expires in 1m 30s: on disk at 1 replica (1 required)\n");
    let told = peer.run(&["expire", "k", "--at", LATER, "--if", "GT", "-o", "json"]).with(0).json();
    assert_eq!((&told["outcome"], &told["acks"]["owners"]), (&"ok".into(), &1.into()));

    let unmet = peer.run(&["expire", "k", "1h", "--if", "later", "-o", "json"]).with(9);
    assert!(unmet.err.contains(r#""code":"condition_not_met""#), "{}", unmet.err);
    for wrong in [
        &["--at", PAST][..],
        &["--at", "tomorrow"],
        &["1h", "--at", LAST],
        &["0s"],
        &["3600"],
        &["1h", "--if", "no-ttl,later"],
        &[],
    ] {
        peer.run(&[&["expire", "k"], wrong].concat()).with(2);
    }
    assert_eq!(values(&peer, "k"), ["milk 2201-06-15", "tea 2201-06-15"]);

    let context = format!("--context={}", first["context"].as_str().expect("a context"));
    peer.run(&["expire", "k", "--at", LAST, &context]).with(0);
    assert_eq!(values(&peer, "k"), ["milk 2201-06-15", "tea 2301-06-15"]);
    peer.run(&["persist", "k"]).with(0);
    assert_eq!(values(&peer, "k"), ["milk never", "tea never"]);
    peer.run(&["persist", "k"]).with(0);
    assert!(peer.run(&["persist", "k", "--if", "has-ttl"]).with(9).err.contains("k has no TTL"));
}
