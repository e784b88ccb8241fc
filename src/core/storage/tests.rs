//! Tests of backups: copying a log that is being written to, and checking a damaged log.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ringdove_protocol::causality::{Actor, Dot, DotSet, Entry, Value};
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;

use super::backup::log_copy::copy_log;
use super::backup::snapshot::with_snapshot;
use super::backup::verify;
use super::files::names;
use super::log::batch;
use super::*;

const SMALL: Options = Options::with_segments(8 << 10);
const KEYS: u64 = 40;

fn key(counter: u64) -> Key {
    Key::new("default", format!("k{}", counter % KEYS).as_bytes()).expect("a key")
}

fn dot(counter: u64) -> Dot {
    Dot::new(Actor::new(1, 1), counter)
}

/// Replaces the next key's value, durably.
fn put(store: &mut Store, counter: u64) {
    let (key, value) = (key(counter), vec![counter as u8; 300]);
    let value = Body::New(Value { bytes: value.into(), ..Value::default() });
    let entry = Entry::from_parts(vec![(dot(counter), value)], DotSet::EMPTY);
    store.stage_entry(Token::of(&key).slot(), &key, &[dot(counter)], &[], entry);
    store.make_durable().expect("there is room");
}

/// Runs one compaction step and one background job.
fn tidy(store: &mut Store) {
    if store.compacts() {
        store.compact(Counters::default).expect("all values can be read");
    }
    if store.emptied().is_some() {
        store.release();
    }
    if let Some(job) = store.segment_job() {
        store.on_segment(job.run());
    }
}

/// Creates a data directory with one compacted log of several segments.
fn written(data: &Path) {
    let disk = RealDisk::open(&data.join("shard-0")).expect("new");
    let (mut store, _) = Store::open(disk, SMALL).expect("empty");
    for counter in 1..400 {
        put(&mut store, counter);
        tidy(&mut store);
    }
    assert!(!data.join("shard-0/00000001.seg").exists(), "it was compacted");
}

/// Creates a data directory and a backup of it. If root runs the test, the data belong to another
/// user.
fn backed_up(home: &Path) -> BackupSummary {
    written(&home.join("data"));
    let _ = chown(home.join("data/shard-0"), Some(4321), Some(4321));
    let mut writer = BackupWriter::begin(&home.join("backup"), Origin::default()).expect("new");
    writer.log_synced_to(&home.join("data/shard-0"), Batch(0)).expect("the log is whole");
    writer.note("node", b"a note").expect("there is room");
    writer.finish().expect("there is room")
}

/// The offsets of the batches in a segment, and where the last one ends.
fn batches(bytes: &[u8]) -> Vec<usize> {
    let mut starts = vec![0];
    while let Ok((header, _)) = batch::read(&bytes[starts[starts.len() - 1]..]) {
        starts.push(starts[starts.len() - 1] + header.stride());
    }
    starts
}

/// The segments of a log with data, ascending.
fn segments(log: &Path) -> Vec<FileName> {
    let names = fs::read_dir(log).expect("a log").map(|entry| entry.expect("an entry").file_name());
    let mut names: Vec<_> = names.filter_map(|name| name.into_string().ok()).collect();
    names.retain(|name| names::segment_number(name).is_some());
    names.retain(|name| batch::read(&fs::read(log.join(name)).expect("a segment")).is_ok());
    names.sort_unstable();
    names
}

/// The counter of each key's value. Panics if a value is unreadable or wrong.
fn counters(store: &mut Store) -> BTreeMap<Key, u64> {
    let slots: Vec<_> = store.occupied().collect();
    let entries: Vec<_> =
        slots.into_iter().flat_map(|slot| store.walk(slot, None).collect::<Vec<_>>()).collect();
    let mut read = |((_, key), entry): (Position, Entry<ValuePointer>)| {
        let [(dot, pointer)] = entry.values() else { panic!("{key}: {entry:?}") };
        let Ok(ReadResult::Now(value)) = store.read(*pointer) else {
            panic!("{key} is unreadable")
        };
        assert!(value.bytes.iter().all(|byte| *byte == dot.counter as u8));
        (key, dot.counter)
    };
    entries.into_iter().map(&mut read).collect()
}

/// Stops the writer thread when it is dropped. Otherwise a failing test would wait for that thread
/// for ever.
struct Over<'a>(&'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

