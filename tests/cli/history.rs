//! Buckets with history: versions, reads of the past, reverts, and three-way merges.

use std::thread::sleep;
use std::time::Duration;

use serde_json::{Value, json};

use super::process::{Ended, Peer, directory, ringdove, run};
use super::silent::redis_replies;
use super::stable::Three;

/// Gives a bucket a history, and waits until that can be read.
pub fn keep_history_of(peer: &Peer, bucket: &str, period: &str) {
    peer.typed(&format!("bucket set {bucket} --history {period}")).with(0);
    wait_for_history(peer, bucket);
}

fn keep_history(peer: &Peer, period: &str) {
    keep_history_of(peer, "default", period);
}

/// Waits until the replicas have the policy of a bucket, and have prepared its history.
fn wait_for_history(peer: &Peer, bucket: &str) {
    let is_pending = |it: &Ended| {
        // A history that is ready may still begin a moment in the future.
        let states = ["no_history", "history_not_ready", "outside_history"];
        it.code == 7 && states.iter().any(|state| it.error()["detail"] == *state)
    };
    peer.wait_while(&format!("get nothing --at now -b {bucket} -o json"), is_pending).with(3);
}

/// A time after all writes so far, and before all later ones.
pub fn mark() -> String {
    sleep(Duration::from_millis(2));
    let now = format!("{:.3}", jiff::Timestamp::now());
    sleep(Duration::from_millis(2));
    now
}

fn all(peer: &Peer, lines: &[&str]) {
    lines.iter().for_each(|line| _ = peer.typed(line).with(0));
}

pub fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
}

/// The lines of an export without what tells how its values were written.
fn contents(peer: &Peer, flags: &str) -> Vec<Value> {
    let mut lines = json_lines(&peer.typed(&format!("export {flags}")).with(0).out);
    for line in lines.iter_mut().filter(|it| it.get("values").is_some()) {
        let values = line["values"].as_array().expect("a list").iter();
        let mut values = Vec::from_iter(values.map(|it| json!([it["value"], it["expires_at"]])));
        values.sort_by_key(Value::to_string);
        *line = json!({"key": line["key"], "values": values});
    }
    lines
}

#[test]
fn past_siblings_that_exceed_one_answer_are_read_and_exported() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    keep_history(&peer, "1h");
    for letter in *b"abc" {
        peer.fed(&["put", "doc", "-", "--blind"], &vec![letter; 4_300_000]).with(0);
    }
    all(&peer, &["put doc d --blind"]);
    let then = mark();
    all(&peer, &["delete doc"]);
    let line = peer.typed(&format!("export --at {then}")).with(0).json();
    let values = line["values"].as_array().expect("a list").iter();
    let texts = values.filter_map(|it| it["value"].as_str());
    let mut found = Vec::from_iter(texts.map(|text| (text.get(..1), text.len())));
    found.sort_unstable();
    let large = |letter| (Some(letter), 4_300_000);
    assert_eq!(found, [large("a"), large("b"), large("c"), (Some("d"), 1)]);
}

/// Writes a value, and then siblings that have each seen only that.
fn fork(peer: &Peer, key: &str, [base, siblings @ ..]: [&str; 3]) {
    let written = peer.run(&["put", key, base, "-o", "json"]).with(0).json();
    for value in siblings {
        sleep(Duration::from_millis(2));
        peer.run(&[
            "put",
            key,
            value,
            "--context",
            written["context"].as_str().expect("a context"),
        ])
        .with(0);
    }
}

