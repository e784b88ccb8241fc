//! A Lua state serves many invocations, and none of them can tell.

use ringdove_protocol::wire::{ScriptBudget, ScriptFailure};
use ringdove_resp::{Interpreter, Program};

use super::{Integer, Lua51, Null, PATIENT, ScriptValue};
use crate::lua::states::kept_buckets;

/// Lists every table and function that a script can reach, and describes all their fields.
const CRAWL: &str = r#"
local tables, functions, lines, seen = {}, {}, {}, {}
local function visit(name, value)
  local kind = type(value)
  lines[#lines + 1] = name .. "=" .. ((kind == "table" or kind == "function") and kind or tostring(value))
  if seen[value] then return end
  seen[value] = true
  if kind == "function" then functions[#functions + 1] = value end
  if kind ~= "table" then return end
  tables[#tables + 1] = value
  local keys = {}
  for key in pairs(value) do keys[#keys + 1] = key end
  table.sort(keys, function(a, b) return tostring(a) < tostring(b) end)
  for _, key in ipairs(keys) do visit(name .. "." .. tostring(key), rawget(value, key)) end
  lines[#lines + 1] = name .. " has " .. #value .. tostring((ipairs(value)(value, 0)))
  if getmetatable(value) then visit(name .. "^", getmetatable(value)) end
end
visit("_G", _G)
visit("strings", getmetatable(""))
"#;
const DESCRIBE: &str = r#"
return table.concat(lines, " ") .. collectgarbage("setpause") .. collectgarbage("setstepmul")
"#;
/// Calls every function on every table, with the arguments that could change one.
const VANDALISE: &str = r#"
local stores = { {}, { "left", "behind" }, { 1, "behind" }, { "behind" }, { { left = "behind" } } }
for _, target in ipairs(tables) do
  pcall(function() target.left = "behind" end)
  pcall(function() target[1] = "behind" end)
  for _, change in ipairs(functions) do
    for _, arguments in ipairs(stores) do pcall(pcall, change, target, unpack(arguments)) end
  end
end
collectgarbage("setpause", 7)
collectgarbage("setstepmul", 7)
collectgarbage("stop")
return #tables * #functions
"#;

fn run_in(bucket: &str, source: &str, argument: &[u8]) -> Result<ScriptValue, ScriptFailure> {
    let arguments = [bytes::Bytes::copy_from_slice(argument)];
    let program = Program { bucket, source: source.as_bytes(), keys: &[], arguments: &arguments };
    Lua51.run(program, &mut ScriptBudget { steps: 50_000_000, ..PATIENT }, &mut |_| Ok(Null))
}

#[test]
fn a_kept_state_looks_like_a_new_one_whatever_a_script_has_tried() {
    let describe = |bucket| run_in(bucket, &format!("{CRAWL}{DESCRIBE}"), b"same").unwrap();
    let new = describe("new");
    assert!(matches!(&new, ScriptValue::Bulk(text) if text.len() > 2_000), "{new:?}");
    let tried = run_in("used", &format!("{CRAWL}{VANDALISE}"), b"secret");
    assert!(matches!(tried, Ok(Integer(calls)) if calls > 500), "{tried:?}");
    assert_eq!(kept_buckets().last().map(String::as_str), Some("used"));
    assert_eq!(describe("used"), new);
}

#[test]
fn the_memory_of_an_invocation_is_freed_before_the_next() {
    let kibibytes = || match run_in("default", "return gcinfo()", b"") {
        Ok(Integer(kibibytes)) => kibibytes,
        other => panic!("{other:?}"),
    };
    let before = kibibytes();
    let garbage = "collectgarbage('stop') local all = {} for at = 1, 1e4 do all[at] = {} end";
    for _ in 0..200 {
        assert_eq!(run_in("default", "return #ARGV[1]", &[b'x'; 100_000]), Ok(Integer(100_000)));
    }
    assert_eq!(run_in("default", garbage, b""), Ok(Null));
    assert_eq!(kept_buckets().last().map(String::as_str), Some("default"));
    assert!(kibibytes() <= before + 8, "{} after {before}", kibibytes());
}

#[test]
fn a_script_cannot_measure_the_garbage_of_the_previous_one() {
    for measure in ["return gcinfo()", "return collectgarbage('count')"] {
        let kibibytes_after = |bytes: usize| {
            let garbage = run_in("default", "return 1", &vec![b'x'; bytes]);
            assert_eq!(garbage, Ok(Integer(1)));
            match run_in("default", measure, b"") {
                Ok(Integer(kibibytes)) => kibibytes,
                other => panic!("{other:?}"),
            }
        };
        let after_little = kibibytes_after(1);
        assert!(kibibytes_after(60_000) <= after_little + 2);
    }
}

#[test]
fn a_state_serves_one_bucket_and_is_dropped_after_a_failure() {
    let buckets = Vec::from_iter((0..10).map(|number| format!("b{number}")));
    buckets.iter().for_each(|bucket| assert_eq!(run_in(bucket, "return 1", b""), Ok(Integer(1))));
    assert_eq!(kept_buckets(), buckets[2..]);
    assert_eq!(run_in("b9", "string.rep('x', 1e9)", b""), Err(ScriptFailure::Memory));
    assert_eq!(kept_buckets(), buckets[2..9]);
}
