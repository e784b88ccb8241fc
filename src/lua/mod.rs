//! The interpreter for the scripts of `EVAL`: Lua 5.1 in a sandbox.
//!
//! `sandbox.lua` chooses what a script can name, and replaces the library functions that could run
//! for long without an instruction. `meter` counts steps and time, `patterns` matches strings step
//! by step, `library`, `json` and `strings` have the functions that are written in Rust, and `values`
//! converts replies. `states` keeps a sandbox for the next invocation.
//!
//! Invariant: no invocation can see or change what another has left, and a script that is beyond a
//! limit cannot catch that error. Not here: what its commands do (`resp`).

mod decoder;
mod errors;
mod json;
mod library;
mod meter;
mod msgpack;
mod patterns;
mod states;
mod strings;
#[cfg(test)]
mod tests;
mod values;

use std::cell::RefCell;
use std::rc::Rc;

use mlua::chunk::ChunkMode;
use mlua::{Function, HookTriggers, Lua, StdLib, Value, VmState};

use errors::SCRIPT_NAME;
use meter::Meter;
use ringdove_protocol::wire::{ScriptBudget, ScriptFailure};
use ringdove_resp::{Interpreter, Program, RedisCall, ScriptValue};
use states::{Sandbox, new_state};

/// The instructions between two checks of the limits. They are few, because one instruction on a
/// long string takes milliseconds.
const HOOK_STEPS: u32 = 4;
/// The steps that preparing a Lua state counts as.
const START_STEPS: u64 = 200;
/// How many bytes are compiled between two checks of the time. Some sources take quadratic time.
const SOURCE_PIECE: usize = 256;
/// The first byte of bytecode.
const BYTECODE_MARK: u8 = 0x1b;

/// Runs scripts in Lua 5.1.
#[derive(Debug, Default)]
pub(crate) struct Lua51;

impl Interpreter for Lua51 {
    fn digest(&self, source: &[u8]) -> String {
        library::sha1_hex(source)
    }

    fn check(
        &self,
        source: &[u8],
        budget: &mut ScriptBudget,
    ) -> Result<Option<String>, ScriptFailure> {
        let meter = Meter::start(*budget);
        let compiled = new_state(StdLib::NONE).and_then(|lua| {
            // Building a state costs the same for all scripts, and must not make one count as slow.
            meter.restart(*budget);
            compile(&lua, &meter, source).map(drop)
        });
        *budget = meter.left();
        meter.failure().map_or(Ok(compiled.err().map(|error| errors::of_compiler(&error))), Err)
    }

    fn run(
        &self,
        program: Program<'_>,
        budget: &mut ScriptBudget,
        call: &mut RedisCall<'_>,
    ) -> Result<ScriptValue, ScriptFailure> {
        // Building a sandbox can only fail for lack of memory.
        let sandbox = Sandbox::take(program.bucket, *budget).map_err(|_| ScriptFailure::Memory)?;
        let invocation = Rc::clone(&sandbox.invocation);
        let meter = &invocation.meter;
        let ended =
            meter.take(START_STEPS).and_then(|()| self.run_metered(&sandbox, program, call));
        *budget = meter.left();
        let value = match ended {
            Ok(value) => {
                if meter.failure().is_none() {
                    sandbox.keep();
                }
                value
            }
            Err(error) => {
                meter.note(&error);
                ScriptValue::Error(errors::line_of(&error))
            }
        };
        match (meter.failure(), value) {
            (Some(failure), _) => Err(failure),
            // The script may have caught the refusal, and failed in other words.
            (None, ScriptValue::Error(line)) if meter.has_met_refusal() => {
                Ok(ScriptValue::Refusal(line))
            }
            (None, value) => Ok(value),
        }
    }
}

impl Lua51 {
    fn run_metered(
        &self,
        Sandbox { lua, globals, begin_invocation, note_line, invocation, .. }: &Sandbox,
        program: Program<'_>,
        call: &mut RedisCall<'_>,
    ) -> mlua::Result<ScriptValue> {
        let xpcall: Function = lua.globals().raw_get("xpcall")?;
        let call = RefCell::new(call);
        let meter = &invocation.meter;
        // Rust can hold fewer strings of Lua at once than `unpack` can give. Other scripts are spared
        // the wrapper that packs them, because it hides the line of a tail call.
        let packs = program.source.windows(6).any(|it| it == b"unpack");
        let ended: Result<(bool, Value), String> = lua.scope(|scope| {
            begin_invocation.call::<()>(library::commands(scope, meter, &call, packs)?)?;
            let script = match compile(lua, meter, program.source) {
                Ok(script) => script,
                Err(error) => return Ok(Err(errors::of_compiler(&error))),
            };
            script.set_environment(globals.raw_get("_G")?)?;
            globals.raw_set("KEYS", values::strings(lua, meter, program.keys)?)?;
            globals.raw_set("ARGV", values::strings(lua, meter, program.arguments)?)?;
            lua.gc_restart();
            let invocation = Rc::clone(invocation);
            lua.set_global_hook(
                HookTriggers::new().every_nth_instruction(HOOK_STEPS),
                move |_, _| invocation.meter.take(HOOK_STEPS.into()).map(|()| VmState::Continue),
            )?;
            xpcall.call((script, note_line)).map(Ok)
        })?;
        let value = match ended {
            Ok((true, returned)) => return values::reply(meter, returned),
            Ok((false, raised)) => raised,
            Err(invalid) => return Ok(ScriptValue::Error(invalid)),
        };
        meter.check_caught(&value)?;
        let (error, digest) = (errors::raised(&value)?, self.digest(program.source));
        let place = invocation.line.get().map(|line| format!(", on @{SCRIPT_NAME}:{line}"));
        let error = format!("{error} script: {digest}{}.", place.unwrap_or_default());
        meter.take_reply(error.len())?;
        Ok(ScriptValue::Error(error))
    }
}

/// Compiles a script. Bytecode is refused, because Lua does not verify it.
fn compile(lua: &Lua, meter: &Meter, source: &[u8]) -> mlua::Result<Function> {
    // The line feed after the flags stays, so that the lines keep their numbers.
    let flags = source.starts_with(b"#!").then(|| source.iter().position(|byte| *byte == b'\n'));
    let source = &source[flags.flatten().unwrap_or(0)..];
    if source.first() == Some(&BYTECODE_MARK) {
        return Err(mlua::Error::runtime("attempt to load a binary chunk"));
    }
    // A short source needs no checks of the time. Its errors are worded below.
    if source.len() <= SOURCE_PIECE {
        let chunk = lua.load(source).set_name(format!("@{SCRIPT_NAME}")).set_mode(ChunkMode::Text);
        if let Ok(script) = chunk.into_function() {
            return Ok(script);
        }
    }
    let load: Function = lua.globals().raw_get("load")?;
    let mut pieces = source.chunks(SOURCE_PIECE);
    let (script, error): (Option<Function>, Value) = lua.scope(|scope| {
        let read = scope.create_function_mut(|lua, ()| {
            meter.take(0)?;
            lua.create_string(pieces.next().unwrap_or_default())
        })?;
        // Under `pcall`, no handler adds a traceback to the parser's errors.
        let pcall: Function = lua.globals().raw_get("pcall")?;
        let (_, script, error): (bool, _, _) =
            pcall.call((load, read, format!("@{SCRIPT_NAME}")))?;
        Ok((script, error))
    })?;
    meter.check_caught(&error)?;
    let message = lua.coerce_string(error)?.map(|text| text.to_string_lossy());
    script.ok_or_else(|| mlua::Error::runtime(message.unwrap_or_default()))
}
