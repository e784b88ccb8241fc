//! A simple model of a store's contents, and random changes that are applied to both the store and
//! the model.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove_core::storage::{
    Body, HintId, MemoryDisk, ReadResult, Store, StoreError, ValuePointer,
};
use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Meta, RetiredActors, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};

/// A key's values and residual context.
type Held = (Vec<(Dot, Value)>, DotSet);

/// Everything that a store holds, including the bytes of its values.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct State {
    pub clocks: BTreeMap<u16, DotSet>,
    pub entries: BTreeMap<(u16, Token, Vec<u8>), Held>,
    pub hints: BTreeMap<HintId, (u16, u16, Vec<u8>, Delta<Value>)>,
    pub deletes: BTreeMap<(u16, Dot), Vec<u8>>,
    pub marks: BTreeMap<u16, DotSet>,
    pub retired: RetiredActors,
    pub refused: BTreeSet<Actor>,
}

/// Reads a value, and completes the read if it is asynchronous.
fn try_read(store: &mut Store, pointer: ValuePointer) -> Result<Value, StoreError> {
    match store.read(pointer)? {
        ReadResult::Now(value) => Ok(value),
        ReadResult::Later(ticket) => {
            let disk: &mut dyn Any = store.disk_mut();
            let due = disk.downcast_mut::<MemoryDisk>().expect("only it defers").take_due_reads();
            assert_eq!(due.len(), 1);
            let (done, bytes) = due.into_iter().next().expect("one read was asked for");
            assert_eq!(done, ticket);
            store.decode(&bytes.expect("read"))
        }
    }
}

/// Reads everything in a store. Panics if a value is corrupt.
pub fn state(store: &mut Store) -> State {
    let intact = |store: &mut Store, values: &[(Dot, ValuePointer)]| {
        let mut read = |pointer| try_read(store, pointer).expect("the value is intact");
        Vec::from_iter(values.iter().map(|(dot, pointer)| (*dot, read(*pointer))))
    };
    let mut state = State { retired: store.retired().clone(), ..State::default() };
    state.refused.extend(actors_to_retire().filter(|actor| store.refuses(*actor)));
    let slots: Vec<Slot> = store.slots().collect();
    let (mut keys, mut expiring) = (0, 0);
    // The keys of these tests are not in the slots of their tokens, so they cannot be looked up.
    let deadlines = BTreeMap::from_iter(store.expiring(None).map(|(at, _, dot)| (dot, at)));
    for slot in slots {
        state.clocks.insert(slot.number(), store.clock(slot).clone());
        assert_eq!(store.clock_fingerprint(slot), store.clock(slot).fingerprint());
        let walked: Vec<_> = store.walk(slot, None).collect();
        assert!(walked.is_sorted_by(|a, b| a.0 < b.0), "a walk is in (token, key) order");
        let values = walked.iter().flat_map(|(_, entry)| entry.values());
        assert_eq!(
            store.bytes(slot),
            values.map(|(_, pointer)| u64::from(pointer.len)).sum::<u64>()
        );
        for ((token, key), entry) in walked {
            assert_eq!(store.entry(slot, &key).as_ref(), Some(&entry));
            keys += u64::from(!entry.values().is_empty());
            let residual = entry.residual().clone();
            let held = (intact(store, entry.values()), residual);
            for (dot, value) in &held.0 {
                assert_eq!(deadlines.get(dot).copied(), value.meta.expires_at());
            }
            expiring += entry.dots().filter(|dot| deadlines.contains_key(dot)).count();
            state.entries.insert((slot.number(), token, key.as_bytes().to_vec()), held);
        }
    }
    assert_eq!(store.key_count(), keys);
    let order: Vec<_> = store.expiring(None).collect();
    assert!(order.is_sorted() && order.len() == expiring, "what is gone expires no more");
    for slot in store.slots_with_deletes() {
        let log = store.deletes(slot);
        state.deletes.extend(log.map(|(dot, key)| ((slot.number(), dot), key.as_bytes().to_vec())));
    }
    assert_eq!(store.delete_count(), state.deletes.len() as u64);
    for slot in Slot::all().filter(|slot| !store.mark(*slot).is_empty()) {
        state.marks.insert(slot.number(), store.mark(slot).clone());
    }
    let hints: Vec<_> = store.hints().map(|(id, head)| (id, head.clone())).collect();
    for (id, head) in hints {
        let Delta { values, deleted, replaced, renewals, context } = head.delta;
        let delta = Delta { values: intact(store, &values), deleted, replaced, renewals, context };
        let hint = (head.owed_to, head.slot.number(), head.key.as_bytes().to_vec(), delta);
        state.hints.insert(id, hint);
    }
    state
}

/// The actor IDs that the tests retire. Two of them also appear in writes.
fn actors_to_retire() -> impl Iterator<Item = Actor> {
    [(9, 1), (5, 5), (3, 77), (6, 6)]
        .into_iter()
        .map(|(member, actor_nonce)| Actor::new(member, actor_nonce))
}

