//! Converts between Lua values and Redis replies, by the rules of Redis.
//!
//! Invariant: tables are read without their metamethods, so no code of the script runs here.

use bytes::Bytes;
use mlua::{Lua, Table, Value};
use ringdove_protocol::wire::{SCRIPT_MEMORY_MAX, ScriptFailure};
use ringdove_resp::{Arguments, ScriptValue};

use super::meter::Meter;

/// How deeply the tables of a reply may be nested. A table may contain itself.
const DEPTH_MAX: usize = 64;
/// An upper bound of what a value adds to an encoded reply, apart from its string.
const VALUE_BYTES: usize = 32;

/// An array of strings.
pub(super) fn strings(lua: &Lua, meter: &Meter, strings: &[Bytes]) -> mlua::Result<Value> {
    array(lua, meter, strings.iter().cloned().map(ScriptValue::Bulk))
}

fn array(
    lua: &Lua,
    meter: &Meter,
    items: impl ExactSizeIterator<Item = ScriptValue>,
) -> mlua::Result<Value> {
    let table = lua.create_table_with_capacity(items.len(), 0)?;
    for (at, item) in items.enumerate() {
        meter.take(1)?;
        table.raw_set(at + 1, to_lua(lua, meter, item)?)?;
    }
    Ok(Value::Table(table))
}

/// The reply of a command as a Lua value.
pub(super) fn to_lua(lua: &Lua, meter: &Meter, reply: ScriptValue) -> mlua::Result<Value> {
    Ok(match reply {
        ScriptValue::Null => Value::Boolean(false),
        ScriptValue::Integer(number) => Value::Number(number as f64),
        ScriptValue::Double(number) => Value::Number(number),
        ScriptValue::Bulk(bytes) => Value::String(lua.create_string(bytes)?),
        ScriptValue::Status(text) => Value::Table(lua.create_table_from([("ok", text)])?),
        ScriptValue::Error(text) | ScriptValue::Refusal(text) => {
            Value::Table(lua.create_table_from([("err", text)])?)
        }
        ScriptValue::Array(items) | ScriptValue::Map(items) | ScriptValue::Set(items) => {
            array(lua, meter, items.into_iter())?
        }
    })
}

/// The arguments of a command, or `None` if one is neither a string nor a number.
pub(super) fn arguments(
    meter: &Meter,
    values: impl Iterator<Item = mlua::Result<Value>>,
) -> mlua::Result<Option<Arguments>> {
    let (mut arguments, mut bytes) = (Arguments::new(), 0);
    for value in values {
        let argument: Bytes = match value? {
            Value::String(text) => Bytes::copy_from_slice(&text.as_bytes()),
            Value::Integer(number) => number.to_string().into(),
            Value::Number(number) => ScriptValue::text_of(number).into(),
            _ => return Ok(None),
        };
        // Lua holds a string once, however often it is passed.
        bytes += argument.len();
        if bytes > SCRIPT_MEMORY_MAX {
            return Err(meter.fail(ScriptFailure::Memory));
        }
        arguments.push(argument);
    }
    Ok(Some(arguments))
}

/// The value that a script has returned as its reply.
pub(super) fn reply(meter: &Meter, value: Value) -> mlua::Result<ScriptValue> {
    nested_reply(meter, value, 0)
}

fn nested_reply(meter: &Meter, value: Value, depth: usize) -> mlua::Result<ScriptValue> {
    meter.take(1)?;
    meter.take_reply(VALUE_BYTES)?;
    Ok(match value {
        Value::Boolean(true) => ScriptValue::Integer(1),
        Value::Integer(number) => ScriptValue::Integer(number),
        Value::Number(number) => ScriptValue::Integer(number as i64),
        Value::String(text) => {
            meter.take_reply(text.as_bytes().len())?;
            ScriptValue::Bulk(Bytes::copy_from_slice(&text.as_bytes()))
        }
        Value::Table(_) if depth == DEPTH_MAX => return Err(meter.fail(ScriptFailure::Reply)),
        Value::Table(table) => table_reply(meter, &table, depth + 1)?,
        _ => ScriptValue::Null,
    })
}

fn table_reply(meter: &Meter, table: &Table, depth: usize) -> mlua::Result<ScriptValue> {
    let lines = [("err", ScriptValue::Error as fn(_) -> _), ("ok", ScriptValue::Status)];
    for (field, kind) in lines {
        if let Value::String(text) = table.raw_get(field)? {
            let text = text.to_string_lossy();
            meter.take_reply(text.len())?;
            return Ok(kind(text));
        }
    }
    match table.raw_get("double")? {
        Value::Number(number) => return Ok(ScriptValue::Double(number)),
        Value::Integer(number) => return Ok(ScriptValue::Double(number as f64)),
        _ => {}
    }
    let text: Value = match table.raw_get("verbatim_string")? {
        Value::Table(verbatim) => verbatim.raw_get("string")?,
        _ => table.raw_get("big_number")?,
    };
    if text.is_string() {
        return nested_reply(meter, text, depth);
    }
    let mut items = Vec::new();
    let mut push = |value| nested_reply(meter, value, depth).map(|item| items.push(item));
    if let Value::Table(map) = table.raw_get("map")? {
        map.for_each(|name: Value, value: Value| push(name).and_then(|()| push(value)))?;
        return Ok(ScriptValue::Map(items));
    }
    if let Value::Table(set) = table.raw_get("set")? {
        set.for_each(|member: Value, _: Value| push(member))?;
        return Ok(ScriptValue::Set(items));
    }
    table.sequence_values().try_for_each(|value| push(value?))?;
    Ok(ScriptValue::Array(items))
}
