//! The limits on the memory of the delete log and of copies.

use std::time::Duration;

use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::wire::{Basis, Put};

use super::super::cluster::{Cluster, Plan, ZoneLink};
use super::{frame, put};

#[test]
fn the_delete_log_keeps_to_its_memory_without_waiting_for_a_round() {
    const LIMIT: u64 = 40_000;
    let mut plan = Plan::default();
    plan.config.delete_log_bytes_max = LIMIT;
    let mut cluster = Cluster::new(plan);
    cluster.stop(3);
    let mut highest = 0;
    for number in 0..100 {
        let write = put(&format!("{number:04000}"), 1);
        let delete = Put { value: None, basis: Basis::Overwrite, ..write.clone() };
        for (request, put) in [(2 * number, write), (2 * number + 1, delete)] {
            cluster.client(1, frame(request, put));
            cluster.settle();
        }
        cluster.wait(Duration::from_millis(5));
        highest = highest.max(cluster.shard(1, Slot::FIRST).memory().delete_log);
    }
    assert!((LIMIT / 2..=LIMIT).contains(&highest), "{highest} bytes");
}

#[test]
fn one_step_trims_all_deletes_that_exceed_the_memory_of_the_log() {
    const LIMIT: u64 = 4_000;
    let mut plan = Plan::default();
    plan.config.delete_log_bytes_max = LIMIT;
    plan.config.members_per_step = 4;
    let mut cluster = Cluster::new(plan);
    cluster.stop(3);
    let write = |number: u64| put(&format!("{number:0100}"), 1);
    (0..200).for_each(|number| cluster.client(1, frame(number, write(number))));
    cluster.settle();
    for number in 0..200 {
        let delete = Put { value: None, basis: Basis::Overwrite, ..write(number) };
        cluster.client(1, frame(200 + number, delete));
    }
    cluster.settle();
    cluster.wait(Duration::from_millis(5));
    let memory = cluster.shard(1, Slot::FIRST).memory().delete_log;
    assert!(memory <= LIMIT, "{memory} bytes");
}

/// Lets a distant replica copy 12 values of 300 kB. Returns the most memory that the copies took at
/// one node.
fn memory_of_copies(copy_bytes_max: u64) -> u64 {
    let zones = ["a", "a", "b"].map(str::to_owned).to_vec();
    let mut plan = Plan { nodes: 3, zones, ..Plan::default() };
    plan.config.anti_entropy_interval = Duration::from_millis(200);
    plan.config.hint_bytes_max = 0;
    plan.config.copy_bytes_max = copy_bytes_max;
    let mut cluster = Cluster::new(plan);
    cluster.split(&[1, 2], &[3]);
    let writes = Vec::from_iter((0..12).map(|number| put(&format!("k{number}"), 300_000)));
    for (request, write) in (0..).zip(&writes) {
        cluster.client(1, frame(request, write.clone()));
        cluster.settle();
    }
    cluster.heal();
    let mut link = ZoneLink::new(5_000_000);
    let mut highest = 0;
    for _ in 0..3_000 {
        link.run(&mut cluster, Duration::from_millis(20));
        let copies = cluster.nodes().map(|node| cluster.shard(node, Slot::FIRST).memory().copies);
        highest = copies.fold(highest, u64::max);
        let store = &cluster.shard(3, Slot::FIRST).core.store;
        if writes.iter().all(|it| store.entry(Token::of(&it.key).slot(), &it.key).is_some()) {
            return highest;
        }
    }
    panic!("the copy never ends");
}

#[test]
fn values_that_exceed_the_memory_for_copies_are_copied_one_at_a_time() {
    assert!(memory_of_copies(256 << 20) > 600_000);
    let little = memory_of_copies(100_000);
    assert!((300_000..310_000).contains(&little), "{little} bytes");
}
