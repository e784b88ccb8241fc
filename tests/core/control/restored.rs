//! Nodes that were restored from backups while no quorum of the others was left.

use ringdove::control::{Ask, ControlState};

use super::changes::{ask, go_on_until};
use super::net::{Net, addr, seconds};

fn copies(net: &Net, places: &[usize]) -> Vec<ControlState> {
    places.iter().map(|place| net.nodes[*place].disk.clone()).collect()
}

/// Starts a node on a backup. It goes on under a new ID, as the server has it do.
fn restore(net: &mut Net, place: usize, backup: &ControlState) {
    let mut state = backup.clone();
    state.succeed(None, false, &mut net.dice.0);
    net.nodes[place].disk = state;
    net.start(place);
}

fn are_one_cluster(net: &Net, places: &[usize]) -> bool {
    let rings: Vec<_> = places.iter().map(|place| net.ring_of(*place)).collect();
    let names_all = |place: &usize| {
        let view = net.nodes[*place].view.as_ref();
        view.is_some_and(|view| view.ring.members.len() == places.len())
    };
    rings[0].is_some() && rings.iter().all(|ring| *ring == rings[0]) && places.iter().all(names_all)
}

/// The seeds of all are restored and wait; the other two, whom no seed list names, go on by an operator's word.
#[test]
fn restored_seeds_join_the_members_that_went_on_without_them() {
    let mut net = Net::empty(95);
    net.add_all(4, &[0, 1]);
    (0..2).for_each(|place| net.start(place));
    assert!(net.run_until(seconds(20.0), |net| are_one_cluster(net, &[0, 1])));
    // The backups know nothing of the two that join later.
    let backups = copies(&net, &[0, 1]);
    (2..4).for_each(|place| net.start(place));
    assert!(net.run_until(seconds(60.0), |net| are_one_cluster(net, &[0, 1, 2, 3])));
    // Members call the seeds for a while after their start.
    net.run(60.0);
    for (place, backup) in backups.iter().enumerate() {
        net.kill(place);
        restore(&mut net, place, backup);
    }
    net.run(30.0);
    for place in 0..2 {
        let waits = net.waiting(place);
        // What it waits for stays the same: it does not forget the others between two of their calls.
        for _ in 0..100 {
            net.run(0.1);
            assert_eq!(net.waiting(place), waits, "node {place}");
        }
    }
    let left = vec!["n3".to_owned(), "n4".to_owned()];
    let between = [(0, 2), (0, 3), (1, 2), (1, 3)];
    net.cut.extend(between.into_iter().flat_map(|(one, other)| [(one, other), (other, one)]));
    ask(&mut net, 2, Ask::Force { left }).expect("forced");
    // Nothing is wrong with the members now, and still they must look for those that wait.
    net.run(60.0);
    net.cut.clear();
    assert!(
        net.run_until(seconds(60.0), |net| are_one_cluster(net, &[0, 1, 2, 3])),
        "{:?}",
        [0, 1, 2, 3].map(|place| net.machine(place).doctor())
    );
}

/// One backup is from before its node was replaced, so nobody can stand in for the member that replaced it.
#[test]
fn a_backup_from_before_a_replacement_is_named_with_the_way_out() {
    let mut net = Net::empty(97);
    net.add_all(3, &[0, 1, 2]);
    (0..3).for_each(|place| net.start(place));
    assert!(net.run_until(seconds(20.0), |net| are_one_cluster(net, &[0, 1, 2])));
    let mut backups = copies(&net, &[0]);
    let replaced = net.nodes[0].disk.id;
    net.wipe(0);
    net.start(0);
    let joined = |net: &Net| net.nodes[0].view.is_some();
    assert!(net.run_until(seconds(60.0), joined));
    go_on_until(&mut net, 1, |ring| ring.member_by_id(replaced).is_none());
    assert!(net.run_until(seconds(20.0), |net| are_one_cluster(net, &[0, 1, 2])));
    backups.extend(copies(&net, &[1, 2]));
    (0..3).for_each(|place| net.kill(place));
    for (place, backup) in backups.iter().enumerate() {
        restore(&mut net, place, backup);
    }
    net.run(30.0);
    let said = format!("{:?}", net.machine(1).doctor());
    assert!(said.contains("is from before n1 replaced that node"), "{said}");
    ask(&mut net, 1, Ask::Force { left: vec!["n2".to_owned(), "n3".to_owned()] }).expect("forced");
    assert!(net.run_until(seconds(120.0), |net| are_one_cluster(net, &[0, 1, 2])));
}

/// The machines of a cluster come back after its backups were started elsewhere. No rule can keep them from going on,
/// so both sides say it, and the advised restart makes one cluster of them.
#[test]
fn originals_that_run_beside_their_restored_copies_are_told_and_can_join_them() {
    let mut net = Net::empty(96);
    net.add_all(6, &[0, 1, 2, 3, 4, 5]);
    for place in 0..3 {
        net.nodes[place].config.seeds.truncate(3);
        net.start(place);
    }
    assert!(net.run_until(seconds(20.0), |net| are_one_cluster(net, &[0, 1, 2])));
    let backups = copies(&net, &[0, 1, 2]);
    (0..3).for_each(|place| net.kill(place));
    for (at, backup) in backups.iter().enumerate() {
        restore(&mut net, 3 + at, backup);
    }
    net.run(10.0);
    // Without their restore-detection files they wait for an operator.
    let left = vec!["n1".to_owned(), "n2".to_owned(), "n3".to_owned()];
    ask(&mut net, 3, Ask::Force { left }).expect("forced");
    assert!(net.run_until(seconds(60.0), |net| are_one_cluster(net, &[3, 4, 5])));

    let seeds = (0..6).map(|place| addr(place).to_string());
    let seeds: Vec<String> = seeds.collect();
    for place in 0..3 {
        net.nodes[place].config.seeds.clone_from(&seeds);
        net.start(place);
    }
    net.run(12.0);
    assert!(are_one_cluster(&net, &[0, 1, 2]) && are_one_cluster(&net, &[3, 4, 5]));
    for place in 0..6 {
        let findings = net.machine(place).doctor();
        let two = findings.iter().find(|finding| finding.code == "two-lineages");
        assert!(two.is_some_and(|two| two.next.contains("--restored")), "{place}: {findings:?}");
    }

    (0..3).for_each(|place| net.kill(place));
    for place in 0..3 {
        let original = net.nodes[place].disk.clone();
        restore(&mut net, place, &original);
    }
    assert!(
        net.run_until(seconds(120.0), |net| are_one_cluster(net, &[0, 1, 2, 3, 4, 5])),
        "{:?}",
        [0, 1, 2, 3, 4, 5].map(|place| net.machine(place).doctor())
    );
}
