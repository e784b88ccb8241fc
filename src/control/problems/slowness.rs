//! The problem of a member that is slow, and its texts.

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::gossip::LatencyCause;

use super::kinds::Problem;
use super::{Diagnosis, Found};

impl Diagnosis<'_> {
    /// Reports a member that is slow, unless it is also stalled, which says more.
    pub fn slowness(&self, number: MemberNumber) -> Option<Found> {
        let members = self.members;
        let latency = members.latency_of(number).filter(|it| it.is_slow)?;
        let is_delayed = members.is_far_above_others(number, latency, self.me.now);
        let problem = Problem::Slow {
            name: self.name(number),
            cause: is_delayed.then_some(latency.cause),
            latency_ms: latency.ms,
            others_ms: members.latency_of_others(number, self.me.now),
        };
        (!members.is_stalled(number)).then(|| problem.of_member(number))
    }
}

/// The fact, the effect and the remedy of a problem; `None` if its text is not in this module.
pub(super) fn words(problem: &Problem) -> Option<[String; 3]> {
    let Problem::Slow { name, cause, latency_ms, others_ms } = problem else { return None };
    let others = others_ms.map(|ms| format!(", and that of the others {ms} ms"));
    let latencies = format!("{latency_ms} ms{}", others.unwrap_or_default());
    let Some(cause) = cause else {
        return Some([
            format!("{name} still counts as slow, but its latency is now {latencies}."),
            "It takes its preferred keys back after 30 s like that, or later if it was slow before."
                .to_owned(),
            String::new(),
        ]);
    };
    Some([
        format!("{name} is slow because of {}: its latency is {latencies}.", cause.words()),
        "It has yielded its preferred keys, and requests ask it last.".to_owned(),
        match cause {
            LatencyCause::Pauses => {
                format!(
                    "Check the CPU limit of {name}, whether it swaps, and what else runs there."
                )
            }
            LatencyCause::Disk => format!("Check the disk of {name}, and what else uses it."),
            LatencyCause::Link => format!(
                "Check the network of {name}. If it is in another site, give it a zone of its own."
            ),
            _ => format!("Check the log of {name}."),
        },
    ])
}
