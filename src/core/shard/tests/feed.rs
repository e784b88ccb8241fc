//! The feed of changes over several shards, as a node puts it together.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove_protocol::causality::Seen;
use ringdove_protocol::key::{KEY_BYTES_MAX, Key};
use ringdove_protocol::ring::{ClusterId, Epoch, Token};
use ringdove_protocol::rules::{Rule, without};
use ringdove_protocol::wire::{
    Basis, ChangePage, ChangeQuery, ClusterRequest, Command, Condition, Expiry, FailureReason,
    FeedPositions, Frame, Gap, Request, Response,
};

use super::cluster::Plan;
use super::watches::{World, add, key};
use crate::shard::{Effect, Event, Origin, ShardConfig, merge_changes};

const SECOND: Duration = Duration::from_secs(1);

fn three_nodes(config: ShardConfig) -> World {
    World::new(Plan { nodes: 3, shards: vec![1, 4, 2], config, ..Plan::default() })
}

/// A request for changes that all shards of a node have got.
struct Asked {
    node: u16,
    origin: Origin,
    query: ChangeQuery,
}

impl Asked {
    fn new(world: &mut World, node: u16, query: &ChangeQuery) -> Self {
        let (request, token) = (world.next_id(), Token(0));
        let origin = Origin { driver: 0, connection: 1, request };
        for shard in 0..world.cluster.shards(node) {
            let message = Request::Cluster(ClusterRequest::Changes(query.clone()));
            let frame = Frame { slot: token.slot(), epoch: Epoch(1), request, token, message };
            world.cluster.step(node, shard, Event::Client(origin, frame));
        }
        world.cluster.settle();
        Asked { node, origin, query: query.clone() }
    }

    fn effects<'a>(&self, world: &'a World) -> Vec<&'a Effect> {
        let own = world.cluster.replies.iter().filter(|(origin, _)| *origin == self.origin);
        own.map(|(_, effect)| effect).collect()
    }

    /// The answer, unless all shards still wait. As in a node, the first part ends the other waits.
    fn answer(&self, world: &mut World) -> Option<Result<ChangePage, FailureReason>> {
        self.effects(world).first()?;
        let shards = world.cluster.shards(self.node);
        (0..shards)
            .for_each(|shard| world.cluster.step(self.node, shard, Event::EndWait(self.origin)));
        world.cluster.settle();
        if self.effects(world).len() < shards.into() {
            world.cluster.wait(2 * SECOND);
        }
        let parts = self.effects(world).into_iter().map(|effect| match effect {
            Effect::FeedPart(_, part) => Ok(part.clone()),
            Effect::Reply(_, Frame { message: Response::Failure(reason), .. }) => {
                Err(reason.clone())
            }
            other => panic!("not a part: {other:?}"),
        });
        let view = world.cluster.view(self.node);
        Some(parts.collect::<Result<Vec<_>, _>>().map(|parts| {
            assert_eq!(parts.len(), usize::from(shards));
            merge_changes(&view, &self.query, parts)
        }))
    }
}

struct Consumer(ChangeQuery);

impl Consumer {
    fn new(world: &mut World, query: ChangeQuery) -> Self {
        let mut consumer = Consumer(query);
        assert_eq!(consumer.page(world, 1).changes, []);
        consumer
    }

    fn page(&mut self, world: &mut World, node: u16) -> ChangePage {
        let asked = Asked::new(world, node, &self.0);
        if asked.effects(world).is_empty() {
            world.cluster.wait(2 * SECOND);
        }
        let page = asked.answer(world).expect("an answer").expect("a page");
        assert!(page.changes.len() <= self.0.limit as usize);
        self.0.cursor = Some(page.cursor.clone());
        page
    }

    /// The keys of all pages until the consumer has caught up; `None` after a reset.
    fn catch_up(&mut self, world: &mut World, node: u16) -> Option<BTreeSet<String>> {
        let mut keys = BTreeSet::new();
        for _ in 0..1_000 {
            let page = self.page(world, node);
            if page.is_reset {
                return None;
            }
            keys.extend(names(&page));
            if !page.has_more {
                return Some(keys);
            }
        }
        panic!("the feed does not end");
    }

    fn has_gap(&self) -> bool {
        let positions = FeedPositions::decode(self.0.cursor.as_ref().expect("a cursor"));
        let mut members = positions.expect("a valid one").members.into_values();
        members.any(|it| it.has_left || it.shards.values().any(|at| at.gap != Gap::None))
    }

    /// Keeps up for some seconds, in which anti-entropy compares all replicas.
    fn keep_up(&mut self, world: &mut World) {
        for _ in 0..10 {
            assert!(self.catch_up(world, 1).is_some());
            world.cluster.wait(SECOND);
        }
    }
}

