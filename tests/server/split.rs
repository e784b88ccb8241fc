//! Real processes in their own network namespaces: the network is partitioned while a node joins,
//! or a firewall forgets connections.
//!
//! Every node has an address on a bridge; in a cut, `iptables` silently drops every packet between
//! two nodes. This needs root, as network namespaces do: `cargo test-optimised --test server --
//! --ignored split`. All of it is inside namespaces that the test creates and removes.

mod sites;
mod types;
mod vanished_clients;

use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::Value;

use super::eventually;
use crate::tools::environment;

/// The number of keys that exist before the split, and that each side writes during it.
const KEYS: usize = 60;

fn ip(words: &[&str]) {
    let output = Command::new("ip").args(words).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "ip {}: {said} (it takes root)", words.join(" "));
}

/// Nodes, each in a namespace, and the one with the bridge between them.
struct Town {
    prefix: String,
    nodes: Vec<Option<Child>>,
}

impl Town {
    fn new(count: usize) -> Self {
        // Tests run side by side in one process.
        static TOWNS: AtomicUsize = AtomicUsize::new(0);
        let number = TOWNS.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("rd{}-{number}", std::process::id());
        let mut town = Town { prefix, nodes: Vec::new() };
        let hub = town.name("hub");
        ip(&["netns", "add", &hub]);
        ip(&["-n", &hub, "link", "add", "bridge", "type", "bridge"]);
        ip(&["-n", &hub, "link", "set", "bridge", "up"]);
        for node in 0..count {
            town.nodes.push(None);
            let (name, wire) = (town.node(node), format!("wire{node}"));
            ip(&["netns", "add", &name]);
            ip(&[
                "-n", &hub, "link", "add", &wire, "type", "veth", "peer", "name", "net", "netns",
                &name,
            ]);
            ip(&["-n", &hub, "link", "set", &wire, "master", "bridge", "up"]);
            ip(&["-n", &name, "address", "add", &format!("{}/24", Town::addr(node)), "dev", "net"]);
            ip(&["-n", &name, "link", "set", "net", "up"]);
            ip(&["-n", &name, "link", "set", "lo", "up"]);
        }
        town
    }

    fn name(&self, what: &str) -> String {
        format!("{}-{what}", self.prefix)
    }

    fn node(&self, node: usize) -> String {
        self.name(&format!("n{node}"))
    }

    fn addr(node: usize) -> String {
        format!("10.77.0.{}", node + 1)
    }

    fn start(&mut self, node: usize, data: &Path) {
        self.start_with(node, data, &[]);
    }

    fn start_with(&mut self, node: usize, data: &Path, flags: &[&str]) {
        let seeds: Vec<String> = (0..3).map(|seed| format!("{}:7400", Town::addr(seed))).collect();
        let mut command = Command::new("ip");
        command.envs(environment());
        command.args(["netns", "exec", &self.node(node), env!("CARGO_BIN_EXE_ringdove"), "start"]);
        command.args(["--name", &format!("n{node}"), "--seeds", &seeds.join(",")]);
        command.args(["--listen", &format!("{}:7400", Town::addr(node)), "--no-secret"]);
        command.arg("--data").arg(data.join(format!("n{node}"))).arg("--pages").arg(data);
        command.args(flags).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        self.nodes[node] = Some(command.spawn().unwrap());
    }

    fn output(&self, node: usize, words: &[&str]) -> Output {
        let mut command = Command::new("ip");
        command.envs(environment());
        command.args(["netns", "exec", &self.node(node), env!("CARGO_BIN_EXE_ringdove")]);
        command.args(words).arg("--endpoint").arg(format!("{}:7400", Town::addr(node)));
        command.stdin(Stdio::null()).output().unwrap()
    }

    /// The output of a command run at a node.
    fn run(&self, node: usize, words: &[&str]) -> Result<String, String> {
        let output = self.output(node, words);
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }

    fn json(&self, node: usize, words: &[&str]) -> Result<Value, String> {
        let text = self.run(node, &[words, &["-o", "json"]].concat())?;
        serde_json::from_str(&text).map_err(|error| error.to_string())
    }

