//! Compaction of the segments with the most garbage first: its write and space amplification, and
//! that the older segments which stay resurrect nothing.

use std::ops::Range;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove_core::storage::{Body, Counters, MemoryDisk, Options, RangeContext, Store, salvage};
use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::testing::histories;

use crate::compaction::{compact_as, pointer, put, put_for, segments};
use crate::golden::{fixture, golden};
use crate::oracle::state;
use crate::{SMALL, make_ahead, open, settle};

fn named(key: &str) -> (Slot, Key) {
    let key = Key::new("default", key.as_bytes()).expect("a key");
    (Token::of(&key).slot(), key)
}

fn dot(counter: u64) -> Dot {
    Dot::new(Actor::new(1, 77), counter)
}

fn new(counter: u64, size: usize) -> (Dot, Body) {
    (dot(counter), Body::New(Value { bytes: vec![b'v'; size].into(), ..Value::default() }))
}

/// Gives a key these values.
fn set(store: &mut Store, (slot, key): &(Slot, Key), values: Vec<(Dot, Body)>) {
    let entry = Entry::from_parts(values, DotSet::EMPTY);
    store.stage_entry(*slot, key, &Vec::from_iter(entry.dots()), &[], entry);
}

/// Fills the first segments with values that never change, so that they stay. Then starts a segment
/// that will soon be all garbage.
fn fill(store: &mut Store) {
    (10..17).for_each(|at| put_for(store, &format!("kept {at}"), at, (at == 10).then_some(9000)));
    churn(store, 20..23);
}

/// Replaces one value again and again, and compacts.
fn churn(store: &mut Store, counters: Range<u64>) {
    for counter in counters {
        put(store, "busy", counter);
        compact_as(store, &Counters::default());
    }
}

/// A log whose first segment has a key, a sibling, a hint and a delete that were cancelled by
/// records in segments that have been removed since.
fn cancelled() -> (MemoryDisk, Store) {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = open(&disk);
    let [gone, twins, (slot, told)] = ["secret", "twins", "told"].map(named);
    set(&mut store, &gone, vec![new(1, 5)]);
    set(&mut store, &twins, vec![new(2, 5), new(3, 5)]);
    store.stage_entry(slot, &told, &[dot(4)], &[dot(4)], Entry::default());
    let hint = store.stage_hint(2, slot, &told, Delta::delete(dot(4), DotSet::EMPTY));
    fill(&mut store);
    set(&mut store, &gone, Vec::new());
    let first = pointer(&store, "twins");
    set(&mut store, &twins, vec![(dot(2), Body::Kept(first))]);
    store.stage_mark(slot, &DotSet::of(dot(4)));
    store.stage_hint_done(hint);
    churn(&mut store, 30..80);
    assert!(matches!(segments(&disk)[..], [1, 2, (10..), ..]), "{:?}", segments(&disk));
    (disk, store)
}

#[test]
fn an_older_segment_brings_nothing_back() {
    let (disk, mut store) = cancelled();
    assert_eq!(state(&mut open(&disk).0), state(&mut store));
}

#[test]
fn the_last_hint_stays_in_an_older_segment() {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = open(&disk);
    let (slot, key) = named("k");
    let hint = store.stage_hint(2, slot, &key, Delta::delete(dot(1), DotSet::EMPTY));
    fill(&mut store);
    churn(&mut store, 30..80);
    assert!(open(&disk).0.hint(hint).is_some());
}

#[test]
fn a_range_context_is_kept_until_the_clock_has_its_dots() {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = open(&disk);
    let (slot, key) = named("copied");
    let context = DotSet::of(dot(5));
    let range =
        RangeContext { after: None, last: (Token::of(&key), key), context: context.clone() };
    let recovered = || Vec::from_iter(open(&disk).0.range_contexts(slot).cloned());
    store.stage_range_context(range.clone());
    settle(&mut store);
    drop(store);
    let expected = [range];
    assert_eq!(recovered(), expected);

    let (mut store, _) = open(&disk);
    churn(&mut store, 30..130);
    drop(store);
    assert!(segments(&disk)[0] > 1, "{:?}", segments(&disk));
    assert_eq!(recovered(), expected);

    let (mut store, _) = open(&disk);
    store.stage_clock(slot, &context);
    settle(&mut store);
    drop(store);
    assert_eq!(recovered(), []);
}

#[test]
fn a_directory_of_format_3_opens() {
    let (disk, mut store) = cancelled();
    // If these bytes differ, this release writes another format.
    for (name, bytes) in disk.contents() {
        golden(&format!("fixtures/storage-v3/{name}"), &bytes);
    }
    assert_eq!(fixture(3), state(&mut store));
}

#[test]
fn a_deleted_key_among_live_ones_leaves_the_disk_in_the_end() {
    let (disk, mut store) = cancelled();
    let has = |bytes: &Vec<u8>| bytes.windows(6).any(|part| part == b"secret");
    assert!(disk.contents().values().any(has));
    churn(&mut store, 100..1500);
    assert!(!disk.contents().values().any(has));
}

