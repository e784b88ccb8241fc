//! Disks that are replaced by an operator who knows only the readiness probe.

use std::fs;

use ringdove::client::{Level, ProposedChange};
use ringdove::rt::block_on;

use super::{Cluster, eventually, get, put, values};

impl Cluster {
    fn wipe_and_start(&mut self, node: usize) {
        self.kill(node);
        fs::remove_dir_all(self.config(node).data).unwrap();
        self.start_node(node);
    }

    fn wait_until_ready(&self, node: usize) {
        eventually("the node is ready", || {
            let answer = self.http(node, "GET /health/ready?verbose", "");
            if answer.status == 200 { Ok(()) } else { Err(answer.text()) }
        });
    }
}

#[test]
fn no_key_is_lost_if_each_disk_is_wiped_as_soon_as_the_last_node_is_ready() {
    let mut cluster = Cluster::start(&[1, 2, 1, 1]);
    let client = cluster.client(0);
    (0..200).for_each(|number| put(&client, &format!("k{number}"), "v", Level::All));
    for node in 0..4 {
        cluster.wipe_and_start(node);
        cluster.wait_until_ready(node);
    }
    let client = cluster.client(3);
    for number in 0..200 {
        assert_eq!(values(&get(&client, &format!("k{number}"), Level::Quorum).unwrap()), ["v"]);
    }
}

#[test]
fn a_node_that_was_replaced_for_lack_of_its_volume_rejoins_when_it_has_that_again() {
    let mut cluster = Cluster::start(&[1, 1, 2]);
    put(&cluster.client(0), "kept", "old", Level::All);
    put(&cluster.client(0), "changed", "old", Level::All);
    cluster.kill(2);
    let data = cluster.config(2).data;
    let volume = data.with_extension("unmounted");
    fs::rename(&data, &volume).unwrap();
    cluster.start_node(2);
    cluster.wait_until_ready(2);
    block_on(cluster.client(0).put(&crate::key("changed"), "new").level(Level::All).send())
        .unwrap();

    cluster.kill(2);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&volume, &data).unwrap();
    let epoch = block_on(cluster.client(0).status()).unwrap().epoch;
    cluster.start_node(2);
    cluster.wait_for(0, |it| it.epoch > epoch && it.members == 3 && it.health == "healthy");
    cluster.wait_until_ready(2);
    for (key, value) in [("kept", "old"), ("changed", "new")] {
        assert_eq!(values(&get(&cluster.client(2), key, Level::All).unwrap()), [value]);
    }
}

#[test]
fn a_node_that_has_left_is_not_ready() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let leave = ProposedChange::Leave { member: "n2".to_owned(), lost: false };
    block_on(cluster.client(0).apply(vec![leave])).unwrap();
    eventually("it has left", || match cluster.http(2, "GET /health/ready?verbose", "") {
        it if it.status == 503 && it.text().contains("has left its cluster") => Ok(()),
        it => Err(it.text()),
    });
    assert_eq!(cluster.http(2, "GET /health/live", "").status, 200);
}

#[test]
fn a_wiped_node_serves_and_is_live_but_not_ready_until_it_has_its_data() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    put(&cluster.client(0), "k", "v", Level::All);
    block_on(cluster.client(0).apply(vec![ProposedChange::Pause])).unwrap();
    cluster.wipe_and_start(2);
    eventually("it serves", || match cluster.http(2, "GET /health/buckets", "").status {
        200 => Ok(()),
        status => Err(status.to_string()),
    });
    assert_eq!(values(&get(&cluster.client(2), "k", Level::Quorum).unwrap()), ["v"]);
    assert_eq!(cluster.http(2, "GET /health/live", "").status, 200);
    let ready = cluster.http(2, "GET /health/ready?verbose", "");
    let checks = ready.text();
    assert!(checks.contains("[-] data: this node replaces missing replicas"), "{checks}");
    assert_eq!(ready.status, 503);
    assert_eq!(cluster.http(0, "GET /health/ready", "").status, 200);
    let metrics = cluster.http(0, "GET /metrics", "").text();
    assert!(metrics.contains("\nringdove_findings{code=\"paused\",grade="), "{metrics}");

    block_on(cluster.client(0).apply(vec![ProposedChange::Resume])).unwrap();
    cluster.wait_until_ready(2);
}
