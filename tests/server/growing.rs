//! Real processes under load that is checked all the time: three nodes grow to six and shrink to
//! four, and the leader of each change is killed -9 in the middle of it.
//!
//! `RINGDOVE_GROW_KEYS=100000 cargo test-all --test server growing -- --ignored
//! --nocapture` prints balance, data moved against the minimum, and the outcomes of
//! requests; it needs an otherwise idle machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ringdove::client::{Client, RequestError};
use ringdove::key::Key;
use ringdove::rt;
use ringdove_protocol::testing::histories;
use ringdove_protocol::wire::{Level, RingInfo};

use super::peers::Peer;
use super::{eventually, free_addr};
use crate::tools::client_options;

/// The number of keys that are loaded before any rebalancing, unless the environment overrides it.
const KEYS: usize = 2_000;
/// Clients that write and read all the time, and keys that each of them writes.
const WORKERS: usize = 4;
const OWN_KEYS: usize = 50;
/// How long rebalancing may take on a machine that is merely slow.
const REST: Duration = Duration::from_secs(600);

/// What all clients share.
#[derive(Default)]
struct Shared {
    /// Where requests are sent.
    endpoints: Mutex<Vec<SocketAddr>>,
    /// Nodes that are killed, or were a moment ago.
    killed: Mutex<BTreeSet<SocketAddr>>,
    stop: AtomicBool,
    done: AtomicU64,
    /// The longest request, in milliseconds.
    slowest: AtomicU64,
    /// Requests that were in flight to a node that was killed.
    of_kills: AtomicU64,
    /// All other failures.
    failed: Mutex<Vec<String>>,
}

/// One client. It writes and reads its own keys, and reads the preloaded ones.
struct Worker {
    shared: Arc<Shared>,
    number: usize,
    keys: usize,
    /// The last acknowledged write of each own key, and the context for a later one.
    acked: BTreeMap<usize, (u64, Vec<u8>)>,
    /// Keys whose last write may or may not have happened.
    doubtful: BTreeSet<usize>,
    next: u64,
}

fn old_key(number: usize) -> Key {
    Key::new("old", format!("k{number}").as_bytes()).unwrap()
}

/// Two hundred bytes.
fn old_value(number: usize) -> String {
    format!("v{number:0199}")
}

impl Worker {
    fn run(mut self) -> Self {
        while !self.shared.stop.load(Ordering::Acquire) {
            let endpoints = self.shared.endpoints.lock().unwrap().clone();
            let endpoint = endpoints[rand::random_range(0..endpoints.len())];
            let endpoints = [endpoint.to_string()];
            let options = client_options();
            match rt::block_on(Client::open(&endpoints, options, None)) {
                Ok(client) => self.use_for_a_while(&client.endpoints_only(), endpoint),
                Err(error) => self.not_done(endpoint, "a connection", &error),
            }
        }
        self
    }