fn names(page: &ChangePage) -> Vec<String> {
    page.changes.iter().map(|it| String::from_utf8(it.key.clone()).expect("text")).collect()
}

fn keys<const N: usize>(names: [&str; N]) -> Option<BTreeSet<String>> {
    Some(names.map(str::to_owned).into())
}

fn of_bucket() -> ChangeQuery {
    ChangeQuery::new(Some("default".to_owned()))
}

#[test]
fn any_node_continues_a_cursor_in_small_pages() {
    let mut world = three_nodes(ShardConfig::default());
    world.set(1, "k-before", Some("v"));
    let mut consumer = Consumer::new(&mut world, of_bucket().with_prefix("k").with_limit(4));
    let written = BTreeSet::from_iter((0..40).map(|number| format!("k{number}")));
    written.iter().for_each(|name| world.set(2, name, Some("v")));
    world.set(1, "other", Some("v"));
    let write =
        world.write(Key::new("carts", b"k-elsewhere").expect("a key"), Some("v"), Basis::Blind);
    world.ask(1, Request::Put(write));
    let mut seen = BTreeSet::new();
    for node in [1, 2, 3, 2, 1] {
        let page = consumer.page(&mut world, node);
        assert!(page.has_more && page.missing.is_empty());
        seen.extend(names(&page));
    }
    seen.extend(consumer.catch_up(&mut world, 3).expect("no reset"));
    assert_eq!(seen, written);
    world.set(3, "k7", None);
    assert_eq!(consumer.catch_up(&mut world, 2), keys(["k7"]));
    assert_eq!(consumer.catch_up(&mut world, 1), keys([]));
}

#[test]
fn members_are_reported_as_their_key_and_marks_never() {
    let mut world = three_nodes(ShardConfig::default());
    let mut consumer = Consumer::new(&mut world, ChangeQuery::new(None));
    for member in ["a", "b"] {
        world.run(1, "set", add(member));
        assert_eq!(consumer.catch_up(&mut world, 2), keys(["set"]));
    }
    let (condition, expiry) = (Condition::Absent, Expiry::Never);
    world.run(2, "lock", Command::SetIf { condition, value: "v".into(), expiry, get: false });
    assert_eq!(consumer.catch_up(&mut world, 3), keys(["lock"]));
}

#[test]
fn a_wait_ends_with_the_first_change_that_is_wanted() {
    let mut world = three_nodes(ShardConfig::default());
    let query = of_bucket().with_prefix("k").with_wait_ms(5_000);
    let consumer = Consumer::new(&mut world, query);
    let all = Asked::new(&mut world, 2, &consumer.0);
    let conflicts = Asked::new(&mut world, 3, &consumer.0.clone().with_conflicts_only(true));
    let idle = Asked::new(&mut world, 1, &consumer.0.clone().with_prefix("none"));
    world.set(1, "other", Some("v"));
    assert_eq!(all.answer(&mut world), None);
    world.set(1, "k", Some("tea"));
    let page = all.answer(&mut world).expect("an answer").expect("a page");
    assert_eq!((names(&page), page.changes[0].has_conflict), (vec!["k".to_owned()], false));
    assert_eq!(conflicts.answer(&mut world), None);
    let write = world.write(key("k"), Some("pie"), Basis::Blind);
    world.ask(2, Request::Put(write));
    let page = conflicts.answer(&mut world).expect("an answer").expect("a page");
    assert_eq!((names(&page), page.changes[0].has_conflict), (vec!["k".to_owned()], true));
    assert_eq!(idle.answer(&mut world), None);
    world.cluster.wait(5 * SECOND);
    let page = idle.answer(&mut world).expect("an answer").expect("a page");
    assert!(page.changes.is_empty() && page.missing.is_empty() && !page.has_more);
    assert!((1..=3).all(|node| world.metrics(node).watchers == 0));
}

#[test]
fn a_narrow_wait_is_renewed_before_its_cursor_is_too_old() {
    let mut world = three_nodes(ShardConfig { journal_bytes_max: 400, ..ShardConfig::default() });
    let mut consumer = Consumer::new(&mut world, of_bucket().with_prefix("k").with_wait_ms(5_000));
    let mut asked = Asked::new(&mut world, 1, &consumer.0);
    for number in 0..150 {
        world.set(1, &format!("other{number}"), Some("v"));
        if let Some(page) = asked.answer(&mut world) {
            consumer.0.cursor = Some(page.expect("a page").cursor);
            asked = Asked::new(&mut world, 1, &consumer.0);
        }
    }
    world.set(1, "k", Some("v"));
    assert_eq!(consumer.catch_up(&mut world, 2), keys(["k"]));
}

