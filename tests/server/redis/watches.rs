//! `RD.WATCH`.

use std::net::Shutdown;

use super::{Redis, Reply};
use crate::Cluster;

/// Sends the command that waits for the change after a reply.
fn watch_after(redis: &mut Redis, last: &Reply) {
    let [version, floor] = ["version", "floor"].map(|name| last.field(name).text());
    redis.send(&["RD.WATCH", "k", "AFTER", &version, "FLOOR", &floor].map(str::as_bytes));
}

#[test]
fn any_node_answers_with_the_next_state() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let mut writer = Redis::to(cluster.addrs[0]);
    let mut last = writer.ask("RD.WATCH k");
    assert_eq!(last.field("type").text(), "none");
    for (at, (command, data_type, values)) in [
        ("SET k tea", "string", &["tea"][..]),
        ("DEL k", "none", &[]),
        ("INCRBY k 7", "string", &["7"]),
        ("DEL k", "none", &[]),
        ("HSET k a b", "hash", &[]),
    ]
    .into_iter()
    .enumerate()
    {
        let mut watcher = Redis::to(cluster.addrs[at % 3]);
        watch_after(&mut watcher, &last);
        cluster.await_watchers(at % 3, 1);
        writer.ask(command);
        last = watcher.reply();
        assert_eq!(last.field("type").text(), data_type, "{command}");
        let shown = last.field("values").items().iter().map(|it| it.field("value").text());
        assert_eq!(Vec::from_iter(shown), values, "{command}");
    }
    let unchanged = format!("RD.WATCH k AFTER {} WAIT 20", last.field("version").text());
    assert_eq!(writer.ask(&unchanged), Reply::Null);
}

#[test]
fn a_wait_ends_when_its_client_leaves() {
    let cluster = Cluster::start(&[2]);
    let mut clients = [(); 2].map(|()| Redis::to(cluster.addrs[0]));
    let absent = clients[0].ask("RD.WATCH k");
    clients.iter_mut().for_each(|redis| watch_after(redis, &absent));
    cluster.await_watchers(0, 2);
    let [closed, mut half_closed] = clients;
    drop(closed);
    half_closed.0.get_ref().shutdown(Shutdown::Write).unwrap();
    cluster.await_watchers(0, 0);
    assert_eq!(half_closed.reply(), Reply::Null);
}

#[test]
fn wrong_watches_are_refused() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    for (command, expected) in [
        ("RD.WATCH k AFTER 7", "16 hexadecimal digits"),
        ("RD.WATCH k FLOOR ?", "the floor is not"),
        ("RD.WATCH k FLOOR AAAA", "context"),
        ("RD.WATCH k WAIT 60001", "0 to 60000"),
        ("RD.WATCH k WAIT", "syntax error"),
        ("RD.WATCH k SOON 1", "syntax error"),
        ("MULTI", "OK"),
        ("RD.WATCH k", "not allowed inside a transaction"),
        ("DISCARD", "OK"),
    ] {
        let reply = redis.ask(command).text();
        assert!(reply.contains(expected), "{command}: {reply}");
    }
}
