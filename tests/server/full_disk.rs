//! A real file system that fills up: what a node refuses, and how it recovers.

use std::io::Write;
use std::process::Command;

use ringdove::client::{Client, RequestError};
use ringdove::rt;
use ringdove::server::{Node, NodeConfig, back_up};
use ringdove_core::storage::{BackupError, lacks_room};
use ringdove_protocol::wire::{Answer, FailureCode, Level, ProposedChange, Question, Status};

use super::hints::{finding, metric, put_with_hints};
use super::redis::{Redis, Reply};
use super::salvage::{damage, set_aside};
use super::tools::output_of;
use super::{Cluster, eventually, free_addr, get, key, put, values};
use crate::start_node;
use crate::tools::client_options;
use crate::tools::node_config;
use crate::tools::ringdove_command;

/// A small file system, removed on drop.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    fn mount(bytes: u32) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let size = format!("size={bytes}");
        let mut mount = Command::new("mount");
        output_of(mount.args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(directory.path()));
        SmallDisk(directory)
    }

    /// A large file system with a quota, which `statvfs` does not show. `None` if the kernel has no btrfs.
    fn with_quota(bytes: u32) -> Option<Self> {
        let image = tempfile::NamedTempFile::new().unwrap();
        image.as_file().set_len(400 << 20).unwrap();
        output_of(Command::new("mkfs.btrfs").arg(image.path()));
        let directory = tempfile::tempdir().unwrap();
        let mounted = Command::new("mount")
            .args(["-o", "loop"])
            .args([image.path(), directory.path()])
            .status();
        let disk = mounted.unwrap().success().then(|| SmallDisk(directory))?;
        for words in ["quota enable", "quota rescan -W", &format!("qgroup limit {bytes}")] {
            output_of(Command::new("btrfs").args(words.split(' ')).arg(disk.0.path()));
        }
        Some(disk)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let unmounted = Command::new("umount").arg("-l").arg(self.0.path()).status();
        assert!(unmounted.is_ok_and(|status| status.success()), "it was mounted");
    }
}

#[test]
#[ignore = "needs root, to mount a small file system"]
fn a_file_system_that_does_not_know_its_size_is_not_full() {
    let disk = SmallDisk::mount(0);
    assert_eq!(ringdove_core::storage::free_bytes(disk.0.path()), None);
}

#[test]
#[ignore = "needs root, to mount a small file system"]
fn a_full_disk_refuses_writes_and_takes_them_again_once_there_is_space() {
    let disk = SmallDisk::mount(10 << 20);
    let listen = free_addr();
    let data = disk.0.path().join("node");
    let ballast = disk.0.path().join("ballast");
    std::fs::write(&ballast, vec![1; 4 << 20]).unwrap();
    let pages = Some(disk.0.path().to_owned());
    let (segment_bytes, shards) = (1 << 20, Some(1));
    let config = NodeConfig { listen, segment_bytes, shards, pages, ..node_config(data) };
    let node = start_node(config.clone());
    let endpoint = [listen.to_string()];
    let client = rt::block_on(Client::open(&endpoint, client_options(), None)).unwrap();
    put(&client, "first", "v", Level::Quorum);
    let (mut written, mut waits) = (0, false);
    let refused = loop {
        let name = key(&format!("k{written}"));
        match rt::block_on(client.put(&name, "x".repeat(50_000)).send()) {
            // A write staged before the thread finds the disk full waits for space: its outcome is
            // reported as unknown, and it is there once there is space.
            Ok(_) => written += 1,
            Err(RequestError::Unknown(_)) => (written, waits) = (written + 1, true),
            Err(RequestError::Refused(failure)) => break failure,
            Err(other) => panic!("after {written}: {other}"),
        }
        assert!(written < 200, "four megabytes hold no more");
    };
    assert!(written > 20);
    assert_eq!(refused.code(), FailureCode::DiskFull);
    assert!(refused.to_string().contains("nothing was written"), "{}", refused.to_string());
    let is_so = |health: &str, words: &str| {
        eventually("the node says how its disk is", || {
            let answer = rt::block_on(client.ask(Question::Status)).map_err(|e| e.to_string())?;
            let Answer::Status(status) = answer else { return Err("no status".to_owned()) };
            let said = status.sentences.iter().any(|line| line.contains(words));
            if status.health == health && said { Ok(()) } else { Err(format!("{status:?}")) }
        });
    };
    is_so("degraded", "is read-only: disk full");
    let gone = get(&client, &format!("k{written}"), Level::Quorum).unwrap();
    assert!(gone.values.is_empty(), "and nothing was");
    let last = format!("k{}", written - 1);
    assert_eq!(get(&client, &last, Level::Quorum).unwrap().values.len(), 1);
    // A waiting write, if any, takes the space reserved for deletes.
    if waits {
        std::fs::remove_file(&ballast).unwrap();
        is_so("healthy", "");
    }
    rt::block_on(client.delete(&key("first")).send()).expect("there is room for a delete");
    assert!(get(&client, "first", Level::Quorum).unwrap().values.is_empty());

    if !waits {
        std::fs::remove_file(&ballast).unwrap();
    }
    is_so("healthy", "Healthy: all replicas");
    put(&client, "after", &"y".repeat(50_000), Level::Quorum);
    node.kill();
    let node = start_node(config);
    let client = rt::block_on(Client::open(&endpoint, client_options(), None)).unwrap();
    for (name, values) in [("first", 0), (last.as_str(), 1), ("after", 1)] {
        let got = get(&client, name, Level::Quorum).unwrap();
        assert_eq!(got.values.len(), values, "{name}");
    }
    node.stop();
}

