//! Compaction loses nothing, resurrects nothing, and bounds the size of the log.

use std::collections::BTreeMap;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove_core::storage::{
    Body, Counters, DiskCall, MemoryDisk, Options, Store, StoreError, ValuePointer, salvage,
};
use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Meta, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::testing::histories;
use ringdove_protocol::types::{DataType, Subkey};

use crate::golden::fixture;
use crate::oracle::{Writer, state};
use crate::{SMALL, make_ahead, open, settle};

/// The numbers of a log's segments.
pub fn segments(disk: &MemoryDisk) -> Vec<u32> {
    let names = disk.contents().into_keys();
    names.filter_map(|name| name.strip_suffix(".seg")?.parse().ok()).collect()
}

/// Runs one compaction step, if there is something to do.
fn step(store: &mut Store, writer: &mut Writer) {
    if store.compacts() {
        store.compact(Counters::default).expect("all values can be read");
        writer.moved(store);
    }
    if store.emptied().is_some() {
        store.release();
    }
}

#[test]
fn a_log_that_is_compacted_has_the_same_contents() {
    let (mut removed, mut crashes, mut inner) = (0, 0, 0);
    for seed in histories::some_of(0..60) {
        let disk = MemoryDisk::new(seed);
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut writer = Writer::new(seed, if seed % 8 == 0 { 3000 } else { 200 });
        let (mut store, _) = open(&disk);
        for round in 0..1500 {
            if seed % 3 != 1 && round % 400 < 40 && round % 4 == 0 {
                writer.put_for_good(&mut store);
            }
            match rng.random_range(0..40) {
                0..=19 => writer.change(&mut store),
                20..=27 => settle(&mut store),
                28..=34 => step(&mut store, &mut writer),
                35..=37 => {
                    make_ahead(&mut store);
                }
                38 => assert_eq!(state(&mut store), writer.state, "seed {seed}"),
                _ => {
                    let synced = store.synced().0;
                    drop(store);
                    match rng.random_range(0..3) {
                        0 => disk.power_loss(),
                        1 => disk.kill(),
                        _ => disk.restore(&disk.copy(seed)),
                    }
                    let batches;
                    (store, batches) = open(&disk);
                    assert!(batches >= synced, "seed {seed}: {synced} were durable");
                    writer.resume(batches);
                    assert_eq!(state(&mut store), writer.state, "seed {seed}");
                    crashes += 1;
                    inner += u64::from(!segments(&disk).is_sorted_by(|a, b| a + 1 == *b));
                }
            }
        }
        removed += u64::from(!disk.contents().contains_key("00000001.seg"));
    }
    assert!(inner * 4 > crashes, "{inner} of {crashes} logs lacked inner segments");
    let enough = removed > 20 && crashes > 1000;
    assert!(enough || !histories::all(), "{removed} logs lost a segment, in {crashes} crashes");
}

/// A log that was compacted a few times, and the writer that knows its expected states.
fn compacted(seed: u64) -> (MemoryDisk, Writer) {
    let (disk, mut writer) = (MemoryDisk::new(seed), Writer::new(seed, 300));
    let (mut store, _) = open(&disk);
    while !disk
        .contents()
        .keys()
        .any(|name| name.as_str() > "00000006.seg" && name.ends_with("seg"))
        || disk.contents().contains_key("00000003.seg")
    {
        writer.change(&mut store);
        settle(&mut store);
        step(&mut store, &mut writer);
        make_ahead(&mut store);
    }
    (disk, writer)
}

