//! `watch KEY` and `watch --prefix`: their lines, their ends, and failures of nodes.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::os::unix::ffi::OsStrExt;

use serde_json::{Value, json};

use super::played::Port;
use super::process::{Ended, Peer, Running, directory, fed, ringdove, run};
use super::stable::Three;

const ABSENT: &str = "0000000000000000";

fn watch(endpoint: &str, flags: &str) -> Running {
    let mut command = ringdove(&["watch", "--endpoint", endpoint]);
    command.args(flags.split(' '));
    Running::start(command)
}

/// Skips lines up to the first one that ends with `end`, and returns that one.
fn until(watcher: &Running, end: &str) -> String {
    let mut lines = std::iter::repeat_with(|| watcher.line()).take(10_000);
    lines.find(|line| line.ends_with(end)).expect("that line")
}

fn parsed(line: &str) -> Value {
    serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))
}

fn endpoints(three: &Three) -> String {
    [0, 1, 2].map(|node| three.at(node).addr.clone()).join(",")
}

#[test]
fn each_state_of_a_key_is_one_line() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let (text, json) = (watch(&peer.addr, "k"), watch(&peer.addr, "k -o json"));
    assert_eq!(text.line(), format!("{ABSENT}\tabsent"));
    assert_eq!(parsed(&json.line())["state"], "absent");

    let put = peer.fed(&["put", "k", "-", "-o", "json"], b"a\tb\n\x1b\xff").with(0).json();
    let version = put["version"].as_str().expect("a version");
    assert_eq!(text.line(), format!("{version}\tvalue\ta\\tb\\n\\x1b\\xff"));
    let state = parsed(&json.line());
    assert_eq!((&state["state"], &state["version"]), (&"value".into(), &version.into()));
    assert_eq!(state["values"][0]["value_base64"], "YQliChv/");

    for (command, state) in [
        ("put k tea", "value\ttea"),
        ("put k milk --blind", "conflict\ttea\tmilk"),
        ("delete k", "absent"),
        ("counter add k 7", "value\t7"),
        ("delete k", "absent"),
        ("set add k green", "set"),
        ("set add k black", "set"),
        ("expire k 50ms", "absent"),
    ] {
        peer.typed(command).with(0);
        assert_eq!(text.line().split_once('\t').expect("a version").1, state, "{command}");
    }
}

#[test]
fn a_watch_ends_by_its_count_its_time_or_its_reader() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    peer.typed("put k old").with(0);
    let line = peer.typed("watch k -n 1").with(0).out;
    let (version, state) = line.split_once('\t').expect("a version");
    assert_eq!(state, "value\told\n");
    let waiting = watch(&peer.addr, &format!("k --since {version} -n 1"));
    let unchanged = watch(&peer.addr, &format!("k --since {version} --for 3s"));
    let late = peer.typed("watch k -n 2 --for 3s").with(9);
    assert!(late.out == line && late.err.contains("after 1 of 2 events"), "{}", late.err);
    assert_eq!(unchanged.end().with(0).out, "");
    peer.typed("put k new").with(0);
    assert!(waiting.end().with(0).out.ends_with("\tvalue\tnew\n"));

    for what in ["k", "--prefix=k"] {
        let mut child = ringdove(&["watch", what, "--endpoint", &peer.addr]).spawn().expect("runs");
        let mut out = BufReader::new(child.stdout.take().expect("piped"));
        out.read_line(&mut String::new()).expect("a line");
        drop(out);
        // A child of another test may have a copy of the pipe for a moment.
        let has_ended = (0..1000).any(|_| {
            peer.typed("put k unread").with(0);
            child.try_wait().expect("its child").is_some()
        });
        if !has_ended {
            child.kill().expect("its child");
        }
        assert_eq!(Ended::of(child.wait_with_output().expect("it ends")).with(0).err, "");
    }
}

