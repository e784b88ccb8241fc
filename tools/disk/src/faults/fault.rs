//! Decides which disk call gets a fault, and what the fault does.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use clap::ValueEnum;
use rustix::process::{Signal, getpid, kill_process};

/// A call that changes files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Call {
    Write,
    Sync,
    Create,
    Rename,
    Unlink,
}

impl Call {
    pub const ALL: [Call; 5] = [Call::Write, Call::Sync, Call::Create, Call::Rename, Call::Unlink];
}

/// What happens in the chosen call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// The process is killed.
    Kill,
    /// The call returns an I/O error.
    Fail,
    /// The disk is full from then on, until [`Faults::make_room`]. No file can be created. If
    /// `overwrites` is set, existing files cannot be written to either, as on a copy-on-write file
    /// system.
    Full { overwrites: bool },
}

/// A fault for the `at`-th call of a kind, counted from 1.
#[derive(Debug, Clone, Copy)]
pub struct Fault {
    pub call: Call,
    pub at: u64,
    pub effect: Effect,
}

/// Counts the calls of one run, and injects its fault.
#[derive(Debug, Clone, Default)]
pub struct Faults(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    fault: Option<Fault>,
    counts: [u64; Call::ALL.len()],
    struck: u64,
    full: Option<bool>,
}

impl Faults {
    pub fn new(fault: Option<Fault>) -> Self {
        Faults(Arc::new(Mutex::new(State { fault, ..State::default() })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a call. Returns its fault, if it has one.
    pub fn meets(&self, call: Call) -> Option<Effect> {
        let mut state = self.state();
        let count = &mut state.counts[call as usize];
        *count += 1;
        let count = *count;
        let met = state.fault.filter(|fault| fault.call == call && fault.at == count);
        if let Some(Fault { effect: Effect::Full { overwrites }, .. }) = met {
            state.full = Some(overwrites);
        }
        let full = state.full.filter(|overwrites| call == Call::Create || *overwrites);
        let full = full.filter(|_| matches!(call, Call::Create | Call::Write));
        let full = full.map(|overwrites| Effect::Full { overwrites });
        let now = met.map(|fault| fault.effect).filter(|it| !matches!(it, Effect::Full { .. }));
        let effect = now.or(full);
        state.struck += u64::from(effect.is_some());
        effect
    }

    /// The number of calls of this kind so far.
    pub fn count(&self, call: Call) -> u64 {
        self.state().counts[call as usize]
    }

    /// The number of calls that got a fault.
    pub fn struck(&self) -> u64 {
        self.state().struck
    }

    /// Gives the disk free space again.
    pub fn make_room(&self) {
        let mut state = self.state();
        (state.full, state.fault) = (None, None);
    }
}

impl Effect {
    /// The error that the call returns. A killed process does not return.
    pub fn error(self) -> io::Error {
        match self {
            Effect::Kill => die(),
            Effect::Fail => io::Error::from_raw_os_error(rustix::io::Errno::IO.raw_os_error()),
            Effect::Full { .. } => {
                io::Error::from_raw_os_error(rustix::io::Errno::NOSPC.raw_os_error())
            }
        }
    }
}

/// Kills this process as `kill -9` does: nothing is flushed, closed or cleaned up.
pub fn die() -> ! {
    kill_process(getpid(), Signal::KILL).expect("a process may kill itself");
    loop {
        std::thread::park();
    }
}
