//! The feed of changes through the Rust client, while nodes die, are cut off, and join.

use std::collections::BTreeSet;
use std::thread;

use ringdove::client::{Client, Feed, FeedCursor, FeedEvent, Level};
use ringdove::rt::{self, block_on};

use crate::watches::write;
use crate::{Cluster, TIMEOUT, eventually, key, put};

/// The next event. Errors that a retry may mend are skipped.
fn next(feed: &mut Feed) -> FeedEvent {
    eventually("an event arrives", || {
        let item = block_on(rt::timeout(2 * TIMEOUT, feed.next())).expect("a page comes");
        match item.expect("the stream goes on") {
            Err(error) if error.retryable() => Err(error.to_string()),
            event => Ok(event.unwrap()),
        }
    })
}

fn now(client: &Client) -> FeedCursor {
    let FeedEvent::Started { cursor, .. } = next(&mut client.changes("default").stream()) else {
        panic!("a feed without a cursor begins with `Started`")
    };
    cursor
}

/// Follows a feed until it has reported all these keys. It may report no other, and no reset.
fn expect(feed: &mut Feed, names: &[String]) -> FeedCursor {
    let mut missing = BTreeSet::from_iter(names.iter().cloned());
    eventually("all keys are reported", || {
        let event = next(feed);
        let FeedEvent::Changed { keys, cursor, .. } = event else { panic!("{event:?}") };
        for name in keys.into_iter().map(|changed| String::from_utf8(changed.key).unwrap()) {
            assert!(names.contains(&name), "{name} was not asked for");
            missing.remove(&name);
        }
        missing.is_empty().then_some(cursor).ok_or(format!("{missing:?}"))
    })
}

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

#[test]
fn any_node_continues_a_cursor_for_any_prefix() {
    let cluster = Cluster::for_watches(&[1, 2, 4, 1]);
    let clients = Vec::from_iter((0..4).map(|node| cluster.client(node)));
    let mut cursor = now(&clients[3]);
    for (node, client) in clients.iter().enumerate() {
        let (prefix, writer) = (format!("{node}:"), &clients[(node + 1) % 4]);
        let wanted = names(&prefix, 10);
        wanted.iter().chain(&names("other", 3)).for_each(|name| write(writer, name, 1));
        let text = cursor.to_string();
        let feed = client.changes("default").prefix(prefix).after(text.parse().unwrap());
        cursor = expect(&mut feed.limit(3).stream(), &wanted);
    }
}

#[test]
fn consumers_miss_nothing_while_a_node_dies_and_another_joins() {
    let mut cluster = Cluster::for_watches(&[2, 1, 1]);
    let (writer, wanted) = (cluster.client_of_all(1), names("k", 60));
    let feeds = Vec::from_iter((0..3).map(|node| {
        let client = cluster.client_of_all(node);
        client.changes("default").after(now(&client)).stream()
    }));
    thread::scope(|scope| {
        for mut feed in feeds {
            let wanted = &wanted;
            scope.spawn(move || expect(&mut feed, wanted));
        }
        for (number, name) in wanted.iter().enumerate() {
            match number {
                10 => cluster.nodes[0].take().unwrap().kill(),
                20 => cluster.start_node(0),
                30 => cluster.add_node(2),
                40 => cluster.wait_for_up(3, 4),
                _ => {}
            }
            write(&writer, name, number);
        }
    });
}

#[test]
fn a_conflict_from_a_split_is_reported_when_it_heals() {
    let cluster = Cluster::for_watches(&[1, 2, 1]);
    let [alone, others] = [0, 1].map(|node| cluster.client(node));
    let cursor = now(&others);
    cluster.cut_off_first();
    put(&alone, "lonely", "tea", Level::One);
    block_on(alone.put(&key("cart"), "tea").level(Level::One).send()).unwrap();
    write(&others, "cart", 1);
    let mut all = others.changes("default").after(cursor.clone()).stream();
    let FeedEvent::Changed { missing, .. } = next(&mut all) else { panic!("no reset") };
    assert_eq!(missing, ["n0"]);
    cluster.links.heal();
    expect(&mut all, &["cart".to_owned(), "lonely".to_owned()]);
    let conflicts = others.changes("default").conflicts_only().after(cursor);
    expect(&mut conflicts.stream(), &["cart".to_owned()]);
}

#[test]
fn a_consumer_is_reset_if_a_quorum_of_nodes_has_lost_what_it_had_not_read() {
    let mut cluster = Cluster::for_watches(&[1, 2, 1]);
    let cursor = now(&cluster.client(2));
    write(&cluster.client(2), "unread", 1);
    for node in 0..2 {
        cluster.nodes[node].take().unwrap().kill();
        cluster.start_node(node);
    }
    cluster.wait_until_whole();
    let client = cluster.client(2);
    let mut feed = client.changes("default").prefix("later").after(cursor).stream();
    assert!(matches!(next(&mut feed), FeedEvent::Reset { .. }));
    write(&client, "later", 1);
    expect(&mut feed, &["later".to_owned()]);
}

#[test]
fn the_cursor_of_another_cluster_ends_the_stream() {
    let [ours, theirs] = [(); 2].map(|()| Cluster::for_watches(&[1]));
    let mut feed = ours.client(0).changes("default").after(now(&theirs.client(0))).stream();
    let error = block_on(feed.next()).unwrap().unwrap_err();
    assert!(error.to_string().contains("not from the feed of this cluster"), "{error}");
    assert!(block_on(feed.next()).is_none());
}