#[test]
fn a_copy_has_all_that_was_synced_before_it_began_whatever_the_node_does_meanwhile() {
    let home = tempfile::tempdir().expect("a directory");
    let log = home.path().join("log");
    let (synced, copies, ends) = (AtomicU64::new(0), AtomicU64::new(0), AtomicBool::new(false));
    let (mut store, _) = Store::open(RealDisk::open(&log).expect("new"), SMALL).expect("empty");
    let (mut removed, mut linked) = (0, 0);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for counter in 1.. {
                put(&mut store, counter);
                synced.store(counter, Ordering::Release);
                tidy(&mut store);
                // An attempt to read the log fails if a segment is removed meanwhile. So throttle
                // the writer: each round must remove fewer segments than the reader has attempts,
                // however slow they are.
                let is_ahead = || counter >= KEYS + 60 + 20 * copies.load(Ordering::Acquire);
                while is_ahead() && !ends.load(Ordering::Acquire) {
                    std::thread::yield_now();
                }
                if ends.load(Ordering::Acquire) {
                    return;
                }
            }
        });
        let _over = Over(&ends);
        for number in 0..60 {
            copies.store(number, Ordering::Release);
            while synced.load(Ordering::Acquire) < number * 20 + KEYS {
                std::thread::yield_now();
            }
            let before = synced.load(Ordering::Acquire);
            let to = home.path().join(format!("copy-{number}"));
            fs::create_dir(&to).expect("a new directory");
            let copied = copy_log(&log, &to, Batch(0)).expect("the log is whole");
            linked += copied.linked;
            for _ in 0..5 {
                assert_eq!(check_log(&log, Batch(0)).expect("it can be read").damage, []);
            }
            let checked = check_log(&to, copied.end.batch).expect("it can be read");
            assert_eq!((checked.damage.as_slice(), checked.end), (&[][..], copied.end));
            let (mut copy, opened) =
                Store::open(RealDisk::open(&to).expect("ours"), SMALL).expect("whole");
            assert_eq!(opened.torn_bytes, 0);
            let found = counters(&mut copy);
            for counter in before + 1 - KEYS..=before {
                assert!(
                    found[&key(counter)] >= counter,
                    "copy {number} lacks {counter} of {before}"
                );
            }
            // Writing to the copy must not change the source, with which it shares files.
            put(&mut copy, before + 1_000_000);
            removed += u64::from(!to.join("00000001.seg").exists());
        }
    });
    let last = synced.load(Ordering::Acquire);
    drop(store);
    let (mut store, _) = Store::open(RealDisk::open(&log).expect("ours"), SMALL).expect("whole");
    assert!(
        counters(&mut store).into_values().all(|counter| counter > last - KEYS && counter <= last)
    );
    assert!(removed > 0 && linked > 0, "{removed} copies begin with a checkpoint");
}

#[test]
fn the_runs_of_a_data_directory_are_counted() {
    let home = tempfile::tempdir().expect("a directory");
    written(home.path());
    let log = home.path().join("shard-0");
    fs::write(log.join(names::run_file(1)), [0; 700]).expect("there is room");
    fs::write(log.join(names::run_file(2)), [0; 50]).expect("there is room");
    assert_eq!(index_file_bytes(home.path()), 750);
}

#[test]
fn segments_that_a_compaction_removes_during_a_check_are_no_damage() {
    for are_open in [true, false] {
        let home = tempfile::tempdir().expect("a directory");
        let (mut store, _) =
            Store::open(RealDisk::open(home.path()).expect("new"), SMALL).expect("empty");
        // The first segments stay live, because only one key changes later.
        let mut counters = (1..KEYS).chain((1..2000).map(|round| round * KEYS));
        counters.by_ref().take(199).for_each(|counter| put(&mut store, counter));
        let checked = with_snapshot(home.path(), |snapshot| {
            snapshot.open.retain(|_, _| are_open);
            while snapshot.path(4).exists() {
                put(&mut store, counters.next().expect("it goes soon"));
                tidy(&mut store);
            }
            assert!(snapshot.path(1).exists());
            assert_eq!(Store::open(snapshot.clone(), SMALL).is_ok(), are_open);
            verify::read(snapshot, &Default::default(), Batch(0))
        });
        let (checked, _) = checked.expect("the rest can be read");
        assert_eq!((checked.damage.as_slice(), checked.end.batch), (&[][..], Batch(199)));
    }
}

