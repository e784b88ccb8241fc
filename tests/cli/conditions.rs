//! Conditional writes and serial reads: each flag, races between commands, and lost majorities.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use serde_json::json;

use super::played::Port;
use super::process::{Ended, Peer, directory, fed, ringdove, run};
use super::stable::Three;

const ABSENT: &str = "0000000000000000";

fn version_in(ended: &Ended) -> String {
    ended.json()["version"].as_str().unwrap_or_else(|| panic!("{}", ended.out)).to_owned()
}

#[test]
fn a_write_is_done_only_if_its_condition_holds() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let run = |line: &str| peer.typed(line);
    for line in ["put k v --if-present", "put k v --if-value v", "delete k --if-present"] {
        let told = run(line).with(9);
        assert!(told.err.contains("not met, because k has no value\n"), "{}", told.err);
        assert_eq!(told.out, "");
    }
    let missing = run("get k -r serial --with-version").with(3);
    assert_eq!(missing.out, format!("{ABSENT}\n"));
    assert!(missing.err.contains("a majority of the replicas answered"), "{}", missing.err);

    let written = run("put k -1 --if-absent").with(0).out;
    let first = version_in(&run("get k -o json").with(0));
    assert_eq!(written, format!("ok written: version {first}\n"));
    let refused = run("put k 2 --if-absent -o json").with(9);
    assert_eq!(refused.json(), json!({"outcome": "condition_not_met", "version": first}));
    assert_eq!(refused.error()["code"], "condition_not_met");
    assert!(run("put k 2 --if-value 1").with(9).err.contains("k has another value"));
    let second = version_in(&run("put k 2 --if-value -1 -o json").with(0));
    let stale = run(&format!("put k 3 --if-version {first}")).with(9);
    assert!(stale.err.contains(&format!("k has the version {second}")), "{}", stale.err);
    for level in ["one", "serial"] {
        let read = run(&format!("get k --with-version -r {level}")).with(0);
        assert_eq!(read.out, format!("{second}\n2"));
    }

    // A plain write tells its version, too. It is new although the bytes are the same.
    let third = version_in(&run("put k 2 -o json").with(0));
    run(&format!("delete k --if-version {second}")).with(9);
    run(&format!("put k 4 --if-version {third} --ttl 1h --writer ann")).with(0);
    let read = run("get k -r serial -o json").with(0).json();
    let value = &read["values"][0];
    assert_eq!((&value["value"], &value["written_by"]), (&"4".into(), &"ann".into()));
    assert!(value["expires_at"].is_string() && read.get("answered").is_none(), "{read}");
    let lines = peer.fed(&["get", "--lines", "-", "-o", "json"], b"k\n").with(0);
    assert_eq!(lines.json()["version"], read["version"]);

    run("delete k --if-value 5").with(9);
    assert_eq!(run("delete k --if-value 4").with(0).out, "ok deleted\n");
    assert_eq!(version_in(&run("get k -r serial -o json").with(3)), ABSENT);
    run(&format!("put k 6 --if-version {ABSENT}")).with(0);
    assert_eq!(version_in(&run("delete k --if-present -o json").with(0)), ABSENT);
}

#[test]
fn siblings_other_types_and_odd_bytes_meet_conditions() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let run = |line: &str| peer.typed(line);
    run("put cart tea").with(0);
    let blind = run("put cart milk --blind -o json").with(0);
    assert!(blind.json().get("version").is_none(), "{}", blind.out);
    let refused = run("put cart both --if-value tea").with(4);
    assert!(refused.err.contains("--if-value cannot compare"), "{}", refused.err);
    let version = run("get cart -r serial --with-version").with(4).out;
    assert_eq!(version.trim(), version_in(&run("siblings show cart -o json").with(0)));
    assert_eq!(run("get cart -r serial --all").with(0).out.lines().count(), 2);
    run(&format!("put cart both --if-version {}", version.trim())).with(0);
    assert_eq!(run("get cart").with(0).out, "both");

    run("counter add visits 7").with(0);
    assert!(run("get visits --with-version").with(1).err.contains("get visits -r serial"));
    let read = run("get visits -r serial --with-version").with(0).out;
    let (version, sum) = read.split_once('\n').expect("two lines");
    assert_eq!(sum, "7");
    run(&format!("delete visits --if-version {version}")).with(0);

    run("set add tags green").with(0);
    for line in ["get tags -r serial", "put tags v --if-value green"] {
        assert!(run(line).with(7).err.contains("ringdove set list tags"), "{line}");
    }
    run("put tags v --if-absent").with(9);

    let odd = OsStr::from_bytes(b"\x1b[2J\xff\n");
    let put = |condition: &[&OsStr]| {
        let mut put = ringdove(&["put", "--endpoint", &peer.addr]);
        Ended::of(put.args([odd, odd]).args(condition).output().expect("it runs"))
    };
    put(&["--if-absent".as_ref()]).with(0);
    put(&["--if-value".as_ref(), odd]).with(0);
    let refused = put(&["--if-value".as_ref(), "".as_ref()]).with(9).err;
    assert!(refused.contains(r"\x1b[2J\xff\n has another") && !refused.contains('\x1b'));

    let large = peer.fed(&["put", "large", "-", "--if-absent"], &vec![b'x'; 5 << 20]);
    assert!(large.code != 0 && large.err.contains("4 MiB"), "{}", large.err);
    run("get large").with(3);
}

