//! Full disks: staged data wait for space, acknowledged data stay, and the log still opens.

use rand::rngs::ChaCha8Rng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use ringdove_core::storage::{
    Body, Counters, Disk, IndexOptions, MemoryDisk, Options, RealDisk, Store,
};
use ringdove_protocol::causality::{Actor, Dot, DotSet, Entry, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::testing::histories;

use crate::oracle::{Writer, state};
use crate::{SMALL, make_ahead, open, settle};

/// A copy-on-write file system needs new blocks for overwrites, so when it is full it also refuses
/// writes to existing segments.
#[test]
fn a_write_that_finds_no_room_waits_for_it_and_loses_nothing() {
    let mut repaired = 0;
    for seed in 0..40 {
        let disk = MemoryDisk::new(seed);
        let (mut store, _) = open(&disk);
        let mut writer = Writer::new(seed, 300);
        let change = |store: &mut Store, writer: &mut Writer| {
            for _ in 0..4 {
                writer.change(store);
                settle(store);
            }
        };
        for _ in 0..5 {
            change(&mut store, &mut writer);
            let acknowledged = store.synced().0;
            disk.refuse_overwrites();
            change(&mut store, &mut writer);
            assert!(store.unwritten() && store.no_room_for(0).is_some(), "new writes are refused");
            assert_eq!((store.poisoned(), store.synced().0), (None, acknowledged));
            assert_eq!(state(&mut store), writer.state, "all that was staged can be read");

            // The process is killed, and starts again while the disk is still full.
            let killed = disk.copy(seed);
            killed.refuse_overwrites();
            let (mut again, batches) = open(&killed);
            assert!(batches >= acknowledged, "{acknowledged} batches were acknowledged");
            assert_eq!(state(&mut again), writer.at[&batches]);
            settle(&mut again);
            repaired += u64::from(again.synced().0 < batches);
            killed.make_room();
            settle(&mut again);
            assert_eq!((again.append_blocked(), again.synced().0), (None, batches));
            drop(again);
            killed.power_loss();
            assert_eq!(state(&mut open(&killed).0), writer.at[&batches]);

            disk.make_room();
            settle(&mut store);
            assert!(
                !store.unwritten() && store.no_room_for(0).is_none(),
                "it recovers without a restart"
            );
        }
        drop(store);
        disk.power_loss();
        assert_eq!(state(&mut open(&disk).0), writer.state);
    }
    assert!(repaired > 40, "only {repaired} logs were opened that had to be mended later");
}

/// If the rename succeeds and the fsync of the directory fails, the segment exists although its
/// creation failed.
#[test]
fn a_segment_that_is_there_is_used_although_making_it_failed() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut disk = RealDisk::open(directory.path()).expect("it opens");
    let mut twin = MemoryDisk::new(1);
    disk.create("00000001.seg", u64::from(SMALL.segment_bytes)).expect("made");
    twin.create("00000001.seg", u64::from(SMALL.segment_bytes)).expect("made");
    disk.create("00000001.seg", u64::from(SMALL.segment_bytes)).expect("taken as it is");
    twin.create("00000001.seg", u64::from(SMALL.segment_bytes)).expect("taken as it is");
    for seed in 0..20 {
        let disk = MemoryDisk::new(seed);
        let (mut store, _) = open(&disk);
        let looked = store.segment_job().expect("the free space is looked at first").run();
        store.on_segment(looked);
        disk.fail_next(ringdove_core::storage::DiskCall::Make);
        let failed = store.segment_job().expect("a new log wants one").run();
        assert!(failed.result.is_err());
        store.on_segment(failed);
        assert!(store.no_room_for(100).is_some());
        let again = store.segment_job().expect("tried again").run();
        store.on_segment(again);
        assert_eq!(store.no_room_for(100), None, "seed {seed}");
    }
}

/// Writes a value if the store has room for it, and returns whether it did.
fn offer(store: &mut Store, counter: u64) -> bool {
    let bytes = 700 + store.reserve();
    if store.low_space().is_some() || store.no_room_for(bytes).is_some() {
        return false;
    }
    let key = Key::new("default", format!("k{}", counter % 40).as_bytes()).expect("a key");
    let dot = Dot::new(Actor::new(1, 1), counter);
    let value = Value { bytes: vec![b'x'; 300].into(), ..Value::default() };
    let entry = Entry::from_parts(vec![(dot, Body::New(value))], DotSet::EMPTY);
    store.stage_entry(Token::of(&key).slot(), &key, &[dot], &[], entry);
    true
}

