//! JSON documents on the command line, in exports and in backups.

use super::process::{Peer, directory, run};

/// Writes a document, and then each of the others with the context of that write.
fn write_concurrently(peer: &Peer, key: &str, first: &str, others: [&str; 2]) {
    let context = peer.run(&["put", key, first, "-b", "json:b", "--only-context"]).with(0).out;
    let dir = directory();
    let file = dir.path().join("context");
    std::fs::write(&file, context).expect("written");
    for text in others {
        let told = peer
            .run(&["put", key, text, "-b", "json:b", "--context", &format!("@{}", file.display())])
            .with(0);
        assert_eq!(told.err, "");
    }
}

#[test]
fn exports_and_backups_have_merged_documents_and_keep_their_conflicts() {
    let dir = directory();
    let (data, backup) = (dir.path().join("data"), dir.path().join("backup"));
    let peer = Peer::start(&data);
    write_concurrently(&peer, "merges", "[1,2]", ["[2]", "[1,2,3]"]);
    write_concurrently(
        &peer,
        "differs",
        r#"{"a":{"b":1},"l":[1]}"#,
        [r#"{"l":[1,2]}"#, r#"{"a":{"b":2},"l":[1]}"#],
    );
    let check = |peer: &Peer| {
        assert_eq!(peer.typed("get merges -b json:b").with(0).out, "[2,3]");
        assert_eq!(
            peer.typed("get differs -b json:b --all").out,
            "{\"l\":[1,2]}\n{\"a\":{\"b\":2},\"l\":[1,2]}\n"
        );
        let listed = peer.typed("siblings list").with(0).out;
        assert!(listed.contains("differs") && !listed.contains("merges"), "{listed}");
    };
    check(&peer);
    let exported = peer.typed("export").with(0).out;
    let backup = backup.to_str().expect("UTF-8");
    run(&["backup", backup, "--data", data.to_str().expect("UTF-8")]).with(0);
    assert_eq!(peer.stop(), 0);
    check(&Peer::start(&data));

    for (name, source) in [("from-export", "-"), ("from-backup", backup)] {
        let other = Peer::start(&dir.path().join(name));
        // The second import finds everything there.
        for _ in 0..2 {
            other.fed(&["import", source], exported.as_bytes()).with(0);
            check(&other);
        }
        other.typed("siblings resolve differs -b json:b --pick 1").with(0);
        assert_eq!(other.typed("get differs -b json:b").with(0).out, r#"{"l":[1,2]}"#);
    }
}

#[test]
fn a_condition_compares_the_merged_document_and_no_database_can_stand_for_its_bucket() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    write_concurrently(&peer, "k", "[1,2]", ["[2]", "[1,2,3]"]);
    assert_ne!(peer.typed("put k [4] -b json:b --if-value [1,2,3]").code, 0);
    peer.typed("put k [4] -b json:b --if-value [2,3]").with(0);
    assert_eq!(peer.typed("get k -b json:b").with(0).out, "[4]");
    let refused = peer.typed("bucket map 3 json:b");
    assert!(
        refused.code != 0 && refused.err.contains("Redis clients cannot use"),
        "{}",
        refused.err
    );
}

#[test]
fn a_resolution_drops_no_write_that_has_merged_since_and_all_finds_documents() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    write_concurrently(&peer, "k", r#"{"n":[1]}"#, [r#"{"n":[2]}"#, r#"{"n":[3]}"#]);
    write_concurrently(&peer, "merges", "[1,2]", ["[2]", "[1,2,3]"]);
    let advised = || {
        let shown = peer.typed("siblings show k -b json:b").with(0).out;
        assert!(!shown.contains("json-union"), "{shown}");
        let line = shown.lines().find(|it| it.contains("--value")).expect("advice");
        line.split_once("--seen ").expect("a guard").1.split(' ').next().expect("dots").to_owned()
    };
    let resolve =
        |seen: &str| peer.typed(&format!("siblings resolve k -b json:b --value [] --seen {seen}"));
    let seen = advised();
    peer.run(&["put", "k", r#"{"paid":true}"#, "-b", "json:b", "--blind"]).with(0);
    resolve(&seen).with(4);
    assert!(!peer.typed("explain k -b json:b").out.contains("#1"), "--pick has other numbers");

    let all = peer.typed("siblings resolve --all --pick latest --yes").with(0);
    assert_eq!(all.out, "1 key resolved, 0 left\n");
    assert_eq!(peer.typed("get k -b json:b").with(0).out, r#"{"n":[3],"paid":true}"#);

    write_concurrently(&peer, "k", "1", ["2", "3"]);
    resolve(&advised()).with(0);
}

#[test]
fn a_merge_beyond_the_limits_refuses_further_writes_clearly_and_can_be_imported() {
    let dir = directory();
    let peer = Peer::start(&dir.path().join("first"));
    let add = |name: usize| {
        let text = format!(r#"{{"{name}":"{}"}}"#, "x".repeat(900_000));
        peer.fed(&["put", "k", "-", "-b", "json:b", "--blind"], text.as_bytes())
    };
    (0..4).for_each(|name| _ = add(name).with(0));
    let refused = add(4);
    assert!(refused.err.contains("larger than its limits"), "{}", refused.err);

    let other = Peer::start(&dir.path().join("second"));
    other.fed(&["import", "-"], peer.typed("export").with(0).out.as_bytes()).with(0);
    let [before, after] = [&peer, &other].map(|it| it.typed("get k -b json:b").with(0).out);
    assert!(before.len() > 3_600_000 && before == after);
}
