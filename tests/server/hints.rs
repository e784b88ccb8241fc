//! The counters of hinted handoff, for replicas that were down.

use ringdove::client::Client;
use ringdove::rt;
use ringdove_protocol::wire::{Answer, HintStats, Level, Question};

use super::{Cluster, eventually, key, put};

/// The hint counters of all running nodes, as clients see them, added up.
fn hint_stats(cluster: &Cluster) -> HintStats {
    let hint_stats = (0..).zip(&cluster.nodes).filter_map(|(at, node)| {
        let (node, client) = (node.as_ref()?, cluster.client(at));
        Some(eventually("a node tells a client what it tells the program around it", || {
            let (here, told) = (node.hints(), told(&client)?);
            if here == told { Ok(here) } else { Err(format!("{here:?} and {told:?}")) }
        }))
    });
    hint_stats.sum()
}

fn told(client: &Client) -> Result<HintStats, String> {
    match rt::block_on(client.ask(Question::Status)).map_err(|error| error.to_string())? {
        Answer::Status(status) => Ok(status.node_hints),
        other => Err(format!("{other:?}")),
    }
}

#[test]
fn the_hint_counters_balance_while_a_replica_is_down_and_when_it_is_back() {
    let mut cluster = Cluster::start(&[1, 2, 4, 2]);
    assert_eq!(hint_stats(&cluster), HintStats::default());
    cluster.nodes[3].take().unwrap().kill();
    (0..3).for_each(|node| cluster.wait_for_up(node, 3));
    let client = cluster.client(0);
    for name in (0..40).map(|number| format!("k{number}")) {
        put(&client, &name, "for all", Level::All);
        let later = client.put(&key(&name), "written by who has seen that").level(Level::All);
        rt::block_on(later.send()).unwrap();
    }
    let away = hint_stats(&cluster);
    let kept = away.pending;
    assert!(kept > 0, "nobody kept anything: {away:?}");
    let expected = HintStats { created: 2 * kept, delivered: 0, superseded: kept, pending: kept };
    assert_eq!(away, expected);
    cluster.wait_for(1, |status| status.hints_pending == kept);

    cluster.start_node(3);
    cluster.wait_until_whole();
    let back = eventually("what was kept is delivered", || {
        let hint_stats = hint_stats(&cluster);
        if hint_stats.pending == 0 { Ok(hint_stats) } else { Err(format!("{hint_stats:?}")) }
    });
    assert_eq!(back, HintStats { delivered: kept, pending: 0, ..away });
}
