//! Each function that the sandbox of scripts replaces gets the same random arguments in a node and
//! in a real Redis. Its results, its error, and its effect on a table are compared.

use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use ringdove_protocol::testing::histories;

use super::{Raw, RealRedis};
use crate::redis::{Redis, encoded};
use crate::{Cluster, eventually};

/// Each function, and the kinds of its arguments.
const CALLS: &[(&str, &str)] = &[
    ("string.find", "text pattern index any"),
    ("s:find", "pattern index"),
    ("string.match", "text pattern index"),
    ("string.gmatch", "text pattern"),
    ("string.gfind", "text pattern"),
    ("string.gsub", "text pattern replacement index"),
    ("s:gsub", "pattern replacement"),
    ("string.rep", "text index"),
    ("s:rep", "index"),
    ("string.char", "index index"),
    ("string.format", "format index text"),
    ("math.max", "index index index index index index index index index"),
    ("math.min", "index index"),
    ("math.random", "index large"),
    ("math.randomseed", "large"),
    ("table.insert", "table index any"),
    ("table.remove", "table index"),
    ("table.concat", "table text index index"),
    ("table.sort", "table function"),
    ("table.foreach", "t function"),
    ("table.foreachi", "table function"),
    ("unpack", "table index index"),
    ("unpack", "t large large"),
    ("next", "t index"),
    ("pairs", "table"),
    ("rawget", "table any"),
    ("rawset", "table any any"),
    ("getmetatable", "table"),
    ("setmetatable", "table any"),
    ("assign", "table text"),
    ("collectgarbage", "option index"),
    ("protect", "function index text"),
    ("xpcall", "function function"),
    ("redis.call", "command text"),
    ("redis.pcall", "command text"),
    ("redis.sha1hex", "text"),
    ("redis.error_reply", "text"),
    ("redis.status_reply", "text"),
    ("redis.log", "index text"),
    ("redis.setresp", "any"),
    ("redis.replicate_commands", "any"),
];

/// What each script begins with. `show` describes values, and `iterate` the first of an iterator.
const PRELUDE: &str = "local function show(...)
  local shown = {}
  for at = 1, select('#', ...) do
    local value = select(at, ...)
    local kind = type(value)
    if kind == 'table' then value = rawget(value, 'err') or rawget(value, 'ok') or #value end
    shown[at] = kind .. ' ' .. (kind == 'function' and '' or tostring(value))
  end
  return shown
end
local function iterate(step) return {show(step()), show(step()), show(step())} end
local function assign(list, key) list[key or 1] = 1 end
local function protect(body, ...) return pcall(body, ...) end";

/// The source of a random argument of a kind.
fn argument(rng: &mut ChaCha8Rng, kind: &str) -> String {
    let choices = match kind {
        "text" => return string(rng, r"a;a;b;1; ;(;);];%;-;^;\0;\n;\200"),
        "pattern" => {
            let items = r"a;a;b;.;.;%a;%d;%S;%p;%z;%%;[ab];[^a];[a-c%d];*;*;+;-;?;(;);(.);(a*);();%1;%b();%f[%w];^;$;[;];%;\0";
            return string(rng, items);
        }
        "format" => return string(rng, "%d;%s;%5.2f;%q;%x;%%;a;%"),
        "replacement" if rng.random() => return string(rng, "x;%0;%1;%2;%%;%-;%"),
        "replacement" if rng.random() => return argument(rng, "function"),
        "replacement" => "{a = 1, b = false, 'one', [''] = {}};7",
        "index" => "0;1;1;2;2;3;4;9;-1;-2;-9;1.9;-0.5;'2';' 0x2 ';2^32 + 2;nil",
        "large" => "7;100;1800000001;1800000002;2^31 - 20;2^31;2^32 + 5;-5;1767000000123",
        "table" => "t;t;t;t;t;t;t;t;t;_G;string;redis;math;table;getmetatable('');getmetatable(_G)",
        "t" => "t",
        "list" => {
            "{};{1};{3, 1, 2};{'b', 'a', 'c', 'a', 'd'};{1, 'a'};{1, {}, 2};{[0] = 5, 6, 7};\
             {2, 2, 2, 2, 2};setmetatable({4}, {__index = error, __newindex = error, __metatable = 1})"
        }
        "function" => {
            "function() end;function(...) return ... end;function(a, b) return b end;\
             function(a, b) return a > b end;function() error('mine') end;\
             function() error({err = 'MY own'}) end;function() redis.call('nothing') end;\
             function(e) return type(e) end;function(e) return e.err end"
        }
        // Redis would keep a new pace of its collector for later scripts.
        "option" => "'collect';'restart';'other'",
        "command" => "'echo';'ping';'nothing';'multi'",
        "any" => "nil;true;false;2;-1.5;'a';'len';'';{};function() end",
        _ => unreachable!("no such kind: {kind}"),
    };
    pick(rng, choices).to_owned()
}

