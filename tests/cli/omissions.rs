//! Whatever a command leaves out of a file, or takes away from a cluster, it refuses or reports.

use super::process::{Ended, Peer, directory};
use super::stable::Three;

#[track_caller]
fn assert_says(told: &Ended, part: &str) {
    assert!(told.err.contains(part), "{part}: {}", told.err);
}

#[test]
fn a_row_that_does_not_fit_its_header_is_refused() {
    let dir = directory();
    let peer = Peer::start(&dir.path().join("data"));
    let file = dir.path().join("table");
    peer.typed("put a kept").with(0);
    for (verb, text, why) in [
        ("put", "key,value\na,1,50\n", "it has 3 cells, and the header has 2"),
        ("put", "key,value\na\n", "its value is missing"),
        ("put", "name,key\na,b\n", "must name `key` and `value`"),
        ("delete", "key\na, b\n", "it has 2 cells, and the header has 1"),
    ] {
        std::fs::write(&file, text).expect("a file");
        let args = |source| [verb, "--lines", source, "--format", "csv", "--skip-header"];
        assert_says(&peer.run(&args(file.to_str().expect("UTF-8"))).with(2), why);
        assert_says(&peer.fed(&args("-"), text.as_bytes()).with(1), why);
    }
    assert_eq!(peer.typed("get a").with(0).out, "kept");
}

#[test]
fn ignored_columns_and_fields_are_named() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let table = b"key,value,expiry,empty,value\na,1,,,\nb,2,1h,,3,\n";
    let told = peer.fed(&["put", "--lines", "-", "--format", "csv", "--skip-header"], table);
    let notes = "note: column 3 (\"expiry\") was ignored, first in line 3\n\
                 note: column 5 (\"value\") was ignored, first in line 3\n";
    assert_eq!(told.with(0).err, notes);
    for (line, note) in [
        (r#"{"key":"c","value":1,"version":2}"#, r#"the field "version" was ignored"#),
        (r#"{"key":"d","values":[{"value":1},{"valeu":2}]}"#, r#""valeu" was ignored"#),
        (r#"{"key":"e","value":1,"data_type":"list"}"#, r#""data_type" was ignored"#),
        (r#"{"key":"f","data_type":"set","members":[{"member":"x","ttl":1}]}"#, r#""ttl" was"#),
    ] {
        let twice = format!("{line}\n{line}\n");
        assert_says(&peer.fed(&["import", "-"], twice.as_bytes()).with(0), note);
    }

    let members = String::from_iter((0..1001).map(|number| format!(" {number}")));
    peer.typed(&format!("set add large{members}")).with(0);
    // The text hides the increment, so this counter has no sum.
    peer.typed("counter add text 1").with(0);
    peer.typed("put text tea --blind").with(0);
    let own =
        ["export", "get a -o json", "watch a -n 1 -o json"].map(|it| peer.typed(it).with(0).out);
    assert_eq!(peer.fed(&["import", "-"], own.concat().as_bytes()).with(0).err, "");
}

#[test]
fn a_line_gets_its_data_type_or_is_refused() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    for fields in [
        r#""counter","value":"12 EUR""#,
        r#""counter","values":[{"value":1},{"value":2}]"#,
        r#""sorted","value":{"ann":1}"#,
        r#""set","value":1,"members":[{"member":"x"}]"#,
    ] {
        let line = format!("{{\"key\":\"k\",\"data_type\":{fields}}}\n");
        assert_says(&peer.fed(&["import", "-"], line.as_bytes()).with(2), "its `data_type` is");
    }
    peer.typed("get k").with(3);
}

#[test]
fn no_import_revives_a_lease_or_hides_a_missing_log() {
    let dir = directory();
    let [data, backup, file] =
        ["data", "backup", "file"].map(|it| dir.path().join(it).display().to_string());
    let old =
        Peer::serving(&["start", "--listen", "127.0.0.1:0", "--data", &data, "--shards", "2"]);
    for line in ["lease acquire job --ttl 1h", "lease acquire endless --ttl 1h", "persist endless"]
    {
        old.typed(line).with(0);
    }
    super::silent::redis_replies(&old, ["RD.LEASE ACQUIRE redis 3600000".to_owned()].into_iter());
    old.run(&["put", "note", "lease 7 0 ann"]).with(0);
    old.run(&["put", "memo", "lease 7 0 ann", "--ttl", "1h"]).with(0);
    let once = r#"SET once "lease 7 12345678901234 ann" NX EX 3600"#;
    super::silent::redis_replies(&old, [once.to_owned()].into_iter());
    old.run(&["put", "offer", "lease 12 24 months", "--ttl", "1h"]).with(0);
    let as_commands = old.typed("export --format resp").with(0).out;
    assert!(as_commands.contains("24 months") && !as_commands.contains("job"), "{as_commands}");
    std::fs::write(&file, old.typed("export").with(0).out).expect("a file");
    old.run(&["backup", &backup, "--data", &data]).with(0);
    assert_eq!(old.stop(), 0);

    let new = Peer::start(&dir.path().join("new"));
    let texts = "memo\nnote\noffer\nonce\n";
    for args in [
        &["import", &file][..],
        &["import", &backup],
        &["import", &data],
        &["put", "--lines", &file],
    ] {
        assert_says(&new.run(args).with(0), "3 leases were skipped");
        assert_eq!(new.typed("keys").with(0).out, texts);
        new.fed(&["delete", "--lines", "-"], texts.as_bytes()).with(0);
    }
    new.fed(&["import", "-"], br#"{"key":"own","value":"lease 7 0 ann","ttl":"1h"}"#).with(0);
    assert_eq!(new.typed("get own").with(0).out, "lease 7 0 ann");
    let lines = b"text\tlease 7 12345678901234 ann\ncopy\tlease 7 9182736450918273645 ann\n";
    assert_says(&new.fed(&["put", "--lines", "-"], lines).with(0), "1 lease was skipped");
    assert_eq!(new.typed("keys").with(0).out, "own\ntext\n");
    assert_says(&new.typed("lease release text 7").with(7), "not a lease");
    std::fs::remove_dir_all(format!("{data}/shard-1")).expect("a log");
    assert_says(&new.run(&["import", &data]).with(1), "has 1 damaged place");
}

#[test]
fn a_ring_change_names_the_replicas_that_it_takes_away() {
    let three = Three::start();
    let apply = |change: &str| three.at(0).typed(&format!("apply {change} --wait 10m")).with(0);
    assert!(!apply("zone ann=east bob=west cyd=west").err.contains("note"));
    assert_says(&apply("leave cyd"), "the cluster has members for only 2 of its 3 copies");
    assert_says(&apply("copies east=1 west=1 --yes"), "each key keeps 2 copies instead of 3");
    let told = apply("copies east=1 --yes");
    assert_says(&told, "zone west loses all its replicas");
    assert_says(&told, "ringdove apply copies east=1 west=1 --endpoint");
    assert_says(&told, "bob will hold no data");
}
