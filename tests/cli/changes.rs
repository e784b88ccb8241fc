//! Ring changes with an unknown outcome, and a change that removes the node which was asked to make
//! it.

use ringdove_protocol::wire::{Answer, Question, Request, Response};

use super::played::Port;
use super::process::{Ended, Peer, directory, ringdove};
use super::stable::Three;

#[test]
fn an_unanswered_change_is_reported_as_unknown_and_sent_once() {
    let changes: [&[&str]; 3] = [
        &["apply", "leave", "bob"],
        &["pause"],
        &["force-epoch", "--left", "ann", "--others-are-gone"],
    ];
    for change in changes {
        let (first, second) = (Port::open(), Port::open());
        let endpoints = format!("{},{}", first.addr(), second.addr());
        let asked = ringdove(&[change, &["--endpoint", &endpoints]].concat()).spawn();
        let asked = asked.expect("it runs");
        let mut node = first.accept();
        if change[0] == "force-epoch" {
            let about_clocks = node.request();
            node.reply(&about_clocks, Response::Answer(Answer::Doctor(Vec::new())));
        }
        if change != ["pause"] {
            node.refuse_plan();
        }
        let request = node.request();
        drop(node);
        let Request::Question(Question::Change { .. } | Question::Force { .. }) = request.message
        else {
            panic!("a change, not {request:?}")
        };
        // The mock node's end of the connection has been dropped, without an answer.
        let told = Ended::of(asked.wait_with_output().expect("it ends")).with(5);
        for part in [
            "error: the outcome of the ring change is unknown: ",
            "state: the ring may have changed, or may yet change",
            "ringdove status ",
            "with `plan`",
            "a member of the majority",
        ] {
            assert!(told.err.contains(part), "{part}: {}", told.err);
        }
        assert!(second.is_untouched(), "{change:?} was asked for twice");
    }
}

#[test]
fn a_change_that_is_not_decided_in_time_is_reported_as_unknown() {
    let port = Port::open();
    let asked = ringdove(&["resume", "-o", "json", "--endpoint", &port.addr()]).spawn();
    let asked = asked.expect("it runs");
    let mut node = port.accept();
    let request = node.request();
    node.reply(&request, Response::Answer(Answer::Undecided("nobody leads".to_owned())));
    let told = Ended::of(asked.wait_with_output().expect("it ends")).with(5);
    let error = told.error();
    assert_eq!(
        (&error["message"], &error["detail"]),
        (&"nobody leads".into(), &"undecided".into())
    );
}

#[test]
fn a_member_that_is_asked_to_leave_itself_says_when_it_has_left() {
    let three = Three::start();
    let told = three.at(1).run(&["apply", "leave", "bob", "--wait", "10m"]).with(0);
    let said = "done: rebalancing is complete\nbob: this node has left cluster ";
    assert!(told.err.contains(said), "{}", told.err);
    let members = three.at(0).run(&["members", "-o", "json"]).with(0).json();
    assert_eq!(members.as_array().map(Vec::len), Some(2), "{members}");
    // It no longer learns of changes, so it must not answer from its last ring.
    for command in [&["ring"][..], &["bucket", "list"], &["copy-rate"]] {
        let told = three.at(1).run(command);
        assert!(told.code != 0 && told.err.contains("has left the cluster"), "{}", told.err);
    }
}

#[test]
fn apply_repeats_the_warnings_of_its_plan() {
    let three = Three::start();
    three.at(0).run(&["bucket", "set", "orders", "--write-level", "3"]).with(0);
    let warning = "Requests would be refused for bucket \"orders\"";
    let plan = three.at(0).run(&["plan", "leave", "cyd"]).with(0).out;
    assert!(plan.contains(warning), "{plan}");
    let applied = three.at(0).run(&["apply", "leave", "cyd"]).with(0).err;
    assert!(applied.contains(warning), "{applied}");
}

#[test]
fn force_epoch_says_what_it_gives_up_before_it_is_confirmed() {
    let three = Three::start();
    let told = three.at(0).run(&["force-epoch", "--left", "ann"]).with(2).err;
    assert!(told.contains("of the keys lose a majority of their replicas"), "{told}");
    let members = three.at(0).run(&["members", "-o", "json"]).with(0).json();
    assert_eq!(members.as_array().map(Vec::len), Some(3), "{members}");
}

#[test]
fn what_is_applied_is_what_was_planned() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    peer.run(&["put", "k", "value"]).with(0);
    // `apply` cannot name a node that does not run yet, so the plan lists the steps instead.
    let steps = "To apply, copying data only once:\n  ringdove apply joins manual\n  start the new node with \
                 --zone attic and a member's address as its seed\n  ringdove apply replace ann NEW\n  \
                 ringdove apply joins automatic\n";
    let lost = peer.run(&["plan", "replace", "ann", "--lost"]).with(7).err;
    assert!(lost.contains("ann answers, so its data is not lost"), "{lost}");
    let replace = peer.run(&["plan", "replace", "ann", "--zone", "attic"]).with(0).out;
    let endpoint = format!(" --endpoint {}", peer.addr);
    assert_eq!(replace.matches(&endpoint).count(), 3, "{replace}");
    assert!(replace.replace(&endpoint, "").ends_with(steps), "{replace}");
    let joins = peer.run(&["plan", "join", "--weight", "2"]).with(0).out;
    assert!(joins.ends_with(&format!("Then: ringdove apply weight NODE 2{endpoint}\n")), "{joins}");
    let planned = peer.run(&["plan", "weight", "ann=3"]).with(0).out;
    let command = planned.lines().last().expect("what to type");
    let command = command.strip_prefix("To apply: ringdove ").expect("a command");
    let command = command.strip_suffix(&endpoint).expect("for the same node");
    let command: Vec<&str> = command.split(' ').collect();
    let plan = peer.run(&["plan", "weight", "ann=3", "-o", "json"]).with(0).json();
    assert_eq!(
        command,
        ["apply", "--plan", plan["id"].as_str().expect("a name"), "weight", "ann=3"]
    );
    assert!(plan["bytes"].as_u64().is_some_and(|bytes| bytes >= 5), "{plan}");
    assert_eq!((&plan["bytes_copied"], &plan["seconds"]), (&0.into(), &0.into()));
    let other = [&command[..4], &["ann=2"]].concat();
    let refused = peer.run(&other).with(2);
    assert!(refused.err.contains("is for another change"), "{}", refused.err);
    peer.run(&command).with(0);
    peer.run(&command).with(7);

    peer.run(&["apply", "weight", "ann", "2"]).with(0);
    peer.run(&["apply", "zone", "ann=attic"]).with(0);
    let ann = &peer.run(&["members", "-o", "json"]).with(0).json()[0];
    assert_eq!((&ann["weight"], &ann["zone"]), (&2.into(), &"attic".into()));
    peer.run(&["apply", "weight", "ann=0"]).with(2);

    let paused = peer.run(&["pause"]).with(0).out;
    assert!(paused.starts_with("Rebalancing paused: "), "{paused}");
    let told = peer.run(&["apply", "zone", "ann", "cellar"]).with(0).out;
    assert!(told.ends_with(&format!("is paused. To continue: `ringdove resume{endpoint}`.\n")));
    let joins = peer.run(&["apply", "joins", "manual"]).with(0).out;
    assert!(joins.starts_with("New members get no data until"), "{joins}");
    assert!(peer.run(&["ring"]).with(0).out.contains("joins are manual"));
}
