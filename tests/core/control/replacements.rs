//! Machines that come back empty: whom they replace, what they inherit, and when they are ready.

use ringdove_control::Ask;
use ringdove_protocol::ring::{Member, NodeId};
use ringdove_protocol::wire::ProposedChange;

use super::changes::{ask, change, five, go_on_until, leave, ring, settle};
use super::net::{Net, finding, seconds};
use super::readiness::unready;

fn member(net: &Net, id: NodeId) -> Option<&Member> {
    ring(net, 0).member_by_id(id)
}

pub fn await_admission(net: &mut Net, place: usize) -> Member {
    let id = net.nodes[place].disk.id;
    let is_admitted = |net: &Net| net.nodes[place].view.is_some() && member(net, id).is_some();
    assert!(net.run_until(seconds(60.0), is_admitted), "{}", net.waiting(place));
    member(net, id).expect("it was admitted").clone()
}

/// Starts a new node with the name of another, at an address of its own.
fn start_namesake(net: &mut Net, of: usize, replaces_by_name: bool) -> usize {
    let new = net.add(&[0, 1]);
    net.nodes[new].config.name = net.nodes[of].config.name.clone();
    net.nodes[new].replaces_by_name = replaces_by_name;
    net.start(new);
    new
}

/// Starts a stopped node's directory on the machine `to`, with `--restored` and `--replace-by-name`.
fn start_restored(net: &mut Net, from: usize, to: usize) {
    let mut state = net.nodes[from].disk.clone();
    let predecessor = state.as_predecessor(Some(net.nodes[from].addr));
    state.succeed(None, false, &mut net.rng.0);
    state.set_predecessor(predecessor);
    net.nodes[to].config.name = net.nodes[from].config.name.clone();
    net.nodes[to].disk = state;
    net.nodes[to].replaces_by_name = true;
    net.nodes[to].has_own_disk = true;
    net.start(to);
}

fn remembered_ids(net: &Net) -> Vec<NodeId> {
    ring(net, 0).away.iter().map(|away| away.id).collect()
}

fn zone(name: &str, zone: &str) -> ProposedChange {
    ProposedChange::Zone { member: name.to_owned(), zone: zone.to_owned() }
}

#[test]
fn a_wiped_node_is_ready_only_once_all_its_partitions_are_whole_again() {
    let mut net = five(1);
    net.wipe(3);
    net.start(3);
    await_admission(&mut net, 3);
    net.run(60.0);
    let why = unready(&net, 3).expect("its shards have copied nothing");
    assert!(why.starts_with("this node replaces missing replicas, and has yet to copy"), "{why}");
    assert!([0, 1, 2, 4].iter().all(|place| unready(&net, *place).is_none()));
    let status = net.machine(0).status_part().sentences.join(" ");
    assert!(status.contains("lost data is being copied again"), "{status}");
    assert!(!status.contains("Start or reconnect"), "{status}");
    // A restart does not make it forget.
    net.kill(3);
    net.start(3);
    await_admission(&mut net, 3);
    assert!(unready(&net, 3).is_some());
    settle(&mut net, 3);
    assert_eq!(unready(&net, 3), None);
}

#[test]
fn a_node_that_only_joins_is_ready_at_once_although_a_member_is_down() {
    let mut net = five(2);
    net.kill(3);
    let new = net.add(&[0]);
    net.start(new);
    await_admission(&mut net, new);
    net.run(10.0);
    assert_eq!(unready(&net, new), None);
}

#[test]
fn a_node_replaces_the_member_of_its_name_with_its_weight_and_zone() {
    let mut net = five(3);
    let weight = ProposedChange::Weight { member: "n4".to_owned(), weight: 2 };
    change(&mut net, 0, &[weight, zone("n4", "attic")]).expect("decided");
    settle(&mut net, 0);
    let old = net.nodes[3].disk.id;
    net.kill(3);
    let new = start_namesake(&mut net, 3, true);
    net.run(20.0);
    let waiting = net.waiting(new);
    assert!(waiting.contains("replaces the member n4 once that has been down"), "{waiting}");
    let successor = await_admission(&mut net, new);
    assert_eq!((successor.weight, successor.zone.as_str()), (2, "attic"));
    assert!(unready(&net, new).is_some());
    settle(&mut net, new);
    assert_eq!(unready(&net, new), None);
    assert_eq!((ring(&net, new).members.len(), ring(&net, new).member_by_id(old)), (5, None));
}

