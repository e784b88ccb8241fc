//! Imports into keys that exist, and imports that cannot finish.

use std::ops::Range;

use serde_json::json;

use super::process::{Ended, Peer, directory};
use super::stable::Three;

#[track_caller]
fn assert_says(told: &Ended, part: &str) {
    assert!(told.err.contains(part), "{part}: {}", told.err);
}

fn import(peer: &Peer, lines: &[String], flags: &str) -> Ended {
    let args = Vec::from_iter(["import", "-"].into_iter().chain(flags.split_whitespace()));
    peer.fed(&args, lines.concat().as_bytes())
}

/// The three lines of a set or a list with 2,001 members.
fn large(data_type: &str) -> Vec<String> {
    let bucket = if data_type == "list" { "serial:q" } else { "default" };
    let member = |number: u32| match data_type {
        "list" => json!({"index": number, "value": "v"}),
        _ => json!({"member": number.to_string()}),
    };
    let line = |numbers: Range<u32>| {
        let members = Vec::from_iter(numbers.map(member));
        let line = json!({"bucket": bucket, "key": "big", "data_type": data_type, "members": members, "parts": 3});
        format!("{line}\n")
    };
    [0..1_000, 1_000..2_000, 2_000..2_001].map(line).into()
}

fn members(peer: &Peer) -> u32 {
    peer.typed("set count big").with(0).out.trim().parse().expect("a number")
}

#[test]
fn a_key_that_differs_is_named_and_changed_only_on_request() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let run = |lines: &str| lines.split("; ").for_each(|line| drop(peer.typed(line).with(0)));
    let contents = || {
        let of_line = |line: &str| {
            let it: serde_json::Value = serde_json::from_str(line).expect("JSON");
            let values = it["values"].as_array().into_iter().flatten().map(|it| &it["value"]);
            json!([it["key"], it["value"], it["members"], Vec::from_iter(values)])
        };
        Vec::from_iter(peer.typed("export").with(0).out.lines().map(of_line))
    };
    run(
        "put same 1; put value 1; set add more a; set add fewer a b; counter add sum 1; put type 1",
    );
    import(&peer, &large("set"), "").with(0);
    let (exported, lines) = (contents(), [peer.typed("export").with(0).out]);
    run(
        "put value 2; set add more b; set remove fewer b; counter add sum 1; delete type; set add type a",
    );
    run("set remove big 7");
    let changed = contents();

    let told = import(&peer, &lines, "").with(1);
    for key in ["value", "more", "fewer", "sum", "type", "big"] {
        assert_says(&told, &format!("{key} exists with other contents"));
    }
    assert!(!told.err.contains("same"), "{}", told.err);
    assert_eq!(contents(), changed);
    import(&peer, &lines, "--replace").with(0);
    assert_eq!(contents(), exported);
    assert_eq!(import(&peer, &lines, "-o json").with(0).json()["written"], 0);
}

#[test]
fn skip_existing_undoes_no_removal() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let run = |lines: &str| lines.split("; ").for_each(|line| drop(peer.typed(line).with(0)));
    run("set add s ann bob; map set m ann 1 bob 2; sorted add z ann 1 bob 2; set add gone ann");
    run("put cart tea; put cart milk --blind");
    let lines = [peer.typed("export").with(0).out];
    run("set remove s bob; map remove m bob; sorted remove z bob; put cart tea");
    let before = peer.typed("export").with(0).out;
    run("delete gone");
    let told = import(&peer, &lines, "--skip-existing -o json").with(0).json();
    assert_eq!((&told["written"], &told["skipped"]), (&1.into(), &4.into()), "{told}");
    let contents = |text: &str| {
        let is_typed = |line: &&str| line.contains("data_type");
        text.lines().filter(is_typed).collect::<String>()
    };
    assert_eq!(contents(&peer.typed("export").with(0).out), contents(&before));
    assert_eq!(peer.typed("get cart").with(0).out, "tea");
}

#[test]
fn skip_existing_names_a_large_collection_that_lacks_members() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let lines = large("set");
    for _ in 0..2 {
        import(&peer, &lines, "--skip-existing").with(0);
        assert_eq!(members(&peer), 2_001);
    }
    peer.typed("set remove big 2000").with(0);
    let told = import(&peer, &lines, "--skip-existing").with(1);
    assert_says(&told, "line 1: incomplete: big existed and was left alone");
    assert_says(&told, "import only lines 1 to 3 with --as-siblings");
    assert_eq!(members(&peer), 2_000);
    import(&peer, &lines, "--as-siblings").with(0);
    assert_eq!(members(&peer), 2_001);

    let list = large("list");
    import(&peer, &list[..1], "").with(1);
    assert_says(&import(&peer, &list, "--skip-existing").with(1), "serial:q/big existed");
    import(&peer, &list, "--from-line 2 --as-siblings").with(0);
}

#[test]
fn an_import_that_starts_within_a_collection_says_whether_it_is_complete() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let lines = large("set");
    for flags in ["", "--skip-existing"] {
        let told = import(&peer, &lines, &format!("{flags} --from-line 2")).with(1);
        assert_says(&told, "incomplete: big may lack");
        assert_says(&told, "repeat the import with --from-line 1");
        assert_eq!(members(&peer), 1_001);
        peer.typed("delete big").with(0);
    }
    import(&peer, &lines[..1], "").with(1);
    import(&peer, &lines, "--from-line 2 --as-siblings").with(0);
    assert_eq!(members(&peer), 2_001);
}

#[test]
fn only_the_last_piece_of_a_split_export_completes_a_collection() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let lines = large("set");
    let twice = [lines[0].clone(), lines[0].clone(), lines[0].clone()];
    for piece in [&twice[..], &lines[1..2]] {
        assert_says(
            &import(&peer, piece, "--as-siblings").with(1),
            "only 1 of the 3 parts of the set big",
        );
    }
    import(&peer, &lines[2..], "--as-siblings").with(0);
    assert_eq!(members(&peer), 2_001);
}

#[test]
fn a_load_stops_without_a_quorum_and_says_where_to_continue() {
    let mut three = Three::start();
    for peer in &mut three.peers[1..] {
        assert_eq!(peer.take().expect("it runs").stop(), 0);
    }
    three.wait_until_rest_is_down();
    let dir = directory();
    let file = dir.path().join("lines").display().to_string();
    let line = |number| format!("{}\n", json!({"key": format!("k{number}"), "value": "v"}));
    std::fs::write(&file, String::from_iter((1..=500).map(line))).expect("a file");
    for command in ["import", "put --lines", "delete --lines"] {
        let command = format!("{command} {file} --in-flight 2 --from-line 3 -o json");
        let told = three.at(0).typed(&command).with(1);
        let summary = told.json();
        assert_eq!((&summary["lines"], &summary["next_line"]), (&2.into(), &3.into()), "{summary}");
        assert_says(&told, "run the same command with --from-line 3");
    }

    // The other replicas may have the keys.
    for lines in [vec![line(1)], large("set")] {
        let told = import(three.at(0), &lines, "--skip-existing --available").with(1);
        assert_says(&told, "to tell whether the key exists");
    }

    three.revive(1);
    three.restart(2);
    assert_eq!(three.at(0).typed("keys").with(0).out, "");
    let told = three.at(0).typed(&format!("import {file} --from-line 3 -o json")).with(0).json();
    assert_eq!(told["written"], 498);
}
