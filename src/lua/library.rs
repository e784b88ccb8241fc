//! The functions that `sandbox.lua` gets from Rust.
//!
//! Invariant: none of them calls back into Lua, so a script cannot nest their stack frames.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use mlua::{FromLuaMulti, Function, IntoLuaMulti, Lua, MultiValue, Scope, Table, Value};
use ringdove_protocol::wire::ScriptBudget;
use ringdove_resp::{RedisCall, ScriptValue};
use sha1::Sha1;

use super::errors::{coded, is_coded, message, of_function, script_line};
use super::meter::Meter;
use super::strings::Strings;
use super::{json, msgpack, values};

/// The steps that a Redis command counts as, apart from its arguments and its reply.
const CALL_STEPS: u64 = 50;
/// How many bytes are hashed between two checks of the limits.
const HASH_PIECE: usize = 64 << 10;

/// The SHA-1 digest of some bytes, in lower-case hexadecimal digits.
pub(super) fn sha1_hex(bytes: &[u8]) -> String {
    Sha1::from(bytes).digest().to_string()
}

/// What the functions of a Lua state know about its current invocation.
#[derive(Debug)]
pub(super) struct Invocation {
    pub(super) meter: Meter,
    /// The state of `math.random`.
    random: Cell<u64>,
    /// The script's line at its last error.
    pub(super) line: Cell<Option<usize>>,
}

impl Invocation {
    pub(super) fn new(budget: ScriptBudget) -> Self {
        Invocation { meter: Meter::start(budget), random: Cell::default(), line: Cell::default() }
    }

    /// Forgets the previous invocation.
    pub(super) fn begin(&self, budget: ScriptBudget) {
        self.meter.restart(budget);
        self.random.set(rand::random());
        self.line.set(None);
    }
}

/// Makes a function that lasts as long as its Lua state.
fn function<A: FromLuaMulti, R: IntoLuaMulti>(
    lua: &Lua,
    invocation: &Rc<Invocation>,
    body: impl Fn(&Lua, &Invocation, A) -> mlua::Result<R> + 'static,
) -> mlua::Result<Function> {
    let invocation = Rc::clone(invocation);
    lua.create_function(move |lua, arguments| body(lua, &invocation, arguments))
}

/// The table that `sandbox.lua` is called with.
pub(super) fn host(lua: &Lua, invocation: &Rc<Invocation>) -> mlua::Result<Table> {
    let search = function(lua, invocation, |lua, it, (subject, pattern, from, usage)| {
        Strings { lua, meter: &it.meter }.search(subject, pattern, from, usage)
    })?;
    let substitute = function(lua, invocation, |lua, it, (subject, pattern, with, most)| {
        Strings { lua, meter: &it.meter }.substitute(subject, pattern, with, most)
    })?;
    let repeat = function(lua, invocation, |lua, it, (part, count)| {
        Strings { lua, meter: &it.meter }.repeat(part, count)
    })?;
    let error_line = function(lua, invocation, |lua, it, text| {
        Strings { lua, meter: &it.meter }.error_line(text)
    })?;
    let fail = function(lua, invocation, |lua, it, (text, name): (Value, Option<String>)| {
        it.meter.check_caught(&text)?;
        let text = lua.coerce_string(text)?.map(|text| text.to_string_lossy());
        Err::<(), _>(of_function(lua, &text.unwrap_or_default(), &name.unwrap_or_default()))
    })?;
    let note_refusal = function(lua, invocation, |_, it, ()| {
        it.meter.note_refusal();
        Ok(())
    })?;
    lua.create_table_from([
        ("sha1hex", function(lua, invocation, |lua, it, all| sha1hex(lua, &it.meter, all))?),
        ("caught", function(lua, invocation, |lua, it, error| caught(lua, &it.meter, error))?),
        ("random", function(lua, invocation, |_, it, seed| Ok(random(&it.random, seed)))?),
        ("search", search),
        (
            "encode",
            function(lua, invocation, |lua, it, value: Value| {
                json::encode(lua, &it.meter, &value)
            })?,
        ),
        (
            "decode",
            function(lua, invocation, |lua, it, text: mlua::BorrowedBytes| {
                json::decode(lua, &it.meter, &text)
            })?,
        ),
        (
            "pack",
            function(lua, invocation, |lua, it, (values, count): (Table, usize)| {
                msgpack::pack(lua, &it.meter, &values, count)
            })?,
        ),
        (
            "unpack",
            function(lua, invocation, |lua, it, (bytes, offset): (mlua::BorrowedBytes, usize)| {
                msgpack::unpack(lua, &it.meter, &bytes, offset)
            })?,
        ),
        ("null", function(lua, invocation, |_, _, ()| Ok(Value::NULL))?),
        (
            "bits",
            function(
                lua,
                invocation,
                |_, _, (name, one, other): (mlua::BorrowedStr, f64, f64)| {
                    Ok(bits(&name, one, other))
                },
            )?,
        ),
        ("substitute", substitute),
        ("rep", repeat),
        ("error_line", error_line),
        ("fail", fail),
        ("note_refusal", note_refusal),
    ])
}

