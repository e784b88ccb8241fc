//! Nodes that gave up their IDs because their logs were salvaged. They run on the members' own
//! directories.

use ringdove_control::Ask;

use super::changes::{ask, change, go_on_until, leave, ring, settle};
use super::net::{Net, finding, seconds};
use super::restored::are_one_cluster;

fn three(seed: u64) -> Net {
    let mut net = Net::cluster(seed, 3);
    assert!(net.run_until(seconds(20.0), |net| are_one_cluster(net, &[0, 1, 2])));
    net.run(5.0);
    net
}

/// Starts the directory of the stopped node `from` as node `to`, under a new ID.
fn salvage(net: &mut Net, from: usize, to: usize, sure: bool) {
    let mut state = net.nodes[from].disk.clone();
    state.succeed_in_place(None, sure, &mut net.rng.0);
    net.nodes[to].disk = state;
    net.start(to);
}

#[test]
fn a_salvaged_node_replaces_its_old_id_at_any_address() {
    for name in ["n3", "other"] {
        let mut net = three(111);
        net.kill(2);
        // The second move comes before the first ID is removed.
        let mut from = 2;
        for members in [4, 5] {
            let to = net.add(&[0, 1]);
            net.nodes[to].config.name = name.to_owned();
            salvage(&mut net, from, to, true);
            assert!(net.run_until(seconds(30.0), |net| net.nodes[to].view.is_some()));
            net.run(2.0);
            assert_eq!(ring(&net, 0).members.len(), members);
            assert!(finding(&net, 0, "replaced").is_some(), "{:?}", net.machine(0).doctor());
            if members == 4 {
                net.kill(to);
            }
            from = to;
        }
        go_on_until(&mut net, 0, |ring| ring.members.len() == 3);
        settle(&mut net, 0);
        assert_eq!(ring(&net, 0).away, []);
        assert_eq!(net.machine(0).status_part().health, "healthy");
    }
}

#[test]
fn a_salvaged_node_that_was_removed_while_down_is_not_missed_once_it_is_back() {
    let mut net = three(112);
    net.kill(2);
    net.run(10.0);
    change(&mut net, 0, &[leave("n3", false)]).expect("decided");
    go_on_until(&mut net, 0, |ring| ring.members.len() == 2);
    assert_eq!(ring(&net, 0).away.len(), 1);
    let to = net.add(&[0, 1]);
    salvage(&mut net, 2, to, true);
    assert!(net.run_until(seconds(30.0), |net| are_one_cluster(net, &[0, 1, to])));
    assert_eq!(ring(&net, 0).away, []);
}

#[test]
fn a_successor_that_waits_for_a_majority_is_named_and_not_left_out() {
    // The advised command must work whichever member is older.
    for (salvaged, intact) in [(0, 1), (1, 0)] {
        let mut net = three(113);
        net.stop(2);
        net.stop(salvaged);
        salvage(&mut net, salvaged, salvaged, true);
        net.run(15.0);
        let waits = finding(&net, intact, "awaits-admission").expect("it is named");
        assert_eq!(waits.members, [net.nodes[salvaged].config.name.clone()]);
        let findings = net.machine(intact).doctor();
        let down = findings.iter().filter(|it| it.code == "stopped" || it.code == "down");
        assert_eq!(Vec::from_iter(down.map(|it| it.next.as_str())), ["Start n3."]);
        let advice = finding(&net, intact, "no-quorum").expect("no leader").next;
        assert!(advice.contains("--left n1,n2 ") || advice.contains("--left n2,n1 "), "{advice}");

        let left = vec!["n1".to_owned(), "n2".to_owned()];
        let endpoint = format!("--endpoint {}", net.nodes[intact].addr);
        assert!(net.machine(salvaged).doctor()[0].next.contains(&endpoint));
        let refused = ask(&mut net, salvaged, Ask::Force { left: left.clone() });
        assert!(refused.is_err_and(|why| why.contains(&endpoint)));
        ask(&mut net, intact, Ask::Force { left }).expect("forced");
        let joined = |net: &Net| net.ring_of(0).is_some() && net.ring_of(0) == net.ring_of(1);
        assert!(net.run_until(seconds(60.0), joined));
        go_on_until(&mut net, intact, |ring| ring.members.len() == 2);
        for place in [0, 1] {
            assert!(ring(&net, intact).member_by_id(net.machine(place).id()).is_some());
            // The third member may have had a later ring.
            assert!(!net.machine(salvaged).kept_revocations(ring(&net, place)));
        }
    }
}

#[test]
fn revocations_are_known_to_be_kept_only_if_no_founder_lost_control_state() {
    for (sure, has_old_id) in [(true, false), (true, true), (false, false)] {
        let mut net = three(114);
        if has_old_id {
            // The ring still lists the ID that an earlier salvage has retired.
            net.kill(0);
            salvage(&mut net, 0, 0, true);
            assert!(net.run_until(seconds(30.0), |net| net.nodes[0].view.is_some()));
            net.run(5.0);
            assert_eq!(ring(&net, 0).members.len(), 4);
        }
        (0..3).for_each(|place| net.kill(place));
        salvage(&mut net, 0, 0, true);
        salvage(&mut net, 1, 1, sure);
        net.start(2);
        if !sure {
            net.run(15.0);
            let left = ["n1", "n2", "n3"].map(str::to_owned).to_vec();
            ask(&mut net, 0, Ask::Force { left }).expect("forced");
        }
        let founded = |net: &Net| are_one_cluster(net, &[0, 1, 2]) && ring(net, 0).lineage == 1;
        assert!(net.run_until(seconds(60.0), founded));
        for place in 0..3 {
            assert_eq!(net.machine(place).kept_revocations(ring(&net, place)), sure, "{place}");
        }
    }
}
