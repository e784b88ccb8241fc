//! Fault injection: the n-th disk call fails, for every n until a run ends without reaching it.
//!
//! After each fault the tests check that:
//!
//! - every batch that was reported synced is intact, and a prefix of the later batches follows;
//! - opening the log again changes nothing, even after a power loss in between;
//! - if the restore-detection file says that nothing is missing, the log has all that left the
//!   process;
//! - the store accepts further writes.

use std::collections::VecDeque;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove_core::storage::{Fault, LogEnd, MemoryDisk, Store, StoreError, SyncJob};
use ringdove_protocol::causality::{Actor, Dot, DotSet};
use ringdove_protocol::ring::Slot;
use ringdove_protocol::testing::histories::{self, some_of, step};

use crate::SMALL;
use crate::oracle::{Writer, state};

/// How a run ends when the chosen call is reached.
#[derive(Debug, Clone, Copy)]
enum Crash {
    /// Only this call fails. The process continues and is killed later.
    FailOnce,
    /// This call and all later ones fail. The process is killed later.
    FailForEver,
    /// The process is killed in the middle of the call.
    Kill,
    /// The power fails in the middle of the call.
    PowerLoss,
}

const CRASHES: [Crash; 4] = [Crash::FailOnce, Crash::FailForEver, Crash::Kill, Crash::PowerLoss];

impl Crash {
    fn arm(self, disk: &MemoryDisk, n: u64) {
        let fault = match self {
            Crash::FailOnce => Fault::Once,
            Crash::FailForEver | Crash::Kill | Crash::PowerLoss => Fault::ForEver,
        };
        disk.fail_call(n, fault);
    }

    /// Returns the disk if this kind of crash ends the process in the failing call.
    fn dies(self, disk: &MemoryDisk) -> Option<&MemoryDisk> {
        match self {
            Crash::FailOnce | Crash::FailForEver => None,
            Crash::Kill | Crash::PowerLoss => Some(disk),
        }
    }

    fn strike(self, disk: &MemoryDisk) {
        disk.heal();
        match self {
            Crash::FailOnce | Crash::FailForEver | Crash::Kill => disk.kill(),
            Crash::PowerLoss => disk.power_loss(),
        }
    }
}

/// The state at the end of a run.
#[derive(Default)]
struct Run {
    /// The highest batch that was reported synced.
    reported: u64,
    /// The log end for the restore-detection file.
    recorded_end: Option<LogEnd>,
    /// The highest batch whose data may have been sent to other nodes.
    left: u64,
}

/// Stages, appends and fsyncs, with the fsyncs delayed but in order. Ends after the last round,
/// when the store refuses writes, or when a call of the disk `dies` fails.
fn run(
    store: &mut Store,
    writer: &mut Writer,
    (seed, rounds): (u64, u32),
    dies: Option<&MemoryDisk>,
) -> Run {
    let has_died = || dies.is_some_and(MemoryDisk::fault_reached);
    let mut end = Run { recorded_end: Some(store.end()), ..Run::default() };
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut jobs: VecDeque<SyncJob> = VecDeque::new();
    let mut segment = None;
    for _ in 0..rounds {
        for _ in 0..rng.random_range(0..5) {
            writer.change(store);
        }
        let flushed = store.flush();
        if has_died() {
            return Run { reported: store.synced().0, ..end };
        }
        // Record the log's end, as a driver does before it sends anything.
        let whole = !store.unwritten() && store.poisoned().is_none();
        end.recorded_end = whole.then(|| store.end());
        end.left = store.open_batch().0 - 1;
        match flushed {
            Ok(job) => jobs.extend(job),
            Err(_) => break,
        }
        // Sometimes the segment is preallocated in time, and sometimes an append has to create it.
        segment = segment.or_else(|| store.segment_job());
        if rng.random_bool(0.4)
            && let Some(job) = segment.take()
        {
            store.on_segment(job.run());
        }
        while !has_died() && jobs.len() > rng.random_range(0..4) {
            let job = jobs.pop_front().expect("there is one");
            let synced: Result<Vec<()>, _> = job.handles.iter().map(|it| it.sync()).collect();
            match synced {
                Ok(_) => store.on_synced(job.upto),
                Err(error) => store.poison(error.to_string()),
            }
        }
        if has_died() || store.poisoned().is_some() {
            break;
        }
    }
    Run { reported: store.synced().0, ..end }
}

/// Opens the log after a crash and checks its guarantees. Returns the store and its last batch.
fn check(disk: &MemoryDisk, writer: &Writer, run: &Run) -> (Store, u64) {
    let (mut store, opened) = Store::open(disk.clone(), SMALL).expect("a crash is no damage");
    let (last, reported) = (opened.batches, run.reported);
    if run.recorded_end == Some(store.end()) {
        assert!(
            last >= run.left,
            "a dot of batch {} is out there and would be given again",
            run.left
        );
    }
    assert!(last >= reported, "batch {reported} was reported synced, the log ends at {last}");
    assert_eq!(store.synced().0, last);
    assert_eq!(&state(&mut store), &writer.at[&last], "batches 1 to {last}, whole");
    drop(store);
    disk.power_loss();
    let (mut store, again) = Store::open(disk.clone(), SMALL).expect("it opened before");
    assert_eq!(again.batches, last, "opening again finds the same");
    assert_eq!(&state(&mut store), &writer.at[&last]);
    (store, last)
}

