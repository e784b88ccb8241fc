//! A node whose disk was rolled back: what readers notice, and for how long.

use std::fs;
use std::process::Command;

use ringdove::client::RequestError;
use ringdove::rt;
use ringdove::server::{Node, NodeConfig, StartError};
use ringdove_protocol::wire::{Answer, FailureCode, Level, Question};

use super::{Cluster, get, put, values};
use crate::start_node;

impl Cluster {
    pub(super) fn kill(&mut self, node: usize) {
        self.nodes[node].take().unwrap().kill();
    }

    /// Copies one directory of the cluster to another. No node may run on either.
    pub(super) fn copy(&self, from: &str, to: &str) {
        let path = |name: &str| self.directory.path().join(name);
        let copied = Command::new("cp").arg("-a").args([path(from), path(to)]).status();
        assert!(copied.unwrap().success());
    }
}

/// The number of a member in a node's ring.
fn number_of(cluster: &Cluster, node: usize, name: &str) -> u16 {
    let answer = rt::block_on(cluster.client(node).ask(Question::Members)).unwrap();
    let Answer::Members(members) = answer else { panic!("{answer:?}") };
    members.iter().find(|line| line.name == name).unwrap().number
}

#[test]
fn a_rolled_back_node_counts_for_no_quorum_before_it_has_caught_up() {
    let mut cluster = Cluster::start(&[2, 1, 2]);
    put(&cluster.client(0), "early", "tea", Level::All);
    cluster.kill(2);
    cluster.copy("n2", "backup");
    cluster.start_node(2);
    cluster.wait_until_whole();
    let before = number_of(&cluster, 0, "n2");
    // Only n0 and n2 have the next one ...
    cluster.kill(1);
    cluster.wait_for_up(0, 2);
    put(&cluster.client(0), "late", "milk", Level::Quorum);
    // ... and n2 forgets it, while n0 is away and n1, which never had it, is there.
    cluster.kill(2);
    cluster.kill(0);
    fs::remove_dir_all(cluster.directory.path().join("n2")).unwrap();
    cluster.copy("backup", "n2");
    cluster.start_node(1);
    cluster.start_node(2);
    // n1 alone decides nothing, and n2 has a new node ID: its answers do not count.
    cluster.wait_for(2, |status| status.waiting.contains("ready to join"));
    let client = cluster.client(1);
    for name in ["early", "late"] {
        let refused = get(&client, name, Level::Quorum).unwrap_err();
        let RequestError::Refused(failure) = &refused else { panic!("{refused:?}") };
        assert_eq!(failure.code(), FailureCode::LevelNotMet, "{refused}");
    }
    assert_eq!(values(&get(&client, "early", Level::One).unwrap()), ["tea"]);
    cluster.start_node(0);
    // With n0 it joins, and replaces its old node ID.
    cluster.wait_for(2, |status| status.waiting.is_empty() && status.members == 3);
    cluster.wait_until_whole();
    assert!(number_of(&cluster, 1, "n2") > before, "it has a number of its own");
    (0..3).for_each(|node| cluster.wait_until_caught_up(node));
    // Now n2 has it, and counts for it without n0.
    cluster.kill(0);
    cluster.wait_for_up(1, 2);
    assert_eq!(values(&get(&cluster.client(1), "late", Level::Quorum).unwrap()), ["milk"]);
}

/// The restore-detection file is gone, as after a reboot. So only the other nodes can detect the
/// rollback, because they have seen a later start of the node.
#[test]
fn a_node_that_learns_of_its_rollback_takes_a_new_id_at_its_next_start() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    put(&cluster.client(0), "early", "tea", Level::All);
    cluster.kill(2);
    cluster.copy("n2", "backup");
    cluster.start_node(2);
    cluster.wait_until_whole();
    let before = number_of(&cluster, 0, "n2");
    cluster.kill(2);
    cluster.start_node(2);
    cluster.wait_until_whole();
    put(&cluster.client(0), "late", "milk", Level::All);
    cluster.kill(2);
    fs::remove_dir_all(cluster.directory.path().join("n2")).unwrap();
    cluster.copy("backup", "n2");
    let pages = cluster.directory.path().join("pages");
    fs::create_dir(&pages).unwrap();
    let start = |cluster: &mut Cluster| {
        let config = || NodeConfig { pages: Some(pages.clone()), ..cluster.config(2) };
        let node = start_node(config());
        cluster.nodes[2] = Some(node);
    };
    start(&mut cluster);
    let forgot = |line: &String| line.contains("votes may be missing");
    cluster.wait_for(2, |status| status.sentences.iter().any(forgot));
    assert_eq!(number_of(&cluster, 0, "n2"), before);
    cluster.kill(2);
    start(&mut cluster);
    cluster.wait_for(2, |status| status.waiting.is_empty() && status.members == 3);
    assert!(number_of(&cluster, 2, "n2") > before);
}