fn cluster_with_first_node_on(disk: &SmallDisk, nodes: usize) -> Cluster {
    let mut cluster = Cluster::start(&vec![1; nodes]);
    cluster.nodes[0].take().unwrap().stop();
    let data = disk.0.path().join("n0");
    output_of(Command::new("mv").args([&cluster.config(0).data, &data]));
    // The move has given the files new inodes, which a node takes for a restore.
    let moved = NodeConfig { data, segment_bytes: 1 << 20, keep_id: true, ..cluster.config(0) };
    cluster.start_node_as(0, &moved);
    cluster.wait_until_whole();
    cluster.wait_until_caught_up(0);
    cluster
}

#[test]
#[ignore = "needs root, to mount a small file system"]
fn a_history_that_does_not_fit_on_one_disk_waits_at_the_headroom_and_goes_on_when_it_has_grown() {
    let disk = SmallDisk::mount(50 << 20);
    let mut cluster = cluster_with_first_node_on(&disk, 3);
    let (client, value) = (cluster.client(1), "v".repeat(80_000));
    (0..450).for_each(|number| put(&client, &format!("k{number}"), &value, Level::All));

    let mut set = ringdove_command();
    set.args(["--endpoint", &cluster.addrs[1].to_string(), "bucket", "set", "default"]);
    let set = set.args(["--history", "7d"]).output().unwrap();
    let warning = String::from_utf8_lossy(&set.stderr);
    assert!(set.status.success() && warning.contains("may not fit"), "{set:?}");
    let found = eventually("doctor says why it waits", || finding(&cluster, 1, "history-no-room"));
    assert!(found.contains("n0") && found.contains("bucket unset"), "{found}");
    for number in 0..30 {
        let small = key(&format!("small{number}"));
        rt::block_on(client.put(&small, "v").level(Level::All).send()).unwrap();
    }
    assert_eq!(cluster.http(0, "GET /health/ready", "").status, 200);

    output_of(Command::new("mount").args(["-o", "remount,size=500m"]).arg(disk.0.path()));
    eventually("the history is prepared", || {
        let found = ["history-no-room", "preparing-history"].map(|it| finding(&cluster, 1, it));
        if found.iter().all(Result::is_err) { Ok(()) } else { Err(format!("{found:?}")) }
    });
    cluster.nodes[0].take().unwrap().stop();
}

