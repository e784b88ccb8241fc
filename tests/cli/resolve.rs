//! `siblings resolve --merge` and `--edit` on real siblings, with editors that are small scripts.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use ringdove_protocol::causality::{Actor, Dot, Value as Written};
use ringdove_protocol::wire::{
    FailureCode, FailureReason, GetReply, Outcome, PutReply, Response, Source,
};

use super::played::{Port, written};
use super::process::{Ended, Peer, directory, ringdove, run};
use super::stable::Three;

/// Makes these values siblings.
fn conflict(peer: &Peer, key: &str, values: &[&str]) {
    for value in values {
        peer.run(&["put", key, value, "--blind"]).with(0);
    }
}

#[test]
fn json_siblings_are_united() {
    let dir = directory();
    let peer = Peer::start(&dir.path().join("data"));
    let resolve = |key: &str, more: &[&str]| {
        peer.run(&[&["siblings", "resolve", key, "--merge", "json-union"], more].concat())
    };
    let ann = r#"{"items":["pen","book"],"paid":false}"#;
    conflict(&peer, "cart", &[ann, r#"{"items":["book","lamp"],"note":"née"}"#]);
    let told = resolve("cart", &[]).with(0);
    assert!(told.err.contains("the common ancestor is unknown"), "{}", told.err);
    let all = r#"{"items":["pen","book","lamp"],"note":"née","paid":false}"#;
    assert_eq!(peer.run(&["get", "cart"]).with(0).out, all);
    let told = resolve("cart", &[]).with(0);
    assert!(told.err.contains("one value already; nothing was written"), "{}", told.err);

    // A sibling that already equals the union keeps its exact bytes, including spaces.
    conflict(&peer, "same", &[r#"{"b":1,  "a":2}"#, r#"{"a":2}"#]);
    resolve("same", &[]).with(0);
    assert_eq!(peer.run(&["get", "same"]).with(0).out, r#"{"b":1,  "a":2}"#);

    conflict(&peer, "price", &[r#"{"eur":{"net":1,"tax":2}}"#, r#"{"eur":{"net":"1","tax":3}}"#]);
    let told = resolve("price", &[]).with(4);
    for part in [
        "error: price cannot be merged: its values differ in 2 places",
        "$.eur.net: #1 has 1, #2 has \"1\"\n",
        "$.eur.tax: #1 has 2, #2 has 3\n",
        "state: nothing was written",
    ] {
        assert!(told.err.contains(part), "{part}: {}", told.err);
    }
    peer.run(&["get", "price"]).with(4);

    // A byte order mark is not part of the JSON text.
    conflict(&peer, "marked", &["\u{feff}[\"tea\",\"milk\"]", "[\"tea\",\"bread\"]"]);
    resolve("marked", &[]).with(0);
    assert_eq!(peer.run(&["get", "marked"]).with(0).out, r#"["tea","milk","bread"]"#);

    conflict(&peer, "text", &["[1]", "tea"]);
    let told = resolve("text", &[]).with(1);
    assert!(told.err.contains("value #2 cannot be merged as JSON"), "{}", told.err);
    conflict(&peer, "twice", &[r#"{"a":1}"#, r#"{"a":1,"a":2}"#]);
    assert!(resolve("twice", &[]).with(1).err.contains("twice"));
    resolve("absent", &[]).with(3);

    // With the common ancestor, the merge recognises a removal.
    let base = dir.path().join("base.json");
    let path = base.to_str().expect("UTF-8");
    fs::write(&base, r#"{"items":["pen","book"],"n":1}"#).expect("written");
    let pair = [r#"{"items":["book"],"n":1}"#, r#"{"items":["pen","book","lamp"],"n":2}"#];
    conflict(&peer, "three", &pair);
    resolve("three", &["--base", path]).with(0);
    assert_eq!(peer.run(&["get", "three"]).with(0).out, r#"{"items":["book","lamp"],"n":2}"#);
    resolve("three", &["--base", "/no/such/file"]).with(1);
    resolve("three", &["--pick", "1"]).with(2);
    peer.run(&["siblings", "resolve", "three", "--pick", "1", "--base", path]).with(2);
}

/// A replica that was down holds the value that the others replaced: the ancestor of their
/// siblings. Anti-entropy soon updates that replica, so the ancestor may be gone before the command
/// asks. The command says whether it found the ancestor, so the test retries until one attempt is
/// early enough.
#[test]
fn a_replica_that_was_down_still_holds_the_ancestor() {
    let mut three = Three::start();
    for attempt in 0..20 {
        let key = format!("cart {attempt}");
        let put = ["put", &key, r#"{"a":1,"b":1}"#, "-w", "all", "-o", "json"];
        let context = three.at(0).run(&put).with(0).json()["context"].clone();
        let context = context.as_str().expect("a context");
        assert_eq!(three.peers[2].take().expect("it runs").stop(), 0);
        three.at(0).run(&["put", &key, r#"{"b":1}"#, "--context", context]).with(0);
        three.at(1).run(&["put", &key, r#"{"a":1,"b":2}"#, "--context", context]).with(0);
        let resolve = ["siblings", "resolve", &key, "--merge", "json-union"];
        let in_vain = |told: &Ended| {
            assert!(told.err.contains("the common ancestor is unknown"), "{}", told.err);
            assert!(told.err.contains("$.b: #1 has 1, #2 has 2"), "{}", told.err);
        };
        in_vain(&three.at(0).run(&resolve).with(4));
        three.restart(2);
        let told = three.at(0).run(&resolve);
        if told.code != 0 {
            in_vain(&told);
            continue;
        }
        let words = "note: cyd still has the common ancestor, written by cli via ann at ";
        assert!(told.err.contains(words), "{}", told.err);
        assert_eq!(three.at(1).run(&["get", &key]).with(0).out, r#"{"b":2}"#);
        return;
    }
    panic!("it was always too late");
}

/// Writes a script that acts as an editor. It finds the file's path in `$1`.
fn script(dir: &Path, text: &str) -> PathBuf {
    let path = dir.join("editor.sh");
    fs::write(&path, format!("#!/bin/sh\n{text}\n")).expect("written");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("its own file");
    path
}

struct EditFixture {
    dir: tempfile::TempDir,
    peer: Peer,
}

impl EditFixture {
    fn edit(&self, key: &str, script_text: &str) -> Ended {
        let editor = script(self.dir.path(), script_text);
        self.run(key, Some(editor.to_str().expect("UTF-8")))
    }

    fn run(&self, key: &str, editor: Option<&str>) -> Ended {
        let mut command = ringdove(&["siblings", "resolve", key, "--edit"]);
        command.env("RINGDOVE_ENDPOINT", &self.peer.addr).env("TMPDIR", self.drafts());
        command.env_remove("EDITOR").env_remove("VISUAL");
        if let Some(editor) = editor {
            command.env("EDITOR", "false").env("VISUAL", editor);
        }
        Ended::of(command.output().expect("it runs"))
    }

    fn drafts(&self) -> PathBuf {
        let drafts = self.dir.path().join("drafts");
        fs::create_dir_all(&drafts).expect("made");
        drafts
    }

    /// Reads and removes the drafts that the command left behind.
    fn left(&self) -> Vec<String> {
        let paths = fs::read_dir(self.drafts()).expect("listed").map(|file| file.expect("a file"));
        let take = |file: fs::DirEntry| {
            let text = fs::read_to_string(file.path()).expect("text");
            fs::remove_file(file.path()).expect("removed");
            text
        };
        paths.map(take).collect()
    }

    fn get(&self, key: &str) -> String {
        self.peer.run(&["get", key]).with(0).out
    }
}

#[test]
fn siblings_are_merged_by_hand() {
    let dir = directory();
    let peer = Peer::start(&dir.path().join("data"));
    let fixture = EditFixture { dir, peer };
    conflict(&fixture.peer, "poem", &["one\ntwo\nend", "one\nzwei\nend"]);
    fixture.peer.run(&["get", "poem"]).with(4);

    let told = fixture.run("poem", None).with(2);
    assert!(told.err.contains("neither VISUAL nor EDITOR is set"), "{}", told.err);
    let nothing = [
        ("true", "the file was not changed"),
        (": >\"$1\"", "the file is empty"),
        ("exit 3", "the editor failed (exit status: 3)"),
    ];
    for (script, words) in nothing {
        let told = fixture.edit("poem", script).with(1);
        assert!(told.err.contains(words), "{}", told.err);
        assert!(told.err.contains("state: nothing was written"), "{}", told.err);
        assert_eq!(fixture.left(), Vec::<String>::new(), "no work is in it: {words}");
    }
    let work = [
        ("echo my end >>\"$1\"", "line 2 is still a conflict marker"),
        ("echo my end >\"$1\"; exit 1", "the editor failed (exit status: 1)"),
    ];
    for (script, words) in work {
        let told = fixture.edit("poem", script).with(1);
        assert!(told.err.contains(words), "{}", told.err);
        assert!(told.err.contains("the edited text is kept in "), "{}", told.err);
        assert!(told.err.contains("ringdove siblings resolve poem --edited "), "{}", told.err);
        let left = fixture.left();
        assert_eq!(left.len(), 1);
        assert!(left[0].contains("my end\n"), "what was typed is in it: {left:?}");
    }
    fixture.peer.run(&["get", "poem"]).with(4);

    // The editor sees the blocks, and may be a command with arguments.
    let seen = fixture.dir.path().join("seen");
    let editor = format!("sed -i.before -e '/^[<=>]/d' -e w{}", seen.display());
    let told = fixture.run("poem", Some(&editor)).with(0);
    assert!(told.out.starts_with("ok resolved: "), "{}", told.out);
    assert_eq!(fixture.get("poem"), "one\ntwo\nzwei\nend");
    let left = fixture.left();
    assert_eq!(left.len(), 1, "what the editor left is its own");
    let lines: Vec<&str> = left[0].lines().collect();
    assert!(lines[1].starts_with("<<<<<<< #1 written by cli via ann at "), "{lines:?}");
    assert_eq!((lines[0], lines[2], lines[3], lines[4]), ("one", "two", "=======", "zwei"));
    assert!(lines[5].starts_with(">>>>>>> #2 written by cli via ann at "), "{lines:?}");
    assert_eq!(lines[6..], ["end"]);

    let told = fixture.edit("poem", "exit 1").with(0);
    assert!(told.err.contains("one value already"), "no editor is opened: {}", told.err);
}

/// A draft that was left behind is finished in an editor, which adds a final newline and may change
/// the encoding or the line ends.
#[test]
fn a_text_that_was_left_is_written_when_it_is_finished() {
    let dir = directory();
    let peer = Peer::start(&dir.path().join("data"));
    let fixture = EditFixture { dir, peer };
    let utf16: Vec<u8> = "\u{feff}milk\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [&b"milk\n"[..], b"\xef\xbb\xbfmilk\r\n", &utf16] {
        conflict(&fixture.peer, "drink", &["milk", "coffee"]);
        let told = fixture.edit("drink", "echo milk >>\"$1\"").with(1);
        let command = told.err.lines().find_map(|line| line.split_once("ringdove siblings "));
        let words: Vec<&str> = command.expect("a command").1.split(' ').collect();
        let file = words.iter().skip_while(|word| **word != "--edited").nth(1).expect("a file");
        let again = [&["siblings"], &words[..]].concat();
        let told = fixture.peer.run(&again).with(1);
        assert!(told.err.contains("is still a conflict marker"), "{}", told.err);
        fs::write(file, saved).expect("written");
        fixture.peer.run(&again).with(0);
        assert_eq!(fixture.get("drink"), "milk");
        assert_eq!(fs::read(file).expect("it is the user's"), saved);
        fixture.peer.run(&["delete", "drink"]).with(0);
    }
}

#[test]
fn what_comes_while_the_editor_is_open_is_left() {
    let dir = directory();
    let peer = Peer::start(&dir.path().join("data"));
    let addr = peer.addr.clone();
    let fixture = EditFixture { dir, peer };
    conflict(&fixture.peer, "cart", &["tea", "milk"]);
    let put = format!(
        "{} put cart honey --blind --endpoint {addr} && echo 'tea, milk' >\"$1\"",
        env!("CARGO_BIN_EXE_ringdove")
    );
    let told = fixture.edit("cart", &put).with(4);
    assert!(told.out.contains("ok resolved: "), "{}", told.out);
    assert!(told.err.contains("cart still has 2 conflicting values"), "{}", told.err);
    assert!(told.err.contains("those written since"), "{}", told.err);
    assert_eq!(fixture.peer.run(&["get", "cart", "--all"]).with(0).out, "honey\ntea, milk\n");
    assert_eq!(fixture.left(), Vec::<String>::new(), "the work is written");

    // If the node is gone after the edit, the text is kept.
    let EditFixture { dir, peer } = fixture;
    let pid = peer.child.id();
    let fixture = EditFixture { dir, peer };
    let told = fixture.edit("cart", &format!("echo all >\"$1\"; kill -9 {pid}"));
    assert!(matches!(told.code, 5 | 6), "{}: {}", told.code, told.err);
    assert!(told.err.contains("the edited text is kept in "), "{}", told.err);
    assert_eq!(fixture.left(), ["all\n"]);
}

#[test]
fn bytes_are_not_edited() {
    let dir = directory();
    let peer = Peer::start(&dir.path().join("data"));
    let fixture = EditFixture { dir, peer };
    conflict(&fixture.peer, "photo", &["text"]);
    fixture.peer.fed(&["put", "photo", "-", "--blind"], &[0xff, 0]).with(0);
    let told = fixture.edit("photo", "echo x >\"$1\"").with(1);
    assert!(told.err.contains("is not text, so it cannot be edited"), "{}", told.err);
    assert_eq!(fixture.left(), Vec::<String>::new());
}

/// `resolve` has no `--retry`, so it must not advise one.
#[test]
fn an_unknown_outcome_is_followed_by_a_command_that_exists() {
    let port = Port::open();
    let addr = port.addr();
    let asked = |args: &'static [&'static str]| {
        let addr = addr.clone();
        std::thread::spawn(move || run(&[args, &["--endpoint", &addr]].concat()))
    };
    let resolve = asked(&["siblings", "resolve", "k", "--value", "tea"]);
    let mut node = port.accept();
    let read = node.request();
    let value = |at: u64| (Dot::new(Actor::new(1, 1), at), Written::default());
    let reply = GetReply {
        values: vec![value(1), value(2)],
        omitted: 0,
        context: vec![1].into(),
        answered: 1,
        needed: 1,
        source: Source::Owners,
    };
    node.reply(&read, Response::GetReply(reply));
    let write = node.request();
    node.reply(&write, unknown());
    let told = resolve.join().expect("it ends").with(5);
    assert!(told.err.contains("next:  see whether it is resolved:"), "{}", told.err);

    let put = asked(&["put", "k", "tea", "--blind"]);
    let mut node = port.accept();
    let write = node.request();
    node.reply(&write, unknown());
    let told = put.join().expect("it ends").with(5);
    assert!(told.err.contains("repeat the command with --retry "), "{}", told.err);
    assert!(told.err.contains("; no value is doubled"), "{}", told.err);

    let put = asked(&["put", "k", "tea", "--blind"]);
    let mut node = port.accept();
    let write = node.request();
    let full =
        FailureReason::other(FailureCode::TooManySiblings, "the key has 128 conflicting values");
    node.reply(&write, Response::Failure(full));
    let told = put.join().expect("it ends").with(4);
    assert!(
        told.err.contains("next:  resolve them:\n       ringdove siblings show k --endpoint "),
        "{}",
        told.err
    );
}

/// The answer to a write that has fewer acknowledgements than its level needs.
fn unknown() -> Response {
    let Response::PutReply(reply) = written() else { unreachable!("it is one") };
    Response::PutReply(PutReply { outcome: Outcome::Unknown, needed: 2, ..reply })
}

#[test]
fn siblings_under_increments_are_no_conflict() {
    let mut three = super::stable::Three::start();
    let write = |line: &str| drop(three.at(0).typed(&format!("{line} -w all")).with(0));
    for key in ["before", "plain"] {
        write(&format!("counter add {key} 1"));
    }
    write("put before 5 --blind");
    write("put plain 5");
    write("put after 5");
    for key in ["before", "plain", "after"] {
        write(&format!("put {key} 7 --blind"));
    }
    write("counter add after 1");
    assert_eq!(three.peers[2].take().expect("it runs").stop(), 0);
    three.restart(2);
    let peer = three.at(0);
    let listed = peer.typed("siblings list -o json").with(0).out;
    assert!(listed.contains("plain") && listed.matches(r#""key":"#).count() == 1, "{listed}");
    assert_eq!(peer.typed("status -o json").with(0).json()["conflicts"], 1);
    let refused = peer.typed("siblings resolve after --value 2").with(7);
    assert!(refused.err.contains("ringdove put after"), "{}", refused.err);
}

/// The arguments of the advised command that has this flag.
fn advised(text: &str, flag: &str) -> String {
    let line = text.lines().find(|it| it.contains(flag)).unwrap_or_else(|| panic!("{text}"));
    let command = line.split_once("ringdove ").expect("a command").1;
    command.split(" --endpoint").next().expect("a first part").to_owned()
}

#[test]
fn an_advised_command_discards_no_value_that_came_after_it_was_printed() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let advice = [
        ("siblings show", "--pick", "good"),
        ("siblings show", "--value", "MERGED"),
        ("explain", "--pick", "good"),
        ("explain", "--value", "MERGED"),
        ("get", "--pick", "good"),
    ];
    for (at, (command, flag, result)) in advice.into_iter().enumerate() {
        let key = format!("k{at}");
        let advise = || {
            let told = peer.typed(&format!("{command} {key}"));
            advised(&(told.out + &told.err), flag)
        };
        let values = || peer.typed(&format!("get {key} --all")).with(0).out;
        let first = peer.run(&["put", &key, "first", "-o", "json"]).with(0).json();
        conflict(&peer, &key, &["bad"]);
        let before_update = advise();
        peer.run(&["put", &key, "update", "--context", first["context"].as_str().expect("text")]);
        assert!(peer.typed(&before_update).with(4).err.contains("nothing was written"));
        assert_eq!(values(), "bad\nupdate\n");

        peer.run(&["put", &key, "good"]).with(0);
        conflict(&peer, &key, &["bad"]);
        let before_third = advise();
        conflict(&peer, &key, &["third"]);
        peer.typed(&before_third).with(4);
        assert_eq!(values(), "good\nbad\nthird\n");
        peer.typed(&advise()).with(0);
        assert_eq!(values(), result);
    }
}

#[test]
fn siblings_that_do_not_fit_into_one_answer_are_shown_and_resolved() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    for (how, kept) in [("doc --pick 2", "b"), ("--all --pick latest --yes", "c")] {
        peer.typed("delete doc").with(0);
        for letter in *b"abc" {
            peer.fed(&["put", "doc", "-", "--blind"], &vec![letter; 5 << 20]).with(0);
        }
        let shown = peer.typed("siblings show doc").with(0).out;
        assert!(
            ["#1  \"aa", "#2  \"bb", "#3  \"cc"].iter().all(|it| shown.contains(it)),
            "{shown}"
        );
        peer.typed(&format!("siblings resolve {how}")).with(0);
        assert!(peer.typed("get doc").with(0).out == kept.repeat(5 << 20), "{how}");
    }
}

#[test]
fn an_edit_undoes_no_delete_or_change_of_the_ttl_that_came_meanwhile() {
    let dir = directory();
    let peer = Peer::start(&dir.path().join("data"));
    let fixture = EditFixture { dir, peer };
    let peer = &fixture.peer;
    for (change, code) in [("persist", 0), ("delete", 4)] {
        for value in ["tea", "milk"] {
            peer.run(&["put", change, value, "--blind", "--ttl", "1h"]).with(0);
        }
        let (program, addr) = (env!("CARGO_BIN_EXE_ringdove"), &peer.addr);
        let editor = format!("{program} {change} {change} --endpoint {addr} && echo both >\"$1\"");
        fixture.edit(change, &editor).with(code);
    }
    let kept = peer.typed("get persist -o json").with(0).json();
    assert!(
        kept["values"][0]["value"] == "both" && kept["values"][0]["expires_at"].is_null(),
        "{kept}"
    );
    peer.typed("get delete").with(3);
    assert_eq!(fixture.left().len(), 1, "the work is kept");
}

#[test]
fn an_import_from_the_cluster_itself_is_refused() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    conflict(&peer, "cart", &["tea", "milk"]);
    let import = format!("import redis://{}/0", peer.addr);
    assert!(peer.typed(&import).with(2).err.contains("is this cluster itself"));
    peer.typed(&format!("{import} --bucket copy")).with(0);
    peer.typed("get cart").with(4);
    let of_all = peer.typed(&format!("import redis://{} --dry-run", peer.addr)).with(0);
    assert!(of_all.err.contains("only its buckets that are Redis databases"), "{}", of_all.err);
}
