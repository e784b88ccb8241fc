//! `keys`, `export`, `import` and the deletes of many keys.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;

use ringdove_protocol::causality::{Actor, Dot, Value as Written};
use ringdove_protocol::wire::{
    ClusterAnswer, ClusterRequest, GetReply, KeyInfo, KeyPage, Level, Request, Response, Source,
    TypedKeyPage,
};
use serde_json::Value;

use super::played::Port;
use super::process::{Peer, directory, run};
use super::tools::free_addr;

/// The keys in lines of JSON.
fn json_keys(lines: &str) -> Vec<String> {
    let key = |line: &str| {
        let line: Value = serde_json::from_str(line).expect(line);
        line["key"].as_str().or(line["key_base64"].as_str()).expect("a key").to_owned()
    };
    lines.lines().map(key).collect()
}

#[test]
fn keys_are_listed_in_order_and_in_parts() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    assert_eq!(peer.run(&["keys"]).with(0).out, "", "there are none");
    let table: String = (0..500).rev().map(|n| format!("k{n:03}\t{n}\n")).collect();
    peer.fed(&["put", "--lines", "-"], table.as_bytes()).with(0);
    peer.run(&["put", "elsewhere", "x", "-b", "carts"]).with(0);
    let all: Vec<String> = (0..500).map(|n| format!("k{n:03}\n")).collect();
    assert_eq!(peer.run(&["keys"]).with(0).out, all.concat());
    assert_eq!(peer.run(&["keys", "k12"]).with(0).out, all[120..130].concat());
    assert_eq!(peer.run(&["keys", "-b", "carts"]).with(0).out, "elsewhere\n");
    let every = peer.run(&["keys", "--all-buckets"]).with(0).out;
    assert_eq!((every.lines().count(), &json_keys(&every)[0][..]), (501, "elsewhere"));

    let first = peer.run(&["keys", "--limit", "3"]).with(0);
    assert_eq!(first.out, all[..3].concat());
    assert!(first.err.contains("continue, use --after k002"), "{}", first.err);
    let next = peer.run(&["keys", "--limit", "3", "--after", "k002"]).with(0);
    assert_eq!(next.out, all[3..6].concat());
    assert_eq!(peer.run(&["keys", "--limit", "3", "--after", "k496"]).with(0).err, "");

    let mut unsorted = peer.run(&["keys", "--unsorted", "--limit", "200"]).with(0);
    let mut found = unsorted.out.clone();
    while let Some((_, cursor)) = unsorted.err.trim().rsplit_once("--from ") {
        let more = ["keys", "--unsorted", "--limit", "200", "--from", cursor];
        unsorted = peer.run(&more).with(0);
        found.push_str(&unsorted.out);
    }
    let mut found: Vec<&str> = found.lines().collect();
    found.sort_unstable();
    assert_eq!(found.len(), 500, "none is missing, and none is there twice");
    assert_eq!(format!("{}\n", found.join("\n")), all.concat());

    for odd in ["two\nlines", "a\ttab"] {
        peer.run(&["put", odd, "x"]).with(0);
    }
    let text = peer.run(&["keys"]).with(1);
    assert_eq!(text.out, all.concat());
    assert!(text.err.contains("2 keys are not printed"), "{}", text.err);
    let json = peer.run(&["keys", "-o", "json"]).with(0).out;
    assert_eq!(json_keys(&json).last().map(String::as_str), Some("two\nlines"));
    let read = peer.fed(&["get", "--lines", "-", "-o", "json"], json.as_bytes()).with(0);
    assert_eq!(json_keys(&read.out), json_keys(&json));
}

