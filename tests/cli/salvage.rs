//! Getting data out: of backups and directories with damaged files, and of keys with large siblings.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use super::process::{Peer, directory, run};
use crate::tools::output_of;

/// A stopped node's directory `data` and its `backup`, with a plain key, a counter and a deleted key.
struct Stored(TempDir);

impl Stored {
    fn new() -> Self {
        let stored = Stored(directory());
        let peer = stored.start("data", &["--shards", "2"]);
        for line in ["put cart tea", "put gone soon", "delete gone", "counter add visits 5"] {
            peer.typed(line).with(0);
        }
        run(&["backup", &stored.path("backup"), "--data", &stored.path("data")]).with(0);
        assert_eq!(peer.stop(), 0);
        stored
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().expect("UTF-8").to_owned()
    }

    /// Starts a node that has no restore-detection file, as on another machine.
    fn start(&self, data: &str, flags: &[&str]) -> Peer {
        let data = self.path(data);
        Peer::serving(&[&["start", "--listen", "127.0.0.1:0", "--data", &data], flags].concat())
    }

    fn copy(&self, from: &str, to: &str) {
        output_of(Command::new("cp").args(["--recursive", &self.path(from), &self.path(to)]));
    }
}

fn flip_last_byte(file: &Path) {
    let mut bytes = fs::read(file).expect("a file");
    *bytes.last_mut().expect("not empty") ^= 1;
    fs::write(file, bytes).expect("written");
}

fn remove(file: &Path) {
    fs::remove_file(file).expect("it exists");
}

fn has_the_keys(peer: &Peer) {
    assert_eq!(peer.typed("get cart").with(0).out, "tea");
    assert_eq!(peer.typed("counter get visits").with(0).out.trim(), "5");
    peer.typed("get gone").with(3);
}

/// What `doctor` says about salvages.
fn findings(peer: &Peer) -> Vec<Value> {
    let all = peer.typed("doctor -o json").with(0).json();
    let all = all.as_array().expect("a list").iter();
    all.filter(|it| it["code"] == "log-salvaged").cloned().collect()
}

/// Waits for the report of a salvage.
fn finding(peer: &Peer) -> Value {
    peer.eventually("doctor -o json", |it| it.out.contains("log-salvaged"));
    findings(peer).remove(0)
}

/// Runs the commands with which the findings say that they end.
fn end_findings(peer: &Peer) {
    for finding in findings(peer) {
        let next = finding["next"].as_str().expect("a remedy");
        let command = next.rsplit('`').nth(1).expect("a command");
        output_of(Command::new("sh").args(["-c", command]));
    }
    peer.eventually("doctor -o json", |it| !it.out.contains("log-salvaged"));
    peer.typed("doctor --check").with(0);
}

#[test]
fn a_backup_or_directory_with_damaged_notes_is_salvaged() {
    type Damage = fn(&Path);
    let stored = Stored::new();
    let cases: [(&str, &[&str], Damage); 5] = [
        ("backup", &["node.note"], flip_last_byte),
        ("backup", &["control.note"], flip_last_byte),
        ("backup", &["node.note", "control.note"], remove),
        ("data", &["node.note"], remove),
        ("data", &["control.note"], flip_last_byte),
    ];
    for (number, (source, notes, damage)) in cases.into_iter().enumerate() {
        let copy = format!("copy-{number}");
        stored.copy(source, &copy);
        let dir = stored.path(&copy);
        notes.iter().for_each(|note| damage(&Path::new(&dir).join(note)));
        for args in [&["verify", &dir][..], &["start", "--listen", "127.0.0.1:0", "--data", &dir]] {
            let told = run(args).with(1).err;
            assert!(told.contains("--salvage"), "{told}");
        }
        let peer = stored.start(&copy, &["--salvage"]);
        has_the_keys(&peer);
        peer.typed("put later milk").with(0);
        assert_eq!(peer.stop(), 0);

        let peer = stored.start(&copy, &[]);
        has_the_keys(&peer);
        assert_eq!(peer.typed("get later").with(0).out, "milk");
        let found = finding(&peer);
        assert_eq!(found["grade"] == "bad", notes.contains(&"control.note"), "{found}");
        end_findings(&peer);
        run(&["verify", &dir]).with(0);
    }
}