    /// Cuts (`-A`), or mends (`-D`), every link between two groups.
    fn cut(&self, verb: &str, some: &[usize], others: &[usize]) {
        for (from, to) in some.iter().flat_map(|from| others.iter().map(move |to| (*from, *to))) {
            for (here, there) in [(from, to), (to, from)] {
                let rule = [verb, "INPUT", "-s", &Town::addr(there), "-j", "DROP"];
                ip(&[&["netns", "exec", &self.node(here), "iptables", "-w"][..], &rule].concat());
            }
        }
    }

    /// The connections between two nodes: each the port here and the port there.
    fn flows(&self, here: usize, there: usize) -> Vec<(String, String)> {
        let ss = ["netns", "exec", &self.node(here), "ss", "-tnH", "state", "established", "dst"];
        let listed = Command::new("ip").args(ss).arg(Town::addr(there)).output().unwrap();
        let port = |addr: &str| addr.rsplit(':').next().unwrap().to_owned();
        let listed = String::from_utf8(listed.stdout).unwrap();
        let ends = listed.lines().map(|line| line.split_whitespace().skip(2).map(port));
        ends.map(|mut ends| (ends.next().unwrap(), ends.next().unwrap())).collect()
    }

    /// Drops packets to `here` on these connections from `there`, like a firewall that has
    /// forgotten them.
    fn forget(&self, here: usize, there: usize, flows: &[(String, String)]) {
        for (to, from) in flows {
            let rule = ["-s", &Town::addr(there), "-p", "tcp", "--sport", from, "--dport", to];
            let words = ["netns", "exec", &self.node(here), "iptables", "-w", "-A", "INPUT"];
            ip(&[&words[..], &rule, &["-j", "DROP"]].concat());
        }
    }

    /// How many partitions of a node's ring are rebalancing, and its members.
    fn moving(&self, node: usize) -> Result<(usize, usize), String> {
        let ring = self.json(node, &["ring"])?;
        let partitions = ring["partitions"].as_array().ok_or("no ring")?;
        let moves = |at: &&Value| {
            at["change"] != "" || at["goal"].as_array().is_some_and(|g| !g.is_empty())
        };
        let members = self.json(node, &["members"])?.as_array().map_or(0, Vec::len);
        Ok((partitions.iter().filter(moves).count(), members))
    }

    fn put(&self, node: usize, key: &str, level: &str) {
        self.run(node, &["put", key, key, "-w", level]).unwrap();
    }

    fn holds(&self, node: usize, key: &str, level: &str) {
        eventually("a get shows what was put", || {
            let value = self.run(node, &["get", key, "-r", level])?;
            if value == key { Ok(()) } else { Err(format!("{key} is {value}")) }
        });
    }
}

impl Drop for Town {
    fn drop(&mut self) {
        for child in self.nodes.iter_mut().flatten() {
            let _ = child.kill();
            let _ = child.wait();
        }
        let nodes = (0..self.nodes.len()).map(|node| self.node(node));
        for name in nodes.chain([self.name("hub")]) {
            let _ = Command::new("ip").args(["netns", "del", &name]).status();
        }
    }
}

