//! `backup`, `verify` and `restore`, run as users run them.

use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::process::{Ended, Peer, directory, ringdove, run};
use crate::tools::environment;

#[test]
fn a_backup_of_a_running_node_is_checked_and_restored() {
    let home = directory();
    let path = |name: &str| home.path().join(name).to_str().expect("UTF-8").to_owned();
    let (data, backup, next) = (path("data"), path("a backup"), path("next"));
    let peer = Peer::start(data.as_ref());
    peer.run(&["put", "greeting", "hello"]).with(0);
    let config = path("node.toml");
    fs::write(&config, format!("data = {data:?}\n")).expect("written");
    let told = run(&["backup", &backup, "--config", &config]).with(0);
    assert!(told.out.starts_with(&format!("backup of ann in {backup}: ")), "{}", told.out);
    let command = format!("ever lost:  ringdove restore '{backup}' --data {data}\n");
    assert!(told.out.ends_with(&command), "{}", told.out);
    let again = run(&["backup", &backup, "--data", &data, "-o", "json"]).with(2).error();
    assert_eq!(again["message"], format!("{backup} is not empty"));
    assert_eq!(again["state"], "no backup was made");
    // The advice must not be to move away a directory that a running node uses.
    for args in [["restore", &backup, "--data", &data], ["backup", &data, "--data", &data]] {
        let told = run(&args).with(2).err;
        assert!(told.contains("stop the node first"), "{told}");
    }

    for (dir, of) in [(&backup, Value::from("ann")), (&data, Value::Null)] {
        let found = run(&["verify", dir, "-o", "json"]).with(0).json();
        assert_eq!((&found["whole"], &found["keys"]), (&true.into(), &1.into()), "{found}");
        assert_eq!(found["backup_of"]["name"], of);
    }
    assert_eq!(peer.run(&["delete", "greeting"]).with(0).code, 0);
    peer.stop();
    run(&["restore", &backup, "--data", &data]).with(2);
    run(&["restore", &data, "--data", &next]).with(2);
    let told = run(&["restore", &backup, "--data", &next]).with(0).out;
    assert!(told.starts_with(&format!("ann restored in {next}: 1 key, ")), "{told}");
    let peer = Peer::start(next.as_ref());
    assert_eq!(peer.run(&["get", "greeting"]).with(0).out, "hello");
}

/// Changes the format number in a note of a data directory, as a later release would.
fn from_the_future(note: &Path) {
    let mut bytes = fs::read(note).expect("a note");
    let format = bytes.windows(6).position(|part| part == b"format").expect("a field") + 6;
    bytes[format] = 10;
    let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes[..12]), &bytes[16..]);
    bytes[12..16].copy_from_slice(&crc.to_le_bytes());
    fs::write(note, bytes).expect("written");
}

#[test]
fn notes_are_shown_and_those_of_a_later_release_are_not_called_whole() {
    let home = directory();
    let path = |name: &str| home.path().join(name).to_str().expect("UTF-8").to_owned();
    let told = run(&["verify", &path("")]).with(2).err;
    assert!(told.contains("data directory of a node") && !told.contains("--data"), "{told}");
    Peer::start(path("data").as_ref()).stop();
    for (note, field) in [("node", "shards: "), ("control", "boot: 1,")] {
        let text = run(&["inspect", &path(&format!("data/{note}.note"))]).with(0).out;
        assert!(text.contains(field), "{text}");
    }
    run(&["verify", &path("data")]).with(0);
    from_the_future(&home.path().join("data/node.note"));
    let told = run(&["verify", &path("data")]).with(1).err;
    assert!(told.contains("the directory has format 10"), "{told}");
}

