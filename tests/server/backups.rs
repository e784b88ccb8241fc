//! Backups of running nodes, and what happens to a cluster when one node, or all of them, are
//! restored from backups.

use std::fs;
use std::path::PathBuf;

use ringdove::rt;
use ringdove::server::{Node, NodeConfig, StartError, back_up, restore, restore_detached, verify};
use ringdove_control::ControlState;
use ringdove_core::storage::MetaFiles;
use ringdove_protocol::wire::Level;

use super::{Cluster, eventually, free_addr, get, key, put, values};
use crate::start_node;
use crate::tools::TIMEOUT;

impl Cluster {
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn back_up(&self, node: usize) {
        let backup = self.path(&format!("backup-{node}"));
        back_up(&self.path(&format!("n{node}")), &backup).unwrap();
        assert_eq!(verify(&backup).unwrap().damage, []);
    }

    /// Replaces the data directory of a stopped node by its backup.
    fn restore(&self, node: usize) {
        let data = self.path(&format!("n{node}"));
        fs::remove_dir_all(&data).unwrap();
        let (checked, written) = restore(&self.path(&format!("backup-{node}")), &data).unwrap();
        assert!(written.is_some(), "{:?}", checked.damage);
    }

    fn read(&self, node: usize, name: &str) -> Vec<String> {
        self.wait_until_caught_up(node);
        values(&get(&self.client(node), name, Level::All).unwrap())
    }

    /// The configuration of a node on this directory, at a new address and with the cluster's
    /// seeds. It becomes the last node.
    fn beside(&mut self, data: &str) -> NodeConfig {
        let config = NodeConfig { data: self.path(data), shards: None, ..self.config(0) };
        let listen = free_addr();
        self.addrs.push(listen);
        NodeConfig { listen, name: Some("trial".to_owned()), ..config }
    }

    /// Another directory for restore-detection files, as on another machine.
    fn other_machine(&self) -> Option<PathBuf> {
        fs::create_dir_all(self.path("elsewhere")).unwrap();
        Some(self.path("elsewhere"))
    }

    /// Checks that the three members have no fourth one, and still have the key `cart`.
    fn is_untouched(&self) {
        for node in 0..3 {
            self.wait_for(node, |status| status.members == 3 && status.health == "healthy");
        }
        assert_eq!(self.read(0, "cart"), ["tea"]);
    }

    fn id(&self, node: usize) -> ringdove_protocol::ring::NodeId {
        self.nodes[node].as_ref().unwrap().id()
    }
}

#[test]
fn a_node_restored_while_the_others_run_loses_nothing_and_brings_nothing_back() {
    let mut cluster = Cluster::start(&[1, 2, 1]);
    for name in ["kept", "replaced", "deleted"] {
        put(&cluster.client(0), name, "early", Level::All);
    }
    cluster.back_up(1);
    let client = cluster.client(0);
    let got = get(&client, "replaced", Level::All).unwrap();
    let replacing = client.put(&key("replaced"), "late").context(got.context).level(Level::All);
    rt::block_on(replacing.send()).unwrap();
    rt::block_on(client.delete(&key("deleted")).level(Level::All).send()).unwrap();
    put(&client, "new", "late", Level::All);
    let before = cluster.id(1);
    cluster.nodes[1].take().unwrap().stop();
    cluster.restore(1);
    // Without the restore-detection file, as on another machine, only the mark in `node.note` shows
    // the restore.
    let elsewhere = cluster.path("elsewhere");
    fs::create_dir(&elsewhere).unwrap();
    let start = |cluster: &mut Cluster| {
        let config = || NodeConfig { pages: Some(elsewhere.clone()), ..cluster.config(1) };
        let node = start_node(config());
        cluster.nodes[1] = Some(node);
        cluster.wait_for(1, |status| status.waiting.is_empty() && status.members == 3);
        cluster.wait_until_whole();
    };
    start(&mut cluster);
    let after = cluster.id(1);
    assert_ne!(after, before);
    for (name, value) in
        [("kept", &["early"][..]), ("replaced", &["late"]), ("deleted", &[]), ("new", &["late"])]
    {
        assert_eq!(cluster.read(1, name), value, "{name}");
    }
    cluster.nodes[1].take().unwrap().kill();
    start(&mut cluster);
    assert_eq!(cluster.id(1), after, "the mark is gone");
}

