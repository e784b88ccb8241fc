//! Requested ring changes, from the node that receives the request until rebalancing ends.

use std::collections::BTreeSet;

use rand::RngExt;
use ringdove_control::{Ask, Event, Outcome};
use ringdove_protocol::ring::steps::{Report, Stage};
use ringdove_protocol::ring::{Epoch, MemberNumber, Partition, Ring};
use ringdove_protocol::wire::{ChangeOutcome, Finding, ProposedChange};

use super::net::{Net, seconds};

/// The reports of a member's shards about changing partitions, once they have done their part.
fn reports(ring: &Ring, me: MemberNumber) -> Vec<Report> {
    let mut reports = Vec::new();
    for partition in &ring.partitions {
        let stage = ring.duty(partition, me).map(|duty| duty.stage);
        let drops = partition.former.contains(&me) && !partition.keeps_old_copies();
        let dropped = drops.then_some(Stage::Dropped);
        let (first, since) = (partition.first, partition.since);
        let report = |stage| Report { first, since, by: me, stage };
        reports.extend(stage.into_iter().chain(dropped).map(report));
    }
    if ring.member(me).is_some_and(|member| member.leaving) {
        let (first, since) = (ring.partitions[0].first, ring.partitions[0].since);
        reports.push(Report { first, since, by: me, stage: Stage::Delivered });
    }
    reports
}

/// All shards of all running members do their part of every step.
pub fn shards_report(net: &mut Net) {
    some_report(net, |_| true);
}

/// Sends only those reports of the shards that `which` selects.
pub fn some_report(net: &mut Net, which: impl Fn(&Report) -> bool) {
    for place in 0..net.nodes.len() {
        let node = &net.nodes[place];
        let (Some(view), Some(_)) = (&node.view, &node.machine) else { continue };
        for report in reports(&view.ring, view.me).into_iter().filter(&which) {
            // Each of the two shards reports.
            net.step(place, Event::Reported(0, report));
            net.step(place, Event::Reported(1, report));
        }
    }
}

/// Whether no partition changes, and no member is leaving.
pub fn rests(ring: &Ring) -> bool {
    let rests = |at: &Partition| at.change.is_none() && at.goal.is_none() && at.former.is_empty();
    ring.partitions.iter().all(rests) && !ring.members.iter().any(|member| member.leaving)
}

pub fn ring(net: &Net, place: usize) -> &Ring {
    &net.nodes[place].view.as_ref().expect("a member").ring
}

/// Runs until rebalancing ends in the view of a node.
pub fn settle(net: &mut Net, place: usize) {
    go_on_until(net, place, rests);
}

/// Runs until the ring in the view of a node is as expected.
pub fn go_on_until(net: &mut Net, place: usize, is_so: impl Fn(&Ring) -> bool) {
    for _ in 0..400 {
        if is_so(ring(net, place)) {
            return;
        }
        shards_report(net);
        net.run(0.5);
    }
    panic!("changes do not end: {:?}", net.machine(place).doctor());
}

/// Asks a node, and waits for the answer.
pub fn ask(net: &mut Net, place: usize, ask: Ask) -> Result<ChangeOutcome, String> {
    match outcome(net, place, ask) {
        Outcome::Decided(changed) => Ok(changed),
        Outcome::Refused(why) => Err(why.to_string()),
        Outcome::Undecided(why) => Err(format!("undecided: {why}")),
    }
}

pub fn outcome(net: &mut Net, place: usize, ask: Ask) -> Outcome {
    let waits = net.nodes[place].answers.len() as u64 + 1;
    net.step(place, Event::Asked(waits, ask));
    assert!(net.run_until(seconds(22.0), |net| net.nodes[place].answers.contains_key(&waits)));
    net.nodes[place].answers[&waits].clone()
}