#[test]
fn a_damaged_backup_is_refused_and_the_damage_named() {
    let home = directory();
    let path = |name: &str| home.path().join(name).to_str().expect("UTF-8").to_owned();
    let (data, backup, next) = (path("data"), path("backup"), path("next"));
    let peer = Peer::start(data.as_ref());
    for (key, value) in [("before", "1"), ("greeting", "a value of some length"), ("after", "2")] {
        peer.run(&["put", key, value]).with(0);
    }
    run(&["backup", &backup, "--data", &data]).with(0);
    peer.stop();
    let segment = home.path().join("backup/shard-0/00000001.seg");
    let mut bytes = fs::read(&segment).expect("a segment");
    let at = bytes.windows(7).position(|part| part == b"a value").expect("it is there");
    bytes[at] ^= 1;
    fs::write(&segment, bytes).expect("written");
    let told = run(&["verify", &backup]).with(1);
    assert!(told.out.contains("shard-0/00000001.seg, byte "), "{}", told.out);
    assert!(told.out.contains("  1 key:\n    greeting\n"), "{}", told.out);
    assert!(told.out.contains("More may be lost."), "{}", told.out);
    assert!(told.err.contains("next:  use another backup"), "{}", told.err);
    for words in [&["restore", &backup, "--data", &next, "--detach"][..], &["import", &backup]] {
        let told = run(words).with(1).err;
        assert!(told.contains(&format!("ringdove import {backup} --salvage")), "{told}");
    }
    let told = run(&["import", &backup, "--skip-existing"]).with(1).err;
    assert!(told.contains(&format!("import {backup} --salvage --skip-existing")), "{told}");
    let target = Peer::start(path("target").as_ref());
    let before = fs::read(&segment).expect("a segment");
    let salvaged = target.run(&["import", &backup, "--salvage"]).with(0);
    assert!(salvaged.err.contains("keys may be missing"), "{}", salvaged.err);
    assert_eq!(target.run(&["keys"]).with(0).out, "after\nbefore\n");
    assert_eq!(target.run(&["get", "after"]).with(0).out, "2");
    assert_eq!(fs::read(&segment).expect("a segment"), before);
    target.run(&["import", &data, "--salvage"]).with(2);
    let told = run(&["restore", &backup, "--data", &next, "-o", "json"]).with(1);
    assert_eq!(told.json()["damage"][0]["keys"][0]["key"], "greeting");
    assert!(!home.path().join("next").exists());
    let told = run(&["restore", &backup, "--data", &next]).with(1).err;
    let command = format!("ringdove start --data {next} --restored --salvage");
    assert!(told.contains(&format!("cp --recursive {backup}/. {next}\n")), "{told}");
    assert!(told.contains(&command), "{told}");
}

#[test]
fn a_start_from_a_backup_without_a_readable_manifest_is_reported() {
    let home = directory();
    let path = |name: &str| home.path().join(name).to_str().expect("UTF-8").to_owned();
    let peer = Peer::start(path("data").as_ref());
    peer.run(&["put", "cart", "tea"]).with(0);
    for name in ["intact", "damaged", "missing"] {
        run(&["backup", &path(name), "--data", &path("data")]).with(0);
    }
    peer.stop();
    fs::write(path("damaged/backup.manifest"), "ringdove-backup").expect("written");
    fs::remove_file(path("missing/backup.manifest")).expect("removed");
    let told = run(&["verify", &path("damaged")]).with(1).out;
    assert!(told.contains("missing or shortened files are not noticed"), "{told}");

    let target = Peer::start(path("target").as_ref());
    let told = target.run(&["import", &path("missing"), "--skip-existing"]).with(2).err;
    let advised = format!("ringdove import {} --salvage --skip-existing", path("missing"));
    assert!(told.contains(&advised), "{told}");
    let told =
        target.run(&["import", &path("missing"), "--salvage", "--skip-existing"]).with(0).err;
    assert!(told.contains("keys may be missing"), "{told}");
    assert_eq!(target.run(&["get", "cart"]).with(0).out, "tea");
    target.stop();

    for name in ["intact", "damaged", "missing"] {
        let data = path(name);
        let start = ["start", "--listen", "127.0.0.1:0", "--data", &data];
        let peer = Peer::serving(&[&start[..], &["--restored", "--salvage"]].concat());
        if name != "intact" {
            peer.eventually("doctor -o json", |it| it.out.contains("backup-unchecked"));
        } else {
            peer.eventually("get cart", |it| it.out == "tea");
            assert!(!peer.run(&["doctor", "-o", "json"]).out.contains("backup-unchecked"));
        }
        peer.stop();
    }
}

