//! Plans of ring changes, asked of a member.

use ringdove_protocol::ring::SLOTS;
use ringdove_protocol::wire::ProposedChange;

use super::changes::{change, five, rests, ring, settle, shards_report};
use super::net::{Net, seconds};

fn leave(member: &str) -> ProposedChange {
    ProposedChange::Leave { member: member.to_owned(), lost: false }
}

#[test]
fn a_plan_shows_each_members_share_and_changes_nothing() {
    let mut net = Net::cluster(1, 4);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let before = net.ring_of(0);
    let join = ProposedChange::Join { zone: "attic".to_owned(), weight: 1 };
    let plan = net.machine(0).plan_shown(&[join]).expect("a plan");
    let total: u32 = plan.members.iter().map(|member| member.slots_after).sum();
    assert_eq!(total, 3 * u32::from(SLOTS));
    let new = plan.members.last().expect("the new one");
    assert_eq!((new.name.as_str(), new.fate.as_str(), new.slots), ("new-1", "joins", 0));
    assert!((9700..=9960).contains(&new.slots_after), "a fifth of all copies: {new:?}");
    assert_eq!(plan.links.iter().map(|link| link.slots).sum::<u32>(), new.copies);
    assert_eq!((plan.rows_at_risk, plan.partitions), (0, 64));
    assert!((80..=120).contains(&plan.partitions_after), "{} partitions", plan.partitions_after);
    assert_eq!(net.ring_of(0), before);
}

#[test]
fn members_that_are_down_put_partitions_at_risk_and_send_nothing() {
    let mut net = Net::cluster(2, 4);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let names: Vec<String> = net.machine(0).members().into_iter().map(|line| line.name).collect();
    let gone = net.machine(3).members().into_iter().find(|line| line.me).expect("itself").name;
    net.kill(3);
    let down = |net: &Net| net.machine(0).members().iter().any(|line| line.state == "DN");
    assert!(net.run_until(seconds(60.0), down));
    let plan = net.machine(0).plan_shown(&[leave(&gone)]).expect("a plan");
    assert!(plan.links.iter().all(|link| link.from != gone && link.to != gone), "{plan:?}");
    assert!(plan.rows > 0 && plan.rows_at_risk == plan.rows, "each has one of three replicas down");
    let left = plan.members.iter().find(|member| member.name == gone).expect("listed");
    assert_eq!((left.fate.as_str(), left.slots_after), ("leaves", 0));
    let all: Vec<ProposedChange> = names.iter().map(|name| leave(name)).collect();
    let why = net.machine(0).plan_shown(&all).expect_err("refused");
    assert!(why.problem().contains("no member would be left"), "{why}");
    let why = net.machine(0).plan_shown(&[leave("nobody")]).expect_err("refused");
    assert!(why.problem().contains("no member is named nobody"), "{why}");
    assert!(net.machine(0).plan_shown(&[]).is_err());
}

/// How much of all copies each member holds, and should hold, by name.
fn owned(net: &Net, place: usize) -> Vec<(String, u32, u32)> {
    let shown = net.machine(place).ring_shown();
    let slots = |name: &String| {
        let replica_sets = shown.partitions.iter().filter(|at| at.owners.contains(name));
        replica_sets.map(|at| u32::from(at.slots)).sum::<u32>()
    };
    shown
        .members
        .iter()
        .map(|member| (member.name.clone(), slots(&member.name), member.fair))
        .collect()
}

#[test]
fn a_member_with_more_weight_should_hold_more() {
    let mut net = five(60);
    change(&mut net, 0, &[ProposedChange::Weight { member: "n1".to_owned(), weight: 2 }])
        .expect("decided");
    settle(&mut net, 0);
    let owned = owned(&net, 0);
    assert!(owned.iter().any(|(name, _, fair)| name == "n1" && *fair == u32::from(SLOTS)));
    for (name, is_replica, fair) in owned {
        assert!(
            is_replica.abs_diff(fair) * 50 < fair,
            "{name} owns {is_replica} slots, and should own {fair}"
        );
    }
    let lines = net.machine(0).members();
    assert!(lines.iter().all(|line| line.weight == if line.name == "n1" { 2 } else { 1 }));
}

#[test]
fn a_member_is_called_what_it_was_started_as_last() {
    let mut net = five(62);
    net.kill(3);
    net.nodes[3].config.name = "hal".to_owned();
    net.start(3);
    let called = |name: &'static str| {
        move |net: &Net| net.machine(1).members().iter().any(|line| line.name == name)
    };
    assert!(net.run_until(seconds(20.0), called("hal")));
    // Another member takes its old name.
    net.kill(4);
    net.nodes[4].config.name = "n4".to_owned();
    net.start(4);
    assert!(net.run_until(seconds(20.0), called("n4")));
    let weigh = |name: &str, weight| ProposedChange::Weight { member: name.to_owned(), weight };
    assert!(net.machine(1).plan_shown(&[weigh("hal", 2)]).is_ok());
    let why = net.machine(1).plan_shown(&[weigh("n5", 2)]).expect_err("no member has that name");
    assert!(why.problem().contains("no member is named n5"), "{why}");
    change(&mut net, 1, &[weigh("hal", 2), weigh("n4", 3)]).expect("decided");
    let weights = |place: usize| {
        let id = net.machine(place).id().to_string();
        net.machine(0).members().iter().find(|line| line.id == id).map(|line| line.weight)
    };
    assert_eq!((weights(3), weights(4)), (Some(2), Some(3)));
    // A name that two members use is ambiguous, whatever the ring has.
    net.kill(4);
    net.nodes[4].config.name = "n1".to_owned();
    net.start(4);
    assert!(net.run_until(seconds(20.0), |net| !called("n4")(net)));
    let why = net.machine(1).plan_shown(&[weigh("n1", 2)]).expect_err("which?");
    assert!(why.problem().contains("2 members are named n1"), "{why}");
}