/// The handler of a script's errors, which notes their line.
pub(super) fn note_line(lua: &Lua, invocation: &Rc<Invocation>) -> mlua::Result<Function> {
    function(lua, invocation, |lua, it, error: Value| {
        it.line.set(script_line(lua));
        Ok(error)
    })
}

/// `redis.call` and `redis.pcall`, which last for one invocation. If they are `packed`, they take
/// their arguments as a table and its length.
pub(super) fn commands<'scope>(
    scope: &'scope Scope<'scope, '_>,
    meter: &'scope Meter,
    call: &'scope RefCell<&mut RedisCall<'_>>,
    packed: bool,
) -> mlua::Result<(Function, Function, bool)> {
    let command = |raises: bool| {
        let answer = move |lua: &Lua, reply: ScriptValue| {
            if matches!(reply, ScriptValue::Refusal(_)) {
                meter.note_refusal();
            }
            match reply {
                ScriptValue::Error(line) | ScriptValue::Refusal(line) if raises => Err(coded(line)),
                reply => values::to_lua(lua, meter, reply),
            }
        };
        if packed {
            scope.create_function(move |lua, (table, count): (Table, usize)| {
                answer(lua, run_command(meter, call, (0..count).map(|at| table.raw_get(at + 1)))?)
            })
        } else {
            scope.create_function(move |lua, arguments: MultiValue| {
                answer(lua, run_command(meter, call, arguments.into_iter().map(Ok))?)
            })
        }
    };
    Ok((command(true)?, command(false)?, packed))
}

/// Seeds or advances the generator, and returns a fraction below 1. It is `lrand48` of POSIX, so a
/// seed gives the same numbers as in Redis.
fn random(state: &Cell<u64>, seed: Option<i32>) -> f64 {
    const MAX: u64 = (1 << 31) - 1;
    state.set(match seed {
        Some(seed) => u64::from(seed as u32) << 16 | 0x330e,
        None => state.get().wrapping_mul(0x5_deec_e66d).wrapping_add(11) % (1 << 48),
    });
    ((state.get() >> 17) % MAX) as f64 / MAX as f64
}

/// The result of a function of the library `bit` on two numbers.
fn bits(name: &str, one: f64, other: f64) -> i32 {
    // Adding this rounds a number, and leaves its lowest 32 bits at the end of the double.
    let [one, other] = [one, other].map(|it| (it + 6_755_399_441_055_744.0).to_bits() as u32);
    (match name {
        "band" => one & other,
        "bor" => one | other,
        "bxor" => one ^ other,
        "lshift" => one.wrapping_shl(other),
        "rshift" => one.wrapping_shr(other),
        "arshift" => (one as i32).wrapping_shr(other) as u32,
        "rol" => one.rotate_left(other),
        "ror" => one.rotate_right(other),
        "bnot" => !one,
        "bswap" => one.swap_bytes(),
        _ => one,
    }) as i32
}

fn run_command(
    meter: &Meter,
    call: &RefCell<&mut RedisCall<'_>>,
    arguments: impl ExactSizeIterator<Item = mlua::Result<Value>>,
) -> mlua::Result<ScriptValue> {
    meter.take(CALL_STEPS + arguments.len() as u64)?;
    let error = |text: &str| Ok(ScriptValue::Error(format!("ERR {text}")));
    match values::arguments(meter, arguments)? {
        None => error("Lua redis lib command arguments must be strings or integers"),
        Some(arguments) if arguments.is_empty() => {
            error("Please specify at least one argument for this redis lib call")
        }
        Some(arguments) => call.borrow_mut()(arguments).map_err(|failure| meter.fail(failure)),
    }
}

fn sha1hex(lua: &Lua, meter: &Meter, mut arguments: MultiValue) -> mlua::Result<String> {
    let only = arguments.pop_front().filter(|_| arguments.is_empty());
    let text = lua.coerce_string(only.ok_or_else(|| coded("ERR wrong number of arguments"))?)?;
    let Some(text) = text else { return Ok(sha1_hex(b"")) };
    let mut hasher = Sha1::new();
    for piece in text.as_bytes().chunks(HASH_PIECE) {
        meter.take(1)?;
        hasher.update(piece);
    }
    Ok(hasher.digest().to_string())
}

/// A caught error as a script sees it. As in Redis, an error reply is a table with the field `err`.
fn caught(lua: &Lua, meter: &Meter, error: Value) -> mlua::Result<Value> {
    meter.check_caught(&error)?;
    match &error {
        Value::Error(error) if is_coded(error) => {
            values::to_lua(lua, meter, ScriptValue::Error(message(error)))
        }
        Value::Error(error) => lua.create_string(message(error)).map(Value::String),
        _ => Ok(error),
    }
}
