//! Processes of stores: each ends when its handle is dropped, so also when the tool fails or is
//! interrupted.

use std::fs::{File, create_dir_all, read_to_string};
use std::io::ErrorKind;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_signal::{Signal, Signals};
use futures_lite::StreamExt;
use rustix::process::{Pid, Signal as Kill, kill_process_group};

use crate::Fallible;

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Makes Ctrl-C and SIGTERM fail [`check_interrupted`], so that all processes are dropped in order.
pub fn catch_signals() -> Fallible<()> {
    let mut signals = Signals::new([Signal::Int, Signal::Term])?;
    std::thread::spawn(move || {
        futures_lite::future::block_on(signals.next());
        INTERRUPTED.store(true, Ordering::Relaxed);
    });
    Ok(())
}

pub fn is_interrupted() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

/// Fails after a signal. Every long loop must call this.
pub fn check_interrupted() -> Fallible<()> {
    if is_interrupted() { Err("interrupted".into()) } else { Ok(()) }
}

/// A process in a group of its own, which Ctrl-C in the terminal does not reach.
pub struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts a program that works in `home`, which is created, and prints to a file there.
    pub fn start(command: &mut Command, home: &Path) -> Fallible<Self> {
        create_dir_all(home)?;
        let log = home.join("output.log");
        let file = File::create(&log)?;
        command.current_dir(home).stdin(Stdio::null()).process_group(0);
        command.stdout(file.try_clone()?).stderr(file);
        let child = command.spawn();
        let program = command.get_program().to_string_lossy();
        let child = child.map_err(|error| format!("{program} did not start: {error}"))?;
        Ok(Process { child, log })
    }

    /// Waits until the process ends by itself.
    pub fn finish(mut self) -> Fallible<()> {
        loop {
            check_interrupted()?;
            match self.child.try_wait()? {
                Some(status) if status.success() => return Ok(()),
                Some(_) => return Err(self.failure().into()),
                None => std::thread::sleep(Duration::from_millis(20)),
            }
        }
    }

    /// Fails if the process has ended.
    pub fn check(&mut self) -> Fallible<()> {
        match self.child.try_wait()? {
            Some(_) => Err(self.failure().into()),
            None => Ok(()),
        }
    }

    fn failure(&self) -> String {
        format!("a process ended early. Its last output:\n{}", self.last_output())
    }

    /// The last lines of the process's output, whose file is deleted with the store's data.
    pub fn last_output(&self) -> String {
        let output = read_to_string(&self.log).unwrap_or_default();
        // The frames of a Java stack trace would crowd out its message.
        let lines = Vec::from_iter(output.lines().filter(|line| !line.starts_with("\tat ")));
        lines[lines.len().saturating_sub(12)..].join("\n")
    }

    /// Stops the process, and lets it go on after this time.
    pub fn pause_for(&self, time: Duration) -> Fallible<()> {
        let group = Pid::from_child(&self.child);
        kill_process_group(group, Kill::STOP)?;
        std::thread::sleep(time);
        Ok(kill_process_group(group, Kill::CONT)?)
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The group includes forked children, such as a Redis that sends a snapshot. The store's
        // data is deleted anyway, so a kill loses nothing.
        if let Ok(id) = i32::try_from(self.child.id())
            && let Some(group) = Pid::from_raw(id)
        {
            let _ = kill_process_group(group, Kill::KILL);
        }
        drop(self.child.wait());
    }
}

/// User and system time of `/proc/PID/stat`: fields 14 and 15, after the name in parentheses, which
/// may have spaces.
fn ticks(stat: &str) -> Fallible<u64> {
    let (_, fields) = stat.rsplit_once(')').ok_or("/proc has no processor time")?;
    let mut fields = fields.split_whitespace().skip(11);
    let mut next = || fields.next().ok_or("/proc has no processor time");
    Ok(next()?.parse::<u64>()? + next()?.parse::<u64>()?)
}

/// The total user and system CPU time of these processes.
pub fn total_time(ids: &[u32]) -> Fallible<Duration> {
    let ticks = |id: &u32| ticks(&read_to_string(format!("/proc/{id}/stat"))?);
    let ticks = ids.iter().map(ticks).sum::<Fallible<u64>>()?;
    Ok(Duration::from_secs_f64(ticks as f64 / rustix::param::clock_ticks_per_second() as f64))
}

/// Repeats `attempt` until it returns true, while the processes run.
pub fn wait_until(
    event: &str,
    processes: &mut [Process],
    mut attempt: impl FnMut() -> Fallible<bool>,
) -> Fallible<()> {
    let end = Instant::now() + Duration::from_secs(900);
    while !attempt()? {
        check_interrupted()?;
        processes.iter_mut().try_for_each(Process::check)?;
        if Instant::now() > end {
            return Err(format!("gave up after 15 minutes: {event}").into());
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}

/// Whether a program answers when it is called with an argument that only prints.
pub fn is_installed(program: &Path, argument: &str) -> Fallible<bool> {
    let mut command = Command::new(program);
    command.arg(argument).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    match command.status() {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(format!("{} does not start: {error}", program.display()).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_processor_time_after_any_name() {
        let stat = "7 (a b) c) S 1 2 3 4 5 6 7 8 9 10 120 34 0 0 20";
        assert_eq!(ticks(stat).unwrap(), 154);
        assert!(ticks("7 (a) S 1 2").is_err());
        assert!(ticks("").is_err());
    }
}