pub fn change(
    net: &mut Net,
    place: usize,
    changes: &[ProposedChange],
) -> Result<ChangeOutcome, String> {
    ask(net, place, Ask::Change { basis: String::new(), changes: changes.to_vec() })
}

pub fn leave(name: &str, lost: bool) -> ProposedChange {
    ProposedChange::Leave { member: name.to_owned(), lost }
}

pub fn five(seed: u64) -> Net {
    let mut net = Net::cluster(seed, 5);
    assert!(net.run_until(seconds(10.0), Net::settled));
    net
}

/// The number of a member, as the first node sees it.
pub fn number(net: &Net, name: &str) -> MemberNumber {
    let members = &ring(net, 0).members;
    members.iter().find(|member| member.name == name).expect("a member").number
}

/// The number of slots that a member holds.
pub fn held(ring: &Ring, number: MemberNumber) -> usize {
    let replica_sets =
        (0..ring.partitions.len()).filter(|at| ring.partitions[*at].row.contains(&number));
    replica_sets.map(|at| ring.slots_of(at).count()).sum()
}

#[test]
fn a_member_hands_over_everything_and_leaves_whichever_node_is_asked() {
    for asked in 0..5 {
        let mut net = five(30 + asked as u64);
        let changed = change(&mut net, asked, &[leave("n4", false)]).expect("decided");
        assert!(changed.changed && changed.epoch == 2 && changed.partitions > 0, "{changed:?}");
        let line = net.machine(asked).members().into_iter().find(|line| line.name == "n4");
        assert_eq!(line.map(|line| line.state).as_deref(), Some("UL"));
        // The same request changes nothing once all know the ring.
        net.run(2.0);
        let again = change(&mut net, (asked + 1) % 5, &[leave("n4", false)]).expect("granted");
        assert!(!again.changed, "{again:?}");
        // A node that left has no ring.
        let place = if asked == 3 { 0 } else { asked };
        assert!(net.run_until(seconds(5.0), |net| ring(net, place).epoch >= Epoch(2)));
        settle(&mut net, place);
        assert!(net.run_until(seconds(10.0), |net| ring(net, place).members.len() == 4));
        let ring = ring(&net, place);
        for member in &ring.members {
            let (held, ideal) = (held(ring, member.number), 16384 * 3 / 4);
            assert!(held.abs_diff(ideal) * 50 < ideal, "{held} slots of {ideal}");
        }
    }
}

#[test]
fn a_node_that_has_left_says_so_instead_of_seeming_to_join() {
    let mut net = five(35);
    change(&mut net, 0, &[leave("n4", false)]).expect("decided");
    settle(&mut net, 0);
    assert!(net.run_until(seconds(20.0), |net| net.machine(3).has_left()));

    let [listed] = &net.machine(3).members()[..] else { panic!("it lists only itself") };
    assert_eq!((listed.name.as_str(), listed.state.as_str()), ("n4", "UL"));
    assert!(listed.note.contains("has left"), "{listed:?}");
    // By this, clients know that the list is not that of a cluster.
    assert_eq!(listed.number, 0);

    let plan = net.machine(3).plan_shown(&[leave("n1", false)]).expect_err("it has no ring");
    assert!(plan.to_string().contains("has left"), "{plan}");
    let applied = change(&mut net, 3, &[leave("n1", false)]).expect_err("it is no member");
    assert!(applied.contains("in no cluster"), "{applied}");
}

#[test]
fn one_shard_that_reports_a_restore_gets_one_new_epoch_for_its_members_partitions() {
    let mut net = five(39);
    let (before, by) = (ring(&net, 3).clone(), net.nodes[3].view.as_ref().expect("a member").me);
    let (first, stage) = (before.partitions[0].first, Stage::Restored(77));
    for _ in 0..2 {
        net.step(3, Event::Reported(1, Report { first, since: Epoch(0), by, stage }));
        net.run(5.0);
    }
    let after = ring(&net, 0);
    assert_eq!((after.epoch.0, &after.restores[..]), (before.epoch.0 + 1, &[77][..]));
    for (old, new) in before.partitions.iter().zip(&after.partitions) {
        let since = if old.row.contains(&by) { after.epoch } else { old.since };
        assert_eq!(*new, Partition { since, ..old.clone() });
    }
}

