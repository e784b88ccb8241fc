//! The functions that `sandbox.lua` gets from Rust.
//!
//! Invariant: none of them calls back into Lua, so a script cannot nest their stack frames.

use std::cell::RefCell;

use mlua::{Lua, LuaString, MultiValue, Scope, Table, Value};
use sha1::Sha1;

use super::errors::{coded, message, placed};
use super::meter::Meter;
use super::patterns::{self, Capture, Failure, Mode};
use super::values;
use crate::resp::{RedisCall, ScriptValue};
use crate::wire::ScriptFailure;

/// The steps that a Redis command counts as, apart from its arguments and its reply.
const CALL_STEPS: u64 = 50;

/// The SHA-1 digest of some bytes, in lower-case hexadecimal digits.
pub(super) fn sha1_hex(bytes: &[u8]) -> String {
    Sha1::from(bytes).digest().to_string()
}

/// The table that `sandbox.lua` is called with.
pub(super) fn host<'scope>(
    lua: &Lua,
    scope: &'scope Scope<'scope, '_>,
    meter: &'scope Meter,
    call: &'scope RefCell<&mut RedisCall<'_>>,
) -> mlua::Result<Table> {
    let command = |raises: bool| {
        scope.create_function(move |lua, arguments| match run_command(meter, call, arguments)? {
            ScriptValue::Error(line) if raises => Err(coded(line)),
            reply => values::to_lua(lua, meter, reply),
        })
    };
    let host = lua.create_table_from([
        ("call", command(true)?),
        ("pcall", command(false)?),
        ("sha1hex", lua.create_function(sha1hex)?),
        ("caught", scope.create_function(move |lua, error| caught(lua, meter, error))?),
        ("search", scope.create_function(move |lua, arguments| search(lua, meter, arguments))?),
        ("take", scope.create_function(move |_, steps: f64| meter.take(steps as u64))?),
        ("fail", lua.create_function(|lua, text: String| Err::<(), _>(placed(lua, &text)))?),
    ])?;
    host.raw_set("seed", rand::random::<u32>())?;
    Ok(host)
}

fn run_command(
    meter: &Meter,
    call: &RefCell<&mut RedisCall<'_>>,
    arguments: MultiValue,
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

fn sha1hex(lua: &Lua, mut arguments: MultiValue) -> mlua::Result<String> {
    let only = arguments.pop_front().filter(|_| arguments.is_empty());
    let text = lua.coerce_string(only.ok_or_else(|| coded("ERR wrong number of arguments"))?)?;
    Ok(text.map_or_else(|| sha1_hex(b""), |text| sha1_hex(&text.as_bytes())))
}

/// What `pcall` returns for an error. As in Redis, an error reply becomes its text.
fn caught(lua: &Lua, meter: &Meter, error: Value) -> mlua::Result<Value> {
    meter.check_caught(&error)?;
    Ok(match &error {
        Value::Error(error) => Value::String(lua.create_string(message(error))?),
        Value::Table(table) => match table.raw_get("err")? {
            text @ Value::String(_) => text,
            _ => error,
        },
        _ => error,
    })
}

/// Like `string.find`, from a position that is at least 1. The mode is `"plain"`,
/// `"anywhere"`, or nil for a pattern that may begin with an anchor.
fn search(
    lua: &Lua,
    meter: &Meter,
    (subject, pattern, from, mode): (LuaString, LuaString, usize, Option<LuaString>),
) -> mlua::Result<MultiValue> {
    let (subject, pattern) = (subject.as_bytes(), pattern.as_bytes());
    let (mode, pattern) = match (mode.map(|it| it.as_bytes()).as_deref(), &*pattern) {
        (Some(b"plain"), pattern) => (Mode::Plain, pattern),
        (None, [b'^', rest @ ..]) => (Mode::Anchored, rest),
        (_, pattern) => (Mode::Anywhere, pattern),
    };
    let mut steps = meter.steps();
    let found = patterns::search(&subject, pattern, from.saturating_sub(1), mode, &mut steps);
    meter.take(meter.steps() - steps)?;
    let found = found.map_err(|failure| match failure {
        Failure::Steps => meter.fail(ScriptFailure::Steps),
        Failure::Pattern(text) => placed(lua, text),
    })?;
    let Some((span, captures)) = found else { return Ok(MultiValue::from_iter([Value::Nil])) };
    let position = |at: usize| Ok(Value::Number(at as f64));
    let captures = captures.into_iter().map(|capture| match capture {
        Capture::Position(at) => position(at + 1),
        Capture::Text(span) => lua.create_string(&subject[span]).map(Value::String),
    });
    [position(span.start + 1), position(span.end)].into_iter().chain(captures).collect()
}
