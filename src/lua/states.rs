//! The Lua states that a thread keeps between invocations, because building a sandbox costs several
//! times as much as a short script.
//!
//! Invariant: a state serves one bucket, and a kept one has little garbage and nothing else of its
//! runs. Not here: what keeps a script from changing the sandbox or measuring that garbage
//! (`sandbox.lua`).

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::OnceLock;

use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, LuaOptions, StdLib, Table, Value};
use ringdove_protocol::wire::{SCRIPT_MEMORY_MAX, ScriptBudget};

use super::library::{self, Invocation};

/// The most buckets for which a thread keeps a state.
const KEPT_MAX: usize = 8;
/// How many more bytes than a new one a kept state may have. Lua's stack and its table of strings
/// shrink slowly.
const GROWTH_MAX: usize = 32 << 10;
/// The same with garbage. A full collection takes longer than a short script, so several share one.
const GARBAGE_MAX: usize = 128 << 10;

thread_local! {
    /// The states of this thread, with the one that ran last at the end.
    static KEPT: RefCell<Vec<Sandbox>> = const { RefCell::new(Vec::new()) };
}

/// A Lua state in which `sandbox.lua` has run.
pub(super) struct Sandbox {
    /// The table behind the `_G` of scripts.
    pub(super) globals: Table,
    /// Takes [`library::commands`], and resets what the previous invocation may have changed.
    pub(super) begin_invocation: Function,
    pub(super) note_line: Function,
    pub(super) invocation: Rc<Invocation>,
    pub(super) lua: Lua,
    bucket: String,
    bytes_when_new: usize,
}

/// A new state with these libraries.
pub(super) fn new_state(libraries: StdLib) -> mlua::Result<Lua> {
    let lua = Lua::new_with(libraries, LuaOptions::default())?;
    lua.set_memory_limit(SCRIPT_MEMORY_MAX)?;
    // The collector rests until the script runs. This Lua's parser is not safe from a collection
    // that its reader causes (CVE-2025-49844).
    lua.gc_stop();
    Ok(lua)
}

/// Loads `sandbox.lua`, whose bytecode loads much faster than its source.
fn load_sandbox(lua: &Lua) -> mlua::Result<Function> {
    static BYTECODE: OnceLock<Vec<u8>> = OnceLock::new();
    if let Some(bytecode) = BYTECODE.get() {
        return lua.load(&bytecode[..]).set_mode(ChunkMode::Binary).into_function();
    }
    let sandbox = lua.load(include_str!("sandbox.lua")).set_name("=library").into_function()?;
    BYTECODE.get_or_init(|| sandbox.dump(false));
    Ok(sandbox)
}

impl Sandbox {
    /// Takes this thread's state for a bucket, or builds one. Its collector is stopped. The time of
    /// the invocation begins afterwards, so that no script counts as slow because its state is new.
    pub(super) fn take(bucket: &str, budget: ScriptBudget) -> mlua::Result<Self> {
        let kept = KEPT.with_borrow_mut(|kept| {
            kept.iter().position(|it| it.bucket == bucket).map(|at| kept.remove(at))
        });
        let sandbox = kept.map_or_else(|| Sandbox::new(bucket, budget), Ok)?;
        sandbox.invocation.begin(budget);
        Ok(sandbox)
    }

    fn new(bucket: &str, budget: ScriptBudget) -> mlua::Result<Self> {
        let lua = new_state(StdLib::STRING | StdLib::TABLE | StdLib::MATH)?;
        let invocation = Rc::new(Invocation::new(budget));
        let (globals, begin_invocation) =
            load_sandbox(&lua)?.call(library::host(&lua, &invocation)?)?;
        let note_line = library::note_line(&lua, &invocation)?;
        let bytes_when_new = lua.used_memory();
        let bucket = bucket.to_owned();
        Ok(Sandbox {
            globals,
            begin_invocation,
            note_line,
            invocation,
            lua,
            bucket,
            bytes_when_new,
        })
    }

    /// Keeps the state for the next invocation in its bucket, unless it cannot be cleaned.
    pub(super) fn keep(self) {
        if !self.clean().is_ok_and(|is_small| is_small) {
            return;
        }
        KEPT.with_borrow_mut(|kept| {
            if kept.len() == KEPT_MAX {
                kept.remove(0);
            }
            kept.push(self);
        });
    }

    /// Removes what an invocation has left, and returns whether the state is small enough to be
    /// kept.
    fn clean(&self) -> mlua::Result<bool> {
        self.lua.remove_hook();
        self.lua.remove_global_hook();
        self.globals.raw_set("KEYS", Value::Nil)?;
        self.globals.raw_set("ARGV", Value::Nil)?;
        let growth = || self.lua.used_memory().saturating_sub(self.bytes_when_new);
        let collects = growth() > GARBAGE_MAX;
        if collects {
            self.lua.gc_collect()?;
        }
        // This comes last, because a collection starts the collector again.
        self.lua.gc_stop();
        Ok(!collects || growth() <= GROWTH_MAX)
    }
}

/// The buckets for which this thread has a state, with the one that ran last at the end.
#[cfg(test)]
pub(super) fn kept_buckets() -> Vec<String> {
    KEPT.with_borrow(|kept| kept.iter().map(|it| it.bucket.clone()).collect())
}