#[test]
fn restarts_of_one_node_at_a_time_reset_nobody() {
    let mut world = three_nodes(ShardConfig::default());
    let mut consumer = Consumer::new(&mut world, of_bucket());
    for node in [1, 2, 3] {
        world.set(node, "unread", Some("v"));
        world.cluster.stop(node);
        world.set(node % 3 + 1, "meanwhile", Some("v"));
        assert_eq!(consumer.page(&mut world, node % 3 + 1).missing, [format!("n{node}")]);
        world.cluster.heal();
        world.set(node, "after", Some("v"));
        assert!(consumer.catch_up(&mut world, node).is_some_and(|keys| keys.contains("after")));
        assert!(consumer.has_gap());
        consumer.keep_up(&mut world);
        assert!(!consumer.has_gap());
    }
}

#[test]
fn a_gap_stays_open_until_the_other_replicas_have_its_writes() {
    let mut world = three_nodes(ShardConfig::default());
    let mut consumer = Consumer::new(&mut world, of_bucket());
    world.cluster.cut.extend([(2, 1), (2, 3), (3, 2)]);
    world.set(2, "k", Some("only here"));
    world.cluster.crash(2);
    // The third replica hears of the write from the first, but the second does not learn that.
    world.cluster.cut.remove(&(2, 1));
    consumer.keep_up(&mut world);
    assert!(consumer.has_gap());
    world.cluster.crash(3);
    assert_eq!(consumer.catch_up(&mut world, 1), None);
    world.set(1, "later", Some("v"));
    assert!(consumer.catch_up(&mut world, 1).is_some_and(|keys| keys.contains("later")));
}

#[test]
fn a_slow_consumer_is_reset_and_the_journal_stays_small() {
    let mut world = three_nodes(ShardConfig { journal_bytes_max: 200, ..ShardConfig::default() });
    let mut consumer = Consumer::new(&mut world, of_bucket());
    (0..100).for_each(|number| world.set(1, &format!("k{number}"), Some("v")));
    let journal = world.cluster.shard(1, Token(0).slot()).core.listeners.journal.as_ref();
    assert!(journal.expect("it is kept").numbers().count() < 20);
    assert_eq!(consumer.catch_up(&mut world, 1), None);
    world.set(1, "k", Some("v"));
    assert_eq!(consumer.catch_up(&mut world, 2), keys(["k"]));
}

#[test]
fn a_journal_is_kept_only_while_it_is_read() {
    let config =
        ShardConfig { journal_bytes_max: 4_000, journal_idle: SECOND, ..ShardConfig::default() };
    let mut world = three_nodes(config);
    let is_kept = |world: &World| world.cluster.shard(1, Token(0).slot()).core.listeners.exist();
    world.set(1, "k", Some("v"));
    assert!(!is_kept(&world));
    let mut consumer = Consumer::new(&mut world, of_bucket());
    world.cluster.wait(2 * SECOND);
    assert!(is_kept(&world));
    (0..20).for_each(|number| world.set(1, &format!("k{number}"), Some("v")));
    assert!(!is_kept(&world));
    assert_eq!(consumer.catch_up(&mut world, 1), None);
}

#[test]
fn one_member_may_leave_but_not_two_between_two_pages() {
    let leave = |world: &mut World, name: &str| {
        world.cluster.step_ring(&["left".to_owned(), name.to_owned()], &[]).expect("a step");
    };
    let mut world = World::new(Plan::default());
    // A real ring records the highest number when a member leaves.
    Arc::make_mut(&mut world.cluster.ring).highest = 5;
    let mut absent = Consumer::new(&mut world, of_bucket());
    let mut present = Consumer::new(&mut world, of_bucket());
    for name in ["n4", "n5"] {
        leave(&mut world, name);
        present.keep_up(&mut world);
        assert!(!present.has_gap());
    }
    assert_eq!(absent.catch_up(&mut world, 1), None);
}

#[test]
fn a_foreign_cursor_a_bad_bucket_and_too_many_consumers_are_refused() {
    let mut world = three_nodes(ShardConfig { feeds_max: 1, ..ShardConfig::default() });
    let Consumer(query) = Consumer::new(&mut world, of_bucket().with_wait_ms(5_000));
    let own = FeedPositions::decode(query.cursor.as_ref().expect("a cursor")).expect("valid");
    let foreign = FeedPositions { cluster: ClusterId(own.cluster.0 + 1), ..own }.encode();
    let mut refusal = |query| Asked::new(&mut world, 2, &query).answer(&mut world)?.err();
    assert_eq!(
        refusal(of_bucket().with_cursor(Some(foreign))),
        Some(FailureReason::InvalidFeedCursor)
    );
    for query in
        [ChangeQuery::new(Some("a b".to_owned())), of_bucket().with_prefix([0; KEY_BYTES_MAX + 1])]
    {
        assert!(matches!(refusal(query), Some(FailureReason::InvalidKey { .. })));
    }
    assert_eq!(refusal(query.clone()), None);
    assert_eq!(refusal(query), Some(FailureReason::TooManyWatchers { limit: 1 }));
}

