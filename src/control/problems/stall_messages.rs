//! The texts of problems about members that answer heartbeats, but do not store writes in time.

use ringdove_protocol::wire::gossip::StallCause;

use super::kinds::Problem;

/// The fact, the effect and the remedy of a problem; `None` if its text is not in this module.
pub(super) fn words(problem: &Problem) -> Option<[String; 3]> {
    let effect = |is_avoided: bool| match is_avoided {
        true => "Other members do without it until it has worked for 10 s.".to_owned(),
        false => "Requests still need it, and may time out.".to_owned(),
    };
    Some(match problem {
        Problem::Stalled { name, cause, is_avoided } => [
            format!("{name} {}.", cause.words()),
            effect(*is_avoided),
            match cause {
                StallCause::SlowDisk => format!("Check the disk of {name}, and what else uses it."),
                StallCause::HungDisk | StallCause::FailingDisk => {
                    format!("Check the disk of {name}, and its kernel's log.")
                }
                StallCause::Shard | StallCause::Other => {
                    format!("Check the log of {name}, its CPU limit, and whether it swaps.")
                }
            },
        ],
        Problem::LaneStalled { name, addr, is_avoided } => [
            format!(
                "{name} ({addr}) answers heartbeats, but large messages to it get no answer in time."
            ),
            effect(*is_avoided),
            format!(
                "Check the free bandwidth, the MTU and the firewalls between this node and {addr}."
            ),
        ],
        Problem::LinkOfOthers { name, other } => [
            format!("{name} cannot send data to {other}, although this node reaches both."),
            "If a third replica fails, their keys have no quorum.".to_owned(),
            format!(
                "Check the network between them, and the load of {other}. Run the same command at {name} for details."
            ),
        ],
        _ => return None,
    })
}
