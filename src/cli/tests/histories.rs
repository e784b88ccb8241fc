//! Golden tests of the output for a key's history: its explanation, and its values.
//!
//! The histories are built with the rules of `causality`, so an explanation only shows states that
//! can occur.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringdove_client::GetResponse;
use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Meta, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Member, MemberNumber, View};
use ringdove_protocol::testing::rings::{member, ring_of};
use ringdove_protocol::wire::{Explanation, Inspected, ValuePreview};

use super::*;

/// One key on five nodes, a to e, of which the first three are its replicas.
struct World {
    replicas: Vec<Replica>,
    minted: u64,
    now_ms: u64,
    missing: Vec<usize>,
}

#[derive(Default)]
struct Replica {
    clock: DotSet,
    entry: Entry<Value>,
    hints: Vec<(usize, Delta<Value>)>,
    counter: u64,
}

const REPLICAS: usize = 3;

impl World {
    fn new() -> Self {
        let replicas = NAMES.map(|_| Replica::default()).into();
        World { replicas, minted: 0, now_ms: 1_794_000_131_120, missing: Vec::new() }
    }

    fn mint(&mut self, via: usize) -> Dot {
        self.minted += 1;
        let replica = &mut self.replicas[via];
        replica.counter += 1;
        Dot::new(Actor::new(via as u16 + 1, 0xa1b2c0 + via as u64), replica.counter)
    }

    fn sees(&self, at: usize) -> DotSet {
        self.replicas[at].entry.context(&self.replicas[at].clock)
    }

    fn spread(&mut self, delta: &Delta<Value>, to: &[usize]) {
        for at in to {
            let Replica { clock, entry, .. } = &mut self.replicas[*at];
            entry.apply(clock, delta.clone());
        }
    }

    /// Writes through the node `via`, as a writer that had seen `context`. The write reaches the
    /// replicas `to`.
    fn put(&mut self, via: usize, text: &str, context: DotSet, to: &[usize]) -> Delta<Value> {
        self.now_ms += 1_234;
        let dot = self.mint(via);
        let meta = Meta {
            operation: u128::from(self.minted),
            stamp: self.now_ms,
            writer: "till-7".to_owned(),
            ttl_ms: None,
            context: context.clone(),
        };
        let value = Value { meta, bytes: text.as_bytes().to_vec().into() };
        let delta = Delta::put(dot, value, context);
        self.spread(&delta, to);
        delta
    }

    fn delete(&mut self, via: usize, context: DotSet, to: &[usize]) {
        let dot = self.mint(via);
        self.spread(&Delta::delete(dot, context), to);
    }

    fn explain(&self) -> Explanation {
        let number = |at: usize| MemberNumber(at as u16 + 1);
        let named = |(name, number): (&str, u16)| Member { name: name.into(), ..member(number) };
        let mut ring = ring_of(NAMES.into_iter().zip(1..).map(named));
        ring.partitions.iter_mut().for_each(|at| at.row = (0..REPLICAS).map(number).collect());
        let (ring, peers) = (Arc::new(ring), BTreeMap::new());
        let view = View {
            me: number(0),
            ring,
            rolled_back: false,
            memory_rollbacks: 0,
            is_retired: false,
            is_misplaced: false,
            is_avoided: false,
            slow: Vec::new(),
            silent: Vec::new(),
            peers,
        };
        let answer = |(at, replica): (usize, &Replica)| {
            let glimpse = |_, value: Value| ValuePreview::of(&value);
            let hint = |(owed_to, delta): &(usize, Delta<Value>)| {
                (number(*owed_to), delta.clone().map(glimpse))
            };
            let inspected = Inspected {
                clock: replica.clock.clone(),
                entry: replica.entry.clone().map(glimpse),
                hints: replica.hints.iter().map(hint).collect(),
            };
            (number(at), inspected)
        };
        let replicas = self.replicas.iter().enumerate();
        let answers = replicas.filter(|(at, _)| !self.missing.contains(at)).map(answer).collect();
        let missing = self.missing.iter().map(|at| NAMES[*at].to_owned()).collect();
        Explanation::of(&view, &key(), &answers, missing)
    }
}

fn key() -> Key {
    Key::new("default", b"cart/ann").expect("a key")
}

fn explained(name: &str, world: &World) {
    golden(name, &explain_text(&key(), &world.explain(), None, WIDTH, Paint::Plain, str::to_owned));
}

fn split() -> World {
    let mut world = World::new();
    world.put(0, "tea", DotSet::EMPTY, &[0, 1, 2]);
    let (left, right) = (world.sees(0), world.sees(2));
    world.put(0, "tea, milk", left, &[0, 1]);
    world.put(2, "tea, bread", right, &[2]);
    world
}

