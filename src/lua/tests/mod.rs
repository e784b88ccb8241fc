//! The interpreter on its own, with a stand-in for the commands.

mod limits;
mod states;

use std::time::Duration;

use bytes::Bytes;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use ringdove_protocol::wire::{ScriptBudget, ScriptFailure};
use ringdove_resp::ScriptValue::{self, Array, Double, Integer, Map, Null, Set, Status};
use ringdove_resp::{Interpreter, Program};

use super::Lua51;

/// A budget whose time does not run out in an unoptimised build.
const PATIENT: ScriptBudget =
    ScriptBudget { steps: 50_000, time: Duration::from_secs(600), ..ScriptBudget::FULL };

type Outcome = Result<ScriptValue, ScriptFailure>;

/// Runs a script. The command `fail` has an error, `stop` abandons the script, and any other
/// returns its arguments.
fn run_with(lua: &Lua51, source: &str, arguments: &[Bytes], mut budget: ScriptBudget) -> Outcome {
    let program =
        Program { bucket: "default", source: source.as_bytes(), keys: &["key".into()], arguments };
    lua.run(program, &mut budget, &mut |arguments| match &arguments[0][..] {
        b"fail" => Ok(error("WRONGTYPE no")),
        b"stop" => Err(ScriptFailure::Commands),
        b"null" => Ok(Null),
        _ => Ok(Array(arguments.into_iter().skip(1).map(ScriptValue::Bulk).collect())),
    })
}

fn run(source: &str) -> Outcome {
    run_with(&Lua51, source, &["one".into()], PATIENT)
}

fn bulk(text: &str) -> ScriptValue {
    ScriptValue::Bulk(Bytes::copy_from_slice(text.as_bytes()))
}

fn bulks(words: &str) -> ScriptValue {
    Array(words.split(' ').map(bulk).collect())
}

fn error(text: &str) -> ScriptValue {
    ScriptValue::Error(text.to_owned())
}

fn error_of(source: &str) -> String {
    match run(source) {
        Ok(ScriptValue::Error(line) | ScriptValue::Refusal(line)) => line,
        other => panic!("{source}: {other:?}"),
    }
}

