//! Changes of the replication factor and of zones: their plans, progress, problems and recovery.

use ringdove_control::{Ask, Event, Outcome};
use ringdove_protocol::ring::steps::Stage;
use ringdove_protocol::ring::{Copies, Partition, Ring, SLOTS};
use ringdove_protocol::wire::{
    ChangeOutcome, ChangePlan, ChangeSet, CopyProgress, ProposedChange, RecoveryState, StuckCause,
    StuckCopy,
};

use super::changes::{
    ask, change, five, go_on_until, held, leave, number, rests, ring, some_report,
};
use super::net::{Net, finding, seconds};

fn copies(words: &str) -> Copies {
    Copies::from_words(&Vec::from_iter(words.split(' '))).expect("valid copies")
}

fn request(words: &str) -> Ask {
    Ask::Apply { basis: String::new(), set: copies(words).into() }
}

pub fn apply(net: &mut Net, place: usize, words: &str) -> ChangeOutcome {
    ask(net, place, request(words)).expect("decided")
}

fn plan(net: &Net, set: impl Into<ChangeSet>) -> ChangePlan {
    net.machine(0).draft(&set.into()).and_then(|draft| draft.work_out()).expect("a plan")
}

fn codes(plan: &ChangePlan) -> Vec<&str> {
    plan.warnings.iter().map(|warning| warning.code.as_str()).collect()
}

/// Runs until all changes are complete in the view of a node, and the others have that ring.
fn finish(net: &mut Net, place: usize) {
    go_on_until(net, place, |ring| {
        rests(ring) && ring.placement.previous.is_none() && ring.placement.next_zones.is_empty()
    });
    net.run(2.0);
}

/// Checks that every partition has exactly these copies.
fn assert_copies(ring: &Ring, words: &str) {
    let wanted = copies(words);
    assert_eq!(ring.copies(), wanted);
    for Partition { row, .. } in &ring.partitions {
        assert_eq!(row.len(), wanted.total(), "{row:?}");
        for (zone, count) in wanted.zones() {
            assert_eq!(ring.count_in(row, Some(zone)), usize::from(count), "{zone}: {row:?}");
        }
    }
}

/// Founders n1, n2 and so on in these zones, with the default copies.
pub fn zoned(seed: u64, zones: &[&str]) -> Net {
    let mut net = Net::empty(seed);
    net.add_all(zones.len(), &Vec::from_iter(0..zones.len()));
    for (place, zone) in zones.iter().enumerate() {
        net.nodes[place].config.zone = (*zone).to_owned();
        net.start(place);
    }
    assert!(net.run_until(seconds(10.0), Net::settled));
    net
}

/// n1 to n3 in the east, which are the oldest, and n4 to n6 in the west, which have no copies yet.
fn west_has_joined(seed: u64) -> Net {
    let mut net = zoned(seed, &["east"; 3]);
    apply(&mut net, 0, "east=3");
    for _ in 0..3 {
        let place = net.add(&[0]);
        // The flag counts only when a cluster is founded.
        (net.nodes[place].config.zone, net.nodes[place].config.copies) = ("west".to_owned(), 1);
        net.start(place);
    }
    assert!(net.run_until(seconds(30.0), Net::settled));
    finish(&mut net, 0);
    net
}

fn two_sites(seed: u64) -> Net {
    let mut net = west_has_joined(seed);
    apply(&mut net, 4, "east=3 west=3");
    finish(&mut net, 4);
    assert_copies(ring(&net, 0), "east=3 west=3");
    net
}

fn progress(net: &Net) -> String {
    let progress = net.machine(0).placement().and_then(|it| it.progress).expect("a member");
    progress.rebalancing.map(|it| it.text).unwrap_or_default()
}

fn zone(member: &str, zone: &str) -> ProposedChange {
    ProposedChange::Zone { member: member.to_owned(), zone: zone.to_owned() }
}