#[test]
fn a_member_that_runs_or_only_restarts_is_not_replaced_by_name() {
    let mut net = five(4);
    let before = net.ring_of(0);
    let new = start_namesake(&mut net, 3, true);
    net.run(60.0);
    net.kill(3);
    net.run(20.0);
    net.start(3);
    net.run(60.0);
    assert_eq!((net.ring_of(0), net.ring_of(new)), (before, None));
}

#[test]
fn a_member_is_replaced_by_name_only_once_a_quorum_misses_it() {
    for count in [3, 4, 5] {
        let mut net = Net::cluster(14, count);
        net.run(20.0);
        let mut by_age = Vec::from_iter(0..count);
        by_age.sort_by_key(|place| member(&net, net.nodes[*place].disk.id).map(|it| it.number));
        let old = by_age[count - 1];
        let cut_from = |net: &mut Net, place| net.cut.extend([(place, old), (old, place)]);
        // The leader is among them, and they are one member short of a quorum.
        let minority = (count - 1) / 2;
        by_age[..minority].iter().for_each(|place| cut_from(&mut net, *place));
        let new = start_namesake(&mut net, old, true);
        net.run(120.0);
        assert_eq!(net.ring_of(new), None, "of {count}");
        assert!(net.waiting(new).contains("a quorum of the members"), "{}", net.waiting(new));
        cut_from(&mut net, by_age[minority]);
        net.run(25.0);
        assert_eq!(net.ring_of(new), None, "of {count}: the last one has not waited for long");
        assert!(net.run_until(seconds(30.0), |net| net.nodes[new].view.is_some()), "of {count}");
    }
}

#[test]
fn the_younger_of_two_members_is_replaced_by_name() {
    let mut net = Net::cluster(15, 2);
    net.run(20.0);
    let old = net.nodes[1].disk.id;
    net.kill(1);
    let new = start_namesake(&mut net, 1, true);
    await_admission(&mut net, new);
    settle(&mut net, 0);
    assert_eq!((ring(&net, 0).members.len(), remembered_ids(&net)), (2, vec![old]));
}

#[test]
fn a_disk_that_was_replaced_by_name_is_remembered_until_it_is_given_up() {
    let mut net = five(16);
    let old = net.nodes[3].disk.id;
    net.kill(3);
    let new = start_namesake(&mut net, 3, true);
    await_admission(&mut net, new);
    // The new node's own disk is gone for certain, which says nothing about the old one.
    net.wipe(new);
    net.start(new);
    await_admission(&mut net, new);
    settle(&mut net, 0);
    assert_eq!(remembered_ids(&net), [old]);
    let id = format!("{:.8}", old.to_string());
    let reminder = finding(&net, 0, "left-while-down").expect("a reminder");
    assert!(reminder.what.starts_with("The former n4 was removed"), "{reminder:?}");
    assert!(reminder.next.contains(&format!("apply leave {id} --lost")), "{reminder:?}");
    change(&mut net, 0, &[leave(&id, true)]).expect("decided");
    assert_eq!((ring(&net, 0).members.len(), remembered_ids(&net)), (5, vec![]));
}

#[test]
fn a_replaced_node_rejoins_beside_its_replacement_at_any_address_and_time() {
    for (has_moved, is_removed) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut net = five(17);
        net.kill(3);
        let new = start_namesake(&mut net, 3, true);
        let replacement = await_admission(&mut net, new).id;
        if is_removed {
            settle(&mut net, 0);
        }
        net.run(5.0);
        let place = if has_moved { net.add(&[0, 1]) } else { 3 };
        start_restored(&mut net, 3, place);
        let rejoined = await_admission(&mut net, place).id;
        settle(&mut net, 0);
        let case = format!("moved: {has_moved}, removed: {is_removed}");
        assert!([replacement, rejoined].iter().all(|id| member(&net, *id).is_some()), "{case}");
        assert_eq!((ring(&net, 0).members.len(), remembered_ids(&net)), (6, vec![]), "{case}");

        // Of the two members with that name, a new node replaces the one that is down.
        net.kill(new);
        net.run(10.0);
        let next = start_namesake(&mut net, 3, true);
        await_admission(&mut net, next);
        go_on_until(&mut net, 0, |ring| ring.member_by_id(replacement).is_none());
        assert!(member(&net, rejoined).is_some_and(|it| !it.leaving), "{case}");
    }
}