/// Applies the same random changes to a store and to a [`State`], and remembers the expected state
/// after each batch.
pub struct Writer {
    rng: ChaCha8Rng,
    pub state: State,
    /// The expected state of a log that ends with each batch. Batch 0 is the empty store.
    pub at: BTreeMap<u64, State>,
    counter: u64,
    largest: usize,
}

impl Writer {
    /// A writer whose changes follow from `seed`, with values of up to `largest` bytes.
    pub fn new(seed: u64, largest: usize) -> Self {
        let at = BTreeMap::from([(0, State::default())]);
        let rng = ChaCha8Rng::seed_from_u64(seed);
        Writer { rng, state: State::default(), at, counter: 0, largest }
    }

    /// Rolls the model back to a store that was reopened and ends with `batch`.
    pub fn resume(&mut self, batch: u64) {
        self.state = self.at[&batch].clone();
        self.at.retain(|at, _| *at <= batch);
    }

    /// Records the expected state after compaction has staged records, which change nothing.
    pub fn moved(&mut self, store: &Store) {
        self.at.insert(store.open_batch().0, self.state.clone());
    }

    /// Stages one random change.
    pub fn change(&mut self, store: &mut Store) {
        if self.rng.random_bool(0.1) {
            // The caller may stage little after it, or nothing.
            store.keep_together(self.rng.random_range(0..4000));
        }
        match self.rng.random_range(0..12) {
            10 => self.retire(store),
            0..=4 => self.put(store),
            5 => self.drop_sibling(store),
            6 => self.remove(store),
            7 => self.adopt(store),
            8 => self.hint(store),
            9 => self.raise_mark(store),
            _ => self.deliver(store),
        }
        self.at.insert(store.open_batch().0, self.state.clone());
    }

    fn key(&mut self) -> (Slot, Key) {
        let slot = Slot::new([0, 7, 16383][self.rng.random_range(0..3)]).expect("a slot");
        let key = format!("key {}", self.rng.random_range(0..6)).into_bytes();
        let key = if self.rng.random_bool(0.2) { key.repeat(9) } else { key };
        (slot, Key::new("default", &key).expect("a key"))
    }

    fn dot(&mut self) -> Dot {
        self.counter += 1;
        Dot::new(Actor::new(self.rng.random_range(1..4), 77), self.counter)
    }

    fn value(&mut self) -> Value {
        let mut bytes = vec![0u8; self.rng.random_range(0..=self.largest)];
        self.rng.fill(&mut bytes[..]);
        let writer = "anna".to_owned();
        let ttl_ms = self.rng.random_bool(0.3).then(|| self.rng.random_range(1..1_000));
        let meta = Meta {
            operation: self.rng.random(),
            stamp: 5,
            writer,
            ttl_ms,
            context: self.context(),
        };
        Value { meta, bytes: bytes.into() }
    }

    fn context(&mut self) -> DotSet {
        if self.rng.random_bool(0.2) {
            let closed = self.rng.random_range(0..=self.state.retired.count());
            return DotSet::of_retired(closed, &self.state.retired);
        }
        let count = self.rng.random_range(0..3);
        let dot = |rng: &mut ChaCha8Rng| Dot::new(Actor::new(9, 1), rng.random_range(1..9));
        (0..count).map(|_| dot(&mut self.rng)).collect()
    }

    fn put(&mut self, store: &mut Store) {
        let (slot, key) = self.key();
        let at = (slot.number(), Token::of(&key), key.as_bytes().to_vec());
        let before = store.entry(slot, &key).unwrap_or_default();
        let (mut held, _) = self.state.entries.remove(&at).unwrap_or_default();
        let mut bodies: Vec<(Dot, Body)> =
            before.values().iter().map(|(dot, pointer)| (*dot, Body::Kept(*pointer))).collect();
        if self.rng.random_bool(0.5) || held.len() > 4 {
            held.clear();
            bodies.clear();
        }
        let count = self.rng.random_range(1..3);
        let mut dots = Vec::new();
        for _ in 0..count {
            let (dot, value) = (self.dot(), self.value());
            bodies.push((dot, Body::New(value.clone())));
            held.push((dot, value));
            dots.push(dot);
        }
        held.sort_by_key(|(dot, _)| *dot);
        let residual = self.context();
        store.stage_entry(slot, &key, &dots, &[], Entry::from_parts(bodies, residual.clone()));
        self.state.entries.insert(at, (held, residual));
        let clock = self.state.clocks.entry(slot.number()).or_default();
        dots.iter().for_each(|dot| clock.insert(*dot));
    }

    /// Writes a key that never changes, so that its segment outlives later ones.
    pub fn put_for_good(&mut self, store: &mut Store) {
        let (dot, slot) = (self.dot(), Slot::new(9).expect("a slot"));
        let key = Key::new("kept", dot.to_string().as_bytes()).expect("a key");
        let value = Value { bytes: vec![b'k'; 900].into(), ..Value::default() };
        let entry = Entry::from_parts(vec![(dot, Body::New(value.clone()))], DotSet::EMPTY);
        store.stage_entry(slot, &key, &[dot], &[], entry);
        let at = (slot.number(), Token::of(&key), key.as_bytes().to_vec());
        self.state.entries.insert(at, (vec![(dot, value)], DotSet::EMPTY));
        self.state.clocks.entry(slot.number()).or_default().insert(dot);
        self.moved(store);
    }

