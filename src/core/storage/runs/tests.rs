//! Runs against a sorted map, and under damage.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use proptest::prelude::*;
use ringdove_protocol::ring::Token;

use super::cursor::{Cursor, uncached};
use super::merge::{Floors, Merge, first_to_merge};
use super::row_key;
use super::run::{Run, RunId, RunPlan};
use crate::storage::MemoryDisk;

type Rows = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

fn plan(number: usize, tokens: usize) -> RunPlan {
    let id = RunId { number: number as u32, cut: number as u64, salt: 7 };
    RunPlan { id, tokens: tokens as u64, block_bytes: 48 }
}

fn written(disk: &MemoryDisk, number: usize, rows: &Rows) -> Arc<Run> {
    let run = Run::create(disk, plan(number, rows.len()), &mut |writer| {
        rows.iter().try_for_each(|(key, value)| writer.add(key, value.as_deref()))
    });
    Arc::new(Run::open(disk, run.expect("there is room").name).expect("it is intact"))
}

fn read(runs: &[Arc<Run>], from: &[u8], last: Token) -> io::Result<Rows> {
    let mut cursor = Cursor::seek(runs.iter().rev(), from, last, &uncached)?;
    let mut rows = Rows::new();
    while let Some(row) = cursor.row() {
        assert!(rows.last_key_value().is_none_or(|(before, _)| before[..] < *row.key));
        rows.insert(row.key.to_vec(), row.value.map(<[u8]>::to_vec));
        cursor.advance(&uncached)?;
    }
    Ok(rows)
}

/// Tokens that differ in their first, a middle or their last byte.
fn token() -> impl Strategy<Value = Token> {
    (0..3_u64, 0..3_u64, 0..3_u64)
        .prop_map(|(high, middle, low)| Token(high << 56 | middle << 24 | low))
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    (token(), prop::collection::vec(0..2_u8, 0..4)).prop_map(|(token, rest)| row_key(token, &rest))
}

fn numbered_rows(count: u64) -> Rows {
    let token = |number: u64| Token(number.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29));
    (0..count).map(|it| (row_key(token(it), b"key"), Some(it.to_le_bytes().to_vec()))).collect()
}

proptest! {
    #[test]
    fn runs_and_their_merge_read_like_a_sorted_map(
        cuts in prop::collection::vec(prop::collection::btree_map(key(), any::<Option<Vec<u8>>>(), 0..40), 1..5),
        from in key(),
        last in token(),
    ) {
        let disk = MemoryDisk::new(0);
        let runs = Vec::from_iter(cuts.iter().enumerate().map(|(at, rows)| written(&disk, at, rows)));
        let mut all = Rows::from_iter(cuts.iter().flatten().map(|(key, it)| (key.clone(), it.clone())));
        let mut in_range = all.clone();
        in_range.retain(|key, _| *key >= from && super::token_of(key) <= last);
        prop_assert_eq!(read(&runs, &from, last).unwrap(), in_range);
        for (run, rows) in runs.iter().zip(&cuts) {
            prop_assert!(rows.keys().all(|key| run.may_have(super::token_of(key))));
        }

        let merge = Merge { inputs: runs, has_oldest: true, floors: Floors::new(), plan: plan(9, 27) };
        let merged = Arc::new(merge.run(&disk, 0, &AtomicBool::new(false)).unwrap());
        all.retain(|_, value| value.is_some());
        prop_assert_eq!(read(&[merged], &[], Token(u64::MAX)).unwrap(), all);
    }
}

#[test]
fn every_flipped_bit_is_an_error() {
    let disk = MemoryDisk::new(0);
    let run = written(&disk, 1, &numbered_rows(12));
    for bit in 0..8 * run.bytes() {
        disk.flip(&run.file_name(), bit);
        let opened = Run::open(&disk, run.name);
        let rows = opened.and_then(|run| read(&[Arc::new(run)], &[], Token(u64::MAX)));
        assert!(rows.is_err(), "bit {bit}");
        disk.flip(&run.file_name(), bit);
    }
}

#[test]
fn a_run_with_the_same_keys_and_other_values_is_not_taken_for_the_named_one() {
    let disk = MemoryDisk::new(0);
    let mut rows = numbered_rows(12);
    let name = written(&disk, 1, &rows).name;
    rows.values_mut().flatten().for_each(|value| value[7] = 1);
    written(&disk, 1, &rows);
    assert!(Run::open(&disk, name).is_err());
}

#[test]
fn the_filter_lets_few_absent_tokens_pass() {
    let run = written(&MemoryDisk::new(0), 1, &numbered_rows(10_000));
    let absent = (0..100_000_u64).map(|it| Token::of_bytes(&it.to_le_bytes()));
    let passed = absent.filter(|token| run.may_have(*token)).count();
    assert!(passed < 2_500, "{passed}");
}

#[test]
fn merging_keeps_the_runs_few_and_rewrites_each_row_seldom() {
    const CUTS: u64 = 300;
    let disk = MemoryDisk::new(0);
    let mut runs = Vec::new();
    let mut rewritten = 0;
    for cut in 1..=CUTS {
        runs.push(written(&disk, 0, &numbered_rows(4)));
        while let Some(first) = first_to_merge(&runs, 4 * cut) {
            let rows = runs.drain(first..).map(|run| run.rows()).sum();
            runs.push(written(&disk, 0, &numbered_rows(rows)));
            rewritten += rows;
        }
        assert!(runs.len() <= 12, "{} runs after {cut} cuts", runs.len());
    }
    assert!(rewritten <= 6 * 4 * CUTS, "{rewritten}");
}
