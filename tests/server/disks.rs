//! Directories and disks that are in use, slow or damaged: what a node refuses, and how it
//! recovers.

use std::path::Path;
use std::time::Duration;

use ringdove::client::Client;
use ringdove::rt;
use ringdove::server::{Node, NodeConfig, StartError, SyncMode};
use ringdove_protocol::wire::{Answer, Level, Question};

use super::{Cluster, eventually, free_addr, get, key, put, values};
use crate::start_node;
use crate::tools::client_options;
use crate::tools::node_config;

#[test]
fn a_directory_is_used_by_one_node_and_keeps_its_shards() {
    let mut cluster = Cluster::start(&[2]);
    let config = NodeConfig { listen: free_addr(), ..cluster.config(0) };
    let refused = Node::start(config.clone());
    assert!(matches!(refused, Err(StartError::Directory(_))), "{refused:?}");
    assert!(refused.unwrap_err().to_string().contains("in use by another process"));
    cluster.nodes[0].take().unwrap().stop();
    let other = Node::start(NodeConfig { shards: Some(4), ..config.clone() });
    assert!(matches!(other, Err(StartError::Shards { wanted: 4, has: 2 })), "{other:?}");
    start_node(NodeConfig { shards: None, ..config }).stop();
}

#[test]
fn a_start_that_fails_leaves_nothing_behind() {
    let home = tempfile::tempdir().unwrap();
    let names = |path: &Path| -> Vec<String> {
        let entries = std::fs::read_dir(path).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    };
    let (pages, used) = (home.path().join("pages"), home.path().join("used"));
    std::fs::create_dir(&pages).unwrap();
    std::fs::create_dir(&used).unwrap();
    std::fs::write(used.join("lock"), "not ours").unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let config = |data: &Path| NodeConfig {
        listen: taken.local_addr().unwrap(),
        pages: Some(pages.clone()),
        copies: 1,
        ..node_config(data)
    };
    for data in [home.path().join("new/n1"), used.clone()] {
        let refused = Node::start(config(&data));
        assert!(matches!(refused, Err(StartError::Listen { .. })), "{refused:?}");
    }
    let wrong = NodeConfig { listen: free_addr(), copies: 0, ..config(&home.path().join("new")) };
    assert!(matches!(Node::start(wrong), Err(StartError::Config(_))));
    assert!(!home.path().join("new").exists() && names(&pages).is_empty());
    assert_eq!(names(&used), ["lock"]);
    // A directory with data stays as it is.
    let config = |listen| NodeConfig { listen, ..config(&used) };
    start_node(config(free_addr())).stop();
    let before = names(&used);
    assert!(Node::start(config(taken.local_addr().unwrap())).is_err());
    assert_eq!((names(&used), before.len()), (before.clone(), 5), "{before:?}");
}

#[test]
fn acknowledgements_wait_for_the_disk_only_where_they_are_told_to() {
    for sync in [SyncMode::Always, SyncMode::Interval(Duration::from_secs(3600)), SyncMode::Os] {
        let directory = tempfile::tempdir().unwrap();
        let listen = free_addr();
        let pages = Some(directory.path().to_owned());
        let config = NodeConfig { listen, sync, pages, ..node_config(directory.path().join("n")) };
        let node = start_node(config.clone());
        let endpoint = [listen.to_string()];
        let connected = Client::open(&endpoint, client_options(), None);
        let client = rt::block_on(connected).unwrap();
        put(&client, "k", "v", Level::Quorum);
        let before = node.metrics();
        for number in 0..20 {
            let name = key(&format!("k{number}"));
            rt::block_on(client.put(&name, "v").send()).unwrap();
        }
        let spent = node.metrics().since(&before);
        // One client waits for each reply, so each write costs an append, and in mode `Always` an
        // fsync.
        assert_eq!(spent.appends, 20);
        assert_eq!(spent.syncs, if sync == SyncMode::Always { 20 } else { 0 });
        node.stop();
        let node = start_node(config);
        let client = rt::block_on(Client::open(&endpoint, client_options(), None)).unwrap();
        let got = get(&client, "k19", Level::Quorum).unwrap();
        assert_eq!(values(&got), ["v"]);
        node.stop();
    }
}

#[test]
fn a_damaged_log_comes_back_from_the_peers_once_it_is_moved_aside() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    let client = cluster.client(0);
    for number in 0..20 {
        put(&client, &format!("k{number}"), &format!("v{number}"), Level::All);
    }
    cluster.nodes[2].take().unwrap().kill();
    let shard = cluster.directory.path().join("n2/shard-0");
    let segment = shard.join("00000001.seg");
    let mut bytes = std::fs::read(&segment).unwrap();
    // The damage is in the body of the first batch, which later batches record as durable.
    bytes[60] ^= 1;
    std::fs::write(&segment, &bytes).unwrap();
    std::fs::rename(&shard, cluster.directory.path().join("moved")).unwrap();
    cluster.start_node(2);
    cluster.wait_until_whole();
    let back = cluster.client(2);
    eventually("the shard has its keys again", || {
        for number in 0..20 {
            let question = Question::Explain {
                bucket: "default".to_owned(),
                key: format!("k{number}").into_bytes(),
            };
            let answer = rt::block_on(back.ask(question)).map_err(|error| error.to_string())?;
            let Answer::Explain(told) = answer else { return Err("no explanation".to_owned()) };
            let holders = told.replicas.iter().filter(|replica| replica.values.len() == 1).count();
            if holders != 3 {
                return Err(format!("{holders} copies of k{number}"));
            }
        }
        Ok(())
    });
    // The restore-detection file shows a loss, so this replica counts only once it has caught up.
    cluster.wait_until_caught_up(2);
    assert_eq!(values(&get(&back, "k7", Level::All).unwrap()), ["v7"]);
}
