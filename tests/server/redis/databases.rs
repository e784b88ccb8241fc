//! Databases that are mapped to other buckets.

use std::io::Read;

use super::{Redis, Reply, bucket};
use crate::{Cluster, eventually};

#[test]
fn every_connection_of_every_node_follows_a_database_and_back() {
    let mut cluster = Cluster::start(&[2, 1, 1]);
    let mut open = Redis::to(cluster.addrs[1]);
    let mut named = Redis::to(cluster.addrs[2]);
    assert_eq!(open.ask("SET k old").text(), "OK");
    let advice = "`ringdove bucket map 0 serial:apps --copy-keys`";
    assert!(open.ask("LPUSH jobs a").text().contains(advice));

    bucket(&cluster, "map 0 serial:apps --yes");
    assert_eq!(open.ask("GET k"), Reply::Null);
    assert_eq!(named.ask("RD.GET k BUCKET default").field("values").items().len(), 1);
    assert_eq!(open.ask("LPUSH jobs a"), Reply::Number(1));
    assert!(open.ask("INFO keyspace").text().contains("db0:keys=1\r\n"));
    for (command, jobs) in [("SELECT 1", 0), ("SELECT 0", 1), ("RESET", 1)] {
        assert_eq!(open.pipeline(&[command, "EXISTS jobs"])[1], Reply::Number(jobs), "{command}");
    }
    cluster.nodes[2].take().unwrap().kill();
    cluster.start_node(2);
    cluster.wait_until_whole();
    assert_eq!(Redis::to(cluster.addrs[2]).ask("TYPE jobs").text(), "list");

    bucket(&cluster, "unmap 0 --yes");
    assert_eq!(open.pipeline(&["GET k", "EXISTS jobs"]), [Reply::bulk("old"), Reply::Number(0)]);
}

#[test]
fn nothing_that_began_in_the_old_bucket_ends_in_the_new_one() {
    let cluster = Cluster::start(&[1]);
    let [mut queued, mut watching, mut blocked, mut other] =
        [(); 4].map(|()| Redis::to(cluster.addrs[0]));
    bucket(&cluster, "map 0 serial:old --yes");
    queued.pipeline(&["MULTI", "SET a 1"]);
    assert_eq!(watching.ask("WATCH b").text(), "OK");
    blocked.send(&[b"BLPOP", b"jobs", b"0"]);
    eventually("a client is blocked", || {
        let info = other.ask("INFO clients").text();
        info.contains("blocked_clients:1").then_some(()).ok_or(info)
    });

    bucket(&cluster, "map 0 serial:new --yes");
    let aborted = queued.pipeline(&["SET b 1", "EXEC"]).remove(1).text();
    assert!(aborted.starts_with("EXECABORT") && aborted.contains("mapped"), "{aborted}");
    assert_eq!(watching.pipeline(&["MULTI", "SET b 2", "EXEC"])[2], Reply::Null);
    // A read that times out must not count as a close.
    assert_eq!(blocked.0.read(&mut [0]).map_err(|error| error.kind()), Ok(0));
    bucket(&cluster, "map 1 serial:old --yes");
    for select in ["SELECT 0", "SELECT 1"] {
        assert_eq!(other.pipeline(&[select, "DBSIZE"])[1], Reply::Number(0));
    }
}