/// Whether a consumer that reads each reported key from two random replicas ends with the keys as
/// they are, whatever is lost meanwhile. After a reset it reads all keys.
fn mirrors_the_bucket(seed: u64) -> bool {
    let (mut rng, mut world) =
        (ChaCha8Rng::seed_from_u64(seed), three_nodes(ShardConfig::default()));
    let all = BTreeSet::from_iter((0..12).map(|number| format!("k{number}")));
    let read = |world: &World, name: &str, left_out: u16| {
        let slot = Token::of(&key(name)).slot();
        let answers = (1..=3).filter(|node| *node != left_out).map(|node| {
            let core = &world.cluster.shard(node, slot).core;
            Seen::of(&core.local_entry(slot, &key(name)), core.store.clock(slot))
        });
        Vec::from_iter(Seen::of_all(&Vec::from_iter(answers)).dots())
    };
    let mut consumer = Consumer::new(&mut world, of_bucket().with_limit(3));
    let mut mirror = BTreeMap::from_iter(all.iter().map(|name| (name.clone(), Vec::new())));
    for step in 0..70 {
        let (node, other) = (rng.random_range(1..=3), rng.random_range(1..=3));
        match if step < 60 { rng.random_range(0..12) } else { 12 } {
            0..5 => {
                let value = rng.random_bool(0.7).then_some("v");
                world.set(node, &format!("k{}", rng.random_range(0..12)), value);
                continue;
            }
            5 | 6 => _ = world.cluster.cut.insert((node, other)),
            7 => world.cluster.crash(node),
            8 | 12 => {
                world.cluster.cut.clear();
                world.cluster.wait(2 * SECOND);
            }
            _ => {}
        }
        if step >= 60 || rng.random_bool(0.5) {
            let page = consumer.page(&mut world, node);
            let mut changed =
                if page.is_reset { all.clone() } else { names(&page).into_iter().collect() };
            if step >= 60 {
                changed.extend(consumer.catch_up(&mut world, node).unwrap_or_else(|| all.clone()));
            }
            for name in changed {
                mirror.insert(name.clone(), read(&world, &name, rng.random_range(1..=3)));
            }
        }
    }
    mirror.iter().all(|(name, dots)| *dots == read(&world, name, 0))
}

#[test]
fn a_mirror_ends_like_its_bucket_despite_crashes_and_lost_messages() {
    for seed in 0..12 {
        assert!(mirrors_the_bucket(seed), "seed {seed}");
    }
    assert!((0..40).any(|seed| !without(Rule::FeedResets, || mirrors_the_bucket(seed))));
}

#[test]
fn a_page_has_at_most_1000_changes() {
    for count in [1_000, 1_001] {
        let mut world = World::new(Plan { nodes: 3, ..Plan::default() });
        let mut consumer = Consumer::new(&mut world, of_bucket().with_limit(u32::MAX));
        (0..count).for_each(|number| world.set(1, &format!("k{number}"), Some("v")));
        let page = consumer.page(&mut world, 1);
        assert_eq!((page.changes.len(), page.has_more), (1_000, count > 1_000));
    }
}

#[test]
fn a_journal_keeps_as_many_changes_as_fit_into_its_bytes() {
    let change_bytes = ("default".len() + "k000".len() + 5) as u64;
    // The newest change is not counted yet.
    for (count, kept) in [(100, Some(100)), (102, None)] {
        let config =
            ShardConfig { journal_bytes_max: 100 * change_bytes, ..ShardConfig::default() };
        let mut world = World::new(Plan { nodes: 3, config, ..Plan::default() });
        let mut consumer = Consumer::new(&mut world, of_bucket());
        (0..count).for_each(|number| world.set(1, &format!("k{number:03}"), Some("v")));
        assert_eq!(consumer.catch_up(&mut world, 1).map(|keys| keys.len()), kept);
    }
}

#[test]
fn a_consumer_may_be_absent_until_the_idle_time_of_the_journal_is_over() {
    for (absence, kept) in [(9 * SECOND, Some(20)), (11 * SECOND, None)] {
        let config = ShardConfig {
            journal_bytes_max: 4_000,
            journal_idle: 10 * SECOND,
            ..ShardConfig::default()
        };
        let mut world = World::new(Plan { nodes: 3, config, ..Plan::default() });
        let mut consumer = Consumer::new(&mut world, of_bucket());
        world.cluster.wait(absence);
        (0..20).for_each(|number| world.set(1, &format!("k{number}"), Some("v")));
        assert_eq!(consumer.catch_up(&mut world, 1).map(|keys| keys.len()), kept);
    }
}
