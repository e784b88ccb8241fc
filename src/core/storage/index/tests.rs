//! The index on the disk: its memory is a cache, a start replays little, and whatever happens to its
//! files costs no key.

use std::collections::BTreeMap;
use std::ops::Range;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove_protocol::causality::{Actor, Delta, Dot, DotSet, Entry, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::{Slot, Token};
use ringdove_protocol::rules::without;
use ringdove_protocol::types::{DataType, Subkey};

use crate::storage::{
    Body, Counters, Fault, IndexFiles, IndexOptions, MemoryDisk, Options, Store, VictimSegments,
};

const CACHE_BYTES: u64 = 40_000;
const INDEX: IndexOptions =
    IndexOptions { is_on_disk: true, memory: CACHE_BYTES, ..IndexOptions::IN_MEMORY };

/// A store, and the dot of each key that it must have.
struct Indexed {
    disk: MemoryDisk,
    store: Store,
    model: BTreeMap<Key, Dot>,
    counter: u64,
}

fn open(disk: &MemoryDisk, index: IndexOptions) -> Store {
    let options = Options { index, ..Options::with_segments(64 << 10) };
    Store::open(disk.clone(), options).expect("it opens").0
}

fn key(number: u32) -> Key {
    Key::new("default", format!("key {number}").as_bytes()).expect("a key")
}

fn index_files(disk: &MemoryDisk) -> Vec<(String, Vec<u8>)> {
    let is_of_index = |name: &str| name == "index.note" || name.ends_with(".run");
    disk.contents().into_iter().filter(|(name, _)| is_of_index(name)).collect()
}

fn overwrite(disk: &MemoryDisk, name: &str, bytes: &[u8]) {
    disk.create(name, &mut |out| out.write_all(bytes)).expect("there is room");
}

impl Indexed {
    fn new(index: IndexOptions) -> Self {
        let disk = MemoryDisk::new(0);
        Indexed { store: open(&disk, index), disk, model: BTreeMap::new(), counter: 0 }
    }

    /// The same keys on a copy of the disk, after `change` has been made to it.
    fn reopened(&self, change: impl FnOnce(&MemoryDisk)) -> Self {
        let disk = self.disk.copy(1);
        change(&disk);
        let model = self.model.clone();
        Indexed { store: open(&disk, INDEX), disk, model, counter: self.counter }
    }

    fn stage(&mut self, key: Key, exists: bool) {
        self.counter += 1;
        let dot = Dot::new(Actor::new(1, 1), self.counter);
        let values = Vec::from_iter(exists.then(|| (dot, Body::New(Value::default()))));
        let entry = Entry::from_parts(values, DotSet::EMPTY);
        self.store.stage_entry(Token::of(&key).slot(), &key, &[dot], &[], entry);
        match exists {
            true => self.model.insert(key, dot),
            false => self.model.remove(&key),
        };
    }

    /// Writes or deletes keys, and lets the index and compaction keep up.
    fn write(&mut self, numbers: Range<u32>, exists: bool) {
        for number in numbers {
            self.stage(key(number), exists);
            if number % 50 == 0 {
                self.tend();
            }
        }
        self.tend();
    }

    /// Appends and fsyncs all that is staged.
    fn settle(&mut self) {
        if let Some(job) = self.store.flush().expect("it can be appended") {
            job.run().expect("it can be synced");
            self.store.on_synced(job.upto);
        }
    }

    /// Does all background work. Returns whether every job of the index has succeeded.
    fn tend(&mut self) -> bool {
        for _ in 0..10_000 {
            self.settle();
            self.store.tend_index(Counters::default);
            if let Some(job) = self.store.index_job() {
                let done = job.run();
                let has_failed = done.error().is_some();
                self.store.on_index_job(done);
                if has_failed {
                    return false;
                }
            } else if !self.store.must_tend_index() {
                return true;
            }
        }
        panic!("the index never comes to rest")
    }

    fn compact(&mut self) {
        for _ in 0..10_000 {
            if self.store.compacts() {
                self.store.compact(Counters::default).expect("all values can be read");
            }
            if self.store.emptied().is_some() {
                self.store.release();
            }
            self.tend();
            while let Some(job) = self.store.segment_job() {
                self.store.on_segment(job.run());
            }
            if !self.store.compacts() && !self.store.is_compacting() {
                return;
            }
        }
        panic!("compaction never ends")
    }

    #[track_caller]
    fn check(&mut self) {
        while !self.store.sort_names() {}
        for from in [0, 1, 350, 899].map(|number| key(number).to_name()) {
            let names =
                self.store.names_from(&from).filter_map(|(name, exists)| exists.then_some(name));
            let expected = self.model.keys().map(Key::to_name).filter(|name| *name >= from);
            assert!(names.eq(expected), "the names differ from the model");
        }
        let walked = self.store.occupied().flat_map(|slot| self.store.walk(slot, None));
        let walked = walked.map(|((_, key), entry)| (key, entry.values()[0].0));
        assert!(BTreeMap::from_iter(walked) == self.model, "a walk differs from the model");
        assert_eq!(self.store.key_count(), self.model.len() as u64);
        for key in (0..1_000).step_by(7).map(key) {
            let entry = self.store.entry(Token::of(&key).slot(), &key);
            assert_eq!(entry.map(|it| it.values()[0].0), self.model.get(&key).copied());
        }
    }
}

/// A store with several runs, which overwrite and delete each other's rows.
fn with_runs() -> Indexed {
    let mut it = Indexed::new(INDEX);
    it.write(0..900, true);
    it.write(100..400, true);
    it.write(300..600, false);
    assert!(it.store.index_stats().runs > 1);
    it
}

#[test]
fn many_more_keys_than_the_cache_holds_stay_readable_in_its_memory() {
    let mut it = Indexed::new(INDEX);
    for first in (0..10_000).step_by(1_000) {
        it.write(first..first + 1_000, true);
        assert!(it.store.memory() <= CACHE_BYTES, "{} bytes", it.store.memory());
    }
    it.write(0..7_000, false);
    let used = it.disk.used();
    it.compact();
    assert!(it.disk.used() < used);
    it.check();
    assert!(it.store.index_stats().runs <= 16);

    let mut reopened = it.reopened(|_| ());
    reopened.check();
    assert_eq!(reopened.store.index_stats().rebuilds, 0);
    let mut rebuilt = it.reopened(|disk| overwrite(disk, "index.note", b""));
    assert!(rebuilt.store.memory() <= CACHE_BYTES, "a rebuild keeps to the cache, too");
    rebuilt.check();
}

#[test]
fn unsaved_changes_hold_up_new_keys_at_their_limit_and_overwrites_soon_after() {
    let mut it = Indexed::new(INDEX);
    it.store.limit_unsaved_memory(10_000);
    let mut numbers = 0..1_000;
    let mut write_until = |it: &mut Indexed, is_done: fn(&Store) -> bool| {
        while !is_done(&it.store) {
            it.stage(key(numbers.next().expect("the limit is reached")), true);
        }
        it.store.memory_by_part().unsaved
    };
    assert!((10_000..10_200).contains(&write_until(&mut it, Store::is_index_behind)));
    assert!((15_000..15_200).contains(&write_until(&mut it, Store::is_index_far_behind)));
    it.tend();
    assert!(!it.store.is_index_behind());
}

#[test]
fn a_start_replays_a_bounded_part_of_the_log_and_nothing_after_a_clean_stop() {
    // Without a limit on memory, all that is replayed stays cached and can be counted.
    let index = IndexOptions { memory: u64::MAX, replay_bytes: 4 << 20, ..INDEX };
    let mut it = Indexed::new(index);
    it.write(0..130_000, true);
    let after_crash = open(&it.disk.copy(0), index).memory();
    assert!(after_crash > 0 && after_crash < it.store.memory() / 2, "{after_crash} bytes");
    it.store.save_index(Counters::default).expect("there is room");
    let after_stop = open(&it.disk.copy(0), index);
    assert_eq!((after_stop.memory(), after_stop.key_count()), (0, 130_000));
}

#[test]
fn a_damaged_or_missing_file_of_the_index_is_rebuilt() {
    let it = with_runs();
    let in_use = it.reopened(|_| ()).disk;
    for (name, bytes) in index_files(&in_use) {
        let bits = bytes.len() as u64 * 8;
        let mut damaged = vec![
            it.reopened(|disk| overwrite(disk, &name, &bytes[..bytes.len() / 2])),
            it.reopened(|disk| overwrite(disk, &name, &vec![0; bytes.len()])),
        ];
        let flipped = (0..bits).step_by(bits as usize / 12);
        damaged.extend(flipped.map(|bit| it.reopened(|disk| disk.flip(&name, bit))));
        for mut one in damaged {
            one.check();
            assert_eq!(one.store.index_stats().rebuilds, 1, "{name}");
        }
        it.reopened(|disk| disk.remove(&name).expect("it exists")).check();
    }
}

#[test]
fn a_start_that_rebuilds_the_index_finds_the_damage_in_an_old_segment() {
    let disk = with_runs().disk.copy(0);
    disk.flip("00000001.seg", 8_000);
    assert_eq!(open(&disk, INDEX).key_count(), 600);
    let index = IndexOptions { is_rebuilt: true, ..INDEX };
    let opened = Store::open(disk, Options { index, ..Options::with_segments(64 << 10) });
    assert!(matches!(opened, Err(crate::storage::StoreError::Damaged { .. })));
}

#[test]
fn a_run_that_is_damaged_while_the_store_is_open_is_rebuilt_without_the_later_changes() {
    let mut it = with_runs().reopened(|_| ());
    (0..20).for_each(|number| it.stage(key(number), false));
    let runs = index_files(&it.disk).into_iter().filter(|(name, _)| name.ends_with(".run"));
    runs.for_each(|(name, bytes)| overwrite(&it.disk, &name, &vec![0; bytes.len()]));
    it.check();
    assert_eq!(it.store.index_stats().rebuilds, 1);
    it.write(2_000..2_200, true);
    let mut reopened = it.reopened(|_| ());
    reopened.check();
    assert_eq!(reopened.store.index_stats().rebuilds, 0);
}

#[test]
fn the_index_of_another_time_or_another_log_is_not_believed() {
    let earlier = with_runs();
    // Both copies get the same numbers of batches, with other keys.
    let [own, other] = [1_000, 2_000].map(|first| {
        let mut copy = earlier.reopened(|_| ());
        copy.write(first..first + 300, true);
        copy
    });
    let put_over = |from: &Indexed, disk: &MemoryDisk| {
        index_files(&from.disk).iter().for_each(|(name, bytes)| overwrite(disk, name, bytes));
    };
    own.reopened(|disk| put_over(&earlier, disk)).check();
    own.reopened(|disk| put_over(&other, disk)).check();
    earlier.reopened(|disk| put_over(&own, disk)).check();
}

#[test]
fn a_full_disk_or_a_failing_call_during_a_cut_or_a_merge_loses_nothing() {
    let base = with_runs();
    let prepared = || {
        let mut it = base.reopened(|_| ());
        (0..900).for_each(|number| it.stage(key(number), number % 3 > 0));
        it.settle();
        it
    };
    let mut undisturbed = prepared();
    let calls_before = undisturbed.disk.calls();
    assert!(undisturbed.tend() && undisturbed.store.index_stats().merges > 0);
    let check = |mut it: Indexed| {
        it.disk.heal();
        it.reopened(MemoryDisk::power_loss).check();
        it.check();
        assert!(it.tend() && !it.store.is_index_failing());
        it.reopened(|_| ()).check();
    };
    let mut failures = 0;
    for call in 1..=undisturbed.disk.calls() - calls_before {
        let mut it = prepared();
        it.disk.fail_call(call, Fault::Once);
        failures += u32::from(!it.tend());
        check(it);
    }
    assert!(failures > 2);
    let mut it = prepared();
    it.disk.set_capacity(it.disk.used());
    assert!(!it.tend() && it.store.is_index_failing());
    check(it);
}

#[test]
fn a_power_failure_during_a_cut_leaves_a_manifest_that_fits_the_log() {
    let mut it = with_runs();
    (1_000..1_300).for_each(|number| it.stage(key(number), true));
    it.store.flush().expect("it can be appended");
    while it.store.must_tend_index() {
        it.store.tend_index(Counters::default);
    }
    if let Some(job) = it.store.index_job() {
        it.store.on_index_job(job.run());
    }
    assert_eq!(open(&it.disk.durable_copy(0), INDEX).index_stats().rebuilds, 0);
}

#[test]
fn a_removed_key_stays_removed_when_only_the_newer_runs_are_merged() {
    let mut it = Indexed::new(INDEX);
    it.write(0..5_000, true);
    it.write(0..100, false);
    let merges = it.store.index_stats().merges;
    it.write(5_000..6_000, true);
    assert!(it.store.index_stats().merges > merges);
    it.check();
}

#[test]
fn the_rows_of_a_slot_that_was_reset_stay_hidden() {
    let mut it = with_runs();
    let slot = Token::of(&key(0)).slot();
    it.store.stage_slot_reset(slot);
    it.model.retain(|key, _| Token::of(key).slot() != slot);
    // The runs are asked about a slot only when it has evicted something again.
    let neighbour = (10_000..).map(key).find(|it| Token::of(it).slot() == slot);
    it.stage(neighbour.expect("every slot has keys"), true);
    it.write(2_000..2_200, true);
    it.reopened(|_| ()).check();
    it.write(3_000..6_000, true);
    it.check();
}

#[test]
fn the_names_outlast_a_reset_of_the_first_slot() {
    let mut it = Indexed::new(INDEX);
    let in_first = (0..).map(key).find(|it| Token::of(it).slot() == Slot::FIRST);
    it.stage(in_first.expect("every slot has keys"), true);
    it.write(0..900, true);
    it.store.stage_slot_reset(Slot::FIRST);
    it.model.retain(|key, _| Token::of(key).slot() != Slot::FIRST);
    it.write(1_000..5_000, true);
    it.check();
}

#[test]
fn the_newest_change_of_a_name_counts_across_many_chunks() {
    let mut it = Indexed::new(IndexOptions { memory: u64::MAX, ..INDEX });
    it.write(0..20_000, true);
    it.write(5_000..19_000, false);
    it.check();
    it.write(10_000..12_000, true);
    assert_eq!(it.store.index_stats().runs, 0);
    it.check();
}

#[test]
fn every_rule_is_needed_by_its_test() {
    macro_rules! by_name {
        ($($test:ident),*) => { [$((stringify!($test), $test as fn())),*] };
    }
    let tests = by_name!(
        the_names_outlast_a_reset_of_the_first_slot,
        the_index_of_another_time_or_another_log_is_not_believed,
        a_power_failure_during_a_cut_leaves_a_manifest_that_fits_the_log,
        a_removed_key_stays_removed_when_only_the_newer_runs_are_merged,
        the_rows_of_a_slot_that_was_reset_stay_hidden
    );
    for &(rule, name) in ringdove_protocol::testing::guards::INDEX_TESTS {
        let (_, test) = tests.into_iter().find(|(other, _)| *other == name).expect(name);
        let ended = std::panic::catch_unwind(|| without(rule, test));
        assert!(ended.is_err(), "{name} passes without {rule:?}");
    }
}

#[test]
fn a_lookup_among_deleted_members_does_not_pass_them_all() {
    let parent = key(0);
    let mut indexed = Indexed::new(INDEX);
    (0..10_000).for_each(|number| indexed.stage(member(number), true));
    indexed.tend();
    let mut indexed = indexed.reopened(|_| {});
    let token = Token::of(&parent);
    let from = Subkey::first_position(&parent);
    let members = Vec::from_iter(indexed.store.subkeys(token, &from).map(|it| it.0.into_owned()));
    // Enough are left that the collection is not cached as a whole.
    members[..8_000].iter().for_each(|it| indexed.stage(it.clone(), false));
    let calls_for = |look: &dyn Fn()| {
        let before = indexed.disk.calls();
        look();
        indexed.disk.calls() - before
    };
    let first = &members[0];
    let end = || Some(Subkey::end_of_cell(first));
    let for_all = calls_for(&|| assert!(indexed.store.subkeys(token, first).next().is_some()));
    let for_one = calls_for(&|| {
        assert!(indexed.store.entry_at(token, first).is_none());
        assert!(indexed.store.subkeys_before(token, first, &end).all(|it| *it.0 != *first));
    });
    assert!(10 * for_one < for_all, "{for_one} of {for_all}");
}

/// A member of one large set, all of which are in one slot.
fn member(number: u32) -> Key {
    Subkey::member(DataType::Set, &number.to_be_bytes()).key(&key(0))
}

impl Indexed {
    /// Deletes a key with a dot that stays in the delete log.
    fn stage_logged_delete(&mut self, key: Key) {
        self.counter += 1;
        let dot = [Dot::new(Actor::new(1, 1), self.counter)];
        self.store.stage_entry(Token::of(&key).slot(), &key, &dot, &dot, Entry::default());
        self.model.remove(&key);
    }

    /// Takes one step of the index's work. Returns whether that has written a cut.
    fn step(&mut self) -> bool {
        self.settle();
        self.store.tend_index(Counters::default);
        let before = self.store.index_stats().flushes;
        if let Some(job) = self.store.index_job() {
            self.store.on_index_job(job.run());
        }
        self.store.index_stats().flushes > before
    }

    /// Checks that a start from the manifest gives what a replay of the whole log gives.
    #[track_caller]
    fn check_against_log(&mut self) {
        self.settle();
        let state = |store: &mut Store| {
            while !store.sort_names() {}
            let entries = Vec::from_iter(store.occupied().flat_map(|slot| store.walk(slot, None)));
            let deletes = Vec::from_iter(store.occupied().flat_map(|slot| store.deletes(slot)));
            let names = Vec::from_iter(store.names_from(&[]).filter(|(_, exists)| *exists));
            let hints = Vec::from_iter(store.hints().map(|(id, head)| (id, head.key)));
            (entries, deletes, names, hints, store.entry_count(), store.log_bytes().1)
        };
        let mut resumed = open(&self.disk.copy(0), INDEX);
        assert_eq!(resumed.index_stats().rebuilds, 0);
        let mut replayed = open(&self.disk.copy(0), IndexOptions { is_rebuilt: true, ..INDEX });
        assert!(state(&mut resumed) == state(&mut replayed));
        assert_eq!(resumed.entry_count(), self.model.len() as u64);
    }
}

#[test]
fn a_cut_stops_within_a_slot_and_is_of_one_moment_whatever_changes_meanwhile() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut it = Indexed::new(INDEX);
    (0..2_000).for_each(|number| it.stage(member(number), true));
    (0..500).for_each(|number| it.stage_logged_delete(member(number)));
    let slot = Token::of(&key(0)).slot();
    for _ in 0..6 {
        let mut steps = 0;
        while !it.step() {
            steps += 1;
            for _ in 0..10 {
                let member = member(rng.random_range(0..2_500));
                match rng.random_range(0..20) {
                    0..8 => it.stage(member, true),
                    8..12 => it.stage(member, false),
                    12..19 => it.stage_logged_delete(member),
                    _ => {
                        let oldest = it.store.deletes(slot).take(3).last().map(|(dot, _)| dot);
                        it.store.stage_mark(slot, &oldest.map_or(DotSet::EMPTY, DotSet::up_to));
                    }
                }
            }
        }
        assert!(steps > 10, "{steps} steps");
        it.check_against_log();
    }
}