#[test]
fn after_a_manual_join_a_member_is_shown_to_hold_nothing() {
    let mut net = five(61);
    assert!(!net.machine(0).ring_shown().manual);
    change(&mut net, 0, &[ProposedChange::Manual(true)]).expect("decided");
    let late = net.add(&[0, 1]);
    net.start(late);
    assert!(net.run_until(seconds(20.0), |net| net.machine(0).members().len() == 6));
    let shown = net.machine(0).ring_shown();
    let staged: Vec<_> = shown.members.iter().filter(|member| member.staged).collect();
    assert!(shown.manual && staged.len() == 1 && staged[0].name == "n6", "{:?}", shown.members);
    let note = |net: &Net| net.machine(0).members().pop().expect("the last").note;
    let advised = |net: &Net| note(net).contains("`ringdove apply rebalance`");
    assert!(net.run_until(seconds(5.0), advised), "{}", note(&net));
    // A down member would get no data: no rebalance is advised.
    net.kill(late);
    assert!(net.run_until(seconds(30.0), |net| !advised(net)), "{}", note(&net));
    net.start(late);
    assert!(net.run_until(seconds(30.0), advised), "{}", note(&net));
    change(&mut net, 0, &[ProposedChange::Rebalance]).expect("decided");
    assert!(note(&net).is_empty() && !net.machine(0).ring_shown().members[5].staged);
}

/// The slots that members copy until rebalancing ends, per new replica.
fn copied(net: &mut Net, place: usize) -> u32 {
    let (mut before, mut copied) = (net.machine(place).ring_shown(), 0);
    for _ in 0..400 {
        if rests(ring(net, place)) {
            return copied;
        }
        shards_report(net);
        net.run(0.5);
        let now = net.machine(place).ring_shown();
        let mut old = before.partitions.iter().peekable();
        for at in &now.partitions {
            // Partitions may have been split meanwhile, and never merge.
            while old.peek().is_some_and(|old| old.first + old.slots <= at.first) {
                old.next();
            }
            let old = &old.peek().expect("all slots have a replica set").owners;
            let new = at.owners.iter().filter(|replica| !old.contains(replica)).count();
            copied += new as u32 * u32::from(at.slots);
        }
        before = now;
    }
    panic!("partitions do not come to rest: {:?}", net.machine(place).doctor());
}

#[test]
fn a_replacement_copies_what_its_plan_says() {
    let mut net = Net::cluster(62, 4);
    assert!(net.run_until(seconds(10.0), Net::settled));
    net.kill(2);
    let down = |net: &Net| net.machine(0).members().iter().any(|line| line.state == "DN");
    assert!(net.run_until(seconds(60.0), down));
    let replace = |with: Option<&str>, lost| ProposedChange::Replace {
        member: "n3".to_owned(),
        zone: None,
        with: with.map(str::to_owned),
        lost,
    };
    let links = |net: &Net, with, lost| {
        let plan = net.machine(0).plan_shown(&[replace(with, lost)]).expect("a plan");
        assert!(plan.members.iter().all(|member| member.down == (member.name == "n3")));
        plan.links.iter().map(|link| link.slots).sum::<u32>()
    };
    let planned = links(&net, None, false);
    // As `plan replace n3` advises.
    change(&mut net, 0, &[ProposedChange::Manual(true)]).expect("decided");
    let late = net.add(&[0, 1]);
    net.start(late);
    assert!(net.run_until(seconds(20.0), |net| net.machine(0).members().len() == 5));
    net.run(5.0);
    assert!(rests(ring(&net, 0)), "it waits");
    for lost in [false, true] {
        let again = links(&net, Some("n5"), lost);
        assert!(again.abs_diff(planned) * 20 < planned, "{again} slots, and {planned} before");
    }
    change(&mut net, 0, &[replace(Some("n5"), false)]).expect("decided");
    change(&mut net, 0, &[ProposedChange::Manual(false)]).expect("decided");
    let copied = copied(&mut net, 0);
    assert!(copied.abs_diff(planned) * 20 < planned, "{copied} slots copied, {planned} planned");
    let why =
        net.machine(0).plan_shown(&[ProposedChange::Leave { member: "n1".to_owned(), lost: true }]);
    assert!(why.expect_err("it answers").problem().contains("n1 answers"));
}

#[test]
fn a_zone_that_the_ring_does_not_have_is_told_at_the_start() {
    let mut net = Net::cluster(63, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let said =
        |net: &Net| net.nodes[1].said.iter().filter(|said| said.contains("apply zone")).count();
    net.stop(1);
    net.start(1);
    net.run(5.0);
    assert_eq!(said(&net), 0, "none was given");
    net.stop(1);
    net.nodes[1].config.zone = "attic".to_owned();
    net.start(1);
    net.run(5.0);
    assert_eq!(said(&net), 1, "{:?}", net.nodes[1].said);
    assert!(net.nodes[1].said.iter().any(|said| said.contains("`ringdove apply zone n2 attic`")));
    let zone = ProposedChange::Zone { member: "n2".to_owned(), zone: "attic".to_owned() };
    change(&mut net, 0, &[zone]).expect("decided");
    net.run(2.0);
    net.stop(1);
    net.start(1);
    net.run(5.0);
    assert_eq!(said(&net), 1, "it stands there now");
}