#[test]
fn a_range_of_keys_is_listed_exported_and_deleted() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let table: String = (0..50).map(|n| format!("k{n:02}\t{n}\n")).collect();
    peer.fed(&["put", "--lines", "-"], table.as_bytes()).with(0);
    peer.run(&["put", "k11", "x", "-b", "carts"]).with(0);
    let run = |line: &str| peer.run(&Vec::from_iter(line.split(' ')));
    assert_eq!(run("keys --start k085 --end k12").with(0).out, "k09\nk10\nk11\n");
    assert_eq!(run("keys k1 --start k0 --after k17").with(0).out, "k18\nk19\n");
    assert_eq!(run("keys --key-base64 --start azQ5").with(0).out, "k49\n");
    assert_eq!(run("keys --unsorted --start k49").with(0).out, "k49\n");
    assert_eq!(
        json_keys(&run("export --start k10 --end k13").with(0).out),
        ["k11", "k10", "k11", "k12"]
    );

    let first = run("keys --all-buckets --limit 2").with(0);
    let (_, cursor) = first.err.trim().rsplit_once("--from ").expect("there are more");
    let next = run(&format!("keys --all-buckets --limit 1 --from {cursor}")).with(0);
    assert_eq!(json_keys(&(first.out.clone() + &next.out)), ["k11", "k00", "k01"]);
    assert_eq!(json_keys(&run(&format!("export k0 --from {cursor}")).with(0).out).len(), 9);
    run("keys --from 1").with(2);
    run(&format!("keys --unsorted --from {cursor}")).with(2);
    assert_eq!(run("export --from 1").with(0).out.lines().count(), 51, "a cursor of the ring");

    let asked = run("delete --prefix k --start k02 --end k48").with(2);
    assert!(
        asked.err.contains("46 keys in bucket default with the prefix k from k02 before k48"),
        "{}",
        asked.err
    );
    run("delete --prefix k --end= --yes").with(2);
    run("delete k00 --start k").with(2);
    run("delete --prefix= --start k02 --end k48 --yes").with(0);
    assert_eq!(run("keys").with(0).out, "k00\nk01\nk48\nk49\n");

    let cache = run("status -o json").with(0).json()["key_cache"].clone();
    assert!(cache["hits"].as_u64() >= Some(50) && cache["misses"] == 0, "{cache}");
    assert!(run("status").with(0).out.contains("hit rate 100 %"));
}

/// The values of a key, sorted.
fn values(peer: &Peer, key: &str) -> Vec<String> {
    let got = peer.run(&["get", key, "-o", "json"]);
    let got = got.json()["values"].as_array().expect("values").clone();
    let text = |value: &Value| value["value"].as_str().unwrap_or("base64").to_owned();
    let mut values: Vec<String> = got.iter().map(text).collect();
    values.sort();
    values
}

#[test]
fn an_export_keeps_all_values_and_an_import_doubles_none() {
    let dir = directory();
    let from = Peer::start(&dir.path().join("from"));
    let table: String = (0..300).map(|n| format!("k{n}\t{n}\n")).collect();
    from.fed(&["put", "--lines", "-"], table.as_bytes()).with(0);
    from.run(&["put", "both", "tea", "--writer", "ann"]).with(0);
    from.run(&["put", "both", "milk", "--blind"]).with(0);
    from.run(&["put", "both", "milk", "--blind"]).with(0);
    from.fed(&["put", "bytes", "-", "-b", "photos"], &[0xff, 0]).with(0);
    let exported = from.run(&["export"]).with(0);
    assert!(exported.err.starts_with("302 keys exported, 0 failed"), "{}", exported.err);
    assert_eq!(exported.out.lines().count(), 302);
    assert_eq!(json_keys(&from.run(&["export", "k29"]).with(0).out).len(), 11);
    assert_eq!(json_keys(&from.run(&["export", "-b", "photos"]).with(0).out), ["bytes"]);

    let to = Peer::start(&dir.path().join("to"));
    to.run(&["put", "k1", "other"]).with(0);
    let file = dir.path().join("all.jsonl");
    std::fs::write(&file, &exported.out).expect("written");
    let file = file.to_str().expect("UTF-8");
    let counts = |args: &[&str]| {
        let told = to.run(&[&["import", file, "-o", "json"], args].concat()).with(0).json();
        ["written", "unchanged", "skipped"].map(|count| told[count].as_u64().unwrap_or(0))
    };
    assert_eq!(counts(&["--skip-existing"]), [301, 0, 1]);
    assert_eq!(values(&to, "k1"), ["other"]);
    assert_eq!(counts(&["--as-siblings"]), [1, 301, 0]);
    assert_eq!(
        counts(&["--from-line", "3", "--as-siblings"]),
        [0, 300, 0],
        "twice changes nothing"
    );
    assert_eq!(values(&to, "k1"), ["1", "other"], "nothing is replaced");
    assert_eq!(values(&to, "both"), ["milk", "milk", "tea"]);
    let both = to.run(&["get", "both", "-o", "json"]).json();
    assert_eq!(both["values"][0]["written_by"], "ann");
    let photo = to.run(&["get", "bytes", "-b", "photos", "-o", "json"]).with(0).json();
    assert_eq!(photo["values"][0]["value_base64"], "/wA=");

    // A key that was deleted by mistake comes back, at the same node, too.
    from.run(&["delete", "k7"]).with(0);
    from.run(&["import", file]).with(0);
    assert_eq!(values(&from, "k7"), ["7"]);
    let wrong = from.fed(&["import", "-"], b"k7\t7\n").with(2);
    assert!(wrong.err.contains("`put --lines` reads other forms"), "{}", wrong.err);
}