#[test]
#[ignore = "needs root, to mount a small file system"]
fn hints_leave_the_headroom_of_a_fallback_to_its_clients() {
    let disk = SmallDisk::mount(30 << 20);
    let mut cluster = cluster_with_first_node_on(&disk, 4);
    cluster.nodes[3].take().unwrap().stop();
    (0..3).for_each(|node| cluster.wait_for_up(node, 3));
    let client = cluster.client(1);
    // The small disk gets only hints of these keys.
    let is_hinted = |name: &String| {
        let created = || cluster.nodes[0].as_ref().unwrap().hints().created;
        let before = created();
        put_with_hints(&client, name, "v");
        // The node answers this after it has published the counts of its last round.
        metric(&cluster, 0, "ringdove_keys");
        created() > before
    };
    let names =
        Vec::from_iter((0..).map(|number| format!("k{number}")).filter(is_hinted).take(150));
    let value = "v".repeat(200_000);
    names.iter().for_each(|name| put(&client, name, &value, Level::One));
    let found = eventually("doctor says so", || finding(&cluster, 0, "hints-declined"));
    assert!(found.contains("disk"), "{found}");
    let optional = metric(&cluster, 0, "ringdove_hint_bytes");
    assert!((4 << 20..15 << 20).contains(&optional), "{optional}");
    assert_eq!(cluster.http(0, "GET /health/ready", "").status, 200);
    cluster.nodes[0].take().unwrap().stop();
}