#[test]
fn no_flipped_bit_changes_what_a_compacted_log_says() {
    let (mut opened, mut damaged) = (0, 0);
    for seed in histories::some_of(0..40) {
        let (disk, writer) = compacted(seed);
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        for (name, bytes) in disk.contents() {
            let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1);
            for _ in 0..if used > 0 { 40 } else { 0 } {
                let broken = disk.copy(seed);
                broken.flip(&name, rng.random_range(0..used * 8));
                match Store::open(broken, SMALL) {
                    // The flip may be taken for a torn tail, because no header confirms the last
                    // batches.
                    Ok((mut store, found)) => {
                        assert_eq!(
                            state(&mut store),
                            writer.at[&found.batches],
                            "{name}, seed {seed}"
                        );
                        opened += 1;
                    }
                    Err(StoreError::Damaged { .. } | StoreError::Foreign { .. }) => damaged += 1,
                    Err(other) => panic!("{name}, seed {seed}: {other}"),
                }
            }
        }
    }
    assert!(opened > 0 && damaged > 0, "{opened} opened, {damaged} damaged");
}

#[test]
fn a_log_that_lost_its_checkpoint_or_first_segment_is_damaged_and_most_values_are_saved() {
    let (mut keys, mut kept) = (0, 0);
    for seed in histories::some_of(0..40) {
        let (disk, writer) = compacted(seed);
        let first = disk.contents().into_keys().find(|name| name.ends_with("seg")).expect("one");
        for lost in [vec!["checkpoint-1.note", "checkpoint-2.note"], vec![first.as_str()]] {
            let broken = disk.copy(seed);
            lost.iter().for_each(|name| broken.flip(name, 100));
            let refused = Store::open(broken.clone(), SMALL);
            assert!(matches!(refused, Err(StoreError::Damaged { .. })), "{lost:?}, seed {seed}");
            let saved = MemoryDisk::new(seed);
            salvage(&mut broken.clone(), saved.clone(), SMALL).expect("the rest can be read");
            let saved = state(&mut open(&saved).0);
            let held = saved.entries.iter().filter(|(_, (values, _))| !values.is_empty());
            for (at, (values, _)) in held {
                let mut then = writer.at.values().filter_map(|state| state.entries.get(at));
                let was = then.any(|(then, _)| values.iter().all(|value| then.contains(value)));
                assert!(was, "{lost:?}, seed {seed}: the key never had these values together");
            }
            // Records that refer to retired actors are lost with the list of those actors, so not
            // all keys are saved.
            (keys, kept) = (keys + writer.state.entries.len(), kept + saved.entries.len());
        }
    }
    assert!(kept * 2 > keys, "{kept} of {keys} keys");
}

/// Compacts until there is nothing to do, without new writes.
fn compact(store: &mut Store, writer: &mut Writer) {
    for _ in 0..20_000 {
        if !store.is_compacting() {
            return;
        }
        step(store, writer);
        settle(store);
        make_ahead(store);
    }
    panic!("the compaction does not end");
}

#[test]
fn a_log_stays_within_twice_its_live_data_and_a_few_segments() {
    let segment = u64::from(SMALL.segment_bytes);
    for seed in histories::some_of(0..20) {
        let (disk, mut writer) = (MemoryDisk::new(seed), Writer::new(seed, 900));
        let (mut store, _) = open(&disk);
        let mut lately = 0;
        for round in 0..3000 {
            writer.change(&mut store);
            settle(&mut store);
            make_ahead(&mut store);
            (0..12).for_each(|_| step(&mut store, &mut writer));
            let live: u64 = store.occupied().map(|slot| store.bytes(slot) + 1000).sum();
            let hints = store.hints().map(|(_, hint)| 100 + hint.delta.values.len() as u64 * 1000);
            // When much data is dropped at once, such as a whole slot, compaction needs a while to
            // catch up. So let the estimate decay slowly.
            lately = (live + hints.sum::<u64>()).max(lately - lately / 50);
            let most = 2 * lately + 8 * segment;
            let (log, _) = store.log_bytes();
            assert!(log <= most, "seed {seed}: {log} of {most} bytes after {round}");
            // The rest are checkpoints and the segment that is made ahead.
            let rest = disk.used() - log;
            assert!(rest <= log / 5 + 2 * segment, "seed {seed}: {rest} bytes beside {log}");
        }
        compact(&mut store, &mut writer);
        assert_eq!(state(&mut store), writer.state);
        let (mut again, _) = open(&disk);
        assert!(!again.is_compacting(), "a start finds as much garbage as the process before");
        assert_eq!(state(&mut again), writer.state);
    }
}