#[test]
fn all_nodes_restored_at_once_go_on_with_the_values_of_their_backups() {
    let mut cluster = Cluster::start(&[1, 2, 1]);
    put(&cluster.client(0), "early", "early", Level::All);
    (0..3).for_each(|node| cluster.back_up(node));
    put(&cluster.client(1), "late", "late", Level::All);
    for node in 0..3 {
        cluster.nodes[node].take().unwrap().stop();
        cluster.restore(node);
    }
    (0..3).for_each(|node| cluster.start_node(node));
    cluster.wait_until_whole();
    for node in 0..3 {
        assert_eq!(cluster.read(node, "early"), ["early"]);
        assert_eq!(cluster.read(node, "late"), [] as [&str; 0]);
    }
    put(&cluster.client(2), "new", "new", Level::All);
    assert_eq!(cluster.read(0, "new"), ["new"]);
}

/// Acquires a lease and releases it, and returns its fencing number.
fn next_fence(cluster: &Cluster, node: usize) -> u64 {
    let lease = cluster.client(node).lease(&key("leader"));
    let answer = rt::block_on(lease.acquire(TIMEOUT).send()).unwrap();
    let fence = answer.acquired().expect("no one holds it").fence;
    rt::block_on(async { lease.release(fence).await }).unwrap();
    fence
}

#[test]
fn fencing_numbers_grow_after_a_majority_was_restored() {
    let mut cluster = Cluster::start(&[1, 2, 1]);
    next_fence(&cluster, 0);
    (0..2).for_each(|node| cluster.back_up(node));
    cluster.nodes[2].take().unwrap().stop();
    cluster.wait_for_up(0, 2);
    // Only the two nodes that are restored know of these.
    let lost = (0..5).map(|_| next_fence(&cluster, 0)).max().unwrap();
    for node in 0..2 {
        cluster.nodes[node].take().unwrap().stop();
        cluster.restore(node);
    }
    (0..3).for_each(|node| cluster.start_node(node));
    cluster.wait_until_whole();
    (0..3).for_each(|node| cluster.wait_until_caught_up(node));
    let next = next_fence(&cluster, 2);
    assert!(next > lost, "{next} follows {lost}");
}

#[test]
fn fencing_numbers_grow_after_the_only_node_was_restored() {
    let mut cluster = Cluster::start(&[2]);
    cluster.back_up(0);
    let lost = (0..3).map(|_| next_fence(&cluster, 0)).max().unwrap();
    cluster.nodes[0].take().unwrap().stop();
    cluster.restore(0);
    cluster.start_node(0);
    let next = next_fence(&cluster, 0);
    assert!(next > lost, "{next} follows {lost}");
}

#[test]
fn a_member_with_a_damaged_note_rejoins_and_brings_nothing_back() {
    let mut cluster = Cluster::start(&[1, 1, 2]);
    put(&cluster.client(0), "cart", "tea", Level::All);
    put(&cluster.client(0), "deleted", "early", Level::All);
    cluster.back_up(2);
    rt::block_on(cluster.client(0).delete(&key("deleted")).level(Level::All).send()).unwrap();
    let data = cluster.path("n2");
    // The control state is intact, then in the restore-detection file, then only with the others.
    for (note, is_backup) in [("node.note", false), ("control.note", false), ("control.note", true)]
    {
        let before = cluster.id(2);
        cluster.kill(2);
        let mut config = NodeConfig { salvage: true, ..cluster.config(2) };
        if is_backup {
            config.pages = cluster.other_machine();
            fs::write(data.join(note), "damaged").unwrap();
            let refused = Node::start(config.clone()).unwrap_err().to_string();
            assert!(refused.contains("which cluster the data belongs to"), "{refused}");
            fs::remove_dir_all(&data).unwrap();
            cluster.copy("backup-2", "n2");
        }
        fs::write(data.join(note), "damaged").unwrap();
        cluster.nodes[2] = Some(start_node(config));
        assert_ne!(cluster.id(2), before);
        cluster.wait_for(2, |status| status.health == "healthy" && status.moves.is_empty());
        cluster.is_untouched();
        assert_eq!(cluster.read(2, "deleted"), [""; 0]);
    }
}

