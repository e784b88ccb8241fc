//! Tests of shards in a small in-process cluster: golden scripts, and tests that scripts cannot
//! express well.
//!
//! The scripts are in `shard/testscripts`, and each begins with a comment that says what it shows.
//! A script that guards a rule (`testing::guards`) is run a second time with that rule broken. It must then end
//! differently, or it guards nothing.

mod batches;
mod cluster;
mod commands;
mod cost;
mod crossings;
mod differential;
mod disks;
mod failures;
mod fast_path;
mod feed;
mod join;
mod keys;
mod limits;
mod script;
mod steps;
mod trace;
mod watches;

use std::panic::catch_unwind;
use std::path::{Path, PathBuf};

use ringdove_protocol::rules::without;
use ringdove_protocol::testing::guards;

use script::ScriptRunner;

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("shard/testscripts")
}

fn matches_golden(name: &str) -> bool {
    let path = folder().join(name);
    let golden = std::fs::read_to_string(&path)
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    goldenscript::generate(&mut ScriptRunner::default(), &golden).expect("the script runs")
        == golden
}

/// The scripts share two threads, because in unoptimised code one would take longer than all other
/// tests together.
#[test]
fn every_script_matches_its_golden_output() {
    let files = std::fs::read_dir(folder()).expect("the folder is there");
    let paths: Vec<_> = files.map(|file| file.expect("readable").path()).collect();
    assert!(paths.len() >= guards::scripts().count());
    std::thread::scope(|scope| {
        for half in paths.chunks(paths.len().div_ceil(2)) {
            scope.spawn(|| half.iter().for_each(|path| play(path)));
        }
    });
}

fn play(path: &Path) {
    let text = std::fs::read_to_string(path).expect("readable");
    assert!(text.starts_with("# "), "{}: begins with what it shows", path.display());
    // Set UPDATE_GOLDENFILES=1 to write the new output into the script, then review the diff.
    goldenscript::run(&mut ScriptRunner::default(), path).expect("the script runs");
}

#[test]
#[ignore = "checks the tests, by breaking rules"]
fn every_rule_is_needed_by_its_script() {
    for (rule, name) in guards::scripts() {
        assert!(matches_golden(name), "{name}");
        // A broken rule may leave a log that does not open, which ends the script with a panic.
        let broken = || catch_unwind(|| matches_golden(name)).unwrap_or(false);
        assert!(!without(rule, broken), "{name} ends the same without {rule:?}");
    }
}
