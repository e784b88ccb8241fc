//! What a change breaks: `plan` warns of it before, and `doctor` reports it once it holds.

use ringdove_control::Ask;
use ringdove_protocol::ring::steps::SettingChange;
use ringdove_protocol::ring::{BucketPolicy, Level, SLOTS};
use ringdove_protocol::wire::gossip::DiskSpace;
use ringdove_protocol::wire::{ChangeSet, ProposedChange};

use super::changes::{ask, change, five, held, leave, number, ring, settle, some_report};
use super::net::{Net, finding};

/// The text of a plan's warning with this code.
fn warning(net: &Net, set: impl Into<ChangeSet>, code: &str) -> Option<String> {
    let draft = net.machine(0).draft(&set.into()).expect("a valid change");
    let warnings = draft.work_out().expect("a plan").warnings;
    warnings.into_iter().find(|it| it.code == code).map(|it| it.text)
}

fn kill(net: &mut Net, places: &[usize]) {
    places.iter().for_each(|place| net.kill(*place));
    net.run(40.0);
}

/// Gives every member 600 MiB of data, and so much room.
fn set_room(net: &mut Net, room_mib: u64) {
    for machine in net.nodes.iter_mut().filter_map(|node| node.machine.as_mut()) {
        machine.set_disk_space(Some(DiskSpace { used_kib: 600 << 10, room_kib: room_mib << 10 }));
    }
    net.run(10.0);
}

/// The share of the keys whose replicas are all among these members, in percent.
fn only_on(net: &Net, names: &[&str]) -> f64 {
    let ring = ring(net, 0);
    let members = Vec::from_iter(names.iter().map(|name| number(net, name)));
    let is_theirs = |at: &usize| ring.partitions[*at].row.iter().all(|it| members.contains(it));
    let slots = (0..ring.partitions.len()).filter(is_theirs).map(|at| ring.slots_of(at).count());
    100.0 * slots.sum::<usize>() as f64 / f64::from(SLOTS)
}

fn assert_begins_with_share(text: &str, percent: f64) {
    let (shown, _) = text.split_once('%').expect("a share");
    let shown: f64 = shown.trim().parse().expect("a number");
    assert!(percent > 1.0 && (shown - percent).abs() <= 0.5, "{percent} %: {text}");
}

#[test]
fn giving_up_all_replicas_of_some_keys_is_told_with_their_share() {
    let mut net = Net::cluster(1, 7);
    net.run(10.0);
    let others = ring(&net, 0).partitions.iter().find(|at| !at.row.contains(&number(&net, "n1")));
    let row = others.expect("a partition without n1").row.clone();
    let name = |it| ring(&net, 0).member(it).expect("a member").name.clone();
    let names = Vec::from_iter(row.into_iter().map(name));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    let share = only_on(&net, &names);
    let places = (0..7).filter(|place| names.contains(&&*net.nodes[*place].config.name));
    let places = Vec::from_iter(places);
    kill(&mut net, &places);
    let leaves = |lost| Vec::from_iter(names.iter().map(|name| leave(name, lost)));

    let waits = warning(&net, leaves(false), "no-replica-left").expect("a warning");
    assert!(waits.contains("The change waits"), "{waits}");
    let lost = warning(&net, leaves(true), "no-replica-left").expect("a warning");
    assert_begins_with_share(&lost, share);
    assert_eq!(warning(&net, leaves(true)[..2].to_vec(), "no-replica-left"), None);
    assert!(warning(&net, leaves(true)[..2].to_vec(), "writes-given-up").is_some());
    assert_eq!(warning(&net, leaves(true)[..1].to_vec(), "writes-given-up"), None);
}

#[test]
fn a_forced_epoch_has_a_plan_that_says_what_it_gives_up() {
    let mut net = five(2);
    let share = only_on(&net, &["n3", "n4", "n5"]);
    kill(&mut net, &[2, 3, 4]);
    let mut set = ChangeSet::default();
    set.forced = Some(vec!["n1".to_owned(), "n2".to_owned()]);
    assert_begins_with_share(&warning(&net, set, "no-replica-left").expect("a warning"), share);
}

#[test]
fn a_disk_that_is_too_small_is_named_before_the_change_and_while_it_waits() {
    let mut net = five(3);
    // Each of the four that stay gets 150 MiB more, and keeps more free then.
    set_room(&mut net, 210);
    assert_eq!(warning(&net, vec![leave("n5", false)], "disk-too-small"), None);
    set_room(&mut net, 160);
    let text = warning(&net, vec![leave("n5", false)], "disk-too-small").expect("a warning");
    assert!(["n1", "n2", "n3", "n4"].iter().all(|name| text.contains(name)), "{text}");
    assert!(!text.contains("n5"), "{text}");
    assert!(finding(&net, 0, "disk-too-small").is_none());

    change(&mut net, 0, &[leave("n5", false)]).expect("decided");
    net.run(5.0);
    assert!(finding(&net, 0, "disk-too-small").is_some());
    let leaver = number(&net, "n5");
    let before = held(ring(&net, 0), leaver);
    for _ in 0..10 {
        some_report(&mut net, |report| report.first.number() < SLOTS / 2);
        net.run(0.5);
    }
    assert!(held(ring(&net, 0), leaver) < before - 1_000, "a part has moved");
    set_room(&mut net, 0);
    let waits = finding(&net, 0, "no-room").expect("a finding");
    assert!(waits.grade == "bad" && waits.next.contains("ringdove abort"), "{waits:?}");
    // The step is older than what holds it up, so its age would mislead.
    assert_eq!(waits.since_ms, None);
    change(&mut net, 0, &[ProposedChange::Pause]).expect("decided");
    assert_eq!(finding(&net, 0, "paused").expect("a finding").since_ms, None);
    change(&mut net, 0, &[ProposedChange::Resume]).expect("decided");

    change(&mut net, 0, &[ProposedChange::Abort]).expect("decided");
    settle(&mut net, 0);
    assert_eq!(held(ring(&net, 0), leaver), before);
}