/// The list counts a value that only one replica has. A quorum read misses it, so the export must
/// ask one more replica.
#[test]
fn an_export_has_the_keys_that_change_their_type_meanwhile() {
    const KEYS: usize = 40;
    let dir = directory();
    let peer = Peer::start(dir.path());
    let mut replies = BufReader::new(TcpStream::connect(&peer.addr).expect("it listens"));
    let mut write_all = |commands: &str| {
        let lines = String::from_iter((0..KEYS).map(|it| commands.replace('#', &it.to_string())));
        write!(replies.get_mut(), "{lines}PING\r\n").expect("it is connected");
        replies.by_ref().lines().map_while(Result::ok).find(|it| it == "+PONG").expect("a reply");
    };
    peer.run(&["status", "--wait", "10m"]).with(0);
    write_all("SET k# v\r\n");
    let addr = &peer.addr;
    std::thread::scope(|scope| {
        let exports = scope.spawn(|| {
            for _ in 0..5 {
                assert_eq!(
                    json_keys(&run(&["export", "--endpoint", addr]).with(0).out).len(),
                    KEYS
                );
            }
        });
        while !exports.is_finished() {
            write_all("MULTI\r\nDEL k#\r\nHSET k# a 1\r\nEXEC\r\n");
            write_all("SET k# v\r\n");
        }
    });
}

#[test]
fn an_export_has_each_listed_value_that_a_replica_has() {
    let port = Port::open();
    let addr = port.addr();
    let command = std::thread::spawn(move || run(&["export", "--endpoint", &addr]));
    let mut lister = port.accept();
    let question = lister.request();
    assert!(matches!(question.message, Request::Cluster(ClusterRequest::SortedKeys { .. })));
    let keys = vec![KeyInfo { bucket: "default".into(), key: b"k".into(), siblings: 2 }];
    let page = KeyPage { keys, ..KeyPage::default() };
    lister.reply(
        &question,
        Response::ClusterAnswer(ClusterAnswer::Keys(TypedKeyPage::of_plain(page))),
    );
    // A plain key takes no request for collections, which this node would not answer.
    let mut reader = port.accept();
    for (level, answered, values) in
        [(Level::Quorum, 2, &["tea"][..]), (Level::Count(3), 3, &["tea", "milk"])]
    {
        let read = reader.request();
        assert!(matches!(&read.message, Request::Get(it) if it.get.level == level), "{read:?}");
        let value = |(at, text): (u64, &&str)| {
            let bytes = text.as_bytes().to_vec().into();
            (Dot::new(Actor::new(1, 1), at), Written { bytes, ..Written::default() })
        };
        let reply = GetReply {
            values: (1..).zip(values).map(value).collect(),
            omitted: 0,
            context: Default::default(),
            answered,
            needed: answered,
            source: Source::Owners,
        };
        reader.reply(&read, Response::GetReply(reply));
    }
    let exported = command.join().expect("it ends").with(0);
    assert!(exported.out.contains("\"tea\"") && exported.out.contains("\"milk\""));
}

#[test]
fn many_keys_are_deleted_by_lines_or_by_their_beginning() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let table: String = (0..300).map(|n| format!("k{n:03}\t{n}\n")).collect();
    peer.fed(&["put", "--lines", "-"], table.as_bytes()).with(0);
    peer.run(&["put", "k2", "x", "-b", "carts"]).with(0);
    let left = || peer.run(&["keys"]).with(0).out.lines().count();

    let told = peer.fed(&["delete", "--lines", "-"], b"k000\nk001\n").with(0);
    assert!(told.out.starts_with("2 lines: 2 deleted, 0 unknown, 0 failed"), "{}", told.out);
    let wrong = peer.fed(&["delete", "--lines", "-"], table.as_bytes()).with(2);
    assert!(wrong.err.contains("line 1: it has a tab"), "{}", wrong.err);
    assert_eq!(left(), 298);
    let tsv = &table.as_bytes()[..table.find("k010").expect("it is there")];
    peer.fed(&["delete", "--lines", "-", "--format", "tsv"], tsv).with(0);
    assert_eq!(left(), 290);

    let asked = peer.run(&["delete", "--prefix", "k2"]).with(2);
    assert!(asked.err.contains("would delete 100 keys in bucket default"), "{}", asked.err);
    assert_eq!(left(), 290, "nothing is deleted without a yes");
    let told = peer.run(&["delete", "--prefix", "k2", "--yes"]).with(0).out;
    assert!(told.starts_with("100 keys: 100 deleted"), "{told}");
    assert_eq!(left(), 190);
    assert_eq!(peer.run(&["keys", "-b", "carts"]).with(0).out, "k2\n");
    peer.run(&["delete", "--prefix", "", "--yes"]).with(2);
    let none = peer.run(&["delete", "--prefix", "zz"]).with(0).out;
    assert!(none.starts_with("0 keys: 0 deleted"), "{none}");
    for usage in [&["delete"][..], &["delete", "k", "--prefix", "k"]] {
        peer.run(usage).with(2);
    }
}

