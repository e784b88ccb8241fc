//! `transact`, and the commands that must know the lists of serial buckets.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use serde_json::json;

use super::history::{json_lines, keep_history_of, mark};
use super::process::{Ended, Peer, directory, run};

const JOBS: &str = r#"{"bucket":"serial:q","key":"jobs","data_type":"list","members":[{"index":0,"value":"b"},{"index":1,"value":"a"},{"index":2,"value":"b"}]}"#;

#[test]
fn a_transaction_changes_all_keys_or_none() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    for bucket in ["serial:bank", "tagged:bank"] {
        let transact = |flags: &str| peer.typed(&format!("transact -b {bucket} {flags}"));
        peer.typed(&format!("put ann 10 -b {bucket}")).with(0);
        let transfer = "--if-value ann 10 --if-absent bob --put ann 3 --put bob 7";
        transact(transfer).with(0);
        let unmet = peer.typed(&format!("put ann 1 --if-absent -b {bucket}")).code;
        assert!(
            transact(&format!("{transfer} --delete ann")).with(unmet).err.contains("bob exists")
        );
        assert_eq!(transact("--get ann --get nobody --get bob").with(0).out, "ann\t3\nbob\t7\n");
    }
    let refused = peer.typed("transact -b bank --put ann 1").with(2);
    assert!(refused.err.contains("serial:bank"), "{}", refused.err);
}

#[test]
fn an_export_of_a_serial_bucket_keeps_texts_like_leases_and_passes_keys_that_have_gone() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let text = "lease 7 9182736450918273645 ann";
    peer.run(&["put", "text", text, "-b", "serial:db256"]).with(0);
    peer.typed("lease acquire real --ttl 1h -b serial:db256").with(0);
    // Some of these expire between the list of an export and its reads.
    let expiring = (0..600).map(|key| format!("SET k{key} v PX {}", 200 + 5 * key));
    super::silent::redis_replies(&peer, std::iter::once("SELECT 256".to_owned()).chain(expiring));
    let has_two_lines = |ended: &Ended| ended.out.lines().count() == 2;
    let exported = peer.eventually("export -b serial:db256", has_two_lines).out;
    peer.fed(&["delete", "--lines", "-", "-b", "serial:db256"], b"text\nreal\n").with(0);
    peer.fed(&["import", "-"], exported.as_bytes()).with(0);
    assert_eq!(peer.typed("keys -b serial:db256").with(0).out, "text\n");
    assert_eq!(peer.typed("get text -b serial:db256").with(0).out, text);
}

#[test]
fn a_list_is_imported_listed_exported_reverted_and_backed_up() {
    let dir = directory();
    let path = |name: &str| dir.path().join(name).display().to_string();
    let peer = Peer::start(&dir.path().join("data"));
    keep_history_of(&peer, "serial:q", "1h");
    peer.fed(&["import", "-"], JOBS.as_bytes()).with(0);
    let export =
        |flags: &str| json_lines(&peer.typed(&format!("export -b serial:q {flags}")).with(0).out);
    let is_jobs = |lines: Vec<serde_json::Value>| {
        let wanted = &json_lines(JOBS)[0];
        assert_eq!(
            json!([lines.len(), lines[0]["data_type"], lines[0]["members"]]),
            json!([1, "list", wanted["members"]])
        );
    };
    is_jobs(export(""));
    assert!(peer.typed("keys -b serial:q -o json").with(0).out.contains(r#""list""#));
    assert!(peer.typed("get jobs -b serial:q").err.contains("is a list"));

    let before = mark();
    peer.typed("delete jobs -b serial:q").with(0);
    assert!(export("").is_empty());
    is_jobs(export(&format!("--at {before}")));
    peer.typed(&format!("revert --to {before} -b serial:q --yes")).with(0);
    is_jobs(export(""));

    run(&["backup", &path("backup"), "--data", &path("data")]).with(0);
    let other = Peer::start(&dir.path().join("other"));
    other.run(&["import", &path("backup")]).with(0);
    is_jobs(json_lines(&other.typed("export -b serial:q").with(0).out));
}

#[test]
fn an_import_leaves_a_popped_list_on_request_and_writes_no_part_of_siblings() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let import = |line: &str, flags: &str| {
        let file = dir.path().join("lines.jsonl");
        std::fs::write(&file, format!("{line}\n")).unwrap();
        peer.typed(&format!("import {}{flags}", file.display()))
    };
    import(&JOBS.replace(r#",{"index":2,"value":"b"}"#, ""), "").with(0);
    assert!(import(JOBS, " --skip-existing").with(0).out.contains("1 skipped"));
    assert!(!peer.typed("export -b serial:q").with(0).out.contains(r#""index":2"#));
    let siblings = r#"{"bucket":"serial:q","key":"k","values":[{"value":"a"},{"value":"b"}]}"#;
    assert!(import(siblings, "").with(1).err.contains("has siblings"));
    peer.typed("get k -b serial:q").with(3);
}

#[test]
fn an_import_names_a_list_of_which_a_line_is_missing() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let first_of_two = JOBS.replace("]}", r#"],"parts":2}"#);
    let notes = peer.fed(&["import", "-"], first_of_two.as_bytes()).with(1).err;
    assert!(notes.contains("1 of the 2 parts of the list serial:q/jobs"), "{notes}");
}

#[test]
#[ignore = "of the largest sizes"]
fn an_export_of_a_list_of_several_pages_is_exact_or_fails() {
    const ELEMENTS: usize = 100;
    let dir = directory();
    let peer = Peer::start(dir.path());
    let mut stream = BufReader::new(TcpStream::connect(&peer.addr).expect("it listens"));
    let mut send = |command: &str| {
        stream.get_mut().write_all(format!("{command}\r\n").as_bytes()).expect("sent");
        let mut reply = String::new();
        stream.read_line(&mut reply).expect("a reply");
        assert!(!reply.starts_with('-'), "{reply}");
        if reply.starts_with('$') {
            stream.read_line(&mut reply).expect("an element");
        }
    };
    send("SELECT 256");
    (0..ELEMENTS).for_each(|number| send(&format!("RPUSH jobs {number:050000}")));
    let assert_exact = |out: &str| {
        let lines = json_lines(out);
        let members = lines.iter().flat_map(|line| line["members"].as_array().expect("a list"));
        let elements = Vec::from_iter(members.map(|it| it["value"].as_str()));
        assert_eq!([elements.len(), BTreeSet::from_iter(&elements).len()], [ELEMENTS; 2]);
    };
    assert_exact(&peer.typed("export -b serial:db256").with(0).out);

    for rotation in ["LMOVE jobs jobs LEFT RIGHT", "LMOVE jobs jobs RIGHT LEFT"] {
        let ended = std::thread::scope(|scope| {
            let export =
                scope.spawn(|| run(&["export", "-b", "serial:db256", "--endpoint", &peer.addr]));
            while !export.is_finished() {
                send(rotation);
            }
            export.join().expect("it ends")
        });
        if ended.code == 0 {
            assert_exact(&ended.out);
        } else {
            let problem = ended.with(1).err;
            assert!(problem.contains("serial:db256/jobs: it kept changing"), "{problem}");
        }
    }
}