#[test]
fn a_backup_does_not_pass_for_the_disk_that_was_replaced_by_name() {
    let mut net = five(18);
    let old = net.nodes[3].disk.id;
    net.kill(3);
    let new = start_namesake(&mut net, 3, true);
    await_admission(&mut net, new);
    settle(&mut net, 0);
    let trial = net.add(&[0, 1]);
    start_restored(&mut net, 3, trial);
    net.kill(trial);
    net.nodes[trial].has_own_disk = false;
    net.start(trial);
    net.run(90.0);
    assert_eq!((net.ring_of(trial), remembered_ids(&net)), (None, vec![old]));
}

#[test]
fn without_the_setting_a_node_joins_and_is_not_ready_while_its_namesake_is_down() {
    let mut net = five(5);
    net.kill(3);
    net.run(10.0);
    let new = start_namesake(&mut net, 3, false);
    await_admission(&mut net, new);
    net.run(40.0);
    assert_eq!(ring(&net, 0).members.len(), 6);
    let why = unready(&net, new).expect("its namesake is down");
    let command = format!("apply replace {} {}", net.nodes[3].disk.id, net.nodes[new].disk.id);
    assert!(why.contains(&command), "{why}");
    net.start(3);
    assert!(net.run_until(seconds(20.0), |net| unready(net, new).is_none()));
}

#[test]
fn a_lost_disk_does_not_cancel_a_leave() {
    let mut net = five(6);
    change(&mut net, 0, &[leave("n4", false)]).expect("decided");
    net.wipe(3);
    net.start(3);
    net.run(60.0);
    settle(&mut net, 0);
    assert!(ring(&net, 0).members.iter().all(|member| member.name != "n4"));
}

#[test]
fn a_member_without_a_zone_takes_that_of_the_one_that_it_is_told_to_replace() {
    let mut net = five(7);
    change(&mut net, 0, &[zone("n4", "attic"), ProposedChange::Manual(true)]).expect("decided");
    settle(&mut net, 0);
    let new = net.add(&[0]);
    net.start(new);
    let id = await_admission(&mut net, new).id;
    let with = Some("n6".to_owned());
    let replace =
        ProposedChange::Replace { member: "n4".to_owned(), zone: None, with, lost: false };
    change(&mut net, 0, &[replace]).expect("decided");
    settle(&mut net, 0);
    assert_eq!(member(&net, id).map(|member| member.zone.as_str()), Some("attic"));
}

#[test]
fn the_ring_records_a_new_name_so_that_it_outlasts_every_process() {
    let mut net = five(8);
    let id = net.nodes[3].disk.id;
    net.kill(3);
    net.nodes[3].config.name = "hal".to_owned();
    net.start(3);
    let is_renamed = |net: &Net| member(net, id).is_some_and(|member| member.name == "hal");
    assert!(net.run_until(seconds(20.0), is_renamed));
    net.run(5.0);
    (0..5).for_each(|place| net.kill(place));
    [0, 1, 2, 4].into_iter().for_each(|place| net.start(place));
    net.run(10.0);
    assert!(net.machine(0).members().iter().any(|line| line.name == "hal"));
    let new = start_namesake(&mut net, 3, true);
    await_admission(&mut net, new);
    settle(&mut net, 0);
    assert_eq!(member(&net, id), None);
}

#[test]
fn a_new_member_that_is_heard_before_its_ring_is_not_called_a_stranger_afterwards() {
    let mut net = five(9);
    let late = 4;
    let others = Vec::from_iter((0..5).filter(|place| *place != late));
    let new = net.add(&others[..1]);
    net.cut.extend(others.iter().map(|other| (*other, late)));
    net.start(new);
    assert!(net.run_until(seconds(30.0), |net| net.nodes[new].view.is_some()));
    net.run(3.0);
    net.cut.clear();
    assert!(net.run_until(seconds(20.0), |net| ring(net, late).members.len() == 6));
    assert_eq!(finding(&net, late, "not-a-member"), None);
}

