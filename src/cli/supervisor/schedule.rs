//! When a command gets SIGTERM and SIGKILL.
//!
//! Invariant: SIGKILL is due at the deadline at the latest, and a stop that has begun is never
//! called off.

use std::time::Duration;

/// How often SIGKILL is repeated, for processes that were forked in the meantime.
pub(super) const KILL_INTERVAL: Duration = Duration::from_millis(10);
/// How long processes may survive SIGKILL before they are reported.
pub(super) const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// What the watchdog does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    /// Nothing, for this long.
    Wait(Duration),
    /// Send SIGTERM to all processes.
    Terminate,
    /// Send SIGKILL to all processes.
    Kill,
    /// Report the processes that are left.
    GiveUp,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Running,
    /// SIGTERM is due, although the deadline is not near.
    Ending,
    Terminating {
        since: Duration,
    },
    Killing {
        since: Duration,
    },
}

/// The deadline of a command, and how far its stop has come.
#[derive(Debug)]
pub(super) struct Schedule {
    deadline: Duration,
    grace: Duration,
    phase: Phase,
}

impl Schedule {
    pub(super) fn new(deadline: Duration, grace: Duration) -> Self {
        Schedule { deadline, grace, phase: Phase::Running }
    }

    /// Whether the command may still run undisturbed.
    pub(super) fn allows_running(&self, now: Duration) -> bool {
        matches!(self.phase, Phase::Running) && now + self.grace < self.deadline
    }

    /// Moves the deadline.
    pub(super) fn set_deadline(&mut self, deadline: Duration) {
        self.deadline = deadline;
    }

    /// Begins the stop, unless it has begun.
    pub(super) fn end(&mut self) {
        if matches!(self.phase, Phase::Running) {
            self.phase = Phase::Ending;
        }
    }

    /// Skips what is left of the grace period.
    pub(super) fn kill(&mut self, now: Duration) {
        if !matches!(self.phase, Phase::Killing { .. }) {
            self.phase = Phase::Killing { since: now };
        }
    }

    /// The next step, which counts as taken.
    pub(super) fn step(&mut self, now: Duration) -> Step {
        let kill_at = match self.phase {
            Phase::Killing { since } if now >= since + KILL_TIMEOUT => return Step::GiveUp,
            Phase::Killing { .. } => return Step::Kill,
            Phase::Terminating { since } => self.deadline.min(since + self.grace),
            Phase::Running | Phase::Ending => self.deadline,
        };
        if now >= kill_at {
            self.kill(now);
            Step::Kill
        } else if self.allows_running(now) {
            Step::Wait(kill_at - self.grace - now)
        } else if matches!(self.phase, Phase::Terminating { .. }) {
            Step::Wait(kill_at - now)
        } else {
            self.phase = Phase::Terminating { since: now };
            Step::Terminate
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn sigterm_comes_a_grace_period_before_the_latest_deadline() {
        let mut schedule = Schedule::new(s(10), s(3));
        assert_eq!(schedule.step(s(1)), Step::Wait(s(6)));
        schedule.set_deadline(s(20));
        assert_eq!(schedule.step(s(7)), Step::Wait(s(10)));
        assert!(schedule.allows_running(s(16)) && !schedule.allows_running(s(17)));
        assert_eq!(schedule.step(s(17)), Step::Terminate);
        assert_eq!(schedule.step(s(17)), Step::Wait(s(3)));
        assert_eq!(schedule.step(s(20)), Step::Kill);
        assert_eq!(schedule.step(s(21)), Step::Kill);
        assert_eq!(schedule.step(s(20) + KILL_TIMEOUT), Step::GiveUp);
    }

    #[test]
    fn a_late_watchdog_shortens_the_grace_period_and_keeps_the_deadline() {
        let mut schedule = Schedule::new(s(10), s(3));
        assert_eq!(schedule.step(s(9)), Step::Terminate);
        assert_eq!(schedule.step(s(9)), Step::Wait(s(1)));
        assert_eq!(Schedule::new(s(10), s(3)).step(s(10)), Step::Kill);
    }

    #[test]
    fn a_renewal_does_not_call_off_a_stop() {
        let mut schedule = Schedule::new(s(10), s(3));
        schedule.end();
        assert_eq!(schedule.step(s(1)), Step::Terminate);
        schedule.set_deadline(s(20));
        schedule.end();
        assert!(!schedule.allows_running(s(2)));
        assert_eq!(schedule.step(s(2)), Step::Wait(s(2)));
        assert_eq!(schedule.step(s(4)), Step::Kill);
    }
}
