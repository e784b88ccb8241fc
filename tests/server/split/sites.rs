//! Two sites without a delay between them: adding one, a cut, and the loss of the other.
//! `tests/soak/sites` adds the delay, Redis clients and measurements.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::Value;

use super::{KEYS, Town};
use crate::eventually;

const EAST: [usize; 3] = [0, 1, 2];
const WEST: [usize; 3] = [3, 4, 5];

struct Sites {
    town: Town,
    directory: tempfile::TempDir,
}

impl Sites {
    fn start(&mut self, nodes: [usize; 3], zone: &str) {
        for node in nodes {
            self.town.start_with(node, self.directory.path(), &["--zone", zone, "--shards", "1"]);
        }
    }

    fn run(&self, node: usize, command: &str) -> String {
        let words = Vec::from_iter(command.split(' '));
        self.town.run(node, &words).unwrap_or_else(|error| panic!("{command}: {error}"))
    }

    /// Waits until each of these nodes reaches exactly this many members.
    fn wait_for_members(&self, nodes: &[usize], count: usize) {
        for node in nodes {
            eventually("the node sees the expected members", || {
                let members = self.town.json(*node, &["members"])?;
                let is_up =
                    |it: &&Value| it["state"].as_str().is_some_and(|it| it.starts_with('U'));
                let up = members.as_array().ok_or("no members")?.iter().filter(is_up).count();
                if up == count { Ok(()) } else { Err(members.to_string()) }
            });
        }
    }

    /// A file with a line for each key.
    fn lines(&self, suffix: &str) -> PathBuf {
        let path = self.directory.path().join("lines");
        let lines = String::from_iter((0..KEYS).map(|key| format!("k{key}{suffix}\n")));
        std::fs::write(&path, lines).unwrap();
        path
    }

    fn write_all(&self, node: usize, value: &str) {
        self.run(node, &format!("put --lines {}", self.lines(&format!("\t{value}")).display()));
    }

    /// Whether every key has exactly these siblings.
    fn all_have(&self, node: usize, flags: &[&str], values: &[&str]) -> Result<(), String> {
        let keys = self.lines("").display().to_string();
        let words = [&["get", "--lines", &keys, "-o", "json"], flags].concat();
        // Siblings make the command exit with 4, so only what it printed counts.
        let output = self.town.output(node, &words);
        let printed = String::from_utf8_lossy(&output.stdout);
        let has_values = |line: &str| {
            let read: Value = serde_json::from_str(line).unwrap();
            let found = read["values"].as_array().into_iter().flatten();
            BTreeSet::from_iter(found.filter_map(|it| it["value"].as_str()))
                == BTreeSet::from_iter(values.iter().copied())
        };
        let count = printed.lines().filter(|line| has_values(line)).count();
        if count == KEYS { Ok(()) } else { Err(format!("{output:?}")) }
    }
}

#[test]
#[ignore = "needs root, ip and iptables, to make network namespaces"]
fn an_added_site_serves_in_a_cut_and_survives_the_first() {
    let mut sites = Sites { town: Town::new(6), directory: tempfile::tempdir().unwrap() };
    let own_copy = ["--read-level", "one"];
    sites.start(EAST, "east");
    eventually("three found a cluster", || sites.town.run(0, &["status", "--check"]).map(drop));
    sites.write_all(0, "before");
    sites.run(0, "apply copies east=3 --wait 2m");
    sites.run(0, "bucket set default --local --strict");

    sites.start(WEST, "west");
    sites.wait_for_members(&[0, 1, 2, 3, 4, 5], 6);
    sites.run(0, "apply copies east=3 west=3 --wait 2m");
    eventually("all nodes have the last ring", || {
        let epoch = |node| sites.town.json(node, &["ring"]).map(|ring| ring["epoch"].to_string());
        let epochs: BTreeSet<_> = (0..6).map(epoch).collect::<Result<_, _>>()?;
        if epochs.len() == 1 { Ok(()) } else { Err(format!("{epochs:?}")) }
    });

    sites.town.cut("-A", &EAST, &WEST);
    for (nodes, name) in [(EAST, "east"), (WEST, "west")] {
        sites.all_have(nodes[0], &[], &["before"]).unwrap();
        sites.write_all(nodes[1], name);
        sites.all_have(nodes[2], &[], &[name]).unwrap();
    }
    sites.wait_for_members(&[0, 3], 3);
    for node in [0, 3] {
        let refusal = sites.town.run(node, &["get", "k0", "--read-level", "quorum"]).unwrap_err();
        assert!(refusal.contains("level quorum needs"), "{refusal}");
    }

    sites.town.cut("-D", &EAST, &WEST);
    for node in 0..6 {
        eventually("each replica has both writes", || {
            sites.all_have(node, &own_copy, &["east", "west"])
        });
    }

    // The east has the oldest member, so the west cannot change the ring without `force-epoch`.
    for node in EAST {
        let mut process = sites.town.nodes[node].take().unwrap();
        process.kill().unwrap();
        process.wait().unwrap();
    }
    sites.all_have(3, &[], &["east", "west"]).unwrap();
    sites.write_all(4, "after");
    // Only this refusal tells when the last heartbeats of the killed members no longer count.
    let force = ["force-epoch", "--left", "n3,n4,n5", "--others-are-gone"];
    eventually("the east is no longer heard", || match sites.town.run(3, &force) {
        Err(why) if why.contains("these members still answer") => Err(why),
        forced => Ok(forced),
    })
    .unwrap();
    sites.run(3, "apply copies west=3 --wait 2m");
    eventually("the west is healthy", || sites.town.run(3, &["status", "--check"]).map(drop));
    sites.all_have(5, &["--read-level", "all"], &["after"]).unwrap();
}
