//! Retirement of actor IDs, from the shards that see them to the list in the ring.

use std::collections::BTreeSet;

use ringdove_control::{Ask, Event};
use ringdove_protocol::causality::Actor;
use ringdove_protocol::ring::Ring;
use ringdove_protocol::ring::steps::Verdict;
use ringdove_protocol::wire::ProposedChange;

use super::net::{Net, seconds};

fn members(seed: u64, count: usize) -> Net {
    let mut net = Net::cluster(seed, count);
    assert!(net.run_until(seconds(10.0), Net::settled));
    net
}

fn ring(net: &Net, place: usize) -> &Ring {
    &net.nodes[place].view.as_ref().expect("a member").ring
}

/// An actor ID of the member at this index.
fn actor_of(net: &Net, place: usize, nonce: u64) -> Actor {
    Actor::new(net.nodes[place].view.as_ref().expect("a member").me.0, nonce)
}

/// The state of the shards behind the machines.
#[derive(Default)]
struct Shards {
    /// Actor IDs that the second shard of their node still uses.
    in_use: BTreeSet<Actor>,
    /// Nodes where a shard holds a hint, with its actor ID.
    hints: BTreeSet<(usize, Actor)>,
    /// All requests to fence actor IDs, by node.
    asked: BTreeSet<(usize, Actor)>,
}

impl Shards {
    fn in_use(actors: impl IntoIterator<Item = Actor>) -> Self {
        Shards { in_use: actors.into_iter().collect(), ..Shards::default() }
    }

    /// Runs all nodes for this many seconds, while their shards answer requests.
    fn run(&mut self, net: &mut Net, seconds: usize) {
        for _ in 0..4 * seconds {
            for place in 0..net.nodes.len() {
                self.answer(net, place);
            }
            net.run(0.25);
        }
    }

    fn answer(&mut self, net: &mut Net, place: usize) {
        for actor in std::mem::take(&mut net.nodes[place].refused) {
            self.asked.insert((place, actor));
            let own = actor_of(net, place, 0).member() == actor.member();
            let second = if self.hints.contains(&(place, actor)) {
                Verdict::NotYet
            } else if own && self.in_use.contains(&actor) {
                Verdict::Mine
            } else {
                Verdict::MayList
            };
            net.step(place, Event::Refused(0, vec![(actor, Verdict::MayList)]));
            net.step(place, Event::Refused(1, vec![(actor, second)]));
        }
    }
}

/// A member leaves, and the others go on without it.
fn leave(net: &mut Net, name: &str) {
    let left = ring(net, 0).members.len() - 1;
    let leave = ProposedChange::Leave { member: name.to_owned(), lost: false };
    net.step(0, Event::Asked(1, Ask::Change { basis: String::new(), changes: vec![leave] }));
    for _ in 0..200 {
        net.run(0.5);
        super::changes::shards_report(net);
        if ring(net, 0).members.len() == left {
            return;
        }
    }
    panic!("{name} does not leave: {:?}", net.machine(0).doctor());
}

/// Kills a member, and lets it leave.
fn leave_dead(net: &mut Net, place: usize) {
    net.kill(place);
    assert!(net.run_until(seconds(60.0), Net::settled));
    leave(net, &format!("n{}", place + 1));
}

/// Has a node's second shard report that it sees these actor IDs.
fn sees(net: &mut Net, place: usize, actors: &[Actor]) {
    net.step(place, Event::Seen(1, actors.to_vec()));
}

fn listed(net: &Net, place: usize) -> BTreeSet<Actor> {
    ring(net, place).dead.actors().iter().copied().collect()
}

#[test]
fn only_actor_ids_that_are_out_of_use_are_retired() {
    let mut net = members(500, 3);
    let (old, new) = (actor_of(&net, 1, 10), actor_of(&net, 1, 11));
    let mut shards = Shards::in_use([new]);
    for place in [0, 2] {
        sees(&mut net, place, &[old, new]);
    }
    sees(&mut net, 1, &[old]);
    shards.run(&mut net, 10);
    for place in 0..3 {
        assert_eq!(listed(&net, place), BTreeSet::from([old]), "n{}", place + 1);
    }
    let elsewhere = shards.asked.iter().filter(|(place, actor)| *place != 1 && *actor == new);
    assert_eq!(elsewhere.count(), 0, "no other member is asked to fence an actor ID in use");
}

