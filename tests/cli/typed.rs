//! Awkward command lines: values that look like flags, empty environment variables, and bytes that
//! are not UTF-8.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use super::process::{Ended, Peer, directory, ringdove, run};

#[test]
fn a_value_is_stored_whatever_it_looks_like() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let pem = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----";
    for value in ["-h", "--help", "-1", "--no-such-flag", "-wordy", pem] {
        peer.run(&["put", "flag", value]).with(0);
        assert_eq!(peer.run(&["get", "flag"]).with(0).out, value);
    }
    let told = peer.run(&["put", "password", "my", "secret"]).with(2);
    assert!(!told.err.contains("secret") && told.err.contains("more was typed"), "{}", told.err);
    let told = peer.run(&["put", "a", "-o", "json"]).with(2);
    let message = told.error()["message"].as_str().expect("a message").to_owned();
    assert!(message.contains("VALUE"), "{message}");
}

#[test]
fn a_key_that_is_no_text_is_told_like_any_other() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let key = OsStr::from_bytes(b"caf\xe8");
    let with = |args: &[&str], more: &[&OsStr]| {
        let mut command = ringdove(args);
        command.args(more).args(["--endpoint", &peer.addr]);
        Ended::of(command.output().expect("it runs"))
    };
    let told = with(&["get"], &[key]).with(3);
    assert!(told.err.contains("error: caf\\xe8 has no value"), "{}", told.err);
    for command in [&["explain"][..], &["siblings", "show"], &["delete"]] {
        let told = with(command, &[key]);
        assert!([0, 3].contains(&told.code), "{command:?}: {}", told.err);
    }
    with(&["put"], &[key, OsStr::from_bytes(b"-\xff")]).with(0);
    with(&["get", "-o", "json"], &[key]).with(0);
    with(&["put"], &[key, key, key]).with(2);
    with(&[], &[key]).with(2);
}

#[test]
fn a_variable_that_is_set_to_nothing_is_not_set() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let set_to_nothing = [
        "ENDPOINT",
        "OUTPUT",
        "TIMEOUT",
        "WRITER",
        "BUCKET",
        "READ_LEVEL",
        "WRITE_LEVEL",
        "STRICT",
        "IN_FLIGHT",
        "WAIT_TIME",
        "LOG",
    ];
    let mut command = ringdove(&["put", "k", "v", "--endpoint", &peer.addr]);
    command.envs(set_to_nothing.map(|name| (format!("RINGDOVE_{name}"), "")));
    Ended::of(command.output().expect("it runs")).with(0);

    // A port that is taken ends the start after all settings were read.
    let data = dir.path().join("other");
    let (_, port) = peer.addr.split_once(':').expect("host:port");
    let mut command = ringdove(&["start", "--listen", port]);
    command.env("RINGDOVE_DATA", &data);
    for name in
        ["CONFIG", "PAGES", "SHARDS", "SEEDS", "COPIES", "SYNC", "ADVERTISE", "ZONE", "NAME"]
    {
        command.env(format!("RINGDOVE_{name}"), "");
    }
    let told = Ended::of(command.output().expect("it runs")).with(1);
    assert!(told.err.contains(&format!("cannot listen on {}", peer.addr)), "{}", told.err);
}

#[test]
fn no_dangerous_command_is_proposed_for_another_word() {
    let told = run(&["about"]).with(2);
    assert!(!told.err.contains("abort"), "{}", told.err);
    assert!(run(&["set", "a", "b"]).with(2).err.contains("'put'"));
}

#[test]
fn variables_are_not_in_the_usage_and_never_without_effect() {
    let with = |args: &[&str]| {
        let mut command = ringdove(args);
        command.env("RINGDOVE_ENDPOINT", "127.0.0.1:1").env("RINGDOVE_WAIT_TIME", "5s");
        command.env("RINGDOVE_IN_FLIGHT", "2").env("RINGDOVE_BUCKET", "carts");
        Ended::of(command.output().expect("it runs"))
    };
    let told = with(&["force-epoch"]).with(2);
    assert!(told.err.contains("Usage: ringdove force-epoch [OPTIONS] --left"), "{}", told.err);
    assert!(!told.err.contains("--endpoint"), "{}", told.err);
    // No node listens there.
    with(&["put", "k", "v"]).with(6);
    with(&["keys", "--all-buckets"]).with(6);
}
