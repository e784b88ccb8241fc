//! Files as users save them: from spreadsheets, from editors on Windows, and in other encodings.
//! Unreadable ones are reported before anything is written.

use std::io::Write;
use std::path::Path;

use super::process::{Ended, Peer, directory, fed, ringdove, run};

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).expect("memory");
    encoder.finish().expect("memory")
}

fn saved(dir: &Path, name: &str, bytes: &[u8]) -> String {
    let path = dir.join(name);
    std::fs::write(&path, bytes).expect("written");
    path.to_str().expect("UTF-8").to_owned()
}

#[test]
fn lines_are_read_as_people_save_them() {
    let dir = directory();
    let peer = Peer::start(&dir.path().join("data"));
    let two = "user/1\tAnna\nuser/2\tJosé\n";
    let (tsv, csv) = (&["--format", "tsv"][..], &["--format", "csv"][..]);
    let cases: [(&str, Vec<u8>, &[&str], &str); 13] = [
        ("mark", format!("\u{feff}{two}").into(), &[], "Anna"),
        ("crlf", "user/1\tAnna\r\n\r\nuser/2\tJosé\r\n".into(), &[], "Anna"),
        ("utf16", utf16("user/1\tAnna\r\nuser/2\tJosé\r\n"), &[], "Anna"),
        ("quoted", "user/1\t\"[\"\"tea\"\"]\"\nuser/2\tJosé\n".into(), tsv, "[\"tea\"]"),
        (
            "newline",
            "user/1\t\"buy milk\nand tea\"\nuser/2\tJosé\n".into(),
            tsv,
            "buy milk\nand tea",
        ),
        ("returns", "user/1\tAnna\ruser/2\tJosé\r".into(), tsv, "Anna"),
        ("mac", "key\tvalue\ruser/1\tAnna\ruser/2\tJosé\r".into(), &["--skip-header"], "Anna"),
        ("joined", "\u{feff}user/1\tAnna\n\u{feff}user/2\tJosé\n".into(), &[], "Anna"),
        ("gzip", gzip(&utf16(two)), &[], "Anna"),
        ("header", format!("key\tvalue\n{two}").into(), &["--skip-header"], "Anna"),
        ("commas", "user/1,Anna\nuser/2,José\n".into(), csv, "Anna"),
        (
            "semicolons",
            "key;value\r\nuser/1;2,5\r\nuser/2;José\r\n".into(),
            &["--format", "csv", "--skip-header"],
            "2,5",
        ),
        (
            "objects",
            "{\"key\":\"user/1\",\"value\":\"Anna\"}\r\n{\"key\":\"user/2\",\"value\":\"José\"}"
                .into(),
            &[],
            "Anna",
        ),
    ];
    for (name, bytes, more, first) in cases {
        let file = saved(dir.path(), name, &bytes);
        let put = [&["put", "--lines", &file, "-b", name], more].concat();
        let told = peer.run(&put).with(0);
        assert!(told.out.starts_with("2 lines: 2 written, "), "{name}: {}", told.out);
        assert_eq!(told.err, "", "{name}");
        assert_eq!(peer.run(&["get", "user/1", "-b", name]).with(0).out, first, "{name}");
        assert_eq!(peer.run(&["get", "user/2", "-b", name]).with(0).out, "José", "{name}");
        // The same bytes must also load through a pipe.
        let put = [&["put", "--lines", "-", "-b", "pipe"], more].concat();
        peer.fed(&put, &bytes).with(0);
        assert_eq!(peer.run(&["get", "user/1", "-b", "pipe"]).with(0).out, first, "{name}");
    }
    for keys in
        [&b"user/1\r\nuser/2\r\n"[..], b"\xef\xbb\xbfuser/1\nuser/2", &utf16("user/1\nuser/2\n")]
    {
        assert_eq!(peer.fed(&["get", "--lines", "-", "-b", "mark"], keys).with(0).out, two);
    }
}

