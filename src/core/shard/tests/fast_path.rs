//! The fast path has the same effects as the slow path: the same histories run on both.
//!
//! They run the newest protocol. Commands, renewals and half of the writes are routed, except in the
//! histories whose bucket has `--coordinator any`.

use std::time::Duration;

use bytes::Bytes;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{BucketPolicy, CoordinatorChoice, Epoch, Token};
use ringdove_protocol::testing::histories;
use ringdove_protocol::types::{Content, DataType};
use ringdove_protocol::wire::{
    Action, Basis, Command, Commands, Expiry, Frame, Get, Increment, Level, Operation, Options,
    Put, Renew, Request, Response, Ttl, Write,
};

use super::cluster::{Cluster, Plan};
use crate::shard::fast_path_switch::SLOW_PATH_ONLY;

/// Steps of the ring that end where they began: a replica is replaced, one is lost, and one is
/// added.
const STEPS: [&str; 10] = [
    "prepare n4 for n3",
    "switch",
    "finish",
    "forget n3",
    "lose n4",
    "finish",
    "forget n4",
    "prepare n3",
    "switch",
    "finish",
];

/// From this seed on, the nodes are in two zones, and requests may be local or available.
const FIRST_SEED_WITH_ZONES: u64 = 1_000;

/// From this seed on, there are six nodes and five replicas, so that writes go through relays.
const FIRST_SEED_WITH_RELAYS: u64 = 2_000;

/// Added to a seed, this makes most requests of its history commands on data types.
const WITH_COMMANDS: u64 = 12_000;

/// Seeds in which the paths have differed: a replica is silent while a write goes to another, and a node
/// returns while a write that it has forwarded is in flight.
const REGRESSION_SEEDS: [u64; 2] = [50, 2_014];

/// One or two commands on few members, so that they often meet.
fn commands(rng: &mut ChaCha8Rng, level: Level) -> Commands {
    let (data_type, count) = (DataType::Hash, [1, 1, 1, 2][rng.random_range(0..4)]);
    let mut command = || {
        let member = Bytes::from(["a", "b"][rng.random_range(0..2)]);
        match rng.random_range(0..16) {
            0 => Command::Delete,
            1 => Command::Expire { expiry: Expiry::In(900), conditions: Default::default() },
            2 => Command::Remove { data_type, members: vec![member] },
            3 => Command::increment(DataType::String, Bytes::new(), Increment::Integer(1)),
            4..8 => Command::increment(data_type, member, Increment::Integer(1)),
            8..12 => Command::put(data_type, vec![(member, Content::Bytes("7".into()))]),
            _ => Command::all(data_type, true),
        }
    };
    Commands::new((0..count).map(|_| command()).collect(), level, "ann")
}

/// How often the fast path was taken.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct FastCounts {
    /// Frames of any kind.
    frames: u64,
    /// Routed writes that the client's node has coordinated, as their preferred replica.
    routed_here: u64,
    /// Routed writes that a replica has forwarded to the preferred one.
    routed_on: u64,
    /// Writes for the preferred replica that the client's node has coordinated because of
    /// `--coordinator any`.
    unrouted: u64,
}

impl FastCounts {
    fn plus(self, other: Self) -> Self {
        FastCounts {
            frames: self.frames + other.frames,
            routed_here: self.routed_here + other.routed_here,
            routed_on: self.routed_on + other.routed_on,
            unrouted: self.unrouted + other.unrouted,
        }
    }
}

