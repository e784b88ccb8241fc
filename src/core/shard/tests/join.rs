//! The duration of a join, in rings and simulated time: real shards take the steps that
//! [`advance`] decides, at the leader's pace.

use std::sync::Arc;
use std::time::Duration;

use ringdove_protocol::key::Key;
use ringdove_protocol::ring::steps::{
    Limits, Newcomer, Progress, RingChange, advance, apply_changes,
};
use ringdove_protocol::ring::{Epoch, Member, Ring, Slot, Token};
use ringdove_protocol::testing::rings::{member, ring_of};
use ringdove_protocol::wire::{
    Basis, CopyLimit, CopyProgress, Count, Frame, Level, Put, Request, StuckCause,
};

use super::cluster::{Cluster, Plan};
use crate::shard::Metrics;

/// The leader decides at most one ring in this time.
const RING_INTERVAL: Duration = Duration::from_millis(200);
/// A leader without load lets a member copy this many partitions at a time.
const IDLE_COPIES: usize = 256;

/// A cluster, and the node with the highest number, which joins it.
struct Join {
    cluster: Cluster,
    newcomer: u16,
    progress: Progress,
    rings: u32,
}

fn key(number: u64) -> Key {
    Key::new("default", format!("k{number}").as_bytes()).expect("a key")
}

impl Join {
    /// Founds a cluster, writes `keys` values of 1,000 bytes, and admits one more node.
    fn begin(founders: u16, keys: u64, copy_rate: Option<u64>) -> Self {
        let newcomer = founders + 1;
        let cluster = Cluster::new(Plan { nodes: newcomer, ..Plan::default() });
        let mut join = Join { cluster, newcomer, progress: Progress::default(), rings: 0 };
        join.decide(Ring { copy_rate, ..ring_of((1..=founders).map(member)) });
        (1..=keys).for_each(|number| join.write(number));
        join.rings = 0;
        let Member { id, name, addr, zone, weight, .. } = member(newcomer);
        join.change(RingChange::Admit(Newcomer { id, name, addr, zone, weight }));
        join
    }

    fn write(&mut self, request: u64) {
        let token = Token::of(&key(request));
        let message = Request::from(Put {
            key: key(request),
            value: Some(vec![b'.'; 1_000].into()),
            basis: Basis::Blind,
            level: Level::All,
            strict: false,
            operation: request.into(),
            again: false,
            writer: "ann".into(),
            timeout_ms: 1_000,
            forwarded: false,
        });
        let frame = Frame { slot: token.slot(), epoch: Epoch(1), request, token, message };
        self.cluster.client(1, frame);
        self.cluster.settle();
    }

    fn change(&mut self, change: RingChange) {
        self.decide(apply_changes(&self.cluster.ring, &[change], |_| true).expect("granted"));
    }

    fn decide(&mut self, ring: Ring) {
        self.rings += 1;
        self.cluster.ring = Arc::new(ring);
        self.cluster.all_learn();
        self.cluster.settle();
    }

    /// Runs until the old copies are gone too, or for `limit`. Returns the time that has passed.
    fn run(&mut self, limit: Duration) -> Duration {
        let began = self.cluster.now;
        while !self.is_done() && self.cluster.now - began < limit {
            let ring = Arc::clone(&self.cluster.ring);
            self.cluster.reports.drain(..).for_each(|report| self.progress.note(&ring, report));
            let limits = Limits { copies: IDLE_COPIES, ..Limits::default() };
            if let Some(next) = advance(&ring, &self.progress, |_| true, limits) {
                self.decide(next);
            }
            self.cluster.wait(RING_INTERVAL);
        }
        self.cluster.now - began
    }

    fn is_done(&self) -> bool {
        let mut partitions = self.cluster.ring.partitions.iter();
        partitions.all(|at| at.change.is_none() && at.goal.is_none() && at.former.is_empty())
    }

    fn metrics(&self) -> Metrics {
        self.cluster.shard(self.newcomer, Slot::FIRST).metrics()
    }

    /// Checks that each key is on its replicas, and nowhere else.
    fn assert_placed(&self, keys: u64) {
        for key in (1..=keys).map(key) {
            let slot = Token::of(&key).slot();
            for node in self.cluster.nodes() {
                let has = self.cluster.shard(node, slot).store().entry(slot, &key).is_some();
                let is_replica = self.cluster.ring.replica_set(slot).contains(&member(node).number);
                assert_eq!(has, is_replica, "{key} at n{node}");
            }
        }
    }
}

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn an_empty_join_takes_a_few_rings_at_any_size() {
    for founders in [3, 24] {
        let mut join = Join::begin(founders, 0, None);
        let took = join.run(MINUTE);
        println!("{founders} founders: {} rings, {took:?}", join.rings);
        // Admit, prepare, settle, end the step, and drop the goal. One more ring has only the
        // reports of the old replicas, if those come before the new one's.
        assert!(join.rings <= 6, "{founders} founders: {} rings", join.rings);
        assert!(took <= Duration::from_millis(1_400), "{founders} founders: {took:?}");
    }
}