    /// Leaves a key with only its first value, if it has several.
    fn drop_sibling(&mut self, store: &mut Store) {
        let (slot, key) = self.key();
        let before = store.entry(slot, &key).unwrap_or_default();
        let [(dot, pointer), _, ..] = *before.values() else { return self.put(store) };
        let entry = Entry::from_parts(vec![(dot, Body::Kept(pointer))], DotSet::EMPTY);
        store.stage_entry(slot, &key, &[], &[], entry);
        let at = (slot.number(), Token::of(&key), key.as_bytes().to_vec());
        let (held, residual) = self.state.entries.get_mut(&at).expect("the store has it");
        held.truncate(1);
        *residual = DotSet::EMPTY;
    }

    fn remove(&mut self, store: &mut Store) {
        let (slot, key) = self.key();
        let dot = self.dot();
        let logged = self.rng.random_bool(0.7);
        let deletes = if logged { vec![dot] } else { Vec::new() };
        store.stage_entry(slot, &key, &[dot], &deletes, Entry::default());
        if logged {
            self.state.deletes.insert((slot.number(), dot), key.as_bytes().to_vec());
        }
        let at = (slot.number(), Token::of(&key), key.as_bytes().to_vec());
        self.state.entries.remove(&at);
        self.state.clocks.entry(slot.number()).or_default().insert(dot);
    }

    fn adopt(&mut self, store: &mut Store) {
        let (slot, _) = self.key();
        let mut clock = self.context();
        clock.insert(Dot::new(Actor::new(8, 8), self.rng.random_range(1..100)));
        if self.rng.random_bool(0.5) {
            // Imitate a peer's clock that covers everything written here.
            clock.union(self.state.clocks.entry(slot.number()).or_default());
        }
        store.stage_clock(slot, &clock);
        self.state.clocks.entry(slot.number()).or_default().union(&clock);
    }

    /// Takes one random step of retiring an actor ID, or resets a slot.
    fn retire(&mut self, store: &mut Store) {
        let (slot, _) = self.key();
        let number = slot.number();
        let next: Vec<Actor> = actors_to_retire()
            .filter(|actor| !self.state.retired.contains(*actor))
            .take(1)
            .collect();
        match self.rng.random_range(0..8) {
            0..=1 => {
                let next = next.last().copied().unwrap_or(Actor::new(7, 7));
                store.stage_refused(next);
                self.state.refused.extend(actors_to_retire().filter(|actor| *actor == next));
            }
            2 => {
                store.stage_retired(&next);
                self.state.refused.retain(|actor| !next.contains(actor));
                self.state.retired = self.state.retired.and(next).expect("each once");
            }
            3 => {
                store.stage_slot_reset(slot);
                self.state.entries.retain(|(slot, _, _), _| *slot != number);
                self.state.deletes.retain(|(slot, _), _| *slot != number);
                self.state.clocks.remove(&number);
                self.state.marks.remove(&number);
            }
            _ => {
                let folded = DotSet::of_retired(self.state.retired.count(), &self.state.retired);
                if !folded.is_empty() {
                    store.stage_clock(slot, &folded);
                    self.state.clocks.entry(number).or_default().union(&folded);
                }
            }
        }
    }

    fn raise_mark(&mut self, store: &mut Store) {
        let (slot, _) = self.key();
        let number = slot.number();
        let logged = self.state.deletes.keys().filter(|(other, _)| *other == number);
        let mark: DotSet = logged.map(|(_, dot)| *dot).step_by(2).collect();
        if mark.is_empty() {
            return;
        }
        store.stage_mark(slot, &mark);
        let marked = |slot: u16, dot: Dot| slot == number && mark.contains(dot);
        self.state.deletes.retain(|(slot, dot), _| !marked(*slot, *dot));
        self.state.marks.entry(number).or_default().union(&mark);
    }

    fn hint(&mut self, store: &mut Store) {
        let (slot, key) = self.key();
        let dot = self.dot();
        let mut delta = if self.rng.random_bool(0.3) {
            Delta::delete(dot, self.context())
        } else {
            Delta::put(dot, self.value(), self.context())
        };
        delta.replaced =
            (1..self.rng.random_range(1..4)).map(|back| Dot::new(dot.actor, 900 + back)).collect();
        let id = store.stage_hint(3, slot, &key, delta.clone());
        let hint = (3, slot.number(), key.as_bytes().to_vec(), delta);
        assert!(self.state.hints.insert(id, hint).is_none(), "an id is given once");
    }

    fn deliver(&mut self, store: &mut Store) {
        let Some(id) = self.state.hints.keys().next().copied() else { return };
        store.stage_hint_done(id);
        self.state.hints.remove(&id);
    }
}
