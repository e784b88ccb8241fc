//! How often a value crosses between two zones that are 40 ms apart and have three replicas each.
//! All frames are counted, including those of anti-entropy, which runs throughout.

use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::wire::{Basis, Frame, Get, Level, Options, Put, Request, RequestOutcome};

use super::cluster::{Cluster, Plan, ZoneLink};

/// A value that is too large for the fast path.
const LARGE: usize = 40_000;
/// A large value that still takes the fast path.
const MEDIUM: usize = 16_000;
const KEYS: u64 = 8;
const LOCAL: Options = Options::NONE.with_local(true);

struct Sites {
    cluster: Cluster,
    link: ZoneLink,
    requests: u64,
    /// The bytes of all values that were written.
    written: usize,
}

fn key(number: u64) -> Key {
    Key::new("default", format!("k{number}").as_bytes()).expect("a key")
}

impl Sites {
    /// n1 to n3 are in one zone, and n4 to n6 in the other.
    fn new() -> Self {
        let zones = ["a", "a", "a", "b", "b", "b"].map(str::to_owned).to_vec();
        let replica_set = vec![1, 2, 3, 4, 5, 6];
        let mut plan = Plan { nodes: 6, replica_set, zones, ..Plan::default() };
        plan.config.anti_entropy_interval = Duration::from_secs(1);
        let link = ZoneLink::new(1_200_000);
        Sites { cluster: Cluster::new(plan), link, requests: 0, written: 0 }
    }

    fn send(&mut self, node: u16, token: Token, message: Request) {
        self.requests += 1;
        let (slot, request) = (token.slot(), self.requests);
        self.cluster.client(node, Frame { slot, epoch: Epoch(1), request, token, message });
    }

    fn put(&mut self, node: u16, key: Key, bytes: usize, (level, options): (Level, Options)) {
        let token = Token::of(&key);
        let put = Put {
            key,
            value: Some(vec![b'.'; bytes].into()),
            basis: Basis::Overwrite,
            level,
            strict: false,
            operation: 0,
            again: false,
            writer: String::new(),
            timeout_ms: 0,
            forwarded: false,
        };
        self.written += bytes;
        self.send(node, token, Request::from(put).with_options(options));
    }

    fn get(&mut self, node: u16, key: Key) {
        let (token, floor, level) = (Token::of(&key), Bytes::new(), Level::Quorum);
        self.send(node, token, Get { key, floor, level, timeout_ms: 0, forwarded: false }.into());
    }

    fn run(&mut self, ms: u64) {
        self.link.run(&mut self.cluster, Duration::from_millis(ms));
    }

    /// The bytes that have crossed for each byte that was written, once all replicas are equal.
    fn crossings(mut self) -> f64 {
        self.run(12_000);
        for request in 1..=self.requests {
            let reply = &self.cluster.reply(request).expect("an answer").message;
            assert_eq!(reply.spec().outcome, RequestOutcome::Ok, "{reply:?}");
        }
        for slot in (0..KEYS * 4).map(|number| Token::of(&key(number)).slot()) {
            let clock = |node| self.cluster.shard(node, slot).store().clock(slot);
            assert!(self.cluster.nodes().all(|node| clock(node) == clock(1)), "slot {slot}");
        }
        self.link.crossed as f64 / self.written as f64
    }
}

const WRITES: [(Level, Options); 3] =
    [(Level::Quorum, LOCAL), (Level::Quorum, Options::NONE), (Level::All, Options::NONE)];

#[track_caller]
fn assert_once(sites: Sites) {
    let crossings = sites.crossings();
    assert!((1.0..1.1).contains(&crossings), "a value crosses {crossings:.2} times");
}

#[test]
fn a_steady_stream_from_both_zones_crosses_once() {
    let mut sites = Sites::new();
    for turn in 0..60 {
        let (node, number) = (turn % 6 + 1, turn % 6);
        let write = WRITES[(turn / 6 % 3) as usize];
        sites.put(node as u16, key(number), [LARGE, MEDIUM][(turn / 6 % 2) as usize], write);
        // A small write of the same key must not overtake the large one.
        sites.put(node as u16, key(number), 10, write);
        sites.run(100);
    }
    assert_once(sites);
}

#[test]
fn a_pipeline_that_queues_for_many_round_trips_crosses_once() {
    for write in WRITES {
        let mut sites = Sites::new();
        // The usual round trip is that of a small write.
        sites.put(1, key(0), 10, write);
        sites.run(100);
        for turn in 0..48 {
            sites.put(1, key(turn % KEYS), [LARGE, MEDIUM, 10][(turn % 3) as usize], write);
        }
        assert_once(sites);
    }
}

#[test]
fn a_short_stall_does_not_send_a_whole_pipeline_again() {
    let (mut sites, write) = (Sites::new(), (Level::Quorum, Options::NONE));
    sites.put(1, key(0), 10, write);
    sites.run(100);
    (0..96).for_each(|turn| sites.put(1, key(turn % KEYS), MEDIUM, write));
    // Nothing crosses for two round trips.
    sites.cluster.wait(Duration::from_millis(80));
    assert_once(sites);
}

#[test]
fn reads_that_overtake_a_write_do_not_send_it_again() {
    let mut sites = Sites::new();
    for turn in 0..24 {
        sites.put(1, key(turn % KEYS), LARGE, (Level::Quorum, LOCAL));
        sites.run(0);
        (1..=3).for_each(|node| sites.get(node, key(turn % KEYS)));
        sites.run(200);
    }
    assert_once(sites);
}

#[test]
fn a_read_takes_a_value_from_its_own_zone_when_it_has_arrived_there() {
    let mut sites = Sites::new();
    for turn in 0..24 {
        sites.put(4, key(turn % KEYS), LARGE, (Level::Quorum, LOCAL));
        // The read begins before n1 has the value, and the digest follows the value on its lane.
        sites.get(1, key(turn % KEYS));
        sites.run(200);
    }
    assert_once(sites);
}

/// Two zones that are cut off from each other, of which the first has taken writes.
fn cut_with_writes(keys: u64, bytes: usize) -> Sites {
    let mut sites = Sites::new();
    sites.cluster.split(&[1, 2, 3], &[4, 5, 6]);
    (0..keys).for_each(|number| sites.put(1, key(number), bytes, (Level::Quorum, LOCAL)));
    sites.run(2_000);
    sites
}

#[test]
#[ignore = "of the largest sizes"]
fn the_writes_of_a_cut_cross_once() {
    // The second backlog keeps the link busy for longer than a pull may wait, and than quick rounds
    // last without data.
    for (keys, bytes) in [(KEYS * 4, LARGE), (200, 8 * LARGE)] {
        let mut sites = cut_with_writes(keys, bytes);
        sites.link = ZoneLink::new(6_000_000);
        sites.cluster.heal();
        sites.run(8_000);
        assert_once(sites);
    }
}

#[test]
fn a_zone_catches_up_although_its_first_replica_stays_cut_off_from_the_other() {
    let mut sites = cut_with_writes(KEYS * 4, LARGE);
    sites.cluster.heal();
    sites.cluster.split(&[1, 2, 3], &[4]);
    sites.run(20_000);
    assert!(sites.crossings() < 2.2, "at most once for each of n5 and n6");
}

#[test]
fn after_a_cut_a_replica_copies_from_a_neighbour_that_has_caught_up() {
    let mut sites = cut_with_writes(KEYS * 4, LARGE);
    sites.cluster.heal();
    sites.cluster.split(&[1, 2, 3, 4], &[5, 6]);
    sites.run(8_000);
    sites.cluster.heal();
    assert_once(sites);
}
