//! Reports the clocks that differ from the time that this node uses.
//!
//! Invariants: a slow network never makes equal clocks look different. A report speaks of most
//! members only if most of all members are up and agree. Not here: how the clocks are read, and the
//! time is chosen (`gossip::cluster_time`).

use std::time::Duration;

use ringdove_protocol::ring::{CLOCK_SKEW_MAX_MS, MemberNumber};

use crate::gossip::Membership;
use crate::problems::{ClockEffect, Found, Problem};

/// The origin of the time by which this node judges deadlines.
fn used_ms(members: &Membership) -> Option<i64> {
    Some(members.time.own_ms()?.saturating_add(members.time.correction_ms()))
}

/// By how much the earliest time that a member uses is certainly behind this node's, up to the allowed
/// skew. A member that is down counts with its last measurement, because it may be back at any moment.
pub(crate) fn lag_ms(members: &Membership) -> u64 {
    let lags = members.others.values().map(|known| match known.clock.zip(used_ms(members)) {
        Some((clock, mine)) => {
            let behind = mine.saturating_sub(clock.used_ms).max(0).unsigned_abs();
            // Both times are whole milliseconds, and so is the error.
            behind.saturating_sub(clock.error_ms + 2)
        }
        None if known.up => CLOCK_SKEW_MAX_MS,
        None => 0,
    });
    lags.max().unwrap_or(0).min(CLOCK_SKEW_MAX_MS)
}

/// Reports this node's clock if it does not use it, and the differing clocks of members that are up.
pub(crate) fn problems(members: &Membership) -> Vec<Found> {
    let Some(time) = used_ms(members) else { return Vec::new() };
    let up = members.others.iter().filter(|(_, known)| known.up);
    let clocks = up.filter_map(|(number, known)| Some((*number, known.clock?)));
    let (agreeing, differing): (Vec<_>, Vec<_>) = clocks.partition(|(_, it)| it.agrees_with(time));
    let correction_ms = members.time.correction_ms();
    let me = (correction_ms == 0).then_some(members.me);
    let agreeing = Vec::from_iter(me.into_iter().chain(agreeing.iter().map(|(number, _)| *number)));
    let is_agreed = 2 * agreeing.len() > members.ring.members.len();
    let than = match agreeing.first() {
        Some(_) if is_agreed && me.is_none() => "that of most members".to_owned(),
        Some(number) => format!("that of {}", members.name_of(*number)),
        None => format!("the time that {} uses", members.name_of(members.me)),
    };
    let corrected = if is_agreed { ClockEffect::Corrected } else { ClockEffect::Ignored };
    let problem = |number: MemberNumber, ahead_ms: i64, effect: ClockEffect| {
        // Rounded, so that the noise of the measurement does not change the words.
        let by = Duration::from_millis(ahead_ms.unsigned_abs().saturating_add(50) / 100 * 100);
        let name = members.name_of(number);
        Problem::ClockDiffers { name, than: than.clone(), by, ahead: ahead_ms > 0, effect }
            .of_member(number)
    };
    let own = me.is_none().then(|| problem(members.me, correction_ms.saturating_neg(), corrected));
    let others = differing.iter().map(|(number, clock)| {
        let effect = if clock.uses(time) { corrected } else { ClockEffect::OtherTime };
        problem(*number, clock.origin_ms.saturating_sub(time), effect)
    });
    own.into_iter().chain(others).collect()
}
