//! What members find out about each other beside liveness: clocks, notices and addresses.

use ringdove_control::{Event, Notice, Secrecy, Severity};

use super::net::{Net, addr, finding, seconds};

fn settled(seed: u64) -> Net {
    let mut net = Net::cluster(seed, 3);
    assert!(net.run_until(seconds(10.0), Net::settled));
    net
}

#[test]
fn every_member_names_the_one_whose_clock_is_wrong() {
    let mut net = settled(1);
    for (ahead_ms, words) in [(5_000, "n3 is 5.0 s ahead of"), (-7_200_500, "n3 is 2 hours behind")]
    {
        net.nodes[2].wall_ahead_ms = ahead_ms;
        net.run(3.0);
        for place in 0..3 {
            let found = finding(&net, place, "clock-differs").expect("a problem");
            assert!(found.what.contains(words) && found.members == ["n3"], "{found:?}");
            assert_eq!(net.machine(place).doctor().len(), 1);
            assert!(net.machine(place).status_part().sentences.iter().any(|it| it.contains(words)));
        }
        let measured = net.machine(0).clock_offsets()[&net.machine(2).id()];
        assert!(measured.abs_diff(ahead_ms) < 20, "{measured}");
    }
    net.nodes[2].wall_ahead_ms = 500;
    net.run(3.0);
    assert_eq!(net.machine(0).doctor(), []);
}

#[test]
fn a_slow_link_does_not_make_clocks_look_different() {
    let mut net = settled(2);
    net.nodes[1].wall_ahead_ms = 900;
    // All of the round trip is on the way there, so that the estimate is 300 ms too high.
    net.slow.insert((0, 1), seconds(0.6));
    net.run(5.0);
    assert!(net.machine(0).clock_offsets()[&net.machine(1).id()] > 1_100);
    assert_eq!(finding(&net, 0, "clock-differs"), None);
}

#[test]
fn other_members_show_the_codes_of_a_nodes_notices_until_they_are_cleared() {
    let mut net = settled(3);
    let notices = vec![
        Notice::new("log-salvaged", Severity::Note, "A log was salvaged."),
        Notice::new("secret-unreadable", Severity::Bad, "A file is unreadable.").remedy("Mend it."),
    ];
    net.nodes[1].machine.as_mut().expect("running").set_notices(notices);
    net.run(2.0);
    let own = finding(&net, 1, "secret-unreadable").expect("its own notice");
    assert_eq!((own.what.as_str(), own.next.as_str()), ("A file is unreadable.", "Mend it."));
    let told = finding(&net, 0, "member-notices").expect("the notices of another member");
    assert_eq!(told.what, "n2 reports: secret-unreadable, log-salvaged.");
    assert!(told.grade == "bad" && told.next.contains(&format!("--endpoint {}", addr(1))));
    net.nodes[1].machine.as_mut().expect("running").set_notices(Vec::new());
    net.run(2.0);
    assert_eq!(net.machine(0).doctor(), []);
}

#[test]
fn every_member_reports_a_long_backlog_of_expired_keys_until_it_is_gone() {
    let mut net = settled(4);
    for (age, is_reported) in [(9.0, false), (42.0, true), (0.0, false)] {
        net.nodes[1].machine.as_mut().expect("running").set_expiry_backlog(seconds(age));
        net.run(2.0);
        let expected = "n2 is still removing keys or versions that expired 42 seconds ago. Reads do not show \
                        them, but they take memory and disk space.";
        for place in 0..3 {
            let found = finding(&net, place, "expiry-backlog").map(|it| it.what);
            assert_eq!(found.as_deref(), is_reported.then_some(expected), "{age} s at {place}");
        }
    }
}

#[test]
fn members_follow_a_node_that_corrects_its_address_while_it_runs() {
    let mut net = settled(4);
    net.kill(2);
    // The node still advertises its old address.
    net.nodes[2].addr = addr(102);
    net.start(2);
    net.run(10.0);
    assert_eq!(net.seen(0).len(), 2);
    net.step(2, Event::Advertised(addr(102)));
    assert!(net.run_until(seconds(10.0), Net::settled));
    assert!(net.nodes[0].routes.iter().any(|route| route.addr == addr(102)));
    assert!(net.nodes[1].disk.moved.iter().any(|moved| moved.addr == addr(102)));
}

#[test]
fn members_that_all_moved_advise_new_seeds_and_one_restart_with_them_is_enough() {
    let mut net = settled(5);
    (0..3).for_each(|place| net.kill(place));
    for place in 0..3 {
        (net.nodes[place].addr, net.nodes[place].config.advertise) =
            (addr(place + 100), addr(place + 100));
        net.start(place);
    }
    net.run(10.0);
    let first = &net.machine(0).doctor()[0];
    assert!(first.code == "moved" && first.next.contains("--seeds"), "{first:?}");
    let leaderless = finding(&net, 0, "no-quorum").expect("a finding").next;
    assert!(leaderless.starts_with("First look for the members at new addresses."), "{leaderless}");
    net.kill(0);
    net.nodes[0].config.seeds = (100..103).map(|place| addr(place).to_string()).collect();
    net.start(0);
    assert!(net.run_until(seconds(20.0), Net::settled));
    assert_eq!(finding(&net, 1, "moved"), None);
}

fn set_secrecy(net: &mut Net, place: usize, newest: u64, older: bool) {
    let machine = net.nodes[place].machine.as_mut().expect("it runs");
    machine.set_secrecy(Secrecy { newest, older, plain: false });
}

#[test]
fn members_with_two_secrets_in_different_orders_are_not_said_to_lack_one() {
    let mut net = Net::cluster(11, 3);
    net.run(10.0);
    (0..3).for_each(|place| set_secrecy(&mut net, place, if place == 1 { 8 } else { 7 }, true));
    net.run(10.0);
    for place in 0..3 {
        let found = finding(&net, place, "two-secrets").expect("a finding");
        assert!(found.what.contains("have different secrets on top"), "{found:?}");
    }
}

#[test]
fn a_member_that_accepts_an_old_secret_is_still_named_while_it_is_down() {
    let mut net = Net::cluster(12, 3);
    net.run(10.0);
    (0..3).for_each(|place| set_secrecy(&mut net, place, 7, place == 1));
    net.run(10.0);
    net.kill(1);
    net.run(20.0);
    let found = finding(&net, 0, "two-secrets").expect("a finding");
    assert!(found.what.starts_with("n2 still accepts an old secret"), "{found:?}");
}
