//! Nodes that were restored from backups: while no quorum of the others was left, or beside their
//! predecessors.

use ringdove_control::{Ask, ControlState, Predecessor};
use ringdove_protocol::ring::steps::Stage;
use ringdove_protocol::wire::ProposedChange;

use super::changes::{ask, change, go_on_until, rests, some_report};
use super::net::{Net, addr, finding, seconds};

fn copies(net: &Net, places: &[usize]) -> Vec<ControlState> {
    places.iter().map(|place| net.nodes[*place].disk.clone()).collect()
}

/// Starts a node on a backup, under a new ID as the server would.
fn restore(net: &mut Net, place: usize, backup: &ControlState) {
    net.nodes[place].disk = restored(net, backup.clone());
    net.start(place);
}

fn restored(net: &mut Net, mut state: ControlState) -> ControlState {
    let predecessor = state.as_predecessor(None);
    state.succeed(None, false, &mut net.rng.0);
    state.set_predecessor(predecessor);
    state
}

pub fn are_one_cluster(net: &Net, places: &[usize]) -> bool {
    are_one_cluster_of(net, places, places.len())
}

fn are_one_cluster_of(net: &Net, places: &[usize], members: usize) -> bool {
    let rings: Vec<_> = places.iter().map(|place| net.ring_of(*place)).collect();
    let names_all = |place: &usize| {
        let view = net.nodes[*place].view.as_ref();
        view.is_some_and(|view| view.ring.members.len() == members)
    };
    rings[0].is_some() && rings.iter().all(|ring| *ring == rings[0]) && places.iter().all(names_all)
}