#[test]
#[ignore = "needs root, to mount a small file system"]
fn a_leave_that_does_not_fit_waits_without_taking_the_space_of_clients_and_can_be_aborted() {
    let disk = SmallDisk::mount(80 << 20);
    let mut cluster = cluster_with_first_node_on(&disk, 4);
    let client = cluster.client(1);
    // Three quarters of this fit on the small disk, and all of it does not. Whichever partitions the
    // node has, it copies over 12 MB, of which compaction may leave 5 % of the live data and two segments.
    let value = "v".repeat(80_000);
    (0..1_000).for_each(|number| put(&client, &format!("k{number}"), &value, Level::All));

    let leave = vec![ProposedChange::Leave { member: "n3".to_owned(), lost: false }];
    eventually("the plan warns", || {
        let warnings = rt::block_on(client.plan(leave.clone())).unwrap().warnings;
        let warns = warnings.iter().any(|it| it.code == "disk-too-small" && it.text.contains("n0"));
        if warns { Ok(()) } else { Err(format!("{warnings:?}")) }
    });
    rt::block_on(client.apply(leave)).unwrap();
    eventually("doctor says why it waits", || match rt::block_on(client.ask(Question::Doctor)) {
        Ok(Answer::Doctor(findings)) if findings.iter().any(|it| it.code == "no-room") => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let free = || ringdove_core::storage::free_bytes(disk.0.path()).unwrap();
    let free_while_waiting = free();
    (0..30).for_each(|number| put(&client, &format!("small{number}"), &value[..4_000], Level::All));
    assert_eq!(cluster.http(0, "GET /health/ready", "").status, 200);

    rt::block_on(client.apply(vec![ProposedChange::Abort])).unwrap();
    cluster.wait_until_caught_up(0);
    cluster.wait_for(0, |status| status.members == 4 && status.health == "healthy");
    eventually("what was copied is freed", || {
        if free() > free_while_waiting + (5 << 20) { Ok(()) } else { Err(free().to_string()) }
    });
    cluster.nodes[0].take().unwrap().stop();
}

#[test]
#[ignore = "needs root, to mount a small file system"]
fn a_load_that_a_full_disk_stops_goes_on_from_the_line_that_it_names() {
    let disk = SmallDisk::mount(24 << 20);
    let elsewhere = tempfile::tempdir().unwrap();
    let ballast = disk.0.path().join("ballast");
    std::fs::write(&ballast, vec![1; 18 << 20]).unwrap();
    let listen = free_addr();
    let config = NodeConfig {
        listen,
        segment_bytes: 1 << 20,
        shards: Some(1),
        pages: Some(elsewhere.path().to_owned()),
        ..node_config(disk.0.path().join("node"))
    };
    let node = start_node(config);
    let file = elsewhere.path().join("lines.tsv");
    // More than twice what fits. The values are so small that those in flight fit into the reserve,
    // because a node checks its free space concurrently with its writes.
    let value = "x".repeat(5_000);
    let all = 3_000;
    let lines: String = (1..=all).map(|line| format!("k{line}\t{value}\n")).collect();
    std::fs::write(&file, lines).unwrap();
    let load = |from: u64, timeout: &str| {
        let mut put = ringdove_command();
        put.args(["put", "-o", "json", "--timeout", timeout]);
        put.args(["--endpoint", &listen.to_string()]);
        put.arg("--lines").arg(&file).args(["--from-line", &from.to_string()]).output().unwrap()
    };
    let stopped = load(1, "2s");
    assert_eq!(stopped.status.code(), Some(1), "{stopped:?}");
    let said = String::from_utf8_lossy(&stopped.stderr);
    assert!(said.contains("the node refuses writes because its disk is full"), "{said}");
    let summary: serde_json::Value = serde_json::from_slice(&stopped.stdout).unwrap();
    let next = summary["next_line"].as_u64().expect("the first line that may be missing");
    assert!(next > 200 && next < all, "{summary}");

    std::fs::remove_file(&ballast).unwrap();
    // The node needs a few seconds to see the space.
    let rest = load(next, "20s");
    assert!(rest.status.success(), "{rest:?}");
    let client = rt::block_on(Client::open(&[listen.to_string()], client_options(), None));
    let client = client.unwrap();
    for line in 1..=all {
        assert_eq!(values(&get(&client, &format!("k{line}"), Level::One).unwrap()), [&*value]);
    }
    node.stop();
}

/// The shards fill the disk together, and a delete frees its space only once the delete log is trimmed.
#[test]
#[ignore = "needs root, to mount a small file system"]
fn a_member_whose_shards_have_filled_its_disk_is_emptied_by_deletes() {
    let disk = SmallDisk::mount(24 << 20);
    let mut cluster = Cluster::start(&[1, 1, 4]);
    cluster.kill(2);
    let data = disk.0.path().join("n2");
    cluster.copy("n2", data.to_str().unwrap());
    let config = NodeConfig { data, segment_bytes: 1 << 20, ..cluster.config(2) };
    cluster.start_node_as(2, &config);
    cluster.wait_until_whole();
    let is_full = |status: &Status| status.sentences.iter().any(|it| it.contains("disk full"));

    let mut redis = Redis::to(cluster.addrs[0]);
    let batch = |command: &str, number: usize| {
        let keys = (number * 100..(number + 1) * 100).map(|it| format!("{it:k>1000}"));
        Vec::from_iter(keys.map(|key| command.replace('#', &key)))
    };
    let client = cluster.client(2);
    let batches = (1..300).find(|count| {
        redis.pipeline(&batch("SET # v", count - 1));
        let status = rt::block_on(client.ask(Question::Status));
        matches!(status, Ok(Answer::Status(status)) if is_full(&status))
    });
    for number in 0..batches.expect("the keys are larger than the disk") {
        eventually("the keys are deleted", || {
            let replies = redis.pipeline(&batch("DEL #", number));
            replies.into_iter().try_for_each(unless_full)
        });
    }
    cluster.wait_until_whole();
    put(&client, "after", &"v".repeat(50_000), Level::All);
}

#[test]
#[ignore = "needs root, to mount a small file system"]
fn a_backup_without_room_names_the_disk_that_is_full() {
    let disk = SmallDisk::mount(1 << 20);
    let cluster = Cluster::start(&[1]);
    for number in 0..30 {
        put(&cluster.client(0), &format!("k{number}"), &"x".repeat(60_000), Level::Quorum);
    }
    let backup = disk.0.path().join("backup");
    let failed = back_up(&cluster.directory.path().join("n0"), &backup).unwrap_err();
    let BackupError::Io { path, why } = &failed else { panic!("{failed:?}") };
    assert!(*path == backup && lacks_room(why), "{failed}");
}

#[test]
#[ignore = "needs root, to mount a small file system"]
fn a_node_starts_on_a_full_disk_and_serves_what_it_has() {
    let disk = SmallDisk::mount(8 << 20);
    let elsewhere = tempfile::tempdir().unwrap();
    let listen = free_addr();
    let config = NodeConfig {
        listen,
        segment_bytes: 1 << 20,
        shards: Some(1),
        pages: Some(elsewhere.path().to_owned()),
        ..node_config(disk.0.path().join("node"))
    };
    let connect = || {
        let endpoint = [listen.to_string()];
        rt::block_on(Client::open(&endpoint, client_options(), None)).unwrap()
    };
    let node = start_node(config.clone());
    put(&connect(), "before", "v", Level::Quorum);
    node.stop();

    // The first release reserved no space for metadata files.
    for spare in ["notes.spare", "shard-0/notes.spare"] {
        std::fs::remove_file(disk.0.path().join("node").join(spare)).unwrap();
    }
    let mut ballast = std::fs::File::create(disk.0.path().join("ballast")).unwrap();
    let mut fill = || {
        for len in [1 << 16, 1] {
            while ballast.write_all(&vec![1; len]).is_ok() {}
        }
    };
    fill();
    // Each start is recorded on disk.
    for start in 0..3 {
        let node = start_node(config.clone());
        let client = connect();
        assert_eq!(values(&get(&client, "before", Level::Quorum).unwrap()), ["v"]);
        eventually("a new value is refused", || {
            match rt::block_on(client.put(&key("new"), "too much").send()) {
                Err(RequestError::Refused(why)) if why.code() == FailureCode::DiskFull => Ok(()),
                other => Err(format!("it fits into the log: {:?}", other.unwrap())),
            }
        });
        rt::block_on(client.delete(&key(&format!("k{start}"))).send()).expect("a delete is taken");
        if start == 1 {
            node.kill();
        } else {
            node.stop();
        }
    }
    fill();
    let new = NodeConfig { data: disk.0.path().join("new"), listen: free_addr(), ..config };
    let refused = Node::start(new).unwrap_err().to_string();
    assert!(refused.contains("No space left"), "{refused}");
}

#[test]
#[ignore = "needs root, to mount a small file system"]
fn a_salvage_on_a_full_disk_loses_nothing_and_makes_room_from_older_damaged_logs() {
    let (disk, mut cluster) = (SmallDisk::mount(16 << 20), Cluster::start(&[1, 1, 1]));
    cluster.fill();
    cluster.kill(2);
    let (data, ballast) = (disk.0.path().join("n2"), disk.0.path().join("ballast"));
    cluster.copy("n2", data.to_str().unwrap());
    let damaged = damage(&data);
    std::fs::write(&ballast, vec![1; 16 << 20]).unwrap_err();
    let config = NodeConfig { data: data.clone(), ..cluster.config(2) };
    let refused = Node::start(config.clone()).unwrap_err().to_string();
    assert!(refused.contains("MiB are free") || refused.contains("No space"), "{refused}");
    assert!(std::fs::read(data.join("shard-0/00000001.seg")).unwrap() == damaged);
    assert_eq!(set_aside(&data), [""; 0]);

    std::fs::create_dir(data.join("shard-0.damaged-1")).unwrap();
    std::fs::rename(&ballast, data.join("shard-0.damaged-1/00000001.seg")).unwrap();
    cluster.nodes[2] = Some(start_node(config));
    assert!(std::fs::read(data.join("shard-0.damaged-1/00000001.seg")).unwrap() == damaged);
    cluster.is_repaired(2);
}

#[test]
#[ignore = "needs root, to mount a small file system"]
fn a_node_that_has_filled_its_quota_can_be_restarted_and_emptied() {
    let Some(disk) = SmallDisk::with_quota(50 << 20) else {
        return eprintln!("NOT RUN: btrfs cannot be mounted");
    };
    let elsewhere = tempfile::tempdir().unwrap();
    let listen = free_addr();
    let config = NodeConfig {
        listen,
        shards: Some(1),
        pages: Some(elsewhere.path().to_owned()),
        ..node_config(disk.0.path().join("node"))
    };
    let node = start_node(config.clone());
    let value = "x".repeat(20_000);
    let mut redis = Redis::to(listen);
    let refused =
        (0..5_000).find_map(|number| match redis.ask(&format!("SET k{number} {value}")) {
            Reply::Error(error) => Some((number, error)),
            _ => None,
        });
    let (written, error) = refused.expect("the quota fills");
    assert!(written > 500 && error.starts_with("OOM"), "after {written}: {error}");
    let client = rt::block_on(Client::open(&[listen.to_string()], client_options(), None)).unwrap();
    let free = rt::block_on(client.status()).unwrap().node_log.free;
    assert!(free < 40 << 20, "the quota does not leave {free} bytes");
    node.stop();

    let node = start_node(config);
    let mut redis = Redis::to(listen);
    for number in 0..written {
        assert_eq!(redis.ask(&format!("DEL k{number}")), Reply::Number(1));
    }
    eventually("compaction frees the space", || unless_full(redis.ask("SET new value")));
    node.stop();
}

/// Fails while the disk is full, which passes as compaction frees space. Any other error panics.
fn unless_full(reply: Reply) -> Result<(), String> {
    let Reply::Error(error) = reply else { return Ok(()) };
    assert!(error.starts_with("OOM"), "{error}");
    Err(error)
}
