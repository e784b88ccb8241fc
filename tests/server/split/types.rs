//! Five Redis clients change one counter, one set and one hash on both sides of a split, while
//! nodes are killed.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use super::Town;
use crate::eventually;
use crate::tools::{installed, output_of};

/// The node of each client.
const NODES: [usize; 5] = [0, 0, 1, 1, 2];

/// A running `counting.py`, which is ended when this is dropped.
struct Client(Child);

impl Client {
    fn start(town: &Town, number: usize) -> Self {
        let program =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/server/programs/counting.py");
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &town.node(NODES[number])]);
        command.arg(installed("python/bin/python3")).arg(program);
        command.args([Town::addr(NODES[number]), number.to_string()]);
        Client(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap())
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        BufReader::new(self.0.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        line
    }

    /// Stops the client, and returns the outcomes of its writes.
    fn finish(mut self) -> Value {
        drop(self.0.stdin.take());
        serde_json::from_str(&self.line()).unwrap()
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits until each client has had further writes acknowledged.
fn all_make_progress(clients: &mut [Client], when: &str) {
    clients.iter_mut().for_each(|client| writeln!(client.0.stdin.as_mut().unwrap()).unwrap());
    clients.iter_mut().for_each(|client| assert_eq!(client.line(), "ok\n", "{when}"));
}

impl Town {
    fn kill(&mut self, node: usize) {
        let mut child = self.nodes[node].take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// The lines of the reply to a Redis command that reads only this node's copy.
    fn read_own_copy(&self, node: usize, command: &str) -> Vec<String> {
        let script = format!(
            "printf 'RD.LEVEL READ one\\nECHO :\\n{command}\\n' | redis-cli -h \"$0\" -p 7400"
        );
        let mut shell = Command::new("ip");
        shell.args(["netns", "exec", &self.node(node), "sh", "-c", &script, &Town::addr(node)]);
        output_of(&mut shell)
            .lines()
            .skip_while(|line| *line != ":")
            .skip(1)
            .map(str::to_owned)
            .collect()
    }
}

#[test]
#[ignore = "needs root, ip and iptables, redis-cli, and Python with redis-py"]
fn totals_are_exact_after_a_split_in_which_nodes_were_killed() {
    let directory = tempfile::tempdir().unwrap();
    let mut town = Town::new(3);
    (0..3).for_each(|node| town.start(node, directory.path()));
    eventually("three found a cluster", || town.run(0, &["status", "--check"]).map(drop));
    town.run(0, &["bucket", "set", "default", "--available"]).unwrap();
    let mut clients = Vec::from_iter((0..NODES.len()).map(|number| Client::start(&town, number)));
    all_make_progress(&mut clients, "at first");

    town.cut("-A", &[0], &[1, 2]);
    all_make_progress(&mut clients, "in the split");
    for node in [0, 1] {
        town.kill(node);
        town.start(node, directory.path());
        all_make_progress(&mut clients, "after a restart in the split");
    }
    town.cut("-D", &[0], &[1, 2]);
    town.kill(2);
    town.start(2, directory.path());
    all_make_progress(&mut clients, "after the split");

    let reports = Vec::from_iter(clients.into_iter().map(Client::finish));
    let names = |outcome: &str, kind: &str| -> BTreeSet<String> {
        let lists = reports.iter().flat_map(|report| report[outcome][kind].as_array().unwrap());
        lists.map(|name| name.as_str().unwrap().to_owned()).collect()
    };
    let state = |node| {
        ["GET counter", "SMEMBERS set", "HGET ledger total", "HKEYS ledger"]
            .map(|command| BTreeSet::from_iter(town.read_own_copy(node, command)))
    };
    let [counter, set, total, mut ledger] = eventually("the replicas are equal", || {
        let [first, second, third] = [0, 1, 2].map(state);
        let counters = format!("{:?}", [&first[0], &second[0], &third[0]]);
        (first == second && second == third).then_some(first).ok_or(counters)
    });
    assert!(ledger.remove("total"));
    let number = |lines: BTreeSet<String>| lines.first().unwrap().parse::<usize>().unwrap();
    let (counter, total) = (number(counter), number(total));

    // A write that was in flight at a killed node may or may not have happened.
    for (kind, stored) in [("set", &set), ("ledger", &ledger)] {
        let (acknowledged, unknown) = (names("acknowledged", kind), names("unknown", kind));
        assert_eq!(&acknowledged - stored, BTreeSet::new(), "lost from the {kind}");
        assert_eq!(&(stored - &acknowledged) - &unknown, BTreeSet::new(), "refused by the {kind}");
    }
    let [acknowledged, unknown] = ["acknowledged", "unknown"].map(|it| names(it, "counter").len());
    println!("the counter is {counter}: {acknowledged} were acknowledged, and {unknown} unknown");
    assert!((acknowledged..=acknowledged + unknown).contains(&counter));
    // Each transaction wrote one field and counted it, so even the unknown ones can be checked.
    assert_eq!(total, ledger.len());
}