    fn use_for_a_while(&mut self, client: &Client, endpoint: SocketAddr) {
        for _ in 0..100 {
            if self.shared.stop.load(Ordering::Acquire) {
                return;
            }
            // At full speed these clients take all the CPU time that other tests could use
            // meanwhile.
            if !histories::all() {
                std::thread::sleep(Duration::from_millis(20));
            }
            let began = Instant::now();
            if let Err((what, error)) = self.request(client) {
                let what = format!("{what} that took {} ms", began.elapsed().as_millis());
                return self.not_done(endpoint, &what, &error);
            }
            self.shared.slowest.fetch_max(began.elapsed().as_millis() as u64, Ordering::Relaxed);
            self.shared.done.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records a failed request, and whether a kill explains it.
    fn not_done(&self, endpoint: SocketAddr, what: &str, error: &RequestError) {
        let told = matches!(error, RequestError::Refused(_) | RequestError::Invalid(_));
        let killed = self.shared.killed.lock().unwrap();
        // The request was forwarded to another node and lost with it, so no dot is known.
        let sent_on = match error {
            RequestError::Unknown(unknown) => {
                unknown.reply.as_ref().is_some_and(|r| r.dot.is_none())
            }
            _ => false,
        };
        if !told && killed.contains(&endpoint) || sent_on && !killed.is_empty() {
            self.shared.of_kills.fetch_add(1, Ordering::Relaxed);
        } else {
            self.shared.failed.lock().unwrap().push(format!("{what} at {endpoint}: {error}"));
        }
    }

    fn request(&mut self, client: &Client) -> Result<(), (&'static str, RequestError)> {
        match rand::random_range(0..3) {
            0 => {
                let number = rand::random_range(0..self.keys);
                let got = client.get(&old_key(number)).level(Level::Quorum).send();
                let got = rt::block_on(got).map_err(|error| ("a read of what was there", error))?;
                assert_eq!(super::values(&got), [old_value(number)], "key {number} of old");
            }
            1 => {
                let number = rand::random_range(0..OWN_KEYS);
                self.check(client, number).map_err(|error| ("a read of its own", error))?;
            }
            _ => {
                let number = rand::random_range(0..OWN_KEYS);
                if self.doubtful.contains(&number) {
                    self.check(client, number).map_err(|error| ("a read of its own", error))?;
                }
                self.write(client, number).map_err(|error| ("a write", error))?;
            }
        }
        Ok(())
    }

    fn own_key(&self, number: usize) -> Key {
        Key::new("own", format!("w{}-{number}", self.number).as_bytes()).unwrap()
    }

    fn write(&mut self, client: &Client, number: usize) -> Result<(), RequestError> {
        self.next += 1;
        let (_, seen) = self.acked.get(&number).cloned().unwrap_or_default();
        let put = client.put(&self.own_key(number), self.next.to_string());
        let put = if seen.is_empty() { put.blind() } else { put.context(seen) };
        match rt::block_on(put.level(Level::Quorum).strict().send()) {
            Ok(done) => {
                self.acked.insert(number, (self.next, done.context.to_vec()));
                Ok(())
            }
            Err(error) => {
                self.doubtful.insert(number);
                Err(error)
            }
        }
    }

    /// A read returns the last acknowledged write, or a later one with an unknown outcome.
    fn check(&mut self, client: &Client, number: usize) -> Result<(), RequestError> {
        let got = rt::block_on(client.get(&self.own_key(number)).level(Level::Quorum).send())?;
        let values: Vec<u64> = super::values(&got).iter().map(|v| v.parse().unwrap()).collect();
        let (acked, _) = self.acked.get(&number).cloned().unwrap_or_default();
        let newest = values.iter().copied().max().unwrap_or(0);
        assert!(newest >= acked, "own key {number}: {values:?}, and {acked} was acknowledged");
        if !self.doubtful.contains(&number) {
            let expected: Vec<u64> = (acked > 0).then_some(acked).into_iter().collect();
            assert_eq!(values, expected, "own key {number}");
        } else if newest > 0 {
            // From here on the value is certain, unless a write is still in flight.
            self.acked.insert(number, (newest, got.context.to_vec()));
        }
        Ok(())
    }
}

/// The cluster of processes, and its clients.
struct Farm<'a> {
    directory: &'a Path,
    addrs: Vec<SocketAddr>,
    peers: BTreeMap<usize, Peer>,
    /// Bytes that nodes had copied when killed: they restart from 0.
    copied_before: u64,
    shared: Arc<Shared>,
    workers: Vec<JoinHandle<Worker>>,
}

impl Farm<'_> {
    fn start(&mut self, place: usize) {
        let peer =
            Peer::start(self.directory, &format!("n{place}"), self.addrs[place], &self.addrs[..3]);
        self.peers.insert(place, peer);
    }

    fn peer(&self) -> &Peer {
        let killed = self.shared.killed.lock().unwrap();
        self.peers.values().find(|peer| !killed.contains(&peer.addr)).unwrap()
    }

    fn use_endpoints(&self, places: &[usize]) {
        *self.shared.endpoints.lock().unwrap() = places.iter().map(|at| self.addrs[*at]).collect();
    }

    fn load(&self, keys: usize) {
        let client = self.peer().client();
        let numbers: Vec<usize> = (0..keys).collect();
        for some in numbers.chunks(200) {
            let puts = some.iter().map(|number| {
                let put = client.put(&old_key(*number), old_value(*number)).blind();
                rt::block_on(put.level(Level::Quorum).start()).unwrap()
            });
            let pending: Vec<_> = puts.collect();
            pending.into_iter().for_each(|one| drop(rt::block_on(one).unwrap()));
        }
    }