#[test]
fn a_dead_member_is_replaced_by_one_that_joined() {
    let mut net = five(40);
    net.kill(4);
    let late = net.add(&[0, 1]);
    net.start(late);
    let joined = |net: &Net| net.nodes[late].view.is_some();
    assert!(net.run_until(seconds(20.0), joined));
    let replace = ProposedChange::Replace {
        member: "n5".to_owned(),
        zone: None,
        with: Some("n6".to_owned()),
        lost: false,
    };
    change(&mut net, late, &[replace]).expect("decided");
    settle(&mut net, 0);
    assert!(net.run_until(seconds(10.0), |net| ring(net, 0).members.len() == 5));
    assert!(ring(&net, 0).members.iter().all(|member| member.name != "n5"));
}

#[test]
fn partitions_wait_while_paused_and_go_back_when_aborted() {
    let mut net = five(41);
    change(&mut net, 2, &[leave("n2", false)]).expect("decided");
    change(&mut net, 3, &[ProposedChange::Pause]).expect("decided");
    for _ in 0..20 {
        shards_report(&mut net);
        net.run(0.5);
    }
    let paused = ring(&net, 0).clone();
    let unsettled = |at: &&Partition| at.settling().is_some();
    assert_eq!(paused.partitions.iter().filter(unsettled).count(), 0, "steps are ended");
    assert!(paused.partitions.iter().any(|at| at.goal.is_some()));
    let waits = net.machine(3).doctor();
    assert!(
        waits.iter().any(|finding| finding.what.contains("because rebalancing is paused")),
        "{waits:?}"
    );
    let status = net.machine(3).status_part();
    assert!(status.moves.join(" ").contains("partitions: paused"), "{:?}", status.moves);
    let progress = "Rebalancing replicas: 0 of 50 done, paused.".to_owned();
    assert!(status.sentences.contains(&progress), "{:?}", status.sentences);

    let stays = number(&net, "n2");
    change(&mut net, 0, &[ProposedChange::Abort]).expect("decided");
    change(&mut net, 0, &[ProposedChange::Resume]).expect("decided");
    settle(&mut net, 0);
    let ring = ring(&net, 0);
    assert_eq!(ring.members.len(), 5);
    assert!(held(ring, stays) > 0, "it keeps what had not changed hands");
}

#[test]
fn a_pause_is_told_though_nothing_waits() {
    let mut net = five(55);
    change(&mut net, 2, &[ProposedChange::Pause]).expect("decided");
    net.run(1.0);
    let told = |net: &Net, place: usize| {
        let paused = |line: &String| line.contains("Rebalancing is paused");
        let status = net.machine(place).status_part().sentences;
        let findings = net.machine(place).doctor();
        [status.iter().any(paused), findings.iter().any(|finding| paused(&finding.what))]
    };
    assert!((0..5).all(|place| told(&net, place) == [true; 2]));
    change(&mut net, 3, &[ProposedChange::Resume]).expect("decided");
    net.run(1.0);
    assert!((0..5).all(|place| told(&net, place) == [false; 2]));
}

/// Five members, of which two are down and then told to leave. Partitions that have both as
/// replicas are stuck.
fn two_of_five_leave_and_are_dead(seed: u64) -> Net {
    let mut net = five(seed);
    net.run(1.0);
    [3, 4].into_iter().for_each(|place| net.kill(place));
    net.run(20.0);
    change(&mut net, 0, &[leave("n4", false), leave("n5", false)]).expect("decided");
    for _ in 0..60 {
        // Real shards report only if they reach enough replicas. That is skipped here, because the
        // leader checks it too.
        shards_report(&mut net);
        net.run(0.5);
    }
    net
}