#[test]
fn a_disk_that_fills_with_old_data_takes_values_again_by_itself() {
    for seed in histories::some_of(0..20) {
        let disk = MemoryDisk::new(seed);
        disk.set_capacity((15 + seed % 5) * u64::from(SMALL.segment_bytes));
        let (mut store, _) = open(&disk);
        let (mut counter, mut refused) = (1, 0);
        while counter < 3000 {
            counter += u64::from(offer(&mut store, counter));
            settle(&mut store);
            make_ahead(&mut store);
            let mut steps = 0;
            while !offer(&mut store, counter) {
                (refused, steps) = (refused + 1, steps + 1);
                let usage = (store.log_bytes(), disk.used(), store.low_space().map(str::to_owned));
                assert!(steps < 300, "seed {seed}: no value is taken after {counter}: {usage:?}");
                tidy(&mut store);
            }
            counter += 1;
        }
        assert!(refused > 0, "seed {seed}: the disk was never nearly full");
        settle(&mut store);
        assert!(!store.unwritten());
        let expected = state(&mut store);
        assert_eq!(expected.entries.len(), 40);
        drop(store);
        assert!(state(&mut open(&disk).0) == expected, "seed {seed}");
    }
}

#[test]
fn a_copy_slows_down_near_the_headroom_and_speeds_up_when_the_disk_has_grown() {
    let disk = MemoryDisk::new(0);
    let options = Options::with_segments(1 << 20);
    let (mut store, _) = Store::open(disk.clone(), options).expect("it opens");
    settle(&mut store);
    let mut check = |free_bytes: u64| {
        disk.set_capacity(disk.used() + free_bytes);
        store.watch_headroom(true);
        while let Some(job) = store.segment_job() {
            store.on_segment(job.run());
        }
        (store.is_near_headroom(), store.lacks_headroom())
    };
    assert_eq!(check(50 << 20), (true, false));
    assert_eq!(check(1 << 20), (true, true));
    assert_eq!(check(50 << 20), (true, false));
    assert_eq!(check(1 << 30), (false, false));
}

/// Segments get longer as the log grows, so the next one may not fit into the remaining space.
#[test]
fn a_full_disk_is_emptied_by_deletes() {
    for mib in [22, 45, 60, 75] {
        let disk = MemoryDisk::new(0);
        disk.set_capacity(mib << 20);
        let options = Options::with_segments(64 << 20);
        let (mut store, _) = Store::open(disk.clone(), options).expect("it opens");
        let key =
            |number: u64| Key::new("default", format!("k{number}").as_bytes()).expect("a key");
        let mut dots = (1..).map(|counter| Dot::new(Actor::new(1, 1), counter));
        let mut write = |store: &mut Store, number: u64, value: Option<usize>| {
            let (key, dot) = (key(number), dots.next().expect("a dot"));
            let value =
                value.map(|len| Value { bytes: vec![b'x'; len].into(), ..Value::default() });
            let values = value.map(|value| (dot, Body::New(value))).into_iter().collect();
            let entry = Entry::from_parts(values, DotSet::EMPTY);
            store.stage_entry(Token::of(&key).slot(), &key, &[dot], &[], entry);
        };
        let has_room = |store: &Store, value: usize| {
            store.low_space().is_none()
                && store.no_room_for(value as u64 + 600 + store.reserve()).is_none()
        };
        let len = if mib == 45 { 300_000 } else { 2_000 };
        let mut keys = 0;
        while has_room(&store, len) {
            (0..10_000_usize.div_ceil(len))
                .for_each(|at| write(&mut store, keys + at as u64, Some(len)));
            keys += 10_000_usize.div_ceil(len) as u64;
            settle(&mut store);
            make_ahead(&mut store);
        }
        assert!(disk.used() > (mib << 20) / 3, "{mib} MiB: {} were used", disk.used());
        for number in 0..keys {
            let mut steps = 0;
            while store.no_room_for(600).is_some() {
                steps += 1;
                assert!(steps < 20_000, "{mib} MiB: {number} of {keys} could be deleted");
                tidy(&mut store);
            }
            write(&mut store, number, None);
            if number % 20 == 0 {
                settle(&mut store);
                make_ahead(&mut store);
            }
        }
        for _ in 0..20_000 {
            if has_room(&store, len) {
                break;
            }
            tidy(&mut store);
        }
        assert!(has_room(&store, len), "{mib} MiB: {:?}", (store.low_space(), disk.used()));
    }
}

/// A store whose index is on its small disk too, used as a shard uses it.
struct IndexedStore {
    disk: MemoryDisk,
    store: Store,
    counter: u64,
}