/// All nodes are restarted as after a reboot, so none remembers that n2 had more.
#[test]
fn an_undetected_old_copy_counts_for_no_read_before_it_has_compared() {
    let mut cluster = Cluster::start(&[1, 2, 1]);
    put(&cluster.client(0), "k", "old", Level::All);
    cluster.kill(2);
    cluster.copy("n2", "backup");
    cluster.start_node(2);
    cluster.wait_until_whole();
    cluster.kill(1);
    cluster.wait_for_up(0, 2);
    put(&cluster.client(0), "k", "new", Level::Quorum);
    [0, 2].into_iter().for_each(|node| cluster.kill(node));
    fs::remove_dir_all(cluster.directory.path().join("n2")).unwrap();
    cluster.copy("backup", "n2");
    let reboot = |cluster: &mut Cluster, node| {
        let pages = tempfile::tempdir_in(cluster.directory.path()).unwrap().keep();
        cluster.start_node_as(node, &NodeConfig { pages: Some(pages), ..cluster.config(node) });
    };
    (0..3).for_each(|node| reboot(&mut cluster, node));
    for node in [1, 2] {
        cluster.wait_for_up(node, 3);
        assert_eq!(
            values(&get(&cluster.client(node), "k", Level::Quorum).unwrap()),
            ["new", "old"]
        );
    }

    // A replica that is down is not waited for.
    [0, 2].into_iter().for_each(|node| cluster.kill(node));
    reboot(&mut cluster, 2);
    for node in [1, 2] {
        cluster.wait_for_up(node, 2);
        assert_eq!(
            values(&get(&cluster.client(node), "k", Level::Quorum).unwrap()),
            ["new", "old"]
        );
    }
}

/// A copy from when the node had only asked to join lacks the votes that it has cast since, even if
/// no data was written.
#[test]
fn a_copy_from_before_its_node_was_a_member_takes_a_new_id() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    cluster.kill(1);
    cluster.kill(2);
    fs::remove_dir_all(cluster.directory.path().join("n2")).unwrap();
    cluster.start_node(2);
    // n0 alone cannot admit it.
    cluster.wait_for(2, |status| status.waiting.contains("ready to join"));
    cluster.kill(2);
    cluster.copy("n2", "backup");
    cluster.start_node(1);
    cluster.start_node(2);
    cluster.wait_for(2, |status| status.waiting.is_empty() && status.members == 3);
    cluster.wait_until_whole();
    let before = number_of(&cluster, 0, "n2");
    cluster.kill(2);
    fs::remove_dir_all(cluster.directory.path().join("n2")).unwrap();
    cluster.copy("backup", "n2");
    cluster.start_node(2);
    cluster.wait_for(2, |status| status.waiting.is_empty() && status.members == 3);
    assert!(number_of(&cluster, 2, "n2") > before);
}

#[test]
fn a_wiped_directory_takes_its_own_place_by_itself() {
    let mut cluster = Cluster::start(&[1, 1, 2]);
    for number in 0..50 {
        put(&cluster.client(0), &format!("k{number}"), &format!("v{number}"), Level::All);
    }
    let before = number_of(&cluster, 0, "n2");
    cluster.kill(2);
    fs::remove_dir_all(cluster.directory.path().join("n2")).unwrap();
    cluster.start_node(2);
    cluster.wait_for(2, |status| status.waiting.is_empty() && status.members == 3);
    cluster.wait_until_whole();
    assert!(number_of(&cluster, 2, "n2") > before);
    // The node has caught up, so the other two may stop.
    cluster.kill(0);
    cluster.kill(1);
    cluster.wait_for_up(2, 1);
    for number in 0..50 {
        let got = get(&cluster.client(2), &format!("k{number}"), Level::One).unwrap();
        assert_eq!(values(&got), [format!("v{number}")]);
    }
}

#[test]
fn a_damaged_log_is_salvaged_when_that_is_asked_for_and_the_peers_bring_the_rest() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let client = cluster.client(0);
    for number in 0..20 {
        put(&client, &format!("k{number}"), &format!("v{number}"), Level::All);
    }
    // Only n2 has these.
    cluster.kill(0);
    cluster.kill(1);
    cluster.wait_for_up(2, 1);
    for number in 0..5 {
        put(&cluster.client(2), &format!("alone{number}"), "v", Level::One);
    }
    cluster.kill(2);
    let shard = cluster.directory.path().join("n2/shard-0");
    let segment = shard.join("00000001.seg");
    let mut bytes = fs::read(&segment).unwrap();
    // The damage is in the body of the first batch, which later batches record as durable.
    bytes[60] ^= 1;
    fs::write(&segment, &bytes).unwrap();
    let refused = Node::start(cluster.config(2)).unwrap_err();
    assert!(matches!(refused, StartError::Store { shard: 0, .. }), "{refused:?}");
    assert!(!shard.with_extension("damaged-1").exists(), "nothing is replaced unasked");

    let salvaging = || NodeConfig { salvage: true, ..cluster.config(2) };
    let salvaged = start_node(salvaging());
    let kept = fs::read(shard.with_extension("damaged-1").join("00000001.seg")).unwrap();
    assert_eq!(kept, bytes, "the damaged log is kept as it was");
    cluster.nodes[2] = Some(salvaged);
    for node in [0, 1] {
        cluster.start_node(node);
    }
    // The node replaces its old node ID, and data that only it has reaches the others.
    cluster.wait_for(2, |status| status.waiting.is_empty() && status.members == 3);
    cluster.wait_until_whole();
    cluster.wait_for(1, |status| status.moves.is_empty());
    let client = cluster.client(1);
    for number in 0..20 {
        let got = get(&client, &format!("k{number}"), Level::All).unwrap();
        assert_eq!(values(&got), [format!("v{number}")]);
    }
    for number in 0..5 {
        let got = get(&client, &format!("alone{number}"), Level::All).unwrap();
        assert_eq!(values(&got), ["v"], "what no other disk has was saved");
    }
}