#[test]
fn advice_neither_repeats_nor_undoes_what_was_decided() {
    let net = two_of_five_leave_and_are_dead(56);
    let findings = net.machine(1).doctor();
    assert!(findings.iter().any(|finding| finding.code == "rebalancing-stuck"), "{findings:?}");
    for finding in &findings {
        let lost = finding.next.contains("--lost");
        assert!(lost || !finding.next.contains("apply leave"), "{finding:?}");
        assert!(!finding.what.contains("n5, n4"), "one set of members, two lists: {finding:?}");
    }
    let sentences = net.machine(1).status_part().sentences;
    for name in ["n4", "n5"] {
        let about = sentences.iter().find(|line| line.starts_with(&format!("{name} is down")));
        let about = about.unwrap_or_else(|| panic!("{sentences:?}"));
        assert!(!about.contains("Start") && about.contains("down and leaving"), "{about}");
    }
}

#[test]
fn a_leaving_member_with_hints_is_said_to_wait_for_their_delivery() {
    let mut net = five(57);
    change(&mut net, 0, &[leave("n4", false)]).expect("decided");
    let at_rest = |at: &Partition| at.goal.is_none() && at.change.is_none() && at.former.is_empty();
    while !ring(&net, 0).partitions.iter().all(at_rest) {
        some_report(&mut net, |report| report.stage != Stage::Delivered);
        net.run(0.5);
    }
    net.kill(4);
    net.run(20.0);
    let findings = net.machine(0).doctor();
    let waits = |line: &str| line.starts_with("n4 has no data left") && line.contains("n5");
    assert!(findings.iter().any(|finding| waits(&finding.what)), "{findings:?}");
}

#[test]
fn a_plan_that_does_not_hold_any_more_is_not_applied() {
    let mut net = five(42);
    let plan = net.machine(1).plan_shown(&[leave("n1", false)]).expect("a plan");
    change(&mut net, 3, &[ProposedChange::Weight { member: "n2".to_owned(), weight: 3 }])
        .expect("decided");
    let planned = Ask::Change { basis: plan.basis, changes: vec![leave("n1", false)] };
    let why = ask(&mut net, 1, planned).expect_err("another ring");
    assert!(why.contains("no longer holds"), "{why}");
    // Rebalancing does not change a plan.
    let plan = net.machine(1).plan_shown(&[leave("n1", false)]).expect("a plan");
    let before = ring(&net, 1).epoch;
    shards_report(&mut net);
    assert!(net.run_until(seconds(10.0), |net| ring(net, 1).epoch > before));
    let planned = Ask::Change { basis: plan.basis, changes: vec![leave("n1", false)] };
    assert!(ask(&mut net, 1, planned).expect("it holds").changed);
}

#[test]
fn what_cannot_be_changed_is_refused_in_a_sentence() {
    let mut net = five(43);
    for (changes, what) in [
        (vec![leave("n9", false)], "no member is named n9"),
        (vec![leave("n1", true)], "n1 answers"),
        (vec![zone("a\u{7}b".to_owned())], "invalid name"),
        (vec![zone("z".repeat(65))], "invalid name"),
        (vec![ProposedChange::Weight { member: "n1".to_owned(), weight: 0 }], "weight of 0"),
        (vec![ProposedChange::Join { zone: String::new(), weight: 1 }], "join by themselves"),
        ((1..=5).map(|n| leave(&format!("n{n}"), false)).collect(), "no member would be left"),
        (Vec::new(), "no change was named"),
    ] {
        let why = change(&mut net, 0, &changes).expect_err(what);
        assert!(why.contains(what), "{why}");
        assert_eq!(ring(&net, 0).epoch, Epoch(1));
    }
}

fn zone(zone: String) -> ProposedChange {
    ProposedChange::Zone { member: "n2".to_owned(), zone }
}