#[test]
fn what_is_of_another_form_is_refused_before_anything_is_written() {
    let dir = directory();
    let peer = Peer::start(&dir.path().join("data"));
    let packed = gzip(b"a\t1\n");
    let (wide, binary) = (
        utf16("a\t1\nb\t🕊"),
        "line 1 is not UTF-8 text, or has a zero byte; it may be binary data",
    );
    let cases: [(&str, &[u8], &[&str], &str); 16] = [
        ("unmarked", &wide[2..], &[], binary),
        ("unmarked cells", &wide[2..], &["--format", "tsv"], binary),
        ("cut", &wide[..wide.len() - 2], &[], "line 2 has half a character of UTF-16"),
        (
            "commas",
            b"a,1\nb,2\n",
            &[],
            "line 1: there is no tab between a key and a value; it looks like CSV",
        ),
        ("quoted", b"a\t1\nb\t\"[\"\"tea\"\"]\"\n", &[], "line 2: it has a cell in quotes"),
        ("newline", b"a\t1\nb\t\"buy milk\nand tea\"\n", &[], "line 2: it has a cell in quotes"),
        ("returns", b"a\t1\rb\t2\r\n", &[], "line 1 has carriage returns"),
        ("hidden", b"k\tv\ra\t1\r", &["--format", "lines", "--skip-header"], "carriage returns"),
        ("unclosed", b"\"k,v\na,1\n", &["--format", "csv", "--skip-header"], "never closed"),
        ("truncated", &packed[..packed.len() - 1], &[], "gzip, and is truncated or corrupt"),
        ("xz", b"\xfd7zXZ\0\0\x04", &[], binary),
        ("latin1", b"a\t1\nb\tJos\xe9\n", &[], "line 2 is not UTF-8; it may be Windows-1252"),
        ("utf32", b"\xff\xfe\0\0a\0\0\0", &[], binary),
        (
            "open",
            b"a,1\nb,\"2\nc,3\n",
            &["--format", "csv"],
            "line 2: a quote is opened and never closed",
        ),
        ("three", b"a,1\nb,2,3\n", &["--format", "csv"], "line 2: it has 3 cells"),
        ("broken", b"{\"key\":\"a\",\"value\":1}\n{\"key\":\n", &[], "line 2: not a JSON object"),
    ];
    for (name, bytes, more, why) in cases {
        let file = saved(dir.path(), name, bytes);
        let told = peer.run(&[&["put", "--lines", &file], more].concat()).with(2);
        assert!(told.err.contains(why) && told.err.contains(name), "{name}: {}", told.err);
        assert!(told.err.contains("state: nothing was sent\n"), "{name}: {}", told.err);
        peer.run(&["get", "a"]).with(3);
    }
    let archive = b"name\0\0\0a\t1\nb\t2\n";
    let told = peer.fed(&["put", "--lines", "-", "--format", "tsv"], archive).with(2);
    assert!(told.err.contains(binary), "{}", told.err);
    // A pipe is not checked to its end before the first line is sent.
    let cut = peer.fed(&["put", "--lines", "-"], &wide[..wide.len() - 1]);
    assert!(cut.code != 0 && cut.err.contains("line 2 has half a character"), "{}", cut.err);
    peer.run(&["get", "b"]).with(3);
    // `--format lines` keeps any byte.
    let file = saved(dir.path(), "bytes", b"a\t\"\xe9\nb\t1\n");
    peer.run(&["put", "--lines", &file, "--format", "lines"]).with(0);
    let value = ringdove(&["get", "a", "--endpoint", &peer.addr]).output().expect("it runs");
    assert_eq!(value.stdout, b"\"\xe9");
    let file = saved(dir.path(), "header", b"key\tvalue\na\t2\n");
    let told = peer.run(&["put", "--lines", &file]).with(0);
    assert!(told.err.contains("line 1 looks like a header"), "{}", told.err);
}

