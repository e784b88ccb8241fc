//! `put --lines` and `get --lines`: `put` accepts the output of `get`, and the last line of a key
//! wins.

use ringdove_protocol::wire::{
    FailureCode, FailureReason, Outcome, PutReply, Request, Response, literal,
};

use super::played::{Port, written};
use super::process::{Ended, Peer, directory, ringdove};

#[test]
fn the_last_of_the_lines_that_write_one_key_wins() {
    let dir = directory();
    let file = dir.path().join("lines.tsv");
    let lines: String = (1..=9).map(|n| format!("same\t{n}\n")).collect();
    std::fs::write(&file, lines).expect("written");
    let port = Port::open();
    let file = file.to_str().expect("UTF-8");
    let put = ringdove(&["put", "--lines", file, "--endpoint", &port.addr()]).spawn();
    let put = put.expect("it runs");
    let mut node = port.accept();
    // The line is retried at an overloaded node, and no later line with its key overtakes it.
    let busy = Response::Failure(FailureReason::other(FailureCode::Overloaded, "later"));
    let mut values = Vec::new();
    for reply in [busy].into_iter().chain(vec![written(); 9]) {
        let request = node.request();
        let Request::Put(ringdove_protocol::wire::Write { put, .. }) = &request.message else {
            panic!("a put, not {request:?}")
        };
        values.push(put.value.clone().expect("a value"));
        node.reply(&request, reply);
    }
    assert_eq!(values, ["1", "1", "2", "3", "4", "5", "6", "7", "8", "9"]);
    Ended::of(put.wait_with_output().expect("it ends")).with(0);
}

#[test]
fn a_line_stays_unknown_if_its_retries_are_refused() {
    let dir = directory();
    let file = dir.path().join("lines.tsv");
    std::fs::write(&file, "a\t1\n").expect("written");
    let port = Port::open();
    let (file, addr) = (file.to_str().expect("UTF-8"), port.addr());
    let put = ringdove(&["put", "--lines", file, "--blind", "--endpoint", &addr]).spawn();
    let mut node = port.accept();
    let Response::PutReply(reply) = written() else { panic!("the reply to a put") };
    let request = node.request();
    node.reply(&request, Response::PutReply(PutReply { outcome: Outcome::Unknown, ..reply }));
    while let Some(request) = node.next() {
        node.reply(
            &request,
            Response::Failure(FailureReason::other(FailureCode::LevelNotMet, "too few")),
        );
    }
    let ended = Ended::of(put.expect("it runs").wait_with_output().expect("it ends")).with(5);
    assert!(ended.out.contains("0 written, 1 unknown, 0 failed"), "{}", ended.out);
}

#[test]
fn a_retried_line_states_an_age_once_an_attempt_may_have_taken_effect() {
    let dir = directory();
    let file = dir.path().join("lines.tsv");
    std::fs::write(&file, "a\t1\n").expect("written");
    let port = Port::open();
    let (file, addr) = (file.to_str().expect("UTF-8"), port.addr());
    let put = ringdove(&["put", "--lines", file, "--blind", "--endpoint", &addr]).spawn();
    let mut node = port.accept();
    let Response::PutReply(reply) = written() else { panic!("the reply to a put") };
    let unknown = Response::PutReply(PutReply { outcome: Outcome::Unknown, ..reply });
    let busy = Response::Failure(FailureReason::other(FailureCode::Overloaded, "later"));
    let have_age = [busy, unknown, written()].map(|reply| {
        let request = node.request();
        node.reply(&request, reply);
        let Request::Put(write) = &request.message else { panic!("a put, not {request:?}") };
        write.age_ms.is_some()
    });
    assert_eq!(have_age, [false, false, true]);
    Ended::of(put.expect("it runs").wait_with_output().expect("it ends")).with(0);
}