/// Members repeat a report until the ring has it, and no longer.
#[test]
fn reports_end_when_the_ring_has_taken_them_in() {
    let mut net = five(49);
    change(&mut net, 0, &[ProposedChange::Weight { member: "n4".to_owned(), weight: 3 }])
        .expect("decided");
    settle(&mut net, 0);
    net.run(3.0);
    let told = net.observer.told["Reports"];
    net.run(10.0);
    assert_eq!(net.observer.told["Reports"], told);
}

/// A member cut off from the leader reports through others.
#[test]
fn reports_reach_a_leader_that_their_member_does_not() {
    let mut net = five(50);
    let leader = net.machine(0).leader().expect("a leader");
    let leads = (0..5).find(|place| net.nodes[*place].view.as_ref().expect("one").me == leader);
    let leads = leads.expect("it runs");
    let (cut, other) = ((leads + 1) % 5, (leads + 2) % 5);
    net.cut.extend([(leads, cut), (cut, leads)]);
    net.run(10.0);
    // The member loses partitions, and reports when it has dropped them.
    let heavier = format!("n{}", other + 1);
    change(&mut net, other, &[ProposedChange::Weight { member: heavier, weight: 4 }])
        .expect("decided");
    settle(&mut net, leads);
    assert_eq!(net.machine(other).leader(), Some(leader));
}

#[test]
fn a_partition_with_most_replicas_gone_goes_on_once_they_are_declared_lost() {
    let mut net = two_of_five_leave_and_are_dead(45);
    assert!(!rests(ring(&net, 0)), "partitions with two replicas down wait");
    let findings = net.machine(1).doctor();
    let stuck = findings.iter().find(|finding| finding.code == "rebalancing-stuck");
    let stuck = stuck.unwrap_or_else(|| panic!("{findings:?}"));
    assert!(stuck.next.contains("apply leave n4 n5 --lost"), "{stuck:?}");
    assert!(stuck.since_ms.is_some_and(|ms| ms > 5_000), "{stuck:?}");

    let gone = ["n4", "n5"].map(|name| number(&net, name));
    change(&mut net, 2, &[leave("n4", true), leave("n5", true)]).expect("decided");
    settle(&mut net, 0);
    assert!(net.run_until(seconds(10.0), |net| ring(net, 0).members.len() == 3));
    assert_eq!(ring(&net, 0).lost, gone);
    assert_eq!(net.machine(0).doctor(), []);
}

#[test]
fn no_member_is_said_to_be_unable_to_lead_soon_after_a_forced_epoch() {
    for outage in [10.0, 12.0, 14.0, 20.0] {
        let mut net = five(46);
        [0, 1, 2].into_iter().for_each(|place| net.kill(place));
        net.run(outage);
        let left = vec!["n4".to_owned(), "n5".to_owned()];
        ask(&mut net, 3, Ask::Force { left }).expect("forced");
        net.run(3.0);
        for place in [3, 4] {
            let findings = net.machine(place).doctor();
            assert!(findings.iter().all(|it| it.code != "cannot-lead"), "{outage}: {findings:?}");
        }
    }
}

