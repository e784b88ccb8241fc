//! Ring changes while members are down: steps that can go on do, and the others are reported.

use ringdove_control::Event;
use ringdove_protocol::ring::steps::{Report, Stage};
use ringdove_protocol::ring::{MemberNumber, Partition, Ring};
use ringdove_protocol::wire::ProposedChange;

use super::changes::{
    change, five, go_on_until, held, leave, number, rests, ring, settle, shards_report, some_report,
};
use super::net::{Net, seconds};

fn is_there(at: &Partition) -> bool {
    at.change.is_none() && at.goal.is_none()
}

/// Whether partitions have reached their goals, and leaving members have left. Down nodes may keep
/// copies.
pub fn is_done(ring: &Ring) -> bool {
    ring.partitions.iter().all(is_there) && !ring.members.iter().any(|member| member.leaving)
}

/// Runs until all changes are done in the view of a node.
pub fn finish(net: &mut Net, place: usize) {
    go_on_until(net, place, is_done);
}

/// Kills a node, and waits until the others know.
fn goes_down(net: &mut Net, place: usize) {
    net.kill(place);
    assert!(net.run_until(seconds(60.0), Net::settled));
}

#[test]
fn a_node_that_joins_while_two_of_five_are_down_gets_what_can_move() {
    let mut net = five(70);
    [3, 4].into_iter().for_each(|place| goes_down(&mut net, place));
    let late = net.add(&[0, 1]);
    net.start(late);
    assert!(net.run_until(seconds(20.0), |net| net.nodes[late].view.is_some()));
    for _ in 0..100 {
        shards_report(&mut net);
        net.run(0.5);
    }
    let down = ["n4", "n5"].map(|name| number(&net, name));
    let stuck = |at: &Partition| down.iter().all(|number| at.row.contains(number));
    let replica_sets = &ring(&net, 0).partitions;
    assert!(replica_sets.iter().any(|at| !is_there(at)), "some partitions cannot move");
    assert!(replica_sets.iter().all(|at| is_there(at) || stuck(at)), "what can move has moved");
    // `doctor` names the wait and a remedy.
    let findings = net.machine(1).doctor();
    let told = findings.iter().find(|it| it.what.contains("n6 must reach 2 replicas"));
    let told = told.unwrap_or_else(|| panic!("{findings:?}"));
    assert!(told.what.contains("n4, n5 are down"), "{told:?}");
    assert!(told.next.contains("`ringdove apply leave n4 n5 --lost`"), "{told:?}");
    assert!(!findings.iter().any(|it| it.what.contains("waiting to rebalance")), "{findings:?}");
    net.start(3);
    finish(&mut net, 0);
}

#[test]
fn a_join_waits_for_its_node_however_long_that_is_down() {
    let mut net = five(69);
    let late = net.add(&[0, 1]);
    net.start(late);
    assert!(net.run_until(seconds(20.0), |net| net.nodes[late].view.is_some()));
    net.run(3.0);
    goes_down(&mut net, late);
    net.run(60.0);
    let findings = net.machine(1).doctor();
    assert!(findings.iter().any(|it| it.code == "rebalancing-stuck"), "{findings:?}");
    net.start(late);
    finish(&mut net, 0);
    let joiner = number(&net, "n6");
    let partitions = &ring(&net, 0).partitions;
    let has = partitions.iter().filter(|at| at.row.contains(&joiner)).count();
    assert!(has * 3 > partitions.len(), "{has} of {} partitions", partitions.len());
}

#[test]
fn a_step_is_stuck_since_its_member_went_down_and_not_since_it_began() {
    let mut net = five(69);
    let late = net.add(&[0, 1]);
    net.start(late);
    assert!(net.run_until(seconds(20.0), |net| net.nodes[late].view.is_some()));
    net.run(100.0);
    net.kill(late);
    net.run(20.0);
    let findings = net.machine(1).doctor();
    let stuck = findings.iter().filter(|it| it.code == "rebalancing-stuck");
    let longest = stuck.filter_map(|it| it.since_ms).max();
    assert!(longest.is_some_and(|ms| (10_000..=20_000).contains(&ms)), "{findings:?}");
}

