//! No front says that there is no conflict while replicas have yet to compare their values.

use super::process::Peer;
use super::silent::redis_replies;
use super::stable::Three;

const KEYS: usize = 20;

fn write_alone(three: &Three, peer: usize, value: &str) {
    three.wait_until_rest_is_down();
    let lines = String::from_iter((0..KEYS).map(|key| format!("k{key}\t{value}\n")));
    let put = ["put", "--lines", "-", "--blind", "-w", "one", "--available"];
    three.at(peer).fed(&put, lines.as_bytes()).with(0);
}

/// Checks that each front either has all conflicts or says that it may not.
fn check_fronts(peer: &Peer) {
    let status = peer.typed("status --wait 10m").with(0).out;
    assert!(!status.contains("none in conflict"), "{status}");
    let has_all = status.contains(&format!("{KEYS} in conflict"));
    assert!(has_all || status.contains("not final"), "{status}");

    let list = peer.typed("siblings list").with(0).out;
    assert!(list.contains(&format!("{KEYS} keys have")) || list.contains("not final"), "{list}");
    assert!(!list.contains("No answer"), "all members are up: {list}");

    let replies = redis_replies(peer, ["RD.SIBLINGS FINAL".to_owned()].into_iter());
    assert!(replies[0].starts_with("-TRYAGAIN") || replies[0] == format!("*{}", 2 * KEYS));
}

#[test]
fn after_a_heal_the_count_is_right_or_is_not_called_final() {
    let mut three = Three::start();
    three.peers[1] = None;
    three.peers[2] = None;
    write_alone(&three, 0, "ann");
    three.peers[0] = None;
    three.revive(1);
    write_alone(&three, 1, "bob");
    let apart = three.at(1).typed("status").with(0).out;
    assert!(apart.contains("0 in conflict so far (not final)"), "{apart}");
    three.revive(2);
    three.restart(0);

    let has_note = three.at(0).typed("doctor -o json").with(0).out.contains("conflicts-not-final");
    let after_doctor = three.at(0).typed("status -o json").with(0).json();
    assert!(has_note || after_doctor["conflicts"] == KEYS, "{after_doctor}");
    let settled = three.at(0).eventually("status -o json", |status| {
        check_fronts(three.at(0));
        status.json()["conflicts_final"] == true
    });
    assert_eq!(settled.json()["conflicts"], KEYS);
    let status = three.at(0).typed("status").with(0).out;
    assert!(status.contains(&format!("{KEYS} in conflict ·")), "{status}");
}