#[test]
fn the_rest_goes_on_without_a_majority_that_is_gone_for_good() {
    let mut net = five(46);
    [0, 1, 2].into_iter().for_each(|place| net.kill(place));
    net.run(20.0);
    // Undecidable changes are not advised.
    let findings = net.machine(3).doctor();
    assert!(findings.iter().any(|it| it.next.contains("force-epoch --left")), "{findings:?}");
    assert!(!findings.iter().any(|it| it.next.contains("apply leave")), "{findings:?}");
    let force = |left: &[&str]| Ask::Force { left: left.iter().map(ToString::to_string).collect() };
    let why = ask(&mut net, 3, force(&["n4"])).expect_err("n5 answers");
    assert!(why.contains("still answer: n5"), "{why}");
    let why = ask(&mut net, 3, force(&["n5"])).expect_err("it is not among those left itself");
    assert!(why.contains("nothing was forced"), "{why}");
    let forced = ask(&mut net, 3, force(&["n4", "n5"])).expect("forced");
    assert!(forced.epoch > 1_000_000, "{forced:?}");
    assert!(net.run_until(seconds(10.0), |net| ring(net, 4).members.len() == 2));
    // Partitions that lost replicas are reported, and get new ones at once.
    let status = net.machine(4).status_part();
    assert_eq!(status.health, "degraded");
    let short = |line: &String| line.contains("have fewer than 2 replicas");
    assert!(status.sentences.iter().any(short), "{:?}", status.sentences);
    assert!(net.machine(4).doctor().iter().any(|finding| short(&finding.what)));
    settle(&mut net, 4);
    assert!(ring(&net, 4).partitions.iter().all(|at| at.row.len() == 2));
    assert_eq!(net.machine(4).status_part().health, "healthy");
    // The two decide again, and keep out the nodes given up.
    change(&mut net, 4, &[ProposedChange::Weight { member: "n4".to_owned(), weight: 2 }])
        .expect("decided");
    net.start(0);
    net.run(20.0);
    assert_eq!(ring(&net, 3).members.len(), 2);
    assert_eq!(ring(&net, 4).members.len(), 2);
    // The node that was given up learns of this, and logs it once.
    let given_up = net.nodes[0].said.iter().filter(|line| line.contains("without this node"));
    assert_eq!(given_up.count(), 1, "{:?}", net.nodes[0].said);
    // Several such nodes change nothing either, and do not ask for that ring again and again.
    [1, 2].into_iter().for_each(|place| net.start(place));
    net.run(20.0);
    for place in [0, 1, 2] {
        let findings = net.machine(place).doctor();
        assert!(findings.iter().any(|it| it.what.contains("operator forced")), "{findings:?}");
        assert_eq!(findings.len(), 1, "nothing else can be mended there: {findings:?}");
        assert!(findings[0].next.contains("--restored"), "{findings:?}");
    }
    let (rings, epoch) = (net.observer.told["Ring"], ring(&net, 0).epoch);
    let said = ask(
        &mut net,
        0,
        Ask::Change { basis: String::new(), changes: vec![ProposedChange::Manual(true)] },
    );
    assert!(said.as_ref().is_err_and(|why| why.contains("undecided")), "{said:?}");
    net.run(20.0);
    assert_eq!((net.observer.told["Ring"], ring(&net, 0).epoch), (rings, epoch));
}

#[test]
fn after_a_manual_join_a_member_has_nothing_until_a_rebalance() {
    let mut net = five(47);
    change(&mut net, 1, &[ProposedChange::Manual(true)]).expect("decided");
    let late = net.add(&[0, 1]);
    net.start(late);
    assert!(net.run_until(seconds(20.0), |net| net.nodes[late].view.is_some()));
    net.run(10.0);
    assert!(rests(ring(&net, late)));
    let new = number(&net, "n6");
    assert_eq!(held(ring(&net, late), new), 0);
    let plan = net.machine(late).plan_shown(&[ProposedChange::Rebalance]).expect("a plan");
    assert!(plan.rows > 0);
    let planned = Ask::Change { basis: plan.basis, changes: vec![ProposedChange::Rebalance] };
    ask(&mut net, late, planned).expect("decided");
    settle(&mut net, late);
    assert!(held(ring(&net, late), new) * 2 > 16384 * 3 / 6);
}