#[test]
fn a_member_leaves_or_is_replaced_while_another_is_down() {
    for replaced in [false, true] {
        let mut net = five(71);
        let late = net.add(&[0, 1]);
        if replaced {
            net.start(late);
            assert!(net.run_until(seconds(20.0), |net| net.nodes[late].view.is_some()));
            settle(&mut net, 0);
        }
        goes_down(&mut net, 4);
        let with = Some("n6".to_owned());
        let replace =
            ProposedChange::Replace { member: "n4".to_owned(), zone: None, with, lost: false };
        let wanted = [if replaced { replace } else { leave("n4", false) }];
        let plan = net.machine(0).plan_shown(&wanted).expect("a plan");
        change(&mut net, 0, &wanted).expect("decided");
        finish(&mut net, 0);
        let ring = ring(&net, 0);
        assert!(ring.members.iter().all(|member| member.name != "n4"));
        // All is as planned, and the down member got nothing new.
        for member in &ring.members {
            let planned = plan.members.iter().find(|it| it.name == member.name).expect("planned");
            assert_eq!(held(ring, member.number), planned.slots_after as usize, "{planned:?}");
            assert!(member.name != "n5" || planned.copies == 0, "{planned:?}");
        }
    }
}

#[test]
fn a_member_that_was_down_gets_its_share_at_the_next_rebalance() {
    let mut net = five(72);
    goes_down(&mut net, 4);
    change(&mut net, 0, &[leave("n4", false)]).expect("decided");
    finish(&mut net, 0);
    net.start(4);
    let (back, fair) = (number(&net, "n5"), 16384 * 3 / 4);
    assert!(net.run_until(seconds(20.0), |net| net.seen(0).contains(&back)));
    settle(&mut net, 0);
    assert!(held(ring(&net, 0), back) * 10 < fair * 9);
    let note = |net: &Net| {
        let mut lines = net.machine(0).members().into_iter();
        lines.find(|line| line.name == "n5").expect("a member").note
    };
    assert!(note(&net).contains("`ringdove apply rebalance`"), "{}", note(&net));
    change(&mut net, 0, &[ProposedChange::Rebalance]).expect("decided");
    settle(&mut net, 0);
    assert!(held(ring(&net, 0), back).abs_diff(fair) * 50 < fair);
    assert_eq!(note(&net), "");
}

#[test]
fn partitions_go_elsewhere_when_their_new_replica_stays_down() {
    let mut net = five(73);
    change(&mut net, 0, &[leave("n4", false)]).expect("decided");
    let comes = |ring: &Ring, number: MemberNumber| {
        let comes = |at: &&Partition| {
            !at.row.contains(&number) && at.goal.iter().flatten().any(|it| *it == number)
        };
        ring.partitions.iter().filter(comes).count()
    };
    let gone = number(&net, "n5");
    assert!(comes(ring(&net, 0), gone) > 0);
    net.kill(4);
    finish(&mut net, 0);
    assert!(ring(&net, 0).members.iter().all(|member| member.name != "n4"));
}

/// The number of missing replicas in a ring.
fn lacking(ring: &Ring) -> usize {
    ring.partitions.iter().map(|at| ring.wanted().saturating_sub(at.row.len())).sum()
}

fn has_left(ring: &Ring, name: &str) -> bool {
    ring.members.iter().all(|member| member.name != name)
}

#[test]
fn a_member_leaves_when_only_a_down_member_could_take_its_partitions() {
    let mut net = Net::cluster(74, 4);
    assert!(net.run_until(seconds(10.0), Net::settled));
    goes_down(&mut net, 3);
    change(&mut net, 0, &[leave("n3", false)]).expect("decided");
    go_on_until(&mut net, 0, |ring| has_left(ring, "n3"));
    assert!(lacking(ring(&net, 0)) > 0, "two are left");
    // Missing replicas are filled in.
    net.start(3);
    settle(&mut net, 0);
    assert_eq!(lacking(ring(&net, 0)), 0);
}

