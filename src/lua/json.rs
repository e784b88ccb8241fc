//! `cjson.encode` and `cjson.decode`.
//!
//! Invariant: tables are read without their metamethods, and every value counts as a step.

use mlua::{Lua, Table, Value};
use ringdove_protocol::wire::{SCRIPT_MEMORY_MAX, ScriptFailure};
use serde::de::DeserializeSeed;

use super::decoder::{BYTES_PER_STEP, Decoder};
use super::errors::placed;
use super::meter::Meter;

/// How deeply tables may be nested. The parser has the same limit, and Redis has a higher one.
const DEPTH_MAX: usize = 127;
/// An array may have this many places, or else twice as many as it has elements.
const SPARSE_SAFE: usize = 10;

/// The JSON of a value.
pub(super) fn encode(lua: &Lua, meter: &Meter, value: &Value) -> mlua::Result<Value> {
    let mut encoder = Encoder { lua, meter, out: Vec::new() };
    encoder.value(value, 0)?;
    lua.create_string(encoder.out).map(Value::String)
}

struct Encoder<'a> {
    lua: &'a Lua,
    meter: &'a Meter,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn refuse(&self, value: &Value, why: &str) -> mlua::Error {
        let kind = if value.is_integer() { "number" } else { value.type_name() };
        placed(self.lua, &format!("Cannot serialise {kind}: {why}"))
    }

    fn value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        self.meter.take(1)?;
        // Lua holds a table or a string once, however often it occurs.
        if self.out.len() > SCRIPT_MEMORY_MAX {
            return Err(self.meter.fail(ScriptFailure::Memory));
        }
        match value {
            Value::Nil => self.out.extend(b"null"),
            _ if value.is_null() => self.out.extend(b"null"),
            Value::Boolean(it) => self.out.extend(it.to_string().bytes()),
            Value::Integer(_) | Value::Number(_) => self.number(value)?,
            Value::String(text) => self.string(&text.as_bytes())?,
            Value::Table(_) if depth == DEPTH_MAX => {
                self.meter.note_refusal();
                let why = format!("Cannot serialise, excessive nesting ({})", depth + 1);
                return Err(placed(self.lua, &why));
            }
            Value::Table(table) => self.table(table, depth + 1)?,
            _ => return Err(self.refuse(value, "type not supported")),
        }
        Ok(())
    }

    /// Writes a number as Lua prints it, with 14 digits.
    fn number(&mut self, number: &Value) -> mlua::Result<()> {
        if number.as_number().is_some_and(|it| !it.is_finite()) {
            return Err(self.refuse(number, "must not be NaN or Inf"));
        }
        self.out.extend(
            self.lua.coerce_string(number.clone())?.iter().flat_map(|it| it.as_bytes().to_vec()),
        );
        Ok(())
    }

    fn string(&mut self, text: &[u8]) -> mlua::Result<()> {
        self.meter.take((text.len() / BYTES_PER_STEP) as u64)?;
        self.out.push(b'"');
        for &byte in text {
            match byte {
                b'"' | b'\\' | b'/' => self.out.extend([b'\\', byte]),
                0x08 => self.out.extend(b"\\b"),
                b'\t' => self.out.extend(b"\\t"),
                b'\n' => self.out.extend(b"\\n"),
                0x0c => self.out.extend(b"\\f"),
                b'\r' => self.out.extend(b"\\r"),
                ..0x20 | 0x7f => {
                    self.out.extend(b"\\u00".iter().chain(&[byte >> 4, byte & 15].map(hex_digit)))
                }
                _ => self.out.push(byte),
            }
        }
        self.out.push(b'"');
        Ok(())
    }

    /// The highest key of a table whose keys are all positive integers, and 0 for any other.
    fn array_length(&self, table: &Table) -> mlua::Result<usize> {
        let mut highest = 0;
        let mut count = 0;
        for pair in table.pairs::<Value, Value>() {
            self.meter.take(1)?;
            match pair?.0 {
                // Redis keeps the highest index in a C `int`, and writes an object if it does not fit.
                Value::Integer(index @ 1..=0x7fff_ffff) => highest = highest.max(index as usize),
                _ => return Ok(0),
            }
            count += 1;
        }
        if highest > SPARSE_SAFE.max(2 * count) {
            return Err(placed(self.lua, "Cannot serialise table: excessively sparse array"));
        }
        Ok(highest)
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        let length = self.array_length(table)?;
        if length > 0 {
            for index in 1..=length {
                self.out.push(if index == 1 { b'[' } else { b',' });
                self.value(&table.raw_get(index)?, depth)?;
            }
            self.out.push(b']');
            return Ok(());
        }
        self.out.push(b'{');
        for (at, pair) in table.pairs::<Value, Value>().enumerate() {
            let (name, value) = pair?;
            self.out.extend((at > 0).then_some(b','));
            match &name {
                Value::String(text) => self.string(&text.as_bytes())?,
                Value::Integer(_) | Value::Number(_) => {
                    self.out.push(b'"');
                    self.number(&name)?;
                    self.out.push(b'"');
                }
                _ => return Err(self.refuse(&name, "table key must be a number or string")),
            }
            self.out.push(b':');
            self.value(&value, depth)?;
        }
        self.out.push(b'}');
        Ok(())
    }
}

fn hex_digit(nibble: u8) -> u8 {
    b"0123456789abcdef"[usize::from(nibble)]
}

/// The value of a JSON text.
pub(super) fn decode(lua: &Lua, meter: &Meter, text: &[u8]) -> mlua::Result<Value> {
    meter.take((text.len() / BYTES_PER_STEP) as u64)?;
    let mut parser = serde_json::Deserializer::from_slice(text);
    let mut stopped = None;
    let value =
        Decoder { lua, meter, null: &Value::NULL, stopped: &mut stopped }.deserialize(&mut parser);
    value.and_then(|value| parser.end().map(|()| value)).map_err(|error| {
        stopped.unwrap_or_else(|| {
            // Redis accepts some texts that are not JSON, such as strings with any bytes.
            meter.note_refusal();
            placed(lua, &format!("Cannot decode JSON: {error}"))
        })
    })
}