/// Checks that the members hold the slots that a plan has promised.
fn assert_as_planned(net: &Net, plan: &ChangePlan) {
    for member in &plan.info.members {
        let slots = held(ring(net, 0), number(net, &member.name));
        assert!(slots.abs_diff(member.slots_after as usize) <= 200, "{slots} for {member:?}");
    }
}

#[test]
fn copies_go_up_and_down_as_planned_and_a_restart_with_the_old_flag_changes_nothing() {
    let mut net = five(1);
    for (words, added, warnings) in [("5", 2, &[][..]), ("1", 0, &["few-copies"]), ("3", 2, &[])] {
        let planned = plan(&net, copies(words));
        assert_eq!((&planned.copies_after, codes(&planned).as_slice()), (&copies(words), warnings));
        let copied: u32 = planned.info.links.iter().map(|link| link.slots).sum();
        assert!(copied.abs_diff(added * u32::from(SLOTS)) < 1_000, "{words}: {copied}");
        let exactly = Ask::Apply { basis: planned.info.basis.clone(), set: copies(words).into() };
        assert!(ask(&mut net, 0, exactly.clone()).expect("decided").partitions > 0);
        assert!(ask(&mut net, 0, exactly).expect_err("stale").contains("no longer holds"));
        assert!(progress(&net).contains(": 0 of "), "{}", progress(&net));
        assert!(finding(&net, 0, "changing-copies").is_some());
        finish(&mut net, 0);
        assert_copies(ring(&net, 0), words);
        assert_as_planned(&net, &planned);
        net.kill(2);
        net.start(2);
        assert!(net.run_until(seconds(20.0), Net::settled));
        net.run(3.0);
        assert_eq!(net.machine(2).status_part().copies, planned.info.copies);
        assert_eq!(net.machine(2).doctor(), []);
    }
    assert_eq!(codes(&plan(&net, copies("7"))), ["few-members"]);
    apply(&mut net, 0, "7");
    finish(&mut net, 0);
    let few = finding(&net, 0, "few-members").expect("reported");
    assert!(few.next.contains("`ringdove apply copies 5`"), "{few:?}");
}

#[test]
fn a_paused_change_waits_and_an_abort_returns_to_the_previous_copies() {
    let mut net = five(2);
    apply(&mut net, 0, "5");
    go_on_until(&mut net, 0, |ring| ring.partitions.iter().any(|at| at.row.len() == 4));
    change(&mut net, 0, &[ProposedChange::Pause]).expect("decided");
    go_on_until(&mut net, 0, |ring| ring.partitions.iter().all(|at| at.settling().is_none()));
    let done = |net: &Net| progress(net).split(' ').nth(2).expect("a count").to_owned();
    let paused = done(&net);
    for _ in 0..10 {
        some_report(&mut net, |_| true);
        net.run(0.5);
    }
    assert!(paused != "0" && progress(&net).ends_with("done, paused."), "{}", progress(&net));
    change(&mut net, 0, &[ProposedChange::Abort]).expect("decided");
    assert_eq!(done(&net), paused, "what was done stays done");
    let returns = finding(&net, 0, "changing-copies").expect("reported");
    assert_eq!(returns.what, "Copies are returning to 3.");
    change(&mut net, 0, &[ProposedChange::Resume]).expect("decided");
    finish(&mut net, 0);
    assert_copies(ring(&net, 0), "3");
    // A complete change is not reversed.
    apply(&mut net, 0, "4");
    finish(&mut net, 0);
    assert!(!change(&mut net, 0, &[ProposedChange::Abort]).expect("answered").changed);
}

