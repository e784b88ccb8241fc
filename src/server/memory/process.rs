//! How much memory the machine has for this process.
//!
//! Not here: how a node divides the memory among its parts (`table`).

use std::path::Path;

use rustix::process::{Resource, getrlimit};

use super::cgroup;

/// The memory of the machine, or less if the process's cgroup or resource limits allow less. `None`
/// when the system does not say.
pub(in crate::server) fn available_bytes() -> Option<u64> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| in_bytes(&text, "MemTotal:"));
    // Beyond `ulimit -v` and `ulimit -d` an allocation fails, which ends the process.
    let [address_space, data] = [Resource::As, Resource::Data].map(|it| getrlimit(it).current);
    [machine, cgroup::memory_limit(&read), address_space, data].into_iter().flatten().min()
}

/// The memory that this process uses. 0 when the system does not say.
pub(in crate::server) fn resident_bytes() -> u64 {
    let text = read(Path::new("/proc/self/status")).unwrap_or_default();
    in_bytes(&text, "VmRSS:").unwrap_or_default()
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
