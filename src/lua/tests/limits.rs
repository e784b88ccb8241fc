//! The limits of the manual, just below and just above, and work that could escape them.

use std::time::Duration;

use ringdove_protocol::wire::ScriptBudget;
use ringdove_protocol::wire::ScriptFailure::{Memory, Reply, Steps, Time};
use ringdove_resp::ScriptValue::{Array, Integer};
use ringdove_resp::{Interpreter, Program};

use super::{Lua51, Outcome, PATIENT, run, run_with};

fn run_without_time_limit(source: &str) -> Outcome {
    run_with(&Lua51, source, &[], ScriptBudget { time: PATIENT.time, ..ScriptBudget::FULL })
}

#[test]
fn each_limit_allows_what_is_just_below_it() {
    let table = [
        ("for i = 1, SIZE do end", 999_790, 999_810, Steps),
        // Each round has a command with one argument, and four instructions.
        ("local call = redis.call for i = 1, SIZE do call('null') end", 18_175, 18_185, Steps),
        ("string.find(('a'):rep(SIZE), 'b')", 998_800, 999_800, Steps),
        // The libraries take a part of the memory.
        ("local s = ('x'):rep(SIZE)", (8 << 20) - (256 << 10), 8 << 20, Memory),
        ("return ('x'):rep(SIZE)", (4 << 20) - 32, (4 << 20) - 31, Reply),
        ("local t = {} for i = 1, SIZE do t[i] = i end return t", 131_071, 131_072, Reply),
        ("local t = 1 for i = 1, SIZE do t = {t} end return t", 64, 65, Reply),
    ];
    for (source, below, above, failure) in table {
        let ends = |size: u32| {
            let value = run_without_time_limit(&source.replace("SIZE", &size.to_string()));
            value.map(|value| !matches!(value, ringdove_resp::ScriptValue::Error(_)))
        };
        assert_eq!([ends(below), ends(above)], [Ok(true), Err(failure)], "{source}");
    }
}

/// The command uses up a given CPU time, so the result does not depend on the machine's speed.
#[cfg(unix)]
#[test]
fn a_script_may_take_100_ms_of_cpu_time_however_long_its_thread_waits() {
    let cpu_time = || {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
        Duration::try_from(time).expect("a time")
    };
    let computing = |ms| {
        let source = b"redis.call('work') for i = 1, 10 do end return 1";
        let program = Program { bucket: "default", source, keys: &["key".into()], arguments: &[] };
        let mut budget = ScriptBudget::FULL;
        Lua51.run(program, &mut budget, &mut |_| {
            std::thread::sleep(Duration::from_millis(110));
            let end = cpu_time() + Duration::from_millis(ms);
            while cpu_time() < end {}
            Ok(Integer(0))
        })
    };
    // The interpreter's own work needs a part of the time.
    assert_eq!([80, 101].map(computing), [Ok(Integer(1)), Err(Time)]);
}

#[test]
fn compiling_ends_by_the_time_limit() {
    // The error at the end shows whether the compiler has got that far.
    let slow = format!("return {} !", "''or".repeat(8_000));
    let check = |time| Lua51.check(slow.as_bytes(), &mut ScriptBudget { time, ..PATIENT });
    assert!(check(PATIENT.time).unwrap().unwrap().ends_with("unexpected symbol near '!'"));
    assert_eq!(check(Duration::from_millis(1)), Err(Time));
}

#[test]
fn a_script_cannot_make_each_allocation_collect() {
    let source =
        "collectgarbage('setpause', 100) collectgarbage('setstepmul\\0', 0) collectgarbage()
        local weak = setmetatable({{}}, {__mode = 'v'})
        for i = 1, 10 do local garbage = {} end
        local before = #weak
        collectgarbage()
        return {before, #weak, collectgarbage('setpause')}";
    assert_eq!(run(source), Ok(Array(vec![Integer(1), Integer(0), Integer(100)])));
}

#[test]
fn long_work_of_the_library_is_done_in_steps() {
    let numbers = "('a'):rep(7000):byte(1, -1)";
    for call in ["math.max(", "math.min(", "string.char(", "string.format('', "] {
        assert_eq!(run(&format!("{call}{numbers})")), Err(Steps), "{call}");
    }
    // The length of this table is 32,768, and nearly all of it is holes.
    let sparse = String::from_iter((0..16).map(|power| format!("[{}] = 1,", 1 << power)));
    assert_eq!(run(&format!("table.remove({{{sparse}}}, 1)")), Err(Steps));
    assert_eq!(run(&format!("table.insert({{{sparse}}}, 1, 1)")), Err(Steps));
    let dense = format!("local t = {{{numbers}}} table.insert(t, 1, table.remove(t, 2))");
    assert_eq!(run(&format!("{dense} return #table.concat(t, ',')")), Ok(Integer(20_999)));
}

#[test]
fn cmsgpack_stays_within_the_limits() {
    let doubled = "local t = {('x'):rep(4000)} for i = 1, 14 do t = {t, t} end";
    assert_eq!(run_without_time_limit(&format!("{doubled} cmsgpack.pack(t)")), Err(Memory));
    let many = r"cmsgpack.unpack('\221\0\32\0\0' .. ('\192'):rep(2^21))";
    assert_eq!(run_without_time_limit(many), Err(Steps));
    // The input is nested too deeply, or announces 4 GiB that it does not have.
    for bytes in [r"('\145'):rep(100000)", r"'\219\255\255\255\255a'", r"'\221\255\255\255\255'"] {
        let source = format!("return pcall(cmsgpack.unpack, {bytes}) and 1 or 0");
        assert_eq!(run_without_time_limit(&source), Ok(Integer(0)), "{bytes}");
    }
}
