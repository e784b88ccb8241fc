//! The key files of earlier releases: they are not read, nothing is appended to a segment that has
//! one, and they are removed with their segments.

use ringdove_core::storage::{Disk, MemoryDisk};
use ringdove_protocol::testing::histories;

use crate::compaction::{compact_as, put};
use crate::oracle::{Writer, state};
use crate::{make_ahead, open, settle};

fn files_ending(disk: &MemoryDisk, suffix: &str) -> Vec<String> {
    disk.contents().into_keys().filter(|name| name.ends_with(suffix)).collect()
}

/// Gives the first four segments a key file. Its bytes are zeros, which no release can read.
fn add_key_files(disk: &MemoryDisk) {
    for number in 1..=4 {
        disk.clone().create(&format!("{number:08}.keys"), 64).expect("there is room");
    }
}

/// A log with four key files, and the writer that knows its expected states.
fn log(seed: u64) -> (MemoryDisk, Writer) {
    let disk = MemoryDisk::new(seed);
    let mut writer = Writer::new(seed, 200);
    let (mut store, _) = open(&disk);
    while disk.contents().get("00000005.seg").is_none_or(|bytes| bytes[0] == 0) {
        writer.change(&mut store);
        settle(&mut store);
        assert!(make_ahead(&mut store));
    }
    assert_eq!(files_ending(&disk, ".keys"), [""; 0]);
    add_key_files(&disk);
    (disk, writer)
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
fn a_key_file_is_removed_with_its_segment() {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = open(&disk);
    (1..400).for_each(|counter| put(&mut store, "k", counter));
    add_key_files(&disk);
    let (mut store, _) = open(&disk);
    compact_as(&mut store, &Default::default());
    assert!(files_ending(&disk, ".seg")[0].as_str() > "00000004.seg");
    assert_eq!(files_ending(&disk, ".keys"), [""; 0]);
}