/// A wiped node has a new node ID, with the name and address of a known member.
#[test]
fn a_wiped_directory_takes_the_place_of_what_it_was() {
    let mut net = five(48);
    change(&mut net, 1, &[ProposedChange::Weight { member: "n5".to_owned(), weight: 2 }])
        .expect("decided");
    settle(&mut net, 0);
    let old = number(&net, "n5");
    net.kill(4);
    let late = net.add(&[0, 1]);
    let (addr, name) = (net.nodes[4].addr, net.nodes[4].config.name.clone());
    net.nodes[4].addr = net.nodes[late].addr;
    (net.nodes[late].addr, net.nodes[late].config.advertise) = (addr, addr);
    net.nodes[late].config.name = name;
    net.start(late);
    let comes = |net: &Net| net.nodes[late].view.is_some();
    assert!(net.run_until(seconds(30.0), comes));
    settle(&mut net, late);
    assert!(net.run_until(seconds(10.0), |net| ring(net, late).members.len() == 5));
    let ring = ring(&net, late);
    let new = ring.member_by_id(net.machine(late).id()).expect("a member");
    assert_eq!((ring.member(old), new.weight, new.number.0), (None, 2, 6));
    // The node had 2/6 of all three copies, and has as much again.
    assert!(held(ring, new.number).abs_diff(16384) < 500, "{}", held(ring, new.number));
}

/// The leader is among them, and nobody waits for its old ID to return.
#[test]
fn any_wiped_node_is_admitted_within_seconds() {
    for place in 0..5 {
        let mut net = five(48);
        net.run(30.0);
        net.wipe(place);
        net.start(place);
        let is_admitted = |net: &Net| ring(net, (place + 1) % 5).members.len() == 6;
        assert!(net.run_until(seconds(5.0), is_admitted), "{place}");
    }
}

/// An abort cancels only requested changes. The old node ID of a wiped node never returns, and its
/// partitions need a new replica.
#[test]
fn to_abort_does_not_make_a_member_of_what_a_wiped_node_was() {
    let mut net = five(49);
    let old = number(&net, "n5");
    net.wipe(4);
    net.start(4);
    assert!(net.run_until(seconds(30.0), |net| ring(net, 0).members.len() == 6));
    change(&mut net, 1, &[ProposedChange::Weight { member: "n2".to_owned(), weight: 3 }])
        .expect("decided");
    change(&mut net, 0, &[ProposedChange::Abort]).expect("decided");
    let aborted = ring(&net, 0).clone();
    let leaves: Vec<_> = aborted.members.iter().filter(|member| member.leaving).collect();
    assert!(leaves.len() == 1 && leaves[0].number == old, "{leaves:?}");
    // The node's partitions go to its new node ID. Nothing else moves, whatever the weights.
    let new = aborted.members.last().expect("a member").number;
    for at in &aborted.partitions {
        let replicas = |replica_set: &[MemberNumber]| {
            let heirs =
                replica_set.iter().map(|replica| if *replica == old { new } else { *replica });
            BTreeSet::from_iter(heirs)
        };
        let goal = at.goal.as_ref().map(|goal| BTreeSet::from_iter(goal.iter().copied()));
        assert_eq!(goal, at.row.contains(&old).then(|| replicas(&at.row)), "{at:?}");
    }
    settle(&mut net, 0);
    assert!(net.run_until(seconds(10.0), |net| ring(net, 0).members.len() == 5));
    assert_eq!(ring(&net, 0).member(old), None);
    assert_eq!(net.machine(0).status_part().health, "healthy");
}

/// A node that rejoined with a new ID may be told to leave before its old ID is removed. Even then
/// an abort must not keep the old ID as a member.
#[test]
fn the_old_id_of_a_wiped_node_goes_before_its_new_one() {
    let mut net = five(51);
    let old = number(&net, "n5");
    net.wipe(4);
    net.start(4);
    assert!(net.run_until(seconds(30.0), |net| ring(net, 0).members.len() == 6));
    let new = ring(&net, 0).members.last().expect("a member").id;
    change(&mut net, 0, &[leave(&new.to_string(), false)]).expect("decided");
    shards_report(&mut net);
    net.run(5.0);
    change(&mut net, 0, &[ProposedChange::Abort]).expect("decided");
    assert!(ring(&net, 0).member(old).is_none_or(|member| member.leaving), "it would stay");
    settle(&mut net, 0);
    assert!(net.run_until(seconds(10.0), |net| ring(net, 0).member(old).is_none()));
    assert_eq!(net.machine(0).status_part().health, "healthy");
}

