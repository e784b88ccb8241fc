//! The interpreter for the scripts of `EVAL`: Lua 5.1 in a sandbox.
//!
//! `sandbox.lua` chooses what a script can name, and replaces the library functions that could run
//! for long without an instruction. `meter` counts steps and time, `patterns` matches strings step
//! by step, `library` has the functions that are written in Rust, and `values` converts replies.
//!
//! Invariant: each run has a Lua state of its own, and a script that is beyond a limit cannot catch
//! that error. Not here: what its commands do (`resp`).

mod errors;
mod library;
mod meter;
mod patterns;
#[cfg(test)]
mod tests;
mod values;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::OnceLock;

use mlua::chunk::ChunkMode;
use mlua::{Function, HookTriggers, Lua, LuaOptions, StdLib, Table, Value, VmState};

use crate::resp::{Interpreter, Program, RedisCall, ScriptValue};
use crate::wire::{SCRIPT_MEMORY_MAX, ScriptBudget, ScriptFailure};
use errors::SCRIPT_NAME;
use meter::Meter;

/// The instructions between two checks of the limits. They are few, because one instruction on a
/// long string takes milliseconds.
const HOOK_STEPS: u32 = 4;
/// The steps that creating a Lua state counts as.
const START_STEPS: u64 = 1_000;

/// Runs scripts in Lua 5.1.
#[derive(Debug, Default)]
pub(crate) struct Lua51 {
    /// The bytecode of `sandbox.lua`, which loads much faster than its source.
    sandbox: OnceLock<Vec<u8>>,
}

impl Interpreter for Lua51 {
    fn digest(&self, source: &[u8]) -> String {
        library::sha1_hex(source)
    }

    fn check(&self, source: &[u8]) -> Result<(), String> {
        let check = || compile(&state(StdLib::NONE)?, source).map(drop);
        check().map_err(|error| errors::of_compiler(&error))
    }

    fn run(
        &self,
        program: Program<'_>,
        budget: &mut ScriptBudget,
        call: &mut RedisCall<'_>,
    ) -> Result<ScriptValue, ScriptFailure> {
        let meter = Rc::new(Meter::start(*budget));
        let value = self.run_metered(program, &meter, call).unwrap_or_else(|error| {
            meter.note(&error);
            ScriptValue::Error(errors::line_of(&error))
        });
        *budget = meter.left();
        meter.failure().map_or(Ok(value), Err)
    }
}

impl Lua51 {
    fn run_metered(
        &self,
        program: Program<'_>,
        meter: &Rc<Meter>,
        call: &mut RedisCall<'_>,
    ) -> mlua::Result<ScriptValue> {
        meter.take(START_STEPS)?;
        let lua = &state(StdLib::STRING | StdLib::TABLE | StdLib::MATH)?;
        let script = match compile(lua, program.source) {
            Ok(script) => script,
            Err(error) => {
                meter.note(&error);
                return Ok(ScriptValue::Error(errors::of_compiler(&error)));
            }
        };
        let xpcall: Function = lua.globals().raw_get("xpcall")?;
        let (call, line) = (RefCell::new(call), Cell::new(None));
        let (has_returned, value): (bool, Value) = lua.scope(|scope| {
            let host = library::host(lua, scope, meter, &call)?;
            host.raw_set("KEYS", values::strings(lua, meter, program.keys)?)?;
            host.raw_set("ARGV", values::strings(lua, meter, program.arguments)?)?;
            script.set_environment(self.sandbox(lua)?.call::<Table>(host)?)?;
            let note_line = scope.create_function(|lua, error: Value| {
                line.set(errors::script_line(lua));
                Ok(error)
            })?;
            let meter = Rc::clone(meter);
            lua.set_global_hook(
                HookTriggers::new().every_nth_instruction(HOOK_STEPS),
                move |_, _| meter.take(HOOK_STEPS.into()).map(|()| VmState::Continue),
            )?;
            xpcall.call((script, note_line))
        })?;
        if has_returned {
            return values::reply(meter, value);
        }
        meter.check_caught(&value)?;
        let (error, digest) = (errors::raised(&value)?, self.digest(program.source));
        let place = line.get().map(|line| format!(", on @{SCRIPT_NAME}:{line}"));
        let error = format!("{error} script: {digest}{}.", place.unwrap_or_default());
        meter.take_reply(error.len())?;
        Ok(ScriptValue::Error(error))
    }

    fn sandbox(&self, lua: &Lua) -> mlua::Result<Function> {
        if let Some(bytecode) = self.sandbox.get() {
            return lua.load(&bytecode[..]).set_mode(ChunkMode::Binary).into_function();
        }
        let sandbox = lua.load(include_str!("sandbox.lua")).set_name("=library").into_function()?;
        self.sandbox.get_or_init(|| sandbox.dump(false));
        Ok(sandbox)
    }
}

fn state(libraries: StdLib) -> mlua::Result<Lua> {
    let lua = Lua::new_with(libraries, LuaOptions::default())?;
    lua.set_memory_limit(SCRIPT_MEMORY_MAX)?;
    Ok(lua)
}

/// Compiles a script. Bytecode is refused, because Lua does not verify it.
fn compile(lua: &Lua, source: &[u8]) -> mlua::Result<Function> {
    // The line feed after the flags stays, so that the lines keep their numbers.
    let flags = source.starts_with(b"#!").then(|| source.iter().position(|byte| *byte == b'\n'));
    let chunk = lua.load(&source[flags.flatten().unwrap_or(0)..]);
    chunk.set_name(format!("@{SCRIPT_NAME}")).set_mode(ChunkMode::Text).into_function()
}