/// All seeds are restored and wait. The other two members, which no seed list names, continue after
/// `force-epoch`.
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
    for (place, backup) in backups.iter().enumerate() {
        net.kill(place);
        restore(&mut net, place, backup);
    }
    net.run(30.0);
    for place in 0..2 {
        let waits = net.waiting(place);
        // The reason for waiting stays the same, because the node does not forget the members
        // between two of their hellos.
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

/// One backup is from before its node was replaced, so no node can stand in for the member that
/// replaced it.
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

/// Some partitions have only restored replicas, and would go back. The others would keep the later writes.
#[test]
fn a_rollback_waits_if_a_member_that_joined_after_the_backups_has_its_data() {
    let mut net = Net::cluster(98, 3);
    assert!(net.run_until(seconds(20.0), |net| are_one_cluster(net, &[0, 1, 2])));
    let backups = copies(&net, &[0, 1, 2]);
    let later = net.add(&[0, 1, 2]);
    net.start(later);
    assert!(net.run_until(seconds(60.0), |net| are_one_cluster(net, &[0, 1, 2, 3])));
    go_on_until(&mut net, 0, rests);
    net.run(5.0);
    (0..3).for_each(|place| net.kill(place));
    for (place, backup) in backups.iter().enumerate() {
        let mut state = backup.clone();
        // The restore-detection file is still there, and remembers the newest ring.
        let file = net.nodes[place].disk.clone();
        state.succeed(Some(&file), true, &mut net.rng.0);
        net.nodes[place].disk = state;
        net.start(place);
    }
    net.run(60.0);
    assert!((0..3).all(|place| net.ring_of(place).is_none()));
    let said = format!("{:?}", net.machine(0).doctor());
    assert!(said.contains("n4 joined after the backups"), "{said}");
    assert!(
        said.contains("For a whole rollback, stop n4 for 15 s, run `ringdove force-epoch"),
        "{said}"
    );
    let told = net.machine(later).doctor();
    assert!(told.len() == 1 && told[0].what.contains("joined since their backups"), "{told:?}");

    net.kill(later);
    net.run(20.0);
    let said = format!("{:?}", net.machine(0).doctor());
    assert!(said.contains("To accept the mixture, start n4 and ask again"), "{said}");
    let left = ["n1", "n2", "n3"].map(str::to_owned).to_vec();
    ask(&mut net, 0, Ask::Force { left }).expect("forced");
    assert!(net.run_until(seconds(60.0), |net| are_one_cluster(net, &[0, 1, 2])));
    // A supervisor starts the later member again, with its data.
    net.start(later);
    net.run(90.0);
    assert!(are_one_cluster(&net, &[0, 1, 2]));
    assert!(net.waiting(later).contains("was rolled back"), "{}", net.waiting(later));
    assert!(net.nodes[later].view.as_ref().is_some_and(|view| view.is_retired));
    let said = format!("{:?}", net.machine(0).doctor());
    assert!(
        said.contains("with an empty data directory") && !said.contains("--restored"),
        "{said}"
    );
    net.wipe(later);
    net.start(later);
    assert!(net.run_until(seconds(60.0), |net| are_one_cluster(net, &[0, 1, 2, 3])));
}

/// The machines of a cluster come back after its backups were started elsewhere. No rule can keep
/// them from running, so both sides report it, and the advised restart makes them one cluster.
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
        assert_eq!(net.machine(place).status_part().health, "degraded");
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

/// As a pod whose volume was restored, and whose seed is the name of all pods.
#[test]
fn a_copy_at_another_address_joins_through_a_name_that_includes_itself() {
    let mut net = Net::empty(98);
    net.add_all(3, &[]);
    net.names.insert("peers:7400".to_owned(), (0..4).map(addr).collect());
    for place in 0..3 {
        net.nodes[place].config.seeds = vec!["peers:7400".to_owned()];
        net.nodes[place].config.expect = Some(3);
        net.start(place);
    }
    assert!(net.run_until(seconds(20.0), |net| are_one_cluster(net, &[0, 1, 2])));
    let backup = net.nodes[0].disk.clone();
    net.kill(0);
    (net.nodes[0].addr, net.nodes[0].config.advertise) = (addr(3), addr(3));
    restore(&mut net, 0, &backup);
    assert!(net.run_until(seconds(90.0), |net| net.nodes[0].view.is_some()), "{}", net.waiting(0));
}

/// The index of the node that runs on a backup of the first of three members.
const COPY: usize = 3;

/// Three members, and a fourth node with a restored backup of the first, which is not started yet.
fn with_copy(seed: u64, seeds: &[usize]) -> Net {
    let mut net = Net::cluster(seed, 3);
    assert!(net.run_until(seconds(20.0), |net| are_one_cluster(net, &[0, 1, 2])));
    net.add(seeds);
    let backup = net.nodes[0].disk.clone();
    net.nodes[COPY].disk = restored(&mut net, backup);
    net
}

/// Runs for some seconds, in which the copy must stay out, and say these words at the end.
fn stays_out(net: &mut Net, length: f64, words: &str) {
    let before = net.ring_of(1);
    net.run(length);
    assert_eq!((net.ring_of(COPY), net.ring_of(1)), (None, before));
    assert!(net.waiting(COPY).contains(words), "{}", net.waiting(COPY));
}

#[test]
fn a_copy_that_has_seen_its_predecessor_never_joins_unasked() {
    let mut net = with_copy(101, &[0, 1, 2]);
    net.start(COPY);
    stays_out(&mut net, 40.0, "has seen n1 running");
    assert!(net.machine(COPY).doctor()[0].next.contains("--rejoin"));
    let forced = ask(&mut net, COPY, Ask::Force { left: vec!["n1".to_owned()] });
    assert!(forced.is_err_and(|why| why.contains("nothing was forced")));
    // A forgotten trial must not use a later outage, even if it is restarted meanwhile.
    net.kill(0);
    net.kill(COPY);
    net.start(COPY);
    stays_out(&mut net, 60.0, "has seen n1 running");
    net.kill(COPY);
    net.nodes[COPY].disk.set_predecessor(None);
    net.start(COPY);
    assert!(net.run_until(seconds(30.0), |net| net.ring_of(COPY).is_some()));
}

#[test]
fn members_tell_a_copy_of_a_predecessor_that_it_cannot_reach() {
    let mut net = with_copy(102, &[0, 1, 2]);
    net.cut.extend([(0, COPY), (COPY, 0)]);
    net.start(COPY);
    stays_out(&mut net, 45.0, "has seen n1 running");
}

#[test]
fn a_copy_does_not_use_the_restart_of_its_predecessor() {
    let mut net = with_copy(103, &[0, 1, 2]);
    net.stop(0);
    net.start(COPY);
    stays_out(&mut net, 25.0, "once n1 has been down for 30 s");
    net.start(0);
    stays_out(&mut net, 40.0, "has seen n1 running");
}

#[test]
fn a_copy_that_was_cut_off_from_all_members_does_not_join_when_it_reaches_them() {
    let mut net = with_copy(104, &[0, 1, 2]);
    net.cut.extend((0..3).flat_map(|member| [(member, COPY), (COPY, member)]));
    net.start(COPY);
    stays_out(&mut net, 45.0, "waiting for n");
    net.cut.clear();
    stays_out(&mut net, 10.0, "has seen n1 running");
}

#[test]
fn a_copy_of_a_dead_member_joins_at_another_address_if_it_has_seeds() {
    let mut net = with_copy(105, &[COPY]);
    net.kill(0);
    net.start(COPY);
    stays_out(&mut net, 60.0, "no seeds");
    net.kill(COPY);
    net.nodes[COPY].config.seeds = vec![addr(1).to_string()];
    net.start(COPY);
    // The members know for how long the predecessor has been down, so nothing is waited for again.
    assert!(net.run_until(seconds(10.0), |net| net.ring_of(COPY).is_some()));
}

/// The old node may return, so only an operator replaces it.
#[test]
fn doctor_names_the_command_that_replaces_a_member_with_its_restored_copy() {
    for name in ["n1", "other"] {
        let mut net = with_copy(108, &[0, 1, 2]);
        net.nodes[COPY].config.name = name.to_owned();
        net.kill(0);
        net.start(COPY);
        assert!(net.run_until(seconds(60.0), |net| are_one_cluster_of(net, &[1, 2, COPY], 4)));
        net.run(10.0);
        let command = format!("apply replace {} {}`", net.nodes[0].disk.id, net.machine(COPY).id());
        for place in [1, 2, COPY] {
            let down = finding(&net, place, "down").expect("the old member stays");
            assert!(down.next.contains(&command), "{name}, {place}: {down:?}");
            assert_eq!(finding(&net, place, "same-name"), None);
        }
    }
}

/// Partitions that move to the restored copy keep their old copies for the predecessor, which is
/// down. The advice for them must not be to start it.
#[test]
fn old_copies_that_wait_for_a_restored_members_predecessor_advise_to_replace_it() {
    for name in ["n1", "other"] {
        let mut net = with_copy(109, &[0, 1, 2]);
        net.nodes[COPY].config.name = name.to_owned();
        net.kill(0);
        net.start(COPY);
        assert!(net.run_until(seconds(60.0), |net| are_one_cluster_of(net, &[1, 2, COPY], 4)));
        for _ in 0..100 {
            // A real shard drops its old copy only once all replicas have caught up.
            some_report(&mut net, |report| report.stage != Stage::Dropped);
            net.run(0.3);
        }
        let (old, new) = (net.nodes[0].disk.id, net.machine(COPY).id());
        for place in [1, 2, COPY] {
            let findings = net.machine(place).doctor();
            let kept = findings.iter().find(|it| it.what.contains("extra copies until n1"));
            let kept = kept.expect("copies are kept for the predecessor");
            let command = format!("apply replace {old} {new}`");
            assert!(kept.next.contains(&command), "{name}, {place}: {kept:?}");
            assert!(findings.iter().all(|it| !it.next.contains("Start n1")), "{findings:?}");
        }
        // The advised command ends the wait.
        let (member, with) = (old.to_string(), Some(new.to_string()));
        change(&mut net, 1, &[ProposedChange::Replace { member, zone: None, with, lost: true }])
            .expect("decided");
        go_on_until(&mut net, 1, rests);
        assert_eq!(finding(&net, 1, "old-copies"), None);
    }
}

#[test]
fn a_copy_stays_out_while_a_node_runs_that_has_replaced_its_predecessor() {
    let mut net = with_copy(106, &[0, 1, 2]);
    let replaced = net.nodes[0].disk.id;
    net.wipe(0);
    net.start(0);
    assert!(net.run_until(seconds(60.0), |net| net.nodes[0].view.is_some()));
    go_on_until(&mut net, 1, |ring| ring.member_by_id(replaced).is_none());
    assert!(net.run_until(seconds(20.0), |net| are_one_cluster(net, &[0, 1, 2])));
    net.start(COPY);
    stays_out(&mut net, 40.0, "has seen n1 running");
}

#[test]
fn a_copy_at_the_old_address_of_a_predecessor_that_has_moved_stays_out() {
    let mut net = with_copy(107, &[1, 2]);
    // The backup was made while its node had the address that the copy has now.
    let moved = net.nodes[COPY].disk.predecessor().cloned();
    net.nodes[COPY].disk.set_predecessor(moved.map(|it| Predecessor { addr: addr(COPY), ..it }));
    net.start(COPY);
    stays_out(&mut net, 20.0, "has seen n1 running");
}