#[test]
fn the_feed_has_the_keys_of_its_bucket_prefix_and_filter() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    peer.typed("put cart/old 1").with(0);
    let carts = watch(&peer.addr, "--prefix cart/");
    let conflicts = watch(&peer.addr, "--prefix= --conflicts");
    let all = watch(&peer.addr, "--prefix= --all-buckets");
    assert_eq!([carts.line(), conflicts.line()], ["started", "started"]);
    assert_eq!(parsed(&all.line())["event"], "started");
    let next_change = || {
        let mut lines = std::iter::repeat_with(|| parsed(&all.line()));
        lines.find(|line| line["event"] != "cursor").expect("the lines have no end")
    };

    peer.typed("put cart/elsewhere 1 -b other").with(0);
    assert_eq!(
        next_change(),
        json!({"event": "changed", "bucket": "other", "key": "cart/elsewhere"})
    );
    let odd = OsStr::from_bytes(b"cart/\xff\nreset");
    let put = ringdove(&["put", "--endpoint", &peer.addr]).args([odd, odd]).output();
    Ended::of(put.expect("it runs")).with(0);
    assert_eq!(next_change()["key_base64"], "Y2FydC//CnJlc2V0");
    assert_eq!(carts.line(), "changed\tcart/\\xff\\nreset");
    peer.typed("put user/ann 1").with(0);
    peer.typed("put cart/old 2 --blind").with(0);
    assert_eq!([carts.line(), conflicts.line()], ["conflict\tcart/old", "conflict\tcart/old"]);
    peer.typed("delete cart/old").with(0);
    assert_eq!(carts.line(), "changed\tcart/old");
}

#[test]
fn a_cursor_continues_without_a_gap_or_ends_in_a_reset() {
    let dir = directory();
    let data = dir.path().join("data");
    let peer = Peer::start(&data);
    let file = dir.path().join("cursor");
    let with_file = format!("watch --prefix k --cursor-file {}", file.display());
    let first = watch(&peer.addr, "--prefix k -n 1");
    assert_eq!(first.line(), "started");
    peer.typed("put k0 v").with(0);
    let first = first.end().with(0);
    assert_eq!(first.out, "changed\tk0\n");
    let cursor = first.err.trim_end().rsplit(' ').next().expect("a cursor");
    std::fs::write(&file, cursor).expect("written");

    let lines: String = (1..=6).map(|number| format!("k{number}\tv\n")).collect();
    peer.fed(&["put", "--lines", "-"], lines.as_bytes()).with(0);
    let expected = BTreeSet::from_iter((1..=6).map(|number| format!("changed\tk{number}")));
    let all = peer.typed(&format!("watch --prefix k --cursor {cursor} -n 6")).with(0).out;
    assert_eq!(BTreeSet::from_iter(all.lines().map(str::to_owned)), expected);
    // Each call ends in the middle of the changes that are ready.
    let parts = [1, 3, 2].map(|count| peer.typed(&format!("{with_file} -n {count}")).with(0).out);
    assert_eq!(BTreeSet::from_iter(parts.concat().lines().map(str::to_owned)), expected);
    let idle = peer.typed(&format!("{with_file} -n 1 --for 2s")).with(9);
    assert_eq!(idle.out, "");

    // The only copy of the journal is lost with its node.
    peer.typed("put k7 v").with(0);
    drop(peer);
    let peer = Peer::start(&data);
    assert_eq!(peer.typed(&format!("{with_file} -n 1")).with(0).out, "reset\n");
    peer.typed("put k8 v").with(0);
    let told = peer.typed(&format!("{with_file} -n 1 -o json")).with(0).out;
    let saved = std::fs::read_to_string(&file).expect("the cursor");
    assert_eq!(
        Vec::from_iter(told.lines().map(parsed).skip_while(|line| line["event"] == "cursor")),
        [
            json!({"event": "changed", "bucket": "default", "key": "k8"}),
            json!({"event": "cursor", "cursor": saved.trim()})
        ]
    );

    let nowhere = peer.typed(&format!("{with_file}-folder/missing")).with(1);
    assert!(nowhere.err.contains("the cursor cannot be saved"), "{}", nowhere.err);
}

#[test]
fn watches_go_on_when_their_node_is_killed() {
    let mut three = Three::start();
    let (key, feed) = (watch(&endpoints(&three), "k"), watch(&endpoints(&three), "--prefix k"));
    until(&key, "absent");
    until(&feed, "started");
    three.peers[0] = None;
    let writers = Vec::from_iter((0..6).map(|number| {
        let mut put = ringdove(&["put", &format!("k{number}"), "v", "--timeout", "30s"]);
        put.args(["--endpoint", &three.at(1 + number % 2).addr]);
        Running::start(put)
    }));
    for number in 0..5 {
        three.at(1 + number % 2).typed(&format!("put k {number} --strict --timeout 30s")).with(0);
    }
    writers.into_iter().for_each(|writer| drop(writer.end().with(0)));
    until(&key, "\tvalue\t4");
    let mut unseen = BTreeSet::from_iter((0..6).map(|number| format!("changed\tk{number}")));
    while !unseen.is_empty() {
        let line = feed.line();
        assert_ne!(line, "reset");
        unseen.remove(&line);
    }
}