#[test]
fn a_change_of_copies_survives_its_leader() {
    for (seed, delay) in [(3, 0.0), (4, 0.004), (5, 0.02), (6, 1.0)] {
        let mut net = five(seed);
        let leader =
            (0..5).find(|at| net.machine(*at).members().iter().any(|it| it.me && it.leader));
        let leader = leader.expect("a leader");
        let asked = (leader + 1) % 5;
        net.step(asked, Event::Asked(1, request("4")));
        net.run(delay);
        net.kill(leader);
        assert!(net.run_until(seconds(22.0), |net| net.nodes[asked].answers.contains_key(&1)));
        assert!(matches!(net.nodes[asked].answers[&1], Outcome::Decided(_)), "{seed}");
        go_on_until(&mut net, asked, |ring| ring.partitions.iter().any(|at| at.row.len() == 4));
        net.start(leader);
        finish(&mut net, asked);
        assert_copies(ring(&net, leader), "4");
    }
}

#[test]
fn a_second_site_is_planned_added_and_removed() {
    let mut net = west_has_joined(8);
    let idle = finding(&net, 0, "zone-without-copies").expect("reported");
    assert!(idle.next.contains("`ringdove apply copies east=3 west=3`"), "{idle:?}");
    assert_eq!((idle.members.len(), finding(&net, 0, "staged")), (3, None));

    let planned = plan(&net, copies("east=3 west=3"));
    assert_eq!(codes(&planned), ["quorum-spans-zones", "lost-zone-takes-writes"]);
    assert!(planned.warnings[0].text.contains("4 of 6 replicas, so it needs both east and west"));
    assert_eq!(planned.info.zones_shared, 0);
    let from_east = planned.info.members.iter().filter(|member| member.zone == "east");
    assert_eq!(from_east.map(|member| member.sends).sum::<u32>(), SLOTS.into(), "it crosses once");
    apply(&mut net, 0, "east=3 west=3");
    let few = finding(&net, 0, "few-replicas").expect("reported");
    assert!(few.what.ends_with("fewer than 3 replicas in zone west."), "{few:?}");
    finish(&mut net, 0);
    assert_as_planned(&net, &planned);
    assert_eq!(net.machine(0).doctor(), []);

    assert_eq!(codes(&plan(&net, copies("3"))), ["local-quorums-end"]);
    assert_eq!(codes(&plan(&net, leave("n4", false))), ["few-members"]);
    assert_eq!(codes(&plan(&net, copies("west=3"))), ["zone-without-copies"]);
    let leaves = ChangeSet::from(["n4", "n5", "n6"].map(|name| leave(name, false)).to_vec());
    let set = leaves.with_copies(copies("east=3"));
    assert_eq!(codes(&plan(&net, set.clone())), [""; 0]);
    ask(&mut net, 0, Ask::Apply { basis: String::new(), set }).expect("decided");
    finish(&mut net, 0);
    assert_copies(ring(&net, 0), "east=3");
    assert_eq!(ring(&net, 0).members.len(), 3);
}

#[test]
fn a_member_changes_its_zone_only_by_a_handover_and_the_plan_shows_the_end() {
    let mut net = zoned(9, &["east", "east", "east", "west", "west"]);
    apply(&mut net, 0, "east=2 west=2");
    finish(&mut net, 0);
    let n3 = number(&net, "n3");
    net.kill(2);
    net.nodes[2].config.zone = "west".to_owned();
    net.start(2);
    assert!(net.run_until(seconds(20.0), Net::settled));
    net.run(5.0);
    assert!(rests(ring(&net, 0)) && ring(&net, 2).zone_of(n3) == Some("east"));

    let planned = plan(&net, zone("n3", "west"));
    assert_eq!(codes(&planned), ["zone-handover"]);
    let mover = planned.info.members.iter().find(|member| member.name == "n3").expect("planned");
    assert_eq!((mover.zone.as_str(), mover.copies), ("west", mover.slots_after));
    assert!(mover.slots_after.abs_diff(u32::from(SLOTS) * 2 / 3) < 400, "{mover:?}");
    change(&mut net, 0, &[zone("n3", "west")]).expect("decided");
    assert_ne!(plan(&net, ProposedChange::Rebalance).info.basis, planned.info.basis);
    let placement = net.machine(0).placement().expect("a ring");
    assert_eq!(placement.next_zone(&net.machine(2).id().to_string()), Some("west"));
    let line = net.machine(0).members().into_iter().find(|line| line.name == "n3").expect("listed");
    assert!(line.zone == "east" && line.note.contains("changing to zone west"), "{line:?}");
    finish(&mut net, 0);
    assert_eq!(ring(&net, 0).zone_of(n3), Some("west"));
    assert_copies(ring(&net, 0), "east=2 west=2");
    assert_as_planned(&net, &planned);
}