    fn work(&mut self, keys: usize) {
        for number in 0..WORKERS {
            let (acked, doubtful) = (BTreeMap::new(), BTreeSet::new());
            let shared = Arc::clone(&self.shared);
            let worker = Worker { shared, number, keys, acked, doubtful, next: 0 };
            self.workers.push(std::thread::spawn(move || worker.run()));
        }
    }

    /// Bytes that a node copied from others since its start.
    fn copied_by(&self, place: usize) -> u64 {
        let text = self.peers[&place].command(&["status", "-o", "json"]).unwrap();
        let status: serde_json::Value = serde_json::from_str(&text).unwrap();
        status["node_copied"].as_u64().unwrap()
    }

    /// Bytes that all nodes have copied from each other.
    fn copied(&self) -> u64 {
        self.copied_before + self.peers.keys().map(|place| self.copied_by(*place)).sum::<u64>()
    }

    /// Kills the leader once `replicas` replicas have moved since `before`, and starts it again
    /// after a while.
    fn kill_the_leader(&mut self, before: &RingInfo, replicas: usize) {
        eventually("partitions are rebalancing", || {
            let moved = moved(before, &self.peer().ring()?);
            if moved >= replicas { Ok(()) } else { Err(format!("{moved} replicas have moved")) }
        });
        let leader = eventually("somebody leads", || {
            let members = self.peer().members();
            let leader = members.iter().find(|line| line.leader).ok_or("nobody leads")?;
            self.addrs
                .iter()
                .position(|addr| addr.to_string() == leader.addr)
                .ok_or("who is it?")
                .map_err(str::to_owned)
        });
        self.copied_before += self.copied_by(leader);
        self.shared.killed.lock().unwrap().insert(self.addrs[leader]);
        self.peers.get_mut(&leader).unwrap().kill();
        println!("killed n{leader}, the leader");
        std::thread::sleep(Duration::from_secs(3));
        self.start(leader);
        let peer = &self.peers[&leader];
        eventually("the killed one is back", || peer.command(&["status", "--check"]).map(drop));
        self.shared.killed.lock().unwrap().remove(&self.addrs[leader]);
    }

