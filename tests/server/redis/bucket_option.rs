//! The option `BUCKET name` of the `RD.` commands.

use super::{Redis, Reply};
use crate::Cluster;

#[test]
fn each_command_uses_the_bucket_that_it_names_and_leaves_the_connection_alone() {
    let cluster = Cluster::start(&[2]);
    let mut redis = Redis::to(cluster.addrs[0]);
    let values = |reply: Reply| reply.field("values").items().len();
    redis.pipeline(&["RD.SET k a BUCKET notes BLIND", "RD.SET k b BLIND bucket notes"]);
    assert_eq!(values(redis.ask("RD.GET k BUCKET notes")), 2);
    assert_eq!(values(redis.ask("RD.WATCH k BUCKET notes")), 2);
    assert_eq!(redis.ask("RD.SIBLINGS BUCKET notes").field("k"), &Reply::Number(2));
    let fence = redis.ask("RD.LEASE ACQUIRE lock 600000 ann BUCKET notes");
    assert_eq!(redis.ask("RD.LEASE INSPECT lock BUCKET notes").field("fence"), &fence);
    assert_eq!(redis.ask("EXISTS k lock"), Reply::Number(0));

    let Reply::Number(fence) = fence else { panic!("{fence:?}") };
    for command in [format!("RENEW lock {fence} 600000"), format!("RELEASE lock {fence}")] {
        assert_eq!(redis.ask(&format!("RD.LEASE {command} BUCKET notes")), Reply::Number(1));
    }
    redis.pipeline(&["SET k here", "RD.DEL k BUCKET notes"]);
    assert_eq!(values(redis.ask("RD.GET k BUCKET notes")), 0);
    assert_eq!(redis.ask("GET k").text(), "here");

    for wrong in ["RD.SET k v BUCKET", "RD.SET k v BUCKET a/b", "RD.SET k v BUCKET a BUCKET b"] {
        assert!(redis.ask(wrong).text().starts_with("ERR"), "{wrong}");
    }
    assert_eq!(redis.ask("GET k").text(), "here");
}

#[test]
fn the_named_bucket_has_its_own_policy_and_kind_also_in_a_transaction() {
    let cluster = Cluster::start(&[1]);
    cluster.set_policy("cache", |it| it.ttl_ms = Some(3_600_000));
    for database in [0, 256] {
        let mut redis = Redis::to(cluster.addrs[0]);
        redis.ask(&format!("SELECT {database}"));
        let replies = redis.pipeline(&[
            "MULTI",
            "RD.SET k cached BUCKET cache",
            "RD.SET k serial BUCKET serial:jobs",
            "RD.GET k BUCKET cache",
            "RD.GET k BUCKET serial:jobs",
            "GET k",
            "EXEC",
        ]);
        let [_, _, cached, serial, own] = replies[6].items() else { panic!("{replies:?}") };
        let [cached, serial] = [cached, serial].map(|it| &it.field("values").items()[0]);
        assert_eq!([cached, serial].map(|it| it.field("value").text()), ["cached", "serial"]);
        assert_ne!(cached.field("expires_at_ms"), &Reply::Null);
        assert_eq!([serial.field("expires_at_ms"), own], [&Reply::Null; 2]);
    }
}