impl IndexedStore {
    fn open(disk: MemoryDisk, memory: u64, counter: u64) -> Self {
        let index = IndexOptions { is_on_disk: true, memory, ..IndexOptions::IN_MEMORY };
        let options = Options { index, ..Options::with_segments(32 << 10) };
        let (store, _) = Store::open(disk.clone(), options).expect("it opens");
        let mut opened = IndexedStore { disk, store, counter };
        opened.work();
        opened
    }

    /// Writes a value of this length, or a delete, unless a shard would refuse that.
    fn try_write(&mut self, key: &Key, value: Option<usize>) -> bool {
        let bytes = (512 + key.as_bytes().len()) as u64;
        let refusal = match value {
            Some(len) => {
                let bytes = bytes + len as u64 + self.store.reserve();
                self.store.low_space().or(self.store.no_room_for(bytes))
            }
            None => self.store.no_room_for_deletes().or(self.store.no_room_for(bytes)),
        };
        if refusal.is_some() {
            return false;
        }
        self.counter += 1;
        let dot = Dot::new(Actor::new(1, 1), self.counter);
        let value = value.map(|len| Value { bytes: vec![b'x'; len].into(), ..Value::default() });
        let values = value.map(|value| (dot, Body::New(value))).into_iter().collect();
        let entry = Entry::from_parts(values, DotSet::EMPTY);
        self.store.stage_entry(Token::of(key).slot(), key, &[dot], &[], entry);
        true
    }

    /// Takes one step of all background work.
    fn work(&mut self) {
        tidy(&mut self.store);
        self.store.tend_index(Counters::default);
        if let Some(job) = self.store.index_job() {
            self.store.on_index_job(job.run());
        }
    }

    /// Lets the background work go on until `succeeds`.
    fn retry(&mut self, mut succeeds: impl FnMut(&mut Self) -> bool) -> bool {
        (0..20_000).any(|_| {
            succeeds(self) || {
                self.work();
                false
            }
        })
    }
}

/// With long keys the index is larger than the log. With short values a tombstone is larger than the
/// record that it cancels. And deletes that outrun compaction must leave it room.
#[test]
fn a_disk_that_the_index_has_helped_to_fill_is_emptied_by_deletes_in_any_order() {
    // Seed 14 is the first that needs the room for compaction passes.
    for seed in histories::some_of(0..120).chain([14]) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let (key_len, value_len) =
            [(40, 10), (1_000, 500), (1_000, 10), (8, 600)][seed as usize % 4];
        let memory = [32 << 10, 256 << 10, u64::MAX][rng.random_range(0..3)];
        let capacity = rng.random_range(600 << 10..2 << 20);
        let disk = MemoryDisk::new(seed);
        disk.set_capacity(capacity);
        let mut it = IndexedStore::open(disk, memory, 0);
        let mut keys = Vec::new();
        let mut refusals = 0;
        while refusals < 50 {
            let name = Vec::from_iter((0..key_len).map(|_| rng.random_range(b'a'..=b'z')));
            let key = Key::new("default", &name).expect("a key");
            let is_written = it.try_write(&key, Some(value_len));
            refusals = if is_written { 0 } else { refusals + 1 };
            keys.extend(is_written.then_some(key));
            if !is_written || keys.len() % 4 == 0 {
                it.work();
            }
        }
        assert!(keys.len() > 40, "seed {seed}: only {} keys fit", keys.len());
        match seed % 3 {
            0 => {}
            1 => keys.reverse(),
            _ => keys.shuffle(&mut rng),
        }
        let deletes_per_step = [1, 10, 1_000][rng.random_range(0..3)];
        let restart_at = rng.random_range(0..2 * keys.len());
        for (number, key) in keys.iter().enumerate() {
            let is_deleted = it.retry(|it| it.try_write(key, None));
            assert!(
                is_deleted,
                "seed {seed}: {number} of {}: {:?}",
                keys.len(),
                it.store.low_space()
            );
            if number % deletes_per_step == 0 {
                it.work();
            }
            if number == restart_at {
                settle(&mut it.store);
                let IndexedStore { disk, store, counter } = it;
                drop(store);
                it = IndexedStore::open(disk, memory, counter);
            }
        }
        let takes_values = |it: &mut IndexedStore| {
            !it.store.is_index_failing() && it.try_write(&keys[0], Some(value_len))
        };
        assert!(it.retry(takes_values), "seed {seed}: {:?}", it.store.low_space());
        assert_eq!(it.store.key_count(), 1, "seed {seed}");
    }
}

/// Runs one compaction step, an fsync and the next background job.
fn tidy(store: &mut Store) {
    if store.compacts() {
        store.compact(Counters::default).expect("all values can be read");
    }
    if store.emptied().is_some() {
        store.release();
    }
    settle(store);
    make_ahead(store);
}
