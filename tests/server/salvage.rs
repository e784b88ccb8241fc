//! Nodes with damaged logs: which ones salvage them automatically, and which wait for an operator.

use std::fs;
use std::path::{Path, PathBuf};

use ringdove::rt;
use ringdove::server::{Node, NodeConfig, StartError, back_up, verify};
use ringdove_core::storage::StoreError;
use ringdove_protocol::wire::{Answer, Level, Question};

use super::{Cluster, eventually, free_addr, get, put, values};
use crate::start_node;

/// Flips a bit in the body of a log's first batch, which later batches record as durable. Returns
/// the damaged segment.
pub(super) fn damage(data: &Path) -> Vec<u8> {
    let segment = data.join("shard-0/00000001.seg");
    let mut bytes = fs::read(&segment).unwrap();
    bytes[60] ^= 1;
    fs::write(&segment, &bytes).unwrap();
    bytes
}

/// The names of the logs that are set aside in a data directory.
pub(super) fn set_aside(data: &Path) -> Vec<String> {
    let names =
        fs::read_dir(data).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.filter(|name| name.starts_with("shard-0.")).collect();
    names.sort();
    names
}

impl Cluster {
    fn data(&self, node: usize) -> PathBuf {
        self.path(&format!("n{node}"))
    }

    pub(super) fn fill(&self) {
        let client = self.client(0);
        (0..20).for_each(|number| put(&client, &format!("k{number}"), "v", Level::All));
    }

    /// Waits until a node has replaced its old ID, and checks the keys on all replicas.
    pub(super) fn is_repaired(&self, node: usize) {
        let members = self.nodes.len() as u32;
        self.wait_for(node, |status| {
            status.members == members && status.health == "healthy" && status.moves.is_empty()
        });
        let client = self.client(node);
        for number in 0..20 {
            let got = get(&client, &format!("k{number}"), Level::All).unwrap();
            assert_eq!(values(&got), ["v"]);
        }
    }

    /// What `doctor` advises about salvaged logs.
    fn salvage_advice(&self, node: usize) -> Vec<String> {
        let answer = rt::block_on(self.client(node).ask(Question::Doctor)).unwrap();
        let Answer::Doctor(findings) = answer else { panic!("{answer:?}") };
        findings
            .into_iter()
            .filter(|it| it.code == "log-salvaged" && it.grade == "fine")
            .map(|it| it.next)
            .collect()
    }
}

/// Why a node with a damaged log does not start. Its files must be as they were.
fn refusal(config: NodeConfig) -> String {
    let segment = config.data.join("shard-0/00000001.seg");
    let (data, before) = (config.data.clone(), fs::read(&segment).unwrap());
    let refused =
        Node::start(NodeConfig { replica_wait: Some(std::time::Duration::from_secs(1)), ..config })
            .unwrap_err();
    let StartError::Store { shard: 0, why: StoreError::Damaged { file, why, .. } } = refused else {
        panic!("{refused:?}")
    };
    assert!(file == "00000001.seg" && why.contains("the body of batch 1 does not match"), "{why}");
    assert!(fs::read(&segment).unwrap() == before && set_aside(&data).is_empty());
    why
}

#[test]
fn a_member_salvages_its_log_keeps_the_newest_damaged_ones_and_reports_them() {
    let mut cluster = Cluster::start(&[1, 1, 2]);
    cluster.fill();
    cluster.kill(2);
    let data = cluster.data(2);
    let damaged = damage(&data);
    // Earlier salvages left these, and a crash in the middle of this one left the last.
    for old in ["damaged-8", "damaged-9", "damaged-10", "salvage"] {
        fs::create_dir(data.join(format!("shard-0.{old}"))).unwrap();
    }
    fs::write(data.join("shard-0.salvage/00000001.seg"), "half").unwrap();
    cluster.start_node(2);
    assert_eq!(set_aside(&data), ["shard-0.damaged-10", "shard-0.damaged-11", "shard-0.damaged-9"]);
    assert!(fs::read(data.join("shard-0.damaged-11/00000001.seg")).unwrap() == damaged);
    cluster.is_repaired(2);
    cluster.wait_for(2, |status| status.sentences.iter().any(|it| it.contains("was salvaged")));
    for advice in cluster.salvage_advice(2) {
        let command = advice.split('`').nth(1).unwrap();
        assert!(std::process::Command::new("sh").args(["-c", command]).status().unwrap().success());
    }
    assert_eq!(set_aside(&data), [""; 0]);
    eventually("the report ends with the files", || match cluster.salvage_advice(2) {
        none if none.is_empty() => Ok(()),
        advice => Err(format!("{advice:?}")),
    });
}

#[test]
fn a_member_that_salvages_its_log_at_a_new_address_replaces_its_old_id() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    cluster.fill();
    cluster.kill(2);
    damage(&cluster.data(2));
    cluster.addrs[2] = free_addr();
    cluster.start_node(2);
    cluster.is_repaired(2);
}