#[test]
fn a_key_has_its_versions_and_its_past_until_it_is_purged() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let before = mark();
    all(&peer, &["put cart old"]);
    let refused = peer.typed("history cart").with(7);
    assert!(refused.err.contains("bucket default keeps no history"), "{}", refused.err);
    keep_history(&peer, "1h");
    let first = mark();
    all(&peer, &["put cart new --writer ann", "expire cart 1h"]);
    let second = mark();
    all(&peer, &["delete cart --writer bob"]);

    assert_eq!(peer.typed(&format!("get cart --at {first}")).with(0).out, "old");
    assert_eq!(peer.typed(&format!("get cart --at {second}")).with(0).out, "new");
    peer.typed("get cart --at now").with(3);
    for outside in [before.as_str(), "2hago", "2999-01-01T00:00:00Z"] {
        let refused = peer.typed(&format!("get cart --at {outside}")).with(7);
        assert!(refused.err.contains("which goes from 20"), "{}", refused.err);
    }
    peer.typed("get cart --at yesterday").with(2);

    let changes = |page: &Value| {
        let versions = page["versions"].as_array().expect("a list").iter();
        Vec::from_iter(versions.map(|it| json!([it["change"], it["written_by"], it["value"]])))
    };
    let page = peer.typed("history cart --limit 3 -o json").with(0).json();
    let latest =
        [json!(["delete", "bob", null]), json!(["ttl", "", null]), json!(["put", "ann", "new"])];
    assert_eq!(changes(&page), latest);
    let rest = format!("history cart -o json --from {}", page["next"].as_str().expect("a cursor"));
    assert_eq!(changes(&peer.typed(&rest).with(0).json()), [json!(["put", "cli", "old"])]);
    assert!(peer.typed("status").with(0).out.contains("of versions on this node"));

    peer.typed("history cart --purge").with(2);
    assert_eq!(peer.typed("history cart --purge --yes -o json").with(0).json()["purged"], 4);
    assert!(peer.typed(&format!("get cart --at {second}")).with(7).err.contains("was purged"));
    all(&peer, &["put cart kept"]);
    peer.typed(&format!("revert --to {second} --yes")).with(0);
    assert_eq!(peer.typed("get cart").with(0).out, "kept", "its past is unknown, and not empty");
}

#[test]
fn nothing_is_left_after_the_period_or_without_the_policy() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    keep_history(&peer, "2s");
    all(
        &peer,
        &[
            "put gone a",
            "map set cart tea 1",
            "delete gone",
            "delete cart",
            "put kept a",
            "put kept b",
        ],
    );
    for key in ["gone", "cart"] {
        peer.wait_while(&format!("history {key}"), |it| it.code == 0).with(3);
    }
    peer.eventually("history kept -o json", |it| {
        it.json()["versions"].as_array().map(Vec::len) == Some(1)
    });
    assert!(peer.typed("bucket set default --no-history").with(2).err.contains("delete history"));
    all(&peer, &["bucket unset default --yes"]);
    peer.eventually("status -o json", |it| it.json()["node_history_bytes"] == 0);
    assert_eq!(peer.typed("get kept").with(0).out, "b");
}

#[test]
fn a_detached_backup_keeps_a_history_that_its_cluster_has_pruned() {
    let dir = directory();
    let [data, backup, copy] =
        ["data", "backup", "copy"].map(|it| dir.path().join(it).display().to_string());
    let peer = Peer::start(data.as_ref());
    keep_history(&peer, "10s");
    all(&peer, &["put cart old"]);
    let then = mark();
    all(&peer, &["put cart new"]);
    run(&["backup", &backup, "--data", &data]).with(0);
    peer.eventually("history cart", |it| !it.out.contains("old"));
    run(&["restore", &backup, "--data", &copy, "--detach"]).with(0);
    assert_eq!(
        Peer::start(copy.as_ref()).typed(&format!("get cart --at {then}")).with(0).out,
        "old"
    );
}

#[test]
fn a_revert_brings_back_keys_of_all_types_while_a_node_is_down() {
    let mut three = Three::start();
    keep_history(three.at(0), "1h");
    let writes = [
        "put plain a --ttl 1h",
        "put two a",
        "put two b --blind",
        "counter add visits 7",
        "map set cart tea 2",
        "set add tags red green",
        "sorted add best ann 1.5",
        "put same a",
    ];
    all(three.at(0), &writes);
    all(three.at(0), &["expire tags 1h"]);
    let wanted = contents(three.at(1), "");
    let good = mark();
    let deletes = ["plain", "two", "visits", "tags", "best"].map(|key| format!("delete {key}"));
    all(three.at(1), &deletes.each_ref().map(String::as_str));
    all(three.at(1), &["map set cart milk 1", "put created a"]);
    assert_eq!(contents(three.at(2), &format!("--at {good}")), wanted);
    three.at(2).eventually("status -o json", |it| {
        let status = it.json();
        status["hints_pending"] == 0 && status["missing"] == json!([])
    });
    let told = three.at(2).typed(&format!("export --at {good} --final")).with(0);
    assert!(told.err.contains("is final"), "{}", told.err);
    assert_eq!(three.at(2).typed(&format!("get cart --at {good}")).with(0).out, "tea\t2\n");

    three.peers[0].take().expect("it runs").stop();
    let peer = three.at(1);
    peer.eventually("doctor -o json", |it| it.out.contains("history-not-pruned"));
    peer.typed(&format!("export --at {good} --final")).with(5);
    let damaged = contents(peer, "");
    let planned =
        json_lines(&peer.typed(&format!("revert --to {good} --dry-run -o json")).with(0).out);
    assert_eq!(planned[2], json!({"bucket": "default", "key": "created", "outcome": "delete"}));
    assert_eq!(
        json!([planned[7]["restored"], planned[7]["deleted"], planned[7]["unchanged"]]),
        json!([6, 1, 1])
    );
    assert!(
        peer.typed(&format!("revert --to {good}"))
            .with(2)
            .err
            .contains("restore 6 keys and delete 1")
    );
    assert_eq!(contents(peer, ""), damaged);

    let told = peer.typed(&format!("revert --to {good} --yes")).with(0);
    assert_eq!(told.out, "6 keys restored, 1 deleted, 1 unchanged\n");
    assert_eq!(contents(three.at(2), ""), wanted);
    let again = peer.typed(&format!("revert --to {good} --yes")).with(0);
    assert_eq!(again.out, "0 keys restored, 0 deleted, 8 unchanged\n");
}