#[test]
fn a_load_says_at_once_that_the_disk_is_full_and_where_to_go_on() {
    let dir = directory();
    let file = dir.path().join("lines.tsv");
    std::fs::write(&file, "a\t1\nb\t2\nc\t3\nd\t4\n").expect("written");
    let port = Port::open();
    let load = |more: &[&str]| {
        let (file, addr) = (file.to_str().expect("UTF-8"), port.addr());
        let args = ["put", "--lines", file, "--endpoint", &addr, "--in-flight", "1"];
        ringdove(&[&args[..], more].concat()).spawn().expect("it runs")
    };
    let full = || Response::Failure(FailureReason::other(FailureCode::DiskFull, "no room"));

    // If space is freed in time the load continues, and the command has said why it waited.
    let put = load(&["--timeout", "1m"]);
    let mut node = port.accept();
    for reply in [full(), full(), written(), written(), written(), written()] {
        let request = node.request();
        node.reply(&request, reply);
    }
    let ended = Ended::of(put.wait_with_output().expect("it ends")).with(0);
    assert_eq!(ended.err.matches("the node refuses writes because its disk is full").count(), 1);
    assert!(ended.out.starts_with("4 lines: 4 written, 0 unknown, 0 failed"), "{}", ended.out);

    // If no space is freed, no further line is tried.
    let put = load(&["--timeout", "200ms", "-o", "json"]);
    let mut node = port.accept();
    let request = node.request();
    node.reply(&request, written());
    while let Some(request) = node.next() {
        let Request::Put(ringdove_protocol::wire::Write { put, .. }) = &request.message else {
            panic!("a put, not {request:?}")
        };
        assert_eq!(put.value.as_deref(), Some(&b"2"[..]));
        node.reply(&request, full());
    }
    let ended = Ended::of(put.wait_with_output().expect("it ends")).with(1);
    let summary = ended.json();
    assert_eq!((&summary["written"], &summary["next_line"]), (&1.into(), &2.into()), "{summary}");
    assert_eq!(ended.error()["detail"], "DiskFull");

    let put = load(&["--from-line", "2"]);
    let mut node = port.accept();
    for value in ["2", "3", "4"] {
        let request = node.request();
        let Request::Put(ringdove_protocol::wire::Write { put, .. }) = &request.message else {
            panic!("a put, not {request:?}")
        };
        assert_eq!(put.value.as_deref(), Some(value.as_bytes()));
        node.reply(&request, written());
    }
    Ended::of(put.wait_with_output().expect("it ends")).with(0);
}

#[test]
fn a_load_tells_a_lack_of_memory_for_keys_from_a_full_disk() {
    let dir = directory();
    let file = dir.path().join("lines.tsv");
    std::fs::write(&file, "a\t1\nb\t2\n").expect("written");
    let port = Port::open();
    let (file, addr) = (file.to_str().expect("UTF-8"), port.addr());
    let args = ["put", "--lines", file, "--endpoint", &addr, "--timeout", "200ms"];
    let put = ringdove(&args).spawn().expect("it runs");
    let mut node = port.accept();
    while let Some(request) = node.next() {
        node.reply(
            &request,
            Response::Failure(
                literal::KeyMemoryFull { keys: 215_431, limit_bytes: 20_000_000 }.build(),
            ),
        );
    }
    let told = Ended::of(put.wait_with_output().expect("it ends")).with(1).err;
    assert!(told.contains("they fill its memory for keys"), "{told}");
    assert!(told.contains("`key-memory`") && !told.contains("disk"), "{told}");
}

#[test]
fn what_is_read_as_lines_can_be_written_as_lines() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    peer.run(&["put", "plain", " a value\twith a tab "]).with(0);
    peer.run(&["put", "empty", ""]).with(0);
    peer.run(&["put", "a\tb", "its key has a tab"]).with(0);
    peer.run(&["put", "poem", "two\nlines"]).with(0);
    peer.run(&["put", "both", "tea"]).with(0);
    peer.run(&["put", "both", "milk", "--blind"]).with(0);
    let keys = b"plain\nempty\na\tb\npoem\nboth\nabsent\n";
    let read = peer.fed(&["get", "--lines", "-"], keys).with(1);
    assert_eq!(read.out, "plain\t a value\twith a tab \nempty\t\n");
    for part in [
        "line 3: no line: a\\tb is not printed because its key has a tab: ringdove get --key-base64 YQli --endpoint ",
        "line 4: no line: poem is not printed because its value has more than one line: ringdove get poem --endpoint ",
        "line 5: conflict: both has 2 conflicting values\n",
        "line 6: not found: absent\n",
        "\n6 lines: 3 found, 1 of them in conflict, 1 not found, 2 failed\n",
    ] {
        assert!(read.err.contains(part), "{part}: {}", read.err);
    }
    peer.fed(&["put", "--lines", "-", "-b", "copy"], read.out.as_bytes()).with(0);
    let again = peer.fed(&["get", "--lines", "-", "-b", "copy"], b"plain\nempty\n").with(0);
    assert_eq!(again.out, read.out);
}