#[test]
fn golden_explain_a_conflict() {
    let mut world = split();
    // During the split no node on a's side can ask c.
    world.missing = vec![2, 3, 4];
    explained("explain-split.txt", &world);
    world.missing.clear();
    explained("explain-healed.txt", &world);
    let seen = {
        let deltas: Vec<_> = world.replicas[2].entry.values().to_vec();
        for (dot, value) in deltas {
            let context = value.meta.context.clone();
            world.spread(&Delta::put(dot, value, context), &[0, 1]);
        }
        world.sees(0)
    };
    let (dot, value) = world.replicas[0].entry.values()[0].clone();
    let context = value.meta.context.clone();
    world.spread(&Delta::put(dot, value, context), &[2]);
    explained("explain-conflict.txt", &world);
    let text = explain_json(&key(), &world.explain(), Default::default());
    let json: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(json["conflict"], true);
    assert_eq!(json["values"][1]["held_by"], serde_json::json!(["a", "b", "c"]));
    golden("explain-conflict.json", &text);
    world.put(1, "tea, milk, bread", seen, &[0, 1]);
    explained("explain-resolved.txt", &world);
    world.missing = vec![2];
    explained("explain-resolved-c-away.txt", &world);
}

#[test]
fn golden_explain_blind_writes_and_a_clock_behind() {
    let mut world = World::new();
    world.put(0, "one", DotSet::EMPTY, &[0, 1, 2]);
    world.put(1, "two", DotSet::EMPTY, &[0, 1, 2]);
    world.put(4, "three", DotSet::EMPTY, &[0, 1, 2]);
    explained("explain-blind.txt", &world);
    let seen = world.sees(0);
    world.now_ms -= 9_000;
    world.put(0, "all", seen, &[0]);
    explained("explain-clock-behind.txt", &world);
}

#[test]
fn golden_explain_hints_deletes_and_nothing() {
    let mut world = World::new();
    explained("explain-nothing.txt", &world);
    let delta = world.put(3, "kept for others", DotSet::EMPTY, &[]);
    world.replicas[3].hints = vec![(0, delta.clone()), (1, delta.clone())];
    world.missing = vec![0, 1, 2];
    explained("explain-hint-only.txt", &world);
    world.missing.clear();
    world.spread(&delta, &[0, 1, 2]);
    world.replicas[3].hints.clear();
    explained("explain-one-value.txt", &world);
    let seen = world.sees(0);
    world.delete(0, seen, &[0, 1]);
    explained("explain-delete-spreads.txt", &world);
}

#[test]
fn golden_explain_a_value_that_expires() {
    let mut world = World::new();
    let mut delta = world.put(0, "open", DotSet::EMPTY, &[]);
    delta.values[0].1.meta.ttl_ms = Some(90_000);
    world.spread(&delta, &[0, 1, 2]);
    explained("explain-expires.txt", &world);
    let json = explain_json(&key(), &world.explain(), Default::default());
    assert!(json.contains(r#""expires_at":"2026-11-06T21:23:42.354Z""#), "{json}");
}

#[test]
fn golden_explain_two_attempts_and_many_siblings() {
    let mut world = World::new();
    let mut delta = world.put(0, "paid", DotSet::EMPTY, &[0, 1, 2]);
    delta.values[0].0 = world.mint(1);
    delta.values[0].1.meta.stamp += 700;
    world.spread(&delta, &[0, 1, 2]);
    explained("explain-two-attempts.txt", &world);
    for nth in 0..10 {
        world.put(nth % 3, &format!("order {nth}"), DotSet::EMPTY, &[0, 1, 2]);
    }
    explained("explain-many.txt", &world);
}

#[test]
fn golden_values() {
    let mut world = split();
    world.put(3, "\u{1}\u{2}binary", DotSet::EMPTY, &[2]);
    let values: Vec<_> =
        world.replicas.iter().flat_map(|replica| replica.entry.values().to_vec()).collect();
    let mut reply = GetResponse {
        values: values[1..].to_vec(),
        omitted: 0,
        context: vec![1, 2, 255].into(),
        answered: 2,
        needed: 2,
        source: Source::Owners,
    };
    reply.values[0].1.bytes = vec![0xff, 0xfe].into();
    reply.values[0].1.meta.ttl_ms = Some(90_000);
    let names = [(3, "c".to_owned())].into();
    let text =
        siblings_lines(&NumberedValues::of(&reply), &names, 60, Paint::Plain).join("\n") + "\n";
    golden("siblings-show.txt", &text);
    golden("get.json", &versioned_get_json(&key(), &reply));
}