#[test]
fn nothing_is_listed_before_every_member_can_do_without_it() {
    let mut net = members(501, 4);
    let old = actor_of(&net, 1, 10);
    let mut shards = Shards { hints: BTreeSet::from([(3, old)]), ..Shards::default() };
    sees(&mut net, 0, &[old]);
    shards.run(&mut net, 30);
    assert_eq!(listed(&net, 0), BTreeSet::new(), "n4 holds a hint");
    shards.hints.clear();
    shards.run(&mut net, 10);
    assert_eq!(listed(&net, 0), BTreeSet::from([old]));
}

#[test]
fn a_down_member_is_waited_for_and_doctor_names_it() {
    let mut net = members(502, 3);
    let old: Vec<Actor> = (0..20).map(|it| actor_of(&net, 1, 10 + it)).collect();
    let mut shards = Shards::default();
    net.kill(2);
    sees(&mut net, 0, &old);
    shards.run(&mut net, 60);
    assert_eq!(listed(&net, 0), BTreeSet::new());
    let findings = net.machine(0).doctor();
    let found = findings.iter().find(|finding| finding.code == "retired-actors");
    let found = found.expect("a finding about actor IDs");
    // Up to one per shard of that node may be in use.
    assert!(found.what.starts_with("18 "), "{found:?}");
    assert_eq!((found.grade.as_str(), found.members.as_slice()), ("bad", &["n3".to_owned()][..]));
    net.start(2);
    shards.run(&mut net, 15);
    assert_eq!(listed(&net, 0), old.iter().copied().collect());
    assert_eq!(net.machine(0).doctor(), []);
}

#[test]
fn the_next_leader_continues_the_retirement() {
    let mut net = members(503, 3);
    let old = actor_of(&net, 1, 10);
    let mut shards = Shards::default();
    for place in 0..3 {
        sees(&mut net, place, &[old]);
    }
    // Two members have answered, including the leader. One has not.
    for _ in 0..8 {
        net.run(0.25);
        shards.answer(&mut net, 0);
        shards.answer(&mut net, 1);
    }
    assert_eq!(listed(&net, 0), BTreeSet::new());
    let leads = net.machine(1).leader().expect("a leader");
    let place = (0..3).find(|place| net.nodes[*place].view.as_ref().expect("one").me == leads);
    let place = place.expect("one of the three");
    // The leader leaves for good. Only the next leader can decide that, and the answers that the
    // old one collected are lost.
    let name = ring(&net, place).member(leads).expect("a member").name.clone();
    net.kill(place);
    let other = (place + 1) % 3;
    let leave = ProposedChange::Leave { member: name, lost: true };
    net.run(8.0);
    net.step(other, Event::Asked(1, Ask::Change { basis: String::new(), changes: vec![leave] }));
    for _ in 0..100 {
        shards.run(&mut net, 1);
        super::changes::shards_report(&mut net);
    }
    assert_eq!(ring(&net, other).members.len(), 2);
    assert_eq!(listed(&net, other), BTreeSet::from([old]));
}

#[test]
fn a_new_actor_id_has_the_earlier_ones_checked_again() {
    let mut net = members(504, 3);
    let (first, second) = (actor_of(&net, 2, 10), actor_of(&net, 2, 11));
    let mut shards = Shards::in_use([first]);
    sees(&mut net, 0, &[first]);
    shards.run(&mut net, 10);
    assert_eq!(listed(&net, 0), BTreeSet::new());
    shards.in_use = BTreeSet::from([second]);
    sees(&mut net, 0, &[first, second]);
    shards.run(&mut net, 10);
    assert_eq!(listed(&net, 0), BTreeSet::from([first]));
}

#[test]
fn actor_ids_of_removed_members_are_retired_but_not_of_unknown_members() {
    let mut net = members(505, 4);
    let gone = actor_of(&net, 3, 10);
    let later = Actor::new(900, 10);
    leave(&mut net, "n4");
    let mut shards = Shards::default();
    sees(&mut net, 0, &[gone, later]);
    shards.run(&mut net, 10);
    assert_eq!(listed(&net, 1), BTreeSet::from([gone]));
    // That member may belong to a ring that is not known here yet.
    assert_eq!(shards.asked.iter().filter(|(_, actor)| *actor == later).count(), 0);
}