/// Lets a part of a change complete, fills the disk of one member, and aborts.
fn abort_half_way(net: &mut Net, full: usize) {
    let member = number(net, &net.nodes[full].config.name);
    let before = held(ring(net, 0), member);
    for _ in 0..10 {
        some_report(net, |report| report.first.number() < SLOTS / 2);
        net.run(0.5);
    }
    assert!(held(ring(net, 0), member) > before + 500, "a part has moved");
    // The ring has what is needed, so it does not matter who has seen the change begin.
    (0..5).for_each(|place| {
        net.kill(place);
        net.start(place);
    });
    net.run(10.0);
    let machine = net.nodes[full].machine.as_mut().expect("it runs");
    machine.set_disk_space(Some(DiskSpace { used_kib: 600 << 10, room_kib: 0 }));
    // Far less than a cycle of probes, so that no member hears of it by chance.
    net.run(0.02);
    assert!((0..5).all(|place| finding(net, place, "no-room").is_some()));
    change(net, 0, &[ProposedChange::Abort]).expect("decided");
    settle(net, 0);
    assert!(ring(net, 0).partitions.iter().all(|at| at.origin.is_empty()));
}

#[test]
fn a_further_node_takes_over_the_partitions_that_wait_for_full_disks() {
    let mut net = five(8);
    change(&mut net, 0, &[leave("n5", false)]).expect("decided");
    net.run(5.0);
    set_room(&mut net, 0);
    assert!(finding(&net, 0, "no-room").is_some());
    let full = ["n1", "n2", "n3", "n4"].map(|name| number(&net, name));
    let before = full.map(|member| held(ring(&net, 0), member));
    let new = net.add(&[0]);
    net.start(new);
    net.run(10.0);
    assert!(finding(&net, 0, "no-room").is_none());
    settle(&mut net, 0);
    assert_eq!(ring(&net, 0).members.len(), 5);
    let after = full.map(|member| held(ring(&net, 0), member));
    assert!(after.iter().zip(before).all(|(after, before)| *after <= before), "{after:?}");
}

#[test]
fn an_abort_empties_a_new_member_that_has_no_room() {
    let mut net = five(6);
    let new = net.add(&[0]);
    net.start(new);
    net.run(10.0);
    abort_half_way(&mut net, new);
    net.run(60.0);
    let member = number(&net, "n6");
    assert!(!ring(&net, 0).partitions.iter().any(|at| at.concerns(member)));
}

#[test]
fn an_abort_takes_back_what_a_higher_weight_has_brought_to_a_full_disk() {
    let mut net = five(7);
    let member = number(&net, "n2");
    let before = held(ring(&net, 0), member);
    let weight = ProposedChange::Weight { member: "n2".to_owned(), weight: 2 };
    change(&mut net, 0, &[weight]).expect("decided");
    abort_half_way(&mut net, 1);
    assert_eq!(held(ring(&net, 0), member), before);
}

#[test]
fn a_bucket_that_needs_more_replicas_than_will_be_left_is_named() {
    let mut net = Net::cluster(4, 3);
    net.run(20.0);
    let mut policy = BucketPolicy::default();
    policy.write_level = Level::Count(3);
    let set =
        SettingChange::SetPolicy { pattern: "orders".parse().expect("a name"), policy, edit: None };
    ask(&mut net, 0, Ask::Setting(set)).expect("decided");
    let text = warning(&net, vec![leave("n3", false)], "policy-not-met").expect("a warning");
    assert!(text.contains("bucket \"orders\""), "{text}");
    assert!(finding(&net, 0, "policy-not-met").is_none());
    change(&mut net, 0, &[leave("n3", false)]).expect("decided");
    settle(&mut net, 0);
    assert!(finding(&net, 0, "policy-not-met").is_some());
}

#[test]
fn a_member_that_is_alone_in_its_zone_is_named_with_its_share() {
    let mut net = Net::empty(5);
    net.add_all(7, &[0, 1, 2, 3, 4, 5]);
    for (node, zone) in net.nodes.iter_mut().zip(["a", "a", "a", "b", "b", "b", "B"]) {
        zone.clone_into(&mut node.config.zone);
    }
    (0..6).for_each(|place| net.start(place));
    net.run(20.0);
    let join = |zone: &str| vec![ProposedChange::Join { zone: zone.to_owned(), weight: 1 }];
    assert_eq!(warning(&net, join("b"), "overweight"), None);
    let text = warning(&net, join("B"), "overweight").expect("a warning");
    assert!(text.contains("would hold 100"), "{text}");
    assert!(finding(&net, 0, "overweight").is_none());
    net.start(6);
    net.run(20.0);
    let found = finding(&net, 0, "overweight").expect("a finding");
    assert!(found.what.starts_with("n7 gets 100"), "{found:?}");
}