    /// Waits until the rebalancing is over, and `members` members are left.
    fn rest(&self, members: usize) -> RingInfo {
        let end = Instant::now() + REST;
        loop {
            let listed = self.peer().members();
            let ring = eventually("a node shows the ring", || self.peer().ring());
            let moving = ring
                .partitions
                .iter()
                .filter(|at| !at.change.is_empty() || !at.goal.is_empty() || !at.former.is_empty());
            let moving = moving.count();
            if (listed.len(), moving) == (members, 0) {
                let shares: Vec<String> = listed
                    .iter()
                    .map(|line| format!("{} {} %", line.name, line.share_percent))
                    .collect();
                println!(
                    "at rest with {members} members, epoch {}: {}",
                    ring.epoch,
                    shares.join(", ")
                );
                for line in &listed {
                    let (share, fair) =
                        (line.share_percent.parse::<f64>().unwrap(), 100.0 / members as f64);
                    assert!((share - fair).abs() <= fair * 0.02, "{line:?} is off {fair} %");
                }
                return ring;
            }
            let doctor = self.peer().command(&["doctor"]);
            assert!(Instant::now() < end, "{moving} partitions still move: {doctor:?}");
            self.still_well();
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn still_well(&self) {
        let ended = self.workers.iter().filter(|worker| worker.is_finished()).count();
        assert_eq!(ended, 0, "a client stopped: what it read was wrong");
    }

    /// Reports the outcomes of all requests.
    fn account(&mut self) {
        self.shared.stop.store(true, Ordering::Release);
        let doubtful: usize =
            self.workers.drain(..).map(|worker| worker.join().unwrap().doubtful.len()).sum();
        let failed = self.shared.failed.lock().unwrap();
        println!(
            "{} requests succeeded, the slowest in {} ms; {} were a killed node's own ({doubtful} keys in doubt meanwhile), {} failed",
            self.shared.done.load(Ordering::Acquire),
            self.shared.slowest.load(Ordering::Acquire),
            self.shared.of_kills.load(Ordering::Acquire),
            failed.len()
        );
        assert!(failed.is_empty(), "{failed:#?}");
    }
}

/// How many replicas have moved since an earlier ring, splits aside.
fn moved(before: &RingInfo, after: &RingInfo) -> usize {
    let replicas = replicas_moved(before, after);
    replicas.iter().filter(|(_, slots)| *slots > 0).map(|(replicas, _)| replicas).sum()
}

/// For each partition of the later ring: new replicas, and how many slots they got.
fn replicas_moved(before: &RingInfo, after: &RingInfo) -> Vec<(usize, usize)> {
    let replicas_at = |first: u16| {
        let at = before.partitions.partition_point(|partition| partition.first <= first) - 1;
        &before.partitions[at].owners
    };
    let new = |at: &ringdove_protocol::wire::PartitionInfo| {
        let old = replicas_at(at.first);
        let replicas = at.owners.iter().filter(|replica| !old.contains(replica)).count();
        (replicas, replicas * usize::from(at.slots))
    };
    after.partitions.iter().map(new).collect()
}

/// Reports the data moved between two stable rings, and the minimum: the share of the new members,
/// or of the removed ones. `bytes` were copied meanwhile, and one copy of all keys and values takes
/// `whole` bytes.
fn told(what: &str, (before, after): (&RingInfo, &RingInfo), least: usize, bytes: u64, whole: u64) {
    let slots: usize = replicas_moved(before, after).iter().map(|(_, slots)| slots).sum();
    let percent = |slots: usize| slots as f64 * 100.0 / 16_384.0;
    println!(
        "{what}: {:.1} % of one copy of everything was moved, {:.1} % had to be ({:.3} times)",
        percent(slots),
        percent(least),
        slots as f64 / least as f64
    );
    let ideal = whole * least as u64 / 16_384;
    println!(
        "{what}: {bytes} bytes of keys, values and clocks were copied, {ideal} of keys and values had to be ({:.2} times)",
        bytes as f64 / ideal as f64
    );
    // In so small a cluster a plan moves only the minimum. But members may join one by one, each
    // with a new plan.
    assert!(slots as f64 <= least as f64 * 1.05, "{slots} slots moved, {least} had to be");
    assert!(bytes >= ideal, "{bytes} bytes were copied, {ideal} had to be");
}

#[test]
#[ignore = "of the largest sizes"]
fn three_grow_to_six_and_shrink_to_four_under_load_though_leaders_are_killed() {
    let keys = std::env::var("RINGDOVE_GROW_KEYS").map_or(KEYS, |keys| keys.parse().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let mut farm = Farm {
        directory: directory.path(),
        addrs: (0..6).map(|_| free_addr()).collect(),
        peers: BTreeMap::new(),
        copied_before: 0,
        shared: Arc::default(),
        workers: Vec::new(),
    };
    (0..3).for_each(|place| farm.start(place));
    farm.peers[&0].wait_for(3);
    farm.load(keys);
    farm.use_endpoints(&[0, 1, 2]);
    farm.work(keys);
    let three = farm.rest(3);
    let whole = (0..keys).map(|number| old_key(number).as_bytes().len() + old_value(number).len());
    let (whole, began) = (whole.sum::<usize>() as u64, farm.copied());

    (3..6).for_each(|place| farm.start(place));
    farm.kill_the_leader(&three, 20);
    let six = farm.rest(6);
    let grown = farm.copied();
    told("3 to 6 members", (&three, &six), 16_384 * 3 / 2, grown - began, whole);

    // Clients of the leaving nodes switch first.
    farm.use_endpoints(&[0, 2, 3, 5]);
    println!("{}", farm.peer().command(&["plan", "leave", "n1", "n4"]).unwrap());
    farm.peer().command(&["apply", "leave", "n1", "n4"]).unwrap();
    farm.kill_the_leader(&six, 20);
    let four = farm.rest(4);
    let left = |at: &ringdove_protocol::wire::PartitionInfo| {
        at.owners.iter().filter(|name| ["n1", "n4"].contains(&name.as_str())).count()
            * usize::from(at.slots)
    };
    let least = six.partitions.iter().map(left).sum();
    told("6 to 4 members", (&six, &four), least, farm.copied() - grown, whole);
    farm.account();

    let client = farm.peers[&5].client();
    for number in 0..keys {
        let got = rt::block_on(client.get(&old_key(number)).level(Level::All).send()).unwrap();
        assert_eq!(super::values(&got), [old_value(number)], "key {number} at level all");
    }
    println!("all {keys} keys are at all their replicas");
}