#[test]
fn an_actor_id_that_was_in_use_is_retired_when_its_member_is_gone() {
    let mut net = members(507, 4);
    let some = actor_of(&net, 3, 10);
    let mut shards = Shards::in_use([some]);
    sees(&mut net, 0, &[some]);
    shards.run(&mut net, 10);
    assert_eq!(shards.asked, BTreeSet::from([(3, some)]));
    leave(&mut net, "n4");
    shards.run(&mut net, 10);
    assert_eq!(listed(&net, 1), BTreeSet::from([some]));
}

#[test]
fn an_actor_id_that_was_in_use_is_retired_once_its_member_says_so() {
    let mut net = members(508, 3);
    let some = actor_of(&net, 2, 10);
    let mut shards = Shards::in_use([some]);
    sees(&mut net, 0, &[some]);
    shards.run(&mut net, 10);
    // The member uses a new actor ID, and has written nothing that a clock would show.
    shards.in_use.clear();
    shards.run(&mut net, 60);
    assert_eq!(listed(&net, 1), BTreeSet::new(), "it was in use a moment ago");
    shards.run(&mut net, 700);
    assert_eq!(listed(&net, 1), BTreeSet::from([some]));
}

#[test]
fn non_members_cannot_retire_actor_ids() {
    use ringdove_protocol::ring::NodeId;
    use ringdove_protocol::wire::control::ControlMessage;
    let mut net = members(506, 3);
    let (some, other) = (actor_of(&net, 1, 10), actor_of(&net, 1, 11));
    let mut shards = Shards { hints: BTreeSet::from([(2, some)]), ..Shards::default() };
    sees(&mut net, 0, &[some]);
    shards.run(&mut net, 10);
    // Only n3 has not confirmed that `some` may be listed.
    let third = ring(&net, 2).member(net.nodes[2].view.as_ref().expect("one").me).expect("n3").id;
    for place in 0..3 {
        for message in [
            ControlMessage::Lives(vec![other]),
            ControlMessage::RefuseLives(vec![other]),
            ControlMessage::LivesRefused { refused: vec![some], in_use: Vec::new() },
        ] {
            net.step(place, Event::Told(NodeId(77), Box::new(message)));
        }
    }
    shards.run(&mut net, 10);
    assert_eq!(listed(&net, 0), BTreeSet::new());
    assert!(shards.asked.iter().all(|(_, actor)| *actor == some), "{:?}", shards.asked);
    // A member's report does count.
    let message = ControlMessage::LivesRefused { refused: vec![some], in_use: Vec::new() };
    for place in 0..3 {
        net.step(place, Event::Told(third, Box::new(message.clone())));
    }
    shards.run(&mut net, 10);
    assert_eq!(listed(&net, 0), BTreeSet::from([some]));
}

#[test]
fn a_member_removed_while_down_may_bring_back_what_only_it_has() {
    for comes_back in [false, true] {
        let mut net = members(507, 4);
        let old = actor_of(&net, 3, 10);
        let mut shards = Shards::default();
        leave_dead(&mut net, 3);
        sees(&mut net, 0, &[old]);
        shards.run(&mut net, 30);
        assert_eq!(
            listed(&net, 0),
            BTreeSet::new(),
            "writes of that actor may be on its disk alone"
        );
        let told =
            |net: &Net| net.machine(0).doctor().into_iter().any(|it| it.code == "left-while-down");
        assert!(told(&net), "{:?}", net.machine(0).doctor());
        if comes_back {
            net.wipe(3);
            net.start(3);
            assert!(net.run_until(seconds(20.0), |net| ring(net, 0).members.len() == 4));
        } else {
            let lost = ProposedChange::Leave { member: "n4".to_owned(), lost: true };
            super::changes::change(&mut net, 1, &[lost]).expect("decided");
        }
        shards.run(&mut net, 10);
        assert_eq!(listed(&net, 0), BTreeSet::from([old]), "comes back: {comes_back}");
        assert!(!told(&net));
    }
}
