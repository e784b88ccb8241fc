//! Members that cannot vote, or must not. The others continue without them, and operators are told.

use ringdove_control::{Ask, Event, Outcome};
use ringdove_protocol::ring::{Epoch, Member};
use ringdove_protocol::wire::ProposedChange;

use super::changes::{change, five, outcome, ring};
use super::net::{Net, seconds};

/// A change that needs no work of shards.
fn weight(weight: u32) -> ProposedChange {
    ProposedChange::Weight { member: "n1".to_owned(), weight }
}

fn ask(weigh: u32) -> Ask {
    Ask::Change { basis: String::new(), changes: vec![weight(weigh)] }
}

/// Whether a node's `doctor` reports this.
fn says(net: &Net, place: usize, what: &str) -> bool {
    net.machine(place).doctor().iter().any(|finding| finding.what.contains(what))
}

/// The index of the oldest member among the nodes.
fn oldest(net: &Net) -> usize {
    let age = |member: &&Member| (member.since, member.number);
    let oldest = ring(net, 0).members.iter().min_by_key(age).expect("a member").id;
    (0..net.nodes.len()).find(|place| net.machine(*place).id() == oldest).expect("it runs")
}

#[test]
fn a_member_that_may_have_forgotten_votes_gives_none_and_is_not_counted() {
    let mut net = Net::cluster(60, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    let stays = oldest(&net);
    let (back, other) = ((stays + 1) % 3, (stays + 2) % 3);
    (0..3).for_each(|place| net.step(place, Event::LogPosition(vec![100, 9])));
    net.run(5.0);
    net.kill(back);
    net.start(back);
    net.step(back, Event::LogPosition(vec![100, 8]));
    net.run(3.0);
    let forgot = format!("disk of n{} is older than it was", back + 1);
    assert!((0..3).all(|place| says(&net, place, &forgot)), "{:?}", net.machine(back).doctor());
    // With the restored member's vote there would be two of three.
    net.kill(other);
    net.run(15.0);
    let said = outcome(&mut net, stays, ask(2));
    assert!(matches!(said, Outcome::Undecided(_)), "{said:?}");
    // Neither later writes nor a restart bring back the forgotten votes.
    net.step(back, Event::LogPosition(vec![200, 200]));
    net.run(5.0);
    net.kill(back);
    net.start(back);
    net.step(back, Event::LogPosition(vec![200, 200]));
    net.run(15.0);
    assert!(says(&net, back, &forgot));
    let said = outcome(&mut net, stays, ask(2));
    assert!(matches!(said, Outcome::Undecided(_)), "{said:?}");
    assert_eq!(ring(&net, stays).epoch, Epoch(1));
    // The others decide without it.
    net.start(other);
    net.run(15.0);
    assert!(change(&mut net, stays, &[weight(2)]).expect("two of three").changed);
}

/// The older of two decides. If it must rejoin, `force-epoch` is needed.
#[test]
fn a_member_that_may_have_forgotten_votes_is_told_how_to_come_back() {
    for older in [false, true] {
        let mut net = Net::cluster(66, 2);
        assert!(net.run_until(seconds(10.0), Net::settled));
        let back = if older { oldest(&net) } else { 1 - oldest(&net) };
        let stays = 1 - back;
        (0..2).for_each(|place| net.step(place, Event::LogPosition(vec![100, 9])));
        net.run(5.0);
        net.kill(back);
        net.start(back);
        net.step(back, Event::LogPosition(vec![100, 8]));
        net.run(3.0);
        let (mine, other) = (format!("n{}", back + 1), format!("n{}", stays + 1));
        for place in 0..2 {
            let findings = net.machine(place).doctor();
            let next = |what: &str| findings.iter().any(|finding| finding.next.contains(what));
            assert_eq!(next(&format!("Restart {mine}: it rejoins")), !older, "{findings:?}");
            assert_eq!(next(&format!("force-epoch --left {other} ")), older, "{findings:?}");
        }
        // Following the advice solves the problem.
        net.kill(back);
        if older {
            // A member heard just now is not given up.
            net.run(10.0);
            let left = vec![other];
            let said = outcome(&mut net, stays, Ask::Force { left });
            assert!(matches!(said, Outcome::Decided(_)), "{said:?}");
        }
        let mut disk = net.nodes[back].disk.clone();
        disk.reborn(&mut net.rng.0);
        net.nodes[back].disk = disk;
        net.start(back);
        let both = |net: &Net| net.settled() && net.ring_of(0) == net.ring_of(1);
        assert!(net.run_slices(40.0, both), "{}", net.waiting(back));
    }
}

#[test]
fn a_ring_that_a_disk_refused_is_written_once_it_takes_it() {
    let mut net = five(61);
    net.nodes[3].full = true;
    change(&mut net, 0, &[ProposedChange::Manual(true)]).expect("four of five can vote");
    net.run(5.0);
    assert_eq!((ring(&net, 0).epoch, ring(&net, 3).epoch), (Epoch(2), Epoch(1)));
    let told = "cannot save its ring state: no space";
    assert!(says(&net, 3, told), "{:?}", net.machine(3).doctor());
    let status = net.machine(3).status_part().sentences;
    assert!(status.iter().any(|line| line.contains("no space")), "{status:?}");
    net.nodes[3].full = false;
    assert!(net.run_until(seconds(5.0), |net| ring(net, 3).epoch == Epoch(2)));
    assert_eq!(net.machine(3).doctor(), []);
}

#[test]
fn a_node_that_cannot_write_at_its_start_says_what_it_waits_for() {
    let mut net = Net::empty(65);
    net.add(&[]);
    net.nodes[0].full = true;
    net.start(0);
    net.run(3.0);
    assert!(
        net.waiting(0).starts_with("waiting for the disk: the ring state"),
        "{}",
        net.waiting(0)
    );
}

#[test]
fn a_client_of_a_node_whose_disk_refuses_the_ring_hears_that_it_is_decided() {
    let mut net = five(64);
    let full = (oldest(&net) + 1) % 5;
    net.nodes[full].full = true;
    let said = outcome(&mut net, full, ask(2));
    let Outcome::Undecided(why) = &said else { panic!("{said:?}") };
    assert!(why.contains("the change is decided, with epoch 2"), "{why}");
}

/// One other member still hears the oldest, so all know that it is up.
#[test]
fn an_oldest_member_that_reaches_too_few_is_passed_over_until_it_reaches_them() {
    let mut net = five(62);
    let lonely = oldest(&net);
    let [friend, others @ ..] = [1, 2, 3, 4].map(|step| (lonely + step) % 5);
    for other in others {
        net.cut.extend([(other, lonely), (lonely, other)]);
    }
    net.run(30.0);
    let number = net.nodes[lonely].view.as_ref().expect("a member").me;
    for place in [friend].into_iter().chain(others) {
        assert_ne!(net.machine(place).leader(), Some(number), "n{}", place + 1);
    }
    assert!(change(&mut net, others[0], &[weight(2)]).expect("another leads").changed);
    net.cut.clear();
    net.run(30.0);
    assert!((0..5).all(|place| net.machine(place).leader() == Some(number)));
    assert!(change(&mut net, others[0], &[weight(3)]).expect("it leads again").changed);
}

#[test]
fn an_oldest_member_whose_disk_refuses_its_votes_is_passed_over() {
    let mut net = five(63);
    let full = oldest(&net);
    net.nodes[full].full = true;
    let asked = (full + 1) % 5;
    // Only an attempt to vote reveals the refusing disk.
    outcome(&mut net, asked, ask(2));
    net.run(20.0);
    let told = format!("n{} reports that it cannot lead", full + 1);
    assert!((0..5).all(|place| says(&net, place, &told) == (place != full)));
    assert!(change(&mut net, asked, &[weight(3)]).expect("another leads").changed);
}