#[test]
fn what_is_read_as_json_can_be_written_again() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    peer.run(&["put", "poem", "two\nlines"]).with(0);
    peer.run(&["put", "return", "ends in\r"]).with(0);
    peer.fed(&["put", "bytes", "-"], &[0xff, 0, b'\n']).with(0);
    peer.run(&["put", "both", "tea"]).with(0);
    peer.run(&["put", "both", "milk", "--blind"]).with(0);
    let keys = b"poem\nreturn\nbytes\nboth\nabsent\n";
    let read = peer.fed(&["get", "--lines", "-", "-o", "json"], keys).with(4);
    assert_eq!(read.out.lines().count(), 5);
    for line in read.out.lines().chain(read.err.lines()) {
        let value: serde_json::Value = serde_json::from_str(line).expect(line);
        assert!(value.is_object(), "{line}");
    }
    assert!(read.out.lines().last().is_some_and(|line| line.contains("\"values\":[]")));
    let put = peer.fed(&["put", "--lines", "-", "-b", "copy"], read.out.as_bytes()).with(0);
    assert!(
        put.out.starts_with("5 lines: 4 written, 0 unknown, 0 failed, 1 without a value"),
        "{}",
        put.out
    );
    let copied = ["get", "--lines", "-", "-o", "json", "-b", "copy"];
    let again = peer.fed(&copied, keys).with(4);
    let values = |text: &str| -> Vec<Vec<String>> {
        let line = |line: &str| {
            let value: serde_json::Value = serde_json::from_str(line).expect(line);
            let values = value["values"].as_array().expect("values").iter();
            values.map(|one| format!("{}{}", one["value"], one["value_base64"])).collect()
        };
        text.lines().map(line).collect()
    };
    assert_eq!(values(&again.out), values(&read.out));
    // Without -b each key goes into its original bucket.
    peer.run(&["delete", "poem", "-b", "copy"]).with(0);
    peer.fed(&["put", "--lines", "-"], again.out.as_bytes()).with(0);
    assert_eq!(peer.run(&["get", "poem", "-b", "copy"]).with(0).out, "two\nlines");

    let told = peer.fed(&["get", "--lines", "-"], b"return\n").with(1);
    assert!(told.err.contains("because its value ends in a carriage return"), "{}", told.err);
    assert_eq!(told.out, "");
}

#[test]
fn an_export_to_a_full_disk_is_not_called_done() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    peer.run(&["put", "cart", "tea"]).with(0);
    let full = std::fs::File::create("/dev/full").expect("Linux has it");
    let export = ringdove(&["export", "--endpoint", &peer.addr]).stdout(full).output();
    let told = Ended::of(export.expect("it runs")).with(1).err;
    assert!(
        told.contains("state: the export is incomplete") && told.contains("free some space"),
        "{told}"
    );
    assert!(!told.contains("exported"), "{told}");
}

#[test]
fn a_script_of_the_demo_is_read_as_it_was_saved() {
    let script = "\u{feff}split a | b,c\r\nput cart 'book, pen' --on a -w one\r\n";
    for script in
        [script.replace('\n', "").into_bytes(), utf16(script.trim_start_matches('\u{feff}'))]
    {
        let ended = fed(&["demo", "--nodes", "3", "--strict"], &script).with(0);
        assert!(ended.out.contains("\nsplit: a | b and c."), "{}", ended.out);
    }
    let ended = fed(&["demo", "--nodes", "1"], b"put k v\nput city S\xe3o\nget k\n").with(2);
    assert!(ended.err.contains("line 2 is not UTF-8; it may be Windows-1252"), "{}", ended.err);
}

#[test]
fn a_node_reads_its_settings_as_they_were_saved() {
    let dir = directory();
    let home = dir.path().to_str().expect("UTF-8");
    let start = |bytes: &[u8], more: &[&str]| {
        let file = saved(dir.path(), "ringdove.toml", bytes);
        let mut command = ringdove(&[&["start", "--config", &file], more].concat());
        command.env("HOME", home).env("RINGDOVE_PAGES", home).current_dir(dir.path());
        Ended::of(command.output().expect("it runs"))
    };
    // A port that is taken ends the start after the file was read.
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("bound").port();
    let said = format!("listen = \"{port}\"\r\ndata = \"~/rd\"\r\n");
    for bytes in [said.clone().into_bytes(), format!("\u{feff}{said}").into(), utf16(&said)] {
        let told = start(&bytes, &[]).with(1);
        assert!(told.out.contains(&format!("data in {home}/rd (")), "{}", told.out);
        assert!(told.err.contains(&format!("cannot listen on 127.0.0.1:{port}")), "{}", told.err);
        assert!(!dir.path().join("~").exists());
    }
    let told = start(b"name = \"ann\"\nzone = \"K\xfcche\"\n", &[]).with(2);
    for part in [
        "line 2 is not UTF-8; it may be Windows-1252",
        "save it as UTF-8",
        "the node did not start",
    ] {
        assert!(told.err.contains(part), "{part}: {}", told.err);
    }
    let told = start("name =\u{a0}\"ann\"\n".as_bytes(), &[]).with(2);
    assert!(told.err.contains("line 1: the line has a no-break space (U+00A0)"), "{}", told.err);
    let told = start(b"", &["--listen", &port.to_string(), "--data", "d"]).with(1);
    assert!(told.out.contains("sets nothing, so the defaults apply"), "{}", told.out);
    run(&["start", "--config", "~nobody/x.toml"]).with(2);
}
