//! Clusters, backups and exports that earlier releases wrote, opened by this one.
//!
//! `tests/fixtures/make-cluster` stores the values that are expected here.

use std::fs::read_to_string;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use super::process::{Ended, Peer, directory, run};
use super::tools::{TIMEOUT, free_addr, output_of};

const NAMES: [&str; 3] = ["ann", "bob", "cyd"];

/// What a fixture holds. Each level includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
enum Holds {
    /// Plain values, siblings, a deleted key and a context.
    Values,
    /// A backup.
    Backup,
    /// A TTL, a secret, a token and an export.
    Secret,
    /// Counters, collections and a bucket policy.
    Types,
    /// A history and a serial bucket.
    History,
}

/// Reads with their output, and the first level that has the key.
const READS: [(Holds, &str, &str); 6] = [
    (Holds::Values, "get greeting", "hello"),
    (Holds::Types, "counter get hits", "6\n"),
    (Holds::Types, "map list user", "city\tOslo\nname\tAnn\n"),
    (Holds::Types, "set list tags", "black\ngreen\n"),
    (Holds::Types, "sorted list board", "bob\t7.5\nann\t12\n"),
    (Holds::History, "get note -b notes", "second"),
];

macro_rules! fixtures {
    ($($test:ident: $archive:literal, $holds:ident;)*) => {$(
        #[test]
        fn $test() {
            Fixture::unpack($archive, Holds::$holds).check();
        }
    )*};
}

fixtures! {
    format_1_opens_whole: "format-1", Values;
    format_2_opens_whole: "format-2", Backup;
    format_3_opens_whole: "format-3", Secret;
    format_4_opens_whole: "format-4", Types;
    format_8_opens_whole: "format-8", History;
    a_cluster_that_held_its_protocol_opens_whole: "held", Secret;
}

struct Fixture {
    dir: TempDir,
    holds: Holds,
}

