//! The problems of a node and its cluster, as one typed list.
//!
//! `status` shows the most severe problems, `doctor` shows all, and `members` shows those that a
//! member's two-letter state leaves out. They are detected in `find_problems`, with `partitions`,
//! `leaving`, `zones` and `breakage` for ring changes. Their texts are in `messages`, `member_messages`,
//! `network_messages` and `zone_messages`.
//!
//! To add a kind of problem, add a variant with its code and severity to `kinds`, its text, and a
//! line in `find_problems` that detects it.
//!
//! Invariant: finding problems changes nothing and asks no other node.

mod breakage;
mod cluster_seen;
mod diagnosis;
mod kinds;
mod leaving;
mod member_messages;
mod messages;
mod network_messages;
mod partitions;
mod recovery_advice;
mod slowness;
mod stall_messages;
#[cfg(test)]
mod tests;
mod zone_messages;
mod zones;

pub(super) use cluster_seen::ClusterSeen;
pub(super) use diagnosis::Diagnosis;
pub(super) use kinds::{ClockEffect, Holdback, Problem, RetirementBlocker};
pub use messages::SECURE;

use ringdove_protocol::ring::{MemberNumber, Ring};
use ringdove_protocol::wire::Finding;

use super::event::Now;
use super::ring_analysis::member_names::name;

/// What a problem is about.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Subject {
    /// The node that was asked.
    #[default]
    Node,
    /// These members.
    Members(Vec<MemberNumber>),
    /// So many partitions, which wait for these members.
    Partitions(u32, Vec<MemberNumber>),
}

impl Subject {
    fn members(&self) -> &[MemberNumber] {
        match self {
            Subject::Node => &[],
            Subject::Members(members) | Subject::Partitions(_, members) => members,
        }
    }
}

/// A problem, its subject, and since when it is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Found {
    pub problem: Problem,
    pub subject: Subject,
    pub since: Option<Now>,
}

impl Problem {
    /// Attaches a subject to the problem.
    pub(super) fn of(self, subject: Subject) -> Found {
        Found { problem: self, subject, since: None }
    }

    /// Attaches one member to the problem as its subject.
    pub(super) fn of_member(self, member: MemberNumber) -> Found {
        self.of(Subject::Members(vec![member]))
    }
}

impl Found {
    /// Sets since when the problem is known.
    pub(super) fn since(self, since: Now) -> Self {
        Found { since: Some(since), ..self }
    }

    /// The problem in the form that `doctor` gives to people and programs.
    pub(super) fn finding(&self, ring: Option<&Ring>, now: Now) -> Finding {
        let words = self.problem.words();
        let name = |number: &MemberNumber| ring.map_or(String::new(), |ring| name(ring, *number));
        Finding {
            grade: self.problem.severity().name().to_owned(),
            code: self.problem.code().to_owned(),
            what: words.what(),
            since_ms: self.since.map(|since| now.saturating_sub(since).as_millis() as u64),
            members: self.subject.members().iter().map(name).collect(),
            next: words.remedy,
        }
    }

    /// The fact, its effect and the remedy.
    pub(super) fn sentence(&self) -> String {
        self.problem.words().all()
    }

    /// The note that `members` shows for a member; `None` if the problem is about another member,
    /// or the two-letter state shows it.
    pub(super) fn note(&self, member: MemberNumber) -> Option<String> {
        let about = self.subject.members().first() == Some(&member);
        (about && self.problem.is_noted()).then(|| self.sentence())
    }
}

/// How many problems `status` shows.
const MAX_PROBLEMS_SHOWN: usize = 5;

/// The texts of the most severe problems, and a line that counts the rest.
pub(super) fn gravest(problems: &[Found]) -> Vec<String> {
    let shown = problems.iter().filter(|found| !found.problem.is_in_figures());
    let more = shown.clone().count().saturating_sub(MAX_PROBLEMS_SHOWN);
    let more = (more > 0).then(|| format!("`ringdove doctor` shows {more} more."));
    shown.take(MAX_PROBLEMS_SHOWN).map(Found::sentence).chain(more).collect()
}