#[test]
fn nodes_that_join_after_a_forced_epoch_are_ready_only_with_their_copies() {
    let mut net = Net::cluster(10, 3);
    net.run(10.0);
    (1..3).for_each(|place| net.wipe(place));
    net.run(30.0);
    ask(&mut net, 0, Ask::Force { left: vec!["n1".to_owned()] }).expect("forced");
    for place in 1..3 {
        net.start(place);
        await_admission(&mut net, place);
    }
    net.kill(2);
    net.start(2);
    net.run(10.0);
    assert_eq!([0, 1, 2].map(|place| unready(&net, place).is_some()), [false, true, true]);
    settle(&mut net, 0);
    net.run(5.0);
    assert_eq!([0, 1, 2].map(|place| unready(&net, place)), [None, None, None]);
}

#[test]
fn a_node_gets_the_weight_and_zone_of_its_namesake_that_a_forced_epoch_has_removed() {
    let mut net = Net::cluster(12, 3);
    net.run(20.0);
    let weight = |name: &str| ProposedChange::Weight { member: name.to_owned(), weight: 2 };
    let changes = [weight("n2"), weight("n3"), zone("n2", "attic"), zone("n3", "cellar")];
    change(&mut net, 0, &changes).expect("decided");
    settle(&mut net, 0);
    (1..3).for_each(|place| net.wipe(place));
    net.run(30.0);
    ask(&mut net, 0, Ask::Force { left: vec!["n1".to_owned()] }).expect("forced");
    net.start(1);
    let at_same_address = await_admission(&mut net, 1);
    assert_eq!((at_same_address.weight, at_same_address.zone.as_str()), (2, "attic"));
    let new = start_namesake(&mut net, 2, true);
    let by_name = await_admission(&mut net, new);
    assert_eq!((by_name.weight, by_name.zone.as_str()), (2, "cellar"));
}

#[test]
fn a_member_that_has_joined_in_full_is_unready_again_while_it_replaces_a_lost_one() {
    let mut net = five(13);
    let new = net.add(&[0]);
    net.start(new);
    await_admission(&mut net, new);
    settle(&mut net, new);
    net.kill(3);
    net.run(40.0);
    assert_eq!(unready(&net, new), None);
    let replace = ProposedChange::Replace {
        member: "n4".into(),
        zone: None,
        with: Some("n6".into()),
        lost: true,
    };
    change(&mut net, 0, &[replace]).expect("decided");
    net.run(5.0);
    assert!(unready(&net, new).is_some());
    assert!([0, 1, 2, 4].iter().all(|place| unready(&net, *place).is_none()));
    settle(&mut net, new);
    net.run(5.0);
    assert_eq!(unready(&net, new), None);
}

#[test]
fn only_the_new_member_is_unready_while_an_operator_replaces_one_that_is_down() {
    let mut net = five(11);
    change(&mut net, 0, &[ProposedChange::Manual(true)]).expect("decided");
    net.kill(3);
    let new = net.add(&[0]);
    net.start(new);
    await_admission(&mut net, new);
    net.run(40.0);
    assert_eq!(unready(&net, new), None);
    let with = Some("n6".to_owned());
    let replace = ProposedChange::Replace { member: "n4".to_owned(), zone: None, with, lost: true };
    change(&mut net, 0, &[replace]).expect("decided");
    net.run(5.0);
    assert!(unready(&net, new).is_some());
    assert!([0, 1, 2, 4].iter().all(|place| unready(&net, *place).is_none()));
    settle(&mut net, new);
    assert_eq!(unready(&net, new), None);
}

#[test]
fn a_wiped_node_with_another_name_is_not_ready_beside_its_former_self() {
    let mut net = five(12);
    net.wipe(3);
    net.nodes[3].config.name = "hal".to_owned();
    net.start(3);
    await_admission(&mut net, 3);
    net.run(20.0);
    let why = unready(&net, 3).expect("the member at its address is down");
    assert!(why.contains("beside an earlier member n4"), "{why}");
}