impl Fixture {
    fn unpack(name: &str, holds: Holds) -> Self {
        let dir = directory();
        let archive =
            format!("{}/tests/fixtures/cluster-{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
        output_of(Command::new("tar").args(["-xzf", &archive]).current_dir(&dir));
        Fixture { dir, holds }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().expect("UTF-8").to_owned()
    }

    fn text(&self, name: &str) -> String {
        read_to_string(self.path(name)).expect(name).trim().to_owned()
    }

    /// A command with the fixture's secret, if it has one.
    fn with_secret(&self, line: &str) -> String {
        if self.holds >= Holds::Secret {
            format!("{line} --secret-file {}", self.path("secret"))
        } else {
            line.to_owned()
        }
    }

    fn at(&self, peer: &Peer, line: &str) -> Ended {
        peer.typed(&self.with_secret(line))
    }

    fn start(&self, data: &str, flags: &str) -> Peer {
        let line = self.with_secret(&format!("start --data {} {flags}", self.path(data)));
        Peer::listening(&Vec::from_iter(line.split(' ')))
    }

    /// Starts a node that is a cluster of its own.
    fn start_alone(&self, data: &str) -> Peer {
        let peer = self.start(data, "--listen 127.0.0.1:0 --shards 2");
        self.until_healthy(&peer);
        peer
    }

    fn until_healthy(&self, peer: &Peer) {
        self.at(peer, &format!("status --wait {}s", TIMEOUT.as_secs())).with(0);
    }

    fn check(&self) {
        self.check_cluster();
        if self.holds >= Holds::Backup {
            let backup = self.path("backup");
            run(&["verify", &backup]).with(0);
            run(&["restore", &backup, "--data", &self.path("restored"), "--detach"]).with(0);
            let restored = self.start_alone("restored");
            self.check_keys(&restored);
            self.check_history(&restored);
            self.check_import("backup");
        }
        if self.holds >= Holds::Secret {
            self.check_import("export.jsonl");
        }
    }

    fn check_cluster(&self) {
        // All members move at once, so they find each other through their seeds.
        let addrs = NAMES.map(|_| free_addr().to_string());
        let peers = [0, 1, 2].map(|at| {
            let (name, listen, seeds) = (NAMES[at], &addrs[at], addrs.join(","));
            self.start(name, &format!("--name {name} --listen {listen} --seeds {seeds}"))
        });
        peers.iter().for_each(|peer| self.until_healthy(peer));
        // A member that had lost data would have taken a new ID, and copied the keys from the others.
        let stored = serde_json::from_str(&self.text("members.json")).expect("JSON");
        assert_eq!(ids(&self.at(&peers[0], "members -o json").with(0).json()), ids(&stored));
        for peer in &peers {
            self.check_keys(peer);
            self.check_policy(peer);
            self.check_history(peer);
        }

        let [ann, bob, cyd] = &peers;
        if self.holds >= Holds::Secret {
            let token = format!("--token-file {}", self.path("token"));
            assert_eq!(ann.typed(&format!("get greeting {token}")).with(0).out, "hello");
            ann.typed(&format!("put greeting forged {token}")).with(7);
        }
        let context = self.text("context");
        self.at(bob, &format!("put cart honey --context {context} -w all")).with(0);
        assert_eq!(self.siblings(cyd), ["honey", "milk"]);
        self.at(cyd, "put greeting again -w all").with(0);
        assert_eq!(self.at(ann, "get greeting -r one").with(0).out, "again");
        if self.holds >= Holds::Types {
            self.at(ann, "counter add hits 1 -w all").with(0);
            assert_eq!(self.at(bob, "counter get hits -r one").with(0).out, "7\n");
        }
        assert_eq!(peers.map(Peer::stop), [0; 3]);
    }

    fn check_import(&self, source: &str) {
        let peer = self.start_alone(&format!("{source}.imported"));
        self.at(&peer, &format!("import {}", self.path(source))).with(0);
        self.check_keys(&peer);
    }

    /// Every node is a replica of every key, so it answers these reads from its own data.
    fn check_keys(&self, peer: &Peer) {
        let read = |line: &str| self.at(peer, &format!("{line} -r one"));
        for (_, line, expected) in READS.iter().filter(|(first, ..)| self.holds >= *first) {
            assert_eq!(read(line).with(0).out, *expected, "{line}");
        }
        assert_eq!(self.siblings(peer), ["milk", "tea"]);
        read("get deleted").with(3);
        assert_eq!(read("get bytes -o json").with(0).json()["values"][0]["value_base64"], "/wAK");

        let keys = String::from_iter((1..=200).map(|number| format!("w{number}\n")));
        let words = String::from_iter((1..=200).map(|number| format!("w{number}\tv{number}\n")));
        let get = self.with_secret("get --lines - -b words -r one");
        assert_eq!(peer.fed(&Vec::from_iter(get.split(' ')), keys.as_bytes()).with(0).out, words);
        assert_eq!(self.at(peer, "keys -b words").with(0).out.lines().count(), 200);
        if self.holds >= Holds::Secret {
            let session = &read("get session -o json").with(0).json()["values"][0];
            assert_eq!(session["value"], "open");
            assert_eq!(session["expires_at"], self.text("expires-at"));
        }
        if self.holds >= Holds::History {
            assert_eq!(self.at(peer, "get job -b serial:jobs").with(0).out, "queued");
        }
    }

    fn check_policy(&self, peer: &Peer) {
        if self.holds >= Holds::Types {
            let listed = self.at(peer, "bucket list").with(0).out;
            let carts = listed.lines().find(|line| line.starts_with("carts ")).expect(&listed);
            assert!(carts.contains("available") && carts.contains("30days"), "{listed}");
        }
    }

    fn check_history(&self, peer: &Peer) {
        if self.holds >= Holds::History {
            let past = format!("get note -b notes --at {}", self.text("first-note-at"));
            assert_eq!(self.at(peer, &past).with(0).out, "first");
        }
    }

    fn siblings(&self, peer: &Peer) -> Vec<String> {
        let printed = self.at(peer, "get cart --all -r one").with(0).out;
        let mut values = Vec::from_iter(printed.lines().map(str::to_owned));
        values.sort();
        values
    }
}

/// The node IDs in the output of `members -o json`, sorted.
fn ids(members: &Value) -> Vec<String> {
    let members = members.as_array().expect("a list").iter();
    let mut ids = Vec::from_iter(members.map(|member| member["id"].to_string()));
    ids.sort();
    ids
}