#[test]
fn values_are_converted_as_in_redis() {
    let table = [
        ("return", Null),
        ("return {KEYS[1], ARGV[1]}", bulks("key one")),
        ("return {1.9, -1.9, true, false, nil, 3}", Array(vec![Integer(1), Integer(-1), Integer(1), Null])),
        ("return redis.status_reply('FINE')", Status("FINE".into())),
        ("return redis.error_reply('-MY own')", error("MY own")),
        ("return redis.error_reply('word')", error("ERR word")),
        ("return redis.pcall('fail')", error("WRONGTYPE no")),
        ("return {pcall(redis.call, 'fail')}", Array(vec![Null, bulk("WRONGTYPE no")])),
        ("return {xpcall(function() error('a', 0) end, string.upper)}", Array(vec![Null, bulk("A")])),
        ("return redis.call('null') == false", Integer(1)),
        ("return redis.call('echo', 3, 0.1, 2^53, -1/0)", bulks("3 0.1 9007199254740992 -inf")),
        ("return {{big_number = '12'}, {verbatim_string = {string = 'a'}}}", bulks("12 a")),
        ("return {double = 2}", Double(2.0)),
        ("return {map = {a = 1}}", Map(vec![bulk("a"), Integer(1)])),
        ("return {set = {a = true}}", Set(vec![bulk("a")])),
        ("return setmetatable({}, {__index = function() while true do end end})", Array(vec![])),
        ("return redis.sha1hex('')", bulk("da39a3ee5e6b4b0d3255bfef95601890afd80709")),
        ("#!lua\nreturn 1", Integer(1)),
        ("return cjson.encode({[2^31] = 1})", bulk(r#"{"2147483648":1}"#)),
        (
            "local t = {'c', 'a'} table.insert(t, 'd') table.insert(t, 1, 'e') table.insert(t, 2, 'b')
             table.remove(t, 1) table.sort(t) table.remove(t)
             return {table.concat(t, '-'), ('ab'):rep(2), unpack(t, 2)}",
            bulks("a-b-c abab b c"),
        ),
    ];
    for (source, expected) in table {
        assert_eq!(run(source), Ok(expected), "{source}");
    }
}

#[test]
fn a_command_takes_all_values_that_unpack_can_give() {
    let source =
        "local m = {} for i = 1, 7999 do m[i] = 'x' end return #redis.call('echo', 'k', unpack(m))";
    assert_eq!(run(source), Ok(ScriptValue::Integer(8_000)));
    assert!(error_of("redis.call('echo', unpack({'a'}, 1, 2))").contains("must be strings"));
    assert!(error_of("\nredis.call('fail', unpack({}))").ends_with("on @user_script:2."));
}

#[test]
fn errors_name_the_script_and_the_line() {
    let table = [
        ("\nreturn redis.call('fail')", "WRONGTYPE no", 2),
        ("error('boom')", "ERR user_script:1: boom", 1),
        ("error({err = 'MY own'})", "MY own", 1),
        ("error({})", "ERR unknown error", 1),
        ("#!lua\nx = 1", "ERR user_script:2: Attempt to modify a readonly table", 2),
        ("string.find('a', '[a')", "ERR user_script:1: malformed pattern (missing ']')", 1),
        ("redis.call()", "ERR Please specify at least one argument for this redis lib call", 1),
    ];
    for (source, start, line) in table {
        let digest = Lua51.digest(source.as_bytes());
        assert_eq!(error_of(source), format!("{start} script: {digest}, on @user_script:{line}."));
    }
    let refused = Lua51.check(b"return (", &mut { PATIENT }).unwrap().unwrap();
    assert!(refused.starts_with("ERR Error compiling script (new function): user_script:1: "));
}

#[test]
fn a_script_reaches_nothing_outside_and_loads_no_code() {
    let names = "io os debug package require dofile loadfile load loadstring getfenv setfenv \
                 newproxy coroutine print module host";
    for name in names.split(' ') {
        let line = error_of(&format!("return {name}"));
        assert!(line.contains(&format!("nonexistent global variable '{name}'")), "{line}");
    }
    assert_eq!(run("return {type(('').dump), type(getmetatable(_G))}"), Ok(bulks("nil table")));
    let bytecode = mlua::Lua::new().load("return 1").into_function().unwrap().dump(false);
    let lua = Lua51;
    assert!(lua.check(&bytecode, &mut { PATIENT }).unwrap().is_some());
    let program = Program { bucket: "default", source: &bytecode, keys: &[], arguments: &[] };
    let value = lua.run(program, &mut { PATIENT }, &mut |_| Ok(Null));
    assert!(matches!(value, Ok(ScriptValue::Error(line)) if line.contains("binary chunk")));
}

#[test]
fn a_script_leaves_nothing_for_the_next() {
    let lua = Lua51;
    let run = |source| run_with(&lua, source, &[], PATIENT).unwrap();
    let seeded = "math.randomseed(7) return math.random(1e9)";
    assert_eq!(run(seeded), run(seeded));
    let after_seed =
        || Vec::from_iter([seeded, "return {math.random(1e9), math.random(1e9)}"].map(run));
    assert_ne!(after_seed(), after_seed());
    for table in ["_G", "string", "redis", "getmetatable('')"] {
        assert!(error_of(&format!("rawset({table}, 'x', 1)")).contains("readonly table"));
    }
    let seen = run("return rawget(_G, 'x') or string.x or redis.x or getmetatable('').x or 'none'");
    assert_eq!(seen, bulk("none"));
}

#[test]
fn a_script_beyond_a_limit_is_abandoned_whatever_it_catches() {
    use ScriptFailure::{Commands, Memory, Reply, Steps};
    let table = [
        ("while true do end", Steps),
        ("local function f() return f() end f()", Steps),
        ("string.rep('x', 1e9)", Memory),
        ("string.gsub(('x'):rep(1e4), '.+', ('%0'):rep(1e4))", Memory),
        ("string.find(('a'):rep(40), ('a*'):rep(40) .. 'b')", Steps),
        ("string.find(('a'):rep(9000), ('a'):rep(4000) .. 'b', 1, true)", Steps),
        ("string.gsub(('a'):rep(9000), '.-b', '')", Steps),
        ("for _ in (('('):rep(9000)):gmatch('%b()') do end", Steps),
        ("table.insert({}, -2^31, 1)", Steps),
        ("local t = {(('ab'):rep(3500)):byte(1, -1)} table.sort(t)", Steps),
        ("local s = 'x' while true do s = s .. s end", Memory),
        (
            "local s = ('x'):rep(1e5) local t = {} for i = 1, 99 do t[i] = s end redis.call(unpack(t))",
            Memory,
        ),
        ("redis.pcall('stop')", Commands),
    ];
    let wrappers = [
        "BODY",
        "pcall(function() BODY end) return 1",
        "while true do pcall(pcall, function() BODY end) end",
        "xpcall(function() BODY end, function() while true do end end)",
        "xpcall(error, function() BODY end)",
    ];
    for (body, failure) in table {
        for source in wrappers.map(|wrapper| wrapper.replace("BODY", body)) {
            assert_eq!(run(&source), Err(failure), "{source}");
        }
    }
    assert_eq!(run("local t = {} t[1] = t return t"), Err(Reply));
    assert_eq!(
        run("local s, t = ('x'):rep(1e5), {} for i = 1, 99 do t[i] = s end return t"),
        Err(Reply)
    );
    assert_eq!(run("local t = {} for i = 1, 60 do t = {t, t} end return t"), Err(Steps));
}

#[test]
fn slow_instructions_end_by_the_time_limit() {
    let budget = ScriptBudget { steps: u64::MAX, time: Duration::from_millis(20), ..PATIENT };
    let source =
        "local s = ('x'):rep(1e6) while true do pcall(string.upper, s) collectgarbage() end";
    assert_eq!(run_with(&Lua51, source, &[], budget), Err(ScriptFailure::Time));
}

#[test]
fn extreme_arguments_and_deep_recursion_are_ordinary_errors() {
    assert_eq!(run("return string.rep('', 2^31 - 1)"), Ok(bulk("")));
    let table = [
        ("return unpack({}, -2^31, 2^31 - 1)", "too many results"),
        ("string.find(('a'):rep(9999), ('a?'):rep(9999))", "pattern too complex"),
        ("local function f() return 1 + f() end f()", "stack overflow"),
        ("local function f() table.sort({1, 2}, f) end f()", "stack overflow"),
        ("local function f() string.gsub('a', 'a', f) end f()", "stack overflow"),
    ];
    let budget = ScriptBudget { steps: 2_000_000, ..PATIENT };
    for (source, expected) in table {
        let value = run_with(&Lua51, source, &[], budget);
        let is_expected = matches!(&value, Ok(ScriptValue::Error(line) | ScriptValue::Refusal(line)) if line.contains(expected));
        assert!(is_expected, "{source}: {value:?}");
    }
    // Around this number, the references that Rust can hold into one Lua state run out.
    for count in (7_970..8_000).step_by(3) {
        let source = format!(
            "local t = {{}} for i = 1, {count} do t[i] = 'a' end return #redis.call(unpack(t))"
        );
        match run_with(&Lua51, &source, &[], budget) {
            Ok(Integer(len)) => assert_eq!(len, count - 1),
            other => assert!(matches!(other, Ok(ScriptValue::Error(_))), "{other:?}"),
        }
    }
}

#[test]
fn random_patterns_match_as_in_lua() {
    let source = "local s, p, from, with = ARGV[1], ARGV[2], tonumber(ARGV[3]), ARGV[4]
        local shown = {}
        local function show(ok, ...)
          shown[#shown + 1] = ok and select('#', ...) or 'error'
          for i = 1, ok and select('#', ...) or 0 do shown[#shown + 1] = tostring((select(i, ...))) end
        end
        show(pcall(string.find, s, p, from, true))
        show(pcall(string.match, s, p, from))
        show(pcall(function() for a, b in s:gmatch(p) do show(true, a, b) end end))
        show(pcall(string.find, s, p, from))
        show(pcall(string.gsub, s, p, with))
        show(pcall(string.gsub, s, p, {a = 1, b = false}, 2))
        show(pcall(string.gsub, s, p, function(a, b) return b end))
        return table.concat(shown, '|')";
    let items = "a a b . . %a %d %S %p %% [ab] [^a] [a-c%d] []] * * + - ? ( ) (.) (a*) () %1 %b() \
                 %f[%w] ^ $ [ ] %";
    let items = Vec::from_iter(items.split(' '));
    let (lua, plain, mut rng) = (Lua51, mlua::Lua::new(), ChaCha8Rng::seed_from_u64(1));
    for _ in 0..1_000 {
        let mut some = |items: &[&str], most| -> String {
            (0..rng.random_range(0..=most)).map(|_| *items.choose(&mut rng).unwrap()).collect()
        };
        let subject = some(&["a", "a", "b", "1", " ", "(", ")", "]", "%", "-"], 8);
        let (pattern, with) = (some(&items, 5), some(&["x", "%0", "%1", "%2", "%%", "%-"], 2));
        let arguments = [subject, pattern, rng.random_range(-9..9).to_string(), with];
        plain.globals().set("ARGV", arguments.clone()).unwrap();
        let expected: String = plain.load(source).call(()).unwrap();
        let found = run_with(&lua, source, &arguments.clone().map(Bytes::from), PATIENT);
        assert_eq!(found, Ok(bulk(&expected)), "{arguments:?}");
    }
}