#[test]
#[ignore = "needs root, ip and iptables, to make network namespaces"]
fn a_split_during_a_join_is_survived_by_both_sides() {
    let directory = tempfile::tempdir().unwrap();
    let mut town = Town::new(4);
    (0..3).for_each(|node| town.start(node, directory.path()));
    eventually("three found a cluster", || town.run(0, &["status", "--check"]).map(drop));
    (0..KEYS).for_each(|key| town.put(key % 3, &format!("before-{key}"), "all"));

    town.start(3, directory.path());
    let all = eventually("partitions are rebalancing to the fourth node", || {
        let (moving, members) = town.moving(1)?;
        if members == 4 && moving > 0 { Ok(moving) } else { Err(format!("{moving} {members}")) }
    });
    town.cut("-A", &[0], &[1, 2, 3]);
    println!("n0 is cut off while {all} partitions are to change replicas");

    // The majority completes the join, and goes on at quorum.
    eventually("the majority completes the join", || match town.moving(1)? {
        (0, 4) => Ok(()),
        (moving, members) => Err(format!("{moving} partitions of {members} members still move")),
    });
    let ring = town.json(1, &["members"]).unwrap();
    println!("completed without n0: {}", town.run(1, &["status"]).unwrap());
    let share = |name: &str| {
        let members = ring.as_array().unwrap();
        let line = members.iter().find(|line| line["name"] == name).unwrap();
        line["share_percent"].as_str().unwrap().parse::<f64>().unwrap()
    };
    assert!((share("n3") - 25.0).abs() < 0.5, "{ring}");
    for key in 0..KEYS {
        town.put(1 + key % 3, &format!("majority-{key}"), "quorum");
        town.holds(1 + (key + 1) % 3, &format!("before-{key}"), "quorum");
    }
    // The minority serves what it has at level one, and takes writes.
    let mut kept = Vec::from_iter((0..KEYS).map(|key| format!("before-{key}")));
    // On a busy machine, n0 has handed some partitions over before the cut.
    kept.retain(|key| {
        !town.run(0, &["get", key, "-r", "one"]).is_err_and(|it| it.contains("reaches no replica"))
    });
    assert!(kept.len() > KEYS / 3, "n0 serves only {kept:?}");
    kept.iter().for_each(|key| town.holds(0, key, "one"));
    (0..KEYS).for_each(|key| town.put(0, &format!("minority-{key}"), "one"));
    let minority = town.run(0, &["get", &kept[0], "-r", "quorum"]).unwrap_err();
    assert!(minority.contains("level quorum needs"), "{minority}");

    town.cut("-D", &[0], &[1, 2, 3]);
    eventually("one ring, at rest", || {
        let rings: Vec<Value> =
            (0..4).map(|node| town.json(node, &["ring"])).collect::<Result<_, _>>()?;
        let lingers = rings[0]["partitions"].as_array().is_some_and(|partitions| {
            partitions.iter().any(|at| at["former"].as_array().is_some_and(|f| !f.is_empty()))
        });
        if rings.iter().all(|ring| *ring == rings[0]) && !lingers {
            Ok(())
        } else {
            let epochs: Vec<_> = rings.iter().map(|ring| ring["epoch"].to_string()).collect();
            Err(format!("epochs {epochs:?}, copies are kept: {lingers}"))
        }
    });
    for key in 0..KEYS {
        for side in ["before", "majority", "minority"] {
            town.holds(key % 4, &format!("{side}-{key}"), "all");
        }
    }
    println!("healed: {}", town.run(0, &["status"]).unwrap());
}

#[test]
#[ignore = "needs root, ip and iptables, to make network namespaces"]
fn connections_that_a_firewall_forgot_are_made_anew_though_no_split_is_seen() {
    let directory = tempfile::tempdir().unwrap();
    let mut town = Town::new(3);
    (0..3).for_each(|node| town.start(node, directory.path()));
    eventually("three found a cluster", || town.run(0, &["status", "--check"]).map(drop));
    (0..KEYS).for_each(|key| town.put(key % 3, &format!("k{key}"), "all"));

    let (ours, theirs) = (town.flows(0, 1), town.flows(1, 0));
    assert!(!ours.is_empty() && ours.len() == theirs.len(), "{ours:?} {theirs:?}");
    town.forget(0, 1, &ours);
    town.forget(1, 0, &theirs);
    for key in 0..KEYS {
        town.holds(key % 2, &format!("k{key}"), "all");
    }
    // Connections that have been idle since may still be there.
    let now = town.flows(0, 1);
    println!("{ours:?} were forgotten, and now there are {now:?}");
    assert!(now.iter().any(|flow| !ours.contains(flow)), "the lanes are the old ones");
}

#[test]
#[ignore = "needs root, ip and iptables, to make network namespaces"]
fn a_node_whose_interface_went_away_in_a_split_of_its_own_is_back_with_it() {
    let directory = tempfile::tempdir().unwrap();
    let mut town = Town::new(3);
    (0..3).for_each(|node| town.start(node, directory.path()));
    eventually("three found a cluster", || town.run(0, &["status", "--check"]).map(drop));
    // Every send of the node fails at once, and all its connections end.
    let link = |state| ip(&["-n", &town.node(0), "link", "set", "net", state]);
    link("down");
    eventually("the others miss it", || match town.run(1, &["status", "--check"]) {
        Ok(all_well) => Err(all_well),
        Err(_) => Ok(()),
    });
    (0..KEYS).for_each(|key| town.put(1, &format!("k{key}"), "quorum"));
    link("up");
    eventually("it is back", || town.run(0, &["status", "--check"]).map(drop));
    (0..KEYS).for_each(|key| town.holds(0, &format!("k{key}"), "all"));
}
