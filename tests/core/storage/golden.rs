//! Golden tests of the on-disk format: dumps of segments, and directories that every later release
//! must open.

use std::collections::BTreeMap;
use std::path::Path;

use ringdove_core::storage::{Body, MemoryDisk, Options, RealDisk, Store, dump};
use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Meta, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use tempfile::TempDir;

use crate::oracle::{State, state};
use crate::settle;

/// Segments of one kilobyte, so that the small fixture has two of them.
const TINY: Options = Options::with_segments(1024);

fn dot(member: u16, counter: u64) -> Dot {
    Dot::new(Actor::new(member, 0x51), counter)
}

fn value(bytes: &[u8], context: DotSet) -> Value {
    let meta = Meta {
        operation: 0xabcd,
        stamp: 1_700_000_000_000,
        writer: "ann".into(),
        ttl_ms: None,
        context,
    };
    Value { meta, bytes: bytes.to_vec().into() }
}

/// Writes records of all kinds, in five batches.
fn write(store: &mut Store) {
    let put = |bytes: &[u8]| Body::New(value(bytes, DotSet::EMPTY));
    let entry = |values| Entry::from_parts(values, DotSet::EMPTY);
    let tea = Key::new("default", b"tea").expect("a key");
    let odd = Key::new("cart", b"\x00\xffodd").expect("a key");
    let (slot, odd_slot) = (Token::of(&tea).slot(), Token::of(&odd).slot());
    store.stage_entry(slot, &tea, &[dot(1, 1)], &[], entry(vec![(dot(1, 1), put(b"green"))]));
    store.stage_entry(odd_slot, &odd, &[dot(2, 1)], &[], entry(vec![(dot(2, 1), put(b"\n"))]));
    settle(store);
    let [(first, pointer)] = *store.entry(slot, &tea).expect("it was put").values() else {
        panic!("one value was put")
    };
    let both = vec![(first, Body::Kept(pointer)), (dot(2, 7), put(&[b'x'; 40]))];
    let residual = DotSet::of(dot(3, 9));
    store.stage_entry(slot, &tea, &[dot(2, 7)], &[], Entry::from_parts(both, residual));
    store.stage_entry(odd_slot, &odd, &[dot(1, 4), dot(2, 2)], &[], Entry::default());
    store.stage_clock(Slot::new(9).expect("a slot"), &[dot(1, 1), dot(1, 2)].into_iter().collect());
    settle(store);
    let delta = Delta::put(dot(1, 5), value(b"milk", DotSet::of(dot(1, 4))), DotSet::of(dot(1, 4)));
    let first = store.stage_hint(2, slot, &tea, delta);
    store.stage_hint(3, odd_slot, &odd, Delta::delete(dot(1, 6), DotSet::of(dot(1, 5))));
    store.stage_hint_done(first);
    settle(store);
    store.stage_entry(slot, &tea, &[dot(1, 8)], &[], entry(vec![(dot(1, 8), put(&[b'y'; 500]))]));
    store.stage_clock(Slot::new(9).expect("a slot"), &DotSet::of(dot(1, 4)));
    settle(store);
    store.stage_refused(dot(3, 1).actor);
    store.stage_refused(dot(4, 1).actor);
    store.stage_retired(&[dot(3, 1).actor, dot(5, 1).actor]);
    let folded = DotSet::of_retired(2, store.retired());
    store.stage_clock(slot, &folded);
    store.stage_slot_reset(Slot::new(9).expect("a slot"));
    settle(store);
}

fn written() -> (MemoryDisk, State) {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = Store::open(disk.clone(), TINY).expect("it is empty");
    write(&mut store);
    let state = state(&mut store);
    (disk, state)
}

/// Compares `found` with a golden file. With `RINGDOVE_BLESS=1` the file is rewritten first.
pub fn golden(path: &str, found: &[u8]) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path);
    if std::env::var_os("RINGDOVE_BLESS").is_some() {
        std::fs::create_dir_all(path.parent().expect("it lies somewhere")).expect("a directory");
        std::fs::write(&path, found).expect("it can be written");
    }
    let kept = std::fs::read(&path).expect("the file is part of the repository");
    let (kept, found) = (String::from_utf8_lossy(&kept), String::from_utf8_lossy(found));
    assert_eq!(found, kept, "{}", path.display());
}