#[test]
fn a_broken_last_batch_is_answered_with_salvage_and_counted_as_a_gap() {
    // The body of the last batch, and its header after the magic bytes.
    for (part, after) in [(&b"a value"[..], 0), (b"RDov", 8)] {
        let home = directory();
        let data = home.path().join("data").to_str().expect("UTF-8").to_owned();
        let start = ["start", "--listen", "127.0.0.1:0", "--shards", "1", "--data", &data];
        let peer = Peer::serving(&start);
        peer.run(&["put", "first", "tea"]).with(0);
        peer.run(&["put", "last", "a value of some length"]).with(0);
        assert_eq!(peer.stop(), 0);
        let segment = home.path().join("data/shard-0/00000001.seg");
        let (mut front, file) =
            (vec![0; 4096], fs::File::options().read(true).write(true).open(segment));
        let file = file.expect("a segment");
        file.read_exact_at(&mut front, 0).expect("read");
        let at = front.windows(part.len()).rposition(|it| it == part).expect("it is there") + after;
        file.write_all_at(&[front[at] ^ 0x40], at as u64).expect("written");

        let told = run(&["verify", &data]).with(1).err;
        assert!(told.contains("start it with --salvage"), "{told}");
        run(&start).with(1);
        let log = home.path().join("log");
        let mut salvage = ringdove(&[&start[..], &["--salvage"]].concat());
        salvage.stderr(fs::File::create(&log).expect("new"));
        let peer = Peer::run_by(salvage);
        peer.says("serving cluster ");
        assert_eq!(peer.run(&["get", "first"]).with(0).out, "tea");
        // Only a node that has stopped has surely written its log.
        assert_eq!(peer.stop(), 0);
        let log = fs::read_to_string(log).expect("a log");
        assert!(log.contains(" with 1 gaps between or after them: 1 keys "), "{log}");
    }
}

/// The values of a key as `get -o json` shows them.
fn shown(peer: &Peer, key: &str) -> Vec<Value> {
    let got = peer.run(&["get", key, "-o", "json"]).json();
    got["values"].as_array().cloned().unwrap_or_default()
}

#[test]
fn a_backup_is_detached_or_imported_with_its_siblings_and_ttls() {
    let home = directory();
    let path = |name: &str| home.path().join(name).to_str().expect("UTF-8").to_owned();
    let (data, backup, trial) = (path("data"), path("backup"), path("trial"));
    let peer = Peer::start(data.as_ref());
    for value in ["tea", "milk"] {
        peer.run(&["put", "cart", value, "--blind"]).with(0);
    }
    peer.run(&["put", "session", "ann", "--ttl", "1h"]).with(0);
    peer.run(&["put", "gone", "soon"]).with(0);
    peer.run(&["delete", "gone"]).with(0);
    peer.run(&["put", "brief", "x", "--ttl", "2s"]).with(0);
    // A frozen node cannot delete the value when it expires.
    peer.freeze();
    run(&["backup", &backup, "--data", &data]).with(0);

    let told =
        run(&["restore", &backup, "--data", &trial, "--detach", "-o", "json"]).with(0).json();
    assert_eq!((&told["detached"], &told["partial"]), (&true.into(), &false.into()), "{told}");
    let start: Vec<&str> = told["next"].as_str().expect("a command").split(' ').skip(1).collect();
    let detached = Peer::serving(&start);
    assert_eq!(shown(&detached, "cart").len(), 2);
    detached.wait_while("get brief", |it| it.code == 0).with(3);

    let mut beside_seeds = ringdove(&["restore", &backup, "--data", &path("second"), "--detach"]);
    let told = beside_seeds.env("RINGDOVE_SEEDS", &peer.addr).output().expect("it runs").stdout;
    let told = String::from_utf8(told).expect("text");
    assert!(told.contains("next:  RINGDOVE_SEEDS= ringdove start --data "), "{told}");

    let target = Peer::start(path("target").as_ref());
    target.run(&["put", "session", "bob"]).with(0);
    let told = target.run(&["import", &backup, "--skip-existing", "-o", "json"]).with(0).json();
    let counts = ["imported", "written", "skipped", "expired"].map(|count| told[count].as_u64());
    assert_eq!(counts, [2, 1, 1, 1].map(Some), "{told}");
    // A deleted key comes back, and nothing is duplicated.
    for _ in 0..2 {
        target.run(&["delete", "session"]).with(0);
        target.run(&["import", &backup]).with(0);
        let counts = ["cart", "session", "gone", "brief"].map(|key| shown(&target, key).len());
        assert_eq!(counts, [2, 1, 0, 0]);
    }
    let expiry =
        |peer| shown(peer, "session")[0]["expires_at"].as_str()?.parse::<jiff::Timestamp>().ok();
    let (before, after) = (expiry(&detached).expect("a TTL"), expiry(&target).expect("a TTL"));
    assert!(after.duration_since(before).abs().as_secs() < 60, "{before} became {after}");
    run(&["verify", &backup]).with(0);

    fs::remove_file(home.path().join("backup/backup.manifest")).expect("it is there");
    let refused = [run(&["verify", &backup]).with(1), target.run(&["import", &backup]).with(2)];
    assert!(refused.iter().all(|told| told.err.contains("copy the backup again")));
}