#[test]
fn a_replica_that_dies_while_settling_keeps_no_member_from_leaving() {
    for count in [4, 5] {
        let mut net = Net::cluster(75, count);
        assert!(net.run_until(seconds(10.0), Net::settled));
        change(&mut net, 0, &[leave("n3", false)]).expect("decided");
        let dies = number(&net, "n4");
        let settles = |ring: &Ring| {
            ring.partitions.iter().any(|at| at.settling().is_some_and(|(who, _)| who == dies))
        };
        go_on_until(&mut net, 0, settles);
        net.kill(3);
        go_on_until(&mut net, 0, |ring| has_left(ring, "n3"));
        net.start(3);
        settle(&mut net, 0);
        assert_eq!(lacking(ring(&net, 0)), 0, "of {count}");
    }
}

#[test]
fn a_member_that_left_while_down_is_given_up_by_its_id() {
    let mut net = Net::cluster(76, 4);
    assert!(net.run_until(seconds(10.0), Net::settled));
    goes_down(&mut net, 3);
    change(&mut net, 0, &[leave("n4", false)]).expect("decided");
    go_on_until(&mut net, 0, |ring| has_left(ring, "n4"));
    // When the node is back it learns that it was removed, and that it must keep its disk.
    net.start(3);
    net.run(5.0);
    let told = net.waiting(3);
    assert!(told.contains("no other node has") && !told.contains("stopped"), "{told}");
    net.kill(3);
    // Another node now has its name.
    let late = net.add(&[0, 1]);
    net.nodes[late].config.name = "n4".to_owned();
    net.start(late);
    assert!(net.run_until(seconds(20.0), |net| net.machine(0).members().len() == 4));
    finish(&mut net, 0);
    let findings = net.machine(1).doctor();
    let told = findings.iter().find(|it| it.code == "left-while-down");
    let told = told.unwrap_or_else(|| panic!("{findings:?}"));
    let id = ring(&net, 0).away[0].id.to_string()[..8].to_owned();
    assert!(told.next.contains(&format!("`ringdove apply leave {id} --lost`")), "{told:?}");
    let refused = change(&mut net, 0, &[leave("n4", true)]).expect_err("which one?");
    assert!(refused.contains("use the ID"), "{refused}");
    change(&mut net, 0, &[leave(&id, true)]).expect("decided");
    assert!(ring(&net, 0).away.is_empty() && !has_left(ring(&net, 0), "n4"));
    assert!(!ring(&net, 0).members.iter().any(|member| member.leaving));
}

/// The last two replicas stay where they are when no other node can take them.
#[test]
fn a_leaving_member_keeps_its_copies_while_too_few_others_have_them() {
    let mut net = five(77);
    [3, 4].into_iter().for_each(|place| goes_down(&mut net, place));
    change(&mut net, 0, &[leave("n2", false), leave("n3", false)]).expect("decided");
    for _ in 0..150 {
        shards_report(&mut net);
        net.run(0.5);
        let least = ring(&net, 0).partitions.iter().map(|at| at.row.len()).min();
        assert!(least >= Some(2), "a replica set of {least:?}");
    }
    let findings = net.machine(0).doctor();
    let told = findings.iter().any(|it| it.what.contains("cannot start rebalancing: n5"));
    assert!(told, "{findings:?}");
    net.start(3);
    go_on_until(&mut net, 0, |ring| has_left(ring, "n2") && has_left(ring, "n3"));
    net.start(4);
    settle(&mut net, 0);
    assert_eq!(lacking(ring(&net, 0)), 0);
}

/// A member that was never heard from does not count as new for ever.
#[test]
fn partitions_go_elsewhere_when_their_new_replica_was_never_heard_from() {
    let mut net = five(78);
    change(&mut net, 0, &[leave("n4", false)]).expect("decided");
    (0..5).for_each(|place| net.kill(place));
    (0..4).for_each(|place| net.start(place));
    assert!(net.run_until(seconds(20.0), |net| net.nodes[0].view.is_some()));
    finish(&mut net, 0);
    assert!(has_left(ring(&net, 0), "n4"));
}