#[test]
fn a_wiped_node_without_a_zone_flag_rejoins_in_the_zone_of_its_former_self() {
    let mut net = two_sites(10);
    net.wipe(4);
    net.nodes[4].config.zone.clear();
    net.start(4);
    assert!(net.run_until(seconds(60.0), |net| net.nodes[4].view.is_some()));
    finish(&mut net, 4);
    assert_eq!(ring(&net, 0).members.len(), 6);
    assert_copies(ring(&net, 0), "east=3 west=3");
}

#[test]
fn a_step_that_waits_for_a_zone_names_it_and_the_remedy() {
    let mut net = zoned(11, &["east", "east", "east", "west"]);
    apply(&mut net, 0, "east=3 west=1");
    finish(&mut net, 0);
    net.kill(3);
    net.run(20.0);
    // Only the west's last replica may have its local writes.
    apply(&mut net, 0, "east=3");
    net.run(5.0);
    let stuck = finding(&net, 0, "rebalancing-stuck").expect("reported");
    assert!(stuck.what.contains("n4 is down. The step waits for zone west"), "{stuck:?}");
    assert!(stuck.next.contains("`ringdove apply leave n4 --lost`"), "{stuck:?}");
    assert!(progress(&net).contains("no estimate while it waits"), "{}", progress(&net));
    change(&mut net, 0, &[leave("n4", true)]).expect("decided");
    finish(&mut net, 0);
    assert_copies(ring(&net, 0), "east=3");
}

#[test]
fn a_new_replica_that_dies_before_an_abort_is_taken_out_and_covered_for() {
    let mut net = zoned(12, &["east", "east", "east", "east"]);
    apply(&mut net, 0, "4");
    let n4 = number(&net, "n4");
    let settles = |at: &Partition| at.settling().is_some_and(|(incoming, _)| incoming == n4);
    let is_taken_out = |at: &Partition| at.before().len() == 2 && at.settling().is_none();
    let run_until = |net: &mut Net, stage, is_so: &dyn Fn(&Partition) -> bool| {
        let has_happened = (0..200).any(|_| {
            some_report(net, |report| report.stage == stage);
            net.run(0.5);
            ring(net, 0).partitions.iter().any(is_so)
        });
        assert!(has_happened, "{:?}", net.machine(0).doctor());
    };
    run_until(&mut net, Stage::Copied, &settles);
    net.kill(3);
    change(&mut net, 0, &[ProposedChange::Abort]).expect("decided");
    run_until(&mut net, Stage::Settled, &is_taken_out);
    let (status, doctor) = (net.machine(0).status_part(), net.machine(0).doctor());
    assert!(status.moves.iter().any(|it| it.contains("collecting writes")), "{status:?}");
    assert!(!doctor.iter().any(|it| it.what.contains("n4, the new replica")), "{doctor:?}");
    net.start(3);
    finish(&mut net, 0);
    assert_copies(ring(&net, 0), "3");
}