#[test]
fn a_log_without_some_inner_segments_is_copied_and_checked() {
    let home = tempfile::tempdir().expect("a directory");
    let (log, to) = (home.path().join("log"), home.path().join("copy"));
    let (mut store, _) = Store::open(RealDisk::open(&log).expect("new"), SMALL).expect("empty");
    for counter in (1..KEYS).chain((1..200).map(|round| round * KEYS)) {
        put(&mut store, counter);
        tidy(&mut store);
    }
    fs::create_dir(&to).expect("a new directory");
    assert_eq!(copy_log(&log, &to, Batch(0)).expect("it is whole").end, store.end());
    let names = segments(&to);
    assert!(names[1] == names::file_name(2) && names[2] > names::file_name(3), "{names:?}");
    let open = || Store::open(RealDisk::open(&to).expect("ours"), SMALL);
    let damage = || check_log(&to, Batch(0)).expect("it can be read").damage;
    assert_eq!(damage(), []);
    assert_eq!(counters(&mut open().expect("whole").0), counters(&mut store));
    // No header follows the last batch before removed segments, so only the checkpoint shows that
    // it was synced.
    let mut bytes = fs::read(to.join(&names[1])).expect("a segment");
    let last = batches(&bytes).into_iter().nth_back(1).expect("a batch");
    bytes[last..].fill(0);
    fs::write(to.join(&names[1]), bytes).expect("written");
    let found = Vec::from_iter(damage().into_iter().map(|it| (it.file, it.offset as usize)));
    assert_eq!(found, [(names[1].clone(), last)]);
    assert!(matches!(open(), Err(StoreError::Damaged { .. })));
    let again = tempfile::tempdir().expect("a directory");
    assert!(matches!(copy_log(&to, again.path(), Batch(0)), Err(StoreError::Damaged { .. })));
}

#[test]
fn each_damaged_location_is_reported_with_its_keys() {
    let home = tempfile::tempdir().expect("a directory");
    written(home.path());
    let log = home.path().join("shard-0");
    let names = segments(&log);
    let damage = |change: &dyn Fn()| {
        change();
        check_log(&log, Batch(0)).expect("it can be read").damage
    };
    assert_eq!(damage(&|| ()), []);
    // Corrupt two batches of the second segment, and one of the third.
    let (second, third) = (log.join(&names[1]), log.join(&names[2]));
    let (whole, later) =
        (fs::read(&second).expect("a segment"), fs::read(&third).expect("a segment"));
    let starts = batches(&whole);
    let mut flipped = whole.clone();
    for start in [starts[1], starts[4]] {
        // This offset is inside the batch's value.
        flipped[start + 200] ^= 1;
    }
    let found = damage(&|| {
        fs::write(&second, &flipped).expect("written");
        let mut flipped = later.clone();
        flipped[3] ^= 1;
        fs::write(&third, flipped).expect("written");
    });
    let offsets: Vec<_> = found.iter().map(|it| (it.file.as_str(), it.offset as usize)).collect();
    assert_eq!(offsets, [(&*names[1], starts[1]), (&*names[1], starts[4]), (&*names[2], 0)]);
    assert_eq!(found.iter().map(|it| it.keys.len()).collect::<Vec<_>>(), [1, 1, 0], "{found:?}");

    let found = damage(&|| {
        fs::write(&third, &whole).expect("written");
        fs::write(&second, &later).expect("written");
    });
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(found.iter().all(|it| it.why.contains("was it renamed?")), "{found:?}");
    let found = damage(&|| {
        fs::write(&third, &later).expect("written");
        fs::remove_file(&second).expect("it was there");
    });
    let [missing] = &found[..] else { panic!("{found:?}") };
    assert_eq!((missing.file.as_str(), missing.why.as_str()), (&*names[1], "the file is missing"));
    let cut = starts[2] + 60;
    let found = damage(&|| fs::write(&second, &whole[..cut]).expect("written"));
    let [truncated] = &found[..] else { panic!("{found:?}") };
    assert_eq!((&truncated.file, truncated.offset as usize), (&names[1], starts[2]));
    assert_eq!(damage(&|| fs::write(&second, &whole).expect("written")), []);
}

#[test]
fn a_broken_batch_costs_all_its_keys() {
    let home = tempfile::tempdir().expect("a directory");
    let (mut store, _) =
        Store::open(RealDisk::open(home.path()).expect("new"), SMALL).expect("empty");
    for counter in 1..=9 {
        let (key, value) = (key(counter), Value { bytes: vec![7; 20].into(), ..Value::default() });
        let entry = Entry::from_parts(vec![(dot(counter), Body::New(value))], DotSet::EMPTY);
        store.stage_entry(Token::of(&key).slot(), &key, &[dot(counter)], &[], entry);
    }
    store.make_durable().expect("there is room");
    // Later headers say that the first batch was synced.
    (10..13).for_each(|counter| put(&mut store, counter));
    let segment = home.path().join(names::file_name(1));
    let mut bytes = fs::read(&segment).expect("a segment");
    let end = batches(&bytes)[1];
    bytes[end - 12] ^= 1;
    fs::write(&segment, bytes).expect("written");
    let damage = check_log(home.path(), Batch(0)).expect("it can be read").damage;
    assert_eq!(Vec::from_iter(damage.iter().map(|damage| damage.keys.len())), [9]);
}

