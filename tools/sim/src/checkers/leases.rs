//! Checks the promises of a lease.
//!
//! - Fencing numbers grow, whatever the clocks do, also after a majority has lost data.
//! - Once a lease was given to another holder or released, nobody finds the earlier one again.
//! - Nobody gets the lease while its holder may rely on it: for its TTL from when the request was
//!   sent, less the difference between the clocks.

use std::fmt;
use std::time::Duration;

use ringdove_protocol::wire::LeaseCommand;

use super::Violation;

/// A request for the lease.
#[derive(Debug, Clone)]
pub(crate) struct LeaseCall {
    pub(crate) id: usize,
    pub(crate) holder: usize,
    pub(crate) command: LeaseCommand,
    pub(crate) invoked: Duration,
    /// `None` if the request was refused, or its outcome is unknown.
    pub(crate) answer: Option<LeaseAnswer>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaseAnswer {
    pub(crate) at: Duration,
    pub(crate) is_done: bool,
    /// The fencing number of the lease afterwards, if it is held.
    pub(crate) fence: Option<u64>,
}

impl fmt::Display for LeaseCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LeaseCall { id, command, invoked, answer, .. } = self;
        write!(f, "l{id} ({command:?} at {invoked:?}, {answer:?})")
    }
}

impl LeaseCall {
    /// The fencing number that a successful acquisition or renewal has left, and until when its
    /// holder relies on it if all clocks agree.
    fn grant(&self) -> Option<(u64, Duration)> {
        let (LeaseCommand::Acquire { ttl_ms, .. } | LeaseCommand::Renew { ttl_ms, .. }) =
            self.command
        else {
            return None;
        };
        let fence = self.answer.filter(|it| it.is_done)?.fence?;
        Some((fence, self.invoked + Duration::from_millis(ttl_ms)))
    }

    /// The fencing number of a successful acquisition, and when it was answered.
    fn acquired(&self) -> Option<(u64, Duration)> {
        let is_acquisition = matches!(self.command, LeaseCommand::Acquire { .. });
        Some((self.grant().filter(|_| is_acquisition)?.0, self.answer?.at))
    }

    fn precedes(&self, later: &LeaseCall) -> bool {
        self.answer.is_some_and(|it| it.at < later.invoked)
    }
}

/// Checks that each acquisition has a higher number than those before it. Returns their count.
pub(crate) fn check_fences(calls: &[LeaseCall]) -> Result<u64, Violation> {
    let acquisitions = Vec::from_iter(calls.iter().filter_map(|it| Some((it, it.acquired()?.0))));
    for (one, first) in &acquisitions {
        for (other, second) in acquisitions.iter().filter(|(other, _)| other.id != one.id) {
            if first == second || one.precedes(other) && first > second {
                return Err(Violation::new("fences", format!("{other} follows {one}")));
            }
        }
    }
    Ok(acquisitions.len() as u64)
}

/// Checks that holders exclude each other. No two clocks have differed by more than `skew`.
pub(crate) fn check_exclusion(calls: &[LeaseCall], skew: Duration) -> Result<(), Violation> {
    for later in calls {
        let Some(seen) = later.answer.and_then(|it| it.fence) else { continue };
        let ends_it = |call: &&LeaseCall| {
            let is_released = call.command == LeaseCommand::Release { fence: seen }
                && call.answer.is_some_and(|it| it.is_done);
            let is_replaced = call.answer.is_some_and(|it| it.fence > Some(seen));
            call.precedes(later) && (is_released || is_replaced)
        };
        if let Some(end) = calls.iter().find(ends_it) {
            return Err(Violation::new("lease", format!("{later} follows {end}")));
        }
    }
    for granted in calls {
        let Some((held, until)) = granted.grant() else { continue };
        // Clocks count whole milliseconds.
        let until = until.saturating_sub(skew + Duration::from_millis(1));
        // A release ends the lease, and a later renewal may shorten it.
        let may_be_changed = |by: Duration| {
            calls.iter().any(|it| {
                let (LeaseCommand::Release { fence } | LeaseCommand::Renew { fence, .. }) =
                    it.command
                else {
                    return false;
                };
                fence == held && it.id != granted.id && it.invoked <= by && !it.precedes(granted)
            })
        };
        let is_early = |it: &&LeaseCall| {
            it.acquired()
                .is_some_and(|(fence, at)| fence > held && at < until && !may_be_changed(at))
        };
        if let Some(early) = calls.iter().find(is_early) {
            return Err(Violation::new("lease", format!("{early} is granted during {granted}")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A request that was sent at `ms`, and has succeeded 10 ms later.
    fn done(ms: u64, command: LeaseCommand, fence: Option<u64>) -> LeaseCall {
        let answer = LeaseAnswer { at: Duration::from_millis(ms + 10), is_done: true, fence };
        let invoked = Duration::from_millis(ms);
        LeaseCall { id: ms as usize, holder: 0, command, invoked, answer: Some(answer) }
    }

    fn acquire(ms: u64, fence: u64) -> LeaseCall {
        done(ms, LeaseCommand::Acquire { holder: String::new(), ttl_ms: 100, id: 0 }, Some(fence))
    }

    #[test]
    fn a_fencing_number_that_does_not_grow_is_noticed() {
        assert_eq!(check_fences(&[acquire(0, 1), acquire(200, 5)]), Ok(2));
        assert!(check_fences(&[acquire(0, 5), acquire(200, 5)]).is_err());
        assert!(check_fences(&[acquire(0, 5), acquire(200, 4)]).is_err());
    }

    #[test]
    fn two_holders_at_once_are_noticed() {
        let holds =
            |calls: &[LeaseCall], skew| check_exclusion(calls, Duration::from_millis(skew)).is_ok();
        let release = done(20, LeaseCommand::Release { fence: 1 }, None);
        let late = done(300, LeaseCommand::Renew { fence: 1, ttl_ms: 100 }, Some(1));
        assert!(!holds(&[acquire(0, 1), acquire(50, 2)], 0));
        assert!(holds(&[acquire(0, 1), acquire(50, 2)], 40));
        assert!(holds(&[acquire(0, 1), release.clone(), acquire(50, 2)], 0));
        assert!(!holds(&[acquire(0, 1), release, late.clone()], 0));
        assert!(!holds(&[acquire(0, 1), acquire(200, 2), late], 1_000));
    }
}