#[test]
fn a_backup_with_damaged_notes_is_imported() {
    let stored = Stored::new();
    let backup = stored.path("backup");
    ["node.note", "control.note"]
        .iter()
        .for_each(|it| flip_last_byte(&Path::new(&backup).join(it)));
    let told = run(&["restore", &backup, "--data", &stored.path("trial"), "--detach"]).with(1).err;
    assert!(told.contains(&format!("ringdove import {backup}")), "{told}");
    let target = stored.start("target", &[]);
    assert!(target.run(&["import", &backup]).with(0).err.contains("metadata is damaged"));
    has_the_keys(&target);
}

#[test]
fn doctor_reports_what_the_salvage_of_a_backup_has_lost_until_the_damaged_log_is_removed() {
    let stored = Stored(directory());
    let peer = stored.start("data", &["--shards", "1"]);
    for line in ["put first tea", "put middle coffee", "put last water"] {
        peer.typed(line).with(0);
    }
    run(&["backup", &stored.path("backup"), "--data", &stored.path("data")]).with(0);
    assert_eq!(peer.stop(), 0);
    let intact = fs::read(stored.path("backup/shard-0/00000001.seg")).expect("a segment");
    let find = |part: &[u8]| intact.windows(part.len()).rposition(|it| it == part).expect("there");
    let flipped = |at: usize| [&intact[..at], &[intact[at] ^ 1], &intact[at + 1..]].concat();
    // Only the manifest shows that the last two are damage, and not what a crash leaves.
    let last_batch =
        intact[..find(b"water")].windows(4).rposition(|it| it == b"RDov").expect("a batch");
    for (copy, lost, segment) in [
        ("inner", "middle", flipped(find(b"coffee"))),
        ("torn", "last", flipped(find(b"water"))),
        ("short", "last", intact[..last_batch].to_vec()),
    ] {
        stored.copy("backup", copy);
        fs::write(stored.path(&format!("{copy}/shard-0/00000001.seg")), segment).expect("written");
        assert_eq!(stored.start(copy, &["--restored", "--salvage"]).stop(), 0);
        let peer = stored.start(copy, &[]);
        assert_eq!(peer.typed("get first").with(0).out, "tea");
        peer.run(&["get", lost]).with(3);
        let found = finding(&peer).to_string();
        assert!(found.contains("lost the writes in 1 part of the log"), "{copy}: {found}");
        peer.typed("doctor --check").with(8);
        end_findings(&peer);
    }
}

#[test]
fn siblings_that_exceed_one_answer_are_exported_and_imported() {
    let stored = Stored(directory());
    let source = stored.start("source", &[]);
    let values = ["a", "b", "c"].map(|letter| letter.repeat(4_300_000));
    for value in &values {
        source.fed(&["put", "doc", "-", "--blind"], value.as_bytes()).with(0);
    }
    let has_the_values = |line: &str| {
        let line: Value = serde_json::from_str(line).expect("one line");
        let siblings = line["values"].as_array().expect("a list").iter();
        let mut siblings = Vec::from_iter(siblings.map(|it| it["value"].as_str().expect("text")));
        siblings.sort_unstable();
        assert!(siblings == values && line["omitted"] == 0, "{} siblings", siblings.len());
    };
    let export = source.typed("export").with(0).out;
    has_the_values(&export);
    let target = stored.start("target", &[]);
    // Blanks make the line as long as that of many more siblings, without the time to write those.
    let padded = export.replacen("\"values\"", &format!("{}\"values\"", " ".repeat(64 << 20)), 1);
    for lines in [padded, export] {
        target.fed(&["import", "-"], lines.as_bytes()).with(0);
    }
    has_the_values(&target.fed(&["get", "--lines", "-", "-o", "json"], b"doc\n").with(4).out);
}

#[test]
fn an_export_pages_past_a_sibling_that_has_expired() {
    let stored = Stored(directory());
    let peer = stored.start("data", &[]);
    // The middle value fills a page by itself, and expires before the last one has been written.
    for (letter, flags) in [(b'a', &[][..]), (b'b', &["--ttl", "1ms"]), (b'c', &[])] {
        let put = [&["put", "doc", "-", "--blind"], flags].concat();
        peer.fed(&put, &vec![letter; 4_300_000]).with(0);
    }
    let line = peer.typed("export").with(0).json();
    let siblings = line["values"].as_array().expect("a list").iter();
    let letters = String::from_iter(siblings.filter_map(|it| it["value"].as_str()?.get(..1)));
    assert_eq!(letters, "ac");
}