/// The messages and replies of a history, and how often it took the fast path.
fn history(seed: u64) -> (Vec<String>, FastCounts) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let (has_commands, seed) = (seed >= WITH_COMMANDS, seed % WITH_COMMANDS);
    let mut plan = Plan { nodes: 4, ..Plan::default() };
    plan.config.anti_entropy_interval = Duration::from_secs(3);
    let has_zones = seed >= FIRST_SEED_WITH_ZONES;
    if has_zones {
        plan.zones = ["a", "b", "a", "b"].map(str::to_owned).to_vec();
    }
    if seed >= FIRST_SEED_WITH_RELAYS {
        (plan.nodes, plan.replica_set) = (6, vec![1, 2, 3, 5, 6]);
        plan.zones = ["a", "b", "a", "b", "a", "b"].map(str::to_owned).to_vec();
    }
    let nodes = plan.nodes;
    let is_routing = seed % 7 != 6;
    if !is_routing {
        plan.coordinator = CoordinatorChoice::Any;
    }
    if seed % 3 == 2 {
        let (read_level, write_level, ttl_ms) = (Level::One, Level::All, Some(5_000));
        let policy = BucketPolicy::default().changed(|it| {
            it.read_level = read_level;
            it.write_level = write_level;
            it.strict = true;
            it.ttl_ms = ttl_ms;
        });
        plan.policies.set(&"def*".parse().expect("a prefix"), Some(policy));
    }
    let mut cluster = Cluster::new(plan);
    // A real node takes its keys back with a handover when it restarts. Its routed writes then avoid
    // the fast path until it has caught up, so only some histories do that.
    if seed % 3 == 1 {
        cluster.returning = cluster.nodes().collect();
    }
    let mut counts = FastCounts::default();
    let mut contexts = std::collections::BTreeMap::new();
    let mut steps = STEPS.iter().cycle().take(if seed % 2 == 1 { usize::MAX } else { 0 });
    for request in 1..400 {
        let node = rng.random_range(1..=nodes);
        // There are few keys, so that requests for one key, and for one slot, overlap.
        let name = ["k", "k97223", "k81216", "c", "d", "e"][rng.random_range(0..6)];
        let key = Key::new("default", name.as_bytes()).expect("a key");
        let level = [Level::Quorum, Level::Quorum, Level::One, Level::All][rng.random_range(0..4)];
        let (token, timeout_ms, forwarded) = (Token::of(&key), 3_000, false);
        // A plain read on the fast path does not notice subkeys that arrive while it waits, which
        // is as valid as noticing them. So the keys of commands get no plain reads.
        let is_typed = has_commands && !["k", "e"].contains(&name);
        let message = if is_typed && rng.random_bool(0.9) {
            let operation = Operation::new(key, Action::Commands(commands(&mut rng, level)));
            let strict = rng.random_bool(0.1);
            Request::Operation(operation.with_level(level, strict).with_timeout_ms(timeout_ms))
        } else if !is_typed && rng.random_bool(0.4) {
            Request::from(Get { key, floor: Bytes::new(), level, timeout_ms, forwarded })
        } else {
            let odd = rng.random_bool(0.2);
            let value = (!odd).then(|| format!("v{request}").into());
            let (strict, again) = (rng.random_bool(0.1), rng.random_bool(0.05));
            let context = contexts.get(name).filter(|_| rng.random_bool(0.5)).cloned();
            let basis = context.map_or(Basis::Overwrite, Basis::Context);
            let operation = rng.random_range(0..300);
            let ttl_ms = [None, None, None, Some(0), Some(1), Some(900), Some(60_000)];
            let (ttl_ms, now_ms) = (ttl_ms[rng.random_range(0..7)], cluster.now(node).wall_ms);
            // Some writes name a deadline, which may pass while they are forwarded.
            let ttl = ttl_ms.map(|ms| match request % 3 {
                0 => Ttl::until(now_ms + ms, now_ms),
                _ => Ttl::of_ms(ms),
            });
            let writer = "ann".to_owned();
            let put = Put {
                key,
                value,
                basis,
                level,
                strict,
                operation,
                again,
                writer,
                timeout_ms,
                forwarded,
            };
            // Only half of the histories renew, so that the others keep most of their reads on the
            // fast path.
            if seed % 4 < 2 && rng.random_bool(0.4) {
                let ttl_ms = [None, Some(1), Some(900), Some(60_000)][rng.random_range(0..4)];
                let deadline = ttl_ms.map(|ms| cluster.now(node).wall_ms + ms);
                let operation = Operation::new(put.key, Action::Renew(Renew::new(deadline, level)));
                Request::Operation(operation.with_level(level, strict).with_timeout_ms(timeout_ms))
            } else {
                Request::Put(Write::from(put).with_ttl(ttl))
            }
        };
        let [local, available] = [(); 2].map(|()| has_zones && rng.random_bool(0.5));
        let message =
            message.with_options(Options::NONE.with_local(local).with_available(available));
        let is_routed = matches!(message, Request::Put(_)) && rng.random_bool(0.5);
        let options = message.options().with_by_policy(request % 2 == 0).with_routed(is_routed);
        let message = message.with_options(options.with_no_default_ttl(request % 5 == 0));
        let frame = Frame { slot: token.slot(), epoch: Epoch(1), request, token, message };
        let before = cluster.shard(node, token.slot()).metrics();
        cluster.client(node, frame);
        let after = cluster.shard(node, token.slot()).metrics();
        if is_routed && level != Level::One && after.fast > before.fast {
            let is_replica = cluster.view(node).is_replica(token.slot());
            let here = if is_routing { &mut counts.routed_here } else { &mut counts.unrouted };
            *here += after.puts - before.puts;
            counts.routed_on += u64::from(is_replica && after.forwards > before.forwards);
        }
        match rng.random_range(0..60) {
            0 => drop(cluster.cut.insert((node, rng.random_range(1..=nodes)))),
            1 => drop(cluster.held.insert((node, rng.random_range(1..=nodes)))),
            2 => drop(cluster.unsyncing.insert(node)),
            3 if cluster.runs(node) => cluster.crash(node),
            4 => cluster.suspect(node, rng.random_range(1..=nodes)),
            5 => cluster.doubling = rng.random_bool(0.5),
            6 => cluster.delay_reads(node),
            7..12 => cluster.heal(),
            12..20 => {
                cluster.settle();
                cluster.wait(Duration::from_millis(rng.random_range(1..2_000)));
            }
            // Several requests are in flight at a time.
            20..44 => {}
            44..47 => cluster.all_learn(),
            47..50 => {
                if let Some(step) = steps.next() {
                    let words = Vec::from_iter(step.split(' ').map(str::to_owned));
                    let late = [rng.random_range(1..=nodes)];
                    cluster.step_ring(&words, &late).expect("each step follows the one before");
                }
            }
            _ => cluster.settle(),
        }
        match cluster.reply(request).map(|frame| &frame.message) {
            Some(Response::GetReply(reply)) => drop(contexts.insert(name, reply.context.clone())),
            Some(Response::PutReply(reply)) => drop(contexts.insert(name, reply.context.clone())),
            _ => {}
        }
    }
    cluster.heal();
    cluster.settle();
    let slot = Token::of(&Key::new("default", b"k").expect("a key")).slot();
    counts.frames = cluster.nodes().map(|node| cluster.shard(node, slot).metrics().fast).sum();
    assert!(is_routing || counts.routed_on == 0, "seed {seed} routes with `--coordinator any`");
    let is_relayed = cluster.trace.iter().any(|line| line.contains(" Relayed "));
    assert!(is_relayed || seed < FIRST_SEED_WITH_RELAYS, "seed {seed} uses no relay");
    let has_batches = cluster.trace.iter().any(|line| line.contains(" WriteBatch "));
    assert!(has_batches || !has_commands, "seed {seed} replicates no command");
    (cluster.trace, counts)
}

