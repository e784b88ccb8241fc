//! Reports clock skew between members.
//!
//! The ack of a probe carries its sender's time, which was read between the probe's departure and
//! the ack's arrival. So the midpoint of the round trip gives the offset, to within half of the
//! round trip (Cristian 1989).
//!
//! Invariant: a slow network never makes equal clocks look different. Not here: the time that a
//! node uses when its clock is wrong (`gossip::cluster_time`).

use std::time::Duration;

use ringdove_protocol::ring::{CLOCK_SKEW_MAX_MS, MemberNumber};

use crate::control::gossip::{CLOCK_TOLERANCE_MS, Membership};
use crate::control::problems::{Found, Problem};

/// The members that are up and have reported their time, each with its offset in milliseconds if
/// that exceeds the tolerance.
fn measured(members: &Membership) -> impl Iterator<Item = (MemberNumber, Option<i64>)> {
    members.others.iter().filter(|(_, known)| known.up).filter_map(|(number, known)| {
        let clock = known.clock?;
        let certain = clock.ahead_ms.unsigned_abs().saturating_sub(clock.error_ms);
        Some((*number, (certain > CLOCK_TOLERANCE_MS).then_some(clock.ahead_ms)))
    })
}

/// By how much the slowest clock is certainly behind this node's, up to the allowed skew. A member that
/// is down counts with its last measurement, because it may be back at any moment.
pub(in crate::control) fn lag_ms(members: &Membership) -> u64 {
    let lags = members.others.values().map(|known| match known.clock {
        // Both times are whole milliseconds, and so is the error.
        Some(clock) => clock.ahead_ms.min(0).unsigned_abs().saturating_sub(clock.error_ms + 2),
        None if known.up => CLOCK_SKEW_MAX_MS,
        None => 0,
    });
    lags.max().unwrap_or(0).min(CLOCK_SKEW_MAX_MS)
}

/// Reports clocks that differ. If most clocks differ from this node's in the same direction, this
/// node's clock is reported instead.
pub(in crate::control) fn problems(members: &Membership) -> Vec<Found> {
    let differing = Vec::from_iter(measured(members).filter_map(|(of, ms)| Some((of, ms?))));
    let corrects = |number: &MemberNumber| match members.others.get(number) {
        Some(known) => known.corrects_clock,
        None => members.time.correction_ms() != 0,
    };
    let problem = |number: MemberNumber, ahead_ms: i64, than: &str| {
        let (name, than) = (members.name_of(number), than.to_owned());
        let by = Duration::from_millis(ahead_ms.unsigned_abs());
        let corrected =
            [number, members.me].into_iter().find(corrects).map(|it| members.name_of(it));
        Problem::ClockDiffers { name, than, by, ahead: ahead_ms > 0, corrected }.of_member(number)
    };
    let clocks = measured(members).count() + 1;
    for direction in [1, -1] {
        let offsets = differing.iter().map(|(_, ms)| *ms);
        let mut offsets = Vec::from_iter(offsets.filter(|ms| ms.signum() == direction));
        if 2 * offsets.len() > clocks {
            offsets.sort_unstable();
            let median = offsets[offsets.len() / 2];
            return vec![problem(members.me, median.saturating_neg(), "most members")];
        }
    }
    let me = members.name_of(members.me);
    differing.into_iter().map(|(number, ms)| problem(number, ms, &me)).collect()
}
