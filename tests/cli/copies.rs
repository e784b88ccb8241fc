//! `plan copies` and `apply copies`, with nodes in processes of their own.

use super::process::{Peer, directory};

#[test]
fn impossible_copies_are_refused_and_a_repeated_change_changes_nothing() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    for (words, code, why) in [
        (&["10"][..], 2, "10 copies are too many"),
        (&["3", "east=3"], 2, "is not of the form ZONE=NUMBER"),
        (&["east=3"], 7, "no member is in the zone \"east\""),
        (&["2", "--plan", "00000000"], 7, "plan 00000000 no longer holds"),
    ] {
        let refused = peer.run(&[&["apply", "copies"], words].concat()).with(code);
        assert!(refused.err.contains(why), "{}", refused.err);
    }
    peer.run(&["apply", "zone", "ann=east"]).with(0);
    let apply = ["apply", "copies", "east=1", "--wait", "1m", "-o", "json"];
    assert_eq!(peer.run(&apply).with(0).json()["changed"], true);
    assert_eq!(peer.run(&apply).with(0).json()["changed"], false);
    assert_eq!(peer.run(&["ring", "-o", "json"]).with(0).json()["copies"], 1);
}
