//! Wakes a poll at an exact time. The poll's own timeout has a resolution of only one millisecond.

use std::io;
use std::time::{Duration, Instant};

use mio::{Registry, Token};

/// The longest time that a poll waits, because some work is done at intervals.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// On Linux, a timerfd that the poll watches. Other systems use the poll's own timeout.
pub(super) struct Timer {
    #[cfg(target_os = "linux")]
    fd: std::os::fd::OwnedFd,
    /// The time for which the timer is armed.
    #[cfg(target_os = "linux")]
    set: Option<Instant>,
}

#[cfg(target_os = "linux")]
impl Timer {
    pub(super) fn new(registry: &Registry, token: Token) -> io::Result<Self> {
        use std::os::fd::AsRawFd;

        use rustix::time::{TimerfdClockId, TimerfdFlags, timerfd_create};
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let fd = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        let mut source = mio::unix::SourceFd(&fd.as_raw_fd());
        registry.register(&mut source, token, mio::Interest::READABLE)?;
        Ok(Timer { fd, set: None })
    }

    /// Arms the timer for `wakes`, and returns the timeout for the poll.
    pub(super) fn set(&mut self, wakes: Option<Instant>, now: Instant) -> io::Result<Duration> {
        use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_settime};
        let wait = wakes.map_or(WAIT_MAX, |wakes| wakes.saturating_duration_since(now));
        if wait.is_zero() || wait >= WAIT_MAX {
            return Ok(wait.min(WAIT_MAX));
        }
        if self.set == wakes {
            return Ok(WAIT_MAX);
        }
        let never = Timespec { tv_sec: 0, tv_nsec: 0 };
        let it_value = Timespec { tv_sec: 0, tv_nsec: wait.subsec_nanos().into() };
        let spec = Itimerspec { it_interval: never, it_value };
        timerfd_settime(&self.fd, TimerfdTimerFlags::empty(), &spec)?;
        self.set = wakes;
        Ok(WAIT_MAX)
    }
}

#[cfg(not(target_os = "linux"))]
impl Timer {
    pub(super) fn new(_: &Registry, _: Token) -> io::Result<Self> {
        Ok(Timer {})
    }

    /// Returns the timeout for the poll.
    pub(super) fn set(&mut self, wakes: Option<Instant>, now: Instant) -> io::Result<Duration> {
        let wait = wakes.map_or(WAIT_MAX, |wakes| wakes.saturating_duration_since(now));
        Ok(wait.min(WAIT_MAX))
    }
}

/// The CPU time of the calling thread; `None` if the system does not report it.
pub(super) fn thread_time() -> Option<Duration> {
    #[cfg(unix)]
    {
        let spent = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
        Duration::try_from(spent).ok()
    }
    #[cfg(not(unix))]
    None
}
