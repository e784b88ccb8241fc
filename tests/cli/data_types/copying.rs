//! Counters and collections in exports, imports and backups.

use std::fs;
use std::time::{Duration, Instant};

use data_encoding::BASE64;
use ringdove::client::{Client, Key, RequestError};
use ringdove::rt;
use serde_json::{Value, json};

use super::{assert_prints, document, ok, one_of_each, typed};
use crate::process::{Peer, directory, run};
use crate::tools::TIMEOUT;
use crate::tools::client_options;

/// The members of the large collections, which take three lines each.
const MANY: u32 = 2_500;
const DEADLINE: &str = "2040-01-31T12:00:00.000Z";

/// Writes six keys of all types, with awkward bytes and scores, and half of them with a deadline.
fn fill(peer: &Peer) {
    let key = |name: &[u8]| Key::new("default", name).expect("a key");
    let written: Result<(), RequestError> = rt::block_on(async {
        let client = Client::open(&[&peer.addr], client_options(), None).await?;
        let names = (0..MANY).map(u32::to_le_bytes);
        client.set(&key(b"set")).add(names.clone()).timeout(TIMEOUT).await?;
        let scores = (0..MANY).map(|n| f64::from(n).sqrt() / 7.0);
        let board = client.sorted_set(&key(b"sorted"));
        board.add(names.zip(scores)).timeout(TIMEOUT).await?;
        board.add([("top", f64::INFINITY), ("", f64::NEG_INFINITY), ("tiny", 5e-324)]).await?;
        board.increment("raised", 0.1).await?;
        let map = client.map(&key(b"map"));
        map.set(b"\xff\0", vec![0xfe; 2 << 20]).await?;
        map.set_many([("", ""), ("json", "{\"a\": 1}"), ("count", "40")]).await?;
        map.increment("count", 2).await?;
        client.counter(&key(b"\xff")).add(i64::MIN).await?;
        // The sum of this counter includes a plain value.
        client.put(&key(b"counter"), "100").await?;
        client.counter(&key(b"counter")).add(5).await?;
        client.map(&key(b"small")).set_many([("kept", "1"), ("removed", "2")]).await?;
        client.map(&key(b"small")).remove(["removed"]).await?;
        client.set(&key(b"deleted")).add(["a"]).await?;
        client.set(&key(b"deleted")).delete().await?;
        Ok(())
    });
    written.expect("all is written");
    for key in ["set", "map", "counter"] {
        ok(peer, &format!("expire {key} --at {DEADLINE}"));
    }
}

/// The lines of an export, sorted.
fn exported(peer: &Peer) -> Vec<String> {
    let mut lines = Vec::from_iter(ok(peer, "export").lines().map(str::to_owned));
    lines.sort();
    lines
}

/// Checks a copy of what [`fill`] wrote. A failure does not print megabytes.
fn assert_copied(copy: &Peer, original: &[String]) {
    let copied = exported(copy);
    assert_eq!(copied.len(), original.len());
    for (copied, original) in copied.iter().zip(original) {
        assert!(copied == original, "{original:.300}\nbecame\n{copied:.300}");
    }
    assert!(ok(copy, "explain counter").starts_with("counter is a counter that expires"));
}

fn import(peer: &Peer, lines: &str, flags: &[&str]) -> (i32, Value) {
    let told = peer.fed(&[&["import", "-", "-o", "json"], flags].concat(), lines.as_bytes());
    (told.code, told.json())
}

#[test]
fn an_export_and_an_import_keep_every_type_and_double_nothing() {
    let (one, other) = (directory(), directory());
    let (from, to) = (Peer::start(one.path()), Peer::start(other.path()));
    fill(&from);
    let (lines, original) = (ok(&from, "export"), exported(&from));
    assert_eq!(lines.matches("\"key\":\"set\"").count(), 3);
    assert!(lines.contains(&BASE64.encode(&[0xfe; 2 << 20])));
    for _ in 0..2 {
        let (code, told) = import(&to, &lines, &[]);
        assert_eq!((code, &told["imported"]), (0, &original.len().into()), "{told}");
        assert_copied(&to, &original);
    }
    assert_prints(
        &to,
        &[
            ("set count set", "2500\n"),
            ("sorted count sorted", "2504\n"),
            ("sorted list sorted --first 1", "\t-inf\n"),
            ("map increment map count", "43\n"),
            ("counter add counter", "106\n"),
            ("counter get --key-base64 /w==", "-9223372036854775808\n"),
        ],
    );
    for read in ["set list set", "map list map", "counter get counter"] {
        assert_eq!(document(&to, read)["expires_at"], DEADLINE, "{read}");
    }
}

