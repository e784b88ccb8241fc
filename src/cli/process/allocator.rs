//! Configures mimalloc, the command's allocator, on Linux.
//!
//! Invariant: the command of `lease run` inherits none of these settings.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;
use std::{env, io, thread};

use nix::sys::prctl::{get_thp_disable, set_thp_disable};
use rustix::process::{Resource, getrlimit};

use crate::server::available_memory;

/// The most memory of a node that counts as small.
const SMALL_NODE_BYTES: u64 = 1 << 30;
/// The largest free block that the allocator of a small node keeps.
const KEPT_BLOCK_KIB_MAX: std::ffi::c_long = 1_024;
/// After this many slow allocations, a thread of a large node visits its pages. mimalloc allows no more.
const ALLOCATIONS_PER_COLLECT: std::ffi::c_long = 1_000_000;
/// The stack of the thread that purges. Stacks count against `ulimit -d`.
const PURGE_STACK_BYTES: usize = 128 << 10;

/// The variables with which mimalloc reserves little at a time, and makes only the used part
/// writable.
const SMALL_ARENAS: [(&str, &str); 3] = [
    ("MIMALLOC_ARENA_RESERVE", "65536KiB"),
    ("MIMALLOC_ARENA_EAGER_COMMIT", "0"),
    ("MIMALLOC_PAGE_COMMIT_ON_DEMAND", "1"),
];

/// Under `ulimit -d` or `ulimit -v`, runs this program again with small arenas.
///
/// mimalloc reserves 1 GiB at a time, which counts against both limits and can leave no room for
/// the stacks of threads. The Rust runtime allocates before `main`, so only the environment of a
/// new program can change the first reservation.
pub(crate) fn fit_memory_limits() {
    let is_limited =
        [Resource::Data, Resource::As].iter().any(|it| getrlimit(*it).current.is_some());
    if !is_limited || SMALL_ARENAS.iter().any(|(name, _)| env::var_os(name).is_some()) {
        return;
    }
    let mut arguments = env::args_os();
    if let (Ok(program), Some(name)) = (env::current_exe(), arguments.next()) {
        let error = Command::new(program).arg0(name).args(arguments).envs(SMALL_ARENAS).exec();
        eprintln!("note: the allocator could not be fitted to the memory limit: {error}");
    }
}

/// Fits the allocator to the node's memory.
///
/// On a small node it returns the memory of a large value as soon as that is freed. By default it keeps
/// such memory for some seconds. Under a burst of values of several MiB that is about 100 MiB, which a
/// larger node can spare, and which saves it the page faults.
///
/// On a large node it visits the partly used pages of a thread more rarely. After millions of deletes
/// that stops a shard for about 10 ms. Limiting those pages instead makes freeing much slower.
pub(crate) fn fit_node() {
    let set_default = |variable: &str, option, value| {
        if env::var_os(variable).is_none() {
            mimalloc::option_set(option, value);
        }
    };
    if available_memory().is_some_and(|bytes| bytes <= SMALL_NODE_BYTES) {
        let option = mimalloc::sys::mi_option_arena_purge_immediate_size;
        set_default("MIMALLOC_ARENA_PURGE_IMMEDIATE_SIZE", option, KEPT_BLOCK_KIB_MAX);
    } else {
        let option = mimalloc::sys::mi_option_generic_collect;
        set_default("MIMALLOC_GENERIC_COLLECT", option, ALLOCATIONS_PER_COLLECT);
    }
}

/// Starts a thread that returns free memory to the system.
///
/// Otherwise the next thread that allocates does so, once mimalloc's delay is over. After a large delete,
/// that stops a shard for 100 ms or more.
pub(crate) fn purge_in_background() -> io::Result<()> {
    let option = |name| u64::try_from(mimalloc::option_get(name)).unwrap_or(0);
    let delay_ms = option(mimalloc::sys::mi_option_purge_delay)
        .saturating_mul(option(mimalloc::sys::mi_option_arena_purge_mult));
    // The environment has asked for no purging, or for purging at once.
    if delay_ms == 0 {
        return Ok(());
    }
    let interval = Duration::from_millis(delay_ms) / 4 * 3;
    let purge = move || {
        loop {
            thread::sleep(interval);
            mimalloc::collect(true);
        }
    };
    let builder = thread::Builder::new().name("allocator".to_owned()).stack_size(PURGE_STACK_BYTES);
    builder.spawn(purge).map(drop)
}

/// Removes the variables of [`fit_memory_limits`] from the environment of a user's program.
pub(crate) fn without_settings(command: &mut Command) -> &mut Command {
    if SMALL_ARENAS.iter().all(|(name, value)| env::var_os(name).is_some_and(|it| it == *value)) {
        for (name, _) in SMALL_ARENAS {
            command.env_remove(name);
        }
    }
    command
}

/// The setting for transparent huge pages with which this process was started.
pub(crate) struct HugePages {
    is_changed: bool,
}

impl HugePages {
    /// Turns huge pages off, because an idle node would take several times the memory with them.
    /// mimalloc's own option for this acts before `main`, and so loses the inherited setting.
    pub(crate) fn disable() -> Self {
        if env::var_os("MIMALLOC_ALLOW_THP").is_some() {
            return HugePages { is_changed: false };
        }
        mimalloc::option_set_enabled(mimalloc::sys::mi_option_allow_thp, false);
        HugePages { is_changed: get_thp_disable() == Ok(false) && set_thp_disable(true).is_ok() }
    }

    /// Returns to the inherited setting, which child processes then inherit in turn.
    pub(crate) fn restore(self) {
        if self.is_changed
            && let Err(error) = set_thp_disable(false)
        {
            log::warn!("transparent huge pages stay disabled: {error}");
        }
    }
}