/// Only one of these values fits into a segment, so half of the log is unused wherever they are
/// moved.
#[test]
fn values_that_leave_ends_of_segments_free_are_not_moved_for_ever() {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = open(&disk);
    let size = SMALL.segment_bytes as usize / 2 + 100;
    (1..60).for_each(|counter| put_sized(&mut store, &(counter % 20).to_string(), counter, size));
    for _ in 0..3 {
        let mut steps = 0;
        while store.is_compacting() {
            steps += 1;
            assert!(steps < 2000, "the compaction does not end");
            if store.compacts() {
                store.compact(Counters::default).expect("all values can be read");
            }
            store.release();
            settle(&mut store);
            make_ahead(&mut store);
        }
        drop(store);
        store = open(&disk).0;
    }
    assert!(!store.is_compacting(), "a start begins it anew");
}

#[test]
fn dropped_slots_are_freed_without_moving_the_older_live_data() {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = open(&disk);
    let slot = |number: u64| {
        Token::of(&Key::new("default", number.to_string().as_bytes()).expect("a key")).slot()
    };
    (1..=500).for_each(|number| put_sized(&mut store, &number.to_string(), number, 900));
    // The second drop makes more garbage than the passes after the first one have freed.
    for dropped in [101..=280, 281..=500] {
        let before = store.log_bytes().0;
        dropped.for_each(|number| store.stage_slot_reset(slot(number)));
        settle(&mut store);
        compact_as(&mut store, &Counters::default());
        assert!(store.log_bytes().0 < before * 3 / 4, "the space is freed");
        assert_eq!(segments(&disk)[..3], [1, 2, 3]);
    }
}

/// Moves the live data out of old segments in which every other value was replaced. Calls `between` before
/// each step, with a new counter for its write. Returns the store and the number of steps.
fn empty_victims(disk: &MemoryDisk, between: impl Fn(&mut Store, u64)) -> (Store, u64) {
    let (mut store, _) = open(disk);
    let keys = (0..400).chain((0..160).map(|key| key * 2));
    keys.zip(1..).for_each(|(key, at): (u32, _)| put_sized(&mut store, &key.to_string(), at, 200));
    let mut steps = 0;
    while store.emptied().is_none() {
        steps += 1;
        assert!(store.is_compacting() && steps < 2000);
        between(&mut store, 1000 + steps);
        store.compact(Counters::default).expect("all values can be read");
        make_ahead(&mut store);
    }
    (store, steps)
}

#[test]
fn steps_are_short_unless_values_are_written() {
    let delete = |store: &mut Store, counter| {
        let key = Key::new("default", &[b'k'; 200]).expect("a key");
        let dot = Dot::new(Actor::new(1, 77), counter);
        store.stage_entry(Token::of(&key).slot(), &key, &[dot], &[], Entry::default());
        settle(store);
    };
    let write = |store: &mut Store, counter| put_sized(store, "other", counter, 200);
    let (_, idle) = empty_victims(&MemoryDisk::new(0), |_, _| {});
    let (_, writing) = empty_victims(&MemoryDisk::new(0), write);
    let (_, deleting) = empty_victims(&MemoryDisk::new(0), delete);
    assert!(idle > 4 * writing, "{idle} steps without writes, {writing} with them");
    assert!(deleting > 2 * writing, "{deleting} steps with deletes, {writing} with values");
}

#[test]
fn clocks_that_change_while_the_checkpoint_is_built_are_recovered() {
    let disk = MemoryDisk::new(0);
    let advance_a_clock = |store: &mut Store, counter: u64| {
        let key = Key::new("other", &counter.to_be_bytes()).expect("a key");
        let dot = Dot::new(Actor::new(1, 77), counter);
        store.stage_entry(Token::of(&key).slot(), &key, &[dot], &[], Entry::default());
        settle(store);
    };
    let (mut store, _) = empty_victims(&disk, advance_a_clock);
    let before = segments(&disk);
    compact_as(&mut store, &Counters::default());
    assert_ne!(segments(&disk)[0], before[0]);
    let clocks = |store: &Store| Vec::from_iter(Slot::all().map(|it| store.clock(it).clone()));
    let expected = clocks(&store);
    drop(store);
    assert!(clocks(&open(&disk).0) == expected);
}