#[test]
fn a_segment_waits_for_older_ones_if_it_is_damaged_or_has_a_slot_reset() {
    for is_damaged in [false, true] {
        let disk = MemoryDisk::new(0);
        let (mut store, _) = open(&disk);
        let (slot, key) = named("old");
        set(&mut store, &(slot, key.clone()), vec![new(1, 5)]);
        (100..200).for_each(|counter| put(&mut store, &counter.to_string(), counter));
        churn(&mut store, 1..3);
        let busy = pointer(&store, "busy");
        if is_damaged {
            set(&mut store, &(slot, key), Vec::new());
        } else {
            store.stage_slot_reset(slot);
        }
        churn(&mut store, 3..15);
        let flip = || disk.flip(&format!("{:08}.seg", busy.segment), 8 * u64::from(busy.offset));
        if is_damaged {
            flip();
        }
        // This clock record is compacted away, so only the checkpoint will have its dot.
        store.stage_clock(slot, &DotSet::of(dot(7)));
        churn(&mut store, 200..400);
        let left = segments(&disk);
        assert!(left[0] == 1 && left.contains(&busy.segment) && left.len() < 45, "{left:?}");
        // Recovery refuses a damaged segment, so the bit is put back.
        if is_damaged {
            flip();
        }
        assert_eq!(state(&mut open(&disk).0), state(&mut store));
    }
}

/// Only the key's older value survives. The checkpoint's clock has the newer value's dot, and the
/// salvaged key must not claim to have seen it.
#[test]
fn a_salvaged_key_does_not_cover_a_value_that_was_moved_and_lost() {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = open(&disk);
    let (slot, key) = named("k");
    set(&mut store, &(slot, key.clone()), vec![new(1, 5)]);
    fill(&mut store);
    set(&mut store, &(slot, key.clone()), vec![new(2, 5)]);
    (30..50).for_each(|counter| put(&mut store, "busy", counter));
    store.stage_clock(slot, &DotSet::of(dot(2)));
    (50..58).for_each(|counter| put(&mut store, &counter.to_string(), counter));
    compact_as(&mut store, &Counters::default());
    let moved = pointer(&store, "k");
    assert!(moved.segment > 5 && segments(&disk)[0] == 1);
    put(&mut store, "later", 60);
    let salvaged = || {
        let saved = MemoryDisk::new(0);
        let gaps = salvage(&mut disk.clone(), saved.clone(), SMALL).expect("it is read").gaps;
        let entry = open(&saved).0.entry(slot, &key).expect("it is saved");
        (gaps, Vec::from_iter(entry.dots()), entry.residual().contains(dot(2)))
    };
    assert_eq!(salvaged(), (0, vec![dot(2)], true));
    disk.flip(&format!("{:08}.seg", moved.segment), 8 * u64::from(moved.offset));
    assert_eq!(salvaged(), (1, vec![dot(1)], false));
}

/// Returns the peak space amplification, and the write amplification. `next` chooses
/// a key to write and optionally one to delete.
fn costs(size: usize, mut next: impl FnMut(u64, u64) -> (u64, Option<u64>)) -> (f64, f64) {
    let segment_bytes = if histories::all() { 32 << 10 } else { 8 << 10 };
    let keys = 60 * u64::from(segment_bytes) / (size as u64 + 64);
    let disk = MemoryDisk::new(0);
    let (mut store, _) =
        Store::open(disk.clone(), Options { segment_bytes, ..SMALL }).expect("new");
    let key = |number: u64| (Slot::FIRST, named(&format!("{number:016}")).1);
    let (mut loaded, mut warm, mut most) = (0, (0, 0), 0);
    for at in 0..keys * 8 {
        let (written, deleted) = if at < keys { (at, None) } else { next(at, keys) };
        set(&mut store, &key(written), vec![new(at + 1, size)]);
        deleted.into_iter().for_each(|number| set(&mut store, &key(number), Vec::new()));
        let mut is_due = at % 16 == 0;
        while is_due {
            (0..50).for_each(|_| drop(store.compact(Counters::default)));
            store.release();
            settle(&mut store);
            most = most.max(disk.used());
            make_ahead(&mut store);
            is_due = store.is_compacting();
        }
        loaded = if at < keys { store.written_bytes().0 } else { loaded };
        warm = if at < keys * 3 { store.written_bytes() } else { warm };
    }
    let (all, moved) = (store.written_bytes().0 - warm.0, store.written_bytes().1 - warm.1);
    (most as f64 / loaded as f64, all as f64 / (all - moved) as f64)
}

#[test]
fn space_and_write_amplification_stay_low_whichever_keys_are_overwritten() {
    // `writes` per cent of the writes go to `busy` per cent of the keys.
    for (writes, busy, limit) in [(100, 100, 2.5), (90, 10, 2.5), (100, 10, 1.3)] {
        for size in [100, 500] {
            let mut rng = ChaCha8Rng::seed_from_u64(0);
            let (space, written) = costs(size, |_, keys| {
                let among = if rng.random_ratio(writes, 100) { keys * busy / 100 } else { keys };
                (rng.random_range(0..among), None)
            });
            assert!(space < 2.0 && written < limit, "{writes}, {busy}, {size}: {space}, {written}");
        }
    }
}

#[test]
fn tombstones_do_not_pile_up_behind_keys_that_never_change() {
    let (space, written) = costs(100, |at, _| (at, Some(at - 100)));
    // The bound is twice the live data plus three segments. Keys that never change are moved now
    // and then, so that the tombstones can be dropped.
    assert!(space < 2.05 && written < 3.0, "{space} kept, {written} written");
}