#[test]
fn the_dump_shows_every_kind_of_record() {
    let (disk, _) = written();
    let mut words = Vec::new();
    for (name, bytes) in disk.contents() {
        dump(&name, &bytes, &mut words).expect("memory has room");
    }
    golden("fixtures/storage-records.dump", &words);
}

#[test]
fn the_dump_accounts_for_a_torn_batch() {
    let (disk, _) = written();
    let (name, mut bytes) = disk.contents().pop_first().expect("the first segment");
    let second = (8..).step_by(8).find(|at| bytes[*at..].starts_with(b"RDov")).expect("a batch");
    bytes[second + 60] ^= 1;
    let mut words = Vec::new();
    dump(&name, &bytes, &mut words).expect("memory has room");
    let words = String::from_utf8(words).expect("text");
    let torn = format!("@{second} ");
    let line = words.lines().find(|line| line.starts_with(&torn)).expect("it is accounted for");
    let why = "bytes that are not a batch: the body of batch 2 does not match its checksum";
    assert!(line.ends_with(why), "{line}");
    assert!(words.contains(" batch 3 of segment 1"), "what follows is shown:\n{words}");
}

/// The contents of the fixture of a format version.
pub fn fixture(version: u16) -> State {
    state(&mut fixture_store(version).0)
}

/// Opens a copy of the fixture of a format version, and checks that its dump is unchanged.
pub fn fixture_store(version: u16) -> (Store, TempDir) {
    let kept =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../fixtures/storage-v{version}"));
    let files = std::fs::read_dir(kept).expect("the fixture").map(|file| file.expect("a file"));
    let files = BTreeMap::from_iter(files.map(|file| (file.file_name(), file.path())));
    let (dir, mut words) = (tempfile::tempdir().expect("a directory"), Vec::new());
    for (name, path) in files {
        let bytes = std::fs::read(path).expect("a file");
        dump(&name.to_string_lossy(), &bytes, &mut words).expect("memory has room");
        std::fs::write(dir.path().join(name), bytes).expect("a copy");
    }
    golden(&format!("fixtures/storage-v{version}.dump"), &words);
    let disk = RealDisk::open(dir.path()).expect("it is not locked");
    let (store, opened) = Store::open(disk, TINY).expect("it opens");
    assert_eq!(opened.torn_bytes, 0);
    (store, dir)
}

#[test]
fn a_directory_of_format_1_opens() {
    assert_eq!(fixture(1), written().1);
}

#[test]
fn a_real_directory_is_the_same_after_reopening() {
    let dir = tempfile::tempdir().expect("a directory");
    let key = Key::new("default", b"big").expect("a key");
    let slot = Token::of(&key).slot();
    let big = value(&vec![7; ringdove_protocol::key::VALUE_BYTES_MAX], DotSet::EMPTY);
    let mut before = None;
    for actor_nonce in 1..=3 {
        let disk = RealDisk::open(dir.path()).expect("it is not locked");
        // A value of 8 MiB is larger than the segments asked for here.
        let (mut store, opened) = Store::open(disk, TINY).expect("it opens");
        assert_eq!((opened.batches, opened.torn_bytes), (actor_nonce - 1, 0));
        if let Some(before) = &before {
            assert_eq!(&state(&mut store), before);
        }
        let values = vec![(dot(1, actor_nonce), Body::New(big.clone()))];
        store.stage_entry(
            slot,
            &key,
            &[dot(1, actor_nonce)],
            &[],
            Entry::from_parts(values, DotSet::EMPTY),
        );
        let job = store.flush().expect("there is room").expect("something was staged");
        job.handles.iter().for_each(|handle| handle.sync().expect("it can be synced"));
        store.on_synced(job.upto);
        before = Some(state(&mut store));
    }
}
