//! Counts what a script uses of its budget.
//!
//! Invariant: once a script has failed, every further step fails too.

use std::cell::Cell;
use std::time::{Duration, Instant};

use mlua::{Error, Value};
use ringdove_protocol::wire::{ScriptBudget, ScriptFailure};

use super::errors::cause;

/// What a running script has left.
#[derive(Debug)]
pub(super) struct Meter {
    steps: Cell<u64>,
    reply_bytes: Cell<usize>,
    time: Cell<Duration>,
    cpu_at_start: Cell<Duration>,
    /// The earliest moment at which the time can be used up. Reading the CPU time is a system call,
    /// so it is not read before.
    next_check: Cell<Instant>,
    failure: Cell<Option<ScriptFailure>>,
    has_met_refusal: Cell<bool>,
}

/// The CPU time of this thread. Unlike the wall clock, it does not fail a script on a busy machine.
#[cfg(unix)]
fn cpu_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::try_from(time).unwrap_or_default()
}

#[cfg(not(unix))]
fn cpu_time() -> Duration {
    static START: std::sync::LazyLock<Instant> = std::sync::LazyLock::new(Instant::now);
    START.elapsed()
}

impl Meter {
    pub(super) fn start(budget: ScriptBudget) -> Self {
        Meter {
            steps: budget.steps.into(),
            reply_bytes: budget.reply_bytes.into(),
            time: budget.time.into(),
            cpu_at_start: cpu_time().into(),
            next_check: (Instant::now() + budget.time).into(),
            failure: None.into(),
            has_met_refusal: false.into(),
        }
    }

    /// Begins another invocation.
    pub(super) fn restart(&self, budget: ScriptBudget) {
        self.steps.set(budget.steps);
        self.reply_bytes.set(budget.reply_bytes);
        self.time.set(budget.time);
        self.cpu_at_start.set(cpu_time());
        self.next_check.set(Instant::now() + budget.time);
        self.failure.set(None);
        self.has_met_refusal.set(false);
    }

    pub(super) fn left(&self) -> ScriptBudget {
        let time =
            self.time.get().saturating_sub(cpu_time().saturating_sub(self.cpu_at_start.get()));
        ScriptBudget { steps: self.steps.get(), time, reply_bytes: self.reply_bytes.get() }
    }

    pub(super) fn steps(&self) -> u64 {
        self.steps.get()
    }

    pub(super) fn failure(&self) -> Option<ScriptFailure> {
        self.failure.get()
    }

    /// Records that the script was refused something that Redis allows.
    pub(super) fn note_refusal(&self) {
        self.has_met_refusal.set(true);
    }

    pub(super) fn has_met_refusal(&self) -> bool {
        self.has_met_refusal.get()
    }

    /// Records why the script is abandoned, and returns the error that unwinds it.
    pub(super) fn fail(&self, failure: ScriptFailure) -> Error {
        let first = self.failure.get().unwrap_or(failure);
        self.failure.set(Some(first));
        Error::runtime(first)
    }

    /// Takes steps, and checks the time.
    pub(super) fn take(&self, steps: u64) -> mlua::Result<()> {
        if let Some(failure) = self.failure() {
            return Err(self.fail(failure));
        }
        let left = self.steps.get().checked_sub(steps);
        self.steps.set(left.ok_or_else(|| self.fail(ScriptFailure::Steps))?);
        let now = Instant::now();
        if now >= self.next_check.get() {
            match self.left().time {
                Duration::ZERO => return Err(self.fail(ScriptFailure::Time)),
                left => self.next_check.set(now + left),
            }
        }
        Ok(())
    }

    /// Takes bytes of the reply.
    pub(super) fn take_reply(&self, bytes: usize) -> mlua::Result<()> {
        let left = self.reply_bytes.get().checked_sub(bytes);
        self.reply_bytes.set(left.ok_or_else(|| self.fail(ScriptFailure::Reply))?);
        Ok(())
    }

    /// Abandons the script if this error says that its memory is used up.
    pub(super) fn note(&self, error: &Error) {
        if matches!(cause(error), Error::MemoryError(_)) {
            self.fail(ScriptFailure::Memory);
        }
    }

    /// Fails if a script may not go on after it has caught this value.
    pub(super) fn check_caught(&self, value: &Value) -> mlua::Result<()> {
        match value {
            Value::Error(error) => self.note(error),
            // Lua code sees no difference between a failed allocation and this text.
            Value::String(text) if *text.as_bytes() == *b"not enough memory" => {
                self.fail(ScriptFailure::Memory);
            }
            _ => {}
        }
        self.take(0)
    }
}
