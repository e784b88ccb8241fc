//! The feed of changes through the Rust client, while nodes die, are cut off, and join.

use std::collections::BTreeSet;
use std::thread;

use ringdove::client::{Client, Feed, FeedCursor, FeedEvent, Level};
use ringdove::rt::{self, block_on};

use crate::watches::{write, write_despite_faults};
use crate::{Cluster, TIMEOUT, eventually, key, put};

fn next(feed: &mut Feed) -> FeedEvent {
    let item = block_on(rt::timeout(2 * TIMEOUT, feed.next())).expect("a page comes");
    item.expect("the stream goes on").unwrap()
}

/// Like [`next`] while nodes die, which the stream reports before it goes on.
fn next_despite_faults(feed: &mut Feed) -> FeedEvent {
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
    expect_from(|| next(feed), names)
}

fn expect_from(mut next: impl FnMut() -> FeedEvent, names: &[String]) -> FeedCursor {
    let mut missing = BTreeSet::from_iter(names.iter().cloned());
    eventually("all keys are reported", || {
        let event = next();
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
    let cluster = Cluster::start(&[1, 2, 4, 1]);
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
    let mut cluster = Cluster::start(&[2, 1, 1]);
    let (writer, wanted) = (cluster.client_of_all(1), names("k", 60));
    let feeds = Vec::from_iter((0..3).map(|node| {
        let client = cluster.client_of_all(node);
        client.changes("default").after(now(&client)).stream()
    }));
    thread::scope(|scope| {
        for mut feed in feeds {
            let wanted = &wanted;
            scope.spawn(move || expect_from(|| next_despite_faults(&mut feed), wanted));
        }
        for (number, name) in wanted.iter().enumerate() {
            match number {
                10 => cluster.nodes[0].take().unwrap().kill(),
                20 => cluster.start_node(0),
                30 => cluster.add_node(2),
                40 => cluster.wait_for_up(3, 4),
                _ => {}
            }
            write_despite_faults(&writer, name, number);
        }
    });
}

#[test]
fn a_conflict_from_a_split_is_reported_when_it_heals() {
    let cluster = Cluster::start(&[1, 2, 1]);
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
    let mut cluster = Cluster::start(&[1, 2, 1]);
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
    let [ours, theirs] = [(); 2].map(|()| Cluster::start(&[1]));
    let mut feed = ours.client(0).changes("default").after(now(&theirs.client(0))).stream();
    let error = block_on(feed.next()).unwrap().unwrap_err();
    assert!(error.to_string().contains("not from the feed of this cluster"), "{error}");
    assert!(block_on(feed.next()).is_none());
}

#[test]
fn graceful_restarts_lose_no_change_even_if_the_consumer_is_away() {
    for shards in [&[2][..], &[1, 2, 1]] {
        let mut cluster = Cluster::start(shards);
        let cursor = now(&cluster.client(0));
        let wanted = names("k", 4);
        for (name, node) in wanted.iter().zip((0..shards.len()).cycle()) {
            write(&cluster.client(node), name, 1);
            cluster.nodes[node].take().unwrap().stop();
            cluster.start_node(node);
            cluster.wait_until_whole();
        }
        expect(&mut cluster.client(0).changes("default").after(cursor).stream(), &wanted);
    }
}

#[test]
fn a_saved_journal_that_is_damaged_or_outdated_resets_the_consumer() {
    for is_damaged in [false, true] {
        let mut cluster = Cluster::start(&[1]);
        let cursor = now(&cluster.client(0));
        cluster.nodes[0].take().unwrap().stop();
        let path = cluster.config(0).data.join("journal-0");
        let mut saved = std::fs::read(&path).unwrap();
        if is_damaged {
            *saved.last_mut().unwrap() ^= 1;
        } else {
            cluster.start_node(0);
            write(&cluster.client(0), "unread", 1);
            cluster.nodes[0].take().unwrap().kill();
        }
        std::fs::write(&path, saved).unwrap();
        cluster.start_node(0);
        let mut feed = cluster.client(0).changes("default").after(cursor).stream();
        assert!(matches!(next(&mut feed), FeedEvent::Reset { .. }));
    }
}

#[test]
fn a_consumer_leaves_a_minority_unless_it_knows_no_other_node() {
    let cluster = Cluster::start(&[1; 5]);
    let cursor = now(&cluster.client(0));
    let follow = |client: Client| client.changes("default").after(cursor.clone()).stream();
    let mut running = follow(cluster.client_of_all(0));
    let wanted = names("k", 2);
    let write_at_majority = |name: &str| {
        let client = cluster.client(4);
        block_on(client.put(&key(name), "v").level(Level::One).send()).unwrap();
    };
    write_at_majority(&wanted[0]);
    expect(&mut running, &wanted[..1]);
    cluster.links.split(&[&cluster.addrs[..2], &cluster.addrs[2..]]);
    cluster.wait_for_up(0, 2);
    cluster.wait_for_up(4, 3);
    wanted.iter().for_each(|name| write_at_majority(name));
    expect(&mut running, &wanted);
    expect(&mut follow(cluster.client_of_all(0)), &wanted);
    let event = next(&mut follow(cluster.client(0)));
    assert!(
        matches!(&event, FeedEvent::Changed { missing, .. } if missing.len() == 3),
        "{event:?}"
    );
}