#[test]
fn a_cut_copies_many_hints_in_steps_although_some_come_and_go() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut it = Indexed::new(INDEX);
    let add_hint = |store: &mut Store, number: u32| {
        let delta = Delta::delete(Dot::new(Actor::new(2, 1), (number + 1).into()), DotSet::EMPTY);
        store.stage_hint(3, Token::of(&key(number)).slot(), &key(number), delta)
    };
    let mut hints = Vec::from_iter((0..5_000).map(|number| add_hint(&mut it.store, number)));
    (0..200).for_each(|number| it.stage(member(number), true));
    let mut steps = 0;
    while !it.step() {
        steps += 1;
        assert!(steps < 1_000, "no cut is written");
        for _ in 0..10 {
            it.store.stage_hint_done(hints.swap_remove(rng.random_range(0..hints.len())));
            hints.push(add_hint(&mut it.store, 5_000 + steps));
        }
    }
    assert!(steps > 25, "{steps} steps");
    it.check_against_log();
}

#[test]
fn a_large_slot_is_gone_at_once_and_is_dropped_in_steps() {
    for (steps_before, is_written_again) in [(0, false), (3, false), (0, true), (3, true)] {
        let mut it = with_runs();
        (0..3_000).for_each(|number| it.stage(member(number), true));
        it.tend();
        (0..200).for_each(|number| it.stage_logged_delete(member(number)));
        // A cut is in progress after these.
        (0..steps_before).for_each(|_| assert!(!it.step()));
        let slot = Token::of(&key(0)).slot();
        it.store.stage_slot_reset(slot);
        it.model.retain(|key, _| Token::of(key).slot() != slot);
        assert_eq!(it.store.walk(slot, None).count(), 0);
        (0..20).for_each(|_| _ = it.step());
        assert!(it.store.dropping_entries() >= 2_800);
        if is_written_again {
            it.stage(key(0), true);
        }
        it.check_against_log();
        it.write(2_000..2_300, true);
        assert_eq!(it.store.dropping_entries(), 0);
        assert!(it.store.memory() <= CACHE_BYTES);
        it.check();
        it.check_against_log();
    }
}

#[test]
fn the_search_of_compaction_counts_the_removed_rows_that_it_passes() {
    let mut it = Indexed::new(INDEX);
    (0..3_000).for_each(|number| it.stage(member(number), true));
    it.tend();
    (1..3_000).for_each(|number| it.stage(member(number), false));
    let slot = Token::of(&key(0)).slot();
    let found = it.store.index.victim_keys(slot, None, &VictimSegments(Vec::new()), 100);
    assert_eq!(found.looked, 100);
    assert!(found.reached.is_some());
}
