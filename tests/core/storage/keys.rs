//! The key files of directory formats 2 to 4 are not read, and are removed when the log is opened.

use ringdove_core::storage::{Disk, MemoryDisk};

use crate::compaction::put;
use crate::open;
use crate::oracle::state;

#[test]
fn key_files_are_removed_and_the_data_stays() {
    let disk = MemoryDisk::new(0);
    let (mut store, _) = open(&disk);
    (1..400).for_each(|counter| put(&mut store, "k", counter));
    let before = state(&mut store);
    for number in 1..=4 {
        // Zeros are no valid key file, so reading one would fail.
        disk.clone().create(&format!("{number:08}.keys"), 64).expect("there is room");
    }
    let (mut store, _) = open(&disk);
    assert_eq!(state(&mut store), before);
    assert_eq!(disk.contents().into_keys().find(|name| name.ends_with(".keys")), None);
}