#[test]
#[ignore = "of the largest sizes"]
fn many_keys_are_deleted_together_and_no_others() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let table: String = (0..6000).map(|n| format!("k{n:04}\t{n}\n")).collect();
    peer.fed(&["put", "--lines", "-"], table.as_bytes()).with(0);
    peer.typed("set add k0005s tea").with(0);
    for bucket in ["carts", "serial:jobs"] {
        peer.run(&["put", "k0003", "x", "-b", bucket]).with(0);
    }
    let batched = || {
        let metrics = super::upgrades::metrics(&peer);
        let count =
            metrics.lines().find_map(|it| it.strip_prefix("ringdove_batched_commands_total "));
        count.expect("the metric").parse::<u64>().expect("a count")
    };

    let told = peer.typed("delete --prefix k --start k0002 --end k5999 --yes").with(0).out;
    assert!(told.starts_with("5,998 keys: 5,998 deleted, 0 unknown, 0 failed"), "{told}");
    assert_eq!(peer.typed("keys").with(0).out, "k0000\nk0001\nk5999\n");
    let together = batched();
    assert!(together > 3000, "{together} deletes were batched");
    peer.typed("delete --prefix k5 --yes --in-flight 1").with(0);
    assert_eq!(batched(), together, "a low --in-flight is kept to");

    // Lines of several buckets, a repeated one, and an invalid one.
    let lines = [
        r#"{"key":"k0000"}"#,
        r#"{"bucket":"carts","key":"k0001"}"#,
        r#"{"bucket":"serial:jobs","key":"k0003"}"#,
        r#"{"key":"k0000"}"#,
        r#"{"bucket":"no bucket","key":"k0001"}"#,
    ];
    let told = peer.fed(&["delete", "--lines", "-"], lines.join("\n").as_bytes()).with(1).out;
    assert!(told.starts_with("5 lines: 4 deleted, 0 unknown, 1 failed"), "{told}");
    assert_eq!(peer.typed("keys").with(0).out, "k0001\n");
    assert_eq!(peer.typed("keys -b carts").with(0).out, "k0003\n");
    assert_eq!(peer.typed("keys -b serial:jobs").with(0).out, "");
}

#[test]
fn a_list_without_a_quorum_names_the_members_that_are_missing() {
    let dir = directory();
    let seeds: Vec<String> = (0..3).map(|_| free_addr().to_string()).collect();
    let start = |at: usize, data: &Path| {
        let (list, name) = (seeds.join(","), format!("n{at}"));
        let data = data.join(&name).display().to_string();
        Peer::listening(&[
            "start", "--listen", &seeds[at], "--seeds", &list, "--name", &name, "--data", &data,
        ])
    };
    let mut peers: Vec<Peer> = (0..3).map(|at| start(at, dir.path())).collect();
    peers[0].run(&["status", "--wait", "10m"]).with(0);
    peers[0].run(&["put", "k", "v", "-w", "all"]).with(0);
    peers.truncate(1);
    let told = peers[0].run(&["keys", "--timeout", "1m"]).with(5);
    assert_eq!(told.out, "k\n");
    assert!(
        told.err.contains("no answer from n1 and n2, so some keys may be missing"),
        "{}",
        told.err
    );
    peers[0].run(&["export", "-r", "one"]).with(5);
    let told = peers[0].run(&["siblings", "list"]).with(5);
    assert!(told.out.contains("No answer from n1 and n2"), "{}", told.out);
    let told = peers[0].run(&["siblings", "list", "--available", "-o", "json"]).with(0);
    assert_eq!(told.out, "[]\n");
    assert!(told.err.contains("no answer from n1 and n2"), "{}", told.err);
}

#[test]
fn a_printed_key_means_the_same_key_to_the_next_command() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    for key in [r#"{"key":"x"}"#, "\u{feff}x", "x\0", "%PDF-1.4", "a, b", "#x"] {
        let encoded = data_encoding::BASE64.encode(key.as_bytes());
        peer.run(&["put", "--key-base64", &encoded, "v"]).with(0);
        let mut listed = peer.typed("keys");
        if listed.code != 0 {
            assert!(listed.out.is_empty() && listed.err.contains("-o json"), "{}", listed.err);
            listed = peer.typed("keys -o json");
        }
        peer.typed("put x other").with(0);
        peer.fed(&["delete", "--lines", "-"], listed.out.as_bytes()).with(0);
        assert_eq!(peer.typed("keys").with(0).out, "x\n", "{key:?}");
        peer.typed("delete x").with(0);
    }
}