#[test]
fn an_import_replaces_nothing() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    one_of_each(&peer, "");
    let before = exported(&peer);
    for (line, why) in [
        (json!({"key": "c", "data_type": "counter", "value": "6"}), "it has another value"),
        (json!({"key": "c", "value": "6"}), "c is a counter"),
        (json!({"key": "s", "value": "6"}), "s is a set"),
        (json!({"key": "s", "data_type": "counter", "value": "6"}), "it is not a counter"),
        (json!({"key": "m", "data_type": "set", "members": [{"member": "f"}]}), "it is not a set"),
        (
            json!({"key": "m", "data_type": "map", "members": [{"member": "f", "value": "w"}]}),
            "1 member has other contents",
        ),
    ] {
        let (code, told) = import(&peer, &line.to_string(), &["--as-siblings"]);
        assert!(code == 1 && told["problems"].to_string().contains(why), "{line}: {told}");
        let (code, told) = import(&peer, &line.to_string(), &["--skip-existing"]);
        assert_eq!((code, &told["skipped"]), (0, &1.into()), "{line}: {told}");
    }
    let more = json!({"key": "s", "data_type": "set", "members": [{"member": "c"}]}).to_string();
    assert_eq!(import(&peer, &more, &["--skip-existing"]).1["skipped"], 1);
    let refused = peer.fed(&["put", "--lines", "-"], more.as_bytes()).with(1);
    assert!(refused.err.contains("only `import` writes"), "{}", refused.err);
    let old = json!({"key": "old", "data_type": "set", "members": [{"member": "c"}],
        "expires_at": "2020-01-01T00:00:00Z"});
    assert_eq!(import(&peer, &old.to_string(), &[]).1["expired"], 1);
    assert_eq!(exported(&peer), before);

    assert_eq!(import(&peer, &more, &["--as-siblings"]).0, 0);
    assert_eq!(ok(&peer, "set list s"), "a\nb\nc\n");
}

/// Keys with several types, as concurrent writes leave them, in the lines of an export.
fn mixed_lines() -> Vec<Value> {
    let map = json!({"data_type": "map", "members": [{"member": "f", "value": "v"}]});
    let set = json!({"data_type": "set", "members": [{"member": "a"}, {"member": "b"}]});
    let sorted = json!({"data_type": "sorted", "members": [{"member": "z", "score": 1.5}]});
    let counter = json!({"data_type": "counter", "value": "5"});
    let plain = json!({"values": [{"value": "tea", "expires_at": DEADLINE}]});
    let keys = [
        ("collections", json!(["map", "set", "sorted"]), vec![&map, &set, &sorted]),
        ("counted", json!(["counter", "set"]), vec![&counter, &set]),
        ("hidden", json!(["plain", "map", "set"]), vec![&map, &set, &plain]),
    ];
    let mut lines = Vec::new();
    for (key, types, contents) in keys {
        for mut line in contents.into_iter().cloned() {
            (line["bucket"], line["key"], line["data_types"]) =
                ("default".into(), key.into(), types.clone());
            lines.push(line);
        }
    }
    lines
}

/// Checks that a node exports [`mixed_lines`], apart from what is new in each write of a value.
fn assert_mixed(peer: &Peer) {
    let parse = |line| serde_json::from_str::<Value>(line).expect("JSON");
    let printed = ok(peer, "export");
    let mut lines = Vec::from_iter(printed.lines().map(parse));
    lines.sort_by_key(|line| line["key"].to_string());
    let (plain, expected) = (lines.pop().expect("lines"), mixed_lines());
    assert_eq!(lines, expected[..expected.len() - 1]);
    let [value] = &plain["values"].as_array().expect("values")[..] else { panic!("{plain}") };
    assert!(value["expires_at"].as_str().is_some_and(|at| at.starts_with("2040-01-31")), "{plain}");
    assert_eq!(
        (&value["value"], &plain["data_types"]),
        (&"tea".into(), &json!(["plain", "map", "set"]))
    );
}