#[test]
fn a_lost_site_is_given_up_with_a_quorum_and_by_force_without_one() {
    for (seed, left, gone, asked) in [(13, "east", 3..6, 0), (14, "west", 0..3, 3)] {
        let mut net = two_sites(seed);
        let names = |places: std::ops::Range<usize>| places.map(|at| format!("n{}", at + 1));
        gone.clone().for_each(|place| net.kill(place));
        net.run(20.0);
        let headline = &net.machine(asked).status_part().sentences[0];
        assert!(
            headline.contains(&format!("Local requests in zone {left} have one")),
            "{headline}"
        );
        if left == "east" {
            let lost = Vec::from_iter(names(gone).map(|name| leave(&name, true)));
            assert!(codes(&plan(&net, lost.clone())).contains(&"lost-zone-takes-writes"));
            change(&mut net, asked, &lost).expect("half with the oldest member is a quorum");
        } else {
            assert!(finding(&net, asked, "no-quorum").is_some());
            ask(&mut net, asked, Ask::Force { left: names(3..6).collect() }).expect("forced");
        }
        finish(&mut net, asked);
        let empty = finding(&net, asked, "few-members").expect("reported");
        let remedy = format!("`ringdove apply copies {left}=3`");
        assert!(empty.grade == "bad" && empty.next.contains(&remedy), "{empty:?}");
        apply(&mut net, asked, &format!("{left}=3"));
        finish(&mut net, asked);
        assert_copies(ring(&net, asked), &format!("{left}=3"));
        assert_eq!(net.machine(asked).status_part().health, "healthy");
    }
}

#[test]
fn a_forced_ring_without_any_zone_with_copies_can_be_given_copies_again() {
    let mut net = west_has_joined(15);
    change(&mut net, 3, &[ProposedChange::Pause, zone("n1", "west")]).expect("decided");
    (0..3).for_each(|place| net.kill(place));
    net.run(20.0);
    let left = ["n4", "n5", "n6"].map(str::to_owned).to_vec();
    ask(&mut net, 3, Ask::Force { left }).expect("forced");
    assert!(ring(&net, 3).placement.next_zones.is_empty(), "n1 is no member");
    change(&mut net, 3, &[ProposedChange::Resume]).expect("decided");
    let refused = ask(&mut net, 3, request("west=2")).expect_err("it is not confirmed");
    assert!(refused.contains("fewer than three copies"), "{refused}");
    let set = copies("west=2").into();
    let basis = net.machine(3).plan_shown(&[ProposedChange::Rebalance]).expect("a plan").basis;
    ask(&mut net, 3, Ask::Apply { basis, set }).expect("decided");
    finish(&mut net, 3);
    assert_copies(ring(&net, 3), "west=2");
    let detached = net.nodes[3].disk.clone().detached(0, &mut net.rng.0);
    assert_eq!(detached.ring.map(|ring| ring.copies()), Some(Copies::Total(2)));
}

#[test]
fn progress_has_its_figures_as_fields_and_the_sentences_that_older_commands_look_for() {
    let mut net = five(1);
    let member = number(&net, "n2");
    let report = |net: &mut Net, copy| {
        let machine = net.nodes[0].machine.as_mut().expect("it runs");
        let state = RecoveryState { behind: 1, copy, ..RecoveryState::default() };
        machine.set_recovering([(member, state)].into());
        machine.placement().and_then(|it| it.progress).expect("a member")
    };
    let copy = CopyProgress { owed: 400, held: 100, rate: 10, ..CopyProgress::default() };
    let behind = report(&mut net, copy);
    assert!(behind.catching_up.is_some() && behind.rebalancing.is_none(), "{behind:?}");

    apply(&mut net, 0, "5");
    let moving = report(&mut net, copy);
    assert!(moving.catching_up.is_none() && moving.stuck_copies.is_empty(), "{moving:?}");
    let figures = moving.rebalancing.expect("two more copies");
    let added = 2 * ring(&net, 0).partitions.len() as u32;
    assert_eq!((figures.replicas_done, figures.replicas_total), (0, added));
    assert_eq!(figures.bytes_percent, Some(25));

    let stuck = Some(StuckCopy { cause: StuckCause::Fsync, seconds: 31 });
    assert_eq!(report(&mut net, CopyProgress { stuck, ..copy }).stuck_copies.len(), 1);
    change(&mut net, 0, &[ProposedChange::Pause]).expect("decided");
    assert_eq!(report(&mut net, copy).rebalancing.expect("it is paused").bytes_percent, None);
}
