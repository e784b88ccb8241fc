//! `cmsgpack.pack`, and the reading of one value for the forms of `cmsgpack.unpack`.
//!
//! Invariant: tables are read without their metamethods, and every value counts as a step.

use std::io::{self, Cursor};

use mlua::{Lua, Table, Value};
use ringdove_protocol::wire::{SCRIPT_MEMORY_MAX, ScriptFailure};
use rmp::encode;
use rmp_serde::decode::Error;
use serde::de::DeserializeSeed;

use super::decoder::{BYTES_PER_STEP, Decoder};
use super::errors::placed;
use super::meter::Meter;

/// As in Redis, a table that is nested this deeply is written as nil.
const PACKED_DEPTH_MAX: usize = 16;
/// How deeply the values that are read may be nested. It is the limit of JSON.
const READ_DEPTH_MAX: usize = 128;

/// The first `count` values of a table as MessagePack, one after the other.
pub(super) fn pack(lua: &Lua, meter: &Meter, values: &Table, count: usize) -> mlua::Result<Value> {
    let mut packer = Packer { meter, out: Vec::new() };
    (1..=count).try_for_each(|at| packer.value(&values.raw_get(at)?, 0))?;
    lua.create_string(packer.out).map(Value::String)
}

struct Packer<'a> {
    meter: &'a Meter,
    out: Vec<u8>,
}

impl Packer<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        self.meter.take(1)?;
        // Lua holds a table or a string once, however often it occurs.
        if self.out.len() > SCRIPT_MEMORY_MAX {
            return Err(self.meter.fail(ScriptFailure::Memory));
        }
        match value {
            Value::Boolean(it) => encode::write_bool(&mut self.out, *it)?,
            Value::Integer(it) => self.number(*it as f64)?,
            Value::Number(it) => self.number(*it)?,
            Value::String(text) => {
                let bytes = text.as_bytes();
                self.meter.take((bytes.len() / BYTES_PER_STEP) as u64)?;
                encode::write_str_len(&mut self.out, bytes.len() as u32)
                    .map_err(io::Error::from)?;
                self.out.extend_from_slice(&bytes);
            }
            Value::Table(table) if depth < PACKED_DEPTH_MAX => self.table(table, depth + 1)?,
            _ => encode::write_nil(&mut self.out)?,
        }
        Ok(())
    }

    /// Writes a number in the shortest form that loses nothing.
    fn number(&mut self, number: f64) -> io::Result<()> {
        if number.fract() == 0.0 && (i64::MIN as f64..i64::MAX as f64).contains(&number) {
            encode::write_sint(&mut self.out, number as i64)?;
        } else if f64::from(number as f32) == number {
            encode::write_f32(&mut self.out, number as f32)?;
        } else {
            encode::write_f64(&mut self.out, number)?;
        }
        Ok(())
    }

    /// Writes a table as an array if its keys are the numbers from 1 on, and otherwise as a map.
    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<()> {
        let mut count = 0;
        let mut highest = Some(0);
        for pair in table.pairs::<Value, Value>() {
            self.meter.take(1)?;
            count += 1;
            highest = match pair?.0 {
                Value::Integer(index @ 1..) => highest.map(|it| index.max(it)),
                _ => None,
            };
        }
        if highest == Some(count) {
            encode::write_array_len(&mut self.out, count as u32).map_err(io::Error::from)?;
            return (1..=count).try_for_each(|index| self.value(&table.raw_get(index)?, depth));
        }
        encode::write_map_len(&mut self.out, count as u32).map_err(io::Error::from)?;
        table.pairs::<Value, Value>().try_for_each(|pair| {
            let (name, value) = pair?;
            self.value(&name, depth)?;
            self.value(&value, depth)
        })
    }
}

/// Reads the value at an offset. Returns it with the offset of the next.
pub(super) fn unpack(
    lua: &Lua,
    meter: &Meter,
    bytes: &[u8],
    offset: usize,
) -> mlua::Result<(Value, usize)> {
    let mut parser =
        rmp_serde::Deserializer::new(Cursor::new(bytes.get(offset..).unwrap_or_default()));
    parser.set_max_depth(READ_DEPTH_MAX);
    let mut stopped = None;
    let value =
        Decoder { lua, meter, null: &Value::Nil, stopped: &mut stopped }.deserialize(&mut parser);
    let length = parser.position() as usize;
    meter.take((length / BYTES_PER_STEP) as u64)?;
    match (value, stopped) {
        (Ok(value), _) => Ok((value, offset + length)),
        (Err(_), Some(error)) => Err(error),
        (Err(Error::InvalidMarkerRead(_) | Error::InvalidDataRead(_)), None) => {
            Err(placed(lua, "Missing bytes in input."))
        }
        (Err(Error::DepthLimitExceeded), None) => {
            meter.note_refusal();
            Err(placed(lua, "Cannot unpack, excessive nesting"))
        }
        (Err(_), None) => Err(placed(lua, "Bad data format in input.")),
    }
}