#[test]
fn a_revert_leaves_later_writes_leases_and_other_prefixes() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    keep_history(&peer, "1h");
    all(&peer, &["put a/1 good", "put a/2 good", "put b good", "lease acquire a/lock --ttl 1h"]);
    let good = mark();
    all(&peer, &["put a/1 bad", "put a/2 bad", "put b bad", "delete a/lock"]);
    let until = mark();
    all(&peer, &["put a/2 later"]);
    let told = peer.typed(&format!("revert --to {good} --until {until} --prefix a/ --yes")).with(4);
    for line in ["default/a/2: it has changed later", "default/a/lock: it is or was a lease"] {
        assert!(told.out.contains(line), "{}", told.out);
    }
    assert_eq!(
        ["a/1", "a/2", "b"].map(|key| peer.run(&["get", key]).with(0).out),
        ["good", "later", "bad"]
    );
    peer.typed("get a/lock").with(3);
    peer.typed(&format!("revert --to {until} --until {good} --yes")).with(2);
}

#[test]
fn a_revert_undoes_a_ttl_that_has_ended_after_the_period_to_undo() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    keep_history(&peer, "1h");
    all(&peer, &["put text good", "set add tags good"]);
    let before = contents(&peer, "");
    let good = mark();
    all(&peer, &["expire text 2s", "expire tags 2s"]);
    let until = mark();
    for key in ["text", "tags"] {
        peer.eventually(&format!("history {key}"), |it| it.out.contains("expiry"));
    }
    peer.typed(&format!("revert --to {good} --until {until} --yes")).with(0);
    assert_eq!(contents(&peer, ""), before);
}

