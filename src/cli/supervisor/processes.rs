//! Finds, signals and reaps the descendants of this process.
//!
//! A process group would miss the children that begin a group or a session of their own, as shells
//! and daemons do. So this process adopts all orphans below it, and reads the tree from `/proc`.

use std::collections::BTreeMap;
use std::{fs, io};

use rustix::io::Errno;
use rustix::process::{
    Pid, RawPid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper, wait,
};

use super::channel::Ending;

/// The binary of this process, even if an upgrade has replaced its file.
pub(super) const THIS_PROGRAM: &str = "/proc/self/exe";

/// The processes that this one starts from now on, with their descendants.
pub(super) struct Descendants {
    /// Children from before, which a shell leaves to a program that it runs with `exec`.
    inherited: Vec<Pid>,
}

impl Descendants {
    /// Makes this process the parent of each descendant whose own parent ends.
    pub(super) fn adopt() -> io::Result<Self> {
        let this = getpid();
        // The numbers of another PID namespace would name the wrong processes here.
        if fs::read_link("/proc/self")?.as_os_str() != this.as_raw_pid().to_string().as_str() {
            return Err(io::Error::other("/proc belongs to another PID namespace"));
        }
        set_child_subreaper(Some(this))?;
        Ok(Descendants { inherited: children().remove(&this.as_raw_pid()).unwrap_or_default() })
    }

    /// Sends a signal to all of them, parents first, and returns their number.
    pub(super) fn signal(&self, signal: Signal) -> u64 {
        let mut children = children();
        let mut pending = children.remove(&getpid().as_raw_pid()).unwrap_or_default();
        pending.retain(|child| !self.inherited.contains(child));
        let mut count = 0;
        while let Some(process) = pending.pop() {
            // It may have ended, or belong to another user. The caller sees what is left.
            let _ = kill_process(process, signal);
            pending.extend(children.remove(&process.as_raw_pid()).unwrap_or_default());
            count += 1;
        }
        count
    }
}

/// Reaps the children that have ended, and passes each to `ended`. Returns whether any child is
/// left.
pub(super) fn reap(mut ended: impl FnMut(Pid, Ending)) -> bool {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((child, status))) => {
                let code = status.exit_status().or(status.terminating_signal().map(|it| 128 + it));
                let code = code.and_then(|code| code.try_into().ok()).unwrap_or(u8::MAX);
                ended(child, Ending { code, by_signal: status.signaled() });
            }
            Err(Errno::CHILD) => return false,
            Ok(None) | Err(_) => return true,
        }
    }
}

/// All processes, by the number of their parent.
fn children() -> BTreeMap<RawPid, Vec<Pid>> {
    let mut children = BTreeMap::<_, Vec<_>>::new();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let number = entry.file_name().to_str().and_then(|name| name.parse().ok());
        if let Some(process) = number.and_then(Pid::from_raw)
            && let Ok(stat) = fs::read(entry.path().join("stat"))
            && let Some(parent) = parent_in(&stat)
        {
            children.entry(parent).or_default().push(process);
        }
    }
    children
}

/// The parent in `PID (NAME) STATE PARENT …`, where the name may have any bytes.
fn parent_in(stat: &[u8]) -> Option<RawPid> {
    let fields = stat.rsplit(|byte| *byte == b')').next()?;
    str::from_utf8(fields).ok()?.split_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_process_does_not_hide_its_parent() {
        assert_eq!(parent_in(b"17 (sleep) S 12 17 3"), Some(12));
        assert_eq!(parent_in(b"17 (a) S 1 \xff) R 12 17 3"), Some(12));
        assert_eq!(parent_in(b""), None);
    }
}
