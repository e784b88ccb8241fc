//! What a node says about members that it cannot reach.

use ringdove_protocol::wire::Status;

use crate::Cluster;

const ONLY_FROM_HERE: &str = "but not from others";

fn says(status: &Status, words: &str) -> bool {
    status.sentences.iter().any(|sentence| sentence.contains(words))
}

/// The probes of the others still arrive, so the node knows that they run.
#[test]
fn a_node_whose_messages_are_all_lost_does_not_claim_that_others_reach_its_peers() {
    let cluster = Cluster::start(&[1, 1, 1]);
    for other in &cluster.addrs[1..] {
        cluster.links.cut_one_way(cluster.addrs[0], *other);
    }
    cluster.wait_for(0, |status| {
        assert!(!says(status, ONLY_FROM_HERE), "{status:?}");
        says(status, "this node may be cut off") && says(status, "`one` or with --available")
    });
}

#[test]
fn a_node_says_that_others_reach_a_member_only_while_it_reaches_one_of_them() {
    let cluster = Cluster::start(&[1, 1, 1]);
    cluster.links.cut(cluster.addrs[0], cluster.addrs[1]);
    cluster.wait_for(0, |status| says(status, ONLY_FROM_HERE));
    cluster.links.cut(cluster.addrs[0], cluster.addrs[2]);
    cluster.wait_for(0, |status| {
        let is_alone = status.members_up == 1;
        assert!(!is_alone || !says(status, ONLY_FROM_HERE), "{status:?}");
        is_alone
    });
}