#[test]
fn imports_of_a_directory_and_of_its_backup_report_failures_alike() {
    let home = directory();
    let path = |name: &str| home.path().join(name).to_str().expect("UTF-8").to_owned();
    let (data, backup) = (path("data"), path("backup"));
    let peer = Peer::start(data.as_ref());
    for value in ["tea", "milk"] {
        peer.run(&["put", "cart", value, "--blind"]).with(0);
    }
    assert_eq!(peer.stop(), 0);
    run(&["backup", &backup, "--data", &data]).with(0);

    let target = Peer::start(path("target").as_ref());
    for source in [&data, &backup] {
        // No write can have seven replicas.
        let summary = target.run(&["import", source, "-w", "7", "-o", "json"]).with(1).json();
        let counts = ["imported", "failed", "expired"].map(|count| summary[count].as_u64());
        assert_eq!(counts, [0, 2, 0].map(Some), "{source}: {summary}");
        let problem = summary["problems"][0].as_str();
        assert!(problem.is_some_and(|it| it.starts_with("cart: ")), "{source}: {summary}");
    }
}

#[test]
fn a_backup_that_was_interrupted_at_its_very_end_does_not_block_the_next() {
    let home = directory();
    let path = |name: &str| home.path().join(name).to_str().expect("UTF-8").to_owned();
    Peer::start(&home.path().join("data")).stop();
    let back_up = |dir: &str| run(&["backup", &path(dir), "--data", &path("data")]).with(0);
    // One was about to be renamed. The other was made inside its target, and has moved up one shard.
    fs::create_dir(path("moving")).expect("new");
    for unfinished in ["renaming.unfinished", "moving/backup.unfinished"] {
        back_up("complete");
        fs::write(path("complete/lock"), "").expect("written");
        fs::rename(path("complete"), path(unfinished)).expect("it exists");
    }
    fs::rename(path("moving/backup.unfinished/shard-0"), path("moving/shard-0"))
        .expect("it exists");
    for dir in ["renaming", "moving"] {
        back_up(dir);
        run(&["verify", &path(dir)]).with(0);
        assert!(!home.path().join(dir).join("lock").exists());
    }
}

