//! The texts of problems about the releases, clocks, addresses and notices of members.
//!
//! The texts of all other problems are in `messages`, `network_messages` and `zone_messages`.

use std::time::Duration;

use ringdove_protocol::wire::PROTOCOL_MAX;

use super::kinds::{ClockEffect, Holdback, Problem};
use crate::ring_analysis::member_names::{doctor_at, listed};

/// The fact, the effect and the remedy of a problem; `None` if its text is not in this module.
pub(super) fn words(problem: &Problem) -> Option<[String; 3]> {
    let (fact, effect, remedy) = match problem {
        Problem::SwitchWaits { why, names } => return Some(switch_waits(*why, names)),
        Problem::TooOld { name, addr, protocol, needs_full_stop } => (
            format!("{name} ({addr}) runs a release that is too old: this node needs protocol {protocol}."),
            "That node is refused.",
            match needs_full_stop {
                true => format!("Stop all nodes of the cluster of {name} that run an older release. Then start them with this one."),
                false => format!("Upgrade ringdove on {name}, and start it again."),
            },
        ),
        Problem::ClockDiffers { name, than, by, ahead, effect } => {
            let direction = if *ahead { "ahead of" } else { "behind" };
            let effect = match effect {
                ClockEffect::Corrected => format!("{name} expires nothing by its own clock, and uses the cluster's time."),
                ClockEffect::Ignored => format!(
                    "{name} expires nothing by its own clock, and keeps its time until most members answer and agree on another."
                ),
                ClockEffect::OtherTime => "Values can expire that much too early or too late, and Redis clients may read the older of two siblings."
                    .to_owned(),
            };
            return Some([
                format!("The clock of {name} is {} {direction} {than}.", length(*by)),
                effect,
                "Synchronize the clocks of all members, for example with NTP.".to_owned(),
            ]);
        }
        Problem::NoticesOfMember { name, addr, codes, .. } => (
            format!("{name} reports: {}.", codes.join(", ")),
            "",
            format!("For the details: {}.", doctor_at(*addr)),
        ),
        Problem::Moved { from, to, names } => (
            format!("This node has moved from {from} to {to}, and has not found {}.", listed(names)),
            "Members that all changed their addresses find each other only through their seeds.",
            "If they run at new addresses, restart this node with those addresses as --seeds. Keep the data directories."
                .to_owned(),
        ),
        _ => return None,
    };
    Some([fact, effect.to_owned(), remedy])
}

fn switch_waits(why: Holdback, names: &[String]) -> [String; 3] {
    let (listed, one) = (listed(names), names.len() == 1);
    let verb = |singular, plural| if one { singular } else { plural };
    let waits =
        |reason: String| format!("The switch to protocol {PROTOCOL_MAX} waits: {listed} {reason}.");
    let (fact, remedy) = match why {
        Holdback::OlderRelease => (
            waits(format!("{} an older release", verb("runs", "run"))),
            format!("Upgrade {listed}. After the switch, no node can go back."),
        ),
        Holdback::Held => (
            waits(format!("{} with --hold-protocol", verb("runs", "run"))),
            format!("To switch, restart {listed} without that setting. Then no node can go back."),
        ),
        Holdback::Down => (waits(format!("{} down", verb("is", "are"))), String::new()),
        Holdback::Unheard => (
            waits(format!(
                "{} not told this node {} release yet",
                verb("has", "have"),
                verb("its", "their")
            )),
            String::new(),
        ),
        Holdback::Deciding => (
            format!(
                "All members speak protocol {PROTOCOL_MAX}; the switch follows once each has saved that."
            ),
            String::new(),
        ),
    };
    [fact, String::new(), remedy]
}

/// `2.5 s`, `10 minutes`, `3 hours`, `400 days`.
fn length(time: Duration) -> String {
    let rounded = |unit: f64| (time.as_secs_f64() / unit).round();
    match time.as_secs() {
        0..120 => format!("{:.1} s", time.as_secs_f64()),
        120..7_200 => format!("{} minutes", rounded(60.0)),
        7_200..172_800 => format!("{} hours", rounded(3_600.0)),
        _ => format!("{} days", rounded(86_400.0)),
    }
}