#[test]
fn siblings_that_a_revert_brings_back_merge_as_they_would_have() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let cart = [r#"["tea","jam"]"#, r#"["tea"]"#, r#"["tea","jam","milk"]"#];
    fork(&peer, "early", cart);
    keep_history(&peer, "1h");
    fork(&peer, "picked", cart);
    fork(&peer, "deleted", cart);
    let good = mark();
    all(&peer, &["siblings resolve --all --pick latest --yes", "delete deleted"]);
    peer.typed(&format!("revert --to {good} --yes")).with(0);
    let left = peer.typed("siblings resolve --all --merge json --yes").with(4).out;
    assert!(left.contains("early: no history reaches back"), "{left}");
    for key in ["picked", "deleted"] {
        assert_eq!(peer.run(&["get", key]).with(0).out, r#"["tea","milk"]"#);
    }
}

#[test]
fn a_three_way_merge_keeps_removals_and_reports_what_both_sides_changed() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let cart =
        [r#"{"items":["tea","jam"]}"#, r#"{"items":["tea"]}"#, r#"{"items":["tea","jam","milk"]}"#];
    fork(&peer, "early", cart);
    keep_history(&peer, "1h");
    let unknown = peer.typed("siblings resolve early --merge json").with(4);
    assert!(
        unknown.err.contains("no history reaches back to the common ancestor"),
        "{}",
        unknown.err
    );

    fork(&peer, "cart", cart);
    for command in ["explain cart", "siblings show cart"] {
        let shown = peer.typed(command).with(0).out;
        assert!(
            shown.contains("#1  removed \"jam\" from $.items\n  #2  added \"milk\" to $.items\n"),
            "{shown}"
        );
        let ancestor = &peer.typed(&format!("{command} -o json")).with(0).json()["ancestor"];
        assert_eq!(ancestor["values"][0]["value"], cart[0]);
    }
    let show = ["siblings", "resolve", "cart", "--edit", "--endpoint", &peer.addr];
    let edited = ringdove(&show).env_remove("VISUAL").env("EDITOR", "cat").output();
    assert!(
        Ended::of(edited.expect("it runs"))
            .out
            .contains("||||||| the common ancestor, written by cli")
    );
    all(&peer, &["siblings resolve cart --merge json"]);
    assert_eq!(peer.typed("get cart").with(0).out, r#"{"items":["tea","milk"]}"#);

    fork(&peer, "union", cart);
    all(&peer, &["siblings resolve union --merge json-union"]);
    assert_eq!(peer.typed("get union").with(0).out, cart[2]);

    fork(&peer, "price", [r#"{"eur":1}"#, r#"{"eur":2}"#, "{}"]);
    let told = peer.typed("siblings resolve price --merge json").with(4);
    assert!(told.err.contains("$.eur: #1 has 2, #2 removed it"), "{}", told.err);

    // Only two of the three siblings descend from the value that had jam.
    let root = peer.typed(r#"put three ["tea"] -o json"#).with(0).json();
    fork(&peer, "three", [r#"["tea","jam"]"#, r#"["tea"]"#, r#"["tea","jam","milk"]"#]);
    peer.run(&[
        "put",
        "three",
        r#"["egg","tea"]"#,
        "--context",
        root["context"].as_str().expect("a context"),
    ])
    .with(0);
    all(&peer, &["siblings resolve three --merge json"]);
    assert_eq!(peer.typed("get three").with(0).out, r#"["egg","tea","milk"]"#);

    fork(&peer, "both", ["[1]", "[1,2]", "[1,3]"]);
    let told = peer.typed("siblings resolve both --merge json").with(4);
    assert!(told.err.contains("$: #1 has [1,2], #2 has [1,3]"), "{}", told.err);
    assert!(told.err.contains("--merge json-lists"), "{}", told.err);
}

#[test]
fn many_conflicts_are_resolved_at_once_and_the_rest_is_listed() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    keep_history(&peer, "1h");
    for key in ["a/1", "a/2", "b/1"] {
        fork(&peer, key, ["[1,2]", "[1]", "[1,2,3]"]);
    }
    fork(&peer, "a/text", ["one", "two", "three"]);
    all(&peer, &["put plain [1] -b other", "put plain [2] -b other --blind", "put calm 1"]);
    let conflicts = || peer.typed("siblings list -o json").with(0).json().as_array().map(Vec::len);

    let planned = peer.typed("siblings resolve --prefix a/ --merge json --dry-run").with(4).out;
    assert!(
        planned.starts_with(
            "resolve   default/a/1\nresolve   default/a/2\nleave     default/a/text: value #1"
        ),
        "{planned}"
    );
    assert!(
        peer.typed("siblings resolve --all --pick latest")
            .with(2)
            .err
            .contains("5 keys in all buckets")
    );
    peer.typed("siblings resolve --all --pick 1 --yes").with(2);
    assert_eq!(conflicts(), Some(5));

    let told = peer.typed("siblings resolve --all --merge json --yes").with(4).out;
    assert!(
        told.contains("other/plain: no history") && told.ends_with("3 keys resolved, 2 left\n"),
        "{told}"
    );
    assert_eq!(peer.typed("get b/1").with(0).out, "[1,3]");
    all(
        &peer,
        &[
            "siblings resolve --all -b other --merge json-union --yes",
            "siblings resolve --all --pick latest --yes",
        ],
    );
    assert_eq!(peer.typed("get plain -b other").with(0).out, "[1,2]");
    assert_eq!(peer.typed("get a/text").with(0).out, "three");
    assert_eq!(conflicts(), Some(0));
}

#[test]
fn a_revert_of_one_key_touches_no_other_and_an_empty_prefix_is_pointed_out() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    keep_history(&peer, "1h");
    all(&peer, &["put a good", "put ab good"]);
    peer.run(&["put", "offer", "lease 12 24 months", "--ttl", "1h"]).with(0);
    let good = mark();
    all(&peer, &["put a bad", "put ab bad", "delete offer"]);
    let told = peer.typed(&format!("revert a --to {good} --yes")).with(0);
    assert_eq!(told.out, "1 key restored, 0 deleted, 0 unchanged\n");
    assert_eq!(["get a", "get ab"].map(|it| peer.typed(it).with(0).out), ["good", "bad"]);
    peer.typed(&format!("revert a --prefix a --to {good}")).with(2);

    let revert = ["revert", "--to", &good];
    for command in [&revert[..], &["siblings", "resolve", "--pick=latest"]] {
        let told = peer.run(&[command, &["--prefix", "", "--yes"]].concat()).with(0);
        assert!(told.err.contains("the whole bucket default"), "{}", told.err);
    }
    assert_eq!(peer.typed("get offer").with(0).out, "lease 12 24 months");
}

#[test]
fn a_version_from_before_a_gap_in_the_history_is_no_ancestor() {
    let mut three = Three::start();
    keep_history(three.at(0), "1h");
    three.at(0).run(&["put", "cart", r#"["tea"]"#, "-w", "all"]).with(0);
    // Without this node the old versions cannot be deleted.
    assert_eq!(three.peers[2].take().expect("it runs").stop(), 0);
    three.wait_until_rest_is_down();
    three.at(0).typed("bucket set default --no-history --yes").with(0);
    for peer in [0, 1] {
        three.at(peer).wait_while("history cart", |it| it.code == 0).with(7);
    }
    fork(three.at(0), "cart", [r#"["tea","jam"]"#, r#"["tea"]"#, r#"["tea","jam","milk"]"#]);
    three.at(0).typed("bucket set default --history 1h").with(0);
    three.at(0).typed("siblings resolve cart --merge json").with(4);
    three.restart(2);
    wait_for_history(three.at(0), "default");
    let told = three.at(0).typed("siblings resolve cart --merge json").with(4);
    assert!(told.err.contains("no history reaches back"), "{}", told.err);
}

#[test]
#[ignore = "of the largest sizes"]
fn a_revert_in_a_serial_bucket_takes_any_number_of_versions_and_passes_a_key_that_is_too_large() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let bucket = "-b serial:db256";
    keep_history_of(&peer, "serial:db256", "1h");
    let redis = |commands: &[&str]| {
        redis_replies(&peer, ["SELECT 256"].iter().chain(commands).map(|it| (*it).to_owned()))
    };
    redis(&["RPUSH jobs a b", "SET small good"]);
    for round in 0..6 {
        let members = String::from_iter((0..3_000).map(|at| format!(" {round}.{at}")));
        redis(&[&format!("RPUSH jobs{} a b", " x".repeat(998)), "LPOP jobs 1000"]);
        assert_eq!(redis(&[&format!("SADD large{members}")]), [":3000"]);
    }
    let good = mark();
    redis(&["FLUSHDB"]);
    let told = peer.typed(&format!("revert --to {good} {bucket} --yes --timeout 1m")).with(1);
    assert!(told.out.contains("failed    serial:db256/large"), "{}", told.out);
    assert!(
        told.out.ends_with("2 keys restored, 0 deleted, 0 unchanged, 1 failed\n"),
        "{}",
        told.out
    );
    assert_eq!(redis(&["LRANGE jobs 0 -1"]), ["*2", "$1", "a", "$1", "b"]);
}

#[test]
fn a_revert_takes_the_ttl_from_a_counter_that_began_as_a_plain_value() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    keep_history(&peer, "1h");
    let redis =
        |commands: &[&str]| redis_replies(&peer, commands.iter().map(|it| (*it).to_owned()));
    redis(&["SET n 3", "INCR n"]);
    let good = mark();
    // The second time the counter is one that a revert has written.
    for _ in 0..2 {
        redis(&["EXPIRE n 600"]);
        peer.typed(&format!("revert n --to {good} --yes")).with(0);
        assert_eq!(redis(&["GET n", "TTL n"]), ["$1", "4", ":-1"]);
    }
}

#[test]
fn two_additions_are_told_from_what_their_writers_had_read_and_merged_as_advised() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    keep_history(&peer, "1h");
    let first = peer.typed("put cart [1,2] -o json").with(0).json();
    let context = first["context"].as_str().expect("a context");
    for cart in ["[2,3]", "[1,2,4]"] {
        peer.typed(&format!("put cart {cart} --context={context}")).with(0);
    }
    let history = peer.typed("history cart -o json").with(0).json();
    let versions = &history["versions"];
    assert!(versions[2]["dot"].is_string(), "{history}");
    assert_eq!([0, 1].map(|at| &versions[at]["based_on"]), [&versions[2]["dot"]; 2]);

    let refusal = peer.typed("siblings resolve cart --merge json").with(4).err;
    assert!(refusal.contains("--merge json-lists") && !refusal.contains("json-union"), "{refusal}");
    peer.typed("siblings resolve cart --merge json-lists").with(0);
    assert_eq!(peer.typed("get cart").with(0).out, "[2,3,4]");
}