/// A leaving member stays while its vote is needed, and does not block other changes.
#[test]
fn a_leaving_member_stays_while_the_quorum_needs_it() {
    // The oldest member is one of those that go down: without it half of the members decide
    // nothing.
    let founded = |seed| {
        let mut net = Net::cluster(seed, 7);
        assert!(net.run_until(seconds(10.0), Net::settled));
        ["n1", "n2", "n3"].contains(&&*ring(&net, 6).members[0].name).then_some(net)
    };
    let mut net = (79..).find_map(founded).expect("one of a few");
    let zones = ["a", "a", "a", "b", "b", "b", "c"].iter().enumerate();
    let zones = zones.map(|(place, zone)| ProposedChange::Zone {
        member: format!("n{}", place + 1),
        zone: (*zone).to_owned(),
    });
    change(&mut net, 6, &zones.collect::<Vec<_>>()).expect("decided");
    settle(&mut net, 6);
    (0..3).for_each(|place| goes_down(&mut net, place));
    change(&mut net, 6, &[leave("n4", false)]).expect("decided");
    let leaver = ring(&net, 6).members.iter().find(|it| it.leaving).expect("n4").number;
    let has_replica_sets = |ring: &Ring| ring.partitions.iter().any(|at| at.is_party(leaver));
    go_on_until(&mut net, 6, |ring| !has_replica_sets(ring));
    // Others exchange data meanwhile.
    let weight = ProposedChange::Weight { member: "n5".to_owned(), weight: 3 };
    change(&mut net, 6, &[weight]).expect("decided");
    assert!(!ring(&net, 6).partitions.iter().all(is_there));
    go_on_until(&mut net, 6, |ring| ring.partitions.iter().all(is_there));
    assert!(!has_left(ring(&net, 6), "n4"));
    let findings = net.machine(5).doctor();
    let told =
        findings.iter().find(|it| it.what.starts_with("n4 has no data left, but cannot leave"));
    assert!(told.is_some_and(|it| it.next.contains("n1")), "{findings:?}");
    net.start(0);
    go_on_until(&mut net, 6, |ring| has_left(ring, "n4"));
}

/// Two of three leaving members may go, and the third once its vote is no longer needed.
#[test]
fn as_many_leaving_members_go_as_the_quorum_can_spare() {
    let mut net = Net::cluster(80, 4);
    assert!(net.run_until(seconds(10.0), Net::settled));
    change(&mut net, 0, &[ProposedChange::Manual(true)]).expect("decided");
    for _ in 0..3 {
        let late = net.add(&[0, 1]);
        net.start(late);
        assert!(net.run_until(seconds(20.0), |net| net.nodes[late].view.is_some()));
    }
    // The oldest is among them: half of the members decide nothing without it.
    let place = |name: &str| (0..4).find(|at| net.nodes[*at].config.name == name);
    let founders = ring(&net, 0).members.iter().filter_map(|member| place(&member.name));
    let founders: Vec<usize> = founders.collect();
    let (oldest, asked) = (founders[0], founders[3]);
    founders[..2].iter().for_each(|place| goes_down(&mut net, *place));
    let leavers = ["n5", "n6", "n7"];
    change(&mut net, asked, &leavers.map(|name| leave(name, false))).expect("decided");
    let stay = |ring: &Ring| leavers.iter().filter(|name| !has_left(ring, name)).count();
    go_on_until(&mut net, asked, |ring| stay(ring) == 1);
    (0..20).for_each(|_| {
        shards_report(&mut net);
        net.run(0.5);
    });
    assert_eq!(stay(ring(&net, asked)), 1, "without it two of four would answer");
    net.start(oldest);
    go_on_until(&mut net, asked, |ring| stay(ring) == 0);
}