#[test]
fn a_key_with_several_types_is_listed_and_copied_with_all_of_them() {
    let home = directory();
    let path = |name: &str| home.path().join(name).to_str().expect("UTF-8").to_owned();
    let (data, backup, file) = (path("data"), path("backup"), path("lines"));
    let peer = Peer::start(data.as_ref());
    let lines = Vec::from_iter(mixed_lines().iter().map(|line| format!("{line}\n")));
    // An interrupted import is completed, and a repeated one changes nothing.
    let (code, told) = import(&peer, &lines[..4].concat(), &[]);
    assert_eq!((code, &told["incomplete"]), (1, &1.into()), "{told}");
    for flags in [&["--as-siblings"][..], &["--skip-existing"], &[]] {
        let (code, told) = import(&peer, &lines.concat(), flags);
        assert_eq!((code, &told["imported"]), (0, &lines.len().into()), "{told}");
    }
    assert_mixed(&peer);
    let listed = |key: &str, types: &str| {
        format!(r#"{{"bucket":"default","key":"{key}","siblings":1,"data_types":{types}}}"#) + "\n"
    };
    let expected = [
        listed("collections", r#"["map","set","sorted"]"#),
        listed("counted", r#"["counter","set"]"#),
        listed("hidden", r#"["plain","map","set"]"#),
    ];
    assert_eq!(ok(&peer, "keys -o json"), expected.concat());

    fs::write(&file, ok(&peer, "export")).expect("written");
    run(&["backup", &backup, "--data", &data]).with(0);
    assert_eq!(peer.stop(), 0);
    for source in [&file, &backup, &data] {
        let target = Peer::start(format!("{source} imported").as_ref());
        target.run(&["import", source]).with(0);
        assert_mixed(&target);
    }
}

#[test]
fn a_key_with_several_types_is_not_added_to_other_contents() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    ok(&peer, "put collections mine");
    let before = exported(&peer);
    let lines = String::from_iter(mixed_lines()[..3].iter().map(|line| format!("{line}\n")));
    assert_eq!(import(&peer, &lines, &["--skip-existing"]).1["skipped"], 3);
    assert_eq!(import(&peer, &lines, &[]).1["failed"], 3);
    assert_eq!(exported(&peer), before);
}

#[test]
fn skip_existing_adds_no_type_to_a_key() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let lines = String::from_iter(mixed_lines().iter().map(|line| format!("{line}\n")));
    ok(&peer, "map set collections f v");
    ok(&peer, "map set hidden f v");
    let before = exported(&peer);
    let (code, told) = import(&peer, &lines, &["--skip-existing"]);
    assert_eq!((code, &told["written"], &told["incomplete"]), (1, &2.into(), &2.into()), "{told}");
    ok(&peer, "delete counted");
    assert_eq!(exported(&peer), before);
}

#[test]
fn a_backup_is_verified_restored_and_imported_with_every_type() {
    let home = directory();
    let path = |name: &str| home.path().join(name).to_str().expect("UTF-8").to_owned();
    let (data, backup) = (path("data"), path("backup"));
    let peer = Peer::start(data.as_ref());
    fill(&peer);
    let original = exported(&peer);
    run(&["backup", &backup, "--data", &data]).with(0);
    assert_eq!(peer.stop(), 0);
    assert_eq!(run(&["verify", &backup, "-o", "json"]).with(0).json()["keys"], 6);

    for (name, source) in [("from backup", &backup), ("from directory", &data)] {
        let target = Peer::start(path(name).as_ref());
        for _ in 0..2 {
            target.run(&["import", source]).with(0);
            assert_copied(&target, &original);
        }
    }
    for (name, flags) in [("detached", &["--detach"][..]), ("restored", &[])] {
        run(&[&["restore", &backup, "--data", &path(name)], flags].concat()).with(0);
        let restored = Peer::start(path(name).as_ref());
        assert_copied(&restored, &original);
        assert_eq!(ok(&restored, "counter add counter"), "106\n", "{name}");
    }
}

#[test]
fn an_import_of_a_backup_counts_what_has_expired_and_damage_names_the_key() {
    let home = directory();
    let path = |name: &str| home.path().join(name).to_str().expect("UTF-8").to_owned();
    let (data, backup) = (path("data"), path("backup"));
    let peer = Peer::start(data.as_ref());
    ok(&peer, "map set cart note a-value-of-some-length");
    ok(&peer, "set add brief a");
    ok(&peer, "expire brief 3s");
    // A frozen node cannot delete the set when it expires.
    peer.freeze();
    run(&["backup", &backup, "--data", &data]).with(0);

    let (target, deadline) = (Peer::start(path("target").as_ref()), Instant::now() + TIMEOUT);
    while target.run(&["import", &backup, "-o", "json"]).with(0).json()["expired"] != 1 {
        assert!(Instant::now() < deadline, "the set never counts as expired");
        std::thread::sleep(Duration::from_millis(200));
    }
    typed(&target, "set list brief").with(3);

    let segments = fs::read_dir(&backup).expect("a directory").flatten();
    for segment in segments.map(|shard| shard.path().join("00000001.seg")) {
        let mut bytes = fs::read(&segment).unwrap_or_default();
        if let Some(at) = bytes.windows(7).position(|part| part == b"a-value") {
            bytes[at] ^= 1;
            fs::write(&segment, bytes).expect("written");
        }
    }
    let told = run(&["verify", &backup]).with(1).out;
    assert!(told.contains("  1 key:\n    cart\n"), "{told}");
}
