//! Renewals in the log: they survive a restart, compaction and salvage, and they decide when a
//! value expires.

use ringdove_core::storage::{Body, Counters, MemoryDisk, Store, salvage};
use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Renewal, Renewals};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;

use crate::compaction::{compact_as, pointer, put, put_for, put_sized};
use crate::golden::{fixture_store, golden};
use crate::{SMALL, open, settle};

fn key(name: &str) -> Key {
    Key::new("default", name.as_bytes()).expect("a key")
}

/// The dot of the value that [`put`] writes under this counter.
fn value(counter: u64) -> Dot {
    Dot::new(Actor::new(1, 77), counter)
}

fn renewals(counter: u64, deadline: Option<u64>) -> Renewals {
    let renewal =
        Renewal { value: value(counter), began: 5, deadline, context: DotSet::of(value(counter)) };
    [(Dot::new(Actor::new(2, 9), counter), renewal)].into_iter().collect()
}

fn renew(store: &mut Store, name: &str, renewals: Renewals) {
    let (key, dots) = (key(name), Vec::from_iter(renewals.dots()));
    let slot = Token::of(&key).slot();
    let entry = store.entry(slot, &key).unwrap_or_default().map(|_, pointer| Body::Kept(pointer));
    store.stage_entry(slot, &key, &dots, &[], entry.with_renewals(renewals));
    settle(store);
}

/// The keys of [`renewed`], each with the counter of its value and the deadline of its renewal.
const KEYS: [(&str, u64, Option<u64>); 4] = [
    ("longer", 1, Some(900)),
    ("endless", 2, None),
    ("shorter", 3, Some(20)),
    ("waits", 4, Some(70)),
];

fn renewed() -> (MemoryDisk, Store) {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = open(&disk);
    put_for(&mut store, "longer", 1, Some(100));
    put_for(&mut store, "endless", 2, Some(100));
    put_sized(&mut store, "shorter", 3, 5);
    for (name, counter, deadline) in KEYS {
        renew(&mut store, name, renewals(counter, deadline));
    }
    let hinted = key("hinted");
    store.stage_hint(3, Token::of(&hinted).slot(), &hinted, Delta::renew(renewals(5, Some(80))));
    settle(&mut store);
    (disk, store)
}

#[track_caller]
fn check(store: &Store) {
    for (name, counter, deadline) in KEYS {
        let slot = Token::of(&key(name)).slot();
        let entry = store.entry(slot, &key(name)).expect("it was renewed");
        assert_eq!(*entry.renewals(), renewals(counter, deadline), "{name}");
        assert!(entry.renewals().dots().all(|dot| store.clock(slot).contains(dot)), "{name}");
    }
    let expiring = Vec::from_iter(store.expiring(None).map(|(at, _, dot)| (at, dot)));
    assert_eq!(expiring, [(20, value(3)), (900, value(1))]);
    let hinted = Vec::from_iter(store.hints().map(|(_, hint)| hint.delta.renewals.clone()));
    assert_eq!(hinted, [renewals(5, Some(80))]);
}

#[test]
fn renewals_outlive_restarts_compactions_and_a_salvage() {
    let (disk, mut store) = renewed();
    check(&store);
    check(&open(&disk.copy(0)).0);
    let saved = MemoryDisk::new(0);
    salvage(&mut disk.copy(0), saved.clone(), SMALL).expect("nothing is damaged");
    check(&open(&saved).0);
    let before = pointer(&store, "longer");
    for counter in 10..400 {
        put(&mut store, "other", counter);
        compact_as(&mut store, &Counters::default());
    }
    assert!(pointer(&store, "longer").segment > before.segment, "it was not moved");
    check(&store);
    check(&open(&disk.copy(0)).0);
}

#[test]
fn a_renewal_takes_memory_until_its_key_is_gone() {
    let (mut store, _) = open(&MemoryDisk::new(0));
    let (key, slot) = (key("k"), Token::of(&key("k")).slot());
    let mut memory = |renewals: Option<Renewals>| {
        put(&mut store, "k", 1);
        renewals.into_iter().for_each(|renewals| renew(&mut store, "k", renewals));
        let with_key = (store.memory(), store.key_count());
        store.stage_entry(slot, &key, &[], &[], Entry::default());
        (with_key, store.memory())
    };
    let ((plain, _), empty) = memory(None);
    let ((renewed, keys), after) = memory(Some(renewals(1, None)));
    assert!((200..600).contains(&(renewed - plain)), "{plain} and {renewed} bytes");
    assert_eq!((keys, after), (1, empty));
}

#[test]
fn a_directory_of_format_4_opens() {
    // If these bytes differ, this release writes another format.
    for (name, bytes) in renewed().0.contents() {
        golden(&format!("fixtures/storage-v4/{name}"), &bytes);
    }
    check(&fixture_store(4).0);
}