#[test]
fn a_node_that_lost_its_control_state_takes_the_retired_actors_from_its_log() {
    let mut cluster = Cluster::start(&[1]);
    put(&cluster.client(0), "cart", "tea", Level::All);
    let retired = |cluster: &Cluster| {
        let note = MetaFiles::read(&cluster.path("n0"), "control").unwrap().unwrap();
        ControlState::decode(&note).unwrap().ring.unwrap().dead.count()
    };
    for (round, salvage) in [(1, false), (2, true)] {
        cluster.nodes[0].take().unwrap().stop();
        let before = retired(&cluster);
        if salvage {
            fs::remove_file(cluster.path("n0/control.note")).unwrap();
        }
        // Without its restore-detection file the node draws a new actor ID, and retires the old one.
        let pages = cluster.path(&format!("boot-{round}"));
        fs::create_dir(&pages).unwrap();
        let config = NodeConfig { salvage, pages: Some(pages), ..cluster.config(0) };
        cluster.nodes[0] = Some(start_node(config));
        eventually("the ring lists more actors", || match retired(&cluster) {
            more if more > before => Ok(()),
            same => Err(format!("it lists {same}")),
        });
        assert_eq!(cluster.read(0, "cart"), ["tea"]);
        put(&cluster.client(0), &format!("k{round}"), "v", Level::All);
    }
}

#[test]
fn a_restore_that_did_not_finish_is_no_data_directory() {
    let mut cluster = Cluster::start(&[1]);
    put(&cluster.client(0), "k", "v", Level::All);
    cluster.back_up(0);
    cluster.nodes[0].take().unwrap().stop();
    cluster.restore(0);
    // A restore writes `node.note` last.
    let note = cluster.path("n0/node.note");
    let last = fs::read(&note).unwrap();
    fs::remove_file(&note).unwrap();
    let refused = Node::start(cluster.config(0)).unwrap_err();
    assert!(matches!(refused, StartError::Notes { .. }), "{refused:?}");
    assert!(refused.to_string().contains("restore that did not finish"), "{refused}");
    fs::write(&note, last).unwrap();
    cluster.start_node(0);
    assert_eq!(cluster.read(0, "k"), ["v"]);
}

#[test]
fn a_restored_trial_leaves_its_predecessor_alone_until_it_is_told_to_join() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    put(&cluster.client(0), "cart", "tea", Level::All);
    cluster.back_up(0);
    restore(&cluster.path("backup-0"), &cluster.path("trial")).unwrap();
    // The trial starts on the same machine while its predecessor restarts.
    let id = cluster.id(0);
    cluster.nodes[0].take().unwrap().stop();
    let config = cluster.beside("trial");
    let trial = start_node(config.clone());
    cluster.wait_for(3, |status| status.waiting.contains("once n0 has been down"));
    cluster.start_node(0);
    assert_eq!(cluster.id(0), id, "the trial did not touch its restore-detection file");
    cluster.wait_for(3, |status| status.waiting.contains("has seen n0 running"));
    assert!(rt::block_on(cluster.client(3).delete(&key("cart")).send()).is_err());
    cluster.is_untouched();

    trial.stop();
    let _trial = crate::start_node(NodeConfig { rejoin: true, ..config });
    cluster.wait_for(0, |status| status.members == 4);
}

