//! `RD.LEASE`.

use super::serial::race;
use super::{Redis, Reply};
use crate::{Cluster, eventually};

fn acquire(redis: &mut Redis, arguments: &str) -> Option<i64> {
    match redis.ask(&format!("RD.LEASE ACQUIRE {arguments}")) {
        Reply::Number(fence) => Some(fence),
        Reply::Null => None,
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_the_fencing_number_renews_and_releases_a_lease() {
    let cluster = Cluster::shared_of_four();
    let [mut ann, mut bob] = [0, 3].map(|node| cluster.redis(cluster.addrs[node]));
    assert_eq!(ann.ask("RD.LEASE INSPECT job"), Reply::Null);
    let fence = acquire(&mut ann, "job 3600000 ann").unwrap();
    assert_eq!(acquire(&mut bob, "job 3600000 ann"), None);
    let held = bob.ask("rd.lease inspect job");
    assert_eq!(held.field("fence"), &Reply::Number(fence));
    assert_eq!(held.field("holder").text(), "ann");
    assert!(matches!(held.field("remaining_ms"), Reply::Number(1..=3_600_000)), "{held:?}");
    for (command, is_done) in [
        (format!("RENEW job {} 1", fence + 1), 0),
        (format!("RELEASE job {}", fence + 1), 0),
        (format!("RENEW job {fence} 7200000"), 1),
        (format!("RELEASE job {fence}"), 1),
        (format!("RELEASE job {fence}"), 0),
        (format!("RENEW job {fence} 7200000"), 0),
    ] {
        assert_eq!(bob.ask(&format!("RD.LEASE {command}")), Reply::Number(is_done), "{command}");
    }
    let short = acquire(&mut bob, "job 1000").unwrap();
    let last = eventually("it expires", || acquire(&mut ann, "job 3600000").ok_or("held".into()));
    assert!(fence < short && short < last);
}

#[test]
fn one_of_many_clients_gets_a_lease_and_none_without_a_majority() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let fences = race(&cluster, |_, mut redis| acquire(&mut redis, "job 3600000"));
    assert_eq!(fences.iter().flatten().count(), 1, "{fences:?}");
    cluster.cut_off_first();
    let refused = Redis::to(cluster.addrs[0]).ask("RD.LEASE ACQUIRE other 1000").text();
    assert!(refused.starts_with("NOREPLICAS"), "{refused}");
}

#[test]
fn wrong_commands_on_leases_are_refused() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    redis.pipeline(&["SET plain value", "HSET hash a b"]);
    for (command, expected) in [
        ("ACQUIRE plain 1000", "WRONGTYPE"),
        ("INSPECT hash", "WRONGTYPE"),
        ("ACQUIRE job 0", "invalid expire time"),
        ("ACQUIRE job 9223372036854775807", "invalid expire time"),
        ("ACQUIRE job soon", "not an integer"),
        (&format!("ACQUIRE job 1000 {}", "x".repeat(257)), "at most 256 bytes"),
        ("ACQUIRE job", "wrong number of arguments for 'rd.lease|acquire'"),
        ("RELEASE job -1", "not negative"),
        ("STEAL job", "unknown subcommand 'STEAL'"),
        ("INSPECT", "wrong number of arguments"),
    ] {
        let reply = redis.ask(&format!("RD.LEASE {command}")).text();
        assert!(reply.contains(expected), "{command}: {reply}");
    }
}
