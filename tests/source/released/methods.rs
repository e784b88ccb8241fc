//! Released methods and variants that now have another name. The test is that this file compiles.

#![allow(dead_code, reason = "compiling is the test")]

use ringdove::{fields, rules, storage, types};

fn subtotals() {
    let _ = storage::Store::void_runs;
    let _ = types::Subkey::with_run;
    let _ = |rule| matches!(rule, rules::Rule::RunFloor | rules::Rule::VoidRunEnds);
}

fn byte_strings() {
    let _ = fields::Reader::run;
    let _ = <Vec<u8> as fields::WriteFields>::put_run;
}