#[test]
fn a_watch_without_a_quorum_says_so_and_goes_on_afterwards() {
    let mut three = Three::start();
    three.at(0).typed("put k old --wait stable").with(0);
    let version = three.at(0).typed("get k -o json").with(0).json()["version"].clone();
    let since = format!("k --since {} -n 1", version.as_str().expect("a version"));
    (three.peers[1], three.peers[2]) = (None, None);
    let watcher = watch(&three.at(0).addr, &format!("{since} --timeout 500ms"));
    watcher.notes("the watch keeps trying");

    // Exit code 9 would say that the key has not changed.
    let blind = three.at(0).typed(&format!("watch {since} --for 1s --timeout 100ms"));
    assert!(matches!(blind.code, 5 | 6) && blind.err.contains("not printed"), "{}", blind.err);
    let short = three.at(0).typed("watch k -n 1 --available -o json").with(0).json();
    assert_eq!((&short["short"], &short["version"]), (&true.into(), &version));
    assert!(three.at(0).typed("watch k -n 1 -r one").with(0).out.ends_with("\told\n"));

    three.revive(1);
    watcher.notes("the watch is served again");
    three.at(1).typed("put k new --strict --timeout 30s").with(0);
    assert!(watcher.end().with(0).out.ends_with("\tnew\n"));
}

#[test]
fn a_watch_shows_the_conflict_of_a_split_once_it_has_healed() {
    let script = "\
        split a | b,c\n\
        put k left -w one @a\n\
        put k right --timeout 30s @b\n\
        watch k -r one -n 1 --for 1m @a\n\
        heal\n\
        watch k -r all -n 1 --for 1m @a\n\
        watch k\n";
    let told = fed(&["demo", "--nodes", "3"], script.as_bytes()).with(0).out;
    for part in ["\tvalue\tleft\n", "\tconflict\tleft\tright\n", "add --for"] {
        assert!(told.contains(part), "{part}: {told}");
    }
}

#[test]
fn invalid_arguments_are_refused_before_anything_is_sent() {
    let (dir, port) = (directory(), Port::open());
    let notes = dir.path().join("notes");
    std::fs::write(&notes, "not a cursor").expect("written");
    for (line, why) in [
        ("-n 1", "<KEY>"),
        ("k --prefix k", "cannot be used with"),
        ("k --conflicts", "cannot be used with"),
        ("k --all-buckets", "cannot be used with"),
        ("k -n 0", "invalid value"),
        ("k -r serial", "only `get` can read"),
        ("k --since 12", "16 hexadecimal digits"),
        (&format!("--prefix k --since {ABSENT}"), "cannot be used with"),
        ("--prefix k -r one", "--read-level has no effect with --prefix"),
        ("--prefix k --all-buckets -b carts", "--bucket has no effect with --all-buckets"),
        ("--prefix k -b no/bucket", "nothing was sent"),
        (&format!("--prefix {}", "k".repeat(4097)), "4096 bytes"),
        ("--prefix k --cursor AAAA", "not a cursor"),
        (&format!("--prefix k --cursor-file {}", notes.display()), "not a cursor"),
        (&format!("--prefix k --cursor-file {}", dir.path().display()), "not a regular file"),
    ] {
        let line = format!("watch --endpoint {} {line}", port.addr());
        let told = run(&Vec::from_iter(line.split(' '))).with(2);
        assert!(told.err.contains(why), "{line}: {}", told.err);
    }
    assert!(port.is_untouched());
    assert_eq!(std::fs::read_to_string(notes).expect("the file"), "not a cursor");
}

#[test]
fn a_watch_outlives_its_only_endpoint() {
    let mut three = Three::start();
    let watcher = watch(&three.at(0).addr, "k");
    assert_eq!(watcher.line(), format!("{ABSENT}\tabsent"));
    three.peers[0] = None;
    three.at(1).typed("put k tea").with(0);
    until(&watcher, "\tvalue\ttea");
}
