//! Answers to requests for ring changes while the leader dies, or nothing can be decided.

use rand::RngExt;
use ringdove_control::{Ask, Event, Outcome};
use ringdove_protocol::ring::Epoch;
use ringdove_protocol::ring::steps::SettingChange;
use ringdove_protocol::testing::histories::seeds_below;
use ringdove_protocol::wire::ProposedChange;

use super::changes::{change, five, leave, ring, shards_report};
use super::net::{Net, seconds};

/// The index of the leader among the nodes.
fn leading(net: &Net) -> usize {
    let leader = net.machine(0).leader().expect("a leader");
    let leads = |place: &usize| net.nodes[*place].view.as_ref().expect("one").me == leader;
    (0..net.nodes.len()).find(leads).expect("it runs")
}

/// The node that received a request keeps it until the next leader can drive it.
#[test]
fn a_change_asked_for_right_after_the_leader_died_is_decided() {
    for seed in seeds_below(10) {
        let mut net = five(70 + seed);
        net.run(2.0);
        let leads = leading(&net);
        net.kill(leads);
        let asked = (leads + 1 + seed as usize % 4) % 5;
        let gone = leave(&format!("n{}", leads + 1), false);
        let changed = change(&mut net, asked, &[gone]).expect("decided by the next leader");
        assert!(changed.changed && changed.epoch == 2, "{changed:?}");
    }
}

/// The next leader sees a new ring, but not which request caused it. The node that received the
/// request does.
#[test]
fn a_change_is_not_refused_that_the_leader_had_decided_when_it_died() {
    let mut decided = 0;
    for seed in ringdove_protocol::testing::histories::some_of(0..60) {
        let mut net = five(200 + seed);
        net.run(2.0);
        let leads = leading(&net);
        let asked = (leads + 1 + seed as usize % 4) % 5;
        let heavier = ProposedChange::Weight { member: "n2".to_owned(), weight: 3 };
        let plan = net.machine(asked).plan_shown(std::slice::from_ref(&heavier)).expect("a plan");
        let planned = Ask::Change { basis: plan.basis, changes: vec![heavier] };
        net.step(asked, Event::Asked(1, planned));
        let moment = net.rng.0.random_range(0.0..0.05);
        net.run(moment);
        net.kill(leads);
        if seed % 2 == 0 {
            net.run(1.0);
            net.start(leads);
        }
        let answered = |net: &Net| net.nodes[asked].answers.contains_key(&1);
        assert!(net.run_until(seconds(22.0), answered));
        let in_force = ring(&net, asked).members.iter().any(|member| member.weight == 3);
        decided += usize::from(in_force);
        match &net.nodes[asked].answers[&1] {
            Outcome::Decided(changed) => assert!(in_force && changed.changed, "{changed:?}"),
            Outcome::Undecided(why) => panic!("seed {seed}: it could be known: {why}"),
            Outcome::Refused(why) => {
                panic!("seed {seed}: refused, and in force: {in_force}: {why}")
            }
        }
    }
    assert!(
        decided > 10 || !ringdove_protocol::testing::histories::all(),
        "{decided} were decided"
    );
}

/// The leader dies at any moment of the change, and in half of the cases comes back.
#[test]
fn a_policy_whose_leader_dies_is_decided_and_is_on_a_majority() {
    for seed in ringdove_protocol::testing::histories::some_of(0..60) {
        let mut net = five(300 + seed);
        net.run(2.0);
        let leads = leading(&net);
        let asked = (leads + 1 + seed as usize % 4) % 5;
        let pattern = "carts".parse().expect("a name");
        let set = SettingChange::SetPolicy { pattern, policy: Default::default(), edit: None };
        net.step(asked, Event::Asked(1, Ask::Setting(set)));
        let moment = net.rng.0.random_range(0.0..0.05);
        net.run(moment);
        net.kill(leads);
        if seed % 2 == 0 {
            net.run(1.0);
            net.start(leads);
        }
        assert!(net.run_until(seconds(22.0), |net| net.nodes[asked].answers.contains_key(&1)));
        let outcome = &net.nodes[asked].answers[&1];
        assert!(matches!(outcome, Outcome::Decided(it) if it.changed), "seed {seed}: {outcome:?}");
        let saved = net.nodes.iter().filter_map(|node| node.disk.ring.as_ref());
        assert!(saved.filter(|ring| ring.policies.of("carts").is_some()).count() >= 3, "{seed}");
    }
}

/// If the node that received the request has missed more than one ring, it cannot tell the outcome
/// either, and says so.
#[test]
fn a_change_that_may_have_been_decided_is_not_refused() {
    let mut net = five(260);
    net.run(2.0);
    let leader = net.machine(0).leader().expect("a leader");
    let leads = (0..5).find(|place| net.nodes[*place].view.as_ref().expect("one").me == leader);
    let leads = leads.expect("it runs");
    let (asked, other) = ((leads + 1) % 5, (leads + 2) % 5);
    let heavier = ProposedChange::Weight { member: "n2".to_owned(), weight: 3 };
    let plan = net.machine(asked).plan_shown(std::slice::from_ref(&heavier)).expect("a plan");
    let planned = Ask::Change { basis: plan.basis, changes: vec![heavier] };
    net.step(asked, Event::Asked(1, planned));
    // The first `Prepare` shows that the leader has received the change.
    let decides = |net: &Net| net.observer.told.contains_key("Prepare");
    net.observer.told.clear();
    assert!(net.run_until(seconds(2.0), decides));
    net.cut.extend((0..5).flat_map(|place| [(asked, place), (place, asked)]));
    assert!(net.run_until(seconds(2.0), |net| ring(net, other).epoch == Epoch(2)));
    shards_report(&mut net);
    assert!(net.run_until(seconds(5.0), |net| ring(net, other).epoch == Epoch(3)));
    net.kill(leads);
    net.cut.clear();
    assert!(net.run_until(seconds(22.0), |net| net.nodes[asked].answers.contains_key(&1)));
    let outcome = &net.nodes[asked].answers[&1];
    let told = |why: &String| why.contains("the next one refuses");
    assert!(matches!(outcome, Outcome::Undecided(why) if told(why)), "{outcome:?}");
}

#[test]
fn without_a_majority_the_client_is_told_that_nothing_is_known_yet() {
    let mut net = five(44);
    [2, 3, 4].into_iter().for_each(|place| net.kill(place));
    net.run(20.0);
    let asked = net.now;
    let why = change(&mut net, 0, &[leave("n5", false)]).expect_err("no quorum decides");
    assert!(net.now < asked + seconds(5.0), "the client does not wait without a quorum");
    assert!(why.contains("too few members answer") && why.starts_with("undecided"), "{why}");
    let findings = net.machine(0).doctor();
    assert_eq!(findings.iter().filter(|finding| finding.grade == "bad").count(), 4, "{findings:?}");
}