#[test]
fn flags_that_contradict_a_serial_operation_are_refused_before_it_is_sent() {
    let port = Port::open();
    for (line, why) in [
        ("put k v --if-absent --if-present", "cannot be used with"),
        ("put k v --if-absent --blind", "cannot be used with"),
        ("put k v --if-value a --context AQAB", "cannot be used with"),
        ("put k v --if-absent --wait stable", "cannot be used with"),
        ("put --lines - --if-absent", "cannot be used with"),
        ("put k v --if-absent -w one", "--write-level can only be quorum"),
        ("put k v --if-absent --available", "--available cannot be used"),
        ("put k v --if-version 12", "16 hexadecimal digits"),
        ("delete k --if-present --local", "--local cannot be used"),
        ("delete k --if-absent", "unexpected argument"),
        ("delete --prefix k --if-present", "cannot be used with"),
        ("delete k --if-present --retry 1f", "leave out --retry"),
        ("get k -r serial --available", "--available cannot be used"),
        ("get k -r serial --floor AQAB", "--floor cannot be used with a serial read"),
        ("get --lines - -r serial", "--lines cannot be used with a serial read"),
        ("get --lines - --with-version", "cannot be used with"),
        ("get k -r cereal", "one, quorum, all, serial"),
        ("set list k -r serial", "only `get` can read at the level serial"),
    ] {
        let line = format!("{line} --endpoint {}", port.addr());
        let told = run(&Vec::from_iter(line.split(' '))).with(2);
        assert!(told.err.contains(why), "{line}: {}", told.err);
    }
    assert!(port.is_untouched());
}

#[test]
fn racing_commands_have_one_winner_also_with_a_dead_node() {
    let mut three = Three::start();
    for (round, nodes) in [(0, 3), (1, 2)] {
        if nodes == 2 {
            three.peers[2] = None;
        }
        let key = format!("name-{round}");
        let race = |words: &(dyn Fn(usize) -> String + Sync)| {
            let codes: Vec<i32> = std::thread::scope(|scope| {
                let racers = Vec::from_iter((0..6).map(|racer| {
                    let line = format!("{} --timeout 30s", words(racer));
                    let endpoint = three.at(racer % nodes).addr.clone();
                    scope.spawn(move || {
                        let line = format!("{line} --endpoint {endpoint}");
                        run(&Vec::from_iter(line.split(' '))).code
                    })
                }));
                racers.into_iter().map(|racer| racer.join().expect("it ends")).collect()
            });
            let mut sorted = codes.clone();
            sorted.sort_unstable();
            assert_eq!(sorted, [0, 9, 9, 9, 9, 9]);
            codes.iter().position(|code| *code == 0).expect("a winner")
        };
        let winner = race(&|racer| format!("put {key} {racer} --if-absent"));
        let read = three.at(1).typed(&format!("get {key} -r serial --with-version")).with(0).out;
        let (version, value) = read.split_once('\n').expect("two lines");
        assert_eq!(value, winner.to_string());
        let winner = race(&|racer| format!("put {key} then-{racer} --if-version {version}"));
        race(&|_| format!("delete {key} --if-value then-{winner}"));
    }
}

#[test]
fn the_minority_of_a_split_refuses_although_its_bucket_is_available() {
    let script = "\
        bucket set default --available\n\
        split a | b,c\n\
        put lock from-b --if-absent --timeout 30s @b\n\
        put lock from-a --if-absent --timeout 1s @a\n\
        get lock -r serial --timeout 1s @a\n\
        heal\n\
        get lock -r serial --all --timeout 30s @a\n";
    let told = fed(&["demo", "--nodes", "3"], script.as_bytes()).with(0).out;
    let answers = Vec::from_iter(told.split("a> ").skip(3));
    assert!(answers[0].contains("ok written: version "), "{told}");
    for refused in &answers[1..3] {
        assert!(refused.contains("exit code 5") && !refused.contains("--available"), "{told}");
    }
    assert_eq!(Vec::from_iter(answers[4].trim_end().lines().skip(1)), ["from-b"], "{told}");
}

#[test]
fn a_write_without_an_answer_is_unknown_and_can_be_retried() {
    let (dir, port) = (directory(), Port::open());
    let peer = Peer::start(dir.path());
    peer.typed("put other v").with(0);
    let unanswered = |words: &[&str]| {
        let mut command = ringdove(words);
        let child = command.args(["-o", "json", "--endpoint", &port.addr()]).spawn();
        let mut node = port.accept();
        node.request();
        drop(node);
        Ended::of(child.expect("it runs").wait_with_output().expect("it ends")).with(5)
    };
    let delete = unanswered(&["delete", "k", "--if-present"]);
    assert_eq!(delete.json(), json!({"outcome": "unknown"}));
    assert!(!delete.err.contains("--retry"), "{}", delete.err);
    let put = unanswered(&["put", "k", "v", "--if-absent"]);
    let operation = put.json()["operation"].as_str().expect("an ID").to_owned();
    assert!(put.err.contains(&format!("--retry {operation}")), "{}", put.err);
    assert!(port.is_untouched(), "neither was sent again");

    let retry = format!("put k v --if-absent --retry {operation}");
    // The age of a retry leaves out its way to the node, so the start must be later by more than that.
    std::thread::sleep(std::time::Duration::from_secs(3));
    let later_dir = directory();
    let started_later = Peer::start(later_dir.path()).typed(&retry).with(5);
    assert!(started_later.err.contains("cannot tell"), "{}", started_later.err);
    assert_eq!(peer.typed(&retry).with(0).out, peer.typed(&retry).with(0).out);
    peer.typed("put k v --if-absent").with(9);

    // Levels and options from the environment are for plain requests.
    let mut put = ringdove(&["put", "k", "w", "--if-present", "--endpoint", &peer.addr]);
    put.envs([("RINGDOVE_WRITE_LEVEL", "one"), ("RINGDOVE_AVAILABLE", "1")]);
    Ended::of(put.output().expect("it runs")).with(0);
}