/// The bytes that each step moves when 3,000 members of one set, or their deletes, lie among much
/// garbage.
fn steps_that_move_a_set(is_deleted: bool) -> Vec<u64> {
    let options = Options { segment_bytes: 16 << 20, ..SMALL };
    let (mut store, _) = Store::open(MemoryDisk::new(0), options).expect("it opens");
    let set = Key::new("default", b"set").expect("a key");
    for counter in 1..=3000_u64 {
        let key = Subkey::member(DataType::Set, &counter.to_be_bytes()).key(&set);
        let (slot, dot) = (Token::of(&set).slot(), Dot::new(Actor::new(2, 77), counter));
        if is_deleted {
            store.stage_entry(slot, &key, &[dot], &[dot], Entry::default());
        } else {
            let value = Body::New(Value { bytes: "x".into(), meta: Meta::default() });
            let entry = Entry::from_parts(vec![(dot, value)], DotSet::EMPTY);
            store.stage_entry(slot, &key, &[dot], &[], entry);
        }
        if counter % 100 == 0 {
            put_sized(&mut store, "garbage", counter, 500_000);
        }
    }
    (3001..3080).for_each(|counter| put_sized(&mut store, "garbage", counter, 500_000));
    let mut steps = Vec::new();
    while store.is_compacting() {
        let (_, moved) = store.written_bytes();
        if store.compacts() {
            store.compact(Counters::default).expect("all values can be read");
        }
        steps.push(store.written_bytes().1 - moved);
        store.release();
        settle(&mut store);
        make_ahead(&mut store);
    }
    steps
}

#[test]
fn a_large_collection_and_its_deletes_are_moved_in_short_steps() {
    for steps in [false, true].map(steps_that_move_a_set) {
        let (all, longest) = (steps.iter().sum::<u64>(), steps.iter().max().expect("a step"));
        assert!(all > 3000 * 30 && longest * 12 < all, "{steps:?}");
    }
}

/// Replaces a key's value by one of 900 bytes.
pub fn put(store: &mut Store, key: &str, counter: u64) {
    put_for(store, key, counter, None);
}

/// Replaces a key's value by one of 900 bytes with this TTL.
pub fn put_for(store: &mut Store, key: &str, counter: u64, ttl_ms: Option<u64>) {
    put_value(store, key, counter, Meta { ttl_ms, ..Meta::default() }, 900);
}

pub fn put_sized(store: &mut Store, key: &str, counter: u64, size: usize) {
    put_value(store, key, counter, Meta::default(), size);
}

fn put_value(store: &mut Store, key: &str, counter: u64, meta: Meta, size: usize) {
    let key = Key::new("default", key.as_bytes()).expect("a key");
    let (slot, dot) = (Token::of(&key).slot(), Dot::new(Actor::new(1, 77), counter));
    let value = Value { bytes: vec![b'x'; size].into(), meta };
    let entry = Entry::from_parts(vec![(dot, Body::New(value))], DotSet::EMPTY);
    store.stage_entry(slot, &key, &[dot], &[], entry);
    settle(store);
    make_ahead(store);
}

pub fn pointer(store: &Store, key: &str) -> ValuePointer {
    let key = Key::new("default", key.as_bytes()).expect("a key");
    let entry = store.entry(Token::of(&key).slot(), &key).expect("it was put");
    entry.values()[0].1
}

/// Compacts until there is nothing to do, with these counters for the checkpoint.
pub fn compact_as(store: &mut Store, counters: &Counters) {
    while store.is_compacting() {
        if store.compacts() {
            store.compact(|| counters.clone()).expect("all values can be read");
        }
        store.release();
        settle(store);
        make_ahead(store);
    }
}