#[test]
fn a_plain_copy_does_not_take_the_place_of_its_running_original() {
    // The copy has another address, or advertises that of the original; or only the other members
    // reach the original.
    for (same_address, cut_off) in [(false, false), (true, false), (false, true)] {
        let mut cluster = Cluster::start(&[1, 1, 1]);
        put(&cluster.client(0), "cart", "tea", Level::All);
        cluster.copy("n0", "copy");
        let advertise = same_address.then_some(cluster.addrs[0]);
        let config =
            NodeConfig { advertise, pages: cluster.other_machine(), ..cluster.beside("copy") };
        if cut_off {
            cluster.links.cut(config.listen, cluster.addrs[0]);
        }
        let copy = start_node(config);
        assert_ne!(copy.id(), cluster.id(0));
        cluster.wait_for(3, |status| status.waiting.contains("has seen n0 running"));
        cluster.is_untouched();
    }
}

#[test]
fn a_detached_backup_is_a_cluster_of_its_own_whatever_its_seeds() {
    let mut cluster = Cluster::start(&[2, 1, 1]);
    for name in ["cart", "other"] {
        put(&cluster.client(1), name, "tea", Level::All);
    }
    cluster.back_up(0);
    let (_, restored) =
        restore_detached(&cluster.path("backup-0"), &cluster.path("trial")).unwrap();
    let (_, coverage) = restored.unwrap();
    assert_eq!((coverage.share, coverage.catching_up), (1.0, false));
    // The detached node has the seeds of the live cluster, and the same directory for
    // restore-detection files.
    let config = cluster.beside("trial");
    let trial = start_node(config.clone());
    cluster.wait_for(3, |status| status.members == 1 && status.health == "degraded");
    assert_eq!(cluster.read(3, "cart"), ["tea"]);
    rt::block_on(cluster.client(3).delete(&key("cart")).send()).unwrap();
    cluster.is_untouched();
    trial.stop();

    // In the place of the member that it was made from, the live cluster's clients would reach it.
    cluster.nodes[0].take().unwrap().stop();
    let (listen, name) = (cluster.addrs[0], Some("n0".to_owned()));
    let trial = start_node(NodeConfig { listen, name, ..config.clone() });
    cluster.wait_for(1, |status| status.sentences.iter().any(|it| it.contains("another cluster")));
    eventually("it refuses requests for keys", || {
        match get(&cluster.client(0), "other", Level::All) {
            Err(error) if error.to_string().contains("a detached backup needs another") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    trial.stop();

    let trial = start_node(config);
    assert_eq!(
        (cluster.read(3, "cart"), cluster.read(3, "other")),
        (vec![], vec!["tea".to_owned()])
    );
    trial.stop();
    cluster.start_node(0);
    cluster.is_untouched();
}

#[test]
fn a_detached_backup_of_a_larger_cluster_says_that_it_is_a_part_and_can_grow() {
    let mut cluster = Cluster::start(&[1, 1, 1, 1]);
    (0..40).for_each(|number| put(&cluster.client(1), &format!("k{number}"), "v", Level::All));
    cluster.back_up(0);
    let (checked, restored) =
        restore_detached(&cluster.path("backup-0"), &cluster.path("trial")).unwrap();
    assert_eq!(restored.unwrap().1.share, 0.75);
    cluster.nodes.clear();
    let config = NodeConfig { seeds: Vec::new(), ..cluster.beside("trial") };
    let seeds = vec![config.listen.to_string()];
    let _trial = start_node(config);
    let config = NodeConfig { seeds, name: None, ..cluster.beside("second") };
    let _second = start_node(config);
    cluster.wait_for(5, |status| {
        status.members == 2 && status.health == "healthy" && status.moves.is_empty()
    });
    let served = (0..40).filter(|number| cluster.read(5, &format!("k{number}")) == ["v"]).count();
    assert!(served as u64 == checked.keys && (1..40).contains(&served), "{served} keys");
}

#[test]
fn incomplete_copies_are_damaged() {
    let mut cluster = Cluster::start(&[1]);
    // Enough for a second segment.
    (0..3).for_each(|number| {
        put(&cluster.client(0), &format!("k{number}"), &"x".repeat(500_000), Level::All)
    });
    cluster.back_up(0);
    cluster.nodes[0].take().unwrap().stop();
    let damaged = |dir: &str| -> Vec<String> {
        verify(&cluster.path(dir)).unwrap().damage.into_iter().map(|it| it.file).collect()
    };
    let cut_short = |dir: &str| {
        for file in
            fs::read_dir(cluster.path(dir).join("shard-0")).unwrap().map(|it| it.unwrap().path())
        {
            if !file.ends_with("00000001.seg") {
                fs::remove_file(file).unwrap();
            }
        }
    };
    cluster.copy("backup-0", "part");
    fs::remove_file(cluster.path("part/backup.manifest")).unwrap();
    cut_short("part");
    assert_eq!(damaged("part"), ["backup.manifest"]);
    fs::write(cluster.path("part/lock"), "").unwrap();
    assert_eq!(damaged("part"), ["backup.manifest"], "its note has a mark");
    // In backups of earlier releases, `node.note` is a plain copy of the data directory's.
    fs::remove_file(cluster.path("part/lock")).unwrap();
    fs::copy(cluster.path("n0/node.note"), cluster.path("part/node.note")).unwrap();
    assert_eq!(damaged("part"), ["backup.manifest"]);

    cluster.copy("n0", "plain");
    assert_eq!(damaged("plain"), [""; 0]);
    cut_short("plain");
    assert_eq!(damaged("plain"), ["shard-0"]);
}

#[test]
fn a_backup_that_is_copied_into_place_by_hand_counts_as_restored() {
    let mut cluster = Cluster::start(&[1]);
    put(&cluster.client(0), "k", "v", Level::All);
    cluster.back_up(0);
    let before = cluster.id(0);
    cluster.nodes[0].take().unwrap().stop();
    cluster.copy("backup-0", "copy");
    let config = NodeConfig { pages: cluster.other_machine(), ..cluster.beside("copy") };
    let node = start_node(config);
    assert_ne!(node.id(), before);
    assert_eq!(cluster.read(1, "k"), ["v"]);
    node.stop();
    assert_eq!(verify(&cluster.path("copy")).unwrap().damage, []);
}

/// A backup copies the logs first and the ring last, so its ring may list retired actors that its
/// logs still use.
#[test]
fn a_detached_backup_keeps_the_values_of_actors_that_were_retired_while_it_was_made() {
    let mut cluster = Cluster::start(&[1]);
    put(&cluster.client(0), "cart", "tea", Level::All);
    cluster.back_up(0);
    cluster.kill(0);
    // Without its restore-detection file the node draws a new actor ID, and retires the old one.
    let config = NodeConfig { pages: cluster.other_machine(), ..cluster.config(0) };
    let node = start_node(config);
    eventually("the ring lists the actor", || {
        let note = MetaFiles::read(&cluster.path("n0"), "control").unwrap().unwrap();
        let ring = ControlState::decode(&note).unwrap().ring.unwrap();
        if ring.dead.is_empty() { Err("it lists none".to_owned()) } else { Ok(()) }
    });
    node.stop();
    back_up(&cluster.path("n0"), &cluster.path("later")).unwrap();
    restore_detached(&cluster.path("later"), &cluster.path("trial")).unwrap();
    fs::remove_dir_all(cluster.path("trial/shard-0")).unwrap();
    cluster.copy("backup-0/shard-0", "trial/shard-0");
    let _trial = start_node(cluster.beside("trial"));
    assert_eq!(cluster.read(1, "cart"), ["tea"]);
}