#[test]
fn a_changed_byte_anywhere_in_a_backup_is_found() {
    let home = tempfile::tempdir().expect("a directory");
    let BackupSummary { dir, manifest, .. } = backed_up(home.path());
    let check = || examine(&dir, &["node"], 1).expect("it can be read").checked;
    assert_eq!((check().damage, check().logs), (vec![], manifest.logs.clone()));
    assert_eq!(check().keys, KEYS);
    let files = manifest.files.keys().map(String::as_str).chain(["backup.manifest"]);
    let files = Vec::from_iter(files);
    assert!(files.contains(&"shard-0/checkpoint-2.note") && files.len() > 5, "{files:?}");
    for file in files {
        let path = dir.join(file);
        let whole = fs::read(&path).expect("the manifest names it");
        // Remove the file first, because it may be a hard link to the log's.
        fs::remove_file(&path).expect("it is there");
        let found = check().damage;
        assert!(file == "backup.manifest" || found.iter().any(|it| it.file == file), "{found:?}");
        for at in [0, 5, 20, whole.len() / 3, whole.len() - 1] {
            let mut changed = whole.clone();
            changed[at] ^= 4;
            fs::write(&path, &changed).expect("written");
            let found = check().damage;
            assert!(found.iter().any(|it| it.file == file), "{file}, byte {at}: {found:?}");
        }
        fs::write(&path, &whole[..whole.len() - 1]).expect("written");
        assert!(!check().damage.is_empty(), "{file} is cut short");
        fs::write(&path, &whole).expect("written");
    }
    assert_eq!(check().damage, []);
}

#[test]
fn a_backup_has_its_name_when_it_is_complete_and_replaces_nothing() {
    let home = tempfile::tempdir().expect("a directory");
    written(&home.path().join("data"));
    let (dir, unfinished) = (home.path().join("b"), home.path().join("b.unfinished"));
    let begin = || BackupWriter::begin(&dir, Origin::default());
    let mut writer = begin().expect("new");
    writer.log_synced_to(&home.path().join("data/shard-0"), Batch(0)).expect("the log is whole");
    assert!(!dir.exists() && matches!(begin(), Err(BackupError::Directory(_))));
    drop(writer);
    assert!(!dir.exists() && !unfinished.exists());
    // An interrupted backup leaves these files.
    fs::create_dir_all(unfinished.join("shard-0")).expect("new");
    fs::write(unfinished.join("lock"), b"").expect("written");
    begin().expect("it goes on").finish().expect("there is room");
    assert!(!unfinished.exists());
    assert!(matches!(begin(), Err(BackupError::NotEmpty(_))));
    fs::remove_dir_all(&dir).expect("it is there");
    fs::create_dir(&unfinished).expect("new");
    fs::write(unfinished.join("thesis"), b"the only copy").expect("written");
    assert!(matches!(begin(), Err(BackupError::NotEmpty(_))), "another program made it");
}

#[test]
fn a_restore_that_fails_leaves_nothing() {
    let home = tempfile::tempdir().expect("a directory");
    let BackupSummary { dir, manifest, .. } = backed_up(home.path());
    let (new, empty) = (home.path().join("new"), home.path().join("empty"));
    fs::create_dir(&empty).expect("new");
    let put_back = |data: &Path| restore(&dir, &manifest, data, &[("node", b"another note")]);
    let last = dir.join("shard-0").join(segments(&dir.join("shard-0")).pop().expect("the last"));
    let whole = fs::read(&last).expect("a segment");
    fs::write(&last, &whole[1..]).expect("written");
    for data in [&new, &empty] {
        assert!(matches!(put_back(data), Err(BackupError::Io { .. })));
    }
    assert!(!new.exists() && fs::read_dir(&empty).expect("it stays").next().is_none());
    fs::write(&last, &whole).expect("written");
    for data in [&new, &empty] {
        put_back(data).expect("the backup is whole");
        let owner = |path: &Path| fs::metadata(path).map(|found| (found.uid(), found.gid())).ok();
        for path in [data.join("node.note"), data.join("shard-0/checkpoint-1.note")] {
            assert_eq!(owner(&path), owner(&home.path().join("data/shard-0")));
        }
        assert_eq!(
            MetaFiles::read(data, "node").expect("whole").as_deref(),
            Some(&b"another note"[..])
        );
        let (mut store, _) =
            Store::open(RealDisk::open(&data.join("shard-0")).expect("ours"), SMALL)
                .expect("whole");
        assert_eq!(counters(&mut store).len() as u64, KEYS);
        assert!(matches!(put_back(data), Err(BackupError::NotEmpty(_))));
    }
}