#[test]
fn a_join_with_data_takes_as_long_as_its_bytes_at_the_permitted_rate() {
    const RATE: u64 = 50_000;
    for (founders, keys) in [(3, 200), (8, 600)] {
        let mut join = Join::begin(founders, keys, Some(RATE));
        let took = join.run(MINUTE).as_secs_f64();
        let copied = join.metrics().bytes_copied;
        let paced = copied as f64 / RATE as f64;
        println!("{founders} founders, {keys} keys: {took:.1} s, {paced:.1} s of them for bytes");
        assert!(paced - 0.5 < took && took < paced + 3.0, "{took} s for {copied} bytes");
        let share = keys * 3 / u64::from(founders + 1) * 1_000;
        assert!(copied < share * 3 / 2, "{copied} bytes were copied for a share of {share}");
        join.assert_placed(keys);
    }
}

#[test]
fn a_pause_stops_the_copying() {
    let mut join = Join::begin(3, 300, Some(20_000));
    join.run(Duration::from_secs(3));
    join.change(RingChange::Pause);
    join.run(Duration::from_secs(2));
    let copied = join.metrics().bytes_copied;
    join.run(Duration::from_secs(10));
    assert!((1..100_000).contains(&copied), "{copied} bytes");
    assert_eq!(join.metrics().bytes_copied, copied);
    join.change(RingChange::Resume);
    join.run(MINUTE);
    join.assert_placed(300);
}

#[test]
fn peers_that_have_not_answered_are_asked_only_in_turn() {
    let mut join = Join::begin(24, 0, None);
    join.cluster.held_kind = Some("SlotHashes".to_owned());
    join.run(RING_INTERVAL * 2);
    let first = join.metrics().sync_rounds;
    join.run(RING_INTERVAL * 3);
    let further = join.metrics().sync_rounds - first;
    assert!(first > 12 && further <= 6, "{first} rounds at first, and {further} after them");
    join.cluster.held_kind = None;
    join.cluster.settle();
    join.run(Duration::from_secs(2));
    assert!(join.is_done());
}

#[test]
fn a_step_ends_although_another_zone_answers_more_slowly_than_rounds_begin() {
    let mut join = Join::begin(2, 0, None);
    join.change(RingChange::Zone(member(join.newcomer).number, "far".to_owned()));
    join.cluster.held_kind = Some("SlotHashes".to_owned());
    for _ in 0..10 {
        join.run(RING_INTERVAL * 3);
        // One answer of each founder arrives.
        join.cluster.deliver_held();
        join.cluster.deliver_held();
        join.cluster.settle();
    }
    assert!(join.is_done());
}

impl Join {
    /// What all nodes report about the newcomer's copy.
    fn reported(&self) -> CopyProgress {
        let count = Count { class: 0, classes: 1, bucket: None, limit: 0 };
        let mut sum = CopyProgress::default();
        for shard in self.cluster.nodes().map(|node| self.cluster.shard(node, Slot::FIRST)) {
            let parts = shard.anti_entropy.progress(
                &shard.core,
                shard.view().expect("it is a member"),
                &count,
            );
            parts
                .iter()
                .filter(|(of, _)| of.0 == self.newcomer)
                .for_each(|(_, part)| sum.add(part));
        }
        sum
    }
}

#[test]
fn the_reported_bytes_and_rate_tell_the_time_that_is_left() {
    let mut join = Join::begin(3, 300, Some(20_000));
    join.run(Duration::from_secs(3));
    let progress = join.reported();
    assert_eq!((progress.limit, progress.stuck), (CopyLimit::Setting, None));
    let ratio = (progress.left() / progress.rate) as f64 / join.run(MINUTE).as_secs_f64();
    assert!((0.7..1.3).contains(&ratio), "{ratio}: {progress:?}");
}

#[test]
fn a_copy_whose_sources_are_silent_is_stuck_and_goes_on_later() {
    let mut join = Join::begin(3, 30, None);
    join.cluster.held_kind = Some("Page".to_owned());
    join.run(Duration::from_secs(40));
    let stuck = join.reported().stuck.expect("nothing has arrived");
    assert!(matches!(stuck.cause, StuckCause::Silent(_)), "{stuck:?}");
    join.cluster.held_kind = None;
    join.run(MINUTE);
    assert_eq!(join.reported().stuck, None);
    join.assert_placed(30);
}

#[test]
fn a_newcomer_reports_at_once_that_it_reaches_too_few_sources() {
    let mut join = Join::begin(3, 300, Some(20_000));
    join.run(Duration::from_secs(1));
    join.cluster.suspect(join.newcomer, 1);
    assert!(!join.reported().lacks_sources);
    join.cluster.suspect(join.newcomer, 2);
    assert!(join.reported().lacks_sources);
}