fn pick<'a>(rng: &mut ChaCha8Rng, choices: &'a str) -> &'a str {
    Vec::from_iter(choices.split(';')).choose(rng).unwrap()
}

fn string(rng: &mut ChaCha8Rng, parts: &str) -> String {
    format!("'{}'", String::from_iter((0..rng.random_range(0..6)).map(|_| pick(rng, parts))))
}

/// A call that sometimes has too few or too many arguments, or one of a wrong type.
fn call(rng: &mut ChaCha8Rng, name: &str, kinds: &str) -> String {
    let mut kinds = Vec::from_iter(kinds.split(' '));
    let at = rng.random_range(0..kinds.len());
    match rng.random_range(0..10) {
        0..3 => kinds.truncate(at),
        3..5 => kinds[at] = "any",
        5 => kinds.push("any"),
        _ => {}
    }
    let arguments = Vec::from_iter(kinds.into_iter().map(|kind| argument(rng, kind))).join(", ");
    let is_iterator = matches!(name, "string.gmatch" | "string.gfind");
    format!("{}({name}({arguments}))", if is_iterator { "iterate" } else { "show" })
}

#[test]
#[ignore = "needs redis-server"]
fn replaced_functions_behave_as_in_redis() {
    let cluster = Cluster::start(&[4]);
    let real = RealRedis::start();
    let mut sides = [cluster.addrs[0], real.addr].map(Redis::to);
    let mut differences = Vec::new();
    for seed in histories::some_of(0..400) {
        let rng = &mut ChaCha8Rng::seed_from_u64(seed);
        for (name, kinds) in CALLS {
            let body = format!(
                "local s, t = {}, {} local results = {}",
                argument(rng, "text"),
                argument(rng, "list"),
                call(rng, name, kinds)
            );
            let script = format!(
                "{PRELUDE} math.randomseed({seed})\n{body}
                 return {{results, show(unpack(t, -2, 9)), math.random(1e9)}}"
            );
            let [ours, theirs] = sides.each_mut().map(|side| {
                eventually("the script runs", || {
                    side.send_raw(&encoded(&["EVAL", &script, "0"]));
                    let mut reply = Raw::read(side);
                    // A node's errors are valid UTF-8.
                    let line = String::from_utf8_lossy(&reply.bytes).into_owned();
                    reply.bytes = line.clone().into();
                    let is_early = line.starts_with("TRYAGAIN") || line.contains("upgrade");
                    if is_early { Err(line) } else { Ok(reply) }
                })
            });
            if ours != theirs {
                differences
                    .push(format!("seed {seed}: {body}\nRingdove: {ours:?}\nRedis:    {theirs:?}"));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
#[ignore = "needs redis-server"]
fn cjson_cmsgpack_and_bit_behave_as_in_redis() {
    let (cluster, real) = (Cluster::start(&[1]), RealRedis::start());
    let mut sides = [cluster.addrs[0], real.addr].map(Redis::to);
    let encoded_values = [
        "{}",
        "{1, 2.5, 'a', true, cjson.null}",
        "{[1] = 1, [3] = 3}",
        "{[1] = 1, [100] = 3}",
        "{[2.5] = 1}",
        "{a = {b = {}}}",
        "1e15",
        "0.1",
        "2^53",
        "0/0",
        "1/0",
        "nil",
        r#"'/"\\\n\0\127é'"#,
        "type",
        "{[true] = 1}",
    ];
    let texts = [
        "[1, -2.5e3, null, true]",
        r#"{"a": {"b": []}}"#,
        r#""\u00e9\ud83d\ude00\/""#,
        " 1 ",
        "12345678901234567890",
        "",
        "[1,]",
        "{1: 2}",
        "[1] x",
        "tru",
    ];
    let operations = [
        "tobit(2^32 + 5)",
        "tobit(2^31)",
        "tobit(1.5)",
        "tobit(2.5)",
        "tobit(-1)",
        "bnot(0)",
        "band(0xff, 0x3c, 0x0f)",
        "bor(1, '2', 2^31)",
        "bxor(5, 3)",
        "lshift(1, 31)",
        "lshift(1, 33)",
        "rshift(-1, 1)",
        "arshift(-256, 4)",
        "rol(0x12345678, 12)",
        "ror(0x12345678, 12)",
        "bswap(0x12345678)",
        "tohex(255)",
        "tohex(-1, -4)",
        "tohex(255, 20)",
        "band()",
        "band('x')",
    ];
    let packed = [
        "1, -1, 127, 128, -33, 65536, 2^32, -2^31 - 1, 2^53, -2^63",
        "0.5, 0.1, 1e30, 1/0",
        "nil, true, false, type",
        r"'', 'a\0\255', ('x'):rep(32), ('x'):rep(256)",
        "{}, {1, {2, 'b'}}, {a = {b = 1}}, {[2] = 1}, {[0] = 1}",
        "(function() local t = {} t[1] = t return t end)()",
        "",
    ];
    let unpacked = [
        r"unpack('\1\255\192\195\161a\202\63\0\0\0')",
        r"unpack('\147\1\192\3\129\161a\145\2')",
        r"unpack('\162\255\0')",
        r"unpack('')",
        r"unpack('\146\1')",
        r"unpack('\165ab')",
        r"unpack('\193')",
        r"unpack('\212\1\1')",
        r"unpack('\129\192\1')",
        r"unpack({})",
        r"unpack_one('\1\2\3')",
        r"unpack_one('\1\2\3', 2)",
        r"unpack_one('\1', 2)",
        r"unpack_limit('\1\2\3', 2)",
        r"unpack_limit('\1\2\3', 5, 1)",
        r"unpack_limit('\1\2\3', -1)",
    ];
    let expressions = (encoded_values.iter().map(|it| format!("cjson.encode({it})")))
        .chain(texts.iter().map(|it| format!("cjson.encode(cjson.decode([==[{it} ]==]))")))
        .chain(packed.iter().map(|it| format!("cmsgpack.pack({it})")))
        .chain(unpacked.iter().map(|it| format!("cmsgpack.pack(0, cmsgpack.{it})")))
        .chain(operations.iter().map(|it| format!("bit.{it}")));
    let mut differences = Vec::new();
    for expression in expressions {
        // The words of an error are each server's own.
        let script = format!(
            "local ok, it = pcall(function() return {expression} end) return ok and tostring(it)"
        );
        let [ours, theirs] = sides.each_mut().map(|side| {
            eventually("the script runs", || {
                side.send_raw(&encoded(&["EVAL", &script, "0"]));
                Some(Raw::read(side))
                    .filter(|it| !it.bytes.starts_with(b"TRYAGAIN"))
                    .ok_or_else(String::new)
            })
        });
        differences.extend(
            (ours != theirs).then(|| format!("{expression}: {ours:?}, and in Redis {theirs:?}")),
        );
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