#[test]
fn a_moved_value_is_as_old_as_it_was() {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = open(&disk);
    put(&mut store, "old", 1);
    drop(store);
    let (mut store, _) = open(&disk);
    put(&mut store, "new", 2);
    let before = [pointer(&store, "old"), pointer(&store, "new")];
    for counter in 3..400 {
        put(&mut store, "other", counter);
        compact_as(&mut store, &Counters::default());
    }
    let after = [pointer(&store, "old"), pointer(&store, "new")];
    assert!(before.iter().zip(after).all(|(before, after)| before.segment < after.segment));
    assert_eq!(after.map(|pointer| store.is_new(pointer)), [false, true]);
}

#[test]
fn a_checkpoint_keeps_the_counters_of_the_process() {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = open(&disk);
    let [slot, other] = [1, 2].map(|number| Slot::new(number).expect("a slot"));
    let key = Key::new("default", b"k").expect("a key");
    // The dot was minted for a hint that is delivered, so only the hint's record names it.
    let delta = Delta::delete(Dot::new(Actor::new(1, 77), 8), DotSet::EMPTY);
    let hint = store.stage_hint(4, other, &key, delta);
    store.stage_hint_done(hint);
    (1..60).for_each(|counter| put(&mut store, "other", counter));
    let reached = BTreeMap::from([(slot, 5), (other, 8)]);
    compact_as(&mut store, &Counters { actor_nonce: 77, reached });
    drop(store);
    let minted = |actor_nonce| {
        let options = Options { last_actor_nonce: Some(actor_nonce), ..SMALL };
        Store::open(disk.clone(), options).expect("it opens").0.minted_by(actor_nonce)
    };
    assert_eq!([slot, other].map(|slot| minted(77).get(&slot).copied()), [Some(5), Some(8)]);
    assert!(minted(76).is_empty());
}

#[test]
fn a_directory_of_format_2_opens() {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = open(&disk);
    for counter in 1..30 {
        let ttl_ms = (counter % 7 == 2).then_some(90_000);
        put_for(&mut store, &format!("k{}", counter % 7), counter, ttl_ms);
    }
    assert_eq!(fixture(2), state(&mut store));
}

#[test]
fn a_corrupt_value_is_moved_unchanged_and_a_corrupt_hint_is_reported() {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = open(&disk);
    put(&mut store, "old", 1);
    let key = Key::new("default", b"old").expect("a key");
    let slot = Token::of(&key).slot();
    let value = Value { bytes: vec![b'y'; 100].into(), ..Value::default() };
    let delta = Delta::put(Dot::new(Actor::new(2, 2), 1), value, DotSet::EMPTY);
    let hint = store.stage_hint(4, slot, &key, delta);
    settle(&mut store);
    let hinted = store.hint(hint).expect("it is kept").delta.values[0].1;
    for pointer in [pointer(&store, "old"), hinted] {
        disk.flip(&format!("{:08}.seg", pointer.segment), 8 * u64::from(pointer.offset + 50));
    }
    (2..60).for_each(|counter| put(&mut store, "other", counter));
    let mut named = None;
    while store.is_compacting() {
        if let Err(value) = store.compact(Counters::default) {
            assert!(named.is_none(), "nothing else is in its way");
            named = value.corrupt_hint;
            store.stage_hint_done(hint);
        }
        store.release();
        settle(&mut store);
        make_ahead(&mut store);
    }
    assert_eq!(named, Some(hint));
    let moved = pointer(&store, "old");
    assert!(moved.segment > 2 && store.read(moved).is_err());
    let original = Value { bytes: vec![b'x'; 900].into(), ..Value::default() };
    assert!(!store.repair_value(moved, &original), "its new batch is valid as it is");
    assert!(pointer(&open(&disk).0, "old") == moved, "the log opens");
}

