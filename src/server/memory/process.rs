//! How much memory the machine has for this process.
//!
//! Not here: how a node divides the memory among its parts (`table`).

use std::path::Path;

use rustix::process::{Resource, getrlimit};

use super::cgroup;

/// The memory of the machine, or less if the process's cgroup or resource limits allow less. `None`
/// when the system does not say.
pub(crate) fn available_bytes() -> Option<u64> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| in_bytes(&text, "MemTotal:"));
    [machine, cgroup::memory_limit(&read), reservable_bytes()].into_iter().flatten().min()
}

/// The lower of `ulimit -v` and `ulimit -d`. Beyond it an allocation fails, which ends the process.
pub(in crate::server) fn reservable_bytes() -> Option<u64> {
    [Resource::As, Resource::Data].into_iter().filter_map(|it| getrlimit(it).current).min()
}

/// The memory that this process uses, in bytes. Each figure is 0 when the system does not say.
pub(in crate::server) struct ProcessMemory {
    pub(in crate::server) resident: u64,
    /// The part of it that is the code and the constants of the program.
    pub(in crate::server) program: u64,
}

pub(in crate::server) fn measure() -> ProcessMemory {
    let text = read(Path::new("/proc/self/status")).unwrap_or_default();
    let figure = |name| in_bytes(&text, name).unwrap_or_default();
    ProcessMemory { resident: figure("VmRSS:"), program: figure("RssFile:") }
}

/// The text of a kernel file. It is decoded lossily, so that one name that is not UTF-8 does not
/// hide the other lines.
fn read(path: &Path) -> Option<String> {
    std::fs::read(path).ok().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// A line such as `MemTotal: 16384 kB`, in bytes.
fn in_bytes(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_is_read_in_bytes() {
        let text = "MemTotal:       16384 kB\nMemFree:         2212 kB\n";
        assert_eq!(in_bytes(text, "MemTotal:"), Some(16 << 20));
        assert_eq!(in_bytes("MemFree: 1 kB\n", "MemTotal:"), None);
    }
}
