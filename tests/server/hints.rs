//! Hinted handoff for replicas that were down: its counters, and the memory that it may take.

use ringdove::client::Client;
use ringdove::rt;
use ringdove_protocol::wire::{Answer, HintStats, Level, Question};

use super::redis::{Redis, Reply};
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

/// Writes a value, and waits for the hints of the replicas that are down.
pub(super) fn put_with_hints(client: &Client, name: &str, value: &str) {
    let put = client.put(&key(name), value.to_owned()).level(Level::All).available();
    rt::block_on(put.send()).unwrap();
}

#[test]
fn the_hint_counters_balance_while_a_replica_is_down_and_when_it_is_back() {
    let mut cluster = Cluster::start(&[1, 2, 4, 2]);
    assert_eq!(hint_stats(&cluster), HintStats::default());
    cluster.nodes[3].take().unwrap().kill();
    (0..3).for_each(|node| cluster.wait_for_up(node, 3));
    let client = cluster.client(0);
    for name in (0..40).map(|number| format!("k{number}")) {
        put_with_hints(&client, &name, "for all");
        put_with_hints(&client, &name, "written by who has seen that");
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

const MEMORY_USED: &str = "ringdove_memory_used_bytes{part=\"hints\"}";

pub(super) fn metric(cluster: &Cluster, node: usize, name: &str) -> u64 {
    let page = cluster.http(node, "GET /metrics", "").text();
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.unwrap_or_else(|| panic!("no {name} in {page}")).parse().unwrap()
}

/// The finding with this code at a node, as text.
pub(super) fn finding(cluster: &Cluster, node: usize, code: &str) -> Result<String, String> {
    match rt::block_on(cluster.client(node).ask(Question::Doctor)) {
        Ok(Answer::Doctor(all)) => match all.iter().find(|it| it.code == code) {
            Some(found) => Ok(format!("{found:?}")),
            None => Err(format!("{all:?}")),
        },
        other => panic!("{other:?}"),
    }
}

fn stop_last(cluster: &mut Cluster) {
    cluster.nodes[3].take().unwrap().stop();
    (0..3).for_each(|node| cluster.wait_for_up(node, 3));
}

fn wait_for_three_copies(cluster: &Cluster, keys: u64) {
    eventually("each key is on three nodes", || {
        let copies: u64 = (0..4).map(|node| metric(cluster, node, "ringdove_keys")).sum();
        if copies == 3 * keys { Ok(()) } else { Err(format!("{copies} copies of {keys} keys")) }
    });
}

#[test]
fn optional_hints_stop_at_half_of_their_memory_and_anti_entropy_brings_the_rest() {
    const LIMIT: u64 = 60_000;
    let mut cluster = Cluster::start_with(&[1; 4], |config| {
        config.limits.hint_bytes = Some(LIMIT);
    });
    let client = cluster.client(0);
    (0..20).for_each(|number| put(&client, &format!("old{number}"), "v", Level::All));
    stop_last(&mut cluster);
    (0..700).for_each(|number| put(&client, &format!("k{number}"), "v", Level::One));
    let mut redis = Redis::to(cluster.addrs[0]);
    for number in 0..20 {
        assert_eq!(redis.ask(&format!("DEL old{number}")), Reply::Number(1));
        assert_eq!(redis.ask(&format!("HSET hash{number} a 1 b 2")), Reply::Number(2));
    }
    let used = |cluster: &Cluster| [0, 1, 2].map(|node| metric(cluster, node, MEMORY_USED));
    let at_half = used(&cluster);
    assert!(at_half.iter().all(|used| *used <= LIMIT / 2 + 100), "{at_half:?}");
    let fullest = (0..3).max_by_key(|node| at_half[*node]).unwrap();
    assert!(metric(&cluster, fullest, "ringdove_hints_declined_total") > 0);
    let found = eventually("doctor says so", || finding(&cluster, fullest, "hints-declined"));
    assert!(found.contains("anti-entropy will bring"), "{found}");

    cluster.start_node(3);
    wait_for_three_copies(&cluster, 700 + 20);
    eventually("the notice and the hints are gone", || {
        match (finding(&cluster, fullest, "hints-declined"), used(&cluster)) {
            (Err(_), [0, 0, 0]) => Ok(()),
            left => Err(format!("{left:?}")),
        }
    });
}

#[test]
fn hints_beyond_a_lower_limit_are_kept_and_large_ones_are_delivered_by_all_shards() {
    let mut cluster = Cluster::start(&[4; 4]);
    stop_last(&mut cluster);
    let (client, value) = (cluster.client(0), "v".repeat(50_000));
    (0..60).for_each(|number| put_with_hints(&client, &format!("k{number}"), &value));
    let kept = hint_stats(&cluster).pending;
    let memory: u64 = (0..3).map(|node| metric(&cluster, node, MEMORY_USED)).sum();
    assert!(kept > 0 && memory <= 400 * kept, "{kept} hints take {memory} bytes");

    cluster.common.limits.hint_bytes = Some(100);
    for node in 0..3 {
        cluster.nodes[node].take().unwrap().stop();
        cluster.start_node(node);
    }
    cluster.start_node(3);
    eventually("all hints are delivered", || match hint_stats(&cluster) {
        HintStats { delivered, pending: 0, .. } if delivered == kept => Ok(()),
        other => Err(format!("{other:?} of {kept}")),
    });
    wait_for_three_copies(&cluster, 60);
}

#[test]
fn the_deletes_of_expired_keys_leave_no_hints() {
    let mut cluster = Cluster::start(&[1; 4]);
    let mut redis = Redis::to(cluster.addrs[0]);
    stop_last(&mut cluster);
    for number in 0..20 {
        redis.ask(&format!("SET plain{number} v PX 1500"));
        redis.ask(&format!("HSET hash{number} a 1"));
        assert_eq!(redis.ask(&format!("PEXPIRE hash{number} 1500")), Reply::Number(1));
    }
    eventually("the keys are deleted", || {
        let keys: u64 = (0..3).map(|node| metric(&cluster, node, "ringdove_keys")).sum();
        if keys == 0 { Ok(()) } else { Err(format!("{keys} keys")) }
    });
    // The hint of a delete would supersede that of its value.
    let hints = hint_stats(&cluster);
    assert!(hints.pending > 0 && hints.superseded == 0, "{hints:?}");
    cluster.start_node(3);
    cluster.wait_until_whole();
    cluster.wait_for(0, |status| status.hints_pending == 0);
    wait_for_three_copies(&cluster, 0);
}