/// Plays a history on both paths and compares them. Returns how often it took the fast path.
fn on_both_paths(seed: u64) -> FastCounts {
    let fast = history(seed);
    SLOW_PATH_ONLY.set(true);
    let slow = history(seed);
    SLOW_PATH_ONLY.set(false);
    let different = fast.0.iter().zip(&slow.0).position(|(a, b)| a != b);
    if let Some(at) = different {
        let near = at.saturating_sub(6)..at + 1;
        panic!(
            "seed {seed}:\n{:#?}\nbut on the slow path\n{:#?}",
            &fast.0[near.clone()],
            &slow.0[near]
        );
    }
    assert_eq!(fast.0.len(), slow.0.len(), "seed {seed}");
    assert_eq!(slow.1, FastCounts::default(), "seed {seed}");
    fast.1
}

#[test]
fn the_fast_path_and_the_slow_path_do_the_same() {
    // In one thread, this would still run long after all other tests have ended.
    const THREADS: usize = 4;
    let (plain, with_zones) = match (histories::all(), histories::more()) {
        (true, _) => (60, 30),
        (false, true) => (4, 2),
        (false, false) => (2, 1),
    };
    let seeds = (0..plain).chain((FIRST_SEED_WITH_ZONES..).take(with_zones));
    let seeds = seeds.chain((FIRST_SEED_WITH_RELAYS..).take(with_zones));
    // A history with commands takes much longer. Those with odd seeds also change the ring.
    let is_played = |seed: &u64| histories::all() || seed % 1_000 == 1;
    let seeds = seeds.clone().chain(seeds.filter(is_played).map(|seed| seed + WITH_COMMANDS));
    let play = |first| {
        let played = seeds.clone().skip(first).step_by(THREADS).map(on_both_paths);
        played.fold(FastCounts::default(), FastCounts::plus)
    };
    let fast = std::thread::scope(|scope| {
        let threads: [_; THREADS] = std::array::from_fn(|first| scope.spawn(move || play(first)));
        let played = threads.map(|thread| thread.join().expect("both paths did the same"));
        played.into_iter().fold(FastCounts::default(), FastCounts::plus)
    });
    assert!(fast.frames > 500, "{fast:?}");
    assert!(fast.routed_here > 5 && fast.routed_on > 5 && fast.unrouted > 5, "{fast:?}");
}

#[test]
fn probes_and_handovers_are_the_same_on_both_paths() {
    for seed in REGRESSION_SEEDS {
        on_both_paths(seed);
    }
}
