//! Members that die or fall behind while only some of the others reach them.

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove_control::Event;
use ringdove_protocol::testing::histories::some_of;
use ringdove_protocol::wire::control::ControlMessage;

use super::changes::{change, five, go_on_until, leave, ring};
use super::net::{Net, seconds};
use super::outages::is_done;

/// Cuts the leader off from one member, in one direction or both, and ends that member with `end`.
/// Then the member must leave the ring.
fn leaves_after_a_partial_cut(seed: u64, end: impl Fn(&mut Net, usize)) {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut net = five(seed);
    let number = |net: &Net, place: usize| net.nodes[place].view.as_ref().expect("a member").me;
    let leader = (0..5).find(|place| net.machine(0).leader() == Some(number(&net, *place)));
    let leader = leader.expect("a leader");
    let victim = (leader + random.random_range(1..5)) % 5;
    let dead = number(&net, victim);
    let links = [(leader, victim), (victim, leader)];
    net.cut.extend([&links[..1], &links[1..], &links][random.random_range(0..3)]);
    net.run(random.random_range(6.0..12.0));
    assert!(!net.seen(leader).contains(&dead), "seed {seed}: the leader has noticed the cut");
    net.cut.clear();
    end(&mut net, victim);
    go_on_until(&mut net, leader, |ring| is_done(ring) && ring.member(dead).is_none());
}

#[test]
fn a_wiped_member_that_the_leader_could_not_reach_is_replaced() {
    for seed in some_of(0..40) {
        leaves_after_a_partial_cut(seed, |net, victim| {
            net.wipe(victim);
            net.start(victim);
        });
    }
}

#[test]
fn a_killed_or_stopped_member_that_the_leader_could_not_reach_can_be_removed() {
    for seed in some_of(100..140) {
        leaves_after_a_partial_cut(seed, |net, victim| {
            [Net::kill, Net::stop][seed as usize % 2](net, victim);
            let name = net.nodes[victim].config.name.clone();
            change(net, (victim + 1) % 5, &[leave(&name, false)]).expect("decided");
        });
    }
}

#[test]
fn a_founder_may_be_sent_the_ring_before_it_has_seen_all_votes() {
    let mut late_founders = 0;
    for seed in 0..4 {
        let mut net = Net::cluster(seed, 3);
        let founder = |net: &Net| (0..3).find(|place| net.nodes[*place].view.is_some());
        // The third node hears the others late, so they have all votes before it does.
        net.slow.extend([((0, 2), seconds(0.2)), ((1, 2), seconds(0.2))]);
        assert!(net.run_until(seconds(20.0), |net| founder(net).is_some()));
        let first = founder(&net).expect("a founder");
        // The last votes arrive while the ring is still being saved.
        net.conditions.disk = seconds(5.0);
        for late in Vec::from_iter((0..3).filter(|place| net.nodes[*place].view.is_none())) {
            let message = ControlMessage::Ring(ring(&net, first).clone().into());
            net.step(late, Event::Told(net.machine(first).id(), Box::new(message)));
            late_founders += 1;
        }
        assert!(net.run_until(seconds(60.0), Net::settled), "seed {seed}");
        net.assert_one_cluster();
    }
    assert!(late_founders > 0);
}

#[test]
fn clients_are_not_directed_to_a_member_that_reaches_too_few_others() {
    let mut net = five(1);
    let avoided = |net: &Net| {
        let (_, roster) = net.machine(1).roster().expect("a member");
        Vec::from_iter(roster.members.iter().filter(|it| !it.takes_writes).map(|it| it.addr))
    };
    net.cut.extend((2..5).flat_map(|other| [(0, other), (other, 0)]));
    assert!(net.run_slices(30.0, |net| avoided(net) == [net.nodes[0].addr]));
    net.cut.clear();
    assert!(net.run_slices(30.0, |net| avoided(net).is_empty()));
}
