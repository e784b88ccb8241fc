//! `bucket`, and the flags that do for one command what a policy does for all.

use std::io::{BufRead, BufReader};
use std::sync::mpsc::channel;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::process::{Ended, Peer, directory, ringdove};
use super::stable::Three;
use super::tools::free_addr;

#[test]
fn policies_are_set_listed_and_removed() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let run = |line: &str| peer.run(&Vec::from_iter(line.split(' ')));
    assert!(run("bucket list").with(0).out.starts_with("no bucket has a policy"));
    run("put kept v -b cache-1").with(0);
    let exported = run("export").with(0).out;
    run("delete kept -b cache-1").with(0);
    run("bucket set cache-* -r one --write-level all --available --ttl 90m").with(0);
    run("bucket set orders --strict").with(0);
    assert!(run("bucket set orders --strict -r QUORUM").with(0).out.contains("already"));
    run("get kept -b cache-1 -r Serial").with(3);
    let table = "BUCKET   READ    WRITE   TTL    OPTIONS\n\
                 cache-*  one     all     1h30m  available\n\
                 orders   quorum  quorum  none   strict\n";
    assert_eq!(run("bucket list").with(0).out, table);
    let first = json!({"bucket": "cache-*", "read_level": "one", "write_level": "all",
        "strict": false, "local": false, "available": true, "ttl_ms": 5_400_000,
        "coordinator": "preferred"});
    assert_eq!(run("bucket list -o json").with(0).json()[0], first);

    let expires = |key: &str| {
        let got = run(&format!("get {key} -b cache-1 -o json")).with(0).json();
        got["values"][0].get("expires_at").is_some()
    };
    run("put new v -b cache-1").with(0);
    peer.fed(&["import", "-"], exported.as_bytes()).with(0);
    assert_eq!((expires("new"), expires("kept")), (true, false));

    run("bucket set cache-* --local --no-available").with(0);
    run("bucket set cache-2 --no-ttl").with(0);
    let listed = run("bucket list").with(0).out;
    let rows = "cache-*  one     all     1h30m  local\ncache-2  one     all     none   local\n";
    assert!(listed.contains(rows), "{listed}");
    run("bucket set pages --coordinator any").with(0);
    assert!(run("bucket list").with(0).out.contains("none   coordinator any\n"));
    assert!(run("bucket unset pages").with(0).err.contains("set pages --coordinator any"));
    assert!(run("bucket unset cache-1").with(0).out.contains("nothing was changed"));
    assert_eq!(run("bucket unset cache-* -o json").with(0).json()["changed"], true);
    for (line, exit, why) in [
        ("bucket set a*b", 2, "* only at the end"),
        ("bucket set a --ttl 0s", 2, "at least 1ms"),
        ("bucket set a --coordinator first", 2, "`preferred` or `any`"),
        ("bucket set a -w 4", 7, "replication factor"),
    ] {
        let error = run(line).with(exit).err;
        assert!(error.contains(why), "{line}: {error}");
    }
}

#[test]
fn commands_go_on_with_the_reachable_replicas_and_say_so() {
    let dir = directory();
    let addrs = [free_addr().to_string(), free_addr().to_string()];
    let [ann, bob] = [0, 1].map(|place| {
        let data = dir.path().join(place.to_string());
        let node = ["start", "--listen", &addrs[place], "--data", data.to_str().expect("UTF-8")];
        let more = ["--seeds", &addrs.join(","), "--zone", ["east", "west"][place]];
        Peer::listening(&[&node[..], &more].concat())
    });
    let run = |line: &str| ann.run(&Vec::from_iter(line.split(' ')));
    run("status --wait 10m").with(0);
    run("bucket set carts --available").with(0);
    assert_eq!(bob.stop(), 0);

    let error = run("get k -b shop").with(5).err;
    assert!(!error.contains("bucket set"), "{error}");
    assert!(error.contains("add --available"), "{error}");
    for line in ["put k v", "get k", "expire k 1h", "siblings show k", "delete k"] {
        for more in ["--available", "-b carts"] {
            let note = run(&format!("{line} {more}")).with(0).err;
            assert!(note.contains("fell short"), "{line} {more}: {note}");
        }
    }
    assert!(run("get k --available").with(3).err.contains("may still have one"));
    assert_eq!(run("put k v -b carts -o json").with(0).json()["short"], true);
    run("get k -b carts -r quorum").with(5);
    assert_eq!(run("put k v --local").with(0).err, "");
    let note = ann.fed(&["put", "--lines", "-", "--available"], b"a\t1\nb\t2\n").with(0).err;
    assert!(note.contains("2 requests fell short"), "{note}");
    let note = ann.fed(&["get", "--lines", "-"], b"a\n").with(1).err;
    assert!(note.contains("add --available"), "{note}");
}

