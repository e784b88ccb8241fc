//! Clusters keep working after all nodes are restored from backups, moved between machines, or
//! started by another user.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use ringdove::rt;
use ringdove::server::{Node, NodeConfig, StartError};
use ringdove_protocol::wire::{Answer, Finding, Level, Question};

use super::{Cluster, eventually, get, put, values};
use crate::start_node;
use crate::tools::node_config;

impl Cluster {
    fn kill_all(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.kill(node));
    }

    fn back_up_all(&self) {
        (0..self.nodes.len()).for_each(|node| self.copy(&format!("n{node}"), &format!("b{node}")));
    }

    fn put_back(&self, node: usize) {
        let data = self.directory.path().join(format!("n{node}"));
        fs::remove_dir_all(&data).unwrap();
        self.copy(&format!("b{node}"), &format!("n{node}"));
    }

    /// Starts a node with other settings.
    fn start_changed(&mut self, node: usize, change: impl Fn(NodeConfig) -> NodeConfig) {
        let started = start_node(change(self.config(node)));
        self.nodes[node] = Some(started);
    }

    fn has_all(&self, names: &[&str]) {
        for node in 0..self.nodes.len() {
            self.wait_until_caught_up(node);
            for name in names {
                let got = get(&self.client(node), name, Level::All).unwrap();
                assert_eq!(values(&got), [*name]);
            }
        }
    }

    pub(super) fn doctor(&self, node: usize) -> Vec<Finding> {
        match rt::block_on(self.client(node).ask(Question::Doctor)).unwrap() {
            Answer::Doctor(findings) => findings,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_cluster_goes_on_by_itself_after_all_nodes_were_put_back_at_once() {
    let mut cluster = Cluster::start(&[1, 2, 1]);
    put(&cluster.client(0), "early", "early", Level::All);
    cluster.kill_all();
    cluster.back_up_all();
    (0..3).for_each(|node| cluster.start_node(node));
    cluster.wait_until_whole();
    put(&cluster.client(1), "late", "late", Level::All);
    cluster.kill_all();
    (0..3).for_each(|node| cluster.put_back(node));
    (0..3).for_each(|node| cluster.start_node(node));
    cluster.wait_until_whole();
    cluster.has_all(&["early"]);
    put(&cluster.client(2), "new", "new", Level::All);
    cluster.has_all(&["early", "new"]);
}

#[test]
fn of_two_nodes_either_can_be_put_back() {
    for back in 0..2 {
        let mut cluster = Cluster::start(&[1, 1]);
        put(&cluster.client(0), "early", "early", Level::All);
        cluster.kill(back);
        cluster.copy(&format!("n{back}"), &format!("b{back}"));
        cluster.start_node(back);
        cluster.wait_until_whole();
        put(&cluster.client(0), "late", "late", Level::All);
        cluster.kill(back);
        cluster.put_back(back);
        cluster.start_node(back);
        cluster.wait_for(back, |status| status.waiting.is_empty());
        cluster.wait_until_whole();
        cluster.has_all(&["early", "late"]);
    }
}

#[test]
fn when_one_disk_is_gone_too_the_doctor_names_the_command_that_goes_on() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    put(&cluster.client(0), "early", "early", Level::All);
    cluster.kill_all();
    cluster.back_up_all();
    (0..3).for_each(|node| cluster.start_node(node));
    cluster.wait_until_whole();
    put(&cluster.client(1), "late", "late", Level::All);
    cluster.kill_all();
    for node in 0..2 {
        cluster.put_back(node);
        cluster.start_node(node);
    }
    let advice = eventually("the doctor names a command", || {
        let findings = cluster.doctor(0);
        let next = findings.iter().find(|one| one.next.contains("force-epoch"));
        // Until the node has heard from node 1, it waits for node 1, too.
        let told = next
            .filter(|one| one.what.contains("waiting for n2") && one.next.starts_with("Start n2."));
        told.map(|one| one.next.clone()).ok_or(format!("{findings:?}"))
    });
    assert!(advice.contains("are lost"), "{advice}");
    let left = advice.split("--left ").nth(1).unwrap().split(' ').next().unwrap();
    let left: Vec<String> = left.split(',').map(str::to_owned).collect();
    assert_eq!(left.len(), 2, "{advice}");
    let forced = rt::block_on(cluster.client(0).ask(Question::Force { left }));
    assert!(matches!(forced, Ok(Answer::Changed(_))), "{forced:?}");
    for node in 0..2 {
        cluster.wait_for(node, |status| status.members == 2 && status.health == "healthy");
    }
    assert_eq!(values(&get(&cluster.client(1), "early", Level::All).unwrap()), ["early"]);
}

/// The node starts in containers that each have their own `/dev/shm`, and then on the host again.
#[test]
fn a_restore_detection_file_that_is_merely_old_changes_nothing() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let ids = |cluster: &Cluster| -> Vec<_> {
        cluster.nodes.iter().map(|node| node.as_ref().unwrap().id()).collect()
    };
    let before = ids(&cluster);
    cluster.kill_all();
    let elsewhere = cluster.directory.path().join("elsewhere");
    fs::create_dir(&elsewhere).unwrap();
    for name in ["first", "second"] {
        let pages = || Some(elsewhere.clone());
        (0..3).for_each(|node| {
            cluster.start_changed(node, |config| NodeConfig { pages: pages(), ..config });
        });
        cluster.wait_until_whole();
        put(&cluster.client(0), name, name, Level::All);
        cluster.kill_all();
    }
    (0..3).for_each(|node| cluster.start_node(node));
    cluster.wait_until_whole();
    assert_eq!(ids(&cluster), before);
    cluster.has_all(&["first", "second"]);
}

#[test]
fn a_restore_detection_file_that_cannot_be_used_is_an_error_only_where_its_place_was_named() {
    let cluster = Cluster::start(&[1]);
    let no_place = cluster.directory.path().join("not there");
    let config = NodeConfig {
        pages: Some(no_place.clone()),
        listen: ([127, 0, 0, 1], 0).into(),
        ..node_config(cluster.directory.path().join("other"))
    };
    let refused = Node::start(config.clone()).unwrap_err();
    assert!(matches!(refused, StartError::Page { .. }), "{refused:?}");
    fs::create_dir(&no_place).unwrap();
    fs::set_permissions(&no_place, fs::Permissions::from_mode(0o700)).unwrap();
    start_node(config).stop();
}

#[test]
fn a_node_alone_goes_on_under_a_new_id_after_it_was_put_back() {
    let mut cluster = Cluster::start(&[1]);
    put(&cluster.client(0), "early", "early", Level::All);
    cluster.kill_all();
    cluster.back_up_all();
    cluster.start_node(0);
    put(&cluster.client(0), "late", "late", Level::All);
    let before = cluster.nodes[0].as_ref().unwrap().id();
    cluster.kill_all();
    cluster.put_back(0);
    cluster.start_node(0);
    cluster.wait_until_whole();
    assert_ne!(cluster.nodes[0].as_ref().unwrap().id(), before);
    cluster.has_all(&["early"]);
}