/// A report that a leaving member has no hints left is void once an abort has kept that member.
#[test]
fn an_old_report_does_not_remove_a_member_that_an_abort_kept() {
    let mut net = five(81);
    change(&mut net, 0, &[leave("n5", false)]).expect("decided");
    let (leaver, delivered) = (number(&net, "n5"), |it: &Report| it.stage == Stage::Delivered);
    while ring(&net, 0).partitions.iter().any(|at| at.is_party(leaver) || !is_there(at)) {
        some_report(&mut net, |report| !delivered(report));
        net.run(0.5);
    }
    net.run(2.0);
    let others = [0, 1, 2, 4];
    net.cut.extend(others.iter().flat_map(|other| [(*other, 3), (3, *other)]));
    let (first, since) = (ring(&net, 3).partitions[0].first, ring(&net, 3).partitions[0].since);
    let report = Report { first, since, by: leaver, stage: Stage::Delivered };
    [0, 1].into_iter().for_each(|shard| net.step(3, Event::Reported(shard, report)));
    change(&mut net, 0, &[ProposedChange::Abort]).expect("decided");
    change(&mut net, 0, &[leave("n5", false)]).expect("decided");
    assert_eq!(ring(&net, 0).partitions[0].since, since, "the report would fit");
    net.cut.clear();
    net.run(60.0);
    assert_eq!(ring(&net, 3).epoch, ring(&net, 0).epoch);
    assert!(!has_left(ring(&net, 0), "n5"), "it keeps something again");
    go_on_until(&mut net, 0, |ring| has_left(ring, "n5"));
}

/// Five members: the fifth is leaving, and the third and the fourth are settling in shared
/// partitions.
fn three_of_five_settle(seed: u64) -> Net {
    let mut net = five(seed);
    change(&mut net, 0, &[leave("n5", false)]).expect("decided");
    for _ in 0..20 {
        some_report(&mut net, |report| report.stage == Stage::Copied);
        net.run(0.5);
    }
    let (n3, n4) = (number(&net, "n3"), number(&net, "n4"));
    let settles =
        |at: &Partition| at.settling().is_some_and(|it| it.0 == n4) && at.row.contains(&n3);
    assert!(ring(&net, 0).partitions.iter().any(settles));
    net
}

/// The remedies that `doctor` gives for problems that have lasted a while. A member that has
/// rejoined with a new ID cannot be started again.
fn advice(net: &Net) -> Vec<String> {
    let findings = net.machine(0).doctor().into_iter().filter(|it| it.since_ms > Some(40_000));
    let advice: Vec<String> = findings.map(|finding| finding.next).collect();
    for next in &advice {
        assert!(!next.contains("Start the former"), "{next}");
    }
    advice
}

/// A new replica and another one lost their disks before the new one had settled: no node can
/// replace it until an operator declares one of them lost. `doctor` says so, and its advice
/// resolves the problem.
#[test]
fn following_the_doctor_helps_when_two_replicas_of_a_partition_are_wiped() {
    let mut net = three_of_five_settle(84);
    for wiped in [2, 3] {
        net.wipe(wiped);
        net.start(wiped);
    }
    let mut advised = 0;
    for _ in 0..200 {
        if rests(ring(&net, 0)) {
            break;
        }
        shards_report(&mut net);
        net.run(2.0);
        let given_up = |next: &String| {
            let (_, whom) = next.split_once("`ringdove apply leave ")?;
            Some(whom.split_once(" --lost`")?.0.to_owned())
        };
        if let Some(whom) = advice(&net).iter().find_map(given_up) {
            let changes: Vec<_> = whom.split(' ').map(|id| leave(id, true)).collect();
            change(&mut net, 0, &changes).expect("as advised");
            advised += 1;
        }
    }
    assert!(rests(ring(&net, 0)) && advised > 0, "{advised}: {:?}", net.machine(0).doctor());
}

/// A new replica lost its disk before it had settled, and another replica is only stopped. Starting
/// that one is enough.
#[test]
fn a_stopped_replica_is_to_be_started_though_another_is_wiped() {
    let mut net = three_of_five_settle(85);
    net.kill(2);
    net.wipe(3);
    net.start(3);
    for _ in 0..40 {
        shards_report(&mut net);
        net.run(2.0);
    }
    let advice = advice(&net);
    let starts = |next: &String| next.starts_with("Start n3. If its disk is lost");
    assert!(advice.iter().any(starts), "{advice:?}");
    net.start(2);
    settle(&mut net, 0);
}