/// Of two members the older one breaks a tie. Without its disk nothing can be decided, and `doctor`
/// names the remedy.
#[test]
fn two_members_go_on_when_the_older_one_has_a_new_id() {
    for wiped in [true, false] {
        let mut net = Net::cluster(58, 2);
        assert!(net.run_until(seconds(10.0), Net::settled));
        let leader = net.machine(0).leader().expect("a leader");
        let old = (0..2).find(|place| net.nodes[*place].view.as_ref().expect("one").me == leader);
        let (old, left) = old.map(|old| (old, 1 - old)).expect("it runs");
        if wiped {
            net.wipe(old);
        } else {
            net.kill(old);
            net.nodes[old].disk.reborn(&mut net.rng.0);
        }
        net.start(old);
        net.run(30.0);
        let (gone, stays) = [old, left].map(|place| net.nodes[place].config.name.clone()).into();
        let findings = net.machine(left).doctor();
        let advice = format!("force-epoch --left {stays} --others-are-gone");
        assert!(findings.iter().any(|finding| finding.next.contains(&advice)), "{findings:?}");
        let down = |it: &Finding| it.code == "down" && it.members.contains(&gone);
        assert!(!findings.iter().any(down), "it runs: {findings:?}");
        ask(&mut net, left, Ask::Force { left: vec![stays] }).expect("forced");
        // Either node may hear of the ring first.
        let joined =
            |net: &Net| net.nodes[old].view.is_some() && ring(net, left).members.len() == 2;
        assert!(net.run_until(seconds(20.0), joined));
        settle(&mut net, left);
        assert_eq!(ring(&net, left).members.len(), 2);
        assert_eq!(net.machine(left).status_part().health, "healthy");
    }
}

/// Whichever nodes join, leave, die and return, a node that has done its due work is idle for a
/// moment. The simulated network fails the test if a node always has a timer due.
#[test]
fn no_node_spins_while_members_come_and_go() {
    let mut left = 0;
    for seed in 0..2 {
        let mut net = five(50 + seed);
        for round in 0..if ringdove_protocol::testing::histories::all() { 60 } else { 5 } {
            let moment = net.rng.0.random_range(0.0..2.0);
            net.run(moment);
            shards_report(&mut net);
            // The first three stay.
            let place = net.rng.0.random_range(3..net.nodes.len());
            let runs = net.nodes[place].machine.is_some();
            match net.rng.0.random_range(0..4) {
                0 if net.nodes.len() < 10 => {
                    let late = net.add(&[0, 1, 2]);
                    net.start(late);
                }
                1 if runs => net.kill(place),
                2 if !runs => net.start(place),
                _ => {
                    let changes = vec![leave(&format!("n{}", place + 1), false)];
                    net.step(0, Event::Asked(round, Ask::Change { basis: String::new(), changes }));
                }
            }
        }
        let ring = ring(&net, 0);
        left += usize::from(ring.highest) - ring.members.len();
    }
    assert!(left > 1 || !ringdove_protocol::testing::histories::all(), "{left} have left");
}

#[test]
fn a_change_is_called_decided_when_a_majority_has_it() {
    for seed in ringdove_protocol::testing::histories::some_of(80..90) {
        let mut net = five(seed);
        let asked = seed as usize % 5;
        let before = ring(&net, asked).epoch;
        change(&mut net, asked, &[leave("n4", false)]).expect("decided");
        let has = |place: &usize| ring(&net, *place).epoch > before;
        assert!(has(&asked) && (0..5).filter(has).count() >= 3, "seed {seed}");
    }
}
