//! Watches of one key: what wakes them, what they share, and how they end.

use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Epoch, Token};
use ringdove_protocol::rules::{Rule, without};
use ringdove_protocol::types::{Content, DataType};
use ringdove_protocol::wire::{
    Action, Basis, Command, Commands, FailureReason, Frame, Increment, KeyState, Level, Operation,
    Put, Request, Response, Ttl, Version, Watch, Watched, Write, literal,
};

use super::cluster::{Cluster, Plan};
use crate::shard::{Event, Metrics, Origin, ShardConfig};

const SECOND: Duration = Duration::from_secs(1);

pub(super) fn key(name: &str) -> Key {
    Key::new("default", name.as_bytes()).expect("a key")
}

/// A cluster, and the IDs of its clients' requests.
pub(super) struct World {
    pub(super) cluster: Cluster,
    last: u64,
}

impl World {
    /// Five nodes of which the first three are the replicas, with anti-entropy.
    pub(super) fn new(plan: Plan) -> Self {
        let config = ShardConfig { anti_entropy_interval: SECOND, ..plan.config };
        World { cluster: Cluster::new(Plan { config, ..plan }), last: 0 }
    }

    pub(super) fn next_id(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Sends a request, without delivering what the node sends.
    fn send(&mut self, node: u16, message: Request) -> u64 {
        let token = Token::of(message.keyed().expect("a request about a key").key);
        let (slot, request) = (token.slot(), self.next_id());
        self.cluster.client(node, Frame { slot, epoch: Epoch(1), request, token, message });
        request
    }

    pub(super) fn write(&mut self, key: Key, value: Option<&str>, basis: Basis) -> Write {
        Write::from(Put {
            key,
            value: value.map(|value| value.to_owned().into()),
            basis,
            level: Level::One,
            strict: false,
            operation: self.next_id().into(),
            again: false,
            writer: String::new(),
            timeout_ms: 1_000,
            forwarded: false,
        })
    }

    pub(super) fn ask(&mut self, node: u16, message: Request) -> u64 {
        let id = self.send(node, message);
        self.cluster.settle();
        id
    }

    /// Overwrites or deletes a key at level one.
    pub(super) fn set(&mut self, node: u16, name: &str, value: Option<&str>) {
        let write = self.write(key(name), value, Basis::Overwrite);
        let id = self.ask(node, Request::Put(write));
        assert!(matches!(self.reply(id), Some(Response::PutReply(_))), "{:?}", self.reply(id));
    }

    pub(super) fn run(&mut self, node: u16, name: &str, command: Command) {
        let action = Action::Commands(Commands::new(vec![command], Level::Quorum, ""));
        let id = self.ask(node, Request::Operation(Operation::new(key(name), action)));
        assert!(matches!(self.reply(id), Some(Response::Results(_))), "{:?}", self.reply(id));
    }

    fn watch(&mut self, node: u16, watch: &Watch) -> u64 {
        self.ask(node, watch_request(watch, Level::Quorum))
    }

    fn reply(&self, id: u64) -> Option<&Response> {
        self.cluster.reply(id).map(|frame| &frame.message)
    }

    fn answer(&self, id: u64) -> Watched {
        match self.reply(id) {
            Some(Response::Watched(watched)) => watched.clone(),
            other => panic!("not the answer to a watch: {other:?}"),
        }
    }

    fn state(&self, id: u64) -> KeyState {
        *self.answer(id).changed.expect("a change")
    }

    fn shown(&self, id: u64) -> Vec<Bytes> {
        self.state(id).values.into_iter().map(|value| value.bytes).collect()
    }

    /// A watch for the change after the key's present state.
    fn next_change(&mut self) -> Watch {
        let mut watch = Watch::new(None, 9_000);
        let id = self.watch(1, &watch);
        watch.advance(&self.answer(id));
        watch
    }

    pub(super) fn metrics(&self, node: u16) -> Metrics {
        self.cluster.shard(node, Token::of(&key("k")).slot()).metrics()
    }
}

fn watch_request(watch: &Watch, level: Level) -> Request {
    let operation = Operation::new(key("k"), Action::Watch(watch.clone()));
    Request::Operation(operation.with_level(level, false).with_timeout_ms(2_000))
}

pub(super) fn add(member: &str) -> Command {
    Command::put(DataType::Set, vec![(member.to_owned().into(), Content::EMPTY)])
}

#[test]
fn writes_and_deletes_wake_the_watchers_at_every_node() {
    let mut world = World::new(Plan { shards: vec![1, 2, 4, 2], ..Plan::default() });
    let mut watch = world.next_change();
    assert_eq!(watch.version, Some(Version::ABSENT));
    // The second write takes the fast path, at its coordinator and at the other replicas.
    for value in [Some("tea"), Some("pie"), Some("pie"), None] {
        let ids = [1, 2, 3, 4].map(|node| world.watch(node, &watch));
        world.set(1, "another", Some("key"));
        assert!(ids.iter().all(|id| world.reply(*id).is_none()));
        world.set(1, "k", value);
        for id in ids {
            assert_eq!(world.shown(id), Vec::from_iter(value));
        }
        watch.advance(&world.answer(ids[3]));
    }
    assert!(world.metrics(1).fast > 0);
    assert!((1..=4).all(|node| world.metrics(node).watchers == 0));
}

#[test]
fn counters_and_collections_are_watched_up_to_their_limit() {
    let config = ShardConfig { members_per_transaction: 3, ..ShardConfig::default() };
    let mut world = World::new(Plan { config, ..Plan::default() });
    let mut watch = world.next_change();
    for total in ["1", "2", "3"] {
        let id = world.watch(2, &watch);
        world.run(
            1,
            "k",
            Command::increment(DataType::String, Bytes::new(), Increment::Integer(1)),
        );
        assert_eq!(world.shown(id), [total]);
        watch.advance(&world.answer(id));
    }
    let mut world = World::new(Plan {
        config: ShardConfig { members_per_transaction: 3, ..ShardConfig::default() },
        ..Plan::default()
    });
    let mut watch = world.next_change();
    for member in ["a", "b", "c"] {
        let id = world.watch(4, &watch);
        assert_eq!(world.reply(id), None);
        world.run(3, "k", add(member));
        assert_eq!(world.state(id).data_type, Some(DataType::Set));
        watch.advance(&world.answer(id));
    }
    let id = world.watch(4, &watch);
    world.run(3, "k", add("d"));
    let refusal = Response::Failure(literal::TooLargeToWatch { limit_members: 3 }.build());
    assert_eq!(world.reply(id), Some(&refusal));
}

#[test]
fn an_idle_watcher_reads_once_and_is_told_when_its_wait_is_over() {
    let mut world = World::new(Plan::default());
    let watch = world.next_change();
    let ids = [1, 4].map(|node| world.watch(node, &watch));
    let reads = world.metrics(1).gets;
    world.cluster.wait(8 * SECOND);
    assert_eq!((world.metrics(1).gets, world.metrics(1).requests), (reads, 0));
    assert!(ids.iter().all(|id| world.reply(*id).is_none()));
    world.cluster.wait(SECOND);
    assert!(ids.iter().all(|id| world.answer(*id) == Watched::UNCHANGED));
}

#[test]
fn many_watchers_share_their_reads_and_keep_no_other_request_out() {
    let config = ShardConfig { requests_max: 8, waits_max: 100, ..ShardConfig::default() };
    let mut world = World::new(Plan { config, ..Plan::default() });
    let watch = world.next_change();
    let before = world.metrics(1).gets;
    let ids = Vec::from_iter((0..101).map(|_| world.send(1, watch_request(&watch, Level::Quorum))));
    world.cluster.settle();
    let refusal = Response::Failure(FailureReason::TooManyWatchers { limit: 100 });
    assert_eq!(world.reply(ids[100]), Some(&refusal));
    world.set(1, "k", Some("tea"));
    assert!(ids[..100].iter().all(|id| world.shown(*id) == ["tea"]));
    assert_eq!(world.metrics(1).gets - before, 3);
}

#[test]
fn a_large_value_reaches_many_watchers_in_several_bursts() {
    let mut world = World::new(Plan::default());
    let watch = world.next_change();
    let ids =
        Vec::from_iter((0..1_000).map(|_| world.send(1, watch_request(&watch, Level::Quorum))));
    world.cluster.settle();
    world.set(1, "k", Some(&"x".repeat(10_000)));
    assert!((1..1_000).contains(&world.metrics(1).watchers));
    world.cluster.wait(SECOND);
    assert!(ids.iter().all(|id| world.shown(*id)[0].len() == 10_000));
}

#[test]
fn a_wait_that_is_ended_is_also_freed_at_the_replica() {
    let mut world = World::new(Plan::default());
    let watch = world.next_change();
    let request = world.watch(4, &watch);
    let waiting = |world: &World| (1..=4).map(|node| world.metrics(node).watchers).sum::<u64>();
    assert_eq!(waiting(&world), 2);
    world.cluster.step(4, 0, Event::EndWait(Origin { driver: 0, connection: 1, request }));
    world.cluster.settle();
    assert_eq!((waiting(&world), world.answer(request)), (0, Watched::UNCHANGED));
}

#[test]
fn a_write_that_the_replica_has_missed_arrives_by_anti_entropy() {
    let mut world = World::new(Plan { nodes: 3, ..Plan::default() });
    world.set(1, "k", Some("tea"));
    for value in [Some("pie"), None] {
        let watch = world.next_change();
        let id = world.watch(3, &watch);
        world.cluster.cut.insert((1, 3));
        world.set(1, "k", value);
        assert_eq!(world.reply(id), None);
        world.cluster.wait(8 * SECOND);
        assert_eq!(world.shown(id), Vec::from_iter(value));
        world.cluster.heal();
    }
}

#[test]
fn an_expiry_is_a_change() {
    let mut world = World::new(Plan::default());
    let write = world.write(key("k"), Some("tea"), Basis::Overwrite);
    world.ask(1, Request::Put(write.with_ttl(Ttl::of_ms(1_500))));
    let watch = world.next_change();
    let id = world.watch(3, &watch);
    world.cluster.wait(SECOND);
    assert_eq!(world.reply(id), None);
    world.cluster.wait(SECOND);
    assert_eq!(world.state(id).version, Some(Version::ABSENT));
}

/// Whether a watcher is answered that arrives while the key is being read for an earlier one.
fn a_watcher_that_arrives_during_a_read_is_served() -> bool {
    let mut world = World::new(Plan::default());
    let watch = world.next_change();
    world.send(1, watch_request(&watch, Level::Quorum));
    let id = world.watch(1, &Watch::new(None, 9_000));
    world.reply(id).is_some()
}

#[test]
fn a_read_in_flight_is_followed_by_another() {
    assert!(a_watcher_that_arrives_during_a_read_is_served());
    assert!(!without(Rule::WatchReadsAgain, a_watcher_that_arrives_during_a_read_is_served));
}

#[test]
fn a_forwarded_watch_goes_on_at_another_replica() {
    let mut world = World::new(Plan::default());
    let watch = world.next_change();
    let id = world.watch(4, &watch);
    let holder = (1..=3).find(|node| world.metrics(*node).watchers == 1).expect("a replica");
    world.cluster.stop(holder);
    world.cluster.settle();
    assert_eq!(world.reply(id), None);
    world.set(holder % 3 + 1, "k", Some("tea"));
    assert_eq!(world.shown(id), ["tea"]);
}

#[test]
fn a_replica_that_is_cut_off_sends_its_watchers_away() {
    let mut world = World::new(Plan::default());
    let watch = world.next_change();
    let id = world.watch(1, &watch);
    world.cluster.split(&[1], &[2, 3, 4, 5]);
    world.cluster.settle();
    let Some(Response::Failure(reason)) = world.reply(id) else { panic!("{:?}", world.reply(id)) };
    assert!(reason.code().is_retryable(), "{reason}");
}

#[test]
fn a_former_replica_lets_its_watchers_ask_again() {
    let mut world = World::new(Plan::default());
    let watch = world.next_change();
    let id = world.watch(3, &watch);
    world.cluster.step_ring(&["lose".to_owned(), "n3".to_owned()], &[]).expect("a step");
    world.cluster.settle();
    assert_eq!(world.answer(id), Watched::UNCHANGED);
    let id = world.watch(3, &watch);
    world.set(1, "k", Some("tea"));
    assert_eq!(world.shown(id), ["tea"]);
}

/// A watch whose client has seen a value that only the first replica has.
fn ahead_of_the_others(world: &mut World) -> Watch {
    world.set(1, "k", Some("old"));
    world.cluster.cut.extend([(1, 2), (1, 3)]);
    world.set(1, "k", Some("new"));
    let mut watch = Watch::new(None, 9_000);
    let id = world.ask(1, watch_request(&watch, Level::One));
    watch.advance(&world.answer(id));
    watch
}

#[test]
fn a_watcher_is_not_shown_a_state_before_its_floor() {
    let mut world = World::new(Plan::default());
    let watch = ahead_of_the_others(&mut world);
    world.cluster.cut.clear();
    let id = world.ask(2, watch_request(&watch, Level::One));
    world.cluster.wait(3 * SECOND);
    assert_eq!(world.reply(id), None);
    world.set(2, "k", Some("newer"));
    assert_eq!(world.shown(id), ["newer"]);
}

#[test]
fn a_floor_that_is_lost_with_its_node_does_not_hold_a_watcher_for_ever() {
    let mut world = World::new(Plan::default());
    let watch = ahead_of_the_others(&mut world);
    world.cluster.stop(1);
    let id = world.watch(2, &watch);
    world.cluster.wait(SECOND / 2);
    assert_eq!(world.reply(id), None);
    world.cluster.wait(SECOND);
    assert_eq!((world.shown(id), world.answer(id).is_short), (vec!["old".into()], true));
}

#[test]
fn the_floor_of_another_key_is_refused() {
    let mut world = World::new(Plan::default());
    let id = world.watch(1, &Watch::new(None, 0).with_floor(Bytes::from(vec![1; 40])));
    assert_eq!(world.reply(id), Some(&Response::Failure(FailureReason::ForeignContext)));
}
