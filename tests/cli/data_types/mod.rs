//! `counter`, `map`, `set` and `sorted`, and what the commands for all keys do with these types.

mod copying;

use serde_json::{Value, json};

use super::process::{Ended, Peer, directory, fed, run};
use super::stable::Three;

fn typed(peer: &Peer, line: &str) -> Ended {
    // The endpoint comes first, because the line may have a `--`.
    run(&Vec::from_iter(["--endpoint", &peer.addr].into_iter().chain(line.split(' '))))
}

/// The output of a command line that must succeed.
fn ok(peer: &Peer, line: &str) -> String {
    typed(peer, line).with(0).out
}

/// The JSON output of a command line that must succeed.
fn document(peer: &Peer, line: &str) -> Value {
    typed(peer, &format!("{line} -o json")).with(0).json()
}

fn assert_prints(peer: &Peer, session: &[(&str, &str)]) {
    for (line, expected) in session {
        assert_eq!(ok(peer, line), *expected, "{line}");
    }
}

/// Writes one key of each type, and returns the commands that print them.
fn one_of_each(peer: &Peer, flags: &str) -> [String; 4] {
    for line in ["counter add c 5", "map set m f v", "set add s a b", "sorted add z a 1.5"] {
        ok(peer, &format!("{line}{flags}"));
    }
    ["counter get c", "map list m", "set list s", "sorted list z"].map(|it| format!("{it}{flags}"))
}

#[test]
fn each_type_is_written_and_read() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    assert_prints(
        &peer,
        &[
            ("counter add visits", "1\n"),
            ("counter add visits -5", "-4\n"),
            ("counter add visits 6 -o json", "{\"value\":\"2\"}\n"),
            ("get visits", "2"),
            ("put visits 10", "ok written: on disk at 1 replica (1 required)\n"),
            ("counter add visits", "11\n"),
            ("counter get visits", "11\n"),
            ("map set cart tea 1 note -2", "ok 2 fields written, 2 new\n"),
            ("map set cart note hot -o json", "{\"added\":0,\"written\":1}\n"),
            ("map increment cart tea 2", "3\n"),
            ("map get cart note", "hot"),
            ("map list cart", "note\thot\ntea\t3\n"),
            ("map remove cart note milk", "ok 1 field removed\n"),
            ("map count cart", "1\n"),
            ("set add tags green black green", "ok 3 members written, 2 new\n"),
            ("set has tags green", ""),
            ("set list tags", "black\ngreen\n"),
            ("set remove tags black -o json", "{\"removed\":1}\n"),
            ("set count tags -o json", "{\"count\":1}\n"),
            ("sorted add board -- ann 12 bob 7.5 -x -inf", "ok 3 members written, 3 new\n"),
            ("sorted increment board bob -0.25 -w all", "7.25\n"),
            ("sorted list board", "-x\t-inf\nbob\t7.25\nann\t12\n"),
            ("sorted list board --reverse --skip 1 --first 1", "bob\t7.25\n"),
            ("sorted list board --min 0 --max 10", "bob\t7.25\n"),
            ("sorted count board --min -1", "2\n"),
            ("sorted score board ann", "12\n"),
            ("sorted rank board ann", "2\n"),
            ("sorted rank board ann --reverse", "0\n"),
            ("sorted increment board ann -inf", "-inf\n"),
            ("sorted remove board ann", "ok 1 member removed\n"),
            ("sorted count board", "2\n"),
            ("keys", "board\ncart\ntags\nvisits\n"),
        ],
    );
    peer.fed(&["map", "set", "cart", "photo", "-"], b"\xff\n").with(0);
    let members =
        json!([{"member": "photo", "value_base64": "/wo="}, {"member": "tea", "value": "3"}]);
    let expected =
        json!({"bucket": "default", "key": "cart", "data_type": "map", "members": members});
    assert_eq!(document(&peer, "map list cart"), expected);
    let listed = typed(&peer, "map list cart").with(0);
    assert_eq!(listed.out, "photo\t\\xff\\n\ntea\t3\n");
    assert!(listed.err.contains("were escaped"), "{}", listed.err);
}