#[test]
fn short_answers_about_data_types_say_so_in_json() {
    let mut three = Three::start();
    let lines = [
        "counter add c 1",
        "counter get c",
        "map set m f 1",
        "map increment m f 1",
        "map get m f",
        "map list m",
        "map count m",
        "map remove m f",
        "set add s a",
        "set has s a",
        "set list s",
        "sorted add z a 1",
        "sorted score z a",
        "sorted rank z a",
        "sorted list z",
    ];
    let json = |three: &Three, line: &str| three.at(0).typed(&format!("{line} -o json")).with(0);
    for line in lines {
        assert_eq!(json(&three, line).json().get("short"), None, "{line}");
    }
    for node in [1, 2] {
        assert_eq!(three.peers[node].take().expect("it runs").stop(), 0);
    }
    for line in lines {
        assert_eq!(json(&three, &format!("{line} --available")).json()["short"], true, "{line}");
    }
    assert_eq!(json(&three, "explain c").json()["short"], true);

    let dir = directory();
    let listed = json(&three, "set list s --available").out;
    let imported = Peer::start(dir.path()).fed(&["import", "-"], listed.as_bytes()).with(0);
    assert!(!imported.err.contains("short"), "{}", imported.err);
}

#[test]
fn a_change_whose_leader_dies_is_unknown_and_its_repeat_waits_for_the_next_leader() {
    let mut three = Three::start();
    let members = three.at(0).run(&["members", "-o", "json"]).with(0).json();
    let leads = members.as_array().expect("a list").iter().find(|it| it["leader"] == true);
    let addr = &leads.expect("a leader")["addr"];
    let leader = (0..3).find(|node| *addr == three.at(*node).addr).expect("one of the three");
    let mut leader = three.peers[leader].take().expect("it runs");
    let others = Vec::from_iter(three.peers.iter().flatten());

    // Without the others' votes the change stays in flight until the leader is killed.
    others.iter().for_each(|peer| peer.freeze());
    let set = ["bucket", "set", "carts", "--available"];
    let command = ringdove(&[&set[..], &["--endpoint", &leader.addr]].concat()).spawn();
    let log = BufReader::new(leader.child.stderr.take().expect("piped"));
    let (proposed, waits) = channel();
    std::thread::spawn(move || {
        let mut lines = log.lines().map_while(Result::ok);
        proposed.send(lines.any(|line| line.contains("proposing epoch")))
    });
    // A leader that has already missed the others proposes nothing, and answers by itself.
    let mut command = command.expect("it runs");
    while waits.recv_timeout(Duration::from_millis(50)) != Ok(true)
        && command.try_wait().expect("its child").is_none()
    {}
    drop(leader);
    for peer in &others {
        kill_process(Pid::from_child(&peer.child), Signal::CONT).expect("its child");
    }
    let error = Ended::of(command.wait_with_output().expect("it ends")).with(5).err;
    assert!(error.contains("may have changed") && error.contains("bucket list"), "{error}");

    others[0].run(&set).with(0);
    for peer in others {
        assert!(peer.run(&["bucket", "list"]).with(0).out.contains("carts"), "a majority has it");
    }
}

#[test]
fn a_database_is_mapped_listed_exported_and_unmapped() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let run = |line: &str| peer.run(&Vec::from_iter(line.split(' ')));
    run("put old v").with(0);
    run("put new v -b sessions").with(0);
    assert_eq!(run("bucket map 1 empty").with(0).err, "");
    assert!(run("bucket map 0 sessions").with(2).err.contains("add --yes"));
    let warning = run("bucket map 0 sessions --yes").with(0).err;
    assert!(
        warning.contains("default has keys") && warning.contains("bucket unmap 0"),
        "{warning}"
    );
    assert!(run("bucket map 0 sessions").with(0).out.contains("already"));
    run("bucket set sess* --events Ex").with(0);
    let listed = run("bucket list").with(0).out;
    assert!(
        listed.contains("events xE\n") && listed.contains("database 0 is the bucket sessions\n"),
        "{listed}"
    );
    let item = run("bucket list -o json").with(0).json()[1].clone();
    assert_eq!(
        [&item["bucket"], &item["databases"], &item["events"]],
        [&json!("sessions"), &json!([0]), &json!("xE")]
    );

    let exported = run("export --format resp");
    assert!(exported.out.contains("new") && !exported.out.contains("old"), "{}", exported.out);
    assert!(exported.err.contains("the bucket default is left out"), "{}", exported.err);
    assert!(run("bucket unmap 0 --yes").with(0).out.contains("is the bucket default"));
    assert!(!run("bucket list").with(0).out.contains("database 0"));
    for wrong in
        ["bucket map 768 a", "bucket map x a", "bucket map 0 a/b", "bucket set a --events q"]
    {
        run(wrong).with(2);
    }
}

#[test]
fn the_buckets_that_have_keys_are_listed() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    assert_eq!(peer.typed("bucket used").with(0).out, "");
    let many = String::from_iter((0..200).map(|number| format!("k{number}\tv\n")));
    peer.fed(&["put", "--lines", "-", "-b", "cart"], many.as_bytes()).with(0);
    for line in ["put k v", "put k v -b cart-2", "put k v -b carts", "set add k m -b serial:a"] {
        peer.typed(line).with(0);
    }
    peer.typed("put k v -b gone").with(0);
    peer.typed("delete k -b gone").with(0);
    let names = ["cart", "cart-2", "carts", "default", "serial:a"];
    assert_eq!(peer.typed("bucket used").with(0).out, names.join("\n") + "\n");
    assert_eq!(peer.typed("bucket used -o json").with(0).json()["buckets"], json!(names));
}