#[test]
fn bad_sectors_hold_up_compaction_once_and_spoil_only_one_copy_of_the_checkpoint() {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = open(&disk);
    let names = ["a", "b", "c"];
    for (counter, name) in (1..).zip(names) {
        put(&mut store, name, counter);
    }
    for at in names.map(|name| pointer(&store, name)) {
        disk.make_unreadable(&format!("{:08}.seg", at.segment), at.offset.into());
    }
    let mut failures = 0;
    for counter in 4..3000 {
        // A segment with so little garbage is compacted only once it is overdue.
        if counter < 2000 {
            put(&mut store, "other", counter);
        }
        failures += u32::from(store.compact(Counters::default).is_err());
        store.release();
        settle(&mut store);
        make_ahead(&mut store);
    }
    assert_eq!((store.is_compacting(), failures), (false, 1));
    assert!(
        names.iter().all(|name| store.read(pointer(&store, name)).is_err()),
        "known as damaged"
    );

    disk.make_unreadable("checkpoint-1.note", 0);
    assert_eq!(pointer(&open(&disk).0, "other"), pointer(&store, "other"));
    disk.make_unreadable("checkpoint-2.note", 0);
    assert!(matches!(Store::open(disk, SMALL).map(|_| ()), Err(StoreError::Damaged { .. })));
}

/// A bad sector under the only copy of a value must not block compaction for ever.
#[test]
fn an_unreadable_value_is_given_up_after_some_attempts() {
    for is_hint in [false, true] {
        let disk = MemoryDisk::new(0);
        let (mut store, _) = open(&disk);
        let key = Key::new("default", b"old").expect("a key");
        let hint = is_hint.then(|| {
            let value = Value { bytes: vec![b'y'; 100].into(), ..Value::default() };
            let delta = Delta::put(Dot::new(Actor::new(2, 2), 1), value, DotSet::EMPTY);
            store.stage_hint(4, Token::of(&key).slot(), &key, delta)
        });
        if !is_hint {
            put(&mut store, "old", 1);
        }
        (2..60).for_each(|counter| put(&mut store, "other", counter));
        let (mut tries, mut dropped) = (0, None);
        for _ in 0..1000 {
            disk.fail_next(DiskCall::Read);
            let step = store.compact(Counters::default);
            disk.heal();
            if let Err(value) = step {
                tries += 1;
                dropped = value.corrupt_hint;
                dropped.into_iter().for_each(|hint| store.stage_hint_done(hint));
            }
            store.release();
            settle(&mut store);
            make_ahead(&mut store);
            if !store.is_compacting() {
                break;
            }
        }
        assert!(!store.is_compacting(), "the log was emptied");
        assert_eq!((tries, dropped), (if is_hint { 10 } else { 9 }, hint));
        if !is_hint {
            let moved = pointer(&store, "old");
            assert!(moved.segment > 2 && store.read(moved).is_err(), "it is known to be damaged");
            assert!(pointer(&open(&disk).0, "old") == moved, "the log opens");
        }
    }
}

#[test]
fn small_siblings_in_several_segments_do_not_keep_compaction_going() {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = open(&disk);
    // Each record of this key takes half of a segment, and only adds one small sibling.
    let key = Key::new("default", &[b'k'; 2_200]).expect("a key");
    let slot = Token::of(&key).slot();
    for member in 1..=6 {
        let dot = Dot::new(Actor::new(member, 1), 1);
        let before = store.entry(slot, &key).unwrap_or_default();
        let kept = before.values().iter().map(|(dot, pointer)| (*dot, Body::Kept(*pointer)));
        let values = kept.chain([(dot, Body::New(Value::default()))]).collect();
        store.stage_entry(slot, &key, &[dot], &[], Entry::from_parts(values, DotSet::EMPTY));
        settle(&mut store);
        make_ahead(&mut store);
    }
    let before = state(&mut store);
    let mut writer = Writer::new(0, 0);
    for _ in 0..1_000 {
        step(&mut store, &mut writer);
        settle(&mut store);
        make_ahead(&mut store);
    }
    assert!(!store.is_compacting());
    assert_eq!(state(&mut store), before);
}