#[test]
fn a_command_that_does_not_fit_says_why_and_changes_nothing() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    one_of_each(&peer, "");
    ok(&peer, "put text hello");
    let before = ok(&peer, "export");
    let long = format!("set add s {}", "m".repeat(4097));
    for (line, exit, why) in [
        ("counter get absent", 3, "ringdove counter add absent"),
        ("set list absent", 3, "absent has no value"),
        ("set has s x", 3, "s has no member \"x\""),
        ("map get m x", 3, "m has no field \"x\""),
        ("sorted rank z x", 3, "ringdove sorted list z"),
        ("explain c --member x", 3, "c is not a map, a set or a sorted set"),
        ("get m", 7, "ringdove map list m"),
        ("get z --available", 7, "z is a sorted set"),
        ("siblings show s", 7, "ringdove set list s"),
        ("siblings resolve s --pick 1", 7, "s is a set"),
        ("counter add m", 7, "m is a map"),
        ("set add c x", 7, "c is a plain value or a counter"),
        ("counter add text", 7, "not an integer"),
        ("counter get text", 7, "not a number"),
        ("counter add c 9223372036854775807", 7, "64 bits"),
        ("counter add c 1.5", 2, "invalid value"),
        ("map set m f", 2, "the last member has no value"),
        ("map set m f - g -", 2, "standard input holds only one"),
        ("sorted add z 1 a", 2, "write each member before its score"),
        ("sorted add z a nan", 2, "is not a number"),
        ("set key value", 2, "to write a plain value, use 'put'"),
        (&long, 2, "4097"),
    ] {
        let told = typed(&peer, line).with(exit);
        assert!(told.out.is_empty() && told.err.contains(why), "{line}: {}", told.err);
    }
    assert_eq!(typed(&peer, "get m -o json").with(7).error()["detail"], "wrong_type");
    let read = peer.fed(&["get", "--lines", "-"], b"c\nm\n").with(1);
    assert_eq!(read.out, "c\t5\n");
    assert!(read.err.contains("line 2: failed: it is a map"), "{}", read.err);
    assert_eq!(ok(&peer, "export"), before);
}

#[test]
fn ttls_and_deletes_apply_to_whole_keys() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let reads = one_of_each(&peer, "");
    for (key, read) in ["c", "m", "s", "z"].into_iter().zip(&reads) {
        ok(&peer, &format!("expire {key} --at 2040-01-31T12:00:00Z"));
        assert_eq!(document(&peer, read)["expires_at"], "2040-01-31T12:00:00.000Z", "{read}");
        typed(&peer, &format!("expire {key} 1h --if no-ttl")).with(9);
        ok(&peer, &format!("persist {key}"));
        assert_eq!(document(&peer, read).get("expires_at"), None, "{read}");
    }
    ok(&peer, "delete c");
    ok(&peer, "delete m --wait stable");
    ok(&peer, "delete --prefix s --yes");
    peer.fed(&["delete", "--lines", "-"], b"z\n").with(0);
    reads.iter().for_each(|read| drop(typed(&peer, read).with(3)));
    assert_prints(&peer, &[("keys", ""), ("counter add c", "1\n"), ("counter add m", "1\n")]);
}

