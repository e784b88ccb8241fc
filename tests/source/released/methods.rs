//! Released methods and variants that now have another name. The test is that this file compiles.

#![allow(dead_code, reason = "compiling is the test")]

use ringdove::{rules, storage, types};

fn subtotals() {
    let _ = storage::Store::void_runs;
    let _ = types::Subkey::with_run;
    let _ = |rule| matches!(rule, rules::Rule::RunFloor | rules::Rule::VoidRunEnds);
}
