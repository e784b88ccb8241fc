//! Key files: a log opens to the same state with or without them, and nothing is appended to a
//! segment that has one.

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove::storage::{MemoryDisk, Options, Store};

use crate::compaction::put_sized;
use crate::oracle::{Writer, state};
use crate::{SMALL, histories, make_ahead, open, settle};

fn keyed(disk: &MemoryDisk) -> Vec<String> {
    disk.contents().into_keys().filter(|name| name.ends_with(".keys")).collect()
}

/// A log with four key files, and the writer that knows its expected states.
fn log(seed: u64) -> (MemoryDisk, Writer) {
    let (disk, mut writer) = (MemoryDisk::new(seed), Writer::new(seed, 200));
    let (mut store, _) = open(&disk);
    while keyed(&disk).len() < 4 {
        writer.change(&mut store);
        settle(&mut store);
        assert!(make_ahead(&mut store));
    }
    (disk, writer)
}

#[test]
fn a_log_opens_the_same_with_all_some_or_no_key_files() {
    for seed in histories::some_of(0..40) {
        let (disk, writer) = log(seed);
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        for lost in 0..=4 {
            let copy = disk.copy(seed);
            for name in keyed(&disk).into_iter().take(lost) {
                let bits = copy.contents()[&name].len() as u64 * 8;
                copy.flip(&name, rng.random_range(0..bits));
            }
            let (mut store, last) = open(&copy);
            assert_eq!(state(&mut store), writer.at[&last], "seed {seed}, {lost} damaged");
            assert_eq!(store.log_bytes(), open(&disk).0.log_bytes(), "seed {seed}");
        }
    }
}

/// The later segments may lose all their unsynced data, so that the log ends in a segment with a
/// key file.
#[test]
fn nothing_is_appended_to_a_segment_that_has_a_key_file() {
    for seed in histories::some_of(0..40) {
        let (disk, mut writer) = log(seed);
        let before = disk.contents();
        let behind = before.keys().filter(|name| name.ends_with(".seg")).skip(4);
        for name in behind {
            let bits = before[name].iter().enumerate().flat_map(|(at, byte)| {
                let set = (0..8).filter(move |bit| byte >> bit & 1 == 1);
                set.map(move |bit| at as u64 * 8 + bit)
            });
            bits.for_each(|bit| disk.flip(name, bit));
        }
        for _ in 0..3 {
            let (mut store, last) = open(&disk);
            writer.resume(last);
            assert_eq!(state(&mut store), writer.state, "seed {seed}");
            for _ in 0..20 {
                writer.change(&mut store);
                settle(&mut store);
            }
        }
        for name in before.keys().filter(|name| name.ends_with(".seg")).take(4) {
            assert_eq!(disk.contents()[name], before[name], "{name}, seed {seed}");
        }
    }
}

#[test]
fn a_damaged_key_file_is_written_again() {
    let (disk, _) = log(0);
    let name = &keyed(&disk)[1];
    let whole = disk.contents().remove(name);
    disk.flip(name, 500);
    let (mut store, _) = open(&disk);
    assert!((0..3).all(|_| make_ahead(&mut store)));
    assert_eq!(disk.contents().remove(name), whole);
}

#[test]
fn long_keys_with_short_values_are_not_on_the_disk_twice() {
    let (disk, options) = (MemoryDisk::new(0), Options { segment_bytes: 128 << 10, ..SMALL });
    let open = || Store::open(disk.clone(), options).expect("it opens").0;
    let mut store = open();
    (1..300).for_each(|counter| put_sized(&mut store, &format!("{counter:01000}"), counter, 1));
    let files = disk.contents();
    assert_eq!(Vec::from_iter(keyed(&disk).iter().map(|name| files[name].len())), [55, 55]);
    assert_eq!(state(&mut open()), state(&mut store));
}
