//! What programs and operators are told of unsupported commands.

use super::{Redis, findings};
use crate::Cluster;
use crate::http::Http;

#[test]
fn doctor_and_the_metrics_count_the_refused_commands_with_their_way_out() {
    let cluster = Cluster::start(&[2]);
    let [mut first, mut second] = [(); 2].map(|()| Redis::to(cluster.addrs[0]));
    first.pipeline(&["GET", "SET a 1 EX x", "SET a 1", "HGET a f"]);
    assert_eq!(findings(&cluster, 0, "redis-commands-refused"), "");

    first.pipeline(&[
        "lpush jobs a",
        "XADD s * a 1",
        "JSON.GET a",
        "CONFIG SET maxmemory 1",
        "s3cr3t!",
    ]);
    second.pipeline(&[
        "MULTI",
        "LPUSH jobs a",
        "EXEC",
        "WATCH a b",
        "SELECT 3",
        "RPOP jobs",
        "SET a 1 IFDEQ b",
    ]);
    let told = findings(&cluster, 0, "redis-commands-refused");
    for (commands, way_out) in [
        ("LPUSH (2), WATCH on several keys (1)", "ringdove bucket map 0 serial:apps --copy-keys"),
        ("RPOP (1)", "ringdove bucket map 3 serial:apps-3 --copy-keys"),
        ("XADD (1)", "There are no streams"),
        ("(others) (1), CONFIG SET (1), JSON.GET (1), a form of SET (1)", "See the error"),
    ] {
        assert!(told.lines().any(|it| it.contains(commands) && it.contains(way_out)), "{told}");
    }
    let metrics = Http::to(cluster.addrs[0]).ask("GET /metrics", &[], b"").text();
    assert!(
        metrics.contains("ringdove_redis_refused_commands{command=\"LPUSH\"} 2\n"),
        "{metrics}"
    );
}

#[test]
fn no_refusal_in_a_serial_bucket_blames_other_replicas_or_recommends_such_a_bucket() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    redis.pipeline(&["SELECT 257", "WATCH a", "SELECT 256"]);
    for command in
        ["SMOVE a b c", "COPY a b", "ZUNION 1 a", "SETRANGE a 1 b", "RANDOMKEY", "WATCH b"]
    {
        let reply = redis.ask(command).text();
        assert!(reply.contains(" is not supported: "), "{reply}");
        assert!(
            !["replicas", "database 256", "concurrent", "node"].iter().any(|it| reply.contains(it)),
            "{reply}"
        );
    }
}