#[test]
fn a_backup_fills_an_empty_directory_that_it_cannot_replace() {
    let home = directory();
    let path = |name: &str| home.path().join(name);
    Peer::start(&path("data")).stop();
    for dir in ["srv/own", "linked", "crashed/backup.unfinished/shard-0"] {
        fs::create_dir_all(path(dir)).expect("new");
    }
    fs::write(path("crashed/backup.unfinished/lock"), "").expect("written");
    symlink("linked", path("link")).expect("new");
    // Root may write anywhere, so the command runs as another user. That user may be unable to
    // reach the build directory, and so runs a link to the binary.
    let user = rustix::process::geteuid().is_root().then_some(65534);
    let binary = env!("CARGO_BIN_EXE_ringdove");
    fs::hard_link(binary, path("ringdove"))
        .or_else(|_| fs::copy(binary, path("ringdove")).map(drop))
        .expect("copied");
    for dir in [".", "data", "srv/own", "linked", "crashed"].into_iter().filter(|_| user.is_some())
    {
        let mut chown = Command::new("chown");
        let chown = if dir == "." { chown.arg("65534") } else { chown.args(["-R", "65534"]) };
        assert!(chown.arg(path(dir)).status().expect("it runs").success());
    }
    let back_up = |dir: &str| {
        let mut command = Command::new(path("ringdove"));
        command.args(["backup", dir, "--data", "data"]).current_dir(home.path());
        user.iter().for_each(|user| _ = command.uid(*user).gid(*user));
        Ended::of(command.output().expect("it runs"))
    };
    let set_mode =
        |mode| fs::set_permissions(path("srv"), fs::Permissions::from_mode(mode)).expect("ours");
    set_mode(0o555);
    let (refused, made) =
        (back_up("srv/other"), ["srv/own", "link", "crashed"].map(|dir| (dir, back_up(dir))));
    set_mode(0o755);
    assert!(refused.with(1).err.contains("that this user may create"));
    for (dir, ended) in made {
        ended.with(0);
        run(&["verify", path(dir).to_str().expect("UTF-8")]).with(0);
        assert!(!path(dir).join("backup.unfinished").exists());
    }
}

#[test]
fn doctor_names_unreadable_values_and_its_commands_let_the_rebalancing_end() {
    let home = directory();
    let path = |name: &str| home.path().join(name).to_str().expect("UTF-8").to_owned();
    let start = |name: &str, more: &[&str]| {
        let (data, common) =
            (path(name), ["start", "--listen", "127.0.0.1:0", "--copies", "1", "--shards", "1"]);
        Peer::serving(&[&common[..], &["--name", name, "--data", &data], more].concat())
    };
    let ann = start("ann", &[]);
    ann.run(&["apply", "joins", "manual"]).with(0);
    let lines = r#"{"key":"cart","values":[{"value":"BROKEN"},{"value":"tea"}]}
{"key":"-it's $HOME","bucket":"b","value":"BROKEN"}
{"key":"a\u0000`b","value":"BROKEN"}
{"key":"other","value":"milk"}
"#;
    ann.fed(&["import", "-"], lines.as_bytes()).with(0);
    let segment = home.path().join("ann/shard-0/00000001.seg");
    let (bytes, file) =
        (fs::read(&segment).expect("a segment"), fs::File::options().write(true).open(&segment));
    let file = file.expect("a segment");
    for (at, _) in bytes.windows(6).enumerate().filter(|(_, part)| *part == b"BROKEN") {
        file.write_all_at(b"r", at as u64).expect("written");
    }
    let bob = start("bob", &["--seeds", &ann.addr]);
    bob.run(&["apply", "leave", "ann"]).with(0);
    // `doctor` on the other member names the corrupt values, too.
    let deletes = |told: &str| {
        let commands = told.split('`').filter(|part| part.starts_with("ringdove delete"));
        Vec::from_iter(commands.map(str::to_owned))
    };
    let told = bob.eventually("doctor", |it| {
        deletes(&it.out).len() == 3 && it.out.contains("ann cannot read a value of key cart")
    });
    let commands = deletes(&told.out);
    bob.run(&["doctor", "--check"]).with(8);
    for command in commands {
        let script = format!("ringdove() {{ \"$0\" \"$@\"; }}; {command}");
        let mut shell = Command::new("sh");
        Ended::of(
            shell
                .args(["-c", &script, env!("CARGO_BIN_EXE_ringdove")])
                .envs(environment())
                .output()
                .expect("it runs"),
        )
        .with(0);
    }
    bob.run(&["resume", "--wait", "10m"]).with(0);
    assert_eq!(["cart", "other"].map(|key| bob.run(&["get", key]).with(0).out), ["tea", "milk"]);
    bob.run(&["doctor", "--check"]).with(0);
}