#[test]
fn explain_names_the_nodes_and_a_policy_sets_levels_and_ttls() {
    let mut three = Three::start();
    for (at, amount) in [(0, 1), (1, 20), (2, 300)] {
        // At level one the node that is asked coordinates.
        ok(three.at(at), &format!("counter add visits {amount} -w one"));
    }
    ok(three.at(0), "counter get visits -r all");
    let explained = document(three.at(0), "explain visits");
    let writes = explained["writes"].as_array().expect("a list").iter();
    let mut added = Vec::from_iter(writes.map(|it| format!("{} {}", it["node"], it["added"])));
    added.sort();
    assert_eq!(added, [r#""ann" "1""#, r#""bob" "20""#, r#""cyd" "300""#]);
    assert_eq!(explained["value"], "321");

    let members = Vec::from_iter((0..30).map(|n| format!("m{n}"))).join(" ");
    ok(three.at(1), &format!("set add tags {members} -w one"));
    ok(three.at(2), "set list tags -r all");
    let some = typed(three.at(2), "explain tags").with(0);
    assert_eq!(some.out.matches("\" is present\n  added  via bob").count(), 20, "{}", some.out);
    assert!(some.err.contains("--member"), "{}", some.err);
    ok(three.at(0), "set remove tags m7");
    assert!(ok(three.at(2), "explain tags --member m7").contains("\"m7\" is absent"));

    let exported = one_of_each(three.at(0), " -b safe").map(|read| document(three.at(0), &read));
    ok(three.at(0), "delete c -b safe");
    ok(three.at(0), "delete s -b safe");
    ok(three.at(0), "bucket set safe -w all --strict --ttl 1h");
    let lines = format!("{}\n{}\n", exported[0], exported[2]);
    three.at(0).fed(&["import", "-"], lines.as_bytes()).with(0);
    assert_eq!(document(three.at(0), "counter get c -b safe"), exported[0], "it has no TTL");
    assert_eq!(document(three.at(0), "set list s -b safe"), exported[2], "it has no TTL");
    ok(three.at(0), "set add new a -b safe");
    assert!(document(three.at(0), "set list new -b safe")["expires_at"].is_string());

    assert_eq!(three.peers[2].take().expect("it runs").stop(), 0);
    let unmet = typed(three.at(0), "counter add other -b safe --timeout 2s");
    assert!(matches!(unmet.code, 5 | 7), "the policy needs all replicas: {}", unmet.err);
    assert_eq!(ok(three.at(0), "counter add c -b safe -w quorum"), "6\n");
}

#[test]
fn both_sides_of_a_split_are_kept() {
    // Three of the four nodes are replicas of each key, so each side has at least one.
    let script = "\
set add tags green black -w all
split a,b | c,d
counter add visits 2 -w one
counter add visits 3 -w one @d
set remove tags green black -w one
set add tags green -w one @d
map set mixed f v -w one
set add mixed m -w one @d
heal
counter get visits -r all
set list tags -r all
export mixed -r all
";
    let out = fed(&["demo", "--nodes", "4", "--strict"], script.as_bytes()).with(0).out;
    for part in [
        "a> counter get visits -r all\n5\n",
        "a> set list tags -r all\ngreen\n\n",
        r#""data_type":"map","members":[{"member":"f","value":"v"}]"#,
        r#""data_type":"set","members":[{"member":"m"}]"#,
    ] {
        assert!(out.contains(part), "{part}: {out}");
    }
}

#[test]
fn a_token_allows_only_its_role_in_its_buckets() {
    let home = directory();
    let path = |name: &str| home.path().join(name).to_str().expect("UTF-8").to_owned();
    let save = |name: &str, args: &[&str]| {
        let file = std::fs::File::create(path(name)).expect("a file");
        let ended = super::process::ringdove(args).stdout(file).output().expect("it runs");
        Ended::of(ended).with(0);
        path(name)
    };
    let secret = save("secret", &["secret", "new"]);
    let [writer, reader] = ["write", "read"].map(|role| {
        let args = ["token", "new", "--role", role, "--bucket", "shop", "--secret-file", &secret];
        format!(" --token-file {}", save(role, &args))
    });
    let start = ["start", "--listen", "127.0.0.1:0", "--data", &path("data")];
    let peer = Peer::serving(&[&start[..], &["--secret-file", &secret]].concat());
    one_of_each(&peer, &format!(" --secret-file {secret}"));
    let reads = one_of_each(&peer, &format!(" -b shop{writer}"));

    let exported = ok(&peer, &format!("export -b shop{reader}"));
    assert_eq!(exported.lines().count(), 4, "only those of the token's bucket: {exported}");
    assert!(ok(&peer, &format!("explain s -b shop{reader}")).contains("is a set with 2 members"));
    for read in reads {
        assert_eq!(ok(&peer, &read.replace(&writer, &reader)), ok(&peer, &read));
        typed(&peer, &read.replace(" -b shop", "")).with(7);
    }
    for write in ["counter add c", "map remove m f", "set add s c", "sorted increment z a"] {
        let refused = typed(&peer, &format!("{write} -b shop{reader}")).with(7);
        assert!(refused.err.contains("this needs the role write"), "{write}: {}", refused.err);
        typed(&peer, &format!("{write}{writer}")).with(7);
    }
    typed(&peer, &format!("explain c{reader}")).with(7);
    assert_eq!(ok(&peer, &format!("export -b shop{reader}")), exported);
}
