//! A node that is replaced or removed while it is only cut off, and has the only copy of a write.

use ringdove::client::{Level, ProposedChange};
use ringdove::rt::block_on;
use ringdove::server::{NodeConfig, back_up, restore_detached};
use ringdove_control::ControlState;
use ringdove_core::storage::MetaFiles;
use ringdove_protocol::ring::{MemberNumber, Ring};

use super::{Cluster, eventually, free_addr, get, put, start_node, values};

/// Three nodes, of which n2 is cut off and has acknowledged the key `order`. A fourth address is
/// prepared on the side of the others.
fn cut_off() -> Cluster {
    let mut cluster = Cluster::start(&[1, 1, 2]);
    // The others retire only the actor IDs that their clocks name.
    (0..20).for_each(|number| put(&cluster.client(2), &format!("k{number}"), "v", Level::All));
    cluster.addrs.push(free_addr());
    let [first, second, old, new] = cluster.addrs[..] else { panic!("four addresses") };
    cluster.links.split(&[&[first, second, new], &[old]]);
    cluster.wait_for_up(2, 1);
    cluster.wait_for_up(0, 2);
    put(&cluster.client(2), "order", "paid", Level::One);
    cluster
}

impl Cluster {
    fn wait_for_ring(&self, what: &str, is_so: impl Fn(&Ring) -> bool) {
        eventually(what, || {
            let note = MetaFiles::read(&self.path("n0"), "control").unwrap().unwrap();
            let ring = ControlState::decode(&note).unwrap().ring.unwrap();
            if is_so(&ring) { Ok(()) } else { Err(format!("{:?}", ring.members)) }
        });
    }

    /// Ends the split, and stops n2 once it has learnt that it is no member any more.
    fn heal_and_stop_old_node(&mut self) {
        self.links.heal();
        eventually("its shards know that it has left", || {
            let refused = get(&self.client(2), "order", Level::One).err().map(|it| it.to_string());
            refused.filter(|why| why.contains("has left")).ok_or_else(String::new)
        });
        self.nodes[2].take().unwrap().stop();
    }

    /// Starts n2 with `--restored`, and with the flags that could keep it out.
    fn rejoin_old_node(&mut self, members: u32) {
        self.common.replace_by_name = true;
        self.start_node_as(2, &NodeConfig { restored: true, keep_id: true, ..self.config(2) });
        self.wait_for(2, |status| status.members == members);
        self.wait_until_caught_up(2);
    }

    fn reminds_of_a_disk(&self) -> bool {
        self.doctor(0).iter().any(|finding| finding.code == "left-while-down")
    }
}

#[test]
fn a_node_that_was_replaced_by_name_brings_its_writes_back() {
    let mut cluster = cut_off();
    let old = cluster.nodes[2].as_ref().unwrap().id();
    cluster.common.replace_by_name = true;
    cluster.shards.push(1);
    cluster.nodes.push(None);
    cluster.start_node_as(3, &NodeConfig { name: Some("n2".to_owned()), ..cluster.config(3) });
    cluster.wait_for_ring("the old member is removed", |ring| ring.member_by_id(old).is_none());
    cluster.heal_and_stop_old_node();
    assert!(cluster.reminds_of_a_disk());

    cluster.rejoin_old_node(4);
    eventually("the write arrives", || match get(&cluster.client(0), "order", Level::All) {
        Ok(got) if values(&got) == ["paid"] => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert!(!cluster.reminds_of_a_disk());
}

#[test]
fn a_node_that_was_declared_lost_keeps_its_writes_on_its_disk() {
    let mut cluster = cut_off();
    let leave = ProposedChange::Leave { member: "n2".to_owned(), lost: true };
    eventually("n2 no longer answers", || {
        match block_on(cluster.client(0).apply(vec![leave.clone()])).map_err(|it| it.to_string()) {
            Err(why) if why.contains("answers, so its data is not lost") => Err(why),
            decided => Ok(decided),
        }
    })
    .unwrap();
    cluster.wait_for_ring("its actor ID is retired", |ring| {
        ring.dead.actors().iter().any(|actor| ring.member(MemberNumber(actor.member())).is_none())
    });
    cluster.heal_and_stop_old_node();

    back_up(&cluster.path("n2"), &cluster.path("backup")).unwrap();
    restore_detached(&cluster.path("backup"), &cluster.path("n3")).unwrap();
    cluster.shards.push(2);
    let _trial = start_node(NodeConfig { seeds: Vec::new(), ..cluster.config(3) });
    cluster.wait_for(3, |status| status.health == "healthy");
    assert_eq!(values(&get(&cluster.client(3), "order", Level::One).unwrap()), ["paid"]);

    cluster.rejoin_old_node(3);
}