#[test]
fn every_call_of_a_write_sequence_may_fail() {
    let mut kept = 0;
    for crash in CRASHES {
        for seed in 0..2 {
            let mut n = 1;
            loop {
                let disk = MemoryDisk::new(seed * 1000 + n);
                let mut writer = Writer::new(seed, 400);
                crash.arm(&disk, n);
                let run_once = match Store::open(disk.clone(), SMALL) {
                    Err(_) => Run::default(),
                    Ok((mut store, _)) => {
                        let end = run(&mut store, &mut writer, (seed, 25), crash.dies(&disk));
                        kept += u64::from(end.recorded_end == Some(store.end()));
                        let waits = store.unwritten() && store.poisoned().is_none();
                        if waits && matches!(crash, Crash::FailOnce) {
                            assert_eq!(state(&mut store), writer.state, "it is read all the same");
                        }
                        if let (Some(_), Crash::FailOnce) = (store.poisoned(), crash) {
                            let refused = store.flush();
                            assert!(matches!(refused, Err(StoreError::Poisoned(_))), "{refused:?}");
                            assert_eq!(state(&mut store), writer.state, "reads go on");
                        }
                        end
                    }
                };
                if !disk.fault_reached() {
                    break;
                }
                crash.strike(&disk);
                let (mut store, last) = check(&disk, &writer, &run_once);
                writer.resume(last);
                let end = run(&mut store, &mut writer, (seed + 1, 8), None);
                drop(store);
                disk.power_loss();
                check(&disk, &writer, &Run { recorded_end: None, ..end });
                n += step() as u64;
            }
            assert!(n > 30, "only {n} calls were tried: {crash:?} {seed}");
        }
    }
    assert!(kept > 30 || !histories::all(), "only {kept} runs ended with nothing in doubt");
}

#[test]
fn every_call_of_a_recovery_may_fail() {
    let mut torn = 0;
    for (first, crash) in (0..).step_by(12).zip(CRASHES) {
        for seed in some_of(first..first + 12) {
            let mut n = 1;
            loop {
                let disk = MemoryDisk::new(seed);
                let mut writer = Writer::new(seed, 400);
                let (mut store, _) = Store::open(disk.clone(), SMALL).expect("it is empty");
                let mut end = run(&mut store, &mut writer, (seed, 12), None);
                for _ in 0..6 {
                    writer.change(&mut store);
                    append(&mut store);
                }
                (end.recorded_end, end.left) = (Some(store.end()), store.open_batch().0 - 1);
                drop(store);
                if seed % 2 == 0 {
                    disk.power_loss()
                } else {
                    disk.kill()
                }
                crash.arm(&disk, n);
                let opened = Store::open(disk.clone(), SMALL);
                if !disk.fault_reached() {
                    torn += u64::from(opened.expect("nothing failed").1.torn_bytes > 0);
                    break;
                }
                assert!(opened.is_err(), "an error is not passed over");
                drop(opened);
                crash.strike(&disk);
                check(&disk, &writer, &end);
                n += 1;
            }
            assert!(n > 4, "only {n} calls were tried: {crash:?} {seed}");
        }
    }
    assert!(torn > 6 || !histories::all(), "only {torn} of the logs had a torn tail");
}

/// Stages a change whose batch always has the same size.
fn same_size(store: &mut Store, counter: u64) {
    let slot = Slot::new(5).expect("a slot");
    store.stage_clock(slot, &DotSet::of(Dot::new(Actor::new(1, 1), counter)));
}

fn append(store: &mut Store) -> Option<SyncJob> {
    store.flush().expect("it can be appended")
}

/// A recovery zeroes a torn tail but fails to fsync it, so the zeros do not last. Then a new batch
/// replaces the first lost one, and ends exactly where the second lost one begins.
#[test]
fn an_abandoned_batch_never_follows_a_new_one() {
    let mut met = 0;
    for seed in 0..200 {
        let disk = MemoryDisk::new(seed);
        let (mut store, _) = Store::open(disk.clone(), SMALL).expect("it is empty");
        for counter in [1, 20, 30, 40, 50, 60, 70, 80, 90] {
            same_size(&mut store, counter);
            append(&mut store);
        }
        drop(store);
        disk.power_loss();
        // Fail the last call of the recovery, which is its fsync. A twin disk shows how many calls
        // there are.
        let calls = disk.calls();
        let twin = disk.copy(seed);
        Store::open(twin.clone(), SMALL).expect("a crash is no damage");
        disk.fail_call(twin.calls(), Fault::Once);
        let refused = Store::open(disk.clone(), SMALL);
        assert!(refused.is_err() && disk.calls() > calls);
        disk.heal();
        let (mut store, opened) = Store::open(disk.clone(), SMALL).expect("a crash is no damage");
        same_size(&mut store, 99);
        let job = append(&mut store).expect("something was staged");
        job.handles.iter().for_each(|handle| handle.sync().expect("it can be synced"));
        drop(store);
        disk.power_loss();
        let (store, again) = Store::open(disk.clone(), SMALL).expect("a crash is no damage");
        assert_eq!(again.batches, opened.batches + 1, "seed {seed}");
        let clock = store.clock(Slot::new(5).expect("a slot"));
        assert!(clock.contains(Dot::new(Actor::new(1, 1), 99)));
        met += u64::from(again.torn_bytes > 0);
    }
    assert!(met > 5, "only {met} abandoned batches came to lie behind a new one");
}
