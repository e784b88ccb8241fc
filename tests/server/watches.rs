//! Watches of one key through the Rust client, while nodes die, are cut off, and join.

use std::thread;
use std::time::{Duration, Instant};

use ringdove::client::{Client, KeyWatch, Level, RequestError, Version, Versioned};
use ringdove::rt::{self, block_on};

use crate::http::Http;
use crate::tools::client_options;
use crate::{Cluster, TIMEOUT, eventually, key};

impl Cluster {
    /// A client that prefers one node, and knows all others.
    pub fn client_of_all(&self, node: usize) -> Client {
        let mut endpoints = Vec::from_iter(self.addrs.iter().map(ToString::to_string));
        endpoints.rotate_left(node);
        block_on(Client::open(&endpoints, client_options(), None)).unwrap()
    }

    /// Waits until this many requests wait for a change in the shards of a node.
    pub fn await_watchers(&self, node: usize, count: usize) {
        // A wait ends by itself after a minute, so `TIMEOUT` is too long.
        let end = Instant::now() + std::time::Duration::from_secs(45);
        let line = format!("ringdove_watchers {count}\n");
        while !Http::to(self.addrs[node]).ask("GET /metrics", &[], b"").text().contains(&line) {
            assert!(Instant::now() < end, "the metrics lack {line}");
            thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Overwrites a key with a number.
pub fn write(client: &Client, name: &str, number: usize) {
    block_on(client.put(&key(name), number.to_string()).level(Level::Quorum).strict().send())
        .unwrap();
}

/// Like [`write`] while nodes die, which leaves the outcome of the writes in flight unknown.
pub fn write_despite_faults(client: &Client, name: &str, number: usize) {
    let (key, operation) = (key(name), rand::random());
    eventually("a put succeeds", || {
        let put = client.put(&key, number.to_string()).level(Level::Quorum).operation(operation);
        match block_on(put.strict().send()) {
            Err(error @ RequestError::Unknown(_)) => Err(error.to_string()),
            ended => Ok(ended.unwrap()),
        }
    });
}

fn next(watch: &mut KeyWatch) -> Versioned {
    let item = block_on(rt::timeout(TIMEOUT, watch.next())).expect("a change is reported");
    item.expect("the stream goes on").unwrap()
}

/// Like [`next`] while nodes die or are cut off, which the stream reports before it goes on.
fn next_despite_faults(watch: &mut KeyWatch) -> Versioned {
    eventually("a state arrives", || {
        let item = block_on(rt::timeout(TIMEOUT, watch.next())).expect("a change is reported");
        match item.expect("the stream goes on") {
            Err(error) if error.retryable() => Err(error.to_string()),
            state => Ok(state.unwrap()),
        }
    })
}

/// The highest number among the values of a state.
fn number(state: &Versioned) -> Option<usize> {
    let values = state.values.iter();
    values.map(|(_, value)| str::from_utf8(&value.bytes).unwrap().parse().unwrap()).max()
}

/// Follows a key until it has the number `last`, and checks that it never goes back.
fn follow_to(watch: &mut KeyWatch, last: usize) {
    let mut seen = None;
    while seen != Some(last) {
        let now = number(&next_despite_faults(watch));
        assert!(now >= seen, "{now:?} came after {seen:?}");
        seen = now;
    }
}

/// With four nodes, one of them forwards.
#[test]
fn every_node_reports_writes_deletes_and_expiry() {
    let (cluster, name) = (Cluster::start(&[1, 2, 1, 4]), key("k"));
    let clients = Vec::from_iter((0..4).map(|node| cluster.client(node)));
    let mut watches = Vec::from_iter(clients.iter().map(|client| client.watch(&name).stream()));
    let mut all_show = |expected| {
        watches.iter_mut().for_each(|watch| assert_eq!(number(&next(watch)), expected));
    };
    all_show(None);
    write(&clients[0], "k", 1);
    all_show(Some(1));
    block_on(clients[1].delete(&name).level(Level::All).send()).unwrap();
    all_show(None);
    write(&clients[2], "k", 2);
    all_show(Some(2));
    let put = clients[3].put(&name, "3").ttl(Duration::from_millis(300)).level(Level::All);
    block_on(put.send()).unwrap();
    for watch in &mut watches {
        let states = [(); 2].into_iter().map(|()| next(watch));
        assert!(states.into_iter().any(|state| state.is_missing()));
    }
}

#[test]
fn watchers_reach_the_final_state_while_nodes_die_and_join() {
    let mut cluster = Cluster::start(&[2, 1, 1]);
    let (writer, names) = (cluster.client_of_all(1), ["a", "b", "c", "d"]);
    let clients = Vec::from_iter((0..3).map(|node| cluster.client_of_all(node)));
    thread::scope(|scope| {
        for (client, name) in clients.iter().flat_map(|it| names.map(|name| (it, name))) {
            scope.spawn(move || follow_to(&mut client.watch(&key(name)).stream(), 30));
        }
        for number in 1..=30 {
            match number {
                5 => cluster.nodes[0].take().unwrap().kill(),
                10 => cluster.start_node(0),
                15 => cluster.add_node(2),
                20 => cluster.wait_for_up(3, 4),
                25 => cluster.nodes[2].take().unwrap().stop(),
                _ => {}
            }
            names.iter().for_each(|name| write_despite_faults(&writer, name, number));
        }
    });
}

#[test]
fn a_watcher_whose_node_is_cut_off_goes_on_elsewhere_or_is_told() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let (free, bound) = (cluster.client_of_all(0), cluster.client(0));
    let mut free = free.watch(&key("k")).stream();
    let mut bound = bound.watch(&key("k")).timeout(Duration::from_secs(2)).stream();
    assert!(next(&mut free).is_missing() && next(&mut bound).is_missing());
    thread::scope(|scope| {
        let moved = scope.spawn(|| number(&next_despite_faults(&mut free)));
        let told = scope.spawn(|| block_on(bound.next()).unwrap().unwrap_err());
        cluster.await_watchers(0, 2);
        cluster.cut_off_first();
        write(&cluster.client(1), "k", 1);
        assert_eq!(moved.join().unwrap(), Some(1));
        assert!(told.join().unwrap().retryable());
    });
    cluster.links.heal();
    assert_eq!(number(&next_despite_faults(&mut bound)), Some(1));
}

#[test]
fn many_idle_watchers_hold_up_no_request_and_end_with_their_streams() {
    let cluster = Cluster::start(&[2]);
    let (client, count) = (cluster.client(0), 600);
    let watch = |number| client.watch(&key(&format!("k{number}"))).after(Version::ABSENT).stream();
    let mut watches = Vec::from_iter((0..count).map(watch));
    // A stream sends its request only while it is polled.
    eventually("all streams wait", || {
        for watch in &mut watches {
            assert!(block_on(futures_lite::future::poll_once(watch.next())).is_none());
        }
        let metrics = Http::to(cluster.addrs[0]).ask("GET /metrics", &[], b"").text();
        metrics.contains(&format!("ringdove_watchers {count}\n")).then_some(()).ok_or(metrics)
    });
    write(&client, "k7", 7);
    assert_eq!(number(&next(&mut watches[7])), Some(7));
    drop(watches);
    cluster.await_watchers(0, 0);
}

#[test]
fn a_client_that_waits_for_a_lease_watches_it() {
    let (cluster, hour) = (Cluster::start(&[1]), Duration::from_secs(3600));
    let lease = cluster.client(0).lease(&key("job"));
    let first = block_on(lease.acquire(hour).hold()).unwrap().acquired().unwrap();
    thread::scope(|scope| {
        let second = scope.spawn(|| block_on(lease.acquire(hour).wait(TIMEOUT).hold()));
        cluster.await_watchers(0, 1);
        let fence = first.fence();
        block_on(first.release()).unwrap();
        assert!(second.join().unwrap().unwrap().acquired().unwrap().fence() > fence);
    });
}
