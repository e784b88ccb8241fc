//! Full disks: staged data wait for space, acknowledged data stay, and the log still opens.

use ringdove::causality::{Actor, Dot, DotSet, Entry, Value};
use ringdove::key::Key;
use ringdove::ring::Token;
use ringdove::storage::{Body, Counters, Disk, MemoryDisk, Options, RealDisk, Store};

use crate::oracle::{Writer, state};
use crate::{SMALL, histories, make_ahead, open, settle};

/// A copy-on-write file system needs new blocks for overwrites, so when it is full it also refuses
/// writes to existing segments.
#[test]
fn a_write_that_finds_no_room_waits_for_it_and_loses_nothing() {
    let mut repaired = 0;
    for seed in 0..40 {
        let disk = MemoryDisk::new(seed);
        let (mut store, _) = open(&disk);
        let mut writer = Writer::new(seed, 300);
        let change = |store: &mut Store<MemoryDisk>, writer: &mut Writer| {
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
        disk.fail_next(ringdove::storage::DiskCall::Make);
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
fn offer(store: &mut Store<MemoryDisk>, counter: u64) -> bool {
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
        disk.set_capacity((12 + seed % 5) * u64::from(SMALL.segment_bytes));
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
        let mut write = |store: &mut Store<MemoryDisk>, number: u64, value: Option<usize>| {
            let (key, dot) = (key(number), dots.next().expect("a dot"));
            let value =
                value.map(|len| Value { bytes: vec![b'x'; len].into(), ..Value::default() });
            let values = value.map(|value| (dot, Body::New(value))).into_iter().collect();
            let entry = Entry::from_parts(values, DotSet::EMPTY);
            store.stage_entry(Token::of(&key).slot(), &key, &[dot], &[], entry);
        };
        let has_room = |store: &Store<MemoryDisk>, value: usize| {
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

/// Runs one compaction step, an fsync and the next background job.
fn tidy(store: &mut Store<MemoryDisk>) {
    if store.compacts() {
        store.compact(Counters::default).expect("all values can be read");
    }
    if store.emptied().is_some() {
        store.release();
    }
    settle(store);
    make_ahead(store);
}
