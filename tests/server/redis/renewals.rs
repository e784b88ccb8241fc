//! Changing a TTL beside other commands, through different nodes: it never revives, copies or hides
//! a value.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;

use ringdove_protocol::wire::Level;

use super::{Redis, Reply};
use crate::{Cluster, get, values};

/// Runs a command while a client at each of these nodes keeps renewing a key, and until each has
/// renewed it once more.
fn beside_renewals(cluster: &Cluster, key: &str, command: impl FnOnce()) {
    let (done, (began, all_began)) = (&AtomicBool::new(false), mpsc::channel());
    std::thread::scope(|scope| {
        for addr in &cluster.addrs {
            let began = began.clone();
            scope.spawn(move || {
                let mut redis = cluster.redis(*addr);
                for round in 0..100_000 {
                    let is_last = done.load(Ordering::SeqCst);
                    let reply = redis.ask(&format!("EXPIRE {key} 1000"));
                    assert!(matches!(reply, Reply::Number(0 | 1)), "{reply:?}");
                    if round == 0 {
                        began.send(()).unwrap();
                    }
                    if is_last {
                        return;
                    }
                }
            });
        }
        drop(began);
        all_began.iter().take(cluster.addrs.len()).for_each(drop);
        command();
        done.store(true, Ordering::SeqCst);
    });
}

#[test]
fn a_renewal_undoes_no_delete_and_no_set() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    for round in 0..10 {
        let key = format!("session:{round}");
        assert_eq!(redis.ask(&format!("SET {key} ann EX 1000")).text(), "OK");
        beside_renewals(&cluster, &key, || {
            assert_eq!(redis.ask(&format!("SET {key} bob EX 1000")).text(), "OK");
        });
        assert_eq!(values(&get(&cluster.client(1), &key, Level::All).unwrap()), ["bob"]);
        beside_renewals(&cluster, &key, || {
            assert_eq!(redis.ask(&format!("DEL {key}")), Reply::Number(1));
        });
        assert_eq!(values(&get(&cluster.client(2), &key, Level::All).unwrap()), [""; 0]);
    }
}

#[test]
fn every_front_tells_the_renewed_deadline_also_after_a_split() {
    const DEADLINE: u64 = 4_000_000_000_000;
    let cluster = Cluster::start(&[1, 1, 1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    assert_eq!(
        redis.ask("RD.SET session ann LEVEL all EX 1000").field("owners"),
        &Reply::Number(3)
    );
    cluster.links.split(&[&cluster.addrs[..2], &cluster.addrs[2..]]);
    // Until then the command could go to the node that is cut off, and would end as unknown.
    (0..2).for_each(|node| cluster.wait_for_up(node, 2));
    assert_eq!(redis.ask(&format!("PEXPIREAT session {DEADLINE}")), Reply::Number(1));
    cluster.links.heal();
    cluster.wait_until_whole();
    let deadline = Reply::Number(DEADLINE as i64);
    assert_eq!(Redis::to(cluster.addrs[2]).ask("PEXPIRETIME session"), deadline);
    for level in [Level::Quorum, Level::All] {
        let got = get(&cluster.client(2), "session", level).unwrap();
        assert_eq!(
            Vec::from_iter(got.values.iter().map(|(_, it)| it.meta.expires_at())),
            [Some(DEADLINE)]
        );
    }
    assert_eq!(redis.ask("GETEX session PERSIST").text(), "ann");
    assert_eq!(redis.ask("SET session bob KEEPTTL").text(), "OK");
    assert_eq!(redis.ask("TTL session"), Reply::Number(-1));
}

/// With five nodes, the first is a replica of some of these keys and forwards the others.
#[test]
fn ttls_change_alike_through_replicas_and_other_nodes() {
    let cluster = Cluster::start(&[1; 5]);
    let mut redis = Redis::to(cluster.addrs[0]);
    for key in (0..16).map(|number| format!("session:{number}")) {
        assert_eq!(redis.ask(&format!("SET {key} ann")).text(), "OK");
        for (command, time, reply) in [
            ("PERSIST", "", 0),
            ("PEXPIREAT", "4000000000000 NX", 1),
            ("PEXPIREAT", "3000000000000 GT", 0),
            ("PEXPIRETIME", "", 4_000_000_000_000),
            ("EXPIRE", "-1", 1),
            ("EXPIRE", "10", 0),
        ] {
            let line = format!("{command} {key} {time}");
            assert_eq!(redis.ask(line.trim_end()), Reply::Number(reply), "{line}");
        }
        for (command, time) in [("PERSIST", ""), ("GETEX", "PERSIST")] {
            redis.ask(&format!("SET {key} ann"));
            redis.ask(&format!("RD.SET {key} bob BLIND EX 1000"));
            redis.ask(format!("{command} {key} {time}").trim_end());
            let got = get(&cluster.client(0), &key, Level::Quorum).unwrap();
            let ttls = Vec::from_iter(got.values.iter().map(|(_, it)| it.meta.ttl_ms));
            assert_eq!(ttls, [None, None], "{command} {key}");
        }
    }
}