#[test]
fn a_salvage_that_a_crash_interrupted_is_finished_by_the_next_start() {
    let mut cluster = Cluster::start(&[1, 2]);
    cluster.fill();
    let (data, before) = (cluster.data(1), cluster.nodes[1].as_ref().unwrap().id());
    cluster.kill(1);
    damage(&data);
    // As after a reboot, no restore-detection file tells that data is missing.
    fs::create_dir(cluster.path("rebooted")).unwrap();
    let config = NodeConfig { pages: Some(cluster.path("rebooted")), ..cluster.config(1) };
    // The start ends right after the salvage of shard 0, because shard 1 cannot be opened.
    let lock = data.join("shard-1/lock");
    fs::remove_file(&lock).unwrap();
    fs::create_dir(&lock).unwrap();
    assert!(matches!(Node::start(config.clone()), Err(StartError::Directory(_))));
    fs::remove_dir(&lock).unwrap();
    assert_eq!(set_aside(&data), ["shard-0.damaged-1"]);
    // A crash between the two renames leaves this.
    fs::rename(data.join("shard-0"), data.join("shard-0.salvage")).unwrap();
    let node = start_node(config.clone());
    assert_ne!(node.id(), before);
    cluster.nodes[1] = Some(node);
    cluster.is_repaired(1);
    assert_eq!(set_aside(&data), ["shard-0.damaged-1"]);
}

#[test]
fn a_node_without_another_replica_waits_for_a_person() {
    let mut alone = Cluster::start(&[1]);
    alone.fill();
    alone.kill(0);
    damage(&alone.data(0));
    assert!(refusal(alone.config(0)).contains("has no other replica"));
    start_node(NodeConfig { salvage: true, ..alone.config(0) }).stop();
    assert_eq!(set_aside(&alone.data(0)), ["shard-0.damaged-1"]);
}

#[test]
fn replicas_that_are_all_damaged_wait_and_one_intact_replica_is_enough() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    cluster.fill();
    for node in 0..3 {
        cluster.kill(node);
        damage(&cluster.data(node));
    }
    std::thread::scope(|scope| {
        for config in [0, 1, 2].map(|node| cluster.config(node)) {
            scope.spawn(|| assert!(refusal(config).contains("do not answer")));
        }
    });
    // Flipping the same bit again repairs one log.
    damage(&cluster.data(0));
    (0..3).for_each(|node| cluster.start_node(node));
    (0..3).for_each(|node| cluster.is_repaired(node));
}

/// The value of the last write before a node stops.
const LAST: &str = "the last value";

impl Cluster {
    /// Writes [`LAST`], ends a node, and flips a bit of that value in its log. Returns the node's
    /// configuration after a reboot, when no restore-detection file tells how far the log went.
    fn damage_last_batch(&mut self, node: usize, end: fn(Node)) -> NodeConfig {
        self.fill();
        put(&self.client(0), "last", LAST, Level::All);
        end(self.nodes[node].take().unwrap());
        let segment = self.data(node).join("shard-0/00000001.seg");
        let mut bytes = fs::read(&segment).unwrap();
        let at = bytes.windows(LAST.len()).position(|it| it == LAST.as_bytes()).unwrap();
        bytes[at] ^= 1;
        fs::write(&segment, &bytes).unwrap();
        fs::create_dir(self.path("rebooted")).unwrap();
        NodeConfig { pages: Some(self.path("rebooted")), ..self.config(node) }
    }
}

#[test]
fn a_damaged_last_batch_of_the_only_copy_waits_for_a_person() {
    let mut alone = Cluster::start(&[1]);
    let rebooted = alone.damage_last_batch(0, Node::stop);
    let data = alone.data(0);
    let before = fs::read(data.join("shard-0/00000001.seg")).unwrap();
    for config in [alone.config(0), rebooted.clone()] {
        let refused = Node::start(config).unwrap_err().to_string();
        assert!(refused.contains("it was synced, as node.note says"), "{refused}");
        assert!(refused.contains("has no other replica"), "{refused}");
    }
    assert_eq!(verify(&data).unwrap().damage.len(), 1, "the refused starts keep the evidence");
    let refused = back_up(&data, &alone.path("backup")).unwrap_err().to_string();
    assert!(refused.contains("does not match its checksum"), "{refused}");
    alone.nodes[0] = Some(start_node(NodeConfig { salvage: true, ..rebooted }));
    assert!(fs::read(data.join("shard-0.damaged-1/00000001.seg")).unwrap() == before);
    alone.is_repaired(0);
}

#[test]
fn a_member_repairs_a_damaged_last_batch_by_itself() {
    let mut cluster = Cluster::start(&[1, 1]);
    let rebooted = cluster.damage_last_batch(1, Node::stop);
    cluster.nodes[1] = Some(start_node(rebooted));
    assert_eq!(set_aside(&cluster.data(1)), ["shard-0.damaged-1"]);
    cluster.is_repaired(1);
    assert_eq!(values(&get(&cluster.client(1), "last", Level::All).unwrap()), [LAST]);
}

#[test]
fn the_torn_tail_of_a_crash_or_of_a_restored_copy_is_cut() {
    for (end, restored) in [(Node::kill as fn(Node), false), (Node::stop, true)] {
        let mut alone = Cluster::start(&[1]);
        let rebooted = alone.damage_last_batch(0, end);
        alone.nodes[0] = Some(start_node(NodeConfig { restored, ..rebooted }));
        assert_eq!(set_aside(&alone.data(0)), [""; 0]);
        alone.is_repaired(0);
    }
}

#[test]
fn a_log_that_was_moved_away_is_no_damage() {
    let mut alone = Cluster::start(&[1]);
    alone.fill();
    alone.nodes[0].take().unwrap().stop();
    fs::rename(alone.data(0).join("shard-0"), alone.path("elsewhere")).unwrap();
    start_node(alone.config(0)).stop();
    assert_eq!(set_aside(&alone.data(0)), [""; 0]);
}
